//! The limit on all keys together.
//!
//! Whether a key is refused must be the same at all nodes, so no node may decide that by its own setting. From cluster version
//! 12 on, the limit is a record of the catalog, which the leader sets (`node/embedded/keys.rs`).

use crate::budget::{KEY_BYTES, KEY_BYTES_OF_VERSION_11};
use crate::raft::Version;
use crate::replica::Catalog;

/// A number of keys, and the total length of their replies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Amount {
    pub(super) keys: u64,
    pub(super) reply_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct KeyBudget {
    /// The bytes that all keys may count.
    pub(crate) limit: u64,
    /// The bytes that a key counts beside its reply.
    overhead: u64,
}

impl KeyBudget {
    pub(crate) fn of(version: Version, catalog: &Catalog) -> Self {
        if !version.has_compact_keys() {
            return Self { limit: KEY_BYTES_OF_VERSION_11, overhead: 384 };
        }
        let limit = catalog.get(Catalog::MAX_KEY_BYTES).try_into().map_or(KEY_BYTES, u64::from_le_bytes);
        Self { limit, overhead: 128 }
    }

    pub(super) const fn count(self, amount: Amount) -> u64 {
        amount.keys * self.overhead + amount.reply_bytes
    }

    /// Returns the bytes of all keys from which a user with many keys gets no further key.
    pub(crate) const fn limit_of_one_user(self) -> u64 {
        self.limit / 4 * 3
    }

    /// Returns whether an owner who has the `own` part of `all` keys may use another key. The last quarter of the budget is for
    /// owners who have less than a hundredth of it, so that one user cannot keep the others out.
    pub(super) const fn has_room(self, own: Amount, all: Amount) -> bool {
        let is_modest = self.count(own) < self.limit / 100;
        self.count(all) < if is_modest { self.limit } else { self.limit_of_one_user() }
    }
}

/// How much of their budget the keys take.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyUsage {
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
    pub(crate) budget: KeyBudget,
    /// Whether keys have expired long ago. Only entries remove keys, so the cluster is quiet, and the next calls make room.
    pub(crate) is_outdated: bool,
}
