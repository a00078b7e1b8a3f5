//! A simulated disk that holds one data directory. It executes [`DiskOp`]s, and may lose any data that the
//! storage contract does not require it to keep.
//!
//! File contents are durable after a [`Sync`](DiskOp::Sync) of the file, and file names after a
//! [`SyncDirectory`](DiskOp::SyncDirectory). In a power failure ([`Disk::crash`]), any subset of the unsynced
//! changes may survive, and a write may be torn at any byte. If only the process crashes ([`Disk::interrupt`]),
//! everything survives, as it does in the operating system's page cache.
//!
//! The disk can also fail in ways that the contract does not allow: randomly, at the rates in its
//! [`DiskWeather`], or through a [`DiskFault`] that a test injects. Every fault has an [`Expectation`], which
//! says how the node must react. The disk never loses synced data in a way that looks exactly like a torn write
//! (case 3 in `storage/mod.rs`), because no node can detect that.
//!
//! * `contents.rs` models the bytes of one file, and `directory.rs` the file names.
//! * `fault.rs` lists the faults and the reaction that each requires.
//! * `strike.rs` injects a fault at a position where the node must detect it.
//! * `astray.rs` simulates lost and misdirected writes.
//! * `weather.rs` has the rates of random faults and the latencies.
//! * `counts.rs` counts operations and faults.
//! * `tests.rs` tests the operations, and what a crash loses.
//!
//! The crate `quorate` exports this disk as `sim::disk`, and tests it there under a whole node.

mod astray;
mod contents;
mod counts;
mod directory;
mod fault;
mod strike;
#[cfg(test)]
mod tests;
mod weather;

pub use counts::Counts;
pub use fault::{DiskFault, Expectation, Wound};
pub use weather::{DiskWeather, Pace};

use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;

use self::contents::Contents;
use self::directory::{Directory, Inode};
use crate::rng::Rng;
use crate::storage::{DiskError, DiskJob, DiskOp, DiskReply, DiskResult, FileName};
use crate::time::Micros;

/// The `errno` value for an input/output error.
pub const EIO: i32 = 5;

/// The probability, in parts per million, that an fsync fails with "no space" while the disk's capacity is
/// limited.
const FULL_IN_SYNC: u32 = 100_000;

/// The maximum file length in bytes. Writes beyond it fail, so that a bogus offset cannot exhaust the
/// simulator's memory.
const MAX_FILE: u64 = 1 << 28;

/// The category of a disk operation. Faults are injected and counted by category.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OpKind {
    /// The operations `List` and `ReadAt`.
    Read,
    /// The operations `WriteAt`, `Zero` and `Truncate`.
    Write,
    /// The operation `Sync`, which fsyncs a file.
    Sync,
    /// The directory operations `Create`, `Recycle`, `Rename`, `Remove`, `SetAside` and `SyncDirectory`.
    Names,
}

impl OpKind {
    /// Returns the category of `op`.
    pub fn of(op: &DiskOp) -> Self {
        match op {
            DiskOp::List | DiskOp::ReadAt { .. } => Self::Read,
            DiskOp::WriteAt { .. } | DiskOp::Zero { .. } | DiskOp::Truncate { .. } => Self::Write,
            DiskOp::Sync { .. } => Self::Sync,
            DiskOp::Create { .. }
            | DiskOp::Recycle { .. }
            | DiskOp::Rename { .. }
            | DiskOp::Remove { .. }
            | DiskOp::SetAside { .. }
            | DiskOp::SyncDirectory => Self::Names,
        }
    }
}

/// A one-shot fault that is scheduled for a future disk operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Trap {
    /// An operation of this kind fails with EIO.
    Fails(OpKind),
    /// An fsync fails for lack of space, and the written data may be lost. This happens only to files that are
    /// not in use yet.
    FullInSync,
    /// A write to the log is acknowledged but never reaches the storage medium.
    Stale,
    /// A write to the log lands at the wrong position.
    Misdirected,
}

/// A simulated disk. A clone serves as a disk image, which `restore` can bring back later.
#[derive(Debug, Clone, Default)]
pub struct Disk {
    names: Directory,
    files: BTreeMap<Inode, Contents>,
    last_inode: Inode,
    /// The synced data that this disk has lost through injected faults.
    wounds: Vec<Wound>,
    /// The files that a node has moved into a folder for damaged files: the folder, the name and the contents.
    aside: Vec<(FileName, FileName, Vec<u8>)>,
    /// The files on a bad part of the medium, which cannot be read under any name.
    unreadable: Vec<Inode>,
    /// The maximum total size of all files in bytes, or `None` for no limit.
    capacity: Option<u64>,
    weather: DiskWeather,
    /// The scheduled one-shot faults, each with the number of matching operations to skip before it triggers.
    traps: BTreeMap<Trap, u64>,
    counts: Counts,
}

