//! The stages of a planned stop: a server sends its clients away before it refuses anything.
//!
//! This file decides when a stage ends. The driver and the simulator perform what each stage begins with.
//! Each stage has a time limit, but the last three also last while a client is reading the replies to its
//! writes: the end of the process would drop those.

use crate::time::Micros;

/// Clients that have just been told this node's address get so long to connect, and those that were just closed
/// to read their last reply.
const IN_TRANSIT: Micros = 100_000;

/// How long the node itself may take to stop.
const STOP_TIMEOUT: Micros = 3_000_000;

/// A stage of a stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StopStage {
    /// The node has got `Event::Drain`: `/readyz` fails, and a leader transfers its leadership.
    HandingOver,
    /// Clients learn of the new leader.
    Announcing,
    /// The listeners are closed, and each connection ends at a harmless moment.
    Draining,
    /// The remaining connections have got `Event::Kill`, and get the replies to what has begun.
    Closing,
    /// The end of the process would reset sockets that still get input, which destroys their last replies.
    Lingering,
    /// The node has got `Event::Stop`.
    Stopping,
    /// The process may end.
    Ended,
}

/// What a stage may wait for.
#[derive(Debug, Clone, Copy)]
pub struct StopFacts {
    /// Whether clients are connected, and the node can serve them.
    pub has_clients: bool,
    /// See `Node::is_handing_over`.
    pub is_handing_over: bool,
    /// Whether clients have yet to close their ends of sockets.
    pub is_lingering: bool,
    /// Whether the node has emitted `Action::Stopped`, and all output is written.
    pub is_stopped: bool,
}

/// A stop in progress.
#[derive(Debug, Clone, Copy)]
pub struct Stop {
    stage: StopStage,
    until: Micros,
    drain: Micros,
}

impl Stop {
    /// A stop waits for a client that takes no bytes for this many microseconds. With the other stages, that fits
    /// into the 30 seconds after which Kubernetes kills a pod.
    pub const PATIENCE: Micros = 15_000_000;

    /// Begins with [`StopStage::HandingOver`]. `drain` is the setting `drain-ms`, in microseconds.
    pub const fn new(now: Micros, drain: Micros) -> Self {
        Self { stage: StopStage::HandingOver, until: now.saturating_add(drain), drain }
    }

    /// Skips all stages that are left.
    pub const fn force(&mut self) {
        self.stage = StopStage::Ended;
    }

    /// When to call [`advance`](Self::advance) at the latest.
    pub const fn wake_at(&self) -> Micros {
        self.until
    }

    /// Returns the next stage if that begins now. `is_delivering` says whether the reply to a write is on its
    /// way to a client that has read within [`PATIENCE`](Self::PATIENCE).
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
