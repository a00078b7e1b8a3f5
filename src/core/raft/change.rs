//! Membership changes (dissertation §4) as plain data: the request, the configuration that results from it, and
//! the reasons for refusing it. `reconfigure.rs` decides when a leader may append a change.
//!
//! A change that affects at most one voter goes directly from the old configuration C to the new configuration
//! C'. A larger change goes through a joint configuration:
//!
//! ```text
//!            at most one voter changes
//!  C ───────────────────────────────────────────► C'
//!    ╲                                           ╱
//!     ╲ more than one             committed,    ╱  automatically or by a command
//!      ╰──────► joint: C and C' both decide ───╯
//! ```

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use super::{Configuration, ConfigurationError, LogIndex, Member, NodeId};

/// A membership change, made of steps that all take effect together.
#[derive(Debug, Clone, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct Change {
    /// The steps, in the order in which they are applied. An empty list requests the exit from a joint
    /// configuration.
    pub steps: Vec<MemberChange>,
    /// Whether the leader exits the joint configuration automatically once that configuration is committed.
    /// Relevant only if more than one voter changes, which requires joint consensus (dissertation §4.3).
    pub auto_leave: bool,
    /// Whether to skip the availability checks. A forced change is made even if a learner to be promoted is far
    /// behind, or if too few voters are reachable to commit the change. In the latter case no later entry can
    /// commit either.
    pub force: bool,
}

/// A single step of a membership [`Change`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum MemberChange {
    /// Add a member that receives the log and has no vote (dissertation §4.2.1).
    AddLearner {
        /// The id of the new member. A removed node may rejoin under its old id, with any disk.
        id: NodeId,
        /// The disk id and addresses of the new member.
        member: Member,
    },
    /// Make a learner a voter.
    Promote(NodeId),
    /// Make a voter a learner.
    Demote(NodeId),
    /// Remove a member.
    Remove(NodeId),
    /// Change the addresses of a member.
    Readdress {
        /// The id of the member whose addresses change.
        id: NodeId,
        /// The new address for connections from peers.
        peer_address: String,
        /// The new address for connections from clients.
        client_address: String,
    },
}

impl Change {
    /// Creates a change with a single step. Such a change affects at most one voter, so it needs no joint
    /// configuration.
    pub fn one(step: MemberChange) -> Self {
        Self::all([step].into())
    }

    /// Creates a change with several steps. If the change needs a joint configuration, the leader exits it
    /// automatically.
    pub fn all(steps: Vec<MemberChange>) -> Self {
        Self { steps, auto_leave: true, force: false }
    }

    /// Creates the change that exits a joint configuration that was entered without
    /// [`auto_leave`](Self::auto_leave).
    pub fn leave() -> Self {
        Self::all(Vec::new())
    }

    /// Returns the configuration that results from applying this change to `current`. The result is a joint
    /// configuration if more than one voter is added or removed.
    ///
    /// # Errors
    ///
    /// Fails if a step does not fit the current members, if nothing would change, or if the result is invalid,
    /// for example because it has no voters or too many members. If `current` is joint, every change but
    /// [`leave`](Self::leave) fails as [`UnderWay`](ChangeRefused::UnderWay).
    pub fn apply(&self, current: &Configuration) -> Result<Configuration, ChangeRefused> {
        if self.steps.is_empty() {
            return if current.is_joint() { Ok(left(current)) } else { Err(ChangeRefused::NoChange) };
        }
        // A second change would replace the outgoing voters, whose majority must still agree.
        if current.is_joint() {
            return Err(ChangeRefused::UnderWay { index: 0 });
        }
        let mut next = current.clone();
        for step in &self.steps {
            take(&mut next, current, step)?;
        }
        next.voters.sort_unstable();
        if next == *current {
            return Err(ChangeRefused::NoChange);
        }
        let came = next.voters.iter().filter(|id| !current.voters.contains(id)).count();
        let mut went = current.voters.clone();
        went.retain(|id| !next.voters.contains(id));
        if came + went.len() > 1 {
            next.learners_next = went.iter().filter(|id| next.members.contains_key(id)).copied().collect();
            // Keep removed voters as members for now. They count towards the old majority until the joint
            // configuration ends, so they must still receive the log.
            for (&id, member) in current.members.iter().filter(|(id, _)| went.contains(id)) {
                next.members.entry(id).or_insert_with(|| member.clone());
            }
            next.outgoing.clone_from(&current.voters);
            next.auto_leave = self.auto_leave;
        }
        next.validate().map_err(ChangeRefused::Invalid)?;
        Ok(next)
    }

