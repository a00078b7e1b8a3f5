//! Log lines about lost and restored connections to members.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;

use super::{Action, Actions, Node, Note};
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::time::Micros;

/// The least time between two lines about one member, so that a flapping one cannot fill the log.
const MIN_INTERVAL: Micros = 10_000_000;

/// For each member: whether it was last logged as connected, and when.
#[derive(Debug, Default)]
pub(super) struct Presence(BTreeMap<NodeId, (bool, Micros)>);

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

impl<S: StateMachine> Node<S> {
    /// Logs the members that were lost or reconnected since the last call.
    pub(super) fn log_connections(&mut self, out: &mut Actions<S>) {
        let own = self.config.raft.id;
        let members: Vec<_> = self.links.members().filter(|id| *id != own).collect();
        let connected = members.into_iter().map(|id| (id, self.links.link_of(id).is_some()));
        for (id, is_connected) in self.presence.changes(self.now.mono, connected) {
            let address = self.links.address_of(id).unwrap_or_default();
            if is_connected {
                out.push(Action::Note(Note(format!("reconnected to node {id}"))));
            } else {
                out.warn(format!("lost the connection to node {id} at {address}"));
            }
        }
    }

    /// Logs which founders are missing: at first, and whenever another one has connected.
    pub(super) fn log_missing_founders(&mut self, out: &mut Actions<S>) {
        let missing = self.founding.missing();
        if !missing.is_empty() && self.awaited.replace(missing.len()) != Some(missing.len()) {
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
