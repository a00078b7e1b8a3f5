//! Tests of transactions: MULTI, EXEC, DISCARD and WATCH.

use bytes::Bytes;

use super::super::Settings;
use super::Harness;
use crate::raft::{NodeId, Role};
use crate::replica::{Outcome, Refused, Request};

#[test]
fn multi_queues_commands_and_exec_sends_them_as_one_request() {
    let mut h = Harness::new().without_logged_reads();
    h.feed(b"MULTI\r\nSET a 1\r\nINCR a\r\nGET a\r\nEXEC\r\nGET a\r\n");
    assert_eq!(h.waiting(), "W", "the read behind it waits for it");
    h.settle();
    let queued = "+QUEUED\r\n".repeat(3);
    let text = h.text();
    assert_eq!(text, format!("+OK\r\n{queued}*3\r\n+OK\r\n:2\r\n$1\r\n2\r\n$1\r\n2\r\n"));
    h.feed(b"MULTI\r\nGET a\r\nTTL a\r\nEXEC\r\n");
    assert_eq!(h.waiting(), "R", "reads alone need no entry");
    h.settle();
    assert!(h.output().ends_with(b"*2\r\n$1\r\n2\r\n:-1\r\n"));
    assert_eq!(h.say("MULTI\r\nEXEC\r\n"), "+OK\r\n*0\r\n");
}

#[test]
fn exec_and_discard_require_multi_and_multi_cannot_be_nested() {
    let mut h = Harness::new();
    assert_eq!(h.say("EXEC\r\n"), "-ERR EXEC without MULTI\r\n");
    assert_eq!(h.say("DISCARD\r\n"), "-ERR DISCARD without MULTI\r\n");
    assert_eq!(h.say("MULTI\r\nMULTI\r\n"), "+OK\r\n-ERR MULTI calls can not be nested\r\n");
    assert_eq!(h.say("WATCH a\r\n"), "-ERR WATCH inside MULTI is not allowed\r\n");
    assert_eq!(h.say("SET a 1\r\nEXEC\r\n"), "+QUEUED\r\n*1\r\n+OK\r\n", "neither spoils it");
    let abort =
        "-EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command\r\n";
    assert_eq!(h.say("EXEC x\r\n"), abort);
    let said = h.say("MULTI\r\nSET a 2\r\nEXEC x\r\nEXEC\r\n");
    assert_eq!(said, format!("+OK\r\n+QUEUED\r\n{abort}-ERR EXEC without MULTI\r\n"));
    assert_eq!(h.say("MULTI\r\nSET a 2\r\nDISCARD\r\nGET a\r\n"), "+OK\r\n+QUEUED\r\n+OK\r\n$1\r\n1\r\n");
    assert_eq!(
        h.say("MULTI\r\nSET a 3\r\nRESET\r\nGET a\r\nEXEC\r\n"),
        "+OK\r\n+QUEUED\r\n+RESET\r\n$1\r\n1\r\n-ERR EXEC without MULTI\r\n"
    );
}

#[test]
fn only_errors_during_queueing_abort_a_transaction() {
    let mut h = Harness::new();
    for bad in ["GET", "NONE a", "SESSION OPEN", "HELLO 3", "CLIENT KILL ID 1", "TRANSFER", "MEMBER LIST"] {
        let said = h.say(format!("MULTI\r\nSET a 1\r\n{bad}\r\nEXEC\r\n"));
        let lines: Vec<&str> = said.lines().collect();
        assert_eq!(&lines[..2], ["+OK", "+QUEUED"], "{bad}");
        assert!(lines[2].starts_with("-ERR "), "{bad}: {said}");
        assert_eq!(lines[3], "-EXECABORT Transaction discarded because of previous errors.", "{bad}");
        assert_eq!(h.say("EXISTS a\r\n"), ":0\r\n");
    }
    let said = h.say("MULTI\r\nSET a 1\r\nSET a 2 EX 0\r\nMSET a\r\nMSET a 1 b\r\nINCR a\r\nEXEC\r\n");
    assert!(
        said.ends_with("-EXECABORT Transaction discarded because of previous errors.\r\n"),
        "MSET has an arity"
    );
    let said =
        h.say("MULTI\r\nSET a 1\r\nSET a 2 EX 0\r\nMSET a 1 b\r\nMSET a 1 b 2 c\r\nINCR a\r\nEXEC\r\n");
    assert_eq!(
        said.split("QUEUED\r\n").last().unwrap(),
        "*5\r\n+OK\r\n-ERR invalid expire time in 'set' command\r\n-ERR wrong number of arguments for 'mset' command\r\n\
         -ERR wrong number of arguments for 'mset' command\r\n:2\r\n"
    );
}

