//! Compares the replies that clients received with the model's replay of the committed log. Each function
//! checks one guarantee.
//!
//! A failure names its checker. These are the checkers of all runs in this folder:
//!
//! | checker | what must hold |
//! | --- | --- |
//! | `model` | A script has seen exactly the entries before it, and keys are evicted only between commands. |
//! | `exactly once` | No write runs twice. |
//! | `writes` | An acknowledged write is in the log with its reply. A refused write is not, nor is the rest of its pipeline. |
//! | `order` | A connection's commands take effect in order, and reads are linearizable, also within an entry. |
//! | `failovers` | A failover fails no command at another node. A write is undetermined only after its timeout, a snapshot or a stop. |
//! | `replies` | The server closes no connection before it has replied to a write that has run. |
//! | `retries` | The retry of a `ONCE` gets the first reply, or an error that means "ask again". |
//! | `silence` | Within 9 s, a subscriber or a blocked reader gets its data, an error, or a closed connection. |
//! | `stale read` | A client that sends `READONLY` to its master reads no old value. |
//! | `permissions` | A connection has the permissions of its own user, and ends when that user is deleted. |
//! | `sessions` | No two users share a session. |
//! | `messages` | A subscriber gets exactly the messages after its confirmation, once and in order. |
//! | `jobs` | Each job is delivered once or is still queued. Waiters are served in order, and not after they have left. |
//! | `commits` | A waiter is served in the same commit as the push. |
//! | `waiters` | A ready waiter gets its job before the next write, and within a second. An idle waiter holds back no other client. |
//! | `pauses` | The rules for heavy commands are kept. |
//! | `limits` | A command, transaction or script that a limit refuses has changed nothing. |
//! | `bounds` | After every step, counted memory is within its budgets, and the step has begun nothing beyond its limit of work. |
//! | `stale cache` | A client that caches by the rules holds no outdated value for longer than the bound. |
//! | `cache` | A cache stays at its limit, and keeps the keys that are read at followers. |
//! | `greed` | Modest clients get no error while other clients exceed the budgets. |
//! | `lifetimes` | Log time keeps pace with true time while a follower stalls. |
//! | `space` | A leader admits no write for which its log has no space. |
//! | `backup` | A backup has every acknowledged write, even if it comes from the only surviving node. |
//! | `rolled back` | A node that was rolled back halts. |
//! | `halted` | No other node halts. |
//! | `liveness` | After each episode, every member serves clients. |

use std::collections::BTreeMap;

use super::MS;
use super::clients::{Ask, Call, Conversation, History};
use super::failovers::Spared;
use super::model::{Log, State};
use crate::kv::OOM;
use crate::raft::LogIndex;
use crate::redis::resp::Value;
use crate::sim::Tally;
use crate::time::Micros;

/// The number of milliseconds by which log time may diverge from true time within an episode. The tolerance
/// covers clock drift and the network delay of a heartbeat and a vote.
const TOLERANCE: i64 = 20;

type Verdict = Result<(), String>;

pub(super) fn all(history: &History, log: &Log, steady: &[(Micros, Micros)], tally: &mut Tally) -> Verdict {
    tally.add_many("keys evicted", log.evictions);
    tally.merge(&log.met);
    let mut owners = BTreeMap::new();
    for conversation in history.values() {
        let mut check = || {
            writes(conversation, log, tally)?;
            order(conversation, log, tally)?;
            permissions(conversation, log, tally)?;
            sessions(conversation, log, &mut owners, tally)?;
            messages(conversation, log, tally)
        };
        check().map_err(|what| format!("{what}, at {:?}", conversation.node))?;
    }
    steady.iter().try_for_each(|span| lifetimes(history, log, *span, tally))
}

/// Returns whether `reply` is an error that means that the command was not executed and may be retried.
pub(super) fn is_refusal(reply: &Value) -> bool {
    matches!(reply.error_code(), Some(b"TRYAGAIN" | b"CLUSTERDOWN" | b"MISCONF" | b"LOADING"))
}

/// Returns the log index at which the write in `call` ran. Returns `None` for other calls, including writes
/// sent with `ONCE`.
fn index_of(call: &Call, log: &Log) -> Option<LogIndex> {
    let Ask::Write { number, is_once: false } = call.ask else { return None };
    log.ran.get(&number).map(|(index, _)| *index)
}

