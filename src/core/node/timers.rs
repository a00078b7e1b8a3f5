//! Merges all timers of a node into the single wake-up time that the driver is given, and runs the timers that
//! are due. This includes the *housekeeping*, the periodic work that runs once a second.

use alloc::format;

use super::cadence::{Cadence, Sight};
use super::{Action, Node, Phase};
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

    housekeeping_at: Option<Micros>,
    pub(super) cadence: Cadence,

    /// The time in the last `Action::WakeAt` that was emitted. `None` once the wake-up has fired.
    asked: Option<Micros>,
}

impl Timers {
    /// Schedules the next periodic housekeeping for one interval after `now`.
    pub(super) fn housekeep_from(&mut self, now: Micros) {
        self.housekeeping_at = Some(now.saturating_add(HOUSEKEEPING));
    }

    /// Returns whether the periodic housekeeping is due, with this `delay`. If it is, also schedules the next round.
    #[inline]
    fn take_housekeeping(&mut self, now: Micros, delay: Micros) -> bool {
        let is_due = self.housekeeping_at.is_some_and(|at| at.saturating_add(delay) <= now);
        if is_due {
            self.housekeep_from(now);
        }
        is_due
    }

    /// Returns whether the replica's wake-up time has come.
    #[inline]
    fn take_replica(&mut self, now: Micros) -> bool {
        self.replica_at.take_if(|at| *at <= now).is_some()
    }
}

impl<S: StateMachine> Node<S> {
    /// Returns the time by which the work of each second is put off. That is 0 except in a member of a group.
    #[inline]
    pub(super) fn round_delay(&self) -> Micros {
        self.timers.cadence.delay(|| self.sight())
    }

    #[inline(never)]
    pub(super) fn sight(&self) -> Option<Sight> {
        let (replica, leader) =
            (self.replica()?, self.situation.leader.filter(|_| !self.shutdown.is_asked())?);
        Some(Sight {
            company: (self.situation.term, leader, self.network.links.open().count()),
            position: (replica.raft().last_id().index, replica.applied().index),
        })
    }

    /// Logs and counts a process stall if this step comes at least an election timeout later than the requested
    /// wake-up. Such a stall can cause an election, and the log line tells the operator why.
    #[inline]
    pub(super) fn note_stall(&mut self, now: Micros) {
        let late =
            self.timers.asked.map_or(0, |asked| now.saturating_sub(asked.max(self.situation.now.mono)));
        // A host of groups reports a stall once for all its members.
        if late >= self.situation.config.raft.election_timeout
            && self.situation.phase == Phase::Running
            && !self.options().is_hosted()
        {
            self.out.counters.stalls += 1;
            self.watch.note_stall(late);
            self.out.warn(format!(
                "this process stood still for at least {} ms: it was suspended, or busy with one command; if that is \
                 usual here, use a longer election timeout",
                late / 1000
            ));
        }
    }

    /// Handles `Event::Wake` by running every timer that is due. Each timer checks its own time, so an early
    /// wake-up is harmless.
    #[inline(never)]
    pub(super) fn wake(&mut self) {
        let now = self.situation.now.mono;
        self.timers.asked = None;
        self.listeners.woken();
        for link in self.network.links.overdue(now) {
            self.close_link(link);
        }
        self.resolve_duplicates();
        if self.network.seek_leader(&self.situation, &mut self.out) {
            self.requests.wake_by(now);
        }
        self.listeners.check_freshness(&mut lend!(self));
        self.expire_requests();
        self.requests.unblock_silent_peers(&mut lend!(self));
        if self.timers.take_housekeeping(now, self.round_delay()) {
            if self.options().is_hosted() {
                let sight = self.sight().filter(|_| self.why_not_ready().is_none());
                self.timers.cadence.count_round(sight);
            }
            if self.belonging.founding().is_complete { self.housekeep() } else { self.housekeep_silence() }
        }
        self.files.wake_scrub(&mut lend!(self));
        if self.belonging.founding().is_complete {
            self.out.replica_woken |= self.timers.take_replica(now);
        }
    }

    /// Runs the periodic work of all parts of the node. Called once a second after the cluster is formed.
    fn housekeep(&mut self) {
        self.files.housekeep_scrubs(&mut lend!(self));
        if self.shutdown.is_asked() {
            self.stop();
        }
        self.files.housekeep_disk(&mut lend!(self));
        self.watch.log_ailment(self.files.ailment(self.scene()), &mut self.out);
        self.files.housekeep_database(&mut lend!(self));
        let replica = self.member.as_ref().map(|it| &it.replica);
        self.floor.housekeep(&self.situation, &self.network.links, replica, &mut self.out);
        self.belonging.review_belonging(lend!(self).scene());
        self.rejoining.end_rejoining(&mut lend!(self));
        let peers: alloc::vec::Vec<NodeId> = self.network.links.peers().collect();
        for peer in peers {
            self.promises.record_match(peer, lend!(self).scene());
        }
        self.promises.publish_promises(&mut lend!(self));
        if !self.options().is_hosted() {
            self.out.log_connections(&self.network.links, self.situation.now.mono);
        }
        self.out.warn_of_idle_ticks(self.replica().map_or(0, Replica::ticks_in_vain));
        for link in self.network.lingering_guests(self.situation.leader) {
            self.close_link(link);
        }
        self.housekeep_silence();
        self.listeners.check_subscribers(self.files.is_full(), &mut lend!(self));
        self.requests.housekeep_blocked(&mut lend!(self));
        self.requests.housekeep_upload(&mut lend!(self));
        self.divergence.housekeep_comparisons(&mut lend!(self));
        if self.situation.program.is_some() {
            self.housekeep_builds();
        }
    }

    /// Runs the periodic work of the guards of a user's program.
    pub(super) fn housekeep_builds(&mut self) {
        self.readers.housekeep();
        self.divergence.store_results(&mut lend!(self));
        self.divergence.ask_for_fingerprints(&mut lend!(self));
    }

    /// Emits `Action::WakeAt` for the earliest of all timers, unless the driver already has that time.
    pub(super) fn ask_for_wake(&mut self) {
        if self.situation.phase == Phase::Halted {
            return;
        }
        let replica = self.timers.replica_at.filter(|_| self.belonging.founding().is_complete);
        let times = [
            self.network.links.wake_at(),
            replica,
            self.timers.housekeeping_at.map(|at| at.saturating_add(self.round_delay())),
            self.listeners.wake_at(self.situation.now.mono),
            self.files.next_slice_at(),
            self.belonging.due_at().map(|at| at.max(self.situation.now.mono)),
            self.requests.expires_at(),
            self.shutdown.finishes_at(),
            self.duplicates.wake_at(),
            self.network.asks_at(),
        ];
        let at = crate::time::earliest(times);
        if let Some(at) = at.filter(|_| at != self.timers.asked) {
            self.timers.asked = Some(at);
            self.out.push(Action::WakeAt(at));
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
            only.call(|node| node.note_stall(asked + late));
            assert_eq!(only.node.out.counters.stalls, stalls);
        }
    }
}
