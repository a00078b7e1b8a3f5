//! Measures *outages*: the times in which the cluster could not run a write.
//!
//! A lease must not end while nobody can renew it, and an idempotency key must not expire while nobody can repeat its
//! call. So each entry has two timestamps. Log time always runs, and `cluster_ms` stands still during an outage. The outage
//! between two entries is the difference between the two clocks (`Stamp::outage_since`), and needs no record of its own.
//!
//! ```text
//!               idle, 50 s     a read keeps the state, 3 s     no leader, 2 s
//!  log time    0 ────────── 50 ─────────────────────────── 53 ────────────── 55
//!  cluster_ms  0 ────────── 50 ··························· 50 ·············· 50
//! ```
//!
//! # Under one leader
//!
//! The leader keeps track of the longest wait that a write has, or would have if it came. The place does not matter: the
//! write may wait for a commit, in a queue, for the state, for disk space, for a transfer, or for a suspended process.
//! Once a wait has lasted for a second, it is an outage from its beginning. The outage ends when all that has waited at that
//! moment has run. So at most a second passes on `cluster_ms` while any write waits.
//!
//! Timestamps cannot be taken back, so the time before an entry that is already in the log stays counted. Under an overload
//! in which each write waits for five seconds, the clock therefore runs for one second in six, and leases still end.
//!
//! # Between two leaders
//!
//! A new leader continues `cluster_ms` from the last entry. Idle time after that entry must not pass for an outage, or a
//! lease would begin again with each election or restart. So the leader of a state that asks for its outages appends a tick
//! after each [`IDLE_MS`] without an entry (`replica/tick.rs`). Its successor also counts the time from the last entry to
//! the last heartbeat as served, unless a tick is missing there, which shows that the leader was in trouble.

use super::role::State;
use super::{EntryKind, Raft, Stamp};
use crate::time::{Micros, Millis, Now};

/// The time for which a write must wait for that to be an outage.
const LEAST_OUTAGE: Millis = 1_000;

/// The longest time without an entry while a leader [marks its outages](Raft::mark_outages), and can serve.
const IDLE_MS: Millis = 500;

impl Stamp {
    /// Returns the time between an `earlier` entry and this entry in which the cluster could not serve.
    #[inline]
    pub(crate) const fn outage_since(self, earlier: Self) -> Millis {
        let served = self.cluster_ms.saturating_sub(earlier.cluster_ms);
        self.unix_ms.saturating_sub(earlier.unix_ms).saturating_sub(served)
    }
}

/// What holds up the writes in a leader's embedder.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Waits {
    /// The beginning of the longest wait.
    pub(crate) since: Option<Micros>,
    /// Whether no write could pass since the last report.
    pub(crate) is_blocked: bool,
}

/// A leader's `cluster_ms`, which stands still during its outages. All times in it are log times.
#[derive(Debug, Clone)]
pub(super) struct ServiceClock {
    /// The readings of both clocks when this clock was last stopped, or else at the start.
    origin: Stamp,
    /// The time of the last observation.
    seen: Millis,
    /// The time since which no write can pass.
    blocked_since: Option<Millis>,
    service: Service,
}

#[derive(Debug, Clone, Copy)]
enum Service {
    /// The last outage has ended at this time. A wait counts only from here on.
    Up { since: Millis },
    /// The outage lasts while anything waits that has already waited at this time.
    Down { noticed: Millis },
}

impl ServiceClock {
    const fn after(last: Stamp) -> Self {
        let seen = last.unix_ms;
        Self { origin: last, seen, blocked_since: None, service: Service::Up { since: seen } }
    }

    /// Returns the timestamps at the log time `now`.
    #[inline]
    pub(super) const fn stamp(&self, now: Millis) -> Stamp {
        let cluster_ms = self.origin.cluster_ms.saturating_add(now.saturating_sub(self.origin.unix_ms));
        Stamp { unix_ms: now, cluster_ms }
    }

