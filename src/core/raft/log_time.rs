//! Log time: the cluster's own clock, on which TTLs are measured. This file applies from cluster version 3 on.
//!
//! A TTL must not end early or late because a wall clock was changed, and all nodes must agree on which keys
//! have expired. Log time therefore advances with the leader's monotonic clock, and a TTL ends at a log time.
//!
//! An absolute expiry time, such as that of `EXPIREAT`, is compared with log time plus an *offset*. The offset
//! follows the median of the voters' wall clocks. Only log entries change the offset, so all nodes agree on it
//! at every index.
//!
//! ```text
//!  log time       the leader's elapsed time     ─► stamps, heartbeats, answers to reads
//!  offset         wall clocks − log time        ─► entries of the kind Clock
//! ```
//!
//! When the offset has been wrong by more than 50 ms for a second, the leader corrects it with a log entry.
//! If the clocks are moved backwards while keys that have just expired are still in memory, the leader
//! removes those keys before it corrects the offset. Otherwise they would become visible again.
//!
//! # Continuing log time after an election
//!
//! Heartbeats carry the log time. Each voter remembers the last value, and reports it with its vote, together
//! with how long ago it arrived. A new leader continues from the latest reported time. Log time thus keeps
//! running during an election, and never restarts below a value that a majority has received.
//!
//! If no voter has a value, because all of them were restarted, the wall clocks determine how long the outage
//! was. Those clocks may be behind the clocks that the previous leader followed, so the new leader adds at
//! least the time since its own start.
//!
//! A voter whose process was stalled reads heartbeats late, and takes them for new. Among the reports about the
//! previous leader's clock, the new leader therefore uses the report that implies the latest current time
//! (`Heard::better`).
//!
//! # The timestamp of a read
//!
//! A read may find that a key has expired although no entry with such a late time is committed, for example
//! while the disks are full. The key must then stay expired, even under the next leader. A read therefore
//! checks expiry against the log time at which its round of heartbeats was sent. A majority has received that
//! time before the read is answered, so the next leader cannot start earlier.
//!
//! There is one exception. Suppose that a key expires at time 100, and a `PERSIST` with timestamp 90 is not
//! committed yet. A read at time 110 must not report the key as expired, because the `PERSIST` will find the
//! key alive and keep it. So the timestamp of a read is capped at that of the first uncommitted entry that
//! might extend a TTL (`Prolonging`).

use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::log::Log;
use super::role::{State, Votes};
use super::{Action, Actions, Entry, EntryKind, LogIndex, Message, Raft, Stamp, Term, Version};
use crate::time::{Micros, Millis};

/// The difference, in milliseconds, between the cluster's Unix time and the median wall clock that the leader
/// tolerates without a correction.
const TOLERANCE: u64 = 50;

/// How long, in microseconds, the clock error must exceed `TOLERANCE` before the leader corrects it. The delay
/// filters out brief errors, such as from a clock that is being set or from a delayed report.
const HESITATES: Micros = 1_000_000;

/// A correction of at least this many milliseconds is attributed to wall clocks being set, not to drift.
const SET: u64 = 1_000;

/// Two clocks are assumed to drift apart by at most 1 ms in every `DRIFT` ms. The value includes a safety
/// margin.
const DRIFT: u64 = 500;
/// The maximum distance, in milliseconds, between two reported heartbeat times that `Heard::better` compares to
/// detect a delay.
const COMPARABLE: Millis = 60_000;
/// The interval, in microseconds, at which the leader compares the cluster's Unix time with the wall clocks.
const LOOKS: Micros = HESITATES / 4;

/// An observation of a leader's clock: a log time that this node received from a leader or a voter, or sent as
/// leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Heard {
    /// The term in which this node received or sent the log time.
    term: Term,
    pub(super) time: Millis,
    /// The time at which this node learned the value, on its own monotonic clock.
    pub(super) at: Micros,
    /// The age that the value already had at `at`, in microseconds, if a voter reported it. The age is stored
    /// separately because it may be larger than `at`.
    age: Micros,
    /// The first log time that this node received or sent in `term`.
    first: Millis,
}

