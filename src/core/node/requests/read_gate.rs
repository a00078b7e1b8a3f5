//! Makes a leader's reads wait for requests that they must see, but that may not be in the log yet.
//!
//! * **The upgrade to the floor** (`lifecycle/floor.rs`). A caller that finds its feature level missing sends a barrier,
//!   and then looks again. Writes wait for that upgrade too.
//! * **The writes of a peer's earlier process.** An embedded node promises that its next read shows the final outcome of
//!   an undetermined write, but it forgets such writes when it restarts. Only the leader to which they were forwarded can
//!   still commit them, and it takes no further frame from the old process. So its reads wait until those *orphans* have
//!   ended. This costs no entry, and so works on full disks too.

use alloc::vec::Vec;

use super::Requests;
use crate::node::context::Context;
use crate::raft::NodeId;
use crate::replica::{StateMachine, Tag};

#[derive(Debug, Default)]
pub(in crate::node) struct ReadGate {
    orphans: Vec<Tag>,
    is_closed: bool,
}

impl Requests {
    /// Closes the gate until the writes that `peer` has forwarded before its restart have ended.
    #[cold]
    pub(in crate::node) fn await_orphans<S: StateMachine>(&mut self, peer: NodeId, cx: &mut Context<'_, S>) {
        planted!("read-overtakes-an-orphan" => return);
        let orphans = self.delegated.iter().filter(|(_, it)| self.senders.has_sent(peer, it));
        self.gate.orphans.extend(orphans.map(|(tag, _)| tag));
        self.set_read_gate(cx);
    }

    #[inline]
    pub(in crate::node) const fn holds_reads(&self) -> bool {
        self.gate.is_closed
    }

    /// Opens or closes the gate, as the upgrade and the orphans demand.
    #[cold]
    pub(in crate::node) fn set_read_gate<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let gate = &mut self.gate;
        gate.orphans.retain(|tag| self.delegated.get(*tag).is_some());
        gate.is_closed = cx.floor.holds_requests() || !gate.orphans.is_empty();
        if let Some(member) = &mut cx.member {
            cx.out.is_replica_due |= member.replica.raft_mut().pause_reads(gate.is_closed);
        }
    }
}
