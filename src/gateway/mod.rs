//! A client connection as a state machine: parses bytes into commands, and answers them in order.
//!
//! ```text
//!  bytes ─► codec::resp ─► command ─┬─► node, which answers later ───┬─► queue ─► RESP2 or RESP3 ─► bytes
//!                       (classifies)├─► control: answered immediately┤  (in order of
//!                                   └─► refused immediately ─────────┘   the commands)
//! ```
//!
//! # Pipelines
//!
//! A client may send many commands before it reads a reply. Replies leave in the order of the
//! commands. Consecutive writes go to the node without waiting for each other, and so do
//! consecutive reads. But a read waits until every earlier write of the connection is answered, and
//! a write until every earlier read is. So a client reads its own writes, and a read never sees a
//! later write, although the node knows nothing about connections.
//!
//! Short commands that are read together, and are all reads or all writes, become one request
//! (`pipeline`). A read after such a group of reads waits too: the group may be answered in pieces,
//! and the reads of a connection must see states in order.
//!
//! If a write is refused, because there is no leader or too much is pending, the rest of its
//! pipeline must not run either: after `SET balance 0` failed, `SET paid yes` must not succeed. So
//! every data command whose first byte had arrived before the refusal is refused too. Writes that
//! the node already has are refused there, because they carry the same *epoch*. The epoch grows by
//! one when all of them are answered. Bytes that arrive later count as another pipeline. A refused
//! WATCH counts as a refused write, because the following EXEC must not run as if nothing had been
//! watched.
//!
//! # Control commands
//!
//! HELLO, CLIENT, CLUSTER and other control commands are answered while they are parsed, even if an
//! earlier GET is pending. That is safe, because they change only the connection itself, and
//! because each reply uses the protocol version that was active when its command was parsed. Only
//! WAIT waits for earlier commands. Those that change users or need the driver are answered later, and
//! no command is parsed meanwhile (`edit`, `order`). Before all this, `acl` judges each command.
//!
//! After MULTI, commands are queued, and EXEC sends them as one request (`transaction`). After
//! WATCH, no command runs before the versions of its keys have arrived.

mod acl;
#[path = "connection/action.rs"]
mod action;
#[path = "server/client.rs"]
mod client;
#[path = "server/cluster.rs"]
mod cluster;
#[path = "connection/dispatch.rs"]
mod command;
#[path = "server/command.rs"]
mod command_docs;
#[path = "process/command_stats.rs"]
mod command_stats;
#[path = "table.rs"]
mod commands;
#[path = "server/config.rs"]
mod config;
#[path = "connection/step.rs"]
mod connection;
#[path = "server/connection.rs"]
mod control;
#[path = "connection/edit.rs"]
mod edit;
mod glob;
mod help;
#[path = "server/info.rs"]
mod info;
mod kill;
#[path = "connection/listing.rs"]
mod listing;
#[path = "server/member.rs"]
mod membership;
#[path = "connection/order.rs"]
mod order;
#[path = "connection/output.rs"]
mod output;
#[path = "connection/pipeline.rs"]
mod pipeline;
mod process;
#[path = "connection/queue.rs"]
mod queue;
mod reply;
#[path = "caller.rs"]
mod scripts;
#[path = "server/session.rs"]
mod session;
#[path = "process/slow_log.rs"]
mod slow_log;
#[path = "connection/subscriber.rs"]
mod subscriber;
#[cfg(test)]
mod tests;
#[path = "connection/continuation.rs"]
mod then;
#[path = "connection/transaction.rs"]
mod transaction;

pub use acl::{Access, UserFile, UserFileError};
pub use action::{Action, Actions};
pub use command_stats::{CommandStats, Totals};
pub use commands::{Commands, Service};
pub(crate) use commands::{is_reserved, is_same};
pub use config::parse_size;
pub use kill::Victims;
pub use order::Order;
pub use process::Process;
pub(crate) use scripts::{Callee, Caller};
pub use slow_log::{SlowCommand, SlowLog};
pub use subscriber::Push;

use bytes::Bytes;

use crate::codec::input::Input;
use crate::codec::resp::RequestParser;
use crate::node::Status;
use crate::replica::Outcome;
use crate::time::{Micros, Now};
use command::Held;
use output::Output;
use queue::{Queue, Stamp};

/// An input of a connection.
#[derive(Debug)]
#[non_exhaustive]
pub enum Event {
    /// Bytes were read into [`Connection::space`].
    Input,
    /// The client has closed its sending side.
    InputEnded,
    /// The node has answered a request of this connection.
    Reply {
        /// `RequestId::number` of the request.
        number: u64,
        /// The outcome.
        outcome: Outcome,
    },
    /// The answer to `Action::ListClients`: [`Connection::describe`] of every connection.
    Clients(alloc::vec::Vec<u8>),
    /// The time of [`Connection::wake_at`] has come.
    Wake,
    /// Run no more commands, and close after the pending replies.
    Kill,
}

