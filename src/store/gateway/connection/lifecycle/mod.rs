//! The timeouts and the memory of a connection, and the ways in which it closes.
//!
//! * `timer.rs` computes the next wake-up time, and closes silent connections.
//! * `run_queue.rs` shares the time of the event loop among all connections.
//! * `memory.rs` measures the memory of one connection.
//! * `budget.rs` limits the memory of all connections together (`maxmemory-clients`).
//! * `closing.rs` closes a connection without dropping the reply to a write.
//! * `drain.rs` closes a connection at a safe moment, so that its client moves to another node.

pub(super) mod budget;
pub(super) mod closing;
pub(super) mod drain;
pub(super) mod memory;
pub(super) mod run_queue;
pub(super) mod timer;
