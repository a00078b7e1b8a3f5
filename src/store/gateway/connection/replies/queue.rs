//! The reply queue, which puts replies into the order of their commands.
//!
//! Each command gets an entry with a consecutive number, which also identifies its request to the node. Replies
//! may arrive in any order, but only the entry at the front can leave the queue. The queue also counts the
//! pending requests by kind, which the connection uses to order reads and writes and to apply backpressure.

use alloc::collections::VecDeque;

use bytes::Bytes;

use crate::gateway::connection::Kind;
use crate::gateway::connection::admission::reservation::Forecast;
use crate::gateway::process::CommandStats;
use crate::gateway::reply::{Protocol, Reply};
use crate::gateway::table::CommandId;
use crate::time::Micros;

/// The target for the total size of the replies to a connection's pending commands, in bytes. `Window` derives
/// its size from this.
const REPLIES_AHEAD: usize = 16 << 20;

/// The initial number of pending commands whose replies may be long. While the replies are short, the limit
/// grows up to `MAX_WINDOW`.
const FIRST_WINDOW: usize = 32;
const MAX_WINDOW: usize = 256;

/// The maximum capacity, in commands, that an empty queue keeps allocated.
const KEPT: usize = 64;

/// The metadata that accompanies a command until its reply is written: what the statistics need, and flags for
/// handling the reply.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::gateway) struct Stamp {
    /// The id of the command, or `None` for an unknown command or malformed input.
    pub(in crate::gateway::connection) command: Option<CommandId>,
    /// The index of the subcommand among the command's subcommands, if there is a subcommand.
    pub(in crate::gateway::connection) part: Option<u8>,
    /// The time at which the command was parsed. Its latency is measured from here.
    pub(in crate::gateway::connection) parsed: Micros,
    /// Whether the command was refused before it reached the node.
    pub(in crate::gateway::connection) rejected: bool,
    /// Flags for special handling of the reply: a combination of `SILENT`, `TRACKED`, `SAID` and `INVALID`.
    pub(in crate::gateway::connection) marks: u8,
}

impl Stamp {
    /// Flag: CLIENT REPLY suppresses the reply to this command.
    pub(in crate::gateway::connection) const SILENT: u8 = 1;
    /// Flag: the command reads keys that the client may cache (CLIENT TRACKING).
    pub(in crate::gateway::connection) const TRACKED: u8 = 2;
    /// Flag: the command's arguments are stored in `Timing::said`, to be added to the slow log when the reply
    /// is written.
    pub(in crate::gateway::connection) const SAID: u8 = 4;
    /// Flag: the command was refused for a reason that holds on every node, such as a wrong number of
    /// arguments. No earlier attempt can have run.
    pub(in crate::gateway::connection) const INVALID: u8 = 8;

    /// Records the command and its latency in the statistics. Called when its reply is ready to be written.
    pub(in crate::gateway::connection) fn count(&self, now: Micros, failed: bool, stats: &CommandStats) {
        if let (Some(part), Some(command)) = (self.part, self.command) {
            stats.count_part(
                command,
                part,
                (!self.rejected).then(|| now.saturating_sub(self.parsed)),
                failed,
            );
        }
        match self.command {
            Some(command) if self.rejected => stats.rejected(command),
            Some(command) => stats.answered(command, now.saturating_sub(self.parsed), failed),
            None => {}
        }
    }
}

/// An entry of the reply queue: one command and, once it is answered, its reply.
#[derive(Debug)]
struct QueuedCommand {
    kind: Kind,
    protocol: Protocol,
    stamp: Stamp,
    /// The size of the request, in bytes, while it is pending.
    bytes: usize,
    /// The hash slot of the command's first key, for a `MOVED` redirect.
    slot: u16,
    /// Whether the reply may be long, so that the command counts towards the [`Window`].
    may_be_long: bool,
    /// The number of bytes reserved for the reply, if the command is a write that returns data.
    reserved: Option<u32>,
    reply: Option<Reply>,
}

/// Limits the number of pending commands whose replies may be long.
///
/// A command cannot be cancelled once its reply turns out to be too large, so the limit is based on recent
/// replies. After each reply it becomes `REPLIES_AHEAD` divided by that reply's size, but at most doubles. For
/// example, after a reply of 4 MiB, four such commands may be pending.
#[derive(Debug)]
struct Window {
    used: usize,
    size: usize,
}

impl Default for Window {
    fn default() -> Self {
        Self { used: 0, size: FIRST_WINDOW }
    }
}

impl Window {
    #[cold]
    fn answered(&mut self, bytes: usize) {
        self.used -= 1;
        self.size = (REPLIES_AHEAD / bytes.max(1)).min(2 * self.size).clamp(1, MAX_WINDOW);
    }
}

