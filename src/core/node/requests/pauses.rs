//! Extends request deadlines while a slow command blocks other commands, so that the waiting requests do not
//! time out.
//!
//! The replica measures how long requests have waited behind such a command. A leader also reports that time to
//! its followers, because their forwarded writes wait at the leader too.

use crate::codec::peer::PeerMessage;
use crate::node::{Actions, Node};
use crate::raft::NodeId;
use crate::replica::{self, StateMachine};
use crate::time::Micros;

impl<S: StateMachine> Node<S> {
    /// Extends the deadlines of the requests that this node tracks by `time`, after the replica has extended
    /// its own. A leader also tells its followers to do the same.
    #[cold]
    pub(in crate::node) fn postpone_deadlines(&mut self, time: Micros, out: &mut Actions<S>) {
        let asked =
            self.requests.writes.all().chain(self.requests.reads.all()).map(|asked| &mut asked.deadline);
        let waiting = self.space.waiting.iter_mut().filter_map(|event| match event {
            replica::Event::Request { deadline, .. } => Some(deadline),
            _ => None,
        });
        asked.chain(waiting).for_each(|deadline| *deadline = deadline.saturating_add(time));
        self.requests.writes.window.postpone(time);
        if self.leads() && !planted!("leader-hides-its-pause") {
            self.broadcast(&PeerMessage::Paused(time), out);
        }
    }

    /// Handles the leader's report that requests have waited for `time` behind a slow command. Local deadlines
    /// are extended by that time, but by at most one request timeout per report.
    #[cold]
    pub(in crate::node) fn leader_paused(&mut self, peer: NodeId, time: Micros) {
        if let Some(member) = self.member.as_mut().filter(|_| self.leader == Some(peer)) {
            member.replica.note_pause(time.min(self.config.request_timeout));
            self.watch.leader_work = self.watch.leader_work.saturating_add(time);
        }
    }

    /// Returns the total time that this node's leaders have reported spending on slow commands, in
    /// microseconds. The value never decreases.
    #[doc(hidden)]
    #[inline]
    pub fn leader_work(&self) -> Micros {
        self.watch.leader_work
    }
}
