//! The deterministic simulator of Quorate's server. Programs use it as `quorate::sim`.
#![forbid(unsafe_code)]

// `tests/simulated` compiles the same sources, with the same names at its root.
use quorate_core::{budget, codec, input, internal, node, raft, replica, rng, storage, time};
use quorate_store::{gateway, kv, redis, script, shard};

#[path = "mod.rs"]
pub mod sim;
