//! The threads ("lanes") that run a node's disk jobs other than log writes: recovery, snapshots and spare
//! segments. Another thread frees large in-memory values, which would block the event loop for too long.
//!
//! Short and long jobs have separate threads, so a short job never waits behind a long job. Background jobs,
//! which nothing waits for, are throttled while the node serves clients. A state on disk has further threads.

use std::any::Any;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::thread;
use std::time::{Duration, Instant};

use quorate_core::internal::methods::*;
use quorate_core::node::{Garbage, Job, Pace};
use quorate_core::replica::StateMachine;
use quorate_core::storage::{DiskError, DiskJob, DiskOp, DiskReply, DiskResult, FileName};

use crate::descriptors::{Shortage, Waiting};
use crate::lane::Lane;
use crate::pacer::Pacer;
use crate::page_cache::CachedRange;
use crate::pool::{Pool, Pools};
use crate::{Files, reclaim};

/// How long the garbage thread frees memory before it sleeps.
const DROP_TIME: Duration = Duration::from_micros(500);

/// The least time between two measurements of the free space after the batches of a state on disk.
const MEASURE_INTERVAL: Duration = Duration::from_millis(2);

/// The number of zero bytes that a background job writes between two fsyncs.
const ZEROS: u64 = 256 << 10;

/// An item in the queue of a job thread: a disk job, or data to free.
enum Work<S: StateMachine> {
    Job(Box<Job<S>>),
    Drop(Garbage<S>),
}

impl<S: StateMachine> Work<S> {
    /// Returns whether this item is urgent, so that the work queued ahead of it must stop throttling itself.
    /// Only background jobs are not urgent.
    fn is_urgent(&self) -> bool {
        match self {
            Self::Job(job) => !matches!(job.pace(), Pace::Ahead | Pace::Leisure),
            Self::Drop(_) => true,
        }
    }
}

/// The event loop's handle to the threads for short jobs, long jobs and freeing memory.
#[derive(Debug)]
pub struct JobLanes<S: StateMachine> {
    short: JobLane<S>,
    long: JobLane<S>,
    /// The thread that frees memory. It runs no disk jobs, so garbage never piles up behind a snapshot.
    garbage: JobLane<S>,
    /// The number of event loop iterations that served a client or the leader. Background jobs throttle
    /// themselves only while this counter keeps increasing.
    served: Arc<AtomicU64>,
    /// The thread for a state on disk, and one for each query lane. Each starts with its first job. `None` if it
    /// could not be started, in which case the thread for long jobs does its work.
    state: Vec<OnceLock<Option<JobLane<S>>>>,
    state_pool: Option<Pool>,
    disk: Files,
    waker: Waker,
    shortage: Waiting,
}

impl<S: StateMachine> JobLanes<S> {
    /// Starts the job threads, which wake `waker` after each finished job, when
    /// [`wait_for_room`](Self::wait_for_room) changes, and if they panic.
    pub fn start(disk: &Files, waker: &Waker) -> io::Result<Self>
    where
        Job<S>: Send,
        Garbage<S>: Send,
    {
        Self::start_in(None, disk, waker)
    }

    /// Like `start`, but uses the threads of `pools` if there are any.
    pub(crate) fn start_in(pools: Option<&Pools>, disk: &Files, waker: &Waker) -> io::Result<Self> {
        let served = pools.map(|it| Arc::clone(&it.served)).unwrap_or_default();
        let reclaimer = pools.map_or_else(|| reclaim::start(&served), |it| Ok(it.reclaimer.clone()))?;
        let shortage = Waiting(Arc::new(Shortage::new(waker.clone())));
        let disk = disk.reclaimed_by(reclaimer).waiting_in(Arc::clone(&shortage.0));
        let start = |name, pool| JobLane::start((name, pool), disk.clone(), &served, waker.clone());
        Ok(Self {
            short: start("jobs", pools.map(|it| &it.short_jobs))?,
            long: start("snapshots", pools.map(|it| &it.long_jobs))?,
            garbage: start("garbage", pools.map(|it| &it.short_jobs))?,
            state: (0..=Job::<S>::QUERY_LANES).map(|_| OnceLock::new()).collect(),
            state_pool: pools.map(|it| it.states.clone()),
            served,
            disk,
            waker: waker.clone(),
            shortage,
        })
    }

