//! What the store needs for scripts. The interpreter is in the driver.
//!
//! ```text
//! effects         the writes and the reply of a script, as a log entry
//! scripted        the encoding of commands for the script runner
//! script_flags    the flags in the first line of a script
//! ```

pub(super) mod effects;
pub(crate) mod script_flags;
#[doc(hidden)]
pub mod scripted;
