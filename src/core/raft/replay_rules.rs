//! Says by which rules the entries of each cluster version are applied.
//!
//! A log must replay with the results that it had when it was written, so old entries keep their old rules. A node
//! serves only from [`OLDEST_SERVED`](super::OLDEST_SERVED), where all these rules are in force. Code that serves requests
//! therefore never asks for them, and `tests/imports.rs` checks that.

use super::Version;

impl Version {
    /// Returns whether an unknown entry halts the node (from version 2). Release 0.1.0 skips such entries.
    pub(crate) const fn halts_at_unknown_entries(self) -> bool {
        self.cluster >= 2
    }

    /// Returns whether log time counts elapsed time instead of following wall clocks (from version 3). See
    /// `log_time.rs`.
    pub(crate) const fn has_steady_time(self) -> bool {
        self.cluster >= 3
    }

    /// Returns whether users and settings are replicated in the catalog, and sessions have owners (from version
    /// 4).
    pub(crate) const fn has_catalog(self) -> bool {
        self.cluster >= 4
    }

    /// Returns whether the upgrade entry ends with a random secret, which keys the state machine's hashes (from
    /// version 5).
    pub(crate) const fn has_secret(self) -> bool {
        self.cluster >= 5
    }

    /// Returns whether scripts and pub/sub messages are supported (from version 5).
    pub(crate) const fn has_scripts(self) -> bool {
        self.cluster >= 5
    }

    /// Returns whether each user has an identity in addition to its name, and session owners are 128-bit values
    /// (from version 6).
    pub(crate) const fn has_identities(self) -> bool {
        self.cluster >= 6
    }

    /// Returns whether the log entry of a forwarded write records where the write came from (from version 6).
    pub(crate) const fn has_origins(self) -> bool {
        self.cluster >= 6
    }

    /// Returns whether all sessions share one memory budget, and a session ends when its user is deleted or an
    /// administrator kills it (from version 6).
    pub(crate) const fn has_session_budget(self) -> bool {
        self.cluster >= 6
    }

    /// Returns whether the budget for the cached replies of sessions scales with `maxmemory` (from version 7).
    pub(crate) const fn has_scaled_sessions(self) -> bool {
        self.cluster >= 7
    }

    /// Returns whether a large request may be split into fragments across several entries (from version 7).
    pub(crate) const fn has_parts(self) -> bool {
        self.cluster >= 7
    }

    /// Returns whether a member's new session closes its earlier one, and a restored cluster gives out session ids of its
    /// own (from version 10).
    pub(crate) const fn has_unique_sessions(self) -> bool {
        self.cluster >= 10
    }

    /// Returns whether a typed command is refused for an unknown variant despite `#[serde(other)]` (from version 10).
    pub(crate) const fn has_exact_variants(self) -> bool {
        self.cluster >= 10
    }

    /// Returns whether typed commands and snapshots are refused for any unknown field, even within `flatten`, `tag`
    /// or `untagged` (from version 9). Earlier builds skipped such fields, so what they have stored may have some.
    pub(crate) const fn has_exact_types(self) -> bool {
        self.cluster >= 9
    }

    /// Returns whether a new session takes the place of a long-idle session if the table is full (from version 11).
    pub(crate) const fn replaces_idle_sessions(self) -> bool {
        self.cluster >= 11
    }

    /// Returns whether the log may have voids, which stand for commands that have panicked (from version 11).
    pub(crate) const fn has_voids(self) -> bool {
        self.cluster >= 11
    }

    /// Returns whether a call may have an idempotency key (from version 11).
    pub(crate) const fn has_keys(self) -> bool {
        self.cluster >= 11
    }

    /// Returns whether a state is told of each outage (from version 11).
    pub(crate) const fn reports_outages(self) -> bool {
        self.cluster >= 11
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Released logs and clusters depend on these numbers, so none of them may ever change.
    #[test]
    fn each_feature_begins_at_its_cluster_version() {
        type Feature = fn(Version) -> bool;
        let features: [(u16, &[Feature]); 9] = [
            (2, &[Version::halts_at_unknown_entries]),
            (3, &[Version::has_steady_time]),
            (4, &[Version::has_catalog]),
            (5, &[Version::has_secret, Version::has_scripts]),
            (6, &[Version::has_identities, Version::has_origins, Version::has_session_budget]),
            (7, &[Version::has_scaled_sessions, Version::has_parts]),
            (9, &[Version::has_exact_types]),
            (10, &[Version::has_unique_sessions, Version::has_exact_variants]),
            (
                11,
                &[
                    Version::replaces_idle_sessions,
                    Version::has_voids,
                    Version::has_keys,
                    Version::reports_outages,
                ],
            ),
        ];
        for (first, features) in features {
            for has in features {
                let around = [first - 1, first, first + 1].map(|cluster| has(Version::new(cluster, 0)));
                assert_eq!(around, [false, true, true], "version {first}");
            }
        }
    }
}
