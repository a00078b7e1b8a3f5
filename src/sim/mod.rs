//! The deterministic simulator: a cluster of real nodes that runs on a simulated network and simulated disks,
//! with injected faults.
//!
//! One seed determines everything that happens, so a single number reproduces a failure. The nodes run the same
//! code as in production: [`Node`](crate::node::Node) with its recovery, log and replica, the gateways that
//! serve RESP, and the clerks (the client library). Only the work of the I/O driver is simulated: [`disk`],
//! [`network`], [`clock`] and the clients.
//!
//! ```text
//!  seed ─► Plan (faults, workload) ─► run ─► Report ─► shrink ─► timeline, NDJSON, page
//!                                      │
//!              nemesis ─► cluster ◄────┴─── actors ─► clerks ─► gateways
//!                           │ ▲                │
//!                           ▼ │                ▼
//!                 network · disks · clocks     history ─► replay, linearizable
//!                           │
//!                           └─► safety, promises (after every step), ledger of all log entries
//! ```
//!
//! In the diagram, the *nemesis* is the fault injector, and *actors* are the simulated clients.
//!
//! # How to use it
//!
//! * **To test this project:** `quorate sim --runs 1000`. See `src/docs/internals/testing.md`.
//! * **To test the whole server**, with users, scripts and restores: `quorate sim --server`. See [`server`].
//! * **To test your own state machine:** [`check_machine`] checks that it follows the rules for state machines,
//!   and [`hunt`] runs it in whole clusters. See [`conformance`].
//! * **To test a state on disk:** [`check_durable`](crate::node::testing::check_durable), which needs no simulator.
//! * **To test a driver's disk:** [`check_disk`].
//! * **To watch a run:** `quorate sim --seed 7 --html run.html`.
//!
//! # Modules
//!
//! | module | contents |
//! | --- | --- |
//! | `cluster` | the simulated nodes and clients, and the invariants that are checked after every step |
//! | `clock`, `disk`, `network` | the simulated hardware and its faults |
//! | `queue` | the queue of future events |
//! | `faults` | the fault plan of a run, and the nemesis that injects the faults |
//! | `workload` | the operations that clients send |
//! | `run` | one random run, from its plan to its report |
//! | `of_store` | the runs of the key-value store that `quorate sim` starts |
//! | `check` | the checkers that decide whether the replies to clients are correct |
//! | `shrink` | reduces a failing plan to a smaller plan that still fails |
//! | `trace` | records what happened in a run |
//! | `tally`, `census` | event counters, and the events that a series of runs must cover |
//! | `comeback` | scenarios in which a node catches up, scrubs its files or repairs itself |
//! | `conformance` | ready-made tests for a user's state machine or disk |
//! | `exhaustive` | explores all interleavings of a small Raft cluster |
//! | `fuzz` | the fuzz targets |
//! | `lab` | the tests of the MIT distributed systems lab |
//! | `lifetimes` | tests of key expiry with wrong clocks |
//! | `on_disk` | tests of a state on disk, whose database and log lose writes independently |
//! | `planted` | deliberate bugs that the checkers must find (feature `planted-bugs`) |
//! | `server` | runs of the whole server, driven over RESP |
//! | `shards` | runs of several Raft groups with slot migration |

pub mod census;
pub mod check;
pub mod clock;
pub mod cluster;
pub mod comeback;
pub mod conformance;
pub mod disk;
pub mod exhaustive;
pub mod faults;
pub mod fuzz;
pub mod lab;
pub mod lifetimes;
pub mod network;
#[doc(hidden)]
pub mod of_store;
#[cfg(test)]
mod on_disk;
#[cfg(any(test, feature = "planted-bugs"))]
pub mod planted;
pub mod queue;
pub mod run;
pub mod server;
pub mod shards;
pub mod shrink;
pub mod tally;
pub mod trace;
pub mod workload;

pub use clock::Clock;
pub use cluster::{Answer, Checked, ClerkId, Cluster, Committed, Crash, Finished, Settings, Violation};
pub use conformance::{check_disk, check_machine, hunt, lines, requests};
pub use disk::{Disk, DiskFault, DiskWeather, Expectation, OpKind, Pace};
pub use faults::{Plan, Profile};
pub use network::{Care, Network, Shape, Weather};
pub use queue::Queue;
pub use run::{Report, run, run_recorded};
pub use shrink::{Shrunk, shrink};
pub use tally::Tally;
pub use trace::{Trace, TraceEvent};
pub use workload::{KvWorkload, Requests, Workload};

/// Returns whether a failed self-check inside a node counts as a violation. Self-checks are ignored while a
/// planted bug is active, because the simulator's own checkers must find that bug without help from the node.
fn own_alarms_count() -> bool {
    #[cfg(any(test, feature = "planted-bugs"))]
    return !quorate_core::internal::planted::is_any_active();
    #[cfg(not(any(test, feature = "planted-bugs")))]
    true
}
