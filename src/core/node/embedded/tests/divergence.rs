//! Tests of the comparisons of states, replies and digests. The test makes the claims of the peers.

use super::builds::{Command, Sum, Sums, write};
use super::health::Database;
use super::*;
use crate::codec::letter::{Claim, Content};
use crate::node::Actions;
use crate::node::files::job::Work;
use crate::raft::LogIndex;
use crate::replica::{Fingerprint, Range, Recheck, Sample};
use crate::storage::{DiskError, DiskOp, FileName, ReadResults};
use crate::typed::Typed;

type SumNode = Node<Typed<Sum>>;

/// Returns two nodes that have just applied a write, and the index of that write.
fn written() -> (Sums, LogIndex) {
    let mut hosts = Sums::founded(2);
    assert!(hosts.call(1, write(&Command::Add(1))).is_ok());
    let index = hosts[1].applied();
    (hosts, index)
}

fn claim(node: &mut SumNode, id: u64, index: LogIndex, content: u64) {
    let claim = Claim { fingerprint: Fingerprint::of_content(content, 0), ..Claim::default() };
    node.divergence.fingerprint_claimed(NodeId(id), index, claim, &mut lend!(node));
}

/// Lets the states of the nodes 1 and 2 be compared at `index`.
fn compare(node: &mut SumNode, index: LogIndex, agree: bool) {
    claim(node, 1, index, 1);
    claim(node, 2, index, if agree { 1 } else { 2 });
}

/// Lets node 2 claim other replies for the entry at `index`.
fn contradict_reply(node: &mut SumNode, index: LogIndex) {
    node.divergence.replies_claimed(NodeId(2), (index - 1, index), 7, &mut lend!(node));
}

fn differences<S: StateMachine>(node: &Node<S>) -> String {
    node.divergence.differences(node.scene()).collect()
}

fn letters(out: Actions<Typed<Sum>>) -> Vec<Content> {
    let letter = |it| if let PeerMessage::Letter(letter) = it { Some(letter.0) } else { None };
    messages(out).into_iter().filter_map(letter).collect()
}

#[test]
fn only_an_agreement_that_is_no_older_ends_a_difference() {
    let node = &mut Sums::founded(2)[1].node;
    for (index, is_ended) in [(100, true), (101, true), (99, false)] {
        compare(node, 100, false);
        assert!(differences(node).contains("differs from node 2 in its state at index 100"));
        compare(node, index, true);
        assert_eq!(node.divergence.lasting().is_empty(), is_ended, "{index}");
    }
}

#[test]
fn alignment_ends_the_differences_before_its_index_whenever_they_are_reported() {
    let node = &mut Sums::founded(2)[1].node;
    for (index, is_late) in [99, 100, 101].into_iter().flat_map(|it| [(it, false), (it, true)]) {
        node.divergence = Default::default();
        claim(node, 1, 100, 1);
        if is_late {
            node.divergence.forget_differences(100, &mut lend!(node));
            compare(node, index, false);
        } else {
            compare(node, index, false);
            node.divergence.forget_differences(100, &mut lend!(node));
        }
        assert_eq!(node.divergence.lasting().len(), usize::from(index >= 100), "{index} {is_late}");
    }
}

#[test]
fn leader_announces_an_alignment_and_forgets_what_it_has_not_hashed_since() {
    let (mut hosts, index) = written();
    let node = &mut hosts[1].node;
    node.divergence.recall(&[(NodeId(2), index)]);
    node.divergence.announce_alignment(&mut lend!(node));
    assert_eq!(
        (letters(node.take_actions()), differences(node)),
        (vec![Content::Aligned(index)], String::new())
    );
}

#[test]
fn other_replies_without_fingerprints_are_only_logged_and_only_for_entries_after_an_alignment() {
    for (has_database, is_aligned) in [(false, false), (true, false), (false, true)] {
        let (mut hosts, index) = written();
        let node = &mut hosts[1].node;
        if has_database {
            node.pretend_database(None);
        } else {
            node.divergence.give_up_fingerprints();
        }
        node.divergence.forget_differences(index - u64::from(!is_aligned), &mut lend!(node));
        node.take_actions();
        contradict_reply(node, index);
        assert_eq!(jobs_and_warnings(&node.take_actions()).1, usize::from(!is_aligned));
        assert_eq!((differences(node), node.out.counters.disagreements), (String::new(), 0));
    }
}

