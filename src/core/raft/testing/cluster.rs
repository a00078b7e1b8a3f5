//! An in-memory cluster of Raft nodes, which checks the safety properties in figure 3 of the Raft paper as it
//! runs.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use bytes::Bytes;

use super::{Disk, WALL, configuration};
use crate::raft::*;

/// A simulated member, with its disk, snapshot files and state machine. The state machine is a hash of all
/// applied entries.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) config: Config,
    pub(crate) raft: Option<Raft>,
    pub(crate) disk: Disk,
    /// The disk writes that have been issued but are not durable yet.
    pub(crate) writes: VecDeque<Persist>,
    /// The completion events of snapshot jobs that have not been delivered to the node yet.
    pub(crate) jobs: VecDeque<Event>,
    pub(crate) files: BTreeMap<SnapshotId, SnapshotMeta>,
    pub(crate) temporary: BTreeMap<SnapshotId, Vec<u8>>,
    state: (LogIndex, u64),
    pub(crate) wake: Option<Micros>,
    reads: BTreeMap<ReadId, LogIndex>,
    /// The id of the last write of each step. `sync` stops only at these ids, so all writes of one step
    /// complete together.
    ends: BTreeSet<PersistId>,
    pub(crate) halted: Option<Fault>,
}

/// A message that has been sent but not yet delivered.
#[derive(Debug, Clone)]
pub struct Flight {
    /// The node that sent the message.
    pub from: NodeId,
    /// The node that the message is addressed to.
    pub to: NodeId,
    /// The message in transit.
    pub message: Message,
}

/// Several Raft nodes with simulated disks and a simulated network. Messages, disk writes and time advance only
/// when the test calls a method.
///
/// # Panics
/// Every step checks the invariants of the core, election safety, leader completeness and state machine safety.
/// It also checks that each applied entry is on a majority of disks, and that no read is stale. A method panics
/// if one of these checks fails, or if it is given an id that is not in the cluster.
#[derive(Debug, Default)]
pub struct Cluster {
    /// The monotonic clock of all members, in microseconds.
    pub now: Micros,
    /// The messages in transit, oldest first. A test may remove, duplicate or reorder them.
    pub flights: Vec<Flight>,
    /// The broken network links, as pairs of sender and receiver. Every message on such a link is dropped.
    pub cut: Vec<(NodeId, NodeId)>,
    /// The members whose disks stall in [`settle`](Self::settle) and [`run_for`](Self::run_for).
    pub held: Vec<NodeId>,
    pub(crate) members: BTreeMap<NodeId, Member>,
    pub(crate) last_proposal: ProposalId,
    transfers: BTreeSet<TransferId>,
    /// Each committed entry as it was first applied, with the hash of the state after that entry.
    pub(crate) history: Vec<(Entry, u64)>,
    sleep_after: Option<Micros>,
    leaders: BTreeMap<Term, NodeId>,
    #[cfg(test)]
    pub(crate) observer: crate::raft::tests::cluster::Observer,
}

/// The size of every simulated snapshot file, in bytes.
const SNAPSHOT_LEN: u64 = 40;

fn mix(state: u64, entry: &Entry) -> u64 {
    let mut hash = state ^ 0x9e37_79b9_7f4a_7c15;
    for part in [entry.id.index, entry.id.term, entry.stamp.unix_ms, entry.stamp.cluster_ms] {
        hash = (hash ^ part).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(23);
    }
    entry.data.iter().fold(hash, |h, &b| (h ^ u64::from(b)).wrapping_mul(0x0000_0100_0000_01b3))
}

impl Cluster {
    /// Creates and starts a cluster of voters with the ids 1 to `size` and default settings. No leader is
    /// elected yet.
    pub fn of(size: u64) -> Self {
        let voters: Vec<_> = (1..=size).collect();
        let mut cluster = Self::new(&configuration(&voters, &[]), |id| Config::new(id, 1));
        voters.into_iter().for_each(|id| cluster.start(NodeId(id)));
        cluster
    }

