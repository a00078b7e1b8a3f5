//! A client connection, as a state machine without I/O.
//!
//! The driver (the code that owns the sockets) feeds the connection with input bytes and with the node's
//! replies. The connection produces output bytes, and `Action`s for the driver to perform.
//!
//! # The path of a command
//!
//! 1. `step.rs` parses the command from the input buffer.
//! 2. `dispatch.rs` runs the admission checks. It then calls the handler of a server command, or encodes a data
//!    command as a request for the node.
//! 3. `submit.rs` sends the request, joined with neighbouring commands if possible. If the request must wait for
//!    earlier requests, it is stored in `Connection::held`.
//! 4. Each command gets a numbered entry in the reply queue. The node's reply carries that number, and may
//!    arrive out of order. If the command needs further requests, its `Continuation` says how to go on.
//! 5. `step.rs` moves the replies at the front of the queue to the output buffer.
//!
//! Parsing stops while a command is held back (`held`), while a pending command blocks later commands
//! (`is_blocked`), while a long reply is streamed (`long`), and while too many commands or too much output are
//! pending.
//!
//! # Rules that hold for every command
//!
//! * The reply to a write is not dropped while the client is reading (`lifecycle/closing.rs`). To bound such
//!   replies, a write waits until there is memory for its reply (`admission/reservation.rs`).
//! * No admission check gives a final error to a `ONCE` retry that may already have run (`admission/once.rs`).
//! * After a refused write, no later data command of the same pipeline runs (`admission/refusal.rs`).
//! * Reads are linearizable unless the client has sent `READONLY` (`admission/readonly.rs`).
//!
//! # The files
//!
//! | file | purpose |
//! | --- | --- |
//! | `mod.rs` | the `Connection` type, its events and its public interface |
//! | `action.rs` | the actions that a connection asks its driver to perform |
//! | `step.rs` | the main loop: parses commands and writes replies |
//! | `dispatch.rs` | admits one command, and turns it into a reply or a request |
//! | `submit.rs` | sends a request to the node, or holds it back to keep the commands in order |
//! | `admission/` | the checks before a command runs: login, limits, hash slots, memory for the reply |
//! | `batching/` | sends several commands as one request: pipelines and transactions |
//! | `continuation/` | commands that need several requests, such as BLPOP, KEYS and SUBSCRIBE |
//! | `replies/` | the reply queue, the output buffer, chunked replies and push messages |
//! | `lifecycle/` | shares of time and memory, timeouts, draining and closing |
//! | `inspection/` | CLIENT LIST, MONITOR, SLOWLOG and CLIENT PAUSE |

mod action;
mod admission;
mod batching;
mod continuation;
mod dispatch;
mod inspection;
mod lifecycle;
mod replies;
mod step;
mod submit;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

pub use action::{Action, Actions, DriverRequest, Victims};
pub(super) use admission::login::Login;
pub(super) use batching::transaction::OnceNumbers;
pub(super) use edit::{Edit, too_many_rules};
pub use encoding::Encoding;
pub(super) use inspection::filter::Filter;
pub use lifecycle::budget::ClientMemory;
pub use lifecycle::run_queue::RunQueue;
pub(super) use replies::notice::Content;
pub use replies::notice::Notice;
pub(super) use replies::tracking::Tracking;
pub use subscriber::Push;

use super::process::Process;
use super::reply::{Protocol, Reply};
use super::settings::{Deadlines, Settings};
use super::table::Commands;
use super::topology::Look;
use crate::command::Call;
use crate::input::Input;
use crate::internal::methods::*;
use crate::kv::Prefix;
use crate::redis::resp::RequestParser;
use crate::replica::{Outcome, Request};
use crate::time::{Micros, Now};
use continuation::{blocking, edit, encoding, listing, subscriber};
use replies::output::Output;
use replies::queue::{Queue, Stamp};