#[test]
fn exec_returns_replies_to_connection_commands_in_queue_order() {
    let mut h = Harness::new();
    let said = h.say(
        "MULTI\r\nPING\r\nSET a 1\r\nECHO x\r\nCLIENT SETNAME me\r\nMGET a none\r\nWAIT 1 0\r\nCLIENT GETNAME\r\nEXEC\r\n",
    );
    let last = said.split("QUEUED\r\n").last().unwrap();
    assert_eq!(last, "*7\r\n+PONG\r\n+OK\r\n$1\r\nx\r\n+OK\r\n*2\r\n$1\r\n1\r\n$-1\r\n:1\r\n$2\r\nme\r\n");
    assert!(h.say("MULTI\r\nPING\r\nEXEC\r\n").ends_with("*1\r\n+PONG\r\n"), "nobody is asked");
    h.say("HELLO 3\r\n");
    assert!(h.say("MULTI\r\nPING\r\nGET none\r\nEXEC\r\n").ends_with("*2\r\n+PONG\r\n_\r\n"));
}

#[test]
fn exec_limits_the_total_reply_size_of_server_commands() {
    let mut h = Harness::new();
    let all = format!("MULTI\r\n{}SET a 1\r\nEXEC\r\n", "COMMAND DOCS\r\nGET a\r\n".repeat(1_000));
    let said = h.say(all);
    let replies = said.split("QUEUED\r\n").last().unwrap();
    assert!(replies.starts_with("*2001\r\n") && replies.ends_with("$-1\r\n+OK\r\n"));
    assert!(replies.len() < 2 << 20, "{}", replies.len());
    let refused =
        "-ERR the replies before this one are too long together, and the command was not done\r\n$-1\r\n";
    assert!((900..1_000).contains(&replies.matches(refused).count()));
    assert!(h.say("MULTI\r\nCOMMAND DOCS\r\nPING\r\nEXEC\r\n").ends_with("+PONG\r\n"), "one is no harm");
}

#[test]
fn exec_returns_null_in_resp2_and_resp3_if_a_watched_key_has_changed() {
    let mut h = Harness::new();
    for (hello, null) in [("", "*-1\r\n"), ("HELLO 3\r\n", "_\r\n")] {
        h.say(hello);
        assert_eq!(h.say("SET a 1\r\nWATCH a b\r\n"), "+OK\r\n+OK\r\n");
        h.store_runs("SET b 1");
        let said = h.say("MULTI\r\nSET a 2\r\nPING\r\nEXEC\r\n");
        assert!(said.ends_with(null), "{said}");
        let said = h.say("MULTI\r\nGET a\r\nEXEC\r\n");
        assert!(said.ends_with("*1\r\n$1\r\n1\r\n"), "EXEC forgets what was watched: {said}");
        h.say("DEL b\r\nWATCH a b\r\n");
        assert!(h.say("MULTI\r\nSET a 2\r\nEXEC\r\n").ends_with("*1\r\n+OK\r\n"));
        h.say("WATCH a\r\nSET a 3\r\n");
        assert!(h.say("MULTI\r\nGET a\r\nEXEC\r\n").ends_with(null), "its own writes count, too");
        h.say("WATCH a\r\nSET a 3\r\nUNWATCH\r\n");
        assert!(h.say("MULTI\r\nGET a\r\nEXEC\r\n").ends_with("*1\r\n$1\r\n3\r\n"));
        h.say("WATCH a\r\nMULTI\r\nDISCARD\r\nSET a 4\r\n");
        assert!(
            h.say("MULTI\r\nGET a\r\nEXEC\r\n").ends_with("*1\r\n$1\r\n4\r\n"),
            "DISCARD forgets it as well"
        );
        h.say("WATCH a\r\nSET a 5\r\nWATCH a\r\n");
        assert!(h.say("MULTI\r\nGET a\r\nEXEC\r\n").ends_with(null), "it is watched since the first time");
        h.say("WATCH a\r\n");
        h.store_runs("SET a 6");
        assert!(h.say("MULTI\r\nPING\r\nEXEC\r\n").ends_with(null), "though no command needs the node");
        h.say("DEL a b\r\n");
    }
}

