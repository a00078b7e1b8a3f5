//! The main loop of a connection.
//!
//! `on_event` applies one event, and then calls `pump`, which writes finished replies and parses further
//! commands until it cannot make progress. `on_reply` stores a reply in the queue, and `flush` moves replies
//! from the queue to the output buffer.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::action::Action;
use super::admission::confirmation::BARRIER;
use super::admission::guards::NO_ROOM_FOR_REQUEST;
use super::admission::login::Login;
use super::batching::pipeline::Pipelines;
use super::blocking::End;
use super::encoding::MAY_BE_LONG;
use super::inspection::client_info::ClientInfo;
use super::inspection::filter::Filter;
use super::lifecycle::run_queue::Slice;
use super::replies::output::Output;
use super::replies::queue::{Queue, Stamp};
use super::{Connection, Continuation, Event, Kind, NodeRequest, Replies, Step};
use crate::gateway::reply::{self, Protocol, Reply};
use crate::gateway::settings::{Deadlines, Settings};
use crate::gateway::table::Commands;
use crate::gateway::topology::Look;
use crate::input::Input;
use crate::redis::resp::{ProtocolError, RequestParser, write};
use crate::replica::{Outcome, Refused};
use crate::time::{Micros, Now};

/// The size of a read from the socket, in bytes.
const CHUNK: usize = 16 * 1024;

/// The maximum number of input bytes that are buffered while a blocking command such as BLPOP waits.
const BEHIND_BLOCKED: usize = 1 << 20;

/// The capacity, in arguments, that the argument vector keeps between commands.
const ARGUMENTS_KEPT: usize = 64;

/// Creates an empty input buffer.
pub(super) fn new_input() -> Input {
    Input::new(CHUNK)
}

/// The lifecycle phase of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The connection accepts commands.
    Open,
    /// The connection accepts no more commands, for example after QUIT, a protocol error or the end of the
    /// input. Pending commands are still answered.
    Closing,
    /// The connection has emitted `Action::Close`.
    Closed,
}

