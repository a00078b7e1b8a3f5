//! A fake server for the fuzz targets. It runs one real client connection, and replaces the driver and the node
//! with a plain store and catalog.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use crate::gateway::{Action, Actions, Connection, Context, Event, Process, Settings};
use crate::internal::Catalog;
use crate::internal::Hooks;
use crate::kv::KvStore;
use crate::node::{Addresses, Counters, Phase, Status};
use crate::raft::{self, CLUSTER_VERSION, LogId, NodeId, Role, Version};
use crate::redis::resp::{Value, reply_length, write};
use crate::replica::{self, Outcome, Request, StateMachine};
use crate::time::Now;

/// The fixed current time. The clock never advances, so that replies do not depend on how many steps a run
/// takes.
const NOW: Now = Now::new(1_000_000, 1_700_000_000_000);

/// A request from the connection that the fake server has not answered yet.
pub(super) enum Pending {
    Request(u64, Request),
    Order(u64),
    Clients,
}

pub(super) struct Server {
    pub(super) connection: Connection,
    pub(super) process: Process,
    pub(super) store: KvStore,
    pub(super) pending: VecDeque<Pending>,
    pub(super) audit: Vec<String>,
    pub(super) has_subscribed: bool,
    pub(super) is_closed: bool,
    status: Status,
    catalog: Catalog,
    actions: Actions,
    applied: u64,
}

impl Server {
    pub(super) fn new(settings: &Settings) -> Self {
        let version = Version::new(CLUSTER_VERSION, KvStore::LEVEL);
        let mut store = KvStore::empty(1);
        store.raised(KvStore::LEVEL);
        store.cluster_raised(CLUSTER_VERSION, 1);
        store.correct_unix_time(0);
        let mut process = Process::default();
        (process.version, process.can_do, process.usage) = (version, version, store.usage());
        (process.takes_orders, process.delivers) = (true, true);
        Self {
            connection: Connection::new(1, "client:1", NOW, settings),
            process,
            store,
            pending: VecDeque::new(),
            audit: Vec::new(),
            has_subscribed: false,
            is_closed: false,
            status: leader_of_three(),
            catalog: Catalog::default(),
            actions: Actions::new(),
            applied: 0,
        }
    }

