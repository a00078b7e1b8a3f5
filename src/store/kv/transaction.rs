//! MULTI and EXEC: commands that run as one log entry, all or none.
//!
//! WATCH reads the versions of keys. They are stored in the entry with the commands, and the entry
//! runs nothing if one of them has changed. So a watch needs no memory on any node, and survives a
//! change of the leader, a restart and a snapshot. The version of a missing key is the index of the WATCH, which
//! the entry compares with the tombstones of the store.
//!
//! An error of Redis fails one command, and the others run. A limit that Redis lacks takes back all of them.

use alloc::string::String;
use alloc::vec::Vec;
use core::borrow::Borrow;

use bytes::{Bytes, BytesMut};

use super::effects::Draft;
use super::encoding::meter::FIND;
use super::encoding::{
    Done, Fields, Meter, Operation, Packer, Parser, READ_BIT, Refused, Unpacker, fields, whole,
};
use super::keys::presence::Versions;
use super::limits::{CommandLimits, MAX_REPLY, TOO_MUCH_WORK, old};
use super::reply::{self, OOM};
use super::store::{DbIndex, KvStore};
use super::{Prefix, level, scripted, table};
use crate::command::{Call, CommandError};
use crate::replica::Context;

/// The opcode of a transaction, and of one that only reads.
pub(super) const WRITES: u8 = 0x40;
pub(super) const READS: u8 = WRITES | READ_BIT;

/// The opcode before a query for [`versions`] that makes it one of [`watch`].
pub(super) const WATCH: u8 = 0xc9;

/// A [bounded](Operation::IS_BOUNDED) command is shorter than this, in bytes.
const BOUNDED_COMMAND_BYTES: usize = 256 << 10;

/// The reply to a bounded command is shorter than this, in bytes.
const BOUNDED_REPLY_BYTES: usize = 512;

/// For each of its bytes, a bounded command grows the data by at most this many bytes.
const GROWTH_PER_BYTE: u64 = 64;

/// For each of its bytes, a bounded command counts at most this many nanoseconds of work.
const NANOS_PER_BYTE: u64 = 1_000;

/// From so many nanoseconds on, a step does not estimate a transaction any further.
const CERTAINLY_HEAVY: u64 = 8_000_000;

/// The keys of so many commands are prefetched together.
const AHEAD: usize = 32;

/// Before level 2: once a transaction has written this many bytes of replies, most of them in vain, its reads do not run. Costs go
/// by the average element of a collection, and one element can be far longer.
const MOST_WRITTEN: usize = 16 * MAX_REPLY;

/// A transaction, borrowed from its packed bytes. All of it was validated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Transaction<'a> {
    watched: Watched<'a>,
    pub(super) commands: Fields<'a>,
}

/// Keys with the versions that they must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Watched<'a> {
    rest: &'a [u8],
    len: usize,
}

