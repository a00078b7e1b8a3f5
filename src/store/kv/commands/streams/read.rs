//! Implements XREAD, and what it shares with XREADGROUP (`read/group.rs`).
//!
//! The operations validate the BLOCK option but never wait, which is the required behaviour in a transaction or
//! a script. In other cases, the client's connection arranges the waiting.

mod group;

use alloc::vec::Vec;
use core::ops::Range;

use bytes::{Bytes, BytesMut};
use xxhash_rust::xxh3::xxh3_64;

pub(in crate::kv) use self::group::ReadGroup;
use super::arguments::{INVALID_ID, Rest, id};
use super::shared::{delivering, group_of, prepend, quoting, row, showing};
use crate::command::{Call, CommandError, CommandInfo, KeyAccess, KeyPositions, KeySpec, TimeoutAt};
use crate::kv::commands::collections::{write_entry, write_id};
use crate::kv::encoding::meter::{FIND, combining, touching, walking};
use crate::kv::encoding::*;
use crate::kv::limits::{CommandLimits, MAX_BULK_LEN};
use crate::kv::reply::{self, Protocol};
use crate::kv::store::{ConsumerGroup, Db, StreamId, StreamRef};
use crate::redis::resp::Value;
use crate::time::Millis;

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    row("xread", -4, &["readonly", "blocking", "movablekeys"], |args, space| ReadStreams::encode(args_of(args, false)?, space),
        "Return the entries after an id in each stream, or wait for some")
        .with_arguments("[COUNT count:int] [BLOCK milliseconds:int] STREAMS key... id...")
        .with_keys(KeyPositions::NONE)
        .with_key_specs(&[KEYS.after("STREAMS", 1, 2)])
        .blocking(TimeoutAt::Block)
        .by_protocol(),
    row("xreadgroup", -7, &["write", "blocking", "movablekeys"], |args, space| ReadGroup::encode(args_of(args, true)?, space),
        "Deliver new entries of streams to a consumer, or its pending ones again, or wait for some")
        .with_arguments("GROUP (group consumer) [COUNT count:int] [BLOCK milliseconds:int] [CLAIM min-idle-time:int] \
            [NOACK] STREAMS key... id...")
        .with_keys(KeyPositions::NONE)
        .with_key_specs(&[KEYS.after("STREAMS", 4, 2).parsed_by(streams_at)])
        .blocking(TimeoutAt::Block)
        .by_protocol(),
];

const KEYS: KeySpec = KeySpec::new(KeyPositions::ALL, KeyAccess::RO_ACCESS);

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::read::<ReadStreams>().blocking::<ReadStreams>(),
        OperationSpec::write::<ReadGroup>().blocking::<ReadGroup>(),
        OperationSpec::write::<ReadGroup>().blocking::<ReadGroup>().extended::<ReadGroup>(),
        OperationSpec::read::<LastIds>(),
    ],
    #[cfg(test)]
    examples: &[
        "xreadgroup group g c claim 5 streams a >",
        "xread count 2 block 5 streams a b 0 $",
        "xreadgroup group g c noack streams a b > 0",
    ],
};

const ONLY_GROUP: &str = "ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.";
const ONLY_NOACK: &str = "ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead.";
const ONLY_CLAIM: &str = "ERR The CLAIM option is only supported by XREADGROUP. You called XREAD instead.";
const UNBALANCED: [&str; 3] =
    ["ERR Unbalanced '", "' list of streams: for each stream key an ID or '", "' must be specified."];
const MEANINGLESS: [&str; 3] = [
    "ERR The ",
    " ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by \
     specifying a proper ID, or use the > ID to get new messages. The ",
    " ID would just return an empty result set.",
];
const NO_ARROW: &str =
    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.";

#[derive(Clone, Copy)]
pub(in crate::kv) struct Request<'a> {
    /// The group name and the consumer name from the GROUP option. `None` for XREAD.
    reader: Option<[&'a [u8]; 2]>,
    count: usize,
    block_ms: Option<Millis>,
    claim_ms: Option<Millis>,
    needs_ack: bool,
    /// Whether the store is below feature level 2, where stream commands behave as in Redis 7.0.
    is_old: bool,
    /// The arguments after STREAMS: the keys, followed by one ID for each key.
    streams: Rest<'a>,
}

