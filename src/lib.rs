#![cfg_attr(doc, doc = include_str!("docs/links.md"))]
#![doc = include_str!("docs/front.md")]
#![cfg_attr(not(feature = "sim"), no_std)]
#![forbid(unsafe_code)]

/// Re-export of the `bytes` crate, whose byte strings appear in this library's API.
pub use bytes;
#[doc(hidden)]
pub use quorate_core::defrag;
#[doc(inline)]
pub use quorate_core::{
    budget, clerk, codec, contract, input, node, raft, redis, remote, replica, rng, storage, time, typed,
};
#[doc(inline)]
pub use quorate_store::{app, command, gateway, kv, script, shard};

#[cfg(doc)]
pub mod docs;
#[cfg(feature = "sim")]
pub mod sim;
