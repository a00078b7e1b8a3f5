//! The operator's logic for adding, removing and repairing groups. Each function derives the next admin
//! commands from the shard tables of all groups.
//!
//! The caller sends those commands in order, reads the tables again, and repeats until no command is left. A
//! `quorate shard` command therefore keeps no state, and can be repeated after any failure. The commands go
//! first to the group with the lowest id, so if two operators conflict, that group rejects one of them.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};

use super::{AdminCommand, Epoch, Group, GroupId, Slots, Table};
use crate::shard_table::order::Change;
use crate::shard_table::slots::{Claim, Claims};

/// The shard tables of all groups that an operator has reached. The errors of its methods are messages meant
/// for that operator.
#[derive(Debug, Clone, Default)]
pub struct Survey {
    /// The shard table of each group, obtained by a linearizable read.
    tables: BTreeMap<GroupId, Table>,
    /// The actual cluster id and addresses of each group, which may differ from what the tables say.
    found: BTreeMap<GroupId, Group>,
}

impl Survey {
    /// Adds the shard table that was read from the cluster that `row` describes.
    pub fn enter(&mut self, table: Table, row: Group) {
        self.found.insert(table.own, row);
        self.tables.insert(table.own, table);
    }

    /// Returns the shard tables of all reached groups, except groups that have been removed.
    pub fn tables(&self) -> impl DoubleEndedIterator<Item = &Table> + Clone {
        self.tables.values().filter(|it| !it.is_removed)
    }

    /// Returns the newest description of each group that any table lists, except groups that have been removed
    /// or given up.
    pub fn rows(&self) -> BTreeMap<GroupId, &Group> {
        let mut rows = BTreeMap::<_, &Group>::new();
        for (id, row) in self.tables.values().flat_map(|it| &it.groups) {
            let known = rows.entry(*id).or_insert(row);
            *known = if row.version() > known.version() { row } else { known };
        }
        let era = self.tables.values().map(|it| it.era).max();
        rows.retain(|id, _| !self.tables.values().any(|it| Some(it.era) == era && it.has_forgotten(*id)));
        rows
    }

    /// Returns the groups that some table lists, but whose own tables are not in the survey.
    pub fn missing(&self) -> BTreeSet<GroupId> {
        self.rows().into_keys().filter(|id| !self.tables.contains_key(id)).collect()
    }

    /// Checks that all groups have been reached, and that no group needs a repair. Returns the table of the
    /// group with the lowest id.
    pub fn check(&self) -> Result<&Table, String> {
        self.check_without(None)
    }

    fn check_without(&self, new: Option<GroupId>) -> Result<&Table, String> {
        let first = self.check_presence(&new.into_iter().collect())?;
        match self
            .tables()
            .find(|it| it.is_frozen() || it.era != first.era || !it.is_of(self.found[&it.own].cluster))
        {
            Some(it) => Err(format!("group {} waits for 'quorate shard repair'", it.own)),
            None => Ok(first),
        }
    }

    fn check_presence(&self, excused: &BTreeSet<GroupId>) -> Result<&Table, String> {
        match self.missing().difference(excused).next() {
            Some(id) => Err(format!(
                "group {id} is not at its addresses: start it, or repeat its 'quorate shard add'. If its data is lost, \
                 'quorate shard repair --dry-run' shows what can be done"
            )),
            None => self.tables().next().ok_or_else(|| "no group answers".into()),
        }
    }

    /// Returns the next admin commands for adding the empty cluster `row` as a group without slots. The
    /// existing groups are told first, and the final command sets up the new cluster.
    pub fn add(&self, row: &Group) -> Result<Vec<AdminCommand>, String> {
        let begun = self.rows().into_iter().find(|(_, it)| it.cluster == row.cluster).map(|(id, _)| id);
        let first = self.check_without(begun)?;
        let id = begun.unwrap_or(first.next);
        let lacking = self.tables().filter(|it| !it.groups.contains_key(&id));
        let joins: Vec<_> = lacking.map(|it| it.order(Change::Join(id, row.clone()))).collect();
        Ok(if joins.is_empty() && !self.tables.contains_key(&id) { vec![first.setup(id)] } else { joins })
    }

    /// Returns the next admin commands for removing the group `id`, or an empty list once it is removed.
    /// Returns `None` while the group still holds or receives slots, which must first be migrated away.
    pub fn remove(&self, id: GroupId) -> Result<Option<Vec<AdminCommand>>, String> {
        let next = self.check()?.next;
        if id >= next {
            return Err(format!("there has never been a group {id}; see 'quorate shard status'"));
        }
        if let Some(warning) = self.tables().find(|it| it.own == id).and_then(Table::kept_warning) {
            return Err(format!(
                "{warning}. They would be lost with the group, so rescue or drop them first"
            ));
        }
        let knowing = self.tables().filter(|it| it.groups.contains_key(&id));
        if knowing.clone().any(|it| it.retiring != Some(id)) {
            return Ok(Some(knowing.map(|it| it.order(Change::Retire(id, next))).collect()));
        }
        if knowing.clone().any(|it| it.relies_on(id)) {
            return Ok(None);
        }
        // Send the command to the removed group first, and to the group with the lowest id last. Until then,
        // the lowest group rejects other operators' attempts to add or remove a group.
        let mut orders: Vec<_> = knowing.rev().map(|it| it.order(Change::Forget(id))).collect();
        orders.sort_by_key(|it| it.to() != id);
        Ok(Some(orders))
    }

