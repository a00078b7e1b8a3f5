//! The tokio task that runs an embedded node. Each poll is one turn: it reads the streams, steps the node once with all
//! input, and writes the streams.

use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};

#[cfg(doc)]
use quorate_core::node::Node;
use quorate_core::node::embedded::{self, Embedded};
use quorate_core::raft::{ConfigError, Role, RoleChange};
use quorate_core::replica::{Durable, StateMachine};
use quorate_core::time::{Micros, Now};
use quorate_handle::driver::Machine;
use quorate_handle::host::Host;
use tokio::sync::watch;
use tokio::time::{Sleep, sleep_until};
use tracing::Instrument;

use crate::clock::{Clock, SUPERVISOR};
use crate::links::Links;
use crate::watchdog::Watchdog;
use crate::{Config, Handle, StartError, Storage, Tokio, Transport};

/// The longest sleep of the task, in microseconds. Tokio's timers stand still while the machine is suspended.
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
/// A setting is invalid, another node uses the directory, or the operating system fails to start a thread.
///
/// # Panics
///
/// Panics if called outside a tokio runtime with timers enabled.
pub fn spawn<S: StateMachine>(
    config: Config,
    storage: impl Into<Storage>,
    transport: impl Transport,
) -> Result<Handle<S>, StartError> {
    start(config, storage.into(), transport, |config, now| Embedded::new(config, SUPERVISOR, now))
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
/// A setting is invalid, another node uses the directory, or the operating system fails to start a thread.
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
    start(config, storage.into(), transport, |config, now| Embedded::open(config, state, SUPERVISOR, now))
}

/// Starts the task of the node that `create` returns.
fn start<S: StateMachine>(
    config: Config,
    storage: Storage,
    transport: impl Transport,
    create: impl FnOnce(embedded::Config, Now) -> Result<Machine<S>, ConfigError>,
) -> Result<Handle<S>, StartError> {
    let config = config.check_address(|address| transport.check_own_address(address))?;
    let (mut clock, waker) = (Clock::start(config.wall_clock), Arc::new(TaskWaker::default()));
    let watchdog = Watchdog::start(config.node.raft.heartbeat_interval, Arc::clone(&waker).into())
        .map_err(StartError::System)?;
    let (role, roles) = watch::channel(RoleChange { role: Role::Follower, term: 0, leader: None });
    let create = |config| create(config, clock.now());
    let (mut host, handle) = Host::start(config, storage, create, Arc::clone(&waker).into(), Tokio(roles))?;
    host.on_role(move |new| _ = role.send_replace(new));
    let (links, timer) =
        (Links::new(transport, Arc::clone(&waker).into()), Box::pin(sleep_until(clock.instant(0))));
    let task = Task { clock, timer, armed: 0, has_yielded: false, links, watchdog };
    tokio::spawn(task.run(host, waker).instrument(tracing::info_span!("quorate", node = handle.id().0)));
    Ok(handle)
}

/// Wakes the node's task, once that exists. An earlier wake-up is not needed, because the first turn collects all
/// input.
#[derive(Debug, Default)]
struct TaskWaker(OnceLock<Waker>);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.0.get().inspect(|waker| waker.wake_by_ref());
    }
}

struct Task<T: Transport> {
    clock: Clock,
    timer: Pin<Box<Sleep>>,
    /// The time for which `timer` is set.
    armed: Micros,
    has_yielded: bool,
    links: Links<T>,
    watchdog: Watchdog,
}

impl<T: Transport> Task<T> {
    async fn run<S: StateMachine>(mut self, mut host: Host<S>, waker: Arc<TaskWaker>) {
        let _ = waker.0.set(poll_fn(|cx| Poll::Ready(cx.waker().clone())).await);
        while poll_fn(|cx| {
            host.turn(|host| self.turn(host, cx)).map_or(Poll::Ready(false), |it| it.map(|()| true))
        })
        .await
        {
            // Unlike waking the task directly, `yield_now` makes the runtime poll its sockets first. Otherwise a
            // follower that is working through a backlog would not see the heartbeats that wait in its sockets.
            tokio::task::yield_now().await;
            self.has_yielded = true;
        }
        self.links.shut_down().await;
        if host.has_threads() {
            // A runtime waits for its blocking tasks when it ends, so with `spawn_blocking` a hung disk would keep the
            // process alive. If no thread can be started, the disk's threads still exit by themselves.
            drop(std::thread::Builder::new().name("shutdown".into()).spawn(|| host.release()));
        }
    }

    /// Returns `Ready` if the node has work left.
    fn turn<S: StateMachine>(&mut self, host: &mut Host<S>, cx: &mut Context<'_>) -> Poll<()> {
        self.watchdog.note_turn();
        // The runtime polls its sockets before it fires timers, which is the order that the node needs after a stall.
        let has_fired = self.timer.as_mut().poll(cx).is_ready();
        if mem::take(&mut self.has_yielded) || has_fired {
            host.machine.wake();
        }
        self.links.read(cx, &mut host.machine);
        let now = host.step(|| self.clock.now(), &mut self.links).mono;
        self.links.write(cx, &mut host.machine);

        let due = host.machine.deadline().unwrap_or(Micros::MAX).min(now + MAX_SLEEP);
        if due <= now {
            return Poll::Ready(());
        }
        // A timer that fires too early only costs an idle turn, so it is not moved back.
        if has_fired || due < self.armed {
            self.armed = due;
            self.timer.as_mut().reset(self.clock.instant(due));
            return self.timer.as_mut().poll(cx);
        }
        Poll::Pending
    }
}
