//! Combines all timers into one wake-up time.

use super::{Action, Actions, Fault, Node, Phase};
use crate::codec::peer::PeerMessage;
use crate::raft::{LogIndex, NodeId, Role};
use crate::replica::StateMachine;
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
    /// The last `WakeAt` that was emitted and has not fired.
    asked: Option<Micros>,
    /// The applied index at the last housekeeping. It stays the same on an idle node.
    applied: LogIndex,
    /// Whether the warning about ticks that change nothing was logged.
    has_warned_of_ticks: bool,
}

/// This many ticks in a row that change nothing indicate a defect.
const MAX_IDLE_TICKS: u32 = 30;

impl Timers {
    /// Schedules the next housekeeping.
    pub(super) fn housekeep_from(&mut self, now: Micros) {
        self.housekeeping_at = Some(now.saturating_add(HOUSEKEEPING));
    }
}

impl<S: StateMachine> Node<S> {
    /// Handles a wake-up. It may come earlier than was asked for.
    #[inline(never)]
    pub(super) fn wake(&mut self, out: &mut Actions<S>) {
        let now = self.now.mono;
        self.timers.asked = None;
        for link in self.links.overdue(now) {
            self.close_link(link, out);
        }
        self.resolve_duplicates(out);
        self.expire_requests(out);
        if self.timers.housekeeping_at.is_some_and(|at| at <= now) {
            self.timers.housekeep_from(now);
            self.housekeep(out);
        }
        if self.complete && self.timers.replica_at.is_some_and(|at| at <= now) {
            self.timers.replica_at = None;
            self.timers.replica_woken = true;
        }
    }

    fn housekeep(&mut self, out: &mut Actions<S>) {
        self.housekeep_disk(out);
        let peers: alloc::vec::Vec<NodeId> = self.links.peers().collect();
        for peer in peers {
            self.record_match(peer);
        }
        self.publish_promises(out);
        self.log_connections(out);
        self.warn_of_idle_ticks(out);
        self.close_lingering_guests(out);
        self.check_subscribers(out);
        if self.role != Role::Leader {
            return;
        }
        let applied = self.member.as_ref().map_or(0, |member| member.replica.context().index);
        let quiet = core::mem::replace(&mut self.timers.applied, applied) == applied;
        if let Some((index, digest)) = self.digests.due(quiet) {
            self.announce(index, digest, out);
        }
    }

    /// Warns once about ticks that change nothing. This defect of the state machine costs an entry
    /// a second.
    fn warn_of_idle_ticks(&mut self, out: &mut Actions<S>) {
        let idle_ticks = self.member.as_ref().map_or(0, |member| member.replica.ticks_in_vain());
        if idle_ticks >= MAX_IDLE_TICKS && !self.timers.has_warned_of_ticks {
            self.timers.has_warned_of_ticks = true;
            out.warn(
                "the state machine has a deadline, but expire() changes nothing when it comes; \
                 quorate::sim::check_machine shows it in a test"
                    .into(),
            );
        }
    }

    /// Records the digest of the state if the step applied something (`storage_rows` 21).
    pub(super) fn sample_digest(&mut self, out: &mut Actions<S>) {
        let Some(member) = &self.member else { return };
        let index = member.replica.context().index;
        if index == self.digests.last_index() {
            return;
        }
        let asked = self.digests.sample(index, member.replica.digest());
        if let Some((index, digest)) = asked {
            self.announce(index, digest, out);
        } else if self.role == Role::Leader
            && let Some((index, digest)) = self.digests.due(false)
        {
            self.announce(index, digest, out);
        }
    }

    fn announce(&mut self, index: LogIndex, digest: u128, out: &mut Actions<S>) {
        self.digests.claim(self.config.raft.id, index, digest);
        self.broadcast(&PeerMessage::Digest { index, digest }, out);
        self.compare(index);
    }

    /// A peer announces its digest.
    pub(super) fn digest_claimed(
        &mut self,
        peer: NodeId,
        index: LogIndex,
        digest: u128,
        out: &mut Actions<S>,
    ) {
        match self.digests.claim(peer, index, digest) {
            Some((index, digest)) => self.announce(index, digest, out),
            None => self.compare(index),
        }
    }

    fn compare(&mut self, index: LogIndex) {
        let Some(member) = &self.member else { return };
        if self.digests.diverged(self.config.raft.id, index, member.replica.raft().configuration()) {
            self.fault = Some(Fault::Diverged { index });
        }
    }

    /// Emits `WakeAt` for the earliest timer, unless that time was asked for already.
    pub(super) fn ask_for_wake(&mut self, out: &mut Actions<S>) {
        if self.phase == Phase::Halted {
            return;
        }
        let replica = self.timers.replica_at.filter(|_| self.complete);
        let times = [
            self.links.wake_at(),
            replica,
            self.timers.housekeeping_at,
            self.requests.expires_at(),
            self.stops_at(),
            self.probe_ends_at(),
        ];
        let at = times.into_iter().flatten().min();
        if let Some(at) = at.filter(|_| at != self.timers.asked) {
            self.timers.asked = Some(at);
            out.push(Action::WakeAt(at));
        }
    }
}
