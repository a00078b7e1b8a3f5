//! The connections of clients: reads their lines, and writes one line of reply for each.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use mio::net::TcpListener;
use mio::{Events, Interest, Registry, Token};

use crate::Result;
use crate::host::Host;
use crate::socket::Socket;

/// The token of the listener. Each client has a higher token.
const LISTENER: Token = Token(1);

/// The maximum length of a line, in bytes.
const MAX_LINE: usize = 100;

/// A client's further lines wait while it has this many requests in progress, or this many bytes of unread replies.
const MAX_PENDING: usize = 8 << 10;
const MAX_UNREAD: usize = 1 << 20;

struct Client {
    socket: Socket,
    /// The number of lines that have no reply yet.
    pending: usize,
    /// Whether the client has closed its side. Its replies are still written.
    has_ended: bool,
}

impl Client {
    /// Returns the length of the next line, if that is complete and may be taken.
    fn next_line(&self) -> Option<usize> {
        let has_room = self.pending < MAX_PENDING && self.socket.output.len() < MAX_UNREAD;
        Some(
            self.socket.input.iter().take(MAX_LINE).position(|byte| *byte == b'\n').filter(|_| has_room)? + 1,
        )
    }

    /// Returns whether nothing is left to do, because the input has ended or its next line is too long.
    fn is_finished(&self) -> bool {
        let is_answered = self.pending == 0 && self.socket.output.is_empty() && self.next_line().is_none();
        is_answered && (self.has_ended || self.socket.input.len() >= MAX_LINE)
    }
}

pub struct Clients {
    listener: TcpListener,
    clients: BTreeMap<u64, Client>,
    last_token: usize,
}

impl Clients {
    pub fn new(address: SocketAddr, registry: &Registry) -> Result<Self> {
        let mut listener = TcpListener::bind(address)?;
        registry.register(&mut listener, LISTENER, Interest::READABLE)?;
        Ok(Self { listener, clients: BTreeMap::new(), last_token: LISTENER.0 })
    }

    /// Returns whether lines are waiting for the next turn.
    pub fn have_lines(&self) -> bool {
        self.clients.values().any(|client| client.next_line().is_some())
    }

    /// Accepts connections, reads the sockets that `events` name, and passes their lines to `host`.
    pub fn receive(&mut self, events: &Events, registry: &Registry, host: &mut Host) {
        for token in events.iter().map(|event| event.token()) {
            while token == LISTENER
                && let Ok((stream, _)) = self.listener.accept()
            {
                self.last_token += 1;
                if let Ok(socket) = Socket::new(stream, registry, Token(self.last_token)) {
                    self.clients
                        .insert(self.last_token as u64, Client { socket, pending: 0, has_ended: false });
                }
            }
            if let Some(client) = self.clients.get_mut(&(token.0 as u64)).filter(|it| !it.has_ended) {
                client.has_ended = client.socket.fill().is_err();
            }
        }
        for (&id, client) in &mut self.clients {
            while let Some(len) = client.next_line() {
                client.pending += 1;
                perform(id, &client.socket.input.split_to(len), host);
            }
        }
    }

    /// Writes the replies that `host` has.
    pub fn answer(&mut self, host: &mut Host) {
        for (id, line) in host.replies.drain(..) {
            if let Some(client) = self.clients.get_mut(&id) {
                client.pending -= 1;
                client.socket.output.extend_from_slice(line.as_bytes());
                client.socket.output.extend_from_slice(b"\n");
            }
        }
        self.clients.retain(|_, client| client.socket.flush().is_ok() && !client.is_finished());
    }
}

fn perform(client: u64, line: &[u8], host: &mut Host) {
    let mut words = str::from_utf8(line).unwrap_or_default().split_ascii_whitespace();
    let verb = words.next().unwrap_or_default();
    match (verb, words.map(|word| word.parse().ok()).collect::<Option<Vec<u64>>>().as_deref()) {
        ("add", Some(&[group, number])) => host.request(client, group, Some(number)),
        ("get", Some(&[group])) => host.request(client, group, None),
        ("create", Some(&[first, last])) => host.create(client, first..=last),
        ("remove", Some(&[first, last])) => host.remove(client, first..=last),
        ("spread", Some([])) => host.spread(client),
        ("stats", Some([])) => host.report(client),
        _ => host.replies.push((client, "error: not a command; nothing was done".into())),
    }
}
