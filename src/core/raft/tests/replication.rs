//! Tests of single rules for appends, probes and acknowledgements.

use super::super::*;
use super::membership::{N4, add, change};
use super::one::*;

fn stamped(index: LogIndex, unix_ms: u64, cluster_ms: u64) -> Entry {
    Entry { stamp: Stamp { unix_ms, cluster_ms }, ..entry(index, 1) }
}

/// The next leader may have other entries at these indexes, and would commit them on a false acknowledgement.
#[test]
fn entries_of_a_former_leader_are_not_acknowledged_to_the_next() {
    let mut one = following();
    one.receive(2, append(1, at(0, 1), &[1, 1], 1));
    one.receive(3, Message::Heartbeat { term: 2, round: 0, commit: 0 });
    assert_eq!(sent(&one.sync()), []);
}

#[test]
fn hint_of_a_rejection_lies_before_the_entry_that_differs() {
    let mut one = One::of(&[1, 2, 3], &[], 2, &[1, 1, 1]);
    let rejection = Message::AppendRejected { term: 2, probed: 3, hint: at(1, 2) };
    assert_eq!(sent(&one.receive(2, append(2, at(2, 3), &[], 0))), [(N2, rejection)]);
}

#[test]
fn append_is_ignored_if_either_timestamp_goes_back() {
    for (unix_ms, cluster_ms, last) in [(5, 5, 3), (4, 5, 1), (5, 4, 1)] {
        let (mut one, entries) =
            (following(), vec![stamped(2, 5, 5), stamped(3, unix_ms, cluster_ms)].into());
        one.receive(2, Message::Append { term: 1, previous: at(0, 1), entries, commit: 0 });
        assert_eq!(one.raft.last_id().index, last);
    }
}

#[test]
fn append_after_the_highest_index_is_ignored() {
    for (index, replies) in [(LogIndex::MAX - 1, 1), (LogIndex::MAX, 0)] {
        let probe = Message::Append { term: 1, previous: at(1, index), entries: Entries::empty(), commit: 0 };
        assert_eq!(sent(&following().receive(2, probe)).len(), replies);
    }
}

#[test]
fn running_leader_obeys_a_new_commit_delay() {
    let mut one = leader_with(usual());
    assert_eq!(sent(&one.pass(0)), []);
    one.raft.set_commit_delay(0);
    assert_eq!(
        sent(&one.pass(0)),
        [N2, N3].map(|to| (to, Message::Heartbeat { term: 1, round: 0, commit: 2 }))
    );
}

#[test]
fn new_entry_must_not_be_older_than_the_local_copy_of_the_entry_before_it() {
    for (time, last) in [(8, 2), (9, 3)] {
        let mut one = following();
        for entries in [vec![stamped(2, 9, 0)], vec![stamped(2, 5, 0), stamped(3, time, 0)]] {
            one.receive(
                2,
                Message::Append { term: 1, previous: at(0, 1), entries: entries.into(), commit: 0 },
            );
        }
        assert_eq!(one.raft.last_id().index, last);
    }
}

#[test]
fn new_member_is_probed_at_the_end_of_the_log() {
    assert_eq!(appends_to(N4, &leader_with(usual()).step(change(vec![add(N4)]))), [(3, 0)]);
}

#[test]
fn lost_link_causes_a_probe_only_if_the_peer_lacks_entries() {
    let mut one = leader_with(Config { max_append_bytes: ENTRY, ..usual() });
    commit_with_node_2(&mut one, 3);
    assert_eq!(appends_to(N2, &one.step(Event::Unreachable { peer: N2 })), []);
    assert_eq!(appends_to(N3, &one.step(Event::Unreachable { peer: N3 })), [(2, 1)]);
    assert_eq!(progress(&mut one.raft, N3).told, 3, "the probe commits no more than it carries");
}

#[test]
fn probe_is_repeated_without_entries_if_the_peer_answers_a_heartbeat_interval_later() {
    for (delay, expected) in [(BEAT - 1, &[][..]), (BEAT, &[(1, 0)])] {
        let mut one = One::leader_of(3);
        one.now += delay;
        assert_eq!(appends_to(N2, &answer_round(&mut one, &[2])), expected);
    }
}

/// The embedder must check the disk of a node that replies, because a reply may count towards a quorum.
#[test]
fn answers_are_replies_and_requests_are_not() {
    let (term, round, wall) = (1, 1, 0);
    for (request, answer) in [
        (Message::PreVote { term, last: at(0, 1) }, Message::PreVoteReply { term, granted: true }),
        (
            Message::Vote { term, last: at(0, 1), transfer: false },
            Message::VoteReply { term, granted: true, wall },
        ),
        (append(term, at(0, 1), &[], 0), Message::AppendAccepted { term, matched: 1 }),
        (Message::Heartbeat { term, round, commit: 0 }, Message::HeartbeatReply { term, round, wall }),
        (Message::Lease { term, round, length: 1 }, Message::LeaseGranted { term, round }),
    ] {
        assert!(!request.is_reply() && answer.is_reply(), "{request:?}");
    }
}

#[test]
fn follower_acknowledges_each_completed_write_while_later_entries_wait_for_the_disk() {
    let mut one = following();
    one.receive(2, append(1, at(0, 1), &[1], 1));
    one.receive(2, append(1, at(1, 2), &[1], 1));
    for (id, matched) in [(1, 2), (2, 3)] {
        assert_eq!(
            sent(&one.step(Event::Persisted { id })),
            [(N2, Message::AppendAccepted { term: 1, matched })]
        );
    }
}

#[test]
fn malformed_append_gets_no_rejection_whether_or_not_its_previous_entry_conflicts() {
    for (previous, malformed) in [(at(1, 2), stamped(3, 5, 0)), (at(2, 2), entry(9, 2))] {
        let mut one = One::of(&[1, 2, 3], &[], 2, &[]);
        one.receive(
            2,
            Message::Append { term: 2, previous: at(0, 1), entries: stamped(2, 9, 0).into(), commit: 0 },
        );
        assert_eq!(
            one.receive(2, Message::Append { term: 2, previous, entries: malformed.into(), commit: 0 }),
            []
        );
    }
}

#[test]
fn rejected_probe_goes_back_even_if_the_hint_lies_ahead() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[1, 1]);
    one.lead();
    let out = one.receive(2, Message::AppendRejected { term: 2, probed: 3, hint: at(1, 9) });
    assert_eq!(appends_to(N2, &out), [(2, 2)]);
}
