//! Plans that give all groups about the same number of bytes.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{GroupId, Plan, Slots, Survey};

/// What a slot weighs besides its keys, so that empty ones are shared too.
const EMPTY: u64 = 64;

/// Groups count as even while none differs from its share by more than this part of it.
const TOLERANCE: u64 = 50;

/// The bytes of the keys of each slot that has any, as `maxmemory` counts them.
pub type Sizes = BTreeMap<u16, u64>;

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
        plans.into_iter().map(|(from, plan)| (from, super::slots::joined(plan.into_iter().rev()))).collect()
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
