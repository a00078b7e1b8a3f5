//! Tests of single guards. Each test brings one core into a state, and checks what the next event does.

use super::super::*;
use super::cluster::{WALL, configuration};
use super::membership::{acknowledge, leader};
use super::one::*;

#[test]
fn fixture_wins_an_election_with_and_without_pre_votes() {
    for (pre_vote, voters) in [(true, &[1, 2, 3][..]), (false, &[1, 2, 3]), (true, &[1]), (false, &[1])] {
        let mut one = One::with(Config { pre_vote, ..Config::new(ME, 1) }, voters, &[], 4, &[]);
        one.lead();
        assert_eq!((one.role(), one.raft.status().term), (Role::Leader, 5), "{pre_vote} {voters:?}");
    }
}

/// The node has restarted in term 1 without a vote, and may have granted a lease to the leader of that term.
#[test]
fn restarted_node_grants_a_vote_in_its_current_term_only_after_an_election_timeout() {
    for (now, transfer, granted) in [(ET - 1, false, false), (ET - 1, true, true), (ET, false, true)] {
        let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
        one.now = now;
        let mut out = one.receive(2, Message::Vote { term: 1, last: at(0, 1), transfer });
        out.extend(one.sync());
        let reply = Message::VoteReply { term: 1, granted, wall: one.clock().wall };
        assert_eq!(sent(&out), [(N2, reply)], "{now} {transfer}");
    }
}

#[test]
fn needless_snapshot_is_declined_only_once_the_term_is_durable() {
    let (mut one, meta) = (One::of(&[1, 2, 3], &[], 1, &[1]), meta(at(1, 2), &[1, 2, 3]));
    assert_eq!(sent(&one.receive(2, chunk(2, &meta, 0, b"abcd"))), []);
    one.sync();
    let reply =
        Message::SnapshotReply { term: 2, snapshot: meta.id, progress: SnapshotProgress::Installed(2) };
    assert_eq!(sent(&one.receive(2, chunk(2, &meta, 0, b"abcd"))), [(N2, reply)]);
}

/// Answers every round of heartbeats that has been sent so far, and returns the index of the read that is then ready.
fn confirm(one: &mut One) -> Option<LogIndex> {
    let State::Leader(lead) = &one.raft.state else { panic!("node 1 does not lead") };
    let out = one.receive(2, Message::HeartbeatReply { term: 1, round: lead.round, wall: WALL });
    out.iter().find_map(|it| if let Action::ReadReady { index, .. } = it { Some(*index) } else { None })
}

#[test]
fn read_waits_for_the_commit_of_the_entry_that_holds_reads_back() {
    let mut one = leader(&[1, 2, 3], &[]);
    one.step(Event::Propose { proposal: 1, data: "a".into() });
    one.raft.hold_reads_until(3);
    one.step(Event::Read { read: 9 });
    assert_eq!(confirm(&mut one), None);
    acknowledge(&mut one);
    assert_eq!(confirm(&mut one), Some(3));
}

#[test]
fn commit_of_an_earlier_entry_frees_no_read_that_is_held_back() {
    let mut one = leader(&[1, 2, 3], &[]);
    one.batch(vec![proposal(), proposal()]);
    one.sync();
    one.raft.hold_reads_until(4);
    one.step(Event::Read { read: 9 });
    accepted(&mut one, 2, 3);
    assert_eq!(confirm(&mut one), None);
}

#[test]
fn read_that_needs_every_peer_is_not_asked_for_twice() {
    let mut one = leader(&[1, 2], &[]);
    one.pass(usual().commit_delay);
    assert_eq!(sent(&one.step(Event::Read { read: 9 })).len(), 1);
    assert_eq!(sent(&one.pass(BEAT / 8)), []);
}

#[test]
fn entry_that_is_committed_or_missing_holds_no_read_back() {
    for index in [2, 3] {
        let mut one = leader(&[1, 2, 3], &[]);
        one.raft.hold_reads_until(index);
        one.step(Event::Read { read: 9 });
        assert_eq!(confirm(&mut one), Some(2), "{index}");
    }
}

