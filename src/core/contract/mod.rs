//! Checks for the parts that you write yourself: a driver, a log store, a disk or a state machine.
//!
//! The library does no I/O, so it must trust its driver. A mistake there, such as a write that is reported before its
//! fsync, may go unnoticed until a power failure. These checks find such mistakes in an ordinary test, and name the
//! [`Rule`] of the manual's I/O contract that was broken. They need no Cargo feature.
//!
//! | you wrote | check it with | file |
//! | --- | --- | --- |
//! | an event loop for `Raft`, `Replica`, `Node` or `Embedded` | [`Monitor`] | `monitor/` |
//! | a log store for `Raft` or `Replica` | [`check_log_store`] | `log_store.rs` |
//! | the disk operations of `Node` or `Embedded` | [`check_disk`] | `disk.rs` |
//! | a `StateMachine` | [`check_machine`] | `machine.rs` |
//!
//! `rule.rs` has the names of the rules, and `tests/` has wrong drivers and stores.

mod disk;
mod log_store;
pub(crate) mod machine;
mod monitor;
mod rule;
#[cfg(test)]
mod tests;

pub use disk::check_disk;
pub use log_store::{LogStore, check_log_store};
pub use machine::check_machine;
pub use monitor::{AnyAction, AnyEvent, Monitor};
pub use rule::{Rule, Violation};
