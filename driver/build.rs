//! Records the git commit of a release build in `QUORATE_COMMIT`, so that two builds of the same version can be
//! told apart.
//!
//! Whenever this script runs, cargo compiles and links the whole command again, which takes minutes. So the
//! script runs after a change of the code, and not after each commit: a build names the commit that was checked
//! out when its code was compiled. To name an exact commit, set `QUORATE_COMMIT`, as `dist/archive.sh` does.

use std::env;
use std::path::Path;
use std::process::Command;

/// The code that the command is compiled from, relative to this package.
const SOURCES: &[&str] =
    &["src", "files/src", "../src/core", "../src/store", "../src/sim", "../src/lib.rs", "../Cargo.lock"];

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    let is_release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let commit = if is_release { commit() } else { None };
    println!("cargo:rustc-env=QUORATE_COMMIT={}", commit.unwrap_or_default());
}

/// Returns `None` for a published package, which has no git history.
fn commit() -> Option<String> {
    println!("cargo:rerun-if-env-changed=QUORATE_COMMIT");
    // Cargo runs the script at every build if a path is missing.
    for source in SOURCES.iter().filter(|source| Path::new(source).exists()) {
        println!("cargo:rerun-if-changed={source}");
    }
    env::var("QUORATE_COMMIT").ok().or_else(checked_out)
}

fn checked_out() -> Option<String> {
    let output = Command::new("git").args(["rev-parse", "--short=7", "HEAD"]).output().ok()?;
    let commit = String::from_utf8(output.stdout).ok().filter(|_| output.status.success())?;
    Some(commit.trim().to_owned())
}