impl<'a> Request<'a> {
    pub(in crate::kv) fn parse(mut argv: Rest<'a>, has_group: bool) -> Result<Self, CommandError> {
        let (mut reader, mut count, mut block_ms, mut needs_ack) = (None, 0, None, true);
        let mut claim_ms = None;
        let only_with_group = |error| if has_group { Ok(()) } else { Err(CommandError::Text(error)) };
        while !argv.option("STREAMS", 1) {
            if argv.option("GROUP", 2) {
                only_with_group(ONLY_GROUP)?;
                reader = Some([argv.word()?, argv.name()?]);
            } else if argv.option("COUNT", 1) {
                count = argv.amount()?;
            } else if argv.option("BLOCK", 1) {
                let ms = argv.integer_or("ERR timeout is not an integer or out of range")?;
                block_ms = Some(ms.try_into().map_err(|_| CommandError::Text("ERR timeout is negative"))?);
            } else if argv.option("CLAIM", 1) {
                only_with_group(ONLY_CLAIM)?;
                let ms = argv.integer_or("ERR min-idle-time is not an integer or out of range")?;
                claim_ms = Some(
                    ms.try_into()
                        .map_err(|_| CommandError::Text("ERR min-idle-time must be a positive integer"))?,
                );
            } else if argv.option("NOACK", 0) {
                only_with_group(ONLY_NOACK)?;
                needs_ack = false;
            } else {
                return Err(CommandError::Syntax);
            }
        }
        let count = if count == 0 { usize::MAX } else { count };
        match argv.len() {
            len if len % 2 == 1 => {
                Err(quoting(&UNBALANCED, if has_group { &[b"xreadgroup", b">"] } else { &[b"xread", b"$"] }))
            }
            _ if has_group && reader.is_none() => {
                Err(CommandError::Text("ERR Missing GROUP option for XREADGROUP"))
            }

            _ => Ok(Self { reader, count, block_ms, claim_ms, needs_ack, is_old: false, streams: argv }),
        }
    }

    fn within(self, command_limits: CommandLimits) -> Self {
        Self { is_old: command_limits.is_old, ..self }
    }

    /// Returns each stream key, paired with its unparsed ID argument.
    pub(in crate::kv) fn streams(self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        self.streams.zip(self.streams.skip(self.streams.len() / 2)).map(|(Blob(key), Blob(id))| (key, id))
    }

    /// Determines which entries to read from the stream at `key`, given its ID argument `arg`. Fails with the
    /// same errors as Redis.
    fn source(self, stream: StreamRef<'_>, key: &[u8], arg: &[u8]) -> Result<Source, CommandError> {
        let find = |[group, _]: [&[u8]; 2]| group_of(stream, key, group, " in XREADGROUP with GROUP option");
        Ok(match (self.reader.map(find).transpose()?, arg) {
            (None, b">") => return Err(CommandError::Text(NO_ARROW)),
            (_, b"+") if self.is_old => return Err(INVALID_ID),
            (Some(_), b"$" | b"+") => return Err(quoting(&MEANINGLESS, &[arg, arg])),
            (None, b"+") => Source::Entries(stream.len().saturating_sub(1)..stream.len()),
            (None, b"$") => Source::Entries(0..0),
            (None, _) => Source::Entries(stream.after(id(arg)?)),
            (Some(group), _) => match if arg == b">" { None } else { id(arg)?.next() } {
                Some(first) => Source::History(group, first),
                // The ID is `>` or the highest possible ID, which Redis treats as `>` too.
                None => Source::New(group, stream.after(group.last)),
            },
        })
    }

    /// Returns whether any of the streams would appear in the reply. Fails with the same error as the command
    /// would.
    fn has_reply(self, db: Db<'_>) -> Result<bool, CommandError> {
        self.streams().try_fold(false, |any, (key, arg)| {
            Ok(any | !self.source(db.peek_stream(key)?, key, arg)?.is_empty())
        })
    }

