//! A simulated disk that holds one data directory, and may lose any data that the storage contract does not
//! require it to keep.
//!
//! The disk can also fail in ways that the contract does not allow: randomly, at the rates in its
//! [`DiskWeather`], or through a [`DiskFault`] that a test injects. Every fault has an [`Expectation`], which
//! says how the node must react. The code is in `quorate-core`, whose own simulation uses the same disk.

#[cfg(test)]
mod tests;

#[doc(inline)]
pub use quorate_core::internal::sim_parts::disk::{
    Counts, Disk, DiskFault, DiskWeather, Expectation, OpKind, Pace, Wound,
};
