//! `quorate bench`: a load generator for any server that speaks RESP.
//!
//! This file parses the flags. The other files are:
//!
//! * `generator.rs`: the event loop that drives all connections. `connection.rs` is one connection, and
//!   `clock.rs` has the clock and a precise timer.
//! * `load.rs`: generates the GET and SET requests, their keys and their schedule.
//! * `collections.rs`: generates the requests of `--command`. `fill.rs` fills their keys before the run.
//! * `measurement.rs`: records latencies, throughput and errors.
//! * `report.rs`: formats the results as text or JSON. `plot.rs` draws them as SVG.

mod clock;
mod collections;
mod connection;
mod fill;
mod generator;
mod load;
mod measurement;
mod plot;
mod report;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use lexopt::{Arg, Parser};

use crate::address;
use crate::cli::connect_flags::{Credentials, print_help};
use crate::cli::{Failure, NOT_DONE, NOT_KNOWN, say};
use crate::flags::{self, LOCAL_NODES, Usage};
use crate::os::process;
use collections::{Command, Rounds};
use generator::Outcome;
use load::{Distribution, Kind, Load, MAX_KEYS, value_of};
use report::Report;

const COMMAND: &str = "bench";

const HELP: &str = "\
usage: quorate bench [--address HOST:PORT,…] [FLAGS]

Sends SET and GET, or commands of collections, to any server that speaks RESP (Quorate, Redis,
Valkey) and measures throughput and latency. If a server replies MOVED, the connection continues at
that address.

commands
  --reads PERCENT        share of GET commands; the others are SET (50)
  --keys N               number of keys, each of 16 bytes, from key:000000000000 (100000)
  --distribution NAME    choice of keys: uniform, zipf (exponent 0.99) or sequential (uniform)
  --value-bytes N        size of a value (100)
  --seed N               the same seed sends the same commands (1)
  --wait REPLICAS        send WAIT REPLICAS 0 after each SET, and count it as done after both replies,
                         for Redis and Valkey: with appendfsync always on every node, the write is
                         then on the disks of the master and of this many replicas

collections
  --command NAME,…       send this command in place of SET and GET; several are sent in turns, with
                         the same key and element. --keys is then 100 by default
                           hset, hget      a field of the hash hsh:…; hset changes its value
                           lpush, lpop     the list lst:…; an empty list ends the measurement
                           lrange          the first 100 elements of that list
                           sadd, srem      a member that the set set:… was not filled with
                           zadd, zscore    a member of the sorted set zst:…; zadd changes its score
  --elements N           elements of each key (1000; for lpop alone 20000). Before the run, a key with
                         another number is deleted and filled. Fields and members have 16 bytes

connections
  --address LIST         servers, as HOST:PORT, each with an equal share of the connections
                         (127.0.0.1:7101)
  --connections N        number of connections (64)
  --pipeline N           maximum commands in flight on each connection (1)
  --rate PER_SECOND      open loop: commands are due at this constant rate, and latency counts from
                         that time, even if no connection was free. Commands that the warm-up could
                         not send are dropped. Without this flag, each reply triggers the next command

duration
  --warm-up SECONDS      time before the measurement (1)
  --seconds N            time of the measurement (10)
  --requests N           measure until this many commands are answered, instead of --seconds

output
  --json                 print a JSON object instead of the table
  --plot FILE.svg        also draw latency percentiles, and throughput over time

To let reads find values, write the keys first:
  quorate bench --reads 0 --distribution sequential --warm-up 0 --keys 100000 --requests 100000

Latency includes commands that were sent during the measurement and answered later. Throughput
counts replies that arrived during the measurement. Error replies are counted separately, by their
first word.

Fields of the JSON object:
  addresses, connections, pipeline, reads_percent, keys, distribution, value_bytes, wait, rate,
  requests, seed, warm_up_seconds; with --command also command and elements
                         the settings
  seconds, interrupted   duration of the measurement, and whether Ctrl-C ended it
  commands, per_second   all commands
  reads, writes          for each: commands, per_second, not_found (null replies), latency_us (mean,
                         p50, p90, p99, p99_9, p99_99 and max in microseconds, or null without
                         commands) and each_second (replies in each second)
  errors                 for each first word: kind, count, outside (of the measurement) and first
                         (the text of the first one)
  behind                 commands of an open loop that were due but not sent within 10 seconds after
                         the end
  unanswered             commands without a reply 10 seconds after the end

Exit codes: 0 measured; 2 a flag is invalid; 3 the server cannot be reached, or no command was done;
4 a connection broke, or commands were not answered.
";

/// Nanoseconds since a run began.
type Nanos = u64;

