//! Tells the reader of `cargo test` that a test passed without testing anything.

use std::io::Write;

/// Prints that the current test was skipped, and why. The line goes directly to standard error, because the
/// test harness discards what a passing test prints with `eprintln!`.
pub(crate) fn skip(reason: &str) {
    let line = format!("skipped {}: {reason}\n", std::thread::current().name().unwrap_or("a test"));
    let _ = std::io::stderr().write_all(line.as_bytes());
}
