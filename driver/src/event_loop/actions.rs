//! Performs the node's actions, by handing each to the disk threads, the peer links or the client connections.

use std::cell::LazyCell;
use std::slice;

use quorate::gateway::{self, Context, Push};
use quorate::internal::methods::*;
use quorate::node::{Action, Fault, Garbage, Job};
use quorate::replica::StateMachine;

use super::EventLoop;
use super::threads::mailbox::Message;
use super::threads::tasks;
use crate::handle::Calls;
use crate::timed::Timed;
use quorate_files::internal::log_lane::written_bytes;

impl<S> EventLoop<Timed<S>>
where
    S: StateMachine,
    Job<Timed<S>>: Send,
    Garbage<Timed<S>>: Send,
{
    /// Performs the actions from the node's last step. Any events that result are passed to the node in the
    /// next turn of the loop.
    pub(super) fn perform(&mut self) {
        let replies = self.actions.iter().any(|action| matches!(action, Action::Reply { .. }));
        if replies {
            // Read the clock again, so that the measured latency of the replies includes the node's step.
            self.now = self.clock.now();
            self.count();
        }
        let (now, events) = (self.now, &mut self.events);
        let context = Context { node: &LazyCell::new(|| self.node.status()), process: &self.process };
        for action in self.actions.drain() {
            match action {
                Action::Log(batch) => {
                    self.jobs.logged(written_bytes(slice::from_ref(&batch)));
                    self.batches.push(batch);
                }
                Action::Job(job) => self.jobs.submit(job),
                Action::RunScript(script) => {
                    self.process.note_long_script(&script, self.now.mono);
                    let budget = &self.memory.memory_budget;
                    let limits =
                        (self.settings.script_timeout, budget.request().min(budget.room_for_requests()));
                    self.scripts.start(*script, limits, &self.process, &self.mailbox)
                }
                Action::RunTask(task) => tasks::start("task", &self.mailbox, || {
                    Message::Task(quorate_files::internal::run_task(*task))
                }),
                Action::Dial { peer, address } => self.peers.dial(now.mono, peer, address, events),
                Action::Send { link, frame } => self.peers.send(link, frame, events),
                Action::CloseLink { link } => self.peers.close(now.mono, link, events),
                Action::Reply { request, outcome } if Calls::have(request) => {
                    self.calls.answer(now.mono, request, outcome, events);
                }
                Action::Reply { request, outcome } => {
                    self.clients.reply(now, request, outcome, &context, events);
                }
                Action::Deliver { to, delivery } => {
                    self.clients.deliver(now, &to, &Push::new(*delivery), events)
                }
                Action::Dismiss { connection } => {
                    self.clients.notify(now, connection, gateway::Event::Kill, &context, events)
                }
                Action::Invalidate { connection, keys } => {
                    self.clients.notify(now, connection, gateway::Event::Invalidate(keys), &context, events)
                }
                Action::WakeAt(at) => self.alarm.set(at),
                Action::Discard(garbage) => self.jobs.discard(garbage),
                Action::Note(note) => self.stderr.note(note.0),
                Action::Warn(note) => self.stderr.warn(note.0),
                Action::Stopped => self.stopped = true,
                Action::Halt(fault) => self.fault = Some(fault),
                // Halt on an unknown action from a newer version of the library. Ignoring the action could
                // break the library's guarantees.
                _ => {
                    self.fault = Some(Fault::Directory(
                        "the library requests an action that this driver does not support".into(),
                    ))
                }
            }
        }
        self.clients.after_replies(now, events);
        if replies || !self.batches.is_empty() || self.node.gauges().has_requests() {
            self.jobs.served();
        }
    }
}
