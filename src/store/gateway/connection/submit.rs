//! Sends the requests of a connection to the node, in the order of its commands.
//!
//! Reads and writes take different paths through the node, and could overtake each other. `submit` therefore
//! decides whether a request is sent at once, joined with its neighbours, or held back. `release` retries the
//! command that is held back.

use super::action::Action;
use super::admission::reservation::Admission;
use super::batching::pipeline;
use super::replies::queue::Stamp;
use super::step::Held;
use super::{Connection, Continuation, Kind, NodeRequest, Step};
use crate::node::RequestId;
use crate::replica::Request;

impl Connection {
    /// Sends a request to the node, or holds it back until earlier requests allow it to start.
    ///
    /// The request is rejected if an earlier command of its pipeline was refused (see `refusal.rs`). As a fast
    /// path, a short command that fits is appended to the current batch. Everything else goes to
    /// `start_or_hold`. A held request passes through this function again each time it is retried.
    pub(super) fn submit(&mut self, mut data: NodeRequest, step: &mut Step<'_>) {
        // Refuse a write that was pipelined after a failed read. In `GET k`, `DEL k`, the write would destroy
        // the value that the client has not received.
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
        let joins = pipeline::may_join(&data, self.commands.joining, step.context.process.level())
            && !Self::must_be_weighed(&data, step);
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

    /// Starts a request or holds it back. This is the slow path of `submit`.
    ///
    /// A request is held back in four cases:
    ///
    /// * Pending requests of the other kind (reads or writes) must finish first.
    /// * It is a blocking command, and any earlier request is pending.
    /// * Its reply may be long, and too many such requests are pending.
    /// * It is a write that waits for a memory reservation for its reply.
    ///
    /// `joins` says whether the command can be part of a batch. If it cannot be added to the current batch,
    /// that batch is sent first, to keep the requests in order.
    #[inline(never)]
    fn start_or_hold(&mut self, mut data: NodeRequest, joins: bool, step: &mut Step<'_>) {
        if data.bytes >= crate::kv::MessageLimit::HARMLESS && !joins {
            self.check_messages(&mut data, step);
        }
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
            match self.reserve(&mut data, step.now.mono) {
                Admission::Now(reserved) => {
                    self.start(data, joins, step);
                    self.queue.expect_long_reply(reserved);
                }
                Admission::Later => self.held = Some(Held::Request(data)),
                Admission::Refused => self.refuse_for_memory(&data, step),
            }
        }
    }

    /// Returns whether a request of this kind must wait for pending requests.
    ///
    /// Reads and writes take different paths through the node and could overtake each other, so each kind waits
    /// for the other. A read also waits for a pending batch of reads, because part of that batch may have to be
    /// sent again.
    fn has_to_wait(&self, kind: Kind) -> bool {
        let pending = self.queue.pending();
        match kind {
            Kind::Write | Kind::LoggedRead => pending.reads > 0 && !planted!("write-overtakes-read"),
            Kind::Read | Kind::List => {
                (pending.logged() > 0 && !planted!("read-overtakes-write")) || self.pipelines.has_reads()
            }
        }
    }

    /// Tries to start the command that is held back. Returns `true` if no command is held back afterwards.
    pub(super) fn release(&mut self, step: &mut Step<'_>) -> bool {
        match self.held.take() {
            // Keep a write waiting while the output buffer is full. The reply to a write must not be dropped,
            // so all output before it could not be dropped either, and eviction could not free that memory.
            Some(Held::Request(data)) if data.kind == Kind::Write && self.has_much_output() => {
                self.cancel_reservation();
                (self.held, self.stopped_by_output) = (Some(Held::Request(data)), true);
            }
            Some(Held::Request(data)) => self.submit(data, step),
            Some(Held::Round(data)) => self.next_round(data, step),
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

    /// Adds a request to the reply queue, and sends it to the node. If `joins` is set, the request is added to
    /// the current batch instead, which is sent by the end of the step.
    pub(super) fn start(&mut self, mut data: NodeRequest, joins: bool, step: &mut Step<'_>) {
        if joins {
            self.collect(&data, step);
            step.out.batch.may_be_long |= pipeline::pops(&data);
            return;
        }
        let writes_end = self.queue.writes_end;
        let number = self.queue.wait(data.kind, self.protocol, self.current, data.bytes, data.slot);
        if !matches!(data.continuation, Continuation::Pass) {
            // Otherwise a client that changes its own password at a follower would refute its login.
            if let Continuation::Edit(editing) = &mut data.continuation
                && !(self.login.confirmation.is_done() || step.context.process.node.leads)
            {
                data.request = editing.begin_with_barrier();
            }
            // A barrier or a blocking read has `Kind::Write` only for ordering, and changes no data. Restore
            // `writes_end`, so that it does not count as a write whose reply must be delivered.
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

    /// Adds a short command to the reply queue and to the current batch.
    #[inline(always)]
    fn collect(&mut self, data: &NodeRequest, step: &mut Step<'_>) {
        let number = self.queue.wait(data.kind, self.protocol, self.current, data.bytes, data.slot);
        step.out.batch.add(number, data);
    }

    pub(super) fn send_request(&mut self, number: u64, request: Request, step: &mut Step<'_>) {
        self.uses_data |= !matches!(request, Request::Barrier);
        self.has_sent_writes |= self.queue.has_write();
        self.login.confirmation.sent(number, &request);
        self.time_request(number, &request, step);
        let id = RequestId { connection: self.id, number };
        step.out.push(Action::Request { id, epoch: self.refusals.epoch, request });
    }
}
