//! Threads that run the node's disk jobs other than log writes: recovery, snapshots and spare
//! segments. They also free data that would take the event loop too long. Short jobs do not wait
//! for long ones, and jobs that nothing waits for run last.

mod pacer;
mod reclaim;

use std::any::Any;
use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::Waker;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use quorate_core::node::{Garbage, Job, Pace};
use quorate_core::replica::StateMachine;
use quorate_core::storage::{DiskError, DiskJob, DiskOp, DiskReply, DiskResult, FileName};

use self::pacer::Pacer;
use crate::Files;
use crate::page_cache::CachedRange;

/// Garbage is freed for this long between two rests.
const DROP_TIME: Duration = Duration::from_micros(500);

/// Background zeros are written and synced in pieces of this size.
const ZEROS: u64 = 256 << 10;

/// One item in a lane's queue.
enum Work<S: StateMachine> {
    Job(Box<Job<S>>),
    Drop(Garbage<S>),
}

impl<S: StateMachine> Work<S> {
    /// Whether the work ahead of this item should hurry. Background jobs can wait.
    fn is_urgent(&self) -> bool {
        match self {
            Self::Job(job) => !matches!(job.pace(), Pace::Ahead | Pace::Leisure),
            Self::Drop(_) => true,
        }
    }
}

/// The event loop's side of the threads.
#[derive(Debug)]
pub struct JobLanes<S: StateMachine> {
    short: JobLane<S>,
    long: JobLane<S>,
    /// It has no jobs, so that no garbage piles up behind a snapshot.
    garbage: JobLane<S>,
    /// Counts the turns in which the loop served a client or a leader. Background jobs rest only while it
    /// grows.
    served: Arc<AtomicU64>,
}

impl<S: StateMachine> JobLanes<S> {
    /// Starts the threads. They wake `waker` after each job.
    pub fn start(disk: &Files, waker: &Waker) -> io::Result<Self>
    where
        Job<S>: Send,
        Garbage<S>: Send,
    {
        let served = Arc::default();
        let disk = disk.reclaimed_by(reclaim::start(&served)?);
        let start = |name| JobLane::start(name, disk.clone(), &served, waker.clone());
        Ok(Self { short: start("jobs")?, long: start("snapshots")?, garbage: start("garbage")?, served })
    }

    /// Submits a job. [`try_next`](Self::try_next) returns it when it is done.
    pub fn submit(&self, job: Job<S>) {
        match job.pace() {
            Pace::Short | Pace::Ahead => self.short.submit(job),
            _ => self.long.submit(job),
        }
    }

    /// Frees data on a thread of its own.
    pub fn discard(&self, garbage: Garbage<S>) {
        self.garbage.shared.drops[0].fetch_add(1, Relaxed);
        self.garbage.send(Work::Drop(garbage));
    }

    /// How many of those wait, and how many are done.
    pub fn discards(&self) -> [u64; 2] {
        let [sent, done] = self.garbage.shared.drops.each_ref().map(|it| it.load(Relaxed));
        [sent - done, done]
    }

    /// Whether jobs that run [ahead](quorate_core::node::Pace::Ahead) of time or at
    /// [leisure](quorate_core::node::Pace::Leisure) have become urgent.
    pub fn press(&self, ahead: bool, leisure: bool) {
        self.short.shared.urgent.store(ahead, Relaxed);
        self.long.shared.urgent.store(leisure, Relaxed);
    }

    /// Records bytes for the log, with which an urgent snapshot [keeps pace](Job::keep_pace).
    pub fn logged(&self, bytes: usize) {
        if self.long.shared.urgent.load(Relaxed) {
            self.long.shared.logged.fetch_add(bytes as u64, Relaxed);
        }
    }

    /// Records that a client or a leader is being served, so jobs at leisure pause.
    pub fn served(&self) {
        self.served.fetch_add(1, Relaxed);
    }

    /// The next finished job, if there is one. Jobs of one thread are returned in the order in
    /// which they were submitted.
    pub fn try_next(&self) -> Option<Job<S>> {
        self.try_next_report().map(|report| *report.job)
    }

    /// The same, with the state of the disk at the job's end.
    pub fn try_next_report(&self) -> Option<Report<S>> {
        self.short.finished.try_recv().or_else(|_| self.long.finished.try_recv()).ok()
    }

    /// Whether the node cannot start because the disk has no free space.
    pub fn wait_for_room(&self) -> bool {
        self.short.shared.waits_for_room.load(Relaxed) || self.long.shared.waits_for_room.load(Relaxed)
    }

