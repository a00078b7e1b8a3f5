//! Tests the simulator itself with planted bugs: deliberate bugs in the production code, which the simulator's
//! checkers must find.
//!
//! A simulator that reports nothing proves little unless it is known to detect real bugs. Each [`Bug`] in
//! [`all`] changes one line into a mistake that has been made in a similar system. [`with`] enables one bug,
//! and [`hunt`] runs seed after seed until a checker outside the nodes reports a violation. If no run finds the
//! bug, the simulator lacks a checker or a fault.
//!
//! The code's own self-checks do not count as finding a bug. A core that halts is treated as a machine that is
//! down, its internal invariants are not checked, and panics are counted separately.
//!
//! * `grounds.rs` has the scenarios in which the bugs are searched for.
//! * `hunt.rs` runs the search and reports its result.
//! * `tests.rs` checks a selection of bugs that are quick to find.
//! * `recorded.rs` checks all bugs, each at a seed that is known to expose it.

mod grounds;
mod hunt;
#[cfg(test)]
mod recorded;
#[cfg(test)]
mod tests;

pub use grounds::grounds;
pub use hunt::{Found, Hunt, Outcome, Profile, hunt};
#[doc(inline)]
pub use quorate_core::internal::planted::{Bug, Module, all, find, with};
