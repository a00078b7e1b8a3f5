//! Runs one node of a cluster inside a program, for any [`Service`].
//!
//! `Server` is the builder, and `Running` controls the started node. Startup has three stages, which
//! `quorate serve` shares: `Checked` reads files and resolves names, `Prepared` binds the sockets and locks the
//! data directory, and `Prepared::open` creates the event loop.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::marker::PhantomData;
use std::net::{SocketAddr, TcpListener};
use std::panic::{self, AssertUnwindSafe};
use std::path::{Path, PathBuf};
use std::sync::Weak;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate::gateway::{Commands, Service};
use quorate::internal::methods::*;
use quorate::node::{Addresses, Fault, Node, Note};
use quorate::raft::{DiskId, NodeId};
use quorate::replica::Durable;

use crate::acl_file::AclFile;
use crate::address::{self, Site};
use crate::event_loop::{self, CreateNode, End, EventLoop, Setup};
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
use quorate::internal::address::names_loopback;
use quorate_files::Files;
use quorate_tls::internal::exposure::{explain_fleeting, is_loopback};
use quorate_tls::internal::port;

/// The handles through which other threads call a running node and reload its TLS settings.
type Handles = (Handle, Weak<TlsReloader>);

const NO_NAME: &str = "the cluster has no name: add .set(|it| it.cluster_name = Some(\"NAME\".into())) to the Server, \
    with a NAME that all nodes of this cluster share and no other cluster has. A node that has run without a name also \
    needs all members in its list, and Settings::learner if it has no vote";

/// A builder for one node of a cluster. Call `start` to run the node.
///
/// ```no_run
/// use quorate::kv::KvStore;
/// use quorate_driver::Server;
/// use std::time::Duration;
///
/// let members = "1=127.0.0.1:7201/127.0.0.1:7101";
/// let server = Server::<KvStore>::new(1, "data", members);
/// let node = server.set(|settings| settings.cluster_name = Some("shop".into())).start()?;
/// let reply = node.handle().call(&["SET", "greeting", "hello"]).wait()?;
/// node.stop(Duration::from_secs(3))?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Server<S> {
    id: u64,
    directory: PathBuf,
    /// The directory of the state that was given to `with_state`.
    database: Option<PathBuf>,
    members: String,
    settings: Settings,
    log: Option<Log>,
    /// The `CreateNode` for the state that was given to `with_state`. Its type depends on `S::Machine`, which this
    /// struct cannot name.
    create: Option<Box<dyn Any + Send>>,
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

/// The reason why a server failed to start, or stopped without being asked to.
#[derive(Debug)]
#[non_exhaustive]
pub enum ServerError {
    /// A setting, an address or the data directory cannot be used. Nothing was started. The message begins with
    /// the `serve` flag that corresponds to the setting.
    Setting(String),
    /// The operating system refused to create a poll instance, a thread or a socket.
    System(io::Error),
    /// The node has halted after a fatal error. The `Fault` tells the operator what to do.
    Halted(Fault),
    /// The node did not stop in time: its disk may have stalled.
    Late,
    /// The state machine or the node panicked with this message. All acknowledged writes are safe. If a command
    /// caused the panic, replaying the log causes it again at every start, until the state machine is fixed.
    Panicked(String),
}

