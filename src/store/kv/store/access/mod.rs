//! The handles through which commands read and change a database.

pub(super) mod checkpoint;
pub(super) mod database;
pub(super) mod string;
pub(super) mod writing;
