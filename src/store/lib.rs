//! The commands and connections of Redis as pure state machines, on top of [`quorate_core`].
//!
//! [`kv`] is the data, [`gateway`] serves a client's connection, and [`app`] makes a service of a small state.
//! Depend on the crate `quorate`, which has these modules beside those of the core, and the manual.
#![cfg_attr(not(test), no_std)]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(feature = "simd")]
extern crate std;
#[macro_use(planted, test_assert)]
extern crate quorate_core;

use quorate_core::{budget, checksum, codec, cow_map, glob, node, pubsub, raft, replica, rng, time};

mod address;
pub mod app;
pub mod command;
pub mod gateway;
pub mod kv;
pub mod script;
pub mod shard;
mod shard_table;
mod slot;
