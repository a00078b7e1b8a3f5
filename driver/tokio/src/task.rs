//! The tokio task that owns a node. It steps the node and its clerk, and performs their actions. The clerk is
//! the client-side component that retries calls and makes writes run exactly once.
//!
//! ```text
//!  Handle ─── calls ──► clerk ── attempts ──► node ◄──► links ◄──► peers
//!     ▲                   │  ◄── outcomes ──   ▲
//!     └───── results ─────┘                    └──────► disk
//! ```
//!
//! Each poll of the task is one iteration ("turn") of the loop that the I/O contract describes: collect the
//! events from all sources, read the clock, step the node once with the whole batch, and perform the resulting
//! actions. All calls that arrived since the previous iteration thus share one log write and one message to
//! each peer.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::mem;
use std::panic::{self, AssertUnwindSafe};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use quorate_core::clerk::{self, CallError, Clerk};
use quorate_core::node::{self, Action, Actions, Event, Node, RequestId};
use quorate_core::raft::{ConfigError, DiskId, Role, RoleChange};
use quorate_core::replica::{Durable, Refused, StateMachine};
use quorate_core::time::{Micros, Now};
use quorate_files::clock::micros;
use tokio::sync::{mpsc, watch};
use tokio::time::{Sleep, sleep_until};
use tracing::Instrument;

use crate::clock::Clock;
use crate::handle::{Handle, Shared};
use crate::links::Links;
use crate::random::random;
use crate::request::{Caller, Look, TaskRequest};
use crate::storage::{Disk, TaskWaker};
use crate::{Config, Failure, StartError, Storage, Transport};

/// The maximum number of requests from handles that one iteration processes, so that a flood of calls cannot
/// delay heartbeats.
const MAX_REQUESTS: usize = 4096;

/// The maximum time for which the task sleeps, in microseconds. Connection timeouts and a full disk have no
/// timer of their own, so the task must wake up regularly to notice them.
const MAX_SLEEP: Micros = 500_000;

/// Starts a node as a task on the current tokio runtime, and returns a handle to it.
///
/// `S` is the state machine, usually `Typed<YourModel>`. `storage` is the node's [`Files`](crate::Files), and
/// `transport` connects it to the other nodes. This function returns immediately. Calls on the handle wait, for
/// up to [`Config::call_timeout`], until the node has read its disk and knows a leader.
///
/// The node runs until [`Handle::shutdown`] is called, until its last handle is dropped, or until it
/// [fails](Handle::ended). A damaged data directory is reported as such a failure, because it is only read
/// after this function has returned.
///
/// # Errors
///
/// A setting is invalid, or the operating system fails to start a thread.
///
/// # Panics
///
/// Panics if called outside a tokio runtime with timers enabled.
pub fn spawn<S: StateMachine>(
    config: Config,
    storage: impl Into<Storage>,
    transport: impl Transport,
) -> Result<Handle<S>, StartError> {
    start(config, storage.into(), transport, Node::new)
}

/// Like [`spawn`], but for a `state` that keeps itself on disk, usually `OnDisk::from(your_database)`.
///
/// The node goes on from the state's own position, so a restart applies nothing twice and copies nothing. The state
/// works on a thread of its own, and may block. [`Handle::shutdown`] syncs the state, and drops it before it returns.
///
/// Keep the database and the data directory together. If they do not fit, for example because the database was
/// deleted, the node catches up where it can, and otherwise [fails](Handle::ended) with advice. See [`Node::open`]
/// for the settings.
///
/// # Errors
///
/// A setting is invalid, or the operating system fails to start a thread.
///
/// # Panics
///
/// Panics if called outside a tokio runtime with timers enabled.
pub fn spawn_on_disk<S: StateMachine + Durable>(
    config: Config,
    state: S,
    storage: impl Into<Storage>,
    transport: impl Transport,
) -> Result<Handle<S>, StartError> {
    start(config, storage.into(), transport, |settings, now, out| Node::open(settings, state, now, out))
}

