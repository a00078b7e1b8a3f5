//! Tests of when a follower forwards its reads, and of what follows from the leader's answers.

use super::*;
use crate::node::{Node, Phase};
use crate::raft::Role;

/// Returns a follower that has been too slow for the read 1, and the tag under which it has forwarded that read.
fn slow_follower() -> (Lone, Tag) {
    let mut follower = Lone::follower();
    follower.ask(1, read());
    assert_eq!(follower.expire_after(ELECTION / 2 - 1).forwards, []);
    let output = follower.expire_after(1);
    assert_eq!((output.forwarded(), follower.node.out.counters.forwarded), (vec![read()], 1));
    (follower, output.forwards[0].id)
}

/// Returns how many reads wait in the follower's own replica, and how many at the leader.
fn places(follower: &Lone) -> (usize, usize) {
    (follower.node.requests.reads.local.len(), follower.node.requests.reads.sent.len())
}

#[test]
fn slow_follower_forwards_reads_for_eight_election_timeouts_and_then_takes_all_back() {
    let (mut follower, _) = slow_follower();
    for (number, time, expected) in [(2, 8 * ELECTION - 1, (0, 2)), (3, 1, (3, 0))] {
        follower.node.situation.now.mono += time;
        follower.call(|node| {
            node.handle_event(Event::request(number, read()));
            node.dispatch();
        });
        assert_eq!(places(&follower), expected);
    }
}

#[test]
fn forwarded_read_times_out_a_heartbeat_after_its_deadline() {
    let (mut follower, _) = slow_follower();
    assert_eq!(follower.expire_after(TIMEOUT - ELECTION / 2 + HEARTBEAT - 1).replies, []);
    assert_eq!(follower.expire_after(1).replies, [(1, refused(Refused::TimedOut))]);
}

#[test]
fn answer_of_the_leader_ends_a_read_unless_this_node_can_do_better() {
    for (defers_heavy_work, outcome, is_retried) in [
        (true, reply("0"), false),
        (true, refused(Refused::Stopping), true),
        // The reply fits into no frame.
        (true, Outcome::Undetermined, true),
        (false, Outcome::Undetermined, false),
    ] {
        let (mut follower, tag) = slow_follower();
        follower.node.situation.options.heavy_work = defers_heavy_work.then_some(u64::MAX);
        let replies = follower.answer(tag, outcome.clone()).replies;
        let expected = if is_retried { (vec![], (1, 0)) } else { (vec![(1, outcome)], (0, 0)) };
        assert_eq!((replies, places(&follower)), expected);
    }
}

#[test]
fn query_that_fits_into_no_frame_brings_all_reads_back_to_the_follower() {
    let (mut follower, _) = slow_follower();
    follower.node.situation.config.raft.max_entry_bytes = 1_000;
    follower.node.defer_heavy_work(u64::MAX);
    assert_eq!(follower.ask(2, Request::Read(vec![0; 1_000].into())).forwards, []);
    assert_eq!(places(&follower), (2, 0));
    assert_eq!(follower.expire_after(ELECTION).forwards, [], "they stay, however slow they are");
}

#[test]
fn barrier_fails_at_once_only_if_the_follower_is_slow_and_its_disk_is_full() {
    let (mut follower, _) = slow_follower();
    assert_eq!(follower.ask(2, Request::Barrier).replies, []);
    follower.step(Event::DiskRoom(false));
    assert_eq!(follower.ask(3, Request::Barrier).replies, [(3, refused(Refused::TimedOut))]);
}

#[test]
fn barrier_stays_at_a_follower_that_forwards_its_reads() {
    let mut follower = Lone::follower();
    follower.ask(1, Request::Barrier);
    assert_eq!(follower.expire_after(0).forwards, []);
    follower.ask(2, read());
    let barrier = follower.node.requests.reads.local.first().unwrap().0;
    assert_eq!(follower.expire_after(ELECTION / 2).forwarded(), [read()]);
    assert!(follower.node.requests.reads.local.get(barrier).is_some());
}

#[test]
fn forwarded_read_is_retried_if_the_same_leader_has_a_new_term() {
    let (mut follower, _) = slow_follower();
    let (leader, term) = (follower.peer, follower.node.situation.term);
    for (term, sent) in [(term, 1), (term + 1, 0)] {
        follower.call(|node| node.requests.leader_changed(leader, term, &mut lend!(node)));
        assert_eq!(places(&follower).1, sent);
    }
}

#[test]
fn follower_that_takes_no_chunks_tells_the_leader_to_drop_its_view() {
    let (mut follower, tag) = slow_follower();
    follower.node.situation.options.replies_in_chunks = false;
    let output = follower.answer(tag, Outcome::Piece(Bytes::new()));
    assert_eq!(output.forwarded(), [Request::DropPieces]);
    assert_eq!(output.replies, [(1, Outcome::Undetermined)]);
}

#[test]
fn follower_reports_read_keys_every_ten_milliseconds_or_once_it_has_1024() {
    let mut follower = Lone::follower();
    for (time, keys, reported) in [(0, 1, 1), (9_999, 1, 0), (1, 0, 1), (0, 1023, 0), (0, 1, 1024)] {
        follower.node.situation.now.mono += time;
        follower.node.member.as_mut().unwrap().replica.unreported_reads().extend(vec![7; keys]);
        let expected = (reported > 0).then(|| PeerMessage::Reads(vec![7; reported]));
        assert_eq!(
            follower.call(|node| node.requests.report_reads(&mut lend!(node))).sent,
            expected.as_slice()
        );
    }
}

