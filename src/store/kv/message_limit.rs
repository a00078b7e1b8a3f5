//! Refuses a write whose messages a node could not hold, before the write enters the log.
//!
//! A node collects all messages of an entry before it delivers the first. If they do not fit into its memory, it can
//! only close its subscribers, because the write has taken effect. Memory differs between nodes, so the state machine
//! cannot decide this. The client's node checks a command or a transaction, and the leader checks a script's effects.
//!
//! The check does not run the write, so it assumes that every named key changes.

use super::batches::transaction;
use super::encoding::READ_BIT;
use super::scripts::effects;
use super::store::Classes;
use super::table;
use crate::budget::MESSAGES_OF_ENTRY;

pub(crate) const TOO_MANY_MESSAGES: &str =
    "ERR the messages for subscribers would not fit into memory, and nothing was done";

/// The memory of a message without its key, or without its channel and payload, in bytes.
const OVERHEAD: usize = 152;

/// What is left of the limit for the messages of one entry.
pub(crate) struct MessageLimit {
    events: Classes,
    bytes: usize,
    count: usize,
    is_exceeded: bool,
}

impl MessageLimit {
    /// The length in bytes below which an encoded write cannot reach the limit.
    pub(crate) const HARMLESS: usize = 8 << 10;

    /// Returns a limit of `bytes`. `events` is the value of `notify-keyspace-events`.
    pub(crate) fn new(events: &[u8], bytes: usize) -> Self {
        Self {
            events: Classes::parse(events).unwrap_or_default(),
            bytes,
            count: MESSAGES_OF_ENTRY,
            is_exceeded: false,
        }
    }

    /// Returns whether the messages of an encoded command or transaction fit.
    pub(crate) fn admits(mut self, packed: &[u8]) -> bool {
        match packed.split_first() {
            _ if self.events.messages_for_key("") == 0 => true,
            Some((&transaction::WRITES, all)) => {
                transaction::parts(all).is_none_or(|(_, mut commands)| commands.all(|it| self.take(it)))
            }
            _ => self.take(packed),
        }
    }

    /// Counts the messages of one command or effect of a script, and returns whether they fit.
    pub(in crate::kv) fn take(&mut self, packed: &[u8]) -> bool {
        match packed.first() {
            Some(&effects::PUBLISH) => self.add(1, packed.len()),
            Some(opcode) if opcode & READ_BIT == 0 => {
                if let Some((_, operation, arguments)) = table::find(packed) {
                    let count = self.events.messages_for_key(operation.name);
                    _ = (operation.keys)(arguments, &mut |key| self.add(count, key.len()));
                }
            }
            Some(_) | None => {}
        }
        !self.is_exceeded
    }

    /// A node keeps the message that crosses the limit in bytes, so a single long message always fits.
    fn add(&mut self, count: usize, len: usize) {
        self.is_exceeded |= count > self.count || (count > 0 && self.bytes == 0);
        self.count = self.count.saturating_sub(count);
        self.bytes = self.bytes.saturating_sub(count * (len + OVERHEAD));
    }
}
