//! The node's next wake-up time, and when the node may be woken.
//!
//! If a process or its machine was paused, the heartbeats of that time are still in its sockets. It
//! must not take the pause for silence of its leader. So the loop wakes the node only in a turn
//! whose poll began after the wake-up time: everything that arrived before is read in that turn.

use quorate::time::Micros;

/// If more time passes between the poll and the step, new input may have arrived meanwhile. Microseconds.
const MAX_DELAY: Micros = 5_000;

/// The wake-up time.
#[derive(Debug, Default)]
pub(crate) struct Alarm {
    at: Option<Micros>,
    /// When the last poll began.
    polled_at: Micros,
    /// Whether the last turn was delayed and postponed the wake-up.
    postponed: bool,
}

impl Alarm {
    /// Replaces the wake-up time.
    pub(crate) fn set(&mut self, at: Micros) {
        self.at = Some(at);
    }

    /// When to wake the node.
    pub(crate) fn at(&self) -> Option<Micros> {
        self.at
    }

    /// Records that a poll begins.
    pub(crate) fn begin_poll(&mut self, now: Micros) {
        self.polled_at = now;
    }

    /// Whether to wake the node in this turn, after its reads. If so, the wake-up time is cleared.
    ///
    /// A turn that was delayed after its poll postpones the wake-up. That never happens twice in a row,
    /// because a node with constant input must be woken too.
    pub(crate) fn fires(&mut self, now: Micros) -> bool {
        if self.at.is_none_or(|at| at > self.polled_at) {
            return false;
        }
        self.postponed = !self.postponed && now.saturating_sub(self.polled_at) > MAX_DELAY;
        if self.postponed {
            return false;
        }
        self.at = None;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_that_comes_after_the_poll_began_is_left_to_the_next_turn() {
        let mut alarm = Alarm::default();
        alarm.set(1_000);
        alarm.begin_poll(900);
        assert!(!alarm.fires(1_000), "a heartbeat may have come between the poll and the clock");
        alarm.begin_poll(1_001);
        assert!(alarm.fires(1_010));
        assert_eq!(alarm.at(), None);
        alarm.begin_poll(2_000);
        assert!(!alarm.fires(2_000), "it fires once");
    }

    #[test]
    fn a_turn_that_was_delayed_reads_once_more_before_it_fires() {
        let mut alarm = Alarm::default();
        alarm.set(1_000);
        alarm.begin_poll(1_000);
        assert!(!alarm.fires(500_000));
        assert_eq!(alarm.at(), Some(1_000), "the next poll only looks");
        alarm.begin_poll(500_100);
        assert!(alarm.fires(500_200));
    }

    #[test]
    fn turns_that_are_always_long_do_not_postpone_it_for_ever() {
        let mut alarm = Alarm::default();
        alarm.set(0);
        let rung = (1..=10).filter(|turn| {
            alarm.set(0);
            alarm.begin_poll(turn * 100_000);
            alarm.fires(turn * 100_000 + 90_000)
        });
        assert_eq!(rung.count(), 5);
    }
}
