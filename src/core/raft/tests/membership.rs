//! Tests of membership changes, leadership transfers and follower reads. Each test checks one rule on a single
//! Raft core.

use bytes::Bytes;

use super::super::*;
use super::cluster::{WALL, configuration, member};
use super::one::*;

pub(super) const N4: NodeId = NodeId(4);

pub(super) fn add(id: NodeId) -> MemberChange {
    MemberChange::AddLearner { id, member: member(id.0) }
}

pub(super) fn change(steps: Vec<MemberChange>) -> Event {
    Event::Reconfigure { proposal: 1, change: Change::all(steps) }
}

fn forced(steps: Vec<MemberChange>) -> Event {
    Event::Reconfigure { proposal: 1, change: Change { force: true, ..Change::all(steps) } }
}

/// Returns the result of the proposal in `out`: its log index if it was accepted, or the reason for the
/// refusal.
fn answer(out: &[Action]) -> Result<LogIndex, Refusal> {
    let answer = |action: &Action| match action {
        Action::Proposed { index, .. } => Some(Ok(*index)),
        Action::ProposalRefused { reason, .. } => Some(Err(*reason)),
        _ => None,
    };
    out.iter().find_map(answer).expect("every change is answered in its step")
}

/// Returns node 1 as the leader of `voters` and `learners`, with its whole log committed and acknowledged by
/// every peer.
pub(super) fn leader(voters: &[u64], learners: &[u64]) -> One {
    let mut one = One::of(voters, learners, 0, &[]);
    one.lead();
    acknowledge(&mut one);
    assert_eq!(one.raft.status().commit, 2);
    one
}

/// Completes the leader's own log writes, and has every peer acknowledge the whole log. Returns the actions
/// that the acknowledgements cause.
pub(super) fn acknowledge(one: &mut One) -> Vec<Action> {
    one.sync();
    let (term, matched) = (one.raft.status().term, one.raft.status().last.index);
    let peers = one.raft.matched().map(|(id, _)| id).collect::<Vec<_>>();
    peers.into_iter().flat_map(|id| one.receive(id.0, Message::AppendAccepted { term, matched })).collect()
}

fn voters(one: &One) -> Vec<u64> {
    one.raft.configuration().voters.iter().map(|id| id.0).collect()
}

/// Returns a follower of node 2 in term 1 whose last entry is the configuration `changed`. That entry is on
/// disk, but not known to be committed.
fn with_uncommitted(founders: &[u64], changed: &Configuration) -> One {
    let mut one = One::of(founders, &[], 1, &[]);
    let entry = Entry { kind: EntryKind::Configuration, data: changed.to_cbor(), ..entry(2, 1) };
    let entries = [entry].into_iter().collect();
    one.receive(2, Message::Append { term: 1, previous: at(0, 1), entries, commit: 1 });
    one.sync();
    one
}

#[test]
pub(super) fn trap_15_leader_refuses_membership_changes_until_it_commits_in_its_term() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.lead();
    assert_eq!(answer(&one.step(change(vec![add(N4)]))), Err(Refusal::Change(ChangeRefused::TooEarly)));
    acknowledge(&mut one);
    assert_eq!(answer(&one.step(change(vec![add(N4)]))), Ok(3));
}

#[test]
pub(super) fn trap_15_leader_allows_only_one_membership_change_at_a_time() {
    let mut one = leader(&[1, 2, 3], &[]);
    assert_eq!(answer(&one.step(change(vec![add(N4)]))), Ok(3));
    let under_way = |index| Err(Refusal::Change(ChangeRefused::UnderWay { index }));
    assert_eq!(answer(&one.step(change(vec![MemberChange::Remove(N3)]))), under_way(3));
    acknowledge(&mut one);
    // Promoting one node and removing another needs joint consensus. Leaving the joint configuration takes a
    // second entry, and other changes are refused until that has committed.
    let steps = vec![MemberChange::Promote(N4), MemberChange::Remove(N3)];
    assert_eq!(answer(&one.step(change(steps))), Ok(4));
    assert!(one.raft.configuration().is_joint());
    assert_eq!(answer(&one.step(change(vec![MemberChange::Remove(N2)]))), under_way(4));
    acknowledge(&mut one);
    assert!(!one.raft.configuration().is_joint());
    assert_eq!(answer(&one.step(change(vec![MemberChange::Remove(N2)]))), under_way(5));
    acknowledge(&mut one);
    assert_eq!(answer(&one.step(change(vec![MemberChange::Remove(N2)]))), Ok(6));
}