    /// Takes the panic that has ended one of the threads. Jobs run the state machine's own code when they
    /// write or read a snapshot, so pass the panic on by [`std::panic::resume_unwind`].
    pub fn take_panic(&self) -> Option<Box<dyn Any + Send>> {
        [&self.short, &self.long, &self.garbage].iter().find_map(|lane| lane.panic.try_recv().ok())
    }

    /// Waits until the threads have finished their queues.
    pub(crate) fn join(self) {
        for JobLane { submit, thread, .. } in [self.short, self.long, self.garbage] {
            drop(submit);
            // The thread catches its panics.
            let _ = thread.join();
        }
    }

    /// Whether the threads run.
    pub fn are_alive(&self) -> bool {
        self.short.is_alive() && self.long.is_alive() && self.garbage.is_alive()
    }
}

/// A finished job.
#[derive(Debug)]
pub struct Report<S: StateMachine> {
    pub job: Box<Job<S>>,
    /// The free bytes of the disk. The lane reads them, because a file system may take long to answer.
    pub free_bytes: Option<u64>,
}

/// The state that the event loop and a lane share.
#[derive(Debug, Default)]
struct Shared {
    /// The garbage that was sent, and that which is freed.
    drops: [AtomicU64; 2],
    /// The number of urgent items that are queued and not started.
    waiting: AtomicUsize,
    /// Whether a background job has become urgent.
    urgent: AtomicBool,
    /// Bytes that were added to the log while a job was urgent, since the last sync of a job at leisure.
    logged: AtomicU64,
    /// Whether the node cannot start until the disk has free space.
    waits_for_room: AtomicBool,
}

/// The event loop's end of one lane. Dropping it ends the thread without waiting for it: saving a snapshot may take
/// long, and an unfinished one is harmless.
#[derive(Debug)]
struct JobLane<S: StateMachine> {
    submit: Sender<Work<S>>,
    shared: Arc<Shared>,
    finished: Receiver<Report<S>>,
    panic: Receiver<Box<dyn Any + Send>>,
    thread: JoinHandle<()>,
}

impl<S: StateMachine> JobLane<S> {
    fn start(name: &str, disk: Files, served: &Arc<AtomicU64>, waker: Waker) -> io::Result<Self>
    where
        Job<S>: Send,
        Garbage<S>: Send,
    {
        let (submit, work) = channel();
        let (report, finished) = channel();
        let shared = Arc::new(Shared::default());
        let (report_panic, panic) = channel();
        let (served, lane_waker) = (Arc::clone(served), waker.clone());
        let lane = Lane { disk, work, shared: Arc::clone(&shared), served, report, waker: lane_waker };
        let run = move || {
            if let Err(cause) = panic::catch_unwind(AssertUnwindSafe(|| lane.run())) {
                // This fails only if the event loop has ended.
                let _ = report_panic.send(cause);
                waker.wake();
            }
        };
        let thread = thread::Builder::new().name(name.into()).spawn(run)?;
        Ok(Self { submit, shared, finished, panic, thread })
    }

    fn submit(&self, job: Job<S>) {
        self.send(Work::Job(Box::new(job)));
    }

    fn is_alive(&self) -> bool {
        !self.thread.is_finished()
    }

    fn send(&self, work: Work<S>) {
        self.shared.waiting.fetch_add(usize::from(work.is_urgent()), Relaxed);
        // This fails only after a panic of the thread, which `is_alive` detects.
        let _ = self.submit.send(work);
    }
}

/// How long to wait for room on a full disk before the next try.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A lane's thread.
struct Lane<S: StateMachine> {
    disk: Files,
    work: Receiver<Work<S>>,
    shared: Arc<Shared>,
    served: Arc<AtomicU64>,
    report: Sender<Report<S>>,
    waker: Waker,
}

impl<S: StateMachine> Lane<S> {
    fn run(self) {
        for work in &self.work {
            self.shared.waiting.fetch_sub(usize::from(work.is_urgent()), Relaxed);
            match work {
                Work::Job(mut job) => {
                    match job.pace() {
                        Pace::Ahead | Pace::Leisure => self.run_at_leisure(&mut job),
                        _ if job.is_needed_to_start() => {
                            let perform = |op: &DiskOp| self.disk.perform(op);
                            run_waiting_for_space(perform, &mut *job, &self.shared.waits_for_room);
                        }
                        _ => run_job(&self.disk, &mut *job),
                    }
                    // This fails only if the event loop has ended.
                    let _ = self.report.send(Report { job, free_bytes: self.disk.free_bytes() });
                    self.waker.wake_by_ref();
                }
                Work::Drop(garbage) => {
                    self.drop_at_leisure(garbage);
                    self.shared.drops[1].fetch_add(1, Relaxed);
                }
            }
        }
    }

