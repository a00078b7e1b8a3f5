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

use bytes::{Bytes, BytesMut};

use super::effects::Draft;
use super::encoding::meter::MOST;
use super::encoding::{Done, Fields, Meter, Operation, Packer, Parser, READ_BIT, Refused, Unpacker, whole};
use super::keys::presence::Versions;
use super::limits::MAX_REPLY;
use super::reply::{self, OOM};
use super::store::{DbIndex, KvStore};
use super::{Prefix, scripted, table};
use crate::command::{Call, CommandError};
use crate::replica::Context;

/// The opcode of a transaction, and of one that only reads.
pub(super) const WRITES: u8 = 0x40;
pub(super) const READS: u8 = WRITES | READ_BIT;

/// The opcode before a query for [`versions`] that makes it one of [`watch`].
pub(super) const WATCH: u8 = 0xc9;

/// A [bounded](Operation::IS_BOUNDED) command has fewer bytes than the first, and its reply than the second.
const BOUNDED: (usize, usize) = (256 << 10, 512);

const REPLIES_TOO_LONG: &str = "ERR the replies exceed 16 MiB together: divide the transaction";

/// Once a transaction has written this many bytes of replies, most of them in vain, its reads do not run. Costs go
/// by the average element of a collection, and one element can be far longer.
const MOST_WRITTEN: usize = 16 * MAX_REPLY;

/// A transaction, borrowed from its packed bytes. All of it was validated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Transaction<'a> {
    watched: Watched<'a>,
    commands: Fields<'a>,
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
/// A key is longer than [`MAX_KEY`](super::MAX_KEY), or there are more than
/// [`MAX_KEYS`](super::MAX_KEYS).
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

fn unpack_with(packed: &[u8], level: u64, is_script: impl Fn(&[u8]) -> bool) -> Option<Transaction<'_>> {
    let mut from = Unpacker::new(packed);
    let len = usize::try_from(from.varint()?).ok()?;
    let watched = Watched { rest: from.rest(), len };
    for _ in 0..len {
        from.key()?;
        from.varint()?;
    }
    let commands = from.all_bytes()?;
    // The table contains no transaction, so nesting cannot overflow the stack.
    let is_command = |packed| {
        table::find_at(packed, level)
            .is_some_and(|(_, operation, arguments)| (operation.admits)(arguments, false))
            || is_script(packed)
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
    if !store.has_limits_midway() && !planted!("limit-strikes-midway") {
        transaction.run_all_or_nothing(store, at, out);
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
    if transaction.may_run(store, out) {
        transaction.each(out, |packed, out| table::read(store, at, packed, false, out));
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
        let is_too_much = cost(Meter::worst(), self.commands) > MOST
            && cost(Meter::of_transaction(db), self.commands) > MOST;
        if is_too_much {
            let text = b"ERR the transaction is too much work for one, and nothing of it was done: divide it";
            reply::error(out, text);
        }
        !is_too_much
    }

    /// Runs all commands and appends an array of their replies, or takes them back at a limit.
    fn run_all_or_nothing(self, store: &mut KvStore, at: Context, out: &mut Vec<u8>) {
        let is_bounded = |packed: &[u8]| {
            packed.len() < BOUNDED.0 && table::find(packed).is_some_and(|(_, row, it)| (row.is_bounded)(it))
        };
        let (start, mut rest) = (out.len(), self.commands);
        let (mut checkpoint, mut has_written) = (None, false);
        reply::array(out, rest.len());
        while let Some(packed) = rest.next() {
            let done = if scripted::is_read(packed) {
                table::read_whole(store, at, packed, out)
            } else {
                if !core::mem::replace(&mut has_written, true) {
                    // A checkpoint makes the writes copy what they change, and most transactions need none.
                    let has_room = out.len() - start + (1 + rest.len()) * BOUNDED.1 <= MAX_REPLY;
                    let is_safe = has_room && is_bounded(packed) && rest.clone().all(is_bounded);
                    checkpoint = (!is_safe).then(|| store.checkpoint());
                }
                table::write(store, at, packed, false, out)
            };
            let too_long = || (out.len() - start > MAX_REPLY).then_some(REPLIES_TOO_LONG);
            if let Some(limit) = done.err().and_then(Refused::limit).or_else(too_long) {
                test_assert!(checkpoint.is_some() || !has_written, "a bounded command has met a limit");
                checkpoint.into_iter().for_each(|it| store.roll_back(it));
                out.truncate(start);
                return reply::error(out, discarded(limit).as_bytes());
            }
            done.unwrap_or_else(|refused| refused.reply(out));
        }
    }

    /// Runs each command whatever becomes of the others: those that only read, and all before level 2.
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

/// The total cost of commands. Counting stops above the limit.
fn cost<'a>(mut meter: Meter<'a>, commands: Fields<'a>) -> u64 {
    let mut sum = 0_u64;
    for packed in commands {
        sum = sum.saturating_add(table::cost(&mut meter, packed));
        if sum > MOST {
            break;
        }
    }
    sum
}

/// About how many nanoseconds a transaction takes.
pub(super) fn work(store: &KvStore, packed: &[u8]) -> u64 {
    let Some(Transaction { commands, .. }) = unpack(packed, store.level) else { return 0 };
    cost(Meter::of_transaction(store.db(DbIndex::DEFAULT)), commands)
}