#[test]
fn follower_refuses_membership_changes_and_leadership_transfers() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    one.receive(2, append(1, at(0, 1), &[], 1));
    assert_eq!(answer(&one.step(change(vec![add(N4)]))), Err(Refusal::NotLeader(Some(N2))));
    let outcome = Err(TransferFailed::NotLeader(Some(N2)));
    let out = one.step(Event::Transfer { transfer: 7, to: None });
    assert_eq!(out, [Action::TransferEnded { transfer: 7, outcome }]);
}

#[test]
pub(super) fn trap_16_leader_replicates_to_a_new_member_before_the_change_commits() {
    let mut one = leader(&[1, 2, 3], &[]);
    let out = sent(&one.step(change(vec![add(N4)])));
    assert!(out.iter().any(|(to, message)| *to == N4 && matches!(message, Message::Append { .. })));
}

#[test]
pub(super) fn trap_16_snapshot_has_the_committed_configuration() {
    let mut one = leader(&[1, 2, 3], &[]);
    one.step(change(vec![add(N4)]));
    assert_eq!(one.raft.snapshot_point(2).unwrap().configuration, configuration(&[1, 2, 3], &[]));
    assert_eq!(one.raft.snapshot_point(3), None);
    acknowledge(&mut one);
    assert_eq!(one.raft.snapshot_point(3).unwrap().configuration, configuration(&[1, 2, 3], &[4]));
}

#[test]
pub(super) fn trap_17_new_leader_completes_an_inherited_joint_configuration_change() {
    let mut joint = configuration(&[1, 2, 3], &[4]);
    joint.voters = [1, 2, 4].map(NodeId).into();
    joint.outgoing = [1, 2, 3].map(NodeId).into();
    joint.learners_next = [N3].into();
    joint.auto_leave = true;
    let mut recovered = Recovered::formed(DiskId(1), &configuration(&[1, 2, 3], &[4]));
    recovered.vote.term = 1;
    let entry = Entry { kind: EntryKind::Configuration, data: joint.to_cbor(), ..entry(2, 1) };
    recovered.entries = recovered.entries.iter().cloned().chain([entry]).collect();
    let raft = Raft::new(Config::new(ME, 1), recovered, crate::time::Now::new(0, WALL)).unwrap();
    let mut one = One { raft, now: 0, out: vec![] };
    assert_eq!(one.raft.configuration(), &joint);
    one.lead();
    // Nodes 1 and 4 are a majority of the new voters but not of the old voters, so nothing commits yet.
    one.receive(4, Message::AppendAccepted { term: 2, matched: 3 });
    assert_eq!(one.raft.status().commit, 1);
    one.receive(2, Message::AppendAccepted { term: 2, matched: 3 });
    assert_eq!((one.raft.status().commit, one.raft.status().last.index), (3, 4));
    assert_eq!(one.raft.configuration(), &configuration(&[1, 2, 4], &[3]));
}

#[test]
fn joint_configuration_without_auto_leave_ends_only_on_request() {
    let mut one = leader(&[1, 2, 3], &[4]);
    let steps = vec![MemberChange::Promote(N4), MemberChange::Remove(N3)];
    acknowledge(&mut one);
    let change = Change { auto_leave: false, ..Change::all(steps) };
    one.step(Event::Reconfigure { proposal: 1, change });
    acknowledge(&mut one);
    assert!(one.raft.configuration().is_joint());
    let leave = Event::Reconfigure { proposal: 2, change: Change::leave() };
    assert_eq!(answer(&one.step(leave.clone())), Ok(4));
    assert_eq!(voters(&one), [1, 2, 4]);
    acknowledge(&mut one);
    assert_eq!(answer(&one.step(leave)), Err(Refusal::Change(ChangeRefused::NoChange)));
}

