//! One client connection.
//!
//! The path of a command:
//!
//! * `step` parses input, submits requests and writes replies in order. `timer` says when to wake it.
//! * `dispatch` admits one command. It asks `login` who may run it, `guards` what the node's options refuse, and
//!   `slots` what a sharded cluster refuses. `audit` records denials.
//! * `pipeline` joins short commands, and `mixed` lets reads travel with the writes beside them.
//! * `continuation` has the commands that take several requests, and `chunks` the replies that do.
//! * `transaction`, `watch` and `assembly` implement `MULTI`, `WATCH` and the reply to `EXEC`.
//!
//! Rules that hold for every command:
//!
//! * `closing`: the reply to a write is not dropped. `reservation` holds a write until its reply has memory.
//! * `once`: no guard gives a final answer to a retry that may have run.
//! * `refusal`: nothing in a pipeline overtakes a refused write.
//! * `readonly`: when reads may be stale.
//! * `memory` counts what one connection holds, and `budget` bounds all connections together.
//!
//! Dealings with other connections and nodes:
//!
//! * `tracking` invalidates what the client caches, and `monitor` has `MONITOR`, `SLOWLOG` and `CLIENT PAUSE`.
//! * `notice` is what connections tell each other, and `filter` selects connections.
//! * `drain` sends the client to another node.
//!
//! `queue`, `output` and `client_info` are the connection's state. `action` is what it asks of the driver.

mod action;
mod admission;
mod batching;
mod continuation;
mod dispatch;
mod inspection;
mod lifecycle;
mod replies;
mod step;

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
pub(super) use replies::notice::Content;
pub use replies::notice::Notice;
pub(super) use replies::tracking::Tracking;
pub use subscriber::Push;

use super::process::Process;
use super::reply::{Protocol, Reply};
use super::settings::{Deadlines, Settings};
use super::table::Commands;
use super::topology::Look;
use crate::codec::input::Input;
use crate::codec::resp::RequestParser;
use crate::command::Call;
use crate::kv::Prefix;
use crate::replica::{Outcome, Request};
use crate::time::{Micros, Now};
use continuation::{blocking, edit, encoding, listing, subscriber};
use replies::output::Output;
use replies::queue::{Queue, Stamp};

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
    Clients(Vec<u8>),
    /// The time of [`Connection::wake_at`] has come.
    Wake,
    /// The keys of `node::Action::Invalidate`.
    Invalidate(Option<Vec<Bytes>>),
    /// What another connection has sent with [`Action::Tell`].
    Notice(Notice),
    /// The connection that an [`Action::Tell`] of this one has named is gone.
    Missing(u64),
    /// Run no more commands, and close after the pending replies. A long reply is cut short, unless the
    /// connection [owes the reply to a write](Connection::owes_reply) with it.
    Kill,
    /// End the command that [waits](Connection::is_waiting), as CLIENT UNBLOCK does.
    Unblock {
        /// Whether its reply is an error. Otherwise it is that of a timeout.
        is_error: bool,
    },
}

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

/// The input and output of one step.
pub(super) struct Step<'a> {
    pub(super) now: Now,
    pub(super) context: &'a Context<'a>,
    pub(super) out: &'a mut Actions,
}

/// The kinds of commands. Those that pass the log are not pending together with those that do not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Write,
    /// A read that travels as a write, because it stands beside one.
    LoggedRead,
    Read,
    /// CLIENT LIST, which the driver answers.
    List,
}

impl Kind {
    /// The kind of the request that carries such a command.
    #[inline]
    fn of_request(self) -> Self {
        if self == Self::LoggedRead { Self::Write } else { self }
    }
}