    /// Returns the ids of the learners that this change promotes.
    pub(super) fn promoted(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.steps.iter().filter_map(|step| match step {
            MemberChange::Promote(id) => Some(*id),
            MemberChange::AddLearner { .. }
            | MemberChange::Demote(_)
            | MemberChange::Remove(_)
            | MemberChange::Readdress { .. } => None,
        })
    }
}

/// Applies one step to `next`. `current` is the configuration before the first step of the change.
fn take(next: &mut Configuration, current: &Configuration, step: &MemberChange) -> Result<(), ChangeRefused> {
    match step {
        // Check `current` too, so that one change cannot remove an id and add it again. The removed node's disk
        // would still count towards the old majority, under the same id.
        MemberChange::AddLearner { id, .. }
            if next.members.contains_key(id) || current.members.contains_key(id) =>
        {
            return Err(ChangeRefused::AlreadyMember(*id));
        }
        MemberChange::AddLearner { id, member } => {
            next.members.insert(*id, member.clone());
        }
        MemberChange::Promote(id) => {
            known(next, *id)?;
            if next.voters.contains(id) {
                return Err(ChangeRefused::AlreadyVoter(*id));
            }
            next.voters.push(*id);
        }
        MemberChange::Demote(id) => {
            known(next, *id)?;
            if !next.voters.contains(id) {
                return Err(ChangeRefused::NotVoter(*id));
            }
            next.voters.retain(|voter| voter != id);
        }
        MemberChange::Remove(id) => {
            known(next, *id)?;
            next.members.remove(id);
            next.voters.retain(|voter| voter != id);
        }
        MemberChange::Readdress { id, peer_address, client_address } => {
            let Some(member) = next.members.get_mut(id) else { return Err(ChangeRefused::NotMember(*id)) };
            member.peer_address.clone_from(peer_address);
            member.client_address.clone_from(client_address);
        }
    }
    Ok(())
}

fn known(configuration: &Configuration, id: NodeId) -> Result<(), ChangeRefused> {
    configuration.members.contains_key(&id).then_some(()).ok_or(ChangeRefused::NotMember(id))
}

/// Returns the configuration that follows `joint` (dissertation §4.3). Only the new voters remain voters.
/// Outgoing voters are removed, or become learners if they are in `learners_next`.
pub(super) fn left(joint: &Configuration) -> Configuration {
    let mut next = joint.clone();
    next.members.retain(|id, _| {
        joint.voters.binary_search(id).is_ok()
            || joint.outgoing.binary_search(id).is_err()
            || joint.learners_next.binary_search(id).is_ok()
    });
    next.outgoing.clear();
    next.learners_next.clear();
    next.auto_leave = false;
    next
}

