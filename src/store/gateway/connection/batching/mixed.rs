//! Reads that stand beside a write of their connection.
//!
//! Reads and writes take different ways through a node, so to keep their order each would have to wait for the other
//! kind. Instead such a read passes the log with the writes, and a mixed pipeline costs one round.
//!
//! Only cheap reads and transactions go that way. Others wait, and so does a write behind reads that have left.

use core::mem;

use crate::gateway::connection::{Connection, Continuation, Kind, NodeRequest, Step};
use crate::kv::scripted::is_script;
use crate::replica::{Outcome, Refused, Request};

/// A read behind a logged read is logged too, so that neither waits. After this many without a write, the next one
/// does wait. Otherwise a busy connection would never return to reads that need no disk.
const MAX_LONE_READS: u16 = 256;

impl Connection {
    /// Spares a command the wait for those of the other kind, if it can. It `joins` if it is short and cheap.
    #[inline(never)]
    pub(in crate::gateway::connection) fn mix(
        &mut self,
        data: &mut NodeRequest,
        joins: bool,
        step: &mut Step<'_>,
    ) {
        let process = step.context.process;
        // The long reply to a logged read cannot be given up, so none is added while such replies keep too
        // much old data.
        if !crate::kv::level::has_logged_reads(process.version)
            || self.commands.joining.is_none()
            || process.node.keeps_old_data
        {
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

    /// Gives a logged read the error that it would have had as a read, and the write behind it the true cause.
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