#[test]
fn paused_read_waits_through_the_first_commit_until_the_pause_ends() {
    let mut one = One::leader_of(3);
    assert!(one.raft.pause_reads(true) && !one.raft.pause_reads(true));
    one.step(Event::Read { read: 9 });
    acknowledge(&mut one);
    assert_eq!(confirm(&mut one), None);
    assert!(one.raft.pause_reads(false));
    one.pass(0);
    assert_eq!(confirm(&mut one), Some(2));
}

#[test]
fn end_of_a_pause_frees_no_read_before_the_first_commit() {
    let mut one = One::leader_of(3);
    one.raft.pause_reads(true);
    one.step(Event::Read { read: 9 });
    one.raft.pause_reads(false);
    one.pass(50_000);
    assert_eq!(confirm(&mut one), None);
}

#[test]
fn each_invalid_setting_is_refused_by_its_name() {
    type Mistake = fn(&mut Config);
    let cases: [(Mistake, &str); 13] = [
        (|it| it.id = NodeId(0), "id"),
        (|it| it.heartbeat_interval = 0, "heartbeat_interval"),
        (|it| it.heartbeat_interval = ET / 2, "half of election_timeout"),
        (|it| it.max_entry_bytes = 0, "max_entry_bytes"),
        (|it| it.max_entry_bytes += 1, "max_entry_bytes"),
        (|it| it.max_append_bytes = 0, "max_append_bytes"),
        (|it| it.max_inflight_appends = 0, "max_inflight_appends"),
        (|it| it.max_inflight_bytes = 0, "max_inflight_bytes"),
        (|it| it.max_uncommitted_bytes = 0, "max_uncommitted_bytes"),
        (|it| it.max_pending_reads = 0, "max_pending_reads"),
        (|it| it.snapshot_chunk_bytes = 0, "snapshot_chunk_bytes"),
        (|it| it.snapshot_chunk_bytes += 1, "snapshot_chunk_bytes"),
        (|it| it.max_inflight_chunks = 0, "max_inflight_chunks"),
    ];
    for (mistake, name) in cases {
        let mut config =
            Config { max_entry_bytes: 1 << 30, snapshot_chunk_bytes: 256 << 10, ..Config::new(ME, 1) };
        assert_eq!(config.validate(), Ok(()));
        mistake(&mut config);
        assert!(config.validate().is_err_and(|it| it.0.contains(name)), "{name}");
    }
}

#[test]
fn inconsistent_recovered_log_is_refused() {
    let unreadable = Entry { kind: EntryKind::Configuration, ..entry(2, 1) };
    for (log, reason) in [
        (vec![entry(3, 1)], "a gap"),
        (vec![entry(2, 2), entry(3, 1)], "terms fall"),
        (vec![entry(2, 3)], "later term than the recovered vote"),
        (vec![unreadable], "cannot be read"),
    ] {
        let mut recovered = Recovered::formed(DiskId(1), &configuration(&[1], &[]));
        recovered.vote.term = 2;
        recovered.entries = recovered.entries.iter().cloned().chain(log).collect();
        let raft = Raft::new(Config::new(ME, 1), recovered, Now::new(0, WALL));
        assert!(raft.is_err_and(|it| it.0.contains(reason)), "{reason}");
    }
}

#[test]
fn message_from_node_zero_or_from_the_node_itself_is_ignored() {
    for (from, term) in [(0, 0), (1, 0), (2, 5)] {
        let mut one = One::follower_of(3);
        one.receive(from, Message::Heartbeat { term: 5, round: 1, commit: 0 });
        assert_eq!(one.raft.status().term, term);
    }
}

#[test]
fn second_leader_of_a_term_gets_no_lease_delivers_no_snapshot_and_names_no_successor() {
    let meta = meta(at(1, 9), &[1, 2, 3]);
    for message in [
        Message::Lease { term: 1, round: 1, length: 1 },
        chunk(1, &meta, 0, b"ab"),
        Message::TimeoutNow { term: 1 },
    ] {
        let mut one = following();
        assert_eq!(one.receive(3, message.clone()), []);
        assert_ne!(one.receive(2, message), []);
    }
}

