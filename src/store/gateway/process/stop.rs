//! The stages of a graceful shutdown, in which a server moves its clients to other nodes before it refuses any
//! request.
//!
//! This file only decides when each stage ends. The driver, or the simulator, performs the action with which
//! each stage begins. Each stage has a time limit. The last three stages are extended while a client is still
//! reading the replies to its writes, because exiting the process would drop those replies.
//!
//! A proxy in front of the nodes would only move the problem to the proxy's own restart.

use crate::time::Micros;

/// The grace period for network traffic in flight. It lets clients that have just learned this node's address
/// connect, and lets clients that were just closed read their last reply.
const IN_TRANSIT: Micros = 100_000;

/// The maximum time that the node may take to stop after `Event::Stop`.
const STOP_TIMEOUT: Micros = 3_000_000;

/// A stage of a graceful shutdown. The stages are passed in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StopStage {
    /// The node has received `Event::Drain`: `/readyz` fails, and a leader transfers its leadership.
    HandingOver,
    /// The server waits briefly, so that clients can learn about the new leader.
    Announcing,
    /// The listening sockets are closed, and each connection closes at a moment when its client loses no reply.
    Draining,
    /// The remaining connections have received `Event::Kill`, and finish the replies to commands that have
    /// started.
    Closing,
    /// The server waits for clients to close their sockets. Exiting while a socket still receives input would
    /// cause a TCP reset, which destroys its last replies.
    Lingering,
    /// The node has received `Event::Stop`, and is shutting down.
    Stopping,
    /// The shutdown is complete, and the process may exit.
    Ended,
}

/// The conditions that the stages of a shutdown wait for, as the driver observes them.
#[derive(Debug, Clone, Copy)]
pub struct StopFacts {
    /// Whether clients are connected, and the node can serve them.
    pub has_clients: bool,
    /// Whether the node is still waiting for another node to take over as leader (`Node::is_handing_over`).
    pub is_handing_over: bool,
    /// Whether any client has not yet closed its end of a closing socket.
    pub is_lingering: bool,
    /// Whether the node has emitted `Action::Stopped`, and all output is written.
    pub is_stopped: bool,
}

/// The state of a graceful shutdown in progress.
#[derive(Debug, Clone, Copy)]
pub struct Stop {
    stage: StopStage,
    until: Micros,
    drain: Micros,
}

impl Stop {
    /// The time, in microseconds, for which a shutdown waits for a client that accepts no bytes. Together with
    /// the other stages, this fits into the 30 seconds after which Kubernetes kills a pod.
    pub const PATIENCE: Micros = 15_000_000;

    /// Starts a shutdown in the stage [`StopStage::HandingOver`]. `drain` is the `drain-ms` setting, converted
    /// to microseconds.
    pub const fn new(now: Micros, drain: Micros) -> Self {
        Self { stage: StopStage::HandingOver, until: now.saturating_add(drain), drain }
    }

    /// Skips all remaining stages, so that the process may exit immediately.
    pub const fn force(&mut self) {
        self.stage = StopStage::Ended;
    }

    /// Returns the latest time at which [`advance`](Self::advance) must be called again.
    pub const fn wake_at(&self) -> Micros {
        self.until
    }

    /// Moves to the next stage if the current stage is finished or has timed out, and returns the new stage.
    /// Returns `None` if the current stage continues.
    ///
    /// `is_delivering` returns whether the reply to a write is still being sent to a client that has read
    /// within [`PATIENCE`](Self::PATIENCE).
    pub fn advance(
        &mut self,
        now: Micros,
        facts: StopFacts,
        is_delivering: impl FnOnce() -> bool,
    ) -> Option<StopStage> {
        use StopStage::{Announcing, Closing, Draining, Ended, HandingOver, Lingering, Stopping};
        let (waits, next, lasts) = match self.stage {
            HandingOver => {
                (facts.is_handing_over && facts.has_clients, Announcing, IN_TRANSIT.min(self.drain))
            }
            Announcing => (facts.has_clients, Draining, self.drain),
            Draining => (facts.has_clients, Closing, self.drain),
            Closing => (facts.has_clients, Lingering, IN_TRANSIT.min(self.drain)),
            Lingering => (facts.is_lingering, Stopping, STOP_TIMEOUT),
            Stopping => (!facts.is_stopped, Ended, 0),
            Ended => return Some(Ended),
        };
        if waits && now < self.until {
            return None;
        }
        if self.stage >= Closing && !planted!("stop-does-not-await-readers") && is_delivering() {
            self.until = now.saturating_add(IN_TRANSIT);
            return None;
        }
        (self.stage, self.until) = (next, now.saturating_add(lasts));
        Some(next)
    }
}
