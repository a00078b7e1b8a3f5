//! Tests of whole clusters in the simulator, and other tests of the library's public API. All modules form one
//! test binary, so that they are linked only once.
//!
//! * `clusters`: clusters under crashes and network faults.
//! * `storage_rows`: one scenario for each documented disk fault.
//! * `health`: the health reports of nodes.
//! * `lab`: the tests of the MIT 6.824 labs.
//! * `runs`: random simulator runs, compared with their recorded hashes.
//! * `golden`: replays of data directories that earlier releases wrote.
//! * `app`: what the library provides to an `App`.
//! * `test_cluster`: the Redis store in the core's generic test cluster.
//! * `support`: shared clients and checks.

mod app;
mod clusters;
mod golden;
mod health;
mod lab;
mod runs;
mod storage_rows;
mod support;
mod test_cluster;