impl<'a> Iterator for Watched<'a> {
    type Item = (&'a [u8], u64);

    fn next(&mut self) -> Option<Self::Item> {
        self.len = self.len.checked_sub(1)?;
        let mut from = Unpacker::new(self.rest);
        let watched = (from.key()?, from.varint()?);
        self.rest = from.rest();
        Some(watched)
    }
}

/// Joins commands into a transaction, which runs if each of `watched` still has the version that
/// [`versions`] returned. The result is a read if all commands are reads.
///
/// The reply is an array of their replies, or null if a version has changed.
pub fn transaction(watched: &[(Bytes, u64)], calls: &[Call]) -> Call {
    let packed = |call: &Call| match call {
        Call::Write(packed) | Call::Read(packed) => packed.clone(),
    };
    let is_read = calls.iter().all(|call| matches!(call, Call::Read(_)));
    let room = watched.iter().map(|(key, _)| Packer::room(key) + Packer::VARINT).sum::<usize>();
    let room = room + calls.iter().map(|call| Packer::room(&packed(call))).sum::<usize>();
    let has_scripts =
        calls.iter().any(|(Call::Write(packed) | Call::Read(packed))| scripted::is_script(packed));
    let op = if has_scripts { scripted::TRANSACTION } else { WRITES } | if is_read { READ_BIT } else { 0 };
    let mut space = BytesMut::new();
    let mut to = Packer::new(&mut space, op, Packer::VARINT + room).varint(watched.len() as u64);
    for (key, version) in watched {
        to = to.bytes(key).varint(*version);
    }
    for call in calls {
        to = to.bytes(&packed(call));
    }
    if is_read { Call::Read(to.finish()) } else { Call::Write(to.finish()) }
}

/// The query for the versions of keys, for WATCH. The reply is an array of integers, with 0 for a
/// key that does not exist. So a transaction does not notice a key that came and went: [`watch`] adds that.
///
/// # Errors
///
/// A key is longer than [`MAX_KEY`](super::MAX_KEY).
pub fn versions(keys: &[Bytes]) -> Result<Call, CommandError> {
    Versions::encode(Parser::over(keys).take()?, &mut BytesMut::new())
}

/// Changes a query for [`versions`], so that a missing key gets a version that ends when the key is created, even
/// if it is removed again. It needs level 2 of the store.
pub fn watch(versions: &Call) -> Call {
    let (Call::Read(query) | Call::Write(query)) = versions;
    Call::Read(Packer::new(&mut BytesMut::new(), WATCH, query.len()).raw(query).finish())
}

pub(super) fn answer_watch(store: &KvStore, at: Context, query: &[u8], out: &mut Vec<u8>) -> Done {
    let (prefix, [Versions::OPCODE, keys @ ..]) = Prefix::strip(query) else {
        return Err(Refused::Arguments(WATCH));
    };
    Versions::answer(prefix.db(store), whole::<Versions>(keys)?, Versions::missing_at(at.index), out);
    Ok(())
}

/// What a transaction that writes watches, and the same transaction watching nothing; `None` for any other command.
#[cfg(feature = "sim")]
#[doc(hidden)]
pub fn unwatched(packed: &[u8]) -> Option<(Vec<(Bytes, u64)>, Bytes)> {
    let Transaction { watched, commands } = unpack(packed.strip_prefix(&[WRITES])?, u64::MAX)?;
    let watched = watched.map(|(key, version)| (Bytes::copy_from_slice(key), version)).collect();
    let calls: Vec<Call> = commands.map(|packed| Call::Write(Bytes::copy_from_slice(packed))).collect();
    let (Call::Write(packed) | Call::Read(packed)) = transaction(&[], &calls);
    Some((watched, packed))
}

/// Reads a transaction without its opcode. Returns `None` unless every command can run at `level`.
pub(super) fn unpack(packed: &[u8], level: u64) -> Option<Transaction<'_>> {
    unpack_with(packed, level, |_| false)
}

/// The watched keys, and the bytes of the commands.
fn split(packed: &[u8]) -> Option<(Watched<'_>, &[u8])> {
    let mut from = Unpacker::new(packed);
    let len = usize::try_from(from.varint()?).ok()?;
    let watched = Watched { rest: from.rest(), len };
    for _ in 0..len {
        from.key()?;
        from.varint()?;
    }
    Some((watched, from.rest()))
}

/// The watched keys and the commands, which are not validated.
pub(super) fn parts(packed: &[u8]) -> Option<(impl Iterator<Item = &[u8]>, impl Iterator<Item = &[u8]>)> {
    split(packed).map(|(watched, commands)| (watched.map(|(key, _)| key), fields(commands)))
}

fn unpack_with(packed: &[u8], level: u64, is_script: impl Fn(&[u8]) -> bool) -> Option<Transaction<'_>> {
    let (watched, commands) = split(packed)?;
    let commands = Unpacker::new(commands).all_bytes()?;
    // The table contains no transaction, so nesting cannot overflow the stack.
    let is_command = |packed| {
        table::find_at(packed, level).is_some_and(|(_, operation, arguments)| {
            (operation.admits)(arguments, false)
                && (level >= level::COMMAND_LIMITS || (operation.fits)(arguments, CommandLimits::OLD).is_ok())
        }) || is_script(packed)
    };
    commands.clone().all(is_command).then_some(Transaction { watched, commands })
}

/// The commands of a transaction without its opcode.
pub(super) fn commands(packed: &[u8]) -> impl Iterator<Item = &[u8]> {
    unpack(packed, u64::MAX).into_iter().flat_map(|it| it.commands)
}

