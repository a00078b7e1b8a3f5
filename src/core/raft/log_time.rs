//! Log time from cluster version 3 on: it grows as time passes, whatever wall clocks do.
//!
//! A *lifetime* ends at a log time. A *date* has come when log time plus an offset reaches it. The
//! offset follows the median of the wall clocks. Only entries of the log change it, so all nodes
//! agree at every index.
//!
//! ```text
//!  log time       the leader's elapsed time     ─► stamps, heartbeats, answers to reads
//!  offset         wall clocks − log time        ─► entries of the kind Clock
//! ```
//!
//! # Who leads next
//!
//! Heartbeats carry log time. Every voter remembers the last one, and reports it with its vote, and
//! how long ago that was. A new leader goes on from the latest time that a voter has heard. So time
//! goes on during an election, and no earlier than what a majority has heard. If nobody has heard
//! anything, because all were restarted, the wall clocks tell how long that took. They may be behind
//! those that the last leader followed, so the time since the new leader's own start counts at least.
//!
//! A voter that was paused reads heartbeats late, and takes them for new. So among the reports of the
//! last leader's clock, the one counts by which most time has passed.
//!
//! # What a read may see
//!
//! A read may find a key dead although no entry with that time is committed, for example while the
//! disks are full. The key must then stay dead. So a read is judged by the log time at which its
//! round left: a majority heard it before the read is answered, and the next leader begins no
//! earlier. If an entry that is not committed yet might *prolong* a life, the read is judged by that
//! entry's time at most: it found the key alive.

use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::log::Log;
use super::role::{State, Votes};
use super::{Action, Actions, Entry, EntryKind, LogIndex, Message, Raft, Stamp, Term, Version};
use crate::time::{Micros, Millis};

/// Unix time may be wrong by so many milliseconds,
const TOLERANCE: u64 = 50;

/// and by more for so long, before the leader corrects it. A clock that is set, or a report that was
/// delayed, may look wrong for a moment.
const HESITATES: Micros = 1_000_000;

/// Differences of so many milliseconds come from clocks that were set.
const SET: u64 = 1_000;

/// Two clocks part by one in so many milliseconds at most, with a margin.
const DRIFT: u64 = 500;
/// Reports of heartbeats that are further apart are not compared. Milliseconds.
const COMPARABLE: Millis = 60_000;
/// How often it looks.
const LOOKS: Micros = HESITATES / 4;

/// A log time that this node has heard from a leader, or has sent as leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Heard {
    /// The leader's term.
    term: Term,
    pub(super) time: Millis,
    /// When this node learned of it, on its monotonic clock.
    pub(super) at: Micros,
    /// How long before that a voter had heard it. It may exceed what this node's clock shows.
    age: Micros,
    /// The first time that was heard in that term.
    first: Millis,
}

impl Heard {
    /// Log time now, if this node's clock runs like the leader's.
    pub(super) fn now(&self, now: Micros) -> Millis {
        self.time.saturating_add(now.saturating_sub(self.at).saturating_add(self.age) / 1_000)
    }

    /// The report by which a new leader goes on: the later one, unless the earlier one shows that it was
    /// read late. One from before `since` shows nothing: log time may have stood still after it, and a key
    /// that was written then would die early.
    pub(super) fn better(one: Option<Self>, other: Option<Self>, since: Millis, now: Micros) -> Option<Self> {
        let Some((one, other)) = one.zip(other) else { return one.or(other) };
        let (earlier, later) = if one.time <= other.time { (one, other) } else { (other, one) };
        planted!("latest-heartbeat-tells-the-time" => return Some(later));
        let apart = later.time - earlier.time;
        let is_comparable = earlier.time >= since && apart <= COMPARABLE;
        let shows_delay = earlier.now(now) > later.now(now).saturating_add(apart / DRIFT);
        Some(if is_comparable && shows_delay { earlier } else { later })
    }
}

/// A correction of the Unix time in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClockCorrection {
    /// By how many milliseconds Unix time is later than it was.
    pub by_ms: i64,
    /// Microseconds since the last correction by this leader, if there was one.
    pub after: Option<Micros>,
}

