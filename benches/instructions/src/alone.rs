//! Drives a single Raft core as the leader or a follower of a three-node cluster. The replies of its peers and
//! its disk are faked, so a scenario can measure one step of one core in isolation.

use bytes::Bytes;
use quorate::raft::{
    Action, Actions, CLUSTER_VERSION, Config, DiskId, Entries, Entry, EntryKind, Event, LogId, LogIndex,
    Message, NodeId, PersistId, Raft, Recovered, Role, Round, SnapshotId, SnapshotMeta, Stamp, Term, Version,
};
use quorate::time::Now;

use crate::trio::three_voters;

/// The input events of one step. They are built before the measurement starts.
pub type Events = Vec<Event>;

const OWN: NodeId = NodeId(1);
const PEERS: [NodeId; 2] = [NodeId(2), NodeId(3)];

/// The number of entries between two snapshots. Compaction never happens within a measured step.
const COMPACT_EVERY: LogIndex = 4096;

/// Returns a payload of 100 bytes whose reference count is already allocated, like that of a command sliced
/// from a socket buffer.
pub fn payload() -> Bytes {
    let payload = Bytes::from(vec![7; 100]);
    drop(payload.clone());
    payload
}

/// A Raft core with its clock and the actions of its last step.
struct Core {
    raft: Raft,
    now: Now,
    out: Actions,
    /// The id of the last disk write that the core requested.
    write: PersistId,
    round: Round,
    compacted: LogIndex,
}

impl Core {
    fn new() -> Self {
        let recovered = Recovered::formed(DiskId(1), &three_voters());
        let config = Config { trailing_bytes: 0, ..Config::new(OWN, 1) };
        let now = Now::new(0, 1_700_000_000_000);
        let raft = Raft::new(config, recovered, now).expect("valid settings");
        let mut core = Self { raft, now, out: Actions::new(), write: 0, round: 0, compacted: 0 };
        core.tell(Events::new());
        core
    }

    fn step(&mut self, events: &mut Events) {
        self.raft.step_into(self.now, &mut *events, &mut self.out);
        events.clear();
    }

    /// Drains the actions of the last step, and records the latest disk write and heartbeat round. Called
    /// outside the measured code.
    fn note(&mut self) {
        for action in self.out.drain() {
            match action {
                Action::Persist(persist) => self.write = persist.id,
                Action::Send { message: Message::TimedHeartbeat { round, .. }, .. } => self.round = round,
                Action::Halt(fault) => panic!("{fault}"),
                _ => {}
            }
        }
    }

    fn tell(&mut self, mut events: Events) {
        self.step(&mut events);
        self.note();
    }

    fn persisted(&mut self) -> Events {
        self.note();
        vec![Event::Persisted { id: self.write }]
    }

    fn persist(&mut self) {
        let events = self.persisted();
        self.tell(events);
        let applied = self.raft.status().applied;
        if applied >= self.compacted + COMPACT_EVERY {
            self.compacted = applied;
            let point = self.raft.snapshot_point(applied).expect("applied and in the log");
            let snapshot = SnapshotMeta {
                id: SnapshotId { last: point.last, checksum: 0 },
                len: 1,
                stamp: point.stamp,
                configuration: point.configuration,
            };
            self.tell(vec![Event::Snapshotted { snapshot: Box::new(snapshot) }]);
            self.persist();
        }
    }

    fn term(&self) -> Term {
        self.raft.status().term
    }
}

/// A Raft core in the leader role, whose two followers are simulated by faked replies.
pub struct Leader(Core);

impl Leader {
    /// Returns a leader that has won its election and committed all entries of its log.
    pub fn new() -> Self {
        let mut leader = Self(Core::new());
        leader.0.now.mono = 10_000_000;
        leader.0.tell(vec![Event::Wake]);
        let term = leader.0.term() + 1;
        leader.answer(|_| Message::PreVoteReply { term, granted: true });
        leader.0.persist();
        let wall = leader.0.now.wall;
        leader.answer(|_| Message::VoteReply { term, granted: true, wall });
        leader.commit();
        // Upgrade to the newest cluster version, as a newly formed cluster does.
        leader.0.tell(vec![Event::Raise { proposal: 0, version: Version::new(CLUSTER_VERSION, 0) }]);
        leader.commit();
        let status = leader.0.raft.status();
        assert_eq!((status.role, status.commit), (Role::Leader, status.last.index));
        leader
    }

    /// Steps the core with `events`. The resulting actions are processed later, so that measuring this call
    /// counts only the core's work.
    pub fn step(&mut self, events: &mut Events) {
        self.0.step(events);
    }

    pub fn proposals(&mut self, count: u64) -> Events {
        (0..count).map(|proposal| Event::Propose { proposal, data: payload() }).collect()
    }

