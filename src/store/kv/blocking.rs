//! Tells the replica which keys a blocking command such as BLPOP waits for, and whether the command is ready to
//! run.
//!
//! The state machine cannot wait, so a blocking command is encoded as an operation that returns at once. The
//! command also behaves that way inside a transaction or a script. The timeout is not encoded: the client's
//! connection keeps it.
//!
//! A blocked command waits on *topics*. A topic is one byte with the database number, followed by the key.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;

use super::batches::{pipeline, transaction};
use super::commands::collections::Score;
use super::commands::{lists, streams};
use super::encoding::prefix::Prefix;
use super::encoding::*;
use super::scripts::effects;
use super::store::{Db, Kind, KvStore, Value};
use super::{reply, table};
use crate::command::{Call, CommandError, CommandInfo, KeyAccess, KeyPositions, Pack, TimeoutAt, command};
use crate::redis::resp;
use crate::time::Micros;

/// The opcode of a probe: a query that wraps a blocking command, and asks whether that command is ready to run.
/// The reply is 0 or 1.
pub(super) const PROBE: u8 = 0xc8;

/// Builds the command spec of a blocking pop with the syntax `NAME key [key …] timeout`, such as BLPOP.
pub(super) const fn pop(name: &'static str, flags: &'static [&'static str], pack: Pack) -> CommandInfo {
    command(name, -3, flags, KeyPositions { last: -2, ..KeyPositions::ALL }, pack)
        .with_arguments("key... timeout:float")
        .using(KeyAccess::RW_ACCESS_DELETE)
        .complexity("O(K + log N) for K keys.")
        .by_protocol()
        .blocking(TimeoutAt::Last)
        .from_level(1)
}

/// Returns the timeout in the arguments of a valid command, in microseconds, where 0 means no timeout. Returns
/// `None` if the command does not block.
pub(crate) fn timeout(at: TimeoutAt, args: &[Bytes]) -> Option<Micros> {
    match at {
        TimeoutAt::First => seconds(args.get(1)?).ok(),
        TimeoutAt::Last => seconds(args.last()?).ok(),
        TimeoutAt::Block => streams::block_ms(args).map(|ms| ms.saturating_mul(1_000)),
    }
}

/// Parses a timeout in seconds, and returns it in microseconds. A positive timeout is rounded up to at least 1
/// ms, so that a tiny fraction does not become 0, which means "wait forever".
fn seconds(arg: &[u8]) -> Result<Micros, CommandError> {
    let Score(seconds) =
        Score::from_text(arg).ok_or(CommandError::Text("ERR timeout is not a float or out of range"))?;
    match seconds * 1e3 {
        ms if ms >= i64::MAX as f64 => Err(CommandError::Text("ERR timeout is out of range")),
        ms if ms <= -1.0 => Err(CommandError::Text("ERR timeout is negative")),
        ms if ms <= 0.0 => Ok(0),
        ms => Ok(((ms * 1e3) as Micros).max(1_000)),
    }
}

/// Encodes a blocking command by calling `pack` with the arguments other than the timeout, and then validates
/// the timeout. If both are invalid, the error of `pack` is returned.
pub(super) fn pack(at: TimeoutAt, args: &[Bytes], pack: impl FnOnce(&[Bytes]) -> Parsed) -> Parsed {
    let (timeout, others) = match at {
        // `pack` skips its first argument as the command's name. Drop the name, so that `pack` skips the
        // timeout instead.
        TimeoutAt::First => args.get(1).zip(args.get(1..)),
        TimeoutAt::Last | TimeoutAt::Block => args.split_last(),
    }
    .ok_or(CommandError::Syntax)?;
    pack(others).and_then(|call| seconds(timeout).map(|_| call))
}

/// Builds the query that resolves each `$` in an encoded XREAD to the last id of its stream. Returns `None` if
/// the XREAD has no `$`.
pub(crate) fn anchor(query: &[u8]) -> Option<Bytes> {
    let (prefix, query) = Prefix::strip(query);
    let (Call::Read(packed) | Call::Write(packed)) =
        prefix.wrap(streams::last_ids(query)?, &mut BytesMut::new());
    Some(packed)
}

/// Returns the XREAD `query` with each `$` replaced by its id from `reply`, which is the reply to the
/// [`anchor`] query. Returns `None` if `reply` is an error.
pub(crate) fn anchored(query: &[u8], reply: &Bytes) -> Option<Call> {
    let (prefix, query) = Prefix::strip(query);
    let Ok(resp::Value::Array(ids)) = resp::Value::parse(reply) else { return None };
    Some(prefix.wrap(streams::with_ids(query, &ids)?, &mut BytesMut::new()))
}

/// Builds the query that asks whether a blocked `command` is ready to run.
pub(crate) fn probe(command: &[u8]) -> Bytes {
    Packer::new(&mut BytesMut::new(), PROBE, command.len()).raw(command).finish()
}

pub(super) fn answer_probe(store: &KvStore, command: &[u8], out: &mut Vec<u8>) {
    reply::integer(out, is_ready(store, command, false).into());
}

/// Estimates the work of a probe in nanoseconds: one lookup for each key that `command` waits for.
pub(super) fn work_of_probe(command: &[u8]) -> u64 {
    let mut keys = 0;
    awaits(command, &mut |_, _| keys += 1);
    keys * meter::FIND
}

/// Returns whether a blocked `command` should run: either it has something to return, or it would fail, for
/// example because its key belongs to another group. `is_new` is true if the command has just arrived.
pub(super) fn is_ready(store: &KvStore, command: &[u8], is_new: bool) -> bool {
    (store.sharding.is_some() && store.refusal(command).is_some())
        || table::find_at(command, store.level).is_none_or(|(prefix, row, arguments)| {
            row.blocking.is_none_or(|it| (it.is_ready)(prefix.db(store), arguments, is_new))
        })
}

/// Returns whether a blocking pop from a collection of type `kind` is ready, because one of `keys` holds such a
/// collection.
///
/// A key of another type makes a newly arrived command (`is_new`) ready, so that it fails with WRONGTYPE. A
/// command that is already waiting ignores such a key.
pub(super) fn has_any<'a>(
    db: Db<'_>,
    mut keys: impl Iterator<Item = Key<'a>>,
    kind: Kind,
    is_new: bool,
) -> bool {
    keys.any(|Key(key)| {
        db.peek(key).is_some_and(|entry| {
            is_new || matches!(entry.value(), Value::Collection(it) if it.kind() == kind)
        })
    })
}

