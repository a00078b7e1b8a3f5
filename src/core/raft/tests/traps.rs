//! Tests for the traps (known mistakes of Raft implementations) that `docs/internals/raft.md` lists. A test
//! named `trap_NN_...` checks the rule of trap NN on a single core.

use bytes::Bytes;

use super::super::*;
use super::cluster::{WALL, configuration};
use super::one::*;

#[test]
pub(super) fn trap_01_vote_reply_is_sent_only_after_the_vote_is_persisted() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.now = ET;
    let out = one.receive(2, Message::Vote { term: 1, last: at(0, 1), transfer: false });
    assert_eq!(sent(&out), []);
    let vote = Some(HardState { term: 1, vote: Some(N2) });
    assert!(out.iter().any(|a| matches!(a, Action::Persist(p) if p.vote == vote)));
    let wall = WALL + ET / 1000;
    assert_eq!(sent(&one.sync()), [(N2, Message::VoteReply { term: 1, granted: true, wall })]);
    // In the same term, a different candidate is refused, but a repeated request from the same candidate is
    // granted again.
    let refused = Message::VoteReply { term: 1, granted: false, wall };
    assert_eq!(
        sent(&one.receive(3, Message::Vote { term: 1, last: at(0, 1), transfer: false })),
        [(N3, refused)]
    );
    let granted = Message::VoteReply { term: 1, granted: true, wall };
    assert_eq!(
        sent(&one.receive(2, Message::Vote { term: 1, last: at(0, 1), transfer: false })),
        [(N2, granted)]
    );
}

#[test]
pub(super) fn trap_01_candidate_persists_its_own_vote_before_requesting_votes_or_winning() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.pass(2 * ET);
    let out = one.receive(2, Message::PreVoteReply { term: 1, granted: true });
    assert_eq!((sent(&out), one.raft.status().role), (vec![], Role::Candidate));
    // A peer's vote that arrives before our own vote is on disk is counted, but does not make a majority by
    // itself.
    one.receive(2, Message::VoteReply { term: 1, granted: true, wall: WALL });
    assert_eq!(one.raft.status().role, Role::Candidate);
    one.sync();
    assert_eq!(one.raft.status().role, Role::Leader);
}

#[test]
pub(super) fn trap_01_vote_requests_wait_for_the_fsync_of_the_candidates_own_vote() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    one.receive(2, append(1, at(0, 1), &[1], 1));
    one.pass(2 * ET);
    one.receive(2, Message::PreVoteReply { term: 2, granted: true });
    assert_eq!(sent(&one.step(Event::Persisted { id: 1 })), []);
    let request = Message::Vote { term: 2, last: at(1, 2), transfer: false };
    assert_eq!(sent(&one.step(Event::Persisted { id: 2 })), [(N2, request.clone()), (N3, request)]);
}

#[test]
pub(super) fn trap_01_single_node_becomes_leader_and_commits_only_after_its_fsync() {
    let mut one = One::of(&[1], &[], 0, &[]);
    one.pass(2 * ET);
    assert_eq!(one.raft.status().role, Role::Candidate);
    one.sync();
    assert_eq!((one.raft.status().role, one.raft.status().commit), (Role::Leader, 1));
    one.sync();
    assert_eq!(one.raft.status().commit, 2);
}

#[test]
pub(super) fn trap_01_follower_acknowledges_an_append_only_after_persisting_the_new_term() {
    // The entries are already on disk, but the new term is not, so the follower must not reply yet.
    let mut one = One::of(&[1, 2, 3], &[], 1, &[1]);
    let out = one.receive(2, append(2, at(1, 2), &[], 0));
    assert_eq!(sent(&out), []);
    let out = one.receive(2, Message::Heartbeat { term: 2, round: 1, commit: 0 });
    assert_eq!(sent(&out), []);
    let out = sent(&one.sync());
    assert!(out.contains(&(N2, Message::AppendAccepted { term: 2, matched: 2 })));
    assert!(out.contains(&(N2, Message::HeartbeatReply { term: 2, round: 1, wall: WALL })));
}

