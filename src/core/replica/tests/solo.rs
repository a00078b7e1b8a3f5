//! A single replica whose disk, clock, threads and peers are played by the test.

use core::mem;
use core::ops::{Deref, DerefMut};

use bytes::{Bytes, BytesMut};

use crate::raft::testing::configuration;
use crate::raft::{
    DiskId, Entries, Entry, EntryKind, LogId, LogIndex, Message, NodeId, PersistId, Recovered, SnapshotId,
    SnapshotMeta, SnapshotPoint, Stamp,
};
use crate::replica::envelope::Envelope;
use crate::replica::testing::Tape;
use crate::replica::{
    Action, Actions, Amendment, Config, Event, Garbage, Outcome, Refused, Replica, ReplicaRestorer, Request,
    Restored, Restorer, StateKind, StateMachine, Tag, Task, View,
};
use crate::time::{Micros, Now};

/// The time at which the replica starts.
pub(super) const START: Now = Now::new(1_000_000, 1_000);

/// The timeout of every request.
pub(super) const TIMEOUT: Micros = 5_000_000;

/// Node 1 of a cluster at the newest version. Nothing happens unless the test says so.
pub(super) struct Solo<S: StateMachine = Tape> {
    replica: Replica<S>,
    pub(super) now: Micros,
    /// The actions so far, except for replies, writes to the log and messages.
    pub(super) actions: Vec<Action<S>>,
    ends: Vec<(Tag, Outcome)>,
    unsynced: Option<PersistId>,
    last_tag: Tag,
}

impl<S: StateMachine> Deref for Solo<S> {
    type Target = Replica<S>;

    fn deref(&self) -> &Replica<S> {
        &self.replica
    }
}

impl<S: StateMachine> DerefMut for Solo<S> {
    fn deref_mut(&mut self) -> &mut Replica<S> {
        &mut self.replica
    }
}

/// Returns the two entries with which a cluster is founded.
pub(super) fn founded(voters: &[u64], learners: &[u64]) -> Recovered {
    Recovered::formed_at(DiskId(1), &configuration(voters, learners), Replica::<Tape>::NEWEST, 7)
}

pub(super) fn refused(why: Refused) -> Outcome {
    Outcome::Refused(why)
}

/// Returns a write whose command has `len` bytes.
pub(super) fn write_of(len: usize) -> Request {
    Request::Write(vec![b'x'; len].into())
}

/// Returns a read that needs no heartbeat round.
pub(super) fn local(query: &'static str) -> Request {
    Request::ReadLocal(query.into())
}

/// The metadata and the bytes of a snapshot.
pub(super) type File = (SnapshotMeta, Bytes);

pub(super) fn file((point, mut view): (SnapshotPoint, impl View)) -> File {
    let mut bytes = Vec::new();
    while view.read(100, &mut bytes) {}
    let SnapshotPoint { last, stamp, configuration } = point;
    let id = SnapshotId { last, checksum: 1 };
    (SnapshotMeta { id, len: bytes.len() as u64, stamp, configuration }, bytes.into())
}

pub(super) fn restore<S: StateMachine>((_, data): &File, is_on_disk: bool) -> Restored<S> {
    let mut restorer = ReplicaRestorer::for_state(StateKind::of_type(), is_on_disk);
    restorer.push(data).unwrap();
    restorer.finish().unwrap()
}

/// Returns the log of a node that starts from this snapshot of term 1.
pub(super) fn log_after((meta, _): &File) -> Recovered {
    let mut log = Recovered { snapshot: Some(meta.clone()), entries: Entries::empty(), ..founded(&[1], &[]) };
    log.vote.term = 1;
    log
}

impl<S: StateMachine> Solo<S> {
    pub(super) fn of(replica: Replica<S>) -> Self {
        let mut solo = Self {
            replica,
            now: START.mono,
            actions: Vec::new(),
            ends: Vec::new(),
            unsynced: None,
            last_tag: 0,
        };
        solo.tell([]);
        solo
    }

    /// Returns the leader of a cluster without other members.
    pub(super) fn leader(config: Config) -> Self {
        let mut solo = Self::of(Replica::new(config, founded(&[1], &[]), None, START).unwrap());
        solo.lead();
        solo
    }

