//! The monotonic clock and the wall clock of one simulated machine.

#[doc(inline)]
pub use quorate_core::internal::sim_parts::clock::Clock;
