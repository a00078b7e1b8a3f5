//! The task that steps a node and its clerk, and performs their actions.
//!
//! ```text
//!  Handle ── orders ──► clerk ── attempts ──► node ◄──► links ◄──► peers
//!     ▲                   │  ◄── outcomes ──   ▲
//!     └───── results ─────┘                    └──────► disk
//! ```
//!
//! Each poll of the task is one turn of the I/O contract: drain all sources, read the clock, step the batch
//! once, and perform the actions. All calls that have arrived since the last turn thus share one write of the
//! log and one message to each peer.

use std::future::poll_fn;
use std::mem;
use std::panic::{self, AssertUnwindSafe};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use quorate_core::clerk::{self, CallError, Clerk};
use quorate_core::node::{Action, Actions, Event, Node, RequestId};
use quorate_core::raft::{DiskId, Role, RoleChange};
use quorate_core::replica::{Refused, StateMachine};
use quorate_core::time::{Micros, Now};
use quorate_files::clock::micros;
use tokio::sync::{mpsc, watch};
use tokio::time::{Sleep, sleep_until};
use tracing::Instrument;

use crate::clock::Clock;
use crate::error::Translated;
use crate::handle::{Handle, Shared};
use crate::links::Links;
use crate::random::random;
use crate::request::{Caller, TaskRequest};
use crate::storage::{Disk, TaskWaker};
use crate::{Config, Failure, StartError, Storage, Transport};

/// The most orders of one turn, so that a flood of calls does not delay the heartbeats.
const MAX_REQUESTS: usize = 4096;

/// The longest sleep. The timeouts of links and a full disk are noticed in the next turn, whatever causes it.
const MAX_SLEEP: Micros = 500_000;

/// How long a leader collects writes while its disk syncs the earlier ones, at most. Microseconds.
const GATHERING: Micros = 1_000;

/// Starts a node as a task of the current runtime.
///
/// `S` is the state machine, usually `Typed<YourModel>`. `storage` is the node's [`Files`](crate::Files), and
/// `transport` connects it to the other nodes. The function returns at once. Calls wait until the node has
/// read its disk and a leader is known, up to [`Config::call_timeout`].
///
/// The node runs until [`Handle::shutdown`], until its last handle is dropped, or until it
/// [fails](Handle::ended). A damaged directory is such a failure, because it is read after the start.
///
/// # Errors
///
/// A setting cannot work, or the system refuses a thread.
///
/// # Panics
///
/// Outside a tokio runtime with timers.
pub fn spawn<S: StateMachine>(
    config: Config,
    storage: impl Into<Storage>,
    transport: impl Transport,
) -> Result<Handle<S>, StartError> {
    let Config { node: mut settings, call_timeout, seed, wall_clock } = config;
    let id = settings.raft.id;
    if settings.founders.is_empty() || id.0 == 0 || settings.founders.keys().any(|founder| founder.0 == 0) {
        return Err(StartError::Config("a cluster needs founders, and the ids of nodes count from 1".into()));
    }
    // Drawn here and not in `Config`, which may be used twice. An emptied directory that got the name of its old
    // disk could vote twice in one term, and a clerk with an old nonce would get the replies of old writes.
    settings.fresh_disk = DiskId(random().map_err(StartError::System)?);
    settings.raft.seed = seed.unwrap_or(random().map_err(StartError::System)? as u64);
    let mut of_clerk = clerk::Config::new([id], random().map_err(StartError::System)?);
    // The clerk has only this node, which follows a failover by itself.
    (of_clerk.call_timeout, of_clerk.attempt_timeout) = (micros(call_timeout), micros(call_timeout));

    let (mut clock, mut actions) = (Clock::start(wall_clock), Actions::with_warnings());
    let (now, links) = (clock.now(), Links::new(transport, settings.max_frame_bytes()));
    let mut node =
        Node::new(settings, now, &mut actions).map_err(|error| StartError::Config(error.to_string()))?;
    node.gather_writes(GATHERING);
    node.close_silent_links();
    let waker = Arc::default();
    let disk = Disk::start(storage.into(), &waker).map_err(StartError::System)?;

    let (sender, requests) = mpsc::unbounded_channel();
    let ((role, roles), (end, ended)) = (watch::channel(node.role()), watch::channel(None));
    let level = Arc::new(AtomicU64::new(0));
    let shared = Shared { id, call_timeout, requests: sender, roles, ended, level: Arc::clone(&level) };
    let task = Task {
        timers: Timers { sleep: Box::pin(sleep_until(clock.instant(0))), armed: 0, node: None, clerk: None },
        clock,
        now,
        node,
        events: Vec::new(),
        actions,
        clerk: Clerk::new(of_clerk),
        calls: Vec::new(),
        clerk_actions: Vec::new(),
        disk,
        links,
        requests,
        received: Vec::new(),
        is_stopping: false,
        is_wake_due: false,
        role,
        level,
        outcome: None,
    };
    tokio::spawn(task.run(waker, end).instrument(tracing::info_span!("quorate", node = id.0)));
    Ok(Handle::new(shared))
}

