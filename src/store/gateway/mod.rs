//! A client connection as a state machine: parses bytes into commands, and answers them in order.
//!
//! ```text
//!  bytes ─► redis::resp ─► spec ─► admission ─┬─► node, which answers later ─┬─► queue ─► bytes
//!                                             ├─► a server command ──────────┤  (in order of
//!                                             └─► refused ───────────────────┘   the commands)
//! ```
//!
//! # Pipelines
//!
//! A client may send many commands before it reads a reply. Replies are sent in the order of the commands. A
//! client reads its own writes, and a read never sees a later write of the same client. The node knows nothing
//! about connections, so the gateway has to enforce this order itself.
//!
//! Consecutive writes go to the node without waiting for each other, and so do consecutive reads. From cluster
//! version 6 on, a cheap read next to a write goes through the Raft log as if it were a write (`mixed.rs`). Any
//! other read waits until every earlier write of the connection is answered, and a write waits until every such
//! read is answered.
//!
//! Short commands that arrive together are joined into one request (`pipeline.rs`). A read also waits for an
//! earlier batch that consists only of reads: part of that batch may have to be sent again, and a later read
//! must not see an older state than the batch does.
//!
//! If a write is refused, because there is no leader or too many requests are pending, the rest of its pipeline
//! must not run either: after `SET balance 0` failed, `SET paid yes` must not succeed. The gateway therefore
//! refuses every data command whose first byte had arrived before the refusal. Writes that were already sent to
//! the node are refused there, because they carry the same *epoch*, a counter of the connection. The epoch is
//! incremented once all of these commands are answered. Bytes that arrive later count as a new pipeline. A
//! refused WATCH counts as a refused write, because the following EXEC must not run as if nothing had been
//! watched.
//!
//! # Server commands
//!
//! HELLO, CLIENT, CLUSTER and most other server commands are answered as soon as they are parsed, even if an
//! earlier GET is pending. That is safe, because they change only the connection itself, and because each reply
//! uses the protocol version that was active when its command was parsed. Only WAIT waits for earlier commands.
//! Server commands that change users or need the driver are answered later, and no further command is parsed
//! until then.
//!
//! After MULTI, commands are queued, and EXEC sends them as one request. After WATCH, no command runs until the
//! versions of the watched keys have arrived.
//!
//! # The files
//!
//! | file | purpose |
//! | --- | --- |
//! | `connection/` | parses and admits the commands of one client, and orders the replies |
//! | `server/` | the specs and handlers of the commands that every server has, grouped by family |
//! | `process/` | the state that all connections of a server share |
//! | `acl/` | users and their ACL rules |
//! | `table.rs` | looks up the spec of a command by its name |
//! | `reply.rs` | converts the outcome of a request into a RESP reply |
//! | `settings.rs` | the size limits and timeouts of a connection |
//! | `caller.rs` | checks the commands that a script calls |
//! | `trace.rs` | the data that a connection exchanges with the node that runs its script |
//! | `topology.rs` | the leader and the members, as clients see them |
//! | `health.rs` | diagnoses why writes are refused, and what else is wrong with the cluster |
//! | `tests.rs`, `tests/` | the tests of the gateway |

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
mod usage;

pub use acl::{Access, UserFile, UserFileError};
pub(crate) use caller::Caller;
pub use connection::{
    Action, Actions, ClientMemory, Connection, Context, DriverRequest, Encoding, Event, Notice, Push,
    RunQueue, Victims,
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
