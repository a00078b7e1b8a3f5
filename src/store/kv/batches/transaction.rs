//! MULTI and EXEC: a transaction is a list of commands that run atomically, as one log entry.
//!
//! WATCH is implemented as a read of the keys' versions. The versions are stored in the log entry together with
//! the commands, and the entry runs nothing if one of them has changed. A watch therefore needs no memory on
//! any node, and survives a failover, a restart and a snapshot. For a missing key, the version is the log index
//! at the time of the WATCH. The entry compares that index with the store's tombstones, to detect a key that
//! was created and deleted again.
//!
//! An error that Redis also has, such as WRONGTYPE, fails only its own command, and the other commands still
//! run. Exceeding a command limit, which Redis does not have, rolls back the whole transaction.

use alloc::string::String;
use alloc::vec::Vec;
use core::borrow::Borrow;

use bytes::{Bytes, BytesMut};

use crate::command::{Call, CommandError};
use crate::kv::commands::keys::presence::Versions;
use crate::kv::encoding::meter::FIND;
use crate::kv::encoding::{
    CERTAINLY_HEAVY, Done, Fields, Meter, Operation, Packer, Parser, READ_BIT, Refused, Unpacker, fields,
    whole,
};
use crate::kv::limits::{CommandLimits, MAX_REPLY, TOO_MUCH_WORK, old};
use crate::kv::reply::{self, OOM};
use crate::kv::scripts::effects::Draft;
use crate::kv::store::{DbIndex, KvStore};
use crate::kv::{Prefix, level, scripted, table};
use crate::replica::Context;

/// The opcode of a transaction that writes. `READS` is the opcode of a read-only transaction.
pub(in crate::kv) const WRITES: u8 = 0x40;
pub(in crate::kv) const READS: u8 = WRITES | READ_BIT;

/// The opcode that is prepended to a [`versions`] query to turn it into a [`watch`] query.
pub(in crate::kv) const WATCH: u8 = 0xc9;

/// The size in bytes below which a command can count as [bounded](Operation::IS_BOUNDED), which means that it
/// cannot exceed a command limit.
const BOUNDED_COMMAND_BYTES: usize = 256 << 10;

/// An upper bound for the reply size of a bounded command (`Operation::IS_BOUNDED`), in bytes.
const BOUNDED_REPLY_BYTES: usize = 512;

/// An upper bound for how many bytes a bounded command adds to the data, per byte of its encoding.
const GROWTH_PER_BYTE: u64 = 64;

/// An upper bound for the work of a bounded command, in nanoseconds per byte of its encoding.
const NANOS_PER_BYTE: u64 = 1_000;

/// The number of commands whose keys are prefetched together.
const AHEAD: usize = 32;

/// Below feature level 2, a transaction stops running its reads once it has produced this many bytes of
/// replies, including replies that were discarded as too long.
///
/// The work limit alone does not prevent this case: costs assume the average element of a collection, and one
/// element can be far longer.
const MOST_WRITTEN: usize = 16 * MAX_REPLY;

/// A fully validated transaction that borrows from its encoded bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::kv) struct Transaction<'a> {
    watched: Watched<'a>,
    pub(in crate::kv) commands: Fields<'a>,
}

/// An iterator over the watched keys of a transaction, each with the version that it must still have.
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

/// Encodes `calls` as a transaction, which runs only if each key in `watched` still has the version that
/// [`versions`] returned for it. The result is a read if all commands are reads.
///
/// The transaction replies with an array of the commands' replies, or with null if a version has changed.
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

/// Builds the query that returns the versions of `keys`, for WATCH.
///
/// The reply is an array of integers, with 0 for a key that does not exist. With these versions a transaction
/// cannot detect a key that was created and deleted again. Use [`watch`] for that.
///
/// # Errors
///
/// A key is longer than [`MAX_KEY`](crate::kv::MAX_KEY).
pub fn versions(keys: &[Bytes]) -> Result<Call, CommandError> {
    Versions::encode(Parser::over(keys).take()?, &mut BytesMut::new())
}

