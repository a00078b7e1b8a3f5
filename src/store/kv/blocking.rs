//! What blocking commands wait for.
//!
//! A blocking command is encoded as an operation that never waits. That is also what it does in a transaction or
//! a script. Its timeout stays with the connection.
//!
//! A *topic* is a byte for the database, followed by the key.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;

use super::collections::Score;
use super::encoding::*;
use super::prefix::Prefix;
use super::store::{Db, Kind, KvStore, Value};
use super::{effects, lists, pipeline, reply, streams, table, transaction};
use crate::codec::resp;
use crate::command::Call;
use crate::command::{CommandError, CommandInfo, KeyAccess, KeyPositions, Pack, TimeoutAt, command};
use crate::time::Micros;

/// The opcode of a query that asks whether the command behind it is ready. Its reply is 0 or 1.
pub(super) const PROBE: u8 = 0xc8;

/// The row of `NAME key [key …] timeout`.
pub(super) const fn pop(name: &'static str, flags: &'static [&'static str], pack: Pack) -> CommandInfo {
    command(name, -3, flags, KeyPositions { last: -2, ..KeyPositions::ALL }, pack)
        .with_arguments("key... timeout:float")
        .using(KeyAccess::RW_ACCESS_DELETE)
        .complexity("O(K + log N) for K keys.")
        .by_protocol()
        .blocking(TimeoutAt::Last)
        .from_level(1)
}

/// The timeout among the words of a valid command, in microseconds. 0 is for ever. `None` if it does not block.
pub(crate) fn timeout(at: TimeoutAt, args: &[Bytes]) -> Option<Micros> {
    match at {
        TimeoutAt::First => seconds(args.get(1)?).ok(),
        TimeoutAt::Last => seconds(args.last()?).ok(),
        TimeoutAt::Block => streams::block_ms(args).map(|ms| ms.saturating_mul(1_000)),
    }
}

/// Reads a timeout in seconds. Only 0 itself is for ever, and no fraction becomes that.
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

/// Encodes a blocking command with `pack`, which gets the words without the timeout. Its errors come first.
pub(super) fn pack(at: TimeoutAt, args: &[Bytes], pack: impl FnOnce(&[Bytes]) -> Parsed) -> Parsed {
    let (timeout, others) = match at {
        // The timeout takes the place of the name.
        TimeoutAt::First => args.get(1).zip(args.get(1..)),
        TimeoutAt::Last | TimeoutAt::Block => args.split_last(),
    }
    .ok_or(CommandError::Syntax)?;
    pack(others).and_then(|call| seconds(timeout).map(|_| call))
}

/// The query for the ids that `$` stands for in an encoded XREAD. `None` if it has no `$`.
pub(crate) fn anchor(query: &[u8]) -> Option<Bytes> {
    let (prefix, query) = Prefix::strip(query);
    let (Call::Read(packed) | Call::Write(packed)) =
        prefix.wrap(streams::last_ids(query)?, &mut BytesMut::new());
    Some(packed)
}

/// The same XREAD with the ids from the reply to its [`anchor`]. `None` if that reply is an error.
pub(crate) fn anchored(query: &[u8], reply: &Bytes) -> Option<Call> {
    let (prefix, query) = Prefix::strip(query);
    let Ok(resp::Value::Array(ids)) = resp::Value::parse(reply) else { return None };
    Some(prefix.wrap(streams::with_ids(query, &ids)?, &mut BytesMut::new()))
}

/// The query whether an encoded command that has waited is ready.
pub(crate) fn probe(command: &[u8]) -> Bytes {
    Packer::new(&mut BytesMut::new(), PROBE, command.len()).raw(command).finish()
}

pub(super) fn answer_probe(store: &KvStore, command: &[u8], out: &mut Vec<u8>) {
    reply::integer(out, is_ready(store, command, false).into());
}

/// A probe looks for each key of its command.
pub(super) fn work_of_probe(command: &[u8]) -> u64 {
    let mut keys = 0;
    awaits(command, &mut |_, _| keys += 1);
    keys * meter::FIND
}

pub(super) fn is_ready(store: &KvStore, command: &[u8], is_new: bool) -> bool {
    (store.sharding.is_some() && store.refusal(command).is_some())
        || table::find_at(command, store.level).is_none_or(|(prefix, row, arguments)| {
            row.blocking.is_none_or(|it| (it.is_ready)(prefix.db(store), arguments, is_new))
        })
}

/// Whether a pop of this kind is ready. Another type is an error for a new one, and nothing to one that waits.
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

/// Visits the keys to which the commands of an entry add.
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

    /// Only then is the pop in the commit of its push.
    #[test]
    fn a_push_feeds_the_topic_that_its_pop_awaits() {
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
    fn a_probe_counts_as_work_for_each_key() {
        assert_eq!(KvStore::new(1).work(&probe(&packed("BLPOP a b c 0"))), 3 * meter::FIND);
    }
}
