//! Planted bugs: tests of the tests.
//!
//! A line `planted!("name" => mistake);` makes a known mistake while a test has this bug of `catalogue.rs`
//! switched on. The code around it is correct without that line, so it can be skipped when
//! reading. Where a mistake is an omission, `planted!("name")` is used as a condition.
//!
//! Outside the library's own unit tests and without the feature `planted-bugs`, it is the constant `false`, and nothing of it
//! is left in what is compiled.

#[cfg(any(test, feature = "planted-bugs"))]
mod catalogue;
#[cfg(any(test, feature = "planted-bugs"))]
mod switch;

#[cfg(any(test, feature = "planted-bugs"))]
pub use switch::{Bug, Module, all, assert_fails, find, guards, is_active, is_any_active, place, with};

/// Whether this bug is switched on. A name that the catalogue does not have does not compile.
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
        const PLACE: usize = $crate::planted::place($name);
        $crate::planted::is_active(PLACE)
    }};
}

/// Whether this bug is switched on: none is.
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
