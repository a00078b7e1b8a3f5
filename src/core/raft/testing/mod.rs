//! A kit for tests of the core.

mod fuzz;

pub use fuzz::{Source, fuzz_messages};
