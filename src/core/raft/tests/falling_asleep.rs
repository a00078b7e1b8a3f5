//! Tests of the single conditions under which one core falls asleep or wakes. `sleep.rs` tests whole groups.

use super::super::*;
use super::one::*;

/// Lets `one` sleep as soon as it is idle.
fn sleepy(mut one: One) -> One {
    one.raft.sleep_after(Some(0));
    one.pass(0);
    one
}

fn sleep_state(one: &mut One) -> &mut sleep::Sleep {
    one.raft.sleep.as_mut().expect("sleep is turned on")
}

fn order(term: Term, last: LogId) -> Message {
    Message::Sleep { term, round: 1, last, time: 0 }
}

/// Returns a leader that has slept for a long time, without its `missing` peers.
pub(super) fn sleeping_leader(missing: &[NodeId]) -> One {
    let mut one = sleepy(leader_with(usual()));
    sleep_state(&mut one).missing.extend(missing);
    one.pass(BEAT);
    let round = leading(&mut one.raft).round;
    for peer in [N2, N3].iter().filter(|it| !missing.contains(it)) {
        one.receive(peer.0, Message::Asleep { term: 1, round, wall: 0 });
    }
    assert!(one.raft.is_asleep());
    one.now += 99 * ET;
    one
}

#[test]
fn leader_orders_sleep_only_if_it_has_nothing_left_to_do() {
    type Work = fn(&mut One);
    let cases: [(Work, bool); 13] = [
        (|_| {}, true),
        (|it| sleep_state(it).idle = BEAT, true),
        (|it| sleep_state(it).idle = BEAT + 1, false),
        (|it| sleep_state(it).awake_until = it.now + BEAT, true),
        (|it| sleep_state(it).awake_until = it.now + BEAT + 1, false),
        (|it| sleep_state(it).transfer = Some((7, None)), false),
        (|it| it.raft.begin_handover(N2, false, None), false),
        (|it| it.raft.set_priorities([(N2, 2)].into()), false),
        (|it| _ = it.step(Event::Read { read: 9 }), false),
        (|it| commit_with_node_2(it, 1), false),
        (
            |it| {
                it.step(proposal());
                accepted(it, 2, 3);
                accepted(it, 3, 3);
            },
            false,
        ),
        (
            |it| {
                it.step(proposal());
                it.sync();
                sleep_state(it).missing = [N2, N3].into();
            },
            false,
        ),
        (
            |it| {
                it.step(Event::DiskRoom(false));
                leading(&mut it.raft).relief.rests_until = Micros::MAX;
            },
            false,
        ),
    ];
    for (row, (work, is_idle)) in cases.into_iter().enumerate() {
        let mut one = sleepy(leader_with(usual()));
        work(&mut one);
        let orders = sent(&one.pass(BEAT)).iter().any(|it| matches!(it.1, Message::Sleep { .. }));
        assert_eq!(orders, is_idle, "row {row}");
    }
}

#[test]
fn follower_sleeps_only_at_the_order_of_its_leader_and_with_that_log_and_term_on_its_disk() {
    for (from, term, last, is_synced, obeys) in [
        (2, 1, at(1, 2), true, true),
        (3, 1, at(1, 2), true, false),
        (2, 1, at(1, 2), false, false),
        (2, 2, at(1, 2), true, false),
        (2, 1, at(0, 2), true, false),
    ] {
        let mut one = sleepy(following());
        one.receive(2, append(1, at(0, 1), &[1], 1));
        if is_synced {
            one.sync();
        }
        one.receive(from, order(term, last));
        assert_eq!(one.raft.is_asleep(), obeys, "{from} {term} {last:?} {is_synced}");
    }
}

#[test]
fn follower_learns_the_log_time_from_an_order_that_has_one() {
    for (time, heard) in [(0, None), (9_000, Some(9_000))] {
        let mut one = sleepy(following());
        one.receive(2, Message::Sleep { term: 1, round: 1, last: at(0, 1), time });
        assert_eq!(one.raft.heard.map(|it| it.time), heard);
    }
}

#[test]
fn leader_disproves_a_report_by_sending_orders_for_four_election_timeouts() {
    let mut one = sleepy(following());
    let election_at = one.raft.election_at;
    one.step(Event::Unreachable { peer: N2 });
    assert_eq!(one.raft.election_at, election_at, "a follower that is awake relies on its timer");
    let is_asleep = [1, 4 * ET - 1, 1].map(|micros| {
        one.now += micros;
        one.receive(2, order(1, at(0, 1)));
        one.raft.is_asleep()
    });
    assert_eq!(is_asleep, [false, false, true]);
}