#[test]
fn grant_for_a_round_that_was_never_sent_gives_no_lease() {
    let mut one = One::with(Config { lease: Some(200_000), ..Config::new(ME, 1) }, &[1, 2, 3], &[], 0, &[]);
    one.lead();
    acknowledge(&mut one);
    one.pass(50_000);
    one.receive(2, Message::LeaseGranted { term: 1, round: 99 });
    assert!(!one.step(Event::Read { read: 9 }).contains(&Action::ReadReady { read: 9, index: 2 }));
}

#[test]
fn learner_ignores_a_request_to_campaign() {
    let mut one = One::of(&[2, 3], &[1], 0, &[]);
    one.step(Event::Campaign);
    assert_eq!((one.role(), one.raft.status().term), (Role::Follower, 0));
}

#[test]
fn node_that_retires_during_its_pre_vote_starts_no_election() {
    let mut one = One::follower_of(3);
    one.pass(2 * ET);
    one.raft.retire();
    one.receive(2, Message::PreVoteReply { term: 1, granted: true });
    assert_eq!(one.raft.status().term, 0);
}

#[test]
fn transfer_moves_on_from_a_retiring_successor_unless_it_names_that_node() {
    let told = |out: &[Action]| {
        sent(out).into_iter().find(|it| it.1 == Message::TimeoutNow { term: 1 }).map(|it| it.0)
    };
    for is_named in [false, true] {
        let mut one = leader(&[1, 2, 3], &[]);
        let first = told(&one.step(Event::Transfer { transfer: 7, to: is_named.then_some(N2) })).unwrap();
        let out = one.receive(first.0, Message::Retiring { term: 1 });
        let failure = Action::TransferEnded { transfer: 7, outcome: Err(TransferFailed::Unreachable(first)) };
        assert_eq!(told(&out), (!is_named).then_some(NodeId(5 - first.0)));
        assert_eq!(out.contains(&failure), is_named);
    }
}

fn is_written(out: &[Action]) -> bool {
    out.iter().any(|it| matches!(it, Action::WriteSnapshotChunk { .. }))
}

#[test]
fn chunk_is_written_only_if_it_and_its_snapshot_are_valid() {
    let valid = meta(at(1, 9), &[1, 2, 3]);
    for (meta, data, expected) in [
        (valid.clone(), &b"ab"[..], true),
        (valid.clone(), b"", false),
        (valid, b"abcde", false),
        (meta(at(1, 9), &[]), b"ab", false),
        (meta(at(2, 9), &[1, 2, 3]), b"ab", false),
        (meta(at(1, LogIndex::MAX / 2), &[1, 2, 3]), b"ab", true),
        (meta(at(1, LogIndex::MAX / 2 + 1), &[1, 2, 3]), b"ab", false),
    ] {
        assert_eq!(
            is_written(&following().receive(2, chunk(1, &meta, 0, data))),
            expected,
            "{meta:?} {data:?}"
        );
    }
}

#[test]
fn only_a_new_term_replaces_an_incoming_snapshot_by_an_older_snapshot() {
    for (term, index, replaces) in [(1, 8, false), (2, 8, true), (1, 10, true)] {
        let mut one = following();
        one.receive(2, chunk(1, &meta(at(1, 9), &[1, 2, 3]), 0, b"ab"));
        let out = one.receive(2, chunk(term, &meta(at(1, index), &[1, 2, 3]), 0, b"ab"));
        assert_eq!(is_written(&out), replaces, "{index} in term {term}");
    }
}

#[test]
fn completion_of_a_chunk_counts_once_and_only_for_bytes_that_have_arrived() {
    let (mut one, meta) = (following(), meta(at(1, 9), &[1, 2, 3]));
    one.receive(2, chunk(1, &meta, 0, b"ab"));
    let replies =
        [4, 2, 2].map(|written| sent(&one.step(Event::SnapshotChunkWritten { snapshot: meta.id, written })));
    assert_eq!(replies.map(|it| it.len()), [0, 1, 0]);
}