/// An input event that the driver passes to `Connection::step`.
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
        /// The result of the request.
        outcome: Outcome,
    },
    /// The answer to `Action::ListClients`: the concatenated lines that [`Connection::describe`] wrote for all
    /// connections.
    Clients(Vec<u8>),
    /// The time returned by [`Connection::wake_at`] has been reached.
    Wake,
    /// Keys that the client may have cached have changed. Carries the keys of `node::Action::Invalidate`;
    /// `None` stands for all keys.
    Invalidate(Option<Vec<Bytes>>),
    /// A message that another connection has sent to this connection with [`Action::Tell`].
    Notice(Notice),
    /// An [`Action::Tell`] from this connection could not be delivered, because no connection with this id
    /// exists.
    Missing(u64),
    /// Stops running commands, and closes the connection after the pending replies. A long reply that is being
    /// streamed is cut off, unless the connection also [owes the reply to a write](Connection::owes_reply).
    Kill,
    /// Ends a blocking command that is [waiting](Connection::is_waiting), for CLIENT UNBLOCK.
    Unblock {
        /// Whether the command fails with an `UNBLOCKED` error. Otherwise it replies as if it had timed out.
        is_error: bool,
    },
    /// Nothing has happened, but a [`RunQueue`] lets the connection go on with its commands.
    Resume,
}

/// The shared state that a connection can read during a step: the status of the node and of the process.
pub struct Context<'a> {
    /// The status of the node, which may be computed on demand.
    pub node: &'a Look<'a>,
    /// The state that all connections of this server share.
    pub process: &'a Process,
}

impl core::fmt::Debug for Context<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Context").field("process", self.process).finish_non_exhaustive()
    }
}

/// The arguments of one call of `Connection::step`, bundled to pass them around: the time, the shared state and
/// the queue for actions.
pub(super) struct Step<'a> {
    pub(super) now: Now,
    pub(super) context: &'a Context<'a>,
    pub(super) out: &'a mut Actions,
}

/// The kind of a pending command, which determines what the command must wait for.
///
/// Commands that go through the Raft log (`Write`, `LoggedRead`) are never pending at the same time as plain
/// reads, because the node could reorder them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Write,
    /// A read that goes through the Raft log like a write, so that it stays in order with the writes next to it
    /// in the pipeline.
    LoggedRead,
    Read,
    /// CLIENT LIST, which the driver answers instead of the node.
    List,
}

impl Kind {
    /// Returns the kind of request that carries a command of this kind. A logged read is sent as a write.
    #[inline]
    fn of_request(self) -> Self {
        if self == Self::LoggedRead { Self::Write } else { self }
    }
}

