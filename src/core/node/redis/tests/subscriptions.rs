//! Tests of who counts as a subscriber, and of the delivery of messages.

use super::*;
use crate::budget::MESSAGES_BEHIND;
use crate::codec::peer::PeerMessage;
use crate::redis::pubsub::{MAX_TOPIC_BYTES, Message, Scope, Topic, counted};
use crate::replica::testing::Tape;

fn channel(name: &str) -> Topic {
    Topic::new(Scope::Channel, name.as_bytes())
}

fn listen(connection: u64, topic: Topic, listens: bool) -> Event<Tape> {
    Event::Listen { connection, topic, listens }
}

fn announce(channel: Topic, len: usize) -> Event<Tape> {
    Event::Announce(Box::new(Message { channel, payload: vec![0; len].into() }))
}

/// Returns a node whose connection 7 has subscribed to the channel `news`.
fn with_subscriber(mut lone: Lone) -> Lone {
    lone.step(listen(7, channel("news"), true));
    lone
}

fn subscribers(lone: &Lone) -> u64 {
    lone.node.listeners.audience().subscribers(Scope::Channel, b"news")
}

#[test]
fn leaving_subscriber_is_not_counted_but_still_gets_messages() {
    let mut only = with_subscriber(Lone::only());
    only.steps(vec![listen(8, channel("news"), true), listen(9, channel("news"), true)]);
    for (connection, count) in [(6, 3), (7, 2), (8, 1)] {
        observe(&mut only, connection, Interest::Leaving(channel("news")));
        assert_eq!(subscribers(&only), count);
    }
    assert_eq!(only.step(announce(channel("news"), 1)).deliveries[0].0, [7, 8, 9]);
    for (connection, count, connections) in [(7, 1, 2), (8, 1, 1), (9, 0, 0)] {
        only.step(listen(connection, channel("news"), false));
        assert_eq!((subscribers(&only), only.node.listeners.subscribed_connections()), (count, connections));
    }
}

#[test]
fn cleanup_after_a_closed_connection_spares_a_new_one_with_the_same_id() {
    let mut only = with_subscriber(Lone::only());
    // A new subscription first removes one old topic, which is this one.
    only.step(listen(7, channel("first"), true));
    only.steps(vec![Event::ConnectionClosed { connection: 7 }, listen(7, channel("news"), true)]);
    assert_eq!(subscribers(&only), 1);
}

#[test]
fn cleanup_goes_on_at_the_time_that_the_node_has_asked_for() {
    let mut only = Lone::only();
    only.steps((0..1_100).map(|number| listen(7, channel(&format!("{number}")), true)).collect());
    let at = only.step(Event::ConnectionClosed { connection: 7 }).wake_at.unwrap();
    assert_eq!(only.node.listeners.audience().topics(Scope::Channel), 1_100 - 1_024);
    only.after(at - only.now());
    assert!(only.node.listeners.audience().is_empty());
}

#[test]
fn audience_includes_the_counts_of_a_peer_while_its_link_is_open() {
    let mut follower = with_subscriber(Lone::follower());
    for count in [2, 0, 5] {
        follower.receive(&PeerMessage::Subscribers(vec![(channel("news"), count)]));
        assert_eq!(subscribers(&follower), 1 + u64::from(count));
    }
    follower.step(Event::LinkClosed { link: follower.link, error: None });
    assert_eq!(subscribers(&follower), 1);
}

#[test]
fn connection_that_subscribes_beyond_the_limit_for_topics_is_closed() {
    let mut only = Lone::only();
    let huge = Topic { scope: Scope::Channel, name: vec![0; MAX_TOPIC_BYTES - counted(b"")].into() };
    let topics =
        [(7, huge, true), (8, channel("a"), true), (9, channel("b"), true), (8, channel("a"), false)];
    let output = only.call(|node| {
        for (connection, topic, listens) in topics {
            node.listeners.listen(connection, topic, listens, &mut node.out);
        }
    });
    assert_eq!((output.dismissed, only.node.listeners.topic_bytes()), (vec![9], MAX_TOPIC_BYTES));
}

