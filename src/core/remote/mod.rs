//! Calls from processes that are no members of the cluster.
//!
//! A member's own calls run exactly once, because its [clerk](crate::clerk) retries them within a session. A remote
//! [`Client`] has a clerk of its own, so its writes also survive the loss of the member that it talks to. That member
//! runs a [`Door`], which checks each request and passes it on, and keeps nothing that a retry needs.
//!
//! ```text
//!  call ──► Client ── bytes ──► Door ── calls ──► embedded node
//!           (clerk)             (Access)
//! ```
//!
//! Both are pure machines. `quorate-mio` and `quorate-tokio` run them, as `Client` and `serve`. So does the module
//! `runtime` of `quorate`. They take the bytes of sockets as an [embedded node](crate::node::embedded) does, through [`Endpoint`].
//!
//! # Why a write runs once
//!
//! The replicated session runs each sequence number at most once, whichever doors carry its attempts. Three rules
//! protect that session:
//!
//! * A door reports a refusal only if the write has certainly not run. Every other failure is undetermined.
//! * A session belongs to the user who has opened it, so no other user can spend its numbers or read its replies.
//! * A client keeps the first cluster id that it sees. A cluster that is founded again under the same name gives out the
//!   same session ids, and would answer the client's write with another client's reply.
//!
//! # The files
//!
//! | file | job |
//! | --- | --- |
//! | `wire.rs`, `pipe.rs` | the messages; the bytes of one connection |
//! | `endpoint.rs` | what a driver sees of both sides |
//! | `access.rs` | who may do what, and the check of each command and query |
//! | `admin.rs` | what an administrator can ask, and that side of the connection |
//! | `known_doors.rs` | which doors of other members a client or an administrator may use |
//! | `door/` | a member's side: greetings, calls, watches and limits |
//! | `client/` | the other side: settings, connections and the choice of an address |
//! | `fuzz.rs` | feeds both sides with any bytes |

pub(crate) mod access;
pub(crate) mod admin;
mod client;
pub(crate) mod door;
mod endpoint;
#[cfg(feature = "testing")]
pub(crate) mod fuzz;
pub(crate) mod known_doors;
pub(crate) mod pipe;
#[cfg(test)]
mod tests;
pub(crate) mod wire;

pub use self::access::Access;
pub use self::admin::{HostOrder, MemberReport, Order, OrderError, Report};
pub use self::client::{Client, Config};
pub use self::door::Door;
pub use self::endpoint::{Action, Endpoint};
use crate::time::Micros;

/// The time between two looks at all connections. Both sides count these *ticks* instead of reading the clock, so that a
/// process that was paused does not blame the others for their silence.
const TICK: Micros = 100_000;

/// The number of ticks in a second.
const SECOND: u32 = 10;
