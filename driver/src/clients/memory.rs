//! Keeps the total memory of all clients within `maxmemory-clients`.
//!
//! Many clients that send large commands at the same time are not misbehaving, and their bytes can wait in the
//! socket buffers. So while memory is tight, such clients take turns: only a few at a time get an upload turn
//! (`Turn`) and are read. If the budget is still exceeded, the connections that use the most memory are closed.
//!
//! [`ClientMemory`](quorate::gateway::ClientMemory) makes the other decisions: which clients to evict, and
//! which client's write may run next when the replies to writes have used up their share of the budget.
//!
//! Memory counts as tight once a quarter of the budget is in use.
//!
//! # Long replies
//!
//! The reply to a write must not be dropped, so the only way to bound such replies is to delay the writes.
//! Before a write that returns data runs, its connection reserves as many bytes as its recent replies had. If
//! the budget for unread replies is used up, the write waits until its client has read its earlier replies. It
//! waits for other clients only if the reservations exceed a quarter of the free memory. Memory counts as free
//! up to critical pressure, or without a limit up to half of the machine's memory. All unread replies together
//! get at most a quarter of the limit, or of that half.
//!
//! Most writes never wait: those that return no data, such as `SET` and `DEL`, and all writes of a connection
//! whose recent replies had at most 16 KiB. If no waiting write has been admitted for 5 s, because earlier
//! writes fail or their clients do not read, the waiting writes get `TRYAGAIN` and have not run. `quorate
//! health` warns of clients that do not read.
//!
//! A new connection has no recent replies. It reserves 256 KiB for a command that returns one element, and 4
//! MiB for a command that returns many. Such a guess waits at most a second for clients that do not read,
//! unless they have unread replies to the same command.
//!
//! A new connection may have 32 pending commands whose replies may be long. Later it may have as many as fit
//! into 16 MiB, up to 256, judged by its last replies. For example, if those had 1 MiB each, 16 commands of a
//! pipeline are in progress at a time.

use std::collections::VecDeque;

use quorate::gateway::Connection;
use quorate::node;
use quorate::replica::StateMachine;
use quorate::time::{Micros, Now};

use super::{Client, Clients};

/// While memory is tight, a client with at least this many bytes of buffered input must wait for an upload turn
/// before more is read.
const LONG_INPUT: usize = 32 << 10;

/// The number of bytes of the memory budget per concurrent upload turn. A command larger than half of this
/// counts as several turns.
const BYTES_PER_TURN: usize = 32 << 20;

/// A client loses its upload turn if it sends fewer than [`LONG_INPUT`] bytes within this many microseconds.
/// Otherwise the turn lasts until the command is complete.
const PATIENCE: Micros = 250_000;

/// The clients that may currently send large commands (`turns`), and the queue of clients that are waiting to
/// do so.
#[derive(Debug, Default)]
pub(super) struct Uploads {
    turns: Vec<Turn>,
    waiting: VecDeque<u64>,
}

#[derive(Debug)]
struct Turn {
    key: u64,
    /// The number of bytes in the client's input buffer when the turn was last renewed.
    input: usize,
    ends_at: Micros,
}

impl Turn {
    /// Extends the upload turn if the client has made enough progress, given that it has `input` bytes
    /// buffered. Returns whether the turn continues. A shrinking buffer means that the command is complete.
    fn renew(&mut self, now: Micros, input: usize) -> bool {
        if input >= self.input + LONG_INPUT {
            (self.input, self.ends_at) = (input, now + PATIENCE);
        }
        input >= self.input && now < self.ends_at
    }
}

impl Clients {
    /// Sets the memory budget of all clients, and the [hard
    /// limit](quorate::gateway::ClientMemory::set_hard_limit) for replies to writes. Both are in bytes, and 0
    /// means unlimited.
    pub(crate) fn limit_memory(&mut self, budget: u64, hard_limit: u64) {
        let bytes = |limit| usize::try_from(limit).ok().filter(|it| *it > 0).unwrap_or(usize::MAX);
        self.memory.set_limit(bytes(budget));
        self.memory.set_hard_limit(bytes(hard_limit).max(bytes(budget)));
    }

    /// See [`ClientMemory::set_free_memory`](quorate::gateway::ClientMemory::set_free_memory).
    pub(crate) fn set_free_memory(&mut self, free: u64, most: u64) {
        let [free, most] = [free, most].map(|bytes| bytes.try_into().unwrap_or(usize::MAX));
        self.memory.set_free_memory(free, most);
    }

