//! The server commands that inspect or change the state of client connections.
//!
//! | file | purpose |
//! | --- | --- |
//! | `client.rs` | CLIENT and MONITOR |
//! | `connection.rs` | HELLO, AUTH, SELECT, PING, RESET and other basic commands |
//! | `session.rs` | SESSION and ONCE, for exactly-once writes |
//! | `tracking.rs` | CLIENT TRACKING and related subcommands, for client-side caching |
//! | `transaction.rs` | MULTI, EXEC, DISCARD, WATCH and UNWATCH |

pub(super) mod client;
pub(super) mod connection;
pub(super) mod session;
pub(super) mod tracking;
pub(super) mod transaction;
