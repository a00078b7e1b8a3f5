//! Tests of single transitions of a follower's writes: when each is sent, sent again or given up. The numbered rules
//! are those of `requests.rs`.

use super::*;
use crate::node::tests::lone::*;
use crate::node::{Event, Node, RequestId};
use crate::replica::ENTRY_OVERHEAD;
use crate::replica::run::run_of;

/// Returns a follower that has forwarded `request` as its number 1, and the tag of that attempt.
fn sent(request: Request) -> (Lone, Tag) {
    let mut follower = Lone::follower();
    let tag = follower.step(piped(1, request)).forwards[0].id;
    (follower, tag)
}

/// Makes the writes in flight look as if they had been sent on a link that has since been replaced.
fn replace_link(follower: &mut Lone) {
    follower.node.requests.writes.route.as_mut().unwrap().to = Destination::Link(follower.link + 100);
}

/// Sets the blocking command `tag` aside, as if it had been sent `terms_ago`.
fn set_aside(follower: &mut Lone, tag: Tag, terms_ago: Term, marker: Option<Tag>) {
    let writes = &mut follower.node.requests.writes;
    let (route, asked) = (writes.route.unwrap(), writes.close(tag).unwrap());
    writes.enter(State::Stray { tag, route: Route { term: route.term - terms_ago, ..route }, marker }, asked);
}

#[test]
fn follower_has_at_most_an_eighth_of_the_uncommitted_bytes_in_flight() {
    let mut follower = Lone::follower();
    follower.node.situation.config.raft.max_uncommitted_bytes = 8 * 2 * (1 + ENTRY_OVERHEAD);
    let output = follower.steps(vec![piped(1, write("a")), piped(2, write("b")), piped(3, write("c"))]);
    assert_eq!(output.forwarded(), [write("a"), write("b")]);
    assert_eq!(follower.node.requests.writer(output.forwards[0].id), Some(1));
    assert_eq!(follower.answer(output.forwards[0].id, reply("1")).forwarded(), [write("c")]);
}

#[test]
fn follower_has_at_most_8192_writes_in_flight() {
    let output = Lone::follower().steps((0..=8192).map(|number| piped(number, write(""))).collect());
    assert_eq!(output.forwards.len(), 8192);
}

#[test]
fn queued_write_is_refused_once_an_earlier_write_of_its_pipeline_is() {
    let mut follower = Lone::follower();
    follower.node.situation.config.raft.max_uncommitted_bytes = 8;
    let tag = follower.steps(vec![piped(1, write("a")), piped(2, write("b"))]).forwards[0].id;
    let output = follower.answer(tag, refused(Refused::DiskFull));
    assert_eq!(output.replies, [(1, refused(Refused::DiskFull)), (2, refused(Refused::AfterRefusal))]);
    assert_eq!(output.forwards, []);
}

#[test]
fn refused_writes_are_sent_again_in_a_new_epoch_after_all_answers_and_a_backoff() {
    let mut follower = Lone::follower();
    let first = follower.steps(vec![piped(1, write("a")), piped(2, write("b"))]).forwards;
    follower.answer(first[0].id, refused(Refused::Busy));
    assert_eq!(follower.expire_after(HEARTBEAT).forwards, [], "the second write is still in flight");
    assert_eq!(follower.answer(first[1].id, refused(Refused::AfterRefusal)).replies, []);
    assert_eq!(follower.step(piped(3, write("c"))).forwards, []);
    assert_eq!(follower.expire_after(HEARTBEAT - 1).forwards, []);
    follower.node.situation.now.mono += 1;
    let again = follower.steps(Vec::new());
    assert_eq!(again.forwarded(), [write("a"), write("b"), write("c")]);
    assert!(again.forwards.iter().all(|it| it.epoch > first[0].epoch && it.id > first[1].id));
}