/// Gives access to a node's status. This can be the status itself, or a
/// [`LazyCell`](core::cell::LazyCell) that computes it on demand, because few commands need it.
pub type Look<'a> = dyn core::ops::Deref<Target = Status> + 'a;

/// What a connection can read while it answers: the status of the node and of the process.
pub struct Context<'a> {
    /// The node.
    pub node: &'a Look<'a>,
    /// The process.
    pub process: &'a Process,
}

impl core::fmt::Debug for Context<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Context").field("process", self.process).finish_non_exhaustive()
    }
}

/// Limits of a connection.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Longest value, in bytes.
    pub max_value: usize,
    /// Longest key, in bytes.
    pub max_key: usize,
    /// Longest command, in bytes. Also the limit for all pending commands of a connection together.
    pub max_command: usize,
    /// Highest number of pending commands of a connection.
    pub max_pipeline: usize,
    /// Consecutive short commands are sent to the node as one request of at most this many bytes.
    /// Must be at least 256 less than `max_entry_bytes`. With 0, each command is a request of its
    /// own.
    pub max_joined: usize,
    /// While more output than this is waiting, in bytes, no input is read.
    pub output_soft_limit: usize,
    /// If more output than this is waiting, in bytes, the connection is closed.
    pub output_hard_limit: usize,
    /// Whether to answer `MOVED` instead of forwarding to the leader.
    pub redirect: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            max_value: crate::kv::MAX_VALUE,
            max_key: crate::kv::MAX_KEY,
            max_command: 16 << 20,
            max_pipeline: 1024,
            max_joined: 16 << 10,
            output_soft_limit: 1 << 20,
            output_hard_limit: 256 << 20,
            redirect: false,
        }
    }
}

/// When to close a silent connection. Times are in microseconds; `None` means never.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deadlines {
    /// From the start of the connection to the end of its first command.
    pub first_command: Option<Micros>,
    /// After the last byte, while a command has arrived only in part.
    pub stalled_command: Option<Micros>,
    /// Between commands (Redis's `timeout`).
    pub idle: Option<Micros>,
}

impl Default for Deadlines {
    /// Silent connections stay open, as in Redis, because many clients connect long before they
    /// send a command. Half a command uses memory, so its connection is closed after a minute.
    fn default() -> Self {
        Self { first_command: None, stalled_command: Some(60_000_000), idle: None }
    }
}

/// The protocol version of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Resp2,
    Resp3,
}

impl Protocol {
    fn number(self) -> u8 {
        match self {
            Self::Resp2 => 2,
            Self::Resp3 => 3,
        }
    }
}

/// The input and output of one step.
struct Step<'a> {
    now: Now,
    context: &'a Context<'a>,
    out: &'a mut Actions,
}

/// The kinds of requests. Only requests of the same kind may be pending together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Write,
    Read,
    /// CLIENT LIST, which the driver answers.
    List,
}

/// A client connection. See [the module](self).
#[derive(Debug)]
pub struct Connection {
    id: u64,
    about: client::About,
    login: acl::Login,
    /// While so many bytes of output wait, no input is read. Small before the login.
    output_limit: usize,
    settings: Settings,
    commands: &'static Commands,
    deadlines: Deadlines,
    protocol: Protocol,
    /// Set by READONLY: reads are answered from this node's own state.
    reads_local: bool,
    /// SELECT of a missing database was refused. Later writes are meant for that database, so they
    /// are refused too.
    is_astray: bool,
    input: Input,
    parser: RequestParser,
    arguments: alloc::vec::Vec<Bytes>,
    /// A command that waits for earlier ones. No more commands are parsed meanwhile.
    held: Option<Held>,
    queue: Queue,
    /// The command that was parsed last, which is also the one that may be held back.
    current: Stamp,
    output: Output,
    subscriber: Option<alloc::boxed::Box<subscriber::Subscriber>>,
    /// The transaction since MULTI.
    transaction: Option<transaction::Transaction>,
    /// The watched keys, with their versions at the time of WATCH.
    watched: alloc::collections::BTreeMap<Bytes, u64>,
    /// What to do with replies that are not passed on unchanged, by request number.
    then: alloc::collections::BTreeMap<u64, then::Then>,
    /// Whether later commands wait for the reply to a pending one, such as WATCH.
    is_blocked: bool,
    epoch: u32,
    /// How many bytes of input were parsed.
    consumed: u64,
    /// The position in the input at which the current command starts.
    command_start: u64,
    /// During a refusal: how many bytes had arrived when it started.
    refused_up_to: Option<u64>,
    phase: connection::Phase,
    input_ended: bool,
    /// Whether a complete command has arrived.
    has_spoken: bool,
    /// Whether parsing stopped only because too much output was waiting.
    stopped_by_output: bool,
    /// Whether output was written since the last step, which also shows that the client is alive.
    has_written: bool,
    /// The filters of pending CLIENT LIST commands.
    lists: alloc::collections::VecDeque<client::Filter>,
    answered: u64,
    /// Pending requests that consist of several commands.
    pipelines: pipeline::Pipelines,
}