#[test]
fn follower_whose_sleep_is_turned_off_gives_its_leader_a_whole_election_timeout() {
    let mut one = sleepy(following());
    one.receive(2, order(1, at(0, 1)));
    one.pass(99 * ET);
    one.raft.sleep_after(None);
    one.pass(ET - 1);
    assert_eq!(one.role(), Role::Follower);
}

#[test]
fn outsider_is_told_of_its_removal_unless_its_log_goes_beyond_the_commit_index() {
    let news = Message::AppendRejected { term: 0, probed: 0, hint: at(0, 1) };
    for (last, reply) in [(at(0, 1), news), (at(1, 2), Message::PreVoteReply { term: 1, granted: false })] {
        let out = sleepy(following()).receive(9, Message::PreVote { term: 2, last });
        assert_eq!(sent(&out), [(NodeId(9), reply)]);
    }
}

#[test]
fn transfer_of_a_woken_leader_waits_only_for_its_target_and_at_most_an_election_timeout() {
    for (target, is_started) in [(N2, true), (N3, false)] {
        let mut one = sleeping_leader(&[]);
        one.step(Event::Transfer { transfer: 7, to: Some(target) });
        pass_hearing(&mut one, ET - 1, &[2]);
        assert_eq!(one.raft.transferring(), is_started.then_some(target));
        let failure =
            Action::TransferEnded { transfer: 7, outcome: Err(TransferFailed::Unreachable(target)) };
        assert_eq!(one.pass(1).contains(&failure), !is_started);
    }
}

#[test]
fn member_without_a_leader_tells_nobody_of_a_removal() {
    let out =
        sleepy(One::of(&[1, 2, 3], &[], 1, &[])).receive(9, Message::PreVote { term: 2, last: at(0, 1) });
    assert_eq!(sent(&out), [(NodeId(9), Message::PreVoteReply { term: 1, granted: false })]);
}

#[test]
fn only_the_peers_that_were_unreachable_count_as_silent_after_a_sleep() {
    let mut one = sleeping_leader(&[N3]);
    one.step(Event::Read { read: 9 });
    assert_eq!(Vec::from_iter(one.raft.silent_peers(one.now)), [N3]);
}

#[test]
fn learner_calls_the_voters_at_its_start_and_at_each_timeout_unless_no_term_has_begun() {
    // A node that is no member calls only at its start.
    for (learner, term, calls) in [(1, 0, [0, 0, 0]), (1, 1, [2, 0, 2]), (4, 1, [2, 0, 0])] {
        let mut one = One::of(&[2, 3], &[learner], term, &[]);
        one.raft.sleep_after(Some(0));
        assert_eq!([0, 1, 2 * ET].map(|micros| sent(&one.pass(micros)).len()), calls);
    }
}

fn sleeping_follower() -> One {
    let mut one = sleepy(following());
    one.receive(2, order(1, at(0, 1)));
    one.now += 99 * ET;
    one
}

fn obey(one: &mut One, peer: u64) {
    let round = leading(&mut one.raft).round;
    one.receive(peer, Message::Asleep { term: 1, round, wall: 0 });
}

#[test]
fn woken_follower_calls_its_leader_unless_that_gets_a_reply_anyway() {
    let from_leader = |message| Event::Receive { from: N2, message };
    for (event, is_asleep, calls) in [
        (from_leader(append(1, at(0, 1), &[1], 1)), false, 0),
        (from_leader(Message::Asleep { term: 1, round: 1, wall: 0 }), false, 1),
        (Event::Contact { peer: N2 }, false, 1),
        (Event::Unreachable { peer: N3 }, true, 0),
    ] {
        let mut one = sleeping_follower();
        let call = (N2, Message::HeartbeatReply { term: 1, round: 0, wall: one.clock().wall });
        assert_eq!(sent(&one.step(event.clone())), vec![call; calls], "{event:?}");
        assert_eq!(one.raft.is_asleep(), is_asleep, "{event:?}");
    }
}