#[test]
fn write_behind_one_that_awaits_its_retry_must_not_run() {
    let mut follower = Lone::follower();
    let sent = follower.steps((1..=3).map(|number| Event::request(number, write("a"))).collect()).forwards;
    follower.answer(sent[1].id, refused(Refused::Busy));
    let requests = &follower.node.requests;
    assert_eq!(
        [0, 2].map(|at| requests.writes.follows_refusal(sent[at].id, &requests.refusals)),
        [false, true]
    );
}

#[test]
fn refused_write_is_retried_only_before_its_deadline() {
    let (mut follower, tag) = sent(write("a"));
    follower.node.situation.now.mono += TIMEOUT - 1;
    let link = follower.link;
    let refuse = |follower: &mut Lone, tag| {
        follower
            .call(|node| {
                _ = node.requests.write_answered(link, tag, refused(Refused::NoLeader), &mut lend!(node))
            })
            .replies
    };
    assert_eq!(refuse(&mut follower, tag), []);
    assert_eq!(follower.expire_after(1).replies, [(1, refused(Refused::Busy))]);

    let (mut follower, tag) = sent(write("a"));
    follower.node.situation.now.mono += TIMEOUT;
    assert_eq!(refuse(&mut follower, tag), [(1, refused(Refused::NoLeader))]);
}

#[test]
fn answer_counts_only_on_the_link_that_carried_the_write() {
    let (mut follower, tag) = sent(write("a"));
    replace_link(&mut follower);
    assert_eq!(follower.answer(tag, reply("1")).replies, []);
}

/// Rule 4.
#[test]
fn refused_marker_is_sent_again_after_a_backoff_and_settles_writes_only_once_applied() {
    let (mut follower, _) = sent(write("a"));
    replace_link(&mut follower);
    let first = follower.steps(Vec::new());
    assert_eq!(first.forwarded(), [Request::MARKER]);
    assert_eq!(follower.answer(first.forwards[0].id, refused(Refused::Busy)).forwards, []);
    let second = follower.expire_after(HEARTBEAT);
    assert_eq!(second.forwarded(), [Request::MARKER]);
    assert_eq!(follower.answer(second.forwards[0].id, Outcome::SessionClosed).forwards, []);
    follower.call(|node| node.requests.marker_applied(second.forwards[0].id, &mut lend!(node)));
    assert_eq!(follower.steps(Vec::new()).forwarded(), [write("a")]);
}

/// Rule 3: the first entry of the new term settles the write, and a marker could not.
#[test]
fn write_of_an_earlier_term_gets_no_marker() {
    let (mut follower, _) = sent(write("a"));
    replace_link(&mut follower);
    follower.node.situation.term += 1;
    assert_eq!(follower.call(Node::dispatch).forwards, []);
}

/// Rule 7.
#[test]
fn last_write_before_a_snapshot_counts_as_covered_by_it() {
    let mut follower = Lone::follower();
    let sent = follower.steps(vec![piped(1, write("a")), piped(2, write("b"))]).forwards;
    follower.node.requests.writes.covered_up_to = sent[0].id;
    assert_eq!(
        follower.call(|node| node.requests.undo_open_writes(&mut lend!(node))).replies,
        [(1, Outcome::Undetermined)]
    );
    assert_eq!(follower.expire_after(HEARTBEAT).forwarded(), [write("b")]);
}

/// The caller of the refused call knows that it has not run.
#[test]
fn run_is_sent_again_only_if_none_of_its_calls_has_ended() {
    let (mut follower, run) =
        (Lone::follower(), |first| run_of(first, [([9, first, 1], "a"), ([9, first + 1, 1], "b")]));
    let begun = follower.ask(1, run(1)).forwards[0].id;
    follower.ask(2, run(3));
    follower.answer(begun + 1, refused(Refused::TooLarge));
    let replies = follower.call(|node| node.requests.undo_open_writes(&mut lend!(node))).replies;
    assert_eq!(replies, [(1, refused(Refused::NoLeader))]);
    let sent = follower.expire_after(HEARTBEAT).forwarded();
    assert_eq!(sent.len(), 1, "{sent:?}");
}

