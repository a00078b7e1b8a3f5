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
use alloc::vec::Vec;
use core::mem;

use super::Files;
use super::job::Work;
use crate::node::context::{Context, Situation};
use crate::node::{Counters, Member, Vitals};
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
pub(super) struct Scrubs {
    /// The time at which the next regular scrub begins. `None` until it has been drawn.
    due_at: Option<Micros>,
    /// The time at which all files were last read, by a scrub or by recovery.
    pub(super) read_at: Micros,
    /// Whether a further scrub begins as soon as the current one has ended.
    is_asked: bool,
    progress: Progress,
    /// The number of log writes and requests up to the end of the last slice. If it grows, the node is busy.
    activity: u64,
    /// The damaged files that have not been replaced yet.
    damaged: BTreeSet<FileName>,
    /// The damaged files that the node has not put into its health report yet.
    unreported: Vec<FileName>,
    /// The time at which a scrub begins, or goes on after a rest.
    pub(super) slice_at: Option<Micros>,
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

impl<S: StateMachine> Files<S> {
    /// Asks for a scrub that begins now, or after the scrub that is in progress. Returns the value that
    /// [`Vitals::scrubs`] reaches when that scrub has ended, or `None` if this node is not running.
    pub(in crate::node) fn start_scrub(&mut self, cx: &mut Context<'_, S>) -> Option<u64> {
        if !cx.node.is_running() {
            return None;
        }
        self.scrubs.is_asked = true;
        let is_idle = matches!(self.scrubs.progress, Progress::Idle);
        if is_idle {
            self.scrubs.slice_at = Some(cx.node.now.mono);
        }
        Some(cx.out.counters.scrubs + 1 + u64::from(!is_idle))
    }

    /// Forgets when the next scrub is due, because the interval has changed.
    pub(in crate::node) fn reschedule_scrubs(&mut self) {
        self.scrubs.due_at = None;
    }

    /// Returns the time at which the next slice of a scrub is due.
    #[inline]
    pub(in crate::node) fn next_slice_at(&self) -> Option<Micros> {
        self.scrubs.slice_at
    }

    /// Starts the next slice of a scrub if it is due.
    pub(in crate::node) fn wake_scrub(&mut self, cx: &mut Context<'_, S>) {
        if self.scrubs.slice_at.take_if(|at| *at <= cx.node.now.mono).is_some() {
            self.continue_scrub(cx);
        }
    }

    /// Returns the files that were found damaged since the last call.
    pub(in crate::node) fn take_new_damage(&mut self) -> Vec<FileName> {
        mem::take(&mut self.scrubs.unreported)
    }

    /// Returns the files that were found damaged, and that have not been replaced yet.
    pub(in crate::node) fn damaged_files(&self) -> impl Iterator<Item = FileName> + '_ {
        self.scrubs.damaged.iter().copied()
    }

    /// Runs once a second. Starts a regular scrub if it is due, and goes on replacing damaged files.
    pub(in crate::node) fn housekeep_scrubs(&mut self, cx: &mut Context<'_, S>) {
        for file in self.scrubs.damaged.clone() {
            if self.replace_damaged(file, cx) {
                self.note_replaced(file, cx);
            }
        }
        let Some(interval) = cx.node.options.scrub_interval.filter(|_| !planted!("files-are-never-scrubbed"))
        else {
            return;
        };
        // Draw the time, so that nodes which started together do not read together.
        let mut rng = Rng::stream(cx.node.config.raft.seed ^ self.scrubs.read_at, cx.node.id().0);
        let drawn = self.scrubs.read_at.saturating_add(interval - rng.below(interval / 2 + 1));
        let is_idle = matches!(self.scrubs.progress, Progress::Idle);
        if is_idle && *self.scrubs.due_at.get_or_insert(drawn) <= cx.node.now.mono {
            self.start_scrub(cx);
        }
    }

