//! How keys and fields leave the store without a command that names them.

pub(super) mod deadlines;
pub(super) mod removal;
pub(super) mod tombstones;
