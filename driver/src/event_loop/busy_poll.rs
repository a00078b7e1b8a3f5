//! When the event loop polls for its next event instead of sleeping.
//!
//! For a client nearby that sends one read after the other, falling asleep and waking up cost more than
//! the reads. So after many short waits in a row, a leader polls for a moment before it sleeps. An idle
//! node never does, nor one with many busy clients, nor one that waits for disks or distant machines.
//!
//! Waits for the next request are judged apart from those within a request. A client that writes
//! sequentially lets the leader wait long for disks, but not for its next write. Polling for that gains 1
//! to 2 %; polling for the disks gains nothing measurable.
//!
//! It does not yield the processor meanwhile: on a busy machine it would not get it back in time.
//! Followers do not poll: where nodes share processors, that slows a single reader by a third.

use quorate::time::Micros;

/// A short wait earns one credit, up to this many. The loop polls while it has half of them.
const MAX_CREDIT: u32 = 32;

/// Any other wait costs this many credits. So in the long run at most one wait in nine is polled in vain.
const MISS_COST: u32 = 8;

/// More events than a message and a timer indicate concurrent clients, which share the wake-ups anyway.
const MAX_EVENTS: usize = 2;

/// What a wait is for.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Awaited {
    /// No request is in progress.
    Request,
    /// Peers or the disk have to answer for a request.
    Progress,
}

/// How a wait may begin.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Polling {
    pub(crate) awaited: Awaited,
    /// The longest time to poll for. 0 for never.
    pub(crate) limit: Micros,
}

/// Learns from past waits of one kind whether polling pays.
#[derive(Debug, Default)]
pub(crate) struct BusyPoll {
    credit: u32,
}

impl BusyPoll {
    /// Whether the next wait is likely to be short.
    pub(crate) fn pays(&self) -> bool {
        self.credit >= MAX_CREDIT / 2
    }

    /// Records a wait that took `waited` and ended with `events` events. Polling may take `limit`. A sleep
    /// includes its wake-up, so it counts as short up to twice the limit.
    pub(crate) fn count(&mut self, events: usize, waited: Micros, limit: Micros) {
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

    /// How many of 900 waits, which repeat this pattern, are polled for.
    fn polled(policy: &mut BusyPoll, waits: &[Micros]) -> usize {
        let mut count = 0;
        for &waited in waits.iter().cycle().take(900) {
            count += usize::from(policy.pays());
            policy.count(1, waited, 50);
        }
        count
    }

    #[test]
    fn a_quick_exchange_is_polled_for_until_it_ends() {
        let mut policy = BusyPoll::default();
        assert_eq!(polled(&mut policy, &[20]), 900 - 16);
        assert_eq!(polled(&mut policy, &[30_000]), 3);
    }

    #[test]
    fn writes_that_wait_for_a_disk_are_not_polled_for() {
        assert_eq!(polled(&mut BusyPoll::default(), &[300, 20, 20]), 0);
    }

    #[test]
    fn polling_that_keeps_the_sender_from_the_processor_stays_rare() {
        assert_eq!(polled(&mut BusyPoll::default(), &[70]), 99);
    }

    #[test]
    fn concurrent_clients_end_the_polling() {
        let mut policy = BusyPoll { credit: MAX_CREDIT };
        (0..3).for_each(|_| policy.count(MAX_EVENTS + 1, 0, 50));
        assert!(!policy.pays());
    }
}