/// What a command comes to.
#[derive(Debug)]
pub(super) enum Response {
    /// The reply is known.
    Reply(Reply),
    /// The node answers.
    Request(NodeRequest),
    /// The driver answers, and no later command runs meanwhile.
    Order(DriverRequest),
    /// The node answers, once the driver has encoded the transaction.
    Encode(Box<(Encoding, NodeRequest)>),
    /// CLIENT LIST, for which the driver describes all connections.
    ListClients(Filter),
    /// WAIT or a relative, which is answered after all earlier commands.
    Wait(fn(&Look<'_>) -> Reply),
    /// CLIENT TRACKING, which begins if the driver has the connection with this id.
    Redirect(u64, Box<Tracking>),
}

/// A request for the node.
#[derive(Debug)]
pub(super) struct NodeRequest {
    pub(super) kind: Kind,
    pub(super) request: Request,
    /// The hash slot of its first key, if redirects need it.
    pub(super) slot: u16,
    /// The memory that it uses while it is pending, in bytes.
    pub(super) bytes: usize,
    /// What to do with its reply.
    pub(super) continuation: Continuation,
}

impl NodeRequest {
    /// A request without keys, whose reply goes to the client.
    #[inline]
    pub(super) fn new(kind: Kind, request: Request, bytes: usize) -> Self {
        Self { kind, request, slot: 0, bytes, continuation: Continuation::Pass }
    }

    /// An encoded command. If it `is_local`, a read is answered from this node's own state.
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

/// What to do with the reply to a request.
#[derive(Debug, Default)]
pub(super) enum Continuation {
    /// Pass it on unchanged.
    #[default]
    Pass,
    /// The same, and later commands wait for it.
    Resume,
    /// It contains the versions of watched keys.
    Watch(Box<batching::watch::Watch>),
    /// It belongs to EXEC.
    Exec(batching::assembly::Assembly),
    /// It belongs to KEYS, and may be only a part of the list.
    List(Box<listing::Listing>),
    /// It belongs to a change of the catalog.
    Edit(Box<edit::Editing>),
    /// It belongs to the barrier before the driver opens a backup or a dump.
    Open(Box<DriverRequest>),
    /// It says whether the connection exists that is to get the invalidations.
    Redirect(Box<Tracking>),
    /// It belongs to a barrier of SUBSCRIBE or UNSUBSCRIBE.
    Subscribe(Box<subscriber::Change>),
    /// It paces RESET, which has yet to end these subscriptions.
    Leave(Box<subscriber::Subscriber>),
    /// It belongs to the barrier before a command that seems too new for the cluster.
    CatchUp(Box<continuation::CatchUp>),
    /// It is the encoding of a long command.
    Encode(Box<(Stamp, encoding::Awaiting)>),
    /// It belongs to a command that may block.
    Block(Box<blocking::Blocking>),
}

impl Continuation {
    /// Whether no later command is parsed before the reply.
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

/// A client connection. See [the module](super).
#[derive(Debug)]
pub struct Connection {
    // The client.
    pub(super) id: u64,
    pub(super) client: inspection::client_info::ClientInfo,
    pub(super) login: admission::login::Login,
    pub(super) settings: Settings,
    pub(super) commands: &'static Commands,
    /// The longest value, by the settings or by `proto-max-bulk-len`.
    pub(super) max_value: usize,
    /// The longest request by that, or 0 if only the settings count.
    pub(super) max_long_request: usize,
    limits: admission::guards::Limits,
    deadlines: Deadlines,
    pub(super) protocol: Protocol,
    pub(super) modes: Modes,

    // The way of a command, from input to output.
    inbound: Inbound,
    /// The command that was parsed last, which is also the one that may be held back.
    current: Stamp,
    /// What the driver has made of that command, if it is long.
    encoded: Option<Box<Option<Call>>>,
    /// A command that waits for earlier ones. No more commands are parsed meanwhile.
    held: Option<step::Held>,
    /// Whether later commands wait for the reply to a pending one, such as WATCH.
    is_blocked: bool,
    queue: Queue,
    /// What to do with replies that are not passed on unchanged, by request number.
    continuations: BTreeMap<u64, Continuation>,
    /// Pending requests that consist of several commands.
    pipelines: batching::pipeline::Pipelines,
    /// How many reads have passed the log since a write was last pending.
    lone_reads: u16,
    pub(super) refusals: admission::refusal::Refusals,
    /// The replies in pieces that are not complete. No more commands are parsed meanwhile.
    long: Option<Box<replies::chunks::LongReplies>>,
    /// While the next reply waits for a slot to move: when to look again.
    redirect_due: Option<Micros>,
    output: Output,
    /// While so many bytes of output wait, no input is read. Small before the login.
    output_limit: usize,
    /// Whether parsing stopped only because too much output was waiting.
    stopped_by_output: bool,
    /// Whether output was written since the last step, which also shows that the client is alive.
    has_written: bool,

    // What single commands begin.
    /// The transaction since MULTI.
    transaction: Option<batching::transaction::Transaction>,
    /// The watched keys of all databases, with their versions at the time of WATCH.
    watched: BTreeMap<(Prefix, Bytes), u64>,
    watched_bytes: usize,
    /// Counts it among the connections that watch.
    watching: Option<alloc::sync::Arc<()>>,
    subscriber: Option<Box<subscriber::Subscriber>>,
    pub(super) tracking: Option<Box<Tracking>>,
    reads: Option<Box<replies::tracking::Reads>>,
    /// The filter of a pending CLIENT LIST. Its reply may be long, so later commands wait for it.
    filter: Filter,

    // Its accounts, and its end.
    answered: u64,
    /// Its share of the [`ClientMemory`].
    counted: lifecycle::budget::Share,
    /// `None` unless a [`ClientMemory`] manages the connection.
    reservations: Option<Box<admission::reservation::Reservations>>,
    /// Whether it has ever sent a write to the node.
    has_sent_writes: bool,
    timing: inspection::monitor::Timing,
    /// Whether it has asked the node for more than a barrier, which handshakes and tools may need.
    uses_data: bool,
    phase: step::Phase,
    drain: Option<Box<lifecycle::drain::Drain>>,
}

/// The input, and how far it is parsed.
#[derive(Debug)]
struct Inbound {
    input: Input,
    parser: RequestParser,
    arguments: Vec<Bytes>,
    /// How many bytes of input were parsed.
    consumed: u64,
    /// The position in the input at which the current command starts.
    command_start: u64,
    /// Whether a complete command has arrived.
    has_sent_command: bool,
    has_ended: bool,
    /// Whether parsing has failed at bytes that are not RESP.
    is_garbage: bool,
}

/// What the client has switched on.
#[derive(Debug, Default)]
pub(super) struct Modes {
    readonly: admission::readonly::ReadOnly,
    /// After SHARD LOCAL.
    pub(super) crosses_slots: bool,
    /// Set by CLIENT NO-EVICT: it has no share of the [`ClientMemory`].
    pub(super) is_exempt: bool,
    pub(super) is_monitor: bool,
    /// Set by the driver: it has come to the port of a Sentinel.
    pub(super) is_sentinel: bool,
    /// Set by CLIENT CAPA. No node redirects such a client, because each serves it.
    pub(super) takes_redirects: bool,
    replies: Replies,
    /// Set by REPLCONF: SYNC sends only a file.
    pub(super) rdb_only: bool,
    /// Set by REPLCONF: that file has only the functions.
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

    /// Like [`new`](Self::new), for another state machine than the key-value store.
    /// [`Process::command_stats`] must be for the same commands.
    pub fn serving(id: u64, peer: &str, now: Now, settings: &Settings, commands: &'static Commands) -> Self {
        Self::open(id, peer, now, settings, commands)
    }

    /// Replaces the default deadlines.
    pub fn with_deadlines(self, deadlines: Deadlines) -> Self {
        Self { deadlines, ..self }
    }

    /// Lets [`output`](Self::output) return only the first part of what waits, so that long replies are not copied.
    /// The driver must then write until it is empty.
    pub fn write_in_pieces(&mut self) {
        self.output.allow_chunks();
    }

    /// Whether it closes because the client does not speak RESP. Unlike a command that is too long, the rest of such
    /// input is not worth reading.
    pub fn has_read_garbage(&self) -> bool {
        self.inbound.is_garbage
    }

    /// Names the server's end of the socket, `host:port`, for CLIENT LIST.
    pub fn set_local_address(&mut self, address: &str) {
        self.client.local = address.into();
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

    /// Makes a new connection one to a Sentinel, which has only the commands and the channels of that.
    pub fn serve_as_sentinel(&mut self) {
        self.modes.is_sentinel = true;
    }

    /// Whether it has a user. The default one counts from the first step on, if it needs no password.
    pub fn is_logged_in(&self) -> bool {
        self.login.user().is_some()
    }

    /// Takes one of the driver's spare read buffers if the connection has none. Idle connections
    /// need no buffer, so that there can be many of them.
    pub fn lend(&mut self, spares: &mut Vec<BytesMut>) {
        self.inbound.input.lend(spares);
    }

    /// Returns the read buffer to `spares` if it is empty. `spares` grows to at most `most`
    /// buffers.
    pub fn give_back(&mut self, spares: &mut Vec<BytesMut>, most: usize) {
        self.inbound.input.give_back(spares, most);
        self.queue.shrink();
    }

    /// Space for at least `min` bytes of input. Read into it, then call [`advance`](Self::advance)
    /// and step `Event::Input`.
    pub fn space(&mut self, min: usize) -> &mut [u8] {
        self.inbound.input.space(min, self.inbound.parser.needed_of(&self.inbound.input))
    }

    /// Marks the first `n` bytes of the last [`space`](Self::space) as read.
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

    /// Bytes that have to be written to the client. For a subscriber, more may follow once they are.
    pub fn output(&self) -> &[u8] {
        if self.is_output_held() { &[] } else { self.output.waiting() }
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
    pub fn take_output(&mut self) -> Vec<u8> {
        self.has_written = true;
        if self.is_output_held() { Vec::new() } else { self.output.take() }
    }

    /// Whether to read more input. `false` while too much output or too many requests are pending.
    pub fn wants_input(&self) -> bool {
        self.takes_input()
    }

    /// When to step `Event::Wake`, if at all. Ask again after each step and each call of
    /// [`written`](Self::written).
    pub fn wake_at(&self) -> Option<Micros> {
        let own = if self.drain.is_none() { self.deadline() } else { self.wake_for_drain() };
        let earlier = |one: Option<Micros>, other: Option<Micros>| match (one, other) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        };
        let limit = self.limits.due().filter(|_| self.phase != step::Phase::Closed);
        earlier(earlier(own, limit), self.reservation_due())
    }

    /// Appends the line of this connection in CLIENT LIST.
    pub fn describe(&self, now: Now, out: &mut Vec<u8>) {
        self.describe_line(now, out);
    }

    /// The number of commands answered on this connection.
    pub fn commands_answered(&self) -> u64 {
        self.answered
    }
}
