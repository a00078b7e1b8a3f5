//! The last step of a repair: show what it costs, get the operator's consent, and give the orders.
//!
//! ```text
//! search ─► plan ─► describe ─► check ─► freeze ─► search again ─► plan ─► finish
//!                   (a dry run ends here)  no slot moves from here on       each group gets the new table
//! ```
//!
//! Tables are read one after the other, so the first plan can be slightly wrong while slots move. The second one is
//! exact, and [`Repair::finish`] checks it against the same consent. A command keeps no other state, and can be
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
    /// The id in its table. The survey has the id that it is going to get.
    pub(super) table_id: u128,
    pub(super) level: u64,
}

/// The losses that an operator has agreed to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Consent {
    /// Those of these groups. An empty set agrees to none.
    Groups(BTreeSet<GroupId>),
    /// Those of one group, if no other one loses keys. That is `--accept-loss` without a list.
    OneGroup,
}

/// What a repair does to the keys of one group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    /// The group is forgotten. Its slots are served without their keys, or with those of an older backup.
    GivenUp,
    /// The group got these slots after its backup was saved. They are served in the same way.
    Lacking,
    /// The slots go to others, and the store is too old to keep their keys.
    Deleted,
    /// The slots go to others, and the group keeps their keys.
    Kept,
    /// The slots come back to a group that has kept their keys.
    Revived,
}

/// A planned repair, from [`Search::plan`](super::Search::plan).
#[derive(Debug, Clone)]
pub struct Repair {
    pub(super) survey: Survey,
    pub(super) participants: BTreeMap<GroupId, Participant>,
    /// The groups whose addition never reached their cluster. They have no slots, and are forgotten.
    pub(super) unborn: BTreeSet<GroupId>,
    /// The number of keys that each group has last reported to another one.
    pub(super) last_keys: BTreeMap<GroupId, u64>,
    /// Whether copies become a cluster of their own, beside their originals.
    pub(super) is_separate: bool,
}

impl Repair {
    /// The groups that take part, each with an address of its cluster. The orders go there.
    pub fn addresses(&self) -> impl Iterator<Item = (GroupId, &str)> {
        self.participants.iter().map(|(id, it)| (*id, &*it.address))
    }

    fn is_copy(&self, table: &Table) -> bool {
        !table.is_of(self.participants[&table.own].cluster)
    }

    fn effects(&self) -> BTreeMap<(GroupId, Effect), Vec<Slots>> {
        let given_up = &self.survey.missing() - &self.unborn;
        let mut all: BTreeMap<_, _> =
            given_up.iter().map(|id| ((*id, Effect::GivenUp), Vec::new())).collect();
        // Between the reads of two tables, slots may have passed from one to the other.
        let is_moving =
            self.survey.tables().any(|it| it.moves.are_open() && !it.is_frozen() && !self.is_copy(it));
        // A slot's last writes are gone if no group holds it, or if an older backup has it and not its last holder.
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

    /// The groups that lose keys.
    pub fn losses(&self) -> BTreeSet<GroupId> {
        // Within one era, only a move takes slots from a group. Their keys are newer at the target then.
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

    /// What the repair does, a sentence each. `count` returns how many keys a group that takes part has in some slots.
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

    /// Checks the losses against the operator's consent. Returns the groups that may lose keys, for
    /// [`finish`](Self::finish).
    ///
    /// # Errors
    ///
    /// A group would lose keys, and the consent does not cover it.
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

    /// The era of this repair, and the orders that stop all moves. `random` tells two operators apart.
    pub fn freeze(&self, random: u32) -> (Epoch, Vec<AdminCommand>) {
        let (era, orders) = self.survey.freeze(random);
        (era, self.addressed(orders))
    }

    /// The orders that end the repair. `exact` is the plan of a new search after the [freeze](Self::freeze), and
    /// `accepted` comes from [`check`](Self::check).
    ///
    /// # Errors
    ///
    /// The groups or the losses have changed since this plan. The groups serve as before, but no slot moves until
    /// a repair has ended.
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
