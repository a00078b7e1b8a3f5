//! One client's connection, from its greeting to its end.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use super::Door;
use super::limits::Share;
use crate::clerk::CallError;
use crate::codec::frame::{Decoder, FrameError};
use crate::node::LinkId;
use crate::remote::pipe::{CHUNK, Pipe};
use crate::remote::wire::{Greeting, HAS_DOORS, MAX_HEAD, Notice, Reason, VERSION};
use crate::remote::{Action, SECOND};
use crate::time::Micros;

/// The administrators that get in although the door has its limit of clients.
const ADMINS: usize = 16;

/// The ticks for the transport's handshake and the greeting.
const GREETING: u32 = 5 * SECOND;

/// The ticks for which input is discarded after a farewell. Closing a socket with unread input would reset the connection,
/// and the client might never see the reason.
const LINGER: u32 = SECOND;

/// The ticks after which a stalled client is dropped, and the same while other clients wait for its memory.
const STALL: u32 = 10 * SECOND;
const STALL_UNDER_PRESSURE: u32 = SECOND;

/// The bytes of an unfinished transfer that count as progress.
const PROGRESS: usize = 64 << 10;

/// The ticks after which a connection without calls is closed, because its client may be gone, and the same for a host.
const IDLE: u32 = 300 * SECOND;
const IDLE_HOST: u32 = 3 * SECOND;

/// The time between two pulses.
const PULSE: Micros = 500_000;

/// The ticks without a leader after which the clients are sent to other nodes. An election is usually over by then.
const LEADERLESS: u32 = SECOND;

/// The least time between two warnings with the same text.
const WARNING_INTERVAL: Micros = 60_000_000;

const NO_LEADER: &str = "the node knows no leader; are more than half of the voters up?";

pub(super) enum Stage {
    Greeting,
    Open {
        token: String,
    },
    /// The farewell is on its way, and this many bytes have been discarded since the last step.
    Closing(usize),
}

pub(super) struct Connection {
    pub(super) link: LinkId,
    pub(super) stage: Stage,
    pub(super) pipe: Pipe,
    pub(super) share: Share,
    pub(super) is_admin: bool,
    /// Whether the client's version of the protocol has the list of doors.
    pub(super) reads_doors: bool,
    /// The id of the order in progress.
    pub(super) order: Option<u64>,
    pub(super) is_stirred: bool,
    pub(super) is_in_line: bool,
    pub(super) has_declined_input: bool,
    /// The ticks since the stage has begun, or since an open connection last had a call.
    pub(super) age: u32,
    pub(super) sending: Transfer,
    reading: Transfer,
}

/// Tells whether a client goes on with a request or with its replies.
#[derive(Default)]
pub(super) struct Transfer {
    bytes: usize,
    /// The ticks without progress.
    stalled: u32,
}

impl Transfer {
    pub(super) const fn complete(&mut self) {
        self.bytes = PROGRESS;
    }

    fn tick(&mut self, is_unfinished: bool) -> u32 {
        if is_unfinished && self.bytes < PROGRESS {
            self.stalled += 1;
        } else {
            *self = Self::default();
        }
        self.stalled
    }
}

impl Connection {
    pub(super) fn new(link: LinkId) -> Self {
        Self {
            link,
            stage: Stage::Greeting,
            pipe: Pipe::new(),
            share: Share::new(),
            is_admin: false,
            reads_doors: false,
            order: None,
            is_stirred: false,
            is_in_line: false,
            has_declined_input: false,
            age: 0,
            sending: Transfer::default(),
            reading: Transfer::default(),
        }
    }

    /// Returns whether a whole request waits for its turn.
    pub(super) fn has_requests(&self) -> bool {
        matches!(self.stage, Stage::Open { .. }) && self.pipe.decoder.has_frame()
    }

    pub(super) fn wants_input(&self) -> bool {
        match self.stage {
            Stage::Closing(discarded) => discarded < 64 * CHUNK,
            Stage::Greeting | Stage::Open { .. } => {
                self.pipe.decoder.unfinished() < CHUNK.max(self.share.upload)
            }
        }
    }

