//! Splits an operation into its effects on single keys, so that the linearizability search can check each key
//! separately.
//!
//! Splitting a multi-key command loses information. The check does not see that MSET sets all keys atomically,
//! and DEL's reply tells which keys existed only if all or none did. If one key affects another, as in RENAME,
//! MSETNX or a transaction, these keys are checked together. An operation whose result depends on log time or
//! log indexes is left out.

use bytes::Bytes;

use super::super::model::Part;
use super::arguments::distinct;
use super::command::Command;
use super::replies::{scanned, strings};
use super::transaction::{KvOp, refusal};
use crate::redis::resp::Value;

type KvPart = Part<KvOp, Value>;

/// Splits `op` and its `reply` into sub-operations that can be checked independently.
pub(super) fn of(op: &KvOp, reply: Option<&Value>) -> Vec<KvPart> {
    match op {
        KvOp::Command(argv) => of_command(argv, reply),
        // Key versions are log indexes, which cannot be checked without the log.
        KvOp::Versions(_) | KvOp::Watch(_) => Vec::new(),
        KvOp::Transaction { watched, commands } => {
            let is_refused =
                refusal(commands).is_some() || (!watched.is_empty() && reply == Some(&Value::Null));
            if is_refused { Vec::new() } else { of_transaction(commands, reply) }
        }
    }
}

fn of_command(argv: &[Bytes], reply: Option<&Value>) -> Vec<KvPart> {
    let Ok(command) = Command::of(argv) else { return Vec::new() };
    let present = |key: &Bytes| part(b"EXISTS", key, &[], Some(Value::Integer(1)));
    match command {
        // If a key is listed twice, DEL counts it once, but EXISTS counts it twice.
        Command::Del { keys } => counted(&argv[0], keys, distinct(keys).len(), reply),
        Command::Exists { keys } => counted(&argv[0], keys, keys.len(), reply),
        Command::MGet { keys } => {
            let answers = if let Some(Value::Array(values)) = reply { &values[..] } else { &[] };
            let part = |(at, key): (usize, &Bytes)| part(b"GET", key, &[], answers.get(at).cloned());
            keys.iter().enumerate().map(part).collect()
        }
        Command::MSet { pairs } => {
            let last = |key: &Bytes| pairs.chunks(2).rfind(|pair| pair[0] == key).map(|pair| pair[1].clone());
            let set = |key: &Bytes| part(b"SET", key, last(key).as_slice(), reply.cloned());
            distinct(pairs.iter().step_by(2)).into_iter().map(set).collect()
        }
        Command::Scan(_) => {
            let keys = reply.and_then(scanned).map(|(_, keys)| keys).unwrap_or_default();
            keys.into_iter().map(present).collect()
        }
        Command::Keys { .. } => {
            reply.and_then(strings).unwrap_or_default().into_iter().map(present).collect()
        }
        Command::RandomKey => match reply {
            Some(Value::Bulk(key)) => vec![present(key)],
            _ => vec![whole(argv, Vec::new(), reply, false)],
        },
        // The total number of keys says nothing about any particular key.
        Command::DbSize => Vec::new(),
        ref single => {
            let keys = distinct(single.keys()).into_iter().cloned().collect();
            vec![whole(argv, keys, reply, single.sets_deadline())]
        }
    }
}

/// Turns a transaction into a single part with those of its commands that have keys, in order.
///
/// The watched versions are dropped, because they cannot be checked without the log. If the transaction has a
/// reply here, it is known to have run.
fn of_transaction(commands: &[Vec<Bytes>], reply: Option<&Value>) -> Vec<KvPart> {
    let all: Vec<Option<Command<'_>>> = commands.iter().map(|argv| Command::of(argv).ok()).collect();
    let keys: Vec<Vec<&Bytes>> =
        all.iter().map(|command| command.as_ref().map(Command::keys).unwrap_or_default()).collect();
    let has_keys: Vec<bool> = keys.iter().map(|keys| !keys.is_empty()).collect();
    let keys: Vec<Bytes> = distinct(keys.into_iter().flatten()).into_iter().cloned().collect();
    let flushes = all.contains(&Some(Command::FlushAll));
    if keys.is_empty() && !flushes {
        return Vec::new();
    }
    let kept = |each: &[Value]| {
        each.iter()
            .zip(&has_keys)
            .filter(|&(_, &has_keys)| has_keys)
            .map(|(value, _)| value.clone())
            .collect()
    };
    let reply = match reply {
        Some(Value::Array(each)) if each.len() == commands.len() => Some(Value::Array(kept(each))),
        other => other.cloned(),
    };
    let commands = commands.iter().zip(&has_keys).filter(|&(_, &has_keys)| has_keys);
    let commands = commands.map(|(argv, _)| argv.clone()).collect();
    let sets_deadline = all.iter().flatten().any(Command::sets_deadline);
    // A flush in the middle of a transaction cannot be expressed per key. An empty key list with `needs_log`
    // makes the search skip all keys.
    let keys = if flushes { Vec::new() } else { keys };
    let op = KvOp::Transaction { watched: Vec::new(), commands };
    vec![Part { keys, op, reply, needs_log: flushes || sets_deadline }]
}

/// Splits DEL or EXISTS into one command per key. `all` is the reply that means that every key existed. The
/// per-key replies are known only if the reply is 0 or `all`.
fn counted(name: &Bytes, keys: &[Bytes], all: usize, reply: Option<&Value>) -> Vec<KvPart> {
    let each = match reply {
        Some(Value::Integer(0)) => Some(Value::Integer(0)),
        Some(&Value::Integer(found)) if found == all as i64 => Some(Value::Integer(1)),
        // Pass an impossible reply through, so that the model rejects it. With several keys, the reply cannot
        // be attributed to any one key.
        Some(other) if keys.len() == 1 => Some(other.clone()),
        _ => None,
    };
    distinct(keys).into_iter().map(|key| part(name, key, &[], each.clone())).collect()
}

fn part(name: &[u8], key: &Bytes, rest: &[Bytes], reply: Option<Value>) -> KvPart {
    let argv = [Bytes::copy_from_slice(name), key.clone()].into_iter().chain(rest.iter().cloned());
    Part { keys: vec![key.clone()], op: KvOp::Command(argv.collect()), reply, needs_log: false }
}

/// Returns a part that contains the whole command, unsplit.
fn whole(argv: &[Bytes], keys: Vec<Bytes>, reply: Option<&Value>, needs_log: bool) -> KvPart {
    Part { keys, op: KvOp::Command(argv.to_vec()), reply: reply.cloned(), needs_log }
}
