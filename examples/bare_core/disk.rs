//! Storage for the example's Raft core: one log file, to which each `Persist` action is appended as a record,
//! and one file per snapshot.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Error, ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use bytes::{Bytes, BytesMut};
use quorate::raft::{
    Configuration, DiskId, Entries, Entry, HardState, LogIndex, NodeId, Persist, Recovered, SnapshotId,
    SnapshotMeta, SnapshotSwitch, Term,
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The size of a record's header in bytes. The header holds the body's length, the bitwise complement of that
/// length, and the body's checksum.
const HEADER: usize = 16;

/// The data directory of one node. Only one process may use it at a time. This example does not enforce that,
/// but a production driver should lock the directory.
pub struct Disk {
    directory: PathBuf,
    log: File,
}

/// The contents of the identity file: the node's id, its disk id, and the number of times that it has started
/// (`life`).
#[derive(Serialize, Deserialize)]
struct Identity {
    id: NodeId,
    disk: DiskId,
    life: u64,
}

/// The serialized form of one `Persist` action in the log file.
#[derive(Serialize, Deserialize)]
struct Record {
    vote: Option<(Term, Option<NodeId>)>,
    /// The snapshot that the log now starts from, and whether the entries after that snapshot are kept.
    snapshot: Option<(SnapshotMeta, bool)>,
    first: LogIndex,
    #[serde(with = "serde_bytes")]
    entries: Vec<u8>,
    commit: LogIndex,
}

impl Disk {
    /// Creates the data directory of a founding member. The directories of all founders must exist before any
    /// node is started.
    pub fn form(directory: &Path, id: NodeId, disk: DiskId, founders: &Configuration) -> io::Result<()> {
        fs::create_dir_all(directory)?;
        let Recovered { vote, entries, commit, .. } = Recovered::formed(disk, founders);
        let formed = Persist { id: 0, vote: Some(vote), snapshot: None, entries, commit };
        replace(directory, "log", &record(&formed)?)?;
        replace(directory, "identity", &cbor(&Identity { id, disk, life: 0 })?)
    }

    /// Opens the directory and recovers the persisted state. Returns the disk, the node's id, the recovered
    /// Raft state, and the bytes of the snapshot that the log starts from, if any.
    pub fn open(directory: &Path) -> io::Result<(Self, NodeId, Recovered, Option<Vec<u8>>)> {
        let mut identity: Identity = from_cbor(&fs::read(directory.join("identity"))?)?;
        identity.life += 1;
        replace(directory, "identity", &cbor(&identity)?)?;

        let recovered = read_log(directory, &identity)?;
        let snapshot = match &recovered.snapshot {
            Some(meta) => Some(read_snapshot(directory, meta)?),
            None => None,
        };
        let log = write_log(directory, &recovered)?;
        Ok((Self { directory: directory.to_owned(), log }, identity.id, recovered, snapshot))
    }

    /// Appends a `Persist` action to the log file and fsyncs it, so it is durable when this returns.
    pub fn persist(&mut self, persist: &Persist) -> io::Result<()> {
        self.log.write_all(&record(persist)?)?;
        self.log.sync_data()?;
        if persist.snapshot.is_some() {
            // Rewrite the log file without the entries that the snapshot covers. A production driver would
            // instead split the log into several files, and delete the oldest.
            let identity = from_cbor(&fs::read(self.directory.join("identity"))?)?;
            self.log = write_log(&self.directory, &read_log(&self.directory, &identity)?)?;
        }
        Ok(())
    }

    /// Atomically saves a snapshot that this node has taken of its own state.
    pub fn save_snapshot(&self, id: SnapshotId, bytes: &[u8]) -> io::Result<()> {
        replace(&self.directory, &name(id), bytes)
    }

    /// Writes one chunk of a snapshot that is being received from the leader. A chunk at offset 0 starts a new
    /// file.
    pub fn write_chunk(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let path = self.directory.join("received");
        let mut file = OpenOptions::new().create(true).write(true).truncate(offset == 0).open(path)?;
        file.seek(SeekFrom::Start(offset))?;
        file.write_all(data)
    }

    /// Verifies the checksum of the received snapshot, saves it under its final file name, and returns its
    /// contents.
    pub fn install(&self, meta: &SnapshotMeta) -> io::Result<Vec<u8>> {
        let bytes = fs::read(self.directory.join("received"))?;
        if xxh3_64(&bytes) != meta.id.checksum {
            return Err(Error::new(ErrorKind::InvalidData, "the received snapshot is damaged"));
        }
        replace(&self.directory, &name(meta.id), &bytes)?;
        Ok(bytes)
    }

    /// Reads one chunk of a stored snapshot, for sending to a follower.
    pub fn read_chunk(&self, id: SnapshotId, offset: u64, len: u64) -> io::Result<Bytes> {
        let mut file = File::open(self.directory.join(name(id)))?;
        file.seek(SeekFrom::Start(offset))?;
        let mut data = vec![0; len as usize];
        file.read_exact(&mut data)?;
        Ok(data.into())
    }

    /// Returns whether the snapshot's file is readable and matches its checksum.
    pub fn verifies(&self, meta: &SnapshotMeta) -> bool {
        read_snapshot(&self.directory, meta).is_ok()
    }

    /// Deletes all snapshot files except those listed in `kept`.
    pub fn keep_snapshots(&self, kept: &[SnapshotId]) -> io::Result<()> {
        for file in fs::read_dir(&self.directory)? {
            let file = file?;
            let found = file.file_name();
            let is_snapshot = found.to_string_lossy().starts_with("snapshot-");
            if is_snapshot && !kept.iter().any(|&id| *found == *name(id)) {
                fs::remove_file(file.path())?;
            }
        }
        Ok(())
    }
}

fn name(SnapshotId { last, checksum }: SnapshotId) -> String {
    format!("snapshot-{}-{}-{checksum:016x}", last.term, last.index)
}

fn read_snapshot(directory: &Path, meta: &SnapshotMeta) -> io::Result<Vec<u8>> {
    let bytes = fs::read(directory.join(name(meta.id)))?;
    if xxh3_64(&bytes) == meta.id.checksum {
        Ok(bytes)
    } else {
        Err(Error::new(ErrorKind::InvalidData, format!("{} is damaged", name(meta.id))))
    }
}

/// Atomically replaces the file `name`. After a crash, the file has either its old or its new contents in full.
fn replace(directory: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let new = directory.join(format!("new-{name}"));
    let mut file = File::create(&new)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&new, directory.join(name))?;
    File::open(directory)?.sync_all()
}

