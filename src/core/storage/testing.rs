//! An in-memory disk for tests. It tracks which writes have been fsynced, so that it can simulate what a power
//! failure loses.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{DiskBatch, DiskError, DiskJob, DiskOp, DiskReply, DiskResult, FileName};
use crate::rng::Rng;

#[derive(Debug, Clone, Default)]
struct Inode {
    /// The content of the file as reads see it, including writes that are not fsynced yet.
    cached: Vec<u8>,
    /// The content of the file that has been fsynced, and is certain to survive a power failure.
    durable: Vec<u8>,
    /// The writes and truncations since the last fsync.
    changes: Vec<Change>,
}

#[derive(Debug, Clone)]
enum Change {
    Write(usize, Vec<u8>),
    Truncate(usize),
}

impl Change {
    fn apply(&self, bytes: &mut Vec<u8>) {
        match self {
            Self::Write(offset, data) => put(bytes, *offset, data),
            Self::Truncate(len) => bytes.truncate(*len),
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Name {
    Link(FileName, usize),
    Rename(FileName, FileName, usize),
    Remove(FileName),
}

/// An in-memory data directory for tests. After a simulated power failure, only fsynced data is certain to
/// survive.
#[derive(Debug, Clone, Default)]
pub struct MemoryDisk {
    inodes: Vec<Inode>,
    names: BTreeMap<FileName, usize>,
    durable_names: BTreeMap<FileName, usize>,
    changes: Vec<Name>,
    /// While this is set, every fsync of a file fails. The unsynced writes stay readable, but never become
    /// durable.
    pub(crate) fail_syncs: bool,
    /// If `Some(n)`, the next `n` fsyncs of files succeed and the following fsync fails with a full disk. Its
    /// unsynced writes stay readable, but never become durable.
    pub(crate) full_in_sync: Option<usize>,
    /// While this is set, `Zero` operations (preallocation) fail with `NoSpace`.
    pub(crate) full: bool,
    /// Whether unsynced writes are not tracked, for a disk that never crashes. See `unbreakable`.
    is_unbreakable: bool,
    /// A file whose reads fail with an I/O error.
    pub(crate) unreadable: Option<FileName>,
}

fn put(bytes: &mut Vec<u8>, offset: usize, data: &[u8]) {
    grow(bytes, offset);
    let (within, beyond) = data.split_at(data.len().min(bytes.len() - offset));
    bytes[offset..][..within.len()].copy_from_slice(within);
    bytes.extend_from_slice(beyond);
}

/// Appends zeros until there are `len` bytes. In a test without optimization, `resize` would write each byte
/// with several calls.
fn grow(bytes: &mut Vec<u8>, len: usize) {
    bytes.extend_from_slice(&alloc::vec![0; len.saturating_sub(bytes.len())]);
}

fn apply(names: &mut BTreeMap<FileName, usize>, change: Name) {
    match change {
        Name::Link(name, inode) => {
            names.insert(name, inode);
        }
        Name::Rename(from, to, inode) => {
            if names.get(&from) == Some(&inode) {
                names.remove(&from);
            }
            names.insert(to, inode);
        }
        Name::Remove(name) => {
            names.remove(&name);
        }
    }
}

impl MemoryDisk {
    /// Creates a faster disk for a node that never loses power. The disk stores only the current content of
    /// each file, and no separate fsynced copy. Do not [crash](Self::crash) it.
    pub(crate) fn unbreakable() -> Self {
        Self { is_unbreakable: true, ..Self::default() }
    }

    fn inode(&mut self, file: FileName) -> Result<&mut Inode, DiskError> {
        let inode = *self.names.get(&file).ok_or(DiskError::NotFound(file))?;
        Ok(&mut self.inodes[inode])
    }

    fn change(&mut self, change: Name) {
        apply(&mut self.names, change);
        self.changes.push(change);
    }

    fn write(&mut self, file: FileName, change: Change) -> Result<(), DiskError> {
        let is_unbreakable = self.is_unbreakable;
        let inode = self.inode(file)?;
        change.apply(&mut inode.cached);
        if !is_unbreakable {
            inode.changes.push(change);
        }
        Ok(())
    }

    /// Performs one disk operation on the in-memory files, and returns its result.
    pub fn perform(&mut self, op: DiskOp) -> DiskResult {
        match op {
            DiskOp::List => {
                let len = |inode: &usize| self.inodes[*inode].cached.len() as u64;
                return Ok(DiskReply::Files(self.names.iter().map(|(&n, i)| (n, len(i))).collect()));
            }
            DiskOp::ReadAt { file, .. } if self.unreadable == Some(file) => {
                return Err(DiskError::Io(Some(file), 5));
            }
            DiskOp::ReadAt { file, offset, len } => {
                let bytes = &self.inode(file)?.cached;
                let start = (offset as usize).min(bytes.len());
                let end = start.saturating_add(len as usize).min(bytes.len());
                return Ok(DiskReply::Bytes(Bytes::copy_from_slice(&bytes[start..end])));
            }
            DiskOp::Create { file } => {
                self.inodes.push(Inode::default());
                self.change(Name::Link(file, self.inodes.len() - 1));
            }
            DiskOp::Recycle { from, to } => match self.names.get(&from) {
                Some(&inode) => self.change(Name::Rename(from, to, inode)),
                None => return self.perform(DiskOp::Create { file: to }),
            },
            DiskOp::WriteAt { file, mut offset, data } if self.is_unbreakable => {
                let bytes = &mut self.inode(file)?.cached;
                for chunk in data {
                    put(bytes, offset as usize, &chunk);
                    offset += chunk.len() as u64;
                }
            }
            DiskOp::WriteAt { file, offset, data } => {
                self.write(file, Change::Write(offset as usize, data.concat()))?;
            }
            DiskOp::Zero { file, .. } if self.full => return Err(DiskError::NoSpace(file)),
            DiskOp::Zero { file, offset, len } if self.is_unbreakable => {
                let (bytes, end) = (&mut self.inode(file)?.cached, (offset + len) as usize);
                if bytes.is_empty() {
                    // A fresh zeroed allocation is cheaper than `fill`, because the allocator need not touch
                    // the memory.
                    *bytes = alloc::vec![0; end];
                } else {
                    grow(bytes, end);
                    bytes[offset as usize..end].fill(0);
                }
            }
            DiskOp::Zero { file, offset, len } => {
                self.write(file, Change::Write(offset as usize, alloc::vec![0; len as usize]))?;
            }
            DiskOp::Truncate { file, len } => self.write(file, Change::Truncate(len as usize))?,
            DiskOp::Sync { file } if self.fail_syncs => {
                self.inode(file)?.changes.clear();
                return Err(DiskError::Io(Some(file), 5));
            }
            DiskOp::Sync { file } if self.full_in_sync == Some(0) => {
                self.full_in_sync = None;
                self.inode(file)?.changes.clear();
                return Err(DiskError::NotSynced(file));
            }
            DiskOp::Sync { file } => {
                self.full_in_sync = self.full_in_sync.map(|left| left - 1);
                let inode = self.inode(file)?;
                inode.changes.drain(..).for_each(|change| change.apply(&mut inode.durable));
            }
            DiskOp::Rename { from, to } => {
                let inode = *self.names.get(&from).ok_or(DiskError::NotFound(from))?;
                self.change(Name::Rename(from, to, inode));
            }
            // This disk has no folders, so it keeps only the folder's name, and forgets the file.
            DiskOp::SetAside { file, .. } => return self.perform(DiskOp::Remove { file }),
            DiskOp::Remove { file } => {
                if self.names.contains_key(&file) {
                    self.change(Name::Remove(file));
                }
            }
            DiskOp::SyncDirectory => {
                self.durable_names = self.names.clone();
                self.changes.clear();
                // The removals are durable, so no crash can bring those files back. Free their memory.
                for (number, inode) in self.inodes.iter_mut().enumerate() {
                    if !inode.cached.is_empty() && !self.names.values().any(|named| *named == number) {
                        *inode = Inode::default();
                    }
                }
            }
        }
        Ok(DiskReply::Done)
    }

    /// Simulates a power failure. A random subset of the unsynced changes survives, and each surviving write
    /// may be torn at any byte.
    pub fn crash(&mut self, rng: &mut Rng) {
        let mut names = self.durable_names.clone();
        for change in self.changes.drain(..) {
            if rng.chance(1, 2) {
                apply(&mut names, change);
            }
        }
        for inode in &mut self.inodes {
            let mut bytes = core::mem::take(&mut inode.durable);
            for change in inode.changes.drain(..) {
                let Change::Write(offset, data) = change else {
                    if rng.chance(1, 2) {
                        change.apply(&mut bytes);
                    }
                    continue;
                };
                let len = data.len() as u64;
                let (from, to) = match rng.below(4) {
                    0 => (0, 0),
                    1 => (0, len),
                    2 => (0, rng.below(len + 1)),
                    _ => {
                        let from = rng.below(len + 1);
                        (from, from + rng.below(len - from + 1))
                    }
                };
                put(&mut bytes, offset + from as usize, &data[from as usize..to as usize]);
            }
            inode.cached = bytes.clone();
            inode.durable = bytes;
        }
        self.names = names.clone();
        self.durable_names = names;
    }

    /// Simulates a power failure that loses all changes that were not fsynced.
    pub fn lose_unsynced(&mut self) {
        self.changes.clear();
        self.names = self.durable_names.clone();
        for inode in &mut self.inodes {
            inode.changes.clear();
            inode.cached = inode.durable.clone();
        }
    }

    /// Runs `job` until it finishes, or until it has performed `fuel` operations. Returns whether the job has
    /// finished.
    pub(crate) fn run(&mut self, job: &mut impl DiskJob, fuel: &mut usize) -> bool {
        let mut last = None;
        while let Some(op) = job.next(last) {
            if *fuel == 0 {
                return false;
            }
            *fuel -= 1;
            last = Some(self.perform(op));
        }
        true
    }

    /// Performs the operations of `batch` in order, and stops at the first error.
    pub fn write_batch(&mut self, batch: &DiskBatch) -> Result<(), DiskError> {
        batch.ops.iter().try_for_each(|op| self.perform(op.clone()).map(drop))
    }

    /// Runs `job` to completion, and returns it so that the caller can take its result.
    pub fn finish<J: DiskJob>(&mut self, mut job: J) -> J {
        self.run(&mut job, &mut usize::MAX.clone());
        job
    }

    /// Returns the names of all files.
    pub fn names(&self) -> impl Iterator<Item = FileName> {
        self.names.keys().copied()
    }

    /// Simulates corruption by applying `spoil` to the content of `file`. Does nothing if the file does not
    /// exist.
    pub fn spoil(&mut self, file: FileName, spoil: impl FnOnce(&mut Vec<u8>)) {
        if let Ok(inode) = self.inode(file) {
            spoil(&mut inode.cached);
            inode.durable = inode.cached.clone();
        }
    }

    /// Returns the content of `file`, or an empty vector if the file does not exist.
    pub fn bytes(&self, file: FileName) -> Vec<u8> {
        self.names.get(&file).map(|inode| self.inodes[*inode].cached.clone()).unwrap_or_default()
    }
}
