//! Sends consecutive short commands of a pipeline to the node as one request.
//!
//! A client that pipelines usually sends many short commands. Consecutive commands that arrive together are
//! collected in a `Batch`, and become [one command](kv::pipeline) for the node. Either all of them are plain
//! reads, or all go through the Raft log. Batching adds no delay: the batch is sent by the end of the step.
//!
//! Each command keeps its own entry in the reply queue, and the request carries the number of the first
//! command. The node's reply is the concatenation of the individual replies, which `on_replies` splits again.
//! If the replies to a batch of reads are too long together, the node answers only the first reads, and the
//! rest are sent again.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::gateway::connection::{Connection, Continuation, Kind, NodeRequest, Step};
use crate::gateway::reply::Reply;
use crate::gateway::table::Joining;
use crate::internal::methods::*;
use crate::kv;
use crate::redis::resp::reply_length;
use crate::replica::{Outcome, Refused, Request};

/// The maximum number of commands in a batch of writes. The batch becomes one log entry, which is applied
/// without interruption.
const MAX_WRITES: usize = 64;

/// The maximum length of a command that is batched, in bytes. Batching a longer command would save little.
const SHORT: usize = 2 << 10;

/// The size of the length prefix of each command in a batch, in bytes.
const LENGTH: usize = 2;

/// The kinds of requests that can be batched. All commands of a batch have the same mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Write,
    Read,
    ReadLocal,
}

impl Mode {
    /// Returns the mode and the encoded command of a request, or `None` if this kind of request cannot be
    /// batched.
    fn of(request: &Request) -> Option<(Self, &Bytes)> {
        match request {
            Request::Write(command) => Some((Self::Write, command)),
            Request::Read(query) => Some((Self::Read, query)),
            Request::ReadLocal(query) => Some((Self::ReadLocal, query)),
            _ => None,
        }
    }

    fn kind(self) -> Kind {
        match self {
            Self::Write => Kind::Write,
            Self::Read | Self::ReadLocal => Kind::Read,
        }
    }

    fn request(self, command: Bytes) -> Request {
        match self {
            Self::Write => Request::Write(command),
            Self::Read => Request::Read(command),
            Self::ReadLocal => Request::ReadLocal(command),
        }
    }
}

/// Consecutive commands of one mode, collected during a step to be sent as one request. No other request lies
/// between them.
#[derive(Debug)]
pub(crate) struct Batch {
    mode: Mode,
    first: u64,
    commands: Vec<Bytes>,
    bytes: usize,
    /// Whether this write batch contains logged reads or pops, so that its reply may be long. Its commands must
    /// then be adjacent in the reply queue, so that one chunked reply can answer all of them.
    pub(in crate::gateway::connection) may_be_long: bool,
    /// The number of reads at the start of this write batch that follow no pending write. They can be sent
    /// again as plain reads if the disk is full.
    leading: usize,
}

impl Default for Batch {
    fn default() -> Self {
        Self { mode: Mode::Read, first: 0, commands: Vec::new(), bytes: 0, may_be_long: false, leading: 0 }
    }
}

impl Batch {
    /// Returns whether the command with queue number `number` can be added to the batch, keeping it within
    /// `most` bytes.
    ///
    /// A command that may remove stream entries which the batch adds is not accepted. Blocked readers see only
    /// the states between log entries, and would miss those stream entries.
    #[inline(always)]
    pub(in crate::gateway::connection) fn admits(
        &self,
        number: u64,
        data: &NodeRequest,
        most: usize,
    ) -> bool {
        let hides =
            matches!(&data.request, Request::Write(command) if kv::hides_entries(&self.commands, command));
        !hides && self.has_room(number, data, most)
    }