    /// Writes the reply for all streams.
    ///
    /// For each stream, `serve` appends the entries and returns their number, or returns `None` to omit the
    /// stream. `most` is a pair of limits (entries, bytes), and no further entry is added once either is
    /// reached.
    fn reply(
        self,
        most: (usize, usize),
        protocol: Protocol,
        out: &mut Vec<u8>,
        mut serve: impl FnMut(&[u8], &[u8], ReplyBudget, &mut Vec<u8>) -> Result<Option<usize>, CommandError>,
    ) -> Replied {
        let (start, mut left, mut served) = (out.len(), most.0, 0);
        for (key, arg) in self.streams() {
            let (at, room) = (out.len(), ReplyBudget { entries: self.count.min(left), end: start + most.1 });
            if left == 0 || at >= room.end {
                break;
            }
            let Some(count) = serve(key, arg, room, out)? else { continue };
            prepend(out, at, |out| {
                if protocol == Protocol::Resp2 {
                    reply::array(out, 2);
                }
                reply::bulk(out, key);
                reply::array(out, count);
            });
            (left, served) = (left - count, served + 1);
        }
        prepend(out, start, |out| match (served, protocol) {
            (0, _) => reply::null_array(out, protocol),
            (_, Protocol::Resp2) => reply::array(out, served),
            (_, Protocol::Resp3) => reply::map(out, served),
        });
        Ok(())
    }

    /// Returns an upper bound on the entries that are read from the stream at `key`, given its ID argument
    /// `arg`.
    fn most_entries(self, meter: &Meter<'_>, key: &[u8], arg: &[u8]) -> usize {
        let stored =
            |stream: StreamRef<'_>| match self.within(meter.command_limits()).source(stream, key, arg) {
                Ok(Source::New(_, ranks)) if self.claim_ms.is_some() => ranks.len() + stream.rows() / 2,
                Ok(Source::Entries(ranks) | Source::New(_, ranks)) => ranks.len(),
                Ok(Source::History(group, _)) => stream.all_pending(group, None).len(),
                Err(_) => 0,
            };
        meter.in_stream(key, stored).min(self.count)
    }

    fn cost(self, meter: &mut Meter<'a>) -> u64 {
        let mut left = meter.command_limits().stream_read().0;
        let each = self.streams().map(|(key, arg)| {
            let count = self.most_entries(meter, key, arg).min(left);
            left -= count;
            let pending = match self.reader {
                None => 0,
                Some(_) if self.claim_ms.is_some() => {
                    touching(4 + 3 * count) + walking(meter.in_stream(key, |it| it.rows()))
                }
                Some(_) if arg == b">" => touching(4) + combining(count),
                Some(_) => touching(2 + 2 * count),
            };
            // XREADGROUP makes these entries pending. Record them, so that the cost of a later command in the
            // same transaction includes them.
            meter.adds(key, if self.reader.is_some() { count } else { 0 }, 0);
            FIND + showing(meter, key, count) + pending
        });
        each.sum()
    }
}

enum Source {
    /// XREAD: the entries in this range of ranks.
    Entries(Range<usize>),
    /// XREADGROUP with `>`: the ranks of the entries that have not been delivered to the group yet.
    New(ConsumerGroup, Range<usize>),
    /// XREADGROUP with an explicit ID: the consumer's pending entries, starting at the given ID.
    History(ConsumerGroup, StreamId),
}

impl Source {
    /// Returns whether there are no entries to read, so that the reply omits the stream. A `History` read
    /// always appears in the reply, even without entries.
    fn is_empty(&self) -> bool {
        matches!(self, Self::Entries(ranks) | Self::New(_, ranks) if ranks.is_empty())
    }
}

/// Decides what a stream read does when its entries do not fit into one reply.
///
/// A standalone command returns the first entries, and the client asks again for the rest. In a transaction or
/// a script, the next command might trim the stream, and the unread entries would be lost. There, the command
/// keeps reading up to the reply size limit, and fails if it exceeds that limit.
#[derive(Clone, Copy)]
pub(super) struct Portion {
    command_limits: CommandLimits,
    is_all_or_nothing: bool,
}

