//! Tests of the leader's answers to the requests that a follower has forwarded.

use super::receipts::{Fallback, LONG};
use super::*;
use crate::budget::UNREAD_REPLIES;
use crate::codec::forward::{ANSWERED_HEADER, Forwarded};
use crate::codec::peer::MAX_HEADER;
use crate::node::Node;
use crate::raft::{Change, ChangeRefused, MemberChange, Message};
use crate::storage::DiskError;

fn reply_of_len(len: usize) -> Outcome {
    Outcome::Reply(vec![0; len].into())
}

/// Forwards `request`, lets the replica end it with `outcome`, and returns what the leader answers.
fn answer_to(leader: &mut Lone, request: Request, outcome: Outcome) -> Outcome {
    leader.forward(leader.node.out.tags_used() + 1, request);
    let tag = leader.node.out.tags_used();
    assert!(leader.node.requests.is_delegated(tag));
    let mut output = leader.call(|node| {
        node.finish(tag, outcome);
        node.requests.flush_answers(&mut lend!(node));
    });
    assert_eq!((leader.node.requests.is_delegated(tag), leader.node.requests.delegated_bytes), (false, 0));
    output.answers.remove(0).1
}

/// Lets `peer` forward a write, without a step of the replica. Returns the leader's tag for that write.
fn delegate(leader: &mut Lone, peer: NodeId, process: u64, id: u64) -> Tag {
    let link = leader.node.network.links.link_of(peer).unwrap();
    let requests = vec![Forwarded { id, connection: 1, epoch: 0, budget: TIMEOUT, request: write("a") }];
    leader.call(|node| {
        node.requests.forwarded(
            (peer, link),
            (node.situation.term, Some(process)),
            true,
            requests,
            &mut lend!(node),
        )
    });
    leader.node.out.tags_used()
}

fn other_follower(leader: &Lone) -> NodeId {
    leader.node.network.links.peers().find(|it| *it != leader.peer).unwrap()
}

#[test]
fn leader_refuses_a_follower_until_that_has_applied_the_newest_amendment() {
    use crate::codec::letter::{Content, Letter};
    let mut leader = Lone::leader();
    // The log has passed this position without such a change.
    let applied = leader.node.replica().unwrap().applied();
    leader.node.amendments.await_amendment(Some(applied));
    assert_eq!(leader.forward(6, read()).answers, []);
    let amendment = crate::raft::LogId::new(applied.term, applied.index + 9);
    leader.node.amendments.await_amendment(Some(amendment));
    assert_eq!(leader.forward(7, write("a")).answers, [(7, refused(Refused::Busy))]);
    assert_eq!(leader.forward(8, read()).answers, [(8, refused(Refused::Busy))]);
    leader.receive(&PeerMessage::Letter(Letter(Content::Amended(amendment)).into()));
    assert_eq!(leader.forward(9, read()).answers, []);
}

#[test]
fn follower_sends_no_write_of_a_revoked_connection_again() {
    for is_revoked in [false, true] {
        let mut follower = Lone::follower();
        follower.step(piped(1, write("a")));
        let tag = follower.node.out.tags_used();
        follower.answer(tag, refused(Refused::Busy));
        if is_revoked {
            follower
                .step(Event::Observe { connection: 1, interest: crate::redis::pubsub::Interest::Revoked });
        }
        let output = follower.after(HEARTBEAT);
        assert_eq!(
            (output.forwarded().len(), output.replies.len()),
            (usize::from(!is_revoked), is_revoked.into())
        );
    }
}

#[test]
fn write_that_arrives_twice_enters_the_log_once() {
    let mut leader = Lone::leader();
    let before = leader.node.out.counters.log_entries;
    for _ in 0..2 {
        assert_eq!(leader.forward(7, write("a")).answers, []);
    }
    assert_eq!(leader.node.out.counters.log_entries, before + 1);
}