    pub(super) fn received(&mut self, len: usize) {
        if let Stage::Closing(discarded) = &mut self.stage {
            *discarded += len;
        } else {
            self.pipe.decoder.advance(len);
            self.sending.bytes = self.sending.bytes.saturating_add(len);
        }
    }

    /// Returns the bytes of memory that are freed.
    pub(super) fn written(&mut self, len: usize) -> usize {
        let freed = self.pipe.written(len);
        self.reading.bytes = self.reading.bytes.saturating_add(len);
        if self.pipe.held() == 0 {
            self.reading.complete();
        }
        freed
    }

    /// Returns whether the connection may stay, if a client may be stalled for `patience` ticks, and `idle` for as many.
    fn tick(&mut self, patience: u32, idle: u32) -> bool {
        let decoder = &self.pipe.decoder;
        let is_sending = decoder.unfinished() > 0 && !decoder.has_frame() && self.wants_input();
        let stalled = self.sending.tick(is_sending).max(self.reading.tick(self.pipe.held() > 0));
        self.age += 1;
        match self.stage {
            Stage::Greeting => self.age <= GREETING,
            Stage::Open { .. } => stalled <= patience && self.age <= idle,
            Stage::Closing(_) => self.age <= LINGER,
        }
    }

    const fn awaits_an_answer(&self) -> bool {
        self.share.window.calls() + self.share.watches > 0 || self.order.is_some()
    }
}

impl Door {
    pub(super) fn send(&mut self, connection: &mut Connection, notice: Notice) {
        self.counts.note(&notice);
        self.totals.output += connection.pipe.send(notice);
    }

    /// Welcomes the client of `connection` or turns it away, if its greeting has arrived. The door has other `clients`.
    pub(super) fn greet(&mut self, connection: &mut Connection, clients: usize) {
        let greeting = match connection.pipe.decoder.next_frame() {
            Ok(None) => return,
            Ok(Some(frame)) => Greeting::decode(frame),
            Err(_) => None,
        };
        match self.admit(greeting, clients) {
            Ok((Greeting { version, token, is_admin, .. }, cluster)) => {
                connection.is_admin = is_admin;
                connection.reads_doors = version >= HAS_DOORS;
                self.strangers.remove(&connection.link);
                (connection.stage, connection.age) = (Stage::Open { token }, 0);
                connection.sending.complete();
                connection.pipe.decoder.set_limit(self.max_command.saturating_add(MAX_HEAD));
                let max_command = u32::try_from(self.max_command).unwrap_or(u32::MAX);
                self.send(
                    connection,
                    Notice::Welcome { version: version.min(VERSION), cluster, max_command },
                );
                self.tell_siblings(connection);
            }
            Err((reason, why)) => self.hang_up(connection, reason, why),
        }
    }

    /// Returns the greeting with the cluster's id, or the farewell. No warning quotes the client, whose text may be a token.
    fn admit(
        &mut self,
        greeting: Option<Greeting>,
        clients: usize,
    ) -> Result<(Greeting, u128), (Reason, String)> {
        let Some(greeting) = greeting else {
            self.warn("refused a connection to the port for clients: it does not speak their protocol");
            return Err((
                Reason::Malformed,
                "this is a port for clients of Quorate, and that was no greeting".into(),
            ));
        };
        // An administrator need not give the name, but a name that is given protects against a wrong address.
        let takes_any = greeting.cluster.is_empty() && greeting.is_admin;
        if greeting.cluster != self.name && !takes_any {
            self.warn("refused a client that asks for another cluster");
            let why =
                format!("the node's cluster has the name {:?}; check the name and the addresses", self.name);
            return Err((Reason::OtherCluster, why));
        }
        let token = &greeting.token;
        let verdict =
            if greeting.is_admin { self.judge.admin(token) } else { self.judge.user(token).map(drop) };
        if let Err(CallError::Denied(why)) = verdict {
            self.warn("refused a client whose token is missing or unknown");
            return Err((Reason::Denied, why));
        }
        if clients >= self.max_connections.saturating_add(if greeting.is_admin { ADMINS } else { 0 }) {
            self.warn(
                "refused a client, because too many are connected: raise max_connections and ulimit -n",
            );
            let why = format!("the node has its limit of {} clients", self.max_connections);
            return Err((Reason::Unavailable, why));
        }
        // Behind a balancer, the client's next connection may reach another node. Those that are connected stay, because
        // one slow command stalls all nodes alike.
        match (self.standing.cluster.filter(|_| self.standing.has_leader), self.standing.hindrance) {
            _ if greeting.is_admin => Ok((greeting, self.standing.cluster.unwrap_or(0))),
            (Some(cluster), None) => Ok((greeting, cluster)),
            (_, hindrance) => Err((Reason::Unavailable, hindrance.unwrap_or(NO_LEADER).into())),
        }
    }

