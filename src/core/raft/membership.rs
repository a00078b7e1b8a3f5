//! Cluster configurations: the members, their addresses and disk ids, and which of them vote. `Membership`
//! tracks which configuration is in effect at each log index.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{LogIndex, NodeId};

/// The maximum number of members in a cluster, including learners.
pub const MAX_MEMBERS: usize = 128;

/// The maximum length of a member's address, in bytes.
pub const MAX_ADDRESS: usize = 255;

/// The id of a node's disk: 128 random bits, generated when the data directory is created. A node with a
/// different disk is a different voter, even if it has the same [`NodeId`].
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

/// A member of the cluster. The Raft core only stores the addresses, for the embedder to use.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Member {
    /// The id of the member's disk. Votes and acknowledgements count only if they come from a node with this
    /// disk.
    pub disk: DiskId,
    /// The address that peers connect to, as `host:port`.
    pub peer_address: String,
    /// The address that clients connect to, as `host:port`.
    pub client_address: String,
}

/// The members of a cluster, and the sets of voters whose majorities decide (§6; dissertation §4.3).
///
/// `outgoing` is empty unless the configuration is joint. A member that is in neither `voters` nor `outgoing`
/// is a learner, which receives the log but has no vote.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Configuration {
    /// All members, voters and learners.
    pub members: BTreeMap<NodeId, Member>,
    /// The voters, sorted and without duplicates. In a joint configuration, these are the new voters.
    pub voters: Vec<NodeId>,
    /// The old voters of a joint configuration, sorted and without duplicates. Empty if the configuration is
    /// not joint.
    pub outgoing: Vec<NodeId>,
    /// Outgoing voters that become learners when the joint configuration is left.
    pub learners_next: Vec<NodeId>,
    /// Whether the leader leaves the joint configuration automatically when it is committed.
    pub auto_leave: bool,
}

impl Configuration {
    /// Creates a configuration in which all `members` are voters.
    pub fn of_voters(members: BTreeMap<NodeId, Member>) -> Self {
        let voters = members.keys().copied().collect();
        Self { members, voters, ..Self::default() }
    }

    /// Returns whether `id` is a member and has the disk id `disk`.
    pub fn names(&self, id: NodeId, disk: DiskId) -> bool {
        self.members.get(&id).is_some_and(|member| member.disk == disk)
    }

    /// Returns whether `id` is a member with a disk id other than `disk`. Such a member is a different node
    /// that uses the same id.
    pub(super) fn names_twin(&self, id: NodeId, disk: DiskId) -> bool {
        self.members.get(&id).is_some_and(|member| member.disk != disk)
    }

    /// Returns whether `id` is a voter. In a joint configuration, both old and new voters count.
    pub fn is_voter(&self, id: NodeId) -> bool {
        self.voters.binary_search(&id).is_ok() || self.outgoing.binary_search(&id).is_ok()
    }

