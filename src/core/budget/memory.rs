//! Scales the memory [budgets](crate::budget) to fit `maxmemory` and the memory limit of the process.
//!
//! A *soft* budget only makes clients wait, and shrinks with both `maxmemory` and the process limit. A *hard*
//! budget refuses requests, and shrinks only with the process limit, so setting `maxmemory` alone never lowers
//! it.
//!
//! All budgets together can still exceed a small limit. The driver therefore also measures the memory use of
//! the process, and the node reacts to the resulting [`Pressure`].
//!
//! The soft budgets are those for the log in memory, the writes in progress, the keys that clients cache, and
//! the entries that a follower has yet to apply. Even without a limit, the pressure is high above two thirds of
//! the memory that `maxmemory` needs. Under critical pressure, a derived `maxmemory-clients` falls to a
//! quarter.
//!
//! A heavy write waits for a running snapshot if its copies might not fit. At the leader, the wait for a
//! snapshot does not count for the request timeout.
//!
//! The pressure follows real memory, which can be less than the size of the data. The gaps that `SETBIT` and
//! `SETRANGE` leave in a long string take almost no memory, even after a restart, but a snapshot on disk
//! contains them in full. A `COPY` of a long string or a large collection shares memory with the original only
//! until the node loads a snapshot, so the server adds such copies to the memory that it measures.

use crate::budget::{CLIENTS, SPARE};

/// The memory size, in bytes, at which budgets have their full values. With less memory they shrink in
/// proportion, down to an eighth.
const AMPLE: u64 = 1 << 30;

/// The fixed memory overhead of a node, in bytes, excluding data and client buffers.
const FIXED: u64 = 96 << 20;

/// The memory, in bytes, that the pub/sub messages of one entry may take even if the process is at its limit. This
/// is enough for the keyspace events of about 10,000 keys.
const LEAST_FOR_MESSAGES: u64 = 4 << 20;

/// The bytes that a full node keeps free for what does not shrink with its limit: the pages of the program, the requests
/// that are arriving, and the [`SPARE`] bytes of a write.
const LEAST_MARGIN: u64 = 32 << 20;

/// The memory, in bytes, of a server without any data.
pub(crate) const EMPTY: u64 = 16 << 20;

/// Returns the free memory, in bytes, below which a process with this `limit` is under critical pressure. It is a share
/// of any large limit, because the waste that the defragmenter cannot remove is a share of the data.
fn margin(limit: u64) -> u64 {
    (limit / 8).max(LEAST_MARGIN.min(limit / 4))
}

/// How close the process is to its memory limit. Without a limit, the pressure is at most `High`, which then
/// means that the process is close to the memory expected for its `maxmemory`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pressure {
    /// Enough memory is free.
    #[default]
    Low,
    /// Memory is getting short. The node keeps less of the log in memory, and saves snapshots faster.
    High,
    /// Memory is nearly exhausted. In addition to the measures for `High`, the driver should refuse writes
    /// that add data. Other writes wait for a snapshot that has outgrown its memory.
    Critical,
}

/// The memory limits of a node and its current memory pressure, for
/// [`Node::set_allowance`](crate::node::Node::set_allowance). All sizes are in bytes.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct MemoryBudget {
    /// The cluster's `maxmemory`, or 0 for none.
    pub maxmemory: u64,
    /// The memory limit of the process, if it has a limit.
    pub limit: Option<u64>,
    /// The result of the last [`measure`](Self::measure).
    pub pressure: Pressure,
    /// Whether reads and writes must wait, because the driver is defragmenting the state. The wait does not count for
    /// the request timeout. Step the node after changing this.
    pub is_paused: bool,
    /// Returns the resident memory of the process. Only the job that applies the log at a restart calls this.
    pub gauge: Option<fn() -> u64>,
    /// The largest data size measured since the process came close to its limit. 0 while the process is not
    /// close to the limit.
    most_data: u64,
    /// The memory that the process used at the last [`measure`](Self::measure).
    used: u64,
}

