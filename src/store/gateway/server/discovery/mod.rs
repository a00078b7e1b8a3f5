//! The commands by which clients find the nodes: CLUSTER and SENTINEL.

pub(super) mod cluster;
pub(super) mod maps;
pub(super) mod sentinel;