/// Replaces the log file with a single record that holds all of `recovered`, and opens the new file for
/// appending.
fn write_log(directory: &Path, recovered: &Recovered) -> io::Result<File> {
    let Recovered { vote, snapshot, entries, commit, .. } = recovered.clone();
    let snapshot = snapshot.map(|snapshot| Box::new(SnapshotSwitch { snapshot, keeps_suffix: true }));
    let whole = Persist { id: 0, vote: Some(vote), snapshot, entries, commit };
    replace(directory, "log", &record(&whole)?)?;
    OpenOptions::new().append(true).open(directory.join("log"))
}

fn read_log(directory: &Path, identity: &Identity) -> io::Result<Recovered> {
    let damaged = || Error::new(ErrorKind::InvalidData, "the log is damaged; the node must be replaced");
    let file = Bytes::from(fs::read(directory.join("log"))?);
    let (mut vote, mut snapshot, mut commit) = (HardState::default(), None, 0);
    let mut entries: Vec<Entry> = Vec::new();
    let mut at = 0;
    // Each record was fsynced before the next was written, so only the last record can be torn. Damage anywhere
    // else is an error.
    while let Some(header) = file.get(at..at + HEADER) {
        let number = |at: usize| u32::from_le_bytes([0, 1, 2, 3].map(|byte| header[at + byte]));
        let (len, checksum) = (number(0), u64::from(number(8)) | u64::from(number(12)) << 32);
        if number(4) != !len {
            return Err(damaged());
        }
        let end = at + HEADER + len as usize;
        let Some(body) = file.get(at + HEADER..end) else { break };
        if xxh3_64(body) != checksum {
            if end == file.len() {
                break;
            }
            return Err(damaged());
        }
        at = end;

        let record: Record = from_cbor(body)?;
        if let Some((term, voted)) = record.vote {
            vote = HardState { term, vote: voted };
        }
        if let Some((meta, keeps_suffix)) = record.snapshot {
            entries.retain(|entry| keeps_suffix && entry.id.index > meta.id.last.index);
            snapshot = Some(meta);
        }
        let new = Entries::unpack(record.first, &record.entries.into()).map_err(|_| damaged())?;
        if let Some(first) = new.first() {
            entries.retain(|entry| entry.id.index < first.id.index);
        }
        entries.extend(new.iter().cloned());
        commit = record.commit;
    }
    let &Identity { disk, life, .. } = identity;
    Ok(Recovered { disk, vote, snapshot, entries: entries.into(), commit, life })
}

fn record(persist: &Persist) -> io::Result<Vec<u8>> {
    let mut entries = BytesMut::new();
    persist.entries.pack(&mut entries);
    let body = cbor(&Record {
        vote: persist.vote.map(|vote| (vote.term, vote.vote)),
        snapshot: persist.snapshot.as_ref().map(|switch| (switch.snapshot.clone(), switch.keeps_suffix)),
        first: persist.entries.first().map_or(0, |entry| entry.id.index),
        entries: entries.into(),
        commit: persist.commit,
    })?;
    let len = u32::try_from(body.len()).map_err(Error::other)?;
    let checksum = xxh3_64(&body).to_le_bytes();
    Ok([&len.to_le_bytes()[..], &(!len).to_le_bytes(), &checksum, &body].concat())
}

fn cbor(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    ciborium::into_writer(value, &mut bytes).map_err(Error::other)?;
    Ok(bytes)
}

fn from_cbor<T: for<'a> Deserialize<'a>>(bytes: &[u8]) -> io::Result<T> {
    ciborium::from_reader(bytes).map_err(|error| Error::new(ErrorKind::InvalidData, error.to_string()))
}
