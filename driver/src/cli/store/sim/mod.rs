//! `quorate sim`: tests whole clusters under injected faults, in simulated time. Runs are deterministic, so any
//! failure can be reproduced from its seed.
//!
//! This file parses the flags and selects a mode:
//!
//! * `runs.rs`: random runs, the default. `story.rs` shrinks a failed run and writes its trace.
//! * `lab.rs`: `--lab`, the tests of the MIT Raft lab.
//! * `series.rs`: `--lifetimes`, `--shards`, `--comeback` and `--server`.
//! * `exhaustive.rs`: `--exhaustive`, which explores every interleaving.
//! * `planted.rs`: `--planted`, which checks that deliberately planted bugs are detected.
//!
//! `workers.rs` spreads the seeds over threads.

mod exhaustive;
mod lab;
#[cfg(feature = "planted-bugs")]
mod planted;
mod runs;
mod series;
mod story;
mod workers;

use std::ffi::OsString;
use std::path::PathBuf;

use lexopt::prelude::*;
use quorate::sim::{Plan, Profile};

use crate::cli::Failure;
use crate::flags::{self, Usage};

const HELP: &str = "\
Runs whole clusters in simulation, with the same nodes, directories, gateways and clerks as in
production. The simulated network loses and reorders messages, disks fail, and processes crash at any
time. The same seed always gives the same run.

usage: quorate sim [--seed N] [--runs N] [FLAGS]     random runs
       quorate sim --lab [--seeds N] [NAME …]        the tests of the MIT lab
       quorate sim --lifetimes [--seeds N]           whether keys live as long as was asked, with wrong clocks
       quorate sim --shards [--seeds N]              slots move between groups under all faults
       quorate sim --comeback [--seeds N]            nodes catch up, scrub their files and repair themselves
       quorate sim --server [--seeds N]              the whole server: users, scripts, subscribers, limits and
                                                     restores (--scripts is the same)
       quorate sim --exhaustive [--nodes N]          every interleaving of a few cores
       quorate sim --planted [--seeds N] [NAME …]    known bugs, which the checkers must find (needs a
                                                     build with --features planted-bugs); with the
                                                     name 'none', no bug, and nothing may be found

random runs
  --seed N          run this seed, or with --runs, start with it (1)
  --runs N          number of runs
  --nodes N         1 to 9 nodes (depends on the seed)
  --seconds N       simulated seconds of each run (600)
  --profile NAME    calm, lab, wild, disk, churn (depends on the seed), or set-back
  --no-shrink       do not reduce a failed run to a smaller one
  --trace FILE      write all events of the run to FILE, as NDJSON
  --html FILE       write the run to FILE, as a web page
                    (after a failure, --trace and --html write the reduced run)

the lab
  --markdown        print a table in Markdown, with the figures of the lab's own code beside ours

all of them
  --jobs N          number of parallel runs (number of processors)
  --seeds N         seeds for each lab test, --lifetimes and --server (1000); maximum seeds for
                    each planted bug (10000)
  --depth N         maximum steps of an exploration (no limit)

Exit code 1 means that a run failed.
";

/// The exit code when the simulation finds a failure.
const FOUND: u8 = 1;

/// The kind of simulation that the flags select.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Runs,
    Lab,
    Lifetimes,
    Server,
    Shards,
    Comeback,
    Exhaustive,
    Planted,
}

/// The parsed command line of `quorate sim`.
#[derive(Debug, Clone)]
struct Options {
    mode: Mode,
    seed: u64,
    runs: Option<u64>,
    jobs: usize,
    nodes: Option<u64>,
    seconds: u64,
    profile: Option<Kind>,
    shrinks: bool,
    trace: Option<PathBuf>,
    html: Option<PathBuf>,
    seeds: Option<u64>,
    depth: Option<u32>,
    markdown: bool,
    names: Vec<String>,
}

/// The fault profile of a random run, as chosen with `--profile`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Of(Profile),
    /// The `set-back` profile, in which disks are rolled back to an earlier state or copied.
    SetBack,
}

impl Kind {
    const fn name(self) -> &'static str {
        match self {
            Self::Of(profile) => profile.name(),
            Self::SetBack => "set-back",
        }
    }

    fn all() -> impl Iterator<Item = Self> {
        Profile::ALL.into_iter().map(Self::Of).chain([Self::SetBack])
    }
}

impl Options {
    fn plan(&self, seed: u64) -> Plan {
        match self.profile {
            Some(Kind::SetBack) => Plan::set_back(seed, self.nodes, self.seconds),
            Some(Kind::Of(profile)) => Plan::draw(seed, Some(profile), self.nodes, self.seconds),
            None => Plan::draw(seed, None, self.nodes, self.seconds),
        }
    }

