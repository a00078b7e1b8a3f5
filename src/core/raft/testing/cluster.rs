//! A cluster of cores in memory, which checks the properties of figure 3 after every step.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use bytes::Bytes;

use super::{Disk, WALL, configuration};
use crate::raft::*;

/// One member with its disk, its files and its state machine: a hash of everything applied.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) config: Config,
    pub(crate) raft: Option<Raft>,
    pub(crate) disk: Disk,
    /// Writes not yet durable.
    pub(crate) writes: VecDeque<Persist>,
    /// Completions of snapshot jobs not yet reported.
    pub(crate) jobs: VecDeque<Event>,
    pub(crate) files: BTreeMap<SnapshotId, SnapshotMeta>,
    pub(crate) temporary: BTreeMap<SnapshotId, Vec<u8>>,
    state: (LogIndex, u64),
    pub(crate) wake: Option<Micros>,
    reads: BTreeMap<ReadId, LogIndex>,
    /// The last write of each step. The others of a step complete with it.
    ends: BTreeSet<PersistId>,
    pub(crate) halted: Option<Fault>,
}

/// A message on its way.
#[derive(Debug, Clone)]
pub struct Flight {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The message.
    pub message: Message,
}

/// Cores with their disks and the network between them. Nothing moves until the test says so.
///
/// # Panics
/// Every step checks the invariants of the core, election safety, leader completeness and state machine safety.
/// It also checks that a majority of disks has each applied entry, and that no read is stale. A method panics if
/// one of these is broken, or if it is given an id that the cluster does not have.
#[derive(Debug, Default)]
pub struct Cluster {
    /// The monotonic clock of all members, in microseconds.
    pub now: Micros,
    /// The messages on their way, oldest first. A test may remove, copy or reorder them.
    pub flights: Vec<Flight>,
    /// The links that lose every message, as sender and receiver.
    pub cut: Vec<(NodeId, NodeId)>,
    /// The members whose disks stall in [`settle`](Self::settle) and [`run_for`](Self::run_for).
    pub held: Vec<NodeId>,
    pub(crate) members: BTreeMap<NodeId, Member>,
    pub(crate) last_proposal: ProposalId,
    transfers: BTreeSet<TransferId>,
    /// Each committed entry as it was first applied, and the state after it.
    pub(crate) history: Vec<(Entry, u64)>,
    leaders: BTreeMap<Term, NodeId>,
    #[cfg(test)]
    pub(crate) observer: crate::raft::tests::cluster::Observer,
}

/// The bytes of a snapshot file.
const SNAPSHOT_LEN: u64 = 40;

fn mix(state: u64, entry: &Entry) -> u64 {
    let mut hash = state ^ 0x9e37_79b9_7f4a_7c15;
    for part in [entry.id.index, entry.id.term, entry.stamp.unix_ms, entry.stamp.cluster_ms] {
        hash = (hash ^ part).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(23);
    }
    entry.data.iter().fold(hash, |h, &b| (h ^ u64::from(b)).wrapping_mul(0x0000_0100_0000_01b3))
}

impl Cluster {
    /// The voters from 1 to `size`, started with default settings. None leads yet.
    pub fn of(size: u64) -> Self {
        let voters: Vec<_> = (1..=size).collect();
        let mut cluster = Self::new(&configuration(&voters, &[]), |id| Config::new(id, 1));
        voters.into_iter().for_each(|id| cluster.start(NodeId(id)));
        cluster
    }

    /// The members of a [`configuration`], each with the settings that `configure` returns. None is started yet.
    pub fn new(configuration: &Configuration, configure: impl Fn(NodeId) -> Config) -> Self {
        let mut cluster = Self::default();
        for &id in configuration.members.keys() {
            cluster.put(configure(id), &Recovered::formed(DiskId(id.0.into()), configuration));
        }
        cluster
    }

    /// Adds a machine with an empty log. It still has to be started, and added by an [`Event::Reconfigure`].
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

