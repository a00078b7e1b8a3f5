//! Replicated state without an async runtime: a complete Raft node on a thread of its own, with typed commands, a
//! durable log and TCP.
//!
//! You write your state's methods under [`#[calls]`](calls), or implement [`Model`] yourself. [`start`] runs one node of a cluster that
//! replicates the model, and returns a [`Handle`]. Any node accepts any call. A write is fsynced on a majority of the
//! nodes before it is answered, and runs exactly once even if the leader fails meanwhile. Reads are linearizable.
//!
//! **[The guide](https://docs.rs/quorate/latest/quorate/docs/)** explains nodes, remote clients and running a cluster, and states
//! the guarantees and limits. The crate `quorate` has this driver as its module `mio`.
//!
//! ```no_run
#![doc = include_str!("../examples/three_threads.rs")]
//! ```
//!
//! A real cluster has one process for each node.
//!
//! | you want to | use |
//! | --- | --- |
//! | change and read the state | [`Handle::write`], [`Handle::read`], [`Handle::inspect`] |
//! | await calls on any executor, or have many in flight | [`Handle::as_async`] |
//! | call the cluster from other processes | [`serve`] with an [`Access`], and [`connect`] |
//! | read at the speed of memory | [`Handle::reader`] |
//! | keep the state in a database, such as SQLite | [`start_on_disk`], [`Database`] |
//! | run many clusters on one port, such as one for each tenant | [`groups`] |
//! | make a backup, or start from one | [`Handle::backup`], [`restore`] |
//! | save the data of nodes that do not start | [`recover`], [`Recovery`] |
//! | do something only on the leader | [`while_leading`] |
//! | let other processes follow all changes, or repeat a call safely | [`Feed`] with a [`Follower`], [`Keyed`] |
//! | hear of every change, or read without the leader | [`Handle::watch`], [`Handle::read_local`] |
//! | add, move or remove a node | [`Config::cluster`], [`Handle::leave`], [`Handle::remove`] |
//! | serve `/readyz` and `/metrics` | [`Handle::health`], [`Handle::metrics`] |
//! | stop a node, or learn that it has failed | [`Handle::shutdown`], [`Handle::ended`] |
//! | run on several machines | `Config::secret` or `Config::tls`, and [`Handle::found`] |
//! | test your model with faults | [`Cluster`](quorate_core::node::testing::Cluster), which needs no threads |
//!
//! The node logs through [`tracing`]. Nodes of this crate and of `quorate-tokio` can share a cluster, and can take over
//! each other's directories.
//!
//! # The source
//!
//! The [embedded node](quorate_core::node::embedded) makes all decisions, and `quorate-handle` has the
//! handles. Here, `event_loop` is the node's thread, and `remote` has those of doors and clients. They wait in a `poller`,
//! and `sockets` and `tcp` have their connections.
#![forbid(unsafe_code)]

#[cfg(doc)]
#[cfg(doctest)]
mod docs;
mod event_loop;
pub mod groups;
mod poller;
mod remote;
mod sockets;
mod tcp;

pub use event_loop::{spawn, spawn_on_disk, start, start_on_disk};
/// The sans-IO library that this crate drives, re-exported for access to its other types.
pub use quorate_core;
#[doc(inline)]
pub use quorate_handle::internal::blocking::*;
#[doc(inline)]
pub use quorate_macros::calls_in_mio as calls;
pub use remote::{connect, serve};
pub use tcp::Tcp;