#[test]
pub(super) fn trap_18_new_configuration_recomputes_the_commit_index() {
    let mut one = leader(&[1, 2, 3, 4], &[]);
    one.step(Event::Propose { proposal: 1, data: Bytes::new() });
    one.sync();
    one.receive(2, Message::AppendAccepted { term: 1, matched: 3 });
    assert_eq!(one.raft.status().commit, 2, "two of four");
    assert_eq!(answer(&one.step(change(vec![MemberChange::Remove(N4)]))), Ok(4));
    assert_eq!(one.raft.status().commit, 3, "two of three");
}

#[test]
pub(super) fn trap_18_new_configuration_rechecks_pending_reads() {
    let mut one = leader(&[1, 2, 3, 4], &[]);
    one.step(Event::Read { read: 9 });
    let round = match &one.raft.state {
        State::Leader(lead) => lead.round,
        _ => 0,
    };
    one.receive(2, Message::HeartbeatReply { term: 1, round, wall: WALL });
    let out = one.step(change(vec![MemberChange::Remove(N4)]));
    assert!(out.contains(&Action::ReadReady { read: 9, index: 2 }), "two of three have answered");
}

#[test]
pub(super) fn trap_18_leadership_cannot_be_transferred_to_an_outgoing_voter() {
    let mut one = leader(&[1, 2, 3], &[4]);
    let steps = vec![MemberChange::Promote(N4), MemberChange::Remove(N3)];
    one.step(change(steps));
    let out = one.step(Event::Transfer { transfer: 7, to: Some(N3) });
    assert!(out.contains(&Action::TransferEnded { transfer: 7, outcome: Err(TransferFailed::NotVoter(N3)) }));
    // While a leadership transfer is in progress, membership changes are refused.
    one.step(Event::Transfer { transfer: 8, to: Some(N2) });
    assert_eq!(answer(&one.step(change(vec![MemberChange::Remove(N2)]))), Err(Refusal::Transferring(N2)));
}

#[test]
pub(super) fn trap_19_removed_node_still_campaigns_while_its_removal_is_uncommitted() {
    let mut one = with_uncommitted(&[1, 2, 3], &configuration(&[2, 3], &[]));
    let out = sent(&one.pass(2 * ET));
    assert_eq!(out.iter().map(|(to, _)| *to).collect::<Vec<_>>(), [N2, N3]);
    // The removed node does not count its own vote, so it needs the votes of both remaining members.
    one.receive(2, Message::PreVoteReply { term: 2, granted: true });
    assert_eq!(one.raft.status().role, Role::PreCandidate);
    one.receive(3, Message::PreVoteReply { term: 2, granted: true });
    assert_eq!(one.raft.status().role, Role::Candidate);
}

#[test]
pub(super) fn trap_19_node_does_not_campaign_once_its_removal_is_committed() {
    let mut one = with_uncommitted(&[1, 2, 3], &configuration(&[2, 3], &[]));
    assert!(!one.raft.is_removed());
    one.receive(2, Message::Append { term: 1, previous: at(1, 2), entries: Entries::empty(), commit: 2 });
    one.sync();
    assert!(!one.raft.is_removed(), "whoever still speaks to it may have added it again");
    assert_eq!(sent(&one.pass(9 * ET)), []);
    assert!(one.raft.is_removed());
}

