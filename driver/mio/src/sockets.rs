//! The sockets between a node and its peers. Each attempt to connect has a thread, because resolving a name blocks.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::Waker;
use std::{mem, thread};

use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Registry, Token};
use quorate_core::node::LinkId;
use quorate_core::raft::NodeId;
use quorate_core::replica::StateMachine;
use quorate_handle::connection::{Connection, FirstBytes, Refusals, Remote};
use quorate_handle::driver::{self, Machine};
use quorate_handle::streams::{self, Rotation};

use crate::tcp::{self, Security, Tcp};

/// The token of a socket is the id of its link, and those count from 1.
const LISTENER: Token = Token(0);

type Dialled = (LinkId, io::Result<TcpStream>);

pub(crate) struct Sockets {
    registry: Registry,
    listener: TcpListener,
    _port: Option<streams::Port>,
    security: Security,
    refusals: Refusals,
    is_listening: bool,
    may_accept: bool,
    /// Whether the last `accept` has failed. Each turn tries again, and only the first failure is logged.
    is_failing: bool,
    open: BTreeMap<LinkId, Socket>,
    /// The address of each attempt that is on its thread, and that the node still wants.
    dialling: BTreeMap<LinkId, String>,
    dialled: (Sender<Dialled>, Receiver<Dialled>),
    rotation: Arc<Rotation>,
    waker: Waker,
}

/// The poll reports only changes, so a socket counts as ready until it has said that it would block.
struct Socket {
    connection: Connection<tcp::Stream>,
    /// Whether the TLS handshake, if any, has ended.
    is_connected: bool,
    first_bytes: FirstBytes,
    may_read: bool,
    may_write: bool,
}

impl Socket {
    /// Returns whether the socket may have more.
    fn read<S: StateMachine>(
        &mut self,
        link: LinkId,
        machine: &mut Machine<S>,
        refusals: &mut Refusals,
    ) -> bool {
        if !self.is_connected {
            match self.connection.handshake() {
                Ok(()) => machine.connected(link),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
                Err(error) => {
                    refusals.log(&error);
                    machine.closed(link, error);
                    return false;
                }
            }
            self.is_connected = true;
        }
        streams::read(machine, link, |space| {
            let read = self.connection.read(space).and_then(|len| self.first_bytes.check(&space[..len]));
            read.inspect_err(|error| refusals.log(error))
        })
    }
}

impl Sockets {
    pub(crate) fn new(
        Tcp { listener, security, is_own }: Tcp,
        registry: Registry,
        waker: Waker,
    ) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let port = is_own.then(|| streams::Port::of(&(&listener).into())).transpose()?;
        let mut listener = TcpListener::from_std(listener);
        registry.register(&mut listener, LISTENER, Interest::READABLE)?;
        let (is_listening, may_accept, is_failing, open, rotation) = Default::default();
        Ok(Self {
            registry,
            listener,
            _port: port,
            security,
            refusals: Refusals::default(),
            is_listening,
            may_accept,
            is_failing,
            open,
            dialling: BTreeMap::new(),
            dialled: channel(),
            rotation,
            waker,
        })
    }

    pub(crate) fn note_ready(&mut self, token: Token) {
        self.may_accept |= token == LISTENER;
        if let Some(socket) = self.open.get_mut(&(token.0 as LinkId)) {
            (socket.may_read, socket.may_write) = (true, true);
        }
    }

    /// Passes the new connections and the bytes that have arrived to `machine`.
    pub(crate) fn read<S: StateMachine>(&mut self, machine: &mut Machine<S>) {
        if self.is_listening && self.may_accept {
            self.accept(machine);
        }
        while let Ok((link, stream)) = self.dialled.1.try_recv() {
            if let Some(address) = self.dialling.remove(&link) {
                self.add(link, stream, Remote::Dialled(address), machine);
            }
        }
        for (&link, socket) in self.open.iter_mut().filter(|(_, it)| it.may_read) {
            socket.may_read = socket.read(link, machine, &mut self.refusals);
        }
    }

    pub(crate) fn write<S: StateMachine>(&mut self, machine: &mut Machine<S>) {
        for (&link, socket) in self.open.iter_mut().filter(|(_, it)| it.may_write) {
            socket.may_write = streams::write(machine, link, |slices| socket.connection.write(slices));
        }
    }

    /// Accepts one connection in each turn, so that a flood of them cannot delay heartbeats.
    fn accept<S: StateMachine>(&mut self, machine: &mut Machine<S>) {
        match self.listener.accept() {
            Ok((stream, from)) => {
                self.is_failing = false;
                self.waker.wake_by_ref();
                if let Some(link) = machine.accept() {
                    self.add(link, Ok(stream), Remote::Accepted(from.ip()), machine);
                }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => self.may_accept = false,
            Err(_) if mem::replace(&mut self.is_failing, true) => {}
            Err(error) => tracing::warn!(%error, "cannot accept a connection"),
        }
    }

    fn add<S: StateMachine>(
        &mut self,
        link: LinkId,
        stream: io::Result<TcpStream>,
        remote: Remote,
        machine: &mut Machine<S>,
    ) {
        let register = |mut stream: TcpStream| {
            // The node batches its messages itself, so Nagle's algorithm would only delay commits.
            stream.set_nodelay(true)?;
            self.registry.register(
                &mut stream,
                Token(link as usize),
                Interest::READABLE | Interest::WRITABLE,
            )?;
            let (connection, first_bytes) = (self.security.open(stream, remote)?, FirstBytes::default());
            let socket =
                Socket { connection, is_connected: false, first_bytes, may_read: true, may_write: true };
            self.open.insert(link, socket);
            Ok(())
        };
        if let Err(error) = stream.and_then(register) {
            machine.closed(link, error);
        }
    }
}

impl driver::Sockets for Sockets {
    fn listen(&mut self) {
        self.is_listening = true;
        self.waker.wake_by_ref();
    }

    fn connect(&mut self, link: LinkId, _: NodeId, address: String) {
        self.dialling.insert(link, address.clone());
        let (results, rotation, waker) =
            (self.dialled.0.clone(), Arc::clone(&self.rotation), self.waker.clone());
        let report = move |result| results.send((link, result)).map_or((), |()| waker.wake());
        let (builder, report_failure) = (thread::Builder::new().name("quorate-dial".into()), report.clone());
        if let Err(error) = builder.spawn(move || report(tcp::dial(&address, &rotation))) {
            report_failure(Err(error));
        }
    }

    fn close(&mut self, link: LinkId) {
        self.dialling.remove(&link);
        if let Some(socket) = self.open.remove(&link) {
            let _ = self.registry.deregister(&mut socket.connection.stream.finish().0);
        }
    }
}