#[test]
fn stray_takes_any_certain_answer_from_the_link_that_carried_it() {
    for (is_its_link, outcome, expected) in [
        (true, reply("popped"), Some(reply("popped"))),
        (true, refused(Refused::NoLeader), Some(reply(""))),
        (true, Outcome::Undetermined, None),
        (false, reply("popped"), None),
    ] {
        let (mut follower, tag) = sent(block());
        if !is_its_link {
            replace_link(&mut follower);
        }
        set_aside(&mut follower, tag, 0, None);
        assert_eq!(follower.answer(tag, outcome).replies, expected.map(|it| (1, it)).as_slice());
    }
}

#[test]
fn stray_has_not_run_once_its_marker_is_applied_unless_a_snapshot_covers_it() {
    for (is_covered, expected) in [(false, reply("")), (true, Outcome::Undetermined)] {
        let (mut follower, tag) = sent(block());
        set_aside(&mut follower, tag, 0, Some(70));
        follower.node.requests.writes.covered_up_to = if is_covered { tag } else { tag - 1 };
        assert_eq!(follower.call(|node| node.requests.marker_applied(71, &mut lend!(node))).replies, []);
        assert_eq!(
            follower.call(|node| node.requests.marker_applied(70, &mut lend!(node))).replies,
            [(1, expected)]
        );
    }
}

/// Rule 3.
#[test]
fn applied_entry_settles_only_the_writes_of_earlier_terms() {
    let mut follower = Lone::follower();
    let requests = [(1, block()), (2, block()), (3, write("a"))];
    let [old, current, open] = requests.map(|(number, it)| follower.ask(number, it).forwards[0].id);
    set_aside(&mut follower, old, 1, None);
    set_aside(&mut follower, current, 0, None);
    assert_eq!(follower.call(|node| node.requests.follow_log(0, &mut lend!(node))).replies, [(1, reply(""))]);
    assert_eq!(follower.node.requests.writes.state_of(open), Some(State::Open(open)));
}

#[test]
fn blocking_command_is_set_aside_after_an_election_timeout_with_a_leader_and_then_has_a_deadline() {
    let (mut follower, tag) = sent(block());
    // The Raft core keeps its own timeout, and so goes on hearing its leader.
    follower.node.situation.config.raft.election_timeout = 1_000;
    replace_link(&mut follower);
    assert_eq!(follower.ask(2, write("a")).forwarded(), [Request::MARKER]);
    assert_eq!(follower.expire_after(999).forwards, []);
    assert_eq!(follower.expire_after(1).forwarded(), [write("a")]);
    assert!(matches!(follower.node.requests.writes.state_of(tag), Some(State::Stray { .. })));
    assert_eq!(follower.expire_after(TIMEOUT - 1).replies, []);
    assert_eq!(follower.expire_after(1).replies, [(1, Outcome::Undetermined)]);
}

#[test]
fn blocking_command_is_not_set_aside_while_no_leader_is_heard() {
    let (mut follower, tag) = sent(block());
    replace_link(&mut follower);
    follower.steps(Vec::new());
    follower.expire_after(2 * ELECTION);
    assert_eq!(follower.node.requests.writes.state_of(tag), Some(State::Open(tag)));
}

#[test]
fn stray_takes_its_outcome_from_the_log() {
    let (mut follower, tag) = sent(block());
    set_aside(&mut follower, tag, 0, None);
    assert_eq!(follower.call(|node| node.finish(tag, reply("popped"))).replies, [(1, reply("popped"))]);
}

#[test]
fn only_a_forwarded_write_with_a_deadline_needs_a_timer_of_the_node() {
    for (mut lone, request, has_timer) in [
        (Lone::follower(), write("a"), true),
        (Lone::follower(), block(), false),
        (Lone::only(), write("a"), false),
    ] {
        lone.ask(1, request);
        lone.node.requests.wake_by(lone.now());
        lone.expire_after(0);
        assert_eq!(lone.node.requests.expires_at(), has_timer.then(|| lone.now() + TIMEOUT + HEARTBEAT));
    }
}

