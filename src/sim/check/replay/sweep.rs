//! The replay's single pass over the log. It executes each write on the model, and places each read at the
//! first position at which its reply is correct.

use super::super::contradiction::{Contradiction, Rule, brief};
use super::super::history::{End, HistoryOf, Moment, OpId};
use super::super::model::Model;
use super::sessions::{SessionLimits, Sessions};
use super::writes::{Print, Writes, identity, print};
use super::{Committed, Replayed, Times};
use crate::internal::UnixTime;
use crate::raft::LogIndex;
use crate::replica::{Context, Request, SessionId};
use crate::time::Millis;

/// The role of an operation in the replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    Write,
    /// A read that received a reply, which the replay must place.
    Read,
    /// An operation that is not checked: an unanswered read or a local read.
    None,
}

/// A read that is eligible for placement, but whose reply has not matched any state so far.
#[derive(Debug)]
pub(super) struct Waiting<R> {
    pub(super) id: OpId,
    /// The first log index after which the read was tried. `expected` is the correct reply at that index.
    pub(super) from: LogIndex,
    pub(super) expected: R,
    /// The last log index after which the read was tried.
    pub(super) until: LogIndex,
}

/// The state of the replay during its pass over the log.
pub(super) struct Sweep<'a, M: Model> {
    model: M,
    pub(super) history: &'a HistoryOf<M>,
    pub(super) log: &'a [Committed],
    times: &'a Times,
    /// Reads whose reply is correct only at a later time than the last entry's timestamp, each with that time.
    /// For example, such a read saw a key as expired before the log reached its expiry time.
    late: Vec<(OpId, Millis)>,
    unix: UnixTime,
    sessions: Sessions,
    pub(super) writes: Writes,
    pub(super) parts: Vec<Part>,
    /// The index and time of the last entry that was processed.
    pub(super) at: Context,
    /// The answered operations that must be placed, sorted by when they returned.
    returned: Vec<OpId>,
    /// The length of the prefix of `returned` that is known to be placed.
    settled: usize,
    placed: Vec<Option<LogIndex>>,
    executed: Vec<(Context, OpId)>,
    /// The id at which the scan for the next untried read resumes.
    next_read: OpId,
    pub(super) waiting: Vec<Waiting<M::Reply>>,
}

impl<'a, M: Model> Sweep<'a, M> {
    pub(super) fn new(
        model: M,
        limits: SessionLimits,
        log: &'a [Committed],
        times: &'a Times,
        history: &'a HistoryOf<M>,
    ) -> Self {
        let operations = history.operations();
        let (mut writes, mut returned) = (Writes::default(), Vec::new());
        let mut parts = Vec::with_capacity(operations.len());
        for (id, operation) in operations.iter().enumerate() {
            let reply = operation.reply();
            let part = match (M::is_read(&operation.op), reply) {
                (false, _) => Part::Write,
                (true, Some(_)) if !is_local::<M>(&operation.op) => Part::Read,
                (true, _) => Part::None,
            };
            if part == Part::Write {
                writes.add::<M>(id, operation);
            }
            if let Some((when, _)) = reply.filter(|_| part != Part::None) {
                returned.push((when.order, id));
            }
            parts.push(part);
        }
        writes.seal();
        returned.sort_unstable();
        Self {
            model,
            history,
            log,
            times,
            late: Vec::new(),
            unix: UnixTime::default(),
            sessions: Sessions::new(limits),
            writes,
            parts,
            at: Context::at(log.first().map_or(0, |entry| entry.index.saturating_sub(1)), 0),
            returned: returned.into_iter().map(|(_, id)| id).collect(),
            settled: 0,
            placed: vec![None; operations.len()],
            executed: Vec::new(),
            next_read: 0,
            waiting: Vec::new(),
        }
    }

    pub(super) fn run(mut self) -> Result<Replayed, Contradiction> {
        self.place_reads();
        for entry in self.log {
            self.check_time(entry)?;
            self.take(entry)?;
            self.place_reads();
        }
        match self.oldest() {
            Some((id, _)) => Err(self.has_no_place(id)),
            None => Ok(Replayed { placed: self.placed, executed: self.executed }),
        }
    }

