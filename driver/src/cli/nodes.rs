//! Runs a long task, such as a backup or an import, on one node after another until one of them completes it.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::time::{Duration, Instant};
use std::{io, thread};

use quorate::redis::resp::Value;

use super::Failure;
use super::connect_flags::ConnectFlags;
use crate::tools::blocking_client::{BlockingConnection, Connector};
use crate::tools::crawl::Crawl;
use crate::tools::node_info::NodeInfo;
use crate::tools::server_error::ServerError;

/// The timeout for connecting to a node and reading its identity.
const GREETING: Duration = Duration::from_secs(1);

/// The timeout for a node's reply. It is longer than the node's own request timeout.
const REPLY: Duration = Duration::from_secs(10);

/// The delay before trying all nodes again.
const PAUSE: Duration = Duration::from_millis(100);

/// Converts a RESP error reply into an `Err`, and passes any other reply through.
pub(super) fn accepted(reply: Value) -> io::Result<Value> {
    match reply {
        Value::Error(text) => Err(ServerError::new(text).into()),
        other => Ok(other),
    }
}

pub(super) struct Nodes {
    timeout: Duration,
    connector: Connector,
    /// The known client addresses: those given by the user and those learned from the nodes.
    known: RefCell<Vec<String>>,
    /// The time at which to give up. Each call to `progressed` extends it.
    end: Cell<Instant>,
}

impl Nodes {
    pub(super) fn new(target: &ConnectFlags) -> Result<Self, Failure> {
        Ok(Self {
            timeout: target.timeout,
            connector: target.credentials.connector()?,
            known: target.connect.clone().into(),
            end: Cell::new(Instant::now() + target.timeout),
        })
    }

    #[cfg(feature = "cli")]
    pub(super) fn addresses(&self) -> Vec<String> {
        self.known.borrow().clone()
    }

    pub(super) fn progressed(&self) {
        self.end.set(Instant::now() + self.timeout);
    }

    /// Returns the deadline for the reply to a request that is sent now.
    pub(super) fn until(&self) -> Instant {
        Instant::now() + REPLY.min(self.timeout)
    }

    pub(super) fn connect(&self, address: &str) -> io::Result<BlockingConnection> {
        BlockingConnection::connect_with(&self.connector, address, Instant::now() + GREETING)
    }

    /// Runs `task` on one node after another until it finishes or the timeout expires.
    ///
    /// Nodes that know a leader are tried first. Among them, the leader comes first if `leads` is true, and the
    /// followers otherwise. Ties go to the highest applied index.
    ///
    /// If `task` returns an I/O error, the next node is tried, unless a retry cannot fix that error. If `task`
    /// returns `Ok`, the inner result is the result of this function.
    pub(super) fn until_done<T>(
        &self,
        leads: bool,
        mut task: impl FnMut(&str, Option<&NodeInfo>) -> io::Result<Result<T, Failure>>,
    ) -> Result<T, Failure> {
        loop {
            let mut crawl = Crawl::new(&self.connector, &self.known.take(), GREETING);
            let mut nodes: Vec<_> =
                crawl.by_ref().map(|it| (it.address, it.answer.map(|(info, _)| info))).collect();
            let rank = |info: &NodeInfo| {
                (info.leader().is_some(), info.leads() == leads, info.number("applied_index"))
            };
            nodes.sort_by_key(|(_, info)| Reverse(info.as_ref().ok().map(rank)));
            self.known.replace(crawl.addresses());
            let mut errors = Vec::new();
            for (address, info) in &nodes {
                match task(address, info.as_ref().ok()) {
                    Ok(done) => return done,
                    Err(error) if ServerError::within(&error).is_some_and(ServerError::is_final) => {
                        return Err(Failure::not_done(format!("{address}: {error}")));
                    }
                    Err(error) => errors.push(format!("{address}: {error}")),
                }
            }
            if Instant::now() + PAUSE >= self.end.get() {
                return Err(Failure::not_done(format!("no node could do it ({})", errors.join("; "))));
            }
            thread::sleep(PAUSE);
        }
    }
}
