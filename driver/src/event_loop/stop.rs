//! Performs a graceful shutdown. [`Stop`] defines the stages and decides when each stage ends; this file
//! performs the I/O for each stage.

use quorate::gateway::{self, Stop, StopFacts, StopStage};
use quorate::internal::methods::*;
use quorate::node::{Event, Garbage, Job};
use quorate::replica::StateMachine;

use super::EventLoop;
use crate::os::clock::micros;
use crate::timed::Timed;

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
            if let Some(stop) = &mut self.stop {
                // A second stop request skips the graceful shutdown and stops the node immediately.
                return stop.force();
            }
            self.stderr.note("stopping");
            self.notifier.send("STOPPING=1");
            self.events.push(Event::Drain);
            self.stop = Some(Stop::new(self.now.mono, micros(self.settings.drain)));
        }
    }

    /// Advances the shutdown through all stages that are complete. Returns whether the event loop should exit.
    #[cold]
    pub(super) fn advance_stop(&mut self) -> bool {
        while let Some(stop) = &mut self.stop {
            let (now, can_serve) = (self.now, self.node.gauges().can_serve());
            let facts = StopFacts {
                has_clients: !self.clients.is_empty() && can_serve,
                is_handing_over: self.node.is_handing_over(),
                is_lingering: self.clients.are_lingering(),
                is_stopped: self.stopped && !self.clients.has_output(),
            };
            match stop.advance(now.mono, facts, || self.clients.are_delivering(now, can_serve)) {
                None => break,
                Some(StopStage::HandingOver | StopStage::Announcing | StopStage::Lingering) => {}
                Some(StopStage::Draining) => {
                    self.clients.close_listener(now, &self.process);
                    self.process.draining = true;
                    self.notify_clients(|| gateway::Event::Wake);
                }
                Some(StopStage::Closing) => self.notify_clients(|| gateway::Event::Kill),
                Some(StopStage::Stopping) => {
                    self.peers.close_listener();
                    self.peer_listener = None;
                    self.events.push(Event::Stop);
                }
                Some(StopStage::Ended) => {
                    if let clients @ 1.. = self.clients.owed_replies() {
                        self.stderr.warn(format_args!(
                            "{clients} clients have not read the replies to their writes, which may have run"
                        ));
                    }
                    return true;
                }
            }
        }
        false
    }
}