#[test]
pub(super) fn trap_02_learner_grants_votes_but_never_campaigns() {
    let mut one = One::of(&[2, 3], &[1], 0, &[]);
    assert_eq!(sent(&one.pass(2 * ET)), []);
    assert_eq!(one.raft.status().role, Role::Follower);
    let out = one.receive(2, Message::PreVote { term: 1, last: at(0, 1) });
    assert_eq!(sent(&out), [(N2, Message::PreVoteReply { term: 1, granted: true })]);
    one.receive(2, Message::Vote { term: 1, last: at(0, 1), transfer: false });
    let out = sent(&one.sync());
    assert!(matches!(out[..], [(N2, Message::VoteReply { term: 1, granted: true, .. })]));
}

#[test]
pub(super) fn trap_03_a_pre_vote_changes_no_term_and_is_refused_explicitly() {
    let mut one = One::of(&[1, 2, 3], &[], 5, &[5]);
    one.now = ET;
    let ask = |one: &mut One, term, last| {
        let out = one.receive(2, Message::PreVote { term, last });
        assert!(!out.iter().any(|a| matches!(a, Action::Persist(_))));
        assert_eq!(one.raft.hard, HardState { term: 5, vote: None });
        sent(&out).pop().unwrap().1
    };
    let reply = |term, granted| Message::PreVoteReply { term, granted };
    assert_eq!(ask(&mut one, 9, at(5, 2)), reply(9, true));
    assert_eq!(ask(&mut one, 9, at(4, 99)), reply(5, false));
    assert_eq!(ask(&mut one, 5, at(5, 2)), reply(5, false));
    assert_eq!(ask(&mut one, 3, at(5, 9)), reply(5, false));
}

#[test]
pub(super) fn trap_04_stale_leader_is_answered_and_steps_down() {
    let mut stuck = One::of(&[1, 2, 3], &[], 7, &[]);
    let snapshot = meta(at(1, 9), &[1, 2, 3]);
    for message in [
        Message::Heartbeat { term: 6, round: 3, commit: 1 },
        append(6, at(0, 1), &[6], 1),
        chunk(6, &snapshot, 0, b"abcd"),
        Message::Vote { term: 6, last: at(9, 9), transfer: false },
    ] {
        let out = sent(&stuck.receive(2, message.clone()));
        assert_eq!(out.iter().map(|(to, m)| (*to, m.term())).collect::<Vec<_>>(), [(N2, 7)], "{message:?}");
    }
    let mut leader = One::of(&[1, 2, 3], &[], 0, &[]);
    leader.lead();
    leader.receive(2, Message::HeartbeatReply { term: 7, round: 3, wall: WALL });
    assert_eq!((leader.raft.status().role, leader.raft.status().term), (Role::Follower, 7));
}

#[test]
pub(super) fn trap_05_node_does_not_campaign_while_installing_a_snapshot() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    let snapshot = meta(at(1, 9), &[1, 2, 3]);
    installing(&mut one, 1, &snapshot);
    one.receive(2, Message::TimeoutNow { term: 1 });
    assert_eq!(one.raft.status().role, Role::Follower, "not even when it is made way for");
    assert_eq!(sent(&one.pass(2 * ET)), []);
    assert_eq!(one.raft.status().role, Role::Follower);
    one.step(Event::SnapshotFailed { snapshot: snapshot.id });
    one.pass(2 * ET);
    assert_eq!(one.raft.status().role, Role::PreCandidate);
}

#[test]
pub(super) fn trap_06_restarted_node_grants_no_votes_for_one_election_timeout() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    one.now = ET - 1;
    let out = one.receive(2, Message::PreVote { term: 2, last: at(9, 9) });
    assert_eq!(sent(&out), [(N2, Message::PreVoteReply { term: 1, granted: false })]);
    assert_eq!(one.receive(2, Message::Vote { term: 2, last: at(9, 9), transfer: false }), []);
    assert_eq!(one.raft.status().term, 1);
    one.now = ET;
    let out = one.receive(2, Message::PreVote { term: 2, last: at(9, 9) });
    assert_eq!(sent(&out), [(N2, Message::PreVoteReply { term: 2, granted: true })]);
}

