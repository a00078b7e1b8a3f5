//! Keys that a repair has taken away from a group. The group keeps them until an operator drops them.
//!
//! After a move the source removes its keys, because the target has confirmed all of them. A repair gives no such
//! confirmation. For example, a restored backup may have the only copy of slots that an earlier repair has given
//! up. The group therefore stops serving those keys, but they stay in its store and in its backups.
//!
//! The store decides this when it applies the repair, so the rule also holds for an older `quorate shard`.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::order::Change;
use super::slots::{self, Slots};
use super::{AdminCommand, GroupId, Table};

impl Table {
    /// The slots of other groups of which this group keeps keys, in ascending order. No slot of these can move to
    /// this group, and the group cannot be removed, until the keys are [dropped](Self::drop_kept).
    pub fn kept(&self) -> &[Slots] {
        &self.kept
    }

    /// The order that deletes the [kept](Self::kept) keys. It has no effect after a later repair.
    pub fn drop_kept(&self) -> AdminCommand {
        self.order(Change::DropKept)
    }

    /// The slots whose keys the group must keep when a repair replaces this table by `new`.
    pub(crate) fn slots_to_keep(&self, new: &Self) -> Vec<Slots> {
        // A move that the repair ends or takes back leaves a second copy at one of its two groups. That copy is
        // not needed if neither group has been restored, and the other one holds the slots.
        let is_same = |id: GroupId| {
            self.groups.get(&id).zip(new.groups.get(&id)).is_some_and(|(old, new)| old.cluster == new.cluster)
        };
        let incoming = self.moves.incoming.iter().map(|(from, (it, _))| (it.slots, *from));
        let mut moves: Vec<_> = incoming.chain(self.moves.outgoing.map(|it| (it.slots, it.to))).collect();
        moves.retain(|(_, partner)| is_same(self.own) && is_same(*partner));
        let is_spare = |slot| {
            moves.iter().any(|(it, partner)| it.iter().contains(&slot) && new.holder(slot) == *partner)
        };
        let moved_away = self.foreign();
        slots::ranges_where(|slot| {
            new.holder(slot) != new.own && !slots::contains(&moved_away, slot) && !is_spare(slot)
        })
    }

    /// Stops keeping the slots that belong to the group again.
    pub(crate) fn trim_kept(&mut self) {
        if !self.kept.is_empty() {
            self.kept = slots::without(&self.kept, &self.held().map(|it| it.0).collect::<Vec<_>>());
        }
    }

    pub(crate) fn keeps_any_of(&self, slots: Slots) -> bool {
        self.kept.iter().any(|it| it.within(slots).is_some())
    }

    pub(crate) fn kept_warning(&self) -> Option<String> {
        let own = self.own;
        (!self.kept.is_empty()).then(|| {
            format!(
                "group {own} keeps older keys of slots {}, which other groups hold since a repair: \
                 'quorate shard drop {own} --dry-run' shows them",
                slots::listed(&self.kept)
            )
        })
    }
}
