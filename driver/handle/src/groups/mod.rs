//! Runs a [host of groups](quorate_core::groups): gives each member a folder and a harness, and joins the program's handles.
//!
//! ```text
//!  Host, Client ──► mailbox ──► runner ◄──► the pure host ──► the driver's sockets
//!                      ▲         │ └──────► a harness for each member ──► the pools of threads
//!  door ───────────────┘◄────────┘
//! ```
//!
//! | file | job |
//! | --- | --- |
//! | `handle.rs`, `blocking.rs`, `kinds.rs` | the public interface |
//! | `runner.rs` | one turn of the host's loop; start reading here |
//! | `start.rs`, `folders.rs` | the start of a host; its data directory |
//! | `mailbox.rs` | the input from other threads |
//! | `door.rs`, `visitors.rs` | carry the bytes of remote clients, at their port and at the runner |
//! | `admin.rs` | carries out the orders of administrators |

mod admin;
pub mod blocking;
mod door;
mod folders;
mod handle;
mod kinds;
mod mailbox;
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod runner;
mod start;
mod visitors;

#[doc(hidden)]
pub use self::{door::HostDoor, runner::Runner};
pub use self::{handle::Host, kinds::Kinds};
