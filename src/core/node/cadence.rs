//! Decides how often a member of a [group](crate::groups) does the work that another node does each second.
//!
//! That work sends reports, compares states, lists the directory and fsyncs two files. One node can afford it, but a host
//! with 600 members cannot. So a member puts its *rounds* off while nothing changes:
//!
//! | the member | time between two rounds |
//! | --- | --- |
//! | is not ready, or has had another term, leader or set of peers within three rounds | a second |
//! | has had an entry within three rounds | as its host says: a second to ten |
//! | has had none | a minute |
//!
//! A change ends the delay at once. So the first write to an idle group is followed by a round.

use crate::raft::{LogIndex, NodeId, Term};
use crate::time::Micros;

/// The number of rounds without a change after which the next round is put off.
const QUIET_ROUNDS: u8 = 3;

/// The delay of an idle member's rounds, which comes on top of their usual interval.
const IDLE_DELAY: Micros = 59_000_000;

/// What a round sees of a member that has a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sight {
    /// The term, the leader and the number of connected peers.
    pub(super) company: (Term, NodeId, usize),
    /// The last and the applied index.
    pub(super) position: (LogIndex, LogIndex),
}

#[derive(Debug, Default)]
pub(super) struct Cadence {
    /// What the last round has seen, or `None` if the member was not ready.
    last: Option<Sight>,
    /// The number of rounds in a row that have seen the same company, and of those that have also seen the same position.
    steady_rounds: u8,
    idle_rounds: u8,
    /// The delay of the rounds while the group has writes.
    pub(super) busy_delay: Micros,
}

impl Cadence {
    pub(super) fn count_round(&mut self, sight: Option<Sight>) {
        let count = |rounds: u8, is_same: bool| if is_same { rounds.saturating_add(1) } else { 0 };
        let both = sight.zip(self.last);
        self.steady_rounds = count(self.steady_rounds, both.is_some_and(|it| it.0.company == it.1.company));
        self.idle_rounds = count(self.idle_rounds, both.is_some_and(|it| it.0 == it.1));
        self.last = sight;
    }

    /// Returns the time by which the next round is put off. `look` returns the member's present condition.
    #[inline]
    pub(super) fn delay(&self, look: impl FnOnce() -> Option<Sight>) -> Micros {
        if self.steady_rounds < QUIET_ROUNDS {
            return 0;
        }
        match look().zip(self.last) {
            Some((now, last)) if now == last && self.idle_rounds >= QUIET_ROUNDS => IDLE_DELAY,
            Some((now, last)) if now.company == last.company => self.busy_delay,
            Some(_) | None => 0,
        }
    }

    pub(super) fn is_idle(&self, look: impl FnOnce() -> Option<Sight>) -> bool {
        self.delay(look) == IDLE_DELAY
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_are_put_off_until_something_changes() {
        let sight = |peers, index| Some(Sight { company: (1, NodeId(1), peers), position: (index, index) });
        let mut cadence = Cadence { busy_delay: 5, ..Cadence::default() };
        let mut delay_after = |seen| {
            cadence.count_round(seen);
            cadence.delay(|| seen)
        };
        let delays = [1, 2, 3, 4, 4, 4, 4].map(|index| delay_after(sight(2, index)));
        assert_eq!(delays, [0, 0, 0, 5, 5, 5, IDLE_DELAY]);
        assert_eq!([sight(2, 5), sight(1, 4), None].map(|now| cadence.delay(|| now)), [5, 0, 0]);
    }
}
