//! Blocked queries, such as `XREAD`, which this module calls *readers*.
//!
//! The leader checks readers against the applied state, between one entry and the next. A reader is therefore
//! answered from the state that made it ready, even if the very next entry deletes the data. If the leader
//! cannot answer a ready reader directly, it sends an empty reply, and the client's node then repeats the query
//! as an ordinary read.

use bytes::Bytes;

use super::lines::Lines;
use super::work_of_try;
use crate::budget;
use crate::raft::LogIndex;
use crate::replica::{Actions, Outcome, Replica, StateMachine, Tag};

#[derive(Debug)]
pub(super) struct Reader {
    query: Bytes,
    /// The commit index when the query arrived. The client may already have seen that state at a follower, so
    /// the reply must not come from an older state.
    seen: LogIndex,
}

#[derive(Debug, Default)]
pub(super) struct Readers {
    pub(super) lines: Lines<Reader>,
    /// The total bytes of the replies that blocked queries have received since the last entry was applied.
    answered_bytes: usize,
}

impl<S: StateMachine> Replica<S> {
    pub(super) fn reader(&self, query: Bytes) -> Reader {
        Reader { query, seen: self.raft.status().commit }
    }

    /// Serves the blocked queries that the current state has made ready, before the next entry changes that
    /// state. Returns whether the step may still apply that entry.
    #[inline(never)]
    pub(in crate::replica) fn leave_state(&mut self, out: &mut Actions<S>) -> bool {
        if self.blocked.readers.lines.is_empty() || planted!("reader-sees-a-later-state") {
            return true;
        }
        self.take_changes();
        self.serve_readers(out);
        let may_apply = self.may_apply();
        if may_apply {
            self.blocked.readers.answered_bytes = 0;
        }
        may_apply
    }

    /// Checks the blocked queries that are due, and answers those that are ready, until the step's budget for
    /// applying entries is used up.
    pub(super) fn serve_readers(&mut self, out: &mut Actions<S>) {
        while self.may_apply()
            && let lines = &mut self.blocked.readers.lines
            && let Some(turn) = lines.turn()
            && let Some(Reader { query, .. }) = lines.get(turn.tag)
        {
            self.done.applying.begin_task();
            self.done.applying.add(work_of_try(query));
            if !self.machine.state.hooks().is_ready(query, turn.line.is_none()) {
                lines.pass(&turn);
            } else if let Some(reader) = lines.remove(turn.tag) {
                self.answer_reader(turn.tag, &reader, out);
            }
        }
    }

    /// Answers a blocked query that has become ready.
    ///
    /// The reply is empty, which tells the caller to repeat the query as an ordinary read, if the state might
    /// be stale, if the query is heavy or a script, or if this state has already produced too many bytes of
    /// such replies.
    fn answer_reader(&mut self, tag: Tag, Reader { query, seen }: &Reader, out: &mut Actions<S>) {
        // No ReadIndex round is needed if this leader has committed an entry of its own term since the query
        // arrived. The applied state then contains every write that was acknowledged before the query.
        let is_fresh = self.machine.applied.index > *seen && self.machine.applied.term == self.blocked.term;
        let work = self.machine.state.work(query);
        if !is_fresh
            || self.is_heavy(work)
            || self.blocked.readers.answered_bytes >= budget::WOKEN_READERS
            || (self.kind().is_script)(query)
        {
            return self.replies.ended(tag, Outcome::Reply(Bytes::new()));
        }
        let start = self.replies.mark();
        let context = self.machine.context_of_query(self.wall);
        self.machine.state.query(context, query, self.replies.space());
        self.done.applying.add(work.saturating_add(self.work_of_reply(start)));
        self.blocked.readers.answered_bytes += self.replies.mark() - start;
        self.replies.written(tag, start, out);
    }
}