    /// Checks that `entry` directly follows the previous entry, and that every operation that returned before
    /// any node applied `entry` is already placed.
    fn check_time(&mut self, entry: &Committed) -> Result<(), Contradiction> {
        if entry.index != self.at.index + 1 {
            return Err(self.has_a_gap(entry));
        }
        match self.oldest() {
            Some((id, when)) if entry.applied.is_some_and(|applied| when.at < applied) => {
                Err(self.has_no_place(id))
            }
            _ => Ok(()),
        }
    }

    /// Applies one log entry to the model and to the sessions.
    #[deny(clippy::wildcard_enum_match_arm)]
    fn take(&mut self, entry: &Committed) -> Result<(), Contradiction> {
        let now = entry.stamp.cluster_ms;
        let log_ms = entry.stamp.unix_ms;
        self.at = Context::at(entry.index, if M::LOG_TIME { log_ms } else { self.unix.at(log_ms) });
        self.model.pass(self.at, self.times.due_at(entry.index));
        if let Some(&offset) = self.times.offsets.get(&entry.index) {
            self.unix.correct(log_ms, offset);
            if M::LOG_TIME {
                self.model.correct_unix_time(self.at, offset);
            }
        }
        if let Some(&version) = self.times.versions.get(&entry.index) {
            self.unix.raise(log_ms, version);
        }
        self.sessions.pass(now);
        match &entry.request {
            Some(Request::Write(command)) => {
                for command in M::commands(command) {
                    if M::is_logged_read(&command) {
                        self.place_reads();
                    } else {
                        self.execute(entry, None, &command)?;
                    }
                }
            }
            Some(Request::Once { session, seq, ack, command }) => {
                if self.sessions.admits(*session, *seq, *ack, now) {
                    let kept = self.execute(entry, Some((*session, *seq)), command)?;
                    self.sessions.ran(*session, *seq, *ack, kept);
                }
            }
            Some(Request::OpenSession { nonce }) => {
                let base = self.times.session_bases.get(&entry.index).unwrap_or(&0);
                let replaces_idle = self.times.replaces_idle_from.is_some_and(|from| from < entry.index);
                self.sessions.open(entry.index + base, nonce, now, replaces_idle)
            }
            Some(Request::CloseSession { session }) => self.sessions.close(*session),
            Some(
                Request::Read(_)
                | Request::ReadLocal(_)
                | Request::Reconfigure(_)
                | Request::Transfer(_)
                | Request::Raise(_)
                | Request::Amend(_)
                | Request::Barrier
                | Request::ReadIndex
                | Request::NextPiece
                | Request::DropPieces
                | Request::Block { .. }
                | Request::Unblock
                | Request::Signed(_)
                | Request::Wrapped(_),
            )
            | None => {}
            _ => unreachable!(),
        }
        Ok(())
    }

    /// Executes one write command of `entry` on the model, finds the client operation that it belongs to, and
    /// checks that operation's reply and ordering. Returns the size of the reply in a session's cache, in
    /// bytes.
    fn execute(
        &mut self,
        entry: &Committed,
        name: Option<(SessionId, u64)>,
        command: &[u8],
    ) -> Result<u64, Contradiction> {
        let print = print(command);
        let named = name.and_then(|name| self.writes.named(name));
        let Some(like) = named.or_else(|| self.writes.like(print)) else {
            return Err(self.was_not_asked(command));
        };
        let asked = self.history.operations()[like].asked.order;
        if self.floor(asked) > self.at.unix_ms {
            let text = "an earlier read was judged by a later time: what was dead may live again";
            return Err(self.contradiction(Rule::Time, Some(like), text));
        }
        let expected = self.model.step(self.at, &self.history.operations()[like].op);
        let id = match named {
            Some(id) => self.judge_named(entry, id, print, &expected)?,
            None => self.choose(entry, print, &expected)?,
        };
        if let Some(before) = self.must_follow(id) {
            return Err(self.has_no_place(before));
        }
        if let Some(write) = self.comes_after(id) {
            let text = format!("it is done after #{write}, which was done behind it on its connection");
            return Err(self.contradiction(Rule::Order, Some(id), &text));
        }
        self.placed[id] = Some(entry.index);
        self.executed.push((self.at, id));
        Ok(M::kept_bytes(&expected))
    }