    /// Returns whether the command with queue number `number` has the batch's mode and fits within `most`
    /// bytes. This is the cheaper form of `admits`, for a command that [removes](removes_items) no items.
    #[inline(always)]
    pub(in crate::gateway::connection) fn has_room(
        &self,
        number: u64,
        data: &NodeRequest,
        most: usize,
    ) -> bool {
        let Some((mode, command)) = Mode::of(&data.request) else { return false };
        let len = match mode {
            Mode::Write => MAX_WRITES,
            Mode::Read | Mode::ReadLocal => kv::MAX_PIPELINE,
        };
        let may_be_long = || self.may_be_long || data.kind == Kind::LoggedRead || pops(data);
        self.is_empty()
            || (self.mode == mode
                && self.commands.len() < len
                && self.bytes + LENGTH + command.len() <= most
                && (number.wrapping_sub(self.first) == self.commands.len() as u64 || !may_be_long()))
    }

    /// Returns the queue number of the first command and the number of commands, if the batch consists of
    /// linearizable reads.
    pub(in crate::gateway::connection) fn reads(&self) -> Option<(u64, usize)> {
        (self.mode == Mode::Read && !self.is_empty()).then_some((self.first, self.commands.len()))
    }

    /// Converts a batch of reads into a write batch that starts with these reads, so that a write can be
    /// appended.
    pub(in crate::gateway::connection) fn log_reads(&mut self) {
        (self.mode, self.may_be_long, self.leading) = (Mode::Write, true, self.commands.len());
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Adds the command of a request to the batch. `number` is its number in the reply queue.
    #[inline(always)]
    pub(in crate::gateway::connection) fn add(&mut self, number: u64, data: &NodeRequest) {
        let Some((mode, command)) = Mode::of(&data.request) else { return };
        if self.is_empty() {
            (self.mode, self.first, self.bytes, self.may_be_long, self.leading) = (mode, number, 1, false, 0);
        }
        self.may_be_long |= data.kind == Kind::LoggedRead;
        self.bytes += LENGTH + command.len();
        self.commands.push(command.clone());
    }

    /// Empties the batch, and returns its commands joined into one request. Returns `None` if the batch was
    /// empty.
    fn take(&mut self, joining: &Joining, space: &mut BytesMut) -> Option<Sent> {
        let len = self.commands.len();
        let command = match &self.commands[..] {
            [] => return None,
            [_] => self.commands.pop()?,
            several => (joining.join)(several, self.mode == Mode::Write, space),
        };
        let sent = Sent { first: self.first, len, mode: self.mode, leading: self.leading, command };
        self.commands.clear();
        Some(sent)
    }
}

/// A batch that was sent to the node. It is kept to split the reply among its commands, and to resend
/// unanswered reads.
#[derive(Debug)]
pub(in crate::gateway::connection) struct Sent {
    /// The queue number of the first command, which is also the number of the request.
    first: u64,
    /// The number of commands in the batch. They are the next `len` queue entries, starting at `first`, that
    /// await a reply of this kind.
    len: usize,
    mode: Mode,
    /// The number of reads at the start of a write batch that follow no pending write, as in [`Batch`].
    leading: usize,
    command: Bytes,
}

/// The batches of a connection that the node has not answered yet, oldest first.
#[derive(Debug, Default)]
pub(in crate::gateway::connection) struct Pipelines(VecDeque<Sent>);

impl Pipelines {
    /// Returns whether a batch of reads is pending. Later reads must wait for it: part of the batch may have to
    /// be sent again, and would then see a newer state than a read that comes later in the pipeline.
    pub(in crate::gateway::connection) fn has_reads(&self) -> bool {
        self.0.front().is_some_and(|sent| sent.mode != Mode::Write)
    }