    /// Returns the role of `id` for display: "voter", "learner", or "none" for a non-member. In a joint
    /// configuration, a node that is only a new or only an old voter is an "incoming voter" or an "outgoing
    /// voter".
    pub fn role(&self, id: NodeId) -> &'static str {
        match (self.voters.contains(&id), self.outgoing.contains(&id)) {
            _ if !self.members.contains_key(&id) => "none",
            (true, false) if self.is_joint() => "incoming voter",
            (true, _) => "voter",
            (false, true) => "outgoing voter",
            (false, false) => "learner",
        }
    }

    /// Returns whether this is a joint configuration.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Encodes the configuration as CBOR, for an [`EntryKind::Configuration`](super::EntryKind::Configuration)
    /// entry.
    pub fn to_cbor(&self) -> Bytes {
        let mut out = Vec::new();
        // This cannot fail: a `Vec` accepts all bytes, and every field has a CBOR form.
        let written = ciborium::into_writer(self, &mut out);
        test_assert!(written.is_ok());
        out.into()
    }

    /// Decodes and validates a configuration that [`to_cbor`](Self::to_cbor) wrote. Trailing bytes are an
    /// error.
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

    /// Checks that the node lists are sorted and contain only members, that there is at least one voter, that
    /// disk ids are unique, and that the size limits are respected.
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
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum ConfigurationError {
    /// The bytes cannot be decoded as a configuration.
    Malformed,
    /// A list of node ids is not sorted, or contains a duplicate.
    Unordered,
    /// A list of node ids contains a node that is not a member, or a member has the invalid id 0.
    Stranger(NodeId),
    /// There is no voter.
    NoVoters,
    /// More than [`MAX_MEMBERS`] members.
    TooManyMembers,
    /// An address of this member has more than [`MAX_ADDRESS`] bytes.
    LongAddress(NodeId),
    /// The given member has the same disk id as another member.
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

/// The configurations in the log, by index. A configuration takes effect when its entry is appended, and is
/// undone if that entry is truncated (trap 16).
#[derive(Debug, Clone)]
pub(super) struct Membership {
    /// Each configuration with the index from which it applies, in ascending order. The first element is the
    /// configuration in effect at the start of the log.
    pub(super) history: Vec<(LogIndex, Configuration)>,
    nobody: Configuration,
    /// A counter that increases whenever [`latest`](Self::latest) may have changed, or a configuration is
    /// committed.
    changes: u64,
}

impl Membership {
    /// Creates a history in which `configuration` is in effect from `index` on.
    pub(super) fn new(index: LogIndex, configuration: Configuration) -> Self {
        Self { history: [(index, configuration)].into(), nobody: Configuration::default(), changes: 0 }
    }

    /// Replaces the whole history with `configuration`, which is in effect from `index` on.
    pub(super) fn reset(&mut self, index: LogIndex, configuration: Configuration) {
        *self = Self { changes: self.changes + 1, ..Self::new(index, configuration) };
    }

    /// Returns a counter that increases whenever the current configuration may have changed, or a configuration
    /// is committed.
    pub(super) fn changes(&self) -> u64 {
        self.changes
    }

    /// Returns the latest configuration in the log, whether committed or not.
    pub(super) fn latest(&self) -> &Configuration {
        self.history.last().map_or(&self.nobody, |(_, c)| c)
    }

    /// Returns the configuration in effect at `index`, or `None` if `index` is before the oldest stored
    /// configuration.
    pub(super) fn at(&self, index: LogIndex) -> Option<&Configuration> {
        let later = self.history.partition_point(|(since, _)| *since <= index);
        self.history.get(later.checked_sub(1)?).map(|(_, c)| c)
    }

    /// Records that the entry appended at `index` contains `configuration`.
    pub(super) fn push(&mut self, index: LogIndex, configuration: Configuration) {
        self.history.push((index, configuration));
        self.changes += 1;
    }

    /// Notes that the commit index has advanced from `before` to `commit`, and increments `changes` if that
    /// commits a configuration.
    pub(super) fn committed(&mut self, before: LogIndex, commit: LogIndex) {
        let mut later = self.history.iter().rev().take_while(|(since, _)| *since > before);
        self.changes += u64::from(later.any(|(since, _)| *since <= commit));
    }

    /// Returns the configuration in effect at `index` and all later configurations, oldest first.
    pub(super) fn since(&self, index: LogIndex) -> impl DoubleEndedIterator<Item = &Configuration> {
        let later = self.history.partition_point(|(since, _)| *since <= index);
        self.history.iter().skip(later.saturating_sub(1)).map(|(_, configuration)| configuration)
    }

    /// Undoes the configurations at index `from` and later, after the log was truncated there.
    pub(super) fn truncate(&mut self, from: LogIndex) {
        planted!("cut-configuration-stays" => return);
        let before = self.history.len();
        self.history.retain(|(since, _)| *since < from);
        self.changes += u64::from(self.history.len() != before);
    }

    /// Drops the configurations that were superseded at or before `index`, after the log was compacted up to
    /// there.
    pub(super) fn compact(&mut self, index: LogIndex) {
        let later = self.history.partition_point(|(since, _)| *since <= index);
        self.history.drain(..later.saturating_sub(1));
    }

    /// Returns the log index from which the latest configuration applies.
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
    fn configuration_round_trips_through_cbor() {
        let mut joint = voters([1, 2, 3]);
        joint.outgoing = [NodeId(1), NodeId(2)].into();
        joint.auto_leave = true;
        assert_eq!(Configuration::from_cbor(&joint.to_cbor()), Ok(joint));
    }

    #[test]
    fn role_distinguishes_incoming_and_outgoing_voters_in_joint_configuration() {
        let mut joint = voters([1, 2, 3, 4]);
        joint.voters = [1, 2].map(NodeId).into();
        assert_eq!(joint.role(NodeId(1)), "voter");
        joint.outgoing = [2, 3].map(NodeId).into();
        let roles = [1, 2, 3, 4, 5].map(|id| joint.role(NodeId(id)));
        assert_eq!(roles, ["incoming voter", "voter", "outgoing voter", "learner", "none"]);
    }

    #[test]
    fn malformed_or_invalid_configuration_fails_to_decode() {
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
        assert_eq!(with(|c| c.voters.push(NodeId(2))), Err(ConfigurationError::Unordered));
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
    fn trap_16_change_counter_increases_whenever_the_configuration_changes() {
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
    fn compaction_keeps_the_configuration_in_effect_at_the_log_start() {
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

    #[test]
    fn change_counter_increases_when_a_configuration_is_committed() {
        for (before, commit, changes) in [(3, 4, 0), (4, 5, 1), (4, 6, 1), (5, 6, 0)] {
            let mut membership = Membership::new(5, voters([1]));
            membership.committed(before, commit);
            assert_eq!(membership.changes(), changes, "from {before} to {commit}");
        }
    }
}
