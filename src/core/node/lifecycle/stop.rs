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
use crate::node::LinkId;
use crate::node::context::{Context, Scene, Situation};
use crate::raft::{Message, Term};
use crate::replica::{Request, StateMachine, Tag};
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
struct Draining {
    /// The last term in which this node tried to transfer its leadership. It tries at most once per term.
    tried_in: Term,
    tries: u8,
    transfer: Option<Tag>,
}

/// The state of a graceful shutdown in progress.
#[derive(Debug, Clone, Copy)]
struct Stopping {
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

/// How far a node is with its drain and its shutdown.
#[derive(Debug, Default)]
pub(in crate::node) struct Shutdown {
    draining: Option<Draining>,
    /// The time until which a stop may wait for deleted files to be written again. `None` before the stop.
    postponed_until: Option<Micros>,
    stopping: Option<Stopping>,
    /// Whether this node was removed, and halts as soon as it has handed over its leadership.
    is_halt_deferred: bool,
}

impl Shutdown {
    /// Returns whether a node that [drains](crate::node::Event::Drain) is still waiting for another node to take
    /// over: its leadership transfer is in progress, or it cannot reach a leader yet. A leader for which no
    /// successor is available returns `false`.
    pub(in crate::node) fn is_handing_over<S: StateMachine>(&self, scene: Scene<'_, S>) -> bool {
        self.draining.as_ref().is_some_and(|it| it.transfer.is_some() || scene.network.is_searching())
    }

    /// Starts a leadership transfer if this node is draining, is the leader and has a suitable successor. Tries
    /// once per term, and at most `MAX_TRIES` times.
    #[inline]
    pub(in crate::node) fn advance_drain<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        if let Some(Draining { tried_in, tries: tries @ ..MAX_TRIES, .. }) = self.draining
            && tried_in < cx.node.term
            && cx.replica().is_some_and(|it| it.raft().has_successor())
            && cx.node.is_running()
        {
            self.draining = Some(Draining {
                tried_in: cx.node.term,
                tries: tries + 1,
                transfer: Some(self.begin_transfer(cx)),
            });
        }
    }

    #[cold]
    fn begin_transfer<S: StateMachine>(&self, cx: &mut Context<'_, S>) -> Tag {
        let deadline = self.stop_deadline(cx.node);
        cx.out.submit(Request::Transfer(None), deadline)
    }

    fn stop_deadline(&self, node: &Situation) -> Micros {
        node.now.mono.saturating_add(node.config.raft.election_timeout.saturating_mul(STOP_TIMEOUTS))
    }

    /// Puts off the halt of a removed leader while its successor needs it, and returns whether it does.
    /// The node asks again in each step, and halts when the transfer ends, which takes at most one turn for each voter.
    pub(in crate::node) fn defer_halt_for_successor<S: StateMachine>(
        &mut self,
        cx: &mut Context<'_, S>,
    ) -> bool {
        planted!("leaving-leader-halts-at-once" => return false);
        let member = cx.member.as_mut().filter(|it| it.replica.raft().awaits_successor());
        self.is_halt_deferred = member.is_some();
        if let Some(member) = member {
            member.replica.retire();
        }
        self.is_halt_deferred
    }

    /// Keeps this node from campaigning, and tells the leader so. The message is
    /// repeated for each new term and each new link.
    fn retire<S: StateMachine>(&mut self, stopping: &mut Stopping, cx: &mut Context<'_, S>) {
        let notice = PeerMessage::Raft(Message::Retiring { term: cx.node.term });
        if let Some(route) = cx.node.leader.and_then(|it| cx.links.route_to(it))
            && stopping.informed != Some((cx.node.term, route.link))
        {
            stopping.informed = Some((cx.node.term, route.link));
            cx.out.send_on(route.link, &notice);
        }
        if let Some(member) = &mut cx.member {
            member.replica.retire();
        }
    }