    /// Returns the command line that reproduces the run with `seed`.
    fn replay(&self, seed: u64) -> String {
        let mut argv = vec![format!("quorate sim --seed {seed} --seconds {}", self.seconds)];
        argv.extend(self.nodes.map(|nodes| format!("--nodes {nodes}")));
        argv.extend(self.profile.map(|profile| format!("--profile {}", profile.name())));
        argv.join(" ")
    }
}

pub(super) fn run(parser: lexopt::Parser) -> Result<(), Failure> {
    let Some(options) = parse(parser)? else {
        crate::cli::print(HELP);
        return Ok(());
    };
    match options.mode {
        Mode::Runs => runs::run(&options),
        Mode::Lab => lab::run(&options),
        Mode::Lifetimes => series::run("lifetimes", quorate::sim::lifetimes::run, &options),
        Mode::Shards => series::run("shards", quorate::sim::shards::run, &options),
        Mode::Comeback => series::run("comeback", quorate::sim::comeback::run, &options),
        Mode::Server => series::run("server", quorate::sim::server::run, &options),
        Mode::Exhaustive => exhaustive::run(&options),
        #[cfg(feature = "planted-bugs")]
        Mode::Planted => planted::run(&options),
        #[cfg(not(feature = "planted-bugs"))]
        Mode::Planted => Err(Usage("--planted needs a build with --features planted-bugs".into()).into()),
    }
}

fn parse(mut parser: lexopt::Parser) -> Result<Option<Options>, Usage> {
    let mut options = Options {
        mode: Mode::Runs,
        seed: 1,
        runs: None,
        jobs: std::thread::available_parallelism().map_or(1, usize::from),
        nodes: None,
        seconds: 600,
        profile: None,
        shrinks: true,
        trace: None,
        html: None,
        seeds: None,
        depth: None,
        markdown: false,
        names: Vec::new(),
    };
    let refused = |error: lexopt::Error| Usage::refused("sim", &error);
    while let Some(argument) = parser.next().map_err(refused)? {
        let name = match argument {
            Long(name) => name.to_owned(),
            Short('h') => return Ok(None),
            Value(name) => {
                options.names.push(flags::text("name", name)?);
                continue;
            }
            other => return Err(refused(other.unexpected())),
        };
        let mut value = || parser.value().map_err(refused);
        match name.as_str() {
            "help" => return Ok(None),
            "lab" => options.mode = Mode::Lab,
            "lifetimes" => options.mode = Mode::Lifetimes,
            "shards" => options.mode = Mode::Shards,
            "comeback" => options.mode = Mode::Comeback,
            "server" | "scripts" => options.mode = Mode::Server,
            "exhaustive" => options.mode = Mode::Exhaustive,
            "planted" => options.mode = Mode::Planted,
            "markdown" => options.markdown = true,
            "no-shrink" => options.shrinks = false,
            "seed" => options.seed = flags::number("seed", &value()?, 0..=u64::MAX)?,
            "runs" => options.runs = Some(flags::number("runs", &value()?, 1..=1_000_000_000)?),
            "jobs" => options.jobs = flags::number("jobs", &value()?, 1..=1024)? as usize,
            "nodes" => options.nodes = Some(flags::number("nodes", &value()?, 1..=9)?),
            "seconds" => options.seconds = flags::number("seconds", &value()?, 1..=1_000_000)?,
            "seeds" => options.seeds = Some(flags::number("seeds", &value()?, 1..=1_000_000_000)?),
            "depth" => options.depth = Some(flags::number("depth", &value()?, 1..=1_000_000)? as u32),
            "profile" => options.profile = Some(profile(value()?)?),
            "trace" => options.trace = Some(value()?.into()),
            "html" => options.html = Some(value()?.into()),
            _ => return Err(refused(Long(&name).unexpected())),
        }
    }
    if matches!(options.mode, Mode::Runs | Mode::Lifetimes | Mode::Server | Mode::Shards | Mode::Comeback)
        && !options.names.is_empty()
    {
        return Err(Usage(format!("there is nothing to name here: '{}'", options.names.join(" "))));
    }
    Ok(Some(options))
}

fn profile(value: OsString) -> Result<Kind, Usage> {
    let text = flags::text("profile", value)?;
    Kind::all().find(|kind| kind.name() == text).ok_or_else(|| {
        let names: Vec<_> = Kind::all().map(Kind::name).collect();
        Usage::flag("profile", format_args!("'{text}' is none of {}", names.join(", ")))
    })
}
