//! The migration state in a shard table, and the state transitions of the source group.
//!
//! ```text
//! source                                   target
//! PLAN
//!                          ─── OFFER ───►  checks that it has free memory, and can commit
//! RELEASE   commands wait  ─── PIECE ───►  stores a chunk of keys at its cursor
//!                          ─── PIECE ───►  stores the last chunk, and serves at the new epoch
//! HANDOVER  clients get MOVED    ◄───
//! SWEEP     removes the keys
//! ```
//!
//! A migration only goes forward, and no timeout ends it. Every step may be repeated or arrive late without
//! harm.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::slots::{Claim, Epoch, Slots};
use super::{GroupId, Table};
use crate::time::Millis;

/// A migration plan: slot ranges in ascending order, each with the group to which it should migrate.
pub type Plan = Vec<(Slots, GroupId)>;

/// A migration in progress. Commands for its slots wait while the keys are copied to the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Move {
    /// The slots that are being migrated.
    pub slots: Slots,
    /// The group that receives the slots.
    pub to: GroupId,
    /// The epoch at which the target will hold the slots.
    pub epoch: Epoch,
    /// The source's log time when it stopped serving the slots.
    since: Millis,
}

/// The progress of an incoming migration at its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    /// A position in the order of the keys. All keys before this position have arrived.
    pub(crate) place: u64,
    /// The number of chunks that have arrived of the next batch of keys.
    #[serde(rename = "pieces")]
    pub(crate) chunks: u32,
}

impl Cursor {
    pub(crate) fn at(place: u64) -> Self {
        Self { place, chunks: 0 }
    }
}

/// The planned, outgoing and incoming slot migrations of one group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Moves {
    /// The slots that the group still serves but is going to migrate, each with its target.
    pub plan: Plan,
    /// The migration that the group is sending, if there is any.
    pub outgoing: Option<Move>,
    /// The migrations that the group is receiving, keyed by source group, each with its progress.
    pub(crate) incoming: BTreeMap<GroupId, (Move, Cursor)>,
    /// The reason why the outgoing or planned migration is stuck, if its target has accepted nothing for
    /// several seconds.
    pub(crate) stall: Option<String>,
    /// The total bytes that the group has sent in completed migrations.
    pub sent_bytes: u64,
    /// The time in milliseconds for which the slots of the last outgoing migration were unavailable.
    pub pause_ms: Millis,
}

impl Moves {
    /// Returns the slots that still have to leave this group, each with its target: first the running
    /// migration, then the plan.
    pub fn remaining(&self) -> impl Iterator<Item = (Slots, GroupId)> {
        self.outgoing.map(|it| (it.slots, it.to)).into_iter().chain(self.plan.iter().copied())
    }

    /// Returns whether any migration is planned, outgoing or incoming.
    pub fn are_open(&self) -> bool {
        self.remaining().next().is_some() || !self.incoming.is_empty()
    }

    /// Returns whether a migration is stuck, because its target has accepted nothing for several seconds.
    pub fn is_stalled(&self) -> bool {
        self.stall.is_some()
    }

    /// Returns whether a migration is planned but has not started, because its target has been refusing it for
    /// several seconds. No keys are in transit then, so all keys are where the table says.
    pub fn only_wait(&self) -> bool {
        !self.plan.is_empty() && self.stall.is_some() && self.outgoing.is_none() && self.incoming.is_empty()
    }
}

impl Table {
    /// Returns the outgoing migration that includes `slot`, if there is any.
    #[inline]
    pub fn leaving(&self, slot: u16) -> Option<&Move> {
        self.moves.outgoing.as_ref().filter(|it| it.slots.iter().contains(&slot))
    }

    /// Returns whether this group runs commands for `slot`: it holds the slot, and the slot is not being
    /// migrated.
    #[inline]
    pub fn serves(&self, slot: u16) -> bool {
        self.holder(slot) == self.own && self.leaving(slot).is_none()
    }

