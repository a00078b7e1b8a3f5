//! What the driver needs of the operating system: clocks, signals, limits, the log on standard error, and
//! text files.

pub(crate) mod interrupt;
pub(crate) mod json;
pub(crate) mod memory;
pub(crate) mod process;
pub mod signals;
pub mod stderr;
pub(crate) mod temporary;
pub(crate) mod text;
pub(crate) mod wakeup;

pub(crate) use quorate_files::clock;
