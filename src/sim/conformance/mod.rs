//! Ready-made tests for the parts that a user of the library implements: a state machine ([`check_machine`],
//! [`hunt`]) and a disk ([`check_disk`]).
//!
//! ```
//! use quorate::app::{Answer, App, AppState, Call, Command};
//! use quorate::sim::{check_machine, hunt, lines, requests};
//!
//! #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
//! struct Counter(i64);
//!
//! impl App for Counter {
//!     const COMMANDS: &'static [Command<Self>] = &[Command::write("ADD", 2, Self::add)];
//! }
//!
//! impl Counter {
//!     fn add(&mut self, call: &Call<'_>) -> Answer {
//!         self.0 += call.int(1)?;
//!         Ok(self.0.into())
//!     }
//! }
//!
//! let draw = || lines::<Counter>(|rng| format!("ADD {}", rng.below(100)));
//! check_machine::<AppState<Counter>>(draw());
//! hunt(2, || requests::<AppState<Counter>>(draw()));
//! ```
//!
//! On failure, each function panics with the cause and a suggested fix, so one call can be the whole body of a
//! `#[test]`.
//!
//! By default, `hunt` compares the replies with those of the state machine itself. To compare them with a
//! specification, write a [`Model`](super::check::Model).
//!
//! The checks of a single machine and of a disk are in [`quorate_core::contract`].
//! `tests.rs` verifies that the checks detect deliberately broken implementations.
//!
//! This file has `hunt`, which runs the state machine in simulated clusters with faults.

#[cfg(test)]
mod tests;

pub use quorate_core::contract::check_disk;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};
use std::{env, thread};

use quorate_core::internal::{Aids, check_machine_with};

use super::check::Itself;
use super::cluster::Violation;
use super::faults::Plan;
use super::run::{run, run_recorded};
use super::shrink::shrink;
use super::trace::{RunFacts, timeline};
use super::workload::{Requests, Workload};
use crate::gateway::Service;
use crate::kv::Call;
use crate::raft::NodeId;
use crate::redis::resp::split_inline;
use crate::replica::{Request, StateMachine};
use crate::rng::Rng;

/// The length of each run of `hunt`, in simulated seconds.
const SECONDS: u64 = 60;

/// The maximum wall-clock time spent shrinking a failed run. The crate's own tests use a short limit, because
/// they only need a failure report, not a minimal run.
const SHRINKING: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 30 });

/// The environment variable that makes `hunt` run only the given seed, to reproduce a failure.
const SEED: &str = "QUORATE_SEED";

/// Checks that a state machine is deterministic, restores correctly from its snapshots, handles arbitrary bytes
/// without a panic, makes progress when an expiry time is due, and has a cheap digest.
///
/// `draw` generates random client requests, both writes and reads.
///
/// # Panics
///
/// Panics if the state machine breaks a rule. The message names the rule and suggests a fix.
pub fn check_machine<S: StateMachine>(draw: impl FnMut(&mut Rng) -> Request) {
    let aids = Aids {
        pause: || thread::sleep(Duration::from_millis(5)),
        time: |work| {
            let begun = Instant::now();
            work();
            begun.elapsed()
        },
        survives: |work| catch_unwind(AssertUnwindSafe(work)).is_ok(),
    };
    check_machine_with::<S>(draw, aids);
}

/// Turns a generator of command lines, written as for `redis-cli`, into a generator of requests to the service
/// `S`.
///
/// # Panics
///
/// The returned generator panics if a line has an unclosed quote or the service fails to parse it. Such a line
/// would never reach the state machine, so it would test nothing.
pub fn lines<S: Service>(mut draw: impl FnMut(&mut Rng) -> String) -> impl FnMut(&mut Rng) -> Request {
    move |rng| {
        let line = draw(rng);
        let mut words = Vec::new();
        assert!(split_inline(&line.clone().into(), &mut words), "'{line}' has a quote without its end");
        let number = rng.next_u64();
        match S::commands().parse(&words, || number) {
            Ok(Call::Write(command)) => Request::Write(command),
            Ok(Call::Read(query)) => Request::Read(query),
            Err(error) => panic!("'{line}' is refused before it is sent: {error}"),
        }
    }
}

/// Builds a workload for [`hunt`] from `draw`, which generates the next request of a client.
///
/// The cluster's replies are compared with those of a single instance of `S` that applies the committed log. To
/// also check the state machine's own logic, give [`Requests`] an independent model.
pub fn requests<S: StateMachine>(
    mut draw: impl FnMut(&mut Rng) -> Request,
) -> impl Workload<Machine = S, Model = Itself<S>> {
    Requests::<S, _, _>::of_itself(move |_, rng: &mut Rng| draw(rng))
}

/// Runs simulated clusters with injected faults, and checks that no guarantee is violated. `workload` creates
/// the clients' workload for each run, for example with [`requests`].
///
/// There are `runs` runs. Each uses a different seed and simulates one minute.
///
/// # Panics
///
/// Panics if a run violates a guarantee. The failing run is shrunk first. The message contains its timeline and
/// the environment variable that reproduces it.
pub fn hunt<W: Workload>(runs: u64, workload: impl Fn() -> W) {
    let only = env::var(SEED).ok().and_then(|seed| seed.parse::<u64>().ok());
    let seeds = only.map_or(1..=runs, |seed| seed..=seed);
    for seed in seeds {
        let plan = Plan::draw(seed, None, None, SECONDS);
        if let Some(violation) = run(&plan, workload()).violation {
            panic!("{}", story(&plan, &workload, violation));
        }
    }
}

/// Builds the failure report of `hunt`: shrinks the failing plan, runs it again with tracing, and formats the
/// timeline, the violation, advice and the command that reproduces it.
fn story<W: Workload>(plan: &Plan, workload: impl Fn() -> W, first: Violation) -> String {
    let until = Instant::now() + SHRINKING;
    let shrunk = shrink(plan, &workload, || Instant::now() < until);
    let plan = shrunk.map_or_else(|| plan.clone(), |shrunk| shrunk.plan);
    let report = run_recorded(&plan, workload());
    let (violation, cure) = match report.violation {
        Some(violation) => (violation, CURE),
        None => (first, CURE_FOR_CHANCE),
    };
    let facts = RunFacts {
        seed: plan.seed,
        profile: plan.profile.name().into(),
        replay: format!("{SEED}={} cargo test", plan.seed),
        nodes: (1..=plan.nodes).map(NodeId).collect(),
        forgotten: report.forgotten,
        violation: Some(violation.clone()),
    };
    let story = timeline(&facts, &report.trace, None);
    format!("{story}\n{violation}\n{cure}\nto repeat it: {}", facts.replay)
}

/// The debugging advice that is printed for a reproducible violation.
const CURE: &str = "Run check_machine on the state machine: one that is not deterministic, or whose snapshots leave \
                    something out, breaks promises like this one. If the workload has a model of its own, compare \
                    the two. If both are right, it is a defect of quorate: please report it.";

/// The debugging advice that is printed if the same run does not fail a second time. The library is
/// deterministic, so the nondeterminism must come from the user's code.
const CURE_FOR_CHANCE: &str = "Run check_machine on the state machine: the same run did not fail again, so something in it \
                               depends on a clock, on random numbers or on the order of a HashMap. The story is that \
                               of the second run.";
