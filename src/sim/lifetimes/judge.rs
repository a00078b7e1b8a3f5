//! Checks each read of a key against the key's TTL or expiry time, using the simulator's true time and the
//! tolerances that the guarantees allow.

use super::{MS, ms};
use crate::raft::NodeId;
use crate::sim::Clock;
use crate::time::{Micros, Millis};

/// Returns the maximum clock error over the duration `lasts`: 500 ppm of drift, plus a little for rounding.
const fn drift(lasts: Micros) -> Micros {
    lasts / 1_990 + MS
}

/// The time by which a failover may delay expiry: the network delay of one heartbeat and one vote.
const FAILOVER: Micros = 2 * MS;

/// The allowed time error after a restart of all nodes. The downtime is then measured with wall clocks, which
/// is accurate to 50 ms. `changes` adds the amount by which the clocks of two majorities can differ.
const RESTART: Micros = 70 * MS;

/// The allowed error of the cluster's Unix time, in milliseconds.
const WRONG: Millis = 70;

/// The time within which the cluster must correct its Unix time after wall clocks have jumped. Until then the
/// error may exceed `WRONG`.
const CORRECTS_WITHIN: Micros = 2_500 * MS;

/// The history of a test key, which is written exactly once.
#[derive(Debug, Clone, Copy)]
pub(super) struct Key {
    /// Whether the key has an absolute expiry time (`PXAT`) rather than a TTL.
    pub(super) is_date: bool,
    /// The key's absolute Unix expiry time if `is_date` is set, otherwise its TTL. Both are in milliseconds.
    pub(super) ends: Millis,
    /// The time at which the write was sent.
    pub(super) asked: Micros,
    /// The time at which the write was acknowledged, if it was.
    pub(super) written: Option<Micros>,
    /// The reply time of the first read that found the key expired.
    pub(super) dead: Option<Micros>,
    /// `None` if no `PERSIST` was sent for the key. Otherwise holds the time of the successful reply, once that
    /// has arrived.
    pub(super) persisted: Option<Option<Micros>>,
}

/// A linearizable read of a test key: when it was sent and answered, and whether it found the key.
#[derive(Debug, Clone, Copy)]
pub(super) struct Read {
    pub(super) asked: Micros,
    pub(super) answered: Micros,
    pub(super) is_found: bool,
}

/// The history of the cluster's clocks, leaders and faults, in true simulated time. It determines how much
/// error in expiry is allowed.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    /// The clocks of all nodes, recorded at the start and after each clock jump.
    pub(super) clocks: Vec<(Micros, Vec<Clock>)>,
    /// Each change of leader with its time. `None` means that there was no leader.
    leaders: Vec<(Micros, Option<NodeId>)>,
    /// The times at which all nodes were killed together.
    pub(super) restarts: Vec<Micros>,
    /// The extra time for which a key may remain readable after its TTL, because of read leases and pending
    /// commits.
    pub(super) slack: Micros,
    /// The periods in which a `PERSIST` waited to be committed by a suspended leader. No key expires during
    /// these periods.
    pub(super) slow_commits: Vec<std::ops::Range<Micros>>,
    /// The start and end of each period in which disks were full.
    pub(super) full: Vec<(Micros, Micros)>,
}

impl Timeline {
    /// Records that `leader` is the leader at time `now`, if that is a change.
    pub(super) fn lead(&mut self, now: Micros, leader: Option<NodeId>) {
        if self.leaders.last().is_none_or(|(_, last)| *last != leader) {
            self.leaders.push((now, leader));
        }
    }

    /// Returns the median of the nodes' wall clocks at the true time `at`.
    pub(super) fn wall(&self, at: Micros) -> Millis {
        let next = self.clocks.partition_point(|(since, _)| *since <= at);
        let mut walls = self.walls(next.saturating_sub(1), at);
        walls.sort_unstable();
        walls[(walls.len() - 1) / 2]
    }

    fn walls(&self, place: usize, at: Micros) -> Vec<Millis> {
        self.clocks[place].1.iter().map(|clock| clock.read(at).wall).collect()
    }

