//! The thread that writes and syncs the log, so that a stalled disk never stalls the event loop.
//!
//! Batches are written in the order of their ids. Batches that wait when the thread becomes free
//! form a group and share one sync (group commit). A batch is reported only after that sync.
//!
//! A full disk is not a failed disk. The log overwrites its own space, but copy-on-write file
//! systems (btrfs; XFS after `cp --reflink`) need additional space for that. Then the thread
//! repeats the group until there is space, and `is_full` returns true.
//!
//! If the disk is fast, waking a thread and being woken by it take longer than the sync. A caller
//! that can afford to wait may then perform a group [on its own thread](LogLane::perform_here).

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Waker;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate_core::storage::{BatchId, DiskBatch, DiskError, DiskOp, DiskResult};

use super::Files;
use super::log_disk::LogDisk;
pub use super::sync_times::SyncTimes;

/// The most batches of one group, so that a result never waits for an endless stream of later batches.
const MAX_GROUP: usize = 1024;

/// How long to wait for room on a full disk before the next try.
const PAUSE: Duration = Duration::from_millis(100);

/// How one batch ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Completion {
    /// Which one.
    pub batch: BatchId,
    /// Success, or the first error.
    pub result: Result<(), DiskError>,
}

/// The event loop's side of the log thread.
#[derive(Debug)]
pub struct LogLane {
    submit: Option<Sender<DiskBatch>>,
    /// Batches that were handed to the thread and have not come back.
    outstanding: usize,
    /// The thread holds this lock while it performs a group.
    writer: Arc<Mutex<Writer>>,
    completions: Receiver<Completion>,
    thread: Option<JoinHandle<()>>,
    times: Arc<SyncTimes>,
    full: Arc<AtomicBool>,
}

impl LogLane {
    /// Starts the thread. It wakes `waker` after each group.
    pub fn start(disk: Files, waker: Waker) -> io::Result<Self> {
        Self::start_with(disk, waker, true)
    }

    /// The same, with `O_DIRECT` only if `direct_io` allows it.
    pub fn start_with(disk: Files, waker: Waker, direct_io: bool) -> io::Result<Self> {
        let (submit, batches) = channel();
        let (report, completions) = channel();
        let times = Arc::new(SyncTimes::default());
        let full = Arc::new(AtomicBool::new(false));
        let writer = Writer {
            disk: LogDisk::new(disk, direct_io),
            times: Arc::clone(&times),
            full: Arc::clone(&full),
            failed: None,
        };
        let writer = Arc::new(Mutex::new(writer));
        let shared = Arc::clone(&writer);
        let thread = thread::Builder::new()
            .name("log".into())
            .spawn(move || run(&shared, &batches, &report, &waker))?;
        Ok(Self {
            submit: Some(submit),
            outstanding: 0,
            writer,
            completions,
            thread: Some(thread),
            times,
            full,
        })
    }

    /// Submits a batch. [`try_next`](Self::try_next) returns its result.
    pub fn submit(&mut self, batch: DiskBatch) {
        self.outstanding += 1;
        if let Some(submit) = &self.submit {
            // This fails only after a panic of the thread, which `is_alive` detects. No write is reported as
            // done after that.
            let _ = submit.send(batch);
        }
    }

    /// The next result, in the order of batches, if there is one.
    pub fn try_next(&mut self) -> Option<Completion> {
        let done = self.completions.try_recv().ok()?;
        self.outstanding = self.outstanding.saturating_sub(1);
        Some(done)
    }

    /// Whether a group may be performed [here](Self::perform_here) and will probably be done soon:
    /// the thread is idle, and the disk is fast.
    pub fn is_quick(&self) -> bool {
        self.outstanding == 0 && self.times.are_quick()
    }

