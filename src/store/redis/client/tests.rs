//! Tests of the RESP clerk. Each test plays the servers by hand: it checks the requests that the clerk sends,
//! and supplies the replies.

use bytes::Bytes;

use super::{Action, CallId, CallKind, Clerk, ClerkError, Config, Event, LinkId};
use crate::redis::resp::Value;
use crate::rng::Rng;
use crate::time::Micros;

/// A test harness that holds a clerk, a simulated clock, and the actions that the clerk has emitted.
struct Script {
    clerk: Clerk,
    now: Micros,
    actions: Vec<Action>,
    link: LinkId,
    wake: Option<Micros>,
    ends: Vec<(CallId, Result<Value, ClerkError>)>,
}

impl Script {
    fn new(session: bool) -> Self {
        let endpoints = vec!["a:1".to_string(), "b:2".to_string(), "c:3".to_string()];
        Self::with(Config { session, ..Config::new(endpoints, 7) })
    }

    fn with(config: Config) -> Self {
        let clerk = Clerk::new(config);
        Self { clerk, now: 1_000, actions: Vec::new(), link: 0, wake: None, ends: Vec::new() }
    }

    fn write(&mut self, text: &str) -> CallId {
        let arguments: Vec<&str> = text.split(' ').collect();
        self.clerk.call(self.now, CallKind::Write, &arguments, &mut self.actions)
    }

    fn read(&mut self, text: &str) -> CallId {
        let arguments: Vec<&str> = text.split(' ').collect();
        self.clerk.call(self.now, CallKind::Read, &arguments, &mut self.actions)
    }

    fn step(&mut self, event: Event) {
        self.clerk.step(self.now, event, &mut self.actions);
    }

    /// Drains the clerk's actions, and returns the network actions as text separated by "; ", such as
    /// `close; connect d`. Call results go to `ends`, and timers to `wake`.
    fn asked(&mut self) -> String {
        let mut lines = Vec::new();
        for action in core::mem::take(&mut self.actions) {
            match action {
                Action::Connect { link, endpoint } => {
                    assert!(link > self.link, "names are never reused");
                    self.link = link;
                    lines.push(format!("connect {}", &endpoint[..1]));
                }
                Action::Send { link, bytes } => {
                    assert_eq!(link, self.link);
                    lines.push(words(&bytes));
                }
                Action::Close { link } => {
                    assert_eq!(link, self.link);
                    lines.push("close".into());
                }
                Action::Done { call, result } => self.ends.push((call, result)),
                Action::WakeAt(at) => self.wake = Some(at),
            }
        }
        lines.join("; ")
    }

    fn connect(&mut self) {
        assert!(self.asked().starts_with("connect "));
        self.step(Event::Connected { link: self.link });
    }

    fn lose(&mut self) {
        self.step(Event::Disconnected { link: self.link });
    }

    fn reply(&mut self, text: &str) {
        let (link, bytes) = (self.link, Bytes::from(format!("{text}\r\n")));
        self.step(Event::Received { link, bytes });
    }

    /// Advances the clock to the clerk's next timer, and fires that timer.
    fn sleep(&mut self) {
        let asked = self.asked();
        assert_eq!(asked, "", "something was asked for before the sleep");
        self.now = self.wake.expect("a wake-up is set");
        self.step(Event::Wake);
    }

    /// Completes the clerk's connection attempt, and answers its `SESSION OPEN` with session id 70.
    fn open_session(&mut self) {
        self.connect();
        assert!(self.asked().starts_with("SESSION OPEN "));
        self.reply(":70");
    }

    /// Returns the calls that have finished since this method was last called, with their results.
    fn ended(&mut self) -> Vec<(CallId, Result<Value, ClerkError>)> {
        let asked = self.asked();
        assert_eq!(asked, "", "something was asked for");
        core::mem::take(&mut self.ends)
    }
}

/// Returns the arguments of RESP-encoded requests, joined by spaces and without the length headers.
fn words(bytes: &[u8]) -> String {
    let text = core::str::from_utf8(bytes).unwrap();
    let arguments: Vec<&str> =
        text.split("\r\n").filter(|w| !w.is_empty() && !w.starts_with(['*', '$'])).collect();
    arguments.join(" ")
}

fn ok(text: &'static str) -> Result<Value, ClerkError> {
    Ok(Value::Simple(Bytes::from_static(text.as_bytes())))
}

