//! Tests of whole replicas with real Raft cores. Disks, the network and clocks are simulated in memory.
//!
//! | file | content |
//! | --- | --- |
//! | `cluster.rs` | the in-memory cluster that the tests run on |
//! | `one.rs` | a single node: batching, sessions, snapshots, and every way in which a request can end |
//! | `three.rs` | three nodes: leader changes, retries, and catching up from a snapshot |
//! | `seams.rs` | the interface to the Raft core, driven by handcrafted actions |
//! | `sleep.rs` | membership changes and Unix time in a group that sleeps |
//! | `work.rs` | the work budgets of a step |
//! | `ahead.rs` | prefetching |
//! | `lag.rs` | the timestamps of writes that wait behind slow entries |
//! | `ticks.rs` | expiry without client writes |
//! | `time.rs` | log time and Unix time |
//! | `versions.rs` | upgrades of the cluster version and the feature level |

mod ahead;
mod cluster;
mod lag;
mod one;
mod seams;
mod sleep;
mod three;
mod ticks;
mod time;
mod versions;
mod work;
