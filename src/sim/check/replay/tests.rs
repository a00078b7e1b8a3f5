//! Tests of the replay check: the histories that it accepts, and each kind of anomaly that it must reject.

use super::super::contradiction::Rule;
use super::super::history::{End, History};
use super::super::kv_model::KvModel;
use super::super::linearizable::{Verdict, linearizable};
use super::super::model::Itself;
use super::super::testing::{LIMITS, broken, history, log, replayed};
use super::*;
use crate::replica::testing::Tape;
use crate::rng::Rng;

/// Runs the replay check, and returns the log index of each operation. Panics if the check fails.
fn places(script: &str, entries: &str) -> Vec<Option<LogIndex>> {
    replayed(script, entries).map_or_else(|broken| panic!("{broken}"), |replayed| replayed.placed)
}

const SET_AND_GET: &str = "
    1 > set x 1
    1 < +OK|
    1 > get x
    1 < $1|1|";

#[test]
fn replay_accepts_a_write_followed_by_a_read_of_its_value() {
    assert_eq!(places(SET_AND_GET, "noop\nset x 1"), [Some(2), Some(2)]);
}

#[test]
fn checker_rejects_a_lost_acknowledged_write() {
    assert_eq!(broken("1 > set x 1\n1 < +OK|", "noop"), "lost write");
    assert_eq!(broken("1 > 1.1 set x 1\n1 < +OK|", "open n\n1.2 set x 2"), "asked by nobody");
    // The lost write is detected as soon as a write that was requested later appears in the log.
    let two = "
        1 > set x 1
        1 < +OK|
        2 > set x 2";
    assert_eq!(broken(two, "set x 2"), "lost write");
}

#[test]
fn checker_rejects_a_stale_read() {
    let stale = "
        1 > set x 1
        1 < +OK|
        1 > set x 2
        1 < +OK|
        2 > get x
        2 < $1|1|";
    assert_eq!(broken(stale, "set x 1\nset x 2"), "impossible read");
    let fresh = stale.replace("< $1|1|", "< $1|2|");
    assert_eq!(places(&fresh, "set x 1\nset x 2"), [Some(1), Some(2), Some(2)]);
}

#[test]
fn replay_detects_a_read_that_overtakes_a_write_on_the_same_connection() {
    let is_right = |reply: &str| {
        let script = format!("1 > set x 1\n2 > get x\n1 < +OK|\n2 < {reply}");
        let mut history = history(&script);
        history.behind(1, 0);
        replay(KvModel::default(), LIMITS, &log("set x 1"), &history).is_ok()
    };
    assert!(is_right("$1|1|") && !is_right("_|"));
}

#[test]
fn replay_detects_a_write_that_overtakes_a_read_on_the_same_connection() {
    let is_right = |reply: &str| {
        let script = format!("1 > get x\n2 > set x 1\n1 < {reply}\n2 < +OK|");
        let mut history = history(&script);
        history.behind(1, 0);
        replay(KvModel::default(), LIMITS, &log("set x 1"), &history).is_ok()
    };
    assert!(is_right("_|") && !is_right("$1|1|"));
}

#[test]
fn replay_detects_an_unanswered_write_applied_out_of_order() {
    let is_right = |log_text: &str| {
        let mut history = history("1 > set x 1\n2 > set x 2\n2 < +OK|");
        history.settled(0, 1);
        replay(KvModel::default(), LIMITS, &log(log_text), &history).map_err(|found| found.rule)
    };
    assert!(is_right("set x 1\nset x 2").is_ok() && is_right("set x 2").is_ok());
    assert_eq!(is_right("set x 2\nset x 1").map(|_| ()), Err(Rule::Order));
}

#[test]
fn replay_checks_pipeline_order_even_if_a_command_is_rejected() {
    let wrong = "-ERR value is not an integer or out of range|";
    let script = format!("1 > set x 1\n2 > incrby n x\n3 > set y 1\n1 < +OK|\n2 < {wrong}\n3 < +OK|");
    let judged = |joined: &str| {
        let mut history = history(&script);
        history.behind(1, 0);
        history.behind(2, 1);
        replay(KvModel::default(), LIMITS, &log(joined), &history).is_ok()
    };
    assert!(judged("set x 1 & set y 1"));
    assert!(!judged("set y 1 & set x 1"), "what is behind the refusal is behind all before it");
}