/// Whether an encoded command is a transaction that may add data.
pub(super) fn grows(packed: &[u8], level: u64) -> bool {
    let transaction = packed.strip_prefix(&[WRITES]).and_then(|packed| unpack(packed, level));
    transaction.is_some_and(|mut it| it.commands.any(|command| table::grows(command, level)))
}

/// Runs a transaction.
pub(super) fn run(store: &mut KvStore, at: Context, packed: &[u8], out: &mut Vec<u8>) -> Done {
    let transaction = unpack(packed, store.level).ok_or(Refused::Arguments(WRITES))?;
    if !transaction.may_run(store, out) {
        return Ok(());
    }
    if !store.command_limits.is_old && !planted!("limit-strikes-midway") {
        transaction.run_all_or_nothing(store, at, packed.len() as u64, out);
    } else {
        transaction.each(out, |packed, out| match packed.first() {
            Some(opcode) if opcode & READ_BIT != 0 => table::read(store, at, packed, false, out),
            _ => table::write(store, at, packed, false, out),
        });
    }
    Ok(())
}

/// Answers a transaction that only reads.
#[inline(never)]
pub(super) fn answer(store: &KvStore, at: Context, packed: &[u8], out: &mut Vec<u8>) -> Done {
    let transaction = unpack(packed, store.level).ok_or(Refused::Arguments(READS))?;
    match transaction.may_run(store, out) {
        true if store.command_limits.is_old => {
            transaction.each(out, |packed, out| table::read(store, at, packed, false, out))
        }
        true => {
            _ = transaction.run_within_limits(&mut &*store, true, out, |store, packed, out| {
                table::read(store, at, packed, false, out)
            })
        }
        false => {}
    }
    Ok(())
}

impl Transaction<'_> {
    /// Whether it runs. If not, the reply says why.
    fn may_run(self, store: &KvStore, out: &mut Vec<u8>) -> bool {
        let (db, mut watched) = (store.db(DbIndex::DEFAULT), self.watched);
        let is_as_watched = watched.all(|(key, version)| Versions::is_current(store, key, version));
        if !is_as_watched && !planted!("exec-ignores-watch") {
            reply::null(out);
            return false;
        }
        // Most transactions are cheap even in the worst case, and need no lookups.
        let is_too_much = store.command_limits.is_old
            && cost(Meter::worst(), self.commands, old::WORK) > old::WORK
            && cost(Meter::of_transaction(db), self.commands, old::WORK) > old::WORK;
        if is_too_much {
            let text = b"ERR the transaction is too much work for one, and nothing of it was done: divide it";
            reply::error(out, text);
        }
        !is_too_much
    }

    /// Runs all commands, which have `len` bytes, or takes them back at a limit.
    fn run_all_or_nothing(self, store: &mut KvStore, at: Context, len: u64, out: &mut Vec<u8>) {
        let is_bounded = |packed: &[u8]| {
            packed.len() < BOUNDED_COMMAND_BYTES
                && table::find(packed).is_some_and(|(_, row, it)| (row.is_bounded)(it))
        };
        let (command_limits, mut rest) = (store.command_limits, self.commands);
        let is_short = len * GROWTH_PER_BYTE <= command_limits.growth
            && len * NANOS_PER_BYTE <= command_limits.work
            && rest.len() < command_limits.reply() / BOUNDED_REPLY_BYTES;
        // A checkpoint makes the writes copy what they change, and most transactions need none.
        let checkpoint = (!(is_short && rest.all(is_bounded))).then(|| store.checkpoint());
        let has_run = self.run_within_limits(store, checkpoint.is_some(), out, |store, packed, out| {
            if scripted::is_read(packed) {
                table::read_whole(store, at, packed, out)
            } else {
                table::write_whole(store, at, packed, out)
            }
        });
        test_assert!(has_run || checkpoint.is_some(), "a bounded command has met a limit");
        checkpoint.into_iter().filter(|_| !has_run).for_each(|it| store.roll_back(it));
    }

    /// Appends an array of the replies, or the error of the first limit. Returns whether all commands have run.
    fn run_within_limits<S: Borrow<KvStore>>(
        self,
        store: &mut S,
        is_metered: bool,
        out: &mut Vec<u8>,
        mut run: impl FnMut(&mut S, &[u8], &mut Vec<u8>) -> Done,
    ) -> bool {
        let (command_limits, size) = (S::borrow(store).command_limits, S::borrow(store).bytes());
        let (start, mut rest, mut work_left) = (out.len(), self.commands, command_limits.work);
        reply::array(out, rest.len());
        let mut run_next = |packed: &[u8], rest: Fields<'_>| {
            if rest.len().is_multiple_of(AHEAD) {
                Prefix::strip(packed)
                    .0
                    .db(S::borrow(store))
                    .prefetch(rest.take(AHEAD).filter_map(table::first_key));
            }
            if is_metered {
                // Each command counts with the data that it finds.
                let cost = table::cost_now(S::borrow(store), packed, work_left / (1 + rest.len() as u64));
                work_left = work_left.checked_sub(cost).ok_or(CommandError::Limit(TOO_MUCH_WORK))?;
            }
            match run(store, packed, out) {
                Err(Refused::Limit(text)) => return Err(CommandError::Limit(text)),
                Err(refused) => refused.reply(out),
                Ok(()) => {}
            }
            if is_metered && !planted!("transaction-grows-without-a-ceiling") {
                command_limits.check_growth(S::borrow(store).bytes().saturating_sub(size))?;
            }
            command_limits.check_reply(out.len() - start)
        };
        while let Some(packed) = rest.next() {
            if let Err(limit) = run_next(packed, rest) {
                out.truncate(start);
                reply::error(out, discarded(limit.limit().unwrap_or_default()).as_bytes());
                return false;
            }
        }
        true
    }

    /// Runs each command whatever becomes of the others, as levels 0 and 1 do.
    fn each(self, out: &mut Vec<u8>, mut run: impl FnMut(&[u8], &mut Vec<u8>) -> Done) {
        let (start, mut written) = (out.len(), 0);
        reply::array(out, self.commands.len());
        for packed in self.commands {
            let before = out.len();
            if written > MOST_WRITTEN && scripted::is_read(packed) {
                reply::error(
                    out,
                    b"ERR the replies before this one are too long together: divide the transaction",
                );
            } else if let Err(refused) = run(packed, out) {
                let text = refused.limit().unwrap_or("ERR a transaction of reads has a write in it");
                reply::error(out, text.as_bytes());
            }
            written += out.len() - before;
            if out.len() - start > MAX_REPLY {
                out.truncate(before);
                reply::error(out, b"ERR the command ran, and its reply exceeds maximum allowed size");
            }
        }
    }
}

