//! Commands for keys of any type.

pub(super) mod expiry;
pub(super) mod keyspace;
pub(super) mod scan;
