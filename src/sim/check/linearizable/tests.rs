//! Tests of the linearizability checker. They compare it with a brute-force search, and check that it rejects
//! each kind of anomaly.

use super::super::history::{End, History};
use super::super::kv_model::{KvModel, KvOp};
use super::super::model::Part;
use super::super::testing::history;
use super::*;
use crate::replica::Request;
use crate::rng::Rng;

/// Returns whether the history that `script` describes is linearizable.
fn has_order(script: &str) -> bool {
    match linearizable(&KvModel::default(), &history(script), 1_000_000) {
        Verdict::Ok { .. } => true,
        Verdict::Illegal(_) => false,
        Verdict::Undecided { keys } => panic!("undecided: {keys:?}"),
    }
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
    assert!(!has_order(stale));
    assert!(has_order(&stale.replace("$1|1|", "$1|2|")));
    assert!(has_order(&stale.replace("1 < +OK|\n        2 >", "2 >")), "while the write is under way");
}

#[test]
fn checker_rejects_a_lost_acknowledged_write() {
    let lost = "
        1 > append x a
        1 < :1|
        2 > get x
        2 < _|";
    assert!(!has_order(lost));
    assert!(has_order(&lost.replace("1 < :1|\n", "")), "of unknown outcome");
    assert!(!has_order(&lost.replace("_|", "$2|aa|")), "nor may it be done twice");
}

#[test]
fn write_applied_twice_is_not_linearizable() {
    let doubled = "
        1 > incr n
        2 > get n
        2 < $1|2|";
    assert!(!has_order(doubled));
    assert!(has_order(&doubled.replace("$1|2|", "$1|1|")));
    assert!(has_order(&doubled.replace("1 > incr n", "1 > incr n\n 3 > incr n")));
    assert!(!has_order("1 > incr n\n1 not done\n2 > get n\n2 < $1|1|"), "what was not done is not seen");
}

#[test]
fn checker_rejects_a_write_that_is_visible_before_its_request() {
    let early = "
        2 > get x
        2 < $1|1|
        1 > set x 1
        1 < +OK|";
    assert!(!has_order(early));
    assert!(!has_order(&early.replace("1 < +OK|", "")), "and one of unknown outcome too");
}

#[test]
fn checker_rejects_a_read_of_an_older_value_than_an_earlier_read() {
    let back = "
        1 > set x 1
        2 > get x
        2 < $1|1|
        3 > get x
        3 < _|";
    assert!(!has_order(back));
    assert!(has_order(&back.replace("3 > get x", "").replace("2 > get x", "2 > get x\n 3 > get x")));
}

#[test]
fn checker_rejects_a_reply_that_belongs_to_another_operation() {
    let swapped = "
        1 > append x ab
        2 > append x c
        1 < :1|
        2 < :3|";
    assert!(!has_order(swapped));
    assert!(has_order(&swapped.replace("1 < :1|", "1 < :2|")));
}

#[test]
fn per_key_linearizability_check_misses_a_partially_applied_mset() {
    // The MGET sees only half of the MSET. Each key on its own is linearizable, so only the replay check can
    // detect this.
    let torn = "
        1 > mset a 1 b 1
        2 > mget a b
        2 < *2|$1|1|_|
        1 < +OK|";
    assert!(has_order(torn));
    let stale = "
        1 > mset a 1 b 1
        1 < +OK|
        2 > mget a b
        2 < *2|$1|1|_|";
    assert!(!has_order(stale));
    let verdict = linearizable(&KvModel::default(), &history(torn), 100);
    assert_eq!(verdict, Verdict::Ok { objects: 2, steps: 5 });
    assert!(!has_order("1 > del a b\n1 < :0|\n1 > set a 1\n1 < +OK|\n1 > del a b\n1 < :0|"));
    assert!(!has_order("1 > set a 1\n1 < +OK|\n1 > del a\n1 < :1|\n2 > scan 0\n2 < *2|$1|7|*1|$1|a|"));
}