/// Regression test, found by the simulator: a node was removed while it was down, and added again with the same
/// disk. While catching up it saw the removal first, and halted permanently.
#[test]
fn readded_node_ignores_its_earlier_removal() {
    let mut one = with_uncommitted(&[1, 2, 3], &configuration(&[2, 3], &[]));
    one.receive(2, Message::Append { term: 1, previous: at(1, 2), entries: entries(3, &[1]), commit: 3 });
    assert!(!one.raft.is_removed(), "the entry that adds it again is on its way");
    let again =
        Entry { kind: EntryKind::Configuration, data: configuration(&[2, 3], &[1]).to_cbor(), ..entry(4, 1) };
    let entries = [again].into_iter().collect();
    one.receive(2, Message::Append { term: 1, previous: at(1, 3), entries, commit: 4 });
    one.pass(9 * ET);
    assert!(!one.raft.is_removed());
}

/// The leader dies after the node has received its removal, but before the node receives the entry that adds it
/// again.
#[test]
pub(super) fn trap_19_lagging_node_does_not_treat_its_removal_as_final() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    let removal =
        Entry { kind: EntryKind::Configuration, data: configuration(&[2, 3], &[]).to_cbor(), ..entry(2, 1) };
    let entries = [removal, entry(3, 1)].into_iter().collect();
    one.receive(2, Message::Append { term: 1, previous: at(0, 1), entries, commit: 3 });
    one.sync();
    one.pass(3 * ET);
    assert!(!one.raft.is_removed());
    // This append has a commit index beyond the node's log. The missing entry might add the node again, so the
    // removal is still not final.
    one.receive(2, Message::Append { term: 1, previous: at(1, 3), entries: Entries::empty(), commit: 4 });
    one.pass(3 * ET);
    assert!(!one.raft.is_removed());
    one.receive(2, Message::Append { term: 1, previous: at(1, 3), entries: Entries::empty(), commit: 3 });
    one.pass(3 * ET);
    assert!(one.raft.is_removed());
}

#[test]
fn node_that_starts_as_a_removed_member_waits_to_be_added_again() {
    let mut recovered = Recovered::formed(DiskId(1), &configuration(&[1, 2, 3], &[]));
    let removal =
        Entry { kind: EntryKind::Configuration, data: configuration(&[2, 3], &[]).to_cbor(), ..entry(2, 1) };
    recovered.entries = recovered.entries.iter().cloned().chain([removal]).collect();
    recovered.vote.term = 1;
    recovered.commit = 2;
    let mut raft = Raft::new(Config::new(ME, 1), recovered, Now::new(0, WALL)).unwrap();
    raft.step(Now::new(9 * ET, WALL), Event::Wake);
    assert!(!raft.is_removed(), "it was no member in this life");
}

/// Regression test, found by the simulator: a node with a new disk was catching up on old entries, in which its
/// previous disk was the only voter. It lost contact with the leader at that point, and elected itself.
#[test]
pub(super) fn trap_25_node_does_not_inherit_voting_rights_from_its_old_disk() {
    let history = |disk, length| {
        let alone = configuration(&[1], &[]);
        let mut again = configuration(&[1, 2], &[]);
        again.members.insert(ME, Member { disk: DiskId(77), ..member(1) });
        let changed = |index, configuration: &Configuration| Entry {
            kind: EntryKind::Configuration,
            data: configuration.to_cbor(),
            ..entry(index, 1)
        };
        let entries = [changed(2, &configuration(&[2], &[])), changed(3, &again)];
        let mut recovered = Recovered::formed(disk, &alone);
        recovered.entries = recovered.entries.iter().cloned().chain(entries).take(length).collect();
        recovered.vote.term = 1;
        let raft = Raft::new(Config::new(ME, 1), recovered, Now::new(0, WALL)).unwrap();
        One { raft, now: 0, out: vec![] }
    };
    // Three cases must not campaign: the new disk (77) while its log ends where the old disk is the only voter;
    // the new disk while its log ends at the old disk's uncommitted removal; and the old disk (1) with the
    // whole log.
    for (disk, length) in [(DiskId(77), 1), (DiskId(77), 2), (DiskId(1), 3)] {
        let mut one = history(disk, length);
        one.pass(9 * ET);
        assert_eq!(one.raft.status().role, Role::Follower, "{disk}");
        assert!(!one.raft.is_removed() || disk == DiskId(1));
    }
    for (disk, length) in [(DiskId(1), 1), (DiskId(1), 2), (DiskId(77), 3)] {
        let mut one = history(disk, length);
        one.pass(9 * ET);
        assert_ne!(one.raft.status().role, Role::Follower, "{disk} has a vote");
    }
}