#[test]
fn leader_remembers_the_latest_process_of_each_follower() {
    let mut leader = Lone::leader();
    let (one, other) = (leader.peer, other_follower(&leader));
    let writes = [delegate(&mut leader, one, 5, 1), delegate(&mut leader, other, 6, 1)];
    let are_refused = |leader: &Lone| {
        let Requests { senders, delegated, .. } = &leader.node.requests;
        writes.map(|tag| senders.refuse(delegated.get(tag).unwrap()))
    };
    assert_eq!(are_refused(&leader), [false, false]);
    // The refusals of the earlier process are forgotten, so its write might leave a gap in its pipeline.
    delegate(&mut leader, one, 7, 1);
    assert_eq!(are_refused(&leader), [true, false]);
}

/// Returns whether the leader begins to confirm a read of its own client.
fn starts_a_read(leader: &mut Lone) -> bool {
    let frames = leader.node.out.counters.frames_out;
    leader.ask(1, read());
    leader.node.out.counters.frames_out > frames
}

#[test]
fn reads_wait_for_the_writes_of_a_restarted_follower_and_for_no_others() {
    for (is_sender, request, waits) in
        [(true, write("a"), true), (false, write("a"), false), (true, Request::NextPiece, false)]
    {
        let mut leader = Lone::leader();
        leader.forward(7, request);
        let tag = leader.node.out.tags_used();
        leader.node.requests.await_orphans(
            if is_sender { leader.peer } else { other_follower(&leader) },
            &mut lend!(leader.node),
        );
        assert_eq!(starts_a_read(&mut leader), !waits);
        if waits {
            leader.call(|node| node.finish(tag, Outcome::Undetermined));
            let frames = leader.node.out.counters.frames_out;
            leader.steps(Vec::new());
            assert!(
                leader.node.out.counters.frames_out > frames + 1,
                "the answer, and the heartbeat for the read"
            );
        }
    }
}

#[test]
fn only_writes_can_be_orphans_of_their_sender() {
    let mut leader = Lone::leader();
    let (one, other) = (leader.peer, other_follower(&leader));
    let write = delegate(&mut leader, one, 5, 1);
    delegate(&mut leader, other, 6, 1);
    leader.forward(2, read());
    let (Requests { senders, delegated, .. }, read) = (&leader.node.requests, &leader.node.out.tags_used());
    let cases = [(one, write), (other, write), (one, *read)];
    assert_eq!(
        cases.map(|(id, tag)| senders.has_sent(id, delegated.get(tag).unwrap())),
        [true, false, false]
    );
}

#[test]
fn node_that_does_not_lead_names_the_leader_to_a_forwarding_peer() {
    let mut follower = Lone::follower();
    assert_eq!(follower.forward(7, write("a")).answers, [(7, refused(Refused::NotLeader(follower.peer)))]);
}

/// A stopping follower would otherwise name a leader, and a stopping leader would wait for new requests.
#[test]
fn stopping_node_says_so_to_a_forwarding_peer() {
    for mut lone in [Lone::leader(), Lone::follower()] {
        lone.step(Event::Stop);
        assert_eq!(lone.forward(7, write("a")).answers, [(7, refused(Refused::Stopping))]);
    }
}

#[test]
fn halting_leader_refuses_forwarded_reads_but_not_writes_that_may_still_commit() {
    let mut leader = Lone::leader();
    leader.forward(7, write("a"));
    leader.forward(8, read());
    let output = leader.step(Event::DiskDone { batch: u64::MAX, result: Err(DiskError::Io(None, 5)) });
    assert_eq!(output.answers, [(7, Outcome::Undetermined), (8, refused(Refused::Stopping))]);
}

#[test]
fn reply_that_fits_into_no_frame_is_left_to_the_follower() {
    let mut leader = Lone::leader();
    leader.node.situation.config.raft.max_entry_bytes = 1_000;
    let most = leader.node.situation.config.max_frame_bytes() - MAX_HEADER - ANSWERED_HEADER;
    assert!(answer_to(&mut leader, read(), reply_of_len(most)) == reply_of_len(most));
    assert!(answer_to(&mut leader, read(), reply_of_len(most + 1)) == Outcome::Undetermined);
}

