//! How a check reports that the replies and the log cannot both be true.

use std::fmt::{self, Debug};

use super::history::{End, History, OpId};
use crate::raft::LogIndex;

/// What was promised.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Rule {
    /// A write that was answered is in the log.
    Kept,
    /// The reply to a write is the specification's at the write's place in the log.
    Reply,
    /// A write takes effect at most as often as it was asked.
    Once,
    /// Whatever takes effect was requested by a client.
    Asked,
    /// An operation that was reported as not done is not in the log.
    NotDone,
    /// If one operation returned before another was requested, it comes first in the log.
    Order,
    /// The reply to a read matches a state between its request and its reply.
    Read,
    /// A write is applied after it was requested and before it is answered.
    Applied,
    /// An iteration of SCAN returns each key that existed from its first call to its last.
    Scan,
    /// The log passed to the check has no gap.
    Log,
    /// What a read has seen dead stays dead: whatever is asked later is judged by a later time.
    Time,
}

impl Rule {
    /// Which rule was broken, in two or three words.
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

/// A broken rule, and the operations that prove it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contradiction {
    /// Which.
    pub rule: Rule,
    /// The operations that prove it. The first is the one without an explanation.
    pub operations: Vec<OpId>,
    /// Where in the log it shows.
    pub index: LogIndex,
    /// It, in words.
    pub text: String,
}

impl fmt::Display for Contradiction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "replay: {} at index {}: {}", self.rule.broken(), self.index, self.text)
    }
}

impl core::error::Error for Contradiction {}

/// Most characters of an operation or a reply that are shown.
const SHOWN: usize = 160;

/// A thing in words, cut where it gets long.
pub(super) fn brief(thing: &impl Debug) -> String {
    let mut text = format!("{thing:?}");
    if let Some((at, _)) = text.char_indices().nth(SHOWN) {
        text.truncate(at);
        text.push('…');
    }
    text
}

/// An operation in words.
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
