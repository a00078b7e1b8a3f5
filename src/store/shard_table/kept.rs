//! *Kept keys*: the keys of slots that a repair has taken away from a group. The group stores them until an
//! operator drops them.
//!
//! After a migration the source removes its keys, because the target has confirmed that it has all of them. A
//! repair gives no such confirmation. For example, a restored backup may have the only copy of slots that an
//! earlier repair has given up. The group therefore stops serving those keys, but they stay in its store and in
//! its backups.
//!
//! The store makes this decision itself when it applies the repair, so keys are also kept if an older build of
//! `quorate shard` runs the repair.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::order::Change;
use super::slots::{self, Slots};
use super::{AdminCommand, GroupId, Table};

impl Table {
    /// Returns, in ascending order, the slots that belong to other groups but whose old keys this group still
    /// keeps after a repair. Until the keys are [dropped](Self::drop_kept), these slots cannot migrate to this
    /// group, and the group cannot be removed.
    pub fn kept(&self) -> &[Slots] {
        &self.kept
    }

    /// Returns the admin command that deletes the [kept](Self::kept) keys. The command has no effect if another
    /// repair happens before it is applied.
    pub fn drop_kept(&self) -> AdminCommand {
        self.order(Change::DropKept)
    }

    /// Returns the slots whose keys the group must keep when a repair replaces this table with `new`.
    pub(crate) fn slots_to_keep(&self, new: &Self) -> Vec<Slots> {
        // A migration that the repair completes or reverts leaves a duplicate of its keys at the source or the
        // target. The duplicate need not be kept if neither group was restored, and the other group holds the
        // slots after the repair.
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

    /// Removes from `kept` the slots that this group holds again.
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