#[test]
fn replay_does_not_enforce_connection_order_for_identical_writes() {
    // Clients 1 and 2 send identical writes. The first log entry may therefore belong to client 2, whose write
    // the read must follow.
    let script = "1 > set x 1\n2 > set x 1\n3 > exists y\n4 > set y 5\n1 < +OK|\n3 < :0|\n2 < +OK|\n4 < +OK|";
    let judged = |asked: &str| {
        let mut history = history(&script.replace("2 > set x 1", asked));
        history.behind(2, 1);
        let entries = format!("set x 1\nset y 5\n{}", &asked[4..]);
        replay(KvModel::default(), LIMITS, &log(&entries), &history).is_ok()
    };
    assert!(judged("2 > set x 1"));
    assert!(!judged("2 > set x 2"), "of this one it is known where it is");
}

#[test]
fn replay_detects_time_going_backward_after_a_key_has_expired() {
    let script = "
        1 > set x 1 px 100
        1 < +OK|
        2 > del x
        3 > get x
        3 < _|
        4 > set y 1
        4 < +OK|";
    let mut times = Times::default();
    times.read(0, 200);
    let judged = |entries: &str| {
        replay_timed(KvModel::default(), LIMITS, &log(entries), &times, &history(script))
            .map_or_else(|found| found.rule.broken(), |_| "nothing")
    };
    assert_eq!(judged("set x 1 px 100\n+50 set y 1"), "time went back");
    assert_eq!(judged("set x 1 px 100\n+100 set y 1"), "nothing");
    assert_eq!(judged("set x 1 px 100\ndel x\n+50 set y 1"), "nothing");
}

#[test]
fn checker_rejects_a_read_of_an_older_value_than_an_earlier_read() {
    let back = "
        1 > set x 1
        2 > get x
        2 < $1|1|
        3 > get x
        3 < _|
        1 < +OK|";
    assert_eq!(broken(back, "set x 1"), "impossible read");
    // If the two reads overlap in time, either may come first.
    let overlapping = "
        1 > set x 1
        2 > get x
        3 > get x
        2 < $1|1|
        3 < _|
        1 < +OK|";
    assert_eq!(places(overlapping, "set x 1"), [Some(1), Some(1), Some(0)]);
}

#[test]
fn replay_detects_a_write_that_is_applied_twice() {
    let incr = "
        1 > incr n
        1 < :1|";
    assert_eq!(broken(incr, "incr n\nincr n"), "done twice");
    let append = "
        1 > append x ab
        1 < :4|";
    assert_eq!(broken(append, "append x ab\nappend x ab"), "wrong reply");
    let unknown = "
        1 > append x ab
        2 > get x
        2 < $4|abab|";
    assert_eq!(broken(unknown, "append x ab\nappend x ab"), "done twice");
    assert_eq!(broken(unknown, "append x ab"), "impossible read");
}

#[test]
fn checker_rejects_a_write_that_is_visible_before_its_request() {
    let early = "
        2 > get x
        2 < $1|1|
        1 > set x 1
        1 < +OK|";
    assert_eq!(broken(early, "set x 1"), "impossible read");
    // If the times at which entries were applied are known, the anomaly is detected even without a read.
    let unread = "
        1 > set x 1
        1 < +OK|";
    assert_eq!(broken(unread, "@9 set x 1"), "too early");
    assert_eq!(broken(unread, "@21 set x 1"), "too early");
    assert_eq!(places(unread, "@10 set x 1"), [Some(1)]);
    assert_eq!(places(unread, "@20 set x 1"), [Some(1)]);
    let read = "
        1 > set x 1
        2 > get x
        2 < $1|1|
        1 < +OK|";
    assert_eq!(broken(read, "@35 set x 1"), "impossible read");
}