/// A parsed command that cannot start yet. A connection holds at most one, and parses nothing more until it has
/// started.
#[derive(Debug)]
pub(super) enum Held {
    Request(NodeRequest),
    /// WAIT or a similar command, which is answered by this function once no earlier command is pending.
    Wait(fn(&Look<'_>) -> Reply),
    /// A command that is delayed until the given time, by CLIENT PAUSE or because the node is starting. The
    /// admission checks run when the command resumes.
    Paused(Micros, Stamp, Vec<Bytes>),
    /// A command that is dispatched a second time, after this node has caught up with the leader or after the
    /// driver has encoded the command.
    Retry(Stamp, Vec<Bytes>),
    /// The next round of a SUBSCRIBE or UNSUBSCRIBE with many channels.
    Round(NodeRequest),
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
            slice: Slice::UNLIMITED,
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

    /// Performs one step of the connection.
    ///
    /// Applies the event, picks up changes of users and limits, and makes all possible progress in `pump`.
    /// Afterwards sends the batch that was collected, enforces the output limits, and closes the connection if
    /// it has finished. The batch must be sent before the step ends, because all connections share its storage
    /// in `Actions`.
    pub(super) fn on_event(&mut self, event: Event, step: &mut Step<'_>) {
        self.note_progress(step.now);
        self.review_readonly(step);
        if self.login.is_outdated(&step.context.process.access) {
            self.revoke_requests(step);
            if self.phase == Phase::Closed {
                return;
            }
        }
        match event {
            Event::Input if self.phase == Phase::Open => self.client.note_activity(step.now),
            Event::Input => self.discard_input(),
            Event::InputEnded => self.end_input(),
            Event::Reply { number: BARRIER, outcome } => self.confirm_login(BARRIER, &outcome, step),
            Event::Reply { number, outcome } => {
                if !self.login.confirmation.is_done() {
                    self.confirm_login(number, &outcome, step);
                }
                self.on_outcome(number, outcome, step);
            }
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
                self.close_after_gap(step);
                self.on_wake(step.now)
            }
            Event::Resume => {}
            Event::Kill => self.kill(step),
            Event::Unblock { is_error } => self.end_wait(End::Unblocked { is_error }, step),
        }
        if self.login.is_outdated(&step.context.process.access) {
            self.renew_login(step);
            self.review_subscriptions();
            self.review_wait(step);
            // A client that must log in again may not go on learning of other clients' commands or keys.
            let is_logged_out =
                self.login.user().is_none() && (self.modes.is_monitor || self.tracking.is_some());
            if is_logged_out
                || self.modes.is_monitor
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

    /// Handles the end of the client's input. Commands that have arrived completely still run.
    fn end_input(&mut self) {
        if self.phase == Phase::Open {
            self.inbound.has_ended = true;
        }
    }

    /// Writes finished replies and runs further commands until no more progress is possible.
    ///
    /// Each iteration handles the oldest work first: it flushes replies, continues a chunked reply, and retries
    /// the held command. A new command is parsed only if none of these is outstanding, so commands start in the
    /// order in which the client sent them. Commands start only within the connection's slice of a turn.
    fn pump(&mut self, step: &mut Step<'_>) {
        (self.stopped_by_output, self.slice.is_runnable) = (false, false);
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
                if self.slice.must_yield() || !self.release(step) {
                    return;
                }
                self.slice.add_command(self.inbound.consumed.wrapping_sub(self.inbound.command_start));
                continue;
            }
            if self.phase != Phase::Open || self.is_blocked {
                return;
            }
            let has_input = !self.inbound.input.filled().is_empty();
            if self.is_full() {
                self.stopped_by_output = self.has_much_output() && has_input;
                return;
            }
            if !has_input || self.slice.must_yield() || !self.start_next(step) {
                if self.inbound.has_ended && !self.slice.is_runnable {
                    self.phase = Phase::Closing;
                }
                return;
            }
        }
    }

    /// Parses and dispatches the next command, and counts that work. Returns `false` if the command is incomplete.
    #[inline]
    fn start_next(&mut self, step: &mut Step<'_>) -> bool {
        let (consumed, replied) = (self.inbound.consumed, self.queue.reply_bytes());
        let parsed = self.parse();
        let is_incomplete = matches!(parsed, Ok(false)) && !self.lacks_room_for_request(step);
        match parsed {
            Ok(true) => self.on_command(step),
            Ok(false) if is_incomplete => {}
            Ok(false) => self.refuse_input(Reply::error(NO_ROOM_FOR_REQUEST), step),
            Err(error) => self.on_protocol_error(error, step),
        }
        let replied = self.queue.reply_bytes().saturating_sub(replied);
        self.slice.add_command(self.inbound.consumed.wrapping_sub(consumed) + replied as u64);
        !is_incomplete
    }

    /// Replies with an error to input that is malformed or too long, and starts closing the connection. No
    /// later input is parsed.
    #[cold]
    fn on_protocol_error(&mut self, error: ProtocolError, step: &mut Step<'_>) {
        self.inbound.is_garbage = self.inbound.parser.has_found_garbage(&self.inbound.input);
        self.refuse_input(reply::of_protocol_error(error, self.login.user().is_some()), step);
    }

    /// Replies with `error` to a command that has not arrived completely, and starts closing the connection.
    #[cold]
    fn refuse_input(&mut self, error: Reply, step: &mut Step<'_>) {
        self.current = Stamp { parsed: step.now.mono, ..Stamp::default() };
        if let Some(error) = self.refuse_long_once(error, step) {
            self.answer_now(error);
        }
        self.phase = Phase::Closing;
    }

    /// Parses the next command into `inbound.arguments`, and returns whether it is complete. Also tracks the
    /// command's offset in the input stream, which decides whether a refusal covers it.
    fn parse(&mut self) -> Result<bool, ProtocolError> {
        if !self.inbound.parser.is_in_array() {
            self.inbound.command_start = self.inbound.consumed;
        }
        let before = self.inbound.input.filled().len();
        let result = self.inbound.parser.parse(&mut self.inbound.input, &mut self.inbound.arguments);
        let taken = before.saturating_sub(self.inbound.input.filled().len());
        self.inbound.consumed = self.inbound.consumed.wrapping_add(taken as u64);
        result
    }

    /// Makes the command that was just parsed the current command, applies the CLIENT REPLY mode to it, and
    /// dispatches it.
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

    /// Sets the CLIENT REPLY mode. The CLIENT REPLY command itself gets a reply only for `ON`.
    pub(in crate::gateway) fn set_replies(&mut self, mode: Replies) {
        self.current.marks =
            self.current.marks & !Stamp::SILENT | if mode == Replies::On { 0 } else { Stamp::SILENT };
        if (self.modes.replies, mode) != (Replies::Off, Replies::SkipNext) {
            self.modes.replies = mode;
        }
    }

    /// Returns whether CLIENT REPLY SKIP suppresses the reply to the current command, while later commands get
    /// replies again.
    pub(super) fn is_skipped(&self) -> bool {
        self.current.marks & Stamp::SILENT != 0 && self.modes.replies == Replies::On
    }

    /// Queues the reply to the current command, which needed no request to the node. The reply is written after
    /// those of earlier commands.
    pub(super) fn answer_now(&mut self, reply: Reply) {
        self.queue.answered(self.protocol, self.current, reply);
    }

    pub(super) fn list_clients(&mut self, filter: Filter, step: &mut Step<'_>) {
        self.queue.wait(Kind::List, self.protocol, self.current, 0, 0);
        (self.filter, self.is_blocked) = (filter, true);
        step.out.push(Action::ListClients);
    }

    /// Completes the command `number` with its final outcome, and stores the reply in the queue.
    ///
    /// If the node refused a write or a WATCH, the rest of the pipeline is refused too. If a read failed, the
    /// refusal begins at the next write that has already arrived (see `Refusals::read_up_to`). An outcome for a
    /// command that is not pending is ignored.
    pub(super) fn on_reply(&mut self, number: u64, mut outcome: Outcome, step: &Step<'_>) {
        let Some(waiting) = self.queue.waiting(number) else { return };
        let continuation =
            if self.continuations.is_empty() { None } else { self.continuations.remove(&number) }
                .unwrap_or_default();
        let is_watch = matches!(continuation, Continuation::Watch(_));
        if continuation.blocks() {
            self.is_blocked = false;
        }
        // Treat a failed WATCH like a refused write: an EXEC later in the pipeline must not run as if no keys
        // had been watched.
        let is_refusal = match outcome {
            Outcome::Refused(_) => waiting.kind.of_request() == Kind::Write || is_watch,
            Outcome::Undetermined => is_watch,
            _ => false,
        };
        if is_refusal && !(is_watch && planted!("refused-watch-is-no-refusal")) {
            self.begin_refusal();
        }
        if matches!(outcome, Outcome::Refused(_) | Outcome::Undetermined) {
            // A failed read starts no refusal by itself. The first write that had already arrived behind it
            // does, in `submit`, and that refusal then covers the rest of the pipeline, including its reads.
            if waiting.kind == Kind::Read {
                self.refusals.read_up_to = self.received();
            }
            if let (Outcome::Refused(Refused::TooLarge), Some(stamp)) = (&outcome, self.queue.stamp(number)) {
                stamp.marks |= Stamp::INVALID;
            }
            self.explain_failure(waiting.kind, &mut outcome);
        }
        let reply = match (continuation, outcome) {
            (Continuation::Watch(keys), Outcome::Reply(versions)) => self.begin_watching(keys, versions),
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

    /// Moves the finished replies at the front of the queue to the output buffer, and updates the command
    /// statistics.
    ///
    /// Every error reply passes two filters here. `keep_once_open` makes sure that a `ONCE` gets no final error
    /// from the gateway. `settle_redirect` turns the error for a migrating hash slot into a redirect, or leaves
    /// it in the queue until the migration ends.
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
            // The reply to the last write has left the queue, so the output buffer must remember that its
            // current contents cannot be dropped. Replies that are appended later may be dropped.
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

    /// Returns whether the connection must stop parsing, because it has too many pending commands, too many
    /// pending request bytes, or too much buffered output.
    fn is_full(&self) -> bool {
        self.queue.len() >= self.settings.max_pipeline.max(1)
            || self.queue.pending().bytes >= self.settings.max_command
            || self.has_much_output()
    }

    pub(super) fn has_much_output(&self) -> bool {
        self.output.len().saturating_add(self.queue.reply_bytes()) >= self.output_limit
    }

    /// Returns whether the connection waits for its slice of a turn, and has enough input for that slice.
    pub(super) fn has_enough_queued(&self) -> bool {
        self.slice.is_queued && self.inbound.input.filled().len() >= CHUNK
    }

    pub(super) fn takes_input(&self) -> bool {
        if self.phase != Phase::Open
            || self.inbound.has_ended
            || self.has_much_output()
            || self.has_enough_queued()
        {
            return false;
        }
        let waits = self.held.is_some() || self.long.is_some() || self.is_blocked || self.is_full();
        // Keep reading up to a limit while commands cannot run. The limit is higher during a blocking command,
        // because only reaching the end of the input reveals that the client has disconnected.
        !waits || self.inbound.input.filled().len() < if self.is_waiting() { BEHIND_BLOCKED } else { CHUNK }
    }
}
