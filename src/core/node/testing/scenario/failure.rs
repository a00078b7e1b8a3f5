//! The report of a failed run.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use super::host::Panic;
use super::referee::{Doing, Referee};
use super::run::Run;
use super::script::Line;
use crate::node::testing::notation::{Text, brief, show};
use crate::node::testing::observation::model_in;

/// The names with which the messages of the cluster and of the referee begin.
const CHECKS: [&str; 13] = [
    "determinism",
    "snapshot",
    "upgrade",
    "deadline",
    "encoding",
    "setup",
    "halt",
    "liveness",
    "exactly once",
    "linearizability",
    "state machine safety",
    "election safety",
    "Raft invariant",
];

/// A run that has failed. `Display` and `Debug` both print the cause, and a test that repeats the run.
#[derive(Clone)]
pub struct Failure {
    check: &'static str,
    message: String,
    /// The place in the user's code that has panicked, if any.
    location: String,
    seed: Option<u64>,
    pub(super) lines: Vec<Line>,
    /// The result of each line's call.
    results: Vec<Option<String>>,
    /// What the run did by itself after the last line.
    ending: Option<&'static str>,
    /// Whether the moves have passed when they were made again.
    pub(super) is_elusive: bool,
    /// Whether a command could not be made. No script repeats that.
    pub(super) is_in_generator: bool,
}

impl Failure {
    /// Returns the name of [the check](super::Scenario#checks) that has failed, such as `"invariant"`.
    pub const fn check(&self) -> &str {
        self.check
    }

    /// Returns the seed that has found the failure, or `None` if the moves did not come from a seed.
    pub const fn seed(&self) -> Option<u64> {
        self.seed
    }

    /// Returns the moves, one on each line, for [`Scenario::replay`](super::Scenario::replay).
    pub fn script(&self) -> String {
        let line = |(line, result): (&Line, &Option<String>)| match result {
            Some(result) => format!("{line}  // {result}\n"),
            None => format!("{line}\n"),
        };
        self.lines.iter().zip(self.results.iter().chain(core::iter::repeat(&None))).map(line).collect()
    }

    pub(super) fn new(Panic { message, mut location }: Panic, referee: &Referee, run: Option<&Run>) -> Self {
        let cause = format!("at {location}:\n{message}");
        let own = message
            .split_once(": ")
            .and_then(|(name, rest)| Some((CHECKS.into_iter().find(|it| *it == name)?, rest)));
        let doing = referee.doing.take();
        let is_in_generator = matches!(doing, Some(Doing::Generator));
        let (check, mut message) = match (doing, own) {
            (Some(Doing::Change(node, change)), _) => {
                ("panic", format!("node {node} panics in {change}, {cause}"))
            }
            (Some(Doing::Queries(node, change)), _) => {
                ("panic", format!("node {node} panics in a query or a snapshot after {change}, {cause}"))
            }
            (Some(Doing::Invariant(node, change, snapshot)), _) => {
                let state = model_in(&snapshot).map(|it| format!("\nThe state is {}", brief(Text(&it))));
                (
                    "invariant",
                    format!("node {node} breaks it after {change}, {cause}{}", state.unwrap_or_default()),
                )
            }
            (Some(Doing::Read(node, query)), _) => {
                ("panic", format!("node {node} panics in the query {}, {cause}", show(&query)))
            }
            (Some(Doing::AtEnd), _) => ("at end", format!("the check fails {cause}")),
            (_, Some((check, rest))) => {
                location.clear();
                (check, rest.trim_end().to_string())
            }
            (Some(Doing::Generator), None) => ("panic", format!("the generator of commands panics {cause}")),
            (None, None) => ("panic", cause),
        };
        message.extend(referee.loss());
        let lines = run.iter().flat_map(|run| {
            run.lines.iter().map(|(line, call)| (line.clone(), call.and_then(|it| run.result(it))))
        });
        let (lines, results) = lines.unzip();
        let ending = run.filter(|it| it.is_ending && check != "at end").map(|run| match run.is_upgraded() {
            true => "all faults end, and the nodes catch up",
            false => "all faults end, and the new build is rolled out, back and out again",
        });
        Self {
            check,
            message,
            location,
            seed: None,
            lines,
            results,
            ending,
            is_elusive: false,
            is_in_generator,
        }
    }

    pub(super) fn found_by(self, seed: u64) -> Self {
        Self { seed: Some(seed), ..self }
    }

    /// Returns whether both failures show the same bug, as far as that can be told.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        (self.check, &self.location) == (other.check, &other.location)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: {}\n", self.check, self.message)?;
        if let Some(seed) = self.seed {
            write!(f, "Seed {seed} has found this. ")?;
        }
        if self.is_in_generator {
            return Ok(());
        } else if self.is_elusive {
            write!(f, "These moves do not fail every time, so the state depends on more than its log. ")?;
        }
        let script = self.script();
        let fence = (1..).map(|count| "#".repeat(count)).find(|it| !script.contains(it)).unwrap_or_default();
        writeln!(f, "This test repeats the moves, if `scenario()` returns your scenario:\n")?;
        writeln!(f, "#[test]\nfn regression() {{\n    scenario().replay(r{fence}\"")?;
        script.lines().try_for_each(|line| writeln!(f, "        {line}"))?;
        self.ending.iter().try_for_each(|it| writeln!(f, "        // Then {it}."))?;
        writeln!(f, "    \"{fence});\n}}")
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl core::error::Error for Failure {}

/// Names the first field that differs between the `{:#?}` texts of a state and of its copy. A field that serde skips
/// shows nowhere else. The lines are compared as a set, because the order of a `HashMap` means nothing.
pub(super) fn lost_field(original: &str, copy: &str) -> Option<String> {
    let kept: BTreeSet<_> = lines_with_fields(copy).collect();
    let (path, _) =
        lines_with_fields(original).find(|it| !kept.contains(it)).filter(|it| !it.0.is_empty())?;
    Some(format!(
        "\nThis happens after a snapshot was loaded, which does not bring back `state{path}`. If that field has \
         #[serde(skip)], remove the attribute, or rebuild the field in Model::AFTER_LOAD."
    ))
}

/// Returns each line with the names of the fields that enclose it, such as `.orders.count`.
fn lines_with_fields(text: &str) -> impl Iterator<Item = (String, &str)> {
    let mut fields: Vec<(usize, &str)> = Vec::new();
    text.lines().map(move |line| {
        let depth = line.len() - line.trim_start().len();
        let name = line[depth..].split_once(": ").map(|it| it.0);
        fields.retain(|it| it.0 < depth);
        fields.extend(
            name.filter(|it| it.chars().all(|it| it.is_alphanumeric() || it == '_')).map(|it| (depth, it)),
        );
        (fields.iter().flat_map(|it| [".", it.1]).collect(), line)
    })
}