fn states(log: &Log, from: LogIndex, to: LogIndex) -> &[State] {
    log.states.get(from as usize..=to as usize).unwrap_or_default()
}

/// Checks that each acknowledged write is in the log, and got the reply that the model expects. A refused write
/// must not be in the log, and neither may the later writes of its pipeline.
fn writes(conversation: &Conversation, log: &Log, tally: &mut Tally) -> Verdict {
    let mut broken = None;
    for call in &conversation.calls {
        let Ask::Write { number, is_once } = call.ask else { continue };
        let (reply, ran) = (call.answer.as_ref().map(|(reply, _)| reply), log.ran.get(&number));
        let refusal = broken.filter(|(batch, _)| *batch == call.batch).map(|(_, reply)| reply);
        let is_logged = || log.out_of_memory.iter().any(|index| is_once || *index > call.sent.committed);
        let (met, is_right) = match (reply, ran) {
            _ if refusal.is_some() && !is_once && ran.is_some() => ("", false),
            (None, Some(_)) if conversation.was_closed && !is_once => {
                return Err(format!(
                    "replies: the server closed the connection after operation {number} ran"
                ));
            }
            (None, _) => ("writes: connection lost", true),
            (Some(reply), _) if reply.error_code() == Some(b"UNDETERMINED") => ("writes: undetermined", true),
            (Some(reply), _) if is_refusal(reply) => {
                broken = Some((call.batch, refusal.unwrap_or(reply)));
                let is_full = reply.error_code() == Some(b"MISCONF");
                (if is_full { "writes: disk full" } else { "writes: refused" }, is_once || ran.is_none())
            }
            (Some(Value::Error(text)), _) if !call.spoilt_by.is_empty() && text.starts_with(b"EXECABORT") => {
                ("writes: refused", ran.is_none())
            }
            (Some(Value::Error(text)), _)
                if !is_once && text.starts_with(b"EXECABORT") && text.ends_with(OOM.as_bytes()) =>
            {
                (
                    "writes: out of memory",
                    ran.map_or_else(is_logged, |(_, it)| *it == Some(Value::Error(OOM.into()))),
                )
            }
            (Some(reply), Some((_, None))) => ("writes: acknowledged", matches!(reply, Value::Integer(_))),
            (Some(reply), Some((_, Some(expected)))) => ("writes: acknowledged", reply == expected),
            (Some(Value::Error(text)), None) if text.starts_with(b"ERR the script") => {
                ("writes: aborted", true)
            }
            (Some(reply), None) => {
                ("writes: out of memory", reply.error_code() == Some(b"OOM") && is_logged())
            }
        };
        if !is_right {
            let behind = refusal.map_or_else(String::new, |refusal| format!(" behind {refusal:?}"));
            return Err(format!("writes: operation {number} got {reply:?}{behind}, and the log has {ran:?}"));
        }
        tally.add(met);
    }
    Ok(())
}