    /// Starts a leadership transfer if this node leads and has a successor, once per term. A node can become the
    /// leader during its shutdown, for example if it was a candidate before.
    fn hand_over<S: StateMachine>(&mut self, stopping: &mut Stopping, cx: &mut Context<'_, S>) {
        planted!("stopping-leader-keeps-its-office" => return);
        if stopping.transfer.is_none()
            && stopping.tried_in < cx.node.term
            && cx.replica().is_some_and(|it| it.raft().has_successor())
        {
            stopping.tried_in = cx.node.term;
            stopping.transfer = Some(self.begin_transfer(cx));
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

    pub(in crate::node) fn drain(&mut self) {
        self.draining.get_or_insert_default();
    }

    pub(in crate::node) const fn is_draining(&self) -> bool {
        self.draining.is_some()
    }

    /// Returns whether the node was asked to stop.
    pub(in crate::node) const fn is_asked(&self) -> bool {
        self.postponed_until.is_some()
    }

    #[inline]
    pub(in crate::node) const fn is_halt_deferred(&self) -> bool {
        self.is_halt_deferred
    }

    /// Returns the time at which the shutdown stops waiting for requests, unless it is past that stage.
    #[inline]
    pub(in crate::node) fn finishes_at(&self) -> Option<Micros> {
        self.stopping.filter(|it| it.stage == Stage::Finishing).map(|it| it.until)
    }

    /// Records that the node is asked to stop. Returns whether the stop must wait, because the node `is_refilling` its
    /// directory with deleted files.
    pub(in crate::node) fn must_wait(&mut self, is_refilling: bool, now: Micros) -> bool {
        let until = *self.postponed_until.get_or_insert(now.saturating_add(REFILL_PATIENCE));
        is_refilling && now < until && !planted!("stop-leaves-missing-files")
    }

    pub(in crate::node) fn begin_stop(&mut self, node: &Situation) {
        let transfer = self.draining.take().and_then(|it| it.transfer);
        self.stopping = Some(Stopping {
            until: self.stop_deadline(node),
            transfer,
            tried_in: 0,
            informed: None,
            stage: Stage::Finishing,
        });
    }

    /// Returns whether a shutdown has begun and has not ended.
    #[inline]
    pub(in crate::node) fn is_under_way(&self) -> bool {
        self.stopping.is_some_and(|it| it.stage != Stage::Stopped)
    }

    /// Advances the shutdown. Returns `true` once, when the replica must stop: the change of the leader has finished and the
    /// node `is_idle`, or the time limit has passed.
    #[cold]
    pub(in crate::node) fn advance_shutdown<S: StateMachine>(
        &mut self,
        is_idle: bool,
        cx: &mut Context<'_, S>,
    ) -> bool {
        let Some(mut stopping) = self.stopping else { return false };
        self.retire(&mut stopping, cx);
        let is_finishing = stopping.stage == Stage::Finishing;
        if is_finishing {
            self.hand_over(&mut stopping, cx);
            if cx.replica().is_some_and(|it| it.raft().awaits_trial()) {
                stopping.until = self.stop_deadline(cx.node);
            }
        }
        // The inbox may hold a message that makes this node a candidate.
        let is_needed = cx.replica().is_some_and(|it| {
            it.raft().is_changing_leader() || it.raft().awaits_trial() || !cx.out.inbox.is_empty()
        });
        let is_done = stopping.transfer.is_none() && !is_needed && is_idle;
        let ends = is_finishing && (is_done || cx.node.now.mono >= stopping.until);
        if ends {
            stopping.stage = Stage::Flushing;
        }
        self.stopping = Some(stopping);
        ends
    }

    /// Returns whether the replica has stopped, and the node waits for its last replies and disk writes.
    #[inline]
    pub(in crate::node) fn is_flushing(&self) -> bool {
        self.stopping.is_some_and(|it| it.stage == Stage::Flushing)
    }

    pub(in crate::node) fn note_stopped(&mut self) {
        if let Some(stopping) = &mut self.stopping {
            stopping.stage = Stage::Stopped;
        }
    }
}
