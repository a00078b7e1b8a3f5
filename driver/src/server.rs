//! A node of a cluster for any [`Service`], as a value.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::marker::PhantomData;
use std::net::{SocketAddr, TcpListener};
use std::panic::{self, AssertUnwindSafe};
use std::path::PathBuf;
use std::sync::Weak;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate::gateway::{Commands, Service};
use quorate::node::{Addresses, Fault, Note};
use quorate::raft::{DiskId, NodeId};

use crate::address::{self, Site};
use crate::disk::Disk;
use crate::event_loop::mailbox::Message;
use crate::event_loop::{self, End, EventLoop, Setup};
use crate::flags::Usage;
use crate::handle::Handle;
use crate::monitor::Notifier;
use crate::net::unix::UnixSocket;
use crate::os::process;
use crate::os::signals::{StopSignal, Stopper};
use crate::os::stderr::{Log, Stderr};
use crate::peer::PeerLimits;
use crate::settings::Settings;
use crate::timed::Timed;
use crate::tls::{Loaded, Side, TlsReloader, TlsSettings};

/// How other threads reach a running node.
type Handles = (Handle, Weak<TlsReloader>);

/// The listen backlog, if the system allows so many.
const BACKLOG: i32 = 4096;

/// One node of a cluster, not started yet.
///
/// ```no_run
/// use quorate::kv::KvStore;
/// use quorate_driver::Server;
/// use std::time::Duration;
///
/// let members = "1=127.0.0.1:7201/127.0.0.1:7101";
/// let node = Server::<KvStore>::new(1, "data", members).start()?;
/// let reply = node.handle().call(&["SET", "greeting", "hello"]).wait()?;
/// node.stop(Duration::from_secs(3))?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Server<S> {
    id: u64,
    directory: PathBuf,
    members: String,
    settings: Settings,
    log: Option<Log>,
    service: PhantomData<fn() -> S>,
}

impl<S> fmt::Debug for Server<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, directory, members, settings, .. } = self;
        let mut shown = f.debug_struct("Server");
        shown.field("id", id).field("directory", directory).field("members", members);
        shown.field("settings", settings).finish_non_exhaustive()
    }
}

/// Why a server did not start, or has ended by itself.
#[derive(Debug)]
#[non_exhaustive]
pub enum ServerError {
    /// A setting, an address or the data directory cannot be used. Nothing was started. The text begins
    /// with the flag that `serve` has for the setting.
    Setting(String),
    /// The system refused something that every server needs.
    System(io::Error),
    /// The node has halted. The fault says what to do.
    Halted(Fault),
    /// The node did not stop in time: its disk may have stalled.
    Late,
    /// The state machine or the node has panicked, with this message. All acknowledged writes are safe. If a
    /// command has caused the panic, it does so again at each start, until the state machine is fixed.
    Panicked(String),
}

impl fmt::Display for ServerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // A program has no flags, but its settings have the same names.
            Self::Setting(text) => f.write_str(text.strip_prefix("--").unwrap_or(text)),
            Self::System(error) => write!(f, "the system refused a poll, a thread or a socket: {error}"),
            Self::Halted(fault) => fault.fmt(f),
            Self::Panicked(message) => write!(f, "the node has panicked: {message}"),
            Self::Late => f.write_str("the node did not stop in time"),
        }
    }
}

impl std::error::Error for ServerError {}

impl From<Usage> for ServerError {
    fn from(Usage(text): Usage) -> Self {
        Self::Setting(text)
    }
}

impl From<event_loop::StartError> for ServerError {
    fn from(error: event_loop::StartError) -> Self {
        match error {
            event_loop::StartError::System(error) => Self::System(error),
            other => Self::Setting(other.to_string()),
        }
    }
}