    /// Creates the members of a [`configuration`], each with the settings that `configure` returns. The members
    /// are not started yet.
    pub fn new(configuration: &Configuration, configure: impl Fn(NodeId) -> Config) -> Self {
        let mut cluster = Self::default();
        for &id in configuration.members.keys() {
            cluster.put(configure(id), &Recovered::formed(DiskId(id.0.into()), configuration));
        }
        cluster
    }

    /// Adds a node with an empty log. The test must still start the node, and make it a member with an
    /// [`Event::Reconfigure`].
    pub fn join(&mut self, config: Config) {
        let (vote, entries) = (HardState::default(), Entries::empty());
        let disk = DiskId(config.id.0.into());
        self.put(config, &Recovered { disk, vote, snapshot: None, entries, commit: 0, life: 0 });
    }

    fn put(&mut self, config: Config, recovered: &Recovered) {
        let member = Member {
            config,
            raft: None,
            disk: Disk::new(recovered),
            writes: VecDeque::new(),
            jobs: VecDeque::new(),
            files: BTreeMap::new(),
            temporary: BTreeMap::new(),
            state: (0, 0),
            wake: None,
            reads: BTreeMap::new(),
            ends: BTreeSet::new(),
            halted: None,
        };
        self.members.insert(member.config.id, member);
    }

    /// Turns [sleep](Raft::sleep_after) on or off for the members that start after this call.
    pub fn sleep_after(&mut self, idle: Option<Micros>) {
        self.sleep_after = idle;
    }

    /// Starts a member from the contents of its disk. Does nothing if the member is already running.
    pub fn start(&mut self, id: NodeId) {
        if self.members[&id].raft.is_some() {
            return;
        }
        let now = self.clock();
        let member = self.members.get_mut(&id).unwrap();
        let recovered = member.disk.recover();
        member.state = match &recovered.snapshot {
            Some(meta) => (meta.id.last.index, meta.id.checksum),
            None => (0, 0),
        };
        let raft = Raft::new(member.config.clone(), recovered.clone(), now).expect("valid settings");
        member.raft.insert(raft).sleep_after(self.sleep_after);
        #[cfg(test)]
        self.observer.started(&member.config, recovered, now);
        self.step(id, Vec::new());
    }

    /// Simulates a crash of a member. Only the first `surviving` of its pending writes reach the disk.
    pub fn crash(&mut self, id: NodeId, surviving: usize) {
        let member = self.members.get_mut(&id).unwrap();
        for persist in member.writes.drain(..).take(surviving) {
            member.disk.write(&persist);
        }
        if let Some(State::Leader(lead)) = member.raft.as_ref().map(|raft| &raft.state)
            && let Some(transfer) = lead.handover.as_ref().and_then(|handover| handover.transfer)
        {
            self.transfers.remove(&transfer);
        }
        (member.raft, member.wake) = (None, None);
        member.jobs.clear();
        member.temporary.clear();
        member.reads.clear();
        member.ends.clear();
    }

    pub(crate) fn clock(&self) -> Now {
        Now::new(self.now, WALL + self.now / 1000)
    }

    /// Returns the Raft state machine of a member, which must be running.
    pub fn raft(&self, id: NodeId) -> &Raft {
        self.members[&id].raft.as_ref().expect("the member runs")
    }

    /// Returns the running leader with the highest term, if any.
    pub fn leader(&self) -> Option<NodeId> {
        let leads = |m: &&Member| m.raft.as_ref().is_some_and(|r| matches!(r.state, State::Leader(_)));
        self.members
            .values()
            .filter(leads)
            .max_by_key(|m| m.raft.as_ref().map(|r| r.hard.term))
            .map(|m| m.config.id)
    }

    /// Returns the entries that at least one member has applied, from index 1 on.
    pub fn committed(&self) -> impl Iterator<Item = &Entry> {
        self.history.iter().map(|(entry, _)| entry)
    }

    /// Proposes a command at the member `id`. The proposal is refused unless that member is the leader.
    pub fn propose(&mut self, id: NodeId, data: impl Into<Bytes>) {
        self.last_proposal += 1;
        self.step(id, [Event::Propose { proposal: self.last_proposal, data: data.into() }].into());
    }

