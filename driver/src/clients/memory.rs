//! Keeps all clients within `maxmemory-clients`.
//!
//! A crowd that sends long commands at once has done nothing wrong, and its bytes can wait in the sockets. So while
//! memory is tight, such clients take turns. If the budget is exceeded all the same, the largest are closed.

use std::collections::VecDeque;

use quorate::node;
use quorate::replica::StateMachine;
use quorate::time::Micros;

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
    /// Sets the budget in bytes. 0 is none.
    pub(crate) fn limit_memory(&mut self, bytes: u64) {
        self.memory.set_limit(usize::try_from(bytes).ok().filter(|it| *it > 0).unwrap_or(usize::MAX));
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
    pub(super) fn take_turns(&mut self, now: Micros) {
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

    /// Closes the largest connections if all together exceed the budget.
    #[cold]
    pub(super) fn evict<S: StateMachine>(&mut self, events: &mut Vec<node::Event<S>>) {
        for key in self.memory.victims(self.clients.iter().map(|(_, client)| &client.connection)) {
            let Some(client) = self.remove(key, events) else { continue };
            let from = client.stream.socket.peer_addr().map(|it| format!(" at {it}")).unwrap_or_default();
            self.evicted += 1;
            self.handshakes.log(&format!(
                "closed the connection of client {key}{from}: it holds {} KiB, and all together exceed \
                 maxmemory-clients; let it read its replies sooner, or raise that",
                client.connection.memory() >> 10
            ));
        }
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