/// Starts the task of the node that `create` returns.
fn start<S: StateMachine>(
    config: Config,
    storage: Storage,
    transport: impl Transport,
    create: impl FnOnce(node::Config, Now, &mut Actions<S>) -> Result<Node<S>, ConfigError>,
) -> Result<Handle<S>, StartError> {
    let Config { node: mut settings, may_found, call_timeout, scrub_interval, seed, wall_clock } = config;
    let id = settings.raft.id;
    if settings.founders.is_empty() || id.0 == 0 || settings.founders.keys().any(|founder| founder.0 == 0) {
        return Err(StartError::Config("a cluster needs founders, and the ids of nodes count from 1".into()));
    }
    // Generate the random ids here and not in `Config`, because one `Config` may be used for several starts. If
    // a wiped directory got its old disk id again, the node could vote twice in one term. If the clerk reused
    // an old nonce, it would get the stored replies of old writes.
    settings.fresh_disk = DiskId(random().map_err(StartError::System)?);
    settings.raft.seed = seed.unwrap_or(random().map_err(StartError::System)? as u64);
    let mut of_clerk = clerk::Config::new([id], random().map_err(StartError::System)?);
    // Give a single attempt the whole call timeout. The clerk has no other node to try, and this node handles a
    // failover itself.
    (of_clerk.call_timeout, of_clerk.attempt_timeout) = (micros(call_timeout), micros(call_timeout));

    let (mut clock, mut actions) = (Clock::start(wall_clock), Actions::with_warnings());
    let (now, links) = (clock.now(), Links::new(transport, settings.max_frame_bytes()));
    let mut node =
        create(settings, now, &mut actions).map_err(|error| StartError::Config(error.to_string()))?;
    node.set_options(
        node::Options::embedded().may_found(may_found).scrub_interval(scrub_interval.map(micros)),
    );
    let waker = Arc::default();
    let disk = Disk::start(storage, &waker).map_err(StartError::System)?;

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
        awaiting_state: VecDeque::new(),
        call_timeout: micros(call_timeout),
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
    /// The events queued for the node's next step.
    events: Vec<Event<S>>,
    actions: Actions<S>,
    clerk: Clerk<Caller>,
    /// The events queued for the next step of the clerk, which tracks and retries calls.
    calls: Vec<clerk::Event<Caller>>,
    clerk_actions: Vec<clerk::Action<Caller>>,

    disk: Disk<S>,
    links: Links<T>,
    requests: mpsc::UnboundedReceiver<TaskRequest<S>>,
    /// A buffer for the requests received from handles. It is empty between iterations, and kept only to reuse
    /// its allocation.
    received: Vec<TaskRequest<S>>,
    /// The closures that wait until a job has returned a state on disk, each with its deadline.
    awaiting_state: VecDeque<(Micros, Look<S>)>,
    call_timeout: Micros,
    is_stopping: bool,
    /// Whether the node has asked to be stepped again immediately, to continue long-running work.
    is_wake_due: bool,

    role: watch::Sender<RoleChange>,
    level: Arc<AtomicU64>,
    /// The node's final result, set once it has stopped or halted.
    outcome: Option<Result<(), Failure>>,
}

/// Multiplexes the wake-up times of the node and the clerk onto one tokio timer.
struct Timers {
    sleep: Pin<Box<Sleep>>,
    /// The time at which `sleep` is currently set to fire.
    armed: Micros,
    node: Option<Micros>,
    clerk: Option<Micros>,
}

