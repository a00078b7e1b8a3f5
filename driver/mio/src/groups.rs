//! Many groups on one host, which share a port, a founding and a few threads.
//!
//! A *group* is a cluster of its own with three members, such as the database of one tenant. A *host* runs members of many
//! groups, and takes the calls to all of them. [Many groups](https://docs.rs/quorate/latest/quorate/docs/groups/) explains it.

use std::io;
use std::path::Path;

#[doc(inline)]
pub use quorate_core::groups::{GroupAccess, GroupSet, GroupStatus, HostStatus, Overview};
use quorate_files::SUPERVISOR;
use quorate_handle::driver::{Guest, Sockets as _};
#[doc(inline)]
pub use quorate_handle::groups::Kinds;
#[doc(inline)]
pub use quorate_handle::groups::blocking::{AsyncHost, Host};
use quorate_handle::groups::{HostDoor, Runner};
use quorate_handle::internal::forbid_blocking_calls;

use crate::poller::Poller;
use crate::remote::{run, run_after};
use crate::{Config, StartError, Tcp, Threads};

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
pub fn start(config: Config, directory: impl AsRef<Path>, kinds: Kinds) -> Result<Host, StartError> {
    start_at(config, directory.as_ref(), kinds)
}

/// This function has no type parameter, so it is compiled with this crate and not with each program.
fn start_at(mut config: Config, directory: &Path, kinds: Kinds) -> Result<Host, StartError> {
    let address = config.take_port()?;
    let tcp = Tcp::bind(&address).map_err(|error| StartError::of_port(&address, &error))?;
    let (security, port) = config.secure(tcp.exposure().map_err(StartError::System)?)?;
    let poller = Poller::new().map_err(StartError::System)?.busy_for(config.busy_poll);
    let sockets = poller.sockets(security, Runner::LACKS_TLS).and_then(|it| it.with_port(tcp));
    let mut sockets = sockets.map_err(StartError::System)?;
    let (runner, host) =
        Runner::start::<Threads>(config, (directory, port), kinds, SUPERVISOR, poller.waker())?;
    sockets.listen();
    let span = runner.span();
    run_after(forbid_blocking_calls, runner, poller, sockets, span).map_err(StartError::System)?;
    Ok(host.into())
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
pub fn serve(host: &Host, tcp: Tcp, access: GroupAccess) -> io::Result<()> {
    let (poller, port) = (Poller::new()?, tcp.exposure()?);
    let mut sockets = poller.sockets(tcp.security.clone().for_door(), HostDoor::LACKS_TLS)?.with_port(tcp)?;
    let door = HostDoor::new(host.as_async(), access, port, poller.waker())?;
    sockets.listen();
    let span = door.span();
    run(door, poller, sockets, span)
}