impl ClockCorrection {
    /// What is wrong with the clocks, in words. `None` if this is only the usual difference between two
    /// good clocks.
    pub fn trouble(&self) -> Option<String> {
        let Self { by_ms, after } = *self;
        if by_ms.unsigned_abs() >= SET {
            return Some(format!(
                "Unix time was corrected by {by_ms} ms, as the clocks of a majority show it; keys with a \
                 date follow it, and TTLs stay as they are"
            ));
        }
        let parted = after.filter(|after| by_ms.unsigned_abs().saturating_mul(1_000_000) > *after)?;
        Some(format!(
            "the wall clocks and the elapsed time of this machine have parted by {} ms in {} s: check its \
             clock, because TTLs are counted by it",
            by_ms.abs(),
            parted / 1_000_000
        ))
    }
}

/// By how many milliseconds Unix time is ahead of log time, from which index on. Empty before the
/// log was raised to version 3.
#[derive(Debug, Clone, Default)]
pub(super) struct Offsets(Vec<(LogIndex, i64)>);

impl Offsets {
    /// Whether log time is elapsed time.
    pub(super) fn are_kept(&self) -> bool {
        !self.0.is_empty()
    }

    /// The last one in the log.
    pub(super) fn latest(&self) -> i64 {
        self.0.last().map_or(0, |(_, offset)| *offset)
    }

    /// Whether the entry at `index` set Unix time back.
    fn went_back_at(&self, index: LogIndex) -> bool {
        let at = self.0.partition_point(|(at, _)| *at < index);
        let before = at.checked_sub(1).and_then(|before| self.0.get(before));
        before.zip(self.0.get(at)).is_none_or(|((_, before), (_, set))| set < before)
    }

    /// An entry is in the log. Returns whether it says something about time.
    pub(super) fn note(&mut self, entry: &Entry) -> bool {
        let offset = offset_set_by(entry, self.are_kept());
        self.0.extend(offset.map(|offset| (entry.id.index, offset)));
        offset.is_some()
    }

    /// Entries from `index` on are removed.
    pub(super) fn truncate(&mut self, index: LogIndex) {
        self.0.retain(|(at, _)| *at < index);
    }

    /// This is what holds at `index`. Earlier ones do not matter any more.
    fn settle(&mut self, index: LogIndex, offset: i64) {
        self.0.retain(|(at, _)| *at > index);
        self.0.insert(0, (index, offset));
    }
}

/// The data of an entry that sets the offset.
fn to_bytes(offset: i64) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(&offset.to_le_bytes())
}

/// The offset that holds from `entry` on, if it sets one. `is_kept` says whether an earlier entry did.
#[doc(hidden)]
pub fn offset_set_by(entry: &Entry, is_kept: bool) -> Option<i64> {
    match entry.kind {
        // Log time begins as the Unix time that the log had.
        EntryKind::Version if !is_kept => {
            Version::from_cbor(&entry.data).filter(|version| version.has_steady_time()).map(|_| 0)
        }
        EntryKind::Clock => offset_of(&entry.data),
        EntryKind::Version | EntryKind::NoOp | EntryKind::Command | EntryKind::Configuration => None,
    }
}

/// The offset in the data of an entry. `None` if this build does not know its form.
pub(crate) fn offset_of(data: &[u8]) -> Option<i64> {
    data.try_into().ok().map(i64::from_le_bytes)
}

/// The time at which a state may be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ReadTime {
    /// The state must have applied this index.
    pub(crate) index: LogIndex,
    /// A log time that no later leader begins before. 0 before version 3.
    pub(crate) time: Millis,
}

impl ReadTime {
    pub(super) fn advance(&mut self, index: LogIndex, time: Millis) {
        if time > self.time {
            *self = Self { index: index.max(self.index), time };
        }
    }
}

/// Entries of a leader that are not committed and might prolong a life, with their times.
#[derive(Debug, Clone, Default)]
pub(super) struct Prolonging {
    queue: VecDeque<(LogIndex, Millis)>,
    /// Entries up to here were examined.
    seen: LogIndex,
}

impl Prolonging {
    /// By which time a read may be judged at the log time `now`. Examines new entries only now, so that
    /// writes alone cost nothing.
    fn limit(
        &mut self,
        now: Millis,
        log: &Log,
        commit: LogIndex,
        may_prolong: impl Fn(&Entry) -> bool,
    ) -> Millis {
        planted!("read-overlooks-a-longer-life" => return now);
        let last = log.last().index;
        if last <= commit {
            return now;
        }
        while self.queue.front().is_some_and(|(first, _)| *first <= commit) {
            self.queue.pop_front();
        }
        let new = log.between(self.seen.max(commit) + 1, last);
        let new = new.filter(|entry| may_prolong(entry));
        self.queue.extend(new.map(|entry| (entry.id.index, entry.stamp.unix_ms)));
        self.seen = last;
        self.queue.front().map_or(now, |(_, time)| now.min(*time))
    }
}

