//! Test helpers that parse short text notations into histories and logs of the key-value store.

use bytes::{Bytes, BytesMut};

use super::history::{HistoryOf, OpId};
use super::kv_model::KvModel;
use super::replay::{Committed, Replayed, SessionLimits, replay};
use super::{Contradiction, Model};
use crate::kv;
use crate::raft::Stamp;
use crate::redis::resp::Value;
use crate::replica::Request;

pub(super) const LIMITS: SessionLimits =
    SessionLimits { max_sessions: 2, window: 4, reply_bytes: 20, ttl_ms: 1000 };

/// Splits a command line at whitespace into the command's name and arguments. `''` stands for an empty
/// argument.
pub(super) fn words(line: &str) -> Vec<Bytes> {
    let word = |word: &str| Bytes::from(if word == "''" { "" } else { word }.as_bytes().to_vec());
    line.split_whitespace().map(word).collect()
}

/// Parses a RESP reply in which `|` stands for CRLF, such as `+OK|`.
pub(super) fn value(reply: &str) -> Value {
    KvModel::reply(reply.replace('|', "\r\n").as_bytes())
}

/// Parses a script into a history. Each line is one event, and the events are 10 µs apart:
///
/// * `1 > set x 1`: client 1 sends a command.
/// * `1 > 5.2 set x 1`: client 1 sends a command in session 5 with sequence number 2.
/// * `1 < +OK|`: client 1 receives the reply to its latest command.
/// * `1 not done`: the latest command of client 1 is refused.
pub(super) fn history(script: &str) -> HistoryOf<KvModel> {
    let (mut history, mut last) = (HistoryOf::<KvModel>::new(), std::collections::BTreeMap::new());
    for (number, line) in script.lines().map(str::trim).filter(|line| !line.is_empty()).enumerate() {
        let at = 10 * (number as u64 + 1);
        let (client, rest) = line.split_once(' ').unwrap();
        if let Some(op) = rest.strip_prefix("> ") {
            let (name, op) = named(op);
            let id: OpId = history.ask(client.parse().unwrap(), at, words(op).into());
            name.into_iter().for_each(|(session, seq)| history.name(id, session, seq));
            last.insert(client.to_string(), id);
        } else if let Some(reply) = rest.strip_prefix("< ") {
            history.replied(last[client], at, value(reply));
        } else {
            assert_eq!(rest, "not done");
            history.not_done(last[client]);
        }
    }
    history
}

/// Splits an optional `session.seq` prefix from a line. For example, `5.2 set x 1` gives `Some((5, 2))` and
/// `set x 1`.
fn named(line: &str) -> (Option<(u64, u64)>, &str) {
    let name = line.split_once(' ').and_then(|(word, rest)| {
        let (session, seq) = word.split_once('.')?;
        Some(((session.parse().ok()?, seq.parse().ok()?), rest))
    });
    name.map_or((None, line), |(name, rest)| (Some(name), rest))
}

/// Parses a script into a committed log that starts at index 1. Each line is one entry:
///
/// * `set x 1`: a write without a session.
/// * `5.2 set x 1`: a write in session 5 with sequence number 2.
/// * `/2 5.3 set x 1`: a session write that also acknowledges the sequence numbers below 2.
/// * `set x 1 & set y 1`: two writes batched into one entry.
/// * `open nonce`, `close 5`: opens or closes a session.
/// * `noop`: an entry without a request.
///
/// A line may begin with `@70` (the entry was applied at 70 µs) and with `+500` (log time advances by 500 ms).
pub(super) fn log(script: &str) -> Vec<Committed> {
    let mut cluster_ms = 0;
    let entry = |(number, line): (usize, &str)| {
        let (mut line, mut applied, mut ack) = (line, None, 0);
        while let Some((word, rest)) =
            line.split_once(' ').filter(|(word, _)| word.starts_with(['@', '+', '/']))
        {
            let number: u64 = word[1..].parse().unwrap();
            match word.as_bytes()[0] {
                b'@' => applied = Some(number),
                b'+' => cluster_ms += number,
                _ => ack = number,
            }
            line = rest;
        }
        let request = request(line, ack);
        let stamp = Stamp { unix_ms: cluster_ms, cluster_ms };
        Committed { index: number as u64 + 1, stamp, applied, request }
    };
    script.lines().map(str::trim).filter(|line| !line.is_empty()).enumerate().map(entry).collect()
}

fn request(line: &str, ack: u64) -> Option<Request> {
    if line == "noop" {
        return None;
    }
    if let Some(nonce) = line.strip_prefix("open") {
        return Some(Request::OpenSession { nonce: Bytes::from(nonce.trim().to_string()) });
    }
    if let Some(session) = line.strip_prefix("close ") {
        return Some(Request::CloseSession { session: session.parse().unwrap() });
    }
    if line.contains(" & ") {
        let commands: Vec<Bytes> = line
            .split(" & ")
            .map(|line| match request(line, ack) {
                Some(Request::Write(command)) => command,
                other => panic!("{line} is no write: {other:?}"),
            })
            .collect();
        return Some(Request::Write(kv::pipeline(&commands, &mut BytesMut::new())));
    }
    match (named(line), KvModel::request(&words(named(line).1).into())) {
        ((None, _), write @ Some(Request::Write(_))) => write,
        ((Some((session, seq)), _), Some(Request::Write(command))) => {
            Some(Request::Once { session, seq, ack, command })
        }
        (_, other) => panic!("{line} is no write: {other:?}"),
    }
}

/// Parses the history `script` and the log `entries`, and runs the replay check on them.
pub(super) fn replayed(script: &str, entries: &str) -> Result<Replayed, Contradiction> {
    replay(KvModel::default(), LIMITS, &log(entries), &history(script))
}

/// Runs the replay check, and returns the description of the violated rule. If the check passes, returns
/// "nothing" and the log positions of the operations.
pub(super) fn broken(script: &str, entries: &str) -> String {
    match replayed(script, entries) {
        Ok(replayed) => format!("nothing: {:?}", replayed.placed),
        Err(contradiction) => contradiction.rule.broken().into(),
    }
}