#[test]
fn snapshot_that_was_not_being_installed_is_dropped() {
    let (meta, other) = (meta(at(1, 9), &[1, 2, 3]), meta(at(1, 8), &[1, 2, 3]));
    let (mut receiving, mut loading) = (following(), following());
    receiving.receive(2, chunk(1, &meta, 0, b"ab"));
    installing(&mut loading, 1, &other);
    for mut one in [receiving, loading] {
        let out = one.step(Event::SnapshotInstalled { snapshot: meta.id });
        assert_eq!((out, one.raft.status().commit), (vec![Action::DropSnapshot { snapshot: meta.id }], 1));
    }
}

#[test]
fn failure_or_loss_rewinds_only_the_snapshot_that_it_names() {
    let (meta, other) = (meta(at(1, 9), &[1, 2, 3]), meta(at(1, 8), &[1, 2, 3]));
    for (event, next) in [
        (Event::SnapshotFailed { snapshot: meta.id }, 1),
        (Event::SnapshotLost { snapshot: meta.id }, 0),
        (Event::SnapshotFailed { snapshot: other.id }, 2),
        (Event::SnapshotLost { snapshot: other.id }, 2),
    ] {
        let mut one = following();
        one.receive(2, chunk(1, &meta, 0, b"ab"));
        one.step(Event::SnapshotChunkWritten { snapshot: meta.id, written: 1 });
        one.step(event);
        assert!(is_written(&one.receive(2, chunk(1, &meta, next, b"x"))), "{next}");
    }
}

#[test]
fn only_the_failed_installation_is_reported_as_corrupt() {
    let (mut one, meta, other) = (following(), meta(at(1, 9), &[1, 2, 3]), meta(at(1, 8), &[1, 2, 3]));
    installing(&mut one, 1, &meta);
    assert_eq!(one.step(Event::SnapshotFailed { snapshot: other.id }), []);
    let reply = Message::SnapshotReply { term: 1, snapshot: meta.id, progress: SnapshotProgress::Corrupt };
    assert_eq!(sent(&one.step(Event::SnapshotFailed { snapshot: meta.id })), [(N2, reply)]);
}

/// The leader that is being removed may still hold a lease, so the node must wait until that removal is committed.
#[test]
fn only_voter_campaigns_at_once_only_if_its_configuration_is_committed_and_its_vote_is_free() {
    for (commit, vote, is_due) in
        [(2, None, true), (2, Some(ME), true), (1, None, false), (2, Some(N2), false)]
    {
        let alone =
            Entry { kind: EntryKind::Configuration, data: configuration(&[1], &[]).to_cbor(), ..entry(2, 1) };
        let formed = Recovered::formed(DiskId(1), &configuration(&[1, 2], &[]));
        let entries = formed.entries.iter().cloned().chain([alone]).collect();
        let recovered = Recovered { vote: HardState { term: 1, vote }, entries, commit, ..formed };
        let mut raft = Raft::new(Config::new(ME, 1), recovered, Now::new(0, WALL)).unwrap();
        raft.campaign_if_alone();
        assert_eq!(raft.election_at == 0, is_due, "{commit} {vote:?}");
    }
}

#[test]
fn disk_hangs_once_a_write_has_taken_ten_election_timeouts() {
    let mut one = following();
    one.receive(2, append(1, at(0, 1), &[1], 1));
    one.pass(10 * ET - 1);
    assert_eq!(one.raft.disk_stall(), None);
    one.pass(1);
    assert_eq!(one.raft.disk_stall(), Some(10 * ET));
}

#[test]
fn another_file_of_the_same_position_does_not_replace_an_incoming_snapshot() {
    let (mut one, meta) = (following(), meta(at(1, 9), &[1, 2, 3]));
    one.receive(2, chunk(1, &meta, 0, b"ab"));
    let other = SnapshotMeta { id: SnapshotId { checksum: 8, ..meta.id }, ..meta };
    assert_eq!(one.receive(2, chunk(1, &other, 0, b"ab")), []);
}

