//! Performs the first read or write of an event loop turn for many clients in one system call, through the
//! [ring](super::ring).
//!
//! This is only a fast path. Whatever a client has left to read or write afterwards uses ordinary system calls.

use std::mem;
use std::os::fd::AsFd;

use quorate::node;
use quorate::replica::StateMachine;

use super::Clients;
use super::client::Client;
use super::ring::BATCH;

/// The minimum number of clients for a batch. With fewer, `io_uring` would save at most one system call.
const MIN_CLIENTS: usize = 3;

impl Clients {
    /// Reads in batches from the clients in `keys` that do not use TLS and have recently sent only short
    /// requests.
    pub(super) fn read_batch<S: StateMachine>(&mut self, keys: &[u64], events: &mut Vec<node::Event<S>>) {
        let Some(mut ring) = self.ring.take_if(|_| keys.len() >= MIN_CLIENTS) else { return };
        let chosen = self.choose(keys, Client::can_read_in_batch);
        for batch in chosen.chunks(BATCH) {
            let clients = batch.iter().map_while(|&key| self.clients.get(key));
            let results = ring.receive(&mut clients.map(|it| it.stream.socket.as_fd()));
            for (&key, read) in batch.iter().zip(results) {
                let Some(client) = self.clients.get_mut(key) else { continue };
                client.connection.lend(&mut self.spares);
                let read = client.receive(read, &mut self.bytes_in);
                self.after_read(key, read, events);
            }
        }
        (self.ring, self.chosen) = (Some(ring), chosen);
    }

    /// Writes in batches to the clients in `keys` that do not use TLS.
    pub(super) fn write_batch<S: StateMachine>(&mut self, keys: &[u64], events: &mut Vec<node::Event<S>>) {
        let Some(mut ring) = self.ring.take_if(|_| keys.len() >= MIN_CLIENTS) else { return };
        let chosen = self.choose(keys, Client::can_write_in_batch);
        for batch in chosen.chunks(BATCH) {
            let clients = batch.iter().map_while(|&key| self.clients.get(key));
            let results = ring.send(clients.map(|it| (it.stream.socket.as_fd(), it.connection.output())));
            for (&key, written) in batch.iter().zip(results) {
                let Some(client) = self.clients.get_mut(key) else { continue };
                if client.after_write(written, &mut self.bytes_out).is_err() {
                    self.remove(key, events);
                }
            }
        }
        (self.ring, self.chosen) = (Some(ring), chosen);
    }

    fn choose(&mut self, keys: &[u64], fits: impl Fn(&Client) -> bool) -> Vec<u64> {
        let mut chosen = mem::take(&mut self.chosen);
        chosen.clear();
        chosen.extend(keys.iter().filter(|&&key| self.clients.get(key).is_some_and(&fits)));
        chosen
    }
}
