//! Measures embedded nodes at default settings, with files and TCP.
//!
//! ```text
//! cargo run --release -p quorate-embedded-bench -- mio|tokio CASE
//! ```
//!
//! | case | file | subject |
//! | --- | --- | --- |
//! | `short`, `long`, `slow` | `overload.rs` | ten times more writes than the cluster can take |
//! | `reads` | `reads.rs` | local reads beside a plain `RwLock`, and writes beside a reader |
//! | `remote [ETCD ETCDBENCH]` | `remote.rs` | a remote client's writes beside local ones, and beside etcd's |
//! | `large plain\|persistent ENTRIES NODES` | `large.rs` | a snapshot, a restart and a new node |
//! | `crowd CLIENTS` | `crowd.rs` | thousands of remote clients through the loss of the leader |
//! | `watchers [ETCD]` | `watchers.rs` | 1,000 watchers of one query, beside etcd's |
//! | `shapes [NAME]` | `shapes.rs` | the memory for commands of 16 MiB |
//! | `first`, `deadlines` | `chores.rs` | the first start of a node; 1,000 deadlines a second |
//!
//! `nodes.rs`, `process.rs` and `etcd.rs` start the nodes, and `map.rs` and `tally.rs` are the states. Memory is measured
//! only on Linux.

mod chores;
mod crowd;
mod etcd;
mod large;
mod map;
mod nodes;
mod overload;
mod process;
mod reads;
mod remote;
#[allow(clippy::disallowed_types, reason = "users put such maps into their commands")]
mod shapes;
#[allow(clippy::disallowed_types, reason = "users put such maps into their commands")]
mod tally;
mod watchers;

use quorate_mio::Threads as Mio;
use quorate_tokio::Tokio;
use tokio::runtime::Runtime;

use crate::nodes::Spawn;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const USAGE: &str = "usage: embedded mio|tokio CASE; benches/embedded/src/main.rs lists the cases";

fn run<D: Spawn>(runtime: &Runtime, case: &[&str]) -> Result<()> {
    match *case {
        [case @ ("short" | "long" | "slow")] => overload::run::<D>(runtime, case),
        ["reads"] => reads::run::<D>(runtime),
        ["remote", ref etcd @ ..] => remote::run::<D>(runtime, etcd),
        ["large", map @ ("plain" | "persistent"), entries, nodes] => {
            large::run::<D>(map == "persistent", entries.parse()?, nodes.parse()?)
        }
        ["crowd", clients] => crowd::run::<D>(runtime, clients.parse()?),
        ["watchers", ref etcd @ ..] => watchers::run::<D>(runtime, etcd.first().copied()),
        ["shapes", ref filter @ ..] => shapes::run::<D>(runtime, &filter.concat()),
        ["first"] => chores::first_start::<D>(runtime),
        ["deadlines"] => chores::deadlines::<D>(runtime),
        ["tally", id, directory, ref addresses @ ..] => {
            tally::serve::<D>(runtime, id.parse()?, directory, addresses)
        }
        ["node", id, directory, ref addresses @ ..] => {
            large::serve::<D>(runtime, id.parse()?, directory, addresses)
        }
        _ => Err(USAGE.into()),
    }
}

fn main() -> Result<()> {
    // Each tokio node gets a worker, as it would have in its own process.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(3).enable_all().build()?;
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["mio", ref case @ ..] => run::<Mio>(&runtime, case),
        ["tokio", ref case @ ..] => run::<Tokio>(&runtime, case),
        _ => Err(USAGE.into()),
    }
}