#[test]
fn replay_detects_a_log_order_that_contradicts_real_time_order() {
    let two = "
        1 > set x 1
        1 < +OK|
        2 > set y 2
        2 < +OK|";
    assert_eq!(broken(two, "set y 2\nset x 1"), "out of order");
    assert_eq!(places(two, "set x 1\nset y 2"), [Some(1), Some(2)]);
    let overlapping = "
        1 > set x 1
        2 > set y 2
        1 < +OK|
        2 < +OK|";
    assert_eq!(places(overlapping, "set y 2\nset x 1"), [Some(2), Some(1)]);
}

#[test]
fn replay_respects_the_order_of_events_within_one_microsecond() {
    let mut history = HistoryOf::<KvModel>::new();
    let set = history.ask(1, 7, super::super::testing::words("set x 1").into());
    history.replied(set, 7, super::super::testing::value("+OK|"));
    let get = history.ask(1, 7, super::super::testing::words("get x").into());
    history.replied(get, 7, super::super::testing::value("_|"));
    let log = super::super::testing::log("@7 set x 1");
    let broken = replay(KvModel::default(), super::super::testing::LIMITS, &log, &history);
    assert_eq!(broken.unwrap_err().operations, [get]);
}

#[test]
fn replay_detects_a_read_of_a_partially_applied_mset() {
    let torn = "
        1 > mset a 1 b 1
        2 > mget a b
        2 < *2|$1|1|_|
        1 < +OK|";
    assert_eq!(broken(torn, "mset a 1 b 1"), "impossible read");
    assert_eq!(places(&torn.replace("*2|$1|1|_|", "*2|_|_|"), "mset a 1 b 1"), [Some(1), Some(0)]);
    assert_eq!(places(&torn.replace("*2|$1|1|_|", "*2|$1|1|$1|1|"), "mset a 1 b 1"), [Some(1), Some(1)]);
    let counted = "
        1 > mset a 1 b 1
        2 > dbsize
        2 < :1|
        1 < +OK|";
    assert_eq!(broken(counted, "mset a 1 b 1"), "impossible read");
}

#[test]
fn checker_rejects_a_reply_that_belongs_to_another_operation() {
    let swapped = "
        1 > incr a
        2 > append b xy
        1 < :2|
        2 < :1|";
    assert_eq!(broken(swapped, "incr a\nappend b xy"), "wrong reply");
    let read = "
        1 > mset a 1 b 2
        1 < +OK|
        1 > get a
        1 < $1|2|";
    assert_eq!(broken(read, "mset a 1 b 2"), "impossible read");
}

#[test]
fn replay_detects_a_refused_write_in_the_log() {
    let refused = "
        1 > set x 1
        1 not done";
    assert_eq!(broken(refused, "set x 1"), "done after all");
    assert_eq!(places(refused, "noop"), [None]);
    assert_eq!(broken(&refused.replace("set", "1.1 set"), "open n\n1.1 set x 1"), "done after all");
}

#[test]
fn replay_detects_a_logged_write_that_no_client_requested() {
    assert_eq!(broken(SET_AND_GET, "set x 1\nset y 1"), "asked by nobody");
    assert_eq!(broken("1 > 1.1 set x 1", "open n\n1.1 set x 2"), "asked by nobody");
}

#[test]
fn replay_checks_the_error_reply_of_an_invalid_command() {
    let wrong = "
        1 > incrby n x
        1 < -ERR value is not an integer or out of range|";
    assert_eq!(places(wrong, "noop"), [Some(0)]);
    assert_eq!(
        broken(&wrong.replace("-ERR value is not an integer or out of range", ":1"), "noop"),
        "impossible read"
    );
}

#[test]
fn replay_allows_an_unanswered_write_to_take_effect_later_or_never() {
    let unknown = "
        1 > set x 1
        2 > get x
        2 < _|
        2 > get x
        2 < $1|1|";
    assert_eq!(places(unknown, "set x 1"), [Some(1), Some(0), Some(1)]);
    assert_eq!(broken(unknown, "noop"), "impossible read");
    let never = unknown.replace("$1|1|", "_|");
    assert_eq!(places(&never, "noop"), [None, Some(0), Some(0)]);
}

