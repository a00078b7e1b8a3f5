//! The steps of a connection: parse, send to the node or hold back, and answer in order.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::action::Action;
use super::admission::login::Login;
use super::admission::reservation::Admission;
use super::batching::pipeline::{self, Pipelines};
use super::blocking::End;
use super::encoding::MAY_BE_LONG;
use super::inspection::client_info::ClientInfo;
use super::inspection::filter::Filter;
use super::replies::output::Output;
use super::replies::queue::{Queue, Stamp};
use super::{Connection, Continuation, Event, Kind, NodeRequest, Replies, Step};
use crate::codec::input::Input;
use crate::codec::resp::{ProtocolError, RequestParser, write};
use crate::gateway::reply::{self, Protocol, Reply};
use crate::gateway::settings::{Deadlines, Settings};
use crate::gateway::table::Commands;
use crate::gateway::topology::Look;
use crate::node::RequestId;
use crate::replica::{Outcome, Refused, Request};
use crate::time::{Micros, Now};

/// Bytes that are read at a time.
const CHUNK: usize = 16 * 1024;

/// Bytes that are read behind a command that blocks.
const BEHIND_BLOCKED: usize = 1 << 20;

/// Memory for this many arguments is kept between commands.
const ARGUMENTS_KEPT: usize = 64;

/// An empty buffer for input.
pub(super) fn new_input() -> Input {
    Input::new(CHUNK)
}

/// The phase of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Accepts commands.
    Open,
    /// Accepts no more commands, after QUIT, malformed bytes or the end of the input. Pending
    /// commands are answered.
    Closing,
    /// `Action::Close` was returned.
    Closed,
}

