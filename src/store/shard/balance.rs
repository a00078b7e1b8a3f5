//! Plans slot migrations that give all groups about the same number of bytes, or that empty one group. Also
//! checks that a plan fits into the memory of its targets.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Capacity, GroupId, Plan, Sizes, Slots, Survey};

/// The weight in bytes that each slot has in addition to its keys, so that empty slots are spread over the
/// groups too.
const EMPTY: u64 = 64;

/// The groups count as balanced if no group's load differs from its target by more than `1 / TOLERANCE` of the
/// fair share, which is 2 %.
const TOLERANCE: u64 = 50;

impl Survey {
    /// Returns a migration plan for each group that holds more than its share of the bytes. Slots larger than
    /// `largest` bytes are not migrated.
    pub fn balance(&self, sizes: &Sizes, largest: u64) -> BTreeMap<GroupId, Plan> {
        self.level(sizes, None, |_, bytes| bytes <= largest)
    }

    /// Returns a plan that migrates all slots of `group` to the other groups, filling the emptiest group first.
    pub fn drain(&self, sizes: &Sizes, group: GroupId) -> BTreeMap<GroupId, Plan> {
        self.level(sizes, Some(group), |holder, _| holder == group)
    }

    /// Plans migrations that even out the groups' loads, and empty the group `leaving` if there is such a
    /// group. `may_move` gets the holder and the size of a slot, and says whether the slot may be migrated.
    ///
    /// The algorithm is greedy. It goes through the movable slots in reverse order, and gives each slot of an
    /// overloaded group to the current target until that target has its share.
    fn level(
        &self,
        sizes: &Sizes,
        leaving: Option<GroupId>,
        may_move: impl Fn(GroupId, u64) -> bool,
    ) -> BTreeMap<GroupId, Plan> {
        let (mut loads, mut fixed, mut movable) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
        for table in self.tables() {
            let (load, fixed) = (loads.entry(table.own).or_insert(0), fixed.entry(table.own).or_insert(0));
            for slot in table.held().flat_map(|it| it.0.iter()) {
                let bytes = sizes.get(&slot).copied().unwrap_or(0);
                *load += bytes + EMPTY;
                if may_move(table.own, bytes) {
                    movable.push((table.own, slot, bytes + EMPTY))
                } else {
                    *fixed += bytes + EMPTY
                }
            }
        }
        fixed.retain(|id, _| Some(*id) != leaving);
        let share = share(loads.values().sum(), fixed.values().copied().collect());
        if leaving.is_none()
            && loads.iter().all(|(id, load)| load.abs_diff(share.max(fixed[id])) <= share / TOLERANCE)
        {
            return BTreeMap::new();
        }
        let (mut plans, mut taker) = (BTreeMap::<_, Plan>::new(), None);
        for &(from, slot, weight) in movable.iter().rev() {
            // Fill one target completely before choosing the next, so that the slot ranges stay contiguous.
            let has_room = |id: &GroupId| loads[id] + weight / 2 < share;
            taker = taker.filter(has_room).or_else(|| fixed.keys().copied().min_by_key(|id| loads[id]));
            if let Some(to) =
                taker.filter(|to| leaving.is_some() || (has_room(to) && loads[&from] > share + weight / 2))
            {
                loads.extend([(from, loads[&from] - weight), (to, loads[&to] + weight)]);
                plans.entry(from).or_default().push((Slots(slot, slot), to));
            }
        }
        plans
            .into_iter()
            .map(|(from, plan)| (from, crate::shard_table::slots::joined(plan.into_iter().rev())))
            .collect()
    }
}

/// Returns the target load of each group, given the `total` load and each group's immovable load in `fixed`. A
/// group whose immovable load exceeds the share keeps that load, and the rest is divided among the other
/// groups.
fn share(mut total: u64, mut fixed: Vec<u64>) -> u64 {
    fixed.sort_unstable();
    loop {
        let share = total / fixed.len().max(1) as u64;
        match fixed.pop_if(|most| *most > share) {
            Some(most) => total -= most,
            None => return share,
        }
    }
}

impl Survey {
    /// Checks that the migration `plans` can complete. A group that is missing from `capacities` counts as
    /// having unlimited memory.
    ///
    /// Returns the target groups that will have to evict keys, each with the approximate number of bytes to
    /// evict.
    ///
    /// # Errors
    ///
    /// Fails if a target would exceed 90 % of its `maxmemory` with keys that it cannot evict, or if it
    /// [keeps](super::Table::kept) old keys of the arriving slots.
    pub fn check_plans(
        &self,
        plans: &BTreeMap<GroupId, Plan>,
        sizes: &Sizes,
        capacities: &BTreeMap<GroupId, Capacity>,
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
            let Some(capacity) = capacities.get(&id) else { continue };
            let lasting = |(from, slots, _)| {
                capacities.get(&from).map_or(bytes_of(slots), |it| capacity.lasting(bytes_of(slots), it))
            };
            let arriving = arrivals().map(lasting).sum();
            let leaving = moves().filter(|(from, ..)| *from == id).map(|it| bytes_of(it.1)).sum();
            if !capacity.takes(leaving, arriving) {
                return Err(format!(
                    "group {id} would exceed 90 % of its maxmemory, {} bytes, with keys that it cannot evict: raise \
                     that limit, or add a group",
                    capacity.limit.bytes
                ));
            }
            let all =
                (capacity.bytes + arrivals().map(|it| bytes_of(it.1)).sum::<u64>()).saturating_sub(leaving);
            evictions.extend(
                (capacity.limit.bytes > 0 && all > capacity.limit.bytes)
                    .then(|| (id, all - capacity.limit.bytes)),
            );
        }
        Ok(evictions)
    }
}
