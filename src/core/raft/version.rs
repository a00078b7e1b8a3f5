//! The cluster version, which determines what the log and snapshots may contain, and so makes rolling upgrades
//! safe. A log entry upgrades the version once every member supports the new version. The version never
//! decreases.
//!
//! Release 0.1.0 refuses an upgrade entry, both from peers and on disk. That release therefore never sees the
//! later entries, which it would not understand and would silently skip.

use alloc::vec::Vec;
use core::fmt;

/// The highest cluster version that this build supports.
pub const CLUSTER_VERSION: u16 = 10;

/// A version of the log format and of the state machine. Describes either what a cluster's log may contain, or
/// what a build supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct Version {
    /// The version of Quorate's own entries, snapshots and commands, starting at 1.
    pub cluster: u16,
    /// The feature level of the embedder's state machine, which covers its commands and snapshots. See
    /// [`StateMachine::LEVEL`](crate::replica::StateMachine::LEVEL).
    pub machine: u64,
}

impl Version {
    /// The version of release 0.1.0, and of every cluster that was never upgraded.
    pub const FIRST: Self = Self { cluster: 1, machine: 0 };

    /// The highest possible feature level of a state machine.
    pub const MAX_MACHINE: u64 = u64::MAX;

    /// Creates a version from a cluster version and a state machine's feature level.
    pub const fn new(cluster: u16, machine: u64) -> Self {
        Self { cluster, machine }
    }

    /// Whether a build with this version supports `other`.
    pub const fn covers(&self, other: &Self) -> bool {
        self.cluster >= other.cluster && self.machine >= other.machine
    }

    /// Returns the highest version that both `self` and `other` support.
    pub const fn common(self, other: Self) -> Self {
        let cluster = if self.cluster < other.cluster { self.cluster } else { other.cluster };
        let machine = if self.machine < other.machine { self.machine } else { other.machine };
        Self { cluster, machine }
    }

    /// Encodes this version as CBOR, for the data of an upgrade entry.
    pub(crate) fn to_cbor(self) -> Vec<u8> {
        let mut out = Vec::new();
        // Writing two numbers to memory cannot fail.
        let _ = ciborium::into_writer(&(self.cluster, self.machine), &mut out);
        out
    }

    /// Decodes the version in the data of an upgrade entry. Returns `None` if the data has an unknown format.
    #[doc(hidden)]
    pub fn from_cbor(data: &[u8]) -> Option<Self> {
        Self::with_secret(data).map(|(version, _)| version)
    }

    /// Decodes the version in an upgrade entry, and the 16-byte secret that may follow it. The secret is 0 if
    /// the entry has none.
    pub(crate) fn with_secret(mut data: &[u8]) -> Option<(Self, u128)> {
        let (cluster, machine) = ciborium::from_reader(&mut data).ok()?;
        let version = Self { cluster, machine };
        let secret =
            if data.is_empty() { [0; 16] } else { data.try_into().ok().filter(|_| version.has_secret())? };
        (cluster > 0).then_some((version, u128::from_le_bytes(secret)))
    }
}

