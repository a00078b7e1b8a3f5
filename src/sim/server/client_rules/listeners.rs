//! Simulated clients that check what the server tells them: subscribers, blocked stream readers, and clients
//! that read after `READONLY`.

use std::collections::BTreeMap;

use super::super::{MS, Run, SECOND};
use super::LONGEST_SILENCE;
use crate::raft::NodeId;
use crate::redis::resp::Value;
use crate::sim::{Checked, ClerkId};
use crate::time::Micros;

/// A subscriber at each node, and a publisher that sends them numbered messages.
#[derive(Default)]
pub(super) struct Subscribers {
    sockets: BTreeMap<NodeId, ClerkId>,
    /// The connection on which a PUBLISH is in flight, and the time at which the PUBLISH was sent.
    publishing: Option<(ClerkId, Micros)>,
    last_number: usize,
    /// Each acknowledged message, as its number, the time at which it was sent, and the time of the reply.
    published: Vec<(usize, Micros, Micros)>,
}

impl Subscribers {
    pub(super) fn act(&mut self, run: &mut Run) -> Checked<()> {
        let now = run.cluster.now();
        if let Some((socket, sent)) = self.publishing.take_if(|(socket, _)| run.is_settled_with(*socket)) {
            if let Some(Value::Integer(_)) = run.clients.conversation(socket).last_reply() {
                self.published.push((self.last_number, sent, now));
            }
            run.hang_up(socket);
        }
        if self.publishing.is_none() && self.published.last().is_none_or(|(.., at)| now > at + 300 * MS) {
            let socket = run.dial(run.cluster.leader().unwrap_or(NodeId(1)), None);
            self.last_number += 1;
            run.say(socket, &[format!("PUBLISH news #op#{}#", self.last_number)]);
            self.publishing = Some((socket, now));
        }
        for node in run.members() {
            match self.sockets.get(&node).filter(|socket| is_listening(run, **socket)) {
                Some(socket) => self.check(run, *socket)?,
                None if run.rng.chance(1, 8) => {
                    let socket = run.dial(node, None);
                    run.say(socket, &["SUBSCRIBE news"]);
                    self.sockets.insert(node, socket).into_iter().for_each(|old| run.hang_up(old));
                }
                None => {}
            }
        }
        Ok(())
    }