    /// Passes `event` to the connection, then checks and handles the resulting actions.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub(super) fn step(&mut self, event: Event) {
        let context = Context { node: &&self.status, process: &self.process };
        self.connection.step(NOW, event, &context, &mut self.actions);
        while let Some(action) = self.actions.pop() {
            assert!(!self.is_closed, "an action follows Close: {action:?}");
            match action {
                Action::Request { request: Request::Unblock, .. } => {}
                Action::Request { id, request, .. } => {
                    self.pending.push_back(Pending::Request(id.number, request));
                }
                Action::Order { id, .. } => self.pending.push_back(Pending::Order(id.number)),
                Action::ListClients => self.pending.push_back(Pending::Clients),
                Action::Audit { line, .. } => {
                    assert!(line.bytes().all(|byte| matches!(byte, b' '..=b'~')), "not printable: {line:?}");
                    self.audit.push(line);
                }
                Action::Observe(_) | Action::Tell { .. } => panic!("this driver does not relay"),
                Action::Listen { .. } => self.has_subscribed = true,
                Action::Close => self.is_closed = true,
                Action::TakeSnapshot => {}
                _ => unreachable!(),
            }
        }
        let has = |is: fn(&Request) -> bool| {
            self.pending.iter().any(|it| matches!(it, Pending::Request(_, request) if is(request)))
        };
        let writes = has(|it| matches!(it, Request::Write(_) | Request::Once { .. }));
        let reads = has(|it| matches!(it, Request::Read(_) | Request::ReadLocal(_)));
        assert!(!(reads && writes), "a read and a write are pending together");
    }

    pub(super) fn feed(&mut self, bytes: &[u8]) {
        self.connection.space(bytes.len())[..bytes.len()].copy_from_slice(bytes);
        self.connection.advance(bytes.len());
        self.step(Event::Input);
    }

    /// Answers the oldest pending request. If `failure` is given, a request to the node is not executed and
    /// gets that outcome instead.
    pub(super) fn answer(&mut self, failure: Option<Outcome>) {
        let event = match self.pending.pop_front() {
            Some(Pending::Request(number, request)) => {
                Event::Reply { number, outcome: failure.unwrap_or_else(|| self.perform(&request)) }
            }
            Some(Pending::Order(number)) => {
                Event::Reply { number, outcome: Outcome::Reply("+OK\r\n".into()) }
            }
            Some(Pending::Clients) => {
                let mut lines = Vec::new();
                self.connection.describe(NOW, &mut lines);
                Event::Clients(lines)
            }
            None => return,
        };
        self.step(event);
    }

    /// Executes `request` on the store or the catalog. Outcomes use constant log indexes, because real indexes
    /// would depend on how commands were batched.
    #[deny(clippy::wildcard_enum_match_arm)]
    fn perform(&mut self, request: &Request) -> Outcome {
        let mut out = Vec::new();
        self.applied += 1;
        let context = replica::Context::at(self.applied, NOW.wall);
        match request {
            Request::Signed(signed) => return self.perform(&signed.request),
            Request::ReadIndex => return Outcome::ReadIndex(1),
            Request::Write(command) | Request::Once { command, .. } => {
                self.store.apply(context, command, &mut out);
            }
            Request::Read(query) | Request::ReadLocal(query) => self.store.query(context, query, &mut out),
            Request::Amend(amendment) => {
                self.catalog.amend(LogId::new(1, self.applied), self.process.version, amendment, &mut out)
            }
            Request::Barrier => return Outcome::Applied(1),
            Request::Block { command, .. } if self.store.is_ready(command, true) => {
                self.store.apply(context, command, &mut out)
            }
            // Reject a command that would block, because there is no other client that could unblock it.
            Request::Block { .. } => return Outcome::Refused(replica::Refused::TooManyBlocked),
            Request::NextPiece | Request::DropPieces | Request::Unblock | Request::Wrapped(_) => {
                return Outcome::Undetermined;
            }
            Request::OpenSession { .. } => return Outcome::SessionOpened(1),
            Request::CloseSession { .. } => return Outcome::SessionClosed,
            Request::Reconfigure(_) => return Outcome::Reconfigured(1),
            Request::Transfer(_) => return Outcome::Transferred,
            Request::Raise(_) => return Outcome::Raised(self.process.version),
            Request::Part { .. } | _ => unreachable!(),
        }
        Outcome::Reply(out.into())
    }

    /// Runs a command that has exactly one reply, and returns that reply.
    pub(super) fn call(&mut self, argv: &[&[u8]]) -> Value {
        let mut request = Vec::new();
        write::request(&mut request, argv);
        self.feed(&request);
        while !self.pending.is_empty() {
            self.answer(None);
        }
        let [reply] = replies(self.connection.take_output()).try_into().expect("one reply");
        reply
    }
}

/// Parses the output of a connection into replies. Panics if a reply is incomplete or malformed.
pub(super) fn replies(output: Vec<u8>) -> Vec<Value> {
    let (mut rest, mut replies) = (Bytes::from(output), vec![]);
    while !rest.is_empty() {
        let Ok(Some(length)) = reply_length(&rest) else { panic!("not a whole reply: {rest:?}") };
        let reply = rest.split_to(length);
        replies.push(Value::parse(&reply).unwrap_or_else(|error| panic!("{error}: {reply:?}")));
    }
    replies
}

fn leader_of_three() -> Status {
    let (id, ids) = (NodeId(1), [1, 2, 3].map(NodeId));
    let addresses = |id| Addresses { peer: format!("node{id}:7201"), client: format!("node{id}:7101") };
    Status {
        id,
        phase: Phase::Running,
        why_waiting: None,
        version: Default::default(),
        build_version: Default::default(),
        cluster: Some(1),
        raft: Some(raft::Status {
            id,
            role: Role::Leader,
            term: 1,
            vote: Some(id),
            leader: Some(id),
            first_index: 1,
            last: LogId::new(1, 1),
            commit: 1,
            applied: 1,
            persisted: 1,
            snapshot: None,
            log_bytes: 0,
        }),
        matched: ids[1..].iter().map(|&id| (id, 1)).collect(),
        members: ids.map(|id| (id, addresses(id))).into(),
        roster: Arc::default(),
        connected: ids.into(),
        digest: 0,
        size: replica::redis::StateSize::default(),
        sessions: 0,
        pending: 0,
        saves: replica::Saves::default(),
        counters: Counters::default(),
    }
}