#[test]
fn a_write_opens_a_session_and_runs_in_it() {
    let mut s = Script::new(true);
    let call = s.write("SET k v");
    s.connect();
    assert_eq!(s.asked(), "SESSION OPEN 00000000000000000000000000000007-0");
    s.reply(":70");
    assert_eq!(s.asked(), "ONCE 70 1 1 SET k v");
    s.reply("+OK");
    assert_eq!(s.ended(), [(call, ok("OK"))]);
    let second = s.write("SET k w");
    assert_eq!(s.asked(), "ONCE 70 2 2 SET k w", "the connection and the session are kept");
    s.reply("-ERR no");
    assert_eq!(s.ended(), [(second, Err(ClerkError::Command(Bytes::from_static(b"ERR no"))))]);
}

#[test]
fn write_is_retried_with_the_same_sequence_number_after_a_lost_reply() {
    let mut s = Script::new(true);
    let call = s.write("INCR n");
    s.open_session();
    assert_eq!(s.asked(), "ONCE 70 1 1 INCR n");
    s.lose();
    s.sleep();
    s.connect();
    assert_eq!(s.asked(), "ONCE 70 1 1 INCR n", "the session outlives the connection");
    s.reply("-UNDETERMINED who knows");
    s.sleep();
    assert_eq!(s.asked(), "ONCE 70 1 1 INCR n");
    s.reply(":1");
    assert_eq!(s.ended(), [(call, Ok(Value::Integer(1)))]);
}

#[test]
fn client_keeps_retrying_a_refused_write_that_may_have_run() {
    // Regression test: the first attempt was appended to the log but its reply was lost, the retry was refused
    // with a full disk, and the clerk wrongly reported that the write had not run.
    let mut s = Script::new(true);
    let call = s.write("INCR n");
    s.open_session();
    assert_eq!(s.asked(), "ONCE 70 1 1 INCR n");
    s.reply("-UNDETERMINED who knows");
    s.sleep();
    assert_eq!(s.asked(), "ONCE 70 1 1 INCR n");
    s.reply("-MISCONF the disk has no room; nothing was done");
    assert_eq!(s.ended(), []);
    s.sleep();
    assert_eq!(s.asked(), "ONCE 70 1 1 INCR n");
    s.reply(":1");
    assert_eq!(s.ended(), [(call, Ok(Value::Integer(1)))]);
    // If the first attempt of a call is refused, the call has certainly not run, and the error is returned.
    let call = s.write("INCR n");
    assert_eq!(s.asked(), "ONCE 70 2 2 INCR n");
    s.reply("-MISCONF the disk has no room; nothing was done");
    let text = Bytes::from_static(b"MISCONF the disk has no room; nothing was done");
    assert_eq!(s.ended(), [(call, Err(ClerkError::Command(text)))]);
}

#[test]
fn tls_error_on_a_retry_does_not_fail_a_write_that_may_have_run() {
    for refusal in ["-ERR this port speaks TLS only", "-DENIED clients need a certificate"] {
        let mut s = Script::new(true);
        s.write("INCR n");
        s.open_session();
        s.asked();
        s.reply("-UNDETERMINED who knows");
        s.sleep();
        assert_eq!(s.asked(), "ONCE 70 1 1 INCR n");
        s.reply(refusal);
        assert_eq!(s.ended(), [], "{refusal}");
    }
}

#[test]
fn session_open_is_retried_with_the_same_nonce_after_a_lost_reply() {
    let mut s = Script::new(true);
    s.write("INCR n");
    s.connect();
    let opening = s.asked();
    s.lose();
    s.sleep();
    s.connect();
    assert_eq!(s.asked(), opening, "the same nonce");
    s.reply("-SESSIONLIMIT full");
    s.sleep();
    assert_eq!(s.asked(), opening);
    s.reply(":70");
    assert_eq!(s.asked(), "ONCE 70 1 1 INCR n");
}

