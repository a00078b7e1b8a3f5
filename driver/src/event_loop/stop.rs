//! A planned stop: the node sends its clients away before it refuses anything.

use quorate::gateway;
use quorate::node::{Event, Garbage, Job};
use quorate::replica::StateMachine;
use quorate::time::Micros;

use super::EventLoop;
use crate::os::clock::micros;
use crate::timed::Timed;

/// Clients that have just been told this node's address get so long to connect, and those that were just closed
/// to read their last reply.
const IN_TRANSIT: Micros = 100_000;

/// How long the node itself may take to stop.
const STOP_TIMEOUT: Micros = 3_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// `/readyz` fails, and a leader transfers its leadership.
    HandingOver,
    /// Clients learn of the new leader.
    Announcing,
    /// The listeners are closed, and each connection ends at a harmless moment.
    Draining,
    /// The remaining connections get the replies to what has begun.
    Closing,
    /// The end of the process would reset sockets that still get input, which destroys their last replies.
    Lingering,
    /// The node has got `Event::Stop`.
    Stopping,
    Ended,
}

/// A stop in progress.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stop {
    stage: Stage,
    /// When the next stage begins at the latest.
    pub(super) until: Micros,
}

impl<S> EventLoop<Timed<S>>
where
    S: StateMachine,
    Job<Timed<S>>: Send,
    Garbage<Timed<S>>: Send,
{
    #[cold]
    pub(super) fn on_stop_signal(&mut self) {
        self.now = self.clock.now();
        for _ in 0..self.signal.take() {
            if self.stop.is_some() {
                // A second request stops the node at once.
                return self.enter(Stage::Ended);
            }
            self.stderr.note("stopping");
            self.notifier.send("STOPPING=1");
            self.enter(Stage::HandingOver);
        }
    }

    /// Passes the stages that are over. Returns whether the loop ends.
    #[cold]
    pub(super) fn advance_stop(&mut self) -> bool {
        while let Some(Stop { stage, until }) = self.stop {
            let has_clients = !self.clients.is_empty() && self.node.can_serve();
            let (waits, next) = match stage {
                Stage::HandingOver => (self.node.is_handing_over() && has_clients, Stage::Announcing),
                Stage::Announcing => (has_clients, Stage::Draining),
                Stage::Draining => (has_clients, Stage::Closing),
                Stage::Closing => (has_clients, Stage::Lingering),
                Stage::Lingering => (self.clients.are_lingering(), Stage::Stopping),
                Stage::Stopping => (!self.stopped || self.clients.has_output(), Stage::Ended),
                Stage::Ended => return true,
            };
            if waits && self.now.mono < until {
                break;
            }
            self.enter(next);
        }
        false
    }

    fn enter(&mut self, stage: Stage) {
        let drain = micros(self.settings.drain);
        let lasts = match stage {
            Stage::HandingOver => {
                self.events.push(Event::Drain);
                drain
            }
            Stage::Announcing | Stage::Lingering => IN_TRANSIT.min(drain),
            Stage::Draining => {
                self.clients.close_listener(self.now, &self.process);
                self.process.draining = true;
                self.notify_clients(|| gateway::Event::Wake);
                drain
            }
            Stage::Closing => {
                self.notify_clients(|| gateway::Event::Kill);
                drain
            }
            Stage::Stopping => {
                self.peers.close_listener();
                self.peer_listener = None;
                self.events.push(Event::Stop);
                STOP_TIMEOUT
            }
            Stage::Ended => 0,
        };
        self.stop = Some(Stop { stage, until: self.now.mono.saturating_add(lasts) });
    }
}
