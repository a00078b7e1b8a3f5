//! The parts of a replica that serve only Redis clients.
//!
//! # Further methods of a state machine
//!
//! [`StateMachine`](super::StateMachine) has these methods too. Each has a default, and its description is in
//! `replica/state_machine.rs`. They are part of the stable interface, although the trait's page does not list them.
//!
//! | purpose | methods |
//! | --- | --- |
//! | long replies | `query_or_share`, `query_in_pieces`, `apply_in_pieces` |
//! | statistics and `maxmemory` | `size`, `usage`, `words`, `limit_memory`, `evictor` |
//! | the memory limit | `weigh`, `limit_scripts` |
//! | the cluster version | `cluster_raised` |
//! | scripts | `is_script`, `fork_state` |
//! | Pub/Sub and client-side caching | `keep_published`, `take_published`, `keep_invalidated`, `take_invalidated` |
//! | blocking commands | `is_ready`, `awaits`, `feeds`, `keep_changes`, `take_changes` |
//!
//! # Files
//!
//! | file | purpose |
//! | --- | --- |
//! | `blocked.rs`, `blocked/` | blocked commands |
//! | `memory_limit.rs`, `eviction.rs` | `maxmemory`, and how the leader chooses keys to evict |
//! | `headroom.rs` | refuses a write that would not fit into the memory of every node |
//! | `notifications.rs` | the Pub/Sub messages and cache invalidations of applied entries |
//! | `fork.rs` | the leader's copy of the state that also reflects uncommitted entries |
//! | `scripts.rs` | runs a script on the fork, so that only its effects enter the log |
//! | `job.rs` | the input and the result of a script that runs on another thread |
//! | `queries.rs` | read-only scripts, and queries that kill a long script |

pub(super) mod blocked;
pub(super) mod eviction;
pub(super) mod fork;
pub(super) mod headroom;
pub(super) mod job;
pub(super) mod memory_limit;
pub(super) mod notifications;
pub(super) mod queries;
pub(super) mod scripts;

pub use super::state_machine::Answer;
pub use super::usage::{StateSize, Usage};
pub use eviction::{Demand, Evictor};
pub use job::{Kill, LongScript, ScriptDone, StopFlag};
pub use memory_limit::MemoryLimit;
pub use scripts::{Ran, Runner};