    /// Removes the message at position `place` of [`flights`](Self::flights) and delivers it. The message is
    /// dropped if its link is cut.
    pub fn deliver(&mut self, place: usize) {
        let Flight { from, to, message } = self.flights.remove(place);
        if !self.is_cut(from, to) {
            self.step(to, [Event::Receive { from, message }].into());
        }
    }

    /// Cuts all links of a member, in both directions.
    pub fn isolate(&mut self, id: NodeId) {
        let others = self.members.keys().filter(|other| **other != id);
        self.cut.extend(others.flat_map(|&other| [(id, other), (other, id)]));
    }

    /// Advances the clock to the wake-up time that the member `id` has requested, and wakes only that member.
    pub fn wake(&mut self, id: NodeId) {
        self.now = self.now.max(self.members.get_mut(&id).unwrap().wake.take().unwrap_or(0));
        self.step(id, [Event::Wake].into());
    }

    /// Completes all pending writes and snapshot jobs of a member. Returns whether anything was pending.
    pub fn flush(&mut self, id: NodeId) -> bool {
        let mut events: Vec<Event> = self.sync(id, usize::MAX).into_iter().collect();
        events.extend(self.members.get_mut(&id).unwrap().jobs.drain(..));
        let had_any = !events.is_empty();
        if had_any {
            self.step(id, events);
        }
        had_any
    }

    /// Saves a snapshot at the member's applied index. Does nothing if the member is not running.
    pub fn take_snapshot(&mut self, id: NodeId) {
        let applied = self.members[&id].raft.as_ref().map(|raft| raft.applied).filter(|index| *index > 0);
        let saved = applied.and_then(|index| self.save(id, index));
        self.step(id, saved.into_iter().collect());
    }

    /// Returns the fault that halted the member, if any. A member never halts while peers and disks behave
    /// correctly.
    pub fn fault(&self, id: NodeId) -> Option<&Fault> {
        self.members[&id].halted.as_ref()
    }

    /// Makes the first `count` pending writes of `id` durable, rounded up to the end of a step. Returns the
    /// `Persisted` event, which the caller must deliver.
    pub(crate) fn sync(&mut self, id: NodeId, count: usize) -> Option<Event> {
        let member = self.members.get_mut(&id).unwrap();
        let mut last = None;
        for done in 0.. {
            if done >= count && last.is_none_or(|id| member.ends.contains(&id)) {
                break;
            }
            let Some(persist) = member.writes.pop_front() else { break };
            member.disk.write(&persist);
            last = Some(persist.id);
        }
        last.map(|id| Event::Persisted { id })
    }

    /// Simulates saving a snapshot of the member's state at `index`. Returns the `Snapshotted` event, which the
    /// caller must deliver.
    pub(crate) fn save(&mut self, id: NodeId, index: LogIndex) -> Option<Event> {
        let point = self.raft(id).snapshot_point(index)?;
        let checksum = self.history[index as usize - 1].1;
        let snapshot = SnapshotMeta {
            id: SnapshotId { last: point.last, checksum },
            len: SNAPSHOT_LEN,
            stamp: point.stamp,
            configuration: point.configuration,
        };
        self.members.get_mut(&id).unwrap().files.insert(snapshot.id, snapshot.clone());
        Some(Event::Snapshotted { snapshot: Box::new(snapshot) })
    }

