//! The configuration: who the members are, where to reach them, and which disk each of them has.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{LogIndex, NodeId};

/// The most members of a cluster, learners included.
pub const MAX_MEMBERS: usize = 128;

/// The longest address in bytes.
pub const MAX_ADDRESS: usize = 255;

/// The name of one disk: 128 random bits, drawn when a data directory is created. A node with
/// another disk is another voter, even with the same [`NodeId`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct DiskId(pub u128);

impl fmt::Debug for DiskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Display for DiskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// One member of the cluster. The core stores the addresses and never uses them.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Member {
    /// The disk. Votes and acknowledgements count only from this one.
    pub disk: DiskId,
    /// The address for peers, `host:port`.
    pub peer_address: String,
    /// The address for clients, `host:port`.
    pub client_address: String,
}

/// The members, and the majorities that a decision needs (§6; dissertation §4.3).
///
/// Outside a joint configuration `outgoing` is empty. A member in neither list is a learner: it
/// receives the log and has no vote.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Configuration {
    /// All members, voters and learners.
    pub members: BTreeMap<NodeId, Member>,
    /// The voters; in a joint configuration those of the new half. Ascending, without duplicates.
    pub voters: Vec<NodeId>,
    /// The voters of the old half of a joint configuration, otherwise empty. Ascending, without
    /// duplicates.
    pub outgoing: Vec<NodeId>,
    /// Outgoing voters that become learners when the joint configuration is left.
    pub learners_next: Vec<NodeId>,
    /// Whether the leader leaves the joint configuration automatically when it is committed.
    pub auto_leave: bool,
}

impl Configuration {
    /// A configuration in which all `members` are voters.
    pub fn of_voters(members: BTreeMap<NodeId, Member>) -> Self {
        let voters = members.keys().copied().collect();
        Self { members, voters, ..Self::default() }
    }

    /// Whether this node is a member with this disk.
    pub fn names(&self, id: NodeId, disk: DiskId) -> bool {
        self.members.get(&id).is_some_and(|member| member.disk == disk)
    }

    /// Whether this id is a member with another disk. That is another node.
    pub(super) fn names_twin(&self, id: NodeId, disk: DiskId) -> bool {
        self.members.get(&id).is_some_and(|member| member.disk != disk)
    }

    /// Whether `id` has a vote in either half.
    pub fn is_voter(&self, id: NodeId) -> bool {
        self.voters.binary_search(&id).is_ok() || self.outgoing.binary_search(&id).is_ok()
    }

    /// The role of a node, for people: a voter, with the half if it is only in one; a learner; or
    /// "none".
    pub fn role(&self, id: NodeId) -> &'static str {
        match (self.voters.contains(&id), self.outgoing.contains(&id)) {
            _ if !self.members.contains_key(&id) => "none",
            (true, false) if self.is_joint() => "incoming voter",
            (true, _) => "voter",
            (false, true) => "outgoing voter",
            (false, false) => "learner",
        }
    }

    /// Whether this is a joint configuration.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// The CBOR form in an [`EntryKind::Configuration`](super::EntryKind::Configuration) entry.
    pub fn to_cbor(&self) -> Bytes {
        let mut out = Vec::new();
        // This cannot fail: a `Vec` accepts all bytes, and every field has a CBOR form.
        let written = ciborium::into_writer(self, &mut out);
        test_assert!(written.is_ok());
        out.into()
    }

    /// Reads all of `data`, as [`to_cbor`](Self::to_cbor) wrote it, and validates it.
    pub fn from_cbor(data: &[u8]) -> Result<Self, ConfigurationError> {
        let mut rest = data;
        let read: Self = ciborium::de::from_reader_with_recursion_limit(&mut rest, 16)
            .map_err(|_| ConfigurationError::Malformed)?;
        if !rest.is_empty() {
            return Err(ConfigurationError::Malformed);
        }
        read.validate()?;
        Ok(read)
    }

    /// Checks that lists are ordered and contain only members, that there is a voter, and that
    /// nothing is too long.
    pub fn validate(&self) -> Result<(), ConfigurationError> {
        if self.members.len() > MAX_MEMBERS {
            return Err(ConfigurationError::TooManyMembers);
        }
        let mut disks = BTreeSet::new();
        for (&id, member) in &self.members {
            if member.peer_address.len() > MAX_ADDRESS || member.client_address.len() > MAX_ADDRESS {
                return Err(ConfigurationError::LongAddress(id));
            }
            if !disks.insert(member.disk) {
                return Err(ConfigurationError::SameDisk(id));
            }
        }
        for list in [&self.voters, &self.outgoing, &self.learners_next] {
            if !list.is_sorted_by(|a, b| a < b) {
                return Err(ConfigurationError::Unordered);
            }
            if let Some(&stranger) = list.iter().find(|id| !self.members.contains_key(id)) {
                return Err(ConfigurationError::Stranger(stranger));
            }
        }
        if self.voters.is_empty() {
            return Err(ConfigurationError::NoVoters);
        }
        if self.members.contains_key(&NodeId(0)) {
            return Err(ConfigurationError::Stranger(NodeId(0)));
        }
        Ok(())
    }
}