    /// Replaces the group's migration plan with `plan`, leaving out the slots that this group does not serve.
    pub(crate) fn plan(&mut self, plan: &Plan) -> Result<(), &'static str> {
        if !is_ordered(plan) {
            return Err(super::MALFORMED);
        }
        let is_leaving = |id| self.retiring == Some(id) && !planted!("slots-move-to-a-retiring-group");
        if plan.iter().any(|(_, to)| !self.groups.contains_key(to) || is_leaving(*to)) {
            return Err("ERR the target is no group, or is being removed: see 'quorate shard status'");
        }
        let each = plan.iter().flat_map(|&(slots, to)| slots.iter().map(move |it| (Slots(it, it), to)));
        let is_own = |slot| self.serves(slot) || planted!("foreign-slots-are-released");
        self.moves.plan = super::slots::joined(each.filter(|(it, to)| is_own(it.0) && *to != self.own));
        Ok(())
    }

    /// Starts the migration of `slots` to the group `to`, after which this group stops serving them. Does
    /// nothing unless the slots are at the start of the plan and no other migration is outgoing.
    pub(crate) fn release(&mut self, slots: Slots, to: GroupId, now: Millis) {
        let Moves { plan, outgoing, .. } = &mut self.moves;
        if let Some((head, target)) = plan.first_mut()
            && (head.0, *target, slots.within(*head)) == (slots.0, to, Some(slots))
            && (outgoing.is_none() || planted!("second-move-replaces-the-first"))
        {
            *outgoing =
                Some(Move { slots, to, epoch: self.claims.newest(slots).saturating_add(1), since: now });
            head.0 = slots.1 + 1;
            plan.retain(|it| it.0.is_valid());
        }
    }

    /// Records `claim` for those of `slots` whose epoch is lower. If a slot of the outgoing migration thereby
    /// reaches the migration's epoch or a later epoch, the target has taken over, and the migration ends.
    pub(crate) fn learn(&mut self, slots: Slots, claim: Claim, now: Millis) {
        self.claims.learn(slots, claim);
        if let Some(ended) = self.moves.outgoing.take_if(|it| self.claims.newest(it.slots) >= it.epoch) {
            self.claims.learn(ended.slots, Claim(ended.to, ended.epoch));
            (self.moves.pause_ms, self.moves.stall) = (now.saturating_sub(ended.since), None);
        }
    }

    /// Returns the slots whose keys this group should remove: all slots except those that it holds, is
    /// receiving, or keeps after a repair.
    pub(crate) fn foreign(&self) -> Vec<Slots> {
        let mut claims = self.claims.clone();
        for (it, _) in self.moves.incoming.values() {
            claims.learn(it.slots, Claim(self.own, it.epoch));
        }
        if let Some(it) = self.moves.outgoing.filter(|_| planted!("leaving-keys-are-swept")) {
            claims.learn(it.slots, Claim(it.to, it.epoch));
        }
        let others =
            claims.within(Slots::ALL).filter(|(_, it)| it.0 != self.own).map(|(slots, _)| (slots, ()));
        let others: Vec<_> = super::slots::joined(others).into_iter().map(|it| it.0).collect();
        super::slots::without(&others, &self.kept)
    }

    /// Returns a message that says why migrations are stuck and how to fix that, or `None` if they are not
    /// stuck.
    pub fn stuck(&self) -> Option<String> {
        if self.is_frozen() {
            return Some(
                "no slot moves, because a repair has not ended: repeat 'quorate shard repair'".into(),
            );
        }
        let (why, (slots, to)) = self.moves.stall.as_ref().zip(self.moves.remaining().next())?;
        Some(match self.moves.outgoing {
            Some(_) => alloc::format!(
                "slots {slots} are not served, because their move to group {to} is stuck: {why}. Fix that group. \
                 Only if it is lost for good, see what 'quorate shard repair --accept-loss={to} --dry-run' would do"
            ),
            None => alloc::format!(
                "slots {slots} wait to move to group {to}: {why}. Fix that, or run 'quorate shard move --cancel'"
            ),
        })
    }
}

pub(crate) fn is_ordered(plan: &Plan) -> bool {
    plan.iter().all(|it| it.0.is_valid()) && plan.is_sorted_by(|one, next| one.0.1 < next.0.0)
}
