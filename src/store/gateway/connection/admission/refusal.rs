//! Refuses the rest of a pipeline after one of its writes was refused.
//!
//! A client that sends `SET a 1` and `SET b 2` together relies on their order. If the first write were refused
//! and the second ran, a retry of the first would be applied out of order.
//!
//! A refusal therefore covers all input that has arrived when it begins, and proceeds as follows:
//!
//! 1. `begin_refusal` records the current end of the input in `Refusals::up_to`.
//! 2. `refusal` rejects every further request. The node refuses the requests that it already has, because they
//!    carry the same epoch as the refused write.
//! 3. Once all covered commands are answered, `end_refusal` increments the epoch, so that the node accepts the
//!    connection's requests again.

use alloc::boxed::Box;

use crate::gateway::connection::{Connection, Continuation, Kind, NodeRequest, Step, batching::pipeline};
use crate::gateway::reply::{self, Reply};
use crate::internal::methods::*;
use crate::replica::Request;

/// Tracks which later commands of a connection must be refused because an earlier command was refused.
#[derive(Debug, Default)]
pub(in crate::gateway) struct Refusals {
    /// A counter that is sent with each request, and incremented when a refusal ends. After refusing a write,
    /// the node refuses the connection's later requests with the same epoch.
    pub(in crate::gateway::connection) epoch: u32,
    /// While a refusal lasts: the input offset up to which commands are refused. This is the number of bytes
    /// that had arrived when the refusal began.
    pub(in crate::gateway::connection) up_to: Option<u64>,
    /// The number of input bytes that had arrived when a read last failed. A write that starts before this
    /// offset begins a refusal, because it might delete the data that the read should have returned.
    pub(in crate::gateway::connection) read_up_to: u64,
    /// Whether a SELECT was refused because there is no such database, or has an unknown outcome.
    /// Writes are refused until a SELECT succeeds, because they would go to the wrong database.
    pub(in crate::gateway) has_missing_database: bool,
    /// Whether a full disk has caused a refusal that no reply has reported yet, because only logged reads were
    /// affected so far. The next refused write then gets the disk-full error.
    pub(in crate::gateway::connection) hides_full_disk: bool,
    /// Reads that were refused only because they were batched with a write while the disk was full. They are
    /// waiting to be sent again as plain reads.
    pub(in crate::gateway::connection) spared: Option<Box<pipeline::Sent>>,
}

impl Connection {
    /// Returns the error for a request that must not be sent to the node, or `None` if it may be sent.
    ///
    /// A request is refused while the node is loading and while a refusal lasts. A write is also refused after
    /// a failed SELECT.
    #[cold]
    pub(in crate::gateway::connection) fn refusal(
        &mut self,
        data: &NodeRequest,
        step: &Step<'_>,
    ) -> Option<Reply> {
        let is_loading = step.context.process.loading;
        if is_loading || self.refusals.up_to.is_some() {
            // Refusing a write or a WATCH here must start or extend a refusal. Otherwise the cause could end
            // before the rest of this command's pipeline is parsed, and the rest would run.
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

    /// Returns the total number of input bytes received, whether parsed or not.
    pub(in crate::gateway::connection) fn received(&self) -> u64 {
        self.inbound.consumed.wrapping_add(self.inbound.input.filled().len() as u64)
    }

    /// Starts refusing the commands that have arrived so far, because they may depend on a refused write. Does
    /// nothing if a refusal is already in progress.
    pub(in crate::gateway::connection) fn begin_refusal(&mut self) {
        self.refusals.up_to = self.refusals.up_to.or(Some(self.received()));
    }

    /// Ends the current refusal once all commands that it covers are answered, and starts a new epoch. Before
    /// that, resends any reads that were refused only because of a full disk.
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
