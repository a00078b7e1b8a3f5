//! The commands that change the cluster or its settings.

pub(super) mod acl;
pub(super) mod config;
pub(super) mod member;
pub(super) mod shard;
pub(super) mod snapshot;