    /// Delivers a batch of events to a member, if it is running, and performs the resulting actions. The ids of
    /// reads and transfers must be unique.
    pub fn step(&mut self, id: NodeId, events: Vec<Event>) {
        let now = self.clock();
        let member = self.members.get_mut(&id).unwrap();
        let Some(raft) = &mut member.raft else { return };
        let mut out = Actions::new();
        raft.step_into(now, events.iter().cloned(), &mut out);
        if let Err(fault) = raft.check_invariants() {
            panic!("{id:?} after {events:?}: {fault}\n{raft:#?}");
        }
        for event in &events {
            match *event {
                Event::Read { read } => _ = member.reads.insert(read, self.history.len() as LogIndex),
                Event::Transfer { transfer, .. } => _ = self.transfers.insert(transfer),
                _ => {}
            }
        }
        if let State::Leader(_) = raft.state {
            let term = raft.hard.term;
            let first = *self.leaders.entry(term).or_insert(id);
            assert_eq!(first, id, "election safety: two leaders in term {term}");
        }
        member.ends.insert(raft.writes.issued());
        #[cfg(test)]
        self.observer.stepped(member, now, &events, &out);
        out.into_iter().for_each(|action| self.perform(id, action));
        self.check_leader(id);
    }

    fn perform(&mut self, id: NodeId, action: Action) {
        let member = self.members.get_mut(&id).unwrap();
        match action {
            Action::Persist(persist) => member.writes.push_back(persist),
            Action::Send { to, message } => self.flights.push(Flight { from: id, to, message }),
            Action::Apply(entries) => entries.iter().for_each(|entry| self.apply(id, entry)),
            Action::SendSnapshotChunk { to, term, snapshot, offset, len } => {
                assert!(offset + len <= snapshot.len && len > 0);
                assert!(member.files.contains_key(&snapshot.id), "an unknown file is sent");
                let bytes = contents(&snapshot);
                let data = Bytes::copy_from_slice(&bytes[offset as usize..(offset + len) as usize]);
                let message = Message::SnapshotChunk { term, snapshot, offset, data };
                self.flights.push(Flight { from: id, to, message });
            }
            Action::WriteSnapshotChunk { snapshot, offset, data } => {
                let snapshot = snapshot.id;
                let file = member.temporary.entry(snapshot).or_default();
                if offset == 0 {
                    file.clear();
                }
                assert_eq!(file.len() as u64, offset, "chunks are written in order");
                file.extend_from_slice(&data);
                let written = file.len() as u64;
                member.jobs.push_back(Event::SnapshotChunkWritten { snapshot, written });
            }
            Action::InstallSnapshot { snapshot } => {
                let good = member.temporary.remove(&snapshot.id) == Some(contents(&snapshot));
                let id = snapshot.id;
                if good {
                    member.files.insert(id, *snapshot);
                }
                member.jobs.push_back(match good {
                    true => Event::SnapshotInstalled { snapshot: id },
                    false => Event::SnapshotFailed { snapshot: id },
                });
            }
            Action::SwitchSnapshot { snapshot } => {
                let index = snapshot.id.last.index;
                assert!(index > member.state.0, "a switch backwards");
                assert_eq!(
                    snapshot.id.checksum,
                    self.history[index as usize - 1].1,
                    "a switch to another state"
                );
                member.state = (index, snapshot.id.checksum);
            }
            Action::DropSnapshot { snapshot } => {
                member.temporary.remove(&snapshot);
            }
            Action::ReadReady { read, index } => {
                let committed = member.reads.remove(&read).expect("a read is answered once");
                assert!(index >= committed, "a stale read: {index} before {committed}");
            }
            Action::ReadAborted { read, .. } => {
                member.reads.remove(&read).expect("a read is answered once");
            }
            Action::ReadEntries { .. } => unreachable!("this cluster offers no stored log"),
            Action::WakeAt(at) => member.wake = Some(at),
            Action::Halt(fault) => member.halted = Some(fault),
            Action::TransferEnded { transfer, .. } => {
                assert!(self.transfers.remove(&transfer), "a transfer ends once");
            }
            Action::Proposed { .. }
            | Action::ProposalRefused { .. }
            | Action::HandingOver { .. } | Action::Yielding { .. }
            | Action::ClockCorrected(_)
            | Action::RoleChanged(_)
            // Simulated snapshot files are never damaged, so there is nothing to check.
            | Action::CheckSnapshot { .. }
            | Action::Discard(_) => {}
        }
    }