#[test]
pub(super) fn trap_06_vote_requests_are_ignored_while_a_leader_is_heard() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    one.now = 5 * ET;
    one.receive(2, Message::Heartbeat { term: 1, round: 1, commit: 0 });
    one.now += ET - 1;
    assert_eq!(one.receive(3, Message::Vote { term: 2, last: at(9, 9), transfer: false }), []);
    one.now += 1;
    one.receive(3, Message::Vote { term: 2, last: at(9, 9), transfer: false });
    assert_eq!(one.raft.hard, HardState { term: 2, vote: Some(N3) });
}

#[test]
pub(super) fn trap_07_leader_without_a_majority_steps_down() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.lead();
    one.now += ET / 2;
    one.receive(2, Message::HeartbeatReply { term: 1, round: 0, wall: WALL });
    assert!(!sent(&one.pass(50_000)).is_empty(), "n2 was heard, and is asked again");
    for _ in 1..ET / 50_000 {
        assert!(!sent(&one.pass(50_000)).is_empty(), "it may answer yet");
    }
    let out = one.pass(50_000);
    assert_eq!(sent(&out), []);
    assert_eq!((one.raft.status().role, one.raft.status().leader), (Role::Follower, None));
}

#[test]
pub(super) fn trap_07_check_quorum_does_not_count_time_in_which_the_leader_was_stalled() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.lead();
    one.pass(50_000);
    one.receive(2, Message::HeartbeatReply { term: 1, round: 1, wall: WALL });
    assert!(!sent(&one.pass(10 * ET)).is_empty(), "nobody was asked meanwhile");
    one.receive(2, Message::HeartbeatReply { term: 1, round: 2, wall: WALL });
    assert!(!sent(&one.pass(50_000)).is_empty());
    // The followers have had a whole election timeout to answer the last heartbeat. Any answer would have been
    // processed before this wake-up, so the leader steps down.
    assert_eq!(sent(&one.pass(ET)), []);
    assert_eq!(one.raft.status().role, Role::Follower);
}

#[test]
pub(super) fn trap_08_election_timeout_is_randomized_again_for_each_campaign() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    let mut draws = vec![];
    for _ in 0..8 {
        one.pass(2 * ET);
        draws.push(one.raft.election_after);
    }
    assert!(draws.iter().all(|d| (ET..2 * ET).contains(d)));
    draws.sort();
    draws.dedup();
    assert_eq!(draws.len(), 8);
    let mut other = One::with(Config::new(N2, 1), &[1, 2, 3], &[], 0, &[]);
    other.pass(2 * ET);
    assert_ne!(other.raft.election_after, draws[0], "the node's id is part of the draw");
}

#[test]
pub(super) fn trap_08_election_timeout_is_randomized_again_for_each_new_leader() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    let mut draws = vec![];
    for term in 1..=8 {
        let heartbeat = Message::Heartbeat { term, round: 1, commit: 0 };
        one.receive(2, heartbeat.clone());
        let draw = one.raft.election_after;
        one.receive(2, heartbeat);
        assert_eq!(one.raft.election_after, draw, "a leader that is known changes nothing");
        draws.push(draw);
    }
    assert!(draws.iter().all(|d| (ET..2 * ET).contains(d)));
    draws.sort();
    draws.dedup();
    assert_eq!(draws.len(), 8);
}

#[test]
pub(super) fn trap_09_leader_commits_by_counting_replicas_only_in_its_current_term() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[1]);
    one.lead();
    one.receive(2, Message::AppendAccepted { term: 2, matched: 2 });
    assert_eq!(one.raft.status().commit, 1, "2@1 is on a majority, and may be replaced all the same");
    one.receive(2, Message::AppendAccepted { term: 2, matched: 3 });
    assert_eq!(one.raft.status().commit, 3);
}

#[test]
pub(super) fn trap_10_follower_commits_only_matched_entries() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[1, 1, 1]);
    // Our log also has entries 3 and 4 of term 1. This append does not confirm them, so they must not be
    // committed.
    one.receive(2, append(2, at(1, 2), &[], 4));
    assert_eq!(one.raft.status().commit, 2);
}

