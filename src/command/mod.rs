//! What a command is: one row that says how it is called, which keys it uses and who may run it.
//!
//! The key-value store, the gateway and [your own service](crate::gateway::Service) describe their commands
//! by the same [`CommandInfo`]. This module knows neither of them.

mod error;
mod info;
mod keys;

pub use error::CommandError;
pub use info::{Call, CommandInfo, Group, KeyPositions, Pack};
pub(crate) use info::{GROW, GROW_COUNTED, GROW_FAST, READ, READ_FAST, WRITE, WRITE_FAST};
pub(crate) use info::{Needs, command, is_arity, position_by_name};
pub(crate) use keys::{KeyUse, Rights};

/// Longest key, in bytes.
pub const MAX_KEY: usize = 64 << 10;

/// Most keys of a command. All other commands wait while it runs.
pub const MAX_KEYS: usize = 16 << 10;

/// Longest value, in bytes. APPEND and SETRANGE cannot exceed it either.
pub const MAX_VALUE: usize = 8 << 20;
