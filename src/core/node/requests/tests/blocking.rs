//! Tests of blocking commands at a follower and at its leader.

use super::*;

fn blocking_query() -> Request {
    Request::Block { command: "never".into(), is_query: true, waited: 0 }
}

#[test]
fn withdrawal_is_forwarded_once_and_the_reply_of_the_leader_wins() {
    let mut follower = Lone::follower();
    let tag = follower.ask(1, block()).forwards[0].id;
    assert!(follower.node.gauges().has_requests());
    let output = follower.ask(1, Request::Unblock);
    assert_eq!((output.forwarded(), output.forwards[0].id), (vec![Request::Unblock], tag));
    assert_eq!((output.replies, follower.ask(1, Request::Unblock).forwards), (vec![], vec![]));
    assert_eq!(follower.answer(tag, reply("popped")).replies, [(1, reply("popped"))]);
    assert!(!follower.node.gauges().has_requests());
}

#[test]
fn leader_ends_a_blocking_command_that_its_follower_withdraws() {
    let mut leader = Lone::leader();
    assert_eq!(leader.forward(7, block()).answers, []);
    assert_eq!((leader.node.gauges().has_requests(), leader.node.status().pending), (true, 0));
    assert_eq!(leader.forward(7, Request::Unblock).answers, [(7, reply(""))]);
    assert!(!leader.node.gauges().has_requests());
}

#[test]
fn blocking_query_with_an_unknown_outcome_is_repeated_by_its_connection() {
    let mut follower = Lone::follower();
    let tag = follower.ask(1, blocking_query()).forwards[0].id;
    assert_eq!(follower.answer(tag, Outcome::Undetermined).replies, [(1, reply(""))]);
    assert_eq!(follower.node.out.counters.undetermined, 0);
}

#[test]
fn blocking_command_with_an_unknown_outcome_awaits_the_own_log_for_one_timeout() {
    let mut follower = Lone::follower();
    let tag = follower.ask(1, block()).forwards[0].id;
    assert_eq!(follower.answer(tag, Outcome::Undetermined).replies, []);
    assert_eq!(follower.expire_after(TIMEOUT + HEARTBEAT - 1).replies, []);
    assert_eq!(follower.expire_after(1).replies, [(1, Outcome::Undetermined)]);
}

#[test]
fn blocking_command_that_is_sent_again_says_how_long_it_has_waited() {
    let mut follower = Lone::follower();
    let tag = follower.ask(1, block()).forwards[0].id;
    follower.answer(tag, refused(Refused::Busy));
    let again = Request::Block { command: "never".into(), is_query: false, waited: HEARTBEAT };
    assert_eq!(follower.expire_after(HEARTBEAT).forwarded(), [again]);
}

#[test]
fn refused_blocking_command_gets_one_timeout_to_reach_the_next_leader() {
    let follower = Lone::follower();
    let renewed = follower.now() + TIMEOUT;
    for (request, deadline, expected) in
        [(block(), Micros::MAX, renewed), (block(), 5, 5), (write("a"), Micros::MAX, Micros::MAX)]
    {
        let id = RequestId { connection: 1, number: 1 };
        let mut asked = Asked { id, epoch: 0, deadline, since: 0, request };
        follower.node.requests.renew_deadline(&mut asked, &follower.node.situation);
        assert_eq!(asked.deadline, expected);
    }
}

#[test]
fn leader_ends_the_blocking_commands_of_a_follower_whose_link_has_closed() {
    let mut leader = Lone::leader();
    leader.forward(7, block());
    leader.step(Event::LinkClosed { link: leader.link, error: None });
    assert!(!leader.node.gauges().has_requests());
}

#[test]
fn leader_ends_the_blocking_commands_of_a_follower_that_is_silent() {
    let mut leader = Lone::leader();
    leader.forward(7, block());
    // The silence counts from the first heartbeat that gets no reply.
    leader.after(HEARTBEAT);
    for (time, is_ended) in [(ELECTION - 1, false), (1, true)] {
        leader.node.situation.now.mono += time;
        leader.node.requests.unblock_silent_peers(&mut lend!(leader.node));
        assert_eq!(matches!(leader.node.out.inbox[..], [replica::Event::Unblock { .. }]), is_ended);
    }
}

#[test]
fn blocking_commands_are_withdrawn_at_the_second_check_without_a_leader() {
    let mut follower = Lone::follower();
    follower.ask(1, block());
    follower.node.situation.leader = None;
    let withdrawals =
        [(); 2].map(|()| follower.call(|node| node.requests.housekeep_blocked(&mut lend!(node))).forwarded());
    assert_eq!(withdrawals, [vec![], vec![Request::Unblock]]);
}

#[test]
fn blocking_command_is_withdrawn_when_its_connection_closes() {
    let mut follower = Lone::follower();
    follower.ask(1, block());
    assert_eq!(follower.step(Event::ConnectionClosed { connection: 1 }).forwarded(), [Request::Unblock]);
}

#[test]
fn refused_blocking_command_fails_if_no_leader_comes_within_a_timeout() {
    let mut follower = Lone::follower();
    let tag = follower.ask(1, block()).forwards[0].id;
    follower.answer(tag, refused(Refused::Busy));
    follower.node.situation.leader = None;
    assert_eq!(follower.expire_after(TIMEOUT).replies, [(1, refused(Refused::NoLeader))]);
}
