//! Tests of a single Raft core that belong to no numbered trap: voting, replication, memory limits, invalid
//! input and snapshot chunks.

use bytes::Bytes;

use super::super::*;
use super::cluster::WALL;
use super::one::*;
use crate::time::Now;

#[test]
fn vote_is_granted_only_if_the_candidates_log_is_up_to_date() {
    for (last, expected) in [(at(1, 9), None), (at(2, 2), None), (at(2, 3), Some(N2)), (at(3, 1), Some(N2))] {
        let mut one = One::of(&[1, 2, 3], &[], 3, &[1, 2]);
        one.now = ET;
        one.receive(2, Message::Vote { term: 4, last, transfer: false });
        assert_eq!(one.raft.hard, HardState { term: 4, vote: expected }, "{last:?}");
    }
}

#[test]
fn log_backtracking_skips_a_whole_conflicting_term_at_once() {
    // Follower side: entries 2 to 6 have the terms 1 1 2 2 2. The leader of term 3 probes index 6 with term 1,
    // so the hint skips all entries of term 2.
    let mut follower = One::of(&[1, 2, 3], &[], 2, &[1, 1, 2, 2, 2]);
    let out = sent(&follower.receive(2, append(3, at(1, 6), &[], 0)));
    assert_eq!(out, [(N2, Message::AppendRejected { term: 3, probed: 6, hint: at(1, 3) })]);
    // Leader side: entries 2 to 6 have the terms 1 1 4 4 4. The follower hints at index 5 with term 2, so the
    // leader skips its entries of term 4 and probes index 3.
    let mut leader = One::of(&[1, 2, 3], &[], 4, &[1, 1, 4, 4, 4]);
    leader.lead();
    let out = sent(&leader.receive(2, Message::AppendRejected { term: 5, probed: 6, hint: at(2, 5) }));
    assert!(matches!(&out[..], [(N2, Message::Append { previous, .. })] if *previous == at(1, 3)), "{out:?}");
}

#[test]
fn leader_halts_if_a_follower_acknowledges_an_index_beyond_its_log() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.lead();
    let out = one.receive(2, Message::AppendAccepted { term: 1, matched: 3 });
    assert!(out.contains(&Action::Halt(Fault::MatchBeyondLog { peer: N2, matched: 3, last: 2 })));
}

#[test]
fn commit_index_is_sent_with_the_next_append_or_after_the_commit_delay() {
    let told = |out: &[Action]| {
        let commit = |(to, message): &(NodeId, Message)| match message {
            Message::Append { entries, commit, .. } => Some((*to, entries.len(), *commit)),
            Message::Heartbeat { round: 0, commit, .. } => Some((*to, 0, *commit)),
            _ => None,
        };
        sent(out).iter().filter_map(commit).collect::<Vec<_>>()
    };
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.lead();
    let due = Action::WakeAt(one.now + 2_000);
    let mut asked = false;
    for peer in [N2, N3] {
        let out = one.receive(peer.0, Message::AppendAccepted { term: 1, matched: 2 });
        assert_eq!((one.raft.status().commit, told(&out)), (2, vec![]));
        asked |= out.contains(&due);
    }
    assert!(asked);
    one.now += 1_999;
    let data = Bytes::from_static(b"x");
    let out = one.step(Event::Propose { proposal: 1, data: data.clone() });
    assert_eq!(told(&out), [(N2, 1, 2), (N3, 1, 2)], "by the append");
    one.sync();
    let out = one.receive(2, Message::AppendAccepted { term: 1, matched: 3 });
    assert_eq!((one.raft.status().commit, told(&out)), (3, vec![]));
    assert_eq!(told(&one.pass(1_999)), []);
    assert_eq!(told(&one.pass(1)), [(N2, 0, 3)], "n3 has an append on its way");
    one.receive(3, Message::AppendAccepted { term: 1, matched: 3 });
    assert_eq!(told(&one.pass(2_000)), [(N3, 0, 3)]);
    assert_eq!(told(&one.pass(2_000)), [], "once");
    // With `commit_delay` set to 0, the leader sends the new commit index immediately.
    let config = Config { commit_delay: 0, ..Config::new(ME, 1) };
    let mut one = One::with(config, &[1, 2, 3], &[], 0, &[]);
    one.lead();
    assert_eq!(told(&one.receive(2, Message::AppendAccepted { term: 1, matched: 2 })), [(N2, 0, 2)]);
}

