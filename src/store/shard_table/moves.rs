//! What a table says about moves, and the source's transitions.
//!
//! ```text
//! source                                   target
//! PLAN
//!                          ─── OFFER ───►  has room, and can commit
//! RELEASE   slots pause    ─── PIECE ───►  takes keys at its cursor
//!                          ─── PIECE ───►  the last one brings the new epoch: it serves
//! HANDOVER  clients get MOVED    ◄───
//! SWEEP     removes the keys
//! ```
//!
//! A move only goes forward, and no timeout decides it. Each step may be repeated, or arrive late.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::slots::{Claim, Epoch, Slots};
use super::{GroupId, Table};
use crate::time::Millis;

/// Slots in ascending order, each with its target.
pub type Plan = Vec<(Slots, GroupId)>;

/// Slots that pause while their keys are copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Move {
    /// The slots.
    pub slots: Slots,
    /// The target.
    pub to: GroupId,
    /// The epoch at which that will serve them.
    pub epoch: Epoch,
    /// The source's log time at the release.
    since: Millis,
}

/// How far a move has come at its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    /// All keys before it have arrived.
    pub(crate) place: u64,
    /// The pieces of the next parcel that have.
    #[serde(rename = "pieces")]
    pub(crate) chunks: u32,
}

impl Cursor {
    pub(crate) fn at(place: u64) -> Self {
        Self { place, chunks: 0 }
    }
}

/// The moves of one group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Moves {
    /// The slots that it serves, and is going to give away.
    pub plan: Plan,
    /// Those that it is giving away.
    pub outgoing: Option<Move>,
    /// By their sources.
    pub(crate) incoming: BTreeMap<GroupId, (Move, Cursor)>,
    /// Why the target has taken nothing for seconds.
    pub(crate) stall: Option<String>,
    /// The bytes of all its moves that have ended.
    pub sent_bytes: u64,
    /// How long the slots of the last one have paused.
    pub pause_ms: Millis,
}

impl Moves {
    /// The slots that have yet to leave.
    pub fn remaining(&self) -> impl Iterator<Item = (Slots, GroupId)> {
        self.outgoing.map(|it| (it.slots, it.to)).into_iter().chain(self.plan.iter().copied())
    }

    /// Whether slots are planned, leaving or arriving.
    pub fn are_open(&self) -> bool {
        self.remaining().next().is_some() || !self.incoming.is_empty()
    }

    /// Whether the target has taken nothing for seconds.
    pub fn is_stalled(&self) -> bool {
        self.stall.is_some()
    }

    /// Whether there is a plan, but its target has refused it for seconds. All keys are where the table says then.
    pub fn only_wait(&self) -> bool {
        !self.plan.is_empty() && self.stall.is_some() && self.outgoing.is_none() && self.incoming.is_empty()
    }
}

impl Table {
    /// The move for which a slot pauses.
    #[inline]
    pub fn leaving(&self, slot: u16) -> Option<&Move> {
        self.moves.outgoing.as_ref().filter(|it| it.slots.iter().contains(&slot))
    }

    /// Whether this group runs the commands of a slot.
    #[inline]
    pub fn serves(&self, slot: u16) -> bool {
        self.holder(slot) == self.own && self.leaving(slot).is_none()
    }

    /// Replaces the plan, as far as it concerns slots that are served here.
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

    /// Stops slots at the head of the plan.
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

    /// Enters a claim. A slot of the outgoing move with its epoch, or a later one, shows that this has ended.
    pub(crate) fn learn(&mut self, slots: Slots, claim: Claim, now: Millis) {
        self.claims.learn(slots, claim);
        if let Some(ended) = self.moves.outgoing.take_if(|it| self.claims.newest(it.slots) >= it.epoch) {
            self.claims.learn(ended.slots, Claim(ended.to, ended.epoch));
            (self.moves.pause_ms, self.moves.stall) = (now.saturating_sub(ended.since), None);
        }
    }

    /// The slots of which the group should have no keys: all but its own, the arriving and the kept ones.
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

    /// Why slots do not move on, with the cure.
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
