//! Puts replies into the order of their commands.

use alloc::collections::VecDeque;

use bytes::Bytes;

use crate::gateway::connection::Kind;
use crate::gateway::connection::admission::reservation::Forecast;
use crate::gateway::process::CommandStats;
use crate::gateway::reply::{Protocol, Reply};
use crate::gateway::table::CommandId;
use crate::time::Micros;

/// The replies to the pending commands of a connection should have at most so many bytes.
const REPLIES_AHEAD: usize = 16 << 20;

/// How many commands whose replies may be long can be pending: before any such reply, and after short ones.
const FIRST_WINDOW: usize = 32;
const MAX_WINDOW: usize = 256;

/// An empty queue keeps memory for so many commands.
const KEPT: usize = 64;

/// What the statistics need to know about a command.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::gateway) struct Stamp {
    /// `None` for an unknown command or malformed bytes.
    pub(in crate::gateway::connection) command: Option<CommandId>,
    /// The position of its subcommand.
    pub(in crate::gateway::connection) part: Option<u8>,
    /// When it was parsed.
    pub(in crate::gateway::connection) parsed: Micros,
    /// Whether it was refused before it reached the node.
    pub(in crate::gateway::connection) rejected: bool,
    /// What is to be done with its reply, besides writing it.
    pub(in crate::gateway::connection) marks: u8,
}

impl Stamp {
    /// CLIENT REPLY has switched its reply off.
    pub(in crate::gateway::connection) const SILENT: u8 = 1;
    /// It reads keys that the client caches.
    pub(in crate::gateway::connection) const TRACKED: u8 = 2;
    /// Its words wait for the slow log.
    pub(in crate::gateway::connection) const SAID: u8 = 4;
    /// It was refused because no node can ever have run these words, as for a wrong number of arguments.
    pub(in crate::gateway::connection) const INVALID: u8 = 8;

    /// Counts the command when its reply can be written.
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

/// A command in the queue.
#[derive(Debug)]
struct QueuedCommand {
    kind: Kind,
    protocol: Protocol,
    stamp: Stamp,
    /// The size of the request, in bytes, while it is pending.
    bytes: usize,
    /// The hash slot of its first key.
    slot: u16,
    /// Whether it counts in the [`Window`].
    may_be_long: bool,
    /// For a write that returns data: the bytes that are reserved for its reply.
    reserved: Option<u32>,
    reply: Option<Reply>,
}

/// Limits the pending commands whose replies may be long. A command cannot be called back once its reply turns
/// out to be too much, so the last replies have to predict the next ones.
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

/// The commands of a connection whose replies are not written yet.
#[derive(Debug, Default)]
pub(in crate::gateway::connection) struct Queue {
    places: VecDeque<QueuedCommand>,
    /// The number of the first command in the queue.
    first: u64,
    pending: Pending,
    /// The number behind that of the last write, or 0 if there was none.
    pub(in crate::gateway::connection) writes_end: u64,
    window: Window,
    pub(in crate::gateway::connection) forecast: Forecast,
    /// Pushes that wait for the end of the first reply, which is being written in pieces.
    behind_chunks: alloc::vec::Vec<u8>,
    /// Bytes of replies that wait for an earlier one.
    reply_bytes: usize,
}

/// The requests that the node has not answered.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(in crate::gateway::connection) struct Pending {
    pub(in crate::gateway::connection) writes: usize,
    pub(in crate::gateway::connection) logged_reads: usize,
    pub(in crate::gateway::connection) reads: usize,
    pub(in crate::gateway::connection) lists: usize,
    /// Bytes of their commands.
    pub(in crate::gateway::connection) bytes: usize,
}

impl Pending {
    pub(in crate::gateway::connection) fn is_empty(&self) -> bool {
        self.logged() == 0 && self.reads == 0 && self.lists == 0
    }

