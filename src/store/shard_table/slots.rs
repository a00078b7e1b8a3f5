//! Ranges of hash slots, and the map that records which group holds each slot and since which epoch.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::GroupId;
use crate::slot::SLOTS;

/// The version of a slot's assignment, which grows whenever the slot gets a new holder. Of two claims for a
/// slot, the claim with the higher epoch is newer. Only the new holder or a repair creates a new epoch.
pub type Epoch = u64;

/// The number of low bits below the slot in a key's 64-bit position. The slot is in the top 14 bits, so the
/// store orders keys by slot.
const SHIFT: u32 = 50;

/// An inclusive range of hash slots, given by its first and its last slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slots(pub u16, pub u16);

impl Slots {
    /// The range of all 16,384 slots.
    pub const ALL: Self = Self(0, SLOTS - 1);

    /// Returns whether the range is non-empty and contains only slots below 16,384.
    pub fn is_valid(self) -> bool {
        self.0 <= self.1 && self.1 < SLOTS
    }

    /// Iterates over the slots in the range.
    pub fn iter(self) -> RangeInclusive<u16> {
        self.0..=self.1
    }

    /// Returns the intersection of this range with `other`, or `None` if they do not overlap.
    pub fn within(self, other: Self) -> Option<Self> {
        Some(Self(self.0.max(other.0), self.1.min(other.1))).filter(|it| it.is_valid())
    }

    /// Returns the range of positions that the keys of these slots have in the store.
    pub(crate) fn places(self) -> RangeInclusive<u64> {
        u64::from(self.0) << SHIFT..=(u64::from(self.1) << SHIFT | ((1 << SHIFT) - 1))
    }
}

impl fmt::Display for Slots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0, self.1)
    }
}

pub(crate) fn slot_at(place: u64) -> u16 {
    (place >> SHIFT) as u16
}

/// Merges adjacent slot ranges that have equal values. The ranges must be in ascending order.
pub(crate) fn joined<T: PartialEq>(all: impl Iterator<Item = (Slots, T)>) -> Vec<(Slots, T)> {
    let mut runs: Vec<(Slots, T)> = Vec::new();
    for (slots, value) in all {
        match runs.last_mut() {
            Some((run, known)) if run.1 + 1 == slots.0 && *known == value => run.1 = slots.1,
            _ => runs.push((slots, value)),
        }
    }
    runs
}

/// Returns the slots for which `test` is true, as ranges in ascending order.
pub(crate) fn ranges_where(test: impl Fn(u16) -> bool) -> Vec<Slots> {
    let each = Slots::ALL.iter().filter(|slot| test(*slot)).map(|slot| (Slots(slot, slot), ()));
    joined(each).into_iter().map(|it| it.0).collect()
}

/// Returns whether `slot` lies in one of `ranges`, which must be in ascending order.
pub(crate) fn contains(ranges: &[Slots], slot: u16) -> bool {
    ranges.get(ranges.partition_point(|it| it.1 < slot)).is_some_and(|it| it.0 <= slot)
}

/// Returns the slots of `ranges` that are not in `excluded`. Both lists must be in ascending order.
pub(crate) fn without(ranges: &[Slots], excluded: &[Slots]) -> Vec<Slots> {
    let mut left = Vec::new();
    for &Slots(mut first, last) in ranges {
        let from = excluded.partition_point(|it| it.1 < first);
        for gap in excluded[from..].iter().take_while(|it| it.0 <= last) {
            if first < gap.0 {
                left.push(Slots(first, gap.0 - 1));
            }
            first = gap.1 + 1;
        }
        left.extend(Some(Slots(first, last)).filter(|it| it.is_valid()));
    }
    left
}

/// Formats slot ranges for a message, such as `0-99 200-299`. Only the first eight ranges are shown.
pub(crate) fn listed(ranges: &[Slots]) -> String {
    const MOST: usize = 8;
    let shown: Vec<_> = ranges.iter().take(MOST).map(Slots::to_string).collect();
    match ranges.len().saturating_sub(MOST) {
        0 => shown.join(" "),
        more => alloc::format!("{} and {more} more ranges", shown.join(" ")),
    }
}

/// The statement that a group holds a slot since an epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim(pub(crate) GroupId, pub(crate) Epoch);

/// The holder and epoch of every slot, run-length encoded. Each element has the first slot of a range, and the
/// claim for all slots up to the next element.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claims(pub(crate) Vec<(u16, Claim)>);

impl Claims {
    pub(crate) fn is_valid(&self) -> bool {
        matches!(self.0[..], [(0, _), ..])
            && self.0.is_sorted_by(|one, next| one.0 < next.0 && next.0 < SLOTS)
    }

    #[inline]
    fn position(&self, slot: u16) -> usize {
        self.0.partition_point(|it| it.0 <= slot) - 1
    }

    #[inline]
    pub(crate) fn of(&self, slot: u16) -> Claim {
        self.0[self.position(slot)].1
    }

    pub(crate) fn within(&self, slots: Slots) -> impl Iterator<Item = (Slots, Claim)> {
        let rest = &self.0[self.position(slots.0)..];
        let ends = rest.iter().skip(1).map(|it| it.0).chain([SLOTS]);
        rest.iter()
            .zip(ends)
            .map_while(move |(&(first, claim), end)| Some((Slots(first, end - 1).within(slots)?, claim)))
    }

    pub(crate) fn newest(&self, slots: Slots) -> Epoch {
        self.within(slots).map(|(_, it)| it.1).max().unwrap_or(0)
    }

    /// Records the claim `new` for each of `slots` whose current claim has a lower epoch.
    pub(crate) fn learn(&mut self, slots: Slots, new: Claim) {
        let is_older = |old: Claim| old.1 < new.1 || planted!("hint-overrules-a-newer-epoch");
        if !self.within(slots).any(|(_, old)| is_older(old)) {
            return;
        }
        for first in [slots.0, slots.1.saturating_add(1)].into_iter().filter(|it| *it < SLOTS) {
            let at = self.position(first);
            if self.0[at].0 < first {
                self.0.insert(at + 1, (first, self.0[at].1));
            }
        }
        self.0
            .iter_mut()
            .filter(|it| slots.iter().contains(&it.0) && is_older(it.1))
            .for_each(|it| it.1 = new);
        self.0.dedup_by_key(|it| it.1);
    }
}