    /// Checks that a subscriber has received the messages published after its subscription was confirmed.
    /// Messages younger than `LONGEST_SILENCE` may still be missing.
    fn check(&self, run: &Run, socket: ClerkId) -> Checked<()> {
        let conversation = run.clients.conversation(socket);
        let Some((_, confirmed)) = &conversation.calls[0].answer else { return Ok(()) };
        let overdue = self.published.iter().rfind(|(.., at)| at + LONGEST_SILENCE < run.cluster.now());
        match overdue {
            Some((number, sent, _))
                if *sent > confirmed.at && conversation.messages.last() < Some(number) =>
            {
                let node = conversation.node;
                Err(run.violation(format!(
                    "silence: a subscriber at {node:?} is connected, and lacks message {number}"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Checks that the nodes of a removed group have disconnected their subscribers, and refuse SUBSCRIBE and
    /// PUBLISH.
    pub(super) fn expect_closed(&mut self, run: &mut Run) -> Checked<()> {
        run.pass(SECOND)?;
        for node in run.members() {
            let is_served = |reply: Option<Value>| reply.is_some_and(|it| it.error_code().is_none());
            if self.sockets.get(&node).is_some_and(|socket| is_listening(run, *socket))
                || is_served(run.ask(node, "SUBSCRIBE news")?)
                || is_served(run.ask(node, "PUBLISH news lost")?)
            {
                return Err(run.violation(format!("silence: {node:?} of a removed group has subscribers")));
            }
        }
        Ok(())
    }
}

fn is_listening(run: &Run, socket: ClerkId) -> bool {
    let conversation = run.clients.conversation(socket);
    conversation.is_open && conversation.last_reply().is_none_or(|reply| reply.error_code().is_none())
}

/// Checks that a blocked `XREAD` at each node is answered, even if the reply is larger than a frame between two
/// nodes can hold.
pub(super) fn wake_with_a_long_reply(run: &mut Run) -> Checked<()> {
    let line = format!("XADD {{b}}archive * text {}", "x".repeat(60_000));
    (0..22).try_for_each(|_| run.insist_anywhere(&line).map(drop))?;
    let mut sockets = Vec::new();
    for node in run.members() {
        sockets.push(run.begin_wait(node, "XREAD BLOCK 0 STREAMS {b}feed 0")?);
    }
    run.insist_anywhere("COPY {b}archive {b}feed")?;
    let end = run.cluster.now() + LONGEST_SILENCE;
    while !sockets.iter().all(|socket| run.is_settled_with(*socket)) {
        if run.cluster.now() > end {
            return Err(
                run.violation("silence: a blocked XREAD has not got the entries of its stream".into())
            );
        }
        run.tick()?;
    }
    Ok(())
}

/// A Redis Cluster client that sends `READONLY` on every connection and treats its node as the master. It
/// increments a counter and reads it back, to detect stale reads.
pub(super) struct Reader {
    key: &'static str,
    /// If `true`, the client connects to any node, and both writes and reads on that connection. If `false`, it
    /// reads on a connection to the leader and writes on separate connections.
    writes: bool,
    reading: Option<ClerkId>,
    /// `counting` is the connection on which an INCR is in flight. `least` is the lowest value that the next
    /// read may return.
    counting: Option<ClerkId>,
    least: Option<i64>,
}

pub(super) fn start() -> Vec<Reader> {
    let reader = |(key, writes)| Reader { key, writes, reading: None, counting: None, least: None };
    [("{b}own", true), ("{b}shared", false)].map(reader).into()
}

impl Reader {
    pub(super) fn act(&mut self, run: &mut Run) -> Checked<()> {
        let Some(reading) = self.reading.filter(|socket| run.clients.conversation(*socket).is_open) else {
            self.connect(run);
            return Ok(());
        };
        if !run.is_settled_with(reading) || self.counting.is_some_and(|socket| !run.is_settled_with(socket)) {
            return Ok(());
        }
        let last_reply = |run: &Run, socket| run.clients.conversation(socket).last_reply().cloned();
        if let Some(counting) = self.counting.take() {
            if let Some(Value::Integer(value)) = last_reply(run, counting) {
                self.least = Some(value);
                run.say(reading, &[format!("GET {}", self.key)]);
            }
            if counting != reading {
                run.hang_up(counting);
            }
        } else if let Some(least) = self.least.take() {
            let value = match last_reply(run, reading) {
                Some(Value::Bulk(digits)) => crate::redis::resp::parse_integer(&digits).unwrap_or(0),
                Some(Value::Null) => 0,
                _ => return Ok(()),
            };
            if value < least {
                return Err(
                    run.violation(format!("stale read: {} is {least}, and was read as {value}", self.key))
                );
            }
            run.tally.add("reads after READONLY");
        } else if self.has_left_the_leader(run, reading) {
            run.hang_up(reading);
        } else if run.rng.chance(1, 8) {
            let socket =
                if self.writes { reading } else { run.dial(run.cluster.leader().unwrap_or(NodeId(1)), None) };
            run.say(socket, &[format!("INCR {}", self.key)]);
            self.counting = Some(socket);
        }
        Ok(())
    }

    /// Returns whether a read-only connection has reached a follower instead of the leader, according to the
    /// reply to the `ROLE` that follows `READONLY`.
    fn has_left_the_leader(&self, run: &Run, socket: ClerkId) -> bool {
        let role = run.clients.conversation(socket).calls[0].answer.as_ref().map(|(reply, _)| reply);
        !self.writes
            && !matches!(role, Some(Value::Array(all)) if all.first() == Some(&Value::Bulk("master".into())))
    }

    fn connect(&mut self, run: &mut Run) {
        let node = run.cluster.leader().filter(|_| !self.writes).unwrap_or_else(|| run.any(&run.members()));
        let socket = run.dial(node, None);
        run.say(socket, &["READONLY", "ROLE"]);
        (self.reading, self.counting, self.least) = (Some(socket), None, None);
    }
}