/// In the queue, the write is refused early if no leader can be expected.
#[test]
fn refused_write_returns_to_the_queue_after_its_backoff_even_without_a_leader() {
    let (mut follower, tag) = sent(write("a"));
    follower.answer(tag, refused(Refused::NoLeader));
    follower.node.situation.leader = None;
    follower.expire_after(HEARTBEAT);
    assert_eq!(follower.node.requests.writes.queue.len(), 1);
    assert!(follower.node.requests.expires_at() > Some(follower.now()));
}

#[test]
fn leader_gathers_writes_for_a_limited_time_while_an_earlier_one_is_being_written() {
    let mut only = Lone::only();
    only.node.situation.options.gathering = 1_000;
    assert_eq!([1, 2].map(|number| only.ask(number, write("a")).log_writes), [1, 0]);
    assert_eq!([999, 1].map(|time| only.after(time).log_writes), [0, 1]);
}

#[test]
fn write_is_not_gathered_behind_an_entry_for_which_no_client_of_the_leader_waits() {
    let mut leader = Lone::leader();
    leader.node.situation.options.gathering = 1_000;
    leader.forward(7, write("a"));
    assert_eq!(leader.ask(1, write("b")).log_writes, 1);
}

#[test]
fn waiting_write_gets_a_new_timeout_when_an_earlier_one_completes_unless_its_driver_has_set_the_deadline() {
    for (is_fixed, outcome, is_renewed) in
        [(false, reply("1"), true), (true, reply("1"), false), (false, Outcome::Undetermined, false)]
    {
        let (mut follower, tag) = sent(write("a"));
        follower.node.situation.config.raft.max_uncommitted_bytes = 8;
        // The deadline of a read has no bearing on writes.
        let id = RequestId { connection: 3, number: 3 };
        follower.step(Event::Request {
            id,
            epoch: 0,
            deadline: Some(Micros::MAX),
            request: Request::ReadIndex,
        });
        let (id, deadline) =
            (RequestId { connection: 2, number: 2 }, is_fixed.then(|| follower.now() + TIMEOUT));
        follower.step(Event::Request { id, epoch: 0, deadline, request: write("b") });
        follower.node.situation.now.mono += 1_000;
        follower.call(|node| node.finish(tag, outcome));
        // A pause moves all deadlines alike.
        follower.call(|node| node.requests.postpone_deadlines(7, &mut lend!(node)));
        let budget = follower.call(Node::dispatch).forwards[0].budget;
        assert_eq!(budget, if is_renewed { TIMEOUT + 7 } else { TIMEOUT + 7 - 1_000 });
    }
}

#[test]
fn blocking_command_is_followed_in_the_log_but_does_not_count_as_a_write_in_progress() {
    let (mut follower, tag) = sent(block());
    let condition = |it: &Lone| (it.node.requests.writes.len(), it.node.requests.writes.has_work());
    assert_eq!(condition(&follower), (0, true));
    follower.answer(tag, reply("popped"));
    assert_eq!(condition(&follower), (0, false));
}

#[test]
fn write_of_the_leader_is_left_to_its_replica() {
    let mut only = Lone::only();
    only.ask(1, write("a"));
    only.node.requests.wake_by(only.now());
    assert_eq!(
        (only.node.requests.awaited_origin(&only.node.situation), only.expire_after(2 * TIMEOUT).replies),
        (None, vec![])
    );
}

#[test]
fn write_is_not_gathered_once_the_earlier_ones_are_on_disk() {
    let mut leader = Lone::leader();
    leader.node.situation.options.gathering = 1_000;
    leader.ask(1, write("a"));
    leader.sync();
    assert_eq!(leader.ask(2, write("b")).log_writes, 1);
}

#[test]
fn write_that_gets_room_too_late_is_refused_instead_of_sent() {
    let (mut follower, tag) = sent(write("a"));
    follower.node.situation.config.raft.max_uncommitted_bytes = 8;
    let (id, deadline) = (RequestId { connection: 2, number: 2 }, Some(follower.now() + 1_600));
    follower.step(Event::Request { id, epoch: 0, deadline, request: write("b") });
    follower.node.situation.now.mono += 1_500;
    let output = follower.answer(tag, reply("1"));
    assert_eq!(
        (output.replies, output.forwards),
        (vec![(1, reply("1")), (2, refused(Refused::Busy))], vec![])
    );
}