impl Disk {
    /// Creates an empty disk of unlimited size.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a disk that holds the given files, all of them durable.
    pub fn with_files(files: impl IntoIterator<Item = (FileName, Vec<u8>)>) -> Self {
        let mut disk = Self::new();
        for (name, bytes) in files {
            let inode = disk.make(name);
            disk.files.insert(inode, Contents::durable(bytes));
        }
        disk.names.sync();
        disk
    }

    /// Limits the total size of all files, in bytes. `None` removes the limit. Existing data stays.
    pub fn set_capacity(&mut self, capacity: Option<u64>) {
        self.capacity = capacity;
    }

    /// Returns whether the disk's capacity is limited.
    pub fn is_bounded(&self) -> bool {
        self.capacity.is_some()
    }

    /// Returns the number of free bytes, or `None` if the capacity is not limited.
    pub fn free(&self) -> Option<u64> {
        self.capacity.map(|it| it.saturating_sub(self.used()))
    }

    /// Limits the capacity so that exactly `free` bytes remain free.
    pub fn fill_up(&mut self, free: u64) {
        self.capacity = Some(self.used().saturating_add(free));
    }

    /// Sets the rates of random faults and the latency of the disk.
    pub fn set_weather(&mut self, weather: DiskWeather) {
        self.weather = weather;
    }

    /// Returns the rates of random faults and the latency of the disk.
    pub fn weather(&self) -> &DiskWeather {
        &self.weather
    }

    /// Returns the counters of operations performed and faults injected so far.
    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Schedules a failure: the next `skip` operations of this `kind` are skipped, and the operation after them
    /// fails with EIO.
    pub fn fail_after(&mut self, kind: OpKind, skip: u64) {
        self.traps.insert(Trap::Fails(kind), skip);
    }

    /// Schedules an fsync to fail for lack of space, after skipping `skip` eligible fsyncs. The written data
    /// may be lost.
    ///
    /// Only files that are not in use yet are eligible: a snapshot that is being saved or received, or a spare
    /// segment. The log and the vote file are exempt, because their space is allocated before they are written.
    /// While the disk's [capacity](Self::set_capacity) is limited, this fault also happens at random.
    pub fn lose_in_sync_after(&mut self, skip: u64) {
        self.traps.insert(Trap::FullInSync, skip);
    }

    /// Cancels all scheduled one-shot faults. Random faults (`DiskWeather`) continue.
    pub fn disarm(&mut self) {
        self.traps.clear();
    }

    /// Schedules a lost write: after `skip` more writes to the log, the next write is acknowledged but never
    /// reaches the storage medium.
    pub fn go_stale_after(&mut self, skip: u64) {
        self.traps.insert(Trap::Stale, skip);
    }

    /// Schedules a misdirected write: after `skip` more writes to the log, the next write lands at the wrong
    /// position.
    pub fn misdirect_after(&mut self, skip: u64) {
        self.traps.insert(Trap::Misdirected, skip);
    }

    /// Simulates bit rot by flipping the bits of `mask` in the byte at `offset`. Does nothing if `offset` is
    /// past the end of the file.
    pub fn rot(&mut self, file: FileName, offset: u64, mask: u8) {
        if let Some(&byte) = self.read(file).and_then(|bytes| bytes.get(offset as usize)) {
            self.counts.rotten_bytes += 1;
            self.spoil(file, offset, &[byte ^ mask]);
        }
    }

    /// Returns the contents of `file`, including unsynced changes, or `None` if it does not exist.
    pub fn read(&self, file: FileName) -> Option<&[u8]> {
        Some(self.files.get(&self.names.find(file)?)?.seen())
    }

    /// Returns whether the disk holds a file with this name and these bytes, either in the data directory or
    /// in a folder for damaged files.
    pub fn keeps(&self, file: FileName, bytes: &[u8]) -> bool {
        self.read(file) == Some(bytes)
            || self.aside.iter().any(|(_, name, kept)| *name == file && kept == bytes)
    }

    /// Returns all files with their lengths, sorted by name.
    pub fn list(&self) -> Vec<(FileName, u64)> {
        self.contents_by_name().map(|(name, contents)| (name, contents.seen().len() as u64)).collect()
    }

