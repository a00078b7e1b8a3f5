//! Decides whether a node is ready, what is wrong with its cluster, and whether it can stop. The server and the embedded
//! node show these decisions in their own forms.
//!
//! | file | job |
//! | --- | --- |
//! | `mod.rs` | the faults that keep a node from working |
//! | `vitals.rs` | the reports that all members exchange once a second |
//! | `diagnosis.rs` | what follows from those reports |
//! | `doors.rs` | where the members serve remote clients, according to those reports |
//! | `majority.rs` | whose lack of memory or space limits all writes |
//! | `blockage.rs` | what to do about an entry that panics |

mod blockage;
mod diagnosis;
mod doors;
mod majority;
mod vitals;

use core::fmt;

use crate::node::options::Advice;
use crate::time::Micros;

pub(super) use self::blockage::describe_blockage;
pub use self::diagnosis::{Diagnosis, Obstacle};
pub use self::doors::DoorDirectory;
pub(super) use self::majority::blocking_member;
pub use self::vitals::Reports;
pub(super) use self::vitals::Watch;

/// A fault of a node that keeps it from working, although its heartbeats go on. Its `Display` continues a sentence that
/// begins with the node.
#[derive(Debug, Clone, Copy)]
pub(super) enum Ailment {
    NoDirectory {
        /// Whether the node can write all its data again. It cannot with most databases.
        can_refill: bool,
        advice: Advice,
    },
    NoDatabase,
    Refilling,
    NoDescriptors,
    NoMemory,
    DiskHangs(Micros),
    DatabaseWaits,
    DatabaseStalls(Micros),
    StateStalls(Micros),
}

impl Ailment {
    /// Returns the reason for a readiness probe, and the log line for the end of the ailment.
    pub(super) const fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::NoDirectory { .. } => ("its data directory is missing", "the data directory is back"),
            Self::NoDatabase => {
                ("the files of its database are missing", "the files of the database are back")
            }
            Self::Refilling => ("it writes its deleted files again", "the deleted files are back"),
            Self::NoDescriptors => ("its process has no file descriptor left", "files can be opened again"),
            Self::NoMemory => ("it waits for memory", "this node has enough memory again, and catches up"),
            Self::DiskHangs(_) => ("a write to its disk hangs", "the disk works again"),
            Self::DatabaseWaits => {
                ("its database cannot apply the next entry of the log", "the database applies the log again")
            }
            Self::DatabaseStalls(_) => ("its database has stalled", "the database works again"),
            Self::StateStalls(_) => ("its state has stalled", "the state works again"),
        }
    }
}

impl fmt::Display for Ailment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoDirectory { can_refill, advice } => {
                let other_way = match can_refill {
                    true => "create it again, empty, and wait until the node has written its files and is ready".into(),
                    false => advice.saving() + ", if no other node has the data",
                };
                write!(
                    f,
                    "stores no writes, because its data directory is missing or was replaced. Keep it running, and move \
                     the directory back; or {other_way}"
                )
            }
            Self::NoDatabase => f.write_str(
                "stores no writes, because the files of its database are missing or were replaced. Keep it running. It \
                 writes them again as soon as the folder above theirs exists, and no other database is in their place",
            ),
            Self::Refilling => f.write_str("stores no writes until it has written its deleted files again; keep it running"),
            Self::NoDescriptors => f.write_str(
                "cannot open a file, because its process has no file descriptor left; it waits, so close files or \
                 sockets, or raise the limit on open files",
            ),
            Self::NoMemory => f.write_str(
                "waits for memory, and applies no writes, because the data does not fit into its limit; give it more \
                 memory, and it catches up by itself. It also does so once the data has shrunk enough",
            ),
            Self::DiskHangs(time) => write!(f, "has waited {} ms for a write to its log; check its disk", time / 1000),
            Self::DatabaseWaits => f.write_str(
                "waits, because its database cannot apply the next entry of the log; it loses nothing, and tries again by itself",
            ),
            Self::DatabaseStalls(time) => write!(
                f,
                "has waited {} ms for its database, which has stalled; look for a slow command, query or disk, or for \
                 another program that holds a lock",
                time / 1000
            ),
            Self::StateStalls(time) => write!(
                f,
                "has waited {} ms for its state, which has stalled; look for a command, a query or a closure that is \
                 slow or blocks",
                time / 1000
            ),
        }
    }
}
