//! The error that a check reports when the clients' replies contradict the committed log.

use std::fmt::{self, Debug};

use super::history::{End, History, OpId};
use crate::raft::LogIndex;

/// The correctness rules that are checked against the log. Each variant states the rule that must hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Rule {
    /// Every acknowledged write is in the log.
    Kept,
    /// The reply to a write equals the reply that the specification gives at the write's position in the log.
    Reply,
    /// A write takes effect at most as many times as clients requested it.
    Once,
    /// Every write that takes effect was requested by a client.
    Asked,
    /// An operation that was reported as not done is not in the log.
    NotDone,
    /// If one operation returned before another was requested, it comes first in the log.
    Order,
    /// The reply to a read matches a state that existed at some point between its request and its reply.
    Read,
    /// A write is applied after it was requested and before it is answered.
    Applied,
    /// A full SCAN iteration returns every key that existed from its first call to its last.
    Scan,
    /// The log passed to the check has no gap.
    Log,
    /// Time never goes backwards: once a read has seen a key as expired, later operations must not be evaluated
    /// at an earlier time.
    Time,
}

impl Rule {
    /// Returns a short description of a violation of this rule, such as "lost write".
    pub const fn broken(self) -> &'static str {
        match self {
            Self::Kept => "lost write",
            Self::Reply => "wrong reply",
            Self::Once => "done twice",
            Self::Asked => "asked by nobody",
            Self::NotDone => "done after all",
            Self::Order => "out of order",
            Self::Read => "impossible read",
            Self::Applied => "too early",
            Self::Scan => "missed key",
            Self::Log => "gap in the log",
            Self::Time => "time went back",
        }
    }
}

/// A violated rule, together with the operations that prove the violation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contradiction {
    /// The rule that was violated.
    pub rule: Rule,
    /// The operations that prove the violation. The first is the operation that cannot be explained.
    pub operations: Vec<OpId>,
    /// The log index at which the violation was detected.
    pub index: LogIndex,
    /// A human-readable description of the violation.
    pub text: String,
}

impl fmt::Display for Contradiction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "replay: {} at index {}: {}", self.rule.broken(), self.index, self.text)
    }
}

impl core::error::Error for Contradiction {}

/// The maximum number of characters of an operation or a reply that an error message shows.
const SHOWN: usize = 160;

/// Formats `thing` with `Debug`, and truncates the text to `SHOWN` characters.
pub(super) fn brief(thing: &impl Debug) -> String {
    let mut text = format!("{thing:?}");
    if let Some((at, _)) = text.char_indices().nth(SHOWN) {
        text.truncate(at);
        text.push('…');
    }
    text
}

/// Describes the operation `id` for an error message: its request, client, time and outcome.
pub(super) fn describe<O: Debug, R: Debug>(history: &History<O, R>, id: OpId) -> String {
    let Some(operation) = history.operations().get(id) else { return format!("#{id}") };
    let end = match &operation.end {
        End::Unknown => String::from("of unknown outcome"),
        End::NotDone => String::from("reported as certainly not done"),
        End::Replied { when, reply } => format!("answered {} at {} us", brief(reply), when.at),
    };
    let (client, at) = (operation.client, operation.asked.at);
    format!("#{id} {} of client {client}, asked at {at} us, {end}", brief(&operation.op))
}
