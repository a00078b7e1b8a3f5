//! Describes each command in one place, its *command spec*: how the command is called, which keys it uses and
//! who may run it.
//!
//! The key-value store, the gateway and [your own service](crate::gateway::Service) all describe their commands
//! with [`CommandInfo`]. The parser, `COMMAND`, `HELP`, ACL rules, transactions and scripts all read the same
//! spec, so they cannot disagree. This module depends on none of them.
//!
//! | file | purpose |
//! | --- | --- |
//! | `info.rs` | the command spec, and the function that validates and encodes a command |
//! | `flags.rs` | Redis's command flags, documentation groups and ACL categories |
//! | `keys.rs` | which arguments are keys, and how the command accesses them |
//! | `syntax.rs` | the syntax of the arguments, for HELP and the hints of redis-cli |
//! | `error.rs` | the errors with which a command is rejected |
//! | `name.rs` | compares and looks up command names, ignoring case |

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

/// The maximum length of a key, in bytes.
pub const MAX_KEY: usize = 64 << 10;

/// The maximum number of pub/sub channels in one command. Despite the name, the number of keys has no such
/// limit.
pub const MAX_KEYS: usize = 16 << 10;

/// The maximum length of a value in bytes, while the store is below feature level 2. From level 2 on, the
/// setting `proto-max-bulk-len` is the limit.
pub const MAX_VALUE: usize = 8 << 20;

pub(crate) const NO_MEMORY: &str =
    "OOM command not allowed when a node is at its limit of memory: see 'quorate status'";
pub(crate) const NO_REPLICAS: &str = "NOREPLICAS Not enough good replicas to write.";