/// The reason why a membership change was refused. Nothing was appended to the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum ChangeRefused {
    /// Another change is not committed yet, or its joint configuration is still in effect. Only one change may
    /// be in progress at a time.
    UnderWay {
        /// The log index of the change that is in progress, or 0 from [`Change::apply`], which knows no log.
        index: LogIndex,
    },
    /// No entry of this leader's own term is committed yet (erratum to dissertation §4.1), or this leader has
    /// just ended its [sleep](super::Raft::sleep_after). Try again once it has heard from its peers.
    TooEarly,
    /// The change has no effect.
    NoChange,
    /// The given node is not a member.
    NotMember(NodeId),
    /// The node to be added is already a member, or the same change also removes it.
    AlreadyMember(NodeId),
    /// The node to be promoted is already a voter.
    AlreadyVoter(NodeId),
    /// The node to be demoted is not a voter.
    NotVoter(NodeId),
    /// The result is not a valid configuration.
    Invalid(ConfigurationError),
    /// A learner to be promoted is more than
    /// [`Config::max_promotion_lag_bytes`](super::Config::max_promotion_lag_bytes) behind the leader's log
    /// (dissertation §4.2.1). As a voter, it could delay commits until it has caught up.
    NotCaughtUp {
        /// The id of the lagging learner.
        node: NodeId,
        /// The last index at which the learner's durable log matches the leader's log.
        matched: LogIndex,
        /// The last index of the leader's log.
        last: LogIndex,
        /// The encoded size, in bytes, of the entries that the learner lacks. Compacted entries are not
        /// counted.
        bytes: usize,
    },
    /// The leader has not heard from a learner to be promoted for an election timeout.
    Unreachable(NodeId),
    /// Too few of the voters that must commit the change have responded within an election timeout. Neither the
    /// change nor any later entry could commit.
    CouldNotCommit {
        /// The number of voters that are reachable.
        reachable: usize,
        /// The number of voters needed for a majority.
        needed: usize,
    },
    /// The node's own settings make it a permanent learner, so it cannot be promoted.
    PermanentLearner(NodeId),
}

impl ChangeRefused {
    /// Returns whether waiting may help: a new leader has to commit an entry first, and a new learner has to connect and
    /// catch up.
    pub(crate) const fn is_temporary(self) -> bool {
        matches!(
            self,
            Self::TooEarly | Self::UnderWay { .. } | Self::NotCaughtUp { .. } | Self::Unreachable(_)
        )
    }

    /// Returns whether the refusal follows from who is a member. A deposed leader may be wrong about that, so a node
    /// passes such a refusal on only after a majority has confirmed its leadership.
    pub(crate) fn rests_on_the_membership(self) -> bool {
        planted!("deposed-leader-judges-the-membership" => return false);
        !self.is_temporary() && !matches!(self, Self::CouldNotCommit { .. } | Self::PermanentLearner(_))
    }
}

/// The alternate form `{:#}` is for a reader who cannot force a change.
impl fmt::Display for ChangeRefused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let force = if f.alternate() { "" } else { ", or force it" };
        match self {
            Self::UnderWay { index: 0 } => {
                f.write_str("the configuration is joint; leave it, then try again")
            }
            Self::UnderWay { index } => {
                write!(f, "the change at index {index} is not done yet; wait for it, then try again")
            }
            Self::TooEarly => f.write_str("the leader was elected just now, or has just woken; try again"),
            Self::NoChange => f.write_str("this changes nothing"),
            Self::NotMember(id) => write!(f, "node {id} is not a member"),
            Self::AlreadyMember(id) => {
                write!(f, "node {id} is a member; remove it first, then add it with a separate change")
            }
            Self::AlreadyVoter(id) => write!(f, "node {id} has a vote already"),
            Self::PermanentLearner(id) => write!(
                f,
                "the settings of node {id} make it a learner; to give it a vote, restart it without that setting"
            ),
            Self::NotVoter(id) => write!(f, "node {id} has no vote"),
            Self::Invalid(error) => write!(f, "the new configuration would be invalid: {error}"),
            Self::NotCaughtUp { node, matched, last, bytes } => write!(
                f,
                "node {node} has the log up to index {matched} of {last}, {bytes} bytes behind; \
                 try again when it has caught up"
            ),
            Self::Unreachable(id) => write!(f, "node {id} cannot be reached; start it first{force}"),
            Self::CouldNotCommit { reachable, needed } => write!(
                f,
                "it could not commit: only {reachable} of the voters can be reached, but {needed} \
                 are needed; start or remove the others first{force}"
            ),
        }
    }
}

impl core::error::Error for ChangeRefused {}

#[cfg(test)]
mod tests {

    use super::super::{DiskId, MAX_ADDRESS, MAX_MEMBERS};
    use super::MemberChange::{AddLearner, Demote, Promote, Readdress, Remove};
    use super::*;

    fn member(id: u64) -> Member {
        Member { disk: DiskId(id.into()), peer_address: "p".into(), client_address: "c".into() }
    }

    fn of(voters: &[u64], learners: &[u64]) -> Configuration {
        let ids = voters.iter().chain(learners);
        let mut configuration = Configuration::of_voters(ids.map(|&id| (NodeId(id), member(id))).collect());
        configuration.voters = nodes(voters);
        configuration
    }

