//! MULTI and EXEC: commands that run as one log entry, all or none.
//!
//! WATCH reads the versions of keys. They are stored in the entry with the commands, and the entry
//! runs nothing if one of them has changed. So a watch needs no memory on any node, and survives a
//! change of the leader, a restart and a snapshot.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::effects::Draft;
use super::encoding::meter::MOST;
use super::encoding::{Done, Fields, Malformed, Meter, Operation, Packer, Parser, READ_BIT, Unpacker};
use super::keys::presence::Versions;
use super::limits::MAX_REPLY;
use super::reply::{self, OOM};
use super::store::{DbIndex, KvStore};
use super::{scripted, table};
use crate::command::{Call, CommandError};
use crate::replica::Context;

/// The opcode of a transaction, and of one that only reads.
pub(super) const WRITES: u8 = 0x40;
pub(super) const READS: u8 = WRITES | READ_BIT;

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
/// key that does not exist.
///
/// # Errors
///
/// A key is longer than [`MAX_KEY`](super::MAX_KEY), or there are more than
/// [`MAX_KEYS`](super::MAX_KEYS).
pub fn versions(keys: &[Bytes]) -> Result<Call, CommandError> {
    Versions::encode(Parser::over(keys).take()?, &mut BytesMut::new())
}

/// What a transaction that writes watches, and the same transaction watching nothing; `None` for any other command.
#[cfg(feature = "sim")]
pub(crate) fn unwatched(packed: &[u8]) -> Option<(Vec<(Bytes, u64)>, Bytes)> {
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
    let transaction = unpack(packed, store.level).ok_or(Malformed::Arguments(WRITES))?;
    if transaction.may_run(store, out) {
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
    let transaction = unpack(packed, store.level).ok_or(Malformed::Arguments(READS))?;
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

    /// Runs each command, and appends an array of their replies.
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
            } else if run(packed, out).is_err() {
                reply::error(out, b"ERR a transaction of reads has a write in it");
            }
            written += out.len() - before;
            limit_reply(out, start, before);
        }
    }
}

/// Replaces the reply from `last` on by an error, if all of them from `start` on are too long.
pub(crate) fn limit_reply(out: &mut Vec<u8>, start: usize, last: usize) {
    if out.len().saturating_sub(start) > MAX_REPLY {
        out.truncate(last);
        reply::error(out, b"ERR the command ran, and its reply exceeds maximum allowed size");
    }
}

impl Draft<'_> {
    /// The commands of a transaction with scripts, if it runs. If not, the reply says why.
    pub(crate) fn open_transaction(&mut self, packed: &Bytes, out: &mut Vec<u8>) -> Option<Vec<Bytes>> {
        let Some(all) = scripted::behind(scripted::TRANSACTION, packed)
            .and_then(|it| unpack_with(it, self.store.level, scripted::is_script))
        else {
            Malformed::Arguments(scripted::TRANSACTION).reply(out);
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