#[test]
fn without_a_session_a_lost_write_is_never_sent_again() {
    let mut s = Script::new(false);
    let (write, read) = (s.write("INCR n"), s.read("GET n"));
    s.connect();
    assert_eq!(s.asked(), "INCR n; GET n");
    s.lose();
    assert_eq!(s.ended(), [(write, Err(ClerkError::Undetermined))]);
    s.sleep();
    s.connect();
    assert_eq!(s.asked(), "GET n");
    s.reply("$1\r\n7");
    assert_eq!(s.ended(), [(read, Ok(Value::Bulk(Bytes::from_static(b"7"))))]);
    let write = s.write("INCR n");
    assert_eq!(s.asked(), "INCR n");
    s.reply("-UNDETERMINED who knows");
    assert_eq!(s.ended(), [(write, Err(ClerkError::Undetermined))]);
}

#[test]
fn without_a_session_a_refused_write_is_sent_again() {
    let mut s = Script::new(false);
    let call = s.write("INCR n");
    s.connect();
    assert_eq!(s.asked(), "INCR n");
    s.reply("-TRYAGAIN busy");
    s.sleep();
    assert_eq!(s.asked(), "INCR n", "here again, after a pause");
    s.reply("-CLUSTERDOWN no leader");
    assert_eq!(s.asked(), "close");
    s.sleep();
    s.connect();
    assert_eq!(s.asked(), "INCR n", "elsewhere, after a pause");
    s.reply(":1");
    assert_eq!(s.ended(), [(call, Ok(Value::Integer(1)))]);
}

/// Regression test for a bug that the simulator found: a member that could not forward to the leader kept
/// answering `TRYAGAIN`, and the clerk kept retrying at that member forever.
#[test]
fn client_switches_to_another_node_after_repeated_tryagain_errors() {
    let mut s = Script::new(false);
    s.read("GET n");
    s.connect();
    for _ in 0..4 {
        assert_eq!(s.asked(), "GET n");
        s.reply("-TRYAGAIN node 5 leads and the command could not be sent on to it");
        s.sleep();
    }
    assert_eq!(s.asked(), "GET n");
    s.reply("-TRYAGAIN node 5 leads and the command could not be sent on to it");
    assert_eq!(s.asked(), "close");
    s.sleep();
    assert!(s.asked().starts_with("connect "));
}

#[test]
fn client_waits_for_pending_replies_before_following_a_redirect() {
    let mut s = Script::new(false);
    let (first, second) = (s.write("INCR n"), s.write("INCR m"));
    s.connect();
    assert_eq!(s.asked(), "INCR n; INCR m");
    s.reply("-MOVED 5 d:4");
    assert_eq!(s.asked(), "", "the second write is still under way here");
    s.reply(":9");
    assert_eq!(s.asked(), "close; connect d");
    assert_eq!(s.ends, [(second, Ok(Value::Integer(9)))]);
    s.ends.clear();
    s.step(Event::Connected { link: s.link });
    assert_eq!(s.asked(), "INCR n");
    s.reply(":1");
    assert_eq!(s.ended(), [(first, Ok(Value::Integer(1)))]);
}

#[test]
fn clerk_backs_off_after_more_than_three_consecutive_redirects() {
    let mut s = Script::new(false);
    s.read("GET n");
    for _ in 0..3 {
        s.connect();
        assert_eq!(s.asked(), "GET n");
        s.reply("-MOVED 5 d:4");
        assert!(s.actions.iter().any(|a| matches!(a, Action::Connect { .. })));
        s.actions.retain(|a| matches!(a, Action::Connect { .. } | Action::WakeAt(_)));
    }
    s.connect();
    assert_eq!(s.asked(), "GET n");
    s.reply("-MOVED 5 d:4");
    assert_eq!(s.asked(), "close");
    s.sleep();
    assert_eq!(s.asked(), "connect d");
}

#[test]
fn session_expiry_fails_the_writes_that_are_in_flight() {
    let mut s = Script::new(true);
    let (first, second) = (s.write("INCR n"), s.write("INCR m"));
    s.open_session();
    assert_eq!(s.asked(), "ONCE 70 1 1 INCR n; ONCE 70 2 1 INCR m");
    s.lose();
    s.sleep();
    let third = s.write("INCR o");
    let read = s.read("GET n");
    s.connect();
    assert_eq!(s.asked(), "ONCE 70 1 1 INCR n; ONCE 70 2 1 INCR m; ONCE 70 3 1 INCR o; GET n");
    s.reply("-SESSIONEXPIRED gone");
    let undetermined = |call| (call, Err(ClerkError::Undetermined));
    assert_eq!(s.ended(), [undetermined(first), undetermined(second), undetermined(third)]);
    s.reply(":1");
    s.reply(":1");
    s.reply("$1\r\n7");
    assert_eq!(s.ended(), [(read, Ok(Value::Bulk(Bytes::from_static(b"7"))))], "late replies are nobody's");
    s.now += 2_000_000;
    let fourth = s.write("INCR p");
    assert_eq!(s.asked(), "SESSION OPEN 00000000000000000000000000000007-1");
    s.reply(":90");
    assert_eq!(s.asked(), "ONCE 90 1 1 INCR p", "a new session, with its own numbers");
    s.reply(":1");
    assert_eq!(s.ended(), [(fourth, Ok(Value::Integer(1)))]);
}