#[test]
pub(super) fn trap_10_heartbeat_commit_is_capped_by_the_match_index() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.lead();
    one.receive(2, Message::AppendAccepted { term: 1, matched: 2 });
    assert_eq!(one.raft.status().commit, 2);
    let beats: Vec<_> = sent(&one.pass(50_000))
        .into_iter()
        .filter_map(|(to, m)| match m {
            Message::Heartbeat { commit, .. } => Some((to, commit)),
            _ => None,
        })
        .collect();
    assert_eq!(beats, [(N2, 2), (N3, 0)]);
}

#[test]
pub(super) fn trap_10_follower_halts_if_a_heartbeat_commits_beyond_its_log() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    let out = one.receive(2, Message::Heartbeat { term: 1, round: 1, commit: 5 });
    assert!(out.contains(&Action::Halt(Fault::CommitBeyondLog { leader: N2, commit: 5, last: 1 })));
}

#[test]
pub(super) fn trap_11_only_conflicting_entries_are_truncated() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[1, 1, 1]);
    // A delayed, shorter append of entries that the follower already has must not truncate the log.
    one.receive(2, append(1, at(0, 1), &[1], 1));
    assert_eq!(one.raft.status().last, at(1, 4));
    one.receive(2, append(2, at(1, 2), &[2], 1));
    assert_eq!(one.raft.status().last, at(2, 3));
}

#[test]
pub(super) fn trap_11_follower_halts_if_an_append_conflicts_with_a_committed_entry() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[1, 1]);
    one.receive(2, append(1, at(1, 3), &[], 3));
    let fault = Fault::CommittedConflict { leader: N3, ours: at(1, 3), theirs: at(2, 3) };
    let out = one.receive(3, append(2, at(1, 2), &[2], 1));
    assert!(out.contains(&Action::Halt(fault.clone())));
    // The follower also halts if it is the append's previous entry that conflicts with a committed entry.
    let mut one = One::of(&[1, 2, 3], &[], 1, &[1, 1]);
    one.receive(2, append(1, at(1, 3), &[], 3));
    let out = one.receive(3, append(2, at(2, 3), &[2], 1));
    assert!(out.contains(&Action::Halt(fault)));
    // A halted core refuses all proposals and reads, and does nothing else.
    let refused = Action::ProposalRefused { proposal: 9, reason: Refusal::Halted };
    assert_eq!(one.step(Event::Propose { proposal: 9, data: Bytes::new() }), [refused]);
    let aborted = Action::ReadAborted { read: 9, reason: Refusal::Halted };
    assert_eq!(one.step(Event::Read { read: 9 }), [aborted]);
    assert_eq!(one.pass(9 * ET), []);
}

/// The follower's conflicting entry may have a later timestamp than the leader's next entry. The follower must
/// still answer with a rejection, instead of ignoring the append as invalid.
#[test]
pub(super) fn trap_11_conflicting_append_is_rejected_regardless_of_its_timestamps() {
    let stamped =
        |index, term, ms| Entry { stamp: Stamp { unix_ms: ms, cluster_ms: ms }, ..entry(index, term) };
    for ms in [500, 700, 900] {
        let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
        let ours = [stamped(2, 1, 500), stamped(3, 1, 900)].into_iter().collect();
        one.receive(2, Message::Append { term: 1, previous: at(0, 1), entries: ours, commit: 1 });
        one.sync();
        // The leader of term 3 has a different entry at index 3, and sends entry 4.
        let theirs = [stamped(4, 3, ms)].into_iter().collect();
        let out = sent(
            &one.receive(3, Message::Append { term: 3, previous: at(3, 3), entries: theirs, commit: 1 }),
        );
        assert!(matches!(out[..], [(N3, Message::AppendRejected { probed: 3, .. })]), "{ms}: {out:?}");
    }
}