#[test]
fn disproof_of_a_report_starts_again_after_a_timeout_or_another_report_and_is_needless_after_a_return() {
    for (event, obeys) in
        [(Event::Wake, false), (Event::Unreachable { peer: N2 }, false), (Event::DiskRoom(true), true)]
    {
        let mut one = sleepy(following());
        one.step(Event::Unreachable { peer: N2 });
        one.receive(2, order(1, at(0, 1)));
        one.now += 4 * ET;
        one.step(event.clone());
        one.receive(2, order(1, at(0, 1)));
        assert_eq!(one.raft.is_asleep(), obeys, "{event:?}");
        one.step(Event::Restarted { peer: N2 });
        one.receive(2, order(1, at(0, 1)));
        assert!(one.raft.is_asleep(), "{event:?}");
    }
}

#[test]
fn follower_that_stays_awake_takes_the_latest_order_for_a_heartbeat() {
    let mut one = following();
    one.pass(2 * BEAT);
    let order = |round| Event::Receive {
        from: N2,
        message: Message::Sleep { term: 1, round, last: at(0, 1), time: 0 },
    };
    one.batch(vec![order(2), order(1), Event::Contact { peer: N2 }]);
    assert_eq!(sent(&one.out), [(N2, Message::HeartbeatReply { term: 1, round: 2, wall: one.clock().wall })]);
}

#[test]
fn read_of_a_follower_and_a_roll_call_count_as_requests() {
    let mut one = sleeping_leader(&[]);
    one.receive(2, Message::ReadIndex { term: 1, query: QueryId { life: 1, number: 1 } });
    let now = one.now;
    assert_eq!(sleep_state(&mut one).busy_at, now);
    // The time of a core never goes back.
    for time in [now + 5, now] {
        one.raft.call_the_roll(time);
        assert_eq!(sleep_state(&mut one).busy_at, now + 5);
    }
}

#[test]
fn order_to_sleep_needs_no_separate_message_for_the_commit_index() {
    let mut one = sleepy(leader_with(usual()));
    one.step(proposal());
    super::membership::acknowledge(&mut one);
    let order = Message::Sleep { term: 1, round: 2, last: at(1, 3), time: 0 };
    assert_eq!(sent(&one.pass(BEAT)), [(N2, order.clone()), (N3, order)]);
}

#[test]
fn leader_that_is_no_longer_idle_stays_awake_and_withdraws_its_order() {
    let mut one = sleepy(leader_with(usual()));
    one.pass(BEAT);
    one.raft.set_priorities([(N2, 2)].into());
    obey(&mut one, 2);
    obey(&mut one, 3);
    assert!(!one.raft.is_asleep());
    one.pass(BEAT);
    assert_eq!(sleep_state(&mut one).order, None);
}

#[test]
fn only_voter_falls_asleep_without_a_reply() {
    let mut one = sleepy(super::membership::leader(&[1], &[]));
    assert_eq!((one.pass(BEAT), one.raft.is_asleep()), (vec![], true));
}

#[test]
fn woken_leader_has_no_lease_no_suspicion_of_its_clock_or_its_peers_and_a_new_timer() {
    let mut one = sleepy(leader_with(usual()));
    leading(&mut one.raft).lease.until = Micros::MAX;
    leading(&mut one.raft).wrong_since = Some(0);
    // Node 2 obeys the first order, and leaves the second unanswered.
    for peer in [2, 3] {
        one.pass(BEAT);
        obey(&mut one, peer);
    }
    one.now += 99 * ET;
    one.step(proposal());
    let now = one.now;
    assert_eq!(one.raft.silent_peers(now).count(), 0);
    let lead = leading(&mut one.raft);
    assert_eq!((lead.lease.holds(now), lead.wrong_since, lead.beat_at), (false, None, now + BEAT));
}

#[test]
fn only_a_woken_leader_waits_for_its_peers_and_only_until_all_have_answered() {
    let change = Change::one(MemberChange::Remove(N3));
    assert!(!One::leader_of(3).raft.lacks_replies_for(&change));
    let mut one = sleeping_leader(&[]);
    one.raft.call_the_roll(one.now);
    assert!(one.raft.lacks_replies_for(&change));
    let is_unsure = [2, 3].map(|peer| {
        answer_round(&mut one, &[peer]);
        one.raft.is_unsure_of_peers()
    });
    assert_eq!(is_unsure, [true, false]);
}

#[test]
fn node_zero_is_told_of_no_removal() {
    assert_eq!(sleepy(following()).receive(0, Message::PreVote { term: 2, last: at(0, 1) }), []);
}
