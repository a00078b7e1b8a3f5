//! A small model of a three-node Raft cluster whose nodes write their directories with the real `LogWriter`.
//! The model knows which entries were acknowledged, and where each record was written.

use alloc::collections::BTreeMap;
use core::ops::Range;

use bytes::Bytes;

use crate::internal::BackupReader;
use crate::raft::*;
use crate::storage::salvage::{Base, Directory, Plan, Scan};
use crate::storage::testing::MemoryDisk;
use crate::storage::tests::{CLUSTER, entry, pack, perform, settings};
use crate::storage::*;

/// The place of a record that holds entries.
#[derive(Debug, Clone)]
pub(super) struct Written {
    pub(super) file: FileName,
    pub(super) bytes: Range<usize>,
    pub(super) entries: Entries,
    pub(super) has_switch: bool,
}

pub(super) struct Node {
    pub(super) disk: MemoryDisk,
    pub(super) records: Vec<Written>,
    /// The whole log from index 1, including the entries that the snapshot covers.
    pub(super) log: Vec<Entry>,
    pub(super) is_leader: bool,
    settings: Settings,
    writer: LogWriter,
    term: Term,
    commit: usize,
    snapshot: usize,
}

impl Node {
    fn new(id: u64, configuration: &Configuration) -> Self {
        let settings = Settings { node: NodeId(id), fresh_disk: DiskId(id.into()), ..settings() };
        let mut disk = MemoryDisk::default();
        let Ok(Opened::Unformed(identity)) = disk.finish(Recovery::new(settings)).take() else { panic!() };
        let founding = Recovered::formed(identity.disk, configuration);
        let writer = disk.finish(Formation::new(settings, identity, CLUSTER, &founding)).take().unwrap().1;
        let (log, entries) = (founding.entries.to_vec(), founding.entries);
        let bytes = 128..256 + entries.packed_len();
        let records = vec![Written { file: FileName::Segment(1), bytes, entries, has_switch: false }];
        Self { disk, records, log, is_leader: false, settings, writer, term: 0, commit: 1, snapshot: 0 }
    }

    fn last(&self) -> LogId {
        self.log.last().unwrap().id
    }

    fn persist(&mut self, vote: Option<HardState>, switch: Option<SnapshotSwitch>, entries: &[Entry]) {
        let (entries, snapshot) = (Entries::from(entries.to_vec()), switch.map(Box::new));
        let persist = Persist { id: 1, vote, snapshot, entries: entries.clone(), commit: self.commit as u64 };
        let batch = self.writer.persist(&persist, pack(&entries));
        for op in &batch.ops {
            if let DiskOp::WriteAt { file: file @ FileName::Segment(_), offset, data } = op {
                let (offset, len) = (*offset as usize, data.iter().map(Bytes::len).sum::<usize>());
                let bytes = offset.max(128)..offset + len;
                let has_switch = bytes.len() > 128 + entries.packed_len();
                self.records.push(Written { file: *file, bytes, entries: entries.clone(), has_switch });
            }
        }
        self.write(&batch);
    }

    fn write(&mut self, batch: &DiskBatch) {
        perform(&mut self.disk, batch);
        self.writer.done(batch.id);
        while let Some(upkeep) = self.writer.upkeep() {
            assert_eq!(self.writer.upkeep_done(self.disk.finish(upkeep)), None);
        }
    }

    fn enter(&mut self, term: Term) {
        if term > self.term {
            (self.term, self.is_leader) = (term, false);
            self.persist(Some(HardState { term, vote: None }), None, &[]);
        }
    }

    /// Writes an idle mark.
    pub(super) fn idle(&mut self) {
        self.writer.note_commit(self.commit as u64);
        if let Some(batch) = self.writer.idle_mark() {
            self.write(&batch);
        }
    }

    pub(super) fn restart(&mut self) {
        let opened = self.disk.finish(Recovery::new(self.settings)).take();
        let Ok(Opened::Formed { repair_log, recovered, .. }) = opened else { panic!("{opened:?}") };
        self.writer = self.disk.finish(repair_log).take().unwrap();
        (self.is_leader, self.commit) = (false, recovered.commit as usize);
    }

    /// Flips a bit in the latest record that holds the entry at `index`, in its header or in its last byte.
    /// Returns the place of the record.
    pub(super) fn damage(&mut self, index: LogIndex, in_header: bool) -> (FileName, Option<u64>) {
        let record =
            self.records.iter().rfind(|it| it.entries.iter().any(|it| it.id.index == index)).unwrap();
        let at = if in_header { record.bytes.start + 50 } else { record.bytes.end - 1 };
        self.disk.spoil(record.file, |bytes| bytes[at] ^= 1);
        (record.file, Some(record.bytes.start as u64))
    }

    pub(super) fn scan(&self) -> Result<Directory, OpenError> {
        let read = |file| Bytes::from(self.disk.bytes(file));
        let segments = self.disk.names().filter(|file| matches!(file, FileName::Segment(_)));
        let mut scan = Scan::new(&read(FileName::Identity), segments.map(read))?;
        scan.vote(&read(FileName::Vote));
        scan.promises(&self.disk.clone().finish(ReadPromises::new()).take().unwrap());
        for file in self.disk.names() {
            match file {
                FileName::Segment(number) => scan.segment(number, &read(file), None)?,
                FileName::Snapshot { .. } => {
                    let mut reader = BackupReader::new(|_: &[u8]| Ok(()));
                    scan.snapshot(file, reader.push(&read(file)).and_then(|()| reader.finish()))?;
                }
                _ => {}
            }
        }
        Ok(scan.finish())
    }
}

