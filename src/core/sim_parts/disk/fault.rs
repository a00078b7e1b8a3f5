//! The disk faults that tests and random runs can inject, and how a node must react to each. Case numbers refer
//! to the list of disk faults in `storage/mod.rs`.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crate::node::Fault;
use crate::raft::LogIndex;
use crate::sim_parts::met;
use crate::storage::FileName;

/// A fault that can be injected into a simulated disk. Case numbers refer to the list in
/// `storage/mod.rs`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskFault {
    /// A read or a directory listing fails with EIO (case 8 in `storage/mod.rs`).
    FailedRead,
    /// A write fails with EIO after storing part of its data (case 4 in `storage/mod.rs`).
    FailedWrite,
    /// An fsync fails with EIO (case 4 in `storage/mod.rs`).
    FailedSync,
    /// Creating, renaming or removing a file, or syncing the directory, fails with EIO (case 4 in
    /// `storage/mod.rs`).
    FailedNames,
    /// The disk is almost full until [`Disk::set_capacity`](super::Disk::set_capacity) is called (case 7 in
    /// `storage/mod.rs`).
    Full,
    /// Every operation takes ten times as long until [`Disk::set_weather`](super::Disk::set_weather) is called
    /// (case 6 in `storage/mod.rs`).
    Slow,
    /// A bit flips in a log record that is known to have been synced (case 2 in `storage/mod.rs`).
    RottenRecord,
    /// A bit flips in the header of a log segment whose first record is known to have been synced (case 2 in
    /// `storage/mod.rs`).
    RottenSegmentHeader,
    /// A length field is corrupted in the header of a log record that is known to have been synced (case 10 in
    /// `storage/mod.rs`).
    WildLength,
    /// A bit flips in the snapshot that the log continues from (case 14 in `storage/mod.rs`).
    RottenSnapshot,
    /// The snapshot that the log continues from is truncated (case 14 in `storage/mod.rs`).
    ShortSnapshot,
    /// A bit flips in one of the two stored copies of the latest vote (case 16 in `storage/mod.rs`).
    RottenVoteCopy,
    /// Bits flip in both stored copies of the latest vote, while a synced log record refers to that vote, so
    /// the loss is detectable (case 16 in `storage/mod.rs`).
    RottenVote,
    /// A bit flips in one of the two copies in the node's identity file.
    RottenIdentityCopy,
    /// Bits flip in both copies in the node's identity file (case 18 in `storage/mod.rs`).
    RottenIdentity,
    /// The identity file or the vote file has a format version that this build does not know (case 22 in
    /// `storage/mod.rs`).
    UnknownVersion,
    /// A log record that is known to have been synced never reached the storage medium (case 11 in
    /// `storage/mod.rs`).
    StaleWrite,
    /// A log record that is known to have been synced overwrote another record instead of landing at its own
    /// position (case 11 in `storage/mod.rs`).
    MisdirectedWrite,
    /// The disk is replaced by an empty disk, and the node keeps its id (case 19 in `storage/mod.rs`).
    /// Inject this fault with `Cluster::wipe`.
    Wiped,
    /// The disk is rolled back to a state older than what the node has acknowledged to its peers (case 19 in
    /// `storage/mod.rs`). Inject this fault with `Cluster::roll_back`.
    RolledBack,
}

/// How a node must react to a fault of its disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expectation {
    /// The node keeps running and loses no data.
    Survives,
    /// The process halts when it encounters the fault.
    Halts {
        /// The expected exit code of the process.
        exit_code: u8,
        /// Phrases that the error message must contain.
        says: Vec<String>,
    },
    /// The node refuses to start, or to participate in the cluster.
    Refuses {
        /// The expected exit code of the process.
        exit_code: u8,
        /// Phrases that the error message must contain.
        says: Vec<String>,
    },
}

impl Expectation {
    /// Checks that a node reacted as expected. `fault` is the error with which the node halted, or `None` if it
    /// is still running.
    ///
    /// # Errors
    ///
    /// Returns a description of what the node did instead.
    pub fn met_by(&self, fault: Option<&Fault>) -> Result<(), String> {
        let (phrases, text) = match (self, fault) {
            (Self::Survives, None) => return Ok(()),
            (Self::Survives, Some(fault)) => return Err(format!("halted: {fault}")),
            (Self::Halts { .. } | Self::Refuses { .. }, None) => {
                return Err(format!("goes on, and should not: {self:?}"));
            }
            (Self::Halts { exit_code, says } | Self::Refuses { exit_code, says }, Some(fault)) => {
                if fault.exit_code() != *exit_code {
                    return Err(format!("exit code {} instead of {exit_code}: {fault}", fault.exit_code()));
                }
                (says, fault.to_string())
            }
        };
        match phrases.iter().find(|phrase| !text.contains(phrase.as_str())) {
            Some(missing) => Err(format!("does not say {missing:?}: {text}")),
            None => Ok(()),
        }
    }
}