#[test]
pub(super) fn trap_12_stale_rejection_is_ignored() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[1, 1, 1]);
    one.lead();
    one.receive(2, Message::AppendAccepted { term: 2, matched: 5 });
    // Put an entry in flight to node 2. If the stale rejection reset the peer's next index, the leader would
    // resend that entry.
    one.step(Event::Propose { proposal: 1, data: Bytes::new() });
    let stale = Message::AppendRejected { term: 2, probed: 4, hint: at(0, 1) };
    assert_eq!(sent(&one.receive(2, stale)), []);
    // The leader is still probing node 3, and must ignore a rejection that does not answer its latest probe.
    let other = Message::AppendRejected { term: 2, probed: 3, hint: at(0, 1) };
    assert_eq!(sent(&one.receive(3, other)), []);
    let answer = Message::AppendRejected { term: 2, probed: 4, hint: at(0, 1) };
    assert_eq!(sent(&one.receive(3, answer.clone())).len(), 1);
    assert_eq!(sent(&one.receive(3, answer)), []);
}

#[test]
pub(super) fn trap_13_follower_acknowledges_overwritten_entries_only_after_a_new_fsync() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    one.receive(2, append(1, at(0, 1), &[1, 1], 1));
    one.receive(3, Message::Heartbeat { term: 2, round: 1, commit: 0 });
    one.receive(3, append(2, at(0, 1), &[2, 2], 1));
    // Write 2 makes the new term and the truncated entries durable, but not their replacements. The follower
    // may answer the heartbeat, but must not acknowledge entries.
    let beat = Message::HeartbeatReply { term: 2, round: 1, wall: WALL };
    assert_eq!(sent(&one.step(Event::Persisted { id: 2 })), [(N3, beat)]);
    let out = sent(&one.step(Event::Persisted { id: 3 }));
    assert_eq!(out, [(N3, Message::AppendAccepted { term: 2, matched: 3 })]);
}

#[test]
pub(super) fn trap_14_recovered_commit_index_is_clamped_between_snapshot_and_log_end() {
    let recovered = |commit| Recovered {
        disk: DiskId(1),
        life: 1,
        vote: HardState { term: 2, vote: None },
        snapshot: Some(meta(at(1, 9), &[1, 2, 3])),
        entries: entries(10, &[2, 2]),
        commit,
    };
    for (commit, expected) in [(0, 9), (10, 10), (99, 11)] {
        let raft = Raft::new(Config::new(ME, 1), recovered(commit), Now::default()).unwrap();
        assert_eq!((raft.status().commit, raft.status().applied), (expected, 9));
    }
}

#[test]
pub(super) fn trap_16_log_truncation_restores_the_previous_configuration() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    let grown = configuration(&[1, 2, 3, 4], &[]);
    let change = Entry { kind: EntryKind::Configuration, data: grown.to_cbor(), ..entry(2, 1) };
    let entries = [change].into_iter().collect();
    one.receive(2, Message::Append { term: 1, previous: at(0, 1), entries, commit: 1 });
    assert_eq!(one.raft.configuration(), &grown);
    assert_eq!(one.raft.snapshot_point(1).unwrap().configuration, configuration(&[1, 2, 3], &[]));
    one.receive(3, append(2, at(0, 1), &[2], 1));
    assert_eq!(one.raft.configuration(), &configuration(&[1, 2, 3], &[]));
}

#[test]
pub(super) fn trap_21_leader_serves_no_reads_before_its_first_commit() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[1]);
    one.lead();
    assert_eq!(sent(&one.step(Event::Read { read: 1 })), []);
    // A heartbeat round confirms the leadership, but the read must still wait, because the new leader does not
    // know the commit index yet.
    one.pass(50_000);
    let reply = |round| Message::HeartbeatReply { term: 2, round, wall: WALL };
    let out = one.receive(2, reply(1));
    assert!(!out.iter().any(|a| matches!(a, Action::ReadReady { .. })));
    let out = one.receive(2, Message::AppendAccepted { term: 2, matched: 3 });
    assert!(!out.iter().any(|a| matches!(a, Action::ReadReady { .. })));
    assert_eq!(one.receive(2, reply(1)), []);
    assert_eq!(one.receive(2, reply(2)), [Action::ReadReady { read: 1, index: 3 }]);
}

