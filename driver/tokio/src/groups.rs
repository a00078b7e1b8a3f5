//! Many groups on one host, which share a port, a founding and a few threads.
//!
//! A *group* is a cluster of its own with three members, such as the database of one tenant. A *host* runs members of many
//! groups, and takes the calls to all of them. [Many groups](https://docs.rs/quorate/latest/quorate/docs/groups/) explains it.

use std::io;
use std::path::Path;
use std::sync::Arc;

#[doc(inline)]
pub use quorate_core::groups::{GroupAccess, GroupSet, GroupStatus, HostStatus, Overview};
use quorate_handle::driver::{Guest, Sockets};
#[doc(inline)]
pub use quorate_handle::groups::Kinds;
use quorate_handle::groups::{HostDoor, Runner};
use quorate_handle::internal::connection::Security;
use tracing::Instrument;

use crate::clock::SUPERVISOR;
use crate::links::Links;
use crate::remote::run;
use crate::timer::TaskWaker;
use crate::watchdog::Watchdog;
use crate::{Config, StartError, Tcp, Tokio, Transport};

/// A handle to a host that runs on tokio. [`quorate_handle::groups::Host`] documents its calls.
pub type Host = quorate_handle::groups::Host<Tokio>;

/// Starts a host, with its files in `directory`, and returns a handle to it.
///
/// `config` is that of a node, and its peers are the hosts. All members use its settings, with an election timeout of at least a
/// second. The host listens at its own address among the peers. It runs until it is shut down, or until its last handle is
/// dropped.
///
/// # Errors
///
/// * The port or the directory cannot be opened, or a setting or a kind is invalid.
/// * The process may open too few files for the members in `directory`.
/// * Other machines can reach the port, and the host has no credential or its files are not on a disk. See [`Config`].
///
/// # Panics
///
/// Panics if called outside a tokio runtime with timers and I/O enabled.
pub async fn start(
    mut config: Config,
    directory: impl AsRef<Path>,
    kinds: Kinds,
) -> Result<Host, StartError> {
    let address = config.take_port()?;
    let tcp = Tcp::bind(&address).await.map_err(|error| StartError::of_port(&address, &error))?;
    spawn(config, directory.as_ref(), tcp, kinds)
}

fn spawn(config: Config, directory: &Path, tcp: Tcp, kinds: Kinds) -> Result<Host, StartError> {
    let (security, port) = config.secure(tcp.exposure())?;
    let waker = Arc::new(TaskWaker::default());
    // An idle host has a turn four times a second, and need not be woken much more often.
    let watchdog = Watchdog::start(500_000, Arc::clone(&waker).into()).map_err(StartError::System)?;
    let (runner, host) =
        Runner::start(config, (directory, port), kinds, SUPERVISOR, Arc::clone(&waker).into())?;
    let mut links = Links::new(tcp, security, Runner::LACKS_TLS, Arc::clone(&waker).into());
    links.listen();
    let span = runner.span();
    tokio::spawn(run(runner, links, waker, Some(watchdog)).instrument(span));
    Ok(host)
}

/// Lets `host` take the calls of remote clients to any group, and the orders of administrators, as far as `access` allows.
///
/// This returns at once. The port closes when the host ends, and does not keep it running. A client names its group with
/// [`ClientConfig::group`](crate::ClientConfig::group).
///
/// # Errors
///
/// The host has such a port already, a rule is for a type that is none of its kinds, or as for a node's
/// [`serve`](crate::serve).
///
/// # Panics
///
/// Panics if called outside a tokio runtime with timers enabled.
pub fn serve(host: &Host, mut port: impl Transport, access: GroupAccess) -> io::Result<()> {
    port.admit_clients();
    let waker = Arc::new(TaskWaker::default());
    let door = HostDoor::new(host, access, port.exposure(), Arc::clone(&waker).into())?;
    let mut links = Links::new(port, Security::Plain, HostDoor::LACKS_TLS, Arc::clone(&waker).into());
    links.listen();
    let span = door.span();
    tokio::spawn(run(door, links, waker, None).instrument(span));
    Ok(())
}