/// The result of dispatching a command: either its reply, or the way to obtain the reply.
#[derive(Debug)]
pub(super) enum Response {
    /// The reply is available immediately.
    Reply(Reply),
    /// A request that must be sent to the node, which produces the reply.
    Request(NodeRequest),
    /// A request that the driver answers. No later command runs until its reply arrives.
    Order(DriverRequest),
    /// A long transaction. The driver first encodes it on another thread, and the request is then sent to the
    /// node.
    Encode(Box<(Encoding, NodeRequest)>),
    /// CLIENT LIST. The driver collects a description of every connection, to which this filter is applied.
    ListClients(Filter),
    /// WAIT or a similar command. The function computes the reply once all earlier commands are answered.
    Wait(fn(&Look<'_>) -> Reply),
    /// CLIENT TRACKING with REDIRECT. Tracking starts once the driver confirms that a connection with this id
    /// exists.
    Redirect(u64, Box<Tracking>),
}

/// A request for the node, with what the connection needs to track it.
#[derive(Debug)]
pub(super) struct NodeRequest {
    pub(super) kind: Kind,
    pub(super) request: Request,
    /// The hash slot of the first key, for a `MOVED` redirect. May be 0 if redirects are off.
    pub(super) slot: u16,
    /// The memory that the request uses while it is pending, in bytes.
    pub(super) bytes: usize,
    /// What to do when the reply to the request arrives.
    pub(super) continuation: Continuation,
}

impl NodeRequest {
    /// Creates a request without keys, whose reply is passed to the client unchanged.
    #[inline]
    pub(super) fn new(kind: Kind, request: Request, bytes: usize) -> Self {
        Self { kind, request, slot: 0, bytes, continuation: Continuation::Pass }
    }

    /// Creates the request for an encoded command. If `is_local` is set, a read is answered from this node's
    /// own state, which may be stale.
    #[inline]
    pub(super) fn of(call: Call, slot: u16, is_local: bool) -> Self {
        let (Call::Write(packed) | Call::Read(packed)) = &call;
        let bytes = packed.len();
        let (kind, request) = match call {
            Call::Write(command) => (Kind::Write, Request::Write(command)),
            Call::Read(query) if is_local => (Kind::Read, Request::ReadLocal(query)),
            Call::Read(query) => (Kind::Read, Request::Read(query)),
        };
        Self { slot, ..Self::new(kind, request, bytes) }
    }

    pub(super) fn then(self, continuation: Continuation) -> Self {
        Self { continuation, ..self }
    }
}

/// The state of a pending command that says what to do when its reply arrives: pass the reply to the client,
/// transform it, or send another request.
#[derive(Debug, Default)]
pub(super) enum Continuation {
    /// Pass the reply to the client unchanged.
    #[default]
    Pass,
    /// Pass the reply to the client unchanged, and run no later command until it has arrived.
    Resume,
    /// The reply contains the versions of the keys of a WATCH. Store them for the next EXEC.
    Watch(Vec<Bytes>),
    /// The reply is the node's part of an EXEC. Merge it with the replies to the transaction's server commands.
    Exec(batching::assembly::Assembly),
    /// The reply belongs to KEYS, which may need further requests to list all keys.
    List(Box<listing::Listing>),
    /// The reply belongs to a change of the replicated users or settings (the catalog), which is retried after
    /// a conflict.
    Edit(Box<edit::Editing>),
    /// The reply ends the read barrier that precedes a backup or a dump. Send this request to the driver next.
    Open(Box<DriverRequest>),
    /// The reply says whether the target connection of CLIENT TRACKING REDIRECT exists. If so, start tracking.
    Redirect(Box<Tracking>),
    /// The reply ends a barrier or read-index request of SUBSCRIBE or UNSUBSCRIBE. Continue this change.
    Subscribe(Box<subscriber::Change>),
    /// RESET is removing these subscriptions in batches. The reply is only the signal to remove the next batch.
    Leave(Box<subscriber::Subscriber>),
    /// The reply ends a read barrier, so this node is up to date. Dispatch the stored command again: the first
    /// attempt may have seen an outdated feature level or memory usage.
    CatchUp(Box<continuation::CatchUp>),
    /// The reply contains a long command or transaction that the driver has encoded on another thread.
    Encode(Box<(Stamp, encoding::Awaiting)>),
    /// The reply belongs to a blocking command such as BLPOP, which may need further requests.
    Block(Box<blocking::Blocking>),
}

impl Continuation {
    /// Returns whether the connection must stop parsing commands until the reply has arrived.
    fn blocks(&self) -> bool {
        match self {
            Self::Resume
            | Self::Watch(_)
            | Self::Edit(_)
            | Self::Open(_)
            | Self::Redirect(_)
            | Self::Subscribe(_)
            | Self::Leave(_)
            | Self::Block(_)
            | Self::Encode(_)
            | Self::CatchUp(_) => true,
            Self::Exec(assembly) => assembly.selects.is_some() || assembly.subscribes,
            Self::Pass | Self::List(_) => false,
        }
    }
}

/// The state machine of one client connection. See [the module](super) for how it orders commands.
#[derive(Debug)]
pub struct Connection {
    // The client's identity and settings.
    pub(super) id: u64,
    pub(super) client: inspection::client_info::ClientInfo,
    pub(super) login: admission::login::Login,
    pub(super) settings: Settings,
    pub(super) commands: &'static Commands,
    /// The maximum length of a value in bytes, from `settings` or from the cluster's `proto-max-bulk-len`.
    pub(super) max_value: usize,
    /// The maximum length of a request in bytes, as derived from `proto-max-bulk-len`. It is 0 if this
    /// connection does not follow that setting.
    pub(super) max_long_request: usize,
    limits: admission::guards::Limits,
    deadlines: Deadlines,
    pub(super) protocol: Protocol,
    pub(super) modes: Modes,

    // The state of commands on their way from the input buffer to the output buffer.
    inbound: Inbound,
    /// The metadata of the most recently parsed command. If a command is held back, it is this command.
    current: Stamp,
    /// The driver's encoding of the current command, if the command is long. The inner `None` means that
    /// encoding failed.
    encoded: Option<Box<Option<Call>>>,
    /// A command that cannot start yet, for example because it must wait for earlier commands. No further
    /// commands are parsed while this is set.
    held: Option<step::Held>,
    /// Whether parsing is suspended until the reply to a pending command, such as WATCH, arrives.
    is_blocked: bool,
    queue: Queue,
    /// The continuations of pending commands, by request number. A command whose reply is simply passed on has
    /// no entry.
    continuations: BTreeMap<u64, Continuation>,
    /// The pending requests that contain several joined commands.
    pipelines: batching::pipeline::Pipelines,
    /// The number of reads that were candidates for the Raft log since a write was last pending. See
    /// `MAX_LONE_READS`.
    lone_reads: u16,
    pub(super) refusals: admission::refusal::Refusals,
    /// The state of long replies that are still being streamed in chunks. No further commands are parsed while
    /// this is set.
    long: Option<Box<replies::chunks::LongReplies>>,
    /// When to check again whether a hash slot has finished migrating. Set while the next reply waits for that
    /// migration.
    redirect_due: Option<Micros>,
    output: Output,
    /// No input is read while at least this many bytes of output are buffered. The limit is small until the
    /// client logs in.
    output_limit: usize,
    /// Whether commands have stopped running only because too much output was buffered.
    stopped_by_output: bool,
    slice: lifecycle::run_queue::Slice,
    /// Whether the driver has written output since the last step. That counts as client activity for timeouts.
    has_written: bool,

    // State that individual commands set up: transactions, subscriptions and client-side caching.
    /// The open transaction, between MULTI and EXEC.
    transaction: Option<batching::transaction::Transaction>,
    /// The watched keys of all databases, with their versions at the time of WATCH.
    watched: BTreeMap<(Prefix, Bytes), u64>,
    watched_bytes: usize,
    /// A clone of `Counters::watching`, held while keys are watched. INFO derives the number of watching
    /// clients from the reference count.
    watching: Option<alloc::sync::Arc<()>>,
    subscriber: Option<Box<subscriber::Subscriber>>,
    pub(super) tracking: Option<Box<Tracking>>,
    reads: Option<Box<replies::tracking::Reads>>,
    /// The filter of a pending CLIENT LIST. The reply may be long, so later commands wait for it.
    filter: Filter,

    // Statistics, memory accounting, and the state of closing.
    answered: u64,
    /// The memory that is currently charged to this connection in the [`ClientMemory`] budget.
    counted: lifecycle::budget::Share,
    /// The memory reservations for replies to writes. `None` unless a [`ClientMemory`] manages the connection.
    reservations: Option<Box<admission::reservation::Reservations>>,
    /// Whether this connection has ever sent a write to the node.
    has_sent_writes: bool,
    timing: inspection::monitor::Timing,
    /// Whether this connection has sent the node any request other than a barrier. Such connections are closed
    /// when the node is cut off. Barriers do not count, because handshakes and admin tools may need them too.
    uses_data: bool,
    phase: step::Phase,
    drain: Option<Box<lifecycle::drain::Drain>>,
}

/// The input buffer of a connection, and the state of its parser.
#[derive(Debug)]
struct Inbound {
    input: Input,
    parser: RequestParser,
    arguments: Vec<Bytes>,
    /// The total number of input bytes that have been parsed.
    consumed: u64,
    /// The offset in the input stream at which the current command starts.
    command_start: u64,
    /// Whether the client has sent at least one complete command.
    has_sent_command: bool,
    has_ended: bool,
    /// Whether parsing failed because the input is not RESP at all.
    is_garbage: bool,
}

/// The per-connection modes, most of which the client switches on with commands.
#[derive(Debug, Default)]
pub(super) struct Modes {
    readonly: admission::readonly::ReadOnly,
    /// Set by SHARD LOCAL: a command may use keys from several hash slots of this shard group.
    pub(super) crosses_slots: bool,
    /// Set by CLIENT NO-EVICT: the connection is exempt from the [`ClientMemory`] budget.
    pub(super) is_exempt: bool,
    pub(super) is_monitor: bool,
    /// Set by the driver if the client connected to the port on which this node acts as a Redis Sentinel.
    pub(super) is_sentinel: bool,
    /// Set by CLIENT CAPA REDIRECT. The flag only appears in CLIENT LIST: every node can serve the client, so
    /// no redirect is needed.
    pub(super) takes_redirects: bool,
    replies: Replies,
    /// Set by REPLCONF: SYNC sends only an RDB file.
    pub(super) rdb_only: bool,
    /// Set by REPLCONF: the RDB file that SYNC sends contains only the function libraries, and no keys.
    pub(super) functions_only: bool,
    pub(super) signs: super::server::Signs,
}

/// The mode of CLIENT REPLY.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Replies {
    #[default]
    On,
    Off,
    SkipNext,
}

impl Connection {
    /// Creates a connection with the id `id`, for a client at `peer` (`host:port`).
    pub fn new(id: u64, peer: &str, now: Now, settings: &Settings) -> Self {
        Self::serving(id, peer, now, settings, &Commands::KEY_VALUE)
    }