/// Why a configuration is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConfigurationError {
    /// The bytes are not a configuration.
    Malformed,
    /// A list of nodes is not ascending.
    Unordered,
    /// A list contains a node that is not a member. 0 never is.
    Stranger(NodeId),
    /// There is no voter.
    NoVoters,
    /// More than [`MAX_MEMBERS`] members.
    TooManyMembers,
    /// An address of this member has more than [`MAX_ADDRESS`] bytes.
    LongAddress(NodeId),
    /// This member has the same disk as another one.
    SameDisk(NodeId),
}

impl fmt::Display for ConfigurationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed => f.write_str("the bytes are not a configuration"),
            Self::Unordered => f.write_str("a list of nodes in a configuration is not ascending"),
            Self::Stranger(id) => write!(f, "a configuration names node {id}, which cannot be in it"),
            Self::NoVoters => f.write_str("a configuration without voters"),
            Self::TooManyMembers => write!(f, "a configuration of more than {MAX_MEMBERS} members"),
            Self::LongAddress(id) => write!(f, "an address of node {id} is longer than {MAX_ADDRESS} bytes"),
            Self::SameDisk(id) => write!(f, "the disk of node {id} is another member's"),
        }
    }
}

impl core::error::Error for ConfigurationError {}

/// The configurations by log position (trap 16). Each takes effect when it is appended, and is
/// undone when its entry is cut.
#[derive(Debug, Clone)]
pub(super) struct Membership {
    /// Ascending by index. The first one applies from the log's base on.
    pub(super) history: Vec<(LogIndex, Configuration)>,
    nobody: Configuration,
    /// How often [`latest`](Self::latest) may have changed or was committed.
    changes: u64,
}

impl Membership {
    /// `configuration` applies from `index` on.
    pub(super) fn new(index: LogIndex, configuration: Configuration) -> Self {
        Self { history: [(index, configuration)].into(), nobody: Configuration::default(), changes: 0 }
    }

    /// Starts again with `configuration`, which applies from `index` on.
    pub(super) fn reset(&mut self, index: LogIndex, configuration: Configuration) {
        *self = Self { changes: self.changes + 1, ..Self::new(index, configuration) };
    }

    /// A number that grows whenever the current configuration may have changed or was committed.
    pub(super) fn changes(&self) -> u64 {
        self.changes
    }

    /// The current configuration.
    pub(super) fn latest(&self) -> &Configuration {
        self.history.last().map_or(&self.nobody, |(_, c)| c)
    }

    /// The configuration at `index`. `None` before the log's base.
    pub(super) fn at(&self, index: LogIndex) -> Option<&Configuration> {
        let later = self.history.partition_point(|(since, _)| *since <= index);
        self.history.get(later.checked_sub(1)?).map(|(_, c)| c)
    }

    /// The entry at `index` contains `configuration`.
    pub(super) fn push(&mut self, index: LogIndex, configuration: Configuration) {
        self.history.push((index, configuration));
        self.changes += 1;
    }

    /// The commit index moves from `before` to `commit`. Configurations that were replaced by a
    /// committed one are dropped.
    pub(super) fn committed(&mut self, before: LogIndex, commit: LogIndex) {
        let mut later = self.history.iter().rev().take_while(|(since, _)| *since > before);
        self.changes += u64::from(later.any(|(since, _)| *since <= commit));
    }

    /// The configuration at `index` and all later ones, oldest first.
    pub(super) fn since(&self, index: LogIndex) -> impl DoubleEndedIterator<Item = &Configuration> {
        let later = self.history.partition_point(|(since, _)| *since <= index);
        self.history.iter().skip(later.saturating_sub(1)).map(|(_, configuration)| configuration)
    }

    /// The log loses its entries from `from` on.
    pub(super) fn truncate(&mut self, from: LogIndex) {
        planted!("cut-configuration-stays" => return);
        let before = self.history.len();
        self.history.retain(|(since, _)| *since < from);
        self.changes += u64::from(self.history.len() != before);
    }