/// The maximum duration of a run, in seconds: one week.
const MAX_SECONDS: u64 = 7 * 24 * 3600;

/// When the measurement ends: after a number of seconds, or after a number of requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Until {
    Seconds(u64),
    Requests(u64),
}

/// The parsed command line of `quorate bench`.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Options {
    addresses: Vec<String>,
    credentials: Credentials,
    connections: usize,
    pipeline: usize,
    reads: u64,
    /// The collection commands to send instead of GET and SET. Each of their keys is first filled with
    /// `elements` elements.
    commands: Vec<Command>,
    elements: u64,
    keys: u64,
    distribution: Distribution,
    value_bytes: usize,
    /// If set, each write is followed by a `WAIT` for this number of replicas.
    wait: Option<u64>,
    rate: Option<u64>,
    seed: u64,
    warm_up: u64,
    until: Until,
    json: bool,
    plot: Option<PathBuf>,
}

impl Options {
    fn load(&self) -> Load {
        let load =
            Load::new(self.seed, self.reads, self.keys, self.distribution, self.value_bytes, self.wait);
        if self.commands.is_empty() {
            return load;
        }
        load.of_collections(Rounds::new(
            &self.commands,
            self.elements,
            &value_of(self.value_bytes),
            self.wait,
        ))
    }

    /// Returns the comma-separated names given to `--command`, or `None` without that flag.
    fn command_names(&self) -> Option<String> {
        let names: Vec<_> = self.commands.iter().map(|command| command.name.to_lowercase()).collect();
        (!names.is_empty()).then(|| names.join(","))
    }

    fn pops(&self) -> bool {
        self.commands.contains(&Command::LPOP)
    }

    /// Sets the options whose defaults depend on `--command`. `reads`, `keys` and `elements` are the values of
    /// the flags, if they were given.
    fn settle(&mut self, reads: Option<u64>, keys: Option<u64>, elements: Option<u64>) -> Result<(), Usage> {
        if self.commands.is_empty() {
            (self.reads, self.keys) = (reads.unwrap_or(self.reads), keys.unwrap_or(self.keys));
            return elements.map_or(Ok(()), |_| Err(Usage::flag("elements", "needs --command")));
        }
        if reads.is_some() {
            return Err(Usage::flag("reads", "cannot be combined with --command"));
        }
        let reads = self.commands.iter().filter(|command| command.kind == Kind::Read).count();
        self.reads = (100 * reads / self.commands.len()) as u64;
        self.keys = keys.unwrap_or(100);
        self.elements = elements.unwrap_or(if self.commands == [Command::LPOP] { 20_000 } else { 1000 });
        Ok(())
    }
}

pub(super) fn run(parser: Parser) -> Result<(), Failure> {
    let Some(options) = parse(parser)? else {
        print_help(HELP);
        return Ok(());
    };
    let room = process::room_for_clients(options.connections);
    if room < options.connections {
        let what = format!(
            "{} exceeds the number of connections that the system allows ({room})",
            options.connections
        );
        return Err(Usage::flag("connections", what).into());
    }
    let outcome = generator::run(&options)?;
    let report = Report { options: &options, outcome: &outcome };
    say(if options.json { report.json() } else { report.text().trim_end().to_owned() });
    if let Some(file) = &options.plot {
        draw(&report, file)?;
    }
    judge(&report, &outcome)
}

/// Fails if the results are unusable: some commands were never answered, or none completed during the
/// measurement.
fn judge(report: &Report<'_>, outcome: &Outcome) -> Result<(), Failure> {
    let failed = |code, text: &str| Err(Failure::Failed { code, text: text.to_owned() });
    if outcome.unanswered > 0 {
        return failed(NOT_KNOWN, "not all commands were answered");
    }
    if report.commands() == 0 && !outcome.interrupted {
        return failed(NOT_DONE, "no command was done during the measurement");
    }
    Ok(())
}

fn draw(report: &Report<'_>, file: &Path) -> Result<(), Failure> {
    if report.commands() == 0 {
        return Ok(());
    }
    let cannot = |error: &dyn std::fmt::Display| {
        Usage::flag("plot", format_args!("{} cannot be written: {error}", file.display()))
    };
    let picture = plot::draw(report).map_err(|error| cannot(&error))?;
    Ok(std::fs::write(file, picture).map_err(|error| cannot(&error))?)
}

