//! The test harness of the gateway. A `Harness` runs one `Connection` without I/O: the test plays the client,
//! and a plain key-value store stands in for the Raft node. A test can also answer each request by hand, to
//! simulate refusals and timeouts.
//!
//! | file in `tests/` | tests |
//! | --- | --- |
//! | `acl.rs` | logins, permissions and changes of users |
//! | `audit.rs` | redaction of passwords in the audit log |
//! | `blocking.rs` | blocking commands such as BLPOP |
//! | `budgets.rs` | memory limits of connections |
//! | `chunks.rs` | long replies that are streamed in chunks |
//! | `clerk.rs` | exactly-once writes of the library's client over unreliable connections |
//! | `control.rs` | the replies of server commands such as HELLO, CLUSTER and INFO |
//! | `course.rs` | reply order, refusals, limits and closing of a connection |
//! | `databases.rs` | SELECT and multiple databases |
//! | `drain.rs` | connections of a node that shuts down, starts or is cut off |
//! | `fuzz.rs` | random input, input splits and timing |
//! | `generic.rs` | permissions for SORT, OBJECT and MEMORY |
//! | `membership.rs` | MEMBER and TRANSFER |
//! | `mixed.rs` | pipelines that mix reads and writes |
//! | `once.rs` | refusals of `ONCE` commands |
//! | `owed_replies.rs` | memory reservations for the replies to writes |
//! | `pipelines.rs` | batching of pipelined commands into one request |
//! | `readonly.rs` | stale reads after READONLY |
//! | `shards.rs` | nodes of a sharded cluster |
//! | `subscribers.rs` | pub/sub subscribers and Sentinel announcements |
//! | `table.rs` | consistency of the command specs, and feature levels |
//! | `transactions.rs` | MULTI, EXEC, DISCARD and WATCH |
//! | `turns.rs` | the run queue |

mod acl;
mod audit;
mod blocking;
mod budgets;
mod chunks;
mod clerk;
mod control;
mod course;
mod databases;
mod drain;
mod fuzz;
mod generic;
mod membership;
mod mixed;
mod once;
mod owed_replies;
mod pipelines;
mod readonly;
mod shards;
mod subscribers;
mod table;
mod transactions;
mod turns;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use quorate_core::internal::Hooks;

use bytes::Bytes;

use super::{Action, Actions, Connection, Context, Event, Process, Settings};
use crate::internal::methods::*;
use crate::kv::KvStore;
use crate::node::{Addresses, Counters, Phase, Status};
use crate::raft::{self, LogId, NodeId, Role};
use crate::replica::{self, Outcome, Request, StateMachine};
use crate::time::Now;

/// Returns the status of node 1, the leader of a cluster with three members.
pub(super) fn status() -> Status {
    let addresses =
        |n: u64| Addresses { peer: format!("10.0.0.{n}:720{n}"), client: format!("10.0.0.{n}:710{n}") };
    let raft = raft::Status {
        id: NodeId(1),
        role: Role::Leader,
        term: 7,
        vote: None,
        leader: Some(NodeId(1)),
        first_index: 1,
        last: LogId { term: 7, index: 42 },
        commit: 41,
        applied: 40,
        persisted: 42,
        snapshot: None,
        log_bytes: 1234,
    };
    let mut counters = Counters::default();
    counters.log_batches = 9;
    Status {
        why_waiting: None,
        version: Default::default(),
        build_version: Default::default(),
        roster: alloc::sync::Arc::default(),
        id: NodeId(1),
        phase: Phase::Running,
        cluster: Some(0xc0ffee),
        raft: Some(raft),
        matched: BTreeMap::from([(NodeId(2), 42), (NodeId(3), 40)]),
        members: (1..=3).map(|n| (NodeId(n), addresses(n))).collect(),
        connected: BTreeSet::from([NodeId(1), NodeId(2)]),
        digest: 0xd16e57,
        size: replica::redis::StateSize { keys: 12, mortal: 3 },
        sessions: 0,
        pending: 0,
        saves: replica::Saves::default(),
        counters,
    }
}

