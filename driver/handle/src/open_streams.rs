//! The open connections of a node, a door or a client, for drivers whose streams are non-blocking `Read` and `Write`.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};

use quorate_core::node::LinkId;
use quorate_core::remote::Endpoint;

use crate::connection::{Connection, FirstBytes, Refusals, Remote, Security};
use crate::streams::{self, Agenda};

/// Moves bytes between a machine and its streams, through TLS if the settings say so.
#[derive(Debug)]
pub struct OpenStreams<S> {
    security: Security,
    /// What to tell the user if the other side uses TLS, and this side does not.
    lacks_tls: &'static str,
    refusals: Refusals,
    open: BTreeMap<LinkId, OpenStream<S>>,
    agenda: Agenda,
}

/// A poll may report only changes, so a stream counts as ready until it has said that it would block.
#[derive(Debug)]
struct OpenStream<S> {
    connection: Connection<S>,
    /// Whether the TLS handshake, if any, has ended.
    is_connected: bool,
    first_bytes: FirstBytes,
    may_write: bool,
}

impl<S: Read + Write> OpenStream<S> {
    /// Returns whether the stream may have more.
    fn read(&mut self, link: LinkId, machine: &mut impl Endpoint, refusals: &mut Refusals) -> bool {
        if !self.is_connected {
            machine.reached(link);
            match self.connection.handshake() {
                Ok(()) => streams::connected(machine, link, self.connection.lacks_credential()),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
                Err(error) => {
                    refusals.log(&error);
                    streams::fail(machine, link, &error);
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

impl<S: Read + Write> OpenStreams<S> {
    pub fn new(security: Security, lacks_tls: &'static str) -> Self {
        Self {
            security,
            lacks_tls,
            refusals: Refusals::default(),
            open: BTreeMap::new(),
            agenda: Agenda::default(),
        }
    }

    /// Makes `stream` that of `link`, or tells `machine` why the link could not be opened.
    pub fn add(&mut self, link: LinkId, stream: io::Result<S>, remote: Remote, machine: &mut impl Endpoint) {
        match stream.and_then(|stream| self.security.open(stream, remote)) {
            Ok(connection) => {
                let first_bytes = FirstBytes::new(self.lacks_tls);
                self.open.insert(
                    link,
                    OpenStream { connection, is_connected: false, first_bytes, may_write: true },
                );
                self.agenda.note_ready(link);
            }
            Err(error) => machine.closed(link, error),
        }
    }

    /// Ends the TLS of `link`, and returns its stream.
    pub fn remove(&mut self, link: LinkId) -> Option<S> {
        Some(self.open.remove(&link)?.connection.finish())
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut S> {
        self.open.values_mut().map(|it| it.connection.socket())
    }

    pub(crate) fn clear(&mut self) {
        while let Some((_, stream)) = self.open.pop_first() {
            stream.connection.finish();
        }
    }

    /// Notes that the stream of `link` may have input, or room for output.
    pub fn note_ready(&mut self, link: LinkId) {
        if let Some(stream) = self.open.get_mut(&link) {
            stream.may_write = true;
            self.agenda.note_ready(link);
        }
    }

    /// Notes that the machine's output for `link` has grown.
    pub fn note_output(&mut self, link: LinkId) {
        self.agenda.note_output(link);
    }

    /// Passes the bytes that have arrived to `machine`.
    pub fn read(&mut self, machine: &mut impl Endpoint) {
        self.agenda.read(|link| {
            self.open.get_mut(&link).is_some_and(|it| it.read(link, machine, &mut self.refusals))
        });
    }

    /// Writes the output of `machine`, as far as the streams take it.
    pub fn write(&mut self, machine: &mut impl Endpoint) {
        self.agenda.write(|link| {
            if let Some(stream) = self.open.get_mut(&link).filter(|it| it.may_write) {
                stream.may_write = streams::write(machine, link, |slices| stream.connection.write(slices));
                // An error of the stream shows again at its next read or write.
                let _ = stream.connection.socket().flush();
            }
        });
    }
}
