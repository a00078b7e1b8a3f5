//! The admin commands that change a group's shard table, and how the table applies them. They come from
//! operators, and from the group's own migration state machine.

use alloc::boxed::Box;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::news::{self, Address, Kind};
use super::slots::Claim;
use super::{Epoch, Group, GroupId, MAX_GROUPS, Move, Moves, Plan, Slots, Table};
use crate::command::Call;
use crate::time::Millis;

const OVERTAKEN: &str =
    "ERR another group is being added or removed: let that command end, or repeat it, first";

/// A command that changes the shard table of one group. Duplicates and late deliveries are harmless.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdminCommand(Address, pub(crate) Change);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Change {
    /// Installs this shard table. This turns a cluster into a group, or completes a repair.
    Setup(Box<Table>),
    /// Begins a repair with this era. No slot changes its holder until the `Setup` with the same era arrives.
    Freeze(Epoch),
    Join(GroupId, Group),
    /// Begins the removal of a group, so that no more slots migrate to it. The fields are that group's id and
    /// the expected next free group id. The latter detects a group that was added concurrently.
    Retire(GroupId, GroupId),
    Forget(GroupId),
    Plan(Plan),
    Release(Slots, GroupId),
    /// Completes the outgoing migration, because the target has confirmed that it has all keys.
    Handover(Move),
    /// Removes a bounded number of keys whose slots belong to other groups. The fields are the position of the
    /// first such key, and the total bytes that migrations have sent so far.
    Sweep(u64, u64),
    /// Stops keeping the keys whose slots a repair has taken away, so that `Sweep` removes them. It exists from
    /// feature level 3 on.
    DropKept,
}

impl AdminCommand {
    /// Returns the group to which the command is addressed.
    pub fn to(&self) -> GroupId {
        self.0.group
    }

    /// Readdresses the command to the sharded cluster `id`. A repair needs this for a group whose table still
    /// has the id from before the repair.
    pub(crate) fn for_table(mut self, id: u128) -> Self {
        self.0.id = id;
        self
    }

    /// Encodes the command as the argument of `SHARD ORDER`.
    pub fn encode(&self) -> Vec<u8> {
        news::encode(self)
    }

    /// Returns the admin command as an encoded write that the store can apply directly.
    pub fn call(&self) -> Call {
        Kind::Order.call(&self.encode(), true)
    }
}

impl Table {
    pub(crate) fn order(&self, change: Change) -> AdminCommand {
        AdminCommand(self.address_of(self.own), change)
    }

    /// Returns the admin command that installs this table at the group `own`.
    pub fn setup(&self, own: GroupId) -> AdminCommand {
        let (moves, unreached, kept): (Moves, _, _) = Default::default();
        let table = Self { own, moves, unreached, kept, ..self.clone() };
        AdminCommand(self.address_of(own), Change::Setup(table.into()))
    }

    /// Returns the admin command that replaces this group's migration plan. A migration that has already
    /// started continues.
    pub fn replan(&self, plan: Plan) -> AdminCommand {
        self.order(Change::Plan(plan))
    }

    /// Applies an admin command to the table at the log time `now`.
    pub(crate) fn obey(
        &mut self,
        AdminCommand(address, change): &AdminCommand,
        now: Millis,
    ) -> Result<(), &'static str> {
        match change {
            Change::Setup(_) | Change::Freeze(_) => self.check_receiver(address)?,
            _ => self.check_era(address)?,
        }
        match *change {
            Change::Setup(ref new) => self.end_repair(new)?,
            Change::Freeze(era) => self.promised = self.promised.max(era),
            Change::Join(id, ref row) => self.join(id, row)?,
            Change::Retire(id, next) => self.retire(id, next)?,
            Change::Forget(id) => self.forget(id)?,
            Change::Plan(ref plan) => self.plan(plan)?,
            Change::Release(slots, to) => self.release(slots, to, now),
            Change::Handover(it) if self.moves.outgoing == Some(it) => {
                self.learn(it.slots, Claim(it.to, it.epoch), now)
            }
            Change::Handover(_) => {}
            Change::Sweep(_, sent) => self.moves.sent_bytes = self.moves.sent_bytes.max(sent),
            Change::DropKept => self.kept.clear(),
        }
        Ok(())
    }

    fn end_repair(&mut self, new: &Self) -> Result<(), &'static str> {
        if new.era == self.era {
            return Ok(());
        }
        if new.era != self.promised && !planted!("overtaken-repair-takes-effect") {
            return Err("ERR a later repair has begun: let that end, or repeat this one");
        }
        let old = core::mem::replace(self, new.clone());
        self.moves.sent_bytes = old.moves.sent_bytes;
        self.take_later_rows(&old);
        Ok(())
    }

    fn join(&mut self, id: GroupId, row: &Group) -> Result<(), &'static str> {
        match self.groups.get(&id) {
            Some(known) if known.cluster == row.cluster => return Ok(()),
            _ if id != self.next || self.retiring.is_some() => return Err(OVERTAKEN),
            _ if self.groups.len() == MAX_GROUPS || id == GroupId::MAX => {
                return Err("ERR a sharded cluster has at most 1000 groups, and 65535 in its life");
            }
            _ => self.next += 1,
        }
        self.groups.insert(id, row.clone());
        Ok(())
    }

    fn retire(&mut self, id: GroupId, next: GroupId) -> Result<(), &'static str> {
        if self.groups.len() == 1 {
            return Err("ERR the last group cannot be removed");
        }
        if next != self.next || self.retiring.is_some_and(|it| it != id) || !self.groups.contains_key(&id) {
            return Err(OVERTAKEN);
        }
        self.retiring = Some(id);
        self.moves.plan.retain(|(_, to)| *to != id);
        Ok(())
    }

    fn forget(&mut self, id: GroupId) -> Result<(), &'static str> {
        if self.groups.contains_key(&id) && (self.retiring != Some(id) || self.relies_on(id)) {
            return Err("ERR the group still has slots: repeat the command");
        }
        if id == self.own && !self.kept.is_empty() {
            return Err("ERR the group keeps keys from a repair: see 'quorate shard drop'");
        }
        if id == self.own {
            self.is_removed = true;
        } else if self.groups.remove(&id).is_some() {
            self.unreached.remove(&id);
            self.retiring = None;
        }
        Ok(())
    }

    /// Returns whether, according to this table, the group `id` holds slots or is the target of this group's
    /// outgoing migration.
    pub(crate) fn relies_on(&self, id: GroupId) -> bool {
        self.ranges().chain(self.moves.outgoing.map(|it| (it.slots, it.to))).any(|it| it.1 == id)
    }
}