    /// Starts the job for the next slice of the current scrub, or for the first slice of a requested scrub.
    #[cold]
    pub(in crate::node) fn continue_scrub(&mut self, cx: &mut Context<'_, S>) {
        let (Some(member), Some(identity)) = (&cx.member, cx.node.identity) else { return };
        let scrubs = &mut self.scrubs;
        let work = match mem::take(&mut scrubs.progress) {
            Progress::Resting(Slice::Files(scrub)) => Work::Scrub(scrub),
            Progress::Resting(Slice::Database(scrub)) => Work::ScrubDatabase(scrub),
            Progress::Idle if mem::take(&mut scrubs.is_asked) => {
                Work::Scrub(Box::new(member.log.scrub(identity)))
            }
            other => return scrubs.progress = other,
        };
        scrubs.progress = Progress::Reading(cx.node.now.mono);
        cx.out.start(work);
    }

    /// Starts the job that checks whether the files in use still have their names.
    pub(in crate::node) fn check_file_names(&mut self, cx: &mut Context<'_, S>) {
        planted!("deleted-files-go-unnoticed" => return);
        if let (Some(member), Some(identity), true) = (&cx.member, cx.node.identity, cx.node.is_running())
            && !mem::replace(&mut self.scrubs.is_checking_names, true)
        {
            cx.out.start(Work::CheckNames(Box::new(member.log.scrub(identity).of_names())));
        }
    }

    pub(in crate::node) fn names_checked(&mut self, check: &mut Scrub, cx: &mut Context<'_, S>) {
        if mem::take(&mut self.scrubs.is_checking_names) {
            self.space.lacks_directory = check.lacks_directory().unwrap_or(self.space.lacks_directory);
            self.take_findings(check, cx);
            self.refresh_space(cx);
        }
    }

    fn take_findings(&mut self, scrub: &mut Scrub, cx: &mut Context<'_, S>) {
        for damage in scrub.take_damage() {
            if cx.member.as_ref().is_some_and(|it| it.log.still_counts(damage.file, scrub)) {
                self.damage_found(&damage, cx);
            }
        }
    }

    /// Handles the end of a slice: acts on the damage that it has found, and schedules the next slice.
    pub(in crate::node) fn scrubbed(&mut self, mut scrub: Box<Scrub>, cx: &mut Context<'_, S>) {
        self.take_findings(&mut scrub, cx);
        let next = if scrub.is_done() {
            let database = self.shared_database().filter(|_| !planted!("database-is-not-scrubbed")).cloned();
            database.map(|database| Slice::Database(DatabaseScrub { database, position: Some(0) }))
        } else {
            Some(Slice::Files(scrub))
        };
        self.schedule_slice(next, cx);
    }

    pub(in crate::node) fn database_scrubbed(&mut self, scrub: DatabaseScrub, cx: &mut Context<'_, S>) {
        self.schedule_slice(scrub.position.is_some().then_some(Slice::Database(scrub)), cx);
    }

    /// Starts the `next` slice after a rest, or ends the scrub.
    fn schedule_slice(&mut self, next: Option<Slice>, cx: &mut Context<'_, S>) {
        let (now, activity) = (cx.node.now.mono, cx.out.counters.log_batches + cx.out.tags_used());
        let is_busy = mem::replace(&mut self.scrubs.activity, activity) != activity;
        let rest = match mem::take(&mut self.scrubs.progress) {
            Progress::Reading(since) if is_busy => (now - since).saturating_mul(REST).min(MAX_REST),
            Progress::Reading(_) | Progress::Idle | Progress::Resting(_) => 0,
        };
        if let Some(next) = next {
            self.scrubs.progress = Progress::Resting(next);
        } else {
            cx.out.counters.scrubs += 1;
            (self.scrubs.read_at, self.scrubs.due_at) = (now, None);
        }
        if rest == 0 {
            self.continue_scrub(cx);
        } else {
            self.scrubs.slice_at = Some(now.saturating_add(rest));
        }
    }

