//! The expiry index: the expiry times of all expiring keys in sorted order, so that expired keys can be found
//! quickly.
//!
//! An expiry time (`deadline` in the code) has one of two forms, which its highest bit distinguishes. A TTL, as
//! set by EXPIRE, is stored as the log time at which it ends. An absolute time, as set by EXPIREAT, is stored
//! as a Unix time, and the code calls it a *date*. Dates exist from cluster version 3 on. In earlier versions,
//! log time is Unix time.
//!
//! An index entry refers to its key by the key's hash, so it takes 16 bytes regardless of the key's length. Two
//! keys with the same expiry time and the same hash share one entry.

use alloc::collections::BinaryHeap;
use alloc::vec::Vec;
use core::cmp::Reverse;

use crate::internal::cow_map::CowMap;
use crate::internal::defrag::{Pass, Walk};
use crate::rng::Rng;
use crate::time::Millis;

/// The bit that marks an expiry time as an absolute Unix time instead of a log time.
const DATE: u64 = 1 << 63;

/// Encodes the absolute Unix time `unix_ms` as an expiry time.
pub(in crate::kv::store) const fn date(unix_ms: Millis) -> Millis {
    unix_ms | DATE
}

/// Returns the Unix time in the expiry time `deadline`, or `None` if `deadline` is a log time.
pub(in crate::kv::store) const fn as_date(deadline: Millis) -> Option<Millis> {
    if deadline & DATE == 0 { None } else { Some(deadline & !DATE) }
}

/// The store's clock. Log time (`log_ms`) comes from the log entries, and Unix time is log time plus `offset`,
/// both in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Time {
    pub(crate) log_ms: Millis,
    pub(crate) offset: i64,
}

impl Time {
    /// Converts the expiry time `deadline` to log time. The value 0, which means "never", stays 0.
    pub(crate) fn end(self, deadline: Millis) -> Millis {
        if deadline & DATE == 0 {
            return deadline;
        }
        (deadline & !DATE).saturating_add_signed(self.offset.saturating_neg()).max(1)
    }

    /// Returns whether the expiry time `deadline` has been reached. `deadline` must not be 0.
    #[inline]
    pub(crate) fn is_over(self, deadline: Millis) -> bool {
        self.end(deadline) <= self.log_ms
    }

    /// Converts the expiry time `deadline` to Unix time.
    pub(crate) const fn unix_end(self, deadline: Millis) -> Millis {
        if deadline & DATE == 0 { deadline.saturating_add_signed(self.offset) } else { deadline & !DATE }
    }
}

/// A sorted index of expiry times, each with the hash of its key. TTLs and absolute Unix times are kept in
/// separate maps, because their relative order changes with the clock's offset.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Deadlines {
    lifetimes: CowMap<u128, ()>,
    dates: CowMap<u128, ()>,
    /// The cached first entries of `lifetimes` and of `dates`. Every write checks them to see whether a key has
    /// expired.
    first: [Option<(Millis, u64)>; 2],
}

/// Combines an expiry time and a key's hash into one `u128`, which unlike a tuple can be compared without a
/// branch.
fn joined(deadline: Millis, place: u64) -> u128 {
    u128::from(deadline) << 64 | u128::from(place)
}

fn split(&(joined, ()): &(u128, ())) -> (Millis, u64) {
    ((joined >> 64) as u64, joined as u64)
}

/// Builds the index from entries in any order, with hardly more memory than the index itself takes.
///
/// Inserting in sorted order fills each node of the index. One sorted list would double the memory until the last insert,
/// so the entries are sorted in runs, whose blocks are freed while the runs are merged.
#[derive(Default)]
pub(crate) struct DeadlinesBuilder {
    unsorted: Vec<(Millis, u64)>,
    runs: Vec<Vec<Vec<(Millis, u64)>>>,
}

impl DeadlinesBuilder {
    /// The number of entries in a run, and in one of its blocks.
    const RUN: usize = 1 << 16;
    const BLOCK: usize = 256;

    /// Adds the key with the hash `place`, which expires at `deadline`.
    pub(crate) fn push(&mut self, deadline: Millis, place: u64) {
        self.unsorted.push((deadline, place));
        if self.unsorted.len() == Self::RUN {
            self.end_run();
        }
    }

    fn end_run(&mut self) {
        self.unsorted.sort_unstable();
        self.runs.push(self.unsorted.chunks(Self::BLOCK).map(Vec::from).collect());
        self.unsorted.clear();
    }

    pub(crate) fn finish(mut self) -> Deadlines {
        self.end_run();
        let mut runs: Vec<_> = self.runs.into_iter().map(|run| run.into_iter().flatten()).collect();
        let numbers = 0..runs.len();
        let mut next_of = |run: usize| runs[run].next().map(|entry| Reverse((entry, run)));
        let (mut heads, mut all) =
            (numbers.filter_map(&mut next_of).collect::<BinaryHeap<_>>(), Deadlines::default());
        while let Some(Reverse(((deadline, place), run))) = heads.pop() {
            all.insert(deadline, place);
            heads.extend(next_of(run));
        }
        all
    }
}

