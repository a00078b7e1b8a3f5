//! Shards: several clusters, called *groups*, divide the 16,384 hash slots and look like one Redis Cluster.
//!
//! ```text
//!  operator ─ SETUP ─► log ─► Table ─► the store checks each key; the gateway shows the maps
//!                       ▲       │
//!                REPORT └─ Courier ─ LEARN ─► the logs of the other groups
//! ```
//!
//! There is no controller. A group's own log says which slots it holds. What it knows of the members of other groups is
//! a hint: a wrong one costs a redirect, and never a write. `kv/shard/` has the store's part.

mod courier;
pub(crate) mod news;
mod table;
#[cfg(test)]
pub(crate) mod tests;

use bytes::Bytes;

pub use self::courier::{Courier, Letter};
pub use self::table::{Group, GroupId, MAX_GROUPS, Member, Table};
pub use crate::slot::of_key as slot_of;

/// The keys among the words of a command of the store.
pub fn keys_of(words: &[Bytes]) -> impl Iterator<Item = &Bytes> {
    crate::gateway::Commands::KEY_VALUE
        .info_of(words)
        .into_iter()
        .flat_map(|it| it.keys_in(words))
        .map(|(key, _)| key)
}