impl Portion {
    pub(super) fn of(db: Db<'_>) -> Self {
        Self { command_limits: db.command_limits(), is_all_or_nothing: db.is_all_or_nothing() }
    }

    /// Returns the number of entries and the number of reply bytes at which the command stops adding entries.
    pub(super) fn most(self) -> (usize, usize) {
        if self.is_all_or_nothing {
            (usize::MAX, self.command_limits.reply())
        } else {
            self.command_limits.stream_read()
        }
    }

    /// In all-or-nothing mode, fails if the finished reply of `len` bytes exceeds the size limit, because
    /// entries may then be missing from it.
    pub(super) fn check(self, len: usize) -> Replied {
        if self.is_all_or_nothing { self.command_limits.check_reply(len) } else { Ok(()) }
    }
}

/// The limits on how much one stream may still add to the reply.
#[derive(Clone, Copy)]
struct ReplyBudget {
    entries: usize,
    /// The length of the output buffer, in bytes, at which no more entries are added.
    end: usize,
}

impl ReplyBudget {
    /// Appends items of `all` with `write` until the budget is used up. Returns the number of items written.
    fn fill<T>(
        self,
        all: impl Iterator<Item = T>,
        out: &mut Vec<u8>,
        mut write: impl FnMut(&mut Vec<u8>, T),
    ) -> usize {
        all.take(self.entries).map_while(|item| (out.len() < self.end).then(|| write(out, item))).count()
    }
}

/// Runs the checks of XREAD or XREADGROUP that need no stored data, and returns the arguments after the command
/// name.
fn args_of(args: &[Bytes], has_group: bool) -> Result<Rest<'_>, CommandError> {
    let argv = Parser::new(args).take()?;
    Request::parse(argv, has_group)?.streams().try_for_each(|(key, _)| Key(key).check(MAX_BULK_LEN))?;
    Ok(argv)
}

/// Returns the index of the STREAMS keyword in the arguments of an XREADGROUP. A plain search would not do,
/// because the group or the consumer may also be named "streams".
fn streams_at(args: &[Bytes]) -> Option<usize> {
    Some(args.len() - 1 - Request::parse(Parser::new(args).take().ok()?, true).ok()?.streams.len())
}

/// Returns the BLOCK timeout of an XREAD or XREADGROUP command, if it has one.
pub(in crate::kv) fn block_ms(args: &[Bytes]) -> Option<Millis> {
    let has_group = args.first()?.eq_ignore_ascii_case(ReadGroup::NAME.as_bytes());
    Request::parse(Parser::new(args).take().ok()?, has_group).ok()?.block_ms
}

/// Returns the minimum idle time from the CLAIM option of an XREADGROUP command, if it has one.
pub(crate) fn claim_ms(args: &[Bytes]) -> Option<Millis> {
    Request::parse(Parser::new(args).take().ok()?, true).ok()?.claim_ms
}

/// If `packed` is an encoded XREAD with at least one `$` ID, returns its arguments and the number of its
/// streams.
fn with_dollar(packed: &[u8]) -> Option<(Vec<Bytes>, usize)> {
    let argv = whole::<ReadStreams>(packed.strip_prefix(&[ReadStreams::OPCODE])?).ok()?;
    let request = Request::parse(argv, false).ok().filter(|it| it.streams().any(|(_, id)| id == b"$"))?;
    Some((argv.map(|Blob(arg)| Bytes::copy_from_slice(arg)).collect(), request.streams.len() / 2))
}

/// Builds the query that resolves the `$` IDs of an encoded XREAD to the streams' current last IDs. Returns
/// `None` if the command has no `$`.
pub(in crate::kv) fn last_ids(packed: &[u8]) -> Option<Call> {
    let (argv, streams) = with_dollar(packed)?;
    let keys = &argv[argv.len() - 2 * streams..][..streams];
    LastIds::encode(Parser::over(keys).take().ok()?, &mut BytesMut::new()).ok()
}