#[test]
fn loaded_snapshot_is_dropped_if_the_commit_index_has_just_reached_it() {
    let (mut one, meta) = (following(), meta(at(1, 3), &[1, 2, 3]));
    installing(&mut one, 1, &meta);
    one.receive(2, append(1, at(0, 1), &[1, 1], 3));
    let out = one.step(Event::SnapshotInstalled { snapshot: meta.id });
    assert_eq!(out, [Action::DropSnapshot { snapshot: meta.id }]);
}

/// The node may have granted a lease before its restart.
#[test]
fn restarted_node_obeys_a_request_to_campaign_after_exactly_an_election_timeout() {
    for (now, role) in [(ET - 1, Role::Follower), (ET, Role::PreCandidate)] {
        let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
        one.now = now;
        one.step(Event::Campaign);
        assert_eq!(one.role(), role);
        one.pass(ET - now);
        assert_eq!(one.role(), Role::PreCandidate);
    }
}

#[test]
fn candidate_requests_its_votes_only_once() {
    let mut one = One::with(Config { pre_vote: false, ..usual() }, &[1, 2, 3], &[], 0, &[]);
    one.pass(2 * ET);
    assert_eq!([one.sync(), one.sync()].map(|out| sent(&out).len()), [2, 0]);
}

#[test]
fn candidate_with_a_slow_disk_waits_twice_as_long_as_its_write_took_up_to_a_limit() {
    for (took, least) in [(ET / 4, ET), (2 * ET, 4 * ET), (99 * ET, 16 * ET)] {
        let mut one = One::with(Config { pre_vote: false, ..usual() }, &[1, 2, 3], &[], 0, &[]);
        one.pass(2 * ET);
        one.now += took;
        one.sync();
        assert!((least..2 * least).contains(&(one.raft.election_at - one.now)), "{took}");
    }
}

#[test]
fn election_keeps_no_reply_of_a_node_without_a_vote() {
    let mut one = One::of(&[1, 2, 3], &[4], 0, &[]);
    one.pass(2 * ET);
    one.receive(4, Message::PreVoteReply { term: 1, granted: true });
    assert!(matches!(&one.raft.state, State::PreCandidate(it) if !it.votes.has(NodeId(4))));
    one.receive(2, Message::PreVoteReply { term: 1, granted: true });
    one.receive(4, Message::VoteGranted { term: 1, wall: WALL, time: 9 * WALL, age: 0 });
    assert!(matches!(&one.raft.state, State::Candidate(it) if it.heard.is_none()));
}

#[test]
fn vote_that_waits_for_the_disk_is_not_granted_in_a_later_term() {
    let mut one = One::follower_of(3);
    one.receive(2, Message::Vote { term: 1, last: at(0, 1), transfer: false });
    one.receive(3, Message::Heartbeat { term: 2, round: 0, commit: 0 });
    assert_eq!(sent(&one.sync()), []);
}

#[test]
fn joint_configuration_refuses_a_change_with_the_index_of_the_change_in_progress() {
    let mut one = leader(&[1, 2, 3], &[]);
    let steps = vec![MemberChange::Demote(N2), MemberChange::Demote(N3)];
    one.step(Event::Reconfigure { proposal: 1, change: Change { auto_leave: false, ..Change::all(steps) } });
    acknowledge(&mut one);
    let out = one.step(Event::Reconfigure { proposal: 2, change: Change::one(MemberChange::Promote(N2)) });
    let reason = Refusal::Change(ChangeRefused::UnderWay { index: 3 });
    assert_eq!(out, [Action::ProposalRefused { proposal: 2, reason }]);
}

#[test]
fn end_of_a_pause_frees_no_read_that_an_entry_holds_back() {
    let mut one = leader_with(usual());
    one.step(proposal());
    one.raft.hold_reads_until(3);
    one.raft.pause_reads(true);
    one.step(Event::Read { read: 9 });
    one.raft.pause_reads(false);
    one.pass(0);
    assert_eq!(confirm(&mut one), None);
}

