//! The thread that writes and fsyncs the log, so that a stalled disk never stalls the event loop.
//!
//! Batches are written in the order of their ids. All batches that are queued when the thread becomes idle form
//! a group and share one fsync (group commit). A batch is reported as done only after that fsync.
//!
//! A full disk is not treated as a failure. The log overwrites space that it already owns, but on copy-on-write
//! file systems (btrfs, or XFS after `cp --reflink`) even overwriting needs free space. The thread then retries
//! the group until there is space, and `is_full` returns true meanwhile. So it does without file descriptors.
//!
//! On a fast disk, switching to the thread and back takes longer than the fsync itself. A caller that can
//! afford to block may then perform a group [on its own thread](LogLane::perform_here).

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Waker;
use std::thread;
use std::time::{Duration, Instant};

use quorate_core::storage::{BatchId, DiskBatch, DiskError, DiskOp, DiskResult};

use super::Files;
use super::log_disk::LogDisk;
pub use super::sync_times::SyncTimes;
use crate::lane::Lane;
use crate::pool::Pool;

/// The maximum number of batches in one group commit. The limit prevents a steady stream of new batches from
/// delaying the earlier results forever.
const MAX_GROUP: usize = 1024;

/// The delay before a write is retried on a full disk.
const PAUSE: Duration = Duration::from_millis(100);

/// The result of writing one batch to the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Completion {
    /// The id of the batch.
    pub batch: BatchId,
    /// `Ok` if the batch is durable, or else the first error that the log encountered.
    pub result: Result<(), DiskError>,
}

/// The event loop's handle to the thread that writes the log. Dropping it does not wait for the queued writes, because a
/// stalled disk must not delay shutdown, and nothing relies on a write that was never reported as done.
#[derive(Debug)]
pub struct LogLane {
    lane: Lane<DiskBatch>,
    /// The number of submitted batches whose results have not been collected yet.
    outstanding: usize,
    /// The writer, shared so that the event loop can also write directly. The log thread holds the lock while
    /// it performs a group of batches.
    writer: Arc<Mutex<Writer>>,
    completions: Receiver<Completion>,
    times: Arc<SyncTimes>,
    full: Arc<AtomicBool>,
}

impl LogLane {
    /// Starts the log thread, which wakes `waker` after each group of batches, when it begins to wait for free
    /// space, and if it panics.
    pub fn start(disk: Files, waker: Waker) -> io::Result<Self> {
        Self::start_with(disk, waker, true)
    }

    /// Like `start`, but uses `O_DIRECT` only if `direct_io` is true.
    pub fn start_with(disk: Files, waker: Waker, direct_io: bool) -> io::Result<Self> {
        Self::start_in(None, disk, waker, direct_io)
    }

    /// Like `start_with`, but uses the threads of `pool` if there is one.
    pub(crate) fn start_in(
        pool: Option<&Pool>,
        disk: Files,
        waker: Waker,
        direct_io: bool,
    ) -> io::Result<Self> {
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
        let lane = Lane::start("log", pool, waker.clone(), group_commit(Arc::clone(&writer), report, waker))?;
        Ok(Self { lane, outstanding: 0, writer, completions, times, full })
    }

    /// Queues a batch for the log thread. [`try_next`](Self::try_next) later returns its result.
    pub fn submit(&mut self, batch: DiskBatch) {
        self.outstanding += 1;
        self.lane.send(batch);
    }

    /// Returns the next available result without blocking. Results arrive in the order in which the batches
    /// were submitted.
    pub fn try_next(&mut self) -> Option<Completion> {
        let done = self.completions.try_recv().ok()?;
        self.outstanding = self.outstanding.saturating_sub(1);
        Some(done)
    }

    /// Returns whether writing [on the caller's thread](Self::perform_here) is likely to finish quickly: the
    /// log thread is idle, and recent fsyncs were fast.
    pub fn is_quick(&self) -> bool {
        self.outstanding == 0 && self.times.are_quick()
    }

    /// Writes and fsyncs `group` on the caller's thread, and returns the results. If the log thread still has
    /// outstanding batches, submits `group` to it instead, to preserve the order of writes, and returns no
    /// results.
    pub fn perform_here(&mut self, group: &mut Vec<DiskBatch>) -> Vec<Completion> {
        if self.outstanding > 0 {
            group.drain(..).for_each(|batch| self.submit(batch));
            return Vec::new();
        }
        let mut writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        let done = writer.attempt(group);
        drop(writer);
        // Batches without a result hit a full disk. Pass them to the log thread, which can block and retry.
        group.drain(..).skip(done.len()).for_each(|batch| self.submit(batch));
        done
    }

    /// Returns whether the log is waiting for free disk space.
    pub fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// Returns whether the log thread is still running.
    pub fn is_alive(&self) -> bool {
        self.lane.is_alive()
    }

    /// Blocks until the log thread has processed all queued batches and exited.
    pub(crate) fn join(self) {
        self.lane.join();
    }