    fn lanes(&self) -> impl Iterator<Item = &JobLane<S>> {
        [&self.short, &self.long, &self.garbage].into_iter().chain(self.state())
    }

    fn state(&self) -> impl Iterator<Item = &JobLane<S>> {
        self.state.iter().filter_map(|it| it.get()?.as_ref())
    }

    /// Queues a job on the thread of its class. [`try_next`](Self::try_next) returns the job when
    /// it is done.
    pub fn submit(&self, job: Job<S>) {
        match job.pace() {
            Pace::Short | Pace::Ahead => self.short.submit(job),
            Pace::State => {
                let (name, at) = job.query_lane().map_or(("state", 0), |lane| ("queries", lane + 1));
                let threads = (name, self.state_pool.as_ref());
                let start =
                    || JobLane::start(threads, self.disk.clone(), &self.served, self.waker.clone()).ok();
                self.state[at].get_or_init(start).as_ref().unwrap_or(&self.long).submit(job);
            }
            _ => self.long.submit(job),
        }
    }

    /// Queues `garbage` to be freed on a background thread.
    pub fn discard(&self, garbage: Garbage<S>) {
        self.garbage.shared.drops[0].fetch_add(1, Relaxed);
        self.garbage.send(Work::Drop(garbage));
    }

    /// Returns the number of discarded values that are still waiting to be freed, and the number already freed.
    pub fn discards(&self) -> [u64; 2] {
        let [sent, done] = self.garbage.shared.drops.each_ref().map(|it| it.load(Relaxed));
        [sent - done, done]
    }

    /// Sets whether background jobs are urgent and must run without throttling. `ahead` applies to spare
    /// segments, which are created [ahead](quorate_core::node::Pace::Ahead) of time, and `leisure` to
    /// snapshots, which are saved at [leisure](quorate_core::node::Pace::Leisure).
    pub fn press(&self, ahead: bool, leisure: bool) {
        self.short.shared.urgent.store(ahead, Relaxed);
        self.long.shared.urgent.store(leisure, Relaxed);
    }

    /// Records that `bytes` bytes were added to the log. An urgent snapshot uses the count to [keep
    /// pace](Job::keep_pace) with the log's growth.
    pub fn logged(&self, bytes: usize) {
        if self.long.shared.urgent.load(Relaxed) {
            self.long.shared.logged.fetch_add(bytes as u64, Relaxed);
        }
    }

    /// Records that the node is serving a client or the leader, which makes background jobs throttle
    /// themselves.
    pub fn served(&self) {
        self.served.fetch_add(1, Relaxed);
    }

    /// Returns the next finished job without blocking. The jobs of each thread are returned in the order in
    /// which they were submitted.
    pub fn try_next(&self) -> Option<Job<S>> {
        self.try_next_report().map(|report| *report.job)
    }

    /// Like `try_next`, but also returns the free disk space at the time the job finished.
    pub fn try_next_report(&self) -> Option<Report<S>> {
        let report = self.short.finished.try_recv().or_else(|_| self.long.finished.try_recv()).ok();
        report.or_else(|| self.state().find_map(|it| it.finished.try_recv().ok()))
    }

    /// Returns whether the node's startup is blocked because the disk is full. Despite its name, this method
    /// does not wait.
    pub fn wait_for_room(&self) -> bool {
        self.short.shared.waits_for_room.load(Relaxed) || self.long.shared.waits_for_room.load(Relaxed)
    }

    /// Returns whether a job has long waited for a file descriptor. If the node `is_stopping`, such jobs fail.
    pub fn lack_descriptors(&self, is_stopping: bool) -> bool {
        if is_stopping {
            self.shortage.0.give_up();
        }
        self.shortage.0.lasts()
    }