#[test]
fn commands_after_watch_wait_until_the_key_versions_arrive() {
    let mut h = Harness::new();
    h.feed(b"SET a 1\r\nWATCH a\r\nMULTI\r\nSET a 2\r\nEXEC\r\nPING\r\n");
    assert_eq!(h.waiting(), "W", "WATCH waits for the earlier writes");
    h.answer(Outcome::Reply(Bytes::from_static(b"+OK\r\n")));
    assert_eq!(h.waiting(), "R");
    h.answer(Outcome::Reply(Bytes::from_static(b"*1\r\n:77\r\n")));
    assert_eq!(h.waiting(), "W", "and EXEC has the version");
    let (_, _, request) = &h.requests[0];
    let Request::Write(packed) = request else { panic!("it writes") };
    assert!(packed.windows(3).any(|bytes| bytes == b"\x01a\x4d"));
}

#[test]
fn connection_stays_usable_after_watch_is_refused() {
    let mut h = Harness::new();
    h.feed(b"WATCH a\r\nPING\r\n");
    h.answer(Outcome::Refused(Refused::NoLeader));
    let text = h.text();
    assert!(text.starts_with("-CLUSTERDOWN") && text.ends_with("+PONG\r\n"), "{text}");
    assert!(h.say("MULTI\r\nSET a 1\r\nEXEC\r\n").ends_with("*1\r\n+OK\r\n"));
}

#[test]
fn exec_does_not_run_after_a_refused_watch_in_the_same_pipeline() {
    for outcome in [Outcome::Refused(Refused::TimedOut), Outcome::Undetermined] {
        let mut h = Harness::new();
        h.feed(b"WATCH a\r\nMULTI\r\nSET a 1\r\nEXEC\r\nSET b 1\r\n");
        h.answer(outcome);
        assert_eq!(h.waiting(), "", "what it was to watch may have changed");
        let text = String::from_utf8(h.output().to_vec()).unwrap();
        let lines: Vec<&str> = text.lines().skip(1).collect();
        let refused = "-TRYAGAIN an earlier command of this pipeline was refused; this one was not done";
        assert_eq!(lines, ["+OK", "+QUEUED", refused, refused]);
        assert!(h.say("MULTI\r\nSET a 1\r\nEXEC\r\n").ends_with("*1\r\n+OK\r\n"), "who knows goes on");
    }
}

#[test]
fn reads_are_linearizable_despite_readonly_while_keys_are_watched() {
    let mut h = Harness::new();
    h.say("READONLY\r\n");
    h.feed(b"GET a\r\n");
    assert_eq!(h.waiting(), "L");
    h.settle();
    h.feed(b"WATCH a\r\n");
    assert_eq!(h.waiting(), "R");
    h.settle();
    h.feed(b"GET a\r\n");
    assert_eq!(h.waiting(), "R", "what it reads is no older than what it watches");
    h.settle();
    h.feed(b"MULTI\r\nGET a\r\nEXEC\r\n");
    assert_eq!(h.waiting(), "R");
    h.settle();
    h.feed(b"MULTI\r\nGET a\r\nEXEC\r\n");
    assert_eq!(h.waiting(), "L");
    h.settle();
}

#[test]
fn refused_exec_does_not_run_and_discards_the_transaction() {
    let mut h = Harness::new();
    h.feed(b"MULTI\r\nSET a 1\r\nEXEC\r\nEXEC\r\n");
    h.answer(Outcome::Refused(Refused::NoLeader));
    let text = h.text();
    assert!(
        text.ends_with("-CLUSTERDOWN no leader is known; nothing was done\r\n-ERR EXEC without MULTI\r\n"),
        "{text}"
    );
    h.feed(b"MULTI\r\nSET a 1\r\nPING\r\nEXEC\r\n");
    h.answer(Outcome::Undetermined);
    assert!(h.output().windows(14).any(|bytes| bytes == b"-UNDETERMINED "));
}

#[test]
fn exactly_once_transaction_is_sent_as_a_single_request() {
    let mut h = Harness::new();
    h.feed(b"MULTI\r\nSET a 1\r\nGET a\r\nONCE 100 7 6 EXEC\r\n");
    assert_eq!(h.waiting(), "O");
    let Request::Once { session, seq, ack, .. } = &h.requests[0].2 else { panic!("it is once") };
    assert_eq!((*session, *seq, *ack), (100, 7, 6));
    h.settle();
    assert!(h.output().ends_with(b"*2\r\n+OK\r\n$1\r\n1\r\n"));
    assert!(h.say("ONCE 100 8 6 EXEC\r\n").contains("ERR EXEC without MULTI"));
    let said = h.say("MULTI\r\nSET a 2\r\nONCE x 8 6 EXEC\r\nEXEC\r\n");
    assert!(said.contains("-ERR value is not an integer or out of range\r\n"), "{said}");
}

