//! Closes client sockets without losing replies. The `Connection` decides when it may close. This file makes
//! sure that replies which are still in the kernel's send buffer reach the client too.

use quorate::gateway;
use quorate::node;
use quorate::replica::StateMachine;
use quorate::time::{Micros, Now};

use super::{Client, Clients, lingering_close};

impl Clients {
    /// Checks whether clients that are owed the reply to a write, and have shown no progress for `patience`,
    /// are in fact still reading. The check is an attempt to write to their sockets.
    pub(super) fn probe_silent_clients(&mut self, now: Now, patience: Micros) {
        let is_silent = |it: &Client| it.connection.owes_reply() && !it.connection.is_reading(now, patience);
        for key in self.keys(is_silent) {
            let Some(client) = self.clients.get_mut(key) else { continue };
            if client.has_read_more(now, &mut self.bytes_out) {
                // Queue the client for the next flush even if no output is left, because the flush also closes
                // finished connections and resets timers.
                client.in_dirty = true;
                self.dirty.push(key);
            }
        }
    }

    /// Returns whether a graceful shutdown has to wait because the reply to a write is still being delivered to
    /// a client that is reading.
    pub(crate) fn are_delivering(&mut self, now: Now, can_serve: bool) -> bool {
        self.probe_silent_clients(now, gateway::Stop::PATIENCE);
        self.lingering.is_delivering(now.mono, gateway::Stop::PATIENCE)
            || self.clients.iter().any(|(_, client)| client.connection.delays_stop(now, can_serve))
    }

    /// Returns the number of clients that have not yet been sent the reply to a write.
    pub(crate) fn owed_replies(&self) -> usize {
        self.clients.iter().filter(|(_, client)| client.connection.owes_reply()).count()
    }

    /// Closes a connection without writing the rest of its output. If all replies to writes are already in the
    /// kernel's send buffer, uses a lingering close so that they still reach the client.
    #[cold]
    pub(super) fn cut<S: StateMachine>(&mut self, now: Micros, key: u64, events: &mut Vec<node::Event<S>>) {
        if self
            .clients
            .get(key)
            .is_some_and(|it| it.connection.has_sent_writes() && !it.connection.owes_reply())
        {
            self.close(now, key, events);
        } else {
            self.remove(key, events);
        }
    }

    /// Closes a connection whose last reply has been written. Uses a lingering close unless the client has
    /// already closed its end.
    #[cold]
    pub(super) fn close<S: StateMachine>(&mut self, now: Micros, key: u64, events: &mut Vec<node::Event<S>>) {
        let Some(client) = self.forget(key) else { return };
        events.push(node::Event::ConnectionClosed { connection: key });
        let mut socket = client.stream.finish();
        if !(client.ended && client.ending) && self.registry.deregister(&mut socket).is_ok() {
            let is_hopeless = client.connection.has_read_garbage();
            let time = if is_hopeless { lingering_close::SHORT } else { lingering_close::LONG };
            self.lingering.add(now, socket, time, client.connection.has_sent_writes());
        }
        self.discard(client.connection);
    }

    /// Removes a client and tells the node that the connection is closed. The socket closes immediately, which is
    /// appropriate when it has failed or the client has stopped reading.
    #[cold]
    pub(super) fn remove<S: StateMachine>(&mut self, key: u64, events: &mut Vec<node::Event<S>>) {
        let Some(client) = self.forget(key) else { return };
        events.push(node::Event::ConnectionClosed { connection: key });
        self.discard(client.connection);
    }

    /// Frees a closed connection, or leaves that to another thread if it holds as much as a few hundred subscriptions.
    fn discard(&mut self, connection: gateway::Connection) {
        if connection.memory() > 128 << 10 {
            self.garbage.push(connection);
        }
    }

    /// Removes a client without notifying the node.
    pub(super) fn forget(&mut self, key: u64) -> Option<Client> {
        let mut client = self.clients.remove(key)?;
        self.memory.forget(&mut client.connection);
        self.timers.cancel(key, client.timer);
        self.refused.full += u64::from(self.reserve.remove(&key) && !client.connection.is_logged_in());
        Some(client)
    }
}