#[test]
fn other_replies_start_a_comparison_of_states_and_stop_nothing() {
    let (mut hosts, index) = written();
    let node = &mut hosts[1].node;
    node.divergence.replies_claimed(NodeId(2), (index - 1, index), 7, &mut lend!(node));
    assert_eq!(
        (letters(node.take_actions()), differences(node)),
        (vec![Content::Compare(index)], String::new())
    );
}

#[test]
fn stored_difference_is_recalled_only_if_a_comparison_can_end_it() {
    for has_fingerprints in [true, false] {
        let node = &mut Sums::founded(2)[1].node;
        node.divergence.recall(&[(NodeId(2), 5)]);
        node.divergence.store_results(&mut lend!(node));
        // The write is still in progress, so the stored content keeps the difference.
        node.divergence.forget_differences(100, &mut lend!(node));
        if !has_fingerprints {
            node.pretend_database(None);
        }
        node.divergence.resume(&mut node.member.as_mut().unwrap().replica, (1, 5), &node.situation);
        assert_eq!(node.divergence.lasting().len(), usize::from(has_fingerprints));
    }
}

#[test]
fn fingerprints_are_kept_for_eight_indexes() {
    for (newest, is_kept) in [(107, true), (108, false)] {
        let node = &mut Sums::founded(2)[1].node;
        for index in 100..=newest {
            claim(node, 1, index, 1);
        }
        claim(node, 2, 100, 2);
        assert_eq!(node.divergence.lasting().len(), usize::from(is_kept));
    }
}

/// Lets node 1 take a view of its state, and returns that as a sample of an older index.
fn sample(hosts: &mut Sums) -> Sample {
    let (now, index) = (hosts.clock(), hosts[1].applied());
    let node = &mut hosts[1].node;
    node.divergence.fingerprint_at(index, &mut lend!(node));
    for _ in 0..3 {
        for action in hosts[1].step(now) {
            if let Action::Run(task) = action {
                hosts[1].report(Event::TaskDone(task.run()));
            } else if let Action::Node(node::Action::Job(job)) = action
                && let Work::Fingerprint(mut sample) = *job.work
            {
                sample.index -= 1;
                return sample;
            }
        }
    }
    panic!("the node takes no sample");
}

#[test]
fn leader_rests_between_two_comparisons_in_proportion_to_their_cost() {
    const SECOND: Micros = 1_000_000;
    for (cost, has_database, has_restarted, rest) in [
        (Some(SECOND / 10), false, false, 50 * SECOND),
        (Some(SECOND / 10), false, true, 2 * SECOND),
        (Some(10 * SECOND), false, false, 600 * SECOND),
        (Some(10 * SECOND), true, false, 5_000 * SECOND),
        // The database has given up its fingerprint.
        (None, true, false, 600 * SECOND),
    ] {
        let (mut hosts, index) = written();
        let mut sample = sample(&mut hosts);
        let node = &mut hosts[1].node;
        node.divergence = Default::default();
        if has_database {
            node.pretend_database(Some(Arc::new(Database::default())));
        }
        sample.fingerprint = cost.map(|it| Fingerprint::of_content(1, it * 1_000));
        node.divergence.sample_hashed(&sample, &mut lend!(node));
        node.divergence.peer_connected(has_restarted);
        for (time, expected) in [(rest - 1, vec![]), (1, vec![Content::Compare(index)])] {
            node.take_actions();
            node.situation.now.mono += time;
            node.out.is_replica_due = false;
            node.divergence.ask_for_fingerprints(&mut lend!(node));
            assert_eq!(
                (node.out.is_replica_due, letters(node.take_actions())),
                (time == 1, expected),
                "{rest}"
            );
        }
    }
}

#[test]
fn node_without_fingerprints_takes_no_sample_and_names_its_digest() {
    let mut hosts = Hosts::of(2);
    let index = hosts[1].applied();
    let node = &mut hosts[1].node;
    node.divergence.fingerprint_at(index, &mut lend!(node));
    assert!(!node.out.is_replica_due);
    node.divergence.digest_claimed(NodeId(2), index, 7, &mut lend!(node));
    assert!(differences(node).starts_with("differs from node 2 in the digest"));
}