/// The commands of a connection whose replies have not moved to the output buffer yet, in the order in which
/// they were parsed.
#[derive(Debug, Default)]
pub(in crate::gateway::connection) struct Queue {
    places: VecDeque<QueuedCommand>,
    /// The number of the first command in the queue.
    first: u64,
    pending: Pending,
    /// The queue number of the most recent write plus 1, or 0 if the connection has not sent a write.
    pub(in crate::gateway::connection) writes_end: u64,
    window: Window,
    pub(in crate::gateway::connection) forecast: Forecast,
    /// Push messages that wait until the first reply, which is being streamed in chunks, is complete.
    behind_chunks: alloc::vec::Vec<u8>,
    /// The total size of the replies that are stored in the queue, in bytes.
    reply_bytes: usize,
}

/// The numbers of commands that have not been answered yet, by kind.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(in crate::gateway::connection) struct Pending {
    pub(in crate::gateway::connection) writes: usize,
    pub(in crate::gateway::connection) logged_reads: usize,
    pub(in crate::gateway::connection) reads: usize,
    pub(in crate::gateway::connection) lists: usize,
    /// The total size of the pending commands, in bytes.
    pub(in crate::gateway::connection) bytes: usize,
}

impl Pending {
    pub(in crate::gateway::connection) fn is_empty(&self) -> bool {
        self.logged() == 0 && self.reads == 0 && self.lists == 0
    }

    /// Returns the number of pending commands that go through the Raft log: writes and logged reads.
    pub(in crate::gateway::connection) fn logged(&self) -> usize {
        self.writes + self.logged_reads
    }

    fn count(&mut self, kind: Kind) -> &mut usize {
        match kind {
            Kind::Write => &mut self.writes,
            Kind::LoggedRead => &mut self.logged_reads,
            Kind::Read => &mut self.reads,
            Kind::List => &mut self.lists,
        }
    }
}

/// The kind and hash slot of a command that is waiting for its reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::gateway::connection) struct Waiting {
    pub(in crate::gateway::connection) kind: Kind,
    pub(in crate::gateway::connection) slot: u16,
}

impl Queue {
    /// Returns the number that the next command will get.
    pub(in crate::gateway::connection) fn next(&self) -> u64 {
        self.first.wrapping_add(self.places.len() as u64)
    }

    /// Adds a command whose reply is still to come from the node or the driver, and returns its number.
    pub(in crate::gateway::connection) fn wait(
        &mut self,
        kind: Kind,
        protocol: Protocol,
        stamp: Stamp,
        bytes: usize,
        slot: u16,
    ) -> u64 {
        let number = self.next();
        *self.pending.count(kind) += 1;
        self.pending.bytes = self.pending.bytes.saturating_add(bytes);
        if kind == Kind::Write {
            self.writes_end = number.wrapping_add(1);
        }
        let (may_be_long, reserved, reply) = (false, None, None);
        self.places.push_back(QueuedCommand {
            kind,
            protocol,
            stamp,
            bytes,
            slot,
            may_be_long,
            reserved,
            reply,
        });
        number
    }

    /// Returns whether a write is pending, or the reply to a write is still in the queue.
    #[inline]
    pub(in crate::gateway::connection) fn has_write(&self) -> bool {
        self.has_write_since(self.first)
    }

    /// Returns whether the reply that was just popped belonged to the most recent write.
    #[inline]
    pub(in crate::gateway::connection) fn has_popped_last_write(&self) -> bool {
        self.first == self.writes_end
    }

    /// Returns whether the command `number` or any later command was a write.
    #[inline]
    pub(in crate::gateway::connection) fn has_write_since(&self, number: u64) -> bool {
        self.writes_end > number
    }

    /// Returns whether the maximum number of commands with potentially long replies is pending, so that another
    /// such command must wait.
    pub(in crate::gateway::connection) fn is_window_full(&self) -> bool {
        self.window.used >= self.window.size
    }

    /// Allows only one pending command with a potentially long reply. Called after a chunked reply, whose
    /// length is unknown.
    pub(in crate::gateway::connection) fn narrow_window(&mut self) {
        self.window.size = 1;
    }

    /// Marks the most recently added command as having a potentially long reply, and records the bytes reserved
    /// for that reply.
    pub(in crate::gateway::connection) fn expect_long_reply(&mut self, reserved: Option<u32>) {
        if let Some(place) = self.places.back_mut() {
            (place.may_be_long, place.reserved) = (true, reserved);
            self.window.used += 1;
            self.forecast.reserved += reserved.unwrap_or(0) as usize;
        }
    }