#[test]
pub(super) fn trap_21_reads_pending_at_a_role_change_are_aborted() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.lead();
    one.batch(vec![Event::Read { read: 1 }, Event::Read { read: 2 }]);
    let out = one.receive(3, Message::Heartbeat { term: 9, round: 1, commit: 0 });
    let aborted: Vec<_> = out.iter().filter(|a| matches!(a, Action::ReadAborted { .. })).collect();
    assert_eq!(aborted.len(), 2);
    // The node is now a follower, and must ignore a late reply to a heartbeat from its old term.
    assert_eq!(one.receive(2, Message::HeartbeatReply { term: 1, round: 1, wall: WALL }), []);
}

#[test]
pub(super) fn trap_22_follower_skips_a_snapshot_that_its_log_already_covers() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[1, 1, 1]);
    one.receive(2, append(1, at(1, 4), &[], 3));
    let snapshot = meta(at(1, 3), &[1, 2, 3]);
    let out = one.receive(2, chunk(1, &snapshot, 0, b"abcd"));
    let progress = SnapshotProgress::Installed(3);
    assert_eq!(
        out,
        [Action::Send {
            to: N2,
            message: Message::SnapshotReply { term: 1, snapshot: snapshot.id, progress }
        }]
    );
    // This snapshot's last entry is in the log but not known to be committed. The follower commits the entry
    // instead of downloading the snapshot.
    let snapshot = meta(at(1, 4), &[1, 2, 3]);
    let out = one.receive(2, chunk(1, &snapshot, 0, b"abcd"));
    assert!(out.contains(&Action::Apply(entries(4, &[1]))));
    assert!(!out.iter().any(|a| matches!(a, Action::WriteSnapshotChunk { .. })));
}

#[test]
pub(super) fn trap_22_node_accepts_a_snapshot_that_does_not_list_it_as_a_member() {
    // Rejecting a snapshot whose configuration lacks this node could deadlock the cluster. Suppose that the
    // sole voter, node 2, adds this node as a voter in one change. The change commits only with this node's
    // acknowledgement, and no snapshot can list this node before the change is committed.
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    let snapshot = meta(at(1, 9), &[2, 3]);
    installing(&mut one, 1, &snapshot);
    one.step(Event::SnapshotInstalled { snapshot: snapshot.id });
    assert_eq!((one.raft.status().commit, one.raft.configuration().voters.len()), (9, 2));
    assert!(!one.raft.is_removed());
    one.sync();
    assert_eq!(sent(&one.pass(2 * ET)), [], "it does not campaign");
    one.receive(2, Message::Append { term: 1, previous: at(1, 9), entries: added(10, 1), commit: 10 });
    assert!(one.raft.configuration().is_voter(ME));
}

/// Returns a configuration entry that makes nodes 1 to 3 voters.
fn added(index: LogIndex, term: Term) -> Entries {
    let data = configuration(&[1, 2, 3], &[]).to_cbor();
    [Entry { kind: EntryKind::Configuration, data, ..entry(index, term) }].into_iter().collect()
}

#[test]
pub(super) fn trap_22_installed_snapshot_replaces_a_conflicting_log() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[1, 1]);
    let snapshot = meta(at(2, 3), &[1, 2, 3]);
    installing(&mut one, 2, &snapshot);
    one.sync();
    let out = one.step(Event::SnapshotInstalled { snapshot: snapshot.id });
    let switch = SnapshotSwitch { snapshot: snapshot.clone(), keeps_suffix: false };
    assert!(out.contains(&Action::SwitchSnapshot { snapshot: Box::new(snapshot.clone()) }));
    assert!(
        out.iter().any(|a| matches!(a, Action::Persist(p) if p.snapshot == Some(Box::new(switch.clone()))))
    );
    assert!(!out.iter().any(|a| matches!(a, Action::Apply(_))));
    assert_eq!(sent(&out), [], "not before it is on disk");
    assert_eq!((one.raft.status().last, one.raft.status().applied), (at(2, 3), 3));
    let progress = SnapshotProgress::Installed(3);
    let reply = Message::SnapshotReply { term: 2, snapshot: snapshot.id, progress };
    assert!(sent(&one.sync()).contains(&(N2, reply)));
}

