//! The thread of a node: waits for sockets, wake-ups and the node's deadline, and then runs one turn.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::{Wake, Waker};
use std::thread;
use std::time::{Duration, SystemTime};

use mio::{Events, Poll, Token};
use quorate_core::node::embedded::{self, Embedded};
use quorate_core::raft::ConfigError;
use quorate_core::replica::{Durable, StateMachine};
use quorate_core::time::Now;
use quorate_files::{Clock, SUPERVISOR, clock::micros};
use quorate_handle::driver::{Machine, STACK_BYTES};
use quorate_handle::host::Host;

use crate::sockets::Sockets;
use crate::{Config, Handle, Mio, StartError, Storage, Tcp};

/// The sleep in which callers that were just answered can call again. Linux adds about 50 µs.
const NAP: Duration = Duration::from_micros(10);

/// Starts a node on a thread of its own, and returns a handle to it.
///
/// `S` is the state machine, usually `Typed<YourModel>`. `storage` is the node's [`Files`](crate::Files), and `tcp` its
/// port for the other nodes. This function returns immediately. Calls on the handle wait, for up to
/// [`Config::call_timeout`], until the node has read its disk and knows a leader.
///
/// The node runs until [`Handle::shutdown`] is called, until its last handle is dropped, or until it
/// [fails](Handle::ended). A damaged data directory is such a failure, because it is read after this function returns.
///
/// # Errors
///
/// A setting is invalid, another node uses the directory, or the operating system refuses a thread or a descriptor.
pub fn spawn<S: StateMachine>(
    config: Config,
    storage: impl Into<Storage>,
    tcp: Tcp,
) -> Result<Handle<S>, StartError> {
    start(config, storage.into(), tcp, |config, now| Embedded::new(config, SUPERVISOR, now))
}

/// Like [`spawn`], but for a `state` that keeps itself on disk, usually `OnDisk::from(your_database)`.
///
/// The node goes on from the state's own position. The state works on a thread of its own, and may block.
/// [`Handle::shutdown`] syncs the state, and drops it before it returns. Keep the database and the data directory
/// together: see [`Node::open`](quorate_core::node::Node::open).
///
/// # Errors
///
/// As for [`spawn`].
pub fn spawn_on_disk<S: StateMachine + Durable>(
    config: Config,
    state: S,
    storage: impl Into<Storage>,
    tcp: Tcp,
) -> Result<Handle<S>, StartError> {
    start(config, storage.into(), tcp, |config, now| Embedded::open(config, state, SUPERVISOR, now))
}

fn start<S: StateMachine>(
    config: Config,
    storage: Storage,
    tcp: Tcp,
    create: impl FnOnce(embedded::Config, Now) -> Result<Machine<S>, ConfigError>,
) -> Result<Handle<S>, StartError> {
    let config = config.check_address(|address| tcp.security.check_address(address))?;
    let mut event_loop = EventLoop::new(tcp, config.wall_clock).map_err(StartError::System)?;
    let (now, waker) = (event_loop.clocks.now(), Waker::from(Arc::clone(&event_loop.bell)));
    let (mut host, handle) = Host::start(config, storage, |config| create(config, now), waker, Mio(()))?;
    let span = tracing::info_span!("quorate", node = handle.id().0);
    let run = move || {
        let _entered = span.enter();
        crate::handle::forbid_blocking_calls();
        while host.turn(|host| event_loop.turn(host)).is_some() {}
        drop(event_loop);
        host.release();
    };
    thread::Builder::new()
        .name("quorate".into())
        .stack_size(STACK_BYTES)
        .spawn(run)
        .map_err(StartError::System)?;
    Ok(handle.into())
}

/// Wakes the loop from other threads. Only a loop that sleeps costs a system call.
struct Bell {
    waker: mio::Waker,
    has_rung: AtomicBool,
    is_asleep: AtomicBool,
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.has_rung.swap(true, SeqCst) && self.is_asleep.load(SeqCst) {
            // This fails only when the loop has ended.
            let _ = self.waker.wake();
        }
    }
}

struct Clocks {
    elapsed: Clock,
    wall: fn() -> SystemTime,
}

impl Clocks {
    fn now(&self) -> Now {
        let since_1970 = (self.wall)().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Now::new(self.elapsed.mono(), micros(since_1970) / 1000)
    }
}

struct EventLoop {
    poll: Poll,
    events: Events,
    bell: Arc<Bell>,
    clocks: Clocks,
    sockets: Sockets,
}

impl EventLoop {
    fn new(tcp: Tcp, wall: fn() -> SystemTime) -> io::Result<Self> {
        let poll = Poll::new()?;
        let waker = mio::Waker::new(poll.registry(), Token(usize::MAX))?;
        let bell = Arc::new(Bell { waker, has_rung: false.into(), is_asleep: false.into() });
        let sockets = Sockets::new(tcp, poll.registry().try_clone()?, Arc::clone(&bell).into())?;
        Ok(Self {
            poll,
            events: Events::with_capacity(512),
            bell,
            clocks: Clocks { elapsed: Clock::start(), wall },
            sockets,
        })
    }

    fn turn<S: StateMachine>(&mut self, host: &mut Host<S>) {
        // The node gives up on its callers after two steps, which would pass before any of their threads has woken up.
        // Other systems round such a short sleep up to a millisecond or more.
        if cfg!(target_os = "linux") && host.machine.is_gathering_writes() {
            thread::sleep(NAP);
        }
        let left = host.machine.deadline().map(|at| at.saturating_sub(self.clocks.elapsed.mono()));
        self.bell.is_asleep.store(true, SeqCst);
        let timeout = if self.bell.has_rung.load(SeqCst) { Some(0) } else { left };
        match self.poll.poll(&mut self.events, timeout.map(Duration::from_micros)) {
            // A process that was stopped comes here, and must see its sockets before its timers run.
            Err(error) if error.kind() == ErrorKind::Interrupted => return,
            result => result.expect("the poll of the node's sockets works"),
        }
        self.bell.is_asleep.store(false, SeqCst);
        self.bell.has_rung.swap(false, SeqCst);
        self.events.iter().for_each(|event| self.sockets.note_ready(event.token()));
        self.sockets.read(&mut host.machine);
        host.machine.wake();
        host.step(|| self.clocks.now(), &mut self.sockets);
        self.sockets.write(&mut host.machine);
    }
}