pub(super) struct Cluster {
    pub(super) nodes: Vec<Node>,
    /// The log of each term's leader.
    pub(super) histories: BTreeMap<Term, Vec<Entry>>,
    pub(super) acknowledged: Vec<Entry>,
    configuration: Configuration,
}

impl Cluster {
    pub(super) fn new() -> Self {
        let member = |n: u64| Member {
            disk: DiskId(n.into()),
            peer_address: format!("p:{n}"),
            client_address: format!("c:{n}"),
        };
        let configuration = Configuration::of_voters([1, 2, 3].map(|n| (NodeId(n), member(n))).into());
        let nodes: Vec<_> = (1..=3).map(|id| Node::new(id, &configuration)).collect();
        let acknowledged = nodes[0].log.clone();
        Self { nodes, histories: [(0, acknowledged.clone())].into(), acknowledged, configuration }
    }

    /// Adds a fourth node that has no vote. Send it no entry of the leader's term, which would count as stored
    /// on a majority.
    pub(super) fn add_learner(&mut self) {
        self.nodes.push(Node::new(4, &self.configuration));
    }

    /// Lets `voter` elect `node` in a new term. Returns `false` if the voter's log is more up to date.
    pub(super) fn elect(&mut self, node: usize, voter: usize) -> bool {
        let wins = node != voter && self.nodes[node].last() >= self.nodes[voter].last();
        if wins {
            let term = self.nodes.iter().map(|it| it.term).max().unwrap() + 1;
            [node, voter].into_iter().for_each(|it| self.nodes[it].enter(term));
            self.nodes[node].is_leader = true;
        }
        wins
    }

    /// Appends `count` entries to the log of `leader`, in one record.
    pub(super) fn append(&mut self, leader: usize, count: u64) {
        let node = &mut self.nodes[leader];
        let new: Vec<_> = (1..=count).map(|n| entry(node.term, node.last().index + n, 90)).collect();
        node.log.extend(new.clone());
        node.persist(None, None, &new);
        self.histories.insert(node.term, node.log.clone());
    }

    /// Sends `follower` up to `count` entries that it lacks, or the leader's snapshot, and handles the reply.
    pub(super) fn replicate(&mut self, leader: usize, follower: usize, count: usize) {
        let Ok([from, to]) = self.nodes.get_disjoint_mut([leader, follower]) else { return };
        if to.term > from.term {
            return from.enter(to.term);
        }
        to.enter(from.term);
        let common = from.log.iter().zip(&to.log).take_while(|(a, b)| a.id == b.id).count();
        if common < from.snapshot {
            (to.log, to.commit) = (from.log[..from.snapshot].to_vec(), from.snapshot);
            return self.switch(follower, false);
        }
        let matched = from.log.len().min(common + count);
        to.commit = to.commit.max(from.commit.min(matched));
        if matched > common {
            to.log = from.log[..matched].to_vec();
            to.persist(None, None, &from.log[common..matched]);
        }
        if from.log[matched - 1].id.term == from.term {
            from.commit = from.commit.max(matched);
            if matched > self.acknowledged.len() {
                self.acknowledged = from.log[..matched].to_vec();
            }
        }
    }

    /// Takes a snapshot of the committed entries of `node`.
    pub(super) fn compact(&mut self, node: usize) {
        if self.nodes[node].commit > self.nodes[node].snapshot {
            self.switch(node, true);
        }
    }

    fn switch(&mut self, node: usize, keeps_suffix: bool) {
        let node = &mut self.nodes[node];
        let last = node.log[node.commit - 1].id;
        let point =
            SnapshotPoint { last, stamp: Stamp::default(), configuration: self.configuration.clone() };
        let identity =
            Identity { node: NodeId(1), disk: DiskId(1), cluster: Some(CLUSTER), boots: 1, name: None };
        let snapshot = node.disk.finish(SaveSnapshot::new(&identity, point, State(false))).take().unwrap();
        node.snapshot = node.commit;
        node.persist(None, Some(SnapshotSwitch { snapshot, keeps_suffix }), &[]);
    }

    /// Writes idle marks, which prove that all records were synced.
    pub(super) fn stop(&mut self) {
        self.nodes.iter_mut().for_each(Node::idle);
    }

    pub(super) fn plan(&self, nodes: &[usize]) -> Plan {
        Plan::new(nodes.iter().map(|it| self.nodes[*it].scan().unwrap()).collect()).unwrap()
    }

    /// Returns the log that results from `base` and the entries that the plan reads after it.
    pub(super) fn rebuild(&self, plan: &Plan, base: &Base) -> Vec<Entry> {
        let mut log = self.acknowledged[..base.last.index as usize].to_vec();
        assert_eq!(log.last().map_or(LogId::ZERO, |it| it.id), base.last);
        for run in plan.runs(base) {
            let node = &self.nodes[plan.directories[run.directory].identity.node.0 as usize - 1];
            log.extend(run.entries(&node.disk.bytes(FileName::Segment(run.segment)).into()).unwrap());
        }
        assert_eq!(log.len() as u64, base.reach);
        log
    }
}

/// A view of a state of 300 bytes. The flag says whether the bytes have been read.
struct State(bool);

impl crate::replica::View for State {
    fn read(&mut self, _: usize, out: &mut Vec<u8>) -> bool {
        let is_first = !core::mem::replace(&mut self.0, true);
        out.extend(core::iter::repeat_n(7, if is_first { 300 } else { 0 }));
        is_first
    }
}
