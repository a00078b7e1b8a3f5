//! Which group holds each slot, and where the groups are.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::Moves;
use super::news::{self, Address};
use super::slots::{Claim, Claims, Epoch, Slots};
use crate::address::{is_separator, split_address};
use crate::raft::{LogIndex, NodeId, Term};
use crate::slot::SLOTS;

/// The number of a group, from 0. None is given twice.
pub type GroupId = u16;

/// The most groups. Each leader talks to all others.
pub const MAX_GROUPS: usize = 1000;

/// The most members of a row, and the most bytes of an address or an error.
const MAX_MEMBERS: usize = 32;
pub(crate) const MAX_TEXT: usize = 300;

/// A sharded cluster as one group knows it. It is a part of that group's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Table {
    /// Names the sharded cluster.
    pub id: u128,
    /// The secret of the hashes of all groups.
    pub(crate) seed: u128,
    /// The group whose table this is.
    pub own: GroupId,
    pub(crate) claims: Claims,
    /// The slots that leave this group, or arrive.
    pub moves: Moves,
    /// The epoch that the last repair has given to all slots, and that of the last one that has begun.
    pub(crate) era: Epoch,
    pub(crate) promised: Epoch,
    /// The number of the next new group.
    pub(crate) next: GroupId,
    /// The group that is being removed.
    pub retiring: Option<GroupId>,
    /// Whether this group has been removed. It only redirects clients then.
    pub is_removed: bool,
    /// A row for each group.
    pub groups: BTreeMap<GroupId, Group>,
    /// The groups that its leader cannot reach, each with the last error.
    pub unreached: BTreeMap<GroupId, String>,
    /// See [`kept`](Self::kept). Always empty below level 3 of the store, so older builds can read the table.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) kept: Vec<Slots>,
}

/// What a group has said of itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Group {
    /// The id of its cluster. A restore makes another one, which serves nothing until it stands here.
    pub cluster: u128,
    /// Grows whenever that id is replaced.
    pub generation: u64,
    /// The entry of its own log that has written the row or has brought it slots, or 0 for an operator.
    pub index: LogIndex,
    /// Its leader, which is among the members.
    pub leader: NodeId,
    /// The term of that leader.
    pub term: Term,
    /// Its nodes.
    pub members: BTreeMap<NodeId, Member>,
    /// Of its users, its functions and its settings.
    pub(crate) digests: [u64; 3],
    /// Whether the group has slots that are planned to leave. Always `false` below level 3 of the store.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(crate) has_plan: bool,
}

/// A node of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Member {
    /// Its `host:port` for clients.
    pub address: String,
    /// Whether its leader would send clients there.
    pub is_up: bool,
}

impl Group {
    /// The row of a cluster with these client addresses, until its leader writes its own.
    pub fn new(cluster: u128, leader: NodeId, addresses: impl IntoIterator<Item = (NodeId, String)>) -> Self {
        let members =
            addresses.into_iter().map(|(id, address)| (id, Member { address, is_up: true })).collect();
        Self { cluster, generation: 0, index: 0, leader, term: 0, members, digests: [0; 3], has_plan: false }
    }

    /// The addresses of its members, that of the leader first.
    pub fn addresses(&self) -> impl Iterator<Item = &str> + Clone {
        let others = self.members.iter().filter(|(id, _)| **id != self.leader).map(|(_, it)| it);
        self.members.get(&self.leader).into_iter().chain(others).map(|it| &*it.address)
    }

    /// A later row has a higher one.
    pub fn version(&self) -> (u64, LogIndex) {
        (self.generation, self.index)
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.members.len() <= MAX_MEMBERS
            && self.members.contains_key(&self.leader)
            && self.addresses().all(|it| it.len() <= MAX_TEXT && !it.contains(is_separator))
    }
}

impl Table {
    /// The most bytes of an encoded table.
    pub(crate) const MAX_ENCODED: usize = MAX_GROUPS * (MAX_MEMBERS + 2) * 2 * MAX_TEXT;

    /// The table of group 0, if these groups have equal shares. `id` and `seed` are random numbers.
    pub fn new(id: u128, seed: u128, groups: Vec<Group>) -> Self {
        let (count, groups): (_, BTreeMap<_, _>) = (groups.len(), (0..GroupId::MAX).zip(groups).collect());
        // Rounded as by `redis-cli --cluster create`.
        let first = |group: &GroupId| {
            (((usize::from(*group) * usize::from(SLOTS) + count / 2) / count) as u16, Claim(*group, 0))
        };
        Self {
            id,
            seed,
            own: 0,
            claims: Claims(groups.keys().map(first).collect()),
            moves: Moves::default(),
            era: 0,
            promised: 0,
            next: count as GroupId,
            retiring: None,
            is_removed: false,
            groups,
            unreached: BTreeMap::new(),
            kept: Vec::new(),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        news::encode(self)
    }

    /// Reads the reply to `SHARD TABLE`. `None` if it is no valid table.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        news::decode(bytes).filter(Self::is_valid)
    }

    pub(crate) fn is_valid(&self) -> bool {
        let Moves { plan, outgoing, incoming, stall, .. } = &self.moves;
        let named = self.claims.0.iter().map(|(_, it)| it.0).chain(self.unreached.keys().copied());
        self.claims.is_valid()
            && named.chain([self.own]).chain(outgoing.map(|it| it.to)).all(|id| self.groups.contains_key(&id))
            && self.groups.len() <= MAX_GROUPS
            && self.groups.iter().all(|(id, it)| *id < self.next && it.is_valid())
            && super::moves::is_ordered(plan)
            && self.kept.iter().all(|it| it.is_valid())
            && self.kept.is_sorted_by(|one, next| one.1 < next.0)
            && incoming.values().map(|it| &it.0).chain(outgoing).all(|it| it.slots.is_valid())
            && self
                .unreached
                .values()
                .chain(stall)
                .all(|it| it.len() <= MAX_TEXT && !it.contains(char::is_control))
    }