    /// Records and logs a damaged file, and takes the first step to replace it.
    pub(in crate::node) fn damage_found(&mut self, damage: &Damage, cx: &mut Context<'_, S>) {
        let Damage { file, is_missing, what } = damage;
        let Some(Member { replica, log }) = &mut cx.member else { return };
        if self.space.lacks_directory || !self.scrubs.damaged.insert(*file) {
            return;
        }
        cx.out.counters.damaged_files += 1;
        self.space.is_refilling |= *is_missing && !matches!(file, FileName::Spare(_));
        self.scrubs.unreported.push(*file);
        let mut fix = "a snapshot from memory replaces it";
        match (file, replica.raft().status()) {
            (FileName::Identity, _) => fix = "it is written again",
            (FileName::Vote, status) => {
                fix = "it is written again";
                let batch = log.rewrite_vote(HardState { term: status.term, vote: status.vote }, *is_missing);
                self.disk.submit(batch, None, cx.out);
            }
            (FileName::Snapshot { .. }, status) => {
                log.condemn(*file);
                cx.out
                    .inbox
                    .extend(status.snapshot.map(|snapshot| replica::Event::SnapshotUnreadable { snapshot }));
            }
            (FileName::Spare(number), _) => {
                fix = "a new spare replaces it";
                log.drop_spare(*number);
                cx.out.start(Work::Remove { file: *file, remove: RemoveFile::new(*file) });
            }
            _ => log.condemn(*file),
        }
        cx.out.warn(format!("{file} {what}; {fix}; check this disk"));
        self.replace_damaged(*file, cx);
    }

    /// Takes the next step to replace the damaged `file`. Returns `true` once a restart would not meet the
    /// damage.
    fn replace_damaged(&mut self, file: FileName, cx: &mut Context<'_, S>) -> bool {
        let (Some(Member { replica, log }), Some(identity)) = (&mut cx.member, cx.node.identity) else {
            return false;
        };
        match file {
            FileName::Identity => {
                if !mem::replace(&mut self.scrubs.is_rewriting_identity, true) {
                    let rewrite = RewriteIdentity::new(identity, replica.version() != Version::FIRST);
                    cx.out.start(Work::RewriteIdentity(rewrite));
                }
                false
            }
            FileName::Segment(number) => {
                let Some(needed) = log.abandon_segment(number) else { return true };
                let covered = replica.raft().status().snapshot.map_or(0, |it| it.last.index);
                if covered < needed && needed <= replica.applied().index && replica.may_save() {
                    cx.out.inbox.push(replica::Event::TakeSnapshot);
                }
                false
            }
            FileName::Snapshot { .. } => {
                // The replica saves the new snapshot by itself. An idle replica needs a step to retry a failure.
                cx.out.replica_woken = true;
                let is_untold =
                    cx.out.inbox.iter().any(|it| matches!(it, replica::Event::SnapshotUnreadable { .. }));
                !is_untold && !replica.raft().needs_snapshot() && log.is_settled()
            }
            _ => log.is_settled(),
        }
    }

    /// Handles the result of writing the identity again. After a failure, the next housekeeping tries again.
    pub(in crate::node) fn identity_rewritten(
        &mut self,
        outcome: Result<(), DiskError>,
        cx: &mut Context<'_, S>,
    ) {
        self.scrubs.is_rewriting_identity = false;
        match outcome {
            Ok(()) => self.note_replaced(FileName::Identity, cx),
            Err(error) => cx.out.warn_once(format!("could not write the identity again: {error}")),
        }
    }

    fn note_replaced(&mut self, file: FileName, cx: &mut Context<'_, S>) {
        self.scrubs.damaged.remove(&file);
        self.space.is_refilling &= !self.scrubs.damaged.is_empty();
        self.refresh_space(cx);
        cx.out.note(format!("the damaged file {file} has been replaced"));
    }

    /// Fills in the fields of this node's health report that describe its scrubs.
    pub(in crate::node) fn report_scrubs(&self, own: &mut Vitals, counters: &Counters, node: &Situation) {
        own.damaged_files = self.damaged_files().map(|file| file.to_string()).collect();
        own.scrubs = counters.scrubs;
        own.scrub_age_us = node.now.mono.saturating_sub(self.scrubs.read_at);
    }
}
