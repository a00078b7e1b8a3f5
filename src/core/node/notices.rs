//! Log lines about conditions that last or recur, limited so that they do not fill the log.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::formation::Founding;
use super::links::Links;
use super::{Action, Actions, Note};
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::time::Micros;

/// The least time between two lines about one member, so that a flapping one cannot fill the log.
const MIN_INTERVAL: Micros = 10_000_000;

/// The number of warnings that are remembered, so that they are not repeated.
const MAX_WARNINGS: usize = 16;

/// This many ticks in a row that change nothing indicate a defect.
const MAX_IDLE_TICKS: u32 = 30;

/// What was logged already.
#[derive(Debug, Default)]
pub(super) struct Notices {
    /// The latest warnings of [`warn_once`](Self::warn_once).
    warnings: VecDeque<String>,
    presence: Presence,
    /// The number of missing founders that was logged last.
    missing_founders: Option<usize>,
    has_warned_of_ticks: bool,
}

/// For each member: whether it was last logged as connected, and when.
#[derive(Debug, Default)]
struct Presence(BTreeMap<NodeId, (bool, Micros)>);

impl Presence {
    /// Records which members are connected. Returns the changes that are to be logged.
    fn changes(&mut self, now: Micros, members: impl Iterator<Item = (NodeId, bool)>) -> Vec<(NodeId, bool)> {
        let before = core::mem::take(&mut self.0);
        let mut changes = Vec::new();
        for (id, is_connected) in members {
            // A member that is connected from the start needs no line.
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
    /// Logs a warning unless it was logged recently. Retries would repeat it every second.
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

    /// Lets the warnings be logged again if their cause returns.
    pub(super) fn forget_warnings(&mut self) {
        self.warnings.clear();
    }

    /// Warns once about ticks that change nothing. This defect of the state machine costs an entry
    /// a second.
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

    /// Logs the members that were lost or reconnected since the last call.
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

    /// Logs which founders are missing: at first, and whenever another one has connected.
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

    #[test]
    fn each_loss_and_return_is_logged_and_flapping_is_not() {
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
}
