//! How the [budgets](crate::budget) follow `maxmemory` and the memory that a process may use.
//!
//! Budgets that only make clients wait follow both. Those that refuse something follow only the limit of the
//! process, so that `maxmemory` alone takes nothing from anybody. All budgets together can exceed a small limit.
//! So the driver also measures the process, and the node yields to [`Pressure`].

use crate::budget::CLIENTS;

/// With less memory than this, budgets shrink in proportion, down to an eighth.
const AMPLE: u64 = 1 << 30;

/// What a node needs besides its data and its clients.
const FIXED: u64 = 96 << 20;

/// How near a process is to its limit. Without one, it is at most `High`: near what its `maxmemory` needs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pressure {
    /// There is room.
    #[default]
    Low,
    /// Memory keeps little of the log, and snapshots hurry.
    High,
    /// Writes also wait for the end of a snapshot, and the driver should refuse those that add data.
    Critical,
}

/// The memory of a node, for [`Node::set_allowance`](crate::node::Node::set_allowance). All numbers are bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemoryBudget {
    /// The cluster's `maxmemory`, or 0 for none.
    pub maxmemory: u64,
    /// What the process may use.
    pub limit: Option<u64>,
    /// The result of the last [`measure`](Self::measure).
    pub pressure: Pressure,
    /// The most data since the process came near its limit.
    most_data: u64,
}

impl MemoryBudget {
    /// What a node needs for its `maxmemory`, besides its clients.
    pub fn needed(&self) -> u64 {
        (self.maxmemory / 2).saturating_mul(5).saturating_add(FIXED)
    }

    /// The highest `maxmemory` that fits the limit, beside the least that [clients](Self::clients) get.
    pub fn fitting_maxmemory(&self) -> Option<u64> {
        self.limit.map(|limit| (limit - (limit / 8).min(CLIENTS as u64)).saturating_sub(FIXED) / 5 * 2)
    }

    /// The default of `maxmemory-clients`: what the data leaves, and from an eighth to a quarter of the limit.
    pub fn clients(&self) -> u64 {
        let left = self.limit.map(|limit| limit.saturating_sub(self.needed()).clamp(limit / 8, limit / 4));
        left.unwrap_or(u64::MAX).min(CLIENTS as u64)
    }

    /// The longest request, of which a node holds up to five copies. Also the memory of a script.
    pub fn request(&self) -> usize {
        self.limit.and_then(|limit| (limit / 12).max(16 << 20).try_into().ok()).unwrap_or(usize::MAX)
    }

    /// Sets the pressure from what the process has `used`, and the size of its `data`.
    pub fn measure(&mut self, used: u64, data: u64) {
        let limit = self.limit.unwrap_or(u64::MAX);
        let (free, margin) = (limit.saturating_sub(used), (limit / 8).min(512 << 20));
        self.most_data = if free < margin { self.most_data.max(data) } else { 0 };
        // Deleted keys leave holes, which the system does not get back and new keys can use.
        let has_holes = data < self.most_data - self.most_data / 16;
        self.pressure = match free {
            _ if free < if has_holes { margin / 2 } else { margin } => Pressure::Critical,
            _ if free < 2 * margin || (self.maxmemory > 0 && used > self.needed() / 3 * 2) => Pressure::High,
            _ => Pressure::Low,
        };
    }

    /// The share of a budget beyond which something only takes longer.
    #[inline]
    pub(crate) fn soft(&self, full: usize) -> usize {
        self.hard(full).min(if self.maxmemory == 0 { full } else { share(full, self.needed()) })
    }

    /// The share of a budget beyond which something is refused.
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
    fn maxmemory_alone_shrinks_no_budget_that_refuses() {
        let all = [of(0, None), of(64, None), of(48, Some(256)), of(64, Some(4096)), of(999, Some(64))];
        let derived = all.map(|it| (it.soft(64), it.hard(64), it.clients() >> 20));
        assert_eq!(derived, [(64, 64, 256), (16, 64, 256), (13, 16, 40), (16, 64, 256), (8, 8, 8)]);
        assert_eq!(of(0, Some(256)).fitting_maxmemory().unwrap() >> 20, 51);
    }

    #[test]
    fn deleted_keys_end_the_refusals_although_the_process_does_not_shrink() {
        let mut it = of(0, Some(256));
        let pressures =
            [(190, 9), (200, 9), (225, 160), (225, 100), (241, 100), (225, 155)].map(|(used, data)| {
                it.measure(used << 20, data << 20);
                it.pressure
            });
        assert_eq!(pressures, [Low, High, Critical, High, Critical, Critical]);
    }
}