    /// Checks an entry whose session and sequence number identify it as the operation `id`. The command and the
    /// reply must match, the operation must be eligible for placement, and it must not have been reported as
    /// not done.
    fn judge_named(
        &mut self,
        entry: &Committed,
        id: OpId,
        print: Print,
        expected: &M::Reply,
    ) -> Result<OpId, Contradiction> {
        let operation = &self.history.operations()[id];
        if identity::<M>(operation).is_none_or(|(_, asked)| asked != print) {
            return Err(self.contradiction(
                Rule::Asked,
                Some(id),
                "the entry of its name is another command",
            ));
        }
        if !may_be_placed(operation.asked, self.barrier(), entry) {
            return Err(self.comes_too_early(entry, id));
        }
        match &operation.end {
            End::Replied { reply, .. } if !M::admits(&operation.op, expected, reply) => {
                Err(self.is_answered_wrong(id, expected))
            }
            End::NotDone => Err(self.contradiction(Rule::NotDone, Some(id), "it is in the log")),
            End::Replied { .. } | End::Unknown => Ok(id),
        }
    }

    /// Returns the operation that preceded `id` on its connection, if that operation should be placed first but
    /// is not placed yet.
    fn must_follow(&self, id: OpId) -> Option<OpId> {
        let operations = self.history.operations();
        let mut behind = operations[id].behind;
        // Skip operations that the gateway answered locally, such as invalid commands. They saw no state, and
        // may lie between two commands that were batched into one entry.
        while let Some(before) = behind.filter(|&before| M::request(&operations[before].op).is_none()) {
            behind = operations[before].behind;
        }
        let before = behind.filter(|&before| self.placed[before].is_none())?;
        (self.is_sure(id) && self.is_sure(before)).then_some(before)
    }

    /// Returns the later write on the same connection by which `id` had to take effect, if that write is
    /// already placed. Executing `id` now would then be out of order.
    fn comes_after(&self, id: OpId) -> Option<OpId> {
        let settled_by = self.history.operations()[id].settled_by;
        let write = settled_by.filter(|&write| self.placed[write].is_some())?;
        (self.is_sure(id) && self.is_sure(write)).then_some(write)
    }

    /// Returns whether the operation `id` can be matched to the log unambiguously. That is not possible for a
    /// write without a session if the history has other writes with the same bytes.
    fn is_sure(&self, id: OpId) -> bool {
        match identity::<M>(&self.history.operations()[id]) {
            Some((None, print)) => self.writes.is_only(print),
            _ => true,
        }
    }

    /// Matches a logged command that has no known session and sequence number to one of the history's writes
    /// with the same bytes.
    ///
    /// Prefers the earliest-returned write whose reply fits `expected`, and falls back to a write of unknown
    /// outcome. Reports the violated rule if there is neither.
    fn choose(
        &mut self,
        entry: &Committed,
        print: Print,
        expected: &M::Reply,
    ) -> Result<OpId, Contradiction> {
        let (barrier, history) = (self.barrier(), self.history);
        let may = |id: OpId| may_be_placed(history.operations()[id].asked, barrier, entry);
        let group = self.writes.group::<M>(print, history, &self.placed, may);
        let reply = |id: OpId| history.operations()[id].reply();
        let fits =
            |id: OpId| reply(id).is_some_and(|(_, r)| M::admits(&history.operations()[id].op, expected, r));
        let returned = |id: OpId| reply(id).map(|(when, _)| when.order);
        let answered = group.answered.iter().copied().filter(|&id| fits(id)).min_by_key(|&id| returned(id));
        if let Some(id) = answered {
            group.answered.retain(|&other| other != id);
        }
        let chosen = answered.or_else(|| group.unknown.pop());
        let wrong = group.answered.iter().copied().min_by_key(|&id| returned(id));
        let not_done = group.not_done.first().copied();
        if let Some(id) = chosen {
            self.writes.tidy(print);
            return Ok(id);
        }
        Err(if let Some(id) = wrong {
            self.is_answered_wrong(id, expected)
        } else if let Some(id) = not_done {
            self.contradiction(Rule::NotDone, Some(id), "it is in the log")
        } else if let Some(id) = self.writes.next_of(print) {
            self.comes_too_early(entry, id)
        } else {
            let like = self.writes.like(print);
            self.contradiction(Rule::Once, like, "the log has it more often than it was asked")
        })
    }