#[test]
fn linearizability_check_skips_keys_that_get_a_ttl() {
    let with_deadline =
        "1 > set x 1 px 5\n1 < +OK|\n1 > get x\n1 < _|\n1 > set y 1\n1 < +OK|\n1 > get y\n1 < ";
    assert!(has_order(&format!("{with_deadline}$1|1|")));
    assert!(!has_order(&format!("{with_deadline}_|")), "the others are judged");
    assert!(
        has_order(&format!("2 > copy y x\n2 < :0|\n{with_deadline}_|")),
        "it stands together with the other"
    );
    // An EXPIRE of unknown outcome excludes the key from the check, but a refused EXPIRE does not.
    assert!(has_order("1 > set x 1\n1 < +OK|\n2 > expire x 1\n1 > get x\n1 < _|"));
    assert!(!has_order("1 > set x 1\n1 < +OK|\n2 > expire x 1\n2 not done\n1 > get x\n1 < _|"));
}

#[test]
fn flushall_and_randomkey_are_checked_against_every_key() {
    let flushed = "1 > mset a 1 b 2\n1 < +OK|\n1 > flushall\n1 < +OK|\n1 > get b\n1 < ";
    assert!(has_order(&format!("{flushed}_|")));
    assert!(!has_order(&format!("{flushed}$1|2|")));
    assert!(!has_order("1 > set a 1\n1 < +OK|\n1 > randomkey\n1 < _|"));
    assert!(has_order("1 > set a 1\n2 > randomkey\n2 < _|\n1 < +OK|"));
}

#[test]
fn partially_applied_rename_or_transaction_is_not_linearizable() {
    let renamed = "1 > set a 1\n1 < +OK|\n1 > rename a b\n1 < +OK|\n1 > get a\n1 < ";
    assert!(has_order(&format!("{renamed}_|\n1 > get b\n1 < $1|1|")));
    assert!(!has_order(&format!("{renamed}_|\n1 > get b\n1 < _|")));
    assert!(!has_order(&format!("{renamed}$1|1|")));
    let torn = |seen: &str| {
        let mut history = HistoryOf::<KvModel>::new();
        let words = super::super::testing::words;
        let commands = vec![words("set a 1"), words("set b 1")];
        history.ask(1, 0, KvOp::Transaction { watched: Vec::new(), commands });
        for (key, reply) in [("a", "$1|1|"), ("b", seen)] {
            let id = history.ask(2, 1, words(&format!("get {key}")).into());
            history.replied(id, 2, super::super::testing::value(reply));
        }
        !matches!(linearizable(&KvModel::default(), &history, 1_000), Verdict::Ok { .. })
    };
    assert!(torn("_|") && !torn("$1|1|"));
}

#[test]
fn violation_report_names_the_first_non_linearizable_reply() {
    let script = "
        1 > set x 1
        1 < +OK|
        2 > set x 2
        3 > get x
        3 < $1|1|
        2 < +OK|
        4 > append x z
        3 > get x
        3 < $1|1|
        1 > get x
        1 < $1|9|";
    let Verdict::Illegal(illegal) = linearizable(&KvModel::default(), &history(script), 1_000) else {
        panic!()
    };
    assert_eq!((illegal.unexplained, &illegal.concurrent[..]), (4, &[][..]));
    assert_eq!(illegal.order, [0, 2, 1]);
    let text = format!("{illegal}");
    assert!(text.starts_with("linearizable: no order of the operations on [b\"x\"] explains #4"), "{text}");
    assert!(text.contains("done          #0") && text.ends_with("{b\"x\": b\"2\"}, written: {} }"), "{text}");
}

#[test]
fn linearizable_history_with_many_unknown_outcomes_needs_few_search_steps() {
    let mut history = HistoryOf::<KvModel>::new();
    let mut number = 0;
    for at in 0..2_000 {
        let words = |op: &str| KvOp::from(super::super::testing::words(op));
        // A hundred increments get no reply, and every fifth of them took effect.
        if at % 20 == 0 {
            history.ask(at, at, words("incr n"));
            number += i64::from(at % 100 == 0);
        }
        number += 1;
        let id = history.ask(1, at, words("incr n"));
        history.replied(id, at, crate::redis::resp::Value::Integer(number));
    }
    let verdict = linearizable(&KvModel::default(), &history, 10_000);
    assert!(matches!(verdict, Verdict::Ok { steps, .. } if steps < 7_000), "{verdict:?}");
}