    /// The first half of a repair. Returns the repair's era (the epoch that all slots will get), and the admin
    /// commands that stop all migrations. `random` gives concurrent repairs by two operators different eras.
    pub fn freeze(&self, random: u32) -> (Epoch, Vec<AdminCommand>) {
        let last = self.tables().map(|it| it.promised).max().unwrap_or(0);
        // The new era must exceed every slot's epoch. Adding 2^32 ensures that, because no slot migrates four
        // billion times between two repairs.
        let era = last.saturating_add(1 << 32 | u64::from(random));
        (era, self.tables().map(|it| it.order(Change::Freeze(era))).collect())
    }

    /// Returns the slots that no group claims in its own table. The result is exact only after a freeze has
    /// stopped all migrations.
    pub fn orphans(&self) -> Vec<Slots> {
        let holders = self.holders();
        crate::shard_table::slots::ranges_where(|slot| holders[usize::from(slot)].is_none())
    }

    /// Returns the slots that the group of `table` claims for itself, with their epochs. If an interrupted
    /// repair has updated other groups but not this group, the slots which that repair assigned to it are
    /// included.
    fn claims_of<'a>(&'a self, table: &'a Table) -> impl Iterator<Item = (Slots, Epoch)> {
        let cluster = self.found[&table.own].cluster;
        let repaired = self.tables().filter(move |it| {
            table.era < it.era
                && it.era <= table.promised
                && it.groups.get(&table.own).is_some_and(|row| row.cluster == cluster)
        });
        let given = repaired.max_by_key(|it| it.era).into_iter().flat_map(|it| {
            let own = it.claims.within(Slots::ALL).filter(|(_, claim)| *claim == Claim(table.own, it.era));
            own.map(|(slots, claim)| (slots, claim.1))
        });
        table.held().chain(given)
    }

    /// Returns the holder of each slot after a repair. [Orphans](Self::orphans), the slots that no group
    /// claims, are divided evenly among all groups.
    pub(super) fn assignment(&self) -> Vec<GroupId> {
        let (holders, ids): (_, Vec<_>) = (self.holders(), self.tables().map(|it| it.own).collect());
        let share = holders.iter().filter(|it| it.is_none()).count().div_ceil(ids.len().max(1));
        let mut heirs = ids.iter().flat_map(|id| core::iter::repeat_n(*id, share));
        holders.iter().filter_map(|it| it.map(|it| it.0).or_else(|| heirs.next())).collect()
    }

    /// Returns, for each slot, the claim with the highest epoch among the claims that groups make for
    /// themselves. The source of an unfinished migration still counts as the holder, because it has all keys.
    pub(super) fn holders(&self) -> Vec<Option<Claim>> {
        let mut all = vec![None::<Claim>; Slots::ALL.iter().len()];
        let claims = self.tables().flat_map(|table| self.claims_of(table).map(move |it| (table, it)));
        for (table, (slots, epoch)) in claims {
            for known in &mut all[slots.0.into()..=slots.1.into()] {
                if known.is_none_or(|it| it.1 < epoch || planted!("repair-ignores-epochs")) {
                    *known = Some(Claim(table.own, epoch));
                }
            }
        }
        all
    }

    /// The second half of a repair. Returns the admin commands that give every group the new shard table. The
    /// survey's tables must have been read after the freeze.
    ///
    /// The groups in `lost` may be missing from the survey, and are dropped from the table.
    /// [Orphans](Self::orphans), the slots that no group claims, are divided evenly among all groups.
    ///
    /// This function trusts the caller's choice of tables. A [`Search`](super::Search) makes that choice
    /// safely.
    pub fn repair(&self, era: Epoch, lost: &BTreeSet<GroupId>) -> Result<Vec<AdminCommand>, String> {
        let mut new = self.check_presence(lost)?.clone();
        if self.tables().any(|it| it.promised != era || !it.is_frozen()) {
            return Err("another repair has begun, or a group was added: repeat the command".into());
        }
        new.groups = self.tables().map(|it| (it.own, it.groups[&it.own].clone())).collect();
        self.tables().for_each(|it| new.take_later_rows(it));
        for (id, row) in &mut new.groups {
            // Use the actual description if the group is a different cluster or has only new addresses. Groups
            // that all changed their addresses at once cannot tell each other by gossip.
            let found = &self.found[id];
            if found.cluster != row.cluster
                || found.addresses().all(|new| row.addresses().all(|old| old != new))
            {
                *row = found.clone();
                row.generation = era;
            }
        }
        let ids: Vec<_> = new.groups.keys().copied().collect();
        new.claims = Claims((0..).zip(self.assignment().into_iter().map(|it| Claim(it, era))).collect());
        new.claims.0.dedup_by_key(|it| it.1);
        (new.era, new.retiring) = (era, None);
        new.next = self.tables.values().map(|it| it.next).max().unwrap_or(new.next);
        Ok(ids.iter().map(|id| new.setup(*id)).collect())
    }
}
