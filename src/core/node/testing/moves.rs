//! The faults and waits from which a fuzzer or a scenario builds a run, and their names in a failure.

use core::fmt;

use super::Cluster;
use crate::clerk::Call;
use crate::node::Event;
use crate::raft::NodeId;
use crate::replica::{Request, StateMachine};
use crate::time::{Micros, Millis};

/// The unit of delays and waits: 50 ms. The longest delay, 16 units, spans several election timeouts.
pub(super) const UNIT: Micros = 50_000;

/// The maximum number of concurrent calls. A higher limit would only slow the fuzzer down.
const MAX_OPEN: usize = 32;

/// A move does nothing if its node or its message does not exist, so any part of a run is a run too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Move {
    /// The number is the position of a message among those in flight.
    Deliver(usize),
    Lose(usize),
    Delay(usize),
    LoseReply,
    /// A power failure, with the seed of its torn writes.
    Crash(NodeId, u64),
    Start(NodeId),
    Isolate(NodeId),
    Cut(NodeId, NodeId),
    /// Ends all faults.
    Heal,
    Snapshot(NodeId),
    /// Asks this node to have the leadership transferred.
    Transfer(NodeId),
    Stall(NodeId),
    Resume(NodeId),
    Wait(Millis),
    Steps(usize),
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Deliver(position) => write!(f, "deliver message {position}"),
            Self::Lose(position) => write!(f, "lose message {position}"),
            Self::Delay(position) => write!(f, "delay message {position}"),
            Self::LoseReply => write!(f, "lose the next reply"),
            Self::Crash(node, seed) => write!(f, "crash node {node} with seed {seed}"),
            Self::Start(node) => write!(f, "start node {node}"),
            Self::Isolate(node) => write!(f, "isolate node {node}"),
            Self::Cut(from, to) => write!(f, "cut node {from} from node {to}"),
            Self::Heal => write!(f, "end all faults"),
            Self::Snapshot(node) => write!(f, "snapshot node {node}"),
            Self::Transfer(node) => write!(f, "ask node {node} for another leader"),
            Self::Stall(node) => write!(f, "stall disk {node}"),
            Self::Resume(node) => write!(f, "resume disk {node}"),
            Self::Wait(time) => write!(f, "wait {time} ms"),
            Self::Steps(count) => write!(f, "run {count} steps"),
        }
    }
}

impl<S: StateMachine> Cluster<S> {
    pub(super) fn make(&mut self, next: Move) {
        use Move::*;
        match next {
            Deliver(position) | Lose(position) | Delay(position) if position >= self.flights().len() => {}
            Crash(id, _) | Start(id) | Snapshot(id) | Transfer(id) | Stall(id) | Resume(id)
                if !self.has(id) => {}
            Deliver(position) => _ = self.deliver(position),
            Lose(position) => self.lose(position),
            Delay(position) => self.delay(position, 16 * UNIT),
            LoseReply => self.lose_a_reply_soon(),
            Crash(node, seed) => self.crash_torn(node, seed),
            Start(node) => self.start(node),
            Isolate(node) => self.isolate(node),
            Cut(from, to) => self.cut(from, to),
            Heal => self.end_faults(),
            Snapshot(node) => _ = self.step(node, Event::TakeSnapshot),
            Transfer(_) if self.is_busy() => {}
            Transfer(node) => _ = self.via(node).begin(Call::Other(Request::Transfer(None))),
            Stall(node) => self.stall_disk(node, true),
            Resume(node) => self.stall_disk(node, false),
            Wait(time) => self.run_for(time.saturating_mul(1000)),
            Steps(count) => (0..count).for_each(|_| self.advance(self.now + UNIT)),
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.callers.open.len() >= MAX_OPEN
    }

    /// Runs up to 64 steps until a reply to a clerk is in flight, and drops that reply. Lost replies are what
    /// tests exactly-once execution, and dropping a random message would rarely hit a reply.
    fn lose_a_reply_soon(&mut self) {
        for _ in 0..64 {
            if let Some(position) = self.next_reply() {
                return self.lose(position);
            }
            self.advance(self.now);
        }
    }

    pub(super) fn end_faults(&mut self) {
        self.heal();
        for id in self.remaining() {
            self.stall_disk(id, false);
            self.start(id);
        }
    }
}
