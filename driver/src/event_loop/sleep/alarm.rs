//! Holds the node's next wake-up time, and decides in which turn of the event loop the node is woken.
//!
//! After a stall of the process or its machine, the heartbeats that arrived meanwhile are still waiting in the
//! sockets. The node must read them before its election timer fires, or it would mistake its own stall for a
//! silent leader. The loop therefore wakes the node only in a turn whose poll began after the wake-up time,
//! because that turn reads everything that arrived earlier.

use quorate::time::Micros;

/// The maximum time between the start of the poll and the node's step, in microseconds. After a longer delay
/// new input may have arrived, so the wake-up is postponed by one turn.
const MAX_DELAY: Micros = 5_000;

/// The timer that wakes the node.
#[derive(Debug, Default)]
pub(crate) struct Alarm {
    at: Option<Micros>,
    /// The time at which the last poll began.
    polled_at: Micros,
    /// Whether the previous turn of the loop postponed the wake-up because the turn was delayed.
    postponed: bool,
}

impl Alarm {
    /// Replaces the wake-up time.
    pub(crate) fn set(&mut self, at: Micros) {
        self.at = Some(at);
    }

    /// Returns the time at which the node wants to be woken, if any.
    pub(crate) fn at(&self) -> Option<Micros> {
        self.at
    }

    /// Records that a poll begins.
    pub(crate) fn begin_poll(&mut self, now: Micros) {
        self.polled_at = now;
    }

    /// Returns whether to wake the node in this turn of the loop, and if so clears the wake-up time. Call this
    /// after reading the sockets.
    ///
    /// If the turn was delayed after its poll, the wake-up is postponed so that new input is read first. It is
    /// never postponed twice in a row, because a node that receives constant input must be woken too.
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
    fn event_loop_polls_its_sockets_before_firing_an_expired_timer() {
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
    fn stalled_event_loop_polls_once_more_before_firing_its_timer() {
        let mut alarm = Alarm::default();
        alarm.set(1_000);
        alarm.begin_poll(1_000);
        assert!(!alarm.fires(500_000));
        assert_eq!(alarm.at(), Some(1_000), "the next poll only looks");
        alarm.begin_poll(500_100);
        assert!(alarm.fires(500_200));
    }

    #[test]
    fn event_loop_never_postpones_its_timer_twice_in_a_row() {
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