    /// Like [`new`](Self::new), but for a state machine other than the key-value store.
    /// [`Process::command_stats`] must have been created for the same `commands`.
    pub fn serving(id: u64, peer: &str, now: Now, settings: &Settings, commands: &'static Commands) -> Self {
        Self::open(id, peer, now, settings, commands)
    }

    /// Replaces the default timeouts for silent connections.
    pub fn with_deadlines(self, deadlines: Deadlines) -> Self {
        Self { deadlines, ..self }
    }

    /// Allows [`output`](Self::output) to return only the first chunk of the buffered output, which avoids
    /// copying long replies into one buffer. The driver must then keep writing until `output` returns an empty
    /// slice.
    pub fn write_in_pieces(&mut self) {
        self.output.allow_chunks();
    }

    /// Returns whether the connection is closing because the input is not RESP. The driver need not read the
    /// rest of such input, as it would for a command that is merely too long.
    pub fn has_read_garbage(&self) -> bool {
        self.inbound.is_garbage
    }

    /// Sets the local address of the socket (`host:port`), which CLIENT LIST shows as `laddr`.
    pub fn set_local_address(&mut self, address: &str) {
        self.client.local = address.into();
    }

    /// Changes the idle timeout, [`Deadlines::idle`].
    pub fn set_idle_timeout(&mut self, idle: Option<Micros>) {
        self.deadlines.idle = idle;
    }

