//! The threads of doors, of remote clients and of hosts.

use std::{io, thread};

use quorate_core::typed::TypedMachine;
use quorate_files::Clock;
use quorate_handle::driver::{Guest, STACK_BYTES, Sockets as _};
use quorate_handle::internal::{ClientHost, DoorHost};

use crate::poller::{self, Poller};
use crate::sockets::Sockets;
use crate::{Access, AsyncClient, Client, ClientConfig, Handle, Interface, Tcp};

/// Lets `node` take the calls of remote [clients](connect) at the port `tcp`, as far as `access` allows them.
///
/// This returns at once. The port has a thread of its own, and closes when the node ends. It does not keep the node running,
/// so keep a handle, for example by waiting in [`Handle::ended`]. For TLS, pass `tcp.with_tls(tls)`.
///
/// # Errors
///
/// * Other machines can reach the port, and it would take tokens in plain text or the node's files are not on a disk. See
///   [`Config::insecure`](crate::Config::insecure).
/// * The operating system refuses a thread or a descriptor.
pub fn serve<S: TypedMachine>(
    node: &Handle<S>,
    tcp: Tcp,
    access: Access<S::Command, S::Query>,
) -> io::Result<()> {
    let poller = Poller::new()?;
    let door = DoorHost::new(node.as_async(), access, tcp.exposure()?, poller.waker())?;
    let mut sockets = poller.sockets(tcp.security.clone().for_door(), DoorHost::LACKS_TLS)?.with_port(tcp)?;
    sockets.listen();
    run(door, poller, sockets, quorate_handle::internal::host::span_of(node.as_async()))
}

/// Returns a client of a cluster whose nodes [`serve`] clients. `I` is the cluster's model, or another [`Interface`].
///
/// This returns at once. The client has a thread of its own, and connects at its first call.
///
/// # Errors
///
/// A setting is invalid, or the operating system refuses a thread or a descriptor.
pub fn connect<I: Interface>(config: ClientConfig) -> io::Result<Client<I>> {
    let poller = Poller::new()?;
    let host = ClientHost::new::<I>(config, None, poller.waker())?;
    let sockets = poller.sockets(host.security(), ClientHost::LACKS_TLS)?;
    let client = AsyncClient::of(&host);
    run(host, poller, sockets, tracing::Span::current())?;
    Ok(client.into())
}

pub(crate) fn run<G: Guest>(
    guest: G,
    poller: Poller,
    sockets: Sockets,
    span: tracing::Span,
) -> io::Result<()> {
    run_after(|| {}, guest, poller, sockets, span)
}

/// Starts the thread of `guest`, which calls `prepare` first.
pub(crate) fn run_after<G: Guest>(
    prepare: fn(),
    mut guest: G,
    mut poller: Poller,
    mut sockets: Sockets,
    span: tracing::Span,
) -> io::Result<()> {
    let serve = move || {
        prepare();
        let (_entered, clock) = (span.enter(), Clock::start());
        // The first turn waits for nothing, because a door's node may have ended already.
        let mut left = Some(0);
        loop {
            if poller.wait(left, &mut sockets) {
                sockets.read(guest.machine());
                guest.collect();
                let is_running = guest.step(clock.mono(), &mut sockets);
                sockets.write(guest.machine());
                if !is_running {
                    break;
                }
            }
            if guest.is_gathering() {
                poller::nap();
            }
            left = guest.deadline().map(|at| at.saturating_sub(clock.mono()));
        }
        drop(sockets);
        drop(guest);
    };
    thread::Builder::new().name(G::NAME.into()).stack_size(STACK_BYTES).spawn(serve).map(drop)
}