impl MemoryBudget {
    /// Returns the memory that a node needs for its `maxmemory`, excluding client buffers: 2.5 × `maxmemory` +
    /// 96 MiB.
    pub fn needed(&self) -> u64 {
        (self.maxmemory / 2).saturating_mul(5).saturating_add(FIXED)
    }

    /// Returns the largest `maxmemory` that fits into the process limit, after reserving the minimum for
    /// [clients](Self::clients). Returns `None` if there is no limit.
    pub(crate) fn fitting_maxmemory(&self) -> Option<u64> {
        self.limit.map(|limit| (limit - (limit / 8).min(CLIENTS as u64)).saturating_sub(FIXED) / 5 * 2)
    }

    /// Returns the default for `maxmemory-clients`: the memory that the data leaves free, clamped to between an
    /// eighth and a quarter of the process limit, and at most 256 MiB.
    pub(crate) fn clients(&self) -> u64 {
        let left = self.limit.map(|limit| limit.saturating_sub(self.needed()).clamp(limit / 8, limit / 4));
        left.unwrap_or(u64::MAX).min(CLIENTS as u64)
    }

    /// Returns the maximum size of one request, which is also the memory limit for a script. The value is a
    /// small share of the process limit, because a node holds up to five copies of a request.
    pub(crate) fn request(&self) -> usize {
        self.limit.and_then(|limit| (limit / 12).max(16 << 20).try_into().ok()).unwrap_or(usize::MAX)
    }

    /// Returns the bytes that requests which are arriving, or the variables of a script, may hold at present.
    /// The bound is a quarter of the free memory, because the node copies a request for the log and for each peer.
    pub(crate) fn room_for_requests(&self) -> usize {
        let quarter = self.limit.map(|limit| (limit.saturating_sub(self.used) / 4).max(SPARE));
        quarter.and_then(|bytes| bytes.try_into().ok()).unwrap_or(usize::MAX)
    }

    /// Updates `pressure` from the bytes that the process has `used` and the size of the stored `data`.
    pub fn measure(&mut self, used: u64, data: u64) {
        let limit = self.limit.unwrap_or(u64::MAX);
        self.used = used;
        let (free, margin) = (limit.saturating_sub(used), margin(limit));
        self.most_data = if free < margin { self.most_data.max(data) } else { 0 };
        // Deleting keys frees memory inside the allocator, but the process does not shrink. New keys can reuse
        // that memory, so halve the critical margin once the data has shrunk by more than 1/16.
        let has_holes = data < self.most_data - self.most_data / 16;
        self.pressure = match free {
            _ if free < if has_holes { margin / 2 } else { margin } => Pressure::Critical,
            _ if free < 2 * margin || (self.maxmemory > 0 && used > self.needed() / 3 * 2) => Pressure::High,
            _ => Pressure::Low,
        };
    }

    /// Returns whether the state in a snapshot file of `len` bytes can be loaded beside the current state. Short
    /// keys take up to four times as much in memory as in the file.
    pub(crate) fn has_room_for_snapshot(&self, len: u64) -> bool {
        self.limit
            .is_none_or(|limit| self.used.saturating_add(len.saturating_mul(4)) <= limit - margin(limit))
    }

    /// Returns the most memory that a process needs after it has loaded a snapshot file of `len` bytes.
    pub(crate) const fn most_for_snapshot(len: u64) -> u64 {
        len.saturating_mul(4).saturating_add(EMPTY)
    }

    /// Returns the most memory that another process needs for the state of this one, whose data has `size` bytes. The
    /// allocator takes up to half as much again as that size counts.
    pub(crate) fn for_state(&self, size: Option<u64>) -> u64 {
        size.map_or(u64::MAX, |size| size.saturating_add(size / 2).saturating_add(EMPTY)).min(self.used)
    }

    /// Returns the most memory that the process may need for a state that it loads, or `None` without a limit. This lies
    /// beyond [exhaustion](Self::is_exhausted), so that a node can load the state of a full node with the same limit.
    pub(crate) fn room_for_state(&self) -> Option<u64> {
        self.limit.map(|limit| limit - margin(limit) / 4)
    }