    pub fn propose(&mut self, count: u64) {
        let events = self.proposals(count);
        self.0.tell(events);
    }

    pub fn persisted(&mut self) -> Events {
        self.0.persisted()
    }

    pub fn persist(&mut self) {
        self.0.persist();
    }

    /// Returns one follower's acknowledgement of the leader's whole log. Together with the leader, that
    /// follower forms a majority.
    pub fn acknowledgement(&mut self) -> Events {
        let status = self.0.raft.status();
        let message = Message::AppendAccepted { term: status.term, matched: status.last.index };
        vec![Event::Receive { from: PEERS[0], message }]
    }

    /// Commits the leader's whole log, by completing its disk write and acknowledging from both followers.
    pub fn commit(&mut self) {
        self.0.persist();
        let status = self.0.raft.status();
        self.answer(|_| Message::AppendAccepted { term: status.term, matched: status.last.index });
        self.0.persist();
        let status = self.0.raft.status();
        assert_eq!((status.role, status.commit), (Role::Leader, status.last.index));
    }

    pub fn reads(&mut self, count: u64) -> Events {
        (0..count).map(|read| Event::Read { read }).collect()
    }

    pub fn read(&mut self, count: u64) {
        let events = self.reads(count);
        self.0.tell(events);
    }

    /// Returns one follower's reply to the latest heartbeat round. Together with the leader, that follower
    /// forms a majority.
    pub fn confirmation(&mut self) -> Events {
        self.0.note();
        let (term, round, wall) = (self.0.term(), self.0.round, self.0.now.wall);
        vec![Event::Receive { from: PEERS[0], message: Message::HeartbeatReply { term, round, wall } }]
    }

    /// Delivers the replies of both followers to the latest heartbeat round.
    pub fn confirm(&mut self) {
        self.0.note();
        let (term, round, wall) = (self.0.term(), self.0.round, self.0.now.wall);
        self.answer(|_| Message::HeartbeatReply { term, round, wall });
    }

    /// Advances the clock by one heartbeat interval, and returns the timer event.
    pub fn beat(&mut self) -> Events {
        self.0.now.mono += 50_000;
        self.0.now.wall += 50;
        vec![Event::Wake]
    }

    fn answer(&mut self, message: impl Fn(NodeId) -> Message) {
        let events = PEERS.map(|from| Event::Receive { from, message: message(from) });
        self.0.tell(events.into());
    }
}

/// A Raft core in the follower role. Its leader is the first node of [`PEERS`].
pub struct Follower {
    core: Core,
    last: LogId,
    commit: LogIndex,
    round: Round,
}

impl Follower {
    /// Returns a follower that has already accepted one append, and so knows its leader.
    pub fn new() -> Self {
        let core = Core::new();
        let status = core.raft.status();
        let mut follower = Self { last: status.last, commit: status.commit, round: 0, core };
        let mut events = follower.append(1);
        follower.step(&mut events);
        follower.persist();
        assert_eq!(follower.core.raft.status().leader, Some(PEERS[0]));
        follower
    }

    /// Steps the core with `events`. The resulting actions are processed later, so that measuring this call
    /// counts only the core's work.
    pub fn step(&mut self, events: &mut Events) {
        self.core.step(events);
    }

    /// Returns an append message with `count` new entries, whose commit index covers all earlier entries.
    pub fn append(&mut self, count: u64) -> Events {
        self.core.note();
        let previous = self.last;
        self.commit = previous.index;
        let entry = |index| Entry {
            id: LogId::new(1, index),
            kind: EntryKind::Command,
            stamp: Stamp { unix_ms: self.core.now.wall, cluster_ms: 1 },
            data: payload(),
        };
        let entries: Entries = (previous.index + 1..=previous.index + count).map(entry).collect();
        self.last = LogId::new(1, previous.index + count);
        let message = Message::Append { term: 1, previous, entries, commit: self.commit };
        vec![Event::Receive { from: PEERS[0], message }]
    }

    pub fn persisted(&mut self) -> Events {
        self.core.persisted()
    }

    pub fn persist(&mut self) {
        self.core.persist();
        let status = self.core.raft.status();
        assert_eq!((status.last, status.commit), (self.last, self.commit));
    }

    pub fn heartbeat(&mut self) -> Events {
        self.core.note();
        self.round += 1;
        let (round, commit, time) = (self.round, self.commit, self.core.now.wall);
        let message = Message::TimedHeartbeat { term: 1, round, commit, time, read: time };
        vec![Event::Receive { from: PEERS[0], message }]
    }

    pub fn wake(&mut self) -> Events {
        self.core.note();
        vec![Event::Wake]
    }
}