    /// Applies `entry` at the member `id`. Asserts that all members apply the same entry at each index (state
    /// machine safety), and that the entry is durable on a majority of disks.
    fn apply(&mut self, id: NodeId, entry: &Entry) {
        let index = entry.id.index;
        let member = self.members.get_mut(&id).unwrap();
        assert_eq!(index, member.state.0 + 1, "{id:?} applies with a gap");
        member.state = (index, mix(member.state.1, entry));
        let state = member.state.1;
        if let Some((first, hash)) = self.history.get(index as usize - 1) {
            assert_eq!((first, *hash), (entry, state), "state machine safety: {id:?} at {index}");
            return;
        }
        assert_eq!(self.history.len() as LogIndex + 1, index);
        self.history.push((entry.clone(), state));
        // Accept a majority of any configuration from this index on. A later configuration takes effect when it
        // is appended, so its majority may have committed the entry.
        let decides = |configuration: &Configuration| {
            quorum::agreed(configuration, |id| {
                self.members.get(&id).map_or(0, |m| u64::from(m.disk.holds(entry.id)))
            }) == 1
        };
        let on_disk = self.raft(id).membership.since(index).any(decides);
        assert!(on_disk, "{entry:?} is committed, but not on a majority of disks");
    }

    /// Asserts leader completeness: if `id` is the leader of the latest term, its log must contain every
    /// committed entry.
    fn check_leader(&self, id: NodeId) {
        let Some(raft) = &self.members[&id].raft else { return };
        let latest = self.leaders.keys().next_back().copied();
        if !matches!(raft.state, State::Leader(_)) || latest != Some(raft.hard.term) {
            return;
        }
        let kept = self.history.iter().map(|(e, _)| e.id).filter(|id| id.index >= raft.log.base().index);
        for committed in kept {
            assert!(raft.log.holds(committed), "leader completeness: {id:?} lacks {committed:?}");
        }
    }

    /// Asserts log matching (§5.3): if two logs have the same term at an index, they are identical up to that
    /// index.
    pub fn check_log_matching(&self) {
        let logs: Vec<&Raft> = self.members.values().filter_map(|m| m.raft.as_ref()).collect();
        for (i, a) in logs.iter().enumerate() {
            for b in &logs[i + 1..] {
                let first = a.log.base().index.max(b.log.base().index) + 1;
                let last = a.log.last().index.min(b.log.last().index);
                let mut agreed = false;
                for index in (first..=last).rev() {
                    let (x, y) = (a.log.entry(index).unwrap(), b.log.entry(index).unwrap());
                    agreed |= x.id == y.id;
                    assert!(!agreed || x == y, "log matching: {x:?} and {y:?}");
                }
            }
        }
    }

    pub(crate) fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.cut.contains(&(from, to))
    }

    /// Delivers messages and completes disk writes until nothing is pending, without advancing the clock.
    pub fn settle(&mut self) {
        for _ in 0..10_000 {
            if !self.flights.is_empty() {
                self.deliver(0);
                continue;
            }
            let ids: Vec<NodeId> = self.members.keys().copied().collect();
            let mut moved = false;
            for id in ids {
                if self.held.contains(&id) {
                    continue;
                }
                moved |= self.flush(id);
            }
            if !moved {
                return;
            }
        }
        panic!("the cluster does not come to rest");
    }

    /// Runs the cluster for `micros` microseconds of simulated time. Timers fire when they are due, and
    /// messages and disk writes complete instantly.
    pub fn run_for(&mut self, micros: Micros) {
        let end = self.now + micros;
        loop {
            self.settle();
            let live = self.members.values().filter(|m| m.raft.is_some());
            let next = live.filter_map(|m| Some((m.wake?, m.config.id))).min();
            match next {
                Some((at, id)) if at <= end => self.wake(id),
                _ => break,
            }
        }
        self.now = end;
    }
}

/// Returns the contents of a simulated snapshot file: the snapshot's checksum, repeated to fill the file.
fn contents(snapshot: &SnapshotMeta) -> Vec<u8> {
    snapshot.id.checksum.to_le_bytes().into_iter().cycle().take(snapshot.len as usize).collect()
}
