//! Tests that the reads of one connection never see the state go backwards, whether the follower serves them or
//! forwards them to the leader.

use super::*;
use crate::codec::forward::Answered;
use crate::node::RequestId;

/// Returns a cluster, a follower, and three reads that the follower has forwarded but the leader has not
/// received. The first read waited so long for a read index that the follower forwarded all three.
fn reads_that_were_sent() -> (World, u64, [RequestId; 3]) {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    let patience = world.machines[&follower].config.raft.election_timeout / 2;
    let link = world.link(follower, leader);
    world.held.insert(link);
    let mut ask = |connection, wait| {
        let asked = world.ask_in(follower, connection, 0, Request::Read(Bytes::from_static(b"size")));
        world.run_for(wait);
        asked
    };
    let reads = [ask(1, patience / 2), ask(7, patience * 3 / 4), ask(7, 1_000)];
    (world, follower, reads)
}

/// Regression test: one read stayed at the follower while the next read of the same connection was forwarded to
/// the leader. The earlier read then saw a newer state than the later read.
#[test]
fn follower_forwards_all_pending_reads_once_the_oldest_has_waited_too_long() {
    let (world, follower, reads) = reads_that_were_sent();
    let sent: Vec<_> = world.node(follower).requests.forwarded_reads().map(|it| it.1).collect();
    assert_eq!(sent, reads);
}

/// Regression test: a leader that stepped down refused one read, but answered the next read of the same
/// connection. The earlier read was retried, and saw a newer state than the later read.
#[test]
fn retrying_a_forwarded_read_also_retries_later_reads_of_its_connection() {
    let (mut world, follower, [_, first, second]) = reads_that_were_sent();
    let tags: Vec<u64> = world.node(follower).requests.forwarded_reads().map(|it| it.0).collect();
    let refused = Answered { id: tags[1], outcome: Outcome::Refused(Refused::NoLeader) };
    let old = Answered { id: tags[2], outcome: Outcome::Reply(Bytes::from_static(b"old")) };
    let leader = world.leader();
    let link = world.link(follower, leader);
    world.inject(follower, link, &PeerMessage::ForwardReply(vec![refused, old]));
    world.run_for(1_000);
    assert!(!world.machines[&follower].replies.contains_key(&second));
    world.release();
    let answers = [first, second].map(|read| world.answer(follower, read));
    assert!(matches!(&answers[0], Outcome::Reply(_)) && answers[0] == answers[1], "{answers:?}");
}

#[test]
fn read_index_request_succeeds_at_a_follower_that_cannot_apply_the_log() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    fill_disk(&mut world, leader, follower);
    let [barrier, index] = [Request::Barrier, Request::ReadIndex].map(|request| world.ask(follower, request));
    assert_eq!(world.answer(follower, barrier), Outcome::Refused(Refused::TimedOut));
    let commit = world.node(leader).replica().unwrap().status().commit;
    assert_eq!(world.answer(follower, index), Outcome::ReadIndex(commit));
}

/// Regression test: one expensive read delayed the other reads, so the follower forwarded them and the leader
/// had to run them.
#[test]
fn follower_does_not_forward_reads_just_because_it_is_busy() {
    fn test() {
        let (mut world, _, follower) = super::failovers::cluster();
        let reads = [1, 2, 3, 4]
            .map(|client| world.ask_in(follower, client, 0, Request::Read("toil 160000000".into())));
        while !world.machines[&follower].replies.contains_key(&reads[0]) {
            world.round();
        }
        world.now += 160_000;
        reads.into_iter().for_each(|read| assert_eq!(world.answer(follower, read), reply("0")));
        assert_eq!(world.node(follower).status().counters.forwarded, 0);
    }
    holds_only_without("busy-follower-forwards-its-reads", test);
}