#[test]
pub(super) fn trap_19_leader_transfers_leadership_after_its_own_removal_commits() {
    let mut one = leader(&[1, 2, 3], &[]);
    assert_eq!(answer(&one.step(change(vec![MemberChange::Remove(ME)]))), Ok(3));
    one.sync();
    one.receive(2, Message::AppendAccepted { term: 1, matched: 3 });
    assert_eq!(one.raft.status().commit, 2, "its own disk counts for nothing any more");
    let out = sent(&one.receive(3, Message::AppendAccepted { term: 1, matched: 3 }));
    assert_eq!(one.raft.status().commit, 3);
    assert!(out.contains(&(N2, Message::TimeoutNow { term: 1 })), "{out:?}");
    let refused = one.step(Event::Propose { proposal: 5, data: Bytes::new() });
    assert_eq!(answer(&refused), Err(Refusal::Transferring(N2)));
    one.receive(2, Message::Vote { term: 2, last: at(1, 3), transfer: true });
    assert!(one.raft.is_removed());
}

#[test]
fn removed_leader_steps_down_even_if_the_leadership_transfer_times_out() {
    let mut one = leader(&[1, 2, 3], &[]);
    one.step(change(vec![MemberChange::Remove(ME)]));
    acknowledge(&mut one);
    for _ in 0..7 {
        one.pass(50_000);
        for peer in [N2, N3] {
            one.receive(peer.0, Message::HeartbeatReply { term: 1, round: 1, wall: WALL });
        }
    }
    assert_eq!(one.raft.status().role, Role::Follower);
    assert!(one.raft.is_removed());
}

#[test]
pub(super) fn leader_tells_a_removed_node_that_its_removal_is_committed() {
    let mut one = leader(&[1, 2, 3], &[]);
    one.step(change(vec![MemberChange::Remove(N3)]));
    one.sync();
    let out = sent(&one.receive(2, Message::AppendAccepted { term: 1, matched: 3 }));
    let last = Message::Append { term: 1, previous: at(1, 3), entries: Entries::empty(), commit: 3 };
    assert!(out.contains(&(N3, last)), "{out:?}");
    assert!(one.raft.matched().all(|(id, _)| id == N2));
}

#[test]
pub(super) fn trap_20_membership_change_that_loses_the_quorum_is_refused_unless_forced() {
    let mut one = leader(&[1, 2, 3], &[]);
    one.now += ET;
    one.receive(2, Message::AppendAccepted { term: 1, matched: 2 });
    // Node 3 has been silent for an election timeout, so removing node 2 would leave no reachable majority.
    let refused = Err(Refusal::Change(ChangeRefused::CouldNotCommit { reachable: 1, needed: 2 }));
    assert_eq!(answer(&one.step(change(vec![MemberChange::Remove(N2)]))), refused);
    assert_eq!(voters(&one), [1, 2, 3]);
    assert_eq!(answer(&one.step(forced(vec![MemberChange::Remove(N2)]))), Ok(3));
    assert_eq!(voters(&one), [1, 3]);
}

#[test]
fn learner_can_be_promoted_only_if_it_has_responded_recently() {
    let mut one = leader(&[1, 2, 3], &[]);
    one.step(change(vec![add(N4)]));
    acknowledge(&mut one);
    one.now += ET;
    one.receive(2, Message::AppendAccepted { term: 1, matched: 3 });
    let promote = || change(vec![MemberChange::Promote(N4)]);
    let refused = Err(Refusal::Change(ChangeRefused::Unreachable(N4)));
    assert_eq!(answer(&one.step(promote())), refused);
    one.receive(4, Message::AppendAccepted { term: 1, matched: 3 });
    assert_eq!(answer(&one.step(promote())), Ok(4));
}

