//! Graceful shutdown: a leader transfers its leadership, the requests in progress finish, and then the node
//! stops.
//!
//! New requests are refused immediately, so that clients move to another node, which finds the next leader.
//! Requests that were already sent get their result if it arrives within two election timeouts. Otherwise they
//! are answered with an unknown outcome. That time does not run while a leader tries a command (`raft/trial.rs`).
//!
//! A stopping node starts no election, and tells its leader to choose another successor. A leader that leaves the
//! cluster hands over in the same way as a leader that stops. `raft/departure.rs` has the rules for both.
//!
//! A driver that wants to move its clients away first begins with a *drain*. A draining node gives up its
//! leadership, but refuses no requests.

use crate::codec::peer::PeerMessage;
use crate::node::{Action, Actions, Fault, LinkId, Node, Phase};
use crate::raft::{Message, Term};
use crate::replica::{self, Refused, Request, StateMachine, Tag};
use crate::time::Micros;

/// The number of election timeouts that a shutdown waits for requests in progress: one for the leadership
/// transfer, and one for requests that wait for the next leader.
const STOP_TIMEOUTS: u64 = 2;

/// The time for which a stop waits while the node writes its deleted files again: one minute.
const REFILL_PATIENCE: Micros = 60_000_000;

/// The maximum number of leadership transfers during one drain. Without a limit, nodes that drain at the same
/// time would pass the leadership around for ever.
const MAX_TRIES: u8 = 3;

/// The state of a drain, in which the node gives up its leadership before a shutdown but keeps serving clients.
#[derive(Debug, Default)]
pub(in crate::node) struct Draining {
    /// The last term in which this node tried to transfer its leadership. It tries at most once per term.
    tried_in: Term,
    tries: u8,
    transfer: Option<Tag>,
}

/// The state of a graceful shutdown in progress.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct Stopping {
    /// The time at which the shutdown stops waiting for requests in progress.
    until: Micros,
    /// The tag of the leadership transfer request, while that is in progress.
    transfer: Option<Tag>,
    /// The last term in which the shutdown has requested a transfer.
    tried_in: Term,
    /// The last term whose leader was told of the shutdown, and the link that carried the message.
    informed: Option<(Term, LinkId)>,
    stage: Stage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The node is waiting for the leadership transfer and the requests in progress to finish.
    Finishing,
    /// The replica has been told to stop. The node is waiting for the last replies and disk writes.
    Flushing,
    /// The shutdown is complete, and `Action::Stopped` has been emitted.
    Stopped,
}

impl Stopping {
    /// Returns the time at which the shutdown stops waiting for requests, or `None` if it is past that stage.
    #[inline]
    pub(in crate::node) fn wake_at(self) -> Option<Micros> {
        (self.stage == Stage::Finishing).then_some(self.until)
    }
}

impl<S: StateMachine> Node<S> {
    /// Returns whether a node that [drains](crate::node::Event::Drain) is still waiting for another node to take
    /// over: its leadership transfer is in progress, or it cannot reach a leader yet. A leader for which no
    /// successor is available returns `false`.
    pub fn is_handing_over(&self) -> bool {
        self.draining.as_ref().is_some_and(|it| it.transfer.is_some() || self.search.is_some())
    }

    /// Starts a leadership transfer if this node is draining, is the leader and has a suitable successor. Tries
    /// once per term, and at most `MAX_TRIES` times.
    #[inline]
    pub(in crate::node) fn advance_drain(&mut self) {
        if let Some(Draining { tried_in, tries: tries @ ..MAX_TRIES, .. }) = self.draining
            && tried_in < self.term
            && self.replica().is_some_and(|it| it.raft().has_successor())
            && self.is_running()
        {
            self.draining = Some(Draining {
                tried_in: self.term,
                tries: tries + 1,
                transfer: Some(self.begin_transfer()),
            });
        }
    }

    #[cold]
    fn begin_transfer(&mut self) -> Tag {
        let (tag, deadline) = (self.requests.tag(), self.stop_deadline());
        self.inbox.push(replica::Event::Request {
            tag,
            client: 0,
            deadline,
            request: Request::Transfer(None),
        });
        tag
    }

    fn stop_deadline(&self) -> Micros {
        self.now.mono.saturating_add(self.config.raft.election_timeout.saturating_mul(STOP_TIMEOUTS))
    }

    /// Begins a graceful shutdown: cancels blocking commands, and refuses the requests that are still queued.
    /// `advance_stop` does the rest, beginning in the same step. A node that writes its deleted files again goes on
    /// with that, and its housekeeping repeats this call.
    #[cold]
    pub(in crate::node) fn stop(&mut self, out: &mut Actions<S>) {
        if self.phase == Phase::Stopping {
            return;
        }
        let until = *self.postponed_stop.get_or_insert(self.now.mono.saturating_add(REFILL_PATIENCE));
        if self.space.is_refilling
            && !self.space.lacks_directory
            && self.now.mono < until
            && !planted!("stop-leaves-missing-files")
        {
            return;
        }
        self.interrupt_database();
        // Requests that arrived earlier in this batch were accepted before the stop, so send them on before the
        // queues are refused.
        self.dispatch(out);
        self.withdraw(.., out);
        self.phase = Phase::Stopping;
        self.builds.readers.is_holding = false;
        self.refuse_queued(Refused::Stopping, out);
        self.stopping = Some(Stopping {
            until: self.stop_deadline(),
            transfer: self.draining.take().and_then(|it| it.transfer),
            tried_in: 0,
            informed: None,
            stage: Stage::Finishing,
        });
    }

