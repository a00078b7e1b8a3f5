//! Scrubbing: reads this node's files in the background, and replaces a damaged file from memory.
//!
//! A node reads its files only when it starts. Damage that arose months earlier would be found at the worst
//! moment, for example after a power cut, when every node starts at once. While the node runs, its memory holds
//! everything that the files do. It therefore needs no peer to repair them, even if all disks are damaged alike.
//!
//! | damaged file | replacement |
//! | --- | --- |
//! | identity, vote | written again |
//! | snapshot | a new snapshot of the state |
//! | segment | closed, and removed once a new snapshot covers it |
//! | spare segment | a new spare |
//!
//! `storage/scrub.rs` does the reading. This file decides when a scrub is due, how fast it runs, and what follows
//! from its findings. A read for a follower that fails is such a finding too.
//!
//! After the files, a scrub reads a [shared database](SharedDatabase). `checkups.rs` acts on its damage.
//!
//! A deleted file cannot wait for the next scrub, because writes to it go on succeeding. So each health report also checks
//! the files' names. A missing directory is not created again, because its volume may have been moved or unmounted.
//! Until the missing files are back, the node is not ready, refuses writes, and puts off its stop.
//!
//! Neither scrubbing nor self-repair changes Raft. Fetching single entries from peers would be faster, but
//! would change elections and the log's format, and would not help a node whose volume is lost.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::ToString;
use alloc::sync::Arc;
use core::mem;

use super::job::Work;
use crate::node::{Action, Actions, Job, Member, Node, Note, Vitals};
use crate::raft::{HardState, Version};
use crate::replica::{self, SharedDatabase, StateMachine};
use crate::rng::Rng;
use crate::storage::{Damage, DiskError, FileName, RemoveFile, RewriteIdentity, Scrub};
use crate::time::Micros;

/// The ratio of resting time to reading time while the node is busy. With 39, a scrub takes a fortieth of the
/// disk's time.
const REST: u64 = 39;

/// The longest rest between two slices, in microseconds. A slice that has waited behind a snapshot would
/// otherwise cause a rest of many minutes.
const MAX_REST: Micros = 250_000;

/// The schedule and the progress of this node's scrubs, and the damage that they have found.
#[derive(Default)]
pub(in crate::node) struct Scrubs {
    /// The time at which the next regular scrub begins. `None` until it has been drawn.
    due_at: Option<Micros>,
    /// The time at which all files were last read, by a scrub or by recovery.
    pub(in crate::node) read_at: Micros,
    /// Whether a further scrub begins as soon as the current one has ended.
    is_asked: bool,
    progress: Progress,
    /// The number of log writes and requests up to the end of the last slice. If it grows, the node is busy.
    activity: u64,
    /// The damaged files that have not been replaced yet.
    damaged: BTreeSet<FileName>,
    is_rewriting_identity: bool,
    is_checking_names: bool,
}

#[derive(Default)]
enum Progress {
    #[default]
    Idle,
    /// A job has been reading the next slice since the given time.
    Reading(Micros),
    Resting(Slice),
}

/// The part of a scrub that comes next.
enum Slice {
    Files(Box<Scrub>),
    Database(DatabaseScrub),
}

/// The job that verifies the next slice of a database.
pub(in crate::node) struct DatabaseScrub {
    database: Arc<dyn SharedDatabase>,
    /// `None` after the last slice.
    position: Option<u64>,
}

impl DatabaseScrub {
    pub(super) fn run(&mut self) {
        self.position = self.position.and_then(|from| self.database.scrub(from));
    }
}

impl Scrubs {
    /// Forgets when the next scrub is due, because the interval has changed.
    pub(in crate::node) fn reschedule(&mut self) {
        self.due_at = None;
    }
}

impl<S: StateMachine> Node<S> {
    /// Asks for a scrub that begins now, or after the scrub that is in progress. Returns the value that
    /// [`Vitals::scrubs`] reaches when that scrub has ended, or `None` if this node is not running.
    pub fn start_scrub(&mut self) -> Option<u64> {
        if !self.is_running() {
            return None;
        }
        self.scrubs.is_asked = true;
        let is_idle = matches!(self.scrubs.progress, Progress::Idle);
        if is_idle {
            self.timers.scrub_at = Some(self.now.mono);
        }
        Some(self.counters.scrubs + 1 + u64::from(!is_idle))
    }