    /// Returns the payload of a panic that has terminated one of the threads, if any. Jobs run the state
    /// machine's own code when they write or read a snapshot, so the caller should propagate the panic with
    /// [`std::panic::resume_unwind`].
    pub fn take_panic(&self) -> Option<Box<dyn Any + Send>> {
        self.lanes().find_map(|it| it.lane.take_panic())
    }

    /// Blocks until the threads have processed all queued work and exited.
    pub(crate) fn join(self) {
        drop(self.shortage);
        let state = self.state.into_iter().filter_map(|it| it.into_inner().flatten());
        state.chain([self.short, self.long, self.garbage]).for_each(|it| it.lane.join());
    }

    /// Returns whether all threads are still running.
    pub fn are_alive(&self) -> bool {
        self.lanes().all(|it| it.lane.is_alive())
    }
}

/// A finished job, as a job thread reports it to the event loop.
#[derive(Debug)]
pub struct Report<S: StateMachine> {
    pub job: Box<Job<S>>,
    /// The free disk space in bytes when the job finished. The job thread queries it, because the query could
    /// block the event loop.
    pub free_bytes: Option<u64>,
}

/// The state shared between the event loop and one job thread.
#[derive(Debug, Default)]
struct Shared {
    /// Two counters: the number of values queued to be freed, and the number already freed.
    drops: [AtomicU64; 2],
    /// The number of urgent items that are queued but not yet started.
    waiting: AtomicUsize,
    /// Whether this thread's background jobs have become urgent and must run without throttling.
    urgent: AtomicBool,
    /// The number of bytes added to the log since the background job's last fsync. Only counted while the job
    /// is urgent.
    logged: AtomicU64,
    /// Whether the node's startup is blocked until the disk has free space.
    waits_for_room: AtomicBool,
}

/// The event loop's handle to one job thread. Dropping the handle lets the thread exit, but does not wait for
/// it: saving a snapshot can take long, and an unfinished snapshot is harmless.
#[derive(Debug)]
struct JobLane<S: StateMachine> {
    lane: Lane<Work<S>>,
    shared: Arc<Shared>,
    finished: Receiver<Report<S>>,
}

impl<S: StateMachine> JobLane<S> {
    fn start(
        (name, pool): (&str, Option<&Pool>),
        disk: Files,
        served: &Arc<AtomicU64>,
        waker: Waker,
    ) -> io::Result<Self> {
        let ((report, finished), shared) = (channel(), Arc::<Shared>::default());
        let mut runner = Runner {
            disk,
            shared: Arc::clone(&shared),
            served: Arc::clone(served),
            pool: pool.cloned(),
            report,
            waker: waker.clone(),
            measured_at: Instant::now(),
        };
        Ok(Self { lane: Lane::start(name, pool, waker, move |work, _| runner.run(work))?, shared, finished })
    }

    fn submit(&self, job: Job<S>) {
        self.send(Work::Job(Box::new(job)));
    }

    fn send(&self, work: Work<S>) {
        self.shared.waiting.fetch_add(usize::from(work.is_urgent()), Relaxed);
        self.lane.send(work);
    }
}

/// The delay before a write is retried on a full disk.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The state owned by one job thread.
struct Runner<S: StateMachine> {
    disk: Files,
    shared: Arc<Shared>,
    served: Arc<AtomicU64>,
    pool: Option<Pool>,
    report: Sender<Report<S>>,
    waker: Waker,
    /// The time of the last query of the free space.
    measured_at: Instant,
}

impl<S: StateMachine> Runner<S> {
    fn run(&mut self, work: Work<S>) {
        self.shared.waiting.fetch_sub(usize::from(work.is_urgent()), Relaxed);
        match work {
            Work::Job(job) => self.finish(job),
            Work::Drop(garbage) => {
                self.drop_at_leisure(garbage);
                self.shared.drops[1].fetch_add(1, Relaxed);
            }
        }
    }

