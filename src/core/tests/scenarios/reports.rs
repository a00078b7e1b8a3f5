//! The text of failures and scripts, and the use of a scenario by a fuzzer. Also mistakes with advice of their own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use quorate_core::node::testing::Scenario;
use quorate_core::{Context, Typed, rng::Rng};
use serde::{Deserialize, Serialize};

use crate::{finds, model, panic_of, passes};

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
struct Sum(i64);

model! { [] Sum, i64 => i64,
    fn apply(&mut self, _: Context, amount: i64) -> i64 {
        self.0 += amount;
        self.0
    }
}

fn sums() -> Scenario<Typed<Sum>> {
    Scenario::new().commands([5]).queries([()])
}

#[test]
fn failure_under_a_fuzzer_is_shrunk_to_a_test() {
    let (scenario, mut rng) = (sums().invariant(|sum, _| assert!(sum.0 < 10, "too much")), Rng::new(1));
    let text = panic_of(|| scenario.fuzz(&[(); 300].map(|()| rng.next_u64() as u8)));
    let (head, rest) = text.split_once('\n').unwrap();
    assert!(
        head.starts_with("invariant: node 1 breaks it after the command 5, at ")
            && head.contains("reports.rs")
    );
    let expected = r##"too much
The state is 10

This test repeats the moves, if `scenario()` returns your scenario:

#[test]
fn regression() {
    scenario().replay(r#"
        write at node 1: 5  // 5
        write at node 1: 5
    "#);
}
"##;
    assert_eq!(rest, expected);
}

#[test]
fn any_bytes_are_a_run() {
    let seeds = std::env::var("QUORATE_SEEDS").map_or(300, |it| it.parse().unwrap());
    for mut rng in (0..seeds).map(Rng::new) {
        sums().fuzz(&(0..rng.below(300)).map(|_| rng.next_u64() as u8).collect::<Vec<_>>());
    }
}

#[test]
fn checks_begin_after_the_setup() {
    passes(sums().setup([-7, 100]).invariant(|sum, _| assert!(sum.0 >= 93)));
}

#[test]
fn script_with_a_wrong_line_is_refused_and_all_listed_moves_run() {
    let refusal = |script| panic_of(|| sums().replay(script));
    assert!(refusal("write at node 1: \"five\"").contains("expected integer"));
    assert!(refusal("write at node 1: [5").contains("cannot be read"));
    let text = refusal("crash 1");
    let script = text.split_once('\n').unwrap().1.replacen("\"…\"", "5", 2).replace("\"…\"", "null");
    assert!(script.lines().count() > 20);
    sums().at_end(|sum, history| assert_eq!((sum.0, history.reads.len()), (10, 1))).replay(&script);
}

#[test]
fn any_value_survives_its_script() {
    type Odd = (String, [f64; 4], (u128, i128), serde_bytes::ByteBuf, BTreeMap<String, Result<(), (bool,)>>);
    fn odd() -> Odd {
        let map = ["null", "x", "1a", "", "nan"].map(|key| (key.into(), Err((true,)))).into();
        let floats = [-0.0, 1e300, f64::NEG_INFINITY, f64::NAN];
        ("\"#// é\\\n\0\u{7f}".into(), floats, (u128::MAX, i128::MIN), vec![0, 255].into(), map)
    }
    #[derive(Debug, Default, Clone, Serialize, Deserialize)]
    struct Echo;
    model! { [] Echo, Odd => (),
        fn apply(&mut self, _: Context, command: Odd) {
            assert_ne!(format!("{command:?}"), format!("{:?}", odd()));
        }
    }
    finds(Scenario::<Typed<Echo>>::new().commands([odd()]), "panic", "replay(r##\"");
}

#[test]
fn clone_that_shares_its_data() {
    #[derive(Debug, Default, Clone, Serialize, Deserialize)]
    #[serde(from = "u64", into = "u64")]
    struct Shared(Arc<AtomicU64>);
    impl From<u64> for Shared {
        fn from(count: u64) -> Self {
            Self(Arc::new(count.into()))
        }
    }
    impl From<Shared> for u64 {
        fn from(shared: Shared) -> Self {
            shared.0.load(Relaxed)
        }
    }
    model! { [] Shared, u64 => u64,
        fn apply(&mut self, _: Context, count: u64) -> u64 {
            self.0.fetch_add(count, Relaxed)
        }
    }
    finds(Scenario::<Typed<Shared>>::new().commands([1]), "snapshot", "Arc::make_mut");
}

#[test]
fn timer_without_its_period() {
    #[derive(Debug, Default, Clone, Serialize, Deserialize)]
    struct Timer(Option<u64>);
    model! { [] Timer, u64 => (),
        fn apply(&mut self, context: Context, period: u64) {
            self.0 = Some(context.unix_ms + period);
        }
        fn next_deadline(&self) -> Option<u64> {
            self.0
        }
        fn expire(&mut self, context: Context) {
            self.0 = Some(context.unix_ms);
        }
    }
    let scenario = Scenario::<Typed<Timer>>::new().commands([1000]);
    assert!(
        panic_of(|| scenario.replay("write at node 1: 1000\nskip to the deadline")).starts_with("deadline")
    );
    finds(scenario, "deadline", "Add the period");
}
