//! Tests of thrifty replication. The leader sends sequential writes immediately only to the fastest majority,
//! and holds them back for the other followers, which get them later in batches.

use super::super::*;
use super::one::*;

/// Returns a leader with thrifty replication that considers node 3 its fastest follower, because node 3
/// acknowledged entry 2 first.
fn leader(config: Config) -> One {
    let mut one = One::with(config, &[1, 2, 3], &[], 0, &[]);
    one.raft.set_thrifty(true);
    one.lead();
    accept(&mut one, N3);
    accept(&mut one, N2);
    one
}

/// Like `leader`, but entry 3 has been sent to node 3 and is being held back for node 2.
fn holding(config: Config) -> One {
    let mut one = leader(config);
    assert_eq!(propose(&mut one, 1), [(N3, 1)]);
    one
}

fn accept(one: &mut One, from: NodeId) {
    one.receive(from.0, Message::AppendAccepted { term: 1, matched: one.raft.status().last.index });
}

/// Commits the last entry by completing the leader's own fsync and delivering an acknowledgement from `with`.
fn commit(one: &mut One, with: NodeId) {
    one.sync();
    accept(one, with);
    assert_eq!(one.raft.status().commit, one.raft.status().last.index);
}

/// Returns the receiver and the number of entries of each append in `out`.
fn appends(out: &[Action]) -> Vec<(NodeId, usize)> {
    let count = |(to, message)| match message {
        Message::Append { entries, .. } => Some((to, entries.len())),
        _ => None,
    };
    sent(out).into_iter().filter_map(count).collect()
}

/// Advances the clock by 1 ms and proposes a command of `len` bytes. Returns the receiver and entry count of
/// each resulting append.
fn propose(one: &mut One, len: usize) -> Vec<(NodeId, usize)> {
    one.now += 1_000;
    appends(&one.step(Event::Propose { proposal: one.now, data: vec![0; len].into() }))
}

#[test]
fn leader_replicates_sequential_writes_to_the_fastest_majority_first() {
    let mut one = leader(usual());
    for _ in 0..25 {
        assert_eq!(propose(&mut one, 1), [(N3, 1)]);
        commit(&mut one, N3);
    }
    assert_eq!(propose(&mut one, 1), [(N2, 26), (N3, 1)], "after half a heartbeat interval");
    commit(&mut one, N2);
    assert_eq!(propose(&mut one, 1), [(N2, 1)]);
}

#[test]
fn leader_falls_back_to_the_slow_follower_when_the_fast_one_stalls() {
    let mut one = holding(usual());
    let due = one.now + 2_000;
    assert_eq!(one.pass(1_999), [Action::WakeAt(due)]);
    assert_eq!(appends(&one.pass(1)), [(N2, 1)]);
    commit(&mut one, N2);
}

#[test]
fn slow_follower_receives_the_remaining_entries_once_writes_stop() {
    let mut one = holding(usual());
    commit(&mut one, N3);
    assert_eq!(appends(&one.pass(2_000)), [(N2, 1)]);
}

#[test]
fn concurrent_or_infrequent_writes_are_sent_to_all_followers_immediately() {
    assert_eq!(propose(&mut holding(usual()), 1), [(N2, 2), (N3, 1)]);
    for commit_delay in [0, 1_000] {
        assert_eq!(propose(&mut leader(Config { commit_delay, ..usual() }), 1), [(N2, 1), (N3, 1)]);
    }
}

#[test]
fn leader_with_the_slowest_disk_sends_entries_to_all_followers_immediately() {
    let mut one = holding(usual());
    propose(&mut one, 1);
    accept(&mut one, N2);
    accept(&mut one, N3);
    one.sync();
    assert_eq!(propose(&mut one, 1), [(N2, 1), (N3, 1)]);
}

#[test]
fn leader_limits_the_bytes_it_defers_for_the_slow_follower() {
    let mut one = holding(Config { trailing_bytes: 100, ..usual() });
    commit(&mut one, N3);
    assert_eq!(propose(&mut one, 50), [(N2, 2), (N3, 1)]);
}

#[test]
fn leader_sends_the_slow_follower_a_batch_once_128_kib_accumulate() {
    for (len, batch) in [(12 << 10, 11), (100 << 10, 2), (200 << 10, 1)] {
        let mut one = leader(usual());
        for _ in 0..2 {
            for count in 1..=batch {
                assert_eq!(propose(&mut one, len), [(N3, 1)]);
                assert_eq!(appends(&one.sync()), Vec::from_iter((count == batch).then_some((N2, batch))));
                accept(&mut one, N3);
                assert_eq!(appends(&one.pass(1)), []);
            }
        }
    }
}