    /// Returns the only voter of a cluster in which node 2 is a learner.
    pub(super) fn leader_of_learner(config: Config) -> Self {
        let mut solo = Self::of(Replica::new(config, founded(&[1], &[2]), None, START).unwrap());
        solo.lead();
        solo
    }

    /// Cuts the log, and reports that node 2 has no entry.
    pub(super) fn make_learner_await_a_snapshot(&mut self) {
        self.withhold_first_entry();
        let message = Message::AppendRejected { term: 1, probed: 2, hint: LogId::ZERO };
        self.tell([Event::Receive { from: NodeId(2), message }]);
        assert!(self.raft.is_snapshot_awaited());
    }

    /// Returns a follower of node 2 in term 1, which has applied the two founding entries.
    pub(super) fn follower(config: Config) -> Self {
        let mut solo = Self::of(Replica::new(config, founded(&[1, 2, 3], &[]), None, START).unwrap());
        solo.follow(&[]);
        solo
    }

    /// Lets the only voter elect itself.
    pub(super) fn lead(&mut self) {
        self.pass(2 * self.config.raft.election_timeout);
        self.settle();
        assert!(self.raft.next_entry().is_some());
        self.actions.clear();
    }

    /// Runs one step.
    pub(super) fn tell(&mut self, events: impl Into<Vec<Event<S>>>) {
        let mut out = Actions::new();
        self.replica.step_into(Now::new(self.now, self.now / 1_000), events.into(), &mut out);
        for action in out {
            match action {
                Action::Reply { tag, outcome } => self.ends.push((tag, outcome)),
                Action::Persist(persist) => self.unsynced = Some(persist.id),
                Action::Send { .. } | Action::WakeAt(_) => {}
                other => self.actions.push(other),
            }
        }
    }

    /// Advances the clock, and wakes the replica.
    pub(super) fn pass(&mut self, time: Micros) {
        self.now += time;
        self.tell([Event::Wake]);
    }

    /// Returns whether the replica has asked for the next step at once.
    pub(super) fn is_impatient(&self) -> bool {
        self.wake.is_some_and(|at| at <= self.now)
    }

    /// Completes the writes to the log. An only voter then commits their entries.
    pub(super) fn sync(&mut self) {
        if let Some(id) = self.unsynced.take() {
            self.tell([Event::Persisted { id }]);
        }
    }

    /// Syncs and wakes the replica until it comes to rest.
    pub(super) fn settle(&mut self) {
        for _ in 0..100 {
            if self.unsynced.is_some() {
                self.sync();
            } else if self.is_impatient() {
                self.pass(0);
            } else {
                return;
            }
        }
        panic!("the replica never comes to rest");
    }

    /// Submits the requests of the given clients in one step, and returns their tags.
    pub(super) fn send_all<const N: usize>(&mut self, requests: [(u64, Request); N]) -> [Tag; N] {
        let (first, deadline) = (self.last_tag + 1, self.now + TIMEOUT);
        self.last_tag += N as u64;
        let event = |((client, request), tag)| Event::Request { tag, client, deadline, request };
        self.tell(Vec::from_iter(requests.into_iter().zip(first..).map(event)));
        core::array::from_fn(|at| first + at as u64)
    }

    pub(super) fn send(&mut self, request: Request) -> Tag {
        self.send_all([(1, request)])[0]
    }

    /// Returns the outcomes since the last call.
    pub(super) fn ends(&mut self) -> Vec<(Tag, Outcome)> {
        mem::take(&mut self.ends)
    }

    /// Submits `request`, lets the replica come to rest, and returns the outcome.
    pub(super) fn ask(&mut self, request: Request) -> Outcome {
        let tag = self.send(request);
        self.settle();
        let at = self.ends.iter().position(|end| end.0 == tag).expect("the request has ended");
        self.ends.remove(at).1
    }

    /// Returns the request that sets records of the catalog.
    pub(super) fn amendment(&self, records: &[(&[u8], &str)]) -> Request {
        let mut amendment = Amendment::default();
        for (name, value) in records {
            amendment.set(self.catalog(), name, value.as_bytes());
        }
        amendment.into_request()
    }