    /// Puts off the halt of a removed leader while its successor needs it, and returns whether it does.
    /// `advance_stop` then halts the node when the transfer ends, which takes at most one turn for each voter.
    pub(in crate::node) fn defer_halt_for_successor(&mut self) -> bool {
        planted!("leaving-leader-halts-at-once" => return false);
        let member = self.member.as_mut().filter(|it| it.replica.raft().awaits_successor());
        self.is_halt_deferred = member.is_some();
        if let Some(member) = member {
            member.replica.retire();
        }
        self.is_halt_deferred
    }

    /// Keeps this node from campaigning, and tells the leader so. The message is
    /// repeated for each new term and each new link.
    fn retire(&mut self, stopping: &mut Stopping, out: &mut Actions<S>) {
        let notice = PeerMessage::Raft(Message::Retiring { term: self.term });
        if let Some(route) = self.leader.and_then(|it| self.links.route_to(it))
            && stopping.informed != Some((self.term, route.link))
        {
            stopping.informed = Some((self.term, route.link));
            self.send_on(route.link, &notice, out);
        }
        if let Some(member) = &mut self.member {
            member.replica.retire();
        }
    }

    /// Starts a leadership transfer if this node leads and has a successor, once per term. A node can become the
    /// leader during its shutdown, for example if it was a candidate before.
    fn hand_over(&mut self, stopping: &mut Stopping) {
        planted!("stopping-leader-keeps-its-office" => return);
        if stopping.transfer.is_none()
            && stopping.tried_in < self.term
            && self.replica().is_some_and(|it| it.raft().has_successor())
        {
            stopping.tried_in = self.term;
            stopping.transfer = Some(self.begin_transfer());
        }
    }

    /// Marks the leadership transfer of a drain or a shutdown as finished if `tag` identifies it. Returns
    /// whether it does.
    pub(in crate::node) fn end_stop_transfer(&mut self, tag: Tag) -> bool {
        let both = [
            self.draining.as_mut().map(|it| &mut it.transfer),
            self.stopping.as_mut().map(|it| &mut it.transfer),
        ];
        // The outcome is ignored. A failed transfer means that no voter can take over, so it is not retried in
        // this term.
        both.into_iter().flatten().any(|transfer| transfer.take_if(|it| *it == tag).is_some())
    }

    /// Advances a shutdown, or the halt of a removed leader. Runs before each step of the replica, and after the last one.
    #[inline]
    pub(in crate::node) fn advance_stop(&mut self, out: &mut Actions<S>) {
        if self.is_halt_deferred && self.fault.is_none() && self.phase != Phase::Halted {
            self.halt_as_removed();
        }
        if let Some(mut stopping) = self.stopping.filter(|it| it.stage != Stage::Stopped) {
            self.retire(&mut stopping, out);
            if stopping.stage == Stage::Finishing {
                self.hand_over(&mut stopping);
                if self.replica().is_some_and(|it| it.raft().awaits_trial()) {
                    stopping.until = self.stop_deadline();
                }
            }
            self.stopping = Some(stopping);
            self.stop_replica_when_done(stopping, out);
        }
    }

    /// Stops the replica once the change of the leader and all requests have finished, or once the shutdown's
    /// time limit has passed.
    fn stop_replica_when_done(&mut self, stopping: Stopping, out: &mut Actions<S>) {
        // The inbox may hold a message that makes this node a candidate.
        let is_needed = self.replica().is_some_and(|it| {
            it.raft().is_changing_leader() || it.raft().awaits_trial() || !self.inbox.is_empty()
        });
        let done = stopping.transfer.is_none() && !is_needed && self.requests.is_idle();
        if stopping.stage != Stage::Finishing || (!done && self.now.mono < stopping.until) {
            return;
        }
        self.stopping = Some(Stopping { stage: Stage::Flushing, ..stopping });
        self.end_requests(false, out);
        // Send and store the latest acknowledged state, so that a later rollback is detected. The directory of
        // a stopped node is often copied or restored next.
        self.publish_promises(out);
        self.store_results(out);
        if let Some(member) = &mut self.member {
            if S::PROGRAM.is_some() {
                member.replica.save_at_stop();
            }
            self.inbox.push(replica::Event::Stop);
        }
    }

    /// Emits `Action::Stopped` once all requests are answered, all log writes have completed, the
    /// acknowledged state of the disks is stored, and a user's state is saved or synced. Other disk jobs are crash-safe,
    /// so the node does not wait for them.
    pub(in crate::node) fn finish_stop(&mut self, out: &mut Actions<S>) {
        let Some(stopping) = self.stopping.as_mut().filter(|stopping| stopping.stage == Stage::Flushing)
        else {
            return;
        };
        let is_busy = self.builds.stored.is_writing
            || self
                .member
                .as_ref()
                .is_some_and(|it| it.replica.is_database_busy() || it.replica.is_saving_for_stop());
        if self.disk.is_quiet() && self.requests.is_idle() && !self.promises.is_writing() && !is_busy {
            stopping.stage = Stage::Stopped;
            if !self.space.is_only_in_memory() {
                return out.push(Action::Stopped);
            }
            let text = "the node has stopped while its files were missing, so its next start will not find its data; move \
                        the files back if they exist; otherwise replace the node, or restore a backup if no majority is left";
            self.halt(Fault::Directory(text.into()), out);
        }
    }
}