impl Connection {
    /// Creates a connection with the id `id`, for a client at `peer` (`host:port`).
    pub fn new(id: u64, peer: &str, now: Now, settings: &Settings) -> Self {
        Self::serving(id, peer, now, settings, &Commands::KEY_VALUE)
    }

    /// Like [`new`](Self::new), for another state machine than the key-value store.
    /// [`Process::command_stats`] must be for the same commands.
    pub fn serving(id: u64, peer: &str, now: Now, settings: &Settings, commands: &'static Commands) -> Self {
        Self::open(id, peer, now, settings, commands)
    }

    /// Replaces the default deadlines.
    pub fn with_deadlines(self, deadlines: Deadlines) -> Self {
        Self { deadlines, ..self }
    }

    /// Changes [`Deadlines::idle`].
    pub fn set_idle_timeout(&mut self, idle: Option<Micros>) {
        self.deadlines.idle = idle;
    }

    /// Marks a new connection as above the limit of clients. It is closed unless it logs in within two seconds,
    /// as a user who may run a command of `@admin`.
    pub fn reserve_for_admins(&mut self) {
        self.login.is_in_reserve = true;
    }

    /// Whether it has a user. The default one counts from the first step on, if it needs no password.
    pub fn is_logged_in(&self) -> bool {
        self.login.user().is_some()
    }

    /// Takes one of the driver's spare read buffers if the connection has none. Idle connections
    /// need no buffer, so that there can be many of them.
    pub fn lend(&mut self, spares: &mut alloc::vec::Vec<bytes::BytesMut>) {
        self.input.lend(spares);
    }

    /// Returns the read buffer to `spares` if it is empty. `spares` grows to at most `most`
    /// buffers.
    pub fn give_back(&mut self, spares: &mut alloc::vec::Vec<bytes::BytesMut>, most: usize) {
        self.input.give_back(spares, most);
    }

    /// Space for at least `min` bytes of input. Read into it, then call [`advance`](Self::advance)
    /// and step `Event::Input`.
    pub fn space(&mut self, min: usize) -> &mut [u8] {
        self.input.space(min, self.parser.needed_of(&self.input))
    }

    /// Marks the first `n` bytes of the last [`space`](Self::space) as read.
    pub fn advance(&mut self, n: usize) {
        self.input.advance(n);
    }

    /// Handles one event. Actions are appended to `out`, and replies to [`output`](Self::output).
    pub fn step(&mut self, now: Now, event: Event, context: &Context<'_>, out: &mut Actions) {
        self.on_event(event, &mut Step { now, context, out });
    }

    /// Bytes that have to be written to the client. For a subscriber, more may follow once they are.
    pub fn output(&self) -> &[u8] {
        self.output.waiting()
    }

    /// Removes the first `n` bytes of [`output`](Self::output) after they were written. If commands
    /// were waiting for that, [`wake_at`](Self::wake_at) returns 0 afterwards, which means
    /// immediately.
    pub fn written(&mut self, n: usize) {
        self.output.written(n);
        self.has_written = true;
    }

    /// Removes and returns all of [`output`](Self::output), which counts as written. For callers
    /// without a socket.
    pub fn take_output(&mut self) -> alloc::vec::Vec<u8> {
        self.has_written = true;
        self.output.take()
    }

    /// Whether to read more input. `false` while too much output or too many requests are pending.
    pub fn wants_input(&self) -> bool {
        self.takes_input()
    }

    /// When to step `Event::Wake`, if at all. Ask again after each step and each call of
    /// [`written`](Self::written).
    pub fn wake_at(&self) -> Option<Micros> {
        self.deadline()
    }

    /// Appends the line of this connection in CLIENT LIST.
    pub fn describe(&self, now: Now, out: &mut alloc::vec::Vec<u8>) {
        self.describe_line(now, out);
    }

    /// The number of commands answered on this connection.
    pub fn commands_answered(&self) -> u64 {
        self.answered
    }
}
