//! Compares the writes a second of `quorate-tokio` and of openraft, which replicate the same store.
//!
//! ```text
//! cargo run --release --manifest-path benches/openraft/Cargo.toml -- --help
//! ```
//!
//! Three nodes and their callers share one tokio runtime with two workers. Each caller is a task that sends
//! the leader a `Put`, waits for the reply, and sends the next. Every measurement has a fresh runtime, fresh
//! nodes and a fresh directory. The libraries take turns, so that a busy machine slows both alike.
//!
//! | mode | Quorate | openraft |
//! | --- | --- | --- |
//! | `memory` | `memory::Disk`, `memory::Network` | entries in a queue, direct calls |
//! | `files` | `Files`, `Tcp` on loopback | a file with group commit and fdatasync, TCP on loopback |
//! | `sqlite` | as `files`, with the SQLite state of `examples/databases` | as `files`, with the same state |
//!
//! # What differs
//!
//! openraft leaves the log and the network to its user, so its figures also measure the ones in this crate.
//!
//! * Quorate runs each write exactly once, through a session. openraft has no sessions, so a caller that
//!   retried a write could run it twice.
//! * Quorate serializes commands and replies as CBOR, and frames and checksums its messages and log records,
//!   even in memory. In memory, openraft clones Rust values and serializes only snapshots. With files it uses
//!   postcard, a more compact format than CBOR, and no checksums.
//! * Quorate's log is made for recovery, and reuses its space. openraft's log here is never read back, and only
//!   grows. Quorate writes with `O_DIRECT` where it can, and openraft's log goes through the page cache.
//! * Quorate takes a snapshot after 64 MiB of log, and openraft after 64 MiB of keys and values, which is a
//!   little later. A short measurement may end before the first snapshot.
//! * With SQLite, both insert a batch of rows and their position in one unsynced transaction, on a blocking thread.
//!   Quorate also stores its sessions there, and syncs the database after each 8 MiB of log. openraft never does.
//! * A read of openraft is only its `ensure_linearizable`. Quorate also reads the state, through a `ModelReader`.
//! * Quorate gathers concurrent calls by itself. *Gathered* openraft gets the same from `with_openraft/gathered.rs`.
//! * With `--at all`, Quorate's followers forward the calls. openraft cannot, so its callers stay at the leader.
//! * Quorate has its default settings. `with_openraft::config` gives the reasons for openraft's.
//! * Quorate pipelines its appends. openraft can too, with `--appends pipelined`. The default is one request at
//!   a time, because the larger batches make openraft faster on two cores. Try both on another machine.
//!
//! Both use the system's allocator. The CPU time is that of the whole process: three nodes, their disk
//! threads and the callers, in user and kernel mode.
//!
//! # The files
//!
//! | files | purpose |
//! | --- | --- |
//! | `options`, `report` | the command line; the table |
//! | `delay` | a long round trip between the nodes |
//! | `store` | the replicated state |
//! | `sqlite` | the statements of the mode `sqlite`, and one plain database that syncs each insert |
//! | `measure` | the callers, the clocks, and the check of one measurement |
//! | `with_quorate`, `with_openraft` | a cluster of each library |
#![forbid(unsafe_code)]

mod delay;
mod measure;
mod options;
mod report;
mod sqlite;
mod store;
mod with_openraft;
mod with_quorate;

use std::process::ExitCode;

use quorate_mio::Threads as Mio;
use quorate_tokio::Tokio;

use crate::measure::measure;
use crate::options::{Library, Mode, Options, USAGE};
use crate::report::Row;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments.iter().any(|argument| argument == "--help") {
        println!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    match Options::parse(&arguments).and_then(|options| run(&options)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs all measurements, and prints each row of the result table as soon as it is complete.
fn run(options: &Options) -> Result<()> {
    println!("{}", report::HEADER);
    for &mode in &options.modes {
        for &callers in &options.callers {
            println!("{}", measure_row(options, mode, callers)?);
        }
    }
    Ok(())
}

fn measure_row(options: &Options, mode: Mode, callers: usize) -> Result<Row> {
    let [quorate, openraft, gathered, plain, mio] = Default::default();
    let mut row = Row { mode, callers, quorate, openraft, gathered, plain, mio };
    let mut order = options.libraries.clone();
    for _ in 0..options.rounds {
        for &library in &order {
            let (samples, measure): (_, fn(&Options, Mode, usize) -> _) = match (library, mode) {
                (Library::Quorate, Mode::Sqlite) => (&mut row.quorate, measure::<with_quorate::Databases>),
                (Library::Quorate, _) => (&mut row.quorate, measure::<with_quorate::Nodes<Tokio>>),
                (Library::Mio, Mode::Files) => (&mut row.mio, measure::<with_quorate::Nodes<Mio>>),
                (Library::Openraft, _) => (&mut row.openraft, measure::<with_openraft::Nodes>),
                (Library::Gathered, _) => (&mut row.gathered, measure::<with_openraft::Gathered>),
                (Library::Plain, Mode::Sqlite) => (&mut row.plain, measure::<sqlite::Plain>),
                (Library::Plain | Library::Mio, _) => continue,
            };
            let sample = measure(options, mode, callers);
            samples.push(sample.map_err(|error| format!("{library:?}, {mode}, {callers} callers: {error}"))?);
        }
        // The library that runs second inherits a warm heap and a busy disk, so the order alternates.
        order.reverse();
    }
    Ok(row)
}
