//! Ticks: empty entries that the leader appends only to advance log time.
//!
//! The state machine learns the time only from the timestamps of entries. If a key is due to expire and no
//! client writes, nothing would remove the key. So the leader appends a tick when the state machine's
//! `next_deadline` arrives. Every node applies the tick like any other entry, and so expires the same keys.
//!
//! A state that asks for its outages also gets a tick whenever the log has been idle for half a second. That tick records that
//! the cluster could serve (`raft/outage.rs`).
//!
//! At most one tick is in progress at a time. A tick costs an fsync on every node, so deadlines that follow each other
//! closely share a tick.

use super::envelope::Envelope;
use super::{Replica, StateMachine};
use crate::raft::{self, LogIndex, ProposalId, Term};
use crate::time::{Micros, Millis, Now, earliest};

/// The minimum time between two ticks, in microseconds. The delay also applies after the core has refused a
/// tick.
const PAUSE: Micros = 1_000;

/// The time after a tick for which new deadlines wait, in microseconds. What a tick has left overdue does not wait.
const SHARING: Micros = 20_000;

/// The number of consecutive ticks without any effect after which the leader backs off. The delay between ticks
/// then doubles each time, up to about a second.
///
/// Without the backoff, a state machine that reports an expiry time but never acts on it would fill the log
/// with ticks.
const IDLE_TICKS_BEFORE_BACKOFF: u32 = 16;
const MAX_DOUBLINGS: u32 = 10;

/// The leader's record of its latest tick, and the timing of the next tick.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Tick {
    proposal: Option<ProposalId>,
    appended: Option<(LogIndex, Term)>,
    /// The earliest monotonic time at which the next tick may be proposed.
    not_before: Micros,
    /// The state machine's time when the last tick was proposed, and the monotonic time until which later deadlines wait.
    sharing: Option<(Millis, Micros)>,
    /// The wake-up time that has been requested for the next tick.
    asked: Option<Micros>,
    /// The state machine's next expiry time and its digest when the last tick was proposed. If both are
    /// unchanged later, that tick had no effect.
    found: Option<(Millis, u128)>,
    /// The number of consecutive ticks that were applied and had no effect.
    idle_ticks: u32,
}

impl Tick {
    /// Records the log position of the pending tick if `proposal`, which the core has just appended, is that
    /// tick.
    pub(super) fn appended(&mut self, proposal: ProposalId, index: LogIndex, term: Term) {
        if self.proposal == Some(proposal) {
            (self.proposal, self.appended) = (None, Some((index, term)));
        }
    }

    /// Forgets the pending tick if `proposal`, which the core has just refused, is that tick.
    pub(super) fn refused(&mut self, proposal: ProposalId) {
        self.proposal = self.proposal.filter(|own| *own != proposal);
    }
}

impl<S: StateMachine> Replica<S> {
    /// Proposes a tick if the state machine's next expiry time has come. Like all timed work, this runs only in
    /// a step with `Event::Wake`.
    pub(super) fn propose_tick(&mut self, now: Now) {
        self.tick.asked = None;
        if self.tick_at(now).is_none_or(|at| at > self.mono) {
            return;
        }
        let proposal = self.pending.fresh_id();
        let time = self.raft.reading(now).map(|(_, stamp)| self.machine.machine_time(stamp.unix_ms));
        let overdue = self.next_deadline().filter(|at| Some(*at) <= time);
        let found = overdue.map(|at| (at, self.machine.state.digest()));
        let was_applied = self.tick.appended.is_some_and(|(index, _)| index <= self.machine.applied.index);
        let idle_ticks = if found.is_none() || found != self.tick.found {
            0
        } else {
            self.tick.idle_ticks + u32::from(was_applied)
        };
        let not_before = self
            .mono
            .saturating_add(PAUSE << idle_ticks.saturating_sub(IDLE_TICKS_BEFORE_BACKOFF).min(MAX_DOUBLINGS));
        let sharing = time.map(|time| (time, self.mono.saturating_add(SHARING)));
        self.tick = Tick {
            proposal: Some(proposal),
            appended: None,
            not_before,
            sharing,
            asked: None,
            found,
            idle_ticks,
        };
        let data = Envelope::Tick.encode(&mut self.entries);
        self.inbox.push(raft::Event::Propose { proposal, data });
    }

