//! The order in which client connections are woken.
//!
//! A connection that has been woken may ask to be woken again at once. [`Timers`] treats such a request as due just
//! after the current turn of the loop, so that each connection is woken at most once in a turn.

use std::collections::BTreeSet;

use quorate::time::Micros;

/// The wake-up times of connections, each with the connection's key.
#[derive(Debug, Default)]
pub(super) struct Timers {
    due: BTreeSet<(Micros, u64)>,
    /// The earliest time that a new timer gets, which is just after the last call of `pop`.
    earliest: Micros,
}

impl Timers {
    /// Makes sure that connection `key` is woken no later than `at`, or in the next turn if `at` has passed.
    /// `timer` is the connection's record of its entry, and is updated.
    ///
    /// If the time has only moved later, the old entry is kept and fires early. This avoids updating the set
    /// for every command, since most commands move the time.
    pub(super) fn arm(&mut self, key: u64, timer: &mut Option<Micros>, at: Micros) {
        let at = at.max(self.earliest);
        if timer.is_none_or(|old| at < old) {
            self.cancel(key, timer.replace(at));
            self.due.insert((at, key));
        }
    }

    /// Removes the entry of connection `key`, if it has one.
    pub(super) fn cancel(&mut self, key: u64, timer: Option<Micros>) {
        if let Some(at) = timer {
            self.due.remove(&(at, key));
        }
    }

    /// Returns the time of the first timer.
    pub(super) fn first(&self) -> Option<Micros> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Removes the timer that has been due the longest at `now`, and returns its key. The caller clears the
    /// connection's record. A timer that is armed afterwards is not returned for the same `now`.
    pub(super) fn pop(&mut self, now: Micros) -> Option<u64> {
        self.earliest = now.saturating_add(1);
        self.first().filter(|at| *at <= now)?;
        self.due.pop_first().map(|(_, key)| key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Wakes at most `most` connections, each of which asks to be woken again at once. Returns their keys.
    fn turn(timers: &mut Timers, now: Micros, most: usize) -> Vec<u64> {
        let wake = || timers.pop(now).inspect(|key| timers.arm(*key, &mut None, 0));
        std::iter::from_fn(wake).take(most).collect()
    }

    fn with_backlogs(keys: &[u64]) -> Timers {
        let mut timers = Timers::default();
        keys.iter().for_each(|key| timers.arm(*key, &mut None, 0));
        timers
    }

    #[test]
    fn connection_with_a_backlog_is_woken_once_per_turn() {
        let mut timers = with_backlogs(&[1, 2]);
        assert_eq!(turn(&mut timers, 100, 10), [1, 2]);
        assert_eq!(turn(&mut timers, 200, 10), [1, 2]);
    }

    #[test]
    fn connections_that_a_turn_left_out_come_first_in_the_next() {
        let mut timers = with_backlogs(&[1, 2, 3]);
        timers.arm(4, &mut None, 150);
        assert_eq!(turn(&mut timers, 100, 2), [1, 2]);
        assert_eq!(turn(&mut timers, 200, 2), [3, 1]);
        assert_eq!(turn(&mut timers, 300, 2), [2, 4], "a timeout fires although the backlogs go on");
    }

    #[test]
    fn waiting_connection_keeps_its_place_when_it_asks_again() {
        let (mut timers, mut timer) = (with_backlogs(&[1]), None);
        timers.arm(2, &mut timer, 0);
        assert_eq!(turn(&mut timers, 100, 1), [1]);
        timers.arm(2, &mut timer, 0);
        assert_eq!(turn(&mut timers, 200, 10), [2, 1]);
    }

    #[test]
    fn earlier_time_replaces_the_entry_and_later_time_does_not() {
        let (mut timers, mut timer) = (Timers::default(), None);
        for at in [500, 300, 900] {
            timers.arm(7, &mut timer, at);
        }
        assert_eq!((timers.pop(299), timers.pop(300), timers.first()), (None, Some(7), None));
    }
}