    /// Those that pass the log.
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

/// A command that waits for the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::gateway::connection) struct Waiting {
    pub(in crate::gateway::connection) kind: Kind,
    pub(in crate::gateway::connection) slot: u16,
}

impl Queue {
    /// The number of the next command.
    pub(in crate::gateway::connection) fn next(&self) -> u64 {
        self.first.wrapping_add(self.places.len() as u64)
    }

    /// Adds a request to the node, and returns its number.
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

    /// Whether a write is pending, or its reply is still in the queue.
    #[inline]
    pub(in crate::gateway::connection) fn has_write(&self) -> bool {
        self.has_write_since(self.first)
    }

    /// Whether the reply that has just left the queue was that of the last write.
    #[inline]
    pub(in crate::gateway::connection) fn has_popped_last_write(&self) -> bool {
        self.first == self.writes_end
    }

    /// Whether the command `number` or a later one was a write.
    #[inline]
    pub(in crate::gateway::connection) fn has_write_since(&self, number: u64) -> bool {
        self.writes_end > number
    }

    /// Whether a command whose reply may be long has to wait.
    pub(in crate::gateway::connection) fn is_window_full(&self) -> bool {
        self.window.used >= self.window.size
    }

    /// Notes that replies were long although their lengths are not known.
    pub(in crate::gateway::connection) fn narrow_window(&mut self) {
        self.window.size = 1;
    }

    /// Notes that the reply to the last request may be long, and how many bytes are reserved for it.
    pub(in crate::gateway::connection) fn expect_long_reply(&mut self, reserved: Option<u32>) {
        if let Some(place) = self.places.back_mut() {
            (place.may_be_long, place.reserved) = (true, reserved);
            self.window.used += 1;
            self.forecast.reserved += reserved.unwrap_or(0) as usize;
        }
    }

    /// Releases what is reserved for the reply to a blocked command, which has found nothing to return.
    pub(in crate::gateway::connection) fn release_reserved(&mut self) {
        self.forecast.note_first(self.places.front().and_then(|place| place.stamp.command), 0);
        self.places.iter_mut().filter_map(|place| place.reserved.as_mut()).for_each(|bytes| *bytes = 0);
        self.forecast.reserved = 0;
    }

    /// Adds a command that is answered already.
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

    /// The command `number`, if it waits for the node.
    pub(in crate::gateway::connection) fn waiting(&self, number: u64) -> Option<Waiting> {
        let place = self.places.get(self.index(number)?)?;
        place.reply.is_none().then_some(Waiting { kind: place.kind, slot: place.slot })
    }

    /// The number of the first command from `number` on that waits for a request of this kind.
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

    /// Changes the kind of `len` adjacent commands, if all of them wait and are of the kind `from`.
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

    /// The number of the first pending CLIENT LIST.
    pub(in crate::gateway::connection) fn first_list(&self) -> Option<u64> {
        let waits = |place: &QueuedCommand| place.kind == Kind::List && place.reply.is_none();
        self.places.iter().position(waits).map(|index| self.first.wrapping_add(index as u64))
    }

    /// Adds the reply to the command `number`. Does nothing if that command is not pending.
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
                self.forecast.answered(place.stamp.command, reserved, &reply);
            }
        }
        place.reply = Some(reply);
    }

    fn index(&self, number: u64) -> Option<usize> {
        usize::try_from(number.checked_sub(self.first)?).ok()
    }

    /// The number and the protocol of the first command, if its reply comes in pieces.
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

    /// The output has all pieces of the first reply.
    pub(in crate::gateway::connection) fn end_chunks(&mut self) {
        if let Some(place) = self.places.front_mut() {
            place.reply = Some(Reply::Encoded(Bytes::from(core::mem::take(&mut self.behind_chunks))));
        }
    }

    /// Removes and returns the first reply, if it is there.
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

    /// Frees the memory of a long pipeline that has ended.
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
    fn replies_leave_in_the_order_of_their_requests() {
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
    fn an_unexpected_reply_changes_nothing() {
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
