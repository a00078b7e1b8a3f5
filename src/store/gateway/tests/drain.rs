//! Tests of how connections behave while their node is draining before a shutdown, is starting up, or is cut
//! off from the leader.

use super::*;
use crate::replica::Refused;

fn raised() -> Harness {
    let mut h = Harness::new();
    h.store.raised(KvStore::LEVEL);
    h
}

fn draining() -> Harness {
    let mut h = raised();
    h.process.draining = true;
    h.step(Event::Wake);
    h
}

/// Advances the clock by `ms` milliseconds, and wakes the connection if its timer is due. Returns the output,
/// and whether the connection has closed.
fn after_ms(h: &mut Harness, ms: u64) -> (String, bool) {
    h.now.mono += ms * 1_000;
    if h.connection.wake_at().is_some_and(|at| at <= h.now.mono) {
        h.step(Event::Wake);
    }
    (h.text().replace("\r\n", "|"), h.closed)
}

#[test]
fn draining_node_answers_a_slowly_arriving_pipeline_before_closing() {
    let mut h = draining();
    for (part, pause) in [("INCR n\r\n", 99), ("INCR n\r\nINC", 200), ("R n\r\n", 99)] {
        assert_eq!((h.say(part), after_ms(&mut h, pause)), ("".into(), ("".into(), false)));
    }
    assert_eq!(after_ms(&mut h, 1), (":1|:2|:3|".into(), true));
}

#[test]
fn draining_node_does_not_close_during_a_handshake_or_transaction() {
    let mut h = draining();
    for (line, pause) in
        [("HELLO 2", 999), ("SELECT 1", 999), ("WATCH n", 2_000), ("GET n", 2_000), ("MULTI", 2_000)]
    {
        assert!(!h.say(format!("{line}\r\n")).is_empty() && !after_ms(&mut h, pause).1, "{line}");
    }
    assert_eq!(h.say("INCR n\r\nEXEC\r\n"), "");
    assert_eq!(after_ms(&mut h, 100), ("+QUEUED|*1|:1|".into(), true));
}

#[test]
fn draining_node_closes_a_blocked_client_only_after_its_reply() {
    let mut h = draining();
    assert_eq!([999, 1].map(|ms| after_ms(&mut h, ms).1), [false, true]);
    let mut h = draining();
    h.feed(b"BLPOP jobs 0\r\n");
    assert!(!after_ms(&mut h, 2_000).1);
    h.store_runs("RPUSH jobs a");
    h.settle();
    assert_eq!(after_ms(&mut h, 0), ("*2|$4|jobs|$1|a|".into(), true));
}

#[test]
fn draining_node_still_sends_replies_to_a_client_that_keeps_sending() {
    let mut h = draining();
    let got: String = (0..6).map(|_| h.say("INCR n\r\n") + &after_ms(&mut h, 90).0).collect();
    assert_eq!((&*got, h.closed), (":1|:2|:3|:4|:5|:6|", false));
    h.feed(b"INCR n\r\n");
    h.step(Event::Kill);
    h.settle();
    assert_eq!(after_ms(&mut h, 0), (":7|".into(), true));
}

#[test]
fn partitioned_node_closes_data_connections_but_still_answers_info() {
    for (before, closes) in [("GET k\r\n", true), ("INFO\r\n", false), ("READONLY\r\nGET k\r\n", false)] {
        let mut h = raised();
        h.say(before);
        h.process.cut_off = true;
        h.step(Event::Wake);
        assert_eq!(h.closed, closes, "{before}");
    }
    let mut h = raised();
    h.process.cut_off = true;
    assert!(h.say("PING\r\n").starts_with("-CLUSTERDOWN") && h.say("INFO\r\n").contains("# Server"));
    h.feed(b"SET k v\r\n");
    h.answer(Outcome::Refused(Refused::NoLeader));
    assert!(h.text().starts_with("-CLUSTERDOWN") && h.closed);
}

#[test]
fn blocked_client_is_closed_without_an_error_if_its_node_is_unavailable() {
    for refused in [Refused::NoLeader, Refused::Stopping] {
        let mut h = raised();
        h.feed(b"BRPOP jobs 1\r\n");
        h.answer(Outcome::Refused(refused));
        assert_eq!(after_ms(&mut h, 0), ("".into(), true));
    }
}

/// Regression test: a node restarted before its load balancer noticed the outage, and the job queue rq failed a
/// job because of a `LOADING` error.
#[test]
fn commands_wait_briefly_during_startup_before_failing_with_loading() {
    for (is_done, reply) in [(true, ":1\r\n"), (false, "-LOADING")] {
        let mut h = raised();
        (h.process.loading, h.process.starting_until) = (true, h.now.mono + 5_000_000);
        assert!(h.say("PING\r\n").starts_with("-LOADING") && h.say("INCR n\r\n").is_empty());
        h.process.loading = !is_done;
        h.now.mono = if is_done { h.now.mono } else { h.connection.wake_at().unwrap() };
        h.step(Event::Wake);
        assert!(h.say("").starts_with(reply));
    }
}

/// Regression test: a node that was replaying its log listed a removed group in its slot map, and node-redis
/// waited forever for that group.
#[test]
fn cluster_slots_shards_and_nodes_wait_until_log_replay_ends() {
    for (name, is_done) in ["SLOTS", "SHARDS", "NODES"].into_iter().flat_map(|it| [(it, true), (it, false)]) {
        let (mut h, line) = (raised(), format!("CLUSTER {name}\r\n"));
        let map = h.say(&line);
        (h.process.loading, h.process.sharding.has_old_table) = (true, true);
        h.process.starting_until = h.now.mono + 5_000_000;
        assert_eq!(h.say(&line), "");
        (h.process.loading, h.process.sharding.has_old_table) = (!is_done, !is_done);
        h.now.mono = if is_done { h.now.mono } else { h.process.starting_until };
        h.step(Event::Wake);
        assert!(h.say("").starts_with(if is_done { &map } else { "-LOADING" }), "{name}");
    }
}
