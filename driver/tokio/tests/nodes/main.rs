//! Integration tests of complete nodes on tokio. They are modules of one test binary, because each separate
//! binary would compile the generic node code again.
//!
//! `handle` tests the API in memory, `files` uses real directories, `database` has a state on disk,
//! `mistakes` has users' errors, `tls` uses
//! a custom transport, and `turmoil` injects network faults and crashes. `store` is the state machine that they
//! share, and `history` is the linearizability check of `turmoil`.

mod database;
mod files;
mod handle;
mod history;
mod mistakes;
mod store;
mod tls;
mod turmoil;