    /// Ends a connection whose bytes are no request.
    pub(super) fn hang_up_on_error(&mut self, connection: &mut Connection, error: FrameError) {
        self.warn("dropped a client whose request is malformed or too long");
        let why = match error {
            FrameError::TooLong(len) => {
                format!("a request has {len} bytes, and a command may have {}", self.max_command)
            }
            error => format!("{error}"),
        };
        self.hang_up(connection, Reason::Malformed, why);
    }

    /// Says farewell. The connection's calls go on at the node, but get no answer.
    pub(super) fn hang_up(&mut self, connection: &mut Connection, reason: Reason, why: String) {
        self.send(connection, Notice::Farewell(reason, why));
        self.release(connection);
        self.strangers.insert(connection.link);
        (connection.stage, connection.age) = (Stage::Closing(0), 0);
        connection.pipe.decoder = Decoder::with_chunk(0, CHUNK);
        connection.pipe.flush();
        self.actions.push(Action::Write(connection.link));
        self.has_input_left |= connection.has_declined_input;
    }

    fn warn(&mut self, text: &'static str) {
        if self.warned_at.get(text).is_none_or(|at| at.saturating_add(WARNING_INTERVAL) <= self.now) {
            self.warned_at.insert(text, self.now);
            self.actions.push(Action::Warn(text.into()));
        }
    }

    /// Ends the connections whose time is over, and tells the clients that wait that the door is alive.
    pub(super) fn tick(&mut self) {
        let is_pulse = self.pulse_at <= self.now;
        if is_pulse {
            self.pulse_at = self.now.saturating_add(PULSE);
        }
        self.leaderless = if self.standing.has_leader { 0 } else { self.leaderless.saturating_add(1) };
        if self.leaderless > LEADERLESS {
            self.hang_up_on_clients(self.standing.hindrance.unwrap_or(NO_LEADER));
        }
        let is_pressed = self.is_under_pressure() && !planted!("door-keeps-stalled-clients");
        let patience = if is_pressed { STALL_UNDER_PRESSURE } else { STALL };
        let idle = if self.is_for_hosts { IDLE_HOST } else { IDLE };
        let (mut connections, mut ended) = (mem::take(&mut self.connections), Vec::new());
        for (&link, connection) in &mut connections {
            let is_open = matches!(connection.stage, Stage::Open { .. });
            let is_waiting =
                is_open && (connection.awaits_an_answer() || connection.pipe.decoder.unfinished() > 0);
            if is_waiting {
                connection.age = 0;
            }
            if !connection.tick(patience, idle) {
                ended.push(link);
                if is_open && connection.age <= idle {
                    self.warn(
                        "dropped a client that has stopped reading its replies, or sending its request",
                    );
                }
            } else if is_waiting && is_pulse && connection.pipe.held() == 0 {
                self.send(connection, Notice::Pulse);
                connection.pipe.flush();
                self.actions.push(Action::Write(link));
            }
        }
        self.connections = connections;
        ended.into_iter().for_each(|link| self.forget(link));
    }
}