/// Extends a [`versions`] query so that it also protects missing keys. A missing key gets a version that
/// becomes invalid when the key is created, even if the key is deleted again. Needs feature level 2.
pub fn watch(versions: &Call) -> Call {
    let (Call::Read(query) | Call::Write(query)) = versions;
    Call::Read(Packer::new(&mut BytesMut::new(), WATCH, query.len()).raw(query).finish())
}

pub(in crate::kv) fn answer_watch(store: &KvStore, at: Context, query: &[u8], out: &mut Vec<u8>) -> Done {
    let (prefix, [Versions::OPCODE, keys @ ..]) = Prefix::strip(query) else {
        return Err(Refused::Arguments(WATCH));
    };
    Versions::answer(prefix.db(store), whole::<Versions>(keys)?, Versions::missing_at(at.index), out);
    Ok(())
}

/// Splits a writing transaction into its watched keys and a copy of the transaction that watches nothing.
/// Returns `None` for any other command.
#[cfg(feature = "sim")]
#[doc(hidden)]
pub fn unwatched(packed: &[u8]) -> Option<(Vec<(Bytes, u64)>, Bytes)> {
    let Transaction { watched, commands } = unpack(packed.strip_prefix(&[WRITES])?, u64::MAX)?;
    let watched = watched.map(|(key, version)| (Bytes::copy_from_slice(key), version)).collect();
    let calls: Vec<Call> = commands.map(|packed| Call::Write(Bytes::copy_from_slice(packed))).collect();
    let (Call::Write(packed) | Call::Read(packed)) = transaction(&[], &calls);
    Some((watched, packed))
}

/// Decodes and validates a transaction from the bytes after its opcode. Returns `None` unless every command can
/// run at the feature level `level`.
pub(in crate::kv) fn unpack(packed: &[u8], level: u64) -> Option<Transaction<'_>> {
    unpack_with(packed, level, |_| false)
}

/// Splits the body of a transaction into its watched keys and the encoded bytes of its commands.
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

/// Returns the watched keys and the encoded commands of a transaction, without validating the commands.
pub(in crate::kv) fn parts(
    packed: &[u8],
) -> Option<(impl Iterator<Item = &[u8]>, impl Iterator<Item = &[u8]>)> {
    split(packed).map(|(watched, commands)| (watched.map(|(key, _)| key), fields(commands)))
}

fn unpack_with(packed: &[u8], level: u64, is_script: impl Fn(&[u8]) -> bool) -> Option<Transaction<'_>> {
    let (watched, commands) = split(packed)?;
    let commands = Unpacker::new(commands).all_bytes()?;
    // Transactions are not in the operation table, so a nested transaction is rejected here and cannot overflow
    // the stack.
    let is_command = |packed| {
        table::find_at(packed, level).is_some_and(|(_, operation, arguments)| {
            (operation.admits)(arguments, false)
                && (level >= level::COMMAND_LIMITS || (operation.fits)(arguments, CommandLimits::OLD).is_ok())
        }) || is_script(packed)
    };
    commands.clone().all(is_command).then_some(Transaction { watched, commands })
}

/// Iterates over the commands of a transaction, given the bytes after its opcode. Yields nothing if the
/// transaction is malformed.
pub(in crate::kv) fn commands(packed: &[u8]) -> impl Iterator<Item = &[u8]> {
    unpack(packed, u64::MAX).into_iter().flat_map(|it| it.commands)
}

/// Returns whether an encoded command is a transaction that may add data.
pub(in crate::kv) fn grows(packed: &[u8], level: u64) -> bool {
    let transaction = packed.strip_prefix(&[WRITES]).and_then(|packed| unpack(packed, level));
    transaction.is_some_and(|mut it| it.commands.any(|command| table::grows(command, level)))
}

