//! Combines all timers into one wake-up time.

use alloc::format;

use super::reach::Search;
use super::stop::Stopping;
use super::{Action, Actions, Node, Phase};
use crate::raft::NodeId;
use crate::replica::{Replica, StateMachine};
use crate::time::Micros;

/// The interval of slow work: idle marks, digests, promises, and upkeep that failed.
const HOUSEKEEPING: Micros = 1_000_000;

/// The pending wake-up times.
#[derive(Debug, Default)]
pub(super) struct Timers {
    /// When the replica wants to be woken.
    pub(super) replica_at: Option<Micros>,
    /// Whether the replica gets a `Wake` in this step.
    pub(super) replica_woken: bool,
    /// Whether the replica was just created and needs its first step.
    pub(super) replica_begun: bool,
    housekeeping_at: Option<Micros>,
    /// When work goes on that an earlier step has left. Each step that leaves some sets it.
    pub(super) cleanup_at: Option<Micros>,
    /// The last `WakeAt` that was emitted and has not fired.
    asked: Option<Micros>,
}

impl Timers {
    /// Schedules the next housekeeping.
    pub(super) fn housekeep_from(&mut self, now: Micros) {
        self.housekeeping_at = Some(now.saturating_add(HOUSEKEEPING));
    }

    /// Whether housekeeping is due. If so, the next one is scheduled.
    #[inline]
    fn take_housekeeping(&mut self, now: Micros) -> bool {
        let is_due = self.housekeeping_at.is_some_and(|at| at <= now);
        if is_due {
            self.housekeep_from(now);
        }
        is_due
    }

    /// Marks the replica for a `Wake` if its time has come.
    #[inline]
    fn fire_replica(&mut self, now: Micros) {
        self.replica_woken |= self.replica_at.take_if(|at| *at <= now).is_some();
    }
}

impl<S: StateMachine> Node<S> {
    /// Reports a step that comes an election timeout later than it was due, because that explains an election.
    #[inline]
    pub(super) fn note_stall(&mut self, now: Micros, out: &mut Actions<S>) {
        let late = self.timers.asked.map_or(0, |asked| now.saturating_sub(asked.max(self.now.mono)));
        if late >= self.config.raft.election_timeout && self.phase == Phase::Running {
            self.counters.stalls += 1;
            self.watch.stall = self.watch.stall.max(late);
            out.warn(format!(
                "this process stood still for at least {} ms: it was paused, or busy with one command; if that is \
                 usual here, use a longer election timeout",
                late / 1000
            ));
        }
    }

    /// Handles a wake-up. It may come earlier than was asked for.
    #[inline(never)]
    pub(super) fn wake(&mut self, out: &mut Actions<S>) {
        let now = self.now.mono;
        (self.timers.asked, self.timers.cleanup_at) = (None, None);
        for link in self.links.overdue(now) {
            self.close_link(link, out);
        }
        self.resolve_duplicates(out);
        self.seek_leader(out);
        self.check_freshness(out);
        self.expire_requests(out);
        self.unblock_silent_peers();
        if self.timers.take_housekeeping(now) {
            self.housekeep(out);
        }
        if self.founding.is_complete {
            self.timers.fire_replica(now);
        }
    }

    fn housekeep(&mut self, out: &mut Actions<S>) {
        self.housekeep_disk(out);
        let peers: alloc::vec::Vec<NodeId> = self.links.peers().collect();
        for peer in peers {
            self.record_match(peer);
        }
        self.publish_promises(out);
        self.notices.log_connections(&self.links, self.now.mono, out);
        self.notices.warn_of_idle_ticks(self.replica().map_or(0, Replica::ticks_in_vain), out);
        self.close_lingering_guests(out);
        self.housekeep_silence(out);
        self.check_subscribers(out);
        self.housekeep_blocked(out);
        self.housekeep_upload(out);
        self.housekeep_digests(out);
    }

    /// Emits `WakeAt` for the earliest timer, unless that time was asked for already.
    pub(super) fn ask_for_wake(&mut self, out: &mut Actions<S>) {
        if self.phase == Phase::Halted {
            return;
        }
        let replica = self.timers.replica_at.filter(|_| self.founding.is_complete);
        let times = [
            self.links.wake_at(),
            replica,
            self.timers.housekeeping_at,
            self.timers.cleanup_at,
            self.requests.expires_at(),
            self.stopping.and_then(Stopping::wake_at),
            self.duplicates.wake_at(),
            self.tracking.as_ref().map(|it| it.wake_at.max(self.now.mono)),
            self.search.as_ref().map(Search::wake_at),
        ];
        let at = times.into_iter().flatten().min();
        if let Some(at) = at.filter(|_| at != self.timers.asked) {
            self.timers.asked = Some(at);
            out.push(Action::WakeAt(at));
        }
    }
}