    /// Performs a group on the caller's thread if the log thread is idle. Otherwise submits the
    /// batches to that thread, to keep their order, and returns no result yet.
    pub fn perform_here(&mut self, group: &mut Vec<DiskBatch>) -> Vec<Completion> {
        if self.outstanding > 0 {
            group.drain(..).for_each(|batch| self.submit(batch));
            return Vec::new();
        }
        let mut writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        let done = writer.attempt(group);
        drop(writer);
        // Batches that found the disk full go to the thread, which can wait.
        group.drain(..).skip(done.len()).for_each(|batch| self.submit(batch));
        done
    }

    /// Whether the log waits for free space on the disk.
    pub fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// Whether the thread runs.
    pub fn is_alive(&self) -> bool {
        self.thread.as_ref().is_some_and(|thread| !thread.is_finished())
    }

    /// Waits until the thread has finished its queue.
    pub(crate) fn join(mut self) {
        self.submit = None;
        // A panic of the thread has been printed, and no write after it was reported.
        let _ = self.thread.take().map(JoinHandle::join);
    }

    /// The number and duration of log syncs.
    pub fn times(&self) -> &SyncTimes {
        &self.times
    }

    pub fn shared_times(&self) -> Arc<SyncTimes> {
        Arc::clone(&self.times)
    }
}

impl Drop for LogLane {
    fn drop(&mut self) {
        // The thread finishes its queue and ends. It is not joined, because a stalled disk must not delay the
        // exit, and nothing relies on a write that was not reported.
        self.submit = None;
    }
}

/// The number of bytes that the batches write.
pub fn written_bytes(batches: &[DiskBatch]) -> usize {
    let written = |op: &DiskOp| match op {
        DiskOp::WriteAt { data, .. } => data.iter().map(bytes::Bytes::len).sum(),
        _ => 0,
    };
    batches.iter().flat_map(|batch| &batch.ops).map(written).sum()
}

fn run(writer: &Mutex<Writer>, batches: &Receiver<DiskBatch>, report: &Sender<Completion>, waker: &Waker) {
    let mut group = Vec::new();
    while let Ok(first) = batches.recv() {
        group.push(first);
        while group.len() < MAX_GROUP {
            match batches.try_recv() {
                Ok(next) => group.push(next),
                Err(TryRecvError::Empty | TryRecvError::Disconnected) => break,
            }
        }
        // A group that panicked is never reported; the loop notices that the thread is gone.
        let mut writer = writer.lock().unwrap_or_else(PoisonError::into_inner);
        for completion in writer.perform(&group) {
            // This fails only if the event loop has ended.
            let _ = report.send(completion);
        }
        drop(writer);
        group.clear();
        waker.wake_by_ref();
    }
}

/// Performs operations: a directory, or a fake one in tests.
trait Perform {
    fn perform(&self, op: &DiskOp) -> DiskResult;

    /// Finishes writes that no sync has followed.
    fn flush(&self) -> Result<(), DiskError> {
        Ok(())
    }

    /// Whether writes to the current segment bypass the page cache.
    fn is_direct(&self) -> bool {
        false
    }
}

impl Perform for LogDisk {
    fn perform(&self, op: &DiskOp) -> DiskResult {
        Self::perform(self, op)
    }

    fn flush(&self) -> Result<(), DiskError> {
        Self::flush(self)
    }

    fn is_direct(&self) -> bool {
        Self::is_direct(self)
    }
}

/// Performs groups of batches.
#[derive(Debug)]
struct Writer<D = LogDisk> {
    disk: D,
    times: Arc<SyncTimes>,
    /// The disk was full at the last try.
    full: Arc<AtomicBool>,
    /// The first error. Nothing is performed after it, because later records must not become durable before
    /// the failed one.
    failed: Option<DiskError>,
}

impl<D: Perform> Writer<D> {
    /// Performs a group, and returns the result of each batch in order. Waits while the disk is full.
    fn perform(&mut self, group: &[DiskBatch]) -> Vec<Completion> {
        let mut all = Vec::with_capacity(group.len());
        loop {
            let done = self.attempt(group.get(all.len()..).unwrap_or_default());
            all.extend(done);
            if all.len() == group.len() {
                return all;
            }
            thread::sleep(PAUSE);
        }
    }