    /// Returns whether a committed entry may take `bytes`. That is so for each write that fits into the
    /// [headroom](Self::headroom).
    pub(crate) fn has_room_for_entry(&self, bytes: u64) -> bool {
        self.limit
            .zip(self.headroom())
            .is_none_or(|(limit, left)| bytes <= left + SPARE.max(margin(limit) / 4))
    }

    /// Returns whether this process is at its limit, while a node with this `headroom` is not, and can hold `most_data`
    /// bytes that exceed this whole limit.
    pub(crate) fn is_outgrown_by(&self, headroom: u64, most_data: u64) -> bool {
        self.pressure == Pressure::Critical
            && self.limit.is_some_and(|limit| most_data > limit && headroom > margin(limit))
    }

    /// Returns the bytes that are left below the limit.
    pub(crate) fn unused(&self) -> u64 {
        self.limit.unwrap_or(u64::MAX).saturating_sub(self.used)
    }

    /// Returns the bytes by which the process may grow before the pressure is critical, or `None` without a limit.
    pub(crate) fn free(&self) -> Option<u64> {
        self.limit.map(|limit| (limit - margin(limit)).saturating_sub(self.used))
    }

    /// Returns the bytes that the process used at the last [`measure`](Self::measure).
    pub(crate) fn used(&self) -> u64 {
        self.used
    }

    /// Returns the memory use at which half of the critical margin is gone too.
    fn brink(&self) -> u64 {
        self.limit.map_or(u64::MAX, |limit| limit - margin(limit) / 2)
    }

    /// Returns the bytes by which the process may grow before it is [exhausted](Self::is_exhausted), or `None`
    /// without a limit.
    #[inline]
    pub(crate) fn headroom(&self) -> Option<u64> {
        self.limit.map(|_| self.brink().saturating_sub(self.used))
    }

    /// Returns whether the process has grown far beyond critical pressure, so that nothing more may take memory.
    #[inline]
    pub(crate) fn is_exhausted(&self) -> bool {
        self.pressure == Pressure::Critical && self.used > self.brink()
    }

    /// Returns whether the process is [exhausted](Self::is_exhausted), and has taken half of the memory that was free
    /// when it used `least` bytes. A process at or beyond its limit must have grown by a 256th of the limit.
    pub(crate) fn needs_rescue(&self, least: u64) -> bool {
        let step = |limit: u64| (limit.saturating_sub(least) / 2).max(limit / 256);
        self.is_exhausted() && self.limit.is_some_and(|limit| self.used.saturating_sub(least) > step(limit))
    }

    /// Returns whether `bytes` more would leave the process [exhausted](Self::is_exhausted).
    pub(crate) fn is_exhausted_by(&self, bytes: u64) -> bool {
        self.used.saturating_add(bytes) > self.brink()
    }

    /// Returns whether a view of the state has cost all the memory that it may. `opened` is the budget at the time when
    /// the view was made.
    ///
    /// While a snapshot or a backup has a view, each write copies what it changes. The copies may take the memory up to
    /// critical pressure, or half of the way to [exhaustion](Self::is_exhausted) if that is more. For example, a full
    /// node that uses 226 of 256 MiB can still be backed up, until it has grown to 233 MiB. A [pause](Self::is_paused)
    /// allows no view, because the defragmenter cannot move what a view shares.
    #[inline]
    pub(crate) fn has_outgrown(&self, opened: &Self) -> bool {
        // A view needs some buffers of its own, even if nothing is written.
        let least = || opened.used + self.limit.map_or(0, margin) / 16;
        // A driver may set the pressure without measuring anything.
        self.pressure == Pressure::Critical
            && (self.used == 0
                || self.is_paused
                || self.used > opened.used.midpoint(self.brink()).max(least()))
    }

