//! Operations: commands in the encoded form in which log entries and queries carry them.
//!
//! Several commands can share one operation. For example, INCR, DECR, INCRBY and DECRBY are all encoded as
//! INCRBY. Each operation is a type that implements [`Operation`], and either [`Read`] or [`Write`]. The
//! operation table holds an [`OperationSpec`] for each of these types, and looks it up by opcode.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::argument::Argument;
use super::argv::Argv;
use super::footprint::{Footprint, heavy_if_large};
use super::meter::Meter;
use super::packing::{Packer, READ_BIT, Refused, Unpacker};
use super::parser::{Parse, Parser};
use crate::command::{Call, CommandError, CommandInfo};
use crate::internal::Answer;
use crate::kv::Returns;
use crate::kv::limits::CommandLimits;
use crate::kv::store::{Db, DbMut};

/// A cost threshold in nanoseconds. If a command's worst-case cost is no higher, looking at the data for a
/// better estimate is not worth the time.
pub(crate) const CHEAP: u64 = 20_000;

/// The result of parsing a client's command: the encoded read or write, or the error to reply with.
pub(crate) type Parsed = Result<Call, CommandError>;

/// The result of running an operation. `Ok` means that exactly one reply was appended to the output. On `Err`,
/// the error replaces whatever was appended. A write may return an error only before it has changed anything.
pub(crate) type Replied = Result<(), CommandError>;

/// The result of running packed bytes. `Err` means that the command changed nothing and appended no reply.
pub(crate) type Done = Result<(), Refused>;

/// A function that visits the keys in packed arguments. See [`Operation::keys`].
type VisitKeys = fn(&[u8], &mut dyn FnMut(&[u8])) -> Result<(), &'static str>;

