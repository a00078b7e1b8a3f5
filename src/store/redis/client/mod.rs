//! A client for the Redis protocol that finds the leader, retries, and runs each write exactly once. This
//! client is called the *clerk*. It is a state machine that consumes and produces RESP bytes, and does no I/O
//! itself. The command line, the simulator and the tests all use it.
//!
//! ```text
//!  call ──► waiting ──► sent ──► reply ──► Done(Ok)
//!              ▲          │
//!              │          ├─ MOVED, CLUSTERDOWN, TRYAGAIN: not done ──► back off, choose an endpoint, send again
//!              │          ├─ connection lost, UNDETERMINED ──► read, or write of a session: send again
//!              └──────────┘                                    write without a session:   Done(Err(Undetermined))
//! ```
//!
//! # Exactly once
//!
//! With [`Config::session`], every write is sent as `ONCE session seq ack …`. A write gets its sequence number
//! `seq` when it is first sent, and keeps it for every retry. The state machine runs the write the first time,
//! and returns the same reply for every repetition. `ack` is the lowest sequence number whose reply the client
//! still expects, so that the servers can discard older replies. The client stops expecting a reply once the
//! write has reached its deadline. If such a write has not run by the time a later write does, it never runs.
//!
//! If the session has expired, there is no way to find out whether a write that was sent has run. Such a write
//! fails with [`ClerkError::Undetermined`] and is *never* sent in another session. Writes that were not sent,
//! or were refused each time, get new sequence numbers in the next session.
//!
//! The number of sessions in a cluster is limited. Close the session with [`Clerk::close_session`] when you no
//! longer need the clerk.
//!
//! # Order
//!
//! Calls that are pending at the same time are concurrent. They are sent in the order in which they were made,
//! but a refused call is sent again after the others. If the order matters, wait for each result before you
//! make the next call.
//!
//! # The files
//!
//! * `mod.rs` defines the configuration, events, actions and errors.
//! * `clerk.rs` has the state machine, which connects, opens the session, sends calls and interprets replies.
//! * `calls.rs` stores the pending calls and assigns their sequence numbers.
//! * `endpoints.rs` chooses the endpoint to connect to and computes the backoff.
//! * `tests.rs` tests the clerk against scripted servers.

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

use crate::redis::resp::Value;
use crate::time::Micros;

/// Identifies a call. A clerk never reuses an id.
pub type CallId = u64;

/// Identifies a connection of a clerk. A clerk never reuses an id.
pub type LinkId = u64;

/// Settings of a clerk. All times are in microseconds.
#[derive(Debug, Clone)]
pub struct Config {
    /// The addresses of the known members as `host:port`, in any order. The clerk shuffles them with `seed`.
    pub endpoints: Vec<String>,
    /// A random number from which session nonces are derived. Every clerk needs a different seed, including the
    /// clerk of a restarted process.
    pub seed: u128,
    /// Whether writes are sent within a session, which makes each write run exactly once.
    pub session: bool,
    /// If no write has been sent for this long, the clerk opens a new session, because the old session may have
    /// expired. Must be shorter than the servers' session timeout, which is an hour by default.
    pub session_idle: Micros,
    /// The maximum duration of a call, including retries. After this time, the call fails with
    /// [`ClerkError::TimedOut`] or [`ClerkError::Undetermined`].
    pub call_timeout: Micros,
    /// How long the clerk waits for a connection to open.
    pub connect_timeout: Micros,
    /// How long the clerk waits for a reply before it closes the connection. Must be longer than the servers'
    /// own request timeout, so that they can still answer `UNDETERMINED`. Once more than 16 MiB of a reply have
    /// arrived, the timeout restarts whenever more bytes arrive.
    pub reply_timeout: Micros,
    /// The initial backoff before a retry. The backoff doubles with each failure.
    pub backoff_min: Micros,
    /// The maximum backoff before a retry.
    pub backoff_max: Micros,
    /// The maximum number of pending calls, including calls that have not been sent yet. Within a session, at
    /// most 256 writes are in flight at once.
    pub max_calls: usize,
    /// The maximum size of a reply, in bytes.
    pub max_reply: usize,
}

impl Config {
    /// Creates a configuration whose defaults suit a client in the same network as the cluster.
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

/// An input to a clerk: a network event or a timer.
#[derive(Debug)]
#[non_exhaustive]
pub enum Event {
    /// A connection has opened.
    Connected {
        /// The id of the connection that has opened.
        link: LinkId,
    },
    /// Bytes have arrived on a connection. They are ignored if the clerk has already closed that connection.
    Received {
        /// The id of the connection on which the bytes arrived.
        link: LinkId,
        /// The received bytes. The stream may be split into chunks of any size.
        bytes: Bytes,
    },
    /// A connection could not be opened, or has closed.
    Disconnected {
        /// The id of the connection that has failed or closed.
        link: LinkId,
    },
    /// The timer requested by the latest `WakeAt` has fired. Passing this event too early is harmless.
    Wake,
}

/// An output of a clerk: I/O to perform, a timer to set, or the result of a call.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Action {
    /// Open a connection, and report the result to the clerk as `Event::Connected` or `Event::Disconnected`.
    Connect {
        /// The id for the new connection.
        link: LinkId,
        /// The address to connect to, as `host:port`.
        endpoint: String,
    },
    /// Write bytes to a connection, after all bytes of earlier `Send` actions for that connection.
    Send {
        /// The id of the connection to write to.
        link: LinkId,
        /// The bytes to write.
        bytes: Bytes,
    },
    /// Close a connection, even if it is still being opened. The driver need not report `Event::Disconnected`
    /// afterwards.
    Close {
        /// The id of the connection to close.
        link: LinkId,
    },
    /// A call has finished. Each call produces exactly one `Done`.
    Done {
        /// The id of the call that has finished.
        call: CallId,
        /// The reply, or the reason why the call failed. An `Ok` never holds a [`Value::Error`].
        result: Result<Value, ClerkError>,
    },
    /// Set a timer, and pass `Event::Wake` to the clerk at this time. Replaces the timer of any earlier
    /// `WakeAt`.
    WakeAt(Micros),
}

/// Whether a command may be repeated after its reply was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallKind {
    /// The command changes no data, so it can be sent again.
    Read,
    /// The command may change data. After a lost reply, it is sent again only if it runs within a session.
    Write,
}

/// Why a call failed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClerkError {
    /// The server refused the command with this error reply (code and text). The command did not run, and a
    /// retry would be refused too.
    Command(Bytes),
    /// The command did not run: no server accepted it before the deadline.
    TimedOut,
    /// The outcome is unknown: the command may have run once, or not at all.
    Undetermined,
    /// The call was not started, because [`Config::max_calls`] calls are already pending.
    TooMany,
    /// The call was not started, because [`Config::endpoints`] is empty.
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