#[test]
fn search_does_not_permute_identical_operations_of_unknown_outcome() {
    let lost = "1 > incr n\n".repeat(12);
    let Verdict::Illegal(illegal) =
        linearizable(&KvModel::default(), &history(&format!("{lost} 2 > get n\n2 < $2|13|")), 200)
    else {
        panic!("undecided")
    };
    assert_eq!(illegal.unexplained, 12);
    assert!(has_order(&format!("{lost} 2 > get n\n2 < $2|12|")));
}

#[test]
fn checker_accepts_a_value_moved_before_its_old_key_is_overwritten() {
    let mut history = HistoryOf::<Registers>::new();
    let mut done = |op: Op, reply: Option<u8>| {
        let id = history.ask(1, 0, op);
        reply.into_iter().for_each(|reply| history.replied(id, 0, reply));
    };
    done(Op::Put(0, 2), Some(0));
    done(Op::Move, None);
    done(Op::Put(0, 1), Some(0));
    done(Op::Get(1), Some(2));
    done(Op::Get(0), Some(1));
    let verdict = linearizable(&Registers::default(), &history, 100);
    assert!(matches!(verdict, Verdict::Ok { objects: 1, .. }), "{verdict:?}");
}

#[test]
fn verdict_is_undecided_when_the_search_budget_runs_out() {
    let mut history = HistoryOf::<KvModel>::new();
    let words = |op: String| KvOp::from(super::super::testing::words(&op));
    for n in 0..20 {
        history.ask(n, 0, words(format!("append x {n}")));
    }
    let id = history.ask(1, 1, words("get x".into()));
    history.replied(id, 1, super::super::testing::value("$1|?|"));
    let id = history.ask(1, 1, words("get y".into()));
    history.replied(id, 1, super::super::testing::value("_|"));
    let verdict = linearizable(&KvModel::default(), &history, 1_000);
    assert_eq!(verdict, Verdict::Undecided { keys: vec![Bytes::from_static(b"x")] });
    let id = history.ask(1, 2, words("get y".into()));
    history.replied(id, 2, super::super::testing::value(":1|"));
    let verdict = linearizable(&KvModel::default(), &history, 1_000);
    assert!(
        matches!(verdict, Verdict::Illegal(illegal) if illegal.unexplained == id),
        "another key may still be wrong"
    );
}

/// A small model with two registers. `Op::Move` moves the first register into the second, which makes them one
/// object.
#[derive(Debug, Clone, Hash, Default)]
struct Registers([u8; 2]);

#[derive(Debug, Clone, PartialEq)]
enum Op {
    Get(usize),
    Set(usize, u8),
    /// Sets a register and always replies 0, so it is a blind write.
    Put(usize, u8),
    Add(usize),
    Move,
}

impl Model for Registers {
    type Op = Op;
    type Reply = u8;

    fn step(&mut self, _: Context, op: &Op) -> u8 {
        match *op {
            Op::Get(at) => self.0[at],
            Op::Set(at, to) => core::mem::replace(&mut self.0[at], to),
            Op::Put(at, to) => {
                self.0[at] = to;
                0
            }
            Op::Add(at) => {
                self.0[at] += 1;
                self.0[at]
            }
            Op::Move => {
                self.0[1] = core::mem::take(&mut self.0[0]);
                self.0[1]
            }
        }
    }

    fn request(_: &Op) -> Option<Request> {
        None
    }

    fn is_read(op: &Op) -> bool {
        matches!(op, Op::Get(_))
    }

    fn parts(op: &Op, reply: Option<&u8>) -> Vec<Part<Op, u8>> {
        let keys = match *op {
            Op::Get(at) | Op::Set(at, _) | Op::Put(at, _) | Op::Add(at) => vec![Bytes::from(vec![at as u8])],
            Op::Move => vec![Bytes::from_static(&[0]), Bytes::from_static(&[1])],
        };
        vec![Part { keys, op: op.clone(), reply: reply.copied(), needs_log: false }]
    }

    fn overwrites(op: &Op) -> bool {
        matches!(op, Op::Put(..))
    }
}

fn random_op(rng: &mut Rng) -> Op {
    let at = rng.below(2) as usize;
    match rng.below(12) {
        0..=4 => Op::Get(at),
        5 | 6 => Op::Set(at, rng.below(3) as u8),
        7 | 8 => Op::Put(at, rng.below(3) as u8),
        9 | 10 => Op::Add(at),
        _ => Op::Move,
    }
}