#[test]
fn follower_does_not_reply_to_a_heartbeat_that_only_updates_the_commit_index() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.receive(2, append(1, at(0, 1), &[1], 1));
    one.sync();
    let told = Message::Heartbeat { term: 1, round: 0, commit: 2 };
    assert_eq!((sent(&one.receive(2, told.clone())), one.raft.status().commit), (vec![], 2));
    let asked = Message::Heartbeat { term: 1, round: 1, commit: 2 };
    one.batch([asked, told].map(|message| Event::Receive { from: N2, message }).into());
    assert_eq!(sent(&one.out), [(N2, Message::HeartbeatReply { term: 1, round: 1, wall: WALL })]);
}

#[test]
fn batch_of_proposals_causes_one_log_write_and_one_append_per_peer() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.lead();
    for peer in [N2, N3] {
        one.receive(peer.0, Message::AppendAccepted { term: 1, matched: 2 });
    }
    one.out.clear();
    one.batch((0..64).map(|proposal| Event::Propose { proposal, data: Bytes::from_static(b"x") }).collect());
    let writes: Vec<_> =
        one.out.iter().filter(|a| matches!(a, Action::Persist(p) if p.entries.len() == 64)).collect();
    let appends = sent(&one.out);
    assert_eq!((writes.len(), appends.len()), (1, 2));
    // The log write and the append share one allocation of entries instead of copying it.
    let (Action::Persist(write), (_, Message::Append { entries, .. })) = (writes[0], &appends[0]) else {
        panic!()
    };
    assert!(core::ptr::eq(&write.entries[..], &entries[..]));
}

#[test]
fn unsynced_bytes_of_a_follower_are_bounded() {
    let config = Config { max_uncommitted_bytes: 100, ..Config::new(ME, 1) };
    let mut one = One::with(config, &[1, 2, 3], &[], 1, &[]);
    one.receive(2, append(1, at(0, 1), &[1, 1, 1], 1));
    assert_eq!(one.raft.status().last, at(1, 4), "a single append is taken, whatever its length");
    one.receive(2, append(1, at(1, 4), &[1], 1));
    assert_eq!(one.raft.status().last, at(1, 4));
    one.sync();
    one.receive(2, append(1, at(1, 4), &[1], 1));
    assert_eq!(one.raft.status().last, at(1, 5));
}

#[test]
fn unsynced_bytes_of_a_leader_are_bounded() {
    // Regression test: the leader's disk stalled while the followers' disks worked. Every entry was committed,
    // so no proposal was refused, and the entries waiting for the leader's disk filled its memory.
    let config = Config { max_uncommitted_bytes: 2 * (PACKED_HEADER + 8), ..Config::new(ME, 1) };
    let mut one = One::with(config, &[1, 2, 3], &[], 0, &[]);
    one.lead();
    let propose = |one: &mut One, proposal| {
        let out = one.step(Event::Propose { proposal, data: Bytes::from_static(b"12345678") });
        let matched = one.raft.status().last.index;
        for peer in [N2, N3] {
            one.receive(peer.0, Message::AppendAccepted { term: 1, matched });
        }
        assert_eq!(one.raft.status().commit, matched);
        !out.contains(&Action::ProposalRefused { proposal, reason: Refusal::UncommittedFull })
    };
    let taken: Vec<bool> = (1..=4).map(|proposal| propose(&mut one, proposal)).collect();
    assert_eq!(taken, [true, true, false, false]);
    one.sync();
    assert!(propose(&mut one, 5));
}

