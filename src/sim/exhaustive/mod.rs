//! A bounded model checker for the Raft core. It explores every order in which messages arrive, are duplicated
//! or are lost, disk writes complete, timers fire and processes crash, and it checks all invariants after each
//! step.
//!
//! A random simulator run follows one path through a large state space. The model checker follows every path
//! through a small state space. It runs [`Raft`](crate::raft::Raft) itself, the same code as in production.
//! Only the disk, the network and time are modelled.
//!
//! # Possible steps
//!
//! Each step affects one node:
//!
//! * A message is delivered, in any order. A message that is never delivered is lost, so loss needs no step of
//!   its own.
//! * A message is delivered and also stays in the network (duplication).
//! * The disk completes the oldest write, or the embedder reports that a snapshot job has finished.
//! * The node receives nothing for one election timeout, or until its election timer fires, or its heartbeat is
//!   due.
//! * A command is proposed, a read is requested, or a snapshot is saved.
//! * A leader or a former leader runs a command on trial, which may panic.
//! * The node crashes between any two atomic parts of its pending writes, and restarts from its disk. Crash and
//!   restart are a single step, because a node that is down is equivalent to a node that takes no steps for a
//!   while.
//!
//! [`Budget`] limits the steps that could be repeated forever. The other steps run out by themselves.
//!
//! # What is checked
//!
//! * Election safety, log matching, leader completeness, state machine safety, and
//!   [`Raft::check_invariants`](crate::raft::Raft::check_invariants) hold in every state.
//! * Committed entries are on a majority of disks.
//! * A read sees everything that was committed before it was requested.
//! * A vote, a vote request or an acknowledgement is sent only after the data that it depends on is durable.
//! * A heartbeat reply confirms only a heartbeat round of its own term.
//! * Term, vote and commit index never regress, and no core halts.
//!
//! # Why this is fast enough
//!
//! * **Equivalent states are visited once.** Times, write ids and random numbers count only as far as they can
//!   still influence a decision ([`Raft::fingerprint`](crate::raft::Raft::fingerprint)). The messages in the
//!   network form a multiset, and states that differ only by a permutation of node ids are equivalent
//!   ([`Bounds::symmetry`]).
//! * **Steps of a core are memoized.** Each state of a node is interned as an integer id, and its reaction to
//!   each event is cached. A cluster state then consists of about ten integers, and a step is a table lookup:
//!   [`Bounds::three_nodes_long`] takes 60 million cluster steps with only 17 thousand calls of a core.
//! * **Memory is bounded** by [`Bounds::states`]. Each state takes 16 bytes for the path to it and 21 to 43
//!   bytes for its 128-bit fingerprint. States at the two deepest levels of the search take about 250 bytes
//!   more.
//!
//! The model checker does not cover liveness, code outside the core, or scenarios that need more steps than
//! there is time to explore (figure 8 of the Raft paper takes four elections, and appends of one entry each).
//! The simulator's random runs cover those.
//!
//! ```
//! use core::ops::ControlFlow;
//! use quorate::sim::exhaustive::{Bounds, Budget, explore};
//!
//! let budget = Budget { timeouts: 1, proposals: 1, ..Budget::NONE };
//! let bounds = Bounds { budget, ..Bounds::new(2) };
//! let found = explore(&bounds, &mut |_| ControlFlow::Continue(()));
//! assert!(found.complete && found.violation.is_none());
//! println!("{} states, at most {} steps from the start", found.states, found.depth);
//! ```
//!
//! # Files
//!
//! * `bounds.rs` has the limits and the results of an exploration, and `presets.rs` has ready-made limits.
//! * `explore.rs` is the breadth-first search, and `seen.rs` is its set of visited states.
//! * `world.rs` is a state of the whole cluster with its transitions, and `start.rs` builds the initial states.
//! * `member.rs` is one node with its local invariants, and `disk.rs` is that node's disk.
//! * `cast.rs` interns node states, messages and entries, and memoizes the steps of nodes.
//! * `check.rs` has the invariants that involve several nodes.
//! * `words.rs` formats the steps of a counterexample.
//! * `tests.rs` runs small explorations, and checks that injected bugs are found.
//!
//! # Why not the crate stateright
//!
//! Version 0.31.0 could explore a core, since a core can be cloned and hashed. But the crate has 37
//! dependencies, among them an HTTP server and a JSON writer, and none is optional. Its checkers start threads
//! even when configured for a single thread, and this library never starts threads. It stores 64-bit
//! fingerprints in a concurrent map, and the whole path with each queued state. It also clones and hashes a
//! whole state for each step, while a step here changes one integer. The search itself, which is all that the
//! crate would replace, is a hundred lines.

mod bounds;
mod cast;
mod check;
mod disk;
mod explore;
mod member;
mod presets;
mod seen;
mod start;
#[cfg(test)]
mod tests;
mod words;
mod world;

use core::ops::ControlFlow;

pub use bounds::{Bounds, Budget, Counterexample, Exploration, MOST_NODES, Progress, Start};

/// Visits every cluster state within `bounds`, and stops at the first violation of an invariant. Calls
/// `progress` periodically, which can end the exploration early by returning `Break`.
///
/// # Panics
///
/// Panics if `bounds` has no nodes or more than [`MOST_NODES`].
pub fn explore(bounds: &Bounds, progress: &mut dyn FnMut(&Progress) -> ControlFlow<()>) -> Exploration {
    explore::Search::new(bounds).run(progress)
}

/// Like [`explore`], but the group [sleeps](crate::raft::Raft::sleep_after) as soon as it is idle. Each heartbeat of
/// the budget may then be an order to sleep, and a timeout at a sleeping follower begins with the report that its
/// leader is unreachable.
///
/// # Panics
///
/// Panics if `bounds` has no nodes or more than [`MOST_NODES`].
pub fn explore_with_sleep(
    bounds: &Bounds,
    progress: &mut dyn FnMut(&Progress) -> ControlFlow<()>,
) -> Exploration {
    explore::Search::with(bounds, member::Member::let_sleep).run(progress)
}
