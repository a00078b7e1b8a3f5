//! Decides where the reads of a follower's clients are answered: by its own replica, which asks the
//! leader for a read index, or by the leader if this node is too slow.

use super::{From, Node, Origin, Requests};
use crate::replica::{Request, StateMachine};
use crate::time::Micros;

/// If a node has not answered a read after half an election timeout, it sends all reads to the
/// leader for this many timeouts: its disk is full or hangs, or it is being caught up.
const SLOW_TIMEOUTS: u64 = 8;

/// A read that may be asked again elsewhere.
#[derive(Debug)]
pub(super) struct Asking {
    pub(super) since: Micros,
    pub(super) deadline: Micros,
    pub(super) request: Request,
}

impl Asking {
    /// Whether it needs this node's state. A read index does not, however slow the node is.
    fn needs_state(&self) -> bool {
        self.request != Request::ReadIndex
    }
}

impl Requests {
    /// Reads of this node's clients in its replica.
    fn client_reads(&self) -> usize {
        let is_one = |origin: &&Origin| origin.write == 0 && matches!(origin.from, From::Client(_));
        self.local.values().filter(is_one).count()
    }
}

impl<S: StateMachine> Node<S> {
    /// How long clients wait for a read of this node before the leader is asked for it.
    pub(super) fn patience(&self) -> Micros {
        self.config.raft.election_timeout / 2
    }

    /// Sends reads to the leader if this node cannot answer them.
    ///
    /// It sends either all reads or none. If the reads of a connection were answered at two places, a
    /// later one could see an older state than the one before it. So pending reads move as well.
    pub(super) fn hand_over_reads(&mut self) {
        if planted!("slow-reads-stay") {
            return;
        }
        let Some(first) = self.requests.asking.values().find(|asking| asking.needs_state()) else { return };
        let (now, patience) = (self.now.mono, self.patience());
        let due = first.since.saturating_add(patience);
        if due > now {
            return self.requests.wake_by(due);
        }
        if self.requests.client_reads() > self.requests.asking.len() {
            // Some were asked while this node led, and cannot move.
            return self.requests.wake_by(now.saturating_add(patience));
        }
        let timeout = self.config.raft.election_timeout;
        self.requests.sends_reads = Some(now.saturating_add(timeout.saturating_mul(SLOW_TIMEOUTS)));
        self.give_up_own_reads();
    }

    /// Asks all reads again that wait for this node's replica. Its late answers to them are ignored.
    pub(super) fn give_up_own_reads(&mut self) {
        for (tag, asking) in core::mem::take(&mut self.requests.asking) {
            if !asking.needs_state() {
                self.requests.asking.insert(tag, asking);
            } else if let Some(Origin { from: From::Client(id), epoch, .. }) = self.requests.local.remove(tag)
            {
                self.ask_again(id, epoch, asking.deadline, asking.request);
            }
        }
    }

    /// After a while this node tries again to answer reads itself.
    pub(super) fn take_reads_back(&mut self) {
        if self.requests.sends_reads.is_some_and(|until| until <= self.now.mono) {
            self.requests.sends_reads = None;
            self.give_up_sent_reads();
        }
    }
}