    /// Returns the statistics on the number and duration of log fsyncs.
    pub fn times(&self) -> &SyncTimes {
        &self.times
    }

    pub fn shared_times(&self) -> Arc<SyncTimes> {
        Arc::clone(&self.times)
    }
}

/// Returns the total number of bytes that `batches` write.
pub fn written_bytes(batches: &[DiskBatch]) -> usize {
    let written = |op: &DiskOp| match op {
        DiskOp::WriteAt { data, .. } => data.iter().map(bytes::Bytes::len).sum(),
        _ => 0,
    };
    batches.iter().flat_map(|batch| &batch.ops).map(written).sum()
}

/// Returns the handler of the lane, which writes a batch together with those that wait behind it.
fn group_commit(
    writer: Arc<Mutex<Writer<impl Perform>>>,
    report: Sender<Completion>,
    waker: Waker,
) -> impl FnMut(DiskBatch, &mut dyn Iterator<Item = DiskBatch>) {
    let mut group = Vec::new();
    move |first, rest| {
        group.push(first);
        group.extend(rest.take(MAX_GROUP - 1));
        // If performing the group panics, no result is sent. The event loop notices that through `is_alive`.
        let mut writer = writer.lock().unwrap_or_else(PoisonError::into_inner);
        for completion in writer.perform(&group, &waker) {
            // Sending only fails if the event loop has exited, so the error is ignored.
            let _ = report.send(completion);
        }
        drop(writer);
        group.clear();
        waker.wake_by_ref();
    }
}

/// The disk interface of the log writer. Implemented by `LogDisk`, and by a fake disk in tests.
trait Perform {
    fn perform(&self, op: &DiskOp) -> DiskResult;

    /// Passes buffered writes to the operating system. Needed for writes that no fsync follows.
    fn flush(&self) -> Result<(), DiskError> {
        Ok(())
    }

    /// Returns whether writes to the current segment bypass the page cache.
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

/// Writes groups of log batches to the disk, sharing fsyncs within each group.
#[derive(Debug)]
struct Writer<D = LogDisk> {
    disk: D,
    times: Arc<SyncTimes>,
    /// Whether the last write attempt failed because the disk was full.
    full: Arc<AtomicBool>,
    /// The first fatal disk error. No operation is performed after it, because later records must not become
    /// durable when an earlier record is missing.
    failed: Option<DiskError>,
}

impl<D: Perform> Writer<D> {
    /// Performs a group of batches, and returns their results in order. Blocks and retries while the disk is
    /// full, and wakes `waker` before the first retry, so that the node can reject writes meanwhile.
    fn perform(&mut self, group: &[DiskBatch], waker: &Waker) -> Vec<Completion> {
        let mut all = Vec::with_capacity(group.len());
        let mut to_wake = Some(waker);
        loop {
            let done = self.attempt(group.get(all.len()..).unwrap_or_default());
            all.extend(done);
            if all.len() == group.len() {
                return all;
            }
            if let Some(waker) = to_wake.take() {
                waker.wake_by_ref();
            }
            thread::sleep(PAUSE);
        }
    }