#[test]
fn invalid_messages_from_a_peer_are_ignored_without_a_panic() {
    let wild = Stamp { unix_ms: 5, cluster_ms: 5 };
    let runs: [Vec<Entry>; 5] = [
        vec![entry(3, 1)],
        vec![entry(2, 1), entry(4, 1)],
        vec![entry(2, 1), entry(3, 0)],
        vec![entry(2, 9)],
        vec![Entry { stamp: wild, ..entry(2, 1) }, entry(3, 1)],
    ];
    for entries in runs {
        let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
        let entries: Entries = entries.into();
        one.receive(2, Message::Append { term: 1, previous: at(0, 1), entries, commit: 9 });
        assert_eq!((one.raft.status().last, one.raft.status().commit), (at(0, 1), 1));
    }
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    let bad = Entry { kind: EntryKind::Configuration, ..entry(2, 1) };
    let entries = [bad].into_iter().collect();
    one.receive(2, Message::Append { term: 1, previous: at(0, 1), entries, commit: 1 });
    assert_eq!(one.raft.status().last, at(0, 1));
    // Terms, indexes and offsets of `u64::MAX` must not cause an overflow.
    let (previous, entries) = (at(u64::MAX, u64::MAX), Entries::empty());
    one.receive(2, Message::Append { term: u64::MAX, previous, entries, commit: u64::MAX });
    one.receive(2, Message::Heartbeat { term: u64::MAX, round: u64::MAX, commit: 0 });
    one.receive(2, Message::PreVoteReply { term: 0, granted: true });
    one.pass(9 * ET);
    assert_eq!(one.raft.status().term, u64::MAX, "no term is left to campaign in");
    let mut alone = One::of(&[1, 2, 3], &[], 1, &[]);
    assert_eq!(alone.receive(ME.0, Message::HeartbeatReply { term: 9, round: 1, wall: 0 }), []);
    assert_eq!(alone.raft.status().term, 1, "nobody hears itself");
    let meta = SnapshotMeta { len: u64::MAX, ..meta(at(u64::MAX, u64::MAX), &[1, 2, 3]) };
    one.receive(2, chunk(u64::MAX, &meta, u64::MAX, b"x"));
}

#[test]
fn new_leader_timestamps_entries_with_the_wall_clock_of_the_majority() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.pass(2 * ET);
    one.receive(2, Message::PreVoteReply { term: 1, granted: true });
    one.sync();
    // Our wall clock is just past `WALL`, but the voter's is far behind. With only two clocks known, the leader
    // uses the earlier time.
    one.receive(2, Message::VoteReply { term: 1, granted: true, wall: 1000 });
    let first = one.raft.log.last_stamp();
    assert_eq!(first.unix_ms, 1000);
    // The third node's clock agrees with ours, so the majority's time is now ours.
    one.receive(3, Message::HeartbeatReply { term: 1, round: 0, wall: WALL + 600 });
    one.step(Event::Propose { proposal: 1, data: Bytes::new() });
    assert_eq!(one.raft.log.last_stamp().unix_ms, WALL + 600);
    assert_eq!(one.raft.log.last_stamp().cluster_ms, 0);
}

#[test]
fn early_wake_up_only_rearms_the_timer() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    let out = one.pass(1);
    assert!(matches!(out[..], [Action::WakeAt(at)] if at == one.raft.election_at));
    assert_eq!(one.step(Event::Contact { peer: N2 }), []);
}

#[test]
fn messages_from_a_former_leader_do_not_reset_the_election_timer() {
    for has_stepped_down in [false, true] {
        let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
        one.receive(2, Message::Heartbeat { term: 1, round: 1, commit: 0 });
        one.sync();
        if has_stepped_down {
            one.receive(2, Message::PreVote { term: 2, last: one.raft.log.last() });
        }
        for _ in 0..8 {
            one.pass(ET / 2);
            one.step(Event::Contact { peer: N2 });
        }
        assert_eq!(one.raft.status().role == Role::PreCandidate, has_stepped_down);
    }
}

