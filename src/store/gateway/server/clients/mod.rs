//! The commands about connections and their state.

pub(super) mod client;
pub(super) mod connection;
pub(super) mod session;
pub(super) mod tracking;
pub(super) mod transaction;