#[test]
fn replay_checks_each_command_of_a_batched_entry_in_order() {
    let two = "
        1 > set x 1
        1 > incr x
        1 < +OK|
        1 < :2|
        2 > get x
        2 < $1|2|";
    let joined = "noop\nset x 1 & incr x";
    assert_eq!(places(two, joined), [Some(2), Some(2), Some(2)]);
    assert_eq!(broken(two, "incr x & set x 1"), "wrong reply");
    assert_eq!(broken(two, "set x 1 & incr y"), "asked by nobody");
    assert_eq!(broken(two, "set x 1 & incr x & incr x"), "done twice");
    assert_eq!(broken(&two.replace("$1|2|", "$1|1|"), joined), "impossible read", "nobody sees a half of it");
}

#[test]
fn replay_executes_a_retried_session_write_only_once() {
    let once = "
        1 > 1.1 incr n
        1 < :1|
        2 > get n
        2 < $1|1|";
    assert_eq!(places(once, "open n\n1.1 incr n\n1.1 incr n"), [Some(2), Some(2)]);
    // If the history has no session and sequence number, the write is matched by its bytes.
    assert_eq!(places(&once.replace("1.1 ", ""), "open n\n1.1 incr n\n1.1 incr n"), [Some(2), Some(2)]);
    assert_eq!(broken(once, "open n\n1.1 incr n\nopen m\n3.1 incr n"), "asked by nobody");
    assert_eq!(broken(&once.replace("1.1 ", ""), "open n\n1.1 incr n\nopen m\n3.1 incr n"), "done twice");
}

#[test]
fn replay_rejects_writes_in_closed_expired_or_excess_sessions() {
    let asked = |name: &str| format!("1 > {name} set x 1\n1 < +OK|");
    assert_eq!(places(&asked("2.1"), "noop\nopen n\n2.1 set x 1"), [Some(3)]);
    assert_eq!(broken(&asked("2.1"), "noop\nopen n\nclose 2\n2.1 set x 1"), "lost write");
    assert_eq!(broken(&asked("2.1"), "noop\nopen n\n+1001 2.1 set x 1"), "lost write");
    assert_eq!(broken(&asked("2.1"), "noop\nopen n\n+1001 noop\n2.1 set x 1"), "lost write");
    assert_eq!(places(&asked("2.1"), "noop\nopen n\n+1000 2.1 set x 1"), [Some(3)]);
    assert_eq!(broken(&asked("5.1"), "noop\nopen n\n5.1 set x 1"), "lost write");
    // Opening with the same nonce returns the existing session, and resets its idle timeout.
    assert_eq!(places(&asked("2.1"), "noop\nopen n\n+600 open n\n+600 2.1 set x 1"), [Some(4)]);
    assert_eq!(broken(&asked("3.1"), "noop\nopen n\nopen n\n3.1 set x 1"), "lost write");
    // The test's limit is two open sessions.
    assert_eq!(broken(&asked("3.1"), "open a\nopen b\nopen c\n3.1 set x 1"), "lost write");
    assert_eq!(places(&asked("4.1"), "open a\nopen b\nclose 1\nopen c\n4.1 set x 1"), [Some(5)]);
}

#[test]
fn replay_skips_session_writes_with_out_of_range_sequence_numbers() {
    let asked = |name: &str| format!("1 > {name} set x 1\n1 < +OK|");
    // The session window is four sequence numbers.
    assert_eq!(places(&asked("1.3"), "open a\n1.3 set x 1"), [Some(2)]);
    assert_eq!(broken(&asked("1.4"), "open a\n1.4 set x 1"), "lost write");
    assert_eq!(places(&asked("1.4"), "open a\n/1 1.4 set x 1"), [Some(2)]);
    assert_eq!(places(&asked("1.7"), "open a\n/7 1.7 set x 1"), [Some(2)]);
    // An acknowledgement retires all sequence numbers below it, even the number of its own entry and numbers
    // that never reached the log.
    let once = "1 > 1.1 incr n\n1 < :1|\n1 > 1.2 set y 1\n1 < +OK|";
    assert_eq!(places(once, "open a\n1.1 incr n\n/2 1.2 set y 1\n1.1 incr n"), [Some(2), Some(3)]);
    let early = format!("1 > 1.1 incr n\n1 < :1|\n{}", asked("1.2"));
    assert_eq!(broken(&early, "open a\n/9 1.1 incr n\n1.2 set x 1"), "lost write");
    assert_eq!(
        places(&early.replace("1.2", "1.9"), "open a\n/9 1.1 incr n\n1.9 set x 1"),
        [Some(2), Some(3)]
    );
    // The acknowledgement in a retried entry retires sequence numbers too.
    let retried = "open a\n1.1 incr n\n/9 1.1 incr n\n1.2 set x 1";
    assert_eq!(broken(&early, retried), "lost write");
}