/// A command that waits for earlier ones.
#[derive(Debug)]
pub(super) enum Held {
    Request(NodeRequest),
    /// WAIT or a relative.
    Wait(fn(&Look<'_>) -> Reply),
    /// A command that CLIENT PAUSE, or the start of the node, holds until this time. It is admitted afterwards.
    Paused(Micros, Stamp, Vec<Bytes>),
    /// A command that runs again, now that this node knows the cluster's level.
    Retry(Stamp, Vec<Bytes>),
}

impl Connection {
    pub(super) fn open(
        id: u64,
        peer: &str,
        now: Now,
        settings: &Settings,
        commands: &'static Commands,
    ) -> Self {
        Self {
            id,
            client: ClientInfo::new(peer, now),
            settings: settings.clone(),
            commands,
            max_value: settings.max_value,
            max_long_request: 0,
            encoded: None,
            watched_bytes: 0,
            watching: None,
            limits: Default::default(),
            deadlines: Deadlines::default(),
            protocol: Protocol::Resp2,
            modes: Default::default(),
            refusals: Default::default(),
            inbound: super::Inbound {
                input: new_input(),
                parser: RequestParser::new(Login::LIMITS),
                arguments: Vec::new(),
                consumed: 0,
                command_start: 0,
                has_sent_command: false,
                has_ended: false,
                is_garbage: false,
            },
            login: Login::default(),
            output_limit: Login::LIMITS.bytes,
            held: None,
            queue: Queue::default(),
            current: Stamp::default(),
            output: Output::default(),
            subscriber: None,
            transaction: None,
            watched: BTreeMap::new(),
            continuations: BTreeMap::new(),
            is_blocked: false,
            phase: Phase::Open,
            drain: None,
            redirect_due: None,
            uses_data: false,
            stopped_by_output: false,
            has_written: false,
            filter: Filter::default(),
            answered: 0,
            pipelines: Pipelines::default(),
            lone_reads: 0,
            long: None,
            counted: Default::default(),
            reservations: None,
            has_sent_writes: false,
            tracking: None,
            reads: None,
            timing: Default::default(),
        }
    }

    pub(super) fn on_event(&mut self, event: Event, step: &mut Step<'_>) {
        self.note_progress(step.now);
        self.review_readonly(step);
        match event {
            Event::Input if self.phase == Phase::Open => self.client.note_activity(step.now),
            Event::Input => self.discard_input(),
            Event::InputEnded => self.end_input(),
            Event::Reply { number, outcome } => self.on_outcome(number, outcome, step),
            Event::Clients(lines) => self.on_clients(&lines),
            Event::Invalidate(keys) => self.invalidate(keys, step),
            Event::Notice(notice) => self.on_notice(notice, step),
            Event::Missing(gone) => {
                step.context.process.watchers.remove_monitor(gone);
                self.check_redirect(gone, step);
            }
            Event::Wake if self.is_stalled(step.now) => self.close(step),
            Event::Wake => {
                self.leave_moved_channels(step);
                self.on_wake(step.now)
            }
            Event::Kill => self.kill(step),
            Event::Unblock { is_error } => self.end_wait(End::Unblocked { is_error }, step),
        }
        if self.login.is_outdated(&step.context.process.access) {
            self.renew_login(step);
            self.review_subscriptions();
            self.review_wait(step);
            if self.modes.is_monitor
                && self.check_permissions_again(b"*1\r\n$7\r\nMONITOR\r\n", step).is_some()
            {
                self.close_after_replies();
            }
        }
        if let Some(command_limits) =
            step.context.process.command_limits.as_ref().filter(|it| it.value != self.max_value)
        {
            self.follow_command_limits(command_limits);
        }
        self.pump(step);
        if self.is_blocked {
            self.tend_blocking(step);
        }
        if !step.out.batch.is_empty() {
            self.send_batch(step);
        }
        self.tend_reservations(step);
        if self.phase == Phase::Closed {
            return;
        }
        let waiting = self.output.len().saturating_add(self.queue.reply_bytes());
        if waiting >= self.limits.unchecked_output {
            self.check_output(waiting, step);
        }
        if self.is_finished() {
            self.close(step);
        }
    }

    /// Accepts no more input. Commands that have arrived completely still run.
    fn end_input(&mut self) {
        if self.phase == Phase::Open {
            self.inbound.has_ended = true;
        }
    }

    /// Answers, sends and parses until no progress is possible.
    fn pump(&mut self, step: &mut Step<'_>) {
        self.stopped_by_output = false;
        loop {
            self.flush(step);
            self.end_refusal(step);
            if self.phase == Phase::Closed {
                return;
            }
            if self.long.is_some() {
                return self.ask_for_chunk(step);
            }
            if self.held.is_some() {
                if self.release(step) {
                    continue;
                }
                return;
            }
            if self.phase != Phase::Open || self.is_blocked {
                return;
            }
            if self.is_full() {
                self.stopped_by_output = self.has_much_output() && !self.inbound.input.filled().is_empty();
                return;
            }
            match self.parse() {
                Ok(true) => self.on_command(step),
                Ok(false) => {
                    if self.inbound.has_ended {
                        self.phase = Phase::Closing;
                    }
                    return;
                }
                Err(error) => {
                    self.on_protocol_error(error, step);
                }
            }
        }
    }

    /// Answers input that is malformed or too long. Nothing behind it runs.
    #[cold]
    fn on_protocol_error(&mut self, error: ProtocolError, step: &mut Step<'_>) {
        self.inbound.is_garbage = self.inbound.parser.has_found_garbage(&self.inbound.input);
        self.current = Stamp { parsed: step.now.mono, ..Stamp::default() };
        let error = reply::of_protocol_error(error, self.login.user().is_some());
        if let Some(error) = self.refuse_long_once(error, step) {
            self.answer_now(error);
        }
        self.phase = Phase::Closing;
    }

    fn parse(&mut self) -> Result<bool, ProtocolError> {
        if self.inbound.input.filled().is_empty() {
            return Ok(false);
        }
        if !self.inbound.parser.is_in_array() {
            self.inbound.command_start = self.inbound.consumed;
        }
        let before = self.inbound.input.filled().len();
        let result = self.inbound.parser.parse(&mut self.inbound.input, &mut self.inbound.arguments);
        let taken = before.saturating_sub(self.inbound.input.filled().len());
        self.inbound.consumed = self.inbound.consumed.wrapping_add(taken as u64);
        result
    }

    fn on_command(&mut self, step: &mut Step<'_>) {
        let mut arguments = mem::take(&mut self.inbound.arguments);
        self.inbound.has_sent_command = true;
        let command = arguments.first().and_then(|name| self.client.note_command(name, self.commands));
        self.current = Stamp { command, part: None, parsed: step.now.mono, rejected: false, marks: 0 };
        if self.modes.replies != Replies::On {
            self.current.marks = Stamp::SILENT;
            self.modes.replies = if self.modes.replies == Replies::Off { Replies::Off } else { Replies::On };
        }
        if self.inbound.consumed.wrapping_sub(self.inbound.command_start) < MAY_BE_LONG {
            self.run(&arguments, false, step);
        } else {
            self.run_long(&mut arguments, false, step);
        }
        arguments.clear();
        arguments.shrink_to(ARGUMENTS_KEPT);
        self.inbound.arguments = arguments;
    }

    /// CLIENT REPLY, whose own reply is sent only for ON.
    pub(in crate::gateway) fn set_replies(&mut self, mode: Replies) {
        self.current.marks =
            self.current.marks & !Stamp::SILENT | if mode == Replies::On { 0 } else { Stamp::SILENT };
        if (self.modes.replies, mode) != (Replies::Off, Replies::SkipNext) {
            self.modes.replies = mode;
        }
    }

    /// Whether only the current command goes without a reply.
    pub(super) fn is_skipped(&self) -> bool {
        self.current.marks & Stamp::SILENT != 0 && self.modes.replies == Replies::On
    }

    /// Sends a request to the node, or holds it back until earlier ones allow it.
    pub(super) fn submit(&mut self, mut data: NodeRequest, step: &mut Step<'_>) {
        if self.inbound.command_start < self.refusals.read_up_to && data.kind == Kind::Write {
            self.begin_refusal();
        }
        if (self.refusals.up_to.is_some()
            || self.refusals.has_missing_database
            || step.context.process.loading)
            && let Some(reply) = self.refusal(&data, step)
        {
            return self.reject(reply);
        }
        let joins = pipeline::may_join(&data, self.commands.joining);
        if self.has_to_wait(data.kind) {
            self.mix(&mut data, joins, step);
        } else if joins
            && !pipeline::removes_items(&data)
            && step.out.batch.has_room(self.queue.next(), &data, self.settings.max_joined)
        {
            return self.collect(&data, step);
        }
        self.start_or_hold(data, joins, step);
    }

    /// Has the checks that the usual command does not need.
    #[inline(never)]
    fn start_or_hold(&mut self, data: NodeRequest, joins: bool, step: &mut Step<'_>) {
        if !joins || !step.out.batch.admits(self.queue.next(), &data, self.settings.max_joined) {
            self.send_batch(step);
        }
        let blocks = matches!(data.continuation, Continuation::Block(_));
        let may_be_long = if joins {
            pipeline::pops(&data)
        } else {
            pipeline::may_have_long_reply(&data, self.commands.joining)
        };
        if self.has_to_wait(data.kind)
            || (blocks && !self.queue.pending().is_empty())
            || (may_be_long && self.queue.is_window_full())
        {
            self.cancel_reservation();
            self.held = Some(Held::Request(data));
        } else if !may_be_long {
            self.start(data, joins, step);
        } else {
            match self.reserve(&data, step.now.mono) {
                Admission::Now(reserved) => {
                    self.start(data, joins, step);
                    self.queue.expect_long_reply(reserved);
                }
                Admission::Later => self.held = Some(Held::Request(data)),
                Admission::Refused => self.refuse_for_memory(&data),
            }
        }
    }

    /// Whether a request has to wait for the pending ones.
    fn has_to_wait(&self, kind: Kind) -> bool {
        let pending = self.queue.pending();
        match kind {
            Kind::Write | Kind::LoggedRead => pending.reads > 0 && !planted!("write-overtakes-read"),
            Kind::Read | Kind::List => {
                (pending.logged() > 0 && !planted!("read-overtakes-write")) || self.pipelines.has_reads()
            }
        }
    }

    /// Runs the command that was held back, if that is allowed. Returns whether none is held back
    /// any more.
    fn release(&mut self, step: &mut Step<'_>) -> bool {
        match self.held.take() {
            // The reply to a write would make all output before it impossible to drop.
            Some(Held::Request(data)) if data.kind == Kind::Write && self.has_much_output() => {
                self.cancel_reservation();
                (self.held, self.stopped_by_output) = (Some(Held::Request(data)), true);
            }
            Some(Held::Request(data)) => self.submit(data, step),
            Some(Held::Wait(reply)) if self.queue.pending().is_empty() => {
                self.answer_now(reply(step.context.node))
            }
            Some(Held::Paused(_, stamp, arguments)) => {
                self.current = Stamp { parsed: step.now.mono, ..stamp };
                self.client.note_activity(step.now);
                self.run(&arguments, false, step);
            }
            Some(Held::Retry(stamp, mut arguments)) => {
                self.current = stamp;
                self.run_long(&mut arguments, true, step);
            }
            held => self.held = held,
        }
        self.encoded.take_if(|_| !matches!(self.held, Some(Held::Paused(..))));
        self.held.is_none()
    }

    /// Sends a request to the node. If it `joins`, it leaves together with the collected ones at
    /// the end of the step.
    pub(super) fn start(&mut self, mut data: NodeRequest, joins: bool, step: &mut Step<'_>) {
        if joins {
            self.collect(&data, step);
            step.out.batch.may_be_long |= pipeline::pops(&data);
            return;
        }
        let writes_end = self.queue.writes_end;
        let number = self.queue.wait(data.kind, self.protocol, self.current, data.bytes, data.slot);
        if !matches!(data.continuation, Continuation::Pass) {
            // A barrier and a blocking read are ordered like writes, but change nothing.
            let is_query = matches!(&data.continuation, Continuation::Block(it) if it.is_query());
            if is_query || matches!(data.request, Request::Barrier) {
                self.queue.writes_end = writes_end;
            }
            self.is_blocked |= data.continuation.blocks();
            match &mut data.continuation {
                Continuation::Subscribe(change) => self.begin_change(change, step),
                Continuation::Block(blocking) => blocking.since = step.now.mono,
                _ => {}
            }
            self.continuations.insert(number, data.continuation);
        }
        if !self.login.is_unrestricted
            || self.tracking.is_some()
            || step.context.process.is_watched(step.now.mono)
        {
            self.restrict(&mut data.request, step);
        }
        self.send_request(number, data.request, step);
    }

    #[inline(always)]
    fn collect(&mut self, data: &NodeRequest, step: &mut Step<'_>) {
        let number = self.queue.wait(data.kind, self.protocol, self.current, data.bytes, data.slot);
        step.out.batch.add(number, data);
    }

    pub(super) fn send_request(&mut self, number: u64, request: Request, step: &mut Step<'_>) {
        self.uses_data |= !matches!(request, Request::Barrier);
        self.has_sent_writes |= self.queue.has_write();
        self.time_request(number, &request, step);
        let id = RequestId { connection: self.id, number };
        step.out.push(Action::Request { id, epoch: self.refusals.epoch, request });
    }

    /// Adds the reply to a command that did not need the node.
    pub(super) fn answer_now(&mut self, reply: Reply) {
        self.queue.answered(self.protocol, self.current, reply);
    }

    pub(super) fn list_clients(&mut self, filter: Filter, step: &mut Step<'_>) {
        self.queue.wait(Kind::List, self.protocol, self.current, 0, 0);
        (self.filter, self.is_blocked) = (filter, true);
        step.out.push(Action::ListClients);
    }

    pub(super) fn on_reply(&mut self, number: u64, mut outcome: Outcome, step: &Step<'_>) {
        let Some(waiting) = self.queue.waiting(number) else { return };
        let continuation =
            if self.continuations.is_empty() { None } else { self.continuations.remove(&number) }
                .unwrap_or_default();
        let is_watch = matches!(continuation, Continuation::Watch(_));
        if continuation.blocks() {
            self.is_blocked = false;
        }
        // An EXEC that was sent behind a WATCH relies on it as on a write.
        let is_refusal = match outcome {
            Outcome::Refused(_) => waiting.kind.of_request() == Kind::Write || is_watch,
            Outcome::Undetermined => is_watch,
            _ => false,
        };
        if is_refusal && !(is_watch && planted!("refused-watch-is-no-refusal")) {
            self.begin_refusal();
        }
        if matches!(outcome, Outcome::Refused(_) | Outcome::Undetermined) {
            if waiting.kind == Kind::Read {
                self.refusals.read_up_to = self.received();
            }
            if let (Outcome::Refused(Refused::TooLarge), Some(stamp)) = (&outcome, self.queue.stamp(number)) {
                stamp.marks |= Stamp::INVALID;
            }
            self.explain_failure(waiting.kind, &mut outcome);
        }
        let reply = match (continuation, outcome) {
            (Continuation::Watch(watch), Outcome::Reply(versions)) => {
                self.begin_watching(watch.keys, versions)
            }
            (Continuation::Block(_), Outcome::Reply(reply)) if reply.is_empty() => Reply::Encoded(reply),
            (Continuation::Exec(assembly), Outcome::Reply(reply)) => assembly.assemble(&reply),
            (_, Outcome::SessionOpened(id)) => Reply::number(
                u64::from(step.context.process.group()) << crate::gateway::server::GROUP_SHIFT | id,
            ),
            (_, outcome) => {
                reply::of_outcome(outcome, waiting.slot, self.settings.redirect, step.context.node)
            }
        };
        self.queue.answer(number, reply);
    }

    fn on_clients(&mut self, lines: &[u8]) {
        let Some(number) = self.queue.first_list() else { return };
        let filter = mem::take(&mut self.filter);
        self.is_blocked = false;
        let reply = Reply::of(|out| write::verbatim(out, &filter.apply(lines)));
        let reply = self.queue_answer(reply);
        self.queue.answer(number, reply);
    }

    /// Moves the replies that are next in order to the output.
    fn flush(&mut self, step: &mut Step<'_>) {
        while let Some((protocol, mut stamp, mut reply)) = self.queue.pop() {
            if reply.is_error() {
                self.keep_once_open(stamp, &mut reply);
                if !self.settle_redirect(step.context.process.shard_table(), stamp, &mut reply, step.now.mono)
                {
                    self.queue.put_back(protocol, stamp, reply);
                    break;
                }
                step.context.process.command_stats.count_error(reply.bytes());
                stamp.rejected |= reply.bytes().starts_with(b"-NOPERM ")
                    || reply.bytes().trim_ascii_end().ends_with(crate::kv::OOM.as_bytes());
            }
            stamp.count(step.now.mono, reply.is_error(), &step.context.process.command_stats);
            if stamp.marks == 0 {
                self.output.add(reply, protocol)
            } else {
                self.add_marked(reply, protocol, stamp, step)
            }
            self.answered = self.answered.wrapping_add(1);
            // Up to here the queue has shown that a reply is owed. The replies that follow may be dropped.
            if self.queue.has_popped_last_write() {
                self.output.mark_owed();
            }
        }
    }

    #[cold]
    fn add_marked(&mut self, reply: Reply, protocol: Protocol, stamp: Stamp, step: &mut Step<'_>) {
        if stamp.marks & Stamp::SILENT == 0 || matches!(reply, Reply::Encoded(_)) {
            self.output.add(reply, protocol);
        }
        if stamp.marks & Stamp::TRACKED != 0 {
            self.end_tracked_read(step);
        }
        if stamp.marks & Stamp::SAID != 0 {
            self.log_said(stamp, step);
        }
    }

    /// Whether too much is pending to accept another command.
    fn is_full(&self) -> bool {
        self.queue.len() >= self.settings.max_pipeline.max(1)
            || self.queue.pending().bytes >= self.settings.max_command
            || self.has_much_output()
    }

    pub(super) fn has_much_output(&self) -> bool {
        self.output.len().saturating_add(self.queue.reply_bytes()) >= self.output_limit
    }

    pub(super) fn takes_input(&self) -> bool {
        if self.phase != Phase::Open || self.inbound.has_ended || self.has_much_output() {
            return false;
        }
        let waits = self.held.is_some() || self.long.is_some() || self.is_blocked || self.is_full();
        // Only the end of the input shows that a blocked client is gone.
        !waits || self.inbound.input.filled().len() < if self.is_waiting() { BEHIND_BLOCKED } else { CHUNK }
    }
}
