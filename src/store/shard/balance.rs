//! Plans that give all groups about the same number of bytes.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Capacity, GroupId, Plan, Sizes, Slots, Survey};

/// What a slot weighs besides its keys, so that empty ones are shared too.
const EMPTY: u64 = 64;

/// Groups count as even while none differs from its share by more than this part of it.
const TOLERANCE: u64 = 50;

impl Survey {
    /// The plan of each group that has too much. Slots above `largest` bytes stay.
    pub fn balance(&self, sizes: &Sizes, largest: u64) -> BTreeMap<GroupId, Plan> {
        self.level(sizes, None, |_, bytes| bytes <= largest)
    }

    /// The plan that gives all slots of one group to the others, the emptiest first.
    pub fn drain(&self, sizes: &Sizes, group: GroupId) -> BTreeMap<GroupId, Plan> {
        self.level(sizes, Some(group), |holder, _| holder == group)
    }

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
            // One group is filled after the other, so that ranges stay long.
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

/// The load of each group, apart from those that must keep more.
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
    /// Checks that plans can end. A group that `capacities` lacks counts as unlimited. Returns the caches that
    /// will evict keys to make room, each with about so many bytes.
    ///
    /// # Errors
    ///
    /// A target would exceed 90 % of its `maxmemory`, or [keeps](super::Table::kept) keys of the slots.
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