    /// Makes one attempt to perform a group of batches, without waiting for free space.
    ///
    /// If the disk is full, returns results only for the batches that are already durable, and the caller must
    /// repeat the others from their start. Repeating only the fsync is not enough: a failed fsync may have
    /// dropped the preceding writes, even if they can still be read (see fsync(2)).
    fn attempt(&mut self, group: &[DiskBatch]) -> Vec<Completion> {
        let mut durable = 0;
        if self.failed.is_none() {
            self.times.begin();
            let result = self.write_and_sync(group, &mut durable);
            self.times.end(self.disk.is_direct());
            let is_full =
                result.as_ref().is_err_and(|it| it.is_full() || crate::descriptors::is_shortage(it));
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

    /// Performs the operations of a group of batches. Sets `durable` to the number of leading batches that are
    /// completely fsynced, also when it returns an error.
    ///
    /// Each fsync is deferred to the end of the group, so that later batches can share it. Only plain writes of
    /// later batches may be moved ahead of a deferred fsync. A later operation of the same batch forces the
    /// fsync first, and so does any other kind of operation, such as a rename.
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
                    // On a retry, a missing source file means that the previous attempt has already renamed it.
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

    /// Returns whether the current attempt is a retry after a full disk.
    fn is_retry(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// Performs all deferred fsyncs, records their durations, and flushes any writes that are still buffered.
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
    use crate::test_waker;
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
        let completions = writer.perform(group, Waker::noop());
        let ids: Vec<_> = completions.iter().map(|c| c.batch).collect();
        assert_eq!(ids, group.iter().map(|b| b.id).collect::<Vec<_>>());
        completions.into_iter().map(|c| c.result).collect()
    }

    #[test]
    fn group_of_log_batches_shares_one_fsync() {
        let (_dir, mut writer) = writer();
        let group: Vec<_> = (0..10).map(|i| batch(i + 1, [write(LOG, i, "x"), sync(LOG)])).collect();
        assert_eq!(perform(&mut writer, &group), vec![Ok(()); 10]);
        assert_eq!(writer.times.count(), 1);
        let all = writer.disk.perform(&DiskOp::ReadAt { file: LOG, offset: 0, len: 99 });
        assert_eq!(all, Ok(DiskReply::Bytes("xxxxxxxxxx".into())));
    }

    #[test]
    fn group_commit_fsyncs_each_file_once() {
        let (_dir, mut writer) = writer();
        let both = [write(FileName::Vote, 0, "v"), write(LOG, 0, "x"), sync(FileName::Vote), sync(LOG)];
        let group = [batch(1, [write(LOG, 0, "x"), sync(LOG)]), batch(2, both), batch(3, [sync(LOG)])];
        assert_eq!(perform(&mut writer, &group), vec![Ok(()); 3]);
        assert_eq!(writer.times.count(), 2);
    }

    #[test]
    fn group_commit_keeps_an_fsync_between_two_writes_of_one_batch() {
        let (_dir, mut writer) = writer();
        let ordered = [write(LOG, 0, "a"), sync(LOG), write(LOG, 1, "b"), sync(LOG)];
        assert_eq!(perform(&mut writer, &[batch(1, ordered)]), vec![Ok(())]);
        assert_eq!(writer.times.count(), 2);
    }

    #[test]
    fn deferred_fsyncs_run_before_a_rename() {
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
    fn row_04_log_writer_fails_all_later_batches_after_a_disk_error() {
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
    fn row_04_failed_fsync_fails_every_batch_of_its_group() {
        let (_dir, mut writer) = writer();
        let missing = FileName::Segment(9);
        let group = [batch(1, [write(LOG, 0, "a"), sync(LOG)]), batch(2, [sync(missing)])];
        let error = Err(DiskError::NotFound(missing));
        assert_eq!(perform(&mut writer, &group), vec![error.clone(), error]);
    }

    #[test]
    fn log_thread_groups_all_queued_batches_and_reports_them_in_order() {
        let (_dir, writer) = writer();
        let (report, completions) = channel();
        let mut batches = (1..=20).map(|id| batch(id, [write(LOG, id, "x"), sync(LOG)]));
        let times = Arc::clone(&writer.times);
        group_commit(Mutex::new(writer).into(), report, Waker::noop().clone())(
            batches.next().unwrap(),
            &mut batches,
        );
        let ids: Vec<_> = completions.iter().map(|c| (c.batch, c.result)).collect();
        assert_eq!(ids, (1..=20).map(|id| (id, Ok(()))).collect::<Vec<_>>());
        assert_eq!(times.count(), 1);
    }

    #[test]
    fn inline_log_write_does_not_overtake_queued_log_writes() {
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

    /// A fake disk whose first `tries` fsyncs fail as on a full disk. Each failure discards the earlier writes.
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

    /// Regression test: on btrfs, where overwriting needs free space, a full disk terminated the process.
    #[test]
    fn row_07_log_writer_retries_a_group_until_the_disk_has_space() {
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
        let done = writer.perform(&group, Waker::noop());
        assert!(done.iter().all(|done| done.result.is_ok()) && done.len() == 2);
        assert!(!writer.full.load(Ordering::Relaxed));
        let expected = [rename, write(LOG, 0, "a"), write(LOG, 1, "b"), sync(LOG)];
        assert_eq!(*writer.disk.done.borrow(), expected);
    }

    #[test]
    fn log_thread_wakes_the_driver_when_the_disk_fills_and_when_it_has_space_again() {
        let (disk, full) = (Full { tries: 2.into(), done: Vec::new().into() }, Arc::<AtomicBool>::default());
        let writer = Writer { disk, times: Arc::default(), full: Arc::clone(&full), failed: None };
        let (waker, seen) = test_waker::recording(move || full.load(Ordering::Relaxed));
        let first = batch(1, [write(LOG, 0, "a"), sync(LOG)]);
        group_commit(Mutex::new(writer).into(), channel().0, waker)(first, &mut std::iter::empty());
        assert_eq!(seen.try_iter().collect::<Vec<_>>(), [true, false]);
    }

    #[test]
    fn panic_of_the_log_thread_is_visible_when_it_wakes_the_driver() {
        // The waker is the only foreign code on the log thread, so its first call supplies the panic.
        let was_called = AtomicBool::new(false);
        let (waker, woken) = test_waker::pausing(move || assert!(was_called.swap(true, Ordering::Relaxed)));
        let dir = tempfile::tempdir().unwrap();
        let mut lane = LogLane::start(Files::open(dir.path()).unwrap(), waker).unwrap();
        assert!(lane.is_alive());
        lane.submit(batch(1, []));
        let _paused = woken.recv_timeout(test_waker::TIMEOUT).unwrap();
        assert!(!lane.is_alive());
    }
}
