//! The threads of a driver beside the node's own: one for the log, one for each class of jobs, and one for tasks.
//! Each performs one disk operation at a time, so that a crash can fall within any operation or between any two.

use std::collections::BTreeMap;

use quorate_core::internal::sim_parts::disk::Disk;
use quorate_core::internal::sim_parts::lanes::{JobLane, LogLane};
use quorate_core::node::{Event, Job};
use quorate_core::replica::{StateMachine, Task};
use quorate_core::rng::Rng;
use quorate_core::storage::{DiskBatch, DiskError, DiskOp, DiskReply};
use quorate_core::time::Micros;

use super::agenda::Agenda;
use crate::MS;
use crate::program::timed;

/// The time after which a thread tries again on a full disk.
const RETRY: Micros = 100 * MS;

/// A host's disk, and the faults that only delay its operations.
#[derive(Default)]
pub struct Drive {
    pub disk: Disk,
    /// No operation ends before this time.
    pub hangs_until: Micros,
    /// Until this time even overwriting the log needs space that is not there, as on a copy-on-write file system.
    pub log_is_full_until: Micros,
    /// The time that each fsync takes longer, as on a cloud volume.
    pub slow_sync: Micros,
    /// The name of a job whose end is reported a tenth of a second late.
    pub slow_job: &'static str,
}

impl Drive {
    /// Draws the time at which an operation ends that begins at `now`.
    fn end_of(&self, op: Option<&DiskOp>, now: Micros, rng: &mut Rng) -> Micros {
        match op {
            None => now,
            Some(DiskOp::Sync { .. } | DiskOp::SyncDirectory) => {
                self.hangs_until.max(now + self.slow_sync + 150 + rng.below(600))
            }
            Some(_) => self.hangs_until.max(now + 10 + rng.below(40)),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Pace(usize),
    Queries(usize),
}

enum Due<S: StateMachine> {
    Log,
    Jobs(Class),
    Report(Event<S>),
}

pub struct Threads<S: StateMachine> {
    agenda: Agenda<Due<S>>,
    log: LogLane,
    is_log_busy: bool,
    /// The lanes that have work.
    jobs: BTreeMap<Class, JobLane<S>>,
    is_log_waiting: bool,
}

impl<S: StateMachine> Threads<S> {
    pub fn new() -> Self {
        Self {
            agenda: Agenda::new(),
            log: LogLane::default(),
            is_log_busy: false,
            jobs: BTreeMap::new(),
            is_log_waiting: false,
        }
    }

    pub fn write(&mut self, now: Micros, batch: DiskBatch) {
        self.log.push(batch);
        if !self.is_log_busy {
            self.is_log_busy = true;
            self.agenda.push(now, Due::Log);
        }
    }

    pub fn begin_job(&mut self, now: Micros, job: Job<S>) {
        let class = job.query_lane().map_or(Class::Pace(job.pace() as usize), Class::Queries);
        if !self.jobs.contains_key(&class) {
            self.agenda.push(now, Due::Jobs(class));
        }
        self.jobs.entry(class).or_default().push(job);
    }

    pub fn run_task(&mut self, now: Micros, task: Task<S>) {
        let (done, time) = timed(|| task.run());
        self.agenda.push(now + time, Due::Report(Event::TaskDone(done)));
    }

    pub fn next_at(&self) -> Option<Micros> {
        self.agenda.next_at()
    }

    /// Does the next work that is due, and returns its event for the node, if any.
    pub fn work(&mut self, now: Micros, drive: &mut Drive, rng: &mut Rng) -> Option<Event<S>> {
        match self.agenda.pop()? {
            Due::Log => self.advance_log(now, drive, rng),
            Due::Jobs(class) => self.advance_jobs(class, now, drive, rng),
            Due::Report(event) => return Some(event),
        }
        None
    }

    /// Returns the operations that have begun and not ended, with the log's first.
    pub fn operations(&self) -> impl Iterator<Item = &DiskOp> {
        self.log.op().into_iter().chain(self.jobs.values().filter_map(JobLane::op))
    }

    fn advance_log(&mut self, now: Micros, drive: &mut Drive, rng: &mut Rng) {
        let result = match self.log.op() {
            Some(DiskOp::WriteAt { file, .. }) if now < drive.log_is_full_until => {
                Err(DiskError::NoSpace(*file))
            }
            Some(op) => drive.disk.perform(op, rng),
            None => Ok(DiskReply::Done),
        };
        let is_full = matches!(result, Err(DiskError::NoSpace(_)));
        if is_full != self.is_log_waiting {
            self.is_log_waiting = is_full;
            self.agenda.push(now, Due::Report(Event::DiskRoom(!is_full)));
        }
        if is_full {
            return self.agenda.push(now + RETRY, Due::Log);
        }
        for (batch, result) in self.log.ended(result) {
            self.agenda.push(now, Due::Report(Event::DiskDone { batch, result }));
        }
        self.is_log_busy = self.log.start(rng);
        if self.is_log_busy {
            self.agenda.push(drive.end_of(self.log.op(), now, rng), Due::Log);
        }
    }

    fn advance_jobs(&mut self, class: Class, now: Micros, drive: &mut Drive, rng: &mut Rng) {
        let lane = self.jobs.get_mut(&class).expect("the lane has work");
        let result = lane.op().map(|op| drive.disk.perform(op, rng));
        let mut done = Vec::new();
        let (is_busy, mut time) = timed(|| lane.advance(result, &mut done));
        if done.iter().any(|it| it.name() == drive.slow_job) {
            time += 100 * MS;
        }
        if !is_busy && done.is_empty() {
            self.jobs.remove(&class);
            return;
        }
        for job in done {
            let free = drive.disk.free().unwrap_or(1 << 36);
            self.agenda.push(now + time, Due::Report(Event::JobDone(job)));
            self.agenda.push(now + time, Due::Report(Event::DiskFree(free)));
        }
        self.agenda.push(drive.end_of(lane.op(), now + time, rng), Due::Jobs(class));
    }
}