#[test]
pub(super) fn trap_22_installing_a_snapshot_keeps_the_matching_entries_after_it() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    let snapshot = meta(at(1, 3), &[1, 2, 3]);
    installing(&mut one, 1, &snapshot);
    one.receive(2, append(1, at(0, 1), &[1, 1, 1], 1));
    let out = one.step(Event::SnapshotInstalled { snapshot: snapshot.id });
    let switch = SnapshotSwitch { snapshot: snapshot.clone(), keeps_suffix: true };
    assert!(
        out.iter().any(|a| matches!(a, Action::Persist(p) if p.snapshot == Some(Box::new(switch.clone()))))
    );
    assert_eq!((one.raft.status().last, one.raft.status().applied), (at(1, 4), 3));
    // If the commit index passes the snapshot during the installation, the snapshot is discarded.
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    installing(&mut one, 1, &snapshot);
    one.receive(2, append(1, at(0, 1), &[1, 1, 1], 4));
    let out = one.step(Event::SnapshotInstalled { snapshot: snapshot.id });
    assert_eq!(out, [Action::DropSnapshot { snapshot: snapshot.id }]);
}

#[test]
pub(super) fn trap_22_newer_snapshot_cancels_a_download_but_not_an_installation() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    let (first, second) = (meta(at(1, 5), &[1, 2, 3]), meta(at(1, 9), &[1, 2, 3]));
    one.receive(2, chunk(1, &first, 0, b"ab"));
    let out = one.receive(2, chunk(1, &second, 0, b"ab"));
    assert!(out.contains(&Action::DropSnapshot { snapshot: first.id }));
    // Delayed chunks and write completions of the first snapshot are ignored.
    assert_eq!(one.receive(2, chunk(1, &first, 0, b"ab")), []);
    assert_eq!(one.step(Event::SnapshotChunkWritten { snapshot: first.id, written: 2 }), []);
    // Once a snapshot is being installed, it is not abandoned for a newer snapshot.
    one.receive(2, chunk(1, &second, 2, b"cd"));
    one.step(Event::SnapshotChunkWritten { snapshot: second.id, written: 4 });
    assert_eq!(one.receive(2, chunk(1, &meta(at(1, 12), &[1, 2, 3]), 0, b"ab")), []);
    let out = one.step(Event::SnapshotInstalled { snapshot: second.id });
    assert!(out.contains(&Action::SwitchSnapshot { snapshot: Box::new(second) }));
}

#[test]
pub(super) fn trap_22_follower_accepts_snapshot_chunks_only_in_order() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    let snapshot = meta(at(1, 5), &[1, 2, 3]);
    let reply = |offset| {
        let progress = SnapshotProgress::Written(offset);
        let message = Message::SnapshotReply { term: 1, snapshot: snapshot.id, progress };
        Action::Send { to: N2, message }
    };
    assert!(one.receive(2, chunk(1, &snapshot, 2, b"cd")).contains(&reply(0)));
    one.receive(2, chunk(1, &snapshot, 0, b"ab"));
    assert_eq!(one.receive(2, chunk(1, &snapshot, 0, b"ab")), [reply(0)]);
    assert_eq!(one.step(Event::SnapshotChunkWritten { snapshot: snapshot.id, written: 2 }), [reply(2)]);
    assert_eq!(one.receive(2, chunk(1, &snapshot, 2, b"cdefg")), [reply(2)], "longer than the file");
}