    /// Returns the bytes of pub/sub messages beyond which a write is refused: a third of the [free](Self::free) memory.
    pub(crate) fn room_for_messages(&self) -> usize {
        self.free().and_then(|left| (left / 3).max(LEAST_FOR_MESSAGES).try_into().ok()).unwrap_or(usize::MAX)
    }

    /// Returns the bytes of one entry's messages that a node keeps. This exceeds what is admitted, because the write
    /// itself has taken memory since.
    pub(crate) fn most_for_messages(&self) -> usize {
        self.room_for_messages().saturating_mul(2)
    }

    /// Scales the budget `full` by `maxmemory` and the process limit. Used for budgets that only cause delays
    /// when they are exceeded.
    #[inline]
    pub(crate) fn soft(&self, full: usize) -> usize {
        self.hard(full).min(if self.maxmemory == 0 { full } else { share(full, self.needed()) })
    }

    /// Scales the budget `full` by the process limit alone. Used for budgets that cause refusals when they are
    /// exceeded.
    #[inline]
    pub(crate) fn hard(&self, full: usize) -> usize {
        self.limit.map_or(full, |limit| share(full, limit))
    }
}

#[inline]
fn share(full: usize, memory: u64) -> usize {
    ((full as u64).saturating_mul(memory.clamp(AMPLE / 8, AMPLE)) / AMPLE) as usize
}

#[cfg(test)]
mod tests {
    use super::Pressure::{Critical, High, Low};
    use super::*;

    fn of(maxmemory: u64, limit: Option<u64>) -> MemoryBudget {
        MemoryBudget {
            maxmemory: maxmemory << 20,
            limit: limit.map(|it| it << 20),
            ..MemoryBudget::default()
        }
    }

    #[test]
    fn low_maxmemory_shrinks_soft_memory_limits_but_not_hard_limits() {
        let all = [of(0, None), of(64, None), of(48, Some(256)), of(64, Some(4096)), of(999, Some(64))];
        let derived = all.map(|it| (it.soft(64), it.hard(64), it.clients() >> 20));
        assert_eq!(derived, [(64, 64, 256), (16, 64, 256), (13, 16, 40), (16, 64, 256), (8, 8, 8)]);
        assert_eq!(of(0, Some(256)).fitting_maxmemory().unwrap() >> 20, 51);
    }

    #[test]
    fn messages_of_one_entry_get_a_third_of_the_memory_that_is_left() {
        let mut it = of(0, Some(256));
        let rooms = [24, 200, 224, 300].map(|used| {
            it.measure(used << 20, 0);
            it.room_for_messages() >> 20
        });
        assert_eq!(rooms, [66, 8, 4, 4]);
        assert_eq!(of(64, None).room_for_messages(), usize::MAX);
    }

    #[test]
    fn view_may_grow_up_to_critical_pressure_or_half_of_the_way_to_exhaustion() {
        let at = |used: u64| {
            let mut it = of(0, Some(256));
            it.measure(used << 20, 0);
            it
        };
        let most = |opened| (opened..256).take_while(|used| !at(*used).has_outgrown(&at(opened))).last();
        assert_eq!([100, 226, 242].map(most), [Some(224), Some(233), Some(244)]);
        assert_eq!([240, 241].map(|used| at(used).is_exhausted()), [false, true]);
    }

    #[test]
    fn small_limit_keeps_more_than_an_eighth_free() {
        let free = [64, 128, 192, 256, 1024].map(|limit| of(0, Some(limit)).free().unwrap() >> 20);
        assert_eq!(free, [48, 96, 160, 224, 896]);
    }

    #[test]
    fn deleting_keys_lowers_memory_pressure_even_if_rss_stays_high() {
        let mut it = of(0, Some(256));
        let pressures =
            [(190, 9), (200, 9), (225, 160), (225, 100), (241, 100), (225, 155)].map(|(used, data)| {
                it.measure(used << 20, data << 20);
                it.pressure
            });
        assert_eq!(pressures, [Low, High, Critical, High, Critical, Critical]);
    }
}