impl fmt::Display for ServerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // A program that embeds the server has no flags, but its settings have the same names, so strip the
            // dashes.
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
    /// Creates a server for node `id`, with its data in `directory`. `members` lists all nodes as
    /// `1=PEER/CLIENT,2=PEER/CLIENT,…`, where each address is `host:port`. The server also needs
    /// [`Settings::cluster_name`].
    ///
    /// A node that is not in the list does not know its own address, and waits until `MEMBER ADD` adds it. Such a node
    /// needs [`Settings::listen_client`] and [`Settings::listen_peer`].
    pub fn new(id: u64, directory: impl Into<PathBuf>, members: &str) -> Self {
        Self {
            id,
            directory: directory.into(),
            database: None,
            members: members.into(),
            settings: Settings::default(),
            log: None,
            create: None,
            service: PhantomData,
        }
    }

    /// Applies the closure `change` to the server's settings.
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

    /// Sends the node's log lines to the callback `line` instead of standard error. The callback runs on its
    /// own thread. A slow callback does not delay the node, but log lines are dropped.
    pub fn log(self, line: impl FnMut(&Note) + Send + 'static) -> Self {
        Self { log: Some(Box::new(line)), ..self }
    }

    /// Gives the node a `state` that keeps itself on disk. The node goes on from the state's own position, and runs
    /// commands and queries on a thread of their own. See [`Node::open`].
    ///
    /// With [`Settings::self_repair`], a copy of the leader's database overwrites that of a node that has lost data.
    pub fn with_state(self, state: S::Machine) -> Self
    where
        S::Machine: Durable,
    {
        let database = state.directory().map(PathBuf::from);
        let create: CreateNode<S::Machine> =
            Box::new(|config, now, out| Node::open(config, Timed::new(state), now, out));
        Self { create: Some(Box::new(create)), database, ..self }
    }

    /// Starts the node on its own threads, and returns once the node accepts connections. The cluster may not
    /// have a leader yet. In that case calls wait for a leader, up to the request timeout.
    ///
    /// # Errors
    ///
    /// Fails if a setting, an address or the data directory cannot be used, or if the data on disk is damaged.
    pub fn start(self) -> Result<Running, ServerError> {
        self.settings.check()?;
        if self.settings.cluster_name.is_none() {
            return Err(ServerError::Setting(NO_NAME.into()));
        }
        let site = Site { database: self.database.clone(), ..self.site()? };
        let given = self.create.and_then(|it| it.downcast::<CreateNode<S::Machine>>().ok());
        let create: CreateNode<S::Machine> = given.map_or(Box::new(Node::new), |it| *it);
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
                        prepared.open::<S>(&settings, create, stop, stderr.clone(), Notifier::default())?;
                    let handles = (server.handle(), server.tls_reloader());
                    Ok(server.run(|| drop(sender.send(Ok(handles))))?)
                }));
                disk.wait_until_unshared();
                let end = end.map_err(|cause| {
                    let message = quorate_files::internal::panic_message(&*cause);
                    stderr.warn(format!("the node has panicked: {message}"));
                    ServerError::Panicked(quorate_files::internal::without_entry(&message).into())
                })?;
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

/// Determines the addresses on which a node listens: those in `settings` if they are given, otherwise the
/// node's own addresses (`own`) from the member list.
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
            // A joining node is not in the member list, so its listen addresses must be given explicitly.
            (None, None) => return Err(Usage::missing("serve", flag)),
        };
        let address = address::listen(flag, text)?;
        settings.tls.check_exposure(settings.insecure, flag, address, side).map(|()| address)
    };
    let own = own.as_ref();
    let site = Site {
        id,
        directory,
        database: None,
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

/// The bound sockets and the locked data directory of a node that has not been started yet.
pub(crate) struct Prepared {
    pub(crate) site: Site,
    pub(crate) disk: Files,
    client_listener: TcpListener,
    peer_listener: TcpListener,
    http_listener: Option<TcpListener>,
    sentinel_listener: Option<TcpListener>,
    unix_socket: Option<UnixSocket>,
    checked: Checked,
}

/// The result of validating the settings: the loaded TLS and ACL files, and the resolved listen addresses.
pub(crate) struct Checked {
    tls: Loaded,
    users: AclFile,
    http: Option<SocketAddr>,
    sentinel: Option<SocketAddr>,
    /// Whether other machines can reach a port for clients or for peers.
    is_exposed: bool,
}

impl Checked {
    /// Validates the settings, reads the files that they name, and resolves addresses. Has no side effects.
    pub(crate) fn new(site: &Site, settings: &Settings, commands: &Commands) -> Result<Self, Usage> {
        settings.check()?;
        let sentinel = settings
            .listen_sentinel
            .as_ref()
            .map(|text| address::listen("listen-sentinel", text))
            .transpose()?;
        let mut exposed = site.clone();
        // The Sentinel port and the client port share one TLS policy. If the Sentinel port is reachable from
        // other machines, derive the policy from its address.
        if let Some(address) = sentinel.filter(|at| !is_loopback(*at)) {
            settings.tls.check_exposure(settings.insecure, "listen-sentinel", address, Side::Clients)?;
            exposed.listen_client = address;
        }
        let is_exposed = !(is_loopback(exposed.listen_client) && is_loopback(exposed.listen_peer));
        let tls = Loaded::new(exposed, settings.tls.clone(), settings.insecure)?;
        for directory in [&site.directory].into_iter().chain(&site.database) {
            if is_exposed
                && !settings.may_lose_data
                && let Some(home) = future_fleeting_home(directory)
            {
                return Err(Usage::flag(
                    "data-dir",
                    explain_fleeting(directory, home, "--may-lose-data yes"),
                ));
            }
        }
        Ok(Self {
            sentinel,
            is_exposed,
            tls,
            users: AclFile::read(settings.aclfile.as_deref(), commands)?,
            http: settings
                .listen_http
                .as_ref()
                .map(|text| address::listen("listen-http", text))
                .transpose()?,
        })
    }
}

/// Returns what `directory`, which may not exist yet, is on, unless that is a disk.
fn future_fleeting_home(directory: &Path) -> Option<&'static str> {
    let directory = std::path::absolute(directory).ok()?;
    quorate_files::internal::fleeting_home(directory.ancestors().find(|it| it.exists())?)
}

