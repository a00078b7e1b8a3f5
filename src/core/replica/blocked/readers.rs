//! Blocked queries, such as `XREAD`.
//!
//! They are tried on the applied state, between one entry and the next. So a reader is answered from the state that
//! has made it ready, even if the next entry removes what it reads. A reader that gets an empty reply asks again.

use bytes::Bytes;

use super::lines::Lines;
use super::work_of_try;
use crate::budget;
use crate::raft::LogIndex;
use crate::replica::{Actions, Outcome, Replica, StateMachine, Tag};

#[derive(Debug)]
pub(super) struct Reader {
    query: Bytes,
    /// The commit index at its arrival. Its client may have seen that state at a follower.
    seen: LogIndex,
}

#[derive(Debug, Default)]
pub(super) struct Readers {
    pub(super) lines: Lines<Reader>,
    /// The bytes of the replies from the current state.
    answered_bytes: usize,
}

impl<S: StateMachine> Replica<S> {
    pub(super) fn reader(&self, query: Bytes) -> Reader {
        Reader { query, seen: self.raft.status().commit }
    }

    /// Serves the readers of the current state. Returns whether this step may then apply the next entry.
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

    /// Tries readers as far as the work of this step goes.
    pub(super) fn serve_readers(&mut self, out: &mut Actions<S>) {
        while self.may_apply()
            && let lines = &mut self.blocked.readers.lines
            && let Some(turn) = lines.turn()
            && let Some(Reader { query, .. }) = lines.get(turn.tag)
        {
            self.done.applying.begin_task();
            self.done.applying.add(work_of_try(query));
            if !self.machine.state.is_ready(query, turn.line.is_none()) {
                lines.pass(&turn);
            } else if let Some(reader) = lines.remove(turn.tag) {
                self.answer_reader(turn.tag, &reader, out);
            }
        }
    }

    fn answer_reader(&mut self, tag: Tag, Reader { query, seen }: &Reader, out: &mut Actions<S>) {
        // An entry that this leader has committed since the arrival shows that the state is not stale.
        let is_fresh = self.machine.applied.index > *seen && self.machine.applied.term == self.blocked.term;
        let work = self.machine.state.work(query);
        if !is_fresh
            || self.is_heavy(work)
            || self.blocked.readers.answered_bytes >= budget::WOKEN_READERS
            || S::is_script(query)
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