/// Feature checks for each cluster version. Other code should call these functions instead of comparing version
/// numbers. A state machine's commands depend on its feature level instead. The manual's page on upgrades has
/// the table for operators.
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
    #[doc(hidden)]
    pub const fn has_catalog(self) -> bool {
        self.cluster >= 4
    }

    /// Returns whether the upgrade entry ends with a random secret, which keys the state machine's hashes (from
    /// version 5).
    pub(crate) const fn has_secret(self) -> bool {
        self.cluster >= 5
    }

    /// Returns whether scripts and pub/sub messages are supported (from version 5).
    #[doc(hidden)]
    pub const fn has_scripts(self) -> bool {
        self.cluster >= 5
    }

    /// Returns whether each user has an identity in addition to its name, and session owners are 128-bit values
    /// (from version 6).
    #[doc(hidden)]
    pub const fn has_identities(self) -> bool {
        self.cluster >= 6
    }

    /// Returns whether the log entry of a forwarded write records where the write came from (from version 6).
    #[doc(hidden)]
    pub const fn has_origins(self) -> bool {
        self.cluster >= 6
    }

    /// Returns whether all sessions share one memory budget, and a session ends when its user is deleted or an
    /// administrator kills it (from version 6).
    #[doc(hidden)]
    pub const fn has_session_budget(self) -> bool {
        self.cluster >= 6
    }

    /// Returns whether the budget for the cached replies of sessions scales with `maxmemory` (from version 7).
    pub(crate) const fn has_scaled_sessions(self) -> bool {
        self.cluster >= 7
    }

    /// Returns whether a large request may be split into fragments across several entries (from version 7).
    /// From the same version, a leader tells its followers how long slow commands have blocked it.
    #[doc(hidden)]
    pub const fn has_parts(self) -> bool {
        self.cluster >= 7
    }

    /// Returns whether a leader replaces a member that has lost its data and asks for that (from version 8). An
    /// older leader would not cancel the repair when an operator removes the member.
    #[doc(hidden)]
    pub const fn has_repair(self) -> bool {
        self.cluster >= 8
    }

    /// Returns whether a leader that can admit nodes records the nodes that it removes (from version 9). Only then may nodes join by
    /// themselves.
    pub(crate) const fn has_bars(self) -> bool {
        self.cluster >= 9
    }

    /// Returns whether a leader keeps seats for several nodes at once (from version 10). An older leader knows only the
    /// record of one repair.
    pub(crate) const fn has_seats(self) -> bool {
        self.cluster >= 10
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

    /// Returns whether the replicated catalog stores the leadership priorities of members (from version 6).
    #[doc(hidden)]
    pub const fn has_priorities(self) -> bool {
        self.cluster >= 6
    }
}

impl Default for Version {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.machine {
            0 => write!(f, "{}", self.cluster),
            machine => write!(f, "{}, state machine {machine}", self.cluster),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_version_decodes_only_from_its_exact_encoding() {
        for version in [Version::FIRST, Version::new(2, 0), Version::new(u16::MAX, u64::MAX)] {
            assert_eq!(Version::from_cbor(&version.to_cbor()), Some(version));
        }
        let longer = [Version::new(2, 3).to_cbor(), vec![0]].concat();
        for foreign in [&b""[..], b"\x82\x00\x00", b"\x83\x02\x00\x00", b"\x81\x02", &longer] {
            assert_eq!(Version::from_cbor(foreign), None, "{foreign:x?}");
        }
    }

    #[test]
    fn newer_cluster_version_supports_older_versions() {
        let (newer, other) = (Version::new(3, 1), Version::new(2, 5));
        assert!(newer.covers(&Version::FIRST) && newer.covers(&newer));
        assert!(!newer.covers(&other) && !other.covers(&newer));
        assert_eq!(newer.common(other), Version::new(2, 1));
    }

    /// Released logs and clusters depend on these numbers, so none of them may ever change.
    #[test]
    fn each_feature_begins_at_its_cluster_version() {
        type Feature = fn(Version) -> bool;
        let features: [(u16, &[Feature]); 9] = [
            (2, &[Version::halts_at_unknown_entries]),
            (3, &[Version::has_steady_time]),
            (4, &[Version::has_catalog]),
            (5, &[Version::has_secret, Version::has_scripts]),
            (
                6,
                &[
                    Version::has_identities,
                    Version::has_origins,
                    Version::has_session_budget,
                    Version::has_priorities,
                ],
            ),
            (7, &[Version::has_scaled_sessions, Version::has_parts]),
            (8, &[Version::has_repair]),
            (9, &[Version::has_bars, Version::has_exact_types]),
            (10, &[Version::has_seats, Version::has_unique_sessions, Version::has_exact_variants]),
        ];
        for (first, features) in features {
            for has in features {
                let around = [first - 1, first, first + 1].map(|cluster| has(Version::new(cluster, 0)));
                assert_eq!(around, [false, true, true], "version {first}");
            }
        }
    }
}