    /// Returns the files that were found damaged, and that have not been replaced yet.
    pub fn damaged_files(&self) -> impl Iterator<Item = FileName> + '_ {
        self.scrubs.damaged.iter().copied()
    }

    /// Runs once a second. Starts a regular scrub if it is due, and goes on replacing damaged files.
    pub(in crate::node) fn housekeep_scrubs(&mut self, out: &mut Actions<S>) {
        for file in self.scrubs.damaged.clone() {
            if self.replace_damaged(file, out) {
                self.note_replaced(file, out);
            }
        }
        let Some(interval) = self.options.scrub_interval.filter(|_| !planted!("files-are-never-scrubbed"))
        else {
            return;
        };
        // Draw the time, so that nodes which started together do not read together.
        let mut rng = Rng::stream(self.config.raft.seed ^ self.scrubs.read_at, self.config.raft.id.0);
        let drawn = self.scrubs.read_at.saturating_add(interval - rng.below(interval / 2 + 1));
        let is_idle = matches!(self.scrubs.progress, Progress::Idle);
        if is_idle && *self.scrubs.due_at.get_or_insert(drawn) <= self.now.mono {
            self.start_scrub();
        }
    }

    /// Starts the job for the next slice of the current scrub, or for the first slice of a requested scrub.
    #[cold]
    pub(in crate::node) fn continue_scrub(&mut self, out: &mut Actions<S>) {
        let (Some(member), Some(identity)) = (&self.member, self.identity) else { return };
        let scrubs = &mut self.scrubs;
        let work = match mem::take(&mut scrubs.progress) {
            Progress::Resting(Slice::Files(scrub)) => Work::Scrub(scrub),
            Progress::Resting(Slice::Database(scrub)) => Work::ScrubDatabase(scrub),
            Progress::Idle if mem::take(&mut scrubs.is_asked) => {
                Work::Scrub(Box::new(member.log.scrub(identity)))
            }
            other => return scrubs.progress = other,
        };
        scrubs.progress = Progress::Reading(self.now.mono);
        out.push(Action::Job(Job::new(work)));
    }

    /// Starts the job that checks whether the files in use still have their names.
    pub(in crate::node) fn check_file_names(&mut self, out: &mut Actions<S>) {
        planted!("deleted-files-go-unnoticed" => return);
        if let (Some(member), Some(identity), true) = (&self.member, self.identity, self.is_running())
            && !mem::replace(&mut self.scrubs.is_checking_names, true)
        {
            out.push(Action::Job(Job::new(Work::CheckNames(Box::new(
                member.log.scrub(identity).of_names(),
            )))));
        }
    }

    pub(in crate::node) fn names_checked(&mut self, check: &mut Scrub, out: &mut Actions<S>) {
        if mem::take(&mut self.scrubs.is_checking_names) {
            self.space.lacks_directory = check.lacks_directory().unwrap_or(self.space.lacks_directory);
            self.take_findings(check, out);
            self.refresh_space();
        }
    }

    fn take_findings(&mut self, scrub: &mut Scrub, out: &mut Actions<S>) {
        for damage in scrub.take_damage() {
            if self.member.as_ref().is_some_and(|it| it.log.still_counts(damage.file, scrub)) {
                self.damage_found(&damage, out);
            }
        }
    }

    /// Handles the end of a slice: acts on the damage that it has found, and schedules the next slice.
    pub(in crate::node) fn scrubbed(&mut self, mut scrub: Box<Scrub>, out: &mut Actions<S>) {
        self.take_findings(&mut scrub, out);
        let next = if scrub.is_done() {
            let database = self.shared_database().filter(|_| !planted!("database-is-not-scrubbed")).cloned();
            database.map(|database| Slice::Database(DatabaseScrub { database, position: Some(0) }))
        } else {
            Some(Slice::Files(scrub))
        };
        self.schedule_slice(next, out);
    }

    pub(in crate::node) fn database_scrubbed(&mut self, scrub: DatabaseScrub, out: &mut Actions<S>) {
        self.schedule_slice(scrub.position.is_some().then_some(Slice::Database(scrub)), out);
    }

    /// Starts the `next` slice after a rest, or ends the scrub.
    fn schedule_slice(&mut self, next: Option<Slice>, out: &mut Actions<S>) {
        let (now, activity) = (self.now.mono, self.counters.log_batches + self.requests.tags_used());
        let is_busy = mem::replace(&mut self.scrubs.activity, activity) != activity;
        let rest = match mem::take(&mut self.scrubs.progress) {
            Progress::Reading(since) if is_busy => (now - since).saturating_mul(REST).min(MAX_REST),
            Progress::Reading(_) | Progress::Idle | Progress::Resting(_) => 0,
        };
        if let Some(next) = next {
            self.scrubs.progress = Progress::Resting(next);
        } else {
            self.counters.scrubs += 1;
            (self.scrubs.read_at, self.scrubs.due_at) = (now, None);
        }
        if rest == 0 {
            self.continue_scrub(out);
        } else {
            self.timers.scrub_at = Some(now.saturating_add(rest));
        }
    }

    /// Records and logs a damaged file, and takes the first step to replace it.
    pub(in crate::node) fn damage_found(&mut self, damage: &Damage, out: &mut Actions<S>) {
        let Damage { file, is_missing, what } = damage;
        let Some(Member { replica, log }) = &mut self.member else { return };
        if self.space.lacks_directory || !self.scrubs.damaged.insert(*file) {
            return;
        }
        self.counters.damaged_files += 1;
        self.space.is_refilling |= *is_missing && !matches!(file, FileName::Spare(_));
        self.watch.note_damage(self.config.raft.id, file.to_string());
        let mut fix = "a snapshot from memory replaces it";
        match (file, replica.raft().status()) {
            (FileName::Identity, _) => fix = "it is written again",
            (FileName::Vote, status) => {
                fix = "it is written again";
                let batch = log.rewrite_vote(HardState { term: status.term, vote: status.vote }, *is_missing);
                self.disk.submit(batch, None, out);
            }
            (FileName::Snapshot { .. }, status) => {
                log.condemn(*file);
                self.inbox
                    .extend(status.snapshot.map(|snapshot| replica::Event::SnapshotUnreadable { snapshot }));
            }
            (FileName::Spare(number), _) => {
                fix = "a new spare replaces it";
                log.drop_spare(*number);
                out.push(Action::Job(Job::new(Work::Remove { file: *file, remove: RemoveFile::new(*file) })));
            }
            _ => log.condemn(*file),
        }
        out.warn(format!("{file} {what}; {fix}; check this disk"));
        self.replace_damaged(*file, out);
    }

    /// Takes the next step to replace the damaged `file`. Returns `true` once a restart would not meet the
    /// damage.
    fn replace_damaged(&mut self, file: FileName, out: &mut Actions<S>) -> bool {
        let (Some(Member { replica, log }), Some(identity)) = (&mut self.member, self.identity) else {
            return false;
        };
        match file {
            FileName::Identity => {
                if !mem::replace(&mut self.scrubs.is_rewriting_identity, true) {
                    let rewrite = RewriteIdentity::new(identity, replica.version() != Version::FIRST);
                    out.push(Action::Job(Job::new(Work::RewriteIdentity(rewrite))));
                }
                false
            }
            FileName::Segment(number) => {
                let Some(needed) = log.abandon_segment(number) else { return true };
                let covered = replica.raft().status().snapshot.map_or(0, |it| it.last.index);
                if covered < needed && needed <= replica.applied().index && replica.may_save() {
                    self.inbox.push(replica::Event::TakeSnapshot);
                }
                false
            }
            FileName::Snapshot { .. } => {
                // The replica saves the new snapshot by itself. An idle replica needs a step to retry a failure.
                self.timers.replica_woken = true;
                let is_untold =
                    self.inbox.iter().any(|it| matches!(it, replica::Event::SnapshotUnreadable { .. }));
                !is_untold && !replica.raft().needs_snapshot() && log.is_settled()
            }
            _ => log.is_settled(),
        }
    }

    /// Handles the result of writing the identity again. After a failure, the next housekeeping tries again.
    pub(in crate::node) fn identity_rewritten(
        &mut self,
        outcome: Result<(), DiskError>,
        out: &mut Actions<S>,
    ) {
        self.scrubs.is_rewriting_identity = false;
        match outcome {
            Ok(()) => self.note_replaced(FileName::Identity, out),
            Err(error) => self.notices.warn_once(format!("could not write the identity again: {error}"), out),
        }
    }

    fn note_replaced(&mut self, file: FileName, out: &mut Actions<S>) {
        self.scrubs.damaged.remove(&file);
        self.space.is_refilling &= !self.scrubs.damaged.is_empty();
        self.refresh_space();
        out.push(Action::Note(Note(format!("the damaged file {file} has been replaced"))));
    }

    /// Fills in the fields of this node's health report that describe its scrubs.
    pub(in crate::node) fn report_scrubs(&self, own: &mut Vitals) {
        own.damaged_files = self.damaged_files().map(|file| file.to_string()).collect();
        (own.scrubs, own.scrub_age_us) =
            (self.counters.scrubs, self.now.mono.saturating_sub(self.scrubs.read_at));
    }
}