    fn finish(&mut self, mut job: Box<Job<S>>) {
        match job.pace() {
            Pace::Ahead | Pace::Leisure => self.run_at_leisure(&mut job),
            _ if job.is_needed_to_start() => {
                let perform = |op: &DiskOp| self.disk.perform(op);
                run_waiting_for_space(perform, &mut *job, &self.shared.waits_for_room, &self.waker);
            }
            _ => {
                crate::panics::naming_entry(&mut *job, |job| run_job(&self.disk, job), Job::interrupted_entry)
            }
        }
        // A state on disk has a job for every batch of writes, and few of them should wait for this query.
        let is_due = job.pace() != Pace::State || self.measured_at.elapsed() >= MEASURE_INTERVAL;
        if is_due {
            self.measured_at = Instant::now();
        }
        let free_bytes = is_due.then(|| self.disk.free_bytes()).flatten();
        // Sending only fails if the event loop has exited, so the error is ignored.
        let _ = self.report.send(Report { job, free_bytes });
        self.waker.wake_by_ref();
    }

    /// Runs a background job. While the node serves requests, sleeps after each fsync to leave the disk to
    /// them.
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
                DiskOp::ReadAt { file, offset, len } if job.reads_past_cache() => {
                    self.disk.read_past_cache(file, offset, len)
                }
                DiskOp::List if job.reads_past_cache() => self.disk.list_own(),
                op => perform(&op),
            });
        }
    }

    /// Frees `garbage` incrementally, and sleeps in between while the node serves requests.
    fn drop_at_leisure(&self, mut garbage: Garbage<S>) {
        let mut pacer = Pacer::new(&self.served);
        while garbage.drop_some() {
            if pacer.worked() >= DROP_TIME {
                pacer.rest(|| self.is_in_a_hurry());
            }
        }
    }

    /// Returns whether throttling must stop, because the current work is urgent or urgent work is queued behind
    /// it, or because other nodes wait for the thread.
    fn is_in_a_hurry(&self) -> bool {
        self.shared.waiting.load(Relaxed) > 0
            || self.shared.urgent.load(Relaxed)
            || self.pool.as_ref().is_some_and(Pool::has_backlog)
    }
}

/// Fills a file range with zeros in chunks, with an fsync after each chunk.
///
/// Once the job becomes urgent, the remaining range is only reserved. A log that is already waiting for its
/// next segment, as happens with large entries, leaves the disk no time to write that segment twice.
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

/// Runs a job that the node needs in order to start. If overwriting the identity file, the vote file or a
/// segment fails because the disk is full, retries until there is space. `waits` is true during that time, and
/// each change of it wakes `waker`.
fn run_waiting_for_space(
    perform: impl Fn(&DiskOp) -> DiskResult,
    job: &mut impl DiskJob,
    waits: &AtomicBool,
    waker: &Waker,
) {
    let set_waiting = |is_waiting| {
        if waits.swap(is_waiting, Relaxed) != is_waiting {
            waker.wake_by_ref();
        }
    };
    let overwritten = |op: &DiskOp| match op {
        DiskOp::WriteAt { file, .. } | DiskOp::Sync { file } => {
            matches!(file, FileName::Identity | FileName::Vote | FileName::Segment(_))
        }
        _ => false,
    };
    // The writes since the last successful fsync. A retry repeats them, because an fsync that fails on a full
    // disk may have dropped them (see fsync(2)).
    let mut unsynced: Vec<DiskOp> = Vec::new();
    let mut last = None;
    while let Some(op) = job.next(last) {
        let mut result = perform(&op);
        while overwritten(&op) && result.as_ref().is_err_and(DiskError::is_full) {
            set_waiting(true);
            thread::sleep(RETRY_DELAY);
            result =
                unsynced.iter().try_fold(DiskReply::Done, |_, op| perform(op)).and_then(|_| perform(&op));
        }
        set_waiting(false);
        match op {
            DiskOp::Sync { .. } => unsynced.clear(),
            op if overwritten(&op) => unsynced.push(op),
            _ => {}
        }
        last = Some(result);
    }
}