#[test]
fn answers_for_a_closed_link_are_dropped() {
    let mut leader = Lone::leader();
    leader.step(Event::LinkClosed { link: leader.link, error: None });
    leader.node.requests.answer_peer(leader.link, 7, reply("1"));
    assert_eq!(leader.call(|node| node.requests.flush_answers(&mut lend!(node))).answers, []);
}

#[test]
fn long_replies_are_withheld_while_the_budget_is_unconfirmed() {
    let mut leader = Lone::leader();
    assert_eq!(leader.node.requests.withhold(leader.link, UNREAD_REPLIES, Fallback::Log), None);
    for (request, len, expected) in [
        (read(), LONG - 1, reply_of_len(LONG - 1)),
        (read(), LONG, refused(Refused::NoLeader)),
        (write("a"), LONG, Outcome::Undetermined),
    ] {
        assert!(answer_to(&mut leader, request, reply_of_len(len)) == expected, "{len}");
    }
}

#[test]
fn leader_asks_for_a_receipt_after_a_mebibyte_and_its_pong_frees_the_budget() {
    let mut leader = Lone::leader();
    let link = leader.link;
    let mut send = |len| {
        assert_eq!(leader.node.requests.withhold(link, len, Fallback::Log), None);
        leader.call(|node| node.requests.ask_for_receipt(link, &mut node.out)).sent
    };
    assert_eq!(send((1 << 20) - 1), []);
    let [PeerMessage::Ping(number)] = send(1)[..] else { panic!("it asks for a receipt") };
    send(UNREAD_REPLIES - (1 << 20));
    assert_eq!(leader.node.requests.withhold(link, 1, Fallback::Log), Some(Outcome::Undetermined));
    leader.receive(&PeerMessage::Pong(number));
    assert_eq!(leader.node.requests.withhold(link, 1, Fallback::Log), None);
}

/// A leader that wakes from a pause could otherwise deny a member that its successor has added.
#[test]
fn refusal_that_rests_on_the_membership_waits_for_a_round_of_heartbeats() {
    let mut leader = Lone::leader();
    let mut output = leader.ask(2, Request::Reconfigure(promotion()));
    assert_eq!(output.replies, []);
    output.sent.extend(leader.after(HEARTBEAT).sent);
    let round = output.sent.iter().rev().find_map(|it| match it {
        PeerMessage::Raft(Message::Heartbeat { round, .. } | Message::TimedHeartbeat { round, .. }) => {
            Some(*round)
        }
        _ => None,
    });
    let (term, round, wall) = (leader.node.situation.term, round.unwrap(), leader.node.situation.now.wall);
    let output = leader.receive(&PeerMessage::Raft(Message::HeartbeatReply { term, round, wall }));
    assert_eq!(output.replies, [(2, refused(Refused::Change(ChangeRefused::NotMember(NodeId(9)))))]);
}

#[test]
fn temporary_refusal_of_a_change_does_not_wait() {
    let mut leader = Lone::leader();
    let learner = MemberChange::AddLearner { id: NodeId(4), member: crate::raft::testing::member(4) };
    leader.ask(1, Request::Reconfigure(Change::one(learner)));
    let replies = leader.ask(2, Request::Reconfigure(promotion())).replies;
    assert!(matches!(replies[..], [(2, Outcome::Refused(Refused::Change(ChangeRefused::UnderWay { .. })))]));
}

fn promotion() -> Change {
    Change::one(MemberChange::Promote(NodeId(9)))
}

/// Lets the peer forward a write with `budget`, without a step of the replica. Returns the leader's answers.
fn submit(leader: &mut Lone, process: Option<u64>, id: u64, budget: Micros) -> Vec<(u64, Outcome)> {
    let requests = vec![Forwarded { id, connection: 1, epoch: 0, budget, request: write("a") }];
    let from = (leader.peer, leader.link);
    leader.call(|node| {
        node.requests.forwarded(from, (node.situation.term, process), true, requests, &mut lend!(node))
    });
    leader.call(|node| node.requests.flush_answers(&mut lend!(node))).answers
}

