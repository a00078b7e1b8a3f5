//! Tests of `Scenario`, written as its users write theirs.
//!
//! `QUORATE_SEEDS=10000` sets the number of seeds that each correct state must pass, and `--nocapture` shows the
//! failures of the others.
#![allow(clippy::disallowed_types, reason = "users have hash maps in their states")]

mod calls;
mod coordination;
mod database;
#[path = "../effort/mod.rs"]
mod effort;
mod fuzzing;
mod gallery;
mod long;
mod migrations;
mod releases;
mod reports;
mod stopwatch;
mod upgrades;

use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_core::node::testing::{Failure, Scenario};

/// Implements `Model` for a type whose query `()` returns the default reply.
macro_rules! model {
    ([$($generics:tt)*] $state:ty, $command:ty => $reply:ty, $($items:tt)*) => {
        impl<$($generics)*> quorate_core::Model for $state {
            type Command = $command;
            type Query = ();
            type Reply = $reply;
            fn query(&self, _: quorate_core::Context, (): ()) -> $reply {
                Default::default()
            }
            $($items)*
        }
    };
}
use model;

fn panic_of(run: impl FnOnce()) -> String {
    let payload = catch_unwind(AssertUnwindSafe(run)).expect_err("a panic");
    payload
        .downcast_ref::<String>()
        .cloned()
        .or(payload.downcast_ref::<&str>().map(|it| it.to_string()))
        .unwrap()
}

/// Expects that the default runner finds a short script, and that the script repeats the failure.
#[track_caller]
fn finds<S>(scenario: Scenario<S>, check: &str, words: &str) -> Failure {
    let failure = scenario.find().expect("the mistake is found");
    let moves = failure.script().lines().count();
    println!(
        "{}: seed {:?}, {moves} moves\n{failure}",
        std::thread::current().name().unwrap(),
        failure.seed()
    );
    assert!(failure.check() == check && failure.to_string().contains(words) && moves <= 12, "{failure}");
    assert!(panic_of(|| scenario.replay(&failure.script())).starts_with(check));
    failure
}

#[track_caller]
fn passes<S>(scenario: Scenario<S>) {
    // Seed 0 has the longest run.
    scenario.seeds(u64::from(!effort::is_thorough())..effort::seed_count(3, 12)).run();
}
