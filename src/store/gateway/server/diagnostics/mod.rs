//! The server commands that describe the server and report its statistics.
//!
//! | file | purpose |
//! | --- | --- |
//! | `command.rs` | COMMAND, and the HELP subcommand of every container command |
//! | `info.rs` | INFO and LOLWUT |
//! | `memory.rs` | MEMORY DOCTOR, PURGE and STATS, and MODULE |
//! | `slowlog.rs` | SLOWLOG and LATENCY |

pub(super) mod command;
pub(super) mod info;
pub(super) mod memory;
pub(super) mod slowlog;
