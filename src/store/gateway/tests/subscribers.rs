//! Tests of pub/sub connections: which messages a subscription receives, slow subscribers, Sentinel
//! announcements and subscriber counts.

use super::*;
use crate::gateway::Push;
use crate::redis::pubsub::{Delivery, Message, Scope, Topic};

/// Advances the clock by `seconds`, and delivers a message with a payload of `bytes` bytes. Returns whether the
/// connection stays open.
pub(super) fn deliver(h: &mut Harness, seconds: u64, bytes: usize) -> bool {
    h.now.mono += seconds * 1_000_000;
    let topic = Topic::new(Scope::Channel, b"news");
    let message = Message { channel: topic.clone(), payload: vec![0; bytes].into() };
    h.connection.deliver(h.now, &Push::new(Delivery::new(100, topic, message)))
}

#[test]
fn subscriber_is_closed_when_8_mib_of_output_stay_unread_for_a_minute() {
    for catches_up in [false, true] {
        let mut h = Harness::new();
        h.process.delivers = true;
        assert!(h.say("SUBSCRIBE news\r\n").ends_with(":1\r\n"));
        assert!(deliver(&mut h, 0, 8 << 20) && deliver(&mut h, 0, 1) && deliver(&mut h, 59, 1));
        if catches_up {
            h.output();
        }
        assert_eq!(deliver(&mut h, 1, 1), catches_up);
    }
}

#[test]
fn subscribe_is_confirmed_only_after_a_successful_read_index() {
    let subscribed = |outcome| {
        let mut h = Harness::new();
        h.process.delivers = true;
        h.feed(b"SUBSCRIBE news\r\nPING\r\n");
        assert_eq!(h.requests[0].2, Request::ReadIndex);
        h.answer(outcome);
        let confirmed = h.text().contains("subscribe");
        // The message has log index 100, whereas this node's commit index is only 41.
        assert!(deliver(&mut h, 0, 1));
        (confirmed, h.text().contains("message"), h.closed)
    };
    assert_eq!(subscribed(Outcome::ReadIndex(99)), (true, true, false));
    assert_eq!(subscribed(Outcome::ReadIndex(100)), (true, false, false));
    assert_eq!(subscribed(Outcome::Refused(replica::Refused::TimedOut)), (false, false, true));
}

#[test]
fn message_published_after_unsubscribe_is_not_delivered() {
    for (barrier, gets_it) in [(100, true), (99, false)] {
        let mut h = Harness::new();
        h.process.delivers = true;
        h.say("SUBSCRIBE news\r\n");
        h.feed(b"UNSUBSCRIBE news\r\n");
        assert!(deliver(&mut h, 0, 1));
        h.answer(Outcome::Applied(barrier));
        h.answer(Outcome::ReadIndex(100));
        assert_eq!(h.text().contains("message"), gets_it);
    }
}

/// Regression test: Jedis got an address for the master name `prod`, and then waited forever for a failover
/// announcement under that name.
#[test]
fn failover_is_announced_for_every_master_name_that_clients_used() {
    use crate::node::Reports;
    use crate::node::Vitals;
    use crate::raft::NodeId;

    let (mut h, mut peer) = (Harness::new(), Harness::new());
    let mut is_answered =
        |name: &str| h.say(format!("SENTINEL GET-MASTER-ADDR-BY-NAME {name}\r\n")).starts_with('*');
    assert!(is_answered("prod") && !is_answered("'mymaster 1 1 10.6.6.6 1'"));
    assert_eq!((0..100).filter(|n| is_answered(&format!("name{n}"))).count(), 63);
    assert!(is_answered("prod") && is_answered("mymaster"));
    let (mut vitals, mut reports) = (Vitals::default(), Reports::default());
    vitals.master_names = h.process.asked_master_names();
    reports.vitals.insert(NodeId(1), vitals.into());
    peer.process.node.asked_names.learn(&reports);
    for node in [h, peer] {
        let all = node.process.switch_master(&node.status, NodeId(1), NodeId(2));
        assert_eq!((all.len(), &all[64].payload[..]), (65, &b"prod 10.0.0.1 7101 10.0.0.2 7102"[..]));
    }
}

#[test]
fn cluster_clients_do_not_count_pubsub_subscribers_twice() {
    const IOREDIS: &str = "client setinfo lib-name ioredis(tag)";
    const GLIDE: &str = "client setinfo lib-name GlidePy";
    // Each case has the handshake that the client sends, and whether the leader and a follower then report
    // their subscribers.
    for (handshake, expected) in [
        (&["ping"][..], [true, true]),
        (&["cluster slots"], [true, true]),
        (&["client setinfo lib-name redis-py", "readonly"], [true, true]),
        (&[IOREDIS, "info"], [true, true]),
        (&[IOREDIS, "info", "readonly"], [false, false]),
        (&[IOREDIS, "readonly", "readwrite"], [true, true]),
        (&["readonly"], [true, true]),
        (&["info", "readonly"], [true, false]),
        (&["readonly", "info"], [true, false]),
        (&["info", "readonly", "reset"], [true, true]),
        (&[GLIDE, "ping", "info replication"], [true, false]),
        (&[GLIDE, "readonly", "info"], [true, false]),
        (&[GLIDE, "info replication", "ping"], [true, true]),
    ] {
        let reports = |role, is_standalone| {
            let mut h = Harness::new();
            (h.process.version.cluster, h.process.guards.options.is_standalone) = (5, is_standalone);
            h.status.raft.as_mut().unwrap().role = role;
            handshake.iter().for_each(|line| drop(h.say(format!("{line}\r\n"))));
            h.feed(b"pubsub numsub a\r\npubsub numpat\r\npubsub shardnumsub a\r\npubsub channels\r\n");
            let asks_node = !h.requests.is_empty();
            let nobody = "*2\r\n$1\r\na\r\n:0\r\n:0\r\n*2\r\n$1\r\na\r\n:0\r\n*0\r\n";
            assert_eq!(h.text(), if asks_node { "" } else { nobody }, "{handshake:?}");
            asks_node
        };
        let roles = [Role::Leader, Role::Follower];
        assert_eq!(roles.map(|role| reports(role, false)), expected, "{handshake:?}");
        assert_eq!(roles.map(|role| reports(role, true)), [true; 2], "{handshake:?} in standalone mode");
    }
}

#[test]
fn write_whose_events_would_not_fit_is_refused_before_it_runs() {
    let mut h = Harness::new();
    (h.store, h.process.version) =
        (KvStore::newest(1), raft::Version::new(raft::CLUSTER_VERSION, KvStore::LEVEL));
    h.process.guards.memory_budget.limit = Some(1 << 20);
    let alone = format!("DEL{}\r\n", " k".repeat(20_000));
    let together = format!("MULTI\r\n{}EXEC\r\n", format!("DEL{}\r\n", " k".repeat(1_000)).repeat(20));
    for (events, topics, is_refused) in
        [("KEg", 1, true), ("KEg", 0, false), ("Kg", 1, false), ("KEx$", 1, false)]
    {
        h.say(format!("CONFIG SET notify-keyspace-events {events}\r\n"));
        h.process.access.adopt(&h.catalog);
        h.process.node.has_keyspace_audience = topics > 0;
        for command in [&alone, &together] {
            h.store_runs("SET k v");
            let has_error = h.say(command).contains("would not fit into memory, and nothing was done");
            assert_eq!((has_error, h.store.len()), (is_refused, is_refused.into()), "{events}");
        }
    }
}
