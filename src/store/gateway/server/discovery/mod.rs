//! The server commands with which Redis clients discover the nodes and find the leader. The Raft cluster
//! presents itself both as a Redis Cluster and as a set of Sentinels.
//!
//! | file | purpose |
//! | --- | --- |
//! | `cluster.rs` | CLUSTER, READONLY, READWRITE, ASKING, WAIT and WAITAOF |
//! | `maps.rs` | builds the slot and node maps of CLUSTER SLOTS, SHARDS, NODES and REPLICAS |
//! | `sentinel.rs` | SENTINEL and ROLE |

pub(super) mod cluster;
pub(super) mod maps;
pub(super) mod sentinel;
