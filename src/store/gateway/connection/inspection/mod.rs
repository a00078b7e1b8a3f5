//! What operators see of a connection.

pub(super) mod client_info;
pub(super) mod filter;
pub(super) mod monitor;
