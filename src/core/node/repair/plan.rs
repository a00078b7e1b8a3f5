//! The record of a repair, and the pure function that says which step comes next.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::raft::{Configuration, DiskId, Member, MemberChange, NodeId};
use crate::storage::ClusterId;

/// The name of the catalog's record for the repair in progress.
pub(super) const RECORD: &[u8] = b"repair";

/// A repair in progress, as the catalog stores it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) node: NodeId,
    /// The member as it was before the repair, with the id of the lost disk.
    pub(super) lost: Member,
    pub(super) had_vote: bool,
}

impl Record {
    /// Encodes the record as six lines: the cluster id, the node id, the lost disk's id, `voter` or `learner`,
    /// the peer address and the client address. The two long ids are hexadecimal.
    pub(super) fn encode(&self, cluster: ClusterId) -> Vec<u8> {
        let Self { node, lost: Member { disk, peer_address, client_address }, had_vote } = self;
        let role = if *had_vote { "voter" } else { "learner" };
        format!("{cluster:032x}\n{node}\n{disk}\n{role}\n{peer_address}\n{client_address}").into_bytes()
    }

    /// Decodes a record of `cluster`. Returns `None` for the record of another cluster, which a restored backup
    /// can contain.
    pub(super) fn decode(bytes: &[u8], cluster: ClusterId) -> Option<Self> {
        let mut lines = core::str::from_utf8(bytes).ok()?.splitn(6, '\n');
        let hex = |line: &str| u128::from_str_radix(line, 16).ok();
        (hex(lines.next()?)? == cluster).then_some(())?;
        let (node, disk) = (NodeId(lines.next()?.parse().ok()?), DiskId(hex(lines.next()?)?));
        let had_vote = lines.next()? == "voter";
        let (peer_address, client_address) = (String::from(lines.next()?), String::from(lines.next()?));
        Some(Self { node, lost: Member { disk, peer_address, client_address }, had_vote })
    }
}

/// A step of a repair. Each step is one log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Write the record.
    Record(Record),
    /// Remove the lost disk, add the new disk, or promote it.
    Change(MemberChange),
    /// Delete the record.
    Finish,
}

/// Returns the next step, or `None` if there is nothing to do at the moment.
///
/// `record` and `configuration` must be committed, and the log must hold no later change to either.
/// `applicants` are the nodes that answer at a member's address with another disk, and ask to be replaced.
/// `follows` says whether a member has acknowledged entries to this leader, or is the leader.
pub(super) fn next_step(
    record: Option<&Record>,
    configuration: &Configuration,
    applicants: &[(NodeId, DiskId)],
    follows: impl Fn(NodeId) -> bool,
) -> Option<Step> {
    if configuration.is_joint() {
        return None;
    }
    let begin = |node: NodeId, had_vote: bool| {
        let lost = configuration.members.get(&node)?.clone();
        planted!("removal-precedes-the-record" => return Some(Step::Change(MemberChange::Remove(node))));
        let had_vote = had_vote || configuration.is_voter(node) || planted!("repair-promotes-a-learner");
        Some(Step::Record(Record { node, lost, had_vote }))
    };
    let Some(&Record { node, ref lost, had_vote }) = record else {
        return applicants.iter().find_map(|(node, _)| begin(*node, false));
    };
    let applicant = applicants.iter().find(|(id, _)| *id == node).map(|(_, disk)| *disk);
    match (configuration.members.get(&node), applicant) {
        (None, None) => None,
        (None, Some(disk)) => {
            Some(Step::Change(MemberChange::AddLearner { id: node, member: Member { disk, ..lost.clone() } }))
        }
        (Some(member), Some(_)) if member.disk == lost.disk => Some(Step::Change(MemberChange::Remove(node))),
        // The new disk has been lost too.
        (Some(_), Some(_)) => begin(node, had_vote),
        (Some(_), None) if !follows(node) => None,
        (Some(_), None) if had_vote && !configuration.is_voter(node) => {
            Some(Step::Change(MemberChange::Promote(node)))
        }
        // The new disk has the old disk's role, or the old disk has come back before its removal.
        (Some(_), None) => Some(Step::Finish),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::Change;
    use crate::raft::testing::configuration;

    const NEW: DiskId = DiskId(77);

    /// Takes steps for the applicant 3 until none is left, and returns their names and the final membership.
    fn repair(mut members: Configuration) -> (Vec<&'static str>, Configuration) {
        let (mut record, mut steps) = (None, Vec::new());
        loop {
            let is_added = members.names(NodeId(3), NEW);
            let applicants = if is_added { &[][..] } else { &[(NodeId(3), NEW)] };
            let Some(step) = next_step(record.as_ref(), &members, applicants, |_| is_added) else {
                return (steps, members);
            };
            steps.push(match &step {
                Step::Record(_) => "record",
                Step::Change(MemberChange::Remove(_)) => "remove",
                Step::Change(MemberChange::AddLearner { .. }) => "add",
                Step::Change(_) => "promote",
                Step::Finish => "finish",
            });
            match step {
                Step::Record(new) => record = Record::decode(&new.encode(9), 9),
                Step::Change(change) => members = Change::one(change).apply(&members).unwrap(),
                Step::Finish => record = None,
            }
        }
    }

    #[test]
    fn repaired_voter_returns_as_a_voter_at_its_old_addresses() {
        let mut expected = configuration(&[1, 2, 3], &[]);
        let (steps, members) = repair(expected.clone());
        expected.members.get_mut(&NodeId(3)).unwrap().disk = NEW;
        assert_eq!((steps, members), (vec!["record", "remove", "add", "promote", "finish"], expected));
    }

    #[test]
    fn repaired_learner_is_not_promoted() {
        assert_eq!(repair(configuration(&[1, 2], &[3])).0, ["record", "remove", "add", "finish"]);
    }

    #[test]
    fn repair_ends_without_a_removal_if_the_old_disk_comes_back() {
        let members = configuration(&[1, 2, 3], &[]);
        let record = Record { node: NodeId(3), lost: members.members[&NodeId(3)].clone(), had_vote: true };
        assert_eq!(next_step(Some(&record), &members, &[], |_| false), None);
        assert_eq!(next_step(Some(&record), &members, &[], |_| true), Some(Step::Finish));
    }

    #[test]
    fn record_of_another_cluster_is_void() {
        let lost = configuration(&[3], &[]).members[&NodeId(3)].clone();
        let bytes = Record { node: NodeId(3), lost, had_vote: true }.encode(9);
        assert_eq!([&bytes[..], &bytes[..40], b""].map(|it| Record::decode(it, 8)), [None, None, None]);
    }
}
