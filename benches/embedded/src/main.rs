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
//! | `remote` | `remote.rs` | a remote client's writes beside local ones |
//! | `features [ROW]` | `features.rs` | each kind of call through each interface, with five values |
//! | `etcd ETCD put\|get\|watch` | `beside_etcd.rs` | remote clients of `Kv` beside those of etcd |
//! | `large plain\|persistent ENTRIES NODES` | `large.rs` | a snapshot, a restart and a new node |
//! | `crowd CLIENTS` | `crowd.rs` | thousands of remote clients through the loss of the leader |
//! | `watchers` | `watchers.rs` | writes beside 1,000 watchers of one query |
//! | `shapes [NAME]` | `shapes.rs` | the memory for commands of 16 MiB |
//! | `first`, `deadlines` | `chores.rs` | the first start of a node; 1,000 deadlines a second |
//!
//! `nodes.rs`, `process.rs`, `cluster.rs` and `etcd.rs` start the nodes, and `map.rs` and `tally.rs` are the states. Memory
//! and processor time are measured only on Linux.

mod beside_etcd;
mod chores;
mod cluster;
mod crowd;
mod etcd;
mod features;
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

use quorate_core::Kv;
use quorate_mio::Threads as Mio;
use quorate_tokio::Tokio;
use tokio::runtime::Runtime;

use crate::nodes::Spawn;
use crate::tally::Tally;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const USAGE: &str = "usage: embedded mio|tokio CASE; benches/embedded/src/main.rs lists the cases";

fn run<D: Spawn>(runtime: &Runtime, case: &[&str]) -> Result<()> {
    match *case {
        [case @ ("short" | "long" | "slow")] => overload::run::<D>(runtime, case),
        ["reads"] => reads::run::<D>(runtime),
        ["features", ref filter @ ..] => features::run::<D>(runtime, &filter.concat()),
        ["remote"] => remote::run::<D>(runtime),
        ["etcd", server, work] => beside_etcd::run::<D>(runtime, server, work),
        ["large", map @ ("plain" | "persistent"), entries, nodes] => {
            large::run::<D>(map == "persistent", entries.parse()?, nodes.parse()?)
        }
        ["crowd", clients] => crowd::run::<D>(runtime, clients.parse()?),
        ["watchers"] => watchers::run::<D>(runtime),
        ["shapes", ref filter @ ..] => shapes::run::<D>(runtime, &filter.concat()),
        ["first"] => chores::first_start::<D>(runtime),
        ["deadlines"] => chores::deadlines::<D>(runtime),
        ["tally", id, directory, ref addresses @ ..] => {
            cluster::serve::<Tally, D>(runtime, id.parse()?, directory, addresses)
        }
        ["kv", id, directory, ref addresses @ ..] => {
            cluster::serve::<Kv, D>(runtime, id.parse()?, directory, addresses)
        }
        ["node", id, directory, ref addresses @ ..] => {
            large::serve::<D>(runtime, id.parse()?, directory, addresses)
        }
        _ => Err(USAGE.into()),
    }
}

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    // Each tokio node gets a worker, as it would have in its own process. Beside etcd, which has a thread for each
    // processor, all processes have tokio's default, which is the same.
    if !arguments.get(1).is_some_and(|case| case == "etcd" || case == "kv") {
        builder.worker_threads(3);
    }
    let runtime = builder.enable_all().build()?;
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["mio", ref case @ ..] => run::<Mio>(&runtime, case),
        ["tokio", ref case @ ..] => run::<Tokio>(&runtime, case),
        _ => Err(USAGE.into()),
    }
}