    /// Enforces the memory budget at the end of an event loop turn: evicts clients if necessary, and lets
    /// waiting writes and uploads proceed if memory allows.
    pub(super) fn keep_budget<S: StateMachine>(&mut self, now: Now, events: &mut Vec<node::Event<S>>) {
        if self.memory.may_be_exceeded() {
            self.evict(now, events);
        }
        if self.memory.is_search_due(now) {
            self.drop_stalled(now, events);
        }
        while let Some(key) = self.memory.next_in_line()
            && let Some(client) = self.clients.get_mut(key)
        {
            self.memory.count(&mut client.connection);
            client.arm(key, &mut self.timers);
        }
        self.take_turns(now.mono);
    }

    /// Returns whether reads from this client are throttled: more than a quarter of the budget is in use, and
    /// the client has no upload turn. A throttled client can still send short commands.
    #[inline]
    pub(super) fn is_rationed(&self, key: u64) -> bool {
        self.memory.used() > self.memory.limit() / 4 && self.uploads.turns.iter().all(|turn| turn.key != key)
    }

    /// Queues a throttled client for an upload turn if it has buffered at least `LONG_INPUT` bytes and has more
    /// to send.
    #[cold]
    pub(super) fn line_up(&mut self, key: u64) {
        let client = self.clients.get_mut(key).filter(|it| it.readable && it.wants_input());
        if let Some(client) = client.filter(|it| it.connection.input_bytes() >= LONG_INPUT) {
            client.awaits_turn = true;
            self.uploads.waiting.push_back(key);
        }
    }

    /// Ends the upload turns that are finished or have timed out. Then gives turns to waiting clients as far as
    /// the budget allows, unless the node is congested.
    fn take_turns(&mut self, now: Micros) {
        let Uploads { turns, waiting } = &mut self.uploads;
        turns.retain_mut(|turn| {
            self.clients.get(turn.key).is_some_and(|it| turn.renew(now, it.connection.input_bytes()))
        });
        let weight = |client: Option<&Client>| {
            client.map_or(0, |it| it.connection.announced_bytes()).div_ceil(BYTES_PER_TURN / 2).max(1)
        };
        while !self.runs.is_congested()
            && let Some(&key) = waiting.front()
        {
            let taken: usize = turns.iter().map(|turn| weight(self.clients.get(turn.key))).sum();
            if taken > 0
                && taken + weight(self.clients.get(key)) > self.memory.limit().div_ceil(BYTES_PER_TURN)
            {
                return;
            }
            waiting.pop_front();
            let Some(client) = self.clients.get_mut(key) else { continue };
            turns.push(Turn { key, input: client.connection.input_bytes(), ends_at: now + PATIENCE });
            client.awaits_turn = false;
            client.queue(key, &mut self.ready, &mut self.dirty);
        }
    }

    /// Evicts the connections that use the most memory if the total exceeds the budget.
    #[cold]
    fn evict<S: StateMachine>(&mut self, now: Now, events: &mut Vec<node::Event<S>>) {
        for key in self.memory.victims(self.clients.iter().map(|(_, client)| &client.connection)) {
            self.log_eviction(
                key,
                "all together exceed maxmemory-clients; let it read its replies sooner, or raise that",
            );
            let Some(client) = self.clients.get_mut(key) else { continue };
            if client.connection.evict() {
                self.cut(now.mono, key, events);
            } else {
                client.awaits_turn = false;
                self.after_step(now, key, events);
            }
        }
    }

    /// Disconnects clients that have stopped reading while their unread replies to writes occupy the memory
    /// budget.
    #[cold]
    fn drop_stalled<S: StateMachine>(&mut self, now: Now, events: &mut Vec<node::Event<S>>) {
        self.probe_silent_clients(now, Connection::PATIENCE);
        for key in self.memory.stalled(now, self.clients.values_mut().map(|client| &mut client.connection)) {
            self.log_eviction(key, "does not read; its writes have run, and their replies are lost");
            self.remove(key, events);
        }
    }

    fn log_eviction(&mut self, key: u64, reason: &str) {
        let Some(client) = self.clients.get(key) else { return };
        let from = client.stream.socket.peer_addr().map(|it| format!(" at {it}")).unwrap_or_default();
        let kib = client.connection.memory() >> 10;
        self.evicted += 1;
        self.handshakes
            .log(&format!("closed the connection of client {key}{from}: it holds {kib} KiB, and {reason}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_upload_loses_its_turn_when_it_finishes_or_is_too_slow() {
        let goes_on = |now, input| Turn { key: 0, input: LONG_INPUT, ends_at: PATIENCE }.renew(now, input);
        assert!(goes_on(1, LONG_INPUT) && goes_on(PATIENCE, 2 * LONG_INPUT));
        assert!(!goes_on(1, 0) && !goes_on(PATIENCE, LONG_INPUT + 1));
    }
}