    /// Marks a new connection as exceeding the maximum number of clients. The connection is closed unless it
    /// logs in within two seconds as a user who may run an `@admin` command.
    pub fn reserve_for_admins(&mut self) {
        self.login.is_in_reserve = true;
    }

    /// Makes a new connection behave like a connection to a Redis Sentinel, which offers only the Sentinel
    /// commands and channels.
    pub fn serve_as_sentinel(&mut self) {
        self.modes.is_sentinel = true;
    }

    /// Returns whether the connection is logged in. If the default user needs no password, this is true from
    /// the first step on.
    pub fn is_logged_in(&self) -> bool {
        self.login.user().is_some()
    }

    /// Takes a read buffer from the driver's pool `spares` if the connection has none. Pooling keeps idle
    /// connections cheap, because they hold no buffer.
    pub fn lend(&mut self, spares: &mut Vec<BytesMut>) {
        self.inbound.input.lend(spares);
    }

    /// Returns the read buffer to the pool `spares` if the buffer is empty. The pool grows to at most `most`
    /// buffers.
    pub fn give_back(&mut self, spares: &mut Vec<BytesMut>, most: usize) {
        self.inbound.input.give_back(spares, most);
        self.queue.shrink();
    }

    /// Returns a buffer for at least `min` bytes of input. Read into it, then call [`advance`](Self::advance)
    /// and step `Event::Input`.
    pub fn space(&mut self, min: usize) -> &mut [u8] {
        self.inbound.input.space(min, self.inbound.parser.needed_of(&self.inbound.input))
    }

