//! A client connection as a state machine: parses bytes into commands, and answers them in order.
//!
//! ```text
//!  bytes ─► codec::resp ─► row ─► admission ─┬─► node, which answers later ─┬─► queue ─► bytes
//!                                            ├─► a server command ──────────┤  (in order of
//!                                            └─► refused ───────────────────┘   the commands)
//! ```
//!
//! # Pipelines
//!
//! A client may send many commands before it reads a reply. Replies leave in the order of the
//! commands. A client reads its own writes, and a read never sees a later write, although the node
//! knows nothing about connections.
//!
//! Consecutive writes go to the node without waiting for each other, and so do consecutive reads.
//! From cluster version 6 on, a cheap read beside a write passes the log as if it were one (`mixed`).
//! Any other read waits until every earlier write of the connection is answered, and a write until
//! every such read is.
//!
//! Short commands that are read together become one request (`pipeline`). A read after a group of
//! reads alone waits too: the group may be answered in pieces, and the reads of a connection must see
//! states in order.
//!
//! If a write is refused, because there is no leader or too much is pending, the rest of its
//! pipeline must not run either: after `SET balance 0` failed, `SET paid yes` must not succeed. So
//! every data command whose first byte had arrived before the refusal is refused too. Writes that
//! the node already has are refused there, because they carry the same *epoch*. The epoch grows by
//! one when all of them are answered. Bytes that arrive later count as another pipeline. A refused
//! WATCH counts as a refused write, because the following EXEC must not run as if nothing had been
//! watched.
//!
//! # Server commands
//!
//! HELLO, CLIENT, CLUSTER and most other server commands are answered while they are parsed, even if
//! an earlier GET is pending. That is safe, because they change only the connection itself, and
//! because each reply uses the protocol version that was active when its command was parsed. Only
//! WAIT waits for earlier commands. Those that change users or need the driver are answered later,
//! and no command is parsed meanwhile.
//!
//! After MULTI, commands are queued, and EXEC sends them as one request. After WATCH, no command runs
//! before the versions of its keys have arrived.
//!
//! # The files
//!
//! ```text
//!  server/      the commands that every server has: a file for each family, with rows and handlers
//!  connection/  parses, admits, orders and answers        caller    admits what a script calls
//!  process/     what all connections share                acl/      users and their rules
//!  table        finds the row of a command                settings  limits of a connection
//!  trace        what a script has called
//!  reply        outcomes as replies                       topology  the cluster, as clients see it
//! ```

mod acl;
mod caller;
mod connection;
mod health;
mod process;
mod reply;
mod server;
mod settings;
mod table;
#[cfg(test)]
mod tests;
mod topology;
mod trace;

pub use acl::{Access, UserFile, UserFileError};
pub(crate) use caller::Caller;
/// The earlier name of [`DriverRequest`].
pub use connection::DriverRequest as Order;
pub use connection::{
    Action, Actions, ClientMemory, Connection, Context, DriverRequest, Encoding, Event, Notice, Push, Victims,
};
pub use health::Health;
pub(crate) use process::is_sentinel_channel;
pub use process::{CommandStats, Options, Process, SlowCommand, SlowLog, Totals};
#[doc(hidden)]
pub use process::{Stop, StopFacts, StopStage};
pub(crate) use server::{function_stats, pubsub_reply, serves};
pub use settings::{Deadlines, Settings, parse_size};
pub(crate) use table::is_reserved;
pub use table::{Commands, Service};
pub use topology::Look;
pub(crate) use trace::Report;