#[test]
fn deposed_leader_applies_committed_entries_before_reporting_the_role_change() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.lead();
    one.out.clear();
    let accepted = Message::AppendAccepted { term: 1, matched: 2 };
    let deposed = Message::Heartbeat { term: 2, round: 1, commit: 0 };
    one.batch(vec![
        Event::Receive { from: N2, message: accepted },
        Event::Receive { from: N3, message: deposed },
    ]);
    let place = |wanted: fn(&Action) -> bool| one.out.iter().position(wanted).unwrap();
    assert!(place(|a| matches!(a, Action::Apply(_))) < place(|a| matches!(a, Action::RoleChanged(_))));
}

#[test]
fn candidate_becomes_follower_as_soon_as_a_majority_rejects_it() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.pass(2 * ET);
    one.receive(2, Message::PreVoteReply { term: 0, granted: false });
    // A reply for a different term and a reply from a non-member must both be ignored.
    one.receive(3, Message::PreVoteReply { term: 5, granted: true });
    one.receive(9, Message::PreVoteReply { term: 1, granted: true });
    assert_eq!(one.raft.status().role, Role::PreCandidate);
    one.receive(3, Message::PreVoteReply { term: 0, granted: false });
    assert_eq!(one.raft.status().role, Role::Follower);
    one.pass(2 * ET);
    one.receive(2, Message::PreVoteReply { term: 1, granted: true });
    one.sync();
    for from in [NodeId(9), N2] {
        one.receive(from.0, Message::VoteReply { term: 1, granted: from != N2, wall: WALL });
        assert_eq!(one.raft.status().role, Role::Candidate);
    }
    one.receive(3, Message::VoteReply { term: 1, granted: false, wall: WALL });
    assert_eq!(one.raft.status().role, Role::Follower);
}

#[test]
fn leader_cancels_a_snapshot_transfer_when_log_entries_suffice() {
    // Keep two entries from before the snapshot in memory.
    let two = 2 * (PACKED_HEADER + 8);
    let config = Config { trailing_bytes: two, ..Config::new(ME, 1) };
    let mut one = One::with(config, &[1, 2, 3], &[], 1, &[1, 1, 1]);
    one.lead();
    one.receive(2, Message::AppendAccepted { term: 2, matched: 5 });
    one.step(Event::Snapshotted { snapshot: Box::new(meta(at(1, 4), &[1, 2, 3])) });
    assert_eq!(one.raft.status().first_index, 3);
    let reject = |probed, hint| Message::AppendRejected { term: 2, probed, hint };
    let out = one.receive(3, reject(4, at(0, 1)));
    assert!(matches!(out[..], [Action::SendSnapshotChunk { to: N3, .. }]));
    assert_eq!(one.receive(3, reject(4, at(0, 1))), [], "what it needs is still compacted");
    let out = sent(&one.receive(3, reject(4, at(1, 3))));
    assert!(matches!(&out[..], [(N3, Message::Append { previous, .. })] if *previous == at(1, 3)));
}

#[test]
fn follower_ignores_a_second_leader_in_the_same_term() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    one.receive(2, Message::Heartbeat { term: 1, round: 1, commit: 0 });
    assert_eq!(one.receive(3, Message::Heartbeat { term: 1, round: 1, commit: 0 }), []);
    assert_eq!(one.receive(3, append(1, at(0, 1), &[1], 1)), []);
    assert_eq!(one.raft.status().leader, Some(N2));
}

#[test]
fn follower_answers_an_outdated_append_with_its_commit_index() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[1, 1, 1]);
    one.receive(2, append(1, at(1, 4), &[], 4));
    one.receive(3, append(2, at(0, 1), &[1], 4));
    assert_eq!(sent(&one.sync()), [(N3, Message::AppendAccepted { term: 2, matched: 4 })]);
}

