//! What a command is: one row that says how it is called, which keys it uses and who may run it.
//!
//! The key-value store, the gateway and [your own service](crate::gateway::Service) describe their commands
//! by the same [`CommandInfo`]. The parser, `COMMAND`, `HELP`, users' rules, transactions and scripts all read
//! that row. This module knows none of them.
//!
//! ```text
//!  info    the row, and the one function that encodes a command
//!  flags   Redis's flags, groups and ACL categories      keys    where the keys are, and how they are used
//!  syntax  the arguments, for hints and HELP             error   why a command is refused
//!  name    compares and finds names
//! ```

mod error;
mod flags;
mod info;
mod keys;
mod name;
mod syntax;

pub use error::CommandError;
pub use flags::Group;
pub(crate) use flags::{Categories, Flag, GROW, GROW_COUNTED, GROW_FAST, READ, READ_FAST, WRITE, WRITE_FAST};
pub use info::{Call, CommandInfo, Pack};
pub(crate) use info::{Needs, Pause, TimeoutAt, command, describe, help};
pub use keys::{KeyAccess, KeyPositions, KeySpec};
pub(crate) use keys::{Permissions, Search};
pub(crate) use name::{is_same, position_by_name};
pub(crate) use syntax::{Argument, ArgumentKind};

/// Longest key, in bytes.
pub const MAX_KEY: usize = 64 << 10;

/// Most channels of a command. Its keys have no such limit.
pub const MAX_KEYS: usize = 16 << 10;

/// Longest value in bytes, before level 2 of the store. Then it is `proto-max-bulk-len`.
pub const MAX_VALUE: usize = 8 << 20;

pub(crate) const NO_MEMORY: &str =
    "OOM command not allowed when a node is at its limit of memory: see 'quorate status'";
pub(crate) const NO_REPLICAS: &str = "NOREPLICAS Not enough good replicas to write.";