/// A connection under test, together with the simulated client, node and driver around it.
pub(super) struct Harness {
    pub(super) connection: Connection,
    pub(super) status: Status,
    pub(super) process: Process,
    pub(super) now: Now,
    pub(super) store: KvStore,
    /// The requests that the connection has sent to the node and that are still unanswered, oldest first. Each
    /// is stored with its number and its pipeline epoch.
    pub(super) requests: VecDeque<(u64, u32, Request)>,
    pub(super) lists: usize,
    /// The number of subscription changes in each step. Steps without such a change are omitted.
    pub(super) listens: Vec<usize>,
    pub(super) snapshots: usize,
    pub(super) unblocks: usize,
    pub(super) closed: bool,
    pub(super) is_revoked: bool,
    pub(super) actions: Actions,
    pub(super) catalog: crate::internal::Catalog,
    pub(super) audit: Vec<String>,
    applied: u64,
}

impl Harness {
    pub(super) fn new() -> Self {
        Self::with(&Settings::default())
    }

    /// Makes reads wait for earlier writes, instead of going through the log.
    pub(super) fn without_logged_reads(mut self) -> Self {
        self.process.node.keeps_old_data = true;
        self
    }

    pub(super) fn with(settings: &Settings) -> Self {
        let now = Now::new(1_000_000, 1_700_000_000_000);
        let (mut store, version) =
            (KvStore::empty(1), raft::Version::new(raft::CLUSTER_VERSION, KvStore::LEVEL));
        store.raised(version.machine);
        store.cluster_raised(version.cluster, 0);
        Self {
            connection: Connection::new(5, "10.9.9.9:4711", now, settings),
            status: status(),
            process: Process {
                pid: 77,
                port: 7101,
                clients: 3,
                log_syncs: 11,
                version,
                ..Process::default()
            },
            now,
            store,
            requests: VecDeque::new(),
            lists: 0,
            listens: Vec::new(),
            snapshots: 0,
            unblocks: 0,
            closed: false,
            is_revoked: false,
            actions: Actions::new(),
            catalog: crate::internal::Catalog::default(),
            audit: Vec::new(),
            applied: 0,
        }
    }

    pub(super) fn step(&mut self, event: Event) {
        let context = Context { node: &&self.status, process: &self.process };
        self.connection.step(self.now, event, &context, &mut self.actions);
        self.perform();
    }

    /// Performs the actions of the last step.
    fn perform(&mut self) {
        assert!(self.actions.batch.is_empty(), "the next step may be another connection's");
        let mut listens = 0;
        while let Some(action) = self.actions.pop() {
            assert!(!self.closed, "nothing comes after Close: {action:?}");
            match action {
                Action::Request { request: Request::Unblock, .. } => self.unblocks += 1,
                Action::Request { id, epoch, request } => {
                    assert_eq!(id.connection, self.connection.id);
                    self.requests.push_back((id.number, epoch, request));
                }
                Action::ListClients => self.lists += 1,
                Action::TakeSnapshot => self.snapshots += 1,
                Action::Order { order, .. } => panic!("{order:?} needs a driver"),
                Action::Observe(crate::redis::pubsub::Interest::Revoked) => self.is_revoked = true,
                Action::Observe(_) | Action::Tell { .. } => panic!("this driver does not relay"),
                Action::Listen { .. } => listens += 1,
                Action::Audit { line, is_routine } => self.audit.extend((!is_routine).then_some(line)),
                Action::Close => self.closed = true,
            }
        }
        self.listens.extend((listens > 0).then_some(listens));
    }

    /// Passes `bytes` to the connection as client input, even if the connection does not currently want input.
    pub(super) fn feed(&mut self, bytes: &[u8]) {
        self.connection.space(bytes.len())[..bytes.len()].copy_from_slice(bytes);
        self.connection.advance(bytes.len());
        self.step(Event::Input);
    }

