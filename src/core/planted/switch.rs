//! Switches one bug on for one thread.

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

/// One mistake at one place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bug {
    /// What `planted!` calls it.
    pub name: &'static str,
    /// Where it is.
    pub module: Module,
    /// What goes wrong, in one sentence.
    pub what: &'static str,
    /// The checker that should report it, as a hint for people.
    pub expects: &'static str,
}

/// All bugs that the simulator must find, by module.
pub fn all() -> &'static [Bug] {
    catalogue::ALL
}

/// The bugs that tests of their own must find.
pub fn guards() -> &'static [Bug] {
    catalogue::GUARDS
}

/// The bug or guard with this name.
pub fn find(name: &str) -> Option<&'static Bug> {
    all().iter().chain(guards()).find(|bug| bug.name == name)
}

/// Asserts that `test` panics while the bug `name` is switched on.
#[track_caller]
pub fn assert_fails(name: &str, test: fn()) {
    let bug = find(name).unwrap_or_else(|| panic!("{name} is no planted bug"));
    assert!(with(bug, || std::panic::catch_unwind(test)).0.is_err(), "the test passes with the bug {name}");
}

/// Calls `run` with `bug` switched on. This affects only the current thread, so other threads can
/// test other bugs, or the correct code. Also returns how often the code with the bug was executed.
pub fn with<T>(bug: &Bug, run: impl FnOnce() -> T) -> (T, u64) {
    let _active = Active::switch_on(place(bug.name));
    let result = run();
    (result, REACHED.get())
}

/// Whether a bug is switched on in this thread.
pub fn is_any_active() -> bool {
    ACTIVE.get() != NONE
}

const NONE: usize = usize::MAX;

std::thread_local! {
    /// The place in the catalogue of the bug that is switched on. A static, because the bugs are in the middle of code
    /// that is handed nothing but events; a thread's own, because a node of the simulator never leaves its thread.
    static ACTIVE: Cell<usize> = const { Cell::new(NONE) };
    /// How often it was asked for since it was switched on.
    static REACHED: Cell<u64> = const { Cell::new(0) };
}

/// Switched off again at its end, also when that is a panic.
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

/// The place of a bug in the catalogue, for `planted!`: a name that is not in it does not compile.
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

/// Whether the bug at this place of the catalogue is switched on, for `planted!`.
#[inline]
pub fn is_active(place: usize) -> bool {
    let active = ACTIVE.get() == place;
    if active {
        REACHED.set(REACHED.get() + 1);
    }
    active
}