impl Heard {
    /// Estimates the log time at `now`, assuming that this node's clock runs at the same rate as the leader's.
    pub(super) fn now(&self, now: Micros) -> Millis {
        self.time.saturating_add(now.saturating_sub(self.at).saturating_add(self.age) / 1_000)
    }

    /// Chooses which of two observations of log time a new leader should continue from.
    ///
    /// Normally the observation with the later log time wins. But a stalled voter reads a heartbeat late, and
    /// so underestimates its age. If the earlier observation implies a later current time, by more than clock
    /// drift can explain, the earlier observation wins instead.
    ///
    /// An observation from before the log time `since` never wins in this way. Log time may have stood still
    /// after it, so extrapolating from it could overshoot and make keys expire early.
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

/// A correction of the cluster's Unix time, which the leader has appended to the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClockCorrection {
    /// The size of the correction, in milliseconds. A positive value moves Unix time forwards.
    pub by_ms: i64,
    /// The time since this leader's previous correction, in microseconds. `None` for its first correction.
    pub after: Option<Micros>,
}

impl ClockCorrection {
    /// Returns a warning for the operator if the correction suggests that clocks were set or are drifting too
    /// fast. Returns `None` for the normal drift between healthy clocks.
    pub(crate) fn trouble(&self) -> Option<String> {
        self.describe(true)
    }

    /// Like `trouble`, but speaks of keys and TTLs only if the state `has_keys`.
    pub(crate) fn describe(&self, has_keys: bool) -> Option<String> {
        let Self { by_ms, after } = *self;
        let (effect, counted) = match has_keys {
            true => ("; keys with a date follow it, and TTLs stay as they are", "TTLs are"),
            false => ("", "the time of the state is"),
        };
        if by_ms.unsigned_abs() >= SET {
            return Some(format!(
                "Unix time was corrected by {by_ms} ms, as the clocks of a majority show it{effect}"
            ));
        }
        let parted = after.filter(|after| by_ms.unsigned_abs().saturating_mul(1_000_000) > *after)?;
        Some(format!(
            "the wall clocks and the elapsed time of this machine have parted by {} ms in {} s: check its \
             clock, because {counted} counted by it",
            by_ms.abs(),
            parted / 1_000_000
        ))
    }
}

/// The history of the offset between Unix time and log time. Each element holds a log index, and the
/// milliseconds by which Unix time is ahead of log time from that index on. Empty until the cluster is upgraded
/// to version 3.
#[derive(Debug, Clone, Default)]
pub(super) struct Offsets(Vec<(LogIndex, i64)>);

impl Offsets {
    /// Returns whether the log tracks a clock offset, which it does from cluster version 3 on. Log time then
    /// counts elapsed time instead of following the wall clocks.
    pub(super) fn are_kept(&self) -> bool {
        !self.0.is_empty()
    }

    /// Returns the most recent offset in the log, or 0 if there is none.
    pub(super) fn latest(&self) -> i64 {
        self.0.last().map_or(0, |(_, offset)| *offset)
    }

    /// Returns whether the clock entry at `index` moved Unix time backwards. To be safe, also returns true if
    /// the previous offset is unknown.
    fn went_back_at(&self, index: LogIndex) -> bool {
        let at = self.0.partition_point(|(at, _)| *at < index);
        let before = at.checked_sub(1).and_then(|before| self.0.get(before));
        before.zip(self.0.get(at)).is_none_or(|((_, before), (_, set))| set < before)
    }

    /// Records the offset that a newly appended `entry` sets, if any. Returns whether the entry sets an offset.
    pub(super) fn note(&mut self, entry: &Entry) -> bool {
        let offset = offset_set_by(entry, self.are_kept());
        self.0.extend(offset.map(|offset| (entry.id.index, offset)));
        offset.is_some()
    }

    /// Forgets the offsets set by entries from `index` on, after the log was truncated there.
    pub(super) fn truncate(&mut self, index: LogIndex) {
        self.0.retain(|(at, _)| *at < index);
    }

    /// Records that `offset` is in effect at `index`, and discards the history before that index.
    fn settle(&mut self, index: LogIndex, offset: i64) {
        self.0.retain(|(at, _)| *at > index);
        self.0.insert(0, (index, offset));
    }
}

