//! Which group holds each slot, and where the groups are.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::news::{self, Kind};
use crate::checksum;
use crate::command::Call;
use crate::gateway::{is_separator, serves, split_address};
use crate::kv::KvStore;
use crate::node::Status;
use crate::raft::{LogIndex, NodeId, Term};
use crate::replica::Catalog;
use crate::slot::SLOTS;

/// The number of a group, from 0.
pub type GroupId = u16;

/// The most groups. Each leader talks to all others.
pub const MAX_GROUPS: usize = 1000;

/// The most members of a row, and the most bytes of an address or an error.
const MAX_MEMBERS: usize = 32;
pub(super) const MAX_TEXT: usize = 300;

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
    /// The first slot of each range, with its holder.
    ranges: Vec<(u16, GroupId)>,
    /// A row for each group.
    pub groups: BTreeMap<GroupId, Group>,
    /// The groups that its leader cannot reach, each with the last error.
    pub unreached: BTreeMap<GroupId, String>,
}

/// What a group has said of itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Group {
    /// The id of its cluster. A restore makes another one, which serves nothing until it stands here.
    pub cluster: u128,
    /// How often that id was replaced.
    pub generation: u64,
    /// The entry of its own log that has written the row, or 0 for an operator.
    pub index: LogIndex,
    /// Its leader, which is among the members.
    pub leader: NodeId,
    /// The term of that leader.
    pub term: Term,
    /// Its nodes.
    pub members: BTreeMap<NodeId, Member>,
    /// Of its users, its functions and its settings.
    digests: [u64; 3],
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
        Self { cluster, generation: 0, index: 0, leader, term: 0, members, digests: [0; 3] }
    }

    /// The row of the group that `node` leads.
    pub fn led_by(node: &Status, catalog: &Catalog, store: &KvStore) -> Self {
        let digest = |prefix: &[u8]| {
            let records = catalog.iter().filter(|(name, _)| name.starts_with(prefix));
            records.flat_map(<[_; 2]>::from).fold(0, |sum, bytes| checksum::wide(bytes, sum) as u64)
        };
        let addresses = node.members.iter().map(|(id, it)| (*id, it.client.clone()));
        let mut row = Self::new(node.cluster.unwrap_or(0), node.id, addresses);
        row.members.iter_mut().for_each(|(id, it)| it.is_up = serves(node, *id));
        row.term = node.raft.as_ref().map_or(0, |it| it.term);
        row.digests = [digest(Catalog::USER), store.sources.libraries.digest as u64, digest(b"config/")];
        row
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

    fn is_valid(&self) -> bool {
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
            (((usize::from(*group) * usize::from(SLOTS) + count / 2) / count) as u16, *group)
        };
        Self {
            id,
            seed,
            own: 0,
            ranges: groups.keys().map(first).collect(),
            groups,
            unreached: BTreeMap::new(),
        }
    }

    /// The argument of `SHARD SETUP`.
    pub fn encode(&self) -> Vec<u8> {
        news::encode(self)
    }

    /// Reads the reply to `SHARD TABLE`. `None` if it is no valid table.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        news::decode(bytes).filter(Self::is_valid)
    }

    /// `SHARD SETUP` as a command of the store.
    pub fn setup(&self) -> Call {
        Kind::Setup.call(&self.encode(), true)
    }

    pub(crate) fn is_valid(&self) -> bool {
        matches!(self.ranges[..], [(0, _), ..])
            && self.ranges.is_sorted_by(|one, next| one.0 < next.0 && next.0 < SLOTS)
            && self
                .ranges
                .iter()
                .map(|it| &it.1)
                .chain([&self.own])
                .chain(self.unreached.keys())
                .all(|it| self.groups.contains_key(it))
            && self.groups.iter().all(|(id, it)| usize::from(*id) < MAX_GROUPS && it.is_valid())
            && self.unreached.values().all(|it| it.len() <= MAX_TEXT && !it.contains(char::is_control))
    }

    /// The first and the last slot of each range, with its holder.
    pub fn ranges(&self) -> impl Iterator<Item = ([u16; 2], GroupId)> {
        let ends = self.ranges.iter().skip(1).map(|it| it.0).chain([SLOTS]);
        self.ranges.iter().zip(ends).map(|(&(first, holder), end)| ([first, end - 1], holder))
    }

    /// The ranges of one group, such as `0-99 200-299`.
    pub fn slots_of(&self, group: GroupId) -> String {
        let own = self.ranges().filter(|it| it.1 == group);
        own.map(|([first, last], _)| format!("{first}-{last}")).collect::<Vec<_>>().join(" ")
    }

    /// The group that holds a slot.
    pub fn holder(&self, slot: u16) -> GroupId {
        self.ranges[self.ranges.partition_point(|it| it.0 <= slot) - 1].1
    }

    /// The error with this `code` that sends a client to another group. `None` if this one holds the slot.
    #[inline]
    pub(crate) fn redirect(&self, code: &str, slot: u16) -> Option<String> {
        let holder = Some(self.holder(slot)).filter(|it| *it != self.own)?;
        let (host, port) = split_address(self.groups[&holder].addresses().next().unwrap_or_default());
        Some(format!("{code} {slot} {host}:{port}"))
    }

    /// Whether the cluster with this id is the group, and not a restored copy of it.
    pub fn is_of(&self, cluster: u128) -> bool {
        self.groups.get(&self.own).is_some_and(|it| it.cluster == cluster)
    }

    /// What is wrong with the other groups, a sentence each.
    pub fn warnings(&self) -> Vec<String> {
        let mut all: Vec<_> =
            self.unreached.iter().map(|(id, why)| format!("group {id} cannot be reached: {why}")).collect();
        let mut reported = self.groups.iter().filter(|(_, it)| it.index > 0);
        let Some((first, model)) = reported.next() else { return all };
        for (id, row) in reported {
            let kinds = ["users", "functions", "settings"].iter().zip(row.digests.iter().zip(model.digests));
            all.extend(
                kinds
                    .filter(|(_, (own, other))| *own != other)
                    .map(|(kind, _)| format!("group {id} has other {kind} than group {first}")),
            );
        }
        all
    }
}
