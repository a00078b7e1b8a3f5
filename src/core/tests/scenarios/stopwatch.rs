//! Runs in which the state's code seems slow, so that the nodes lend their states to tasks.

use quorate_core::internal::planted;
use quorate_core::node::testing::Scenario;
use quorate_core::{Context, Typed};
use serde::{Deserialize, Serialize};

use crate::effort::when_thorough;
use crate::{finds, model, panic_of};

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
struct Sum(u8);

model! { [] Sum, u8 => u8,
    fn apply(&mut self, _: Context, amount: u8) -> u8 {
        assert!(amount > 0, "nothing to add");
        self.0 = self.0.wrapping_add(amount);
        self.0
    }
}

fn sums() -> Scenario<Typed<Sum>> {
    Scenario::new().commands([5]).queries([()]).seeds(0..16)
}

/// Expects a short script that shows the planted bug `name`, and that needs both the bug and the stopwatch to fail.
fn finds_planted(name: &str) {
    let (script, _) = planted::with(planted::find(name).unwrap(), || {
        let script = finds(sums(), "Raft invariant", "start the stopwatch").script();
        sums().replay(script.split_once('\n').unwrap().1);
        script
    });
    sums().replay(&script);
}

#[test]
fn entry_that_is_applied_while_the_state_is_lent() {
    when_thorough(|| finds_planted("entry-overtakes-a-task"));
}

#[test]
fn snapshot_that_is_taken_while_the_state_is_lent() {
    when_thorough(|| finds_planted("snapshot-of-a-lent-state"));
}

#[test]
fn panic_within_a_task_names_its_node_and_command() {
    let text = panic_of(|| sums().replay("start the stopwatch with seed 1\nwrite at node 1: 0"));
    assert!(text.starts_with("panic: node 1 panics in the command 0") && text.contains("nothing to add"));
}

#[test]
fn seed_of_the_stopwatch_decides_how_long_calls_take() {
    let scenario = sums().at_end(|_, history| panic!("{:?}", history.writes));
    let times = |seed| {
        let script = format!("start the stopwatch with seed {seed}\n{}", "write at node 2: 5\n".repeat(5));
        panic_of(|| scenario.replay(&script)).lines().nth(1).unwrap().to_string()
    };
    assert_eq!(times(1), times(1));
    assert_ne!(times(1), times(2));
}
