//! Throttled log lines for conditions that persist or recur, such as a lost peer or a rejected handshake.
//! Without throttling, the retries would flood the operator's log.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::belonging::Founding;
use super::network::links::Links;
use super::{Action, Actions, Note};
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
    /// The most recent warnings that [`warn_once`](Self::warn_once) has logged, oldest first.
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
    /// Logs a warning unless the same text was logged recently. Without this check, every retry of a failing
    /// operation would repeat the warning.
    pub(super) fn warn_once<S: StateMachine>(&mut self, text: String, out: &mut Actions<S>) {
        if self.warnings.contains(&text) {
            return;
        }
        out.warn(text.clone());
        self.warnings.push_back(text);
        if self.warnings.len() > MAX_WARNINGS {
            self.warnings.pop_front();
        }
    }

    /// Forgets the recent warnings, so that each is logged again if its cause returns.
    pub(super) fn forget_warnings(&mut self) {
        self.warnings.clear();
    }

    /// Warns once if `idle_ticks` consecutive ticks have changed nothing. A tick is a log entry that lets the
    /// state machine expire data. A state machine that asks for ticks but expires nothing has a bug, which
    /// costs one log entry per second.
    pub(super) fn warn_of_idle_ticks<S: StateMachine>(&mut self, idle_ticks: u32, out: &mut Actions<S>) {
        if idle_ticks >= MAX_IDLE_TICKS && !self.has_warned_of_ticks {
            self.has_warned_of_ticks = true;
            out.warn(
                "the state machine has a deadline, but expire() changes nothing when it comes; \
                 quorate::sim::check_machine shows it in a test"
                    .into(),
            );
        }
    }

    /// Logs each member whose connection was lost or restored since the last call.
    pub(super) fn log_connections<S: StateMachine>(
        &mut self,
        links: &Links,
        now: Micros,
        out: &mut Actions<S>,
    ) {
        let connected = links.members().map(|id| (id, links.link_of(id).is_some()));
        for (id, is_connected) in self.presence.changes(now, connected) {
            let address = links.address_of(id).unwrap_or_default();
            if is_connected {
                out.push(Action::Note(Note(format!("reconnected to node {id}"))));
            } else {
                out.warn(format!("lost the connection to node {id} at {address}"));
            }
        }
    }

    /// Logs which founders have not connected yet. The line is repeated only when their number changes.
    pub(super) fn log_missing_founders<S: StateMachine>(
        &mut self,
        founding: &Founding,
        out: &mut Actions<S>,
    ) {
        let missing = founding.missing();
        if !missing.is_empty() && self.missing_founders.replace(missing.len()) != Some(missing.len()) {
            let missing: Vec<_> = missing.iter().map(|id| format!("{id}")).collect();
            let text = format!("no cluster yet: waiting for node {} to connect", missing.join(", "));
            out.push(Action::Note(Note(text)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::lone::Lone;
    use crate::replica::testing::Tape;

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
        let mut is_logged = |number: usize| {
            let mut out = Actions::<Tape>::new();
            notices.warn_once(format!("{number}"), &mut out);
            !out.is_empty()
        };
        assert!((0..16).all(&mut is_logged));
        assert_eq!([0, 16, 0].map(is_logged), [false, true, true]);
    }

    #[test]
    fn thirty_ticks_that_change_nothing_cause_one_warning() {
        let mut notices = Notices::default();
        let warnings = [29, 30, 31].map(|ticks| {
            let mut out = Actions::<Tape>::new();
            notices.warn_of_idle_ticks(ticks, &mut out);
            out.iter().count()
        });
        assert_eq!(warnings, [0, 1, 0]);
    }

    #[test]
    fn return_of_a_lost_member_is_logged() {
        let (mut follower, mut notices) = (Lone::follower(), Notices::default());
        notices.presence.0.insert(follower.peer, (false, 0));
        let output = follower.call(|node, out| notices.log_connections(&node.links, 1, out));
        assert_eq!(output.notes, [format!("reconnected to node {}", follower.peer)]);
    }

    #[test]
    fn missing_founders_are_logged_once() {
        let (mut founder, mut notices) = (Lone::starting(3, Default::default()), Notices::default());
        founder.settle();
        let mut log =
            || founder.call(|node, out| notices.log_missing_founders(node.founding(), out)).notes.len();
        assert_eq!([log(), log()], [1, 0]);
    }
}
