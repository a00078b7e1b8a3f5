//! Switches a planted bug on for the current thread, and counts how often the faulty code is reached.

use core::fmt;
use std::cell::Cell;

use super::catalogue;

/// The module of the library that contains a bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "they are the modules of these names")]
pub enum Module {
    Raft,
    Replica,
    Kv,
    Storage,
    Node,
    Gateway,
    Clerk,
}

impl fmt::Display for Module {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Raft => "raft",
            Self::Replica => "replica",
            Self::Kv => "kv",
            Self::Storage => "storage",
            Self::Node => "node",
            Self::Gateway => "gateway",
            Self::Clerk => "clerk",
        })
    }
}

/// A deliberate mistake at one location in the code, which a test can switch on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bug {
    /// The name by which `planted!` refers to the bug.
    pub name: &'static str,
    /// The module that contains the bug.
    pub module: Module,
    /// A one-sentence description of what goes wrong.
    pub what: &'static str,
    /// The checker that is expected to report the bug. This is only a hint for the reader.
    pub expects: &'static str,
}

/// Returns all planted bugs that the simulator must find.
pub fn all() -> &'static [Bug] {
    catalogue::ALL
}

/// Returns the planted bugs that are caught by a dedicated test instead of the simulator.
pub fn guards() -> &'static [Bug] {
    catalogue::GUARDS
}

/// Looks up a planted bug by name, in both `all()` and `guards()`.
pub fn find(name: &str) -> Option<&'static Bug> {
    all().iter().chain(guards()).find(|bug| bug.name == name)
}

/// Asserts that `test` panics while the bug `name` is switched on.
#[track_caller]
pub fn assert_fails(name: &str, test: fn()) {
    let bug = find(name).unwrap_or_else(|| panic!("{name} is no planted bug"));
    assert!(with(bug, || std::panic::catch_unwind(test)).0.is_err(), "the test passes with the bug {name}");
}

/// Calls `run` with `bug` switched on. Returns the result of `run`, and how often the faulty code was reached.
///
/// Only the current thread is affected, so other threads can test other bugs, or the correct code, at the same
/// time.
pub fn with<T>(bug: &Bug, run: impl FnOnce() -> T) -> (T, u64) {
    let _active = Active::switch_on(place(bug.name));
    let result = run();
    (result, REACHED.get())
}

/// Returns whether any planted bug is switched on in this thread.
pub fn is_any_active() -> bool {
    ACTIVE.get() != NONE
}

const NONE: usize = usize::MAX;

std::thread_local! {
    /// The catalogue index of the bug that is switched on, or `NONE`.
    ///
    /// This is a static because the faulty code receives only events, and has no parameter that could carry a
    /// switch. A thread-local is enough because a simulated node never leaves its thread.
    static ACTIVE: Cell<usize> = const { Cell::new(NONE) };
    /// How often the code of the active bug has been reached since the bug was switched on.
    static REACHED: Cell<u64> = const { Cell::new(0) };
}

/// A guard that switches the active bug off when it is dropped, even during a panic.
struct Active;

impl Active {
    fn switch_on(place: usize) -> Self {
        ACTIVE.set(place);
        REACHED.set(0);
        Self
    }
}

impl Drop for Active {
    fn drop(&mut self) {
        ACTIVE.set(NONE);
    }
}

/// Returns the catalogue index of the bug `name`. `planted!` calls this at compile time, so an unknown name is
/// a compile error.
pub const fn place(name: &str) -> usize {
    if let Some(place) = position(catalogue::ALL, name) {
        return place;
    }
    match position(catalogue::GUARDS, name) {
        Some(place) => catalogue::ALL.len() + place,
        None => panic!("the catalogue of planted bugs does not have this name"),
    }
}

const fn position(bugs: &[Bug], name: &str) -> Option<usize> {
    let mut place = 0;
    while place < bugs.len() {
        if is_same(bugs[place].name.as_bytes(), name.as_bytes()) {
            return Some(place);
        }
        place += 1;
    }
    None
}

const fn is_same(a: &[u8], b: &[u8]) -> bool {
    let mut at = 0;
    while at < a.len() && at < b.len() && a[at] == b[at] {
        at += 1;
    }
    at == a.len() && at == b.len()
}

/// Returns whether the bug with the catalogue index `place` is switched on, and if so counts the hit. Called by
/// `planted!`.
#[inline]
pub fn is_active(place: usize) -> bool {
    let active = ACTIVE.get() == place;
    if active {
        REACHED.set(REACHED.get() + 1);
    }
    active
}
