//! Explains a simulated run to a developer: shrinks a failed run, prints its timeline, and writes the run as
//! NDJSON or as a web page.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate::raft::NodeId;
use quorate::sim::of_store::{run_recorded, shrink};
use quorate::sim::trace::{RunFacts, render_html, timeline, write_ndjson};
use quorate::sim::{Plan, Report};

use super::{FOUND, Failure, Options};
use crate::cli::say;

/// The time limit for shrinking a failed run.
const SHRINKING: Duration = Duration::from_secs(120);

/// Shrinks a failed run unless `--no-shrink` was given, and prints its timeline. Returns the error, which
/// includes the command that reproduces the run.
pub(super) fn failure(options: &Options, report: &Report) -> Failure {
    let mut plan = options.plan(report.seed);
    let what = report.violation.as_ref().map(ToString::to_string).unwrap_or_default();
    if options.shrinks {
        let until = Instant::now() + SHRINKING;
        let seed = report.seed;
        if let Some(shrunk) = shrink(&plan, seed, &mut || Instant::now() < until) {
            say(format_args!(
                "made smaller in {} runs: {} nodes, {} faults, {} operator actions, {} clients, {:.1} s",
                shrunk.tried,
                shrunk.plan.nodes,
                shrunk.plan.faults.len(),
                shrunk.plan.errands.len(),
                shrunk.plan.clients.len(),
                shrunk.report.simulated as f64 / 1e6,
            ));
            plan = shrunk.plan;
        }
    }
    let told = tell(options, &plan);
    let text = format!("{what}\nto replay: {}", options.replay(report.seed));
    match told {
        Ok(()) => Failure::Failed { code: FOUND, text },
        Err(failure) => failure,
    }
}

/// Runs `plan` again with recording enabled. Prints the timeline if the run fails, and writes the `--trace` and
/// `--html` files if requested.
pub(super) fn tell(options: &Options, plan: &Plan) -> Result<(), Failure> {
    let report = run_recorded(plan);
    let facts = RunFacts {
        seed: plan.seed,
        profile: plan.profile.name().into(),
        replay: options.replay(plan.seed),
        nodes: (1..=plan.nodes).map(NodeId).collect(),
        forgotten: report.forgotten,
        violation: report.violation.clone(),
    };
    if report.violation.is_some() {
        say(timeline(&facts, &report.trace, None));
    }
    if let Some(file) = &options.trace {
        let mut lines = String::new();
        // Writing to a `String` cannot fail.
        let _ = write_ndjson(&facts, &report.trace, &mut lines);
        write(file, &lines)?;
    }
    if let Some(file) = &options.html {
        write(file, &render_html(&facts, &report.trace))?;
    }
    Ok(())
}

fn write(file: &Path, text: &str) -> Result<(), Failure> {
    fs::write(file, text).map_err(|error| Failure::Failed {
        code: crate::cli::NOT_DONE,
        text: format!("{} cannot be written: {error}", file.display()),
    })
}
