//! Why a node halts, with messages that an operator can act on.

use core::fmt;

use crate::raft;
use crate::storage::DiskError;

/// A reason to halt.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// The core found that its own state or its disk is wrong.
    Raft(raft::Fault),
    /// The disk failed. What waited for it is not acknowledged.
    Disk(DiskError),
    /// The data directory cannot be used as it is. The text says why, and how to repair it.
    Directory(alloc::string::String),
    /// The cluster rejects this node. The text says why, and what to do.
    Fenced(alloc::string::String),
    /// This node's state differs from that of the majority at the same index.
    Diverged {
        /// The index at which the digests were compared.
        index: u64,
    },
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

    /// The exit code of a process that ends for this reason.
    pub const fn exit_code(&self) -> u8 {
        match self {
            Self::Directory(_) => Self::DIRECTORY,
            Self::Disk(_) => Self::DISK,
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
            Self::Directory(text) | Self::Fenced(text) => f.write_str(text),
            Self::Diverged { index } => write!(
                f,
                "this node's state differs from the majority's at index {index}; remove and re-add the node. If this \
                 happens again, the state machine is not deterministic: quorate::sim::check_machine finds out why"
            ),
        }
    }
}

impl core::error::Error for Fault {}