#[test]
fn follower_in_redirect_mode_returns_moved_when_a_write_is_queued_in_multi() {
    let mut h = Harness::with(&Settings { redirect: true, ..Settings::default() });
    if let Some(raft) = &mut h.status.raft {
        (raft.role, raft.leader) = (Role::Follower, Some(NodeId(2)));
    }
    let said = h.say("MULTI\r\nSET foo 1\r\nEXEC\r\n");
    assert_eq!(
        said,
        "+OK\r\n-MOVED 12182 10.0.0.2:7102\r\n-EXECABORT Transaction discarded because of previous \
        errors.\r\n"
    );
    h.say("READONLY\r\n");
    assert!(h.say("MULTI\r\nGET foo\r\nEXEC\r\n").ends_with("*1\r\n$-1\r\n"));
}

#[test]
fn transaction_size_is_limited_by_bytes_and_not_by_command_count() {
    let mut h = Harness::with(&Settings { max_command: 1 << 20, ..Settings::default() });
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\na\r\n$400000\r\n{}\r\n", "x".repeat(400_000));
    let said = h.say(format!("MULTI\r\n{set}{set}{set}GET a\r\nEXEC\r\n"));
    assert_eq!(said.matches("+QUEUED").count(), 3, "{said}");
    assert!(said.contains("-ERR transaction is too long") && said.ends_with("errors.\r\n"), "{said}");
    let said = h.say(format!("MULTI\r\n{}EXEC\r\n", "PING\r\n".repeat(20_000)));
    assert!(said.ends_with(&"+PONG\r\n".repeat(20_000)), "only bytes count");
}

#[test]
fn command_getkeys_and_command_info_report_the_keys_of_watch() {
    let mut h = Harness::new();
    assert_eq!(h.say("COMMAND GETKEYS WATCH a b\r\n"), "*2\r\n$1\r\na\r\n$1\r\nb\r\n");
    assert!(h.say("COMMAND INFO WATCH\r\n").contains(":1\r\n:-1\r\n:1\r\n"));
}

/// Regression test: the limit error of SETBIT was returned as one of the transaction's replies, and the DEL
/// after it still ran.
#[test]
fn command_that_exceeds_a_size_limit_aborts_its_transaction() {
    let (mut h, mut limit) = (Harness::new(), crate::internal::MemoryLimit::default());
    limit.command_limits[1] = 1 << 20;
    quorate_core::internal::Hooks::limit_memory(&mut h.store, limit);
    let reply = h.say("SET old 1\r\nMULTI\r\nSETBIT new 100000000 1\r\nDEL old\r\nEXEC\r\nEXISTS old\r\n");
    assert!(reply.contains("-EXECABORT") && reply.ends_with(":1\r\n"), "{reply}");
}

#[test]
fn exec_is_refused_after_a_pipelined_watch_of_too_many_keys() {
    let mut h = Harness::new();
    let reply = h.say(format!(
        "*100002\r\n$5\r\nWATCH\r\n{}MULTI\r\nINCR n\r\nEXEC\r\n",
        "$1\r\nk\r\n".repeat(100_001)
    ));
    assert!(reply.ends_with("this one was not done\r\n"), "{reply}");
    assert_eq!(h.say("INCR n\r\n"), ":1\r\n");
}

#[test]
fn watch_detects_a_short_lived_key_during_a_cluster_upgrade() {
    let mut h = Harness::new();
    h.feed(b"WATCH q\r\n");
    crate::replica::StateMachine::raised(&mut h.store, 2);
    h.settle();
    ["RPUSH q job", "LPOP q"].iter().for_each(|line| h.store_runs(line));
    assert_eq!(h.say("MULTI\r\nINCR n\r\nEXEC\r\n"), "+OK\r\n+OK\r\n+QUEUED\r\n*-1\r\n");
}

#[test]
fn exactly_once_exec_checks_for_a_cached_reply_despite_oom() {
    let mut h = Harness::new();
    h.process.usage.is_full = true;
    assert!(h.say("MULTI\r\nSET a 1\r\n").starts_with("+OK\r\n-OOM "));
    h.feed(b"ONCE 100 7 6 EXEC\r\n");
    assert_eq!(h.waiting(), "O");
}