impl Raft {
    /// From `index` on, Unix time is log time plus `offset`. The embedder has applied that index.
    pub(crate) fn settle_offset(&mut self, index: LogIndex, offset: i64) {
        let begins = !self.offsets.are_kept();
        self.offsets.settle(index, offset);
        if begins {
            self.begin_steady_time();
        }
    }

    /// Decides which commands might let something live on that is about to die. By default all.
    pub(crate) fn set_prolongs(&mut self, prolongs: fn(&[u8]) -> bool) {
        self.prolongs = prolongs;
    }

    /// A leader's embedder computes a proposal as of this stamp. Until it calls this with `None`, reads are judged as
    /// if that entry were appended and might prolong a life, and the clock is not corrected.
    pub(crate) fn reserve_stamp(&mut self, stamp: Option<Stamp>) {
        if let State::Leader(lead) = &mut self.state {
            (lead.reserved, lead.stamp) = (stamp, None);
        }
    }

    /// Gives the reserved stamp to the entries of this batch, until the reservation ends. No entry with another
    /// stamp may have been appended since it began.
    pub(crate) fn use_reserved_stamp(&mut self) {
        if let State::Leader(lead) = &mut self.state {
            lead.stamp = lead.reserved.map(|stamp| (self.now, stamp));
        }
    }

    /// The time by which reads are judged.
    pub(crate) fn read_time(&self) -> ReadTime {
        self.read_time
    }

    /// A leader's log was raised.
    #[cold]
    pub(super) fn begin_steady_time(&mut self) {
        if let State::Leader(lead) = &mut self.state {
            lead.clock.keep_steady();
        }
    }

    /// A leader begins: with the log time that was heard last, and the time since.
    pub(super) fn resume_time(&mut self, votes: &Votes) {
        if !self.offsets.are_kept() {
            return;
        }
        self.begin_steady_time();
        let (me, now) = (self.config.id, self.now);
        let heard = Heard::better(votes.heard, self.heard, self.last_clock_since(), now.mono);
        let State::Leader(lead) = &mut self.state else { return };
        let wall = || lead.median(me, now, self.membership.latest());
        let (end, at) = self.started;
        let running = (end == self.log.last()).then(|| now.mono.saturating_sub(at) / 1_000);
        let at_least = running.map(|ms| self.log.last_stamp().unix_ms.saturating_add(ms));
        let resumed = match heard {
            Some(heard) => Some(heard.now(now.mono)),
            // All were restarted.
            None => wall()
                .map(|wall| wall.saturating_add_signed(self.offsets.latest().saturating_neg()))
                .max(at_least),
        };
        planted!("time-stands-still-without-a-leader" => return);
        if let Some(time) = resumed {
            lead.clock.advance_to(time, now);
        }
        let time = lead.clock.time(now);
        self.hear_time(self.hard.term, time);
    }

    /// From this log time on, all reports are of the clock that stamped the end of the log, or a later one.
    pub(super) fn last_clock_since(&self) -> Millis {
        let (end, term) = (self.log.last_stamp().unix_ms, self.log.last().term);
        self.heard.filter(|own| own.term >= term).map_or(end, |own| own.first.min(end))
    }

    /// Log time now at a leader that keeps it.
    fn steady_time(&self) -> Option<Millis> {
        match &self.state {
            State::Leader(lead) if lead.clock.is_steady() => Some(lead.clock.time(self.now)),
            State::Leader(_) | State::Follower | State::PreCandidate(_) | State::Candidate(_) => None,
        }
    }

    /// Whether a read under a lease may be judged by the time of the last round that a majority has
    /// answered. After a leader was suspended, a new round has to tell the time first.
    pub(super) fn is_timely(&self) -> bool {
        let late = self.steady_time().map_or(0, |time| time.saturating_sub(self.read_time.time));
        late.saturating_mul(1_000) <= 2 * self.config.heartbeat_interval
    }

