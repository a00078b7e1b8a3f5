//! The connections of a node that drains, starts again, or is cut off.

use super::*;
use crate::replica::Refused;

fn raised() -> Harness {
    let mut h = Harness::new();
    h.process.version.machine = KvStore::LEVEL;
    h.store.raised(KvStore::LEVEL);
    h
}

fn draining() -> Harness {
    let mut h = raised();
    h.process.draining = true;
    h.step(Event::Wake);
    h
}

/// Lets time pass. Returns the output, and whether the connection has closed.
fn after_ms(h: &mut Harness, ms: u64) -> (String, bool) {
    h.now.mono += ms * 1_000;
    if h.connection.wake_at().is_some_and(|at| at <= h.now.mono) {
        h.step(Event::Wake);
    }
    (h.text().replace("\r\n", "|"), h.closed)
}

#[test]
fn a_pipeline_that_comes_in_parts_is_answered_whole_and_with_the_end() {
    let mut h = draining();
    for (part, pause) in [("INCR n\r\n", 99), ("INCR n\r\nINC", 200), ("R n\r\n", 99)] {
        assert_eq!((h.say(part), after_ms(&mut h, pause)), ("".into(), ("".into(), false)));
    }
    assert_eq!(after_ms(&mut h, 1), (":1|:2|:3|".into(), true));
}

#[test]
fn a_drain_cuts_neither_a_handshake_nor_a_transaction() {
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
fn a_drain_ends_an_idle_connection_and_a_waiter_with_its_job() {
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
fn a_client_that_is_never_quiet_still_gets_its_replies() {
    let mut h = draining();
    let got: String = (0..6).map(|_| h.say("INCR n\r\n") + &after_ms(&mut h, 90).0).collect();
    assert_eq!((&*got, h.closed), (":1|:2|:3|:4|:5|:6|", false));
    h.feed(b"INCR n\r\n");
    h.step(Event::Kill);
    h.settle();
    assert_eq!(after_ms(&mut h, 0), (":7|".into(), true));
}

#[test]
fn a_node_that_is_cut_off_closes_applications_and_answers_operators() {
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
fn a_waiter_whose_node_cannot_serve_is_closed_without_an_error() {
    for refused in [Refused::NoLeader, Refused::Stopping] {
        let mut h = raised();
        h.feed(b"BRPOP jobs 1\r\n");
        h.answer(Outcome::Refused(refused));
        assert_eq!(after_ms(&mut h, 0), ("".into(), true));
    }
}

/// Counterexample: a node was back before its balancer had missed it, and rq failed a job for LOADING.
#[test]
fn commands_wait_for_a_node_that_has_just_started() {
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

/// Counterexample: a node that replayed its log named a removed group, and node-redis waited for that without end.
#[test]
fn a_map_of_slots_waits_for_the_end_of_the_replay() {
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