#[test]
fn committed_entries_are_applied_in_order_in_batches_of_limited_size() {
    let mut one = One::of(&[1], &[], 0, &[]);
    one.pass(2 * ET);
    one.sync();
    let data = Bytes::from(vec![0; 600 << 10]);
    one.batch((0..4).map(|proposal| Event::Propose { proposal, data: data.clone() }).collect());
    let applied = |action: &Action| match action {
        Action::Apply(run) => Some(run.iter().map(|e| e.id.index).collect::<Vec<_>>()),
        _ => None,
    };
    let pieces: Vec<_> = one.sync().iter().filter_map(applied).collect();
    assert_eq!(pieces, [vec![2, 3], vec![4], vec![5], vec![6]]);
}

#[test]
fn candidate_requests_no_votes_before_its_own_vote_is_durable() {
    let config = Config { pre_vote: false, ..Config::new(ME, 1) };
    let mut one = One::with(config, &[1, 2, 3], &[], 0, &[]);
    one.now = 2 * ET;
    one.batch(vec![Event::Wake, Event::Persisted { id: 0 }]);
    assert_eq!((one.raft.status().role, sent(&one.out)), (Role::Candidate, vec![]));
}

#[test]
fn follower_refuses_to_vote_in_a_term_that_already_has_a_leader() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    one.receive(2, Message::Heartbeat { term: 1, round: 1, commit: 0 });
    one.now = ET;
    let out = sent(&one.receive(3, Message::Vote { term: 1, last: at(9, 9), transfer: false }));
    assert!(matches!(out[..], [(N3, Message::VoteReply { granted: false, .. })]));
    one.receive(3, Message::Vote { term: 2, last: at(9, 9), transfer: false });
    assert_eq!(one.raft.election_at, ET + one.raft.election_after);
}

#[test]
fn log_clock_follows_the_monotonic_clock_if_peer_clocks_are_unknown() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.lead();
    let first = one.raft.log.last_stamp();
    if let super::super::State::Leader(lead) = &mut one.raft.state {
        lead.peers.iter_mut().for_each(|(_, peer)| peer.clock = None);
        lead.stamp = None;
    }
    one.now += 40_000;
    let wild = Now::new(one.now, u64::MAX);
    one.raft.step(wild, Event::Propose { proposal: 1, data: Bytes::new() });
    let stamp = one.raft.log.last_stamp();
    assert_eq!(stamp.cluster_ms, first.cluster_ms + 40);
    assert_eq!(stamp.unix_ms, first.unix_ms + 40);
}

#[test]
fn snapshot_chunks_are_resent_only_to_a_reachable_peer() {
    let config = Config { trailing_bytes: 0, ..Config::new(ME, 1) };
    let mut one = One::with(config, &[1, 2, 3], &[], 1, &[1, 1, 1]);
    one.lead();
    one.receive(2, Message::AppendAccepted { term: 2, matched: 5 });
    one.step(Event::Snapshotted { snapshot: Box::new(meta(at(1, 4), &[1, 2, 3])) });
    let reject = Message::AppendRejected { term: 2, probed: 4, hint: at(0, 1) };
    let chunks =
        |out: &[Action]| out.iter().filter(|a| matches!(a, Action::SendSnapshotChunk { .. })).count();
    assert_eq!(chunks(&one.receive(3, reject)), 1);
    let beat =
        |from| Event::Receive { from, message: Message::HeartbeatReply { term: 2, round: 0, wall: WALL } };
    one.now += ET + 1;
    one.step(beat(N2));
    assert_eq!(chunks(&one.step(Event::Wake)), 0);
    one.step(beat(N3));
    assert_eq!(chunks(&one.pass(50_000)), 1);
}

#[test]
fn follower_limits_the_snapshot_chunks_waiting_for_its_disk() {
    let config = Config { snapshot_chunk_bytes: 2, max_inflight_chunks: 1, ..Config::new(ME, 1) };
    let mut one = One::with(config, &[1, 2, 3], &[], 1, &[]);
    let snapshot = meta(at(1, 5), &[1, 2, 3]);
    one.receive(2, chunk(1, &snapshot, 0, b"ab"));
    let out = one.receive(2, chunk(1, &snapshot, 2, b"cd"));
    assert!(!out.iter().any(|a| matches!(a, Action::WriteSnapshotChunk { .. })));
    one.step(Event::SnapshotChunkWritten { snapshot: snapshot.id, written: 2 });
    let out = one.receive(2, chunk(1, &snapshot, 2, b"cd"));
    assert!(out.iter().any(|a| matches!(a, Action::WriteSnapshotChunk { offset: 2, .. })));
}