    /// Judges the time from the last observation until `now`. The longest wait in that time has begun at `oldest`. The
    /// clock never falls below `issued`.
    fn observe(&mut self, now: Millis, oldest: Option<Millis>, is_blocked: bool, issued: Millis) {
        let seen = core::mem::replace(&mut self.seen, now);
        self.blocked_since = is_blocked.then(|| self.blocked_since.unwrap_or(seen));
        let oldest = oldest.unwrap_or(now).min(self.blocked_since.unwrap_or(now));
        let up_since = match self.service {
            Service::Down { noticed } if oldest < noticed => return self.stop(seen, now, issued),
            Service::Down { .. } => seen,
            Service::Up { since } => since,
        };
        let began = oldest.max(up_since);
        if now.saturating_sub(began) >= LEAST_OUTAGE {
            self.service = Service::Down { noticed: now };
            self.stop(began, now, issued);
        } else {
            self.service = Service::Up { since: up_since };
        }
    }

    fn stop(&mut self, from: Millis, until: Millis, issued: Millis) {
        self.origin = Stamp { unix_ms: until, cluster_ms: self.stamp(from).cluster_ms.max(issued) };
    }
}

impl Raft {
    /// Lets this node put a no-op before each entry that follows an outage. The embedder must then propose something at
    /// the time of [`idle_until`](Self::idle_until).
    pub(crate) fn mark_outages(&mut self) {
        self.marks_outages = true;
    }

    /// Returns the log time at which the next entry is due, if this node marks its outages and can take a proposal.
    #[inline]
    pub(crate) fn idle_until(&self) -> Option<Millis> {
        planted!("idle-time-is-an-outage" => return None);
        (self.marks_outages && self.transferring().is_none())
            .then(|| self.log.last_stamp().unix_ms.saturating_add(IDLE_MS))
    }

    /// Lets a leader judge whether it has served since the last call. The embedder calls this before each step, while
    /// everything still is as it has been in that time. Without these calls, only the times without a leader are outages.
    pub(crate) fn watch_service(&mut self, now: Now, waits: Waits) {
        planted!("leader-hides-its-outage" => return);
        let is_asleep = self.is_asleep();
        let State::Leader(lead) = &mut self.state else { return };
        let (time, last) = (lead.clock.time(now), self.log.last_stamp());
        if !lead.clock.is_steady() || lead.service.as_ref().is_some_and(|it| time <= it.seen) {
            return;
        }
        // A suspension may have begun at any time after the last heartbeat.
        let beat = lead.beat_interval(&self.config).min(LEAST_OUTAGE * 1_000 / 2);
        let suspended = (!is_asleep).then(|| lead.beat_at.saturating_sub(beat));
        let outside = crate::time::earliest([waits.since, suspended])
            .map(|since| time.saturating_sub(now.mono.saturating_sub(since) / 1_000));
        let uncommitted = self.log.stamp(self.commit + 1).map(|it| it.unix_ms);
        let is_blocked = waits.is_blocked || self.is_full || lead.handover.is_some();
        let issued = lead.reserved.map_or(0, |it| it.cluster_ms).max(last.cluster_ms);
        let clock = lead.service.get_or_insert(ServiceClock::after(last));
        clock.observe(time, crate::time::earliest([outside, uncommitted]), is_blocked, issued);
    }

    /// Returns for how long the previous leader has served after the last entry, given the log time of its last heartbeat.
    pub(super) fn served_until(&self, heartbeat: Millis) -> Millis {
        let idle = heartbeat.saturating_sub(self.log.last_stamp().unix_ms);
        let is_tick_missing = idle > IDLE_MS + self.config.heartbeat_interval / 1_000;
        planted!("heartbeats-show-service" => return idle);
        if self.marks_outages && !is_tick_missing { idle } else { 0 }
    }

    /// Appends a no-op if there has been an outage since the last entry. Runs before each other entry is appended.
    ///
    /// Before cluster version 12, a state learns of outages only at no-ops. The no-op also keeps the time that the state's hook
    /// takes apart from that of a command.
    pub(super) fn append_outage(&mut self) {
        let State::Leader(lead) = &mut self.state else { return };
        // Entries with a reserved timestamp have their index too, and so has the void that begins a term.
        if lead.reserved.is_some() || self.log.last().term != self.hard.term {
            return;
        }
        let stamp = lead.stamp(self.config.id, self.now, self.membership.latest());
        if lead.service.is_some() && stamp.outage_since(self.log.last_stamp()) > 0 {
            self.append(EntryKind::NoOp, bytes::Bytes::new());
        }
    }
}
