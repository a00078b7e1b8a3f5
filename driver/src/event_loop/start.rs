//! Builds an event loop: starts the disk threads, creates the node, and registers the listeners.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use mio::Poll;
use mio::net::TcpListener;
use quorate::gateway::{CommandStats, Commands, Process, Settings};
use quorate::internal::methods::*;
use quorate::node::{self, Actions, Fault, Garbage, Job, Node};
use quorate::raft::ConfigError;
use quorate::replica::StateMachine;
use quorate::time::Now;

use super::sleep::alarm::Alarm;
use super::sleep::sleep_timer::SleepTimer;
use super::threads::backups::Backups;
use super::threads::mailbox::{Mailbox, Message};
use super::threads::scripts::Scripts;
use super::{CLIENT_LISTENER, EventLoop, FIRST_CLIENT, FIRST_LINK, STOP, TIMER, WAKEUP};
use crate::acl_file::{AclFile, AclReloader};
use crate::clients::Clients;
use crate::handle::Calls;
use crate::monitor::{Http, Notifier, Probe};
use crate::net::listener::Socket;
use crate::net::unix::UnixSocket;
use crate::os::clock::Clock;
use crate::os::signals::StopSignal;
use crate::os::stderr::Stderr;
use crate::os::wakeup::Wakeup;
use crate::peer::{PeerLimits, Peers};
use crate::timed::Timed;
use crate::tls::{Handshakes, Loaded, Side, TlsReloader};
use quorate_files::Files;
use quorate_files::internal::job_lane::JobLanes;
use quorate_files::internal::log_lane::LogLane;

/// The function that creates the node: `Node::new`, or `Node::open` with a state on disk.
pub(crate) type CreateNode<S> =
    Box<dyn FnOnce(node::Config, Now, &mut Actions<Timed<S>>) -> Result<Node<Timed<S>>, ConfigError> + Send>;

/// The settings and resources from which an event loop is built.
#[derive(Debug)]
pub struct Setup {
    /// The node's settings.
    pub node: node::Config,
    /// The settings of client connections.
    pub gateway: Settings,
    /// The limits of connections between nodes.
    pub peers: PeerLimits,
    /// The maximum number of simultaneously connected clients.
    pub max_clients: usize,
    /// The data directory, which must already be locked.
    pub disk: Files,
    /// The bound socket on which clients connect.
    pub client_listener: std::net::TcpListener,
    /// The bound socket on which other nodes connect.
    pub peer_listener: std::net::TcpListener,
    /// The destination of log messages for the operator.
    pub stderr: Stderr,
    /// Receives requests to stop the process.
    pub stop: StopSignal,
}

/// The reason why an event loop has ended.
#[derive(Debug)]
pub enum End {
    /// A stop was requested.
    Stopped,
    /// The node has halted because of a fatal error.
    Halted(Fault),
}

/// The reason why an event loop could not start.
#[derive(Debug)]
#[non_exhaustive]
pub enum StartError {
    /// The node's configuration is invalid.
    Config(ConfigError),
    /// The operating system refused to create a poll instance, a thread or a socket.
    System(io::Error),
}

impl std::fmt::Display for StartError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Config(error) => error.fmt(f),
            Self::System(error) => write!(f, "the system refused a poll, a thread or a socket: {error}"),
        }
    }
}

impl std::error::Error for StartError {}

impl From<io::Error> for StartError {
    fn from(error: io::Error) -> Self {
        Self::System(error)
    }
}

