//! The commands that describe the server.

pub(super) mod command;
pub(super) mod info;
pub(super) mod memory;
pub(super) mod slowlog;
