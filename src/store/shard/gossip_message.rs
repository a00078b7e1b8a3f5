//! A request from one group to another, and the sender's state for timeouts and retries. Both gossip and slot
//! migration use these types.

use alloc::string::String;
use alloc::vec::Vec;

use super::{Group, GroupId};
use crate::command::Call;
use crate::shard_table::news::Kind;
use crate::shard_table::table::MAX_TEXT;
use crate::time::Micros;

/// The time after which consecutive failures count as persistent. It is much longer than an election, so that a
/// failover does not count.
const PATIENCE: Micros = 3_000_000;

/// The delay before a retry, as long as the failures are not yet persistent.
const PAUSE: Micros = 50_000;

/// The shortest timeout for an answer, not counting the time to send the request.
const MIN_TIMEOUT: Micros = 1_000_000;

/// The longest timeout for an answer, not counting the time to send the request.
const MAX_TIMEOUT: Micros = 16_000_000;

pub(super) const UNLIKE: &str = "it does not answer as Quorate does";

/// A request to another group. The driver must report exactly one answer to the state machine that created the
/// request: the reply, or a failure after the timeout at the latest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GossipMessage {
    /// The group to which the request is addressed.
    pub to: GroupId,
    /// The client address of the node of that group to which the request should be sent.
    pub address: String,
    pub(super) kind: Kind,
    pub(super) body: Vec<u8>,
    pub(super) writes: bool,
    pub(super) timeout: Micros,
}

impl GossipMessage {
    /// Returns the name and arguments of the SHARD command to send to `address`.
    pub fn words(&self) -> Vec<&[u8]> {
        let name = match self.kind {
            Kind::Offer => "OFFER",
            Kind::Piece => "PIECE",
            Kind::Scripts => "SCRIPTS",
            Kind::Table => return alloc::vec![b"SHARD", b"TABLE"],
            _ => "LEARN",
        };
        [&b"SHARD"[..], name.as_bytes(), &self.body, b"CHECK"][..4 - usize::from(self.writes)].to_vec()
    }

    /// Returns how long to wait for the answer, in microseconds. The timeout grows from 1 s up to 16 s while
    /// the receiving group is slow, and has an extra microsecond for each byte of the request.
    pub fn timeout(&self) -> Micros {
        self.timeout + self.body.len() as Micros
    }

    /// Returns the request as an encoded command that the receiver's store can run directly.
    pub fn call(&self) -> Call {
        self.kind.call(&self.body, self.writes)
    }
}

/// An adaptive timeout: each request gets twice the time that the previous request took, within fixed bounds.
///
/// With a fixed timeout, a migration could never finish if its target always took longer than that to answer.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Stopwatch {
    sent_at: Micros,
    last_took: Micros,
}

impl Stopwatch {
    /// Records that a request is sent at `now`, and returns the timeout for the request.
    pub(super) fn start(&mut self, now: Micros) -> Micros {
        self.sent_at = now;
        self.last_took.saturating_mul(2).clamp(MIN_TIMEOUT, MAX_TIMEOUT)
    }

    /// Records that the request has ended. A failure never shortens the next timeout, because a quick failure,
    /// such as at a node that is down, says nothing about the group's speed.
    pub(super) fn stop(&mut self, now: Micros, is_answered: bool) {
        let took = now.saturating_sub(self.sent_at);
        self.last_took = if is_answered { took } else { took.max(self.last_took) };
    }
}

/// Tracks the consecutive failures of requests to one group.
#[derive(Debug, Default)]
pub(super) struct Failures {
    count: usize,
    since: Micros,
    /// The error text, set once the failures have become persistent. The text is rarely updated, because each
    /// change costs a log entry.
    pub(super) lasting: Option<String>,
}

impl Failures {
    /// Returns the address for the next attempt. Each failure moves on to the next member of `group`.
    pub(super) fn address_in(&self, group: &Group) -> String {
        group.addresses().nth(self.count % group.members.len()).unwrap_or_default().into()
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Records a failure with the error text `why`, and returns the time of the next attempt. Once the failures
    /// are persistent, the delay is `long_pause`.
    pub(super) fn add(&mut self, now: Micros, why: &str, long_pause: Micros) -> Micros {
        (self.since, self.count) = (if self.count == 0 { now } else { self.since }, self.count + 1);
        // An `ERR` reply from the group replaces the recorded cause, because it says more than the silence of
        // one member does.
        if now >= self.since + PATIENCE && (self.lasting.is_none() || why.starts_with("ERR ")) {
            let text = why.trim_start_matches("ERR ").chars().filter(|it| matches!(it, ' '..='~'));
            self.lasting = Some(text.take(MAX_TEXT).collect());
        }
        now + if self.lasting.is_some() { long_pause } else { PAUSE }
    }

    pub(super) fn end(&mut self) {
        *self = Self::default();
    }
}
