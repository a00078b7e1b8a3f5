//! The parts of a replica that serve only Redis clients.
//!
//! The state takes part through its [`Hooks`](super::Hooks) and its [`StateKind`](super::StateKind).
//!
//! # Files
//!
//! | file | purpose |
//! | --- | --- |
//! | `blocked.rs`, `blocked/` | blocked commands |
//! | `memory_limit.rs`, `eviction.rs` | `maxmemory`, and how the leader chooses keys to evict |
//! | `headroom.rs` | refuses a write that would not fit into the memory of the leader and a majority |
//! | `shortage.rs` | makes any other node wait until the committed entries fit |
//! | `notifications.rs` | the Pub/Sub messages and cache invalidations of applied entries |
//! | `scripts.rs` | runs a script on the fork, so that only its effects enter the log |
//! | `job.rs` | the input and the result of a script that runs on another thread |
//! | `queries.rs` | read-only scripts, and queries that kill a long script |

pub(super) mod blocked;
pub(crate) mod eviction;
pub(super) mod headroom;
pub(super) mod job;
pub(crate) mod memory_limit;
pub(super) mod notifications;
pub(super) mod queries;
pub(super) mod scripts;
pub(super) mod shortage;

pub(crate) use super::state_machine::Answer;
pub use super::usage::{StateSize, Usage};
pub(crate) use eviction::Evictor;
pub use job::{Kill, LongScript, ScriptDone, StopFlag};
pub(crate) use memory_limit::MemoryLimit;
pub use scripts::{Ran, Runner};