/// Runs the housekeeping of the comparisons, and returns the claims that it sends.
fn housekeep<S: StateMachine>(node: &mut Node<S>) -> Vec<PeerMessage> {
    node.take_actions();
    node.divergence.housekeep_comparisons(&mut lend!(node));
    messages(node.take_actions())
}

#[test]
fn leader_announces_new_replies_and_its_new_digest_once() {
    let (mut hosts, index) = written();
    let claims = housekeep(&mut hosts[1].node);
    let [PeerMessage::Replies { last, .. }, PeerMessage::Digest { index: at, .. }] = claims[..] else {
        panic!("{claims:?}");
    };
    assert_eq!([last, at], [index; 2]);
    assert_eq!(housekeep(&mut hosts[1].node), []);
    assert!(hosts.call(1, write(&Command::Add(1))).is_ok());
    let claims = housekeep(&mut hosts[1].node);
    assert!(matches!(claims[..], [PeerMessage::Replies { after, .. }, _] if after == index), "{claims:?}");
    assert_eq!(housekeep(&mut hosts[1].node), []);
}

#[test]
fn follower_announces_replies_only_after_the_leader_has_had_a_second_for_them() {
    let (mut hosts, index) = written();
    hosts.run_until(|hosts| hosts[2].applied() == index);
    hosts[2].node.divergence = Default::default();
    assert_eq!(housekeep(&mut hosts[2].node), []);
    assert!(
        matches!(housekeep(&mut hosts[2].node)[..], [PeerMessage::Replies { last, .. }] if last == index)
    );
}

#[test]
fn claims_about_the_next_entry_are_answered_as_soon_as_it_is_applied() {
    let (mut hosts, index) = written();
    hosts[1].node.divergence.give_up_fingerprints();
    contradict_reply(&mut hosts[1].node, index + 1);
    let node = &mut hosts[1].node;
    node.divergence.digest_claimed(NodeId(2), index + 1, 7, &mut lend!(node));
    assert_eq!(hosts[1].node.out.counters.disagreements, 0);
    assert!(hosts.call(1, write(&Command::Add(1))).is_ok());
    assert_eq!(hosts[1].node.out.counters.disagreements, 1);
    contradict_reply(&mut hosts[1].node, index + 1);
    assert_eq!(
        jobs_and_warnings(&hosts[1].node.take_actions()).1,
        0,
        "the node has logged the replies already"
    );
}

#[test]
fn digest_of_a_peer_that_is_gone_does_not_help_to_halt_a_node() {
    let mut hosts = Hosts::of(3);
    let (index, node) = (hosts[1].applied(), &mut hosts[1].node);
    node.divergence.digest_claimed(NodeId(2), index, 7, &mut lend!(node));
    node.divergence.peer_lost(NodeId(2));
    for (peer, is_condemned) in [(3, false), (2, true)] {
        node.divergence.digest_claimed(NodeId(peer), index, 7, &mut lend!(node));
        assert_eq!(node.out.verdict().is_some(), is_condemned);
    }
}

#[test]
fn difference_from_a_former_member_is_forgotten() {
    let node = &mut Hosts::of(2)[1].node;
    node.divergence.recall(&[(NodeId(2), 5), (NodeId(9), 5)]);
    housekeep(node);
    assert_eq!(node.divergence.lasting(), [(NodeId(2), 5)]);
    node.divergence.digest_claimed(NodeId(9), node.replica().unwrap().applied().index, 7, &mut lend!(node));
    assert!(!differences(node).contains("node 9"));
}

fn ask(node: &mut SumNode) -> Vec<Content> {
    node.take_actions();
    node.divergence.ask_for_fingerprints(&mut lend!(node));
    letters(node.take_actions())
}

#[test]
fn only_the_leader_asks_for_fingerprints_and_only_while_it_lacks_any() {
    let (mut hosts, index) = written();
    assert_eq!(ask(&mut hosts[2].node), []);
    let node = &mut hosts[1].node;
    compare(node, index, true);
    assert_eq!(ask(node), []);
    node.divergence.peer_lost(NodeId(2));
    let own = Content::Fingerprint {
        index,
        fingerprint: Fingerprint::of_content(1, 0),
        has_changed: false,
        is_doubted: false,
        was_repaired: false,
        is_unanswered: true,
    };
    assert_eq!(ask(node), [Content::Compare(index), own.clone()]);
    node.take_actions();
    node.divergence.repeat_fingerprint(&mut lend!(node));
    assert_eq!(letters(node.take_actions()), [own]);
}