#[test]
fn refused_write_keeps_its_backoff_and_gets_a_new_epoch_when_a_leader_returns() {
    let mut follower = Lone::follower();
    let first = follower.ask(1, write("a")).forwards.remove(0);
    assert_eq!(follower.node.out.counters.forwarded, 1);
    assert_eq!(follower.node.requests.expires_at(), Some(follower.now() + TIMEOUT + HEARTBEAT));
    let leader = follower.node.situation.leader.take();
    follower.answer(first.id, refused(Refused::NoLeader));
    assert_eq!(follower.node.requests.expires_at(), Some(follower.now() + HEARTBEAT));
    follower.node.requests.wake_by(follower.now());
    for (time, queued) in [(HEARTBEAT - 1, 0), (1, 1)] {
        follower.expire_after(time);
        assert_eq!(follower.node.requests.writes.queue.len(), queued);
    }
    follower.node.situation.leader = leader;
    assert!(follower.call(Node::dispatch).forwards[0].epoch > first.epoch);
}

/// Rule 7.
#[test]
fn snapshot_covers_the_writes_in_flight_only_if_it_reaches_their_term() {
    for (later_terms, is_covered) in [(0, true), (1, false)] {
        let (mut follower, tag) = sent(block());
        follower.node.requests.writes.route.as_mut().unwrap().term += later_terms;
        // The replica has installed no snapshot, so any other count looks as if it had.
        let output = follower.call(|node| node.requests.follow_log(1, &mut lend!(node)));
        assert_eq!(output.forwarded(), is_covered.then_some(Request::Unblock).as_slice());
        assert_eq!(follower.node.requests.writes.covered_up_to >= tag, is_covered);
    }
}

/// Returns a follower whose `request` was sent on a link that has just been lost and replaced. Its election timeout is
/// 1 ms.
fn on_a_new_link(request: Request) -> Lone {
    let (mut follower, _) = sent(request);
    follower.node.situation.config.raft.election_timeout = 1_000;
    follower.call(|node| node.requests.give_up_writes(|_, _| true, &node.situation));
    replace_link(&mut follower);
    follower.steps(Vec::new());
    follower
}

#[test]
fn stray_ends_a_timeout_after_its_link_was_lost_but_gets_at_least_four_election_timeouts() {
    for (timeout, left) in [(10_000, 9_000), (2_000, 4_000)] {
        let mut follower = on_a_new_link(block());
        follower.node.situation.config.request_timeout = timeout;
        follower.expire_after(1_000);
        assert_eq!(follower.node.requests.writes.lost_at, None, "the next loss counts from its own time");
        assert_eq!(follower.expire_after(left - 1).replies, []);
        assert_eq!(follower.expire_after(1).replies, [(1, Outcome::Undetermined)]);
    }
}

#[test]
fn blocking_query_is_repeated_by_its_connection_instead_of_being_set_aside() {
    let mut follower = on_a_new_link(Request::Block { command: "never".into(), is_query: true, waited: 0 });
    assert_eq!(follower.expire_after(1_000).replies, [(1, reply(""))]);
}

#[test]
fn each_new_route_gets_a_whole_election_timeout_to_settle_a_blocking_command() {
    let mut follower = on_a_new_link(block());
    follower.node.situation.term += 1;
    for (time, strays) in [(1_000, 0), (1_000, 1)] {
        follower.expire_after(time);
        assert_eq!(follower.node.requests.writes.strays.len(), strays);
    }
}

#[test]
fn stray_is_undetermined_when_its_node_stops() {
    let (mut follower, tag) = sent(block());
    set_aside(&mut follower, tag, 0, None);
    assert_eq!(
        follower.call(|node| node.requests.end_requests(false, &mut lend!(node))).replies,
        [(1, Outcome::Undetermined)]
    );
}