    /// Runs a background job, with rests while the loop serves requests.
    fn run_at_leisure(&self, job: &mut Job<S>) {
        let mut last = None;
        let mut pacer = Pacer::new(&self.served);
        let mut cached = CachedRange::default();
        while let Some(op) = job.next(last) {
            if matches!(op, DiskOp::Sync { .. }) {
                job.keep_pace(self.shared.logged.swap(0, Relaxed));
            }
            let mut rest = || pacer.rest(|| self.is_in_a_hurry());
            let mut perform = |op: &DiskOp| {
                let result = self.disk.perform(op);
                cached.follow(op);
                if matches!(op, DiskOp::Sync { .. }) {
                    cached.synced(&self.disk);
                    rest();
                }
                result
            };
            last = Some(match op {
                DiskOp::Zero { file, offset, len } => {
                    let reserve = |offset, len| self.disk.reserve(file, offset, len);
                    zero(file, offset, len, || self.is_in_a_hurry(), perform, reserve)
                }
                DiskOp::Truncate { file, len } => self.disk.truncate_at_leisure(file, len, &mut rest),
                op => perform(&op),
            });
        }
    }

    /// Frees garbage, with rests while the loop serves requests.
    fn drop_at_leisure(&self, mut garbage: Garbage<S>) {
        let mut pacer = Pacer::new(&self.served);
        while garbage.drop_some() {
            if pacer.worked() >= DROP_TIME {
                pacer.rest(|| self.is_in_a_hurry());
            }
        }
    }

    /// Whether the current work is urgent, or urgent work is queued behind it.
    fn is_in_a_hurry(&self) -> bool {
        self.shared.waiting.load(Relaxed) > 0 || self.shared.urgent.load(Relaxed)
    }
}

/// Writes zeros, with a sync after each piece. Once the job is urgent, the rest is only reserved: a log of
/// long entries that waits for its next segment leaves the disk no time to write it twice.
fn zero(
    file: FileName,
    mut offset: u64,
    len: u64,
    is_in_a_hurry: impl Fn() -> bool,
    mut perform: impl FnMut(&DiskOp) -> DiskResult,
    reserve: impl FnOnce(u64, u64) -> DiskResult,
) -> DiskResult {
    let end = offset.saturating_add(len);
    while offset < end {
        if is_in_a_hurry() {
            return reserve(offset, end - offset);
        }
        let len = ZEROS.min(end - offset);
        perform(&DiskOp::Zero { file, offset, len })?;
        perform(&DiskOp::Sync { file })?;
        offset += len;
    }
    Ok(DiskReply::Done)
}

/// Performs a job's operations, and retries an overwrite of the node's files while the disk is full. Sets
/// `waits` meanwhile.
fn run_waiting_for_space(
    perform: impl Fn(&DiskOp) -> DiskResult,
    job: &mut impl DiskJob,
    waits: &AtomicBool,
) {
    let overwritten = |op: &DiskOp| match op {
        DiskOp::WriteAt { file, .. } | DiskOp::Sync { file } => {
            matches!(file, FileName::Identity | FileName::Vote | FileName::Segment(_))
        }
        _ => false,
    };
    // The writes that a sync on a full disk may lose (fsync(2)).
    let mut unsynced: Vec<DiskOp> = Vec::new();
    let mut last = None;
    while let Some(op) = job.next(last) {
        let mut result = perform(&op);
        while overwritten(&op) && result.as_ref().is_err_and(DiskError::is_full) {
            waits.store(true, Relaxed);
            thread::sleep(RETRY_DELAY);
            result =
                unsynced.iter().try_fold(DiskReply::Done, |_, op| perform(op)).and_then(|_| perform(&op));
        }
        waits.store(false, Relaxed);
        match op {
            DiskOp::Sync { .. } => unsynced.clear(),
            op if overwritten(&op) => unsynced.push(op),
            _ => {}
        }
        last = Some(result);
    }
}

