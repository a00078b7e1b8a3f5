//! A request to another group, and what its sender keeps of failures.

use alloc::string::String;
use alloc::vec::Vec;

use super::{Group, GroupId};
use crate::command::Call;
use crate::shard_table::news::Kind;
use crate::shard_table::table::MAX_TEXT;
use crate::time::Micros;

/// Failures count as lasting after this time. An election is far shorter.
const PATIENCE: Micros = 3_000_000;

/// The pause after a failure, unless failures last.
const PAUSE: Micros = 50_000;

/// The shortest timeout for an answer, not counting the time to send the request.
const MIN_TIMEOUT: Micros = 1_000_000;

/// The longest timeout for an answer, not counting the time to send the request.
const MAX_TIMEOUT: Micros = 16_000_000;

pub(super) const UNLIKE: &str = "it does not answer as Quorate does";

/// A request to another group. Its sender needs one answer, after a timeout at the latest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GossipMessage {
    /// The group.
    pub to: GroupId,
    /// The client address of one of its nodes.
    pub address: String,
    pub(super) kind: Kind,
    pub(super) body: Vec<u8>,
    pub(super) writes: bool,
    pub(super) timeout: Micros,
}

impl GossipMessage {
    /// The command for that address.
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

    /// How long to wait for the answer, in microseconds. It grows while the group is slow, from 1 s up to 16 s, and
    /// includes a microsecond for each byte.
    pub fn timeout(&self) -> Micros {
        self.timeout + self.body.len() as Micros
    }

    /// The same as a command of the store.
    pub fn call(&self) -> Call {
        self.kind.call(&self.body, self.writes)
    }
}

/// Chooses the timeout of a request from the time that the last one took.
///
/// A fixed timeout would never let a move end at a target that takes longer for each answer.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Stopwatch {
    sent_at: Micros,
    last_took: Micros,
}

impl Stopwatch {
    /// A request is sent. Returns its timeout.
    pub(super) fn start(&mut self, now: Micros) -> Micros {
        self.sent_at = now;
        self.last_took.saturating_mul(2).clamp(MIN_TIMEOUT, MAX_TIMEOUT)
    }

    /// The request has ended. A quick failure, as at a member that is down, says nothing about the group's speed.
    pub(super) fn stop(&mut self, now: Micros, is_answered: bool) {
        let took = now.saturating_sub(self.sent_at);
        self.last_took = if is_answered { took } else { took.max(self.last_took) };
    }
}

/// The failures since the last success.
#[derive(Debug, Default)]
pub(super) struct Failures {
    count: usize,
    since: Micros,
    /// Their cause, once they last. The text stays, because each change of it would be an entry.
    pub(super) lasting: Option<String>,
}

impl Failures {
    /// Each failure tries another member.
    pub(super) fn address_in(&self, group: &Group) -> String {
        group.addresses().nth(self.count % group.members.len()).unwrap_or_default().into()
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Returns the time of the next try. Once the failures last, that is `long_pause` from now.
    pub(super) fn add(&mut self, now: Micros, why: &str, long_pause: Micros) -> Micros {
        (self.since, self.count) = (if self.count == 0 { now } else { self.since }, self.count + 1);
        // What the group itself answers says more than the silence of one member.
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
