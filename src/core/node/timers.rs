//! Merges all timers of a node into the single wake-up time that the driver is given, and runs the timers that
//! are due. This includes the *housekeeping*, the periodic work that runs once a second.

use alloc::format;

use super::lifecycle::stop::Stopping;
use super::network::reach::Search;
use super::{Action, Actions, Node, Phase};
use crate::raft::NodeId;
use crate::replica::{Replica, StateMachine};
use crate::time::Micros;

/// The interval of the periodic housekeeping, in microseconds. Housekeeping marks an idle log as fsynced,
/// compares states, stores acknowledged state, and retries failed log upkeep, among other things.
const HOUSEKEEPING: Micros = 1_000_000;

/// The node's pending wake-up times.
#[derive(Debug, Default)]
pub(super) struct Timers {
    /// The time at which the replica has asked to be woken.
    pub(super) replica_at: Option<Micros>,
    /// Whether the replica must be given a `Wake` event in the current step.
    pub(super) replica_woken: bool,
    /// Whether the replica needs a step even without an event: it is new, or a job has returned its database.
    pub(super) is_replica_due: bool,
    housekeeping_at: Option<Micros>,
    /// The time at which to continue the pub/sub delivery or cleanup that an earlier step left unfinished.
    /// Every step that leaves such work sets it again.
    pub(super) cleanup_at: Option<Micros>,
    /// The time at which a scrub begins, or goes on after a rest.
    pub(super) scrub_at: Option<Micros>,
    /// The time in the last `Action::WakeAt` that was emitted. `None` once the wake-up has fired.
    asked: Option<Micros>,
}

impl Timers {
    /// Schedules the next periodic housekeeping for one interval after `now`.
    pub(super) fn housekeep_from(&mut self, now: Micros) {
        self.housekeeping_at = Some(now.saturating_add(HOUSEKEEPING));
    }

    /// Returns whether the periodic housekeeping is due. If it is, also schedules the next round.
    #[inline]
    fn take_housekeeping(&mut self, now: Micros) -> bool {
        let is_due = self.housekeeping_at.is_some_and(|at| at <= now);
        if is_due {
            self.housekeep_from(now);
        }
        is_due
    }

    /// Sets `replica_woken` if the replica's wake-up time has come.
    #[inline]
    fn fire_replica(&mut self, now: Micros) {
        self.replica_woken |= self.replica_at.take_if(|at| *at <= now).is_some();
    }
}

impl<S: StateMachine> Node<S> {
    /// Logs and counts a process stall if this step comes at least an election timeout later than the requested
    /// wake-up. Such a stall can cause an election, and the log line tells the operator why.
    #[inline]
    pub(super) fn note_stall(&mut self, now: Micros, out: &mut Actions<S>) {
        let late = self.timers.asked.map_or(0, |asked| now.saturating_sub(asked.max(self.now.mono)));
        if late >= self.config.raft.election_timeout && self.phase == Phase::Running {
            self.counters.stalls += 1;
            self.watch.stall = self.watch.stall.max(late);
            out.warn(format!(
                "this process stood still for at least {} ms: it was suspended, or busy with one command; if that is \
                 usual here, use a longer election timeout",
                late / 1000
            ));
        }
    }

    /// Handles `Event::Wake` by running every timer that is due. Each timer checks its own time, so an early
    /// wake-up is harmless.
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
            if self.founding().is_complete { self.housekeep(out) } else { self.housekeep_silence(out) }
        }
        if self.timers.scrub_at.take_if(|at| *at <= now).is_some() {
            self.continue_scrub(out);
        }
        if self.founding().is_complete {
            self.timers.fire_replica(now);
        }
    }

    /// Runs the periodic work of all parts of the node. Called once a second after the cluster is formed.
    fn housekeep(&mut self, out: &mut Actions<S>) {
        self.housekeep_scrubs(out);
        if self.postponed_stop.is_some() {
            self.stop(out);
        }
        self.housekeep_disk(out);
        self.log_ailment(out);
        self.housekeep_database(out);
        self.housekeep_floor(out);
        self.review_belonging();
        self.end_rejoining(out);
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
        self.housekeep_comparisons(out);
        self.housekeep_builds(out);
    }

    /// Emits `Action::WakeAt` for the earliest of all timers, unless the driver already has that time.
    pub(super) fn ask_for_wake(&mut self, out: &mut Actions<S>) {
        if self.phase == Phase::Halted {
            return;
        }
        let replica = self.timers.replica_at.filter(|_| self.founding().is_complete);
        let times = [
            self.links.wake_at(),
            replica,
            self.timers.housekeeping_at,
            self.timers.cleanup_at,
            self.timers.scrub_at,
            self.belonging.due_at().map(|at| at.max(self.now.mono)),
            self.requests.expires_at(),
            self.stopping.and_then(Stopping::wake_at),
            self.duplicates.wake_at(),
            self.tracking.as_ref().map(|it| it.wake_at.max(self.now.mono)),
            self.search.as_ref().map(Search::wake_at),
        ];
        let at = crate::time::earliest(times);
        if let Some(at) = at.filter(|_| at != self.timers.asked) {
            self.timers.asked = Some(at);
            out.push(Action::WakeAt(at));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::node::tests::lone::{ELECTION, Lone};

    #[test]
    fn step_that_is_an_election_timeout_late_counts_as_a_stall() {
        let mut only = Lone::only();
        let asked = only.node.timers.asked.unwrap();
        for (late, stalls) in [(ELECTION - 1, 0), (ELECTION, 1)] {
            only.call(|node, out| node.note_stall(asked + late, out));
            assert_eq!(only.node.counters.stalls, stalls);
        }
    }
}
