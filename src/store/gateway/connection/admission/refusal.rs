//! Refuses the rest of a pipeline after one of its writes was refused.
//!
//! A client that sends `SET a 1` and `SET b 2` together relies on their order. If the first write is refused and the
//! second one runs, a retry of the first comes too late. So a refusal covers all input that has arrived when it
//! begins, and ends once that input is answered.

use alloc::boxed::Box;

use crate::gateway::connection::{Connection, Continuation, Kind, NodeRequest, Step, batching::pipeline};
use crate::gateway::reply::{self, Reply};
use crate::replica::Request;

/// What a refused command means for those behind it.
#[derive(Debug, Default)]
pub(in crate::gateway) struct Refusals {
    /// Grows at the end of each refusal. After a refused write, the node refuses all requests of the same epoch.
    pub(in crate::gateway::connection) epoch: u32,
    /// During a refusal: how many bytes had arrived when it started.
    pub(in crate::gateway::connection) up_to: Option<u64>,
    /// The same for the last read that was refused. A write behind it may remove what it was to return.
    pub(in crate::gateway::connection) read_up_to: u64,
    /// SELECT of a missing database was refused, or its outcome is unknown. Later writes are meant for that
    /// database, so they are refused too.
    pub(in crate::gateway) has_missing_database: bool,
    /// A full disk has refused only reads, so the next write has to name the cause.
    pub(in crate::gateway::connection) hides_full_disk: bool,
    /// Reads that a full disk has refused with a write, and that have yet to be sent again.
    pub(in crate::gateway::connection) spared: Option<Box<pipeline::Sent>>,
}

impl Connection {
    /// Why a request is refused, or `None` if it is accepted.
    #[cold]
    pub(in crate::gateway::connection) fn refusal(
        &mut self,
        data: &NodeRequest,
        step: &Step<'_>,
    ) -> Option<Reply> {
        let is_loading = step.context.process.loading;
        if is_loading || self.refusals.up_to.is_some() {
            // The cause may be over before the rest of this command's pipeline is parsed.
            let is_covered = self.refusals.up_to.is_some_and(|mark| self.inbound.command_start < mark);
            let is_needed = data.kind == Kind::Write || matches!(data.continuation, Continuation::Watch(_));
            if is_needed && !is_covered && !planted!("own-refusal-leaves-a-gap") {
                self.refusals.up_to = Some(self.received());
            }
            return Some(if is_loading { Reply::error(reply::LOADING) } else { reply::after_refusal() });
        }
        let writes =
            matches!(data.request.bare(), Request::Write(_) | Request::Once { .. } | Request::Block { .. });
        (self.refusals.has_missing_database && writes).then(|| {
            Reply::error(
                "ERR this connection has selected a database that is not there, or its SELECT has failed; nothing is \
                 written until a SELECT succeeds",
            )
        })
    }

    /// How many bytes of input have arrived.
    pub(in crate::gateway::connection) fn received(&self) -> u64 {
        self.inbound.consumed.wrapping_add(self.inbound.input.filled().len() as u64)
    }

    /// Refuses the commands that have arrived, because they may rely on a refused write.
    pub(in crate::gateway::connection) fn begin_refusal(&mut self) {
        self.refusals.up_to = self.refusals.up_to.or(Some(self.received()));
    }

    /// Ends a refusal once all commands that it covers are answered, and starts a new epoch.
    pub(in crate::gateway::connection) fn end_refusal(&mut self, step: &mut Step<'_>) {
        let Some(mark) = self.refusals.up_to else { return };
        if let Some(reads) = self.refusals.spared.take_if(|_| self.queue.pending().logged() == 0) {
            self.send(*reads, step);
        }
        let next = if self.inbound.parser.is_in_array() {
            self.inbound.command_start
        } else {
            self.inbound.consumed
        };
        if next >= mark && self.held.is_none() && self.queue.pending().is_empty() {
            (self.refusals.up_to, self.refusals.hides_full_disk) = (None, false);
            self.refusals.epoch =
                self.refusals.epoch.wrapping_add(u32::from(!planted!("refusal-never-ends")));
        }
    }
}
