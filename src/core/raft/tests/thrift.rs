//! Thrifty replication: who gets which entries at once.

use super::super::*;
use super::one::*;

/// A thrifty leader whose entry 2 was committed by node 3, before node 2 answered.
fn leader(config: Config) -> One {
    let mut one = One::with(config, &[1, 2, 3], &[], 0, &[]);
    one.raft.set_thrifty(true);
    one.lead();
    accept(&mut one, N3);
    accept(&mut one, N2);
    one
}

/// The same, after entry 3 went to node 3 alone.
fn holding(config: Config) -> One {
    let mut one = leader(config);
    assert_eq!(propose(&mut one, 1), [(N3, 1)]);
    one
}

fn usual() -> Config {
    Config::new(ME, 1)
}

fn accept(one: &mut One, from: NodeId) {
    one.receive(from.0, Message::AppendAccepted { term: 1, matched: one.raft.status().last.index });
}

/// Commits the last entry with the own disk and one peer.
fn commit(one: &mut One, with: NodeId) {
    one.sync();
    accept(one, with);
    assert_eq!(one.raft.status().commit, one.raft.status().last.index);
}

/// Who is sent how many entries.
fn appends(out: &[Action]) -> Vec<(NodeId, usize)> {
    let count = |(to, message)| match message {
        Message::Append { entries, .. } => Some((to, entries.len())),
        _ => None,
    };
    sent(out).into_iter().filter_map(count).collect()
}

/// Proposes `len` bytes, a millisecond later.
fn propose(one: &mut One, len: usize) -> Vec<(NodeId, usize)> {
    one.now += 1_000;
    appends(&one.step(Event::Propose { proposal: one.now, data: vec![0; len].into() }))
}

#[test]
fn sequential_writes_go_to_the_fastest_majority_and_to_the_rest_in_batches() {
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
fn a_majority_that_stalls_costs_one_commit_delay() {
    let mut one = holding(usual());
    let due = one.now + 2_000;
    assert_eq!(one.pass(1_999), [Action::WakeAt(due)]);
    assert_eq!(appends(&one.pass(1)), [(N2, 1)]);
    commit(&mut one, N2);
}

#[test]
fn the_last_writes_of_a_client_reach_everybody() {
    let mut one = holding(usual());
    commit(&mut one, N3);
    assert_eq!(appends(&one.pass(2_000)), [(N2, 1)]);
}

#[test]
fn concurrent_and_rare_writes_go_to_everybody() {
    assert_eq!(propose(&mut holding(usual()), 1), [(N2, 2), (N3, 1)]);
    for commit_delay in [0, 1_000] {
        assert_eq!(propose(&mut leader(Config { commit_delay, ..usual() }), 1), [(N2, 1), (N3, 1)]);
    }
}

#[test]
fn a_leader_with_the_slowest_disk_holds_nothing() {
    let mut one = holding(usual());
    propose(&mut one, 1);
    accept(&mut one, N2);
    accept(&mut one, N3);
    one.sync();
    assert_eq!(propose(&mut one, 1), [(N2, 1), (N3, 1)]);
}

#[test]
fn no_more_is_held_than_compaction_keeps() {
    let mut one = holding(Config { trailing_bytes: 100, ..usual() });
    commit(&mut one, N3);
    assert_eq!(propose(&mut one, 50), [(N2, 2), (N3, 1)]);
}

#[test]
fn a_batch_above_128_kib_leaves_while_the_leader_waits_for_a_peer() {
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
fn a_batch_that_the_leaders_disk_commits_leaves_after_the_reply() {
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
fn a_write_that_overtakes_a_full_batch_leaves_with_it() {
    let mut one = leader(usual());
    propose(&mut one, 200 << 10);
    accept(&mut one, N3);
    one.sync();
    assert_eq!(propose(&mut one, 1), [(N2, 2), (N3, 1)]);
    commit(&mut one, N3);
    assert_eq!(propose(&mut one, 1), [(N3, 1)]);
}

#[test]
fn between_full_batches_the_majority_is_chosen_again() {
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
fn a_peer_that_serves_reads_gets_entries_at_once() {
    let mut one = holding(usual());
    let query = QueryId { life: 1, number: 1 };
    assert_eq!(appends(&one.receive(2, Message::ReadIndex { term: 1, query })), [(N2, 1)]);
    commit(&mut one, N3);
    assert_eq!(propose(&mut one, 1), [(N2, 1), (N3, 1)]);
}

#[test]
fn switching_it_off_releases_the_held_entries() {
    let mut one = holding(usual());
    one.raft.set_thrifty(false);
    assert_eq!(appends(&one.pass(0)), [(N2, 1)]);
}

#[test]
fn neither_a_transfer_nor_a_probe_waits() {
    for event in [Event::Transfer { transfer: 1, to: Some(N2) }, Event::Unreachable { peer: N2 }] {
        assert_eq!(appends(&holding(usual()).step(event)), [(N2, 1)]);
    }
}
