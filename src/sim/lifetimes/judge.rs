//! Compares what readers saw of a key with how long it should have lived, by true time.

use super::{MS, ms};
use crate::raft::NodeId;
use crate::sim::Clock;
use crate::time::{Micros, Millis};

/// Clocks may differ from true time by this share: 500 ppm, and a little for rounding.
const fn drift(lasts: Micros) -> Micros {
    lasts / 1_990 + MS
}

/// A new leader may be late by the way of a heartbeat and of a vote.
const FAILOVER: Micros = 2 * MS;

/// After a restart of all nodes, wall clocks tell how long it took: to 50 ms, and to what the clocks of
/// two majorities differ.
const RESTART: Micros = 70 * MS;

/// Unix time may be wrong by so much,
const WRONG: Millis = 70;

/// and by more for so long after clocks were set.
const CORRECTS_WITHIN: Micros = 2_500 * MS;

/// A key that is written once.
#[derive(Debug, Clone, Copy)]
pub(super) struct Key {
    /// Whether it dies at a Unix time, and not after some time.
    pub(super) is_date: bool,
    /// That Unix time, or how long it lives, in milliseconds.
    pub(super) ends: Millis,
    /// When the command was sent.
    pub(super) asked: Micros,
    /// When it was answered.
    pub(super) written: Option<Micros>,
    /// When the first read was answered that found nothing.
    pub(super) dead: Option<Micros>,
    /// Whether it was asked to live for ever, and when that was done.
    pub(super) persisted: Option<Option<Micros>>,
}

/// A linearizable read of it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Read {
    pub(super) asked: Micros,
    pub(super) answered: Micros,
    pub(super) is_found: bool,
}

/// What happened to the cluster, by true time.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    /// The clocks of all nodes, each time that they were set.
    pub(super) clocks: Vec<(Micros, Vec<Clock>)>,
    /// Who led from when on.
    leaders: Vec<(Micros, Option<NodeId>)>,
    /// Restarts of all nodes.
    pub(super) restarts: Vec<Micros>,
    /// By how much a read may be judged too early, because of leases and of commits under way.
    pub(super) slack: Micros,
    /// When a PERSIST waited for its commit at a suspended leader. No key dies meanwhile.
    pub(super) slow_commits: Vec<std::ops::Range<Micros>>,
    /// When disks were full.
    pub(super) full: Vec<(Micros, Micros)>,
}

impl Timeline {
    /// Who leads now.
    pub(super) fn lead(&mut self, now: Micros, leader: Option<NodeId>) {
        if self.leaders.last().is_none_or(|(_, last)| *last != leader) {
            self.leaders.push((now, leader));
        }
    }

    /// The median of the wall clocks.
    pub(super) fn wall(&self, at: Micros) -> Millis {
        let next = self.clocks.partition_point(|(since, _)| *since <= at);
        let mut walls = self.walls(next.saturating_sub(1), at);
        walls.sort_unstable();
        walls[(walls.len() - 1) / 2]
    }

    fn walls(&self, place: usize, at: Micros) -> Vec<Millis> {
        self.clocks[place].1.iter().map(|clock| clock.read(at).wall).collect()
    }

    /// The least and the greatest Unix time that the clocks of some majority justify between two
    /// times. The log follows the lower median of those that its leader knows, and those that were set
    /// a while later.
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
                // The majority of the clocks that are behind, and that of those that are ahead.
                let majority = clocks.len() / 2 + 1;
                let median = (majority - 1) / 2;
                least = least.min(walls[median]);
                greatest = greatest.max(walls[clocks.len() - majority + median]);
            }
        }
        (least, greatest)
    }

    /// Whether one leader has led all the time, and could write.
    fn was_calm(&self, from: Micros, to: Micros) -> bool {
        let is_within = |at: &Micros| (from..=to).contains(at);
        let follows =
            self.leaders.iter().rfind(|(since, _)| *since <= from).is_some_and(|(_, l)| l.is_some());
        follows
            && !self.leaders.iter().any(|(since, _)| is_within(since))
            && !self.full.iter().any(|(begin, end)| *begin <= to && *end >= from)
    }

    /// By how much time may be wrong between these, because leaders have changed.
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

    /// Whether a reply may be.
    pub(super) fn judge(&self, key: &mut Key, read: Read) -> Result<(), String> {
        // Before the write is answered, it may not be done.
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