    /// Returns the index of the last entry in the log.
    pub(super) fn last(&self) -> LogIndex {
        self.raft.last_id().index
    }

    /// Returns the number of entries in the log that are not applied yet.
    pub(super) fn unapplied(&self) -> u64 {
        self.last() - self.applied().index
    }

    /// Receives committed entries with this data from the leader, and does not sync them yet.
    pub(super) fn receive(&mut self, data: Vec<Bytes>) {
        let previous = self.raft.last_id();
        let commit = previous.index + data.len() as u64;
        let entry = |(data, index)| Entry {
            id: LogId::new(1, index),
            kind: EntryKind::Command,
            stamp: Stamp::default(),
            data,
        };
        let entries = data.into_iter().zip(previous.index + 1..).map(entry).collect();
        let message = Message::Append { term: 1, previous, entries, commit };
        self.tell([Event::Receive { from: NodeId(2), message }]);
    }

    /// Receives committed `commands` from the leader, and syncs them.
    pub(super) fn follow(&mut self, commands: &[&str]) {
        self.receive(
            commands.iter().map(|it| Envelope::Write(it.as_bytes()).encode(&mut BytesMut::new())).collect(),
        );
        self.sync();
    }

    /// Receives and loads the leader's snapshot. Returns the event that reports the loaded state.
    pub(super) fn download(&mut self, (meta, data): &File) -> Event<S> {
        let snapshot = Box::new(meta.clone());
        let message = Message::SnapshotChunk { term: 1, snapshot, offset: 0, data: data.clone() };
        self.tell([Event::Receive { from: NodeId(2), message }]);
        self.tell([Event::SnapshotChunkWritten { snapshot: meta.id, written: meta.len }]);
        let Some(Action::InstallSnapshot { mut restorer, .. }) = self.actions.pop() else {
            panic!("the snapshot is not wanted")
        };
        restorer.push(data).unwrap();
        Event::SnapshotInstalled { snapshot: meta.id, restored: Box::new(restorer.finish().unwrap()) }
    }

    /// Takes the oldest task that the replica has started.
    pub(super) fn task(&mut self) -> Option<Box<Task<S>>> {
        let at = self.actions.iter().position(|it| matches!(it, Action::RunTask(_)))?;
        let Action::RunTask(task) = self.actions.remove(at) else { unreachable!() };
        Some(task)
    }

    /// Runs the oldest task, and reports its result.
    pub(super) fn finish_task(&mut self) {
        let done = self.task().expect("a task has started").run();
        self.tell([Event::TaskDone(done)]);
    }

    /// Returns the number of snapshots that the replica has begun to save.
    pub(super) fn saved(&self) -> usize {
        self.actions.iter().filter(|it| matches!(it, Action::SaveSnapshot { .. })).count()
    }

    /// Returns the number of leftovers that the replica has handed to the driver to be freed.
    pub(super) fn leftovers(&self) -> usize {
        self.actions.iter().filter(|it| matches!(it, Action::Discard(Garbage::Leftovers(_)))).count()
    }

    /// Receives a heartbeat that lets reads use the log time `read`.
    pub(super) fn hear_read_time(&mut self, read: u64) {
        let commit = self.last();
        let message = Message::TimedHeartbeat { term: 1, round: commit, commit, time: 900, read };
        self.tell([Event::Receive { from: NodeId(2), message }]);
    }

    /// Lets 10 ms pass at an only voter, and returns whether a read then gets a later log time than before.
    pub(super) fn do_reads_advance(&mut self) -> bool {
        let [before, after] = [(); 2].map(|()| {
            self.now += 10_000;
            self.send(Request::Barrier);
            self.raft.read_time().time
        });
        after > before
    }

    pub(super) fn into_replica(self) -> Replica<S> {
        self.replica
    }
}

impl Solo {
    /// Returns the items of the tape, with commas between them.
    pub(super) fn items(&self) -> String {
        String::from_utf8(self.state().items().join(&b',')).unwrap()
    }
}
