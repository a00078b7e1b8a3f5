//! The timers and the memory of a connection, and how it ends.

pub(super) mod budget;
pub(super) mod closing;
pub(super) mod drain;
pub(super) mod memory;
pub(super) mod timer;
