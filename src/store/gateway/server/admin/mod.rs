//! The server commands with which operators manage the cluster.
//!
//! | file | purpose |
//! | --- | --- |
//! | `acl.rs` | ACL: users and their permissions |
//! | `config.rs` | CONFIG: the settings of the node and of the cluster |
//! | `member.rs` | MEMBER, TRANSFER and UPGRADE: membership, leadership and the cluster version |
//! | `shard.rs` | SHARD: administration, gossip and slot migration in a sharded cluster |
//! | `snapshot.rs` | BGSAVE, SNAPSHOT, SYNC, SHUTDOWN and related commands: snapshots, backups and stopping |

pub(super) mod acl;
pub(super) mod config;
pub(super) mod member;
pub(super) mod shard;
pub(super) mod snapshot;
