//! Builds the initial state of an exploration (`Start`) by running a fixed sequence of steps on a new cluster.

use super::bounds::{Budget, Start};
use super::cast::{Cast, Stimulus};
use super::member::Flight;
use super::world::{Move, Node, World};
use crate::raft::{Message, NodeId};

impl World {
    /// Advances a newly created cluster to the initial state `start`, without using up the exploration's
    /// budget.
    pub(super) fn begin(&mut self, start: Start, cast: &mut Cast) -> Result<(), String> {
        let enough = Budget { timeouts: 1, proposals: 2, snapshots: 1, ..Budget::NONE };
        let left = core::mem::replace(&mut self.left, enough);
        match start {
            Start::Founded => {}
            Start::Established => self.establish(cast)?,
            Start::SnapshotComes => {
                self.establish(cast)?;
                self.send_snapshot(cast)?;
            }
        }
        self.left = left;
        Ok(())
    }

    /// Elects the first node as leader, then delivers all messages and completes all writes.
    fn establish(&mut self, cast: &mut Cast) -> Result<(), String> {
        for node in 1..self.members.len() as Node {
            if cast.view_of(self.members[usize::from(node)]).sticky {
                self.happen(node, Stimulus::Lapse, cast)?;
            }
        }
        self.happen(0, Stimulus::Silence, cast)?;
        self.settle(cast, |_| true)
    }

    /// Makes the leader commit an entry that the last follower does not receive, compact its log, and send that
    /// follower a snapshot.
    fn send_snapshot(&mut self, cast: &mut Cast) -> Result<(), String> {
        let (leader, last) = (NodeId(1), NodeId(self.members.len() as u64));
        self.happen(0, Stimulus::Propose, cast)?;
        self.settle(cast, |flight| {
            let is_entry = matches!(&flight.message, Message::Append { entries, .. } if !entries.is_empty());
            flight.to != last && (flight.to == leader || is_entry)
        })?;
        // Drop the messages in flight, so that the followers do not learn that the entry is committed.
        self.flights.clear();
        self.happen(0, Stimulus::Save, cast)?;
        // The append for a second entry reveals to the leader that the last node is behind, which triggers the
        // snapshot.
        self.happen(0, Stimulus::Propose, cast)?;
        self.settle(cast, |flight| [flight.from, flight.to].contains(&last))?;
        self.happen(last.0 as Node - 1, Stimulus::JobDone, cast)?;
        self.flights.clear();
        Ok(())
    }

    /// Completes disk writes and delivers the messages that `may_arrive` accepts, until no such step is left.
    fn settle(&mut self, cast: &mut Cast, may_arrive: impl Fn(&Flight) -> bool) -> Result<(), String> {
        let mut moves = Vec::new();
        loop {
            self.moves(cast, &mut moves);
            let happens = |step: &&Move| match step.stimulus {
                Stimulus::Hear(flight) => may_arrive(cast.flight(flight)),
                stimulus => stimulus == Stimulus::Synced,
            };
            let Some(&step) = moves.iter().find(happens) else { return Ok(()) };
            *self = self.after(step, cast)?;
        }
    }

    fn happen(&mut self, node: Node, stimulus: Stimulus, cast: &mut Cast) -> Result<(), String> {
        *self = self.after(Move { node, stimulus, repeats: false }, cast)?;
        Ok(())
    }
}