    /// Releases the memory reserved for the reply to a blocking command, which has found nothing to return so
    /// far.
    pub(in crate::gateway::connection) fn release_reserved(&mut self) {
        self.places.iter_mut().filter_map(|place| place.reserved.as_mut()).for_each(|bytes| *bytes = 0);
        self.forecast.reserved = 0;
    }

    /// Adds a command whose reply is already known.
    pub(in crate::gateway::connection) fn answered(
        &mut self,
        protocol: Protocol,
        stamp: Stamp,
        reply: Reply,
    ) {
        self.reply_bytes = self.reply_bytes.saturating_add(reply.len());
        let kind = Kind::Read;
        self.places.push_back(QueuedCommand {
            kind,
            protocol,
            stamp,
            bytes: 0,
            slot: 0,
            may_be_long: false,
            reserved: None,
            reply: Some(reply),
        });
    }

    /// Returns the kind and hash slot of the command `number`, or `None` if it is not waiting for a reply.
    pub(in crate::gateway::connection) fn waiting(&self, number: u64) -> Option<Waiting> {
        let place = self.places.get(self.index(number)?)?;
        place.reply.is_none().then_some(Waiting { kind: place.kind, slot: place.slot })
    }

    /// Returns the number of the first command, at or after `number`, that is waiting for the reply to a
    /// request of this kind.
    #[inline]
    pub(in crate::gateway::connection) fn next_waiting(&self, number: u64, kind: Kind) -> Option<u64> {
        let from = self.index(number).unwrap_or(0);
        let waits = |place: &QueuedCommand| place.kind.of_request() == kind && place.reply.is_none();
        if self.places.get(from).is_some_and(waits) {
            return Some(self.first.wrapping_add(from as u64));
        }
        let at = self.places.range(from.min(self.places.len())..).position(waits)?;
        Some(self.first.wrapping_add((from + at) as u64))
    }

    /// Changes the kind of the `len` consecutive commands starting at `first` from `from` to `to`. Returns
    /// `false` and changes nothing unless all of them are pending and have the kind `from`.
    pub(in crate::gateway::connection) fn change_kind(
        &mut self,
        first: u64,
        len: usize,
        from: Kind,
        to: Kind,
    ) -> bool {
        let Some(first) = self.index(first).filter(|first| first + len <= self.places.len()) else {
            return false;
        };
        if !self.places.range(first..first + len).all(|place| place.kind == from && place.reply.is_none()) {
            return false;
        }
        self.places.range_mut(first..first + len).for_each(|place| place.kind = to);
        *self.pending.count(from) -= len;
        *self.pending.count(to) += len;
        true
    }

    /// Returns the number of the first pending CLIENT LIST.
    pub(in crate::gateway::connection) fn first_list(&self) -> Option<u64> {
        let waits = |place: &QueuedCommand| place.kind == Kind::List && place.reply.is_none();
        self.places.iter().position(waits).map(|index| self.first.wrapping_add(index as u64))
    }

    /// Stores the reply to the command `number`. Does nothing if that command is not pending.
    pub(in crate::gateway::connection) fn answer(&mut self, number: u64, reply: Reply) {
        let Some(mut index) = self.index(number) else { return };
        if planted!("replies-in-order-of-arrival") {
            index = self.places.iter().position(|place| place.reply.is_none()).unwrap_or(index);
        }
        let Some(place) = self.places.get_mut(index) else { return };
        if place.reply.is_some() {
            return;
        }
        let count = self.pending.count(place.kind);
        *count = count.saturating_sub(1);
        self.pending.bytes = self.pending.bytes.saturating_sub(place.bytes);
        self.reply_bytes = self.reply_bytes.saturating_add(reply.len());
        if place.may_be_long {
            self.window.answered(reply.len());
            if let Some(reserved) = place.reserved.take() {
                self.forecast.answered(reserved, &reply);
            }
        }
        place.reply = Some(reply);
    }

    fn index(&self, number: u64) -> Option<usize> {
        usize::try_from(number.checked_sub(self.first)?).ok()
    }

    /// Returns the number and the protocol version of the first command, if its reply is streamed in chunks.
    pub(in crate::gateway::connection) fn first_in_chunks(&self) -> Option<(u64, Protocol)> {
        let place = self.places.front()?;
        matches!(place.reply, Some(Reply::InChunks)).then_some((self.first, place.protocol))
    }

    #[inline]
    pub(in crate::gateway::connection) fn stamp(&mut self, number: u64) -> Option<&mut Stamp> {
        self.places.get_mut(self.index(number)?).map(|place| &mut place.stamp)
    }

