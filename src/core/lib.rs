//! Raft as a pure state machine, `step(now, event) -> actions`. It needs an allocator, and no thread, lock,
//! clock, file or socket.
//!
//! | you want | take | test it with |
//! | --- | --- | --- |
//! | a replicated value with typed commands | a [`Model`], run by the crate `quorate-tokio` | [`node::testing`] |
//! | a whole node on your own runtime | [`node::Node`], and a [`clerk`] for its callers | [`node::testing`] |
//! | your own log store, with sessions and snapshots | [`replica::Replica`] | [`replica::Replica::step`] |
//! | consensus, and nothing else | [`raft::Raft`] | [`raft::testing`] |
//!
//! Most programs begin with the example in [`typed`].
//!
//! The crate `quorate` has these modules under the same names, and adds a store for Redis clients, a simulator
//! and the manual.
//!
//! # The bare core in twenty lines
//!
//! A cluster of one node, in memory:
//!
//! ```rust
//! use quorate_core::raft::{Action, Config, Configuration, DiskId, Event, Member, NodeId, Raft, Recovered};
//! use quorate_core::time::Now;
//!
//! let member = Member { disk: DiskId(1), peer_address: "a:1".into(), client_address: "a:2".into() };
//! let founders = Configuration::of_voters([(NodeId(1), member)].into());
//! let recovered = Recovered::formed(DiskId(1), &founders);
//! let mut now = Now::new(0, 0);
//! let mut raft = Raft::new(Config::new(NodeId(1), 42), recovered, now).expect("a valid config");
//!
//! let (mut applied, mut events) = (Vec::new(), vec![Event::Wake]);
//! while !applied.contains(&"hello".into()) {
//!     for action in raft.step(now, events.pop().unwrap_or(Event::Wake)) {
//!         match action {
//!             // A real driver writes and syncs first, and sleeps until then.
//!             Action::Persist(write) => events.push(Event::Persisted { id: write.id }),
//!             Action::WakeAt(time) => now.mono = now.mono.max(time),
//!             Action::RoleChanged(_) => events.push(Event::Propose { proposal: 7, data: "hello".into() }),
//!             Action::Apply(entries) => applied.extend(entries.iter().map(|entry| entry.data.clone())),
//!             // Messages to peers, snapshots, refusals, faults.
//!             other => println!("{other:?}"),
//!         }
//!     }
//! }
//! ```
//!
//! The example `bare_core` is the same with three processes, TCP, files and snapshots.
#![cfg_attr(not(test), no_std)]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(all(not(test), feature = "planted-bugs"))]
extern crate std;

#[doc(hidden)]
pub const ASSERTS: bool = cfg!(any(debug_assertions, test, feature = "assertions"));

/// A `debug_assert!` that also holds in our tests, whose profile saves the costly debug checks of `std`.
#[doc(hidden)]
#[macro_export]
macro_rules! test_assert {
    ($($argument:tt)*) => { if $crate::ASSERTS { assert!($($argument)*) } };
}

#[doc(hidden)]
#[macro_use]
pub mod planted;

/// The crate of the byte strings in this library's interface.
pub use bytes;

pub mod budget;
#[doc(hidden)]
pub mod checksum;
pub mod clerk;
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
pub mod typed;

pub use replica::Context;
pub use typed::{Model, Typed};
