//! The reads of a connection see states in order, whichever node answers them.

use super::*;
use crate::codec::forward::Answered;
use crate::node::RequestId;

/// A follower whose reads are on their way to a leader that does not hear it: the first of them has
/// waited for so long that all were sent.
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

/// Counterexample: a read stayed at the follower, the next one of its connection was sent to the
/// leader, and the first one saw the newer state.
#[test]
fn when_a_node_gives_up_answering_reads_all_that_wait_are_sent() {
    let (world, follower, reads) = reads_that_were_sent();
    let sent: Vec<_> = world.node(follower).requests.reads.sent.values().map(|sent| sent.asked.id).collect();
    assert_eq!(sent, reads);
}

/// Counterexample: a leader that stepped down refused a read, and answered the next one of its
/// connection. The first one was asked again, and saw a newer state.
#[test]
fn after_a_read_that_is_asked_again_later_ones_are_asked_again() {
    let (mut world, follower, [_, first, second]) = reads_that_were_sent();
    let tags: Vec<u64> = world.node(follower).requests.reads.sent.keys().copied().collect();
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
fn a_follower_that_cannot_apply_the_log_gets_the_read_index() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    fill_disk(&mut world, leader, follower);
    let [barrier, index] = [Request::Barrier, Request::ReadIndex].map(|request| world.ask(follower, request));
    assert_eq!(world.answer(follower, barrier), Outcome::Refused(Refused::TimedOut));
    let commit = world.node(leader).replica().unwrap().status().commit;
    assert_eq!(world.answer(follower, index), Outcome::ReadIndex(commit));
}

/// Counterexample: one heavy read made the others late, and the leader had to run them.
#[test]
fn a_follower_keeps_the_reads_that_wait_behind_heavy_ones() {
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