    /// Returns the number of consecutive ticks (entries appended for
    /// [`next_deadline`](StateMachine::next_deadline)) that had no effect. A high number means that the state
    /// machine reports an expiry time, but does nothing when it arrives.
    pub(crate) fn ticks_in_vain(&self) -> u32 {
        self.tick.idle_ticks
    }

    /// Returns the time at which the replica must wake up for the next tick.
    ///
    /// Between two wake-ups, the result only ever moves earlier. Log time and the monotonic clock drift apart
    /// slightly, and following that drift would reset the driver's timer at every step.
    pub(super) fn wake_for_tick(&mut self, now: Now) -> Option<Micros> {
        let at = self.tick_at(now);
        let asked = self.tick.asked.filter(|_| at.is_some());
        self.tick.asked = asked.into_iter().chain(at).min();
        self.tick.asked
    }

    /// Returns the state's next deadline. If that panics, as it may for a state that another build has saved, a tick is due
    /// at once. The tick then panics like any entry (`panics.rs`).
    #[inline]
    fn next_deadline(&self) -> Option<Millis> {
        let is_guarded = self.kind().program.is_some() && !planted!("loaded-deadline-is-unguarded");
        let Some(supervisor) = self.supervisor().filter(|_| is_guarded) else {
            return self.machine.state.next_deadline();
        };
        let mut deadline = Some(0);
        supervisor.catch(&mut || deadline = self.machine.state.next_deadline());
        deadline
    }

    /// Returns the monotonic time at which to propose the next tick.
    ///
    /// Returns `None` if the state needs no tick, or this node is no leader that may propose commands of its
    /// own. Also returns `None` while a tick, a long write or a background task is in progress.
    fn tick_at(&self, now: Now) -> Option<Micros> {
        if self.is_state_lent() || self.leader.is_some_and(|it| it != self.config.raft.id) {
            return None;
        }
        let (term, stamp) = self.raft.reading(now).filter(|_| self.may_propose_own_command())?;
        let is_in_progress = |(index, of): (LogIndex, Term)| of == term && index > self.machine.applied.index;
        if self.tick.proposal.is_some()
            || self.tick.appended.is_some_and(is_in_progress)
            || self.has_long_write()
            || self.is_blocked()
        {
            return None;
        }
        let deadline = self.next_deadline();
        // A tick would take the index of the requests that a database rehearses.
        let idle_until = self.raft.idle_until().filter(|_| !self.rehearsals.is_open());
        let after = |ms: Millis| self.mono.saturating_add(ms.saturating_mul(1_000));
        let for_deadline = deadline.map(|deadline| {
            let shared_at = self.tick.sharing.filter(|(time, _)| deadline > *time).map_or(0, |(_, at)| at);
            after(deadline.saturating_sub(self.machine.machine_time(stamp.unix_ms))).max(shared_at)
        });
        let for_idleness = idle_until.map(|until| after(until.saturating_sub(stamp.unix_ms)));
        earliest([for_deadline, for_idleness]).map(|at| at.max(self.tick.not_before))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::One;
    use crate::raft::{DiskId, NodeId, Recovered};
    use crate::replica::testing::Tape;
    use crate::replica::{Config, Context};

    /// A tick of an earlier term may have been cut from the log. No entry need ever reach its index again.
    #[test]
    fn only_an_unapplied_tick_of_the_current_term_holds_back_the_next_tick() {
        let mut one = One::of(&[1], &[], 1, &[]);
        one.lead();
        let (now, recovered) = (one.clock(), Recovered::formed(DiskId(1), one.raft.configuration()));
        let config = Config::new(raft::Config::new(NodeId(1), 1));
        let mut replica = Replica::<Tape>::new(config, recovered, None, now).unwrap();
        replica.raft = one.raft;
        replica.machine.applied.index = 2;
        replica.machine.state.apply(Context::at(2, 0), b"alarm 1", &mut Vec::new());
        for (index, term, is_due) in [(3, 2, false), (2, 2, true), (3, 1, true)] {
            replica.tick.appended = Some((index, term));
            assert_eq!(replica.tick_at(now).is_some(), is_due, "{index}@{term}");
        }
    }

    #[test]
    fn tick_is_forgotten_only_when_its_own_proposal_is_refused() {
        let mut tick = Tick { proposal: Some(2), ..Tick::default() };
        for (refused, left) in [(1, Some(2)), (2, None)] {
            tick.refused(refused);
            assert_eq!(tick.proposal, left);
        }
    }
}
