#![cfg_attr(doc, doc = include_str!("docs/links.md"))]
#![doc = include_str!("docs/front.md")]
#![cfg_attr(not(feature = "sim"), no_std)]
#![forbid(unsafe_code)]

/// The crate of the byte strings in this library's interface.
pub use bytes;
#[doc(inline)]
pub use quorate_core::{
    budget, clerk, client, codec, node, pubsub, raft, replica, rng, storage, time, typed,
};
#[doc(inline)]
pub use quorate_store::{app, command, gateway, kv, script, shard};

#[cfg(doc)]
pub mod docs;
#[cfg(feature = "sim")]
pub mod sim;