/// Runs `job` to completion on the calling thread.
pub fn run_job(disk: &Files, job: &mut impl DiskJob) {
    disk.run(job);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_waker;
    use quorate_core::storage::DiskError;

    /// A test job that creates one file, fsyncs another file that does not exist, and records both results.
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
    fn background_jobs_are_not_throttled_when_urgent_or_backlogged() {
        let dir = tempfile::tempdir().unwrap();
        let waker = Waker::noop().clone();
        let (disk, report, (shared, served)) =
            (Files::open(dir.path()).unwrap(), channel().0, Default::default());
        let lane: Runner<quorate_core::replica::testing::Tape> =
            Runner { disk, shared, served, pool: None, report, waker, measured_at: Instant::now() };
        let hurries = [(false, 0), (true, 0), (false, 1)].map(|(urgent, waiting)| {
            lane.shared.urgent.store(urgent, Relaxed);
            lane.shared.waiting.store(waiting, Relaxed);
            lane.is_in_a_hurry()
        });
        assert_eq!(hurries, [false, true, true]);
    }

    #[test]
    fn log_growth_is_tracked_only_while_a_snapshot_runs_unthrottled() {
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
    fn file_preallocation_stops_writing_zeros_when_it_becomes_urgent() {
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

    /// A test job that writes to the vote file twice and then fsyncs it.
    struct Overwrite(usize);

    impl DiskJob for Overwrite {
        fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
            assert!(last.is_none_or(|result| result.is_ok()), "a full disk is waited for");
            self.0 += 1;
            let write = |offset| DiskOp::WriteAt { file: FileName::Vote, offset, data: Default::default() };
            [write(0), write(7), DiskOp::Sync { file: FileName::Vote }].get(self.0 - 1).cloned()
        }
    }

    /// Regression test: on btrfs, a node that started on a full disk exited, and could not be restarted.
    #[test]
    fn row_07_startup_retries_disk_writes_until_the_disk_has_space() {
        let done = std::cell::RefCell::new(Vec::new());
        let (full, waits) = (std::cell::Cell::new(2), Arc::new(AtomicBool::new(false)));
        let shared = Arc::clone(&waits);
        let (waker, seen) = test_waker::recording(move || shared.load(Relaxed));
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
        run_waiting_for_space(perform, &mut Overwrite(0), &waits, &waker);
        assert_eq!(done.borrow().len(), 3, "what the syncs may have lost is written again");
        assert!(!waits.load(Relaxed));
        assert_eq!(seen.try_iter().collect::<Vec<_>>(), [true, false], "each change wakes the driver");
    }

    #[test]
    fn panic_of_a_job_thread_is_visible_when_it_wakes_the_driver() {
        struct Spoiled;
        impl Drop for Spoiled {
            fn drop(&mut self) {
                panic!("it is spoiled");
            }
        }
        let (dir, (waker, woken)) = (tempfile::tempdir().unwrap(), test_waker::pausing(|| {}));
        let lanes: JobLanes<quorate_core::replica::testing::Tape> =
            JobLanes::start(&Files::open(dir.path()).unwrap(), &waker).unwrap();
        lanes.discard(Garbage::Leftovers(Box::new(Spoiled)));
        let _paused = woken.recv_timeout(test_waker::TIMEOUT).unwrap();
        assert_eq!(crate::panics::panic_message(&*lanes.take_panic().unwrap()), "it is spoiled");
    }

    #[test]
    fn background_job_receives_the_result_of_each_disk_operation() {
        let dir = tempfile::tempdir().unwrap();
        let mut job = Script::default();
        run_job(&Files::open(dir.path()).unwrap(), &mut job);
        assert_eq!(job.0, [Ok(DiskReply::Done), Err(DiskError::NotFound(FileName::Identity))]);
    }
}