    pub(in crate::gateway::connection) fn remove(&mut self, first: u64) -> Option<Sent> {
        let at = self.0.iter().position(|sent| sent.first == first)?;
        let sent = self.0.remove(at);
        if self.0.is_empty() {
            // Free the allocation, because there may be many connections and most are idle most of the time.
            self.0 = VecDeque::new();
        }
        sent
    }
}

/// Returns whether a request can be batched: it is a short, cheap read or write whose reply goes to the client
/// unchanged. `level` is the cluster's feature level.
pub(in crate::gateway::connection) fn may_join(
    data: &NodeRequest,
    joining: Option<&Joining>,
    level: u64,
) -> bool {
    let Some(joining) = joining else { return false };
    let is_short = |command: &Bytes| command.len() <= SHORT && (joining.may_join)(command, level);
    matches!(data.continuation, Continuation::Pass)
        && Mode::of(&data.request).is_some_and(|(_, command)| is_short(command))
}

/// Returns whether a batchable request may remove items from a list or a stream.
#[inline(always)]
pub(in crate::gateway::connection) fn removes_items(data: &NodeRequest) -> bool {
    matches!(&data.request, Request::Write(command) if kv::removes_items(command))
}

/// Returns whether a batchable request pops an element. The reply may then be long and need reserved memory,
/// because the element is lost if the reply cannot be delivered.
#[inline]
pub(in crate::gateway::connection) fn pops(data: &NodeRequest) -> bool {
    matches!(&data.request, Request::Write(command) if kv::is_pop(command))
}

/// Returns whether the reply to an unbatched request may be much longer than the request itself.
pub(in crate::gateway::connection) fn may_have_long_reply(
    data: &NodeRequest,
    joining: Option<&Joining>,
) -> bool {
    match data.request.bare() {
        Request::Write(command) | Request::Once { command, .. } if data.kind == Kind::Write => {
            // The reply to such a write is short at any feature level.
            !joining.is_some_and(|it| (it.may_join)(command, u64::MAX))
        }
        _ => true,
    }
}

impl Connection {
    /// Sends the commands collected in the current batch, if there are any.
    pub(in crate::gateway::connection) fn send_batch(&mut self, step: &mut Step<'_>) {
        if let Some(joining) = self.commands.joining
            && let Some(sent) = step.out.batch.take(joining, &mut step.out.space)
        {
            self.send(sent, step);
        }
    }

    pub(in crate::gateway::connection) fn send(&mut self, sent: Sent, step: &mut Step<'_>) {
        if sent.len > 1 || sent.leading > 0 {
            self.pipelines.0.push_back(Sent { command: sent.command.clone(), ..sent });
        }
        self.send_request(sent.first, sent.mode.request(sent.command), step);
    }

    /// Handles an outcome from the node or the driver. This is the entry point for `Event::Reply`.
    ///
    /// A chunk of a long reply goes to `on_chunk`. The outcome of a batch is split among its commands, or
    /// applied to all of them if it is a failure. The outcome of a single command first goes to its
    /// continuation, which may send a further request, and otherwise completes the command.
    pub(in crate::gateway::connection) fn on_outcome(
        &mut self,
        number: u64,
        mut outcome: Outcome,
        step: &mut Step<'_>,
    ) {
        self.time_outcome(number, step);
        if self.is_about_chunks(number, &outcome) {
            return self.on_chunk(number, outcome, step);
        }
        if let Outcome::Reply(reply) = &mut outcome
            && reply.first() == Some(&b'|')
            && self.commands.has_scripts()
        {
            self.take_report(number, reply, step);
        }
        match (self.pipelines.remove(number), outcome) {
            (None, outcome) if self.continuations.is_empty() => self.on_reply(number, outcome, step),
            (None, outcome) => {
                if let Some(outcome) = self.resume(number, outcome, step) {
                    self.on_reply(number, outcome, step);
                }
            }
            (Some(sent), Outcome::Reply(replies)) => self.on_replies(sent, replies, step),
            (Some(sent), outcome @ Outcome::Refused(Refused::DiskFull)) if sent.leading > 0 => {
                let rest = self.spare_leading_reads(sent, step);
                self.on_end(&rest, &outcome, step);
            }
            (Some(sent), outcome) => self.on_end(&sent, &outcome, step),
        }
    }