#[test]
fn writes_that_never_ran_move_to_a_new_session_when_the_old_expires() {
    let mut s = Script::new(true);
    let (refused, sent) = (s.write("INCR n"), s.write("INCR m"));
    s.open_session();
    assert_eq!(s.asked(), "ONCE 70 1 1 INCR n; ONCE 70 2 1 INCR m");
    s.reply("-TRYAGAIN busy");
    let unsent = s.write("INCR o");
    s.reply("-SESSIONEXPIRED gone");
    assert_eq!(s.ended(), [(sent, Err(ClerkError::Undetermined))]);
    s.sleep();
    assert!(s.asked().starts_with("SESSION OPEN "));
    s.reply(":90");
    assert_eq!(s.asked(), "ONCE 90 1 1 INCR n; ONCE 90 2 1 INCR o");
    s.reply(":1");
    s.reply(":1");
    assert_eq!(s.ended(), [(refused, Ok(Value::Integer(1))), (unsent, Ok(Value::Integer(1)))]);
}

#[test]
fn clerk_opens_a_new_session_after_the_idle_timeout() {
    let mut s = Script::new(true);
    s.write("INCR n");
    s.open_session();
    assert_eq!(s.asked(), "ONCE 70 1 1 INCR n");
    s.reply(":1");
    s.now += 1_199_999_999;
    s.write("INCR n");
    assert_eq!(s.asked(), "ONCE 70 2 2 INCR n");
    s.reply(":2");
    s.now += 1_200_000_000;
    s.write("INCR n");
    assert_eq!(s.asked(), "SESSION OPEN 00000000000000000000000000000007-1");
    s.reply(":90");
    assert_eq!(s.asked(), "ONCE 90 1 1 INCR n");
}

#[test]
fn close_session_closes_the_session_only_if_no_write_is_pending() {
    let mut s = Script::new(true);
    assert_eq!(s.clerk.close_session(s.now, &mut s.actions), None);
    s.write("INCR n");
    s.open_session();
    assert_eq!(s.asked(), "ONCE 70 1 1 INCR n");
    assert_eq!(s.clerk.close_session(s.now, &mut s.actions), None, "a write is under way");
    s.reply(":1");
    let call = s.clerk.close_session(s.now, &mut s.actions).expect("a session is open");
    assert_eq!(s.asked(), "SESSION CLOSE 70");
    s.ends.clear();
    s.reply("+OK");
    assert_eq!(s.ended(), [(call, ok("OK"))]);
    s.write("INCR n");
    assert_eq!(s.asked(), "SESSION OPEN 00000000000000000000000000000007-1");
}

#[test]
fn timed_out_write_has_an_unknown_outcome_only_if_it_may_have_run() {
    for (sent, replies, expected) in [
        (false, None, ClerkError::TimedOut),
        (true, None, ClerkError::Undetermined),
        (true, Some("-CLUSTERDOWN no"), ClerkError::TimedOut),
        (true, Some("-UNDETERMINED"), ClerkError::Undetermined),
    ] {
        for session in [true, false] {
            let mut s = Script::new(session);
            let call = s.write("INCR n");
            let until = s.now + 15_000_000;
            let _ = s.asked();
            let mut ends = Vec::new();
            for _ in 0..10_000 {
                if sent && s.clerk.calls() > 0 {
                    s.step(Event::Connected { link: s.link });
                }
                let asked = s.asked();
                if asked.contains("SESSION") {
                    s.reply(":70");
                    continue;
                }
                if let (true, Some(text)) = (asked.contains("INCR"), replies) {
                    s.reply(text);
                }
                let _ = s.asked();
                ends.append(&mut s.ends);
                if !ends.is_empty() {
                    break;
                }
                let wake = s.wake.unwrap();
                assert!(wake > s.now && wake <= until, "a wake-up is set in {:?}", s.clerk);
                s.now = wake;
                s.step(Event::Wake);
            }
            assert_eq!(ends, [(call, Err(expected.clone()))], "sent {sent}, {replies:?}, session {session}");
        }
    }
}