/// Makes `node` await the replay of the index 100, at which its state had the fingerprint 0.
fn await_replay(node: &mut SumNode) -> &mut Recheck {
    let recheck = &mut node.member.as_mut().unwrap().replica.recheck;
    *recheck = Recheck::default();
    recheck.add_state(100, Fingerprint::default());
    *recheck = Recheck::new(recheck.results().clone(), Range { after: 0, last: 100 });
    recheck
}

#[test]
fn node_is_not_ready_until_it_has_compared_its_replay_and_logs_a_change_once() {
    let node = &mut Sums::founded(1)[1].node;
    await_replay(node);
    assert_eq!(node.why_not_ready().unwrap(), "it compares its state with that from before its restart");
    await_replay(node).add_state(100, Fingerprint::of_content(1, 0));
    for warnings in [1, 0] {
        node.take_actions();
        node.divergence.store_results(&mut lend!(node));
        assert_eq!(
            node.take_actions().iter().filter(|it| matches!(it, node::Action::Warn(_))).count(),
            warnings
        );
    }
}

#[test]
fn changed_replay_is_accepted_once_a_majority_of_unchanged_peers_has_the_same_later_state() {
    let node = &mut Sums::founded(3)[1].node;
    for (index, content, has_changed, is_accepted) in
        [(99, 1, false, false), (101, 2, false, false), (102, 1, true, false), (100, 1, false, true)]
    {
        await_replay(node).add_state(100, Fingerprint::of_content(1, 0));
        compare(node, index, true);
        assert!(node.divergence.changed_replay(node.scene()).is_some());
        let claim = (Fingerprint::of_content(content, 0), has_changed);
        node.divergence.fingerprint_claimed(
            NodeId(3),
            index,
            Claim { fingerprint: claim.0, has_changed: claim.1, ..Claim::default() },
            &mut lend!(node),
        );
        assert_eq!(node.divergence.changed_replay(node.scene()).is_none(), is_accepted, "{index}");
    }
}

#[test]
fn file_of_results_is_created_again_after_it_was_deleted() {
    let mut hosts = Sums::founded(1);
    for is_deleted in [false, true] {
        if is_deleted {
            assert!(hosts.disk(1).perform(DiskOp::Remove { file: FileName::Results }).is_ok());
        }
        assert!(hosts.call(1, write(&Command::Add(1))).is_ok());
        hosts.run_for(2_000_000);
        assert!(hosts.disk(1).names().any(|it| it == FileName::Results));
    }
}

#[test]
fn leader_asks_for_no_fingerprints_while_it_stops_cannot_hash_or_holds_a_copy() {
    let obstacles: [fn(&mut Sums); 4] = [
        |_| {},
        |it| it[1].node.situation.phase = node::Phase::Stopping,
        |it| it[1].node.pretend_database(None),
        |it| _ = sample(it),
    ];
    let asks = obstacles.map(|obstacle| {
        let (mut hosts, _) = written();
        obstacle(&mut hosts);
        hosts[1].node.divergence = Default::default();
        !ask(&mut hosts[1].node).is_empty()
    });
    assert_eq!(asks, [true, false, false, false]);
}

#[test]
fn leader_repeats_its_question_without_a_rest_if_it_has_its_own_fingerprint() {
    let (mut hosts, index) = written();
    let mut sample = sample(&mut hosts);
    sample.index = index;
    sample.pause = 1_000_000_000;
    let node = &mut hosts[1].node;
    node.divergence.sample_hashed(&sample, &mut lend!(node));
    assert_eq!(ask(node).first(), Some(&Content::Compare(index)));
    assert!(!node.replica().unwrap().has_copy());
}

#[test]
fn database_that_has_given_up_its_fingerprint_takes_no_sample_for_a_peer_either() {
    let (mut hosts, index) = written();
    let sample = sample(&mut hosts);
    let node = &mut hosts[1].node;
    node.pretend_database(None);
    node.pretend_database(Some(Arc::new(Database::default())));
    node.divergence.sample_hashed(&sample, &mut lend!(node));
    node.out.is_replica_due = false;
    node.divergence.fingerprint_at(index, &mut lend!(node));
    assert!(!node.out.is_replica_due);
}

