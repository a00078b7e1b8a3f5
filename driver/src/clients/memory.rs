//! Keeps all clients within `maxmemory-clients`.
//!
//! A crowd that sends long commands at once has done nothing wrong, and its bytes can wait in the sockets. So while
//! memory is tight, such clients take turns. If the budget is exceeded all the same, the largest are closed.
//!
//! [`ClientMemory`](quorate::gateway::ClientMemory) decides about everything else: whom to evict, and whose write
//! may run next when the replies to writes have used up their part of the budget.

use std::collections::VecDeque;

use quorate::gateway::Connection;
use quorate::node;
use quorate::replica::StateMachine;
use quorate::time::{Micros, Now};

use super::{Client, Clients};

/// From so many bytes of input on, a client needs a turn.
const LONG_INPUT: usize = 32 << 10;

/// There is one turn for so many bytes of the budget. A command of more than half of that counts for several.
const BYTES_PER_TURN: usize = 32 << 20;

/// A turn ends with its command, or if it brings less than [`LONG_INPUT`] in this time. Microseconds.
const PATIENCE: Micros = 250_000;

/// The clients whose long input is being read, and those that wait for that.
#[derive(Debug, Default)]
pub(super) struct Uploads {
    turns: Vec<Turn>,
    waiting: VecDeque<u64>,
}

#[derive(Debug)]
struct Turn {
    key: u64,
    /// The client's input when the turn was last renewed.
    input: usize,
    ends_at: Micros,
}

impl Turn {
    /// Whether it goes on, now that its client has so much `input`.
    fn renew(&mut self, now: Micros, input: usize) -> bool {
        if input >= self.input + LONG_INPUT {
            (self.input, self.ends_at) = (input, now + PATIENCE);
        }
        input >= self.input && now < self.ends_at
    }
}

impl Clients {
    /// Sets the budget, and the [hard limit](quorate::gateway::ClientMemory::set_hard_limit) for replies to writes.
    /// Both are bytes, and 0 is none.
    pub(crate) fn limit_memory(&mut self, budget: u64, hard_limit: u64) {
        let bytes = |limit| usize::try_from(limit).ok().filter(|it| *it > 0).unwrap_or(usize::MAX);
        self.memory.set_limit(bytes(budget));
        self.memory.set_hard_limit(bytes(hard_limit).max(bytes(budget)));
    }

    /// Does what the budget asks for at the end of a turn.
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

    /// Whether a client may only be read as far as short commands need.
    #[inline]
    pub(super) fn is_rationed(&self, key: u64) -> bool {
        self.memory.used() > self.memory.limit() / 4 && self.uploads.turns.iter().all(|turn| turn.key != key)
    }

    /// Lets a rationed client wait for a turn if it needs one.
    #[cold]
    pub(super) fn line_up(&mut self, key: u64) {
        let client = self.clients.get_mut(key).filter(|it| it.readable && it.wants_input());
        if let Some(client) = client.filter(|it| it.connection.input_bytes() >= LONG_INPUT) {
            client.awaits_turn = true;
            self.uploads.waiting.push_back(key);
        }
    }

    /// Ends turns and begins others, unless the node is congested.
    fn take_turns(&mut self, now: Micros) {
        let Uploads { turns, waiting } = &mut self.uploads;
        turns.retain_mut(|turn| {
            self.clients.get(turn.key).is_some_and(|it| turn.renew(now, it.connection.input_bytes()))
        });
        let weight = |client: Option<&Client>| {
            client.map_or(0, |it| it.connection.announced_bytes()).div_ceil(BYTES_PER_TURN / 2).max(1)
        };
        while self.held.is_none()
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

    /// Ends the largest connections if all together exceed the budget.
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

    /// Drops the clients that keep the memory for the replies to writes, and do not read.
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
    fn a_turn_ends_with_its_command_or_when_bytes_only_trickle() {
        let goes_on = |now, input| Turn { key: 0, input: LONG_INPUT, ends_at: PATIENCE }.renew(now, input);
        assert!(goes_on(1, LONG_INPUT) && goes_on(PATIENCE, 2 * LONG_INPUT));
        assert!(!goes_on(1, 0) && !goes_on(PATIENCE, LONG_INPUT + 1));
    }
}