/// Re-encodes an XREAD with each `$` replaced by the corresponding ID from `ids`, which has one ID per stream.
pub(in crate::kv) fn with_ids(packed: &[u8], ids: &[Value]) -> Option<Call> {
    let (mut argv, _) = with_dollar(packed).filter(|(_, streams)| *streams == ids.len())?;
    for (arg, id) in argv.iter_mut().rev().zip(ids.iter().rev()) {
        if let (b"$", Value::Bulk(id)) = (&arg[..], id) {
            *arg = id.clone();
        }
    }
    ReadStreams::encode(Parser::over(&argv).take().ok()?, &mut BytesMut::new()).ok()
}

/// The XREAD operation.
pub(in crate::kv) struct ReadStreams;

impl Blocks for ReadStreams {
    /// An error, such as WRONGTYPE, is returned only when the command first arrives (`is_new`). A client that
    /// is already blocked keeps waiting if its key changes to another type.
    fn is_ready(db: Db<'_>, argv: Self::Arguments<'_>, is_new: bool) -> bool {
        let Ok(request) = Request::parse(argv, false) else { return true };
        let source = |key, arg| request.source(db.peek_stream(key)?, key, arg);
        request.streams().any(|(key, arg)| source(key, arg).map_or(is_new, |it| !it.is_empty()))
    }

    /// Readers that wait for entries after the same ID share a wait queue, because they become ready together.
    fn awaits(argv: Self::Arguments<'_>, visit: Awaited<'_>) {
        let streams = Request::parse(argv, false).into_iter().flat_map(Request::streams);
        streams.for_each(|(key, id)| visit(key, xxh3_64(id)));
    }
}

impl Operation for ReadStreams {
    const OPCODE: u8 = 0xe3;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "XREAD";
    type Arguments<'a> = Rest<'a>;

    fn keys(argv: Self::Arguments<'_>, visit: &mut dyn FnMut(&[u8])) -> Result<(), &'static str> {
        Request::parse(argv, false).into_iter().flat_map(Request::streams).for_each(|(key, _)| visit(key));
        Ok(())
    }

    fn cost<'a>(meter: &mut Meter<'a>, argv: Self::Arguments<'a>) -> u64 {
        Request::parse(argv, false).map_or(FIND, |request| request.cost(meter))
    }
}

impl Read for ReadStreams {
    fn run(db: Db<'_>, argv: Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let request = Request::parse(argv, false)?.within(db.command_limits());
        request.has_reply(db)?;
        let (portion, start) = (Portion::of(db), out.len());
        request.reply(portion.most(), db.protocol(), out, |key, arg, room, out| {
            let stream = db.stream(key)?;
            Ok(match request.source(stream, key, arg)? {
                Source::Entries(ranks) if !ranks.is_empty() => {
                    Some(room.fill(stream.walk(ranks), out, write_entry))
                }
                _ => None,
            })
        })?;
        portion.check(out.len() - start)
    }

    fn footprint(meter: &Meter<'_>, argv: Self::Arguments<'_>) -> Footprint {
        let Ok(request) = Request::parse(argv, false) else { return Footprint::default() };
        request.streams().fold(Footprint::default(), |sum, (key, arg)| {
            delivering(sum, meter, key, request.most_entries(meter, key, arg), false)
        })
    }
}

/// An internal query that returns the last ID of each stream, or 0-0 for a missing key. It resolves the `$` IDs
/// of a blocking XREAD. No client command is encoded as this operation.
pub(in crate::kv) struct LastIds;

impl Operation for LastIds {
    const OPCODE: u8 = 0xe4;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "XREAD";
    type Arguments<'a> = Keys<'a>;

    fn cost<'a>(_: &mut Meter<'a>, keys: Self::Arguments<'a>) -> u64 {
        keys.len() as u64 * FIND
    }

    fn words(keys: Self::Arguments<'_>) -> Argv {
        keys.fold(keys.words(Argv::of(Self::NAME).and(b"STREAMS")), |argv, _| argv.and(b"$"))
    }
}

impl Read for LastIds {
    fn run(db: Db<'_>, mut keys: Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        reply::array(out, keys.len());
        keys.try_for_each(|Key(key)| db.peek_stream(key).map(|stream| write_id(out, stream.head().last)))
    }
}
