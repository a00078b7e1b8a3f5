#![cfg_attr(doc, doc = include_str!("docs/links.md"))]
#![doc = include_str!("docs/front.md")]
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(any(test, feature = "sim"))]
extern crate std;

#[macro_use]
mod planted;

/// The crate of the byte strings in this library's interface.
pub use bytes;

pub mod app;
pub mod budget;
mod checksum;
pub mod client;
pub mod codec;
pub mod command;
mod cow_map;
#[cfg(any(doc, test))]
pub mod docs;
pub mod gateway;
mod glob;
pub mod kv;
pub mod node;
pub mod pubsub;
pub mod raft;
pub mod replica;
pub mod rng;
pub mod script;
#[cfg(feature = "sim")]
pub mod sim;
mod slot;
pub mod storage;
pub mod time;