#[test]
fn replay_skips_writes_while_the_session_reply_cache_is_full() {
    // The reply cache is full at 20 bytes. The first reply (null) takes 3 bytes. The second reply takes 17
    // bytes with the 10-byte value, and 15 with the 9-byte value.
    let script =
        |value: &str| format!("1 > 1.1 getset y {value}\n1 > 1.2 getset y 2\n1 > 1.3 set x 1\n1 < +OK|");
    let log =
        |value: &str, ack: u64| format!("open a\n1.1 getset y {value}\n1.2 getset y 2\n/{ack} 1.3 set x 1");
    assert_eq!(broken(&script("1234567890"), &log("1234567890", 1)), "lost write");
    assert_eq!(places(&script("123456789"), &log("123456789", 1)), [Some(2), Some(3), Some(4)]);
    assert_eq!(places(&script("1234567890"), &log("1234567890", 2)), [Some(2), Some(3), Some(4)]);
}

#[test]
fn replay_reports_a_gap_in_the_log() {
    let mut log = super::super::testing::log("noop\nset x 1\nnoop");
    log.remove(1);
    let broken = replay(KvModel::default(), super::super::testing::LIMITS, &log, &History::new());
    assert_eq!(broken.unwrap_err().rule.broken(), "gap in the log");
}

#[test]
fn replay_matches_identical_writes_to_the_right_log_entries() {
    let three = "
        1 > set x 1
        2 > set x 1
        1 < +OK|
        3 > set x 2
        3 < +OK|
        2 < +OK|
        4 > get x
        4 < $1|1|";
    // The first of the identical log entries must be matched to the write that returned first.
    assert_eq!(places(three, "set x 1\nset x 2\nset x 1"), [Some(1), Some(3), Some(2), Some(3)]);
    let incr = "
        1 > incr n
        2 > incr n
        3 > incr n
        1 < :3|
        2 < :1|";
    assert_eq!(places(incr, "incr n\nincr n\nincr n"), [Some(3), Some(1), Some(2)]);
    assert_eq!(broken(incr, "incr n\nincr n"), "lost write");
}

#[test]
fn replay_error_names_the_operations_and_the_expected_reply() {
    let stale = "
        1 > set x 1
        1 < +OK|
        2 > get x
        2 < _|
        3 > set x 3";
    let text = format!("{}", replayed(stale, "set x 1\nset x 3").unwrap_err());
    let expected = "replay: impossible read at index 2: #1 [b\"get\", b\"x\"] of client 2, asked at 30 us, answered Null \
                    at 40 us: no state from index 1 to 1 has this answer; at 1 it is Bulk(b\"1\"); yet it returned before \
                    this was asked: #2 [b\"set\", b\"x\", b\"3\"] of client 3, asked at 50 us, of unknown outcome";
    assert_eq!(text, expected);
}

#[test]
fn replay_can_use_the_state_machine_as_its_own_model() {
    let mut history = HistoryOf::<Itself<Tape>>::new();
    let write = history.ask(1, 1, Request::Write("a".into()));
    history.replied(write, 2, "1".into());
    let once = history.ask(1, 3, Request::Once { session: 1, seq: 1, ack: 0, command: "b".into() });
    history.replied(once, 4, "2".into());
    let read = history.ask(2, 5, Request::Read("all".into()));
    history.replied(read, 6, "a,b,".into());
    let local = history.ask(2, 7, Request::ReadLocal("all".into()));
    history.replied(local, 8, "a,".into());
    let entry = |index, request| Committed { index, stamp: Stamp::default(), applied: None, request };
    let log: Vec<_> = [
        Request::OpenSession { nonce: "n".into() },
        Request::Write("a".into()),
        Request::Once { session: 1, seq: 1, ack: 0, command: "b".into() },
        Request::Once { session: 1, seq: 1, ack: 0, command: "b".into() },
    ]
    .into_iter()
    .zip(1..)
    .map(|(request, index)| entry(index, Some(request)))
    .collect();
    let limits = super::super::testing::LIMITS;
    let placed = replay(Itself::<Tape>::new(0), limits, &log, &history).map(|replayed| replayed.placed);
    assert_eq!(
        placed,
        Ok(vec![Some(2), Some(3), Some(3), None]),
        "reads of one node's own state are not judged"
    );
    let broken = replay(Itself::<Tape>::new(0), limits, &log[..2], &history);
    assert_eq!(broken.unwrap_err().rule, super::super::Rule::Kept);
}