impl Deadlines {
    /// Builds the index from pairs of an expiry time and a key's hash, in any order.
    #[cfg(any(test, feature = "test-client"))]
    pub(crate) fn of(all: Vec<(Millis, u64)>) -> Self {
        let mut deadlines = Self::default();
        all.into_iter().for_each(|(deadline, place)| deadlines.insert(deadline, place));
        deadlines
    }

    fn map_of(&mut self, deadline: Millis) -> &mut CowMap<u128, ()> {
        if deadline & DATE == 0 { &mut self.lifetimes } else { &mut self.dates }
    }

    fn find_first(&mut self, changed: Millis) {
        let kind = usize::from(changed & DATE != 0);
        if self.first[kind].is_none_or(|(first, _)| changed <= first) {
            self.first[kind] = self.map_of(changed).first().map(split);
        }
    }

    /// Adds the key with the hash `place`, which expires at `deadline`. Does nothing if `deadline` is 0.
    pub(crate) fn insert(&mut self, deadline: Millis, place: u64) {
        if deadline != 0 {
            self.map_of(deadline).insert(joined(deadline, place), ());
            self.find_first(deadline);
        }
    }

    /// Removes the entry for the expiry time `deadline` and the key hash `place`. No other key with that hash
    /// may have the same expiry time, because it would share the entry.
    pub(crate) fn remove(&mut self, deadline: Millis, place: u64) {
        if deadline != 0 {
            self.map_of(deadline).remove(&joined(deadline, place));
            self.find_first(deadline);
        }
    }

    /// Returns the earliest expiry time according to the clock `time`, with the hash of its key.
    #[inline]
    pub(crate) fn first(&self, time: Time) -> Option<(Millis, u64)> {
        let by_ttl = self.first[0];
        let Some(date) = self.first[1] else { return by_ttl };
        by_ttl.into_iter().chain(Some(date)).min_by_key(|(deadline, _)| time.end(*deadline))
    }

    /// Returns a random expiry time, with the hash of its key. Different nodes may get different results, even
    /// with the same `rng`.
    pub(crate) fn draw(&self, rng: &mut Rng) -> Option<(Millis, u64)> {
        let is_date = rng.below(self.len() as u64) < self.dates.len() as u64;
        if is_date { &self.dates } else { &self.lifetimes }.draw(rng).map(split)
    }

    /// Returns the earliest of the expiry times that were set as an absolute Unix time.
    pub(crate) fn first_date(&self) -> Option<Millis> {
        self.dates.first().map(|first| split(first).0)
    }

    /// Continues `pass` over the absolute expiry times if `dates` is set, and over the TTLs otherwise.
    pub(crate) fn defragment(&mut self, dates: bool, pass: &mut Pass) -> Walk {
        if dates { &mut self.dates } else { &mut self.lifetimes }.defragment(pass)
    }

    /// Returns the number of entries in the index.
    pub(crate) fn len(&self) -> usize {
        self.lifetimes.len() + self.dates.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builder_merges_its_runs_into_one_index() {
        let (mut rng, mut builder) = (Rng::new(1), DeadlinesBuilder::default());
        let all: Vec<_> =
            (0..DeadlinesBuilder::RUN as u64 + 700).map(|place| (1 + rng.below(999), place)).collect();
        all.iter().for_each(|(deadline, place)| builder.push(*deadline, *place));
        assert!(builder.finish() == Deadlines::of(all));
    }

    #[test]
    fn clock_offset_determines_which_key_expires_first() {
        let deadlines = Deadlines::of(vec![(date(1_000), 1), (1_500, 2), (date(9_000), 3)]);
        let first = |offset| deadlines.first(Time { log_ms: 0, offset });
        assert_eq!(first(0), Some((date(1_000), 1)));
        assert_eq!(first(-600), Some((1_500, 2)), "log time is ahead: the date comes at 1600");
        assert_eq!((deadlines.len(), deadlines.first_date()), (3, Some(date(1_000))));
    }

    #[test]
    fn clock_offset_affects_absolute_expiry_times_but_not_ttls() {
        let time = Time { log_ms: 5_000, offset: -1_000 };
        assert!(time.is_over(5_000) && !time.is_over(5_001));
        assert!(time.is_over(date(4_000)) && !time.is_over(date(4_001)));
        assert_eq!((time.unix_end(5_000), time.unix_end(date(4_000))), (4_000, 4_000));
        for offset in [i64::MIN, i64::MAX] {
            let time = Time { log_ms: 5, offset };
            assert!(time.end(date(7)) > 0 && time.end(date(i64::MAX as u64)) > 0);
        }
    }
}
