//! Whether slots fit into their target. The target checks each move, and a command checks its whole plan first.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;

use super::{GroupId, Plan, Sizes, Survey};
use crate::replica::MemoryLimit;

/// The memory of one group.
#[derive(Debug, Clone, Copy)]
pub struct Room {
    limit: MemoryLimit,
    bytes: u64,
    lasting: u64,
}

impl Room {
    /// A group with this `maxmemory` and policy. Its keys count `bytes`, and those without an expiry time `lasting`.
    pub fn new(limit: MemoryLimit, bytes: u64, lasting: u64) -> Self {
        Self { limit, bytes, lasting: lasting.min(bytes) }
    }

    /// The part of `bytes` from the group `source` that this group's policy cannot evict. All slots of the source
    /// are assumed to have the same share of keys with an expiry time.
    pub(crate) fn lasting(&self, bytes: u64, source: &Self) -> u64 {
        match self.limit.choice {
            Some(choice) if !choice.is_volatile => 0,
            _ if !self.limit.is_cache() || source.bytes == 0 => bytes,
            _ => (u128::from(bytes) * u128::from(source.lasting) / u128::from(source.bytes)) as u64,
        }
    }

    /// Whether the group stays within 90 % of its limit if so many bytes leave, and so many lasting ones arrive.
    pub(crate) fn takes(&self, leaving: u64, arriving: u64) -> bool {
        let own = self.lasting(self.bytes.saturating_sub(leaving), self);
        self.limit.bytes == 0 || own.saturating_add(arriving) <= self.limit.bytes / 10 * 9
    }
}

impl Survey {
    /// Checks that plans can end. A group that `rooms` lacks counts as unlimited. Returns the caches that
    /// will evict keys to make room, each with about so many bytes.
    ///
    /// # Errors
    ///
    /// A target would exceed 90 % of its `maxmemory`, or [keeps](super::Table::kept) keys of the slots.
    pub fn check_plans(
        &self,
        plans: &BTreeMap<GroupId, Plan>,
        sizes: &Sizes,
        rooms: &BTreeMap<GroupId, Room>,
    ) -> Result<BTreeMap<GroupId, u64>, String> {
        let mut evictions = BTreeMap::new();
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
            let lasting = |(from, slots, _)| {
                rooms.get(&from).map_or(bytes_of(slots), |it| room.lasting(bytes_of(slots), it))
            };
            let arriving = arrivals().map(lasting).sum();
            let leaving = moves().filter(|(from, ..)| *from == id).map(|it| bytes_of(it.1)).sum();
            if !room.takes(leaving, arriving) {
                return Err(format!(
                    "group {id} would exceed 90 % of its maxmemory, {} bytes, with keys that it cannot evict: raise \
                     that limit, or add a group",
                    room.limit.bytes
                ));
            }
            let all = (room.bytes + arrivals().map(|it| bytes_of(it.1)).sum::<u64>()).saturating_sub(leaving);
            evictions.extend(
                (room.limit.bytes > 0 && all > room.limit.bytes).then(|| (id, all - room.limit.bytes)),
            );
        }
        Ok(evictions)
    }
}