#[test]
fn leader_answers_the_client_before_sending_to_the_slow_follower() {
    for (len, batch) in [(12 << 10, 11), (100 << 10, 2), (200 << 10, 1)] {
        let mut one = leader(usual());
        for _ in 0..2 {
            for count in 1..=batch {
                assert_eq!(propose(&mut one, len), [(N3, 1)]);
                accept(&mut one, N3);
                assert_eq!(appends(&one.sync()), [], "the reply leaves first");
                assert_eq!(one.pass(0) == [Action::WakeAt(one.now + 1)], count == batch);
            }
            assert_eq!(appends(&one.pass(1)), [(N2, batch)]);
        }
    }
}

#[test]
fn slow_follower_gets_a_full_batch_together_with_the_next_write() {
    let mut one = leader(usual());
    propose(&mut one, 200 << 10);
    accept(&mut one, N3);
    one.sync();
    assert_eq!(propose(&mut one, 1), [(N2, 2), (N3, 1)]);
    commit(&mut one, N3);
    assert_eq!(propose(&mut one, 1), [(N3, 1)]);
}

#[test]
fn leader_reselects_the_fastest_majority_even_with_large_writes() {
    let mut one = leader(usual());
    for _ in 0..25 {
        assert_eq!(propose(&mut one, 200 << 10), [(N3, 1)]);
        commit(&mut one, N3);
        one.pass(1);
        accept(&mut one, N2);
    }
    assert_eq!(propose(&mut one, 200 << 10), [(N2, 1), (N3, 1)]);
}

#[test]
fn leader_sends_entries_immediately_to_a_follower_that_serves_reads() {
    let mut one = holding(usual());
    let query = QueryId { life: 1, number: 1 };
    assert_eq!(appends(&one.receive(2, Message::ReadIndex { term: 1, query })), [(N2, 1)]);
    commit(&mut one, N3);
    assert_eq!(propose(&mut one, 1), [(N2, 1), (N3, 1)]);
}

#[test]
fn disabling_deferred_replication_sends_the_waiting_entries() {
    let mut one = holding(usual());
    one.raft.set_thrifty(false);
    assert_eq!(appends(&one.pass(0)), [(N2, 1)]);
}

#[test]
fn leadership_transfer_or_lost_connection_flushes_deferred_entries() {
    for event in [Event::Transfer { transfer: 1, to: Some(N2) }, Event::Unreachable { peer: N2 }] {
        assert_eq!(appends(&holding(usual()).step(event)), [(N2, 1)]);
    }
}

#[test]
fn leader_holds_back_as_many_bytes_as_fit_into_one_append() {
    let two = 2 * (PACKED_HEADER + 1);
    for (max_append_bytes, expected) in [(two, &[(N3, 1)][..]), (two - 1, &[(N2, 1), (N2, 1), (N3, 1)])] {
        let mut one = holding(Config { max_append_bytes, ..usual() });
        commit(&mut one, N3);
        assert_eq!(propose(&mut one, 1), expected);
    }
}

#[test]
fn batch_is_full_only_above_128_kib() {
    for (bytes, expected) in [(128 << 10, &[][..]), ((128 << 10) + 1, &[(N2, 1)])] {
        let mut one = leader(usual());
        propose(&mut one, bytes - PACKED_HEADER);
        assert_eq!(appends(&one.sync()), expected);
    }
}

#[test]
fn leader_that_needs_all_its_peers_sets_no_timer_for_held_entries() {
    let mut one = One::of(&[1, 2], &[], 0, &[]);
    one.raft.set_thrifty(true);
    one.lead();
    accept(&mut one, N2);
    assert_eq!(propose(&mut one, 1), [(N2, 1)]);
    assert_eq!(leading(&mut one.raft).thrift.wake_at(), None);
}

#[test]
fn commit_of_an_earlier_write_does_not_make_concurrent_writes_look_sequential() {
    let mut one = holding(usual());
    propose(&mut one, 1);
    one.sync();
    accepted(&mut one, 3, 3);
    assert_eq!(propose(&mut one, 1), [(N2, 1), (N3, 1)]);
}

#[test]
fn majority_without_the_leaders_disk_holds_nothing_back() {
    let mut one = super::membership::leader(&[1, 2, 3, 4, 5], &[]);
    one.raft.set_thrifty(true);
    propose(&mut one, 1);
    for peer in [2, 3, 4] {
        accepted(&mut one, peer, 3);
    }
    assert_eq!(propose(&mut one, 1).len(), 4);
}
