//! Runs the unit test of the checksums with the feature `simd`, which the other unit tests leave off.

use quorate_core::rng;

#[path = "../checksum.rs"]
mod checksum;
