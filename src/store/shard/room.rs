//! Whether slots fit into their target. The target checks each move, and a command checks its whole plan first.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;

use super::{GroupId, Plan, Sizes, Survey};
use crate::replica::{MemoryLimit, StateSize};

/// The memory of one group.
#[derive(Debug, Clone, Copy)]
pub struct Room {
    limit: MemoryLimit,
    bytes: u64,
    size: StateSize,
}

impl Room {
    /// A group with this `maxmemory` and policy, whose keys count so many `bytes`.
    pub fn new(limit: MemoryLimit, bytes: u64, size: StateSize) -> Self {
        Self { limit, bytes, size }
    }

    /// The part of `bytes` that this group's policy cannot evict, if they come from a store of this `size`. Keys
    /// with an expiry time are assumed to be as long as the others.
    pub(crate) fn lasting(&self, bytes: u64, size: StateSize) -> u64 {
        if self.limit.choice.is_some_and(|it| !it.is_volatile) {
            return 0;
        }
        let evictable = if self.limit.is_cache() { size.mortal.min(size.keys) } else { 0 };
        bytes - (u128::from(bytes) * u128::from(evictable) / u128::from(size.keys.max(1))) as u64
    }

    /// Whether the group stays within 90 % of its limit if so many bytes leave, and so many lasting ones arrive.
    pub(crate) fn takes(&self, leaving: u64, arriving: u64) -> bool {
        let own = self.lasting(self.bytes.saturating_sub(leaving), self.size);
        self.limit.bytes == 0 || own.saturating_add(arriving) <= self.limit.bytes / 10 * 9
    }
}

impl Survey {
    /// Checks that plans can end. A group that `rooms` lacks counts as unlimited.
    ///
    /// # Errors
    ///
    /// A target would exceed 90 % of its `maxmemory`, or [keeps](super::Table::kept) keys of the slots.
    pub fn check_plans(
        &self,
        plans: &BTreeMap<GroupId, Plan>,
        sizes: &Sizes,
        rooms: &BTreeMap<GroupId, Room>,
    ) -> Result<(), String> {
        let moves =
            || plans.iter().flat_map(|(from, plan)| plan.iter().map(move |&(slots, to)| (*from, slots, to)));
        let bytes_of = |slots: super::Slots| sizes.range(slots.iter()).map(|(_, bytes)| bytes).sum::<u64>();
        for target in self.tables().filter(|table| moves().any(|(.., to)| to == table.own)) {
            let (id, arrivals) = (target.own, || moves().filter(|(.., to)| *to == target.own));
            if let Some(warning) =
                target.kept_warning().filter(|_| arrivals().any(|it| target.keeps_any_of(it.1)))
            {
                return Err(format!("{warning}. Those slots cannot move there until the keys are dropped"));
            }
            let Some(room) = rooms.get(&id) else { continue };
            let size_of = |from| rooms.get(&from).map_or(StateSize::default(), |it: &Room| it.size);
            let arriving =
                arrivals().map(|(from, slots, _)| room.lasting(bytes_of(slots), size_of(from))).sum();
            let leaving = moves().filter(|(from, ..)| *from == id).map(|it| bytes_of(it.1)).sum();
            if !room.takes(leaving, arriving) {
                return Err(format!(
                    "group {id} would exceed 90 % of its maxmemory, {} bytes, with keys that it cannot evict: raise \
                     that limit, or add a group",
                    room.limit.bytes
                ));
            }
        }
        Ok(())
    }
}
