//! The life of a node and of its cluster: the start, upgrades and the shutdown.
//!
//! | file | purpose |
//! | --- | --- |
//! | `startup.rs`, `startup/` | recovery, formation and the start of the replica |
//! | `floor.rs` | the lowest version at which a node serves, and the upgrade to it |
//! | `stop.rs` | draining and graceful shutdown |
//! | `upgrade.rs` | upgrades of the cluster version |

pub(super) mod floor;
pub(super) mod startup;
pub(super) mod stop;
#[cfg(test)]
mod tests;
pub(super) mod upgrade;