    /// The time that a round of heartbeats carries, and by which its reads may be judged. `None`
    /// before version 3.
    pub(super) fn depart_time(&mut self) -> Option<(Millis, Millis)> {
        let time = self.steady_time()?;
        let State::Leader(lead) = &mut self.state else { return None };
        let (offsets, prolongs) = (&self.offsets, self.prolongs);
        let may_prolong = |entry: &Entry| match entry.kind {
            EntryKind::Command => prolongs(&entry.data),
            // Dates lie in the future again.
            EntryKind::Clock => offsets.went_back_at(entry.id.index),
            EntryKind::NoOp | EntryKind::Configuration | EntryKind::Version => false,
        };
        let limit = lead.prolonging.limit(time, &self.log, self.commit, may_prolong);
        let limit = lead.reserved.map_or(limit, |stamp| limit.min(stamp.unix_ms));
        // Not a leader's own clock when it steps down: it may have slept for hours, and clocks do not
        // run alike.
        self.hear_time(self.hard.term, time);
        Some((time, limit))
    }

    /// An entry that says something about time is in the log.
    #[cold]
    pub(super) fn note_time(&mut self, entry: &Entry) {
        let was_steady = self.offsets.are_kept();
        if self.offsets.note(entry) && !was_steady {
            self.begin_steady_time();
        }
    }

    /// A leader of `term` has sent its log time.
    pub(super) fn hear_time(&mut self, term: Term, time: Millis) {
        let earlier = self.heard.filter(|heard| heard.term == term);
        let (time, first) = earlier.map_or((time, time), |heard| (time.max(heard.time), heard.first));
        self.heard = Some(Heard { term, time, at: self.now.mono, age: 0, first });
    }

    /// A leader's first entries tell its time, too.
    ///
    /// Counterexample: a leader was elected after a restart of all nodes, or raised the log, wrote a key,
    /// and failed before its next heartbeat. Nobody had heard its time, so that of other wall clocks was
    /// taken, and the key died 8 seconds early.
    #[inline]
    pub(super) fn hear_time_of_entries(&mut self) {
        let (term, time, now) = (self.hard.term, self.log.last_stamp().unix_ms, self.now.mono);
        planted!("first-entries-tell-no-time" => return);
        // Entries that were appended long ago tell nothing new.
        if self.heard.is_none_or(|heard| heard.term != term && heard.now(now) < time) {
            self.heard = Some(Heard { term, time, at: now, age: 0, first: time });
        }
    }

    /// What a voter has heard so long ago.
    pub(super) fn heard_elsewhere(&self, time: Millis, age: Micros) -> Heard {
        Heard { term: self.hard.term, time, at: self.now.mono, age, first: time }
    }

    /// The message that grants a vote, with what this node has heard.
    pub(super) fn granted_vote(&self) -> Message {
        let (term, wall) = (self.hard.term, self.now.wall);
        planted!("vote-forgets-the-time" => return Message::VoteReply { term, granted: true, wall });
        match self.heard {
            Some(Heard { time, at, .. }) => {
                Message::VoteGranted { term, wall, time, age: self.now.mono.saturating_sub(at) }
            }
            None => Message::VoteReply { term, granted: true, wall },
        }
    }

    /// Appends a correction if Unix time has been wrong for a while.
    pub(super) fn correct_clock(&mut self, out: &mut Actions) {
        let Some(time) = self.steady_time() else { return };
        let State::Leader(lead) = &mut self.state else { return };
        if self.now.mono < lead.clocks_at || lead.reserved.is_some() {
            return;
        }
        lead.clocks_at = self.now.mono.saturating_add(LOOKS);
        let (me, now, offset) = (self.config.id, self.now, self.offsets.latest());
        let State::Leader(lead) = &mut self.state else { return };
        let wall = lead.median(me, now, self.membership.latest());
        let wanted = wall.map(|wall| i128::from(wall) - i128::from(time));
        let wanted = wanted.and_then(|wanted| i64::try_from(wanted).ok()).unwrap_or(offset);
        if wanted.abs_diff(offset) <= TOLERANCE {
            lead.wrong_since = None;
            return;
        }
        let since = *lead.wrong_since.get_or_insert(now.mono);
        // One at a time: without a majority they would only pile up.
        let is_under_way = lead.corrected > self.commit || self.is_full;
        if now.mono.saturating_sub(since) >= HESITATES && !is_under_way && lead.handover.is_none() {
            lead.wrong_since = None;
            let after = lead.corrected_at.replace(now.mono).map(|last| now.mono.saturating_sub(last));
            let by_ms = wanted.saturating_sub(offset);
            out.push(Action::ClockCorrected(ClockCorrection { by_ms, after }));
            let corrected = self.append(EntryKind::Clock, to_bytes(wanted)).index;
            if let State::Leader(lead) = &mut self.state {
                lead.corrected = corrected;
            }
        }
    }
}
