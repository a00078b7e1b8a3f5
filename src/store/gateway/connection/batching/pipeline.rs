//! Pipelines: sends consecutive short commands to the node as one request.
//!
//! A client that does not wait for replies mostly sends many short commands. Commands that are read
//! together and follow each other become [one command](kv::pipeline) for the node, whose reply
//! contains theirs one after the other. They are all reads, or all pass the log. No command waits for
//! others to arrive: what was collected is sent at the end of the step.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::codec::resp::reply_length;
use crate::gateway::connection::{Connection, Continuation, Kind, NodeRequest, Step};
use crate::gateway::reply::Reply;
use crate::gateway::table::Joining;
use crate::kv;
use crate::replica::{Outcome, Refused, Request};

/// The most commands in one write, because an entry is applied as one piece of work.
const MAX_WRITES: usize = 64;

/// A longer command is sent alone. Joining it would save little.
const SHORT: usize = 2 << 10;

/// The bytes for the length of a short command.
const LENGTH: usize = 2;

/// The kinds of requests that can be joined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Write,
    Read,
    ReadLocal,
}

impl Mode {
    /// The kind and the command of a request, if it can be joined.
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

/// Commands of one kind that are sent at the end of the step. No other request is between them.
#[derive(Debug)]
pub(crate) struct Batch {
    mode: Mode,
    first: u64,
    commands: Vec<Bytes>,
    bytes: usize,
    /// Whether it is a write with reads or pops. Its commands are adjacent then, so that one long reply can answer all.
    pub(in crate::gateway::connection) may_be_long: bool,
    /// How many reads stand at its start and follow no pending write.
    leading: usize,
}

impl Default for Batch {
    fn default() -> Self {
        Self { mode: Mode::Read, first: 0, commands: Vec::new(), bytes: 0, may_be_long: false, leading: 0 }
    }
}

impl Batch {
    /// Whether the command `number` can be added without exceeding `most` bytes.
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

    /// The same for a command that [removes](removes_items) nothing.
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

    /// The number of the first one and their count, if the commands are linearizable reads.
    pub(in crate::gateway::connection) fn reads(&self) -> Option<(u64, usize)> {
        (self.mode == Mode::Read && !self.is_empty()).then_some((self.first, self.commands.len()))
    }

    /// Makes the reads the start of a write.
    pub(in crate::gateway::connection) fn log_reads(&mut self) {
        (self.mode, self.may_be_long, self.leading) = (Mode::Write, true, self.commands.len());
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Adds the command of a request.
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

    /// Empties the collection, and returns what has to be sent, if anything.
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

/// Joined commands that were sent to the node.
#[derive(Debug)]
pub(in crate::gateway::connection) struct Sent {
    /// The number of its first command, which is also that of the request.
    first: u64,
    /// The number of commands: the next ones from `first` on that wait for a reply of this kind.
    len: usize,
    mode: Mode,
    /// As in [`Batch`].
    leading: usize,
    command: Bytes,
}

/// The pending pipelines of a connection, oldest first.
#[derive(Debug, Default)]
pub(in crate::gateway::connection) struct Pipelines(VecDeque<Sent>);

impl Pipelines {
    /// Whether joined reads are pending. Some of them may have to be sent again, and a later read
    /// must not have seen an older state. So no read is sent after them.
    pub(in crate::gateway::connection) fn has_reads(&self) -> bool {
        self.0.front().is_some_and(|sent| sent.mode != Mode::Write)
    }

    pub(in crate::gateway::connection) fn remove(&mut self, first: u64) -> Option<Sent> {
        let at = self.0.iter().position(|sent| sent.first == first)?;
        let sent = self.0.remove(at);
        if self.0.is_empty() {
            // Most connections are idle most of the time, and there may be many.
            self.0 = VecDeque::new();
        }
        sent
    }
}

/// Whether a request can be joined with others.
pub(in crate::gateway::connection) fn may_join(data: &NodeRequest, joining: Option<&Joining>) -> bool {
    let Some(joining) = joining else { return false };
    let is_short = |command: &Bytes| command.len() <= SHORT && (joining.may_join)(command);
    matches!(data.continuation, Continuation::Pass)
        && Mode::of(&data.request).is_some_and(|(_, command)| is_short(command))
}

/// Whether a request that can be joined may take items from a list or a stream.
#[inline(always)]
pub(in crate::gateway::connection) fn removes_items(data: &NodeRequest) -> bool {
    matches!(&data.request, Request::Write(command) if kv::removes_items(command))
}

/// Whether a request that can be joined pops an element. That is lost if the connection has no space for it.
#[inline]
pub(in crate::gateway::connection) fn pops(data: &NodeRequest) -> bool {
    matches!(&data.request, Request::Write(command) if kv::is_pop(command))
}

/// Whether the reply to a request that is not joined may be much longer than the request.
pub(in crate::gateway::connection) fn may_have_long_reply(
    data: &NodeRequest,
    joining: Option<&Joining>,
) -> bool {
    match data.request.bare() {
        Request::Write(command) | Request::Once { command, .. } if data.kind == Kind::Write => {
            !joining.is_some_and(|it| (it.may_join)(command))
        }
        _ => true,
    }
}

impl Connection {
    /// Sends the collected commands.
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

    /// Handles the outcome of a request, which may answer several commands.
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

    /// A full disk does not stop reads. So those before the first write are sent again, once the node has refused
    /// the later writes too. Returns the other commands.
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

    /// The first of joined commands is answered in pieces. Returns the reads that have to be sent again.
    #[cold]
    pub(in crate::gateway::connection) fn after_long_reply(
        &mut self,
        sent: Sent,
        step: &mut Step<'_>,
    ) -> Option<Sent> {
        if sent.mode != Mode::Write {
            return self.unanswered(sent, 1, step);
        }
        // The pieces contain the replies to all commands of a write.
        for later in 1..sent.len as u64 {
            self.queue.answer(sent.first.wrapping_add(later), Reply::Encoded(Bytes::new()));
        }
        self.note_reply_in_chunks();
        None
    }

    /// Splits the reply among the commands. If it did not have space for all reads, the others are
    /// sent again when the output has space, each with a new request timeout.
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

    /// The reads that have to be sent again after the first `answered` commands got their replies.
    #[cold]
    fn unanswered(&mut self, mut sent: Sent, answered: usize, step: &mut Step<'_>) -> Option<Sent> {
        sent.len -= answered;
        let first = self.next_of(&sent).filter(|_| sent.len > 0)?;
        let may_continue = answered > 0 && sent.mode != Mode::Write;
        let rest = self.commands.joining.and_then(|joining| (joining.unanswered)(&sent.command, answered));
        let Some(command) = rest.filter(|_| may_continue) else {
            // The reply has too few parts, so the outcome of the other commands is unknown.
            self.on_end(&sent, &Outcome::Undetermined, step);
            return None;
        };
        Some(Sent { first, command, ..sent })
    }

    /// Gives all commands the same outcome.
    fn on_end(&mut self, sent: &Sent, outcome: &Outcome, step: &mut Step<'_>) {
        let mut from = sent.first;
        for _ in 0..sent.len {
            let Some(number) = self.queue.next_waiting(from, sent.mode.kind()) else { return };
            self.on_reply(number, outcome.clone(), step);
            from = number.wrapping_add(1);
        }
    }

    /// The number of the next command that waits.
    #[inline]
    fn next_of(&self, sent: &Sent) -> Option<u64> {
        self.queue.next_waiting(sent.first, sent.mode.kind())
    }
}
