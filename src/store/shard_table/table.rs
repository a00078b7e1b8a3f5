//! The shard table: the group that holds each slot, and the members and addresses of each group.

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

/// The id of a group. Ids count up from 0, and are never reused.
pub type GroupId = u16;

/// The maximum number of groups in a sharded cluster. Each leader sends gossip to every other group.
pub const MAX_GROUPS: usize = 1000;

/// `MAX_MEMBERS` limits the members in a group's description. `MAX_TEXT` limits the bytes of an address or an
/// error message in the table.
const MAX_MEMBERS: usize = 32;
pub(crate) const MAX_TEXT: usize = 300;

/// The shard table: one group's knowledge of the sharded cluster. It is part of that group's replicated state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Table {
    /// The random id of the sharded cluster.
    pub id: u128,
    /// The secret seed for hashing keys, which all groups share.
    pub(crate) seed: u128,
    /// The id of the group that stores this table.
    pub own: GroupId,
    pub(crate) claims: Claims,
    /// The slot migrations from and to this group.
    pub moves: Moves,
    /// `era` is the epoch that the last completed repair gave to all slots. `promised` is the era of the last
    /// repair that has begun, and is higher than `era` while that repair is unfinished.
    pub(crate) era: Epoch,
    pub(crate) promised: Epoch,
    /// The id that the next added group will get.
    pub(crate) next: GroupId,
    /// The group that is being removed from the sharded cluster, if there is any.
    pub retiring: Option<GroupId>,
    /// Whether this group has been removed from the sharded cluster. A removed group only redirects clients.
    pub is_removed: bool,
    /// The description of each group, including this group.
    pub groups: BTreeMap<GroupId, Group>,
    /// The groups that this group's leader cannot reach, each with the error message.
    pub unreached: BTreeMap<GroupId, String>,
    /// The slots of other groups whose keys this group keeps after a repair. See [`kept`](Self::kept). Always
    /// empty below feature level 3, so that older builds can read the table.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) kept: Vec<Slots>,
}

/// The description of a group, as the group has reported it: its cluster id, leader and members. The code also
/// calls this the group's *row* in the shard table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Group {
    /// The id of the group's Raft cluster. A cluster restored from a backup has a new id, and serves no keys
    /// until a repair records that id here.
    pub cluster: u128,
    /// A counter that grows whenever a repair replaces the group's cluster id or all of its addresses.
    pub generation: u64,
    /// The index of the entry in the group's own log that last changed this description or brought the group
    /// slots. It is 0 if an operator wrote the description.
    pub index: LogIndex,
    /// The group's leader, which is one of `members`.
    pub leader: NodeId,
    /// The Raft term of the group's leader.
    pub term: Term,
    /// The nodes of the group.
    pub members: BTreeMap<NodeId, Member>,
    /// Checksums of the group's users, functions and settings, which reveal differences between groups.
    pub(crate) digests: [u64; 3],
    /// Whether the group has slots that are planned to migrate away. Always `false` below feature level 3.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(crate) has_plan: bool,
}

/// A node of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Member {
    /// The `host:port` at which the node accepts clients.
    pub address: String,
    /// Whether the group's leader considers the node fit to serve clients.
    pub is_up: bool,
}

impl Group {
    /// Creates the description of a cluster with the given client addresses. This initial description is used
    /// until the cluster's leader reports its own.
    pub fn new(cluster: u128, leader: NodeId, addresses: impl IntoIterator<Item = (NodeId, String)>) -> Self {
        let members =
            addresses.into_iter().map(|(id, address)| (id, Member { address, is_up: true })).collect();
        Self { cluster, generation: 0, index: 0, leader, term: 0, members, digests: [0; 3], has_plan: false }
    }

    /// Returns the client addresses of the group's members, starting with the leader.
    pub fn addresses(&self) -> impl Iterator<Item = &str> + Clone {
        let others = self.members.iter().filter(|(id, _)| **id != self.leader).map(|(_, it)| it);
        self.members.get(&self.leader).into_iter().chain(others).map(|it| &*it.address)
    }

    /// Returns the version of this description. Of two descriptions of the same group, the newer has the higher
    /// version.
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
    /// The maximum size of an encoded table in bytes.
    pub(crate) const MAX_ENCODED: usize = MAX_GROUPS * (MAX_MEMBERS + 2) * 2 * MAX_TEXT;