    /// Returns the total size of all files, in bytes.
    pub fn used(&self) -> u64 {
        self.contents_by_name().map(|(_, contents)| contents.seen().len() as u64).sum()
    }

    /// Returns whether `file` exists and has no unsynced changes to its contents.
    pub fn is_synced(&self, file: FileName) -> bool {
        self.names.find(file).and_then(|inode| self.files.get(&inode)).is_some_and(Contents::is_synced)
    }

    /// Returns whether some file has data that exists only in the page cache. After a failed fsync, a file
    /// looks complete to a reader although parts of it never reached the storage medium.
    pub fn has_cache_only(&self) -> bool {
        self.contents_by_name().any(|(_, contents)| contents.is_cache_only())
    }

    /// Returns a copy of the disk after a worst-case power failure, in which all unsynced changes are lost. The
    /// copy injects no faults.
    pub fn without_unsynced(&self) -> Self {
        let files = self.files.iter().map(|(&inode, contents)| (inode, contents.without_unsynced()));
        let (names, last_inode) = (self.names.without_unsynced(), self.last_inode);
        Self { names, files: files.collect(), last_inode, ..Self::new() }
    }

    /// Runs `job` on the state that a worst-case power failure would leave, with all unsynced changes lost. The
    /// disk itself does not change. The whole disk is copied only if the job does more than list and read.
    pub fn run_on_durable(&self, job: &mut impl DiskJob) {
        let named = self.names.durable_names();
        let files: BTreeMap<FileName, Cow<'_, [u8]>> =
            named.filter_map(|(name, inode)| Some((name, self.files.get(&inode)?.durable_bytes()))).collect();
        let mut written: Option<Self> = None;
        let mut last = None;
        while let Some(op) = job.next(last.take()) {
            last = Some(match (&mut written, &op) {
                (None, DiskOp::List) => {
                    let lengths = files.iter().map(|(&name, bytes)| (name, bytes.len() as u64));
                    Ok(DiskReply::Files(lengths.collect()))
                }
                (None, DiskOp::ReadAt { file, offset, len }) => match files.get(file) {
                    Some(bytes) => Ok(DiskReply::Bytes(chunk(bytes, *offset, *len))),
                    None => Err(DiskError::NotFound(*file)),
                },
                (written, op) => {
                    let disk = written.get_or_insert_with(|| self.without_unsynced());
                    disk.perform(op, &mut Rng::new(0))
                }
            });
        }
    }

    /// Deletes all data, but keeps the fault rates and the counters.
    pub fn erase(&mut self) {
        self.restore(Self::new());
    }

    /// Replaces all data with that of `image`, but keeps the fault rates and the counters.
    pub fn restore(&mut self, image: Self) {
        let Self { names, files, last_inode, wounds, aside, unreadable, .. } = image;
        (self.aside, self.unreadable) = (aside, unreadable);
        (self.names, self.files, self.last_inode, self.wounds) = (names, files, last_inode, wounds);
    }

    /// Draws the latency of the operation `op`. Pass `None` for a job that performs no disk operation.
    pub fn duration(&mut self, op: Option<&DiskOp>, rng: &mut Rng) -> Micros {
        let (takes, stalls) = self.weather.pace.draw(op, rng);
        self.counts.stalls += u64::from(stalls);
        takes
    }

    /// Performs one operation. `rng` decides whether it fails and, if so, how much of it still takes effect.
    pub fn perform(&mut self, op: &DiskOp, rng: &mut Rng) -> DiskResult {
        let kind = OpKind::of(op);
        *self.counts.performed(kind) += 1;
        if self.fails(kind, rng) {
            *self.counts.failed(kind) += 1;
            return Err(self.fail(op, rng));
        }
        self.do_it(op, rng)
    }

