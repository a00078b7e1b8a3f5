//! The log that all groups of a host share. The records of one turn are appended as one frame, with one fsync.
//!
//! A frame is its length, the complement of its length, its checksum, and its records in CBOR. The log also keeps the
//! result of all records in memory, which is small because each group takes snapshots often. When the file has grown
//! to twice its last size, that result is written to a new file, which replaces the old one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use bytes::{Buf, BytesMut};
use quorate_core::raft::{Entries, Entry, HardState, LogIndex, NodeId, SnapshotMeta, Term};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use xxhash_rust::xxh3::xxh3_64;

use crate::{GroupId, Result};

/// The file is compacted only when it is at least this long, in bytes.
const MIN_COMPACTED: u64 = 8 << 20;

const HEADER: usize = 24;

/// A snapshot with its bytes. The states are small, so they are stored in the log itself.
pub type Snapshot = (SnapshotMeta, ByteBuf);

#[derive(Serialize, Deserialize)]
enum Record {
    /// The id of the host, the number of hosts, and the number of this host's starts.
    Started(NodeId, u64, u64),
    /// The group, its vote, its commit index, a snapshot and whether later entries stay, and entries from an index on.
    Wrote(GroupId, (Term, Option<NodeId>), LogIndex, Option<Box<(Snapshot, bool)>>, LogIndex, ByteBuf),
    Removed(GroupId),
}

/// The durable state of one group, or a change of it.
#[derive(Default)]
pub struct Stored {
    pub vote: HardState,
    pub commit: LogIndex,
    pub snapshot: Option<Snapshot>,
    pub entries: Vec<Entry>,
}

impl Stored {
    fn record(&self, group: GroupId, keeps_suffix: bool) -> Record {
        let (first, mut packed) = (self.entries.first().map_or(0, |it| it.id.index), BytesMut::new());
        Entries::from(self.entries.clone()).pack(&mut packed);
        let snapshot = self.snapshot.clone().map(|it| Box::new((it, keeps_suffix)));
        Record::Wrote(
            group,
            (self.vote.term, self.vote.vote),
            self.commit,
            snapshot,
            first,
            Vec::from(packed).into(),
        )
    }

    fn apply(&mut self, change: Self, keeps_suffix: bool) {
        (self.vote, self.commit) = (change.vote, change.commit);
        if let Some((meta, _)) = &change.snapshot {
            self.entries.retain(|it| keeps_suffix && it.id.index > meta.id.last.index);
            self.entries.shrink_to_fit();
            self.snapshot = change.snapshot;
        }
        if let (Some(new), Some(oldest)) = (change.entries.first(), self.entries.first()) {
            self.entries.truncate(new.id.index.saturating_sub(oldest.id.index) as usize);
        }
        self.entries.extend(change.entries);
    }
}

pub struct Log {
    pub id: NodeId,
    /// The number of hosts, which all groups have as their members.
    pub hosts: u64,
    pub groups: BTreeMap<GroupId, Stored>,
    pub removed: BTreeSet<GroupId>,
    /// The number of starts of this host.
    pub life: u64,
    pub fsyncs: u64,
    /// The length of the file, in bytes.
    pub len: u64,
    compacted_len: u64,
    directory: PathBuf,
    file: File,
    unwritten: Vec<Record>,
    /// The open directory, which holds the lock against a second process.
    lock: File,
}

impl Log {
    /// Creates the directory of a new host. `open` never does that, so that a lost log is noticed.
    pub fn create(directory: &Path, id: NodeId, hosts: u64) -> Result<()> {
        fs::create_dir_all(directory)?;
        let mut file = File::create_new(directory.join("log"))
            .map_err(|error| format!("cannot create a log: {error}"))?;
        write_frame(&mut file, &[Record::Started(id, hosts, 0)]).map(drop)
    }

    /// Reads the log, and compacts it. That also drops a frame which a crash has torn.
    pub fn open(directory: &Path) -> Result<Self> {
        let file = File::open(directory.join("log")).map_err(|error| match error.kind() {
            ErrorKind::NotFound => "there is no log; use `init` only for a host that has never run".into(),
            _ => format!("cannot open the log: {error}"),
        })?;
        let lock = File::open(directory)?;
        lock.try_lock().map_err(|_| "another process uses the directory")?;
        let (groups, removed, directory, unwritten) =
            (BTreeMap::new(), BTreeSet::new(), directory.to_owned(), Vec::new());
        let mut log = Self {
            groups,
            removed,
            life: 0,
            fsyncs: 0,
            len: 0,
            compacted_len: 0,
            id: NodeId(0),
            hosts: 0,
            directory,
            file,
            unwritten,
            lock,
        };
        let bytes = fs::read(log.directory.join("log"))?;
        let mut rest = &bytes[..];
        while let Some(body) = next_frame(&mut rest, log.hosts == 0)? {
            ciborium::from_reader::<Vec<Record>, _>(body)?
                .into_iter()
                .try_for_each(|record| log.replay(record))?;
        }
        log.life += 1;
        log.compact()?;
        Ok(log)
    }