    /// Rescues the reads at the start of a write batch that was refused because the disk is full.
    ///
    /// A full disk must not stop reads. The reads before the first write are therefore stored, and sent again
    /// as plain reads once the node has refused the connection's other pending writes too. Returns the rest of
    /// the batch, which gets the error.
    #[cold]
    fn spare_leading_reads(&mut self, sent: Sent, step: &mut Step<'_>) -> Sent {
        let Some(joining) = self.commands.joining else { return sent };
        let mut reads = (joining.split)(&sent.command).unwrap_or_else(|| vec![sent.command.clone()]);
        reads.truncate(sent.leading);
        self.queue.change_kind(sent.first, reads.len(), Kind::LoggedRead, Kind::Read);
        self.begin_refusal();
        self.refusals.hides_full_disk = true;
        let command = match &reads[..] {
            [read] => read.clone(),
            several => (joining.join)(several, false, &mut step.out.space),
        };
        let spared = Sent { first: sent.first, len: reads.len(), mode: Mode::Read, leading: 0, command };
        self.refusals.spared = Some(Box::new(spared));
        Sent { len: sent.len - reads.len(), ..sent }
    }

    /// Handles a batch whose reply turns out to be streamed in chunks. For a batch of reads, the chunks answer
    /// only the first command, and the remaining reads are returned to be sent again.
    #[cold]
    pub(in crate::gateway::connection) fn after_long_reply(
        &mut self,
        sent: Sent,
        step: &mut Step<'_>,
    ) -> Option<Sent> {
        if sent.mode != Mode::Write {
            return self.unanswered(sent, 1, step);
        }
        // The chunks of a write batch contain the replies to all of its commands, so complete the later
        // commands with empty replies.
        for later in 1..sent.len as u64 {
            self.queue.answer(sent.first.wrapping_add(later), Reply::Encoded(Bytes::new()));
        }
        self.note_reply_in_chunks();
        None
    }

    /// Splits the reply to a batch among its commands. If the node answered only the first reads because of the
    /// reply's size, the remaining reads are sent again once the output buffer has space, with a new request
    /// timeout.
    fn on_replies(&mut self, mut sent: Sent, mut replies: Bytes, step: &mut Step<'_>) {
        let mut answered = 0;
        while answered < sent.len
            && let Some(number) = self.next_of(&sent)
            && let Ok(Some(length)) = reply_length(&replies)
        {
            self.queue.answer(number, Reply::Canonical(replies.split_to(length)));
            sent.first = number.wrapping_add(1);
            answered += 1;
        }
        if answered < sent.len
            && let Some(rest) = self.unanswered(sent, answered, step)
        {
            self.postpone_reads(rest);
        }
    }

    /// Returns the reads that must be sent again after the first `answered` commands of a batch got their
    /// replies.
    #[cold]
    fn unanswered(&mut self, mut sent: Sent, answered: usize, step: &mut Step<'_>) -> Option<Sent> {
        sent.len -= answered;
        let first = self.next_of(&sent).filter(|_| sent.len > 0)?;
        let may_continue = answered > 0 && sent.mode != Mode::Write;
        let rest = self.commands.joining.and_then(|joining| (joining.unanswered)(&sent.command, answered));
        let Some(command) = rest.filter(|_| may_continue) else {
            // The reply has too few parts and the rest cannot be resent, so the outcome of the remaining
            // commands is unknown.
            self.on_end(&sent, &Outcome::Undetermined, step);
            return None;
        };
        Some(Sent { first, command, ..sent })
    }

    /// Completes every command of a batch with the same outcome, such as a refusal.
    fn on_end(&mut self, sent: &Sent, outcome: &Outcome, step: &mut Step<'_>) {
        let mut from = sent.first;
        for _ in 0..sent.len {
            let Some(number) = self.queue.next_waiting(from, sent.mode.kind()) else { return };
            self.on_reply(number, outcome.clone(), step);
            from = number.wrapping_add(1);
        }
    }

    /// Returns the queue number of the batch's next command that has no reply yet.
    #[inline]
    fn next_of(&self, sent: &Sent) -> Option<u64> {
        self.queue.next_waiting(sent.first, sent.mode.kind())
    }
}