/// Returns whether `history` is linearizable, by trying every order of its operations.
fn brute_force(state: &Registers, history: &HistoryOf<Registers>, placed: &mut Vec<bool>) -> bool {
    let operations = history.operations();
    let left = |id: &usize| !placed[*id] && operations[*id].end != End::NotDone;
    let left: Vec<OpId> = (0..operations.len()).filter(left).collect();
    let returns = left.iter().filter_map(|&id| operations[id].reply()).map(|(when, _)| when.order).min();
    let Some(first_return) = returns else { return true };
    left.into_iter().filter(|&id| operations[id].asked.order < first_return).any(|id| {
        let mut next = state.clone();
        let expected = next.step(NOWHERE, &operations[id].op);
        if operations[id].reply().is_some_and(|(_, reply)| *reply != expected) {
            return false;
        }
        placed[id] = true;
        let found = brute_force(&next, history, placed);
        placed[id] = false;
        found
    })
}

/// Generates a small random history. If `honest` is set, each operation really executes at some point after its
/// request, so the history is linearizable. Otherwise the replies are random.
fn small_history(rng: &mut Rng, honest: bool) -> HistoryOf<Registers> {
    let (mut history, mut open): (HistoryOf<Registers>, Vec<(OpId, Option<u8>)>) =
        (History::new(), Vec::new());
    let mut state = Registers::default();
    let count = 2 + rng.below(6) as usize;
    while history.operations().len() < count || !open.is_empty() {
        if history.operations().len() < count && (open.is_empty() || rng.chance(1, 2)) {
            open.push((history.ask(0, 0, random_op(rng)), None));
            continue;
        }
        let at = rng.below(open.len() as u64) as usize;
        let (id, reply) = open.swap_remove(at);
        let is_lost = rng.chance(1, 6);
        match reply {
            _ if !honest && is_lost => {}
            _ if !honest && rng.chance(1, 12) => history.not_done(id),
            _ if !honest => {
                let is_put = matches!(history.operations()[id].op, Op::Put(..));
                history.replied(id, 0, if is_put { 0 } else { rng.below(3) as u8 });
            }
            None if is_lost => {}
            None => {
                let reply = state.step(NOWHERE, &history.operations()[id].op);
                open.push((id, Some(reply)));
            }
            Some(_) if is_lost => {}
            Some(reply) => history.replied(id, 0, reply),
        }
    }
    history
}

#[test]
fn linearizability_search_agrees_with_brute_force_on_random_histories() {
    let mut rng = Rng::new(5);
    let (mut legal, mut illegal) = (0, 0);
    for round in 0..6_000 {
        let honest = round % 4 == 0;
        let history = small_history(&mut rng, honest);
        let verdict = linearizable(&Registers::default(), &history, 100_000);
        let found = matches!(verdict, Verdict::Ok { .. });
        let mut placed = vec![false; history.operations().len()];
        assert_eq!(found, brute_force(&Registers::default(), &history, &mut placed), "{history:#?}");
        assert!(found || !honest, "{history:#?}");
        if let Verdict::Illegal(found) = verdict {
            illegal += 1;
            assert!(!has_order_up_to(&history, found.unexplained), "{history:#?}");
        } else {
            legal += 1;
        }
    }
    assert!(legal > 1_800 && illegal > 3_000, "{legal} {illegal}");
}

/// Returns whether the operations that were requested before the operation `last` returned are linearizable.
fn has_order_up_to(history: &HistoryOf<Registers>, last: OpId) -> bool {
    let end = history.operations()[last].reply().unwrap().0.order;
    let asked = history.operations().iter().filter(|operation| operation.asked.order < end);
    let mut moments = Vec::new();
    for (id, operation) in asked.enumerate() {
        moments.push((operation.asked.order, id, operation, None));
        moments.extend(operation.reply().map(|(when, reply)| (when.order, id, operation, Some(*reply))));
    }
    moments.sort_unstable_by_key(|&(order, ..)| order);
    let mut part = History::new();
    for (order, id, operation, reply) in moments {
        if let Some(reply) = reply {
            part.replied(id, order, reply);
        } else {
            part.ask(0, order, operation.op.clone());
            if operation.end == End::NotDone {
                part.not_done(id);
            }
        }
    }
    matches!(linearizable(&Registers::default(), &part, 100_000), Verdict::Ok { .. })
}