    fn nodes(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().map(|&id| NodeId(id)).collect()
    }

    fn add(id: u64) -> MemberChange {
        AddLearner { id: NodeId(id), member: member(id) }
    }

    fn after(
        configuration: &Configuration,
        steps: Vec<MemberChange>,
    ) -> Result<Configuration, ChangeRefused> {
        Change::all(steps).apply(configuration)
    }

    #[test]
    fn changing_one_voter_needs_no_joint_configuration() {
        let three = of(&[1, 2, 3], &[]);
        assert_eq!(after(&three, vec![add(4)]), Ok(of(&[1, 2, 3], &[4])));
        assert_eq!(after(&of(&[1, 2], &[3]), vec![Promote(NodeId(3))]), Ok(three.clone()));
        assert_eq!(after(&three, vec![Demote(NodeId(1))]), Ok(of(&[2, 3], &[1])));
        assert_eq!(after(&three, vec![Remove(NodeId(2))]), Ok(of(&[1, 3], &[])));
        // Learners have no vote, so any number of them may change together with one voter.
        let many = vec![add(5), add(6), Remove(NodeId(4)), Promote(NodeId(5))];
        assert_eq!(after(&of(&[1, 2, 3], &[4]), many), Ok(of(&[1, 2, 3, 5], &[6])));
    }

    #[test]
    fn joint_change_keeps_outgoing_voters_until_it_ends() {
        let start = of(&[1, 2, 3], &[4, 5]);
        let steps = vec![Promote(NodeId(4)), Promote(NodeId(5)), Remove(NodeId(1)), Demote(NodeId(2))];
        let joint = after(&start, steps).unwrap();
        let expected = Configuration {
            voters: nodes(&[3, 4, 5]),
            outgoing: nodes(&[1, 2, 3]),
            learners_next: nodes(&[2]),
            auto_leave: true,
            ..start
        };
        assert_eq!(joint, expected);
        assert_eq!(left(&joint), of(&[3, 4, 5], &[2]));
        assert_eq!(Change::leave().apply(&joint), Ok(of(&[3, 4, 5], &[2])));
    }

    #[test]
    fn learners_remain_members_after_leaving_joint_configuration() {
        let start = of(&[1, 2], &[3, 4]);
        let joint = after(&start, vec![Promote(NodeId(3)), Remove(NodeId(2)), add(5)]).unwrap();
        assert!(joint.is_joint());
        assert_eq!(left(&joint), of(&[1, 3], &[4, 5]));
    }

    #[test]
    fn changing_a_members_address_changes_nothing_else() {
        let moved = Readdress { id: NodeId(2), peer_address: "new".into(), client_address: "c".into() };
        let mut expected = of(&[1, 2, 3], &[]);
        expected.members.get_mut(&NodeId(2)).unwrap().peer_address = "new".into();
        assert_eq!(after(&of(&[1, 2, 3], &[]), vec![moved]), Ok(expected));
    }