/// Regression test, found by the simulator: a newly elected sole voter promoted a learner that had never been
/// online. The cluster could never commit again.
#[test]
fn new_leader_refuses_to_promote_a_learner_it_has_not_heard_from() {
    let mut one = One::of(&[1], &[2, 3], 0, &[]);
    one.pass(2 * ET);
    one.sync();
    one.sync();
    assert_eq!(one.raft.status().commit, 2);
    let refused = Err(Refusal::Change(ChangeRefused::Unreachable(N2)));
    assert_eq!(answer(&one.step(change(vec![MemberChange::Promote(N2)]))), refused);
    one.receive(2, Message::AppendAccepted { term: 1, matched: 1 });
    assert_eq!(answer(&one.step(change(vec![MemberChange::Promote(N2)]))), Ok(3));
}

#[test]
pub(super) fn promotion_needs_a_caught_up_learner_and_reports_its_lag() {
    let config = Config { max_promotion_lag_bytes: 2 * (PACKED_HEADER + 8), ..Config::new(ME, 1) };
    let mut one = One::with(config, &[1, 2, 3], &[4], 0, &[]);
    one.lead();
    for proposal in 1..=3 {
        one.step(Event::Propose { proposal, data: Bytes::from_static(b"12345678") });
    }
    one.sync();
    for (peer, matched) in [(N2, 5), (N3, 5), (N4, 2)] {
        one.receive(peer.0, Message::AppendAccepted { term: 1, matched });
    }
    let bytes = 3 * (PACKED_HEADER + 8);
    let behind = ChangeRefused::NotCaughtUp { node: N4, matched: 2, last: 5, bytes };
    let promote = vec![MemberChange::Promote(N4)];
    assert_eq!(answer(&one.step(change(promote.clone()))), Err(Refusal::Change(behind)));
    one.receive(4, Message::AppendAccepted { term: 1, matched: 3 });
    assert_eq!(answer(&one.step(change(promote))), Ok(6));
    assert_eq!(voters(&one), [1, 2, 3, 4]);
}

#[test]
pub(super) fn leader_sends_timeout_now_only_once_the_target_has_the_whole_log() {
    let mut one = leader(&[1, 2, 3], &[]);
    one.step(Event::Propose { proposal: 1, data: Bytes::new() });
    let out = one.step(Event::Transfer { transfer: 7, to: Some(N3) });
    assert_eq!(sent(&out), []);
    let refused = one.step(Event::Propose { proposal: 2, data: Bytes::new() });
    assert_eq!(answer(&refused), Err(Refusal::Transferring(N3)));
    let out = sent(&one.receive(3, Message::AppendAccepted { term: 1, matched: 3 }));
    assert_eq!(out, [(N3, Message::TimeoutNow { term: 1 })]);
    let out = one.receive(3, Message::Vote { term: 2, last: at(1, 3), transfer: true });
    assert!(out.contains(&Action::TransferEnded { transfer: 7, outcome: Ok(()) }));
    let granted = Message::VoteReply { term: 2, granted: true, wall: WALL + one.now / 1000 };
    assert_eq!(sent(&one.sync()), [(N3, granted)]);
}

#[test]
pub(super) fn leadership_transfer_is_aborted_after_an_election_timeout() {
    let mut one = leader(&[1, 2, 3], &[]);
    one.step(Event::Transfer { transfer: 7, to: None });
    let mut ended = vec![];
    for beat in 0..7 {
        ended.extend(one.pass(50_000).into_iter().filter(|a| matches!(a, Action::TransferEnded { .. })));
        assert_eq!(ended.is_empty(), beat < 5);
        one.receive(3, Message::HeartbeatReply { term: 1, round: 1, wall: WALL });
    }
    assert_eq!(ended, [Action::TransferEnded { transfer: 7, outcome: Err(TransferFailed::TimedOut(N2)) }]);
    assert!(answer(&one.step(Event::Propose { proposal: 2, data: Bytes::new() })).is_ok());
}

