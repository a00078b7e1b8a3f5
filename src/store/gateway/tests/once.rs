//! Tests that the gateway's own checks never give a final error to a `ONCE` that may be a retry. Only the
//! session knows whether an earlier attempt has run.

use super::*;
use crate::budget::MemoryBudget;
use crate::gateway::Options;
use crate::replica::Refused;
use quorate_core::internal::Hooks;

fn raised() -> Harness {
    let mut h = Harness::new();
    h.process.version = raft::Version::new(raft::CLUSTER_VERSION, KvStore::LEVEL);
    h.store.raised(KvStore::LEVEL);
    h.store.cluster_raised(raft::CLUSTER_VERSION, 0);
    h
}

fn set(h: &mut Harness, name: &str, value: &str) {
    let mut options = Options::default();
    options.set(name, value).unwrap();
    h.process.set_options(options);
    h.step(Event::Wake);
}

fn short_of_memory(h: &mut Harness) {
    let mut memory_budget = MemoryBudget::default();
    memory_budget.limit = Some(1 << 30);
    memory_budget.measure(1 << 30, 0);
    h.process.set_allowance(NodeId(1), memory_budget);
}

fn last_line(text: &str) -> &str {
    text.trim_end().rsplit("\r\n").next().unwrap()
}

#[test]
fn retried_session_write_gets_its_stored_reply_instead_of_a_refusal() {
    let (single, several) = ("ONCE 7 1 1 INCR n\r\n", "MULTI\r\nPING\r\nINCR n\r\nONCE 7 1 1 EXEC\r\n");
    let long = format!("*7\r\n$4\r\nONCE\r\n{}$3\r\nSET\r\n$1\r\nk\r\n$2000000\r\n", "$1\r\n7\r\n".repeat(3));
    let no_replicas = |h: &mut Harness| set(h, "min-replicas-to-write", "5");
    type Guard = fn(&mut Harness);
    let cases: [(Guard, &str, &str); 7] = [
        (short_of_memory, single, "-OOM"),
        (short_of_memory, several, "-EXECABORT"),
        (no_replicas, single, "-NOREPLICAS"),
        (no_replicas, several, "-EXECABORT"),
        (|h| h.connection.max_value = 0, single, "-ERR string exceeds"),
        (|h| set(h, "client-query-buffer-limit", "1mb"), &long, "-ERR Protocol error"),
        // A client library has reconnected and resends only the last command, without the MULTI before it.
        (|_| {}, "ONCE 7 1 1 EXEC\r\n", "-ERR EXEC without MULTI"),
    ];
    for (guard, input, error) in cases {
        let [mut first, mut retry] = [(); 2].map(|()| {
            let mut h = raised();
            h.say("PING\r\n");
            guard(&mut h);
            h.feed(input.as_bytes());
            assert_eq!(h.waiting(), "O", "{input}");
            h
        });
        assert!(last_line(&first.say("")).starts_with(error) && first.store.is_empty(), "{input}");
        retry.answer(Outcome::Reply("*1\r\n:100\r\n".into()));
        let whole = if input == several { "*2\r\n+PONG\r\n:100\r\n" } else { "*1\r\n:100\r\n" };
        assert!(retry.text().ends_with(whole) && !retry.connection.is_in_transaction(), "{input}");
    }
}

#[test]
fn session_stores_that_a_command_is_too_new_so_that_no_late_attempt_runs_after_the_upgrade() {
    for input in ["ONCE 7 1 1 LPUSH k a\r\n", "MULTI\r\nLPUSH k a\r\nONCE 7 1 1 EXEC\r\n"] {
        let mut h = Harness::new();
        h.process.version = raft::Version::new(raft::CLUSTER_VERSION, 0);
        h.feed(input.as_bytes());
        h.answer(Outcome::Applied(0));
        assert_eq!(h.waiting(), "O", "the session is not asked: {input}");
        assert!(last_line(&h.say("")).starts_with("-E") && h.store.is_empty(), "{input}");
    }
}

#[test]
fn session_write_returns_tryagain_if_its_session_cannot_be_checked() {
    for before in ["MULTI\r\n", "SELECT 99\r\n"] {
        let mut h = raised();
        h.say(before);
        assert!(h.say("ONCE 7 1 1 INCR n\r\n").starts_with("-TRYAGAIN") && h.store.is_empty(), "{before}");
    }
    let mut h = raised();
    h.feed(b"ONCE 7 1 1 INCR n\r\n");
    h.answer(Outcome::Refused(Refused::NotRaised));
    assert!(h.text().starts_with("-TRYAGAIN"));
}

#[test]
fn exactly_once_transaction_returns_moved_when_it_is_redirected() {
    let mut h = raised();
    h.connection.settings.redirect = true;
    h.status.raft.as_mut().unwrap().leader = Some(NodeId(2));
    assert!(last_line(&h.say("MULTI\r\nINCR n\r\nONCE 7 1 1 EXEC\r\n")).starts_with("-MOVED"));
    assert_eq!(h.say("PING\r\n"), "+PONG\r\n");
}

#[test]
fn invalid_session_write_is_rejected_without_a_session_lookup() {
    for input in [
        "ONCE 7 1 1 NOSUCH\r\n",
        "ONCE 7 1 1 INCRBY n x\r\n",
        "ONCE 7 x 1 INCR n\r\n",
        "ONCE 7 1 1 GET n\r\n",
        "MULTI\r\nINCR\r\nONCE 7 1 1 EXEC\r\n",
        "MULTI\r\nINCR n\r\nONCE x 1 1 EXEC\r\n",
    ] {
        let mut h = raised();
        h.feed(input.as_bytes());
        assert!(last_line(&h.text()).starts_with("-E") && h.waiting().is_empty(), "{input}");
        assert_eq!(h.say("PING\r\n"), "+PONG\r\n", "{input}");
    }
}

#[test]
fn refused_exactly_once_transaction_does_not_set_the_client_name() {
    let mut h = raised();
    set(&mut h, "min-replicas-to-write", "5");
    let replies = h.say("MULTI\r\nCLIENT SETNAME ran\r\nINCR n\r\nONCE 7 1 1 EXEC\r\n");
    assert!(last_line(&replies).starts_with("-EXECABORT"));
    assert_eq!(h.say("CLIENT GETNAME\r\n"), "$-1\r\n");
}

#[test]
fn info_warns_while_min_replicas_to_write_refuses_writes() {
    let mut h = Harness::new();
    let warns =
        |h: &mut Harness| h.say("INFO quorate\r\n").contains("fewer nodes than min-replicas-to-write");
    assert!(!warns(&mut h));
    set(&mut h, "min-replicas-to-write", "5");
    assert!(warns(&mut h));
}
