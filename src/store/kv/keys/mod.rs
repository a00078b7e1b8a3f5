//! Commands for keys of any type, one file a family.

pub(super) mod databases;
pub(super) mod expiry;
pub(super) mod keyspace;
pub(super) mod presence;
pub(super) mod rename;
pub(super) mod scan;