/// An encoded command: an opcode, the layout of its arguments, and its cost.
pub(crate) trait Operation: 'static {
    /// The first byte of the encoded command. An opcode is never reused, so that old logs keep their meaning. A
    /// different argument layout needs a new opcode.
    const OPCODE: u8;

    /// The [feature level](crate::replica::StateMachine::LEVEL) that introduced this operation. The specs of
    /// the commands that use the operation must declare the same level.
    const LEVEL: u64 = 0;

    /// A second opcode, used when the [arguments](Self::is_extended) include an option that feature level 2
    /// introduced. With an opcode of its own, such a command is refused in the same way by builds that lack the
    /// option and by newer builds that still run below level 2.
    const EXTENDED: Option<u8> = None;

    /// The command's name in the slow log.
    const NAME: &'static str;

    /// Whether the operation may be joined with other commands into a pipeline, which travels as one request.
    /// Such an operation must be cheap, apart from copying values, and a write must have a short reply.
    const MAY_JOIN: bool = false;

    /// Whether the operation replies with one short line, and cannot hit a command limit as long as its
    /// arguments are below 256 KiB. A transaction that consists of such operations never has to be rolled back,
    /// so it needs no checkpoint.
    const IS_BOUNDED: bool = false;

    /// Whether the first argument is a random seed (a `Draw`), which [`Call::drawing`] fills in.
    const DRAWS: bool = false;

    /// Whether [`fits`](Self::fits) must be called however short the encoded command is. For example, a short
    /// SETBIT can exceed the size limit through its offset.
    const IS_ALWAYS_CHECKED: bool = false;

    /// The arguments, in the order in which they are packed.
    type Arguments<'a>: Argument<'a>;

    /// Returns an upper bound on the operation's running time in nanoseconds. All nodes must agree on the cost,
    /// so the formula must not change once the opcode is released. See [`Meter`].
    fn cost<'a>(meter: &mut Meter<'a>, arguments: Self::Arguments<'a>) -> u64;

    /// Returns `false` for unpacked arguments that their types allow but the parser never produces, such as
    /// contradictory options.
    fn is_valid(_: Self::Arguments<'_>) -> bool {
        true
    }

    /// Returns whether the arguments use an option that must be encoded with the `EXTENDED` opcode.
    fn is_extended(_: Self::Arguments<'_>) -> bool {
        false
    }

    /// Calls `visit` for each key of the operation. Returns an error message if the operation is not allowed in
    /// a sharded cluster.
    fn keys(arguments: Self::Arguments<'_>, visit: &mut dyn FnMut(&[u8])) -> Result<(), &'static str> {
        arguments.visit_keys(visit);
        Ok(())
    }

    /// Checks the arguments against the store's current command limits, such as `proto-max-bulk-len`.
    fn fits(arguments: Self::Arguments<'_>, command_limits: CommandLimits) -> Replied {
        arguments.check(command_limits.value)
    }

    /// Returns the command as a client would send it, for the slow log. Override this if clients send the
    /// arguments in a different order than they are packed.
    fn words(arguments: Self::Arguments<'_>) -> Argv {
        arguments.words(Argv::of(Self::NAME))
    }

    /// Returns whether the operation may be part of a pipeline. Override this if [`MAY_JOIN`](Self::MAY_JOIN)
    /// depends on the arguments.
    fn may_join(_: Self::Arguments<'_>) -> bool {
        Self::MAY_JOIN
    }

    /// Returns whether a write may be part of a pipeline from the feature level
    /// [`JOINED_EXPIRE`](crate::kv::level::JOINED_EXPIRE) on, although [`may_join`](Self::may_join) is false. The
    /// result of `may_join` cannot change, because released builds refuse such a write in a pipeline.
    fn may_join_later(_: Self::Arguments<'_>) -> bool {
        false
    }

    /// Returns whether the operation has a short reply and cannot hit a command limit. Override this if
    /// [`IS_BOUNDED`](Self::IS_BOUNDED) depends on the arguments.
    fn is_bounded(_packed: &[u8]) -> bool {
        Self::IS_BOUNDED
    }

    /// Returns how much stored data the reply may contain. Override this for a write that returns stored data,
    /// such as LPOP, so that memory is reserved for its reply.
    fn returns(_packed: &[u8]) -> Returns {
        Returns::Status
    }

    /// Estimates the running time in nanoseconds, so that a node can limit how much work it does in one step of
    /// its event loop. Unlike `cost`, this estimate only affects the local node, so it may change between
    /// releases. The size of a read's reply is accounted for separately.
    fn work(db: Db<'_>, packed: &[u8]) -> u64 {
        metered::<Self>(db, packed)
    }

    /// Checks the size limits of the arguments, and encodes the opcode and the arguments into the buffer
    /// `space`.
    #[inline]
    fn encode(arguments: Self::Arguments<'_>, space: &mut BytesMut) -> Parsed {
        arguments.check(crate::kv::MAX_BULK_LEN)?;
        let opcode = Self::EXTENDED.filter(|_| Self::is_extended(arguments)).unwrap_or(Self::OPCODE);
        let packed = arguments.pack(Packer::new(space, opcode, arguments.room())).finish();
        Ok(if Self::OPCODE & READ_BIT == 0 { Call::Write(packed) } else { Call::Read(packed) })
    }
}

/// An operation that may change data.
pub(crate) trait Write: Operation {
    /// Whether the operation may keep an existing key alive past its expiry time, as PERSIST does. Set this to
    /// `false` if the operation has the same effect whether or not the key has expired, as a plain SET has:
    /// such a write counts as creating the key again.
    const PROLONGS: bool = true;

    fn run(db: &mut DbMut<'_>, arguments: Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied;

    /// Returns whether the operation may extend the life of a key. Override this if
    /// [`PROLONGS`](Self::PROLONGS) depends on the arguments. The leader calls this for every write, so it
    /// should inspect only the first few bytes.
    fn prolongs(_packed: &[u8]) -> bool {
        Self::PROLONGS
    }

    /// Estimates the memory that the operation takes. `usual` follows from its length and its cost, and is
    /// right if it stores only what it carries, replies briefly, and changes elements at arbitrary positions.
    fn footprint(_: &Meter<'_>, _: Self::Arguments<'_>, usual: Footprint) -> Footprint {
        usual
    }
}

/// An operation that changes no data.
pub(crate) trait Read: Operation {
    fn run(db: Db<'_>, arguments: Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied;

    /// Estimates the memory that the operation takes. Override this unless it builds nothing and replies briefly.
    fn footprint(_: &Meter<'_>, _: Self::Arguments<'_>) -> Footprint {
        Footprint::default()
    }
}

/// An operation of a blocking command, such as BLPOP, which may wait until data is available.
pub(crate) trait Blocks: Operation {
    /// Returns whether the blocked command should stop waiting. Must not count a keyspace hit or miss. See
    /// [`StateMachine::is_ready`](crate::replica::StateMachine::is_ready).
    fn is_ready(db: Db<'_>, arguments: Self::Arguments<'_>, is_new: bool) -> bool;

