//! Runs nodes, doors and clients on a runtime of your own, which supplies only the streams and the waiting.
//!
//! [`start`] returns a [`Host`] for your loop, and the same [`Handle`] as the mio driver has. The host does the rest: the
//! files, TLS, the threads for slow code, and the answers to the handle. [`serve`] and [`connect`] return the same type
//! of host for a door and for a remote client, so one loop runs all three.
//!
//! The handles block their thread, so never call them on the thread that steps their host. On an async runtime, await the
//! calls of `as_async`. The manual's page on runtimes has a complete program.
//!
//! For a runtime without threads, a simulated clock or storage of your own, drive an
//! [embedded node](quorate_core::node::embedded) yourself. [`Lanes`], [`Clock`] and [`SUPERVISOR`] are the parts that such a
//! driver can still use.
//!
//! In the source, `host.rs` steps the machine, `bell.rs` wakes the runtime, `watchdog.rs` warns if no step comes, and
//! `port.rs` says who can reach a port.

mod bell;
mod host;
mod port;
mod watchdog;

use std::fmt::Display;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::internal::{Blueprint, Erased};
use quorate_core::typed::TypedMachine;
#[doc(inline)]
pub use quorate_files::{Clock, Lanes, SUPERVISOR};

use self::bell::Bell;
use self::host::Machine;
pub use self::host::{Dial, Host};
pub use self::port::Port;
#[doc(inline)]
pub use crate::blocking::*;
use crate::connection::NODE_LACKS_TLS;
use crate::driver::Guest;
use crate::host::{Clocks, Site, open_directory, open_files};
use crate::open_streams::OpenStreams;
use crate::remote::{ClientHost, DoorHost};

/// Creates a node of the model `M`, with its files in `directory`. Returns its host, which you must run, and its handle.
///
/// `port` says where your runtime accepts the streams of the other nodes. The node runs until it is
/// [shut down](Handle::shutdown), until its last handle is dropped, or until it [fails](Handle::ended).
///
/// # Errors
///
/// * A setting is invalid, the directory cannot be opened, or the operating system refuses a thread.
/// * Other machines can reach the port, and the node has no credential or its files are not on a disk. See [`Config`].
pub fn start<M: Model, S: Read + Write>(
    config: Config,
    directory: impl AsRef<Path>,
    port: impl Into<Port>,
) -> Result<(Host<S>, Node<M>), StartError> {
    start_with(config, open_files(directory.as_ref())?, port)
}

/// Like [`start`], but for a database `B` such as `Sqlite<YourApp>`. The log is kept in the folder `log` of `directory`, and
/// the database in the folder `database`.
///
/// # Errors
///
/// The database cannot be opened, or as for [`start`].
pub fn start_on_disk<B: FromDirectory, S: Read + Write>(
    config: Config,
    directory: impl AsRef<Path>,
    port: impl Into<Port>,
) -> Result<(Host<S>, Handle<OnDisk<B>>), StartError> {
    let (state, files) = open_directory::<B>(directory.as_ref())?;
    let database = state.directory().map(PathBuf::from);
    start_node(config, (files.into(), database), port.into(), Blueprint::erased_on_disk(state))
}

/// Like [`start`], but for any state machine `M` in memory, and for any `storage`, such as a [`MemoryDisk`].
///
/// # Errors
///
/// As for [`start`].
pub fn start_with<M: StateMachine, S: Read + Write>(
    config: Config,
    storage: impl Into<Storage>,
    port: impl Into<Port>,
) -> Result<(Host<S>, Handle<M>), StartError> {
    start_node(config, (storage.into(), None), port.into(), Blueprint::erased::<M>())
}

fn start_node<M: StateMachine, S: Read + Write>(
    config: Config,
    (storage, database): (Storage, Option<PathBuf>),
    port: Port,
    state: Blueprint<Erased>,
) -> Result<(Host<S>, Handle<M>), StartError> {
    let (security, port) = config.secure_port(port.exposure(), port.security)?;
    let (clocks, bell) = (Clocks::start(config.wall_clock), Arc::<Bell>::default());
    let site = Site { storage, database, port };
    let (node, started) =
        crate::host::Host::start::<Threads>(config, site, state, (SUPERVISOR, clocks.now()), bell.waker())?;
    let span = started.span();
    let streams = OpenStreams::new(security, NODE_LACKS_TLS);
    let host =
        Host::new(Machine::Node(Box::new(node)), streams, clocks, bell, span).map_err(StartError::System)?;
    Ok((host, started.into_blocking_handle()))
}

/// Creates a *door*, at which `node` takes the calls of remote [clients](connect) as far as `access` allows them. Returns
/// the door's host, which ends when the node does. [`Handle::shutdown`] waits for that, so keep stepping the host.
///
/// `port` says where your runtime accepts the streams of the clients. For TLS, pass [`Port::with_tls`].
///
/// # Errors
///
/// Other machines can reach the port, and it would take tokens in plain text or the node's files are not on a disk. See
/// [`Config::insecure`].
pub fn serve<M: TypedMachine, S: Read + Write>(
    node: &Handle<M>,
    port: impl Into<Port>,
    access: Access<M::Command, M::Query>,
) -> io::Result<Host<S>> {
    let (port, bell) = (port.into(), Arc::<Bell>::default());
    let door = DoorHost::new(node.as_async(), access, port.exposure(), bell.waker())?;
    let streams = OpenStreams::new(port.security.for_door(), DoorHost::LACKS_TLS);
    let span = crate::host::span_of(node.as_async());
    Host::new(Machine::Door(Box::new(door)), streams, Clocks::system(), bell, span)
}

/// Creates a client of a cluster whose nodes [`serve`] clients. `I` is the cluster's model, or another [`Interface`].
/// Returns the client's host, which ends when the client is closed or dropped, and the client.
///
/// The addresses in `config` must have the form `host:port`, whatever your runtime makes of them.
///
/// # Errors
///
/// A setting is invalid, or a token would cross a network in plain text.
pub fn connect<I: Interface, S: Read + Write>(config: ClientConfig) -> io::Result<(Host<S>, Client<I>)> {
    let bell = Arc::<Bell>::default();
    let machine = ClientHost::new::<I>(config, None, bell.waker())?;
    let client = AsyncClient::of(&machine);
    let streams = OpenStreams::new(machine.security(), ClientHost::LACKS_TLS);
    let host = Host::new(
        Machine::Client(Box::new(machine)),
        streams,
        Clocks::system(),
        bell,
        tracing::Span::current(),
    )?;
    Ok((host, client.into()))
}

/// Like [`while_leading`], for an async runtime. Drops the future of `work` as soon as `node` stops leading.
///
/// `work` gets a handle and the term. `sleep` is your runtime's timer, which makes the pause between two runs.
pub async fn while_leading_async<
    M: StateMachine,
    E: Display,
    W: Future<Output = Result<(), E>>,
    P: Future,
>(
    node: AsyncHandle<M>,
    sleep: impl FnMut(Duration) -> P,
    mut work: impl FnMut(AsyncHandle<M>, Term) -> W,
) {
    crate::leading::while_leading(&node, |role| work(node.clone(), role.term), sleep).await;
}