    /// Places every eligible read whose reply matches the current state. The other eligible reads wait for the
    /// next entry.
    fn place_reads(&mut self) {
        self.review_late_reads();
        let mut waiting = core::mem::take(&mut self.waiting);
        waiting.retain_mut(|read| {
            read.until = self.at.index;
            self.place_read(read.id).is_err()
        });
        self.waiting = waiting;
        while let Some(id) = self.next_read() {
            if let Err(expected) = self.place_read(id) {
                self.waiting.push(Waiting { id, from: self.at.index, expected, until: self.at.index });
            }
        }
    }

    /// Returns the next untried read in request order, if everything that returned before its request is
    /// placed.
    fn next_read(&mut self) -> Option<OpId> {
        while *self.parts.get(self.next_read)? != Part::Read {
            self.next_read += 1;
        }
        let (id, barrier) = (self.next_read, self.barrier());
        if self.history.operations()[id].asked.order >= barrier {
            return None;
        }
        self.next_read += 1;
        Some(id)
    }

    /// Places the read `id` after the last processed entry. If the read cannot be placed there, returns the
    /// expected reply as the error.
    fn place_read(&mut self, id: OpId) -> Result<(), M::Reply> {
        let time = self.explain_read(id)?;
        if time > self.at.unix_ms {
            self.late.push((id, time));
        }
        self.placed[id] = Some(self.at.index);
        Ok(())
    }

    /// Returns the earliest time at which the reply to the read `id` is correct in the current state. If there
    /// is no such time, returns the expected reply as the error.
    fn explain_read(&mut self, id: OpId) -> Result<Millis, M::Reply> {
        let operation = &self.history.operations()[id];
        // Start at the entry's time, not at the later time that `floor` derives from earlier reads. That bound
        // is not safe for reads: a pending entry that may extend a TTL holds reads back, and an earlier read
        // that was explained by expiry may really have seen a later entry.
        let first = self.at;
        let expected = self.model.step(first, &operation.op);
        let Some((when, reply)) = operation.reply().filter(|_| self.must_follow(id).is_none()) else {
            return Err(expected);
        };
        if M::admits(&operation.op, &expected, reply) {
            return Ok(first.unix_ms);
        }
        let turns =
            if M::LOG_TIME { self.model.turns(first, self.times.latest(when.at)) } else { Vec::new() };
        let time = turns.into_iter().find(|&time| {
            let expected = self.model.step(Context::at(first.index, time), &operation.op);
            M::admits(&operation.op, &expected, reply)
        });
        time.ok_or(expected)
    }

    /// Checks the reads in `late` against the current state. Drops a read once the log has reached its time, or
    /// if the last entry explains its reply without expiry, since that entry may be the real cause.
    fn review_late_reads(&mut self) {
        let mut late = core::mem::take(&mut self.late);
        late.retain_mut(|(id, time)| {
            *time = self.explain_read(*id).map_or(*time, |other| other.min(*time));
            *time > self.at.unix_ms
        });
        self.late = late;
    }

    /// Returns the minimum timestamp for a write that was requested at the history position `asked`. The write
    /// must not run at an earlier time than any read that returned before its request.
    fn floor(&self, asked: u64) -> Millis {
        let returned = |id: OpId| self.history.operations()[id].reply().map(|(when, _)| when.order);
        let before = self.late.iter().filter(|(id, _)| returned(*id) < Some(asked));
        before.map(|(_, time)| *time).max().unwrap_or(0)
    }

    /// Returns the unplaced operation that returned earliest, with the moment of its return.
    pub(super) fn oldest(&mut self) -> Option<(OpId, Moment)> {
        loop {
            let &id = self.returned.get(self.settled)?;
            if self.placed[id].is_none() {
                return self.history.operations()[id].reply().map(|(when, _)| (id, when));
            }
            self.settled += 1;
        }
    }

    /// Returns the history position of the earliest return of an unplaced operation. Only operations that were
    /// requested before that position may be placed.
    fn barrier(&mut self) -> u64 {
        self.oldest().map_or(u64::MAX, |(_, when)| when.order)
    }

    fn is_answered_wrong(&self, id: OpId, expected: &M::Reply) -> Contradiction {
        self.contradiction(Rule::Reply, Some(id), &format!("right is {}", brief(expected)))
    }
}

fn is_local<M: Model>(op: &M::Op) -> bool {
    matches!(M::request(op), Some(Request::ReadLocal(_)))
}

fn may_be_placed(asked: Moment, barrier: u64, entry: &Committed) -> bool {
    asked.order < barrier && entry.applied.is_none_or(|applied| asked.at <= applied)
}