impl<S: Service> Server<S> {
    /// Node `id`, with its data in `directory`. `members` lists the founding nodes as
    /// `1=PEER/CLIENT,2=PEER/CLIENT,…`, each address `host:port`. A restart takes the same values.
    ///
    /// A node that is not in the list joins the cluster of the others, and waits until
    /// `MEMBER ADD` adds it. It needs [`Settings::listen_client`] and [`Settings::listen_peer`].
    pub fn new(id: u64, directory: impl Into<PathBuf>, members: &str) -> Self {
        Self {
            id,
            directory: directory.into(),
            members: members.into(),
            settings: Settings::default(),
            log: None,
            service: PhantomData,
        }
    }

    /// Changes settings.
    ///
    /// ```
    /// # use quorate::kv::KvStore;
    /// # use quorate_driver::Server;
    /// let server = Server::<KvStore>::new(1, "data", "1=127.0.0.1:7201/127.0.0.1:7101");
    /// let server = server.set(|settings| settings.max_clients = 100);
    /// ```
    pub fn set(mut self, change: impl FnOnce(&mut Settings)) -> Self {
        change(&mut self.settings);
        self
    }

    /// Receives the lines of the log, which otherwise go to standard error. It runs on a thread of its own:
    /// a slow one delays nothing, and loses lines.
    pub fn log(self, line: impl FnMut(&Note) + Send + 'static) -> Self {
        Self { log: Some(Box::new(line)), ..self }
    }

    /// Starts the node on threads of its own. Returns when it accepts connections. It may still have to
    /// wait for the other nodes: calls do that, too, for the request timeout.
    ///
    /// # Errors
    ///
    /// A setting, an address or the directory cannot be used, or the disk is damaged.
    pub fn start(self) -> Result<Running, ServerError> {
        self.settings.check()?;
        let site = self.site()?;
        let stop = StopSignal::new().map_err(ServerError::System)?;
        let stopper = stop.stopper().map_err(ServerError::System)?;
        let (stderr, writer) = match self.log {
            Some(log) => Stderr::to(log),
            None => Stderr::of_node(self.id),
        }
        .map_err(ServerError::System)?;
        let (sender, results) = channel();
        let settings = self.settings;
        let run = move || {
            let ended = Prepared::new(site, &settings, S::commands()).and_then(|prepared| {
                let disk = prepared.disk.clone();
                let end = panic::catch_unwind(AssertUnwindSafe(|| -> Result<End, ServerError> {
                    let mut server =
                        prepared.open::<S>(&settings, stop, stderr.clone(), Notifier::default())?;
                    let handles = (server.handle(), server.tls_reloader());
                    Ok(server.run(|| drop(sender.send(Ok(handles))))?)
                }));
                disk.wait_until_unshared();
                let end =
                    end.map_err(|cause| ServerError::Panicked(quorate_files::panic_message(&*cause)))?;
                match end? {
                    End::Stopped => Ok(()),
                    End::Halted(fault) => Err(ServerError::Halted(fault)),
                }
            });
            stderr.finish(writer);
            // If the node never became ready, `start` receives this result.
            let _ = sender.send(ended.map(|()| (Handle::of_nobody(), Weak::new())));
        };
        let thread = thread::Builder::new().name("quorate".into()).spawn(run).map_err(ServerError::System)?;
        let (handle, tls_reloader) = results.recv().unwrap_or(Err(ServerError::Late))?;
        Ok(Running { handle, tls_reloader, stopper, results, thread })
    }

    fn site(&self) -> Result<Site, Usage> {
        let members = address::cluster("members", &self.members)?;
        let id = NodeId(self.id);
        if self.id == 0 {
            return Err(Usage("id: a node's id is a number from 1".into()));
        }
        let own = members.get(&id).cloned();
        locate(id, self.directory.clone(), members, own, &self.settings)
    }
}

