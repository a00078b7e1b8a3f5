//! Simulates embedded nodes as their drivers run them: with the default settings, with bytes on their links, and
//! with a user's program whose code takes time. A node does nothing else while its step runs, so slow code causes
//! elections here as it does on a real thread.
//!
//! Raft's invariants and the I/O contract are checked at every step, and each result of a call when it arrives. In
//! the end all faults stop. Then every member must serve again, and its state must agree with all results.
//!
//! A run prints its seed and the logs of its nodes if it fails. This repeats seed 17 of a random test:
//!
//! ```sh
//! QUORATE_SEED=17 cargo test-library --test simulation NAME_OF_THE_TEST
//! ```
//!
//! `QUORATE_SEEDS=300` runs a longer series, which is quicker with `--profile optimized`.
//!
//! | file | job |
//! | --- | --- |
//! | `world/` | the hosts with their disks and clocks, the driver of each node, and the network |
//! | `program/` | the user's program in several builds, and the stopwatch that its code advances |
//! | `calls.rs` | makes calls, and checks their results |
//! | `faults.rs` | the kinds of faults |
//! | `random.rs` | random runs, and a planted bug for each fault of the hardware |
//! | `cases.rs` | overload, slow code, slow names and unknown outcomes, each with its planted bugs |
//! | `runs.rs` | the same for calls that travel together |
//! | `watchers.rs` | copies of the state that follow its changes, and local reads |
//! | `readers.rs` | reads on the callers' threads |
//! | `remote.rs` | clients that are no members |
//! | `coordination.rs` | feeds, keyed calls and leases |
//! | `leases.rs` | the exact length of outages, for leases and keys, and clocks that were wrong |
//! | `health.rs` | what health says under lasting faults, and rolling restarts that obey it |
//! | `starts.rs` | the first calls of a new cluster, and of a restarted node |
//! | `space.rs` | copies of a database on a disk that is full for a while |
//! | `damage.rs` | databases that verify their pages, and are read beside their batches |
//! | `departures.rs` | leaders that stop or leave, also together with their successors |
//! | `members/` | clusters that grow, shrink and repair themselves |
//! | `neighbours.rs` | named clusters that move, grow and lose disks on shared addresses |
//! | `deployments.rs` | two clusters, addresses that change hands, and a second build |
//! | `builds.rs` | second builds that change a command, or add one without a feature level |
//! | `answers.rs` | changed commands at one, two or all nodes, and the answers that no vote may undo |
//! | `releases.rs` | everyday releases, which roll out and back without a doubt or a refusal |
//! | `rehearsals.rs` | a database whose commands run only at the leader, with another build at each node |
//! | `panics.rs` | commands that panic |

mod answers;
mod builds;
mod calls;
mod cases;
mod coordination;
mod damage;
mod departures;
mod deployments;
#[path = "../effort/mod.rs"]
mod effort;
mod faults;
mod health;
mod leases;
mod members;
mod neighbours;
mod panics;
mod program;
mod random;
mod readers;
mod rehearsals;
mod releases;
mod remote;
mod runs;
mod slow_links;
mod space;
mod starts;
mod watchers;
mod world;

use quorate_core::time::Micros;

const MS: Micros = 1_000;
const SECOND: Micros = 1_000 * MS;