#[test]
fn regular_heartbeat_replaces_the_second_round_for_a_read() {
    let mut one = leader_with(usual());
    one.step(Event::Read { read: 9 });
    assert_eq!([BEAT, 0].map(|micros| sent(&one.pass(micros)).len()), [2, 0]);
}

#[test]
fn learner_that_needs_compacted_entries_is_not_promoted() {
    let (mut one, node) = (leader(&[1, 2, 3], &[4]), NodeId(4));
    commit_with_node_2(&mut one, 1);
    one.raft.log.compact(3, 0);
    let refusal = ChangeRefused::NotCaughtUp { node, matched: 2, last: 3, bytes: 0 };
    assert_eq!(one.raft.check_change(&Change::one(MemberChange::Promote(node))), Err(refusal));
}

#[test]
fn chunk_continues_only_its_own_snapshot_but_does_so_in_a_new_term_too() {
    for (term, index, is_taken) in [(1, 8, false), (2, 9, true)] {
        let mut one = following();
        one.receive(2, chunk(1, &meta(at(1, 9), &[1, 2, 3]), 0, b"ab"));
        let out = one.receive(2, chunk(term, &meta(at(1, index), &[1, 2, 3]), 2, b"cd"));
        assert_eq!(is_written(&out), is_taken);
    }
}

/// The leader may have other settings than its follower.
#[test]
fn chunk_that_exceeds_the_window_is_written_only_if_no_other_waits() {
    let (mut one, meta) = (following(), meta(at(1, 9), &[1, 2, 3]));
    one.raft.config = Config { snapshot_chunk_bytes: 1, max_inflight_chunks: 1, ..usual() };
    assert_eq!(
        [0, 2].map(|offset| is_written(&one.receive(2, chunk(1, &meta, offset, b"ab")))),
        [true, false]
    );
}

#[test]
fn needless_snapshot_is_declined_with_no_more_than_the_disk_has() {
    let (mut one, meta) = (following(), meta(at(1, 3), &[1, 2, 3]));
    one.receive(2, append(1, at(0, 1), &[1, 1], 1));
    let reply =
        Message::SnapshotReply { term: 1, snapshot: meta.id, progress: SnapshotProgress::Installed(1) };
    assert_eq!(sent(&one.receive(2, chunk(1, &meta, 0, b"abcd"))), [(N2, reply)]);
}

#[test]
fn file_is_not_written_again_while_it_is_being_installed() {
    let (mut one, meta) = (following(), meta(at(1, 9), &[1, 2, 3]));
    installing(&mut one, 1, &meta);
    one.step(Event::SnapshotLost { snapshot: meta.id });
    assert!(!is_written(&one.receive(2, chunk(1, &meta, 0, b"ab"))));
}

#[test]
fn snapshot_that_replaces_the_log_voids_its_uncommitted_entries_on_disk_and_its_clock_offsets() {
    let (mut one, meta) = (One::of(&[1, 2, 3], &[], 2, &[1, 1, 1]), meta(at(2, 3), &[1, 2, 3]));
    one.raft.settle_offset(1, 5);
    installing(&mut one, 2, &meta);
    one.step(Event::SnapshotInstalled { snapshot: meta.id });
    assert_eq!((one.raft.persisted(), one.raft.offsets.are_kept()), (1, false));
}

/// The record of the checkpoint alone would leave the conflicting entries on the disk.
#[test]
fn checkpoint_does_not_replace_the_record_of_an_installation_in_the_same_batch() {
    let (mut one, meta) = (following(), meta(at(1, 9), &[1, 2, 3]));
    installing(&mut one, 1, &meta);
    let point =
        SnapshotPoint { last: meta.id.last, stamp: meta.stamp, configuration: meta.configuration }.into();
    one.batch(vec![Event::SnapshotInstalled { snapshot: meta.id }, Event::Checkpointed { point }]);
    let records = one
        .out
        .iter()
        .filter_map(|it| if let Action::Persist(write) = it { write.snapshot.as_ref() } else { None });
    assert!(records.map(|it| it.keeps_suffix).eq([false, true]));
}
