//! Log lines about lost and restored connections to members.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;

use super::{Action, Actions, Node, Note};
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::time::Micros;

/// Least time between two lines about one member: one that comes and goes all the time fills no log.
const REST: Micros = 10_000_000;

/// What people were told last of each member, and when.
#[derive(Debug, Default)]
pub(super) struct Presence(BTreeMap<NodeId, (bool, Micros)>);

impl Presence {
    /// Takes note of who is here, and says whose place has changed since people were told.
    fn changes(&mut self, now: Micros, members: impl Iterator<Item = (NodeId, bool)>) -> Vec<(NodeId, bool)> {
        let before = core::mem::take(&mut self.0);
        let mut changes = Vec::new();
        for (id, is_here) in members {
            // Nobody has to be told that all is as it should be.
            let (told, at) = before.get(&id).copied().unwrap_or((true, 0));
            let is_news = is_here != told && (at == 0 || at.saturating_add(REST) <= now);
            if is_news {
                changes.push((id, is_here));
            }
            self.0.insert(id, if is_news { (is_here, now.max(1)) } else { (told, at) });
        }
        changes
    }
}

impl<S: StateMachine> Node<S> {
    /// Says who was lost or found since the last look.
    pub(super) fn tell_of_presence(&mut self, out: &mut Actions<S>) {
        let own = self.config.raft.id;
        let members: Vec<_> = self.links.members().filter(|id| *id != own).collect();
        let here = members.into_iter().map(|id| (id, self.links.link_of(id).is_some()));
        for (id, is_here) in self.presence.changes(self.now.mono, here) {
            let address = self.links.address_of(id).unwrap_or_default();
            if is_here {
                out.push(Action::Note(Note(format!("reconnected to node {id}"))));
            } else {
                out.warn(format!("lost the connection to node {id} at {address}"));
            }
        }
    }

    /// Says which founders the cluster waits for: first, and whenever another one has come.
    pub(super) fn tell_of_founders(&mut self, out: &mut Actions<S>) {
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
    fn each_loss_and_return_is_told_and_a_flutter_is_not() {
        let mut presence = Presence::default();
        let mut look = |seconds: u64, here: [bool; 2]| {
            let members = (2..).map(NodeId).zip(here);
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
