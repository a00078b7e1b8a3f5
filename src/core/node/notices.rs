//! Throttled log lines for conditions that persist or recur, such as a lost peer or a rejected handshake.
//! Without throttling, the retries would flood the operator's log.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::belonging::Founding;
use super::network::links::Links;
use super::outbox::Outbox;
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::time::Micros;

/// The minimum time between two log lines about the connection to the same member, so that a flapping member
/// cannot flood the log.
const MIN_INTERVAL: Micros = 10_000_000;

/// The number of recent warnings that are remembered in order to suppress duplicates.
const MAX_WARNINGS: usize = 16;

/// The number of consecutive ineffective ticks (log entries that should expire something but change nothing)
/// after which the node warns of a bug in the state machine.
const MAX_IDLE_TICKS: u32 = 30;

/// Remembers what has already been logged, so that log lines are not repeated.
#[derive(Debug, Default)]
pub(super) struct Notices {
    /// The most recent warnings, oldest first.
    warnings: VecDeque<String>,
    presence: Presence,
    /// The number of missing founders in the last "waiting for node" log line.
    missing_founders: Option<usize>,
    has_warned_of_ticks: bool,
}

/// The last logged connection state of each member (`true` for connected), and the time of that log line.
#[derive(Debug, Default)]
struct Presence(BTreeMap<NodeId, (bool, Micros)>);

impl Presence {
    /// Takes the current connection state of each member, and returns the changes that should be logged now. A
    /// change within `MIN_INTERVAL` of the member's previous log line is held back.
    fn changes(&mut self, now: Micros, members: impl Iterator<Item = (NodeId, bool)>) -> Vec<(NodeId, bool)> {
        let before = core::mem::take(&mut self.0);
        let mut changes = Vec::new();
        for (id, is_connected) in members {
            // Treat a new member as already logged as connected, so that a normal start logs nothing.
            let (logged, at) = before.get(&id).copied().unwrap_or((true, 0));
            let is_due = is_connected != logged && (at == 0 || at.saturating_add(MIN_INTERVAL) <= now);
            if is_due {
                changes.push((id, is_connected));
            }
            self.0.insert(id, if is_due { (is_connected, now.max(1)) } else { (logged, at) });
        }
        changes
    }
}

impl Notices {
    /// Returns whether the warning `text` has not been logged recently, and remembers it.
    pub(super) fn is_new(&mut self, text: &str) -> bool {
        if self.warnings.iter().any(|it| it == text) {
            return false;
        }
        self.warnings.push_back(text.into());
        if self.warnings.len() > MAX_WARNINGS {
            self.warnings.pop_front();
        }
        true
    }

    /// Forgets the recent warnings, so that each is logged again if its cause returns.
    pub(super) fn forget_warnings(&mut self) {
        self.warnings.clear();
    }
}

impl<S: StateMachine> Outbox<S> {
    /// Warns once if `idle_ticks` consecutive ticks have changed nothing. A tick is a log entry that lets the
    /// state machine expire data. A state machine that asks for ticks but expires nothing has a bug, which
    /// costs one log entry per second.
    pub(super) fn warn_of_idle_ticks(&mut self, idle_ticks: u32) {
        if idle_ticks >= MAX_IDLE_TICKS && !self.notices.has_warned_of_ticks {
            self.notices.has_warned_of_ticks = true;
            self.warn(
                "the state machine has a deadline, but expire() changes nothing when it comes; \
                 quorate::sim::check_machine shows it in a test"
                    .into(),
            );
        }
    }

    /// Logs each member whose connection was lost or restored since the last call.
    pub(super) fn log_connections(&mut self, links: &Links, now: Micros) {
        let connected = links.members().map(|id| (id, links.link_of(id).is_some()));
        for (id, is_connected) in self.notices.presence.changes(now, connected) {
            let address = links.address_of(id).unwrap_or_default();
            if is_connected {
                self.note(format!("reconnected to node {id}"));
            } else {
                self.warn(format!("lost the connection to node {id} at {address}"));
            }
        }
    }

    /// Logs which founders have not connected yet. The line is repeated only when their number changes.
    pub(super) fn log_missing_founders(&mut self, founding: &Founding) {
        let missing = founding.missing();
        if !missing.is_empty() && self.notices.missing_founders.replace(missing.len()) != Some(missing.len())
        {
            let missing: Vec<_> = missing.iter().map(|id| format!("{id}")).collect();
            let text = format!("no cluster yet: waiting for node {} to connect", missing.join(", "));
            self.note(text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::lone::Lone;

    #[test]
    fn disconnects_and_reconnects_are_logged_but_flapping_is_throttled() {
        let mut presence = Presence::default();
        let mut look = |seconds: u64, connected: [bool; 2]| {
            let members = (2..).map(NodeId).zip(connected);
            presence.changes(seconds * 1_000_000, members)
        };
        assert_eq!(look(1, [true, false]), [(NodeId(3), false)], "one that never came is missing");
        assert_eq!(look(2, [true, true]), []);
        assert_eq!(look(3, [false, false]), [(NodeId(2), false)]);
        assert_eq!(look(12, [false, true]), [(NodeId(3), true)]);
        assert_eq!(look(13, [true, true]), [(NodeId(2), true)]);
        for second in 14..23 {
            assert_eq!(look(second, [second % 2 == 0, true]), []);
        }
        assert_eq!(look(24, [false, true]), [(NodeId(2), false)]);
    }

    #[test]
    fn warning_is_repeated_only_after_sixteen_others() {
        let mut notices = Notices::default();
        let mut is_logged = |number: usize| notices.is_new(&format!("{number}"));
        assert!((0..16).all(&mut is_logged));
        assert_eq!([0, 16, 0].map(is_logged), [false, true, true]);
    }

    #[test]
    fn thirty_ticks_that_change_nothing_cause_one_warning() {
        let mut only = Lone::only();
        let warnings =
            [29, 30, 31].map(|ticks| only.call(|node| node.out.warn_of_idle_ticks(ticks)).notes.len());
        assert_eq!(warnings, [0, 1, 0]);
    }

    #[test]
    fn return_of_a_lost_member_is_logged() {
        let mut follower = Lone::follower();
        follower.node.out.notices.presence.0.insert(follower.peer, (false, 0));
        let output = follower.call(|node| node.out.log_connections(&node.network.links, 1));
        assert_eq!(output.notes, [format!("reconnected to node {}", follower.peer)]);
    }

    #[test]
    fn missing_founders_are_logged_once() {
        let mut founder = Lone::starting(3, Default::default());
        founder.settle();
        founder.node.out.notices = Notices::default();
        let mut log =
            || founder.call(|node| node.out.log_missing_founders(node.belonging.founding())).notes.len();
        assert_eq!([log(), log()], [1, 0]);
    }
}
