//! Helpers that run a fuzzing corpus as ordinary tests. The library and the driver both use them.

use std::fs;
use std::panic::{self, AssertUnwindSafe};
use std::path::Path;

/// Calls `run` on every file in the corpus of the fuzz target `target`, and panics with the names of the files
/// that fail. The path `corpus` is relative to the crate's root.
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

/// Defines one test for each listed fuzz target in the `fuzz` module. The test replays the target's corpus.
macro_rules! replay {
    ($corpus:literal: $($target:ident),*) => {$(
        #[test]
        fn $target() {
            corpus::replay($corpus, stringify!($target), fuzz::$target);
        }
    )*};
}