#[test]
fn core_halts_on_an_invalid_event_from_its_driver() {
    let halts = |event: fn() -> Event| {
        let mut one = One::of(&[1, 2, 3], &[], 1, &[1, 1, 1]);
        one.receive(2, append(1, at(1, 4), &[], 3));
        let out = one.step(event());
        assert!(matches!(out[..], [Action::Halt(Fault::Contract(_))]), "{out:?}");
    };
    halts(|| Event::Persisted { id: 99 });
    halts(|| Event::Snapshotted { snapshot: Box::new(meta(at(7, 3), &[1, 2, 3])) });
    halts(|| Event::Snapshotted {
        snapshot: Box::new(SnapshotMeta { len: 0, ..meta(at(1, 3), &[1, 2, 3]) }),
    });
}

#[test]
fn halting_core_aborts_its_pending_reads() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.lead();
    one.step(Event::Read { read: 1 });
    let out = one.receive(2, Message::AppendAccepted { term: 1, matched: 9 });
    assert!(out.contains(&Action::ReadAborted { read: 1, reason: Refusal::Halted }));
}

#[test]
fn core_ignores_a_monotonic_clock_that_goes_backwards() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.pass(ET);
    one.now = 0;
    one.step(Event::Wake);
    assert_eq!(one.raft.now.mono, ET);
}

#[test]
fn follower_discards_a_partial_snapshot_once_its_log_has_caught_up() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    let snapshot = meta(at(1, 3), &[1, 2, 3]);
    one.receive(2, chunk(1, &snapshot, 0, b"ab"));
    let out = one.receive(2, append(1, at(0, 1), &[1, 1], 3));
    assert!(out.contains(&Action::DropSnapshot { snapshot: snapshot.id }));
    assert_eq!(one.step(Event::SnapshotChunkWritten { snapshot: snapshot.id, written: 2 }), []);
}

#[test]
fn compacted_log_entries_are_freed_incrementally() {
    // Regression test: a snapshot replaced a log of a million entries, and freeing them in one step delayed all
    // heartbeats.
    let config = Config { trailing_bytes: 0, ..Config::new(ME, 1) };
    let mut one = One::with(config, &[1, 2, 3], &[], 1, &[1; 3000]);
    one.receive(2, append(1, at(1, 3001), &[], 3001));
    let out = one.step(Event::Snapshotted { snapshot: Box::new(meta(at(1, 2900), &[1, 2, 3])) });
    let gone = out.iter().find_map(|a| if let Action::Discard(gone) = a { Some(gone.clone()) } else { None });
    let mut gone = gone.expect("for somebody who has the time");
    assert_eq!(gone.len(), 2900);
    assert!(gone.drop_some(1) && (1..2900).contains(&gone.len()), "a run at a time");
    while gone.drop_some(1) {}
    assert_eq!(gone.len(), 0);
    let status = one.raft.status();
    assert_eq!((status.first_index, status.last.index), (2901, 3001));
    assert_eq!(status.log_bytes, 101 * (PACKED_HEADER + 8));
}

