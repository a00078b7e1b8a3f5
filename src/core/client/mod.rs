//! The clerk: a client that finds the leader, retries, and runs each write exactly once. It is a
//! state machine over RESP bytes, without I/O. The command line, the simulator and the tests use
//! the same one.
//!
//! ```text
//!  call ──► waiting ──► sent ──► reply ──► Done(Ok)
//!              ▲          │
//!              │          ├─ MOVED, CLUSTERDOWN, TRYAGAIN: not done ──► pause, choose an endpoint, send again
//!              │          ├─ connection lost, UNDETERMINED ──► read, or write of a session: send again
//!              └──────────┘                                    write without a session:   Done(Err(Undetermined))
//! ```
//!
//! # Exactly once
//!
//! With [`Config::session`], every write is sent as `ONCE session seq ack …`. A write gets its
//! sequence number when it is first sent, and keeps it for every retry. The state machine runs it
//! the first time, and returns the same reply for every repetition. `ack` is the lowest number
//! whose reply the client still expects, so that the servers can discard older replies. A write
//! that has reached its deadline is not expected any more: if it has not run before a later write
//! does, it never runs.
//!
//! If the session has expired, it cannot be found out whether a write that was sent has run. Such a
//! write ends with [`ClerkError::Undetermined`] and is *never* sent in another session. Writes that
//! were not sent, or were refused each time, get numbers in the next session.
//!
//! The number of sessions is limited. Close the session with [`Clerk::close_session`] when you no
//! longer need the clerk.
//!
//! # Order
//!
//! Calls that are pending together are concurrent. They are sent in the order of the calls, but one
//! that is refused is sent again after the others. If the order matters, wait for each result.

mod calls;
mod clerk;
mod endpoints;
#[cfg(test)]
mod tests;

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

pub use clerk::Clerk;

use crate::codec::resp::Value;
use crate::time::Micros;

/// Identifies a call. A clerk never reuses an id.
pub type CallId = u64;

/// Identifies a connection of a clerk. A clerk never reuses an id.
pub type LinkId = u64;

/// Settings of a clerk. All times are in microseconds.
#[derive(Debug, Clone)]
pub struct Config {
    /// The known members as `host:port`, in any order. `seed` decides in which order they are
    /// tried.
    pub endpoints: Vec<String>,
    /// A random number. Sessions are named after it, so every clerk needs its own, and so does a
    /// process after a restart.
    pub seed: u128,
    /// Whether writes are sent in a session, which runs each exactly once.
    pub session: bool,
    /// After this time without a write, the clerk opens a new session, because the old one may have
    /// expired. Must be shorter than the session timeout of the servers, which is an hour by
    /// default.
    pub session_idle: Micros,
    /// The longest time that a call may take. After it, the call ends with [`ClerkError::TimedOut`]
    /// or [`ClerkError::Undetermined`].
    pub call_timeout: Micros,
    /// The longest time in which a connection has to open.
    pub connect_timeout: Micros,
    /// The clerk closes a connection if a reply takes longer than this. Must be longer than the
    /// servers' own request timeout, so that they can still answer `UNDETERMINED`. Once more than 16 MiB of
    /// a reply have arrived, it counts from the last bytes.
    pub reply_timeout: Micros,
    /// The first pause before a retry. It doubles with each failure.
    pub backoff_min: Micros,
    /// The longest pause.
    pub backoff_max: Micros,
    /// The highest number of pending calls, including those that are not sent yet. In a session, at
    /// most 256 are sent at once.
    pub max_calls: usize,
    /// The longest reply, in bytes.
    pub max_reply: usize,
}

impl Config {
    /// Settings with defaults for a client in the same network as the cluster.
    pub fn new(endpoints: Vec<String>, seed: u128) -> Self {
        Self {
            endpoints,
            seed,
            session: true,
            session_idle: 1_200_000_000,
            call_timeout: 15_000_000,
            connect_timeout: 1_000_000,
            reply_timeout: 6_000_000,
            backoff_min: 10_000,
            backoff_max: 1_000_000,
            max_calls: 1024,
            max_reply: 1 << 30,
        }
    }
}

/// An input of a clerk.
#[derive(Debug)]
#[non_exhaustive]
pub enum Event {
    /// A connection has opened.
    Connected {
        /// The connection.
        link: LinkId,
    },
    /// Bytes have arrived. Those of a connection that the clerk has closed are ignored.
    Received {
        /// The connection.
        link: LinkId,
        /// The bytes, in pieces of any size.
        bytes: Bytes,
    },
    /// A connection could not be opened, or has closed.
    Disconnected {
        /// The connection.
        link: LinkId,
    },
    /// The time of the last `WakeAt` has come. Stepping this too early does no harm.
    Wake,
}

/// An output of a clerk.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Action {
    /// Open a connection, then step `Event::Connected` or `Event::Disconnected`.
    Connect {
        /// The id for the new connection.
        link: LinkId,
        /// `host:port`.
        endpoint: String,
    },
    /// Write to a connection, after everything that was sent on it before.
    Send {
        /// The connection.
        link: LinkId,
        /// The bytes.
        bytes: Bytes,
    },
    /// Close a connection, even if it is still being opened. No event has to follow.
    Close {
        /// The connection.
        link: LinkId,
    },
    /// A call has ended. Each call ends exactly once.
    Done {
        /// The call.
        call: CallId,
        /// Its result. An `Ok` is never a [`Value::Error`].
        result: Result<Value, ClerkError>,
    },
    /// Step `Event::Wake` at this time. Replaces every earlier `WakeAt`.
    WakeAt(Micros),
}

/// Whether a command may be repeated after its reply was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallKind {
    /// The command changes no data, so it can be sent again.
    Read,
    /// The command may change data. It is sent again only in a session.
    Write,
}

/// Why a call failed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClerkError {
    /// The server refused the command with this error (its code and text). It was not done, and
    /// would be refused again.
    Command(Bytes),
    /// Not done: no server accepted it before the deadline.
    TimedOut,
    /// Unknown: it may have run once, or not at all.
    Undetermined,
    /// Not started: [`Config::max_calls`] calls are pending.
    TooMany,
    /// Not started: [`Config::endpoints`] is empty.
    NoEndpoint,
}

impl fmt::Display for ClerkError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command(text) => f.write_str(&String::from_utf8_lossy(text)),
            Self::TimedOut => {
                f.write_str("the deadline came before any member took the command; it was not done")
            }
            Self::Undetermined => {
                f.write_str("not known: the command may have been done once, or not at all")
            }
            Self::TooMany => f.write_str("too many calls are under way"),
            Self::NoEndpoint => f.write_str("there is no endpoint to ask"),
        }
    }
}

impl core::error::Error for ClerkError {}