impl DiskFault {
    /// All variants of `DiskFault`.
    pub const ALL: [Self; 20] = [
        Self::FailedRead,
        Self::FailedWrite,
        Self::FailedSync,
        Self::FailedNames,
        Self::Full,
        Self::Slow,
        Self::RottenRecord,
        Self::RottenSegmentHeader,
        Self::WildLength,
        Self::RottenSnapshot,
        Self::ShortSnapshot,
        Self::RottenVoteCopy,
        Self::RottenVote,
        Self::RottenIdentityCopy,
        Self::RottenIdentity,
        Self::UnknownVersion,
        Self::StaleWrite,
        Self::MisdirectedWrite,
        Self::Wiped,
        Self::RolledBack,
    ];

    /// Returns how a node must react to this fault, regardless of where on the disk it occurs.
    pub fn expected(&self) -> Expectation {
        let refuses = |exit_code, says: &str| Expectation::Refuses { exit_code, says: [says.into()].into() };
        match self {
            Self::FailedRead | Self::FailedWrite | Self::FailedSync | Self::FailedNames => {
                Expectation::Halts { exit_code: 3, says: ["the disk failed".into()].into() }
            }
            Self::Full | Self::Slow | Self::RottenVoteCopy | Self::RottenIdentityCopy => {
                Expectation::Survives
            }
            Self::RottenRecord
            | Self::RottenSegmentHeader
            | Self::WildLength
            | Self::StaleWrite
            | Self::MisdirectedWrite => refuses(2, "this disk lost synced data"),
            Self::RottenSnapshot => refuses(2, "the snapshot before the log cannot be loaded"),
            Self::ShortSnapshot => refuses(2, "bytes and should have"),
            Self::RottenVote => refuses(2, "vote is missing or unreadable"),
            Self::RottenIdentity => refuses(2, "identity is missing or unreadable"),
            Self::UnknownVersion => refuses(2, "has version"),
            Self::Wiped | Self::RolledBack => refuses(4, "remove"),
        }
    }

    /// Returns the name of the coverage counter for a start that was refused because of this fault. Returns
    /// `None` if the fault does not make a node refuse to start.
    pub fn refusal(&self) -> Option<&'static str> {
        Some(match self {
            Self::FailedRead
            | Self::FailedWrite
            | Self::FailedSync
            | Self::FailedNames
            | Self::Full
            | Self::Slow
            | Self::RottenVoteCopy
            | Self::RottenIdentityCopy => return None,
            Self::RottenRecord | Self::RottenSegmentHeader => met::LOST_RECORD,
            Self::WildLength => met::WILD_LENGTH,
            Self::RottenSnapshot | Self::ShortSnapshot => met::BAD_SNAPSHOT,
            Self::RottenVote => met::NO_VOTE,
            Self::RottenIdentity => met::NO_IDENTITY,
            Self::UnknownVersion => met::VERSION,
            Self::StaleWrite | Self::MisdirectedWrite => met::ASTRAY,
            Self::Wiped => met::WIPED,
            Self::RolledBack => met::ROLLED_BACK,
        })
    }

    /// Returns whether the fault damages stored data, and therefore must be injected while the node is down. A
    /// running process has already read the data, and might overwrite the damage.
    pub fn while_down(&self) -> bool {
        match self {
            Self::FailedRead
            | Self::FailedWrite
            | Self::FailedSync
            | Self::FailedNames
            | Self::Full
            | Self::Slow => false,
            Self::RottenRecord
            | Self::RottenSegmentHeader
            | Self::WildLength
            | Self::RottenSnapshot
            | Self::ShortSnapshot
            | Self::RottenVoteCopy
            | Self::RottenVote
            | Self::RottenIdentityCopy
            | Self::RottenIdentity
            | Self::UnknownVersion
            | Self::StaleWrite
            | Self::MisdirectedWrite
            | Self::Wiped
            | Self::RolledBack => true,
        }
    }
}

/// A record of synced data that a disk has lost through an injected fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wound {
    /// The fault that caused the loss.
    pub fault: DiskFault,
    /// The damaged file.
    pub file: FileName,
    /// The byte offset in the file at which the lost data begins.
    pub offset: u64,
    /// The first lost log index, if the lost data is a log record.
    pub index: Option<LogIndex>,
}

impl Wound {
    /// Returns how the node's next start must fail. The error message must also name the location of the
    /// damage.
    pub fn expected(&self) -> Expectation {
        let mut expected = self.fault.expected();
        let place = match self.index {
            Some(index) => format!("{} at offset {}, log index {index}", self.file, self.offset),
            // If a segment's header is damaged, recovery only knows where the previous segment ends. Require
            // only that the error names some log index.
            None if matches!(self.file, FileName::Segment(_)) => "log index".into(),
            None => self.file.to_string(),
        };
        if let Expectation::Refuses { says, .. } = &mut expected {
            says.push(place);
        }
        expected
    }
}