    #[test]
    fn invalid_change_is_refused_with_its_reason() {
        use ChangeRefused::*;
        use ConfigurationError::*;
        let start = of(&[1, 2, 3], &[4]);
        let long = Member { peer_address: "x".repeat(MAX_ADDRESS + 1), ..member(9) };
        let twin = Member { disk: DiskId(2), ..member(9) };
        let readdress =
            |id, len| Readdress { id: NodeId(id), peer_address: "p".into(), client_address: "x".repeat(len) };
        let cases = [
            (vec![add(3)], AlreadyMember(NodeId(3))),
            (vec![add(5), add(5)], AlreadyMember(NodeId(5))),
            (vec![add(0)], Invalid(Stranger(NodeId(0)))),
            (vec![Remove(NodeId(3)), add(3)], AlreadyMember(NodeId(3))),
            (vec![Promote(NodeId(9))], NotMember(NodeId(9))),
            (vec![Promote(NodeId(1))], AlreadyVoter(NodeId(1))),
            (vec![Demote(NodeId(4))], NotVoter(NodeId(4))),
            (vec![Demote(NodeId(9))], NotMember(NodeId(9))),
            (vec![Remove(NodeId(9))], NotMember(NodeId(9))),
            (vec![readdress(9, 1)], NotMember(NodeId(9))),
            (vec![readdress(2, MAX_ADDRESS + 1)], Invalid(LongAddress(NodeId(2)))),
            (vec![Remove(NodeId(1)), Demote(NodeId(2)), Demote(NodeId(3))], Invalid(NoVoters)),
            (vec![Demote(NodeId(1)), Promote(NodeId(1))], NoChange),
            (vec![], NoChange),
            (vec![AddLearner { id: NodeId(9), member: long }], Invalid(LongAddress(NodeId(9)))),
            (vec![AddLearner { id: NodeId(9), member: twin }], Invalid(SameDisk(NodeId(9)))),
            ((5..=MAX_MEMBERS as u64 + 1).map(add).collect(), Invalid(TooManyMembers)),
        ];
        for (steps, refused) in cases {
            assert_eq!(after(&start, steps.clone()), Err(refused), "{steps:?}");
        }
    }

    #[test]
    fn joint_configuration_refuses_every_change_but_its_end() {
        let promote = |ids: [u64; 2]| ids.map(|id| Promote(NodeId(id))).to_vec();
        let joint = after(&of(&[1], &[2, 3, 4, 5]), promote([2, 3])).unwrap();
        for steps in [promote([4, 5]), vec![Remove(NodeId(2))], vec![add(6)]] {
            assert_eq!(after(&joint, steps), Err(ChangeRefused::UnderWay { index: 0 }));
        }
        assert_eq!(after(&joint, vec![]), Ok(of(&[1, 2, 3], &[4, 5])));
    }

    /// Checks every change among four nodes: each quorum of a configuration must overlap each quorum of the
    /// next configuration, including the steps into and out of a joint configuration.
    #[test]
    fn quorums_of_consecutive_configurations_always_overlap() {
        let subsets =
            |n: u64| (1..1u32 << n).map(move |bits| (1..=n).filter(move |i| bits >> (i - 1) & 1 == 1));
        let is_quorum = |configuration: &Configuration, yes: u32| {
            super::super::quorum::agreed(configuration, |id| u64::from(yes >> (id.0 - 1) & 1)) == 1
        };
        for before in subsets(4) {
            let before: Vec<u64> = before.collect();
            let others: Vec<u64> = (1..=4).filter(|id| !before.contains(id)).collect();
            let current = of(&before, &others);
            for after in subsets(4) {
                let after = nodes(&after.collect::<Vec<_>>());
                let promote = after.iter().filter(|id| !current.voters.contains(id)).map(|&id| Promote(id));
                let demote = current.voters.iter().filter(|id| !after.contains(id)).map(|&id| Demote(id));
                let Ok(next) = Change::all(promote.chain(demote).collect()).apply(&current) else { continue };
                let mut steps = vec![current.clone(), next.clone()];
                steps.extend(next.is_joint().then(|| left(&next)));
                for pair in steps.windows(2) {
                    for (one, other) in (0..16).flat_map(|a| (0..16).map(move |b| (a, b))) {
                        let both = is_quorum(&pair[0], one) && is_quorum(&pair[1], other);
                        assert!(!both || one & other != 0, "{pair:?} {one:b} {other:b}");
                    }
                }
                assert_eq!(steps.last().map(|c| &c.voters), Some(&after));
            }
        }
    }

    #[test]
    fn refusal_is_temporary_or_rests_on_the_membership_or_neither() {
        use ChangeRefused::*;
        let node = NodeId(2);
        for (refusal, expected) in [
            (TooEarly, (true, false)),
            (UnderWay { index: 3 }, (true, false)),
            (Unreachable(node), (true, false)),
            (NoChange, (false, true)),
            (NotMember(node), (false, true)),
            (CouldNotCommit { reachable: 1, needed: 2 }, (false, false)),
            (PermanentLearner(node), (false, false)),
        ] {
            assert_eq!((refusal.is_temporary(), refusal.rests_on_the_membership()), expected, "{refusal:?}");
        }
    }
}
