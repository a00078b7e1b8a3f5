//! Predicts whether an event loop should busy-poll for its next event instead of sleeping.
//!
//! If events follow each other within microseconds, going to sleep and waking up costs more than their handling. So a loop
//! polls briefly before it sleeps, but only after many short waits in a row. An idle or lightly loaded loop has long waits,
//! and so does a loop that waits for disks or distant machines. Such loops never poll.

use quorate_core::time::Micros;

/// The maximum credit. Each short wait earns one credit, and the loop busy-polls while it has at least half of
/// the maximum.
const MAX_CREDIT: u32 = 32;

/// The credit lost for a wait that was not short. With this cost, in the long run at most one wait in nine is
/// busy-polled without success.
const MISS_COST: u32 = 8;

/// The maximum number of events with which a wait counts as short: one message and one timer. More events
/// indicate concurrent clients, which share the cost of a wake-up anyway.
const MAX_EVENTS: usize = 2;

/// Predicts whether busy-polling is worthwhile, from the durations of recent waits of one kind.
#[derive(Debug, Default)]
pub struct BusyPoll {
    credit: u32,
}

impl BusyPoll {
    /// Returns whether the next wait is likely to be short enough for busy-polling.
    pub fn pays(&self) -> bool {
        self.credit >= MAX_CREDIT / 2
    }

    /// Records a wait that lasted `waited` microseconds and returned `events` events. A busy-polled wait counts
    /// as short if it took less than `limit`. A wait that slept counts as short below twice the limit, because
    /// it includes the wake-up latency.
    pub fn count(&mut self, events: usize, waited: Micros, limit: Micros) {
        let is_short = waited < if self.pays() { limit } else { limit.saturating_mul(2) };
        self.credit = if is_short && events <= MAX_EVENTS {
            MAX_CREDIT.min(self.credit + 1)
        } else {
            self.credit.saturating_sub(MISS_COST)
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates 900 waits that cycle through the durations in `waits`, and returns how many were busy-polled.
    fn polled(policy: &mut BusyPoll, waits: &[Micros]) -> usize {
        let mut count = 0;
        for &waited in waits.iter().cycle().take(900) {
            count += usize::from(policy.pays());
            policy.count(1, waited, 50);
        }
        count
    }

    #[test]
    fn busy_polling_starts_after_short_waits_and_stops_after_long_waits() {
        let mut policy = BusyPoll::default();
        assert_eq!(polled(&mut policy, &[20]), 900 - 16);
        assert_eq!(polled(&mut policy, &[30_000]), 3);
    }

    #[test]
    fn busy_polling_stays_off_when_every_third_wait_is_long() {
        assert_eq!(polled(&mut BusyPoll::default(), &[300, 20, 20]), 0);
    }

    #[test]
    fn busy_polling_is_rare_when_waits_slightly_exceed_the_limit() {
        assert_eq!(polled(&mut BusyPoll::default(), &[70]), 99);
    }

    #[test]
    fn busy_polling_stops_when_clients_are_concurrent() {
        let mut policy = BusyPoll { credit: MAX_CREDIT };
        (0..3).for_each(|_| policy.count(MAX_EVENTS + 1, 0, 50));
        assert!(!policy.pays());
    }
}