    /// Starts a member from its disk, unless it runs.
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
        member.raft = Some(Raft::new(member.config.clone(), recovered.clone(), now).expect("valid settings"));
        #[cfg(test)]
        self.observer.started(&member.config, recovered, now);
        self.step(id, Vec::new());
    }

    /// Ends the process of a member. Of its pending writes, only the first `surviving` reach the disk.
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

    /// The core of a member, which must be running.
    pub fn raft(&self, id: NodeId) -> &Raft {
        self.members[&id].raft.as_ref().expect("the member runs")
    }

    /// The running leader with the highest term.
    pub fn leader(&self) -> Option<NodeId> {
        let leads = |m: &&Member| m.raft.as_ref().is_some_and(|r| matches!(r.state, State::Leader(_)));
        self.members
            .values()
            .filter(leads)
            .max_by_key(|m| m.raft.as_ref().map(|r| r.hard.term))
            .map(|m| m.config.id)
    }

    /// The entries that some member has applied, from index 1 on.
    pub fn committed(&self) -> impl Iterator<Item = &Entry> {
        self.history.iter().map(|(entry, _)| entry)
    }

    /// Proposes a command at a member. Only a leader takes it.
    pub fn propose(&mut self, id: NodeId, data: impl Into<Bytes>) {
        self.last_proposal += 1;
        self.step(id, [Event::Propose { proposal: self.last_proposal, data: data.into() }].into());
    }

    /// Delivers the message at this place of [`flights`](Self::flights), unless its link is cut.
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

    /// Advances the clock to the wake-up time of a member, and wakes only that one.
    pub fn wake(&mut self, id: NodeId) {
        self.now = self.now.max(self.members.get_mut(&id).unwrap().wake.take().unwrap_or(0));
        self.step(id, [Event::Wake].into());
    }

    /// Completes all writes and snapshot jobs of a member. Returns whether it had any.
    pub fn flush(&mut self, id: NodeId) -> bool {
        let mut events: Vec<Event> = self.sync(id, usize::MAX).into_iter().collect();
        events.extend(self.members.get_mut(&id).unwrap().jobs.drain(..));
        let had_any = !events.is_empty();
        if had_any {
            self.step(id, events);
        }
        had_any
    }

    /// Saves a snapshot of what a member has applied, if it runs.
    pub fn take_snapshot(&mut self, id: NodeId) {
        let applied = self.members[&id].raft.as_ref().map(|raft| raft.applied).filter(|index| *index > 0);
        let saved = applied.and_then(|index| self.save(id, index));
        self.step(id, saved.into_iter().collect());
    }

    /// Why a member has halted. Honest peers and disks never cause that.
    pub fn fault(&self, id: NodeId) -> Option<&Fault> {
        self.members[&id].halted.as_ref()
    }

    /// The first `count` writes of `id` become durable; the completion, not yet stepped.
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

    /// The embedder has saved its state at `index`; the event, not yet stepped.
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

    /// Steps a batch at a member, if it runs, and performs the actions. Ids of reads and transfers must be unique.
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
            // The files here are in order.
            | Action::CheckSnapshot { .. }
            | Action::Discard(_) => {}
        }
    }

    /// State machine safety, and durable commits: what is applied anywhere is on a majority of disks, synced.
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
        // A later configuration is in force as well: it may have decided.
        let decides = |configuration: &Configuration| {
            quorum::agreed(configuration, |id| {
                self.members.get(&id).map_or(0, |m| u64::from(m.disk.holds(entry.id)))
            }) == 1
        };
        let on_disk = self.raft(id).membership.since(index).any(decides);
        assert!(on_disk, "{entry:?} is committed, but not on a majority of disks");
    }

    /// Leader completeness: whoever leads the latest term has all that is committed.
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

    /// Asserts log matching (§5.3): where two logs have the same term at an index, they are the same up to there.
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

    /// Delivers and syncs, without letting time pass, until nothing moves.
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

    /// Lets `micros` pass. Timers fire at their times, and messages and writes take no time.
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

/// The bytes of a snapshot file: its checksum, over and over.
fn contents(snapshot: &SnapshotMeta) -> Vec<u8> {
    snapshot.id.checksum.to_le_bytes().into_iter().cycle().take(snapshot.len as usize).collect()
}