/// Encodes `offset` as the data of a `Clock` entry.
fn to_bytes(offset: i64) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(&offset.to_le_bytes())
}

/// Returns the offset between Unix time and log time that `entry` sets, if any. `is_kept` says whether an
/// earlier entry has already set an offset.
pub(crate) fn offset_set_by(entry: &Entry, is_kept: bool) -> Option<i64> {
    match entry.kind {
        // The upgrade to version 3 sets the initial offset to 0, because log time has been Unix time up to this
        // entry.
        EntryKind::Version if !is_kept => {
            Version::from_cbor(&entry.data).filter(|version| version.has_steady_time()).map(|_| 0)
        }
        EntryKind::Clock => offset_of(&entry.data),
        EntryKind::Version | EntryKind::NoOp | EntryKind::Command | EntryKind::Configuration => None,
    }
}

/// Decodes the offset in the data of a `Clock` entry. Returns `None` if the data has an unknown format.
pub(crate) fn offset_of(data: &[u8]) -> Option<i64> {
    data.try_into().ok().map(i64::from_le_bytes)
}

/// The timestamp against which reads check key expiry, and the index from which that timestamp is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ReadTime {
    /// The index that the state machine must have applied before a read may use `time`.
    pub(crate) index: LogIndex,
    /// The log time for reads. Every later leader starts its clock at or after this time. 0 before cluster
    /// version 3.
    pub(crate) time: Millis,
}

impl ReadTime {
    pub(super) fn advance(&mut self, index: LogIndex, time: Millis) {
        if time > self.time {
            *self = Self { index: index.max(self.index), time };
        }
    }
}

/// A leader's queue of uncommitted entries that might extend a TTL, each with its index and timestamp.
#[derive(Debug, Clone, Default)]
pub(super) struct Prolonging {
    queue: VecDeque<(LogIndex, Millis)>,
    /// The last log index that has been examined for the queue.
    seen: LogIndex,
}

impl Prolonging {
    /// Returns the latest timestamp that a read may use: `now`, capped at the timestamp of the first
    /// uncommitted entry that might extend a TTL.
    ///
    /// New entries are examined here instead of when they are appended, which keeps that cost off the write
    /// path.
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
    /// Records that Unix time is log time plus `offset` from `index` on. The embedder calls this for an index
    /// that it has applied, for example after loading a snapshot, whose offset the core does not know.
    pub(crate) fn settle_offset(&mut self, index: LogIndex, offset: i64) {
        let begins = !self.offsets.are_kept();
        self.offsets.settle(index, offset);
        if begins {
            self.begin_steady_time();
        }
    }

    #[cfg(test)]
    pub(crate) fn latest_offset(&self) -> i64 {
        self.offsets.latest()
    }

    /// Sets the predicate that tells whether a command might extend the TTL of a key. By default every command
    /// is assumed to do so.
    pub(crate) fn set_prolongs(&mut self, prolongs: fn(&[u8]) -> bool) {
        self.prolongs = prolongs;
    }

    /// Reserves `stamp` for a proposal that the leader's embedder is still computing, such as the result of a
    /// long script. `None` ends the reservation.
    ///
    /// During the reservation, read timestamps are capped at `stamp`, as if the entry were already appended and
    /// might extend a TTL. The leader also appends no clock corrections.
    pub(crate) fn reserve_stamp(&mut self, stamp: Option<Stamp>) {
        if let State::Leader(lead) = &mut self.state {
            (lead.reserved, lead.stamp) = (stamp, None);
        }
        self.release_reads_from_reserved();
    }

    /// Makes the entries appended in this batch use the reserved timestamp, until the reservation ends. No
    /// entry with a different timestamp may have been appended since the reservation began.
    pub(crate) fn use_reserved_stamp(&mut self) {
        if let State::Leader(lead) = &mut self.state {
            lead.stamp = lead.reserved.map(|stamp| (self.now, stamp));
        }
    }

    /// Returns the timestamp against which reads check key expiry, with the index that must be applied first.
    pub(crate) fn read_time(&self) -> ReadTime {
        self.read_time
    }

