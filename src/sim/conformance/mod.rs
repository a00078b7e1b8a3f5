//! Tests for what you bring yourself, each in one call: a state machine ([`check_machine`],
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
//! They panic with the cause and what to mend, so each is the whole body of a `#[test]`.

mod disk;
mod machine;
#[cfg(test)]
mod tests;

pub use disk::check_disk;
pub use machine::check_machine;

use std::env;
use std::time::{Duration, Instant};

use super::check::Itself;
use super::cluster::Violation;
use super::faults::Plan;
use super::run::{run, run_recorded};
use super::shrink::shrink;
use super::trace::{RunFacts, timeline};
use super::workload::{Requests, Workload};
use crate::codec::resp::split_inline;
use crate::gateway::Service;
use crate::kv::Call;
use crate::raft::NodeId;
use crate::replica::{Request, StateMachine};
use crate::rng::Rng;

/// Simulated seconds of a run.
const SECONDS: u64 = 60;

/// How long a failed run is made smaller, at most. Our own tests only need a story.
const SHRINKING: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 30 });

/// The variable that names the only seed to run.
const SEED: &str = "QUORATE_SEED";

/// Turns command lines, as one would type them into `redis-cli`, into requests to a service.
///
/// # Panics
///
/// The service refuses a line before it is sent. That would test nothing.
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

/// The clients of a state machine, for [`hunt`]: `draw` returns what they ask next. The replies are
/// compared with those of one machine that runs the log. To judge the machine itself as well, give
/// [`Requests`] a model.
pub fn requests<S: StateMachine>(
    mut draw: impl FnMut(&mut Rng) -> Request,
) -> impl Workload<Machine = S, Model = Itself<S>> {
    Requests::<S, _, _>::of_itself(move |_, rng: &mut Rng| draw(rng))
}

/// Runs whole clusters in simulation, with faults, until a promise is broken. `workload` is what their
/// clients do, such as [`requests`].
///
/// Each of `runs` simulates a minute with other faults.
///
/// # Panics
///
/// A promise is broken. The run is made smaller first. The message has its story, and the variable that
/// repeats it.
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

/// What went wrong, as shortly as it can be told.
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

/// What to look at first.
const CURE: &str = "Run check_machine on the state machine: one that is not deterministic, or whose snapshots leave \
                    something out, breaks promises like this one. If the workload has a model of its own, compare \
                    the two. If both are right, it is a defect of quorate: please report it.";

/// What to look at if the same run does not fail again. The library itself knows no chance.
const CURE_FOR_CHANCE: &str = "Run check_machine on the state machine: the same run did not fail again, so something in it \
                               depends on a clock, on random numbers or on the order of a HashMap. The story is that \
                               of the second run.";

/// A random request as text, for messages.
fn shown(bytes: &[u8], words: Vec<bytes::Bytes>) -> String {
    if words.is_empty() {
        return format!("'{}'", bytes.escape_ascii());
    }
    let words: Vec<String> = words.iter().map(|word| word.escape_ascii().to_string()).collect();
    format!("'{}'", words.join(" "))
}