#[test]
fn client_ignores_a_late_reply_to_a_write_that_timed_out() {
    let endpoints = vec!["a:1".to_string()];
    let mut s = Script::with(Config { call_timeout: 1_000, ..Config::new(endpoints, 7) });
    s.write("INCR n");
    s.open_session();
    assert_eq!(s.asked(), "ONCE 70 1 1 INCR n");
    s.sleep();
    assert_eq!(s.ended().len(), 1);
    let second = s.write("INCR m");
    assert_eq!(s.asked(), "ONCE 70 2 2 INCR m", "number 1 can never run once number 2 has");
    s.reply(":5");
    assert_eq!(s.ended(), [], "the reply to number 1 is nobody's");
    s.reply(":6");
    assert_eq!(s.ended(), [(second, Ok(Value::Integer(6)))]);
}

#[test]
fn client_rearms_its_timer_when_it_is_woken_too_early() {
    let mut s = Script::new(true);
    s.write("INCR n");
    s.connect();
    let _ = s.asked();
    let wake = s.wake.take();
    s.step(Event::Wake);
    assert_eq!((s.asked().as_str(), s.wake), ("", wake), "the timer that was taken down is set again");
}

#[test]
fn clerk_reconnects_after_a_connect_timeout_or_a_reply_timeout() {
    let mut s = Script::new(true);
    let call = s.write("INCR n");
    assert_eq!(s.asked().split(' ').next(), Some("connect"));
    let first = s.link;
    s.sleep();
    assert_eq!(s.asked(), "close", "the connection did not open in time");
    s.sleep();
    s.connect();
    assert!(s.link > first);
    assert!(s.asked().starts_with("SESSION"));
    s.sleep();
    assert_eq!(s.asked(), "close", "the reply did not come in time");
    s.sleep();
    s.open_session();
    assert!(s.asked().starts_with("ONCE 70 1 1"));
    s.step(Event::Received { link: first, bytes: Bytes::from_static(b":666\r\n") });
    s.step(Event::Disconnected { link: first });
    s.step(Event::Connected { link: first });
    assert_eq!(s.ended(), [], "a connection that was left has no say");
    s.reply(":1");
    assert_eq!(s.ended(), [(call, Ok(Value::Integer(1)))]);
}

/// Regression test for a bug that the simulator found: if calls timed out before a partitioned member sent its
/// refusal, the clerk ignored the refusal and used that member forever.
#[test]
fn client_switches_to_another_node_after_a_late_error_reply() {
    let endpoints = vec!["a:1".to_string(), "b:2".to_string()];
    for (reply, next) in [("-CLUSTERDOWN no leader", "close"), ("-MOVED 0 b:2", "close; connect b")] {
        let mut s = Script::with(Config { call_timeout: 1_000, ..Config::new(endpoints.clone(), 1) });
        let call = s.read("GET k");
        s.connect();
        assert_eq!(s.asked(), "GET k");
        s.sleep();
        assert_eq!(s.ended(), [(call, Err(ClerkError::TimedOut))]);
        let call = s.read("GET k");
        assert_eq!(s.asked(), "GET k");
        s.sleep();
        assert_eq!(s.ended(), [(call, Err(ClerkError::TimedOut))]);
        s.reply(reply);
        assert_eq!(s.asked(), "", "what was sent is still to be answered");
        s.reply(reply);
        s.read("GET k");
        assert_eq!(s.asked(), next);
    }
}

#[test]
fn malformed_or_unsolicited_reply_closes_the_connection() {
    for (bytes, is_asked) in
        [("what?", true), (":1\r\n:2\r\n:3", true), ("-ERR max number of clients reached", false)]
    {
        let mut s = Script::new(false);
        s.read("GET n");
        s.connect();
        if is_asked {
            assert_eq!(s.asked(), "GET n");
        }
        s.actions.clear();
        s.reply(bytes);
        assert!(s.asked().contains("close"), "{bytes}");
    }
}

