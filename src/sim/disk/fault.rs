//! Disk faults, and how a node must react to each (`storage_rows`). Tests and random runs cause
//! them.

use crate::node::Fault;
use crate::raft::LogIndex;
use crate::sim::census::met;
use crate::storage::FileName;

/// A single fault of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskFault {
    /// A read or list fails with EIO (`storage_rows` 8).
    FailedRead,
    /// A write fails with EIO after a part of it (row 4).
    FailedWrite,
    /// A sync fails with EIO (row 4).
    FailedSync,
    /// A creation, rename, removal or sync of the directory fails with EIO (row 4).
    FailedNames,
    /// Almost no space is left until [`Disk::set_capacity`](super::Disk::set_capacity) is called
    /// (row 7).
    Full,
    /// Every operation takes ten times as long until
    /// [`Disk::set_weather`](super::Disk::set_weather) is called (row 6).
    Slow,
    /// A bit flips in a record that was provably synced (row 2).
    RottenRecord,
    /// A bit flips in the header of a segment whose first record was provably synced (row 2).
    RottenSegmentHeader,
    /// The header of a provably synced record has wrong lengths (row 10).
    WildLength,
    /// A bit flips in the snapshot before the log (row 14).
    RottenSnapshot,
    /// The snapshot before the log is truncated (row 14).
    ShortSnapshot,
    /// A bit flips in one copy of the latest vote (row 16).
    RottenVoteCopy,
    /// Bits flip in both copies of the latest vote, and a provably synced record follows it (row
    /// 16).
    RottenVote,
    /// A bit flips in one copy of the identity.
    RottenIdentityCopy,
    /// Bits flip in both copies of the identity (row 18).
    RottenIdentity,
    /// The identity or the vote has a version that this build does not know (row 22).
    UnknownVersion,
    /// A provably synced record was never written to the medium (row 11).
    StaleWrite,
    /// A provably synced record was written over another one instead of to its own place (row 11).
    MisdirectedWrite,
    /// The disk is replaced by an empty one with the same node id (row 19): `Cluster::wipe`.
    Wiped,
    /// The disk is restored to an earlier state that other nodes remember (row 19):
    /// `Cluster::roll_back`.
    RolledBack,
}

/// How a node must react to a fault of its disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expectation {
    /// It continues, and nothing is lost.
    Survives,
    /// The process that meets the fault halts.
    Halts {
        /// The exit code.
        exit_code: u8,
        /// What the reason says, among other things.
        says: Vec<String>,
    },
    /// The node refuses to start, or to take part.
    Refuses {
        /// The exit code.
        exit_code: u8,
        /// What the reason says, among other things.
        says: Vec<String>,
    },
}

impl Expectation {
    /// Whether a node reacted as expected. `fault` is the reason for which it halted, if it did.
    ///
    /// # Errors
    ///
    /// What the node did instead, in words.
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
    /// Every fault.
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

    /// How a node must react, wherever the fault is on the disk.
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

    /// The name under which a refused start is counted. `None` if the fault is no reason to refuse.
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

    /// Whether the fault damages data on the disk, and so must happen while no process uses the
    /// disk. A running process has already read the data, and may write it again.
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

/// Synced data that a disk has lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wound {
    /// By which fault.
    pub fault: DiskFault,
    /// In which file.
    pub file: FileName,
    /// Where what is lost begins.
    pub offset: u64,
    /// The first lost index, if it is a record of the log.
    pub index: Option<LogIndex>,
}

impl Wound {
    /// How the next start must fail. The error names the place.
    pub fn expected(&self) -> Expectation {
        let mut expected = self.fault.expected();
        let place = match self.index {
            Some(index) => format!("{} at offset {}, log index {index}", self.file, self.offset),
            // Of a segment that does not begin it is known only where the one before it ends.
            None if matches!(self.file, FileName::Segment(_)) => "log index".into(),
            None => self.file.to_string(),
        };
        if let Expectation::Refuses { says, .. } = &mut expected {
            says.push(place);
        }
        expected
    }
}
