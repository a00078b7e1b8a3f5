//! The deadlines of all expiring keys in order, to find the expired ones.
//!
//! A deadline is a log time, at which a lifetime ends, or a *date*: a Unix time. The first bit tells
//! them apart. Dates exist from cluster version 3 on. Before, log time was Unix time.
//!
//! A deadline refers to its key by the key's hash, which takes 16 bytes in all, however long the
//! key is. Two keys with the same deadline and hash share one entry.

use alloc::vec::Vec;

use crate::cow_map::CowMap;
use crate::rng::Rng;
use crate::time::Millis;

/// Set in a deadline that is a date.
const DATE: u64 = 1 << 63;

/// The deadline of a key that expires at a Unix time.
pub(in crate::kv::store) const fn date(unix_ms: Millis) -> Millis {
    unix_ms | DATE
}

/// The Unix time of a deadline that is a date.
pub(in crate::kv::store) const fn as_date(deadline: Millis) -> Option<Millis> {
    if deadline & DATE == 0 { None } else { Some(deadline & !DATE) }
}

/// The store's clock: log time, and the offset of Unix time from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Time {
    pub(crate) log_ms: Millis,
    pub(crate) offset: i64,
}

impl Time {
    /// When a key with this deadline expires, in log time. 0 for never.
    pub(crate) fn end(self, deadline: Millis) -> Millis {
        if deadline & DATE == 0 {
            return deadline;
        }
        (deadline & !DATE).saturating_add_signed(self.offset.saturating_neg()).max(1)
    }

    /// Whether a key with this deadline, which is not 0, has expired.
    #[inline]
    pub(crate) fn is_over(self, deadline: Millis) -> bool {
        self.end(deadline) <= self.log_ms
    }

    /// The Unix time at which a key with this deadline expires.
    pub(crate) const fn unix_end(self, deadline: Millis) -> Millis {
        if deadline & DATE == 0 { deadline.saturating_add_signed(self.offset) } else { deadline & !DATE }
    }
}

/// The deadlines of a state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Deadlines {
    lifetimes: CowMap<u128, ()>,
    dates: CowMap<u128, ()>,
    /// The first lifetime and the first date. Each write asks for them.
    first: [Option<(Millis, u64)>; 2],
}

/// One number compares without a branch.
fn joined(deadline: Millis, place: u64) -> u128 {
    u128::from(deadline) << 64 | u128::from(place)
}

fn split(&(joined, ()): &(u128, ())) -> (Millis, u64) {
    ((joined >> 64) as u64, joined as u64)
}

impl Deadlines {
    /// Builds the index from deadlines with their places, in any order.
    pub(crate) fn of(mut all: Vec<(Millis, u64)>) -> Self {
        // Sorted insertion fills each node, and touches little memory.
        all.sort_unstable();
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

    /// Adds a key at `place` that expires at `deadline`, or never if that is 0.
    pub(crate) fn insert(&mut self, deadline: Millis, place: u64) {
        if deadline != 0 {
            self.map_of(deadline).insert(joined(deadline, place), ());
            self.find_first(deadline);
        }
    }

    /// Removes an entry. No other key at `place` may have this deadline.
    pub(crate) fn remove(&mut self, deadline: Millis, place: u64) {
        if deadline != 0 {
            self.map_of(deadline).remove(&joined(deadline, place));
            self.find_first(deadline);
        }
    }

    /// The deadline that comes first, with its place.
    #[inline]
    pub(crate) fn first(&self, time: Time) -> Option<(Millis, u64)> {
        let ttl_change = self.first[0];
        let Some(date) = self.first[1] else { return ttl_change };
        ttl_change.into_iter().chain(Some(date)).min_by_key(|(deadline, _)| time.end(*deadline))
    }

    /// A random deadline, with its place. Nodes may draw different ones.
    pub(crate) fn draw(&self, rng: &mut Rng) -> Option<(Millis, u64)> {
        let is_date = rng.below(self.len() as u64) < self.dates.len() as u64;
        if is_date { &self.dates } else { &self.lifetimes }.draw(rng).map(split)
    }

    /// The first date.
    pub(crate) fn first_date(&self) -> Option<Millis> {
        self.dates.first().map(|first| split(first).0)
    }

    /// How many there are.
    pub(crate) fn len(&self) -> usize {
        self.lifetimes.len() + self.dates.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_deadline_depends_on_what_unix_time_is() {
        let deadlines = Deadlines::of(vec![(date(1_000), 1), (1_500, 2), (date(9_000), 3)]);
        let first = |offset| deadlines.first(Time { log_ms: 0, offset });
        assert_eq!(first(0), Some((date(1_000), 1)));
        assert_eq!(first(-600), Some((1_500, 2)), "log time is ahead: the date comes at 1600");
        assert_eq!((deadlines.len(), deadlines.first_date()), (3, Some(date(1_000))));
    }

    #[test]
    fn a_date_ends_by_the_offset_and_a_lifetime_whatever_it_is() {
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
