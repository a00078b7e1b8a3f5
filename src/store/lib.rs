//! The commands and connections of Redis as pure state machines, on top of [`quorate_core`].
//!
//! [`kv`] holds the data, [`gateway`] serves a client's connection, and [`app`] turns a small state of your own
//! into a replicated service. Applications should depend on the crate `quorate`, which re-exports these modules
//! together with those of the core, and contains the manual.
//!
//! | module | purpose |
//! | --- | --- |
//! | `kv` | the key-value store: Redis's data types and their commands |
//! | `gateway` | client connections: parsing, permissions, pipelines, transactions and server commands |
//! | `app` | a replicated service built from a state and a table of commands |
//! | `command` | command specs: the arity, keys and ACL categories of a command |
//! | `script` | runs scripts, functions and the commands that publish messages |
//! | `shard` | divides the hash slots among several Raft groups |
//! | `shard_table` | records which group holds each hash slot |
//! | `slot` | computes the hash slot of a key |
//! | `address` | parses the client addresses of nodes |
#![cfg_attr(not(test), no_std)]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(feature = "simd")]
extern crate std;
#[macro_use(planted, test_assert)]
extern crate quorate_core;

use quorate_core::{budget, input, internal, node, raft, replica, rng, time};

mod address;
pub mod app;
pub mod command;
pub mod gateway;
pub mod kv;
pub mod redis;
pub mod script;
pub mod shard;
mod shard_table;
mod slot;