#[test]
fn leader_resends_timeout_now_with_the_next_heartbeat() {
    let mut one = leader(&[1, 2, 3], &[]);
    let now = (N2, Message::TimeoutNow { term: 1 });
    assert_eq!(sent(&one.step(Event::Transfer { transfer: 7, to: Some(N2) })), std::slice::from_ref(&now));
    assert!(sent(&one.pass(50_000)).contains(&now));
}

#[test]
fn leadership_transfer_that_cannot_succeed_is_refused_immediately() {
    let mut one = leader(&[1, 2, 3], &[4]);
    let mut ask = |to, passed: Micros| {
        one.now += passed;
        match &one.step(Event::Transfer { transfer: 7, to })[..] {
            [Action::TransferEnded { outcome: Err(reason), .. }, ..] => Some(*reason),
            _ => None,
        }
    };
    assert_eq!(ask(Some(ME), 0), Some(TransferFailed::AlreadyLeads));
    assert_eq!(ask(Some(N4), 0), Some(TransferFailed::NotVoter(N4)));
    assert_eq!(ask(Some(N2), ET), Some(TransferFailed::Unreachable(N2)));
    assert_eq!(ask(None, 0), Some(TransferFailed::NoSuccessor));
    one.receive(3, Message::HeartbeatReply { term: 1, round: 1, wall: WALL });
    assert!(!sent(&one.step(Event::Transfer { transfer: 8, to: None })).is_empty());
    let under_way = Action::TransferEnded { transfer: 9, outcome: Err(TransferFailed::UnderWay(N3)) };
    assert_eq!(one.step(Event::Transfer { transfer: 9, to: None }), [under_way]);
}

#[test]
pub(super) fn leadership_transfer_starts_an_election_despite_a_live_leader() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    one.receive(2, append(1, at(0, 1), &[], 1));
    assert_eq!(sent(&one.receive(3, Message::TimeoutNow { term: 1 })), [], "n3 does not lead");
    one.receive(2, Message::TimeoutNow { term: 1 });
    let request = Message::Vote { term: 2, last: at(0, 1), transfer: true };
    assert_eq!(sent(&one.sync()), [(N2, request.clone()), (N3, request.clone())]);
    let mut other = One::of(&[1, 2, 3], &[], 1, &[]);
    other.receive(2, append(1, at(0, 1), &[], 1));
    other.receive(3, request);
    assert_eq!(other.raft.hard, HardState { term: 2, vote: Some(N3) });
}

#[test]
pub(super) fn learner_ignores_a_leadership_transfer() {
    let mut one = One::of(&[2, 3], &[1], 1, &[]);
    one.receive(2, append(1, at(0, 1), &[], 1));
    one.receive(2, Message::TimeoutNow { term: 1 });
    assert_eq!((one.raft.status().role, one.raft.status().term), (Role::Follower, 1));
}

#[test]
pub(super) fn follower_sends_one_read_index_request_for_a_batch_of_reads() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    one.receive(2, append(1, at(0, 1), &[], 1));
    one.batch(vec![Event::Read { read: 5 }, Event::Read { read: 6 }]);
    let query = QueryId { life: 1, number: 1 };
    let asked = (N2, Message::ReadIndex { term: 1, query });
    assert_eq!(sent(&one.out).into_iter().filter(|sent| *sent == asked).count(), 1);
    let out = one.receive(2, Message::ReadIndexReply { term: 1, query, index: 4 });
    assert_eq!(out, [5, 6].map(|read| Action::ReadReady { read, index: 4 }));
}

