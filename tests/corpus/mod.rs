//! Helpers that run a fuzzing corpus as ordinary tests. The library and the driver both use them.
//!
//! The corpus of a target is one text file. Each line has the name of an input, a space, and its bytes in hex.
//! `.ci/fuzz add` appends such a line.

use std::fs;
use std::panic::{self, AssertUnwindSafe};
use std::path::Path;

/// Calls `run` on every input in the corpus of the fuzz target `target`, and panics with the names of the inputs
/// that fail. The path `corpus` is relative to the crate's root.
pub fn replay(corpus: &str, target: &str, run: fn(&[u8])) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(corpus).join(format!("{target}.txt"));
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    assert!(text.lines().count() >= 10, "the corpus of {target} is missing");
    let mut failed = Vec::new();
    for line in text.lines() {
        // An empty input has only its name.
        let (name, hex) = line.split_once(' ').unwrap_or((line, ""));
        let data = from_hex(hex).unwrap_or_else(|| panic!("{}: {name} is not valid hex", path.display()));
        if panic::catch_unwind(AssertUnwindSafe(|| run(&data))).is_err() {
            failed.push(name);
        }
    }
    assert!(failed.is_empty(), "{target} fails on these inputs of {}: {failed:#?}", path.display());
}

fn from_hex(hex: &str) -> Option<Vec<u8>> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok()).collect()
}

/// Defines one test for each listed fuzz target in the `fuzz` module. The test replays the target's corpus.
macro_rules! replay {
    ($corpus:literal: $($target:ident),*) => {$(
        #[test]
        fn $target() {
            corpus::replay($corpus, stringify!($target), fuzz::$target);
        }
    )*};
}