    /// The same without waiting. If the disk is full, returns only the durable batches, and the caller
    /// repeats the others whole. A sync that fails for lack of space may have lost the writes before it, even
    /// if they can be read (fsync(2)).
    fn attempt(&mut self, group: &[DiskBatch]) -> Vec<Completion> {
        let mut durable = 0;
        if self.failed.is_none() {
            self.times.begin();
            let result = self.write_and_sync(group, &mut durable);
            self.times.end(self.disk.is_direct());
            let is_full = result.as_ref().is_err_and(DiskError::is_full);
            self.full.store(is_full, Ordering::Relaxed);
            if !is_full {
                self.failed = result.err();
            }
        }
        let mut done: Vec<_> =
            group.iter().take(durable).map(|batch| Completion { batch: batch.id, result: Ok(()) }).collect();
        if let Some(error) = &self.failed {
            let failed = |batch: &DiskBatch| Completion { batch: batch.id, result: Err(error.clone()) };
            done.extend(group.iter().skip(durable).map(failed));
        }
        done
    }

    /// Performs a group. `durable` counts the leading batches whose syncs are all done.
    ///
    /// A sync is deferred to the end of the group, so that later batches can share it. Only plain writes of
    /// later batches may overtake it. Later operations of its own batch wait for it, and so does every change
    /// of a name.
    fn write_and_sync(&self, group: &[DiskBatch], durable: &mut usize) -> Result<(), DiskError> {
        let mut deferred: Vec<&DiskOp> = Vec::new();
        for (i, batch) in group.iter().enumerate() {
            let mut after_sync = false;
            for op in &batch.ops {
                if matches!(op, DiskOp::Sync { .. } | DiskOp::SyncDirectory) {
                    after_sync = true;
                    if !deferred.contains(&op) {
                        deferred.push(op);
                    }
                    continue;
                }
                if after_sync || !matches!(op, DiskOp::WriteAt { .. }) {
                    self.sync_deferred(&mut deferred)?;
                    after_sync = false;
                    *durable = i;
                }
                match self.disk.perform(op) {
                    // The previous attempt has renamed the file already.
                    Err(DiskError::NotFound(_)) if matches!(op, DiskOp::Rename { .. }) && self.is_retry() => {
                    }
                    result => drop(result?),
                }
            }
        }
        self.sync_deferred(&mut deferred)?;
        *durable = group.len();
        Ok(())
    }