impl Prepared {
    /// Binds all listeners, then opens the data directory. Binding comes first so that an unusable address
    /// leaves no files on disk.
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
            UnixSocket::bind(path, settings.unixsocketperm, port::BACKLOG).map_err(failed)
        });
        let unix_socket = unix_socket.transpose()?;
        let disk = Files::open(&site.directory).map_err(|error| Usage::flag("data-dir", error))?;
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

    /// Creates the event loop and its node, which starts to recover its state from disk.
    pub(crate) fn open<S: Service>(
        self,
        settings: &Settings,
        create: CreateNode<S::Machine>,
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
        let is_local =
            !self.checked.is_exposed && self.site.members.values().all(|it| names_loopback(&it.peer));
        let for_start = Settings { may_found: settings.may_found && is_local, ..settings.clone() };
        let mut server = EventLoop::start(setup, S::commands(), &for_start, create)?;
        self.unix_socket.map_or(Ok(()), |socket| server.listen_also(socket)).map_err(ServerError::System)?;
        self.sentinel_listener
            .map_or(Ok(()), |it| server.listen_as_sentinel(it))
            .map_err(ServerError::System)?;
        server.equip(settings.clone(), self.checked.tls, self.checked.users).map_err(ServerError::System)?;
        server.report(self.site.directory, self.http_listener, notifier).map_err(ServerError::System)?;
        Ok(server)
    }
}

fn bind(flag: &str, address: SocketAddr) -> Result<TcpListener, Usage> {
    port::open([address]).map_err(|error| {
        Usage::flag(
            flag,
            format_args!("cannot listen on {address}: {error}; choose another port, or stop what uses it"),
        )
    })
}

/// A running node. Dropping this value does not stop the node.
#[derive(Debug)]
pub struct Running {
    handle: Handle,
    tls_reloader: Weak<TlsReloader>,
    stopper: Stopper,
    results: Receiver<Result<Handles, ServerError>>,
    thread: JoinHandle<()>,
}

impl Running {
    /// Returns a handle through which any thread can run commands and query the node's status.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Applies `change` to the TLS settings and reloads the certificate files, as SIGHUP does for `serve`.
    /// Modified files are also reloaded automatically within two seconds.
    ///
    /// # Errors
    ///
    /// Fails if a setting or a file is invalid, in which case the old settings stay in effect, or if the node
    /// has stopped.
    pub fn reload_tls(&self, change: impl FnOnce(&mut TlsSettings)) -> Result<(), ServerError> {
        let tls_reloader =
            self.tls_reloader.upgrade().ok_or_else(|| Usage("tls: the node has ended".into()))?;
        Ok(tls_reloader.change(change)?)
    }

    /// Stops the node gracefully: the node transfers leadership, answers the requests in progress, and unlocks
    /// its data directory.
    ///
    /// # Errors
    ///
    /// Fails if the node had already halted or panicked, or if it has not stopped after `within`.
    pub fn stop(self, within: Duration) -> Result<(), ServerError> {
        self.stopper.stop();
        let until = Instant::now() + within;
        let ended = match self.results.recv_timeout(within) {
            Err(RecvTimeoutError::Timeout) => {
                // The graceful stop has timed out. A second stop request forces the node to stop immediately.
                self.stopper.stop();
                self.results.recv_timeout(within.max(Duration::from_millis(100)))
            }
            ended => ended,
        };
        self.end(ended.map_err(|_| ServerError::Late), until)
    }

    /// Blocks until the node stops by itself, which happens only after a fatal error.
    ///
    /// # Errors
    ///
    /// Returns the reason: the node has halted or panicked.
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
        // The node's thread has sent its result and is about to exit. Wait for the exit, but not beyond
        // `until`.
        while !self.thread.is_finished() && Instant::now() < until {
            thread::sleep(Duration::from_millis(1));
        }
        ended.map(drop)
    }
}
