//! Time behind heavy work does not count for deadlines. The replica measures such pauses, and a leader reports its own
//! to the followers, whose writes wait there.

use crate::codec::peer::PeerMessage;
use crate::node::{Actions, Node};
use crate::raft::NodeId;
use crate::replica::{self, StateMachine};
use crate::time::Micros;

impl<S: StateMachine> Node<S> {
    /// The replica has moved its deadlines by this time.
    #[cold]
    pub(in crate::node) fn postpone_deadlines(&mut self, time: Micros, out: &mut Actions<S>) {
        let asked =
            self.requests.writes.all().chain(self.requests.reads.all()).map(|asked| &mut asked.deadline);
        let waiting = self.space.waiting.iter_mut().filter_map(|event| match event {
            replica::Event::Request { deadline, .. } => Some(deadline),
            _ => None,
        });
        asked.chain(waiting).for_each(|deadline| *deadline = deadline.saturating_add(time));
        if self.leads() && self.version().has_parts() && !planted!("leader-hides-its-pause") {
            self.broadcast(&PeerMessage::Paused(time), out);
        }
    }

    #[cold]
    pub(in crate::node) fn leader_paused(&mut self, peer: NodeId, time: Micros) {
        if let Some(member) = self.member.as_mut().filter(|_| self.leader == Some(peer)) {
            member.replica.note_pause(time.min(self.config.request_timeout));
            self.watch.leader_work = self.watch.leader_work.saturating_add(time);
        }
    }

    /// For how long this node's leaders have been busy with long commands, by their reports. It only grows.
    #[doc(hidden)]
    #[inline]
    pub fn leader_work(&self) -> Micros {
        self.watch.leader_work
    }
}
