//! Replays a fuzzer's corpus, for the tests of both crates.

use std::fs;
use std::panic::{self, AssertUnwindSafe};
use std::path::Path;

/// Runs a target over its corpus; a failure names the file. `corpus` is relative to the crate.
pub fn replay(corpus: &str, target: &str, run: fn(&[u8])) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join(corpus).join(target);
    let mut paths: Vec<_> = fs::read_dir(&directory)
        .unwrap_or_else(|error| panic!("{}: {error}", directory.display()))
        .map(|entry| entry.expect("a directory entry").path())
        .collect();
    paths.sort();
    assert!(paths.len() >= 10, "the corpus of {target} is missing");
    let failed: Vec<_> = paths
        .iter()
        .filter(|path| {
            let data = fs::read(path).expect("a file of the corpus");
            panic::catch_unwind(AssertUnwindSafe(|| run(&data))).is_err()
        })
        .collect();
    assert!(failed.is_empty(), "{target} fails on {failed:#?}");
}

/// A test for each of these functions of `fuzz`.
macro_rules! replay {
    ($corpus:literal: $($target:ident),*) => {$(
        #[test]
        fn $target() {
            corpus::replay($corpus, stringify!($target), fuzz::$target);
        }
    )*};
}