    pub(in crate::gateway::connection) fn push_behind_chunks(&mut self, bytes: &[u8]) {
        self.behind_chunks.extend_from_slice(bytes);
        self.reply_bytes += bytes.len();
    }

    /// Completes the first command after its last chunk was added to the output. The push messages that waited
    /// for it take the place of its reply.
    pub(in crate::gateway::connection) fn end_chunks(&mut self) {
        if let Some(place) = self.places.front_mut() {
            place.reply = Some(Reply::Encoded(Bytes::from(core::mem::take(&mut self.behind_chunks))));
        }
    }

    /// Removes and returns the first reply, or `None` if it has not arrived completely.
    pub(in crate::gateway::connection) fn pop(&mut self) -> Option<(Protocol, Stamp, Reply)> {
        if matches!(self.places.front()?.reply, None | Some(Reply::InChunks)) {
            return None;
        }
        let QueuedCommand { protocol, stamp, reply, .. } = self.places.pop_front()?;
        let reply = reply?;
        self.first = self.first.wrapping_add(1);
        self.reply_bytes = self.reply_bytes.saturating_sub(reply.len());
        Some((protocol, stamp, reply))
    }

    /// Undoes the last [`pop`](Self::pop).
    #[cold]
    pub(in crate::gateway::connection) fn put_back(
        &mut self,
        protocol: Protocol,
        stamp: Stamp,
        reply: Reply,
    ) {
        self.answered(protocol, stamp, reply);
        self.places.rotate_right(1);
        self.first = self.first.wrapping_sub(1);
    }

    pub(in crate::gateway::connection) fn len(&self) -> usize {
        self.places.len()
    }

    pub(in crate::gateway::connection) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    pub(in crate::gateway::connection) fn pending(&self) -> Pending {
        self.pending
    }

    pub(in crate::gateway::connection) fn memory(&self) -> usize {
        self.places.capacity() * size_of::<QueuedCommand>() + self.reply_bytes
    }

    /// Frees the queue's allocation if the queue is empty and had grown for a long pipeline.
    #[inline]
    pub(in crate::gateway::connection) fn shrink(&mut self) {
        #[cold]
        #[inline(never)]
        fn free(places: &mut VecDeque<QueuedCommand>) {
            *places = VecDeque::new();
        }
        if self.places.capacity() > KEPT && self.is_empty() {
            free(&mut self.places);
        }
    }

    pub(in crate::gateway::connection) fn reply_bytes(&self) -> usize {
        self.reply_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(text: &'static str) -> Reply {
        Reply::Canonical(Bytes::from_static(text.as_bytes()))
    }

    #[test]
    fn reply_queue_pops_replies_in_request_order() {
        let mut queue = Queue::default();
        let a = queue.wait(Kind::Write, Protocol::Resp2, Stamp::default(), 10, 7);
        queue.answered(Protocol::Resp2, Stamp::default(), reply("+PONG\r\n"));
        let b = queue.wait(Kind::Write, Protocol::Resp3, Stamp::default(), 5, 0);
        assert_eq!(queue.pending(), Pending { writes: 2, bytes: 15, ..Pending::default() });
        assert_eq!(queue.waiting(a), Some(Waiting { kind: Kind::Write, slot: 7 }));
        queue.answer(b, reply(":2\r\n"));
        assert!(queue.pop().is_none(), "the second reply waits for the first");
        assert_eq!(queue.reply_bytes(), 11);
        queue.answer(a, reply(":1\r\n"));
        let order: Vec<_> = core::iter::from_fn(|| queue.pop()).map(|(p, _, r)| (p, r.len())).collect();
        assert_eq!(order, [(Protocol::Resp2, 4), (Protocol::Resp2, 7), (Protocol::Resp3, 4)]);
        assert!(queue.is_empty() && queue.pending().is_empty() && queue.reply_bytes() == 0);
    }

    #[test]
    fn reply_queue_ignores_duplicate_replies_and_unknown_request_numbers() {
        let mut queue = Queue::default();
        let a = queue.wait(Kind::Read, Protocol::Resp2, Stamp::default(), 1, 0);
        queue.answer(a + 1, reply("+x\r\n"));
        queue.answer(a, reply("+first\r\n"));
        queue.answer(a, reply("+second\r\n"));
        assert_eq!(queue.pop().map(|(_, _, r)| r.len()), Some(8));
        queue.answer(a, reply("+third\r\n"));
        assert_eq!(queue.waiting(a), None);
        assert!(queue.pop().is_none());
        assert_eq!(
            queue.wait(Kind::Read, Protocol::Resp2, Stamp::default(), 1, 0),
            a + 1,
            "numbers only grow"
        );
    }
}