    /// Whether the last try found the disk full, so that this one repeats it.
    fn is_retry(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// Performs all deferred syncs.
    fn sync_deferred(&self, deferred: &mut Vec<&DiskOp>) -> Result<(), DiskError> {
        for op in deferred.drain(..) {
            let start = Instant::now();
            self.disk.perform(op)?;
            if matches!(op, DiskOp::Sync { .. }) {
                self.times.add(u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX));
            }
        }
        self.disk.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use quorate_core::storage::{DiskReply, FileName};
    use tempfile::TempDir;

    const LOG: FileName = FileName::Segment(1);

    fn write(file: FileName, offset: u64, text: &'static str) -> DiskOp {
        let data = [Bytes::from_static(text.as_bytes())].into_iter().collect();
        DiskOp::WriteAt { file, offset, data }
    }

    fn sync(file: FileName) -> DiskOp {
        DiskOp::Sync { file }
    }

    fn batch(id: BatchId, ops: impl IntoIterator<Item = DiskOp>) -> DiskBatch {
        DiskBatch { id, ops: ops.into_iter().collect() }
    }

    fn writer() -> (TempDir, Writer) {
        let dir = tempfile::tempdir().unwrap();
        let disk = Files::open(dir.path()).unwrap();
        for file in [LOG, FileName::Vote] {
            disk.perform(&DiskOp::Create { file }).unwrap();
        }
        (
            dir,
            Writer {
                disk: LogDisk::new(disk, true),
                times: Arc::default(),
                full: Arc::default(),
                failed: None,
            },
        )
    }

    fn perform(writer: &mut Writer, group: &[DiskBatch]) -> Vec<Result<(), DiskError>> {
        let completions = writer.perform(group);
        let ids: Vec<_> = completions.iter().map(|c| c.batch).collect();
        assert_eq!(ids, group.iter().map(|b| b.id).collect::<Vec<_>>());
        completions.into_iter().map(|c| c.result).collect()
    }

    #[test]
    fn a_group_is_synced_once() {
        let (_dir, mut writer) = writer();
        let group: Vec<_> = (0..10).map(|i| batch(i + 1, [write(LOG, i, "x"), sync(LOG)])).collect();
        assert_eq!(perform(&mut writer, &group), vec![Ok(()); 10]);
        assert_eq!(writer.times.count(), 1);
        let all = writer.disk.perform(&DiskOp::ReadAt { file: LOG, offset: 0, len: 99 });
        assert_eq!(all, Ok(DiskReply::Bytes("xxxxxxxxxx".into())));
    }

    #[test]
    fn each_file_of_a_group_is_synced_once() {
        let (_dir, mut writer) = writer();
        let both = [write(FileName::Vote, 0, "v"), write(LOG, 0, "x"), sync(FileName::Vote), sync(LOG)];
        let group = [batch(1, [write(LOG, 0, "x"), sync(LOG)]), batch(2, both), batch(3, [sync(LOG)])];
        assert_eq!(perform(&mut writer, &group), vec![Ok(()); 3]);
        assert_eq!(writer.times.count(), 2);
    }

    #[test]
    fn a_sync_is_not_overtaken_by_what_follows_it_in_its_batch() {
        let (_dir, mut writer) = writer();
        let ordered = [write(LOG, 0, "a"), sync(LOG), write(LOG, 1, "b"), sync(LOG)];
        assert_eq!(perform(&mut writer, &[batch(1, ordered)]), vec![Ok(())]);
        assert_eq!(writer.times.count(), 2);
    }

    #[test]
    fn a_rename_waits_for_the_syncs_before_it() {
        let (_dir, mut writer) = writer();
        let rename = DiskOp::Rename { from: FileName::Vote, to: FileName::Temporary(1) };
        let group = [
            batch(1, [write(LOG, 0, "a"), sync(LOG)]),
            batch(2, [rename, DiskOp::SyncDirectory, write(LOG, 1, "b"), sync(LOG)]),
        ];
        assert_eq!(perform(&mut writer, &group), vec![Ok(()); 2]);
        assert_eq!(writer.times.count(), 2);
    }

    #[test]
    fn row_04_after_an_error_nothing_is_performed_any_more() {
        let (_dir, mut writer) = writer();
        let missing = FileName::Segment(9);
        let error = Err(DiskError::NotFound(missing));
        let group = [
            batch(1, [write(LOG, 0, "a"), sync(LOG)]),
            batch(2, [DiskOp::Create { file: FileName::Spare(1) }, write(missing, 0, "b"), sync(missing)]),
            batch(3, [write(LOG, 1, "c"), sync(LOG)]),
        ];
        assert_eq!(perform(&mut writer, &group), vec![Ok(()), error.clone(), error.clone()]);
        assert_eq!(perform(&mut writer, &[batch(4, [write(LOG, 1, "d"), sync(LOG)])]), vec![error]);
        let all = writer.disk.perform(&DiskOp::ReadAt { file: LOG, offset: 0, len: 99 });
        assert_eq!(all, Ok(DiskReply::Bytes("a".into())));
    }

    #[test]
    fn row_04_a_failed_sync_leaves_no_batch_of_its_group_reported_done() {
        let (_dir, mut writer) = writer();
        let missing = FileName::Segment(9);
        let group = [batch(1, [write(LOG, 0, "a"), sync(LOG)]), batch(2, [sync(missing)])];
        let error = Err(DiskError::NotFound(missing));
        assert_eq!(perform(&mut writer, &group), vec![error.clone(), error]);
    }

    #[test]
    fn the_thread_takes_all_that_waits_as_one_group_and_reports_in_order() {
        let (_dir, writer) = writer();
        let (submit, batches) = channel();
        let (report, completions) = channel();
        for id in 1..=20 {
            submit.send(batch(id, [write(LOG, id, "x"), sync(LOG)])).unwrap();
        }
        drop(submit);
        let times = Arc::clone(&writer.times);
        let waker = Waker::noop().clone();
        let writer = Mutex::new(writer);
        thread::spawn(move || run(&writer, &batches, &report, &waker)).join().unwrap();
        let ids: Vec<_> = completions.iter().map(|c| (c.batch, c.result)).collect();
        assert_eq!(ids, (1..=20).map(|id| (id, Ok(()))).collect::<Vec<_>>());
        assert_eq!(times.count(), 1);
    }

    #[test]
    fn a_group_that_is_performed_here_does_not_overtake_one_that_was_handed_over() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Files::open(dir.path()).unwrap();
        disk.perform(&DiskOp::Create { file: LOG }).unwrap();
        let waker = Waker::noop().clone();
        let mut lane = LogLane::start(disk.clone(), waker).unwrap();
        let here = lane.perform_here(&mut vec![batch(1, [write(LOG, 0, "a"), sync(LOG)])]);
        assert_eq!(here, [Completion { batch: 1, result: Ok(()) }]);
        lane.submit(batch(2, [write(LOG, 0, "b"), sync(LOG)]));
        assert!(lane.perform_here(&mut vec![batch(3, [write(LOG, 0, "c"), sync(LOG)])]).is_empty());
        let ids: Vec<_> = (0..2).map(|_| lane.completions.recv().unwrap().batch).collect();
        assert_eq!(ids, [2, 3]);
        let all = disk.perform(&DiskOp::ReadAt { file: LOG, offset: 0, len: 9 });
        assert_eq!(all, Ok(DiskReply::Bytes("c".into())));
    }