/// Checks the errors that failovers cause. A write may get `UNDETERMINED` only after `timeout`, after its node
/// installed a snapshot, or if its node stops. Within the intervals in `spared`, no call may fail before its
/// timeout. The exception is a write that has waited half of that time behind a write of its node that has timed out,
/// because it could only time out too.
pub(super) fn failovers(
    conversation: &Conversation,
    log: &Log,
    spared: &[Spared],
    timeout: Micros,
    tally: &mut Tally,
) -> Verdict {
    let (mut has_failed, mut last_error) = (false, None);
    let user = user_of(conversation, log)?;
    for call in &conversation.calls {
        let Some((reply, answered)) = &call.answer else { continue };
        let is_spared = |it: &Spared| {
            it.node == conversation.node && (it.from..it.to).contains(&call.sent.at) && answered.at < it.to
        };
        // Allow 1 % of slack, because the node's clock may run fast.
        let is_late = answered.at - call.sent.at >= timeout - timeout / 100;
        let is_skipped = call.sent.switches.is_none() || call.sent.switches != answered.switches;
        let is_refused = is_refusal(reply) || call.spoilt_by.iter().any(is_refusal);
        let is_behind_a_timeout = answered.at - call.sent.at >= timeout / 2 - timeout / 100
            && answered.undetermined > call.sent.undetermined;
        // A connection whose user loses a permission revokes the writes that are on their way. Each new grant takes
        // away the key of the old grant.
        let rules = |state: &State| user.and_then(|(user, _)| Some(state.users[user]?.grant));
        let is_revoked = || {
            states(log, call.sent.applied, answered.applied)
                .windows(2)
                .any(|it| rules(&it[0]) != rules(&it[1]))
        };
        let (met, is_right) = match reply.error_code() {
            Some(b"UNDETERMINED") if is_late => ("failovers: undetermined at the timeout", true),
            Some(b"UNDETERMINED") => ("failovers: undetermined by a snapshot or a stop", is_skipped),
            // This error is allowed after a snapshot or a stop. A read that is pipelined with writes shares
            // their log entry, and the node cannot repeat the read because later writes may already have run.
            _ if is_skipped && matches!(reply, Value::Error(it) if it.starts_with(b"TRYAGAIN the read")) => {
                ("", true)
            }
            _ if !spared.iter().any(is_spared) => ("", true),
            _ if is_refused && (is_behind_a_timeout || is_revoked()) => ("", true),
            // After one refusal, further refusals are allowed, because the server refuses the rest of the
            // pipeline too.
            _ => ("failovers: calls spared", !is_refused || is_late || has_failed),
        };
        if !is_right {
            let Call { ask, sent, .. } = call;
            return Err(format!(
                "failovers: {ask:?} of {sent:?} got {reply:?} at {answered:?}, at {:?}, after {last_error:?}",
                conversation.node
            ));
        }
        has_failed |= is_refused;
        last_error = reply.error_code().map(|_| (&call.ask, &call.answer)).or(last_error);
        if !met.is_empty() {
            tally.add(met);
        }
    }
    Ok(())
}

/// Checks that the calls of a connection take effect in the order in which they were sent, each between its
/// request and its reply.
fn order(conversation: &Conversation, log: &Log, tally: &mut Tally) -> Verdict {
    let mut reached = (0, 0);
    for call in &conversation.calls {
        let Some((reply, answered)) = call.answer.as_ref().filter(|(reply, _)| !is_refusal(reply)) else {
            continue;
        };
        if let Ask::Read(read) = &call.ask {
            let (from, to) = (reached.max((call.sent.committed, usize::MAX)), answered.committed);
            let Some((found, _)) =
                log.readable(from, to).find(|(_, state)| state.read(read).as_ref() == Some(reply))
            else {
                return Err(format!(
                    "order: {read:?} got {reply:?}, which no state from {from:?} to {to} has"
                ));
            };
            reached = found;
            tally.add("reads answered");
        } else if let Ask::Write { number, is_once: false } = call.ask
            && let Some(&place) = log.places.get(&number).filter(|_| reply.error_code().is_none())
        {
            if place < reached {
                return Err(format!(
                    "order: {:?} ran at {place:?}, and an earlier call at {reached:?}",
                    call.ask
                ));
            }
            reached = place;
        }
    }
    Ok(())
}

/// Returns the user as whom a connection logged in: the index into `USERS`, and the log index at which the user
/// was created.
fn user_of(conversation: &Conversation, log: &Log) -> Result<Option<(usize, LogIndex)>, String> {
    let Some((user, grant)) = conversation.login() else { return Ok(None) };
    let found = log.states.iter().find_map(|state| state.users[user].filter(|it| it.grant == grant));
    Ok(Some((
        user,
        found.ok_or_else(|| format!("permissions: password {grant} was accepted, and never set"))?.born,
    )))
}

/// Checks that each command was authorized by the rules of the user who logged in, and not of a later user with
/// the same name. The rules must be at least as recent as the state that the node had applied.
fn permissions(conversation: &Conversation, log: &Log, tally: &mut Tally) -> Verdict {
    let Some((user, born)) = user_of(conversation, log)? else { return Ok(()) };
    for call in &conversation.calls {
        let Some((reply, answered)) = &call.answer else { continue };
        let is_denied = reply.error_code() == Some(b"NOPERM");
        let grant = match call.ask {
            Ask::LogIn { grant, .. } | Ask::Key { grant } if is_denied || reply.error_code().is_none() => {
                Some(grant)
            }
            _ => None,
        };
        let explains = |state: &State| {
            let fits = |own| grant.is_none_or(|grant| (grant != own) == is_denied);
            state.users[user].is_some_and(|it| it.born == born && fits(it.grant))
        };
        if !states(log, call.sent.applied, answered.committed).iter().any(explains) {
            return Err(format!(
                "permissions: the user of index {born} got {reply:?} for {:?}, {:?}",
                call.ask, call.sent
            ));
        }
        tally.add(if is_denied { "permissions: denied" } else { "permissions: granted" });
    }
    Ok(())
}

