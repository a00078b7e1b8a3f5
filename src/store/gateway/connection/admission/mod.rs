//! The checks that a command must pass before it runs.
//!
//! `dispatch.rs` applies these checks to each parsed command:
//!
//! * `login.rs` checks that the client is logged in and has permission for the command.
//! * `slots.rs` applies the hash slot rules of Redis Cluster in a sharded cluster.
//! * `guards.rs` applies the node's options, such as `min-replicas-to-write` and the output buffer limits.
//!
//! `submit.rs` applies these checks when it submits a request to the node:
//!
//! * `refusal.rs` refuses the rest of a pipeline after a refused write.
//! * `reservation.rs` delays a write until there is memory for its reply.
//!
//! The other files support the checks:
//!
//! * `once.rs` makes sure that no check gives a final error to a `ONCE` retry that may already have run.
//! * `confirmation.rs` ends a login that a lagging node has checked against an old password.
//! * `readonly.rs` decides when `READONLY` permits stale reads.
//! * `audit.rs` writes the audit log lines for denied logins and administrative commands.

pub(super) mod audit;
pub(super) mod confirmation;
pub(super) mod guards;
pub(super) mod login;
pub(super) mod once;
pub(super) mod readonly;
pub(super) mod refusal;
pub(super) mod reservation;
pub(super) mod slots;