struct Task<S: StateMachine, T: Transport> {
    clock: Clock,
    now: Now,
    timers: Timers,

    node: Node<S>,
    /// The events for the node's next step.
    events: Vec<Event<S>>,
    actions: Actions<S>,
    clerk: Clerk<Caller>,
    /// The events for the clerk's next step.
    calls: Vec<clerk::Event<Caller>>,
    clerk_actions: Vec<clerk::Action<Caller>>,

    disk: Disk<S>,
    links: Links<T>,
    requests: mpsc::UnboundedReceiver<TaskRequest<S>>,
    /// Empty between turns, and kept for its memory.
    received: Vec<TaskRequest<S>>,
    is_stopping: bool,
    /// Whether the node has asked to be woken at once, to continue long work.
    is_wake_due: bool,

    role: watch::Sender<RoleChange>,
    level: Arc<AtomicU64>,
    /// Set when the node has ended.
    outcome: Option<Result<(), Failure>>,
}

/// One tokio timer for the wake-ups of both the node and the clerk.
struct Timers {
    sleep: Pin<Box<Sleep>>,
    /// The time for which `sleep` is set.
    armed: Micros,
    node: Option<Micros>,
    clerk: Option<Micros>,
}

impl<S: StateMachine, T: Transport> Task<S, T> {
    async fn run(mut self, waker: Arc<TaskWaker>, end: watch::Sender<Option<Result<(), Failure>>>) {
        let _ = waker.0.set(poll_fn(|cx| Poll::Ready(cx.waker().clone())).await);
        let outcome = loop {
            // Nothing is used after a panic but the clerk, the links and the disk, and only to end them.
            let turn = |cx: &mut Context<'_>| match panic::catch_unwind(AssertUnwindSafe(|| self.turn(cx))) {
                Ok(()) if self.outcome.is_none() && !self.is_wake_due => Poll::Pending,
                Ok(()) => Poll::Ready(self.outcome.take()),
                Err(cause) => {
                    Poll::Ready(Some(Err(Failure::Panicked(quorate_files::panic_message(&*cause)))))
                }
            };
            match poll_fn(turn).await {
                Some(outcome) => break outcome,
                // Unlike a plain wake-up, this makes the runtime poll its sockets first. Otherwise a follower
                // that works through a backlog would not see the heartbeats that wait there.
                None => tokio::task::yield_now().await,
            }
        };
        if let Err(failure) = &outcome {
            tracing::error!("{failure}");
        }
        self.end_calls();
        let Self { mut requests, links, disk, role, .. } = self;
        role.send_modify(|role| (role.role, role.leader) = (Role::Follower, None));
        drop(role);
        end.send_replace(Some(outcome));
        requests.close();
        while let Some(order) = requests.recv().await {
            if let TaskRequest::Call(_, caller) = order {
                let _ = caller.send(Err(CallError::Refused(Refused::Stopping)));
            }
        }
        links.shut_down().await;
        disk.shut_down().await;
        // `shutdown` returns when `end` is dropped.
    }

    /// Ends all calls in progress. No answer can come any more, so the clerk's time jumps to the end, and it says
    /// for each call whether that may have run.
    fn end_calls(&mut self) {
        self.calls.push(clerk::Event::Close);
        self.step_clerk();
        self.now.mono = Micros::MAX;
        self.calls.push(clerk::Event::Wake);
        self.step_clerk();
    }

    fn turn(&mut self, cx: &mut Context<'_>) {
        // The runtime polls its sockets before it fires timers. So after a stall, the heartbeats that have
        // arrived meanwhile are read before the node hears that its election timeout has passed.
        let has_fired = self.timers.sleep.as_mut().poll(cx).is_ready();
        let wants_stop = self.take_requests(cx);
        self.disk.collect(&self.node, &mut self.events);
        self.links.read(cx, self.now.mono, &mut self.events);
        self.now = self.clock.now();

        let now = self.now.mono;
        if self.timers.clerk.take_if(|at| has_fired && *at <= now).is_some() {
            self.calls.push(clerk::Event::Wake);
        }
        self.step_clerk();
        if wants_stop && !mem::replace(&mut self.is_stopping, true) {
            // The request that closes the session has to precede the stop, which refuses all later ones.
            self.calls.push(clerk::Event::Close);
            self.step_clerk();
            self.events.push(Event::Stop);
        }
        let may_wake = mem::take(&mut self.is_wake_due) || has_fired;
        if self.timers.node.take_if(|at| may_wake && *at <= now).is_some() {
            self.events.push(Event::Wake);
        }
        if !self.events.is_empty() {
            self.node.step_into(self.now, self.events.drain(..), &mut self.actions);
        }
        self.perform(cx);
        self.publish();
        self.links.write(cx, now, &mut self.events);
        self.step_clerk();

        self.arm_timer(cx, has_fired);
        if !self.events.is_empty() {
            cx.waker().wake_by_ref();
        }
    }

    /// Returns whether the node should stop: a handle has asked for that, or none is left.
    fn take_requests(&mut self, cx: &mut Context<'_>) -> bool {
        let mut wants_stop = false;
        // Only a poll that is pending registers the waker.
        while let Poll::Ready(count) = self.requests.poll_recv_many(cx, &mut self.received, MAX_REQUESTS) {
            wants_stop = count == 0;
            if self.received.len() >= MAX_REQUESTS {
                cx.waker().wake_by_ref();
            }
            if wants_stop || self.received.len() >= MAX_REQUESTS {
                break;
            }
        }
        for order in self.received.drain(..) {
            match order {
                TaskRequest::Call(call, tag) => self.calls.push(clerk::Event::Call { tag, call }),
                TaskRequest::Look(look) => look(&mut self.node),
                TaskRequest::Probe(peer, address, caller) => self.links.probe(peer, address, caller),
                TaskRequest::Stop => wants_stop = true,
            }
        }
        wants_stop
    }

    fn step_clerk(&mut self) {
        if self.calls.is_empty() {
            return;
        }
        self.clerk.step_into(self.now.mono, self.calls.drain(..), &mut self.clerk_actions);
        for action in self.clerk_actions.drain(..) {
            match action {
                clerk::Action::Send { attempt, timeout, request, .. } => {
                    let id = RequestId { connection: attempt, number: attempt };
                    let deadline = Some(self.now.mono.saturating_add(timeout));
                    self.events.push(Event::Request { id, epoch: 0, deadline, request });
                }
                // The caller may have given up.
                clerk::Action::Done { tag, result } => drop(tag.send(result)),
                clerk::Action::WakeAt(at) => self.timers.clerk = Some(at),
                _ => unreachable!("this crate pins the version of its clerk"),
            }
        }
    }

    fn perform(&mut self, cx: &Context<'_>) {
        for action in self.actions.drain() {
            let Some(action) = self.disk.perform(action, &mut self.events) else { continue };
            match action {
                Action::Send { link, frame } => self.links.send(link, frame),
                Action::Reply { request, outcome } => {
                    self.calls.push(clerk::Event::Answer { attempt: request.number, outcome });
                }
                Action::WakeAt(at) => {
                    self.timers.node = Some(at);
                    self.is_wake_due = at <= self.now.mono;
                }
                Action::Dial { peer, address } => {
                    self.links.dial(peer, address);
                    // The next turn registers the waker with the new task.
                    cx.waker().wake_by_ref();
                }
                Action::CloseLink { link } => self.links.close(link, self.now.mono),
                Action::Note(note) => tracing::info!("{}", Translated(&note.0)),
                Action::Warn(note) => tracing::warn!("{}", Translated(&note.0)),
                Action::Stopped => self.outcome = Some(Ok(())),
                Action::Halt(fault) => self.outcome = Some(Err(Failure::Halted(fault))),
                other => unreachable!("this driver has not asked for {:?}", mem::discriminant(&other)),
            }
        }
        // Peers that connect earlier would only be refused.
        if !self.links.is_listening() && !self.node.is_recovering() {
            self.links.listen();
            cx.waker().wake_by_ref();
        }
    }

    /// Tells the handles what has changed. This precedes the replies, so a caller sees what its call has caused.
    fn publish(&self) {
        let role = self.node.role();
        if *self.role.borrow() != role {
            self.role.send_replace(role);
        }
        self.level.store(self.node.version().machine, Ordering::Release);
    }

    /// Moves the timer only if it has fired or is too late. A timer that is too early costs one empty turn.
    fn arm_timer(&mut self, cx: &mut Context<'_>, has_fired: bool) {
        let Timers { sleep, armed, node, clerk } = &mut self.timers;
        let due = [*node, *clerk].into_iter().flatten().fold(self.now.mono + MAX_SLEEP, Micros::min);
        if has_fired || due < *armed {
            *armed = due;
            sleep.as_mut().reset(self.clock.instant(due));
            if sleep.as_mut().poll(cx).is_ready() {
                cx.waker().wake_by_ref();
            }
        }
    }
}