#[test]
pub(super) fn trap_24_raft_rejects_a_local_snapshot_with_a_stale_or_unapplied_index() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[1, 1, 1]);
    one.receive(2, append(1, at(1, 4), &[], 3));
    let out = one.step(Event::Snapshotted { snapshot: Box::new(meta(at(1, 3), &[1, 2, 3])) });
    assert!(matches!(&out[..], [Action::Persist(p)] if p.snapshot.as_ref().is_some_and(|s| s.keeps_suffix)));
    assert_eq!(one.step(Event::Snapshotted { snapshot: Box::new(meta(at(1, 3), &[1, 2, 3])) }), []);
    assert_eq!(one.step(Event::Snapshotted { snapshot: Box::new(meta(at(1, 2), &[1, 2, 3])) }), []);
    let out = one.step(Event::Snapshotted { snapshot: Box::new(meta(at(1, 4), &[1, 2, 3])) });
    assert!(matches!(out[..], [Action::Halt(Fault::Contract(_))]));
}

#[test]
pub(super) fn trap_22_follower_persists_new_entries_before_switching_to_a_snapshot() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    let snapshot = meta(at(1, 3), &[1, 2, 3]);
    installing(&mut one, 1, &snapshot);
    one.out.clear();
    let append = Event::Receive { from: N2, message: append(1, at(0, 1), &[1, 1, 1], 1) };
    one.batch(vec![append, Event::SnapshotInstalled { snapshot: snapshot.id }]);
    let write = |action: &Action| match action {
        Action::Persist(p) => Some((p.snapshot.is_some(), p.entries.len())),
        _ => None,
    };
    assert!(one.out.iter().filter_map(write).eq([(false, 3), (true, 0)]));
}

#[test]
pub(super) fn trap_22_new_leader_discards_a_snapshot_it_was_receiving() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    let snapshot = meta(at(0, 9), &[1, 2, 3]);
    one.receive(2, chunk(0, &snapshot, 0, b"ab"));
    one.pass(2 * ET);
    one.receive(2, Message::PreVoteReply { term: 1, granted: true });
    one.sync();
    let out = one.receive(2, Message::VoteReply { term: 1, granted: true, wall: WALL });
    assert!(out.contains(&Action::DropSnapshot { snapshot: snapshot.id }));
    // A node that becomes leader also discards a snapshot that it was already installing.
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.receive(2, chunk(0, &snapshot, 0, b"abcd"));
    one.pass(2 * ET);
    one.receive(2, Message::PreVoteReply { term: 1, granted: true });
    one.step(Event::SnapshotChunkWritten { snapshot: snapshot.id, written: 4 });
    one.sync();
    one.receive(2, Message::VoteReply { term: 1, granted: true, wall: WALL });
    let out = one.step(Event::SnapshotInstalled { snapshot: snapshot.id });
    assert_eq!(out, [Action::DropSnapshot { snapshot: snapshot.id }]);
}

#[test]
pub(super) fn trap_21_bogus_heartbeat_reply_does_not_confirm_a_read() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.lead();
    one.receive(2, Message::AppendAccepted { term: 1, matched: 2 });
    one.receive(2, Message::HeartbeatReply { term: 1, round: 99, wall: WALL });
    let out = one.step(Event::Read { read: 1 });
    assert!(!out.iter().any(|a| matches!(a, Action::ReadReady { .. })));
}

/// A node leads term 1, sends heartbeat round 1, and later leads term 2. The old heartbeat is delivered only
/// then, so the reply carries term 2. That reply must not confirm round 1 of term 2, which was sent later.
#[test]
pub(super) fn trap_21_reply_to_a_heartbeat_from_an_earlier_term_confirms_no_read() {
    let mut follower = One::of(&[1, 2, 3], &[], 2, &[1]);
    let answers = sent(&follower.receive(2, Message::Heartbeat { term: 1, round: 1, commit: 1 }));
    let [(N2, answer)] = &answers[..] else { panic!("{answers:?}") };
    assert_eq!(answer.term(), 2);

    let mut leader = One::of(&[1, 2, 3], &[], 1, &[1]);
    leader.lead();
    leader.receive(2, Message::AppendAccepted { term: 2, matched: 3 });
    leader.step(Event::Read { read: 1 });
    assert_eq!(leader.receive(2, answer.clone()), []);
    let out = leader.receive(3, Message::HeartbeatReply { term: 2, round: 1, wall: WALL });
    assert_eq!(out, [Action::ReadReady { read: 1, index: 3 }]);
}