/// Performs all operations of a job.
pub fn run_job(disk: &Files, job: &mut impl DiskJob) {
    disk.run(job);
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::storage::DiskError;

    /// Makes a file, then reads one that is missing.
    #[derive(Default)]
    struct Script(Vec<DiskResult>);

    impl DiskJob for Script {
        fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
            self.0.extend(last);
            match self.0.len() {
                0 => Some(DiskOp::Create { file: FileName::Vote }),
                1 => Some(DiskOp::Sync { file: FileName::Identity }),
                _ => None,
            }
        }
    }

    #[test]
    fn a_lane_hurries_when_it_is_pressed_or_other_work_waits() {
        let dir = tempfile::tempdir().unwrap();
        let waker = Waker::noop().clone();
        let (disk, work, report) = (Files::open(dir.path()).unwrap(), channel().1, channel().0);
        let lane: Lane<quorate_core::replica::testing::Tape> =
            Lane { disk, work, shared: Arc::default(), served: Arc::default(), report, waker };
        let hurries = [(false, 0), (true, 0), (false, 1)].map(|(urgent, waiting)| {
            lane.shared.urgent.store(urgent, Relaxed);
            lane.shared.waiting.store(waiting, Relaxed);
            lane.is_in_a_hurry()
        });
        assert_eq!(hurries, [false, true, true]);
    }

    #[test]
    fn only_an_urgent_snapshot_is_told_how_much_the_log_has_grown() {
        let dir = tempfile::tempdir().unwrap();
        let waker = Waker::noop().clone();
        let lanes: JobLanes<quorate_core::replica::testing::Tape> =
            JobLanes::start(&Files::open(dir.path()).unwrap(), &waker).unwrap();
        for (ahead, leisure, bytes) in
            [(false, false, 1), (true, false, 20), (false, true, 300), (true, true, 4_000)]
        {
            lanes.press(ahead, leisure);
            lanes.logged(bytes);
        }
        assert_eq!(lanes.long.shared.logged.load(Relaxed), 4_300);
    }

    #[test]
    fn zeros_that_nobody_waits_for_are_synced_piece_by_piece() {
        let file = FileName::Temporary(1);
        let chunks = |hurry_from: usize| {
            let ops = std::cell::RefCell::new(Vec::new());
            let hurry = || ops.borrow().len() >= 2 * hurry_from;
            let mut reserved = None;
            let perform = |op: &DiskOp| {
                ops.borrow_mut().push(op.clone());
                Ok(DiskReply::Done)
            };
            let reserve = |offset, len| {
                reserved = Some((offset, len));
                Ok(DiskReply::Done)
            };
            assert_eq!(zero(file, 5, 2 * ZEROS + 1, hurry, perform, reserve), Ok(DiskReply::Done));
            (ops.into_inner(), reserved)
        };
        let expected = |chunks: &[(u64, u64)]| -> Vec<DiskOp> {
            let ops = |&(offset, len)| [DiskOp::Zero { file, offset, len }, DiskOp::Sync { file }];
            chunks.iter().flat_map(ops).collect()
        };
        assert_eq!(chunks(9), (expected(&[(5, ZEROS), (5 + ZEROS, ZEROS), (5 + 2 * ZEROS, 1)]), None));
        let reserved = Some((5 + ZEROS, ZEROS + 1));
        assert_eq!(chunks(1), (expected(&[(5, ZEROS)]), reserved), "when it is waited for");
        let full = Err(DiskError::NoSpace(file));
        assert_eq!(zero(file, 0, 2 * ZEROS, || false, |_| full.clone(), |_, _| panic!()), full);
    }

    /// Writes twice, then syncs.
    struct Overwrite(usize);

    impl DiskJob for Overwrite {
        fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
            assert!(last.is_none_or(|result| result.is_ok()), "a full disk is waited for");
            self.0 += 1;
            let write = |offset| DiskOp::WriteAt { file: FileName::Vote, offset, data: Default::default() };
            [write(0), write(7), DiskOp::Sync { file: FileName::Vote }].get(self.0 - 1).cloned()
        }
    }

    /// Counterexample: on btrfs a node that was started on a full disk ended, and could not be started again.
    #[test]
    fn row_07_a_start_waits_for_room_to_overwrite_what_is_there() {
        let done = std::cell::RefCell::new(Vec::new());
        let (full, waits) = (std::cell::Cell::new(2), AtomicBool::new(false));
        let perform = |op: &DiskOp| {
            if let DiskOp::Sync { file } = op
                && full.get() > 0
            {
                full.set(full.get() - 1);
                done.borrow_mut().clear();
                return Err(DiskError::NotSynced(*file));
            }
            done.borrow_mut().push(op.clone());
            Ok(DiskReply::Done)
        };
        run_waiting_for_space(perform, &mut Overwrite(0), &waits);
        assert_eq!(done.borrow().len(), 3, "what the syncs may have lost is written again");
        assert!(!waits.load(Relaxed));
    }

    #[test]
    fn a_job_gets_the_result_of_each_operation_and_decides_what_follows() {
        let dir = tempfile::tempdir().unwrap();
        let mut job = Script::default();
        run_job(&Files::open(dir.path()).unwrap(), &mut job);
        assert_eq!(job.0, [Ok(DiskReply::Done), Err(DiskError::NotFound(FileName::Identity))]);
    }
}