impl<S> EventLoop<Timed<S>>
where
    S: StateMachine,
    Job<Timed<S>>: Send,
    Garbage<Timed<S>>: Send,
{
    /// Starts the helper threads and the node, which begins to recover its state from disk. Clients can use
    /// `commands`. `settings` determine, among other things, whether
    /// `io_uring` and `O_DIRECT` may be used.
    #[cold]
    pub(crate) fn start(
        setup: Setup,
        commands: &'static Commands,
        settings: &crate::Settings,
        create: CreateNode<S>,
    ) -> Result<Self, StartError> {
        let poll = Poll::new()?;
        let wakeup = Arc::new(Wakeup::new(&poll, WAKEUP)?);
        let clock = Clock::start();
        let now = clock.now();
        let mut actions = Actions::new();
        let (id, request_timeout) = (setup.node.raft.id, setup.node.request_timeout);
        let log_bytes = setup.node.snapshot_log_bytes;
        let scripts = Scripts::new(&setup.node, &setup.gateway, &settings.options);
        let heavy = setup.node.step_work.saturating_mul(super::threads::tasks::HEAVY_STEPS);
        let mut node = create(setup.node, now, &mut actions).map_err(StartError::Config)?;
        let options = quorate::node::Options::server()
            .heavy_work(Some(heavy))
            .may_found(settings.may_found)
            .self_repair(settings.self_repair);
        // Any size that the operator has set counts bytes. Without one, the log is measured by the time of a restart.
        let is_set =
            settings.is_snapshot_log_bytes_set || log_bytes != crate::Settings::default().snapshot_log_bytes;
        node.set_options(if is_set { options.entry_cost(None) } else { options });
        // An `App` gives no estimates of its work, unlike the store.
        if S::KIND.program.is_some() {
            node.supervise(quorate_files::SUPERVISOR);
        }
        if let Some(runner) = scripts.runner() {
            node.run_scripts(runner);
        }
        let waker = std::task::Waker::from(Arc::clone(&wakeup));
        let log = LogLane::start_with(setup.disk.clone(), waker.clone(), settings.direct_io)?;
        let jobs = JobLanes::start(&setup.disk, &waker)?;
        let registry = || poll.registry().try_clone();
        let handshakes = |side| Handshakes::new(side, Arc::clone(&wakeup), setup.stderr.clone());
        let peers =
            Peers::new(registry()?, setup.peers, FIRST_LINK, Arc::clone(&wakeup), handshakes(Side::Peers));
        let clients = Clients::new(
            registry()?,
            setup.gateway,
            commands,
            setup.max_clients,
            FIRST_CLIENT,
            handshakes(Side::Clients),
            settings.io_uring,
        );
        let calls = Calls::new(Arc::clone(&wakeup));
        let (mailbox, messages) = Mailbox::new(Arc::clone(&wakeup));
        let mut stop = setup.stop;
        stop.register(poll.registry(), STOP)?;
        let port = setup.client_listener.local_addr()?.port();
        setup.client_listener.set_nonblocking(true)?;
        setup.peer_listener.set_nonblocking(true)?;
        let listeners =
            (TcpListener::from_std(setup.client_listener), TcpListener::from_std(setup.peer_listener));
        // Listen for clients immediately: during recovery they wait or get `LOADING` errors. The peer listener
        // is polled only after recovery.
        let mut clients = clients;
        clients.listen(Socket::Tcp(listeners.0), CLIENT_LISTENER)?;
        let mut process = Process::default();
        process.command_stats = CommandStats::new(commands);
        (process.loading, process.takes_orders, process.delivers) = (true, true, true);
        (process.relays, process.os) = (true, crate::os::process::system());
        process
            .slow_log
            .time_clients(settings.slowlog_threshold.map(crate::os::clock::micros), S::KIND.words);
        process.can_do = node.can_do();
        process.pid = std::process::id();
        process.started = now.mono;
        process.run_nonce = crate::os::process::random_u128()?;
        process.starting_until = now.mono.saturating_add(request_timeout);
        process.port = port;
        process.system_memory = crate::os::process::system_memory();
        process.commit = env!("QUORATE_COMMIT");
        let mut this = Self {
            sleep_timer: SleepTimer::new(&poll, TIMER)?,
            poll,
            wakeup,
            clock,
            node,
            id,
            events: Vec::new(),
            actions,
            log,
            batches: Vec::new(),
            jobs,
            scripts,
            peers,
            clients,
            tls_reloader: None,
            acl_reloader: None,
            mailbox,
            awaiting_state: Vec::new(),
            messages,
            settings: crate::Settings {
                history: settings.history,
                history_bytes: settings.history_bytes,
                ..Default::default()
            },
            backups: Backups::default(),
            post: None,
            pulse: Default::default(),
            memory: super::health::memory::Memory::new(),
            history: setup.disk.history(),
            http: None,
            notifier: Notifier::default(),
            started: now.wall,
            seen: Default::default(),
            busy_since: now.mono,
            commands,
            calls,
            request_timeout,
            peer_listener: Some(listeners.1),
            stderr: setup.stderr,
            signal: stop,
            alarm: Alarm::default(),
            now,
            process,
            measured: None,
            stop: None,
            stopped: false,
            fault: None,
        };
        this.retain_history();
        let stderr = this.stderr.clone();
        this.history.start(["history-seconds", "history-bytes"], move |text| stderr.warn(text))?;
        this.perform();
        Ok(this)
    }

    pub(crate) fn listen_also(&mut self, socket: UnixSocket) -> io::Result<()> {
        self.clients.listen(Socket::Unix(socket), CLIENT_LISTENER)
    }

    pub(crate) fn listen_as_sentinel(&mut self, listener: std::net::TcpListener) -> io::Result<()> {
        listener.set_nonblocking(true)?;
        self.clients.sentinel = Some(listener.local_addr()?);
        self.clients.listen(Socket::Tcp(TcpListener::from_std(listener)), CLIENT_LISTENER)
    }

    /// Applies the settings, the TLS configuration and the ACL users. Call this before [`run`](Self::run).
    pub(crate) fn equip(&mut self, settings: crate::Settings, tls: Loaded, users: AclFile) -> io::Result<()> {
        self.configure(settings);
        let mailbox = self.mailbox.clone();
        let publish = Box::new(move |path, users| mailbox.post(Message::Users(path, users)));
        let (acl_reloader, users) = AclReloader::start(users, self.commands, self.stderr.clone(), publish)?;
        self.acl_reloader = Some(acl_reloader);
        self.receive(Message::Users(self.settings.aclfile.clone(), users));
        self.receive(Message::Tls(tls.policy.clone().into()));
        let mailbox = self.mailbox.clone();
        self.tls_reloader = Some(TlsReloader::start(tls, self.stderr.clone(), move |policy| {
            mailbox.post(Message::Tls(policy.into()))
        })?);
        Ok(())
    }

    /// Starts the threads that report the node's health over HTTP and to systemd.
    pub(crate) fn report(
        &mut self,
        directory: PathBuf,
        http: Option<std::net::TcpListener>,
        notifier: Notifier,
    ) -> io::Result<()> {
        let probe = Arc::new(Probe::new(
            self.handle(),
            self.log.shared_times(),
            self.tls_reloader(),
            self.acl_reloader(),
            directory,
        ));
        self.http = http.map(|listener| Http::start(listener, Arc::clone(&probe))).transpose()?;
        self.notifier = notifier.clone();
        notifier.watch(probe)
    }

    /// Returns a handle through which other threads can change the TLS settings.
    pub(crate) fn tls_reloader(&self) -> Weak<TlsReloader> {
        self.tls_reloader.as_ref().map_or_else(Weak::new, Arc::downgrade)
    }

    /// Returns a handle through which other threads can reload the `aclfile`.
    pub(crate) fn acl_reloader(&self) -> Weak<AclReloader> {
        self.acl_reloader.as_ref().map_or_else(Weak::new, Arc::downgrade)
    }

    pub(crate) fn mailbox(&self) -> Mailbox {
        self.mailbox.clone()
    }
}