    /// The log's base moves to `index`.
    pub(super) fn compact(&mut self, index: LogIndex) {
        let later = self.history.partition_point(|(since, _)| *since <= index);
        self.history.drain(..later.saturating_sub(1));
    }

    /// The index of the last configuration.
    pub(super) fn latest_index(&self) -> LogIndex {
        self.history.last().map_or(0, |(since, _)| *since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters<const N: usize>(ids: [u64; N]) -> Configuration {
        let member = |id: u64| Member {
            disk: DiskId(u128::MAX - u128::from(id)),
            peer_address: "p".into(),
            client_address: "c".into(),
        };
        Configuration::of_voters(ids.into_iter().map(|id| (NodeId(id), member(id))).collect())
    }

    #[test]
    fn a_configuration_comes_back_from_its_entry() {
        let mut joint = voters([1, 2, 3]);
        joint.outgoing = [NodeId(1), NodeId(2)].into();
        joint.auto_leave = true;
        assert_eq!(Configuration::from_cbor(&joint.to_cbor()), Ok(joint));
    }

    #[test]
    fn a_role_says_in_which_half_a_voter_counts() {
        let mut joint = voters([1, 2, 3, 4]);
        joint.voters = [1, 2].map(NodeId).into();
        assert_eq!(joint.role(NodeId(1)), "voter");
        joint.outgoing = [2, 3].map(NodeId).into();
        let roles = [1, 2, 3, 4, 5].map(|id| joint.role(NodeId(id)));
        assert_eq!(roles, ["incoming voter", "voter", "outgoing voter", "learner", "none"]);
    }

    #[test]
    fn nonsense_is_refused() {
        let good = voters([1, 2]);
        let image = good.to_cbor();
        for cut in 0..image.len() {
            assert_eq!(Configuration::from_cbor(&image[..cut]), Err(ConfigurationError::Malformed));
        }
        let mut long = image.to_vec();
        long.push(0);
        assert_eq!(Configuration::from_cbor(&long), Err(ConfigurationError::Malformed));
        let with = |change: fn(&mut Configuration)| {
            let mut c = good.clone();
            change(&mut c);
            Configuration::from_cbor(&c.to_cbor())
        };
        assert_eq!(with(|c| c.voters.reverse()), Err(ConfigurationError::Unordered));
        assert_eq!(with(|c| c.voters.clear()), Err(ConfigurationError::NoVoters));
        assert_eq!(with(|c| c.outgoing.push(NodeId(9))), Err(ConfigurationError::Stranger(NodeId(9))));
    }

    #[test]
    fn trap_16_truncation_restores_the_earlier_configuration() {
        let mut membership = Membership::new(0, Configuration::default());
        membership.push(1, voters([1, 2, 3]));
        membership.push(5, voters([1, 2, 4]));
        assert_eq!(membership.at(4), Some(&voters([1, 2, 3])));
        assert_eq!(membership.at(5), Some(&voters([1, 2, 4])));
        membership.truncate(5);
        assert_eq!(membership.latest(), &voters([1, 2, 3]));
    }

    #[test]
    fn trap_16_each_configuration_change_is_counted() {
        type Step = fn(&mut Membership);
        let mut membership = Membership::new(0, voters([1]));
        let steps: [(Step, bool); 7] = [
            (|m| m.push(1, voters([1, 2])), true),
            (|m| m.truncate(2), false),
            (|m| m.push(5, voters([1, 2, 3])), true),
            (|m| m.compact(4), false),
            (|m| m.truncate(5), true),
            (|m| m.compact(4), false),
            (|m| m.reset(9, voters([3])), true),
        ];
        for (number, (step, changes)) in steps.into_iter().enumerate() {
            let before = (membership.latest().clone(), membership.changes());
            step(&mut membership);
            assert_eq!(*membership.latest() != before.0, changes, "step {number}");
            assert_eq!(membership.changes() > before.1, changes, "step {number}");
        }
    }

    #[test]
    fn compaction_keeps_the_base_configuration() {
        let mut membership = Membership::new(0, Configuration::default());
        membership.push(1, voters([1]));
        membership.push(5, voters([1, 2]));
        membership.compact(4);
        assert_eq!(membership.at(4), Some(&voters([1])));
        assert_eq!(membership.at(0), None);
        membership.compact(5);
        assert_eq!(membership.at(4), None);
        assert_eq!(membership.latest(), &voters([1, 2]));
    }
}