/// The history and the log of a correct random run. Several clients use a single copy of the model, and each
/// operation takes effect at some moment between its request and its reply.
struct Run {
    history: HistoryOf<KvModel>,
    log: Vec<Committed>,
}

fn run(rng: &mut Rng, operations: usize, clients: u64) -> Run {
    use super::super::model::Model;
    use super::super::testing::words;
    let mut history = HistoryOf::<KvModel>::new();
    let (mut log, mut model) = (Vec::new(), KvModel::default());
    // The in-flight operation of each client, with its reply once the operation has taken effect.
    let mut open: Vec<Option<(OpId, Option<crate::redis::resp::Value>)>> = vec![None; clients as usize];
    let mut now = 0;
    while history.operations().len() < operations || open.iter().any(Option::is_some) {
        now += rng.below(3);
        let client = rng.below(clients);
        let slot = &mut open[client as usize];
        match slot.take() {
            None if history.operations().len() < operations => {
                let key = ["x", "y", "z"][rng.below(3) as usize];
                let op: String = match rng.below(8) {
                    0 => format!("set {key} {}", rng.below(3)),
                    1 => format!("mset x {0} y {0}", rng.below(3)),
                    2 | 3 => format!("incr {key}"),
                    4 => format!("del {key}"),
                    5 => "mget x y".into(),
                    6 => "dbsize".into(),
                    _ => format!("get {key}"),
                };
                *slot = Some((history.ask(client, now, words(&op).into()), None));
            }
            None => {}
            Some((id, None)) => {
                let op = &history.operations()[id].op;
                let context = Context::at(log.len() as u64, 0);
                // Some operations get no reply. They are dropped either here, before they take effect, or
                // below, afterwards.
                if rng.chance(1, 20) {
                    continue;
                }
                let reply = model.step(context, op);
                if let Some(request @ Request::Write(_)) = KvModel::request(op) {
                    let applied = rng.chance(1, 2).then_some(now);
                    let index = log.len() as u64 + 1;
                    log.push(Committed { index, stamp: Stamp::default(), applied, request: Some(request) });
                }
                *slot = (!rng.chance(1, 20)).then_some((id, Some(reply)));
            }
            Some((id, Some(reply))) => history.replied(id, now, reply),
        }
    }
    Run { history, log }
}

#[test]
fn replay_accepts_correct_random_histories_and_rejects_a_corrupted_reply() {
    let mut rng = Rng::new(3);
    let mut found = 0;
    for _ in 0..300 {
        let Run { mut history, log } = run(&mut rng, 60, 5);
        let limits = super::super::testing::LIMITS;
        let replayed = replay(KvModel::default(), limits, &log, &history);
        replayed.unwrap_or_else(|broken| panic!("{broken}"));
        let verdict = linearizable(&KvModel::default(), &history, 100_000);
        assert!(matches!(verdict, Verdict::Ok { .. }), "{verdict:?}");
        // Corrupt one reply: replace it with 77, which no operation of this run can return.
        let ids = 0..history.operations().len();
        let answered: Vec<_> =
            ids.filter(|&id| matches!(history.operations()[id].end, End::Replied { .. })).collect();
        let id = answered[rng.below(answered.len() as u64) as usize];
        history.replied(id, 1_000_000, super::super::testing::value(":77|"));
        found += usize::from(replay(KvModel::default(), limits, &log, &history).is_err());
    }
    assert_eq!(found, 300);
}

