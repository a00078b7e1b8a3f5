//! Decides where the reads of a follower's clients are answered: by its own replica, which asks the
//! leader for a read index, or by the leader if this node is too slow.

use super::{From, Node, Origin, Requests};
use crate::replica::{Request, StateMachine};
use crate::time::Micros;

/// If a node has not answered a read after half an election timeout, it sends all reads to the
/// leader for this many timeouts: its disk is full or hangs, or it is being caught up.
const SLOW_TIMEOUTS: u64 = 8;

/// A read that waits for this node's replica, and may be retried elsewhere.
#[derive(Debug)]
pub(super) struct LocalRead {
    pub(super) since: Micros,
    pub(super) deadline: Micros,
    pub(super) request: Request,
}

impl LocalRead {
    /// Whether it needs this node's state. A read index does not, however slow the node is.
    fn needs_state(&self) -> bool {
        self.request != Request::ReadIndex
    }
}

impl Requests {
    /// The number of reads of this node's clients in its replica.
    fn client_reads(&self) -> usize {
        let is_one = |origin: &&Origin| origin.write == 0 && matches!(origin.from, From::Client(_));
        self.local.values().filter(is_one).count()
    }
}

impl<S: StateMachine> Node<S> {
    /// How long a read waits for this node before it is forwarded to the leader.
    pub(super) fn slow_read_timeout(&self) -> Micros {
        self.config.raft.election_timeout / 2
    }

    /// Sends reads to the leader if this node cannot answer them.
    ///
    /// It sends either all reads or none. If the reads of a connection were answered at two places, a
    /// later one could see an older state than the one before it. So pending reads move as well.
    pub(super) fn forward_slow_reads(&mut self) {
        if planted!("slow-reads-stay") {
            return;
        }
        let Some(first) = self.requests.local_reads.values().find(|read| read.needs_state()) else { return };
        let (now, limit) = (self.now.mono, self.slow_read_timeout());
        let due = first.since.saturating_add(limit);
        if due > now {
            return self.requests.wake_by(due);
        }
        if self.requests.client_reads() > self.requests.local_reads.len() {
            // Some reads arrived while this node led, and cannot move.
            return self.requests.wake_by(now.saturating_add(limit));
        }
        let timeout = self.config.raft.election_timeout;
        self.requests.forward_reads_until = Some(now.saturating_add(timeout.saturating_mul(SLOW_TIMEOUTS)));
        self.retry_local_reads();
    }

    /// Queues all reads again that wait for this node's replica. Its late answers are ignored.
    pub(super) fn retry_local_reads(&mut self) {
        for (tag, read) in core::mem::take(&mut self.requests.local_reads) {
            if !read.needs_state() {
                self.requests.local_reads.insert(tag, read);
            } else if let Some(Origin { from: From::Client(id), epoch, .. }) = self.requests.local.remove(tag)
            {
                self.requests.retry_read(id, epoch, read.deadline, read.request);
            }
        }
    }

    /// After a while this node tries again to answer reads itself.
    pub(super) fn resume_local_reads(&mut self) {
        if self.requests.forward_reads_until.is_some_and(|until| until <= self.now.mono) {
            self.requests.forward_reads_until = None;
            self.retry_forwarded_reads();
        }
    }
}
