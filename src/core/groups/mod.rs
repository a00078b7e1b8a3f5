//! Many groups on one host, which share a port, a founding and a fixed number of threads.
//!
//! A *group* is an ordinary cluster of three [embedded nodes](crate::node::embedded), its *members*, each with its own files. A
//! *host* is a process that runs members of many groups. The *directory* is one more cluster, in which every host has a
//! member. It records which groups exist, and where their members belong.
//!
//! [`Host`] is all of that as one pure machine. `quorate-mio` and `quorate-tokio` run it, and so does [`testing`].
//!
//! ```text
//!  call ──► client ──► lobby ──► door ──► member ◄──► stream ◄──► shared connection
//!                       ▲  └──── or a stream to a host that has a member ───┘
//!  remote client ───────┘
//! ```
//!
//! A call at a host takes the way of a [remote client's](crate::remote), even if the host has a member of the group. So its
//! session does not depend on where the members are, and it runs once while they move.
//!
//! | file | job |
//! | --- | --- |
//! | `names.rs`, `kinds.rs`, `access.rs` | the names of groups and sets; the kinds of state; what remote clients may do |
//! | `directory/` | the replicated record with its rules, and the decisions where members belong |
//! | `multiplexer/` | the shared connections between hosts |
//! | `host/` | the machine, which makes its members follow the record |
//! | `testing/` | hosts in memory |

mod access;
mod directory;
mod host;
mod kinds;
mod multiplexer;
mod names;
#[cfg(feature = "testing")]
pub mod testing;

use core::fmt;

use serde::{Deserialize, Serialize};

pub use self::access::GroupAccess;
#[doc(hidden)]
pub use self::directory::Directory;
pub use self::host::{
    Action, Config, End, GroupRef, GroupStatus, Host, HostStatus, Order, Overview, Party, Placement, Tag,
};
pub use self::kinds::Kinds;
#[doc(hidden)]
pub use self::kinds::descriptors_of_member;
pub use self::multiplexer::StreamId;
pub use self::names::GroupSet;
#[doc(hidden)]
pub use self::names::door_name;

/// Names one member of one group, and the folder with its files. No other member ever has the same id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MemberId(pub u64);

impl MemberId {
    /// The host's member of the directory.
    pub const DIRECTORY: Self = Self(0);

    /// Returns an id for a member that is restored from a backup, which no directory gives out.
    pub const fn restored(random: u64) -> Self {
        Self(random | 1 << 63)
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
