//! The parts of a node that serve only Redis clients.
//!
//! | file | purpose |
//! | --- | --- |
//! | `subscriptions.rs`, `subscriptions/` | pub/sub subscribers, and the delivery of messages |
//! | `tracking.rs` | invalidations for `CLIENT TRACKING` |

pub(super) mod subscriptions;
#[cfg(test)]
mod tests;
pub(super) mod tracking;