    /// Creates group 0's table for a new sharded cluster, in which `groups` hold equal shares of the slots.
    /// `id` and `seed` must be random numbers.
    pub fn new(id: u128, seed: u128, groups: Vec<Group>) -> Self {
        let (count, groups): (_, BTreeMap<_, _>) = (groups.len(), (0..GroupId::MAX).zip(groups).collect());
        // Round the range boundaries in the same way as `redis-cli --cluster create`.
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

    /// Decodes the reply to `SHARD TABLE`. Returns `None` if the reply is not a valid table.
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

    /// Returns all slots as contiguous ranges, each with the group that holds it.
    pub fn ranges(&self) -> impl Iterator<Item = (Slots, GroupId)> {
        super::slots::joined(self.claims.within(Slots::ALL).map(|(slots, it)| (slots, it.0))).into_iter()
    }

    /// Returns the slot ranges that this group holds, each with its epoch. Slots that are migrating away are
    /// included.
    pub fn held(&self) -> impl Iterator<Item = (Slots, Epoch)> {
        self.claims.within(Slots::ALL).filter(|(_, it)| it.0 == self.own).map(|(slots, it)| (slots, it.1))
    }

    /// Returns a counter that grows whenever this table learns of a migration or a repair, and never decreases.
    ///
    /// Each migration adds one for each of its slots, because it raises their epochs. A repair resets all
    /// epochs to its era, which erases that sum, so the repair itself must add more. The upper 32 bits of the
    /// era count the repairs, and each repair adds 2^28. That is enough for up to 16,384 migrations of every
    /// slot between two repairs.
    pub(crate) fn changes(&self) -> u64 {
        let moves = |(slots, claim): (Slots, Claim)| {
            claim.1.saturating_sub(self.era).saturating_mul(slots.iter().len() as u64)
        };
        self.claims.within(Slots::ALL).map(moves).fold(self.era >> 32 << 28, u64::saturating_add)
    }

    /// Formats the slot ranges that `group` holds, such as `0-99 200-299`.
    pub fn slots_of(&self, group: GroupId) -> String {
        let own = self.ranges().filter(|it| it.1 == group);
        own.map(|(slots, _)| format!("{slots}")).collect::<Vec<_>>().join(" ")
    }

    /// Returns the group that holds `slot`, according to this table.
    #[inline]
    pub fn holder(&self, slot: u16) -> GroupId {
        self.claims.of(slot).0
    }

    /// Returns the `MOVED` error that redirects a client to the holder of `slot`, or `None` if this group holds
    /// the slot.
    #[inline]
    pub(crate) fn redirect(&self, slot: u16) -> Option<String> {
        Some(self.holder(slot)).filter(|it| *it != self.own).map(|holder| self.moved(slot, holder))
    }

    pub(crate) fn moved(&self, slot: u16, to: GroupId) -> String {
        let (host, port) = split_address(self.groups[&to].addresses().next().unwrap_or_default());
        format!("MOVED {slot} {host}:{port}")
    }

    /// Returns the table's *era*: the epoch that the last repair gave to all slots, or 0 before the first
    /// repair. Groups with the same era have seen the same repairs.
    pub fn era(&self) -> Epoch {
        self.era
    }

    /// Returns whether a repair has begun and not yet completed. No slot can migrate during that time.
    pub fn is_frozen(&self) -> bool {
        self.promised > self.era
    }

    /// Returns whether this cluster has left the sharded cluster, because it was removed, given up, or replaced
    /// by a restored copy.
    pub fn has_left(&self) -> bool {
        self.is_removed || self.is_of(0)
    }

    /// Returns whether a migration is running or planned in this group, or in any group that this group can
    /// reach.
    pub fn knows_of_moves(&self) -> bool {
        self.moves.are_open()
            || self.groups.iter().any(|(id, it)| it.has_plan && !self.unreached.contains_key(id))
    }

    /// Returns whether the group `id` was removed, or was given up by a repair.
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

    /// Checks that a message is addressed to this group, that its sender has seen the same repairs, and that no
    /// repair is in progress. Slots may change their holder only under these conditions.
    pub(crate) fn check_era(&self, to: &Address) -> Result<(), &'static str> {
        self.check_receiver(to)?;
        let is_frozen = self.is_frozen() && !planted!("slots-move-during-a-repair");
        (to.era == self.era && !is_frozen)
            .then_some(())
            .ok_or("ERR a repair has not ended: repeat 'quorate shard repair'")
    }

    /// Returns whether `cluster` is the cluster id that the table records for its own group. This is false for
    /// a restored copy that has not been repaired.
    pub fn is_of(&self, cluster: u128) -> bool {
        self.groups.get(&self.own).is_some_and(|it| it.cluster == cluster)
    }

    /// Returns a warning for each problem with migrations or with other groups, as sentences for an operator.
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
