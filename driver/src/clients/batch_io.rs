//! The first read or write of a turn, for many clients at once through the [ring](super::ring).
//!
//! It is only a shortcut: whatever it leaves undone, each client then does by itself.

use std::mem;
use std::os::fd::AsFd;

use quorate::node;
use quorate::replica::StateMachine;

use super::Clients;
use super::client::Client;
use super::ring::BATCH;

/// With fewer clients, the ring would save one system call at most.
const LEAST: usize = 3;

impl Clients {
    /// Reads from those of `names` that send short requests in plain text.
    pub(super) fn read_together<S: StateMachine>(&mut self, names: &[u64], events: &mut Vec<node::Event<S>>) {
        let Some(mut ring) = self.ring.take_if(|_| names.len() >= LEAST) else { return };
        let chosen = self.choose(names, Client::reads_together);
        for batch in chosen.chunks(BATCH) {
            let clients = batch.iter().map_while(|&name| self.clients.get(name));
            let results = ring.receive(&mut clients.map(|it| it.stream.socket.as_fd()));
            for (&name, read) in batch.iter().zip(results) {
                let Some(client) = self.clients.get_mut(name) else { continue };
                client.connection.lend(&mut self.spares);
                let read = client.receive(read, &mut self.bytes_in);
                self.after_read(name, read, events);
            }
        }
        (self.ring, self.chosen) = (Some(ring), chosen);
    }

    /// Writes to those of `names` that use plain text.
    pub(super) fn write_together<S: StateMachine>(
        &mut self,
        names: &[u64],
        events: &mut Vec<node::Event<S>>,
    ) {
        let Some(mut ring) = self.ring.take_if(|_| names.len() >= LEAST) else { return };
        let chosen = self.choose(names, Client::writes_together);
        for batch in chosen.chunks(BATCH) {
            let clients = batch.iter().map_while(|&name| self.clients.get(name));
            let results = ring.send(clients.map(|it| (it.stream.socket.as_fd(), it.connection.output())));
            for (&name, written) in batch.iter().zip(results) {
                let Some(client) = self.clients.get_mut(name) else { continue };
                if client.after_write(written, &mut self.bytes_out).is_err() {
                    self.remove(name, events);
                }
            }
        }
        (self.ring, self.chosen) = (Some(ring), chosen);
    }

    fn choose(&mut self, names: &[u64], fits: impl Fn(&Client) -> bool) -> Vec<u64> {
        let mut chosen = mem::take(&mut self.chosen);
        chosen.clear();
        chosen.extend(names.iter().filter(|&&name| self.clients.get(name).is_some_and(&fits)));
        chosen
    }
}