fn parse(mut parser: Parser) -> Result<Option<Options>, Usage> {
    let mut options = Options {
        addresses: Vec::new(),
        credentials: Credentials::default(),
        connections: 64,
        pipeline: 1,
        reads: 50,
        commands: Vec::new(),
        elements: 0,
        keys: 100_000,
        distribution: Distribution::Uniform,
        value_bytes: 100,
        wait: None,
        rate: None,
        seed: 1,
        warm_up: 1,
        until: Until::Seconds(10),
        json: false,
        plot: None,
    };
    let (mut seconds, mut requests) = (None, None);
    let (mut reads, mut keys, mut elements) = (None, None, None);
    let refused = |error: lexopt::Error| Usage::refused(COMMAND, &error);
    while let Some(argument) = parser.next().map_err(refused)? {
        let name = match argument {
            Arg::Long(name) => name.to_owned(),
            Arg::Short('h') => return Ok(None),
            other => return Err(refused(other.unexpected())),
        };
        let name = name.as_str();
        let mut value = || parser.value().map_err(refused);
        match name {
            "help" => return Ok(None),
            "address" => options.addresses = address::connect(name, &flags::text(name, value()?)?)?,
            "connections" => options.connections = flags::number(name, &value()?, 1..=1_000_000)? as usize,
            "pipeline" => options.pipeline = flags::number(name, &value()?, 1..=100_000)? as usize,
            "reads" => reads = Some(flags::number(name, &value()?, 0..=100)?),
            "command" => options.commands = commands(value()?)?,
            "elements" => elements = Some(flags::number(name, &value()?, 1..=MAX_KEYS / 2)?),
            "keys" => keys = Some(flags::number(name, &value()?, 1..=MAX_KEYS)?),
            "distribution" => options.distribution = distribution(value()?)?,
            "value-bytes" => options.value_bytes = flags::bytes(name, &value()?, 1..=512 << 20)? as usize,
            "wait" => options.wait = Some(flags::number(name, &value()?, 1..=1000)?),
            "rate" => options.rate = Some(flags::number(name, &value()?, 1..=1_000_000_000)?),
            "seed" => options.seed = flags::number(name, &value()?, 0..=u64::MAX)?,
            "warm-up" => options.warm_up = flags::number(name, &value()?, 0..=MAX_SECONDS)?,
            "seconds" => seconds = Some(flags::number(name, &value()?, 1..=MAX_SECONDS)?),
            "requests" => requests = Some(flags::number(name, &value()?, 1..=u64::MAX)?),
            "json" => options.json = true,
            "plot" => options.plot = Some(picture(value()?)?),
            _ if Credentials::takes(name) => options.credentials.take(COMMAND, name, &mut parser)?,
            _ => return Err(refused(Arg::Long(name).unexpected())),
        }
    }
    options.settle(reads, keys, elements)?;
    options.until = match (seconds, requests) {
        (Some(_), Some(_)) => {
            return Err(Usage::flag("requests", "cannot be combined with --seconds"));
        }
        (None, Some(requests)) => Until::Requests(requests),
        (seconds, None) => Until::Seconds(seconds.unwrap_or(10)),
    };
    let has_address = !options.addresses.is_empty();
    if !has_address {
        options.addresses.push(LOCAL_NODES[0].into());
    }
    options.credentials.complete(&mut options.addresses, has_address)?;
    Ok(Some(options))
}

fn commands(value: OsString) -> Result<Vec<Command>, Usage> {
    let text = flags::text("command", value)?;
    let find = |name: &str| {
        Command::ALL.into_iter().find(|command| command.name.eq_ignore_ascii_case(name)).ok_or_else(|| {
            let names = Command::ALL.map(|command| command.name.to_lowercase()).join(", ");
            Usage::flag("command", format_args!("'{name}' must be one of {names}"))
        })
    };
    text.split(',').map(find).collect()
}

fn distribution(value: OsString) -> Result<Distribution, Usage> {
    let text = flags::text("distribution", value)?;
    let known = Distribution::NAMES.iter().find(|(name, _)| *name == text);
    known.map(|(_, distribution)| *distribution).ok_or_else(|| {
        let names = Distribution::NAMES.map(|(name, _)| name).join(", ");
        Usage::flag("distribution", format_args!("'{text}' must be one of {names}"))
    })
}

/// Validates the `--plot` path, so that a bad path fails before the run rather than after it.
fn picture(value: OsString) -> Result<PathBuf, Usage> {
    let file = PathBuf::from(value);
    let directory = file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let why = match () {
        () if file.extension().is_none_or(|extension| extension != "svg") => "does not end in .svg",
        () if file.is_dir() => "is a directory",
        () if !directory.is_dir() => "is in a directory that does not exist",
        () => return Ok(file),
    };
    Err(Usage::flag("plot", format_args!("'{}' {why}", file.display())))
}