    fn do_it(&mut self, op: &DiskOp, rng: &mut Rng) -> DiskResult {
        match op {
            DiskOp::List => return Ok(DiskReply::Files(self.list())),
            DiskOp::ReadAt { file, .. } if self.is_unreadable(*file) => {
                self.counts.failed_reads += 1;
                return Err(DiskError::Io(Some(*file), EIO));
            }
            DiskOp::ReadAt { file, offset, len } => {
                let bytes = self.read(*file).ok_or(DiskError::NotFound(*file))?;
                return Ok(DiskReply::Bytes(chunk(bytes, *offset, *len)));
            }
            DiskOp::Create { file } => self.create(*file)?,
            DiskOp::Recycle { from, to } => {
                if !self.names.rename(*from, *to) {
                    self.create(*to)?;
                }
            }
            DiskOp::Truncate { file, len } => {
                self.contents(*file)?.truncate(usize::try_from(*len).unwrap_or(usize::MAX));
            }
            DiskOp::WriteAt { file, offset, data } => self.write_or_stray(*file, *offset, data, rng)?,
            DiskOp::Zero { file, offset, len } => {
                if *len > MAX_FILE {
                    return Err(DiskError::NoSpace(*file));
                }
                self.write(*file, *offset, zeros(*len as usize))?;
            }
            DiskOp::Sync { file } => {
                if self.is_full_in_sync(*file, rng) {
                    self.counts.full += 1;
                    self.contents(*file)?.sync_failed(rng);
                    return Err(DiskError::NotSynced(*file));
                }
                self.contents(*file)?.sync();
            }
            DiskOp::Rename { from, to } => {
                if !self.names.rename(*from, *to) {
                    return Err(DiskError::NotFound(*from));
                }
            }
            DiskOp::Remove { file } => {
                self.aside.retain(|(folder, ..)| folder != file);
                self.names.unlink(*file);
            }
            DiskOp::SetAside { file, folder } => {
                self.names.find(*folder).ok_or(DiskError::NotFound(*folder))?;
                let bytes = self.read(*file).ok_or(DiskError::NotFound(*file))?.to_vec();
                self.aside.push((*folder, *file, bytes));
                self.names.unlink(*file);
            }
            DiskOp::SyncDirectory => {
                self.names.sync();
                self.forget_nameless();
            }
        }
        Ok(DiskReply::Done)
    }

    /// Simulates a process crash in the middle of `op`. The operation may take effect partly, and its result is
    /// never reported.
    pub fn interrupt(&mut self, op: &DiskOp, rng: &mut Rng) {
        self.counts.interrupted += 1;
        self.do_in_part(op, rng);
    }

    fn do_in_part(&mut self, op: &DiskOp, rng: &mut Rng) {
        let part = |len: usize, rng: &mut Rng| rng.below(len as u64 + 1) as usize;
        // Ignore the result: the operation counts as interrupted or failed either way.
        let _ = match op {
            DiskOp::WriteAt { file, offset, data } => {
                let mut data = whole(data);
                data.truncate(part(data.len(), rng));
                self.write(*file, *offset, data)
            }
            DiskOp::Zero { file, offset, len } => {
                let len = part((*len).min(MAX_FILE) as usize, rng);
                self.write(*file, *offset, zeros(len))
            }
            DiskOp::Create { .. }
            | DiskOp::Recycle { .. }
            | DiskOp::Truncate { .. }
            | DiskOp::Rename { .. }
            | DiskOp::Remove { .. }
            | DiskOp::SetAside { .. }
                if rng.chance(1, 2) =>
            {
                self.do_it(op, rng).map(|_| ())
            }
            // An interrupted fsync may have persisted some of the data. That needs no handling here, because
            // `crash` already keeps a random subset of the unsynced changes.
            _ => Ok(()),
        };
    }

    /// Simulates a power failure. `rng` decides which unsynced changes survive. Lost and misdirected writes
    /// become visible, because the page cache is gone.
    pub fn crash(&mut self, rng: &mut Rng) {
        self.counts.power_failures += 1;
        for contents in self.files.values_mut() {
            contents.crash(rng, &mut self.counts);
        }
        self.counts.lost_names += self.names.crash(rng);
        self.forget_nameless();
        self.show_astray();
    }

    /// Runs `job` to completion on this disk.
    pub fn run(&mut self, job: &mut impl DiskJob, rng: &mut Rng) {
        let mut last = None;
        while let Some(op) = job.next(last.take()) {
            last = Some(self.perform(&op, rng));
        }
    }

    fn fails(&mut self, kind: OpKind, rng: &mut Rng) -> bool {
        self.springs(Trap::Fails(kind), self.weather.failing(kind), rng)
    }

    fn is_full_in_sync(&mut self, file: FileName, rng: &mut Rng) -> bool {
        let share = if self.capacity.is_some() { FULL_IN_SYNC } else { 0 };
        matches!(file, FileName::Temporary(1..) | FileName::Incoming { .. })
            && !self.is_synced(file)
            && self.springs(Trap::FullInSync, share, rng)
    }