fn topic(prefix: Prefix, key: &[u8]) -> SmallVec<[u8; 64]> {
    let mut topic = SmallVec::from_slice(&[prefix.number()]);
    topic.extend_from_slice(key);
    topic
}

pub(super) fn awaits(command: &[u8], visit: &mut dyn FnMut(&[u8], u64)) {
    if let Some((prefix, OperationSpec { blocking: Some(blocking), .. }, arguments)) = table::find(command) {
        (blocking.awaits)(arguments, &mut |key, line| visit(&topic(prefix, key), line));
    }
}

/// Calls `visit` with the topic (database and key) of each key to which the commands of a log entry add data.
/// Such a write may wake a blocked command.
pub(super) fn feeds(command: &[u8], visit: &mut dyn FnMut(&[u8])) {
    let mut one = |command: &[u8]| {
        if let Some((prefix, OperationSpec { grows: true, level: 1.., .. }, _)) = table::find(command)
            && let Some(key) =
                lists::destination(Prefix::strip(command).1).or_else(|| table::first_key(command))
        {
            visit(&topic(prefix, key));
        }
    };
    match command.split_first() {
        Some((&(pipeline::WRITES | effects::OPCODE), all)) => fields(all).for_each(one),
        Some((&transaction::WRITES, all)) => transaction::commands(all).for_each(one),
        _ => one(command),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::StateMachine;

    fn packed(line: &'static str) -> Bytes {
        let argv: Vec<_> = line.split(' ').map(Bytes::from).collect();
        let (Call::Write(packed) | Call::Read(packed)) = table::parse(&argv).expect(line);
        packed
    }

    /// A blocked pop can be committed together with the push that wakes it only if both commands name the same
    /// topic.
    #[test]
    fn push_and_blocking_pop_agree_on_the_key_to_wake() {
        for (push, pop) in [
            ("RPUSH q a", "BLPOP q 0"),
            ("LMOVE other q LEFT RIGHT", "BRPOP q 0"),
            ("RPOPLPUSH other q", "BLMPOP 0 1 q LEFT"),
            ("BLMOVE other q LEFT RIGHT 0", "BLMOVE q working LEFT RIGHT 0"),
            ("ZADD q 1 a", "BZPOPMIN q 0"),
            ("XADD q * f v", "XREADGROUP GROUP g c BLOCK 0 STREAMS q >"),
        ] {
            let (mut fed, mut awaited) = (Vec::new(), Vec::new());
            feeds(&packed(push), &mut |topic| fed.push(topic.to_vec()));
            awaits(&packed(pop), &mut |topic, _| awaited.push(topic.to_vec()));
            assert_eq!([fed, awaited], [[b"\0q"]; 2], "{push}");
        }
    }

    #[test]
    fn checking_a_blocked_pop_costs_one_lookup_per_key() {
        assert_eq!(KvStore::new(1).work(&probe(&packed("BLPOP a b c 0"))), 3 * meter::FIND);
    }
}
