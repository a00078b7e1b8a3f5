//! All disk threads of a node as one value: actions go in, and events come out.

use std::task::Waker;
use std::{io, panic, slice};

use quorate_core::node::{Action, Event, Node};
use quorate_core::replica::StateMachine;

use crate::Files;
use crate::job_lane::JobLanes;
use crate::log_lane::{LogLane, written_bytes};

/// The threads that do the disk work of one node. Only [`join`](Self::join) blocks.
///
/// There are five: for the log, for short jobs, for snapshots, for freeing memory, and for freeing the
/// space of old files. After this value is dropped, they finish the work that they were given, and end.
/// The directory stays locked until then.
///
/// A full disk does not halt the node. The log waits for space, and the node refuses writes meanwhile.
#[derive(Debug)]
pub struct Lanes<S: StateMachine> {
    log: LogLane,
    jobs: JobLanes<S>,
    /// Whether the node was told that the disk is full.
    is_full: bool,
}

impl<S: StateMachine> Lanes<S> {
    /// Starts the threads. They wake `waker` whenever [`collect`](Self::collect) has something new.
    ///
    /// # Errors
    ///
    /// The system refuses to start a thread.
    pub fn start(files: &Files, waker: &Waker) -> io::Result<Self> {
        let log = LogLane::start(files.clone(), waker.clone())?;
        Ok(Self { log, jobs: JobLanes::start(files, waker)?, is_full: false })
    }

    /// Takes an [`Action::Log`], [`Action::Job`] or [`Action::Discard`], and returns any other action.
    #[inline]
    pub fn perform(&mut self, action: Action<S>) -> Option<Action<S>> {
        match action {
            Action::Log(batch) => {
                self.jobs.logged(written_bytes(slice::from_ref(&batch)));
                self.jobs.served();
                self.log.submit(batch);
            }
            Action::Job(job) => self.jobs.submit(job),
            Action::Discard(garbage) => self.jobs.discard(garbage),
            other => return Some(other),
        }
        None
    }

    /// Adds the events of all finished work to `events`. Call this before each step of the node.
    ///
    /// The threads also learn from `node` whether their background work has become urgent.
    ///
    /// # Panics
    ///
    /// If a thread has panicked. When the state machine panics while it writes or reads a snapshot, this
    /// call continues that panic, with its message.
    pub fn collect(&mut self, node: &Node<S>, events: &mut Vec<Event<S>>) {
        if let Some(cause) = self.jobs.take_panic() {
            panic::resume_unwind(cause);
        }
        assert!(self.log.is_alive(), "the thread that writes the log has ended");
        self.jobs.press(node.is_spare_pressing(), node.is_snapshot_pressing());
        while let Some(done) = self.log.try_next() {
            events.push(Event::DiskDone { batch: done.batch, result: done.result });
        }
        while let Some(report) = self.jobs.try_next_report() {
            events.push(Event::JobDone(*report.job));
            events.extend(report.free_bytes.map(Event::DiskFree));
        }
        let is_full = self.log.is_full() || self.jobs.wait_for_room();
        if is_full != self.is_full {
            self.is_full = is_full;
            events.push(Event::DiskRoom(!is_full));
        }
    }

    /// Blocks until the threads have finished their work and ended. They no longer keep the directory locked
    /// afterwards. With a disk that hangs, this call hangs too.
    pub fn join(self) {
        self.log.join();
        self.jobs.join();
    }

    /// How many times the log was synced so far.
    pub fn log_syncs(&self) -> u64 {
        self.log.times().count()
    }
}
