//! The one pass over the log.

use super::super::contradiction::{Contradiction, Rule, brief};
use super::super::history::{End, HistoryOf, Moment, OpId};
use super::super::model::Model;
use super::sessions::{SessionLimits, Sessions};
use super::writes::{Print, Writes, identity, print};
use super::{Committed, Replayed, Times};
use crate::raft::LogIndex;
use crate::replica::{Context, Request, SessionId, UnixTime};
use crate::time::Millis;

/// How an operation takes part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    Write,
    /// A read that was answered.
    Read,
    /// Nothing to judge.
    None,
}

/// A read that may be placed and whose reply did not fit so far.
#[derive(Debug)]
pub(super) struct Waiting<R> {
    pub(super) id: OpId,
    /// The first index behind which it might have stood, and what would have been right there.
    pub(super) from: LogIndex,
    pub(super) expected: R,
    /// The last index behind which it was tried.
    pub(super) until: LogIndex,
}

/// A pass under way.
pub(super) struct Sweep<'a, M: Model> {
    model: M,
    pub(super) history: &'a HistoryOf<M>,
    pub(super) log: &'a [Committed],
    times: &'a Times,
    /// Reads that only a later time than the last entry's explains, and that time.
    late: Vec<(OpId, Millis)>,
    unix: UnixTime,
    sessions: Sessions,
    pub(super) writes: Writes,
    pub(super) parts: Vec<Part>,
    /// The last entry that was met.
    pub(super) at: Context,
    /// What was answered and is to be placed, by when it returned.
    returned: Vec<OpId>,
    /// How many of these, from the first on, have been placed.
    settled: usize,
    placed: Vec<Option<LogIndex>>,
    executed: Vec<(Context, OpId)>,
    /// No read from here on has been tried.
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

    /// What returned before the entry was applied anywhere has its place before the entry.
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

    /// Does what an entry asks for.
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
            Some(Request::OpenSession { nonce }) => self.sessions.open(entry.index, nonce, now),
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

    /// Executes the entry's command, as the operation that it is. Yields the bytes that its reply takes.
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

    /// The entry has the name of operation `id`.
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

    /// What must have been placed before operation `id` and was not.
    fn must_follow(&self, id: OpId) -> Option<OpId> {
        let operations = self.history.operations();
        let mut behind = operations[id].behind;
        // What was answered without asking anybody saw no state, and may stand between two commands of one entry.
        while let Some(before) = behind.filter(|&before| M::request(&operations[before].op).is_none()) {
            behind = operations[before].behind;
        }
        let before = behind.filter(|&before| self.placed[before].is_none())?;
        (self.is_sure(id) && self.is_sure(before)).then_some(before)
    }

    /// The write that was done already, and that says that `id` is not done any more.
    fn comes_after(&self, id: OpId) -> Option<OpId> {
        let settled_by = self.history.operations()[id].settled_by;
        let write = settled_by.filter(|&write| self.placed[write].is_some())?;
        (self.is_sure(id) && self.is_sure(write)).then_some(write)
    }

    /// Whether it is known which entry the operation is. Of several writes that were asked alike another one may be meant.
    fn is_sure(&self, id: OpId) -> bool {
        match identity::<M>(&self.history.operations()[id]) {
            Some((None, print)) => self.writes.is_only(print),
            _ => true,
        }
    }

    /// Chooses which of the unnamed operations with these bytes the entry is.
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

    /// Places each read that may be placed and fits the state.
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

    /// The next read asked, if it may be placed.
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

    /// Places a read behind the last entry, or says what would be right there.
    fn place_read(&mut self, id: OpId) -> Result<(), M::Reply> {
        let time = self.explain_read(id)?;
        if time > self.at.unix_ms {
            self.late.push((id, time));
        }
        self.placed[id] = Some(self.at.index);
        Ok(())
    }

    /// The first time at which a read behind the last entry has its reply. Otherwise what would be right.
    fn explain_read(&mut self, id: OpId) -> Result<Millis, M::Reply> {
        let operation = &self.history.operations()[id];
        // Not from the floor: an entry under way that may prolong a life holds reads back, and an earlier
        // read may have been explained by time where a later entry was the reason.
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

    /// Forgets late reads whose time the log has reached, and those that the last entry explains as well:
    /// it may be the true reason.
    fn review_late_reads(&mut self) {
        let mut late = core::mem::take(&mut self.late);
        late.retain_mut(|(id, time)| {
            *time = self.explain_read(*id).map_or(*time, |other| other.min(*time));
            *time > self.at.unix_ms
        });
        self.late = late;
    }

    /// The earliest time of a write that was asked at this moment.
    fn floor(&self, asked: u64) -> Millis {
        let returned = |id: OpId| self.history.operations()[id].reply().map(|(when, _)| when.order);
        let before = self.late.iter().filter(|(id, _)| returned(*id) < Some(asked));
        before.map(|(_, time)| *time).max().unwrap_or(0)
    }

    /// The operation that returned first of those that are not placed, and when it did.
    pub(super) fn oldest(&mut self) -> Option<(OpId, Moment)> {
        loop {
            let &id = self.returned.get(self.settled)?;
            if self.placed[id].is_none() {
                return self.history.operations()[id].reply().map(|(when, _)| (id, when));
            }
            self.settled += 1;
        }
    }

    /// What was asked before this moment may be placed.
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
