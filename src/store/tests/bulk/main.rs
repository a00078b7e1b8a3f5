//! The store's random and bulk tests. They would take minutes without optimization, so only `cargo test-rest`
//! runs them.
//!
//! * `hashes`, `lists`, `sets`, `sorted_sets`, `streams`: random commands, compared with a model.
//! * `floats`: random numbers, compared with another implementation.
//! * `command_limits`: commands just within and beyond the configurable limits.
//! * `footprints`: the estimated memory of every write, compared with its allocations.
//! * `large`: other tests with very many commands or very long values.
//! * `checksum`: the core's unit test with the feature `simd`, which the core's own tests leave off.

extern crate alloc;

use quorate_core::rng;

#[path = "../../kv/encoding"]
mod encoding {
    #[allow(dead_code, reason = "the library uses the rest")]
    pub(crate) mod float;
}

#[path = "../../../core/checksum.rs"]
mod checksum;
mod command_limits;
mod floats;
mod footprints;
mod hashes;
mod large;
mod lists;
mod sets;
mod sorted_sets;
mod streams;
