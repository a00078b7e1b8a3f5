//! The errors of a node: `StartError` when it cannot start, and `Failure` when it stops unexpectedly.

use std::{fmt, io};

use quorate_core::node::Fault;
use quorate_files::internal::without_entry;

/// The reason why a node could not be started. Nothing has been written to its storage.
#[derive(Debug)]
#[non_exhaustive]
pub enum StartError {
    /// A setting is invalid, or a snapshot [would not give the state
    /// back](quorate_core::typed#skipped-fields). The message names the setting or the type.
    Config(String),
    /// The operating system has refused a thread, a descriptor or random numbers.
    System(io::Error),
    /// Another node of this process runs on a clone of the same `Files`. Wait for its `shutdown` first.
    InUse(io::Error),
    /// `start` could not open the port or the data directory. The message says which.
    Open(io::Error),
}

impl StartError {
    #[doc(hidden)]
    pub fn of_port(address: &str, error: &io::Error) -> Self {
        let advice = match error.kind() {
            io::ErrorKind::AddrInUse => "stop the program that has this port, or choose another",
            _ => {
                "it must be a `host:port` of this machine; otherwise give such an address to `Config::listen_at`"
            }
        };
        Self::Open(io::Error::new(error.kind(), format!("cannot listen at {address:?}: {error}; {advice}")))
    }
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Config(why) => write!(f, "the node was not started: {why}"),
            Self::InUse(error) | Self::Open(error) => write!(f, "the node was not started: {error}"),
            Self::System(error) => {
                write!(f, "the node was not started: the system refused a resource: {error}")
            }
        }
    }
}

impl std::error::Error for StartError {}

/// The reason why a node stopped without a shutdown request. No acknowledged write is lost.
#[derive(Debug, Clone, Eq)]
#[non_exhaustive]
pub enum Failure {
    /// The node has halted, for example because its disk failed or it was removed from the cluster. The fault's
    /// message tells the operator what to do.
    Halted(Fault),
    /// The node has panicked, or the state has done so outside an entry, as while it was saved. Contains the panic message.
    /// A hand-written `StateMachine` also ends by a panic in `apply` or `expire`, and the entry's index then follows.
    Panicked(String),
    /// The tokio runtime was shut down while the node was running, or a runtime of your own has dropped the node's host.
    Cancelled,
}

/// Two panics are equal if their own messages are, whichever entries they name. So a test can expect
/// `Failure::Panicked("my message".into())` without knowing the index.
impl PartialEq for Failure {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Halted(one), Self::Halted(other)) => one == other,
            (Self::Panicked(one), Self::Panicked(other)) => without_entry(one) == without_entry(other),
            (Self::Cancelled, Self::Cancelled) => true,
            (Self::Halted(_) | Self::Panicked(_) | Self::Cancelled, _) => false,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Halted(fault) => write!(f, "the node has halted: {fault}"),
            Self::Panicked(message) => write!(f, "the node has panicked: {message}"),
            Self::Cancelled => f.write_str("the node's runtime was shut down"),
        }
    }
}

impl std::error::Error for Failure {}