    /// Records that `n` bytes were read into the buffer that [`space`](Self::space) last returned.
    pub fn advance(&mut self, n: usize) {
        self.inbound.input.advance(n);
    }

    /// Handles one event. Actions are appended to `out`, and replies to [`output`](Self::output).
    pub fn step(&mut self, now: Now, event: Event, context: &Context<'_>, out: &mut Actions) {
        if self.is_blocked {
            self.select_after_exec(&event);
        }
        let step = &mut Step { now, context, out };
        if context.process.draining | context.process.cut_off | context.process.sharding.is_retired {
            self.on_event_while_leaving(event, step);
        } else {
            self.on_event(event, step);
        }
    }

    /// Returns the bytes that must be written to the client next. A subscriber may have more output once these
    /// bytes are written.
    pub fn output(&self) -> &[u8] {
        if self.is_output_held() { &[] } else { self.output.waiting() }
    }

    /// Removes the first `n` bytes of [`output`](Self::output) after the driver has written them. If commands
    /// were waiting for the output buffer to drain, [`wake_at`](Self::wake_at) then returns 0, which means
    /// immediately.
    pub fn written(&mut self, n: usize) {
        self.output.written(n);
        self.has_written = true;
    }

    /// Removes and returns all of the [`output`](Self::output), which then counts as written. This is meant for
    /// callers without a socket.
    pub fn take_output(&mut self) -> Vec<u8> {
        self.has_written = true;
        if self.is_output_held() { Vec::new() } else { self.output.take() }
    }

    /// Returns whether the driver should read more input. Returns `false` as backpressure while too much output
    /// or too many requests are pending.
    pub fn wants_input(&self) -> bool {
        self.takes_input()
    }

    /// Returns the time at which the driver must step `Event::Wake`, if any. Call this again after each step
    /// and each call of [`written`](Self::written).
    pub fn wake_at(&self) -> Option<Micros> {
        if self.slice.is_runnable && self.is_open() {
            return None;
        }
        let own = if self.drain.is_none() { self.deadline() } else { self.wake_for_drain() };
        let earlier = |one: Option<Micros>, other: Option<Micros>| match (one, other) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        };
        let limit = self.limits.due().filter(|_| self.phase != step::Phase::Closed);
        earlier(earlier(own, limit), self.reservation_due())
    }

    /// Appends this connection's line of the CLIENT LIST reply to `out`.
    pub fn describe(&self, now: Now, out: &mut Vec<u8>) {
        self.describe_line(now, out);
    }

    /// Returns the number of commands answered on this connection.
    pub fn commands_answered(&self) -> u64 {
        self.answered
    }
}