#[test]
pub(super) fn trap_21_follower_ignores_a_read_index_reply_from_before_its_restart() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    one.receive(2, append(1, at(0, 1), &[], 1));
    one.step(Event::Read { read: 5 });
    let query = QueryId { life: 0, number: 1 };
    assert_eq!(one.receive(2, Message::ReadIndexReply { term: 1, query, index: 1 }), []);
}

#[test]
pub(super) fn trap_21_follower_aborts_pending_reads_when_it_loses_its_leader() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    one.receive(2, append(1, at(0, 1), &[], 1));
    one.step(Event::Read { read: 5 });
    let out = one.receive(3, Message::Heartbeat { term: 2, round: 1, commit: 0 });
    assert!(out.contains(&Action::ReadAborted { read: 5, reason: Refusal::NotLeader(Some(N3)) }));
    one.step(Event::Read { read: 6 });
    let out = one.pass(2 * ET);
    assert!(out.contains(&Action::ReadAborted { read: 6, reason: Refusal::NotLeader(None) }));
    let out = one.step(Event::Read { read: 7 });
    assert!(out.contains(&Action::ReadAborted { read: 7, reason: Refusal::NotLeader(None) }));
}

#[test]
fn follower_resends_an_unanswered_read_index_request_on_a_later_heartbeat() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    one.receive(2, append(1, at(0, 1), &[], 1));
    let asks = |out: &[Action]| sent(out).iter().any(|(_, m)| matches!(m, Message::ReadIndex { .. }));
    assert!(asks(&one.step(Event::Read { read: 5 })));
    let beat = |round| Message::Heartbeat { term: 1, round, commit: 0 };
    assert!(!asks(&one.receive(2, beat(1))), "it is on its way");
    one.now += 50_000;
    assert!(asks(&one.receive(2, beat(2))));
    let config = Config { max_pending_reads: 1, ..Config::new(ME, 1) };
    let mut one = One::with(config, &[1, 2, 3], &[], 1, &[]);
    one.receive(2, append(1, at(0, 1), &[], 1));
    one.batch(vec![Event::Read { read: 5 }, Event::Read { read: 6 }]);
    assert!(one.out.contains(&Action::ReadAborted { read: 6, reason: Refusal::ReadsFull }));
}

#[test]
fn leader_answers_read_index_only_after_a_commit_and_a_heartbeat_round() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.lead();
    let query = QueryId { life: 3, number: 8 };
    assert_eq!(
        sent(&one.receive(3, Message::ReadIndex { term: 1, query })),
        [],
        "not before its first commit"
    );
    let out = acknowledge(&mut one);
    let round = sent(&out).iter().find_map(|(_, message)| match message {
        Message::Heartbeat { round, .. } => Some(*round),
        _ => None,
    });
    let out = one.receive(2, Message::HeartbeatReply { term: 1, round: round.unwrap(), wall: WALL });
    // The follower can serve the read only once it knows that the read index is committed, so the leader sends
    // the commit index immediately.
    let told = Message::Heartbeat { term: 1, round: 0, commit: 2 };
    assert_eq!(sent(&out), [(N3, Message::ReadIndexReply { term: 1, query, index: 2 }), (N3, told)]);
}

#[test]
fn pending_read_limit_does_not_count_reads_that_just_completed() {
    let config = Config { max_pending_reads: 1, ..Config::new(ME, 1) };
    let mut one = One::with(config, &[1, 2, 3, 4], &[], 0, &[]);
    one.lead();
    acknowledge(&mut one);
    one.step(Event::Read { read: 5 });
    let State::Leader(lead) = &one.raft.state else { panic!() };
    let round = lead.round;
    one.receive(2, Message::HeartbeatReply { term: 1, round, wall: WALL });
    one.out.clear();
    one.batch(vec![change(vec![MemberChange::Remove(N4)]), Event::Read { read: 6 }]);
    assert!(one.out.contains(&Action::ReadReady { read: 5, index: 2 }), "two of three have answered");
    assert!(!one.out.iter().any(|action| matches!(action, Action::ReadAborted { .. })));
}
