//! Drives one client connection the way the server does: bytes from the socket are parsed into a request, and
//! the request's outcome is encoded into bytes for the socket. A local store stands in for the cluster.

use std::cell::LazyCell;

use bytes::{Bytes, BytesMut};
use quorate::gateway::{self, Action, Actions, Connection, Event, Process, Settings};
use quorate::kv::KvStore;
use quorate::node::{RequestId, Status};
use quorate::replica::{self, Outcome, Request, StateMachine};
use quorate::time::Now;

/// The minimum free space in the input buffer for one socket read, in bytes.
const READ_SPACE: usize = 4096;

/// A client connection, together with the state that a server keeps between its steps.
pub struct Client {
    connection: Connection,
    process: Process,
    now: Now,
    actions: Actions,
    buffers: Vec<BytesMut>,
    store: KvStore,
    index: u64,
}

/// A request that the connection has issued and that has not been answered yet.
pub struct Asked {
    id: RequestId,
    request: Request,
}

impl Client {
    pub fn new() -> Self {
        let now = Now::new(1_000_000, 1_700_000_000_000);
        Self {
            connection: Connection::new(1, "127.0.0.1:50000", now, &Settings::default()),
            process: Process::default(),
            now,
            actions: Actions::new(),
            buffers: Vec::new(),
            store: KvStore::empty(7),
            index: 0,
        }
    }

    fn step(&mut self, event: Event) {
        // None of the measured commands reads the node's status, so this closure never runs.
        let node = LazyCell::new(|| -> Status { panic!("the node's status was asked for") });
        let context = gateway::Context { node: &node, process: &self.process };
        self.connection.step(self.now, event, &context, &mut self.actions);
    }

    /// Feeds `bytes` to the connection as if they were read from the socket, and returns the resulting request.
    /// Panics unless the bytes yield exactly one request.
    pub fn receive(&mut self, bytes: &[u8]) -> Asked {
        self.connection.lend(&mut self.buffers);
        self.connection.space(READ_SPACE)[..bytes.len()].copy_from_slice(bytes);
        self.connection.advance(bytes.len());
        self.step(Event::Input);
        self.connection.give_back(&mut self.buffers, 1);
        match self.actions.pop() {
            Some(Action::Request { id, request, .. }) if self.actions.is_empty() => Asked { id, request },
            other => panic!("not one request: {other:?}"),
        }
    }

    /// Runs the request on the local store, and returns the outcome that a cluster would send.
    pub fn outcome(&mut self, asked: &Asked) -> Outcome {
        let mut out = Vec::new();
        self.index += 1;
        let context = replica::Context::at(self.index, self.now.wall);
        match &asked.request {
            Request::Write(command) => self.store.apply(context, command, &mut out),
            Request::Read(query) => self.store.query(context, query, &mut out),
            other => panic!("not a plain command: {other:?}"),
        }
        let reply = Bytes::from(out);
        // Allocate the reference count now, by cloning. A real reply already has a reference count, because the
        // replica slices it from a larger buffer.
        drop(reply.clone());
        Outcome::Reply(reply)
    }

    /// Passes the outcome of a request to the connection, consumes the output as a socket write would, and
    /// returns the number of bytes written.
    pub fn answer(&mut self, asked: Asked, outcome: Outcome) -> usize {
        self.step(Event::Reply { number: asked.id.number, outcome });
        let written = self.connection.output().len();
        self.connection.written(written);
        written
    }
}
