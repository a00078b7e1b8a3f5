//! The tasks of doors, of remote clients and of hosts.

use std::future::{pending, poll_fn};
use std::io;
use std::sync::Arc;
use std::task::Poll;
use std::time::SystemTime;

use quorate_core::raft::NodeId;
use quorate_core::time::Micros;
use quorate_core::typed::TypedMachine;
use quorate_handle::driver::{Guest, Sockets};
use quorate_handle::internal::connection::Security;
use quorate_handle::internal::streams::Rotation;
use quorate_handle::internal::{ClientHost, DoorHost, Exposure};
use tokio::net::TcpStream;
use tracing::Instrument;

use crate::clock::Clock;
use crate::links::Links;
use crate::timer::{TaskWaker, Timer};
use crate::watchdog::Watchdog;
use crate::{Access, Client, ClientConfig, Handle, Interface, Transport};

/// The sleep of a task without a deadline, in microseconds.
const LONG_SLEEP: Micros = 3_600_000_000;

/// Lets `node` take the calls of remote [clients](connect) at `port`, as far as `access` allows them.
///
/// `port` is a [`Tcp`](crate::Tcp), for TLS `tcp.with_tls(tls)`, or any other transport. This returns at once. The port has
/// a task of its own, and closes when the node ends. It does not keep the node running, so keep a handle, for example by
/// waiting in [`ended`](quorate_handle::Handle::ended).
///
/// # Errors
///
/// Other machines can reach the port, and it would take tokens in plain text or the node's files are not on a disk. See
/// [`Config::insecure`](crate::Config::insecure).
///
/// # Panics
///
/// Panics if called outside a tokio runtime with timers enabled.
pub fn serve<S: TypedMachine>(
    node: &Handle<S>,
    mut port: impl Transport,
    access: Access<S::Command, S::Query>,
) -> io::Result<()> {
    port.admit_clients();
    let waker = Arc::new(TaskWaker::default());
    let door = DoorHost::new(node, access, port.exposure(), Arc::clone(&waker).into())?;
    let mut links = Links::new(port, Security::Plain, DoorHost::LACKS_TLS, Arc::clone(&waker).into());
    links.listen();
    tokio::spawn(run(door, links, waker, None).instrument(quorate_handle::internal::host::span_of(node)));
    Ok(())
}

/// Returns a client of a cluster whose nodes [`serve`] clients. `I` is the cluster's model, or another [`Interface`].
///
/// This returns at once. The client has a task on the current runtime, and connects at its first call.
///
/// # Errors
///
/// A setting is invalid.
///
/// # Panics
///
/// Panics if called outside a tokio runtime with timers and I/O enabled.
pub fn connect<I: Interface>(config: ClientConfig) -> io::Result<Client<I>> {
    start_client(config, Dialler::default(), None)
}

/// Like [`connect`], but dials the addresses through `transport`, whose `accept` is never called.
///
/// # Errors
///
/// A setting is invalid.
///
/// # Panics
///
/// Panics if called outside a tokio runtime with timers enabled.
pub fn connect_over<I: Interface>(config: ClientConfig, transport: impl Transport) -> io::Result<Client<I>> {
    let exposure = transport.exposure();
    start_client(config, transport, Some(exposure))
}

fn start_client<I: Interface>(
    config: ClientConfig,
    transport: impl Transport,
    exposure: Option<Exposure>,
) -> io::Result<Client<I>> {
    let waker = Arc::new(TaskWaker::default());
    let host = ClientHost::new::<I>(config, exposure, Arc::clone(&waker).into())?;
    let client = Client::of(&host);
    let links = Links::new(transport, host.security(), ClientHost::LACKS_TLS, Arc::clone(&waker).into());
    tokio::spawn(run(host, links, waker, None).in_current_span());
    Ok(client)
}

/// Returns the future of a task. Its timer is made at once, so that a runtime without timers panics in the caller.
pub(crate) fn run<G: Guest, T: Transport>(
    mut guest: G,
    mut links: Links<T>,
    waker: Arc<TaskWaker>,
    watchdog: Option<Watchdog>,
) -> impl Future<Output = ()> {
    let mut clock = Clock::start(|| SystemTime::UNIX_EPOCH);
    let mut timer = Timer::new(&clock);
    async move {
        waker.attach().await;
        let mut turn = |cx: &mut std::task::Context<'_>| {
            watchdog.as_ref().inspect(|it| it.note_turn());
            timer.check(cx);
            links.read(cx, guest.machine());
            guest.collect();
            let now = clock.now().mono;
            let is_running = guest.step(now, &mut links);
            links.write(guest.machine());
            if !is_running {
                return Poll::Ready(false);
            }
            timer.set(&clock, now, guest.deadline().unwrap_or(now + LONG_SLEEP), cx).map(|()| true)
        };
        // Tokio grants a task 128 operations on sockets in each poll, which the oldest connections would always use up.
        while tokio::task::unconstrained(poll_fn(&mut turn)).await {
            tokio::task::yield_now().await;
        }
        links.shut_down().await;
        drop(guest);
    }
}

/// TCP without a listener.
#[derive(Debug, Default)]
struct Dialler(Rotation);

impl Transport for Dialler {
    type Stream = TcpStream;
    type Incoming = TcpStream;

    async fn dial(&self, _: NodeId, address: &str) -> io::Result<TcpStream> {
        crate::transport::dial(address, &self.0).await
    }

    async fn accept(&self) -> io::Result<TcpStream> {
        pending().await
    }

    async fn handshake(&self, incoming: TcpStream) -> io::Result<TcpStream> {
        Ok(incoming)
    }
}