#[test]
fn forwarded_request_is_a_sign_of_life_and_gets_at_most_an_hour() {
    let mut leader = Lone::leader();
    submit(&mut leader, Some(5), 1, Micros::MAX);
    let [replica::Event::Contact { peer }, replica::Event::Request { deadline, .. }] =
        leader.node.out.inbox[..]
    else {
        panic!("the replica gets the contact and the request")
    };
    assert_eq!((peer, deadline), (leader.peer, leader.now() + 3_600_000_000));
}

/// The sender of a write without an origin never sends it again, and so would wait for the dropped write in vain.
#[test]
fn overtaken_write_is_dropped_only_if_it_names_its_origin() {
    for (process, taken) in [(Some(5), 1), (None, 2)] {
        let mut leader = Lone::leader();
        for id in [8, 7] {
            submit(&mut leader, process, id, TIMEOUT);
        }
        assert_eq!(leader.node.status().pending, taken);
    }
}

/// Rule 9.
#[test]
fn held_write_of_a_follower_does_not_run_after_an_earlier_one_has_timed_out() {
    let mut leader = Lone::leader();
    leader.node.floor.set_holding(true);
    submit(&mut leader, Some(5), 7, 100);
    leader.forward(8, write("b"));
    assert_eq!(leader.after(100).answers, [(7, refused(Refused::Busy))]);
    leader.node.floor.set_holding(false);
    let output = leader.forward(9, read());
    assert_eq!((output.answers, output.log_writes), (vec![(8, refused(Refused::AfterRefusal))], 0));
}

#[test]
fn leader_forgets_the_senders_of_other_terms_and_the_oldest_of_too_many() {
    for (later_terms, strangers, is_forgotten) in [(0, 256, false), (0, 257, true), (1, 1, true)] {
        let mut leader = Lone::leader();
        let (peer, link) = (leader.peer, leader.link);
        let first = delegate(&mut leader, peer, 5, 1);
        leader.node.situation.term += later_terms;
        for stranger in (100..).take(strangers).map(NodeId) {
            let requests =
                vec![Forwarded { id: 1, connection: 1, epoch: 0, budget: TIMEOUT, request: write("a") }];
            leader.call(|node| {
                node.requests.forwarded(
                    (stranger, link),
                    (node.situation.term, Some(6)),
                    true,
                    requests,
                    &mut lend!(node),
                )
            });
        }
        let Requests { senders, delegated, .. } = &leader.node.requests;
        assert_eq!(senders.refuse(delegated.get(first).unwrap()), is_forgotten);
    }
}

#[test]
fn request_for_a_receipt_follows_the_long_reply() {
    let mut leader = Lone::leader();
    leader.node.requests.withhold(leader.link, 1 << 20, Fallback::Log);
    leader.node.requests.answer_peer(leader.link, 7, reply("1"));
    assert!(matches!(
        leader.call(|node| node.requests.flush_answers(&mut lend!(node))).sent[..],
        [PeerMessage::Ping(_)]
    ));
}

#[test]
fn closed_link_frees_all_that_the_leader_keeps_for_it() {
    let mut leader = Lone::leader();
    let link = leader.link;
    leader.forward(7, read());
    leader.call(|node| {
        node.requests.begin_chunks(node.out.tags_used(), Box::new(Vec::new()), &mut lend!(node))
    });
    leader.node.requests.withhold(link, LONG, Fallback::Log);
    leader.node.requests.take_part(link, 8, [0, 4], b"ab");
    let kept = |Lone { node: Node { requests: it, .. }, .. }: &Lone| {
        [it.answers.len(), it.receipts.len(), it.uploads.received.len(), it.long.is_in_use().into()]
    };
    assert_eq!(kept(&leader), [1; 4]);
    leader.call(|node| node.requests.forwards_lost(link, &mut lend!(node)));
    assert_eq!(kept(&leader), [0; 4]);
}

#[test]
fn view_that_nobody_awaits_goes_to_the_driver() {
    let mut only = Lone::only();
    let output = only.call(|node| node.requests.begin_chunks(99, Box::new(Vec::new()), &mut lend!(node)));
    assert_eq!((output.discards, only.node.requests.long.is_in_use()), (1, false));
}