/// Returns the (snapshot, offset) of the chunks that a leader sends to a peer that reconnects. The peer had
/// written `written` bytes of an older snapshot, and the leader saved a newer snapshot while the peer was
/// unreachable.
fn sent_after_an_absence(written: u64) -> Vec<(SnapshotId, u64)> {
    let config = Config {
        trailing_bytes: PACKED_HEADER + 8,
        snapshot_chunk_bytes: 2,
        max_inflight_chunks: 1,
        ..Config::new(ME, 1)
    };
    let mut one = One::with(config, &[1, 2, 3], &[], 1, &[1, 1, 1]);
    one.lead();
    let beat =
        |from| Event::Receive { from, message: Message::HeartbeatReply { term: 2, round: 0, wall: WALL } };
    let chunks = |out: &[Action]| -> Vec<(SnapshotId, u64)> {
        let chunk = |action: &Action| match action {
            Action::SendSnapshotChunk { to: N3, snapshot, offset, .. } => Some((snapshot.id, *offset)),
            _ => None,
        };
        out.iter().filter_map(chunk).collect()
    };
    one.receive(2, Message::AppendAccepted { term: 2, matched: 5 });
    let older = meta(at(1, 4), &[1, 2, 3]);
    one.step(Event::Snapshotted { snapshot: Box::new(older.clone()) });
    let reject = Message::AppendRejected { term: 2, probed: 4, hint: at(0, 1) };
    assert_eq!(chunks(&one.receive(3, reject)), [(older.id, 0)]);
    if written > 0 {
        let progress = SnapshotProgress::Written(written);
        one.receive(3, Message::SnapshotReply { term: 2, snapshot: older.id, progress });
    }
    one.step(Event::Unreachable { peer: N3 });
    one.now += ET + 1;
    one.step(beat(N2));
    // The log still continues from the older snapshot, so the newer snapshot alone is no reason to abandon the
    // transfer.
    let newer = one.step(Event::Snapshotted { snapshot: Box::new(meta(at(2, 5), &[1, 2, 3])) });
    assert_eq!((chunks(&newer), one.raft.status().first_index), (vec![], 5));
    assert_eq!(chunks(&one.step(Event::Wake)), [], "nothing is asked for while nobody is there");
    one.step(beat(N3));
    chunks(&one.pass(50_000))
}

#[test]
fn reconnected_peer_resumes_its_partial_snapshot_or_gets_the_newest() {
    // Regression test: the older snapshot's file is not kept for a disconnected peer. After the file had been
    // deleted, the leader tried forever to read a chunk from it.
    assert_eq!(sent_after_an_absence(0), [(meta(at(2, 5), &[1, 2, 3]).id, 0)]);
    // If the peer has already written part of the older snapshot, the file has been kept for it, and that
    // transfer resumes.
    assert_eq!(sent_after_an_absence(2), [(meta(at(1, 4), &[1, 2, 3]).id, 2)]);
}

#[test]
fn follower_accepts_a_snapshot_chunk_again_after_its_write_failed() {
    // Regression test: the disk was briefly full and one chunk was lost. The receiver then waited for the
    // following chunk, while the sender resent the lost chunk forever.
    let config = Config { snapshot_chunk_bytes: 2, max_inflight_chunks: 2, ..Config::new(ME, 1) };
    let mut one = One::with(config, &[1, 2, 3], &[], 1, &[]);
    let snapshot = meta(at(1, 5), &[1, 2, 3]);
    let asks = |out: &[Action], wanted: u64| {
        out.iter().any(|a| matches!(a, Action::WriteSnapshotChunk { offset, .. } if *offset == wanted))
    };
    assert!(asks(&one.receive(2, chunk(1, &snapshot, 0, b"ab")), 0));
    assert!(asks(&one.receive(2, chunk(1, &snapshot, 2, b"cd")), 2));
    one.step(Event::SnapshotFailed { snapshot: snapshot.id });
    // The second chunk's write completes, but that must not count as progress, because the first chunk is
    // missing.
    assert_eq!(one.step(Event::SnapshotChunkWritten { snapshot: snapshot.id, written: 4 }), []);
    assert!(asks(&one.receive(2, chunk(1, &snapshot, 0, b"ab")), 0));
    one.step(Event::SnapshotChunkWritten { snapshot: snapshot.id, written: 2 });
    assert!(asks(&one.receive(2, chunk(1, &snapshot, 2, b"cd")), 2));
    let out = one.step(Event::SnapshotChunkWritten { snapshot: snapshot.id, written: 4 });
    assert!(out.contains(&Action::InstallSnapshot { snapshot: Box::new(snapshot) }));
}
