//! The last step of a repair: shows which keys would be lost, checks the operator's consent, and builds the
//! admin commands that install the new shard table.
//!
//! ```text
//! search ─► plan ─► describe ─► check ─► freeze ─► search again ─► plan ─► finish
//!                   (a dry run ends here)  no slot moves from here on       each group gets the new table
//! ```
//!
//! The groups' tables are read one after the other, so the first plan can be slightly wrong while slots are
//! migrating. The second plan is made after the freeze has stopped all migrations, and is exact.
//! [`Repair::finish`] checks it against the same consent. The repair command keeps no other state, and can be
//! repeated after any failure.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::{AdminCommand, Advice, Epoch, GroupId, Refusal, Slots, Survey, Table};
use crate::kv::level;
use crate::shard_table::slots::{Claim, contains, listed, ranges_where};

/// The cluster that a repair has chosen for a group.
#[derive(Debug, Clone)]
pub(super) struct Participant {
    pub(super) address: String,
    pub(super) cluster: u128,
    /// The sharded cluster id in this cluster's current table. It can differ from the id in the survey, which
    /// is the id after the repair.
    pub(super) table_id: u128,
    pub(super) level: u64,
}

/// The data loss that an operator has agreed to with `--accept-loss`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Consent {
    /// The listed groups may lose keys. An empty set allows no loss.
    Groups(BTreeSet<GroupId>),
    /// Any single group may lose keys, provided that no other group does. This is `--accept-loss` without a
    /// list.
    OneGroup,
}

/// What a repair does to the keys of one group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    /// The group is dropped from the sharded cluster. Other groups serve its slots, either empty or with the
    /// keys from an older backup.
    GivenUp,
    /// The group received these slots after its backup was saved, so the backup lacks their keys. The slots are
    /// served empty, or with the keys from an older backup.
    Lacking,
    /// The slots go to other groups, and this group deletes their keys, because its feature level is too low to
    /// keep them.
    Deleted,
    /// The slots go to other groups. This group keeps their keys, but does not serve them.
    Kept,
    /// The slots return to a group that has kept their keys since an earlier repair, and it serves those keys
    /// again.
    Revived,
}

/// A planned repair, from [`Search::plan`](super::Search::plan).
#[derive(Debug, Clone)]
pub struct Repair {
    pub(super) survey: Survey,
    pub(super) participants: BTreeMap<GroupId, Participant>,
    /// The groups whose `shard add` was interrupted before their cluster was set up. They have no slots, and
    /// the repair drops them.
    pub(super) unborn: BTreeSet<GroupId>,
    /// The number of keys that each group last reported in its gossip to another group.
    pub(super) last_keys: BTreeMap<GroupId, u64>,
    /// Whether the restored copies become a separate sharded cluster, because their originals may still be
    /// running.
    pub(super) is_separate: bool,
}

impl Repair {
    /// Returns each group that takes part in the repair, with the address to which its admin commands must be
    /// sent.
    pub fn addresses(&self) -> impl Iterator<Item = (GroupId, &str)> {
        self.participants.iter().map(|(id, it)| (*id, &*it.address))
    }

    fn is_copy(&self, table: &Table) -> bool {
        !table.is_of(self.participants[&table.own].cluster)
    }