/// Checks that no two users open or use the same session.
fn sessions(
    conversation: &Conversation,
    log: &Log,
    owners: &mut BTreeMap<i64, LogIndex>,
    tally: &mut Tally,
) -> Verdict {
    let Some((_, born)) = user_of(conversation, log)? else { return Ok(()) };
    for call in &conversation.calls {
        match (&call.ask, call.answer.as_ref().map(|(reply, _)| reply)) {
            (Ask::OpenSession, Some(&Value::Integer(id)))
            | (&Ask::UseSession(id), Some(Value::Integer(_))) => {
                let owner = *owners.entry(id).or_insert(born);
                if owner != born {
                    return Err(format!(
                        "sessions: the users of index {owner} and {born} share session {id}"
                    ));
                }
                tally.add("sessions: own");
            }
            (Ask::UseSession(_), Some(reply)) if reply.error_code() == Some(b"SESSIONEXPIRED") => {
                tally.add("sessions: another's")
            }
            _ => {}
        }
    }
    Ok(())
}

/// Checks the messages of a subscriber. It must get no message from before its SUBSCRIBE. From the confirmation
/// until the connection closes, it must get every message, once and in order. It must get no message after its
/// user was deleted.
fn messages(conversation: &Conversation, log: &Log, tally: &mut Tally) -> Verdict {
    let got = &conversation.messages;
    let Some(call) = conversation.calls.iter().find(|call| matches!(call.ask, Ask::Subscribe)) else {
        return Ok(());
    };
    let Some((Value::Array(_), confirmed)) = &call.answer else { return Ok(()) };
    let behind = |index| log.messages.partition_point(|(at, _)| *at <= index);
    let (earliest, latest) = (behind(call.sent.committed), behind(confirmed.committed));
    let first = got.first().map_or(Some(latest), |first| log.messages.iter().position(|(_, it)| it == first));
    let Some(first) = first.filter(|first| (earliest..=latest).contains(first)) else {
        return Err(format!(
            "messages: the first was the log's {first:?}, and not one from {earliest} to {latest}"
        ));
    };
    let due: Vec<usize> = log.messages[first..].iter().map(|(_, number)| *number).collect();
    if !due.starts_with(got) || (conversation.is_open && due.len() > got.len()) {
        let right = due.iter().zip(got).take_while(|(due, got)| due == got).count();
        return Err(format!("messages: {:?} came where {:?} was due", got.get(right), due.get(right)));
    }
    if let Some((user, born)) = user_of(conversation, log)?
        && let Some((last, _)) = log.messages[first..first + got.len()].last()
        && log.states[*last as usize].users[user].is_none_or(|it| it.born != born)
    {
        return Err(format!(
            "permissions: the user of index {born} got the message of {last} after its deletion"
        ));
    }
    tally.add_many("messages delivered", got.len() as u64);
    Ok(())
}

/// Checks that log time advances at the rate of true time between `from` and `to`. The model measures TTLs in
/// log time, so this also checks that keys live for the right time.
fn lifetimes(history: &History, log: &Log, (from, to): (Micros, Micros), tally: &mut Tally) -> Verdict {
    // The lower and upper bound, in milliseconds, of the offset of log time from true time. Each timed write
    // narrows the bounds.
    let (mut least, mut most) = (i64::MIN, i64::MAX);
    for call in history.values().flat_map(|conversation| &conversation.calls) {
        let Some((index, (reply, answered))) = index_of(call, log).zip(call.answer.as_ref()) else {
            continue;
        };
        if reply.error_code().is_none() && from <= call.sent.at && answered.at <= to {
            let ahead = |at: Micros| log.states[index as usize].time as i64 - (at / MS) as i64;
            (least, most) = (least.max(ahead(answered.at)), most.min(ahead(call.sent.at)));
            tally.add("writes timed");
        }
    }
    match least.saturating_sub(most) {
        parted if parted > TOLERANCE => {
            Err(format!("lifetimes: log time and true time have parted by {parted} ms"))
        }
        _ => Ok(()),
    }
}
