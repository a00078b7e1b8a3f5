//! Tests of the tests: known bugs at known places, which the checkers must find.
//!
//! A simulator that reports nothing proves little unless it is known what it would report. Each
//! [`Bug`] of [`all`] changes one line to a mistake that was made in a system like this one.
//! [`with`] switches one of them on, and [`hunt`] runs one seed after the other until a checker
//! outside of the nodes reports something. If no run finds a bug, a checker or a fault is missing.
//!
//! What the code itself notices does not count. A core that halts is treated as a machine that is
//! down, its own invariants are not checked, and panics are counted separately.

mod grounds;
mod hunt;
#[cfg(test)]
mod tests;

pub use grounds::grounds;
pub use hunt::{Found, Hunt, Outcome, Profile, hunt};
#[doc(inline)]
pub use quorate_core::planted::{Bug, Module, all, find, with};