/// Determines where a node listens: at the addresses in its settings, or else at its own in the list of
/// members.
pub(crate) fn locate(
    id: NodeId,
    directory: PathBuf,
    members: BTreeMap<NodeId, Addresses>,
    own: Option<Addresses>,
    settings: &Settings,
) -> Result<Site, Usage> {
    let listen = |flag, side, given: &Option<String>, own: Option<&String>| {
        let (flag, text) = match (given, own) {
            (Some(given), _) => (flag, given),
            (None, Some(own)) => ("cluster", own),
            // A node that joins is not in the list of members.
            (None, None) => return Err(Usage::missing("serve", flag)),
        };
        let address = address::listen(flag, text)?;
        settings.tls.check_exposure(settings.insecure, flag, address, side).map(|()| address)
    };
    let own = own.as_ref();
    let site = Site {
        id,
        directory,
        listen_client: listen(
            "listen-client",
            Side::Clients,
            &settings.listen_client,
            own.map(|own| &own.client),
        )?,
        listen_peer: listen("listen-peer", Side::Peers, &settings.listen_peer, own.map(|own| &own.peer))?,
        members,
    };
    if site.listen_client == site.listen_peer {
        let address = site.listen_peer;
        let what = format!("{address} is also the address for clients; use two different ones");
        return Err(Usage::flag("listen-peer", what));
    }
    Ok(site)
}

/// A node's sockets and its directory, before anything runs.
pub(crate) struct Prepared {
    pub(crate) site: Site,
    pub(crate) disk: Disk,
    client_listener: TcpListener,
    peer_listener: TcpListener,
    http_listener: Option<TcpListener>,
    sentinel_listener: Option<TcpListener>,
    unix_socket: Option<UnixSocket>,
    checked: Checked,
}

/// The files and addresses that the settings name, read and resolved.
pub(crate) struct Checked {
    tls: Loaded,
    users: Message,
    http: Option<SocketAddr>,
    sentinel: Option<SocketAddr>,
}

impl Checked {
    /// Reads files and resolves names. Changes nothing.
    pub(crate) fn new(site: &Site, settings: &Settings, commands: &Commands) -> Result<Self, Usage> {
        settings.check()?;
        let sentinel = settings
            .listen_sentinel
            .as_ref()
            .map(|text| address::listen("listen-sentinel", text))
            .transpose()?;
        let mut exposed = site.clone();
        // Both ports share one policy, which has to suit the one that other machines reach.
        if let Some(address) = sentinel.filter(|at| !at.ip().is_loopback()) {
            settings.tls.check_exposure(settings.insecure, "listen-sentinel", address, Side::Clients)?;
            exposed.listen_client = address;
        }
        Ok(Self {
            sentinel,
            tls: Loaded::new(exposed, settings.tls.clone(), settings.insecure)?,
            users: Message::users(settings.aclfile.as_deref(), commands)?,
            http: settings
                .listen_http
                .as_ref()
                .map(|text| address::listen("listen-http", text))
                .transpose()?,
        })
    }
}

impl Prepared {
    /// Listening comes first: an address that cannot be used leaves nothing behind on the disk.
    pub(crate) fn new(site: Site, settings: &Settings, commands: &Commands) -> Result<Self, ServerError> {
        let checked = Checked::new(&site, settings, commands)?;
        let client_listener = bind("listen-client", site.listen_client)?;
        let peer_listener = bind("listen-peer", site.listen_peer)?;
        let http_listener = checked.http.map(|address| bind("listen-http", address)).transpose()?;
        let sentinel_listener =
            checked.sentinel.map(|address| bind("listen-sentinel", address)).transpose()?;
        let unix_socket = settings.unixsocket.as_ref().map(|path| {
            let failed =
                |error| Usage::flag("unixsocket", format!("cannot listen on {}: {error}", path.display()));
            UnixSocket::bind(path, settings.unixsocketperm, BACKLOG).map_err(failed)
        });
        let unix_socket = unix_socket.transpose()?;
        let disk = Disk::open(&site.directory).map_err(|error| Usage::flag("data-dir", error))?;
        Ok(Self {
            site,
            disk,
            client_listener,
            peer_listener,
            http_listener,
            sentinel_listener,
            unix_socket,
            checked,
        })
    }