    /// All slots in ranges, each with its holder.
    pub fn ranges(&self) -> impl Iterator<Item = (Slots, GroupId)> {
        super::slots::joined(self.claims.within(Slots::ALL).map(|(slots, it)| (slots, it.0))).into_iter()
    }

    /// The slots of this group, also those that are leaving.
    pub fn held(&self) -> impl Iterator<Item = (Slots, Epoch)> {
        self.claims.within(Slots::ALL).filter(|(_, it)| it.0 == self.own).map(|(slots, it)| (slots, it.1))
    }

    /// A number that grows whenever this table learns of a move or a repair, and never falls.
    ///
    /// A move raises the epochs of its slots. A repair sets all epochs to its era, whose upper half counts repairs. So
    /// a repair has to outweigh the moves before it, and does for up to 16,384 moves of every slot.
    pub(crate) fn changes(&self) -> u64 {
        let moves = |(slots, claim): (Slots, Claim)| {
            claim.1.saturating_sub(self.era).saturating_mul(slots.iter().len() as u64)
        };
        self.claims.within(Slots::ALL).map(moves).fold(self.era >> 32 << 28, u64::saturating_add)
    }

    /// The ranges of one group, such as `0-99 200-299`.
    pub fn slots_of(&self, group: GroupId) -> String {
        let own = self.ranges().filter(|it| it.1 == group);
        own.map(|(slots, _)| format!("{slots}")).collect::<Vec<_>>().join(" ")
    }

    /// The group that holds a slot.
    #[inline]
    pub fn holder(&self, slot: u16) -> GroupId {
        self.claims.of(slot).0
    }

    /// The error that sends a client to another group. `None` if this one holds the slot.
    #[inline]
    pub(crate) fn redirect(&self, slot: u16) -> Option<String> {
        Some(self.holder(slot)).filter(|it| *it != self.own).map(|holder| self.moved(slot, holder))
    }

    pub(crate) fn moved(&self, slot: u16, to: GroupId) -> String {
        let (host, port) = split_address(self.groups[&to].addresses().next().unwrap_or_default());
        format!("MOVED {slot} {host}:{port}")
    }

    /// The epoch that the last repair has given to all slots, or 0 before the first one. Groups with the same era
    /// have seen the same repairs.
    pub fn era(&self) -> Epoch {
        self.era
    }

    /// Whether a repair has begun, and has not ended.
    pub fn is_frozen(&self) -> bool {
        self.promised > self.era
    }

    /// Whether this cluster is no group any more: it was removed, given up, or replaced by a restored copy.
    pub fn has_left(&self) -> bool {
        self.is_removed || self.is_of(0)
    }

    /// Whether slots move, or are planned to, in any group that this one can reach.
    pub fn knows_of_moves(&self) -> bool {
        self.moves.are_open()
            || self.groups.iter().any(|(id, it)| it.has_plan && !self.unreached.contains_key(id))
    }

    /// Whether a group was removed, or given up.
    pub(crate) fn has_forgotten(&self, id: GroupId) -> bool {
        if id == self.own { self.is_removed } else { id < self.next && !self.groups.contains_key(&id) }
    }

    pub(crate) fn take_later_rows(&mut self, other: &Self) {
        for (id, row) in &mut self.groups {
            other.groups.get(id).filter(|it| it.version() > row.version()).inspect(|it| row.clone_from(it));
        }
    }

    pub(crate) fn address_of(&self, group: GroupId) -> Address {
        Address { id: self.id, group, era: self.era }
    }

    pub(crate) fn check_receiver(&self, to: &Address) -> Result<(), &'static str> {
        let other = "ERR it is a group of another sharded cluster, or has another number there";
        ((to.id, to.group) == (self.id, self.own)).then_some(()).ok_or(other)
    }

    /// Slots change hands only between groups that have seen the same repairs.
    pub(crate) fn check_era(&self, to: &Address) -> Result<(), &'static str> {
        self.check_receiver(to)?;
        let is_frozen = self.is_frozen() && !planted!("slots-move-during-a-repair");
        (to.era == self.era && !is_frozen)
            .then_some(())
            .ok_or("ERR a repair has not ended: repeat 'quorate shard repair'")
    }

    /// Whether the cluster with this id is the group, and not a restored copy of it.
    pub fn is_of(&self, cluster: u128) -> bool {
        self.groups.get(&self.own).is_some_and(|it| it.cluster == cluster)
    }

    /// What is wrong with moves and with the other groups, a sentence each.
    pub fn warnings(&self) -> Vec<String> {
        if self.is_removed {
            return alloc::vec!["this group has been removed: stop its nodes".into()];
        }
        let mut all: Vec<_> =
            self.unreached.iter().map(|(id, why)| format!("group {id} cannot be reached: {why}")).collect();
        all.extend(self.stuck());
        all.extend(self.kept_warning());
        all.extend(
            self.retiring
                .map(|id| format!("group {id} is being removed: 'quorate shard remove {id}' ends that")),
        );
        let mut reported = self.groups.iter().filter(|(_, it)| it.index > 0);
        let Some((first, model)) = reported.next() else { return all };
        for (id, row) in reported {
            let kinds = ["users", "functions", "settings"].iter().zip(row.digests.iter().zip(model.digests));
            all.extend(kinds.filter(|(_, (own, other))| *own != other).map(|(kind, _)| {
                let cure = if *kind == "settings" { "quorate config" } else { "quorate shard sync" };
                format!("group {id} has other {kind} than group {first}: see '{cure}'")
            }));
        }
        all
    }
}