#[test]
fn call_fails_at_once_if_the_client_is_full_or_has_no_addresses() {
    let mut s = Script::with(Config { max_calls: 1, ..Config::new(vec!["a:1".into()], 1) });
    s.read("GET a");
    let second = s.read("GET b");
    assert!(s.asked().starts_with("connect"));
    assert_eq!(s.ended(), [(second, Err(ClerkError::TooMany))]);
    let mut s = Script::with(Config::new(Vec::new(), 1));
    let call = s.read("GET a");
    assert_eq!(s.ended(), [(call, Err(ClerkError::NoEndpoint))]);
}

/// Runs the clerk against a server that randomly loses replies, refuses requests and expires sessions. A
/// successful write must have run exactly once, and a write reported as undetermined at most once.
#[test]
fn each_write_runs_at_most_once_under_random_server_faults() {
    use alloc::collections::BTreeMap;
    let mut lost = 0;
    for seed in 0..200 {
        let mut rng = Rng::new(seed);
        let endpoints = vec!["a:1".to_string(), "b:2".to_string()];
        let mut s = Script::with(Config::new(endpoints, u128::from(seed)));
        let (mut runs, mut replies) = (BTreeMap::<String, u32>::new(), BTreeMap::<(String, u64), u32>::new());
        let mut results = BTreeMap::new();
        let mut made = BTreeMap::new();
        let mut session = 70;
        for round in 0..400 {
            if round < 100 && rng.chance(1, 2) {
                let key = format!("k{round}");
                made.insert(s.write(&format!("INCR {key}")), key);
            }
            let asked = s.asked();
            for line in asked.split("; ") {
                if line.starts_with("connect") {
                    let link = s.link;
                    s.step(if rng.chance(4, 5) {
                        Event::Connected { link }
                    } else {
                        Event::Disconnected { link }
                    });
                }
                let argv: Vec<&str> = line.split(' ').collect();
                if let ["SESSION", ..] = argv[..] {
                    s.reply(&format!(":{session}"));
                } else if let ["ONCE", id, seq, _, _, key] = argv[..] {
                    if rng.chance(1, 60) {
                        session += 1;
                    }
                    let alive = id == session.to_string();
                    let number = (id.to_string(), seq.parse().unwrap());
                    match rng.below(6) {
                        0 => s.reply("-TRYAGAIN"),
                        1 => s.reply("-MOVED 1 b:2"),
                        _ if !alive => s.reply("-SESSIONEXPIRED"),
                        fate => {
                            let runs = runs.entry(key.to_string()).or_default();
                            let reply = *replies.entry(number).or_insert_with(|| {
                                *runs += 1;
                                *runs
                            });
                            match fate {
                                2 => s.lose(),
                                3 => s.reply("-UNDETERMINED"),
                                _ => s.reply(&format!(":{reply}")),
                            }
                        }
                    }
                }
            }
            results.extend(s.ends.drain(..));
            s.now += rng.below(100_000);
            s.step(Event::Wake);
        }
        let _ = s.asked();
        results.extend(s.ends.drain(..));
        for (call, key) in made {
            let ran = runs.get(&key).copied().unwrap_or_default();
            match results.get(&call) {
                Some(Ok(reply)) => assert_eq!((reply, ran), (&Value::Integer(1), 1), "seed {seed} {key}"),
                Some(Err(ClerkError::TimedOut)) => assert_eq!(ran, 0, "seed {seed} {key}"),
                _ => assert!(ran <= 1, "seed {seed} {key} ran {ran} times"),
            }
            lost += u32::from(!matches!(results.get(&call), Some(Ok(_))));
        }
    }
    assert!(lost > 0, "the servers did nothing bad");
}

#[test]
fn large_reply_does_not_time_out_while_its_bytes_keep_arriving() {
    let mut s = Script::new(false);
    let call = s.read("LRANGE k 0 -1");
    s.connect();
    assert_eq!(s.asked(), "LRANGE k 0 -1");
    let long = "x".repeat(17 << 20);
    for part in [&format!("*3\r\n${}\r\n{long}", long.len()), ":1", ":2"] {
        s.now += 4_000_000;
        s.reply(part);
    }
    assert!(matches!(&s.ended()[..], [(id, Ok(Value::Array(all)))] if *id == call && all.len() == 3));
}