#[test]
fn halting_follower_refuses_its_local_and_its_forwarded_reads() {
    let (mut follower, _) = slow_follower();
    follower.ask(2, Request::Barrier);
    follower.node.situation.phase = Phase::Halted;
    let replies = follower.call(|node| node.requests.end_requests(true, &mut lend!(node))).replies;
    assert_eq!(replies, [1, 2].map(|number| (number, refused(Refused::Stopping))));
}

#[test]
fn further_chunks_of_a_forwarded_read_come_from_the_leader_until_the_last() {
    let (mut follower, tag) = slow_follower();
    follower.answer(tag, Outcome::Piece(Bytes::new()));
    assert_eq!(follower.ask(1, Request::NextPiece).forwarded(), [Request::NextPiece]);
    assert_eq!(follower.answer(tag, reply("end")).replies, [(1, reply("end"))]);
    assert_eq!(follower.ask(1, Request::NextPiece).replies, [(1, Outcome::Undetermined)]);
}

#[test]
fn slow_read_stays_in_the_replica_of_a_leader() {
    let mut leader = Lone::leader();
    leader.ask(1, read());
    leader.node.situation.now.mono += ELECTION;
    leader.node.requests.forward_slow_reads(lend!(leader.node).scene());
    assert_eq!(places(&leader), (1, 0));
}

#[test]
fn forwarded_read_is_queued_again_when_its_link_closes_or_another_node_leads() {
    let losses: [fn(&mut Lone); 2] = [
        |it| _ = it.hang_up(),
        |it| {
            _ = it.call(|node| node.requests.leader_changed(NodeId(9), node.situation.term, &mut lend!(node)))
        },
    ];
    for lose in losses {
        let (mut follower, _) = slow_follower();
        lose(&mut follower);
        assert_eq!((follower.node.requests.reads.queue.len(), places(&follower)), (1, (0, 0)));
    }
}

#[test]
fn follower_that_becomes_the_leader_takes_its_forwarded_reads_back() {
    let (mut follower, _) = slow_follower();
    follower.node.situation.role = Role::Leader;
    follower.call(|node| node.handle_event(Event::request(2, read())));
    follower.call(Node::dispatch);
    assert_eq!(places(&follower), (2, 0));
}

/// Returns a follower that has asked the leader for a further chunk of the read 1, and the tag of that read.
fn streaming_follower() -> (Lone, Tag) {
    let (mut follower, tag) = slow_follower();
    follower.answer(tag, Outcome::Piece(Bytes::new()));
    follower.ask(1, Request::NextPiece);
    (follower, tag)
}

/// Only the leader has the view, and another attempt would begin the reply again.
#[test]
fn request_for_a_chunk_is_never_retried() {
    for outcome in [refused(Refused::Stopping), Outcome::Undetermined] {
        let (mut follower, tag) = streaming_follower();
        follower.node.defer_heavy_work(u64::MAX);
        assert_eq!(follower.answer(tag, outcome.clone()).replies, [(1, outcome)]);
    }
    let (mut follower, _) = streaming_follower();
    assert_eq!(follower.hang_up().replies, [(1, Outcome::Undetermined)]);
    assert!(!follower.node.requests.long.is_any_at_peers());
}

#[test]
fn stopping_follower_passes_a_refusal_on_instead_of_retrying() {
    for why in [Refused::Stopping, Refused::NoLeader] {
        let (mut follower, read) = slow_follower();
        let write = follower.ask(2, write("a")).forwards[0].id;
        follower.step(Event::Stop);
        assert_eq!(follower.answer(read, refused(why)).replies, [(1, refused(why))]);
        assert_eq!(follower.answer(write, refused(why)).replies, [(2, refused(why))]);
    }
}

#[test]
fn admin_request_is_not_retried_when_the_leadership_is_lost() {
    let mut leader = Lone::leader();
    leader.ask(1, Request::Transfer(None));
    let output = leader.call(|node| node.finish(node.out.tags_used(), refused(Refused::NoLeader)));
    assert_eq!(output.replies, [(1, refused(Refused::NoLeader))]);
}

#[test]
fn time_without_a_leader_and_a_slow_barrier_do_not_make_a_follower_slow() {
    let mut follower = Lone::follower();
    follower.step(Event::DiskRoom(false));
    assert_eq!(follower.ask(1, Request::Barrier).replies, []);
    let leader = follower.node.situation.leader.take();
    follower.ask(2, read());
    follower.node.situation.leader = leader;
    follower.expire_after(ELECTION);
    follower.node.requests.forward_slow_reads(lend!(follower.node).scene());
    assert_eq!(places(&follower), (2, 0));
}

/// The read has entered the replica while this node led.
#[test]
fn slow_read_stays_in_the_replica_if_forwarding_is_off() {
    let mut follower = Lone::follower();
    follower.ask(1, read());
    follower.node.situation.config.forward = false;
    assert_eq!((follower.expire_after(ELECTION).replies, places(&follower)), (vec![], (1, 0)));
}

#[test]
fn each_step_may_report_the_keys_that_were_read() {
    let mut follower = Lone::follower();
    follower.node.member.as_mut().unwrap().replica.unreported_reads().push(7);
    assert_eq!(follower.steps(Vec::new()).sent, [PeerMessage::Reads(vec![7])]);
}
