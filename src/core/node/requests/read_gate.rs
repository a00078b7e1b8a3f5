//! Makes a leader's reads wait for requests that they must see, but that may not be in the log yet.
//!
//! * **The upgrade to the floor** (`lifecycle/floor.rs`). A caller that finds its feature level missing sends a barrier,
//!   and then looks again. Writes wait for that upgrade too.
//! * **The writes of a peer's earlier process.** An embedded node promises that its next read shows the final outcome of
//!   an undetermined write, but it forgets such writes when it restarts. Only the leader to which they were forwarded can
//!   still commit them, and it takes no further frame from the old process. So its reads wait until those *orphans* have
//!   ended. This costs no entry, and so works on full disks too.

use alloc::vec::Vec;

use crate::node::Node;
use crate::raft::NodeId;
use crate::replica::{StateMachine, Tag};

#[derive(Debug, Default)]
pub(in crate::node) struct ReadGate {
    orphans: Vec<Tag>,
    is_closed: bool,
}

impl<S: StateMachine> Node<S> {
    /// Closes the gate until the writes that `peer` has forwarded before its restart have ended.
    #[cold]
    pub(in crate::node) fn await_orphans(&mut self, peer: NodeId) {
        planted!("read-overtakes-an-orphan" => return);
        let requests = &mut self.requests;
        let orphans = requests.delegated.iter().filter(|(_, it)| requests.senders.has_sent(peer, it));
        requests.gate.orphans.extend(orphans.map(|(tag, _)| tag));
        self.set_read_gate();
    }

    #[inline]
    pub(in crate::node) fn tend_read_gate(&mut self) {
        if self.requests.gate.is_closed || self.floor.holds_requests {
            self.set_read_gate();
        }
    }

    #[cold]
    fn set_read_gate(&mut self) {
        let gate = &mut self.requests.gate;
        gate.orphans.retain(|tag| self.requests.delegated.get(*tag).is_some());
        gate.is_closed = self.floor.holds_requests || !gate.orphans.is_empty();
        if let Some(member) = &mut self.member {
            self.timers.is_replica_due |= member.replica.raft_mut().pause_reads(gate.is_closed);
        }
    }
}
