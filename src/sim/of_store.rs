//! The runs of the key-value store's own workload, as the `quorate sim` command starts them.
//!
//! A generic function is compiled again in each crate that calls it. These functions are not generic, so their
//! callers use this crate's copy of the simulated cluster instead of compiling their own.

use super::{KvWorkload, Plan, Report, Shrunk};

/// Calls [`run`](super::run()) with the workload of `seed`.
#[inline(never)]
pub fn run(plan: &Plan, seed: u64) -> Report {
    super::run(plan, KvWorkload::draw(seed))
}

/// Calls [`run_recorded`](super::run_recorded) with the workload of the plan's seed.
#[inline(never)]
pub fn run_recorded(plan: &Plan) -> Report {
    super::run_recorded(plan, KvWorkload::draw(plan.seed))
}

/// Calls [`shrink`](super::shrink()) with the workload of `seed`.
#[inline(never)]
pub fn shrink(plan: &Plan, seed: u64, goes_on: &mut dyn FnMut() -> bool) -> Option<Shrunk> {
    super::shrink(plan, || KvWorkload::draw(seed), goes_on)
}