    /// Computes what the repair does to each group's keys. Returns the affected slot ranges for each pair of a
    /// group and an effect.
    fn effects(&self) -> BTreeMap<(GroupId, Effect), Vec<Slots>> {
        let given_up = &self.survey.missing() - &self.unborn;
        let mut all: BTreeMap<_, _> =
            given_up.iter().map(|id| ((*id, Effect::GivenUp), Vec::new())).collect();
        // The tables were read one after the other. During a migration, a slot can pass between two groups in
        // between the reads and so appear to be lost. That must not count as a loss.
        let is_moving =
            self.survey.tables().any(|it| it.moves.are_open() && !it.is_frozen() && !self.is_copy(it));
        // A slot loses its latest writes if no group holds it, or if it goes to an older backup instead of to
        // its last holder.
        let lost_by = |(slot, holder): (u16, Option<Claim>)| {
            let Claim(last, epoch) =
                self.survey.tables().map(|it| it.claims.of(slot)).max_by_key(|it| it.1)?;
            holder.is_none_or(|it| it.0 != last && it.1 < epoch).then_some((Slots(slot, slot), last))
        };
        let each = Slots::ALL.iter().zip(self.survey.holders()).filter_map(lost_by);
        for (slots, id) in crate::shard_table::slots::joined(each) {
            if !(is_moving && self.survey.tables().any(|it| it.own == id && !self.is_copy(it))) {
                let effect = if given_up.contains(&id) { Effect::GivenUp } else { Effect::Lacking };
                all.entry((id, effect)).or_default().push(slots);
            }
        }
        let assignment = self.survey.assignment();
        for table in self.survey.tables() {
            let stays = |slot: u16| assignment[usize::from(slot)] == table.own;
            let has_arrived = |slot| table.leaving(slot).is_some() && !self.is_copy(table);
            let taken =
                ranges_where(|slot| !stays(slot) && table.holder(slot) == table.own && !has_arrived(slot));
            let can_keep = self.participants[&table.own].level >= level::SAFE_REPAIRS;
            all.insert((table.own, if can_keep { Effect::Kept } else { Effect::Deleted }), taken);
            all.insert(
                (table.own, Effect::Revived),
                ranges_where(|slot| stays(slot) && contains(&table.kept, slot)),
            );
        }
        all.retain(|(_, effect), slots| *effect == Effect::GivenUp || !slots.is_empty());
        all
    }

    /// Returns the groups that would lose keys in this repair.
    pub fn losses(&self) -> BTreeSet<GroupId> {
        // Deleted keys count as a loss only if the group has missed an earlier repair, which its older era
        // shows. Otherwise only a migration can have taken its slots, and the target then has newer keys.
        let era = self.survey.tables().map(|it| it.era).max();
        let is_behind = |id| self.survey.tables().any(|it| it.own == id && Some(it.era) < era);
        let is_loss = |&(id, effect): &(GroupId, Effect)| match effect {
            Effect::GivenUp | Effect::Lacking => !planted!("repair-asks-for-no-consent"),
            Effect::Deleted => is_behind(id),
            Effect::Kept | Effect::Revived => false,
        };
        self.effects().into_keys().filter(is_loss).map(|(id, _)| id).collect()
    }

    fn last_report(&self, id: GroupId) -> String {
        match self.last_keys.get(&id) {
            Some(keys) => format!("the group last reported {keys} keys"),
            None => "no running node knows how many keys the group had".into(),
        }
    }

    /// Describes the effects of the repair for the operator, with one sentence for each effect. `count` must
    /// return the number of keys that a participating group has in the given slots.
    pub fn describe(&self, count: &mut dyn FnMut(GroupId, &[Slots]) -> u64) -> Vec<String> {
        let mut lines = Vec::new();
        if self.is_separate {
            lines.push(
                "the originals may still run, so these copies become a sharded cluster of their own".into(),
            );
        }
        let assignment = self.survey.assignment();
        for id in self.survey.tables().filter(|it| self.is_copy(it)).map(|it| it.own) {
            let keys = count(id, &ranges_where(|slot| assignment[usize::from(slot)] == id));
            let address = &self.participants[&id].address;
            let mut line = format!("group {id}: the copy at {address} takes over, with {keys} keys");
            if !self.is_separate {
                line += &format!(". It lacks all later writes of the group, and {}", self.last_report(id));
            }
            lines.push(line);
        }
        for ((id, effect), slots) in self.effects() {
            let (list, reported) = (listed(&slots), self.last_report(id));
            lines.push(match effect {
                Effect::GivenUp if slots.is_empty() => format!("group {id}: LOSS of the group, which has no slots; {reported}"),
                Effect::GivenUp => format!("group {id}: LOSS of the group, with all keys of slots {list}; {reported}"),
                Effect::Lacking => format!(
                    "group {id}: LOSS of all keys of slots {list}, which it got after its backup; {reported}"
                ),
                Effect::Deleted => format!(
                    "group {id}: its {} older keys of slots {list} are deleted, because other groups hold those. After \
                     'quorate upgrade' of this group they would be kept",
                    count(id, &slots)
                ),
                Effect::Kept => format!(
                    "group {id}: other groups hold slots {list}, so its {} older keys there are not served. They are \
                     kept until 'quorate shard drop {id}'",
                    count(id, &slots)
                ),
                Effect::Revived => format!(
                    "group {id}: serves again the {} keys of slots {list} that it has kept from an earlier repair",
                    count(id, &slots)
                ),
            });
        }
        if self.losses().is_empty() {
            lines.push("no group and no slot is given up".into());
        }
        lines
    }