    fn replay(&mut self, record: Record) -> Result<()> {
        match record {
            Record::Started(id, hosts, life) => (self.id, self.hosts, self.life) = (id, hosts, life),
            Record::Wrote(group, (term, vote), commit, snapshot, first, packed) => {
                let entries = Entries::unpack(first, &packed.into_vec().into())?.iter().cloned().collect();
                let (snapshot, keeps_suffix) = snapshot.map(|it| *it).unzip();
                let change = Stored { vote: HardState { term, vote }, commit, snapshot, entries };
                self.groups.entry(group).or_default().apply(change, keeps_suffix == Some(true));
            }
            Record::Removed(group) => self.forget(group),
        }
        Ok(())
    }

    /// Adds a `change` of `group` to the next frame. `keeps_suffix` says whether entries after its snapshot stay.
    pub fn write(&mut self, group: GroupId, change: Stored, keeps_suffix: bool) {
        self.unwritten.push(change.record(group, keeps_suffix));
        self.groups.entry(group).or_default().apply(change, keeps_suffix);
    }

    pub fn remove(&mut self, group: GroupId) {
        self.unwritten.push(Record::Removed(group));
        self.forget(group);
    }

    fn forget(&mut self, group: GroupId) {
        self.groups.remove(&group);
        self.removed.insert(group);
    }

    /// Makes everything so far durable, with one fsync.
    pub fn sync(&mut self) -> Result<()> {
        if self.len > MIN_COMPACTED.max(2 * self.compacted_len) {
            self.compact()?;
        } else if !self.unwritten.is_empty() {
            self.len += write_frame(&mut self.file, &self.unwritten)?;
            self.fsyncs += 1;
        }
        self.unwritten.clear();
        Ok(())
    }

    fn compact(&mut self) -> Result<()> {
        let mut records = vec![Record::Started(self.id, self.hosts, self.life)];
        records.extend(self.groups.iter().map(|(group, stored)| stored.record(*group, true)));
        records.extend(self.removed.iter().copied().map(Record::Removed));
        self.file = File::create(self.directory.join("new-log"))?;
        self.len = write_frame(&mut self.file, &records)?;
        fs::rename(self.directory.join("new-log"), self.directory.join("log"))?;
        (self.compacted_len, self.fsyncs) = (self.len, self.fsyncs + 2);
        Ok(self.lock.sync_all()?)
    }
}

/// Appends `records` to `file` and syncs it. Returns the length of the frame.
fn write_frame(file: &mut File, records: &[Record]) -> Result<u64> {
    let mut frame = vec![0; HEADER];
    ciborium::into_writer(records, &mut frame)?;
    let (len, checksum) = ((frame.len() - HEADER) as u64, xxh3_64(&frame[HEADER..]));
    frame[..HEADER].copy_from_slice([len, !len, checksum].map(u64::to_le_bytes).as_flattened());
    file.write_all(&frame)?;
    file.sync_data()?;
    Ok(frame.len() as u64)
}

/// Takes the next frame from `rest`. Each frame is synced before the next is written, so only the last frame can be
/// torn, and not the first frame, which was complete before the host ran.
fn next_frame<'a>(rest: &mut &'a [u8], is_first: bool) -> Result<Option<&'a [u8]>> {
    let is_torn = match rest.split_at_checked(HEADER) {
        None => true,
        Some((mut header, tail)) => {
            let (len, complement, checksum) = (header.get_u64_le(), header.get_u64_le(), header.get_u64_le());
            match tail.split_at_checked(len as usize) {
                _ if complement != !len => rest.iter().all(|byte| *byte == 0),
                Some((body, later)) if xxh3_64(body) == checksum => {
                    *rest = later;
                    return Ok(Some(body));
                }
                split => split.is_none_or(|(_, later)| later.is_empty()),
            }
        }
    };
    match is_torn && !is_first {
        true => Ok(None),
        false => {
            Err("the log is damaged, and was not changed; this host must not run again under its id".into())
        }
    }
}
