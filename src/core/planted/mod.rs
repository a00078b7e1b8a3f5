//! Planted bugs: deliberate mistakes that a test can switch on, to prove that the tests and the simulator
//! detect them. This is mutation testing with hand-written mutations.
//!
//! A line `planted!("name" => mistake);` executes `mistake` only while a test has switched on the bug `name`.
//! The surrounding code is correct without that line, so a reader can skip it. Where the mistake is to leave
//! something out, `planted!("name")` is used as a condition instead.
//!
//! Bugs can be switched on only in the library's own unit tests and with the feature `planted-bugs`. In every
//! other build the condition is the constant `false`, and the compiler removes the faulty code.
//!
//! The catalogue has two lists. The simulator must find each bug of `ALL` by searching through seeds. A bug
//! that needs many seeds is sought only in the kind of run that finds it (`RARE` in
//! `src/sim/planted/grounds.rs`). The bugs of the list `GUARDS` are switched on by particular tests, such as
//! a unit test or a known seed in `src/sim/server/tests.rs`. Search for a bug's name to find its guard and
//! its test.
//!
//! `src/sim/planted/recorded.txt` has a scenario and a seed for each bug of `ALL`. If that seed does not expose its bug,
//! `.ci/release planted` searches on, which takes longer.
//!
//! | file | content |
//! | --- | --- |
//! | `catalogue.rs` | the list of all bugs, each with a description |
//! | `switch.rs` | switches a bug on for the current thread |

#[cfg(any(test, feature = "planted-bugs"))]
mod catalogue;
#[cfg(any(test, feature = "planted-bugs"))]
mod switch;

#[cfg(any(test, feature = "planted-bugs"))]
pub use switch::{Bug, Module, all, assert_fails, find, guards, is_active, is_any_active, place, with};

/// Evaluates to `true` if the named bug is switched on. The form `"name" => mistake` executes `mistake` in that
/// case. A name that is missing from the catalogue is a compile error.
#[cfg(any(test, feature = "planted-bugs"))]
#[doc(hidden)]
#[macro_export]
macro_rules! planted {
    ($name:literal => $mistake:expr) => {
        if planted!($name) {
            $mistake;
        }
    };
    ($name:literal) => {{
        const PLACE: usize = $crate::internal::planted::place($name);
        $crate::internal::planted::is_active(PLACE)
    }};
}

/// The variant for builds without planted bugs: always evaluates to `false`, and never executes the mistake.
#[cfg(not(any(test, feature = "planted-bugs")))]
#[doc(hidden)]
#[macro_export]
macro_rules! planted {
    ($name:literal => $mistake:expr) => {
        if false {
            $mistake;
        }
    };
    ($name:literal) => {
        false
    };
}
