//! Ticks: entries that a leader appends only for their clocks, if the state machine has something
//! to do at a certain time and no client's entry has carried that time.
//!
//! There is at most one tick in progress. Only the leader appends them. All nodes apply them.

use super::envelope::Envelope;
use super::{Phase, Replica, StateMachine};
use crate::raft::{self, LogIndex, ProposalId, Term};
use crate::time::{Micros, Millis, Now};

/// The least time between two ticks, in microseconds. It also applies after a refused one.
const PAUSE: Micros = 1_000;

/// After this many ticks that change nothing, the pause doubles with each, up to about a second.
/// Otherwise a state machine that has a deadline and does nothing at it would fill the log.
const IDLE_TICKS_BEFORE_BACKOFF: u32 = 16;
const MAX_DOUBLINGS: u32 = 10;

/// The tick in progress, if any.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Tick {
    proposal: Option<ProposalId>,
    appended: Option<(LogIndex, Term)>,
    /// No other tick is proposed before this time.
    not_before: Micros,
    /// The wake-up time that was asked for.
    asked: Option<Micros>,
    /// The next deadline and the digest when the last tick was proposed.
    found: Option<(Millis, u128)>,
    /// How many ticks in a row were applied and changed neither.
    idle_ticks: u32,
}

impl Tick {
    /// The core appended a proposal.
    pub(super) fn appended(&mut self, proposal: ProposalId, index: LogIndex, term: Term) {
        if self.proposal == Some(proposal) {
            (self.proposal, self.appended) = (None, Some((index, term)));
        }
    }

    /// The core refused a proposal.
    pub(super) fn refused(&mut self, proposal: ProposalId) {
        self.proposal = self.proposal.filter(|own| *own != proposal);
    }
}

impl<S: StateMachine> Replica<S> {
    /// Proposes a tick if one is due. Like all timed work, this runs only when the timer has fired.
    pub(super) fn propose_tick(&mut self, now: Now) {
        self.tick.asked = None;
        if self.tick_at(now).is_none_or(|at| at > self.mono) {
            return;
        }
        let proposal = self.pending.fresh_id();
        let found = self.machine.state.next_deadline().map(|at| (at, self.machine.state.digest()));
        let was_applied = self.tick.appended.is_some_and(|(index, _)| index <= self.machine.applied.index);
        let idle_ticks =
            if found != self.tick.found { 0 } else { self.tick.idle_ticks + u32::from(was_applied) };
        let not_before = self
            .mono
            .saturating_add(PAUSE << idle_ticks.saturating_sub(IDLE_TICKS_BEFORE_BACKOFF).min(MAX_DOUBLINGS));
        self.tick =
            Tick { proposal: Some(proposal), appended: None, not_before, asked: None, found, idle_ticks };
        let data = Envelope::Tick.encode(&mut self.entries);
        self.inbox.push(raft::Event::Propose { proposal, data });
    }

    /// How many [ticks](StateMachine::next_deadline) in a row have changed nothing. If there are many, the
    /// state machine has a deadline, and does nothing at it.
    pub fn ticks_in_vain(&self) -> u32 {
        self.tick.idle_ticks
    }

    /// The wake-up time for the next tick. Between two wake-ups it only moves earlier: the two
    /// clocks drift apart, and not every step should ask for another time.
    pub(super) fn wake_for_tick(&mut self, now: Now) -> Option<Micros> {
        let at = self.tick_at(now);
        let asked = self.tick.asked.filter(|_| at.is_some());
        self.tick.asked = asked.into_iter().chain(at).min();
        self.tick.asked
    }

    /// When to propose the next tick, on the monotonic clock. `None` if there is no deadline, this
    /// node does not lead, a tick or a long script is in progress, or the disk is full.
    fn tick_at(&self, now: Now) -> Option<Micros> {
        let deadline = self.machine.state.next_deadline()?;
        let (term, stamp) =
            self.raft.reading(now).filter(|_| self.phase == Phase::Running && self.disk_room)?;
        let is_in_progress = |(index, of): (LogIndex, Term)| of == term && index > self.machine.applied.index;
        if self.tick.proposal.is_some()
            || self.tick.appended.is_some_and(is_in_progress)
            || self.has_long_write()
            || self.is_state_lent()
        {
            return None;
        }
        let now = self.machine.machine_time(stamp.unix_ms);
        let until = deadline.saturating_sub(now).saturating_mul(1_000);
        Some(self.mono.saturating_add(until).max(self.tick.not_before))
    }
}