    /// Makes the node, which begins to read its disk.
    pub(crate) fn open<S: Service>(
        self,
        settings: &Settings,
        stop: StopSignal,
        stderr: Stderr,
        notifier: Notifier,
    ) -> Result<EventLoop<Timed<S::Machine>>, ServerError> {
        let random = || process::random_u128().map_err(ServerError::System);
        let node = settings.node(&self.site, random()? as u64, DiskId(random()?));
        let setup = Setup {
            peers: PeerLimits::new(node.max_frame_bytes()),
            gateway: settings.gateway(),
            node,
            max_clients: settings.max_clients,
            disk: self.disk,
            client_listener: self.client_listener,
            peer_listener: self.peer_listener,
            stderr,
            stop,
        };
        let mut server = EventLoop::serving(setup, S::commands(), settings)?;
        self.unix_socket.map_or(Ok(()), |socket| server.listen_also(socket)).map_err(ServerError::System)?;
        self.sentinel_listener
            .map_or(Ok(()), |it| server.listen_as_sentinel(it))
            .map_err(ServerError::System)?;
        server.equip(settings.clone(), self.checked.tls, self.checked.users).map_err(ServerError::System)?;
        server.report(self.site.directory, self.http_listener, notifier).map_err(ServerError::System)?;
        Ok(server)
    }
}

pub(crate) fn bind(flag: &str, address: SocketAddr) -> Result<TcpListener, Usage> {
    let listener = TcpListener::bind(address).and_then(|listener| {
        // The standard library's backlog is 128. A client that finds it full retries after a second. After a
        // failover thousands connect at once, and some would wait for many seconds.
        rustix::net::listen(&listener, BACKLOG)?;
        Ok(listener)
    });
    listener.map_err(|error| {
        Usage::flag(
            flag,
            format_args!("cannot listen on {address}: {error}; choose another port, or stop what uses it"),
        )
    })
}

/// A node that runs. When this value is dropped, the node goes on.
#[derive(Debug)]
pub struct Running {
    handle: Handle,
    tls_reloader: Weak<TlsReloader>,
    stopper: Stopper,
    results: Receiver<Result<Handles, ServerError>>,
    thread: JoinHandle<()>,
}

impl Running {
    /// Calls commands and asks the node for its state, from any thread.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Changes the settings of TLS and reads their files, as SIGHUP does for `serve`. Files that change are
    /// also read without this call, within two seconds.
    ///
    /// # Errors
    ///
    /// A setting or a file cannot be used, and the old ones stay; or the node has ended.
    pub fn reload_tls(&self, change: impl FnOnce(&mut TlsSettings)) -> Result<(), ServerError> {
        let tls_reloader =
            self.tls_reloader.upgrade().ok_or_else(|| Usage("tls: the node has ended".into()))?;
        Ok(tls_reloader.change(change)?)
    }

    /// Stops the node: it hands leadership over, answers what is in progress, and frees its directory.
    ///
    /// # Errors
    ///
    /// The node has halted or panicked before, or it has not ended after `within`.
    pub fn stop(self, within: Duration) -> Result<(), ServerError> {
        self.stopper.stop();
        let until = Instant::now() + within;
        let ended = match self.results.recv_timeout(within) {
            Err(RecvTimeoutError::Timeout) => {
                // A second request stops the node at once.
                self.stopper.stop();
                self.results.recv_timeout(within.max(Duration::from_millis(100)))
            }
            ended => ended,
        };
        self.end(ended.map_err(|_| ServerError::Late), until)
    }

    /// Waits until the node ends by itself, which it does only if it cannot go on.
    ///
    /// # Errors
    ///
    /// The node has halted or panicked.
    pub fn wait(self) -> Result<(), ServerError> {
        let ended = self.results.recv().map_err(|_| ServerError::Late);
        self.end(ended, Instant::now() + Duration::from_secs(1))
    }

    fn end(
        self,
        ended: Result<Result<Handles, ServerError>, ServerError>,
        until: Instant,
    ) -> Result<(), ServerError> {
        let ended = ended?;
        // The thread has sent its result and is about to end.
        while !self.thread.is_finished() && Instant::now() < until {
            thread::sleep(Duration::from_millis(1));
        }
        ended.map(drop)
    }
}
