//! Replicated state on tokio: a complete Raft node with typed commands, a built-in durable log and a TCP
//! transport.
//!
//! You implement a [`Model`]: your state, and the commands and queries on it. [`spawn`] runs one node of a
//! cluster that replicates the model, and returns a [`Handle`]. Any node accepts any call. A write is fsynced
//! on a majority of the nodes before it is answered, and runs exactly once even if the leader fails meanwhile.
//! Reads are linearizable.
//!
//! ```no_run
#![doc = include_str!("../examples/three_nodes.rs")]
//! ```
//!
//! A real cluster has one process for each node. The example `http_store` is such a program, with axum.
//!
//! | you want to | use |
//! | --- | --- |
//! | change and read the state | [`Handle::write`], [`Handle::read`], [`Handle::inspect`] |
//! | keep the state in a database, such as SQLite | [`Database`], [`spawn_on_disk`] |
//! | make a backup, or start from one | [`Handle::backup`], [`restore`] |
//! | let remote clients retry safely | [`Handle::open_session`], [`Handle::write_once`] |
//! | do something only on the leader | [`Handle::role`] |
//! | add or remove a node | [`Handle::add_learner`], [`Handle::promote`], [`Handle::remove`] |
//! | stop a node, or learn that it has failed | [`Handle::shutdown`], [`Handle::ended`] |
//! | connect nodes by TLS, QUIC or a gRPC stream | a [`Transport`] of your own in place of [`Tcp`] |
//! | test your program without sockets and files | [`memory`] |
//! | test your model with faults | [`Cluster`](quorate_core::node::testing::Cluster), which needs no runtime |
//!
//! The node logs through [`tracing`]. The crate requires Unix, and a runtime with timers and I/O enabled.
//!
//! # What runs where
//!
//! One task steps the [`Node`](quorate_core::node::Node) and serves its connections. Your `apply` and `query`
//! run in that task, so they must not block. If a command takes longer than the election timeout (300 ms by
//! default), the leader loses its leadership. Files are written by the threads of [`quorate_files::Lanes`]. A
//! [`Database`] works on one of those threads too, so its `apply` and `query` may block.
//!
//! # The source
//!
//! | files | purpose |
//! | --- | --- |
//! | `handle`, `config`, `error` | the public API |
//! | `backup` | writes a backup, and founds a cluster from one |
//! | `task` | the task that steps the node and retries calls; start reading here |
//! | `request` | the messages from a handle to that task |
//! | `links`, `link`, `transport` | the set of peer connections; a single connection; how they are opened |
//! | `storage` | where disk operations go: files or memory |
//! | `clock`, `random` | the monotonic and wall clocks; random numbers |
//! | `memory` | an in-memory network and disks for tests |
#![forbid(unsafe_code)]

mod backup;
mod clock;
mod config;
mod error;
mod handle;
mod link;
mod links;
pub mod memory;
mod random;
mod request;
mod storage;
mod task;
mod transport;

pub use backup::restore;
pub use config::Config;
pub use error::{Failure, StartError};
pub use handle::Handle;
/// The sans-IO library that this crate drives, re-exported for access to its other types.
pub use quorate_core;
#[doc(no_inline)]
pub use quorate_core::clerk::CallError;
#[doc(no_inline)]
pub use quorate_core::raft::{NodeId, Role, RoleChange};
#[doc(no_inline)]
pub use quorate_core::replica::{Durable, Export, Import, StateError};
#[doc(no_inline)]
pub use quorate_core::typed::{Database, OnDisk};
#[doc(no_inline)]
pub use quorate_core::{Context, Model, Typed};
#[doc(no_inline)]
pub use quorate_files::Files;
pub use storage::Storage;
pub use task::{spawn, spawn_on_disk};
pub use transport::{Tcp, Transport};