    /// Calls `visit` for each key that the command waits on, together with a [queue
    /// id](crate::replica::StateMachine::awaits). Commands that wait for the same thing share a queue.
    fn awaits(arguments: Self::Arguments<'_>, visit: Awaited<'_>);
}

pub(crate) type Awaited<'a> = &'a mut dyn FnMut(&[u8], u64);

/// The methods of [`Blocks`] as function pointers that take packed arguments, for the operation table.
#[derive(Clone, Copy)]
pub(crate) struct Blocking {
    pub(crate) is_ready: fn(Db<'_>, &[u8], bool) -> bool,
    pub(crate) awaits: fn(&[u8], Awaited<'_>),
}

/// Parses and encodes a command whose arguments are exactly those of the operation `T`, in the same order and
/// without options.
pub(crate) fn positional<T: Operation>(args: &[Bytes], space: &mut BytesMut) -> Parsed
where
    for<'a> T::Arguments<'a>: Parse<'a>,
{
    let mut args = Parser::new(args);
    let arguments = args.take()?;
    args.end()?;
    T::encode(arguments, space)
}

/// Unpacks and validates all arguments of the operation `T`. Fails if any argument is malformed or if bytes are
/// left over, so that a partly valid command never runs.
#[inline]
pub(crate) fn whole<T: Operation + ?Sized>(packed: &[u8]) -> Result<T::Arguments<'_>, Refused> {
    let mut from = Unpacker::new(packed);
    match Argument::unpack(&mut from) {
        Some(arguments) if from.rest().is_empty() && T::is_valid(arguments) => Ok(arguments),
        _ => Err(Refused::Arguments(T::OPCODE)),
    }
}

/// Returns the cost of an operation in nanoseconds, or 0 if its arguments are malformed. Looks at the data only
/// if the worst-case cost is above `CHEAP`.
pub(crate) fn metered<T: Operation + ?Sized>(db: Db<'_>, packed: &[u8]) -> u64 {
    let Ok(arguments) = whole::<T>(packed) else { return 0 };
    let most = T::cost(&mut Meter::worst(), arguments);
    if most <= CHEAP { most } else { T::cost(&mut Meter::of(db), arguments) }
}

/// Returns the [work](Operation::work) of a read, or more if it needs so much memory that it must be weighed. A read that
/// may be part of a pipeline returns few values or streams them, and is left out to keep the usual reads fast.
fn work_of_read<T: Read>(db: Db<'_>, packed: &[u8]) -> u64 {
    let work = T::work(db, packed);
    if T::MAY_JOIN {
        return work;
    }
    heavy_if_large(work, || {
        let arguments = whole::<T>(packed).ok().filter(|it| !T::may_join(*it));
        arguments.map_or(0, |it| T::footprint(&Meter::of(db), it).peak())
    })
}

/// Unpacks all arguments of the operation `T`. If the command is part of a pipeline (`is_joined`), also checks
/// that the operation is allowed there.
#[inline]
pub(crate) fn admitted<T: Operation>(packed: &[u8], is_joined: bool) -> Result<T::Arguments<'_>, Refused> {
    let arguments = whole::<T>(packed)?;
    if is_joined && !T::may_join(arguments) { Err(Refused::Opcode(T::OPCODE)) } else { Ok(arguments) }
}

/// A group of related commands that are defined in one file, together with the operations that they are encoded
/// as.
pub(crate) struct Family {
    pub(crate) commands: &'static [CommandInfo],
    pub(crate) operations: &'static [OperationSpec],
    /// Valid example command lines, at least one for each command. The tests of the command table use them as
    /// input.
    #[cfg(test)]
    pub(crate) examples: &'static [&'static str],
}

/// A function that runs an operation on its packed arguments and appends the reply. The `bool` parameter is
/// true if the operation is part of a pipeline.
pub(crate) enum Run {
    Write(fn(&mut DbMut<'_>, &[u8], bool, &mut Vec<u8>) -> Done),
    Read(fn(Db<'_>, &[u8], bool, &mut Vec<u8>) -> Done),
}

/// A function that answers a read. It appends a short reply to the buffer, and returns a view that streams a
/// long reply in chunks.
pub(crate) type InChunks = fn(Db<'_>, &[u8], &mut Vec<u8>) -> Result<Answer, Refused>;

/// An entry of the operation table: the constants and methods of one `Operation`, with its type erased.
pub(crate) struct OperationSpec {
    pub(crate) opcode: u8,
    pub(crate) name: &'static str,
    pub(crate) level: u64,
    pub(crate) key_at: Option<usize>,
    pub(crate) keys: VisitKeys,
    pub(crate) draws: bool,
    pub(crate) is_bounded: fn(&[u8]) -> bool,
    pub(crate) returns: fn(&[u8]) -> Returns,
    pub(crate) run: Run,
    /// Answers a read that runs on its own, outside a transaction or script, and can stream a long reply.
    /// `None` for operations that always use `run`.
    pub(crate) in_chunks: Option<InChunks>,
    pub(crate) blocking: Option<Blocking>,
    /// Whether the operation may increase memory usage, and is therefore refused when `maxmemory` is exceeded.
    pub(crate) grows: bool,
    pub(crate) prolongs: fn(&[u8]) -> bool,
    /// Returns whether the packed arguments are valid. If the `bool` parameter is true, the operation must also
    /// be allowed in a pipeline, as for [`Run`].
    pub(crate) admits: fn(&[u8], bool) -> bool,
    /// See [`Operation::may_join_later`].
    pub(crate) may_join_later: fn(&[u8]) -> bool,
    /// Checks the packed arguments against the command limits. See [`Operation::fits`].
    pub(crate) fits: fn(&[u8], CommandLimits) -> Replied,
    pub(crate) argv: fn(&[u8]) -> Option<Argv>,
    /// Returns the operation's cost in nanoseconds. Malformed arguments cost 0, because they are rejected
    /// immediately.
    pub(crate) cost: for<'a> fn(&mut Meter<'a>, &'a [u8]) -> u64,
    pub(crate) work: fn(Db<'_>, &[u8]) -> u64,
    /// See [`Write::footprint`] and [`Read::footprint`]. Malformed arguments take no memory.
    pub(crate) footprint: fn(&Meter<'_>, &[u8], Footprint) -> Footprint,
}

impl OperationSpec {
    /// Returns the operation spec of the write `T`.
    pub(crate) const fn write<T: Write>() -> Self {
        assert!(T::OPCODE & READ_BIT == 0, "the opcode of a write is below 0x80");
        Self {
            prolongs: T::prolongs,
            footprint: |meter, packed, usual| {
                whole::<T>(packed).map_or(Footprint::default(), |it| T::footprint(meter, it, usual))
            },
            ..Self::of::<T>(Run::Write(write::<T>))
        }
    }

    /// Returns the operation spec of a write that is refused when `maxmemory` is exceeded. Its commands must
    /// have the flag `denyoom`.
    pub(crate) const fn growing<T: Write>() -> Self {
        Self { grows: true, ..Self::write::<T>() }
    }

    /// Returns the operation spec of the read `T`.
    pub(crate) const fn read<T: Read>() -> Self {
        Self {
            work: work_of_read::<T>,
            footprint: |meter, packed, _| {
                whole::<T>(packed).map_or(Footprint::default(), |it| T::footprint(meter, it))
            },
            ..Self::reading::<T>(Run::Read(read::<T>))
        }
    }

    /// Returns this spec with the operation's [second opcode](Operation::EXTENDED), which requires feature
    /// level 2.
    pub(crate) const fn extended<T: Operation>(self) -> Self {
        Self { opcode: T::EXTENDED.expect("it has one"), level: crate::kv::level::REDIS_7_4, ..self }
    }

    /// Returns this spec with the functions that a blocking command needs in order to wait for data.
    pub(crate) const fn blocking<T: Blocks>(self) -> Self {
        let blocking = Blocking {
            is_ready: |db, packed, is_new| whole::<T>(packed).map_or(true, |it| T::is_ready(db, it, is_new)),
            awaits: |packed, visit| whole::<T>(packed).into_iter().for_each(|it| T::awaits(it, visit)),
        };
        Self { blocking: Some(blocking), ..self }
    }

    pub(in crate::kv) const fn reading<T: Operation>(run: Run) -> Self {
        assert!(T::OPCODE & READ_BIT != 0, "the opcode of a read is at least 0x80");
        Self::of::<T>(run)
    }

    const fn of<T: Operation>(run: Run) -> Self {
        Self {
            opcode: T::OPCODE,
            name: T::NAME,
            level: T::LEVEL,
            key_at: <T::Arguments<'static>>::KEY_AT,
            keys: |packed, visit| whole::<T>(packed).map_or(Ok(()), |it| T::keys(it, visit)),
            draws: T::DRAWS,
            is_bounded: T::is_bounded,
            returns: T::returns,
            run,
            in_chunks: None,
            blocking: None,
            grows: false,
            prolongs: |_| false,
            admits: |packed, is_joined| admitted::<T>(packed, is_joined).is_ok(),
            may_join_later: |packed| whole::<T>(packed).is_ok_and(T::may_join_later),
            fits: fitting::<T>,
            argv: |packed| whole::<T>(packed).ok().map(T::words),
            cost: |meter, packed| whole::<T>(packed).map_or(0, |arguments| T::cost(meter, arguments)),
            work: T::work,
            footprint: |_, _, usual| usual,
        }
    }
}

#[inline(always)]
fn fitting<T: Operation>(packed: &[u8], command_limits: CommandLimits) -> Replied {
    if T::IS_ALWAYS_CHECKED || packed.len() > command_limits.value {
        check_fit::<T>(packed, command_limits)
    } else {
        Ok(())
    }
}

#[cold]
fn check_fit<T: Operation>(packed: &[u8], command_limits: CommandLimits) -> Replied {
    whole::<T>(packed).map_or(Ok(()), |arguments| T::fits(arguments, command_limits))
}

/// Converts a failed size check into a refusal. Below feature level 2, oversized arguments are reported as
/// malformed, because older builds cannot unpack them and all nodes must give the same reply.
fn unfit(error: &CommandError, opcode: u8, command_limits: CommandLimits) -> Refused {
    error.limit().filter(|_| !command_limits.is_old).map_or(Refused::Arguments(opcode), Refused::Limit)
}

fn write<T: Write>(db: &mut DbMut<'_>, packed: &[u8], is_joined: bool, out: &mut Vec<u8>) -> Done {
    fitting::<T>(packed, db.command_limits())
        .map_err(|error| unfit(&error, T::OPCODE, db.command_limits()))?;
    let (start, arguments) = (out.len(), whole::<T>(packed)?);
    let joins_later = || T::may_join_later(arguments) && db.has(crate::kv::level::JOINED_EXPIRE);
    if is_joined && !T::may_join(arguments) && !joins_later() {
        return Err(Refused::Opcode(T::OPCODE));
    }
    T::run(db, arguments, out).or_else(|error| fail(error, start, out))
}

#[inline(always)]
pub(crate) fn read<T: Read>(db: Db<'_>, packed: &[u8], is_joined: bool, out: &mut Vec<u8>) -> Done {
    if T::IS_ALWAYS_CHECKED {
        check_fit::<T>(packed, db.command_limits())
            .map_err(|error| unfit(&error, T::OPCODE, db.command_limits()))?;
    }
    let start = out.len();
    T::run(db, admitted::<T>(packed, is_joined)?, out).or_else(|error| fail(error, start, out))
}

/// Discards the partial reply that begins at offset `start` of `out`, and appends `error` instead. If the error
/// is an exceeded command limit, appends nothing and returns `Refused::Limit` for the caller to handle.
#[cold]
pub(crate) fn fail(error: CommandError, start: usize, out: &mut Vec<u8>) -> Done {
    out.truncate(start);
    if let Some(text) = error.limit() {
        return Err(Refused::Limit(text));
    }
    error.reply(out);
    Ok(())
}
