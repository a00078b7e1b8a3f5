//! The deterministic simulator: a cluster of real nodes with a simulated network and simulated
//! disks, which fail.
//!
//! One seed determines everything that happens, so a single number reproduces a failure. The nodes
//! run the same code as in production: [`Node`](crate::node::Node) with its recovery, log and
//! replica, gateways and clerks. Only the driver's part is simulated: [`disk`], [`network`],
//! [`clock`] and the clients.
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
//! # How to use it
//!
//! * **To test this project:** `quorate sim --runs 1000`. See [the page on
//!   testing](crate::docs::testing).
//! * **To test the whole server**, with users, scripts and restores: `quorate sim --server`. See [`server`].
//! * **To test a state machine of your own:** [`check_machine`] for its rules, and [`hunt`] for whole
//!   clusters of it. See [`conformance`].
//! * **To test a driver's disk:** [`check_disk`].
//! * **To watch a run:** `quorate sim --seed 7 --html run.html`.

pub mod census;
pub mod check;
pub mod clock;
pub mod cluster;
pub mod conformance;
pub mod disk;
pub mod exhaustive;
pub mod faults;
pub mod fuzz;
pub mod lab;
pub mod lifetimes;
pub mod network;
#[cfg(any(test, feature = "planted-bugs"))]
pub mod planted;
pub mod queue;
pub mod run;
pub mod scripts;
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

/// Whether what the code notices itself is a violation: not with a planted bug, which a checker from outside has to find.
fn own_alarms_count() -> bool {
    #[cfg(any(test, feature = "planted-bugs"))]
    return !quorate_core::planted::is_any_active();
    #[cfg(not(any(test, feature = "planted-bugs")))]
    true
}
