//! The commands with which operators inspect and control connections.
//!
//! * `client_info.rs` stores what CLIENT LIST shows of a connection, and formats its line.
//! * `filter.rs` parses and applies the filters of CLIENT LIST and CLIENT KILL.
//! * `monitor.rs` reports commands to MONITOR and SLOWLOG, and delays them during CLIENT PAUSE.

pub(super) mod client_info;
pub(super) mod filter;
pub(super) mod monitor;