    /// Checks that the operator's `consent` covers all losses of the repair. Returns the groups that are
    /// allowed to lose keys, which must be passed to [`finish`](Self::finish).
    ///
    /// # Errors
    ///
    /// Fails if a group would lose keys, and the consent does not cover that group.
    pub fn check(&self, consent: &Consent) -> Result<BTreeSet<GroupId>, Refusal> {
        let losses = self.losses();
        let accepted = match consent {
            Consent::Groups(groups) => groups.clone(),
            Consent::OneGroup if losses.len() == 1 => losses.clone(),
            Consent::OneGroup => BTreeSet::new(),
        };
        if losses.is_subset(&accepted) {
            return Ok(accepted);
        }
        let names: Vec<_> = losses.iter().map(GroupId::to_string).collect();
        let subject = if names.len() == 1 { "group" } else { "groups" };
        Err(Advice::AcceptLoss(losses)
            .because(format_args!("{subject} {} would lose keys", names.join(" and "))))
    }

    /// Begins the repair. Returns its era (the epoch that all slots will get), and the admin commands that stop
    /// all migrations. `random` gives concurrent repairs by two operators different eras.
    pub fn freeze(&self, random: u32) -> (Epoch, Vec<AdminCommand>) {
        let (era, orders) = self.survey.freeze(random);
        (era, self.addressed(orders))
    }

    /// Returns the admin commands that complete the repair. `exact` is the plan from a new search after the
    /// [freeze](Self::freeze), and `accepted` is the result of [`check`](Self::check).
    ///
    /// # Errors
    ///
    /// Fails if the groups or the losses have changed since this plan was made. The groups then keep serving as
    /// before, but no slot can migrate until a repair completes.
    pub fn finish(
        &self,
        era: Epoch,
        exact: &Self,
        accepted: &BTreeSet<GroupId>,
    ) -> Result<Vec<AdminCommand>, Refusal> {
        let clusters = |it: &Self| it.participants.values().map(|it| it.cluster).collect::<Vec<_>>();
        if clusters(self) != clusters(exact) {
            return Err(Advice::Repeat.because("a group has come or gone during the repair"));
        }
        exact.check(&Consent::Groups(accepted.clone()))?;
        if !exact.losses().is_subset(&self.losses()) {
            return Err(Advice::Repeat.because("a group would lose keys that the first plan did not show"));
        }
        let orders = exact.survey.repair(era, &exact.survey.missing());
        orders.map(|it| exact.addressed(it)).map_err(|_| Advice::Repeat.because("another repair has begun"))
    }

    fn addressed(&self, orders: Vec<AdminCommand>) -> Vec<AdminCommand> {
        let address = |order: AdminCommand| {
            let id = self.participants[&order.to()].table_id;
            order.for_table(id)
        };
        orders.into_iter().map(address).collect()
    }
}