/// The error of an EXEC that has done nothing because of another error.
pub(crate) fn discarded(error: &str) -> String {
    alloc::format!("EXECABORT Transaction discarded because of: {}", error.trim_start_matches("ERR "))
}

impl Draft<'_> {
    /// The commands of a transaction with scripts, if it runs. If not, the reply says why.
    pub(crate) fn open_transaction(&mut self, packed: &Bytes, out: &mut Vec<u8>) -> Option<Vec<Bytes>> {
        let Some(all) = scripted::behind(scripted::TRANSACTION, packed)
            .and_then(|it| unpack_with(it, self.store.level, scripted::is_script))
        else {
            Refused::Arguments(scripted::TRANSACTION).reply(out);
            return None;
        };
        if all.commands.clone().any(|command| table::grows(command, self.store.level)) && !self.has_room() {
            reply::error(out, OOM.as_bytes());
            return None;
        }
        all.may_run(self.store, out).then(|| all.commands.map(|command| packed.slice_ref(command)).collect())
    }
}

/// The total cost of commands. Counting stops above `most`.
fn cost<'a>(mut meter: Meter<'a>, commands: impl Iterator<Item = &'a [u8]>, most: u64) -> u64 {
    let mut sum = 0_u64;
    for packed in commands {
        sum = sum.saturating_add(table::cost(&mut meter, packed));
        if sum > most {
            break;
        }
    }
    sum
}

/// About how many nanoseconds a transaction takes.
pub(super) fn work(store: &KvStore, packed: &[u8]) -> u64 {
    let Some((watched, commands)) = split(packed) else { return 0 };
    let sum = cost(Meter::of_transaction(store.db(DbIndex::DEFAULT)), fields(commands), CERTAINLY_HEAVY);
    if sum > CERTAINLY_HEAVY { sum.max(old::WORK) } else { sum + watched.len as u64 * FIND }
}