    /// Runs `request` against the local store, and returns the outcome that a node would report. Every opened
    /// session gets the id 100.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub(super) fn outcome(&mut self, request: &Request) -> Outcome {
        let mut out = Vec::new();
        match request {
            Request::Block { command, .. } if !self.store.is_ready(command, true) => {
                return Outcome::Refused(replica::Refused::TooManyBlocked);
            }
            Request::Unblock => panic!("it has no outcome"),
            Request::Write(command) | Request::Once { command, .. } | Request::Block { command, .. } => {
                self.applied += 1;
                let context = replica::Context::at(self.applied, self.now.wall);
                self.store.apply(context, command, &mut out);
            }
            Request::Read(query) | Request::ReadLocal(query) => {
                let context = replica::Context::at(self.applied, self.now.wall);
                self.store.query(context, query, &mut out);
            }
            Request::Amend(amendment) => {
                self.applied += 1;
                self.catalog.amend(LogId::new(7, self.applied), self.process.version, amendment, &mut out);
            }
            Request::Barrier => {
                self.process.access.adopt(&self.catalog);
                return Outcome::Applied(self.applied);
            }
            Request::ReadIndex => return Outcome::ReadIndex(self.applied),
            Request::NextPiece | Request::DropPieces => panic!("this store answers at once"),
            Request::Wrapped(_) => panic!("only nodes wrap"),
            Request::Signed(signed) => return self.outcome(&signed.request),
            Request::OpenSession { .. } => return Outcome::SessionOpened(100),
            Request::CloseSession { .. } => return Outcome::SessionClosed,
            Request::Reconfigure(_) => return Outcome::Reconfigured(self.applied),
            Request::Transfer(_) => return Outcome::Transferred,
            Request::Raise(version) => {
                return Outcome::Raised(version.common(crate::raft::Version::new(2, 0)));
            }
            Request::Part { .. } | _ => unreachable!(),
        }
        Outcome::Reply(out.into())
    }

    /// Applies a write directly to the store, as if another client had sent it. `line` is the command with its
    /// arguments, separated by spaces.
    pub(super) fn store_runs(&mut self, line: &str) {
        let argv: Vec<Bytes> = line.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
        let Ok(crate::kv::Call::Write(command)) = crate::kv::parse(&argv) else { panic!("it is a write") };
        self.outcome(&Request::Write(command));
    }

    /// Answers the oldest pending request with `outcome`.
    pub(super) fn answer(&mut self, outcome: Outcome) {
        let (number, ..) = self.requests.pop_front().expect("a request waits");
        self.step(Event::Reply { number, outcome });
    }

    /// Answers pending requests from the local store until none is left.
    pub(super) fn settle(&mut self) {
        loop {
            if let Some((number, _, request)) = self.requests.pop_front() {
                let outcome = self.outcome(&request);
                self.step(Event::Reply { number, outcome });
            } else if self.lists > 0 {
                self.lists -= 1;
                let mut lines = Vec::new();
                self.connection.describe(self.now, &mut lines);
                lines.extend_from_slice(b"id=9 addr=x\n");
                self.step(Event::Clients(lines));
            } else {
                return;
            }
        }
    }

    /// Returns the connection's pending output, and marks it as written.
    pub(super) fn output(&mut self) -> Bytes {
        let output = Bytes::copy_from_slice(self.connection.output());
        self.connection.written(output.len());
        output
    }

    /// Returns the connection's pending output as a string, and marks it as written.
    pub(super) fn text(&mut self) -> String {
        String::from_utf8_lossy(&self.output()).into_owned()
    }

    /// Sends `bytes` as client input, answers all resulting requests, and returns the connection's output as a
    /// string.
    pub(super) fn say(&mut self, bytes: impl AsRef<[u8]>) -> String {
        self.feed(bytes.as_ref());
        self.settle();
        self.text()
    }

    /// Returns one letter for each pending request: W (write), R (linearizable read), L (local read), O
    /// (`ONCE`), S (open or close a session), P (reply chunk), B (blocking command) or A (any other, such as an
    /// admin request or a barrier).
    pub(super) fn waiting(&self) -> String {
        let letter = |(_, _, request): &(u64, u32, Request)| match request {
            Request::Write(_) => 'W',
            Request::Read(_) => 'R',
            Request::ReadLocal(_) => 'L',
            Request::Once { .. } | Request::Signed(_) | Request::Wrapped(_) => 'O',
            Request::OpenSession { .. } | Request::CloseSession { .. } => 'S',
            Request::NextPiece | Request::DropPieces => 'P',
            Request::Block { .. } | Request::Unblock => 'B',
            _ => 'A',
        };
        self.requests.iter().map(letter).collect()
    }
}
