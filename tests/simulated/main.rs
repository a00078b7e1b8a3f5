//! The simulator with its unit tests, tests of whole clusters in it, and other tests of the library's public
//! API.
//!
//! These tests need an optimized simulator, and optimizing it takes minutes. So they form one program, which
//! compiles the simulator's sources itself and stands in for the crate `quorate`.
//!
//! * `sim`: the sources in `src/sim`, with their unit tests.
//! * `clusters`: clusters under crashes and network faults.
//! * `storage_rows`: one scenario for each documented disk fault.
//! * `health`: the health reports of nodes.
//! * `lab`: the tests of the MIT 6.824 labs.
//! * `runs`: random simulator runs, compared with their recorded hashes.
//! * `golden`: replays of data directories that earlier releases wrote.
//! * `fuzz_corpus`: the stored inputs of the simulator's fuzz targets.
//! * `apps`: what the library provides to an `App`.
//! * `test_cluster`: the Redis store in the core's generic test cluster.
//! * `support`: shared clients and checks.
#![forbid(unsafe_code)]

extern crate self as quorate;

pub use bytes;
pub use quorate_core::{
    budget, clerk, codec, input, internal, node, raft, replica, rng, storage, time, typed,
};
pub use quorate_store::{app, command, gateway, kv, redis, script, shard};

#[path = "../../src/sim/mod.rs"]
pub mod sim;

mod apps;
mod clusters;
mod fuzz_corpus;
mod golden;
mod health;
mod lab;
mod runs;
mod storage_rows;
mod support;
mod test_cluster;

/// The allocator of the `quorate` command. A simulation allocates for every message.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