    /// Returns whether the fault `trap` hits the current operation, either because it was scheduled or
    /// randomly, with a probability of `share` parts per million.
    fn springs(&mut self, trap: Trap, share: u32, rng: &mut Rng) -> bool {
        if self.traps.is_empty() && share == 0 {
            return false;
        }
        match self.traps.get_mut(&trap) {
            Some(0) => return self.traps.remove(&trap).is_some(),
            Some(skip) => *skip -= 1,
            None => {}
        }
        share > 0 && rng.chance(u64::from(share), 1_000_000)
    }

    fn fail(&mut self, op: &DiskOp, rng: &mut Rng) -> DiskError {
        let file = match op {
            DiskOp::List | DiskOp::SyncDirectory => None,
            DiskOp::ReadAt { file, .. }
            | DiskOp::Create { file }
            | DiskOp::Remove { file }
            | DiskOp::SetAside { file, .. } => Some(*file),
            DiskOp::Rename { from, .. } | DiskOp::Recycle { from, .. } => Some(*from),
            DiskOp::WriteAt { file, .. } | DiskOp::Zero { file, .. } | DiskOp::Truncate { file, .. } => {
                self.do_in_part(op, rng);
                Some(*file)
            }
            DiskOp::Sync { file } => {
                if let Ok(contents) = self.contents(*file) {
                    contents.sync_failed(rng);
                }
                Some(*file)
            }
        };
        DiskError::Io(file, EIO)
    }

    fn write(&mut self, file: FileName, offset: u64, mut data: Bytes) -> Result<(), DiskError> {
        let room = self.room(file)?;
        let start = usize::try_from(offset).ok().filter(|&start| start as u64 <= MAX_FILE);
        let start = start.ok_or(DiskError::NoSpace(file))?;
        let fits = usize::try_from(room.saturating_sub(offset)).unwrap_or(usize::MAX);
        let short = data.len() > fits;
        data.truncate(fits);
        self.counts.full += u64::from(short);
        self.counts.short_writes += u64::from(short && fits > 0);
        // A write that runs out of space still stores the bytes that fit.
        let contents = self.contents(file)?;
        if !data.is_empty() {
            contents.write(start, data);
        }
        if short { Err(DiskError::NoSpace(file)) } else { Ok(()) }
    }

    fn create(&mut self, file: FileName) -> Result<(), DiskError> {
        if self.names.find(file).is_some() {
            self.contents(file)?.truncate(0);
        } else {
            self.make(file);
        }
        Ok(())
    }

    /// Returns the maximum length that `file` can reach, given the free space on the disk.
    fn room(&mut self, file: FileName) -> Result<u64, DiskError> {
        let Some(capacity) = self.capacity else { return Ok(MAX_FILE) };
        let own = self.contents(file)?.seen().len() as u64;
        Ok(MAX_FILE.min(own + capacity.saturating_sub(self.used())))
    }

    fn contents(&mut self, file: FileName) -> Result<&mut Contents, DiskError> {
        let inode = self.names.find(file).ok_or(DiskError::NotFound(file))?;
        Ok(self.files.entry(inode).or_default())
    }

    fn contents_by_name(&self) -> impl Iterator<Item = (FileName, &Contents)> {
        self.names.names().filter_map(|(name, inode)| Some((name, self.files.get(&inode)?)))
    }

    fn make(&mut self, name: FileName) -> Inode {
        self.last_inode += 1;
        self.files.insert(self.last_inode, Contents::default());
        self.names.link(name, self.last_inode);
        self.last_inode
    }

    fn forget_nameless(&mut self) {
        let names = &self.names;
        self.files.retain(|&inode, _| names.keeps(inode));
    }
}

/// Returns up to `len` bytes starting at `offset`. Like a real read, it returns fewer bytes at the end of the
/// file.
fn chunk(bytes: &[u8], offset: u64, len: u64) -> Bytes {
    let start = bytes.len().min(usize::try_from(offset).unwrap_or(usize::MAX));
    let end = bytes.len().min(start.saturating_add(usize::try_from(len).unwrap_or(usize::MAX)));
    Bytes::copy_from_slice(&bytes[start..end])
}

/// Concatenates the chunks of a write into a single buffer.
fn whole(data: &[Bytes]) -> Bytes {
    match data {
        [only] => only.clone(),
        chunks => chunks.concat().into(),
    }
}

/// Returns `len` zero bytes. Lengths up to 64 KiB share one buffer.
fn zeros(len: usize) -> Bytes {
    static ZEROS: [u8; 1 << 16] = [0; 1 << 16];
    ZEROS.get(..len).map_or_else(|| vec![0; len].into(), Bytes::from_static)
}