    /// Returns the lowest and the highest Unix time that the cluster may legitimately use between `from` and
    /// `to`.
    ///
    /// The cluster follows the lower median of the wall clocks that its leader knows, which may be those of any
    /// majority. After a clock jump, the old clock values remain acceptable for `CORRECTS_WITHIN`.
    fn justified(&self, from: Micros, to: Micros) -> (Millis, Millis) {
        let (mut least, mut greatest) = (Millis::MAX, 0);
        for (place, (since, clocks)) in self.clocks.iter().enumerate() {
            let until = self.clocks.get(place + 1).map_or(Micros::MAX, |(next, _)| *next + CORRECTS_WITHIN);
            if *since > to || until <= from {
                continue;
            }
            for at in [from.max(*since), to.min(until)] {
                let mut walls = self.walls(place, at);
                walls.sort_unstable();
                // The extremes are the median of the majority with the earliest clocks, and the median of the
                // majority with the latest clocks.
                let majority = clocks.len() / 2 + 1;
                let median = (majority - 1) / 2;
                least = least.min(walls[median]);
                greatest = greatest.max(walls[clocks.len() - majority + median]);
            }
        }
        (least, greatest)
    }

    /// Returns whether a single leader led for the whole period from `from` to `to`, and no disk was full.
    fn was_calm(&self, from: Micros, to: Micros) -> bool {
        let is_within = |at: &Micros| (from..=to).contains(at);
        let follows =
            self.leaders.iter().rfind(|(since, _)| *since <= from).is_some_and(|(_, l)| l.is_some());
        follows
            && !self.leaders.iter().any(|(since, _)| is_within(since))
            && !self.full.iter().any(|(begin, end)| *begin <= to && *end >= from)
    }

    /// Returns how much too early and how much too late a key may expire, because of restarts and failovers
    /// between `from` and `to`.
    fn changes(&self, from: Micros, to: Micros) -> (Micros, Micros) {
        let within = |at: &Micros| (from..=to).contains(at);
        let leaders = self.leaders.iter().filter(|(since, _)| within(since)).count() as u64;
        let restarts = self.restarts.iter().filter(|at| within(at));
        let restarts = restarts.map(|&at| {
            let (least, greatest) = self.justified(at, at);
            RESTART + (greatest - least) * MS
        });
        let restarts: Micros = restarts.sum();
        (restarts, leaders * FAILOVER + restarts)
    }

    /// Checks that the result of `read` is consistent with the key's TTL or expiry time, and with earlier reads
    /// of the key.
    pub(super) fn judge(&self, key: &mut Key, read: Read) -> Result<(), String> {
        // A read that was sent before the write was acknowledged may or may not see the key, so it cannot be
        // checked.
        let Some(written) = key.written.filter(|written| *written <= read.asked) else { return Ok(()) };
        if let Some(dead) = key.dead.filter(|dead| read.is_found && *dead <= read.asked) {
            return Err(format!("found {} ms after it was seen dead", ms(read.answered - dead)));
        }
        if !read.is_found {
            key.dead = key.dead.or(Some(read.answered));
        }
        let slow = self.slow_commits.iter().find(|it| read.is_found && it.contains(&read.asked));
        let read = Read { asked: slow.map_or(read.asked, |it| it.start.max(written)), ..read };
        if key.is_date { self.judge_date(key, read) } else { self.judge_ttl(key, written, read) }
    }

    fn judge_ttl(&self, key: &Key, written: Micros, read: Read) -> Result<(), String> {
        if let Some(persisted) = key.persisted {
            let is_done = persisted.is_some_and(|done| done <= read.asked);
            return if is_done && !read.is_found { Err("dead, and it was persisted".into()) } else { Ok(()) };
        }
        let lasts = key.ends * MS;
        let (early, late) = self.changes(key.asked, read.answered);
        let lived = read.answered - key.asked;
        if !read.is_found && lived + drift(lasts) + early < lasts {
            return Err(format!("dead after {} of {} ms", ms(lived), key.ends));
        }
        let lived = read.asked - written;
        if read.is_found && lived > lasts + drift(lasts) + late + self.slack {
            return Err(format!("alive after {} of {} ms", ms(lived), key.ends));
        }
        Ok(())
    }

    fn judge_date(&self, key: &Key, read: Read) -> Result<(), String> {
        let (_, greatest) = self.justified(key.asked, read.answered);
        if !read.is_found && greatest + WRONG < key.ends {
            return Err(format!(
                "dead, and no clock was later than {} ms before its date",
                key.ends - greatest
            ));
        }
        let since = read.asked.saturating_sub(CORRECTS_WITHIN);
        let (least, _) = self.justified(read.asked, read.asked);
        if read.is_found
            && since > key.asked
            && self.was_calm(since, read.answered)
            && least > key.ends + WRONG
        {
            return Err(format!("alive {} ms after its date", least - key.ends));
        }
        Ok(())
    }
}