#[test]
fn results_are_written_one_at_a_time_and_again_after_a_failure() {
    let node = &mut Sums::founded(1)[1].node;
    for (index, has_failed, expected) in
        [(5, false, (1, 0)), (6, false, (0, 0)), (6, true, (1, 1)), (6, true, (1, 0))]
    {
        node.take_actions();
        if has_failed {
            node.divergence.results_written(Err(DiskError::Io(None, 5)), &mut lend!(node));
        }
        node.divergence.recall(&[(NodeId(2), index)]);
        node.divergence.store_results(&mut lend!(node));
        assert_eq!(jobs_and_warnings(&node.take_actions()), expected);
    }
}

#[test]
fn results_get_ever_newer_generations_even_after_a_restart() {
    let (mut hosts, mut last) = (Sums::founded(1), 0);
    for restarts in [false, false, false, true] {
        if restarts {
            let disk = hosts.crash(1);
            hosts.start(founder(1, 1), disk);
        }
        assert!(hosts.call(1, write(&Command::Add(1))).is_ok());
        hosts.run_for(1_000_000);
        let file = ReadResults(hosts.disk(1).bytes(FileName::Results).into());
        let (generation, _) = file.newest(&hosts[1].node.situation.identity.unwrap()).unwrap();
        assert!(generation > last);
        last = generation;
    }
}

#[test]
fn new_link_repeats_the_claims() {
    let (mut hosts, index) = written();
    hosts[1].node.divergence.give_up_fingerprints();
    let facts = hosts[2].node.facts().unwrap();
    let node = &mut hosts[1].node;
    claim(node, 1, index, 1);
    housekeep(node);
    for boots in [0, 1] {
        let mut incarnation = node.network.links.incarnation(NodeId(2)).unwrap();
        node.take_actions();
        incarnation.boots += boots;
        node.accept_peer(90 + boots, &facts, incarnation);
        assert!(matches!(
            messages(node.take_actions())[..],
            [.., PeerMessage::Digest { .. }, PeerMessage::Letter(_)]
        ));
        assert!(matches!(housekeep(node)[..], [PeerMessage::Replies { .. }]));
    }
}

#[test]
fn alignment_accepts_a_changed_replay_and_is_stored_at_once() {
    let node = &mut Sums::founded(1)[1].node;
    await_replay(node).add_state(100, Fingerprint::of_content(1, 0));
    node.divergence.recall(&[(NodeId(2), 99)]);
    node.divergence.announce_alignment(&mut lend!(node));
    assert_eq!(
        (node.divergence.changed_replay(node.scene()), jobs_and_warnings(&node.take_actions())),
        (None, (1, 0))
    );
}

#[test]
fn replies_before_an_alignment_are_not_announced_again() {
    let (mut hosts, index) = written();
    let node = &mut hosts[1].node;
    node.divergence = Default::default();
    node.divergence.forget_differences(index - 1, &mut lend!(node));
    assert!(matches!(housekeep(node)[..], [PeerMessage::Replies { after, .. }] if after == index - 1));
}

#[test]
fn difference_of_states_is_stored_as_soon_as_it_is_found() {
    let node = &mut Sums::founded(2)[1].node;
    claim(node, 1, 100, 1);
    node.divergence.fingerprint_claimed(
        NodeId(2),
        100,
        Claim { fingerprint: Fingerprint::of_content(2, 0), ..Claim::default() },
        &mut lend!(node),
    );
    assert_eq!(jobs_and_warnings(&node.take_actions()).0, 1);
}

#[test]
fn answer_to_an_announced_range_of_replies_is_compared() {
    let (mut hosts, _) = written();
    hosts[1].node.divergence.give_up_fingerprints();
    let node = &mut hosts[1].node;
    let PeerMessage::Replies { after, last, hash } = housekeep(node)[0] else {
        panic!("no replies are announced")
    };
    for hash_of_peer in [hash, !hash] {
        node.divergence.replies_claimed(NodeId(2), (after, last), hash_of_peer, &mut lend!(node));
        assert_eq!(jobs_and_warnings(&node.take_actions()).1, usize::from(hash_of_peer != hash));
    }
}