#[test]
fn subscribers_are_closed_after_six_election_timeouts_without_a_leader() {
    let mut follower = with_subscriber(Lone::follower());
    follower.node.situation.leader = None;
    for (time, dismissed) in [(0, vec![]), (6 * ELECTION, vec![]), (1, vec![7])] {
        follower.node.situation.now.mono += time;
        assert_eq!(
            follower
                .call(|node| node.listeners.check_subscribers(node.files.is_full(), &mut lend!(node)))
                .dismissed,
            dismissed
        );
    }
}

#[test]
fn subscribers_are_closed_once_five_barriers_in_a_row_have_not_completed() {
    for (lone, expected) in [(Lone::follower(), Some(6)), (Lone::only(), None)] {
        let mut lone = with_subscriber(lone);
        // The first check only notes how far the node has applied the log.
        let closing = (0..10).find(|_| {
            lone.steps(Vec::new());
            lone.call(|node| node.listeners.check_subscribers(node.files.is_full(), &mut lend!(node)))
                .dismissed
                == [7]
        });
        assert_eq!(closing, expected);
    }
}

#[test]
fn message_reaches_its_channel_and_then_the_matching_patterns() {
    let mut only = with_subscriber(Lone::only());
    let [matching, other] = [b"n*s", b"n*x"].map(|name| Topic::new(Scope::Pattern, name));
    let shard = Topic::new(Scope::Shard, b"news");
    only.steps(vec![
        listen(8, matching.clone(), true),
        listen(9, other, true),
        listen(10, shard.clone(), true),
    ]);
    let output = only.steps(vec![announce(channel("news"), 1), announce(shard.clone(), 1)]);
    let reached = Vec::from_iter(output.deliveries.into_iter().map(|(to, it)| (to, it.topic)));
    assert_eq!(reached, [(vec![7], channel("news")), (vec![8], matching), (vec![10], shard)]);
}

/// A message costs 300 ns to look up, 300 ns and a nanosecond for each byte to encode, and for each receiver 50 ns and
/// half a nanosecond for each byte.
#[test]
fn step_delivers_messages_until_it_has_spent_four_times_its_work_budget() {
    let cost = 300 + 300 + 100 + (50 + 50);
    for (step_work, delivered) in [(2 * cost / 4, 2), (2 * cost / 4 + 1, 3)] {
        let mut only = with_subscriber(Lone::only());
        only.node.situation.config.step_work = step_work;
        let output = only.steps((0..4).map(|_| announce(channel("news"), 100 - "news".len())).collect());
        assert_eq!((output.deliveries.len(), output.wake_at), (delivered, Some(only.now())));
        assert_eq!(only.after(0).deliveries.len(), 4 - delivered);
    }
}

#[test]
fn barrier_waits_for_earlier_messages_and_writes_wait_for_more_than_four_mebibytes() {
    for (excess, held) in [(0, 0), (1, 1)] {
        let mut only = with_subscriber(Lone::only());
        only.node.situation.config.step_work = 0;
        only.step(announce(channel("news"), MESSAGES_BEHIND - "news".len() - 128 + excess));
        assert_eq!(only.ask(1, Request::Barrier).replies, []);
        only.ask(2, write("a"));
        assert_eq!(only.node.held.len(), held);
        only.node.situation.config.step_work = u64::MAX;
        let output = only.after(0);
        assert!(matches!((&output.deliveries[..], &output.replies[..]), ([_], [(1, Outcome::Applied(_))])));
        assert_eq!(only.settle().replies, [(2, reply("1"))]);
    }
}

#[test]
fn subscribers_are_closed_if_the_messages_beside_the_largest_exceed_their_budget() {
    let mut only = with_subscriber(Lone::only());
    only.node.situation.config.step_work = 0;
    let budget = crate::budget::MESSAGES - "news".len() - 128;
    for len in [budget, budget] {
        assert_eq!(only.step(announce(channel("news"), len)).dismissed, []);
    }
    only.ask(1, Request::Barrier);
    let output = only.step(announce(channel("news"), 0));
    assert_eq!((&output.dismissed[..], output.count_notes("messages come faster")), (&[7][..], 1));
    assert!(matches!(output.replies[..], [(1, Outcome::Applied(_))]), "the barrier keeps its reply");
}