    /// A disk that is full for so many tries, and forgets then what it could not make durable.
    #[derive(Debug)]
    struct Full {
        tries: std::cell::Cell<u32>,
        done: std::cell::RefCell<Vec<DiskOp>>,
    }

    impl Perform for Full {
        fn perform(&self, op: &DiskOp) -> DiskResult {
            let mut done = self.done.borrow_mut();
            match op {
                DiskOp::Rename { from, .. } if done.contains(op) => return Err(DiskError::NotFound(*from)),
                DiskOp::Sync { file } if self.tries.get() > 0 => {
                    self.tries.set(self.tries.get() - 1);
                    done.retain(|op| !matches!(op, DiskOp::WriteAt { .. }));
                    return Err(DiskError::NotSynced(*file));
                }
                _ => {}
            }
            done.push(op.clone());
            Ok(DiskReply::Done)
        }
    }

    /// Counterexample: on btrfs, where overwriting needs room, a full disk ended the process.
    #[test]
    fn row_07_a_group_is_written_again_until_there_is_room() {
        let disk = Full { tries: 2.into(), done: Vec::new().into() };
        let (times, full) = (Arc::default(), Arc::default());
        let mut writer = Writer { disk, times, full, failed: None };
        let rename = DiskOp::Rename { from: FileName::Spare(3), to: LOG };
        let group = [
            batch(1, [rename.clone(), write(LOG, 0, "a"), sync(LOG)]),
            batch(2, [write(LOG, 1, "b"), sync(LOG)]),
        ];
        assert_eq!(writer.attempt(&group), []);
        assert!(writer.full.load(Ordering::Relaxed));
        let done = writer.perform(&group);
        assert!(done.iter().all(|done| done.result.is_ok()) && done.len() == 2);
        assert!(!writer.full.load(Ordering::Relaxed));
        let expected = [rename, write(LOG, 0, "a"), write(LOG, 1, "b"), sync(LOG)];
        assert_eq!(*writer.disk.done.borrow(), expected);
    }
}