impl<S: StateMachine, T: Transport> Task<S, T> {
    async fn run(mut self, waker: Arc<TaskWaker>, end: watch::Sender<Option<Result<(), Failure>>>) {
        let _ = waker.0.set(poll_fn(|cx| Poll::Ready(cx.waker().clone())).await);
        let outcome = loop {
            // `AssertUnwindSafe` is justified: after a panic, only the clerk, the connections and the disk are
            // used, and only to shut them down.
            let turn = |cx: &mut Context<'_>| match panic::catch_unwind(AssertUnwindSafe(|| self.turn(cx))) {
                Ok(()) if self.outcome.is_none() && !self.is_wake_due => Poll::Pending,
                Ok(()) => Poll::Ready(self.outcome.take()),
                Err(cause) => {
                    Poll::Ready(Some(Err(Failure::Panicked(quorate_files::panic_message(&*cause)))))
                }
            };
            match poll_fn(turn).await {
                Some(outcome) => break outcome,
                // Unlike waking the task directly, `yield_now` makes the runtime poll its sockets first.
                // Otherwise a follower that is working through a backlog would not see the heartbeats waiting
                // in its sockets.
                None => tokio::task::yield_now().await,
            }
        };
        if let Err(failure) = &outcome {
            tracing::error!("{failure}");
        }
        self.end_calls();
        let Self { mut requests, links, disk, role, node, events, actions, awaiting_state, .. } = self;
        role.send_modify(|role| (role.role, role.leader) = (Role::Follower, None));
        drop(role);
        end.send_replace(Some(outcome));
        requests.close();
        drop(awaiting_state);
        while let Some(order) = requests.recv().await {
            if let TaskRequest::Call(_, caller) = order {
                let _ = caller.send(Err(CallError::Refused(Refused::Stopping)));
            }
        }
        links.shut_down().await;
        disk.shut_down((node, events, actions)).await;
        // `end` is dropped here, which lets `Handle::shutdown` return.
    }

    /// Fails all calls in progress, because the stopped node can no longer answer them. Advances the clerk's
    /// clock past every deadline, so that the clerk reports for each call whether it may have run.
    fn end_calls(&mut self) {
        self.calls.push(clerk::Event::Close);
        self.step_clerk();
        self.now.mono = Micros::MAX;
        self.calls.push(clerk::Event::Wake);
        self.step_clerk();
    }

    fn turn(&mut self, cx: &mut Context<'_>) {
        // The runtime polls its sockets before it fires timers. After a stall, the heartbeats that arrived
        // meanwhile are therefore read before the node is told that its election timeout has passed.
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
            // Close the clerk's session before stopping the node, because a stopping node rejects all further
            // requests.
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
        self.show_state();
        self.publish();
        self.links.write(cx, now, &mut self.events);
        self.step_clerk();

        self.arm_timer(cx, has_fired);
        if !self.events.is_empty() {
            cx.waker().wake_by_ref();
        }
    }

    /// Processes the pending requests from handles. Returns whether the node should stop, because a handle
    /// asked for that or all handles were dropped.
    fn take_requests(&mut self, cx: &mut Context<'_>) -> bool {
        let mut wants_stop = false;
        // Poll until the channel returns `Pending`, because only then is the waker registered.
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
                TaskRequest::LookAtState(look) if !is_state_lent(&self.node) => look(&mut self.node),
                TaskRequest::LookAtState(look) => {
                    self.awaiting_state.push_back((self.now.mono.saturating_add(self.call_timeout), look));
                }
                TaskRequest::Probe(peer, address, caller) => self.links.probe(peer, address, caller),
                TaskRequest::Stop => wants_stop = true,
            }
        }
        wants_stop
    }

    /// Runs the closures that wait for the state if it is back, and drops those whose deadline has passed.
    fn show_state(&mut self) {
        while let Some(&(deadline, _)) = self.awaiting_state.front() {
            let is_lent = is_state_lent(&self.node);
            if is_lent && self.now.mono < deadline {
                return;
            }
            if let Some((_, look)) = self.awaiting_state.pop_front().filter(|_| !is_lent) {
                look(&mut self.node);
            }
        }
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
                // Ignore a send error: the caller may have dropped its future.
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
                    // Run another iteration, which polls the new connection task and so registers our waker
                    // with it.
                    cx.waker().wake_by_ref();
                }
                Action::CloseLink { link } => self.links.close(link, self.now.mono),
                Action::Note(note) => tracing::info!("{}", note.0),
                Action::Warn(note) => tracing::warn!("{}", note.0),
                Action::Stopped => self.outcome = Some(Ok(())),
                Action::Halt(fault) => self.outcome = Some(Err(Failure::Halted(fault))),
                other => unreachable!("this driver has not asked for {:?}", mem::discriminant(&other)),
            }
        }
        // Start accepting connections only after recovery, because the node would reject peers that connect
        // earlier.
        if !self.links.is_listening() && !self.node.is_recovering() {
            self.links.listen();
            cx.waker().wake_by_ref();
        }
    }

    /// Publishes the node's current role and feature level to the handles. This runs before replies are
    /// delivered, so that a caller can observe the effects of its own call.
    fn publish(&self) {
        let role = self.node.role();
        if *self.role.borrow() != role {
            self.role.send_replace(role);
        }
        self.level.store(self.node.version().machine, Ordering::Release);
    }

    /// Sets the tokio timer for the earliest wake-up. The timer is only reset if it has fired or would fire too
    /// late, because firing too early merely costs one idle iteration.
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

fn is_state_lent<S: StateMachine>(node: &Node<S>) -> bool {
    node.replica().is_some_and(|replica| replica.is_state_lent())
}
