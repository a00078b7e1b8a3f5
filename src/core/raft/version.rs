//! The version of a cluster: what its log and snapshots may contain. An entry of the log raises it
//! when every member supports more. It never falls.
//!
//! Release 0.1.0 refuses such an entry, from peers and on disks. So that release never sees the
//! entries after it, which it would skip because it does not know them.

use alloc::vec::Vec;
use core::fmt;

/// The highest cluster version that this build supports.
pub const CLUSTER_VERSION: u16 = 8;

/// What a log may contain, or what a build supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Version {
    /// The version of Quorate's own entries, snapshots and commands, starting at 1.
    pub cluster: u16,
    /// The level of the commands and snapshots of the embedder's state machine:
    /// [`StateMachine::LEVEL`](crate::replica::StateMachine::LEVEL).
    pub machine: u64,
}

impl Version {
    /// The version of release 0.1.0, and of every log that was never raised.
    pub const FIRST: Self = Self { cluster: 1, machine: 0 };

    /// The highest level of a state machine.
    pub const MAX_MACHINE: u64 = u64::MAX;

    /// A version with these two numbers.
    pub const fn new(cluster: u16, machine: u64) -> Self {
        Self { cluster, machine }
    }

    /// Whether a build with this version supports `other`.
    pub const fn covers(&self, other: &Self) -> bool {
        self.cluster >= other.cluster && self.machine >= other.machine
    }

    /// The highest version that both support.
    pub const fn common(self, other: Self) -> Self {
        let cluster = if self.cluster < other.cluster { self.cluster } else { other.cluster };
        let machine = if self.machine < other.machine { self.machine } else { other.machine };
        Self { cluster, machine }
    }

    /// The data of the entry that raises a cluster to this version.
    pub(crate) fn to_cbor(self) -> Vec<u8> {
        let mut out = Vec::new();
        // Writing two numbers to memory cannot fail.
        let _ = ciborium::into_writer(&(self.cluster, self.machine), &mut out);
        out
    }

    /// Reads such an entry. `None` if this build does not know its form.
    #[doc(hidden)]
    pub fn from_cbor(data: &[u8]) -> Option<Self> {
        Self::with_secret(data).map(|(version, _)| version)
    }

    /// The same, with the 16 random bytes that may follow, or 0.
    pub(crate) fn with_secret(mut data: &[u8]) -> Option<(Self, u128)> {
        let (cluster, machine) = ciborium::from_reader(&mut data).ok()?;
        let version = Self { cluster, machine };
        let secret =
            if data.is_empty() { [0; 16] } else { data.try_into().ok().filter(|_| version.has_secret())? };
        (cluster > 0).then_some((version, u128::from_le_bytes(secret)))
    }
}

/// What each cluster version adds. Only these functions compare versions. Commands of a state machine depend
/// on its level instead, and the manual's page on upgrades has the table for operators.
impl Version {
    /// Version 2: an entry that a node does not know halts it. Release 0.1.0 skips such entries.
    pub(crate) const fn halts_at_unknown_entries(self) -> bool {
        self.cluster >= 2
    }

    /// Version 3: log time is elapsed time. See `log_time.rs`.
    pub(crate) const fn has_steady_time(self) -> bool {
        self.cluster >= 3
    }

    /// Version 4: the catalog of users and settings, and owners of sessions.
    #[doc(hidden)]
    pub const fn has_catalog(self) -> bool {
        self.cluster >= 4
    }

    /// Version 5: the entry that raises the version ends with a secret.
    pub(crate) const fn has_secret(self) -> bool {
        self.cluster >= 5
    }

    /// Version 5: scripts and messages.
    #[doc(hidden)]
    pub const fn has_scripts(self) -> bool {
        self.cluster >= 5
    }

    /// Version 6: identities of users, and owners of 128 bits.
    #[doc(hidden)]
    pub const fn has_identities(self) -> bool {
        self.cluster >= 6
    }

    /// Version 6: the entry of a forwarded write names its origin.
    #[doc(hidden)]
    pub const fn has_origins(self) -> bool {
        self.cluster >= 6
    }

    /// Version 6: sessions have a common budget, and end with their user or by an administrator.
    #[doc(hidden)]
    pub const fn has_session_budget(self) -> bool {
        self.cluster >= 6
    }

    /// Version 7: the replies that sessions keep follow `maxmemory`.
    pub(crate) const fn has_scaled_sessions(self) -> bool {
        self.cluster >= 7
    }

    /// Version 7: a request may stand in the log in parts, and a leader reports its pauses.
    #[doc(hidden)]
    pub const fn has_parts(self) -> bool {
        self.cluster >= 7
    }

    /// Version 6: the catalog has priorities of members.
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
    fn version_round_trips_and_rejects_other_bytes() {
        for version in [Version::FIRST, Version::new(2, 0), Version::new(u16::MAX, u64::MAX)] {
            assert_eq!(Version::from_cbor(&version.to_cbor()), Some(version));
        }
        let longer = [Version::new(2, 3).to_cbor(), vec![0]].concat();
        for foreign in [&b""[..], b"\x82\x00\x00", b"\x83\x02\x00\x00", b"\x81\x02", &longer] {
            assert_eq!(Version::from_cbor(foreign), None, "{foreign:x?}");
        }
    }

    #[test]
    fn version_covers_lower_versions() {
        let (newer, other) = (Version::new(3, 1), Version::new(2, 5));
        assert!(newer.covers(&Version::FIRST) && newer.covers(&newer));
        assert!(!newer.covers(&other) && !other.covers(&newer));
        assert_eq!(newer.common(other), Version::new(2, 1));
    }
}
