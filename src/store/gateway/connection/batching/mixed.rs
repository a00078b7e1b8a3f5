//! Speeds up pipelines that mix reads and writes, by sending the reads through the Raft log.
//!
//! Reads and writes take different paths through a node, so to keep their order each kind must wait for the
//! other. `SET a 1`, `GET a`, `SET b 2` would need three round trips. Instead, a read next to a write becomes a
//! *logged read*, which is sent as a write. The log keeps the order, and the pipeline needs one round trip.
//!
//! Only cheap reads and read-only transactions are logged. Other reads wait, and so does a write that follows
//! reads which were already sent.

use core::mem;

use crate::gateway::connection::{Connection, Continuation, Kind, NodeRequest, Step};
use crate::internal::methods::*;
use crate::kv::scripted::is_script;
use crate::replica::{Outcome, Refused, Request};

/// The maximum number of consecutive logged reads while no write is pending.
///
/// A read that follows a pending logged read is logged too, so that it need not wait. Without this limit, a
/// busy connection would never return to plain reads, which need no disk write.
const MAX_LONE_READS: u16 = 256;

impl Connection {
    /// Tries to spare a request the wait for pending requests of the other kind, by using logged reads.
    ///
    /// A read that follows pending writes is turned into a logged read. For a write that follows reads, those
    /// reads are turned into logged reads, provided that all of them are still in the unsent batch. `joins`
    /// says whether the command is short and cheap enough for batching.
    #[inline(never)]
    pub(in crate::gateway::connection) fn mix(
        &mut self,
        data: &mut NodeRequest,
        joins: bool,
        step: &mut Step<'_>,
    ) {
        let process = step.context.process;
        // A long reply to a logged read cannot be aborted, and keeps an old version of the data in memory. Do
        // not log more reads while such replies exceed their memory budget.
        if self.commands.joining.is_none() || process.node.keeps_old_data {
            return;
        }
        let pending = self.queue.pending();
        if let Request::Read(query) = &mut data.request {
            let is_bounded = joins || matches!(data.continuation, Continuation::Exec(_)) && !is_script(query);
            self.lone_reads = if pending.writes > 0 { 0 } else { self.lone_reads.saturating_add(1) };
            if is_bounded && pending.reads == 0 && self.lone_reads <= MAX_LONE_READS {
                (data.kind, data.request) = (Kind::LoggedRead, Request::Write(mem::take(query)));
            }
        } else if matches!(data.request.bare(), Request::Write(_) | Request::Once { .. })
            && let Some((first, len)) = step.out.batch.reads().filter(|(_, len)| *len == pending.reads)
            && self.queue.change_kind(first, len, Kind::Read, Kind::LoggedRead)
        {
            step.out.batch.log_reads();
        }
    }

    /// Corrects the error of a failed logged read, and of the write that follows it.
    ///
    /// An unknown outcome becomes a timeout, because a read changes nothing and can be retried. A read is not
    /// told that the disk is full. That error goes to the next write instead.
    #[cold]
    pub(in crate::gateway::connection) fn explain_failure(&mut self, kind: Kind, outcome: &mut Outcome) {
        let refused = match (kind, &*outcome) {
            (Kind::LoggedRead, Outcome::Undetermined) => Refused::TimedOut,
            (Kind::LoggedRead, Outcome::Refused(Refused::DiskFull)) => {
                self.refusals.hides_full_disk = true;
                Refused::AfterRefusal
            }
            (Kind::Write, Outcome::Refused(Refused::DiskFull | Refused::AfterRefusal))
                if mem::take(&mut self.refusals.hides_full_disk) =>
            {
                Refused::DiskFull
            }
            _ => return,
        };
        *outcome = Outcome::Refused(refused);
    }
}
