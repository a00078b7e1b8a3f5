//! Sets the limit on idempotency keys, and shows how near it is.
//!
//! All nodes must refuse the same keys, so they obey a record of the catalog (`replica/session/keys/budget.rs`). The leader
//! keeps that record at its own setting. A cluster with the default has no record.

use alloc::format;
use alloc::string::String;

use super::Embedded;
use crate::node::metrics::Page;
use crate::replica::{Catalog, KeyUsage, StateMachine};

impl<S: StateMachine, T> Embedded<S, T> {
    /// Runs after the node's step.
    #[inline]
    pub(super) fn poll_key_budget(&mut self) {
        if self.node.situation.leads()
            && let Some(replica) = self.node.replica()
            && replica.version().has_compact_keys()
            && replica.key_budget().limit != self.max_key_bytes
        {
            self.set_record(Catalog::MAX_KEY_BYTES, &self.max_key_bytes.to_le_bytes());
        }
    }

    fn key_usage(&self) -> Option<KeyUsage> {
        Some(self.node.replica()?.key_usage(self.now.wall))
    }

    /// Returns whether a user with many keys gets no further key.
    pub(super) fn refuses_keys(&self) -> bool {
        self.key_usage().is_some_and(|it| !it.is_outdated && it.bytes >= it.budget.limit_of_one_user())
    }

    /// Returns a warning if the keys take more than half of their limit.
    pub(super) fn key_warning(&self) -> Option<String> {
        let KeyUsage { keys, bytes, budget, .. } =
            self.key_usage().filter(|it| !it.is_outdated && it.bytes > it.budget.limit / 2)?;
        let (percent, limit) = (bytes.saturating_mul(100) / budget.limit.max(1), budget.limit);
        let cure = if self.node.version().has_compact_keys() {
            "raise Config::max_key_bytes at all nodes"
        } else {
            "upgrade the cluster, which raises the limit"
        };
        Some(format!(
            "{keys} idempotency keys take {percent} % of their limit of {limit} bytes, and new keys are refused from 75 % \
             on; {cure}, or keep keys for a shorter time"
        ))
    }

    pub(super) fn add_key_metrics(&self, page: &mut Page) {
        let Some(KeyUsage { keys, bytes, budget, .. }) = self.key_usage() else { return };
        page.one("quorate_idempotency_keys", "Idempotency keys that are kept.", keys);
        page.one("quorate_idempotency_key_bytes", "The bytes that the idempotency keys count.", bytes);
        page.one(
            "quorate_idempotency_key_limit_bytes",
            "The bytes that all idempotency keys may count. One user gets three quarters.",
            budget.limit,
        );
    }
}
