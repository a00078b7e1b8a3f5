//! Runs a long task at one node after the other until one completes it: for backups and imports.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::time::{Duration, Instant};
use std::{io, thread};

use quorate::codec::resp::Value;

use super::Failure;
use super::connect_flags::ConnectFlags;
use crate::tools::blocking_client::{BlockingConnection, Connector};
use crate::tools::crawl::Crawl;
use crate::tools::node_info::NodeInfo;
use crate::tools::server_error::ServerError;

/// How long a node has to say who it is.
const GREETING: Duration = Duration::from_secs(1);

/// How long it has for a reply: more than its own request timeout.
const REPLY: Duration = Duration::from_secs(10);

/// The time between two rounds.
const PAUSE: Duration = Duration::from_millis(100);

/// Makes an error of an error reply.
pub(super) fn accepted(reply: Value) -> io::Result<Value> {
    match reply {
        Value::Error(text) => Err(ServerError::new(text).into()),
        other => Ok(other),
    }
}

pub(super) struct Nodes {
    timeout: Duration,
    connector: Connector,
    /// Client addresses: the given ones, and all that nodes have named.
    known: RefCell<Vec<String>>,
    /// When to give up, unless there is progress.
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

    /// When to give up a reply that is asked for now.
    pub(super) fn until(&self) -> Instant {
        Instant::now() + REPLY.min(self.timeout)
    }

    pub(super) fn connect(&self, address: &str) -> io::Result<BlockingConnection> {
        BlockingConnection::connect_with(&self.connector, address, Instant::now() + GREETING)
    }

    /// Tries nodes whose `leads` is as wished first, and among them those that have applied most. After an
    /// outer error of `task` the next node follows; its inner result is the end.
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