    /// Switches the leader's clock from following wall clocks to counting elapsed time, as cluster version 3
    /// requires. Does nothing on other nodes.
    #[cold]
    pub(super) fn begin_steady_time(&mut self) {
        if let State::Leader(lead) = &mut self.state {
            lead.clock.keep_steady();
        }
    }

    /// Sets a new leader's clock, so that log time includes the time that passed without a leader.
    ///
    /// The clock continues from the best observation of an earlier leader's clock, made by this node or by one
    /// of its voters. If there is no observation, the clock is set from the median wall clock. In that case, if
    /// the log has not changed since this node started, log time advances by at least the node's uptime.
    pub(super) fn resume_time(&mut self, votes: &Votes) {
        if !self.offsets.are_kept() {
            return;
        }
        self.begin_steady_time();
        let (me, now) = (self.config.id, self.now);
        let heard = Heard::better(votes.heard, self.heard, self.last_clock_since(), now.mono);
        let served = heard.map_or(0, |it| self.served_until(it.time));
        let State::Leader(lead) = &mut self.state else { return };
        lead.clock.add_served(served);
        let wall = || lead.median(me, now, self.membership.latest());
        let (end, at) = self.started;
        let running = (end == self.log.last()).then(|| now.mono.saturating_sub(at) / 1_000);
        let at_least = running.map(|ms| self.log.last_stamp().unix_ms.saturating_add(ms));
        let resumed = match heard {
            Some(heard) => Some(heard.now(now.mono)),
            // Neither this node nor its voters have received a log time since they started, so fall back to the
            // wall clocks.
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

    /// Returns the `since` bound for `Heard::better`. Any observation at or after this log time comes from the
    /// leader that wrote the last log entry, or from a later leader.
    pub(super) fn last_clock_since(&self) -> Millis {
        let (end, term) = (self.log.last_stamp().unix_ms, self.log.last().term);
        self.heard.filter(|own| own.term >= term).map_or(end, |own| own.first.min(end))
    }

    /// Returns the current log time if this node is the leader and the cluster has version 3 or later.
    fn steady_time(&self) -> Option<Millis> {
        match &self.state {
            State::Leader(lead) if lead.clock.is_steady() => Some(lead.clock.time(self.now)),
            State::Leader(_) | State::Follower | State::PreCandidate(_) | State::Candidate(_) => None,
        }
    }

    /// Returns whether the last log time that a majority confirmed is recent enough for a lease read: at most
    /// two heartbeat intervals old. If it is older, for example after the leader was suspended, the read needs
    /// a new round of heartbeats.
    pub(super) fn is_timely(&self) -> bool {
        let late = self.steady_time().map_or(0, |time| time.saturating_sub(self.read_time.time));
        late.saturating_mul(1_000) <= 2 * self.config.heartbeat_interval
    }

    /// Returns two times for a round of heartbeats that is about to be sent: the log time that the heartbeats
    /// carry, and the timestamp for the reads that the round confirms. Returns `None` before cluster version 3.
    pub(super) fn depart_time(&mut self) -> Option<(Millis, Millis)> {
        let time = self.steady_time()?;
        let State::Leader(lead) = &mut self.state else { return None };
        let (offsets, prolongs) = (&self.offsets, self.prolongs);
        let may_prolong = |entry: &Entry| match entry.kind {
            EntryKind::Command => prolongs(&entry.data),
            // Moving Unix time backwards postpones absolute expiry times, which has the effect of extending a
            // TTL.
            EntryKind::Clock => offsets.went_back_at(entry.id.index),
            EntryKind::NoOp | EntryKind::Configuration | EntryKind::Version => false,
        };
        let limit = lead.prolonging.limit(time, &self.log, self.commit, may_prolong);
        let limit = lead.reserved.map_or(limit, |stamp| limit.min(stamp.unix_ms));
        // Remember the time that is being sent, for use in the next election. Reading the leader's clock only
        // when it steps down would be wrong: the leader may have been suspended for hours, and clocks drift
        // apart.
        self.hear_time(self.hard.term, time);
        Some((time, limit))
    }

    /// Updates the clock offset for a newly appended version or clock entry. If the entry upgrades the cluster
    /// to version 3, a leader's clock starts to count elapsed time.
    #[cold]
    pub(super) fn note_time(&mut self, entry: &Entry) {
        let was_steady = self.offsets.are_kept();
        if self.offsets.note(entry) && !was_steady {
            self.begin_steady_time();
        }
    }

    /// Records that the leader of `term` has just sent the log time `time`. The leader may be this node itself.
    pub(super) fn hear_time(&mut self, term: Term, time: Millis) {
        let earlier = self.heard.filter(|heard| heard.term == term);
        let (time, first) = earlier.map_or((time, time), |heard| (time.max(heard.time), heard.first));
        self.heard = Some(Heard { term, time, at: self.now.mono, age: 0, first });
    }

    /// Takes the timestamp of the last log entry as an observation of the leader's clock, if no heartbeat of
    /// the current term has provided an observation yet.
    ///
    /// This covers a leader that is elected after a restart of all nodes (or upgrades the cluster to version
    /// 3), writes a key, and fails before its next heartbeat. No voter would know that leader's time, so the
    /// next leader would use other wall clocks. In one such case a key expired 8 seconds early.
    #[inline]
    pub(super) fn hear_time_of_entries(&mut self) {
        let (term, time, now) = (self.hard.term, self.log.last_stamp().unix_ms, self.now.mono);
        planted!("first-entries-tell-no-time" => return);
        // Keep the existing observation if it implies a later time, because the entries may have been appended
        // long ago.
        if self.heard.is_none_or(|heard| heard.term != term && heard.now(now) < time) {
            self.heard = Some(Heard { term, time, at: now, age: 0, first: time });
        }
    }

    /// Converts a voter's report into an observation. The voter received the log time `time` from a leader
    /// `age` microseconds ago.
    pub(super) fn heard_elsewhere(&self, time: Millis, age: Micros) -> Heard {
        Heard { term: self.hard.term, time, at: self.now.mono, age, first: time }
    }

    /// Builds the message that grants a vote. The message includes the last log time that this node knows, if
    /// any, so that the new leader can continue from it.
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

    /// Returns the offset from log time to Unix time that the median wall clock calls for, if that differs from the
    /// present offset by more than `TOLERANCE`.
    ///
    /// The reading of a peer's clock ages on its way, for example behind megabytes of forwarded writes. The
    /// clock then seems to be behind by up to a round trip, so that much more is tolerated in this direction.
    pub(super) fn better_offset(&self) -> Option<i64> {
        let (State::Leader(lead), time) = (&self.state, self.steady_time()?) else { return None };
        let wall = lead.median(self.config.id, self.now, self.membership.latest())?;
        let wanted = i64::try_from(i128::from(wall) - i128::from(time)).ok()?;
        let unanswered = lead.timed_round.map_or(0, |_| self.now.mono.saturating_sub(lead.timed_at));
        let delay = if wanted < self.offsets.latest() { lead.round_trip.max(unanswered) / 1_000 } else { 0 };
        (wanted.abs_diff(self.offsets.latest()) > TOLERANCE + delay).then_some(wanted)
    }

    /// Appends a `Clock` entry if the cluster's Unix time has differed from the median wall clock by more than
    /// `TOLERANCE` for the duration `HESITATES`. Called on every heartbeat tick.
    pub(super) fn correct_clock(&mut self, out: &mut Actions) {
        let State::Leader(lead) = &mut self.state else { return };
        if !lead.clock.is_steady() || self.now.mono < lead.clocks_at || lead.reserved.is_some() {
            return;
        }
        lead.clocks_at = self.now.mono.saturating_add(LOOKS);
        let (now, offset, wanted) = (self.now, self.offsets.latest(), self.better_offset());
        let State::Leader(lead) = &mut self.state else { return };
        let Some(wanted) = wanted else {
            lead.wrong_since = None;
            return;
        };
        let since = *lead.wrong_since.get_or_insert(now.mono);
        // Allow only one uncommitted correction at a time. Without a majority, or with a full disk, corrections
        // would only pile up.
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

#[cfg(test)]
mod tests;
