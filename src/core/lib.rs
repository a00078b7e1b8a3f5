//! Raft as a pure state machine.
#![cfg_attr(not(test), no_std)]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(all(not(test), feature = "planted-bugs"))]
extern crate std;

#[doc(hidden)]
#[macro_use]
pub mod planted;

/// The crate of the byte strings in this library's interface.
pub use bytes;

pub mod budget;
#[doc(hidden)]
pub mod checksum;
pub mod client;
pub mod codec;
#[doc(hidden)]
pub mod cow_map;
#[doc(hidden)]
pub mod glob;
pub mod node;
pub mod pubsub;
pub mod raft;
pub mod replica;
pub mod rng;
pub mod storage;
pub mod time;
