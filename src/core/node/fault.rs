//! The fatal errors that halt a node, with their exit codes and with messages that tell an operator what to do.

use core::fmt;

use crate::raft;
use crate::storage::DiskError;

/// A fatal error that halts a node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// The Raft core has found that its own state or its stored data is inconsistent.
    Raft(raft::Fault),
    /// A disk operation failed. Nothing that depended on the operation has been acknowledged.
    Disk(DiskError),
    /// The data directory cannot be used as it is, or the state's type cannot be stored there. The text says why, and how to repair it.
    Directory(alloc::string::String),
    /// The other members reject this node, for example because it was removed. The text says why, and what to
    /// do.
    Fenced(alloc::string::String),
    /// This node's state differs from that of the majority at the same index. The node halts with this fault at
    /// each start, until its directory or its database is replaced.
    Diverged {
        /// The log index at which the digests (hashes of the state) differed.
        index: u64,
    },
    /// The node's state is [on disk](crate::replica::Durable), and has returned an error with this text. Nothing
    /// that depended on the failed call has been acknowledged.
    State(alloc::string::String),
}

impl Fault {
    /// Exit code: the data directory cannot be used.
    pub const DIRECTORY: u8 = 2;
    /// Exit code: the disk failed.
    pub const DISK: u8 = 3;
    /// Exit code: the cluster rejects this node, or has removed it.
    pub const FENCED: u8 = 4;
    /// Exit code: an invariant is broken.
    pub const BROKEN: u8 = 5;
    /// Exit code: this build is too old for the version of the cluster.
    pub const OUTDATED: u8 = 6;

    /// Returns the exit code with which the process should end after this fault.
    pub(crate) const fn exit_code(&self) -> u8 {
        match self {
            Self::Directory(_) => Self::DIRECTORY,
            Self::Disk(_) | Self::State(_) => Self::DISK,
            Self::Fenced(_) => Self::FENCED,
            Self::Raft(raft::Fault::Outdated { .. }) => Self::OUTDATED,
            Self::Raft(_) | Self::Diverged { .. } => Self::BROKEN,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Raft(fault) => fault.fmt(f),
            Self::Disk(error) => {
                write!(f, "the disk failed: {error}; repair the disk, then start the node again")
            }
            Self::State(error) => write!(
                f,
                "the database failed: {error}; this node acknowledged nothing after that; remove the cause, then \
                 start the node again"
            ),
            Self::Directory(text) | Self::Fenced(text) => f.write_str(text),
            Self::Diverged { index } => write!(
                f,
                "this node's state differs from the majority's at index {index}, so the node does not start until \
                 that state is replaced; remove and re-add the node, with an empty directory and without its database. \
                 If this happens again, the state machine is not deterministic: quorate::sim::check_machine finds out \
                 why, or check_database for a state on disk. If a new build has only changed how the digest is computed, \
                 go back to the old build instead, and delete the file {} in the directory",
                crate::storage::FileName::Diverged { index: *index }
            ),
        }
    }
}

impl core::error::Error for Fault {}