/// Returns whether the reads of `history` have a correct placement, by trying all placements. `writes` lists
/// the history's writes in log order.
fn has_placement(history: &HistoryOf<KvModel>, writes: &[OpId]) -> bool {
    use super::super::model::Model;
    let operations = history.operations();
    let before = |a: OpId, b: OpId| {
        operations[a].reply().is_some_and(|(when, _)| when.order < operations[b].asked.order)
    };
    let reads: Vec<OpId> = (0..operations.len()).filter(|&id| KvModel::is_read(&operations[id].op)).collect();
    let states: Vec<KvModel> = (0..=writes.len())
        .map(|len| {
            let mut model = KvModel::default();
            for &id in &writes[..len] {
                model.step(Context::at(0, 0), &operations[id].op);
            }
            model
        })
        .collect();
    if (0..writes.len()).any(|late| (0..late).any(|early| before(writes[late], writes[early]))) {
        return false;
    }
    let fits = |read: OpId, place: usize| {
        let expected = states[place].clone().step(Context::at(0, 0), &operations[read].op);
        operations[read].reply().is_some_and(|(_, reply)| *reply == expected)
            && writes[..place].iter().all(|&write| !before(read, write))
            && writes[place..].iter().all(|&write| !before(write, read))
    };
    fn search(
        reads: &[OpId],
        places: &mut Vec<usize>,
        last: usize,
        fits: &dyn Fn(OpId, usize) -> bool,
        before: &dyn Fn(OpId, OpId) -> bool,
    ) -> bool {
        let Some(&read) = reads.get(places.len()) else { return true };
        (0..=last).any(|place| {
            let earlier = reads.iter().zip(places.iter());
            let is_ordered = earlier.clone().all(|(&other, &at)| {
                (!before(other, read) || at <= place) && (!before(read, other) || place <= at)
            });
            if !is_ordered || !fits(read, place) {
                return false;
            }
            places.push(place);
            let found = search(reads, places, last, fits, before);
            places.pop();
            found
        })
    }
    search(&reads, &mut Vec::new(), writes.len(), &fits, &before)
}

#[test]
fn replay_agrees_with_brute_force_on_random_histories() {
    use super::super::testing::{value, words};
    let mut rng = Rng::new(17);
    let (mut right, mut wrong) = (0, 0);
    for _ in 0..2_000 {
        let mut history = HistoryOf::<KvModel>::new();
        let (mut open, mut writes, mut log) = (Vec::new(), Vec::new(), Vec::new());
        // Each write sets a different value, so every log entry matches exactly one operation.
        while history.operations().len() < 7 || !open.is_empty() {
            if history.operations().len() < 7 && (open.is_empty() || rng.chance(1, 2)) {
                let number = history.operations().len();
                let op = if rng.chance(1, 2) { format!("set x {number}") } else { "get x".into() };
                open.push(history.ask(number as u64, 0, words(&op).into()));
            } else {
                let id = open.swap_remove(rng.below(open.len() as u64) as usize);
                let is_read = KvModel::is_read(&history.operations()[id].op);
                let seen = writes.iter().chain(&open).nth(rng.below(5) as usize);
                let reply = seen.map_or_else(|| "_|".into(), |seen| format!("$1|{seen}|"));
                let reply = if is_read { value(&reply) } else { value("+OK|") };
                if !is_read {
                    // Writes usually enter the log in the order of their replies. One in four goes before the
                    // previous write.
                    let at = writes.len() - usize::from(rng.chance(1, 4) && !writes.is_empty());
                    writes.insert(at, id);
                }
                history.replied(id, 0, reply);
            }
        }
        for (id, index) in writes.iter().zip(1..) {
            let request = KvModel::request(&history.operations()[*id].op);
            log.push(Committed { index, stamp: Stamp::default(), applied: None, request });
        }
        let replayed = replay(KvModel::default(), super::super::testing::LIMITS, &log, &history);
        assert_eq!(
            replayed.is_ok(),
            has_placement(&history, &writes),
            "{history:#?} {writes:?} {replayed:?}"
        );
        if replayed.is_ok() {
            right += 1;
        } else {
            wrong += 1;
        }
    }
    assert!(right > 200 && wrong > 200, "{right} {wrong}");
}