/// Runs a transaction that writes, given the bytes after its opcode, and appends its reply to `out`.
pub(in crate::kv) fn run(store: &mut KvStore, at: Context, packed: &[u8], out: &mut Vec<u8>) -> Done {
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

/// Answers a read-only transaction, given the bytes after its opcode.
#[inline(never)]
pub(in crate::kv) fn answer(store: &KvStore, at: Context, packed: &[u8], out: &mut Vec<u8>) -> Done {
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
    /// Returns whether the transaction may run: no watched key has changed and, below feature level 2, its cost
    /// is within the limit. Otherwise appends the reply to EXEC to `out`.
    fn may_run(self, store: &KvStore, out: &mut Vec<u8>) -> bool {
        let (db, mut watched) = (store.db(DbIndex::DEFAULT), self.watched);
        let is_as_watched = watched.all(|(key, version)| Versions::is_current(store, key, version));
        if !is_as_watched && !planted!("exec-ignores-watch") {
            reply::null(out);
            return false;
        }
        // Check the worst-case cost first: it needs no key lookups, and is low enough for most transactions.
        let is_too_much = store.command_limits.is_old
            && cost(Meter::worst(), self.commands, old::WORK) > old::WORK
            && cost(Meter::of_transaction(db), self.commands, old::WORK) > old::WORK;
        if is_too_much {
            let text = b"ERR the transaction is too much work for one, and nothing of it was done: divide it";
            reply::error(out, text);
        }
        !is_too_much
    }

    /// Runs all commands, and rolls them all back if one exceeds a command limit. `len` is the encoded size of
    /// the transaction, in bytes.
    fn run_all_or_nothing(self, store: &mut KvStore, at: Context, len: u64, out: &mut Vec<u8>) {
        let checkpoint =
            may_meet_a_limit(store.command_limits, len, self.commands).then(|| store.checkpoint());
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

    /// Runs the commands with `run`, and appends an array of their replies. If a command exceeds a limit, stops
    /// and appends only an EXECABORT error. Returns whether all commands have run.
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
                // Estimate each command just before it runs, so that its cost reflects the writes of the
                // earlier commands.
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

    /// Runs every command even if others fail or exceed a limit, without any rollback. This is the behavior of
    /// feature levels 0 and 1.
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

/// Returns whether a transaction of `len` bytes may exceed a command limit, and so needs a checkpoint. While a
/// checkpoint exists, each write has to copy the data that it changes, which a short transaction of simple
/// commands avoids.
#[inline]
fn may_meet_a_limit(command_limits: CommandLimits, len: u64, mut commands: Fields<'_>) -> bool {
    let is_bounded = |packed: &[u8]| {
        packed.len() < BOUNDED_COMMAND_BYTES
            && table::find(packed).is_some_and(|(_, row, it)| (row.is_bounded)(it))
    };
    let is_short = len * GROWTH_PER_BYTE <= command_limits.growth
        && len * NANOS_PER_BYTE <= command_limits.work
        && commands.len() < command_limits.reply() / BOUNDED_REPLY_BYTES;
    !(is_short && commands.all(is_bounded))
}

/// Returns whether `store` would take a checkpoint for a transaction, given the bytes after its opcode.
pub(in crate::kv) fn needs_checkpoint(store: &KvStore, packed: &[u8]) -> bool {
    // Assume the lower limit for replies that a session has.
    let command_limits = CommandLimits { is_kept: true, ..store.command_limits };
    let commands = split(packed).and_then(|(_, commands)| Unpacker::new(commands).all_bytes());
    !command_limits.is_old
        && commands.is_some_and(|all| may_meet_a_limit(command_limits, packed.len() as u64, all))
}

/// Formats the EXECABORT error for a transaction that was discarded because of `error`.
pub(crate) fn discarded(error: &str) -> String {
    alloc::format!("EXECABORT Transaction discarded because of: {}", error.trim_start_matches("ERR "))
}

impl Draft<'_> {
    /// Decodes a transaction that contains scripts, and returns its commands if it may run. If it is malformed,
    /// exceeds `maxmemory` or watches a changed key, appends the reply to `out` and returns `None`.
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

/// Returns the total cost of `commands` in nanoseconds. Stops adding as soon as the sum exceeds `most`.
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

/// Estimates the time to run a transaction, in nanoseconds.
pub(in crate::kv) fn work(store: &KvStore, packed: &[u8]) -> u64 {
    let Some((watched, commands)) = split(packed) else { return 0 };
    let sum = cost(Meter::of_transaction(store.db(DbIndex::DEFAULT)), fields(commands), CERTAINLY_HEAVY);
    if sum > CERTAINLY_HEAVY { sum.max(old::WORK) } else { sum + watched.len as u64 * FIND }
}
