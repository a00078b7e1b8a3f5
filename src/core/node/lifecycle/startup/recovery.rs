//! Reads the data directory at a start, and loads the state that it holds.
//!
//! An existing directory goes through these stages:
//!
//! 1. Recovery verifies the directory (`recovered`), while another job loads the newest snapshot
//!    (`loaded_early`).
//! 2. If the early load did not produce the snapshot that the log needs, a job loads that snapshot (`loaded`).
//! 3. If the log was too long to keep in memory, a job applies its beginning (`reapplied`).
//! 4. A job repairs what a crash left behind (`repaired`).
//!
//! A node whose state is on disk first reads the database's records (`database.rs`). In place of stages 2 and 3, it
//! compares them with the log (`fit_database`).

use alloc::format;
use alloc::string::ToString;

use super::{Startup, State};
use crate::node::files::database::home;
use crate::node::files::job::Work;
use crate::node::repair::is_only_voter;
use crate::node::{Action, Actions, Fault, Job, Node};
use crate::raft::{Recovered, SnapshotMeta};
use crate::replica::{Range, Replay, ReplicaRestorer, RestoreError, Restored, Start, StateMachine};
use crate::storage::{
    DiskError, EarlyLoad, FileName, Identity, LoadError, LoadSnapshot, LogWriter, Mend, OpenError, Opened,
    ReadPromises, Reapply, ReapplyError, Recovery,
};

/// The bytes at the end of the log that a start keeps in memory. It applies the earlier entries while it reads them.
const KEPT_LOG: u64 = 4 << 20;

impl<S: StateMachine> Startup<S> {
    /// Starts the job that repairs what a crash left in the data directory. The directory has passed every
    /// check by now, so it is safe to modify.
    fn repair(&mut self, recovered: Recovered, state: State<S>, mend: Mend, out: &mut Actions<S>) {
        self.repairing = Some((recovered, state));
        out.push(Action::Job(Job::new(Work::Mend(mend))));
    }
}

impl<S: StateMachine> Node<S> {
    /// Starts the jobs that read the data directory.
    pub(in crate::node) fn open_directory(&self, out: &mut Actions<S>) {
        let config = &self.config;
        let kept = config.snapshot_log_bytes.map_or(KEPT_LOG, |it| KEPT_LOG.min(it / 4)) as usize;
        // Checkpoints are frequent, so the log after the last checkpoint fits into memory.
        let kept = if self.has_database() { usize::MAX } else { kept.max(config.raft.trailing_bytes) };
        let recovery = Recovery::new(config.storage()).keeping(kept);
        if S::PROGRAM.is_some() {
            out.push(Action::Job(Job::new(Work::ReadResults(Default::default()))));
        }
        out.push(Action::Job(Job::new(Work::Recover(recovery))));
        out.push(Action::Job(Job::new(Work::ReadPromises(ReadPromises::new()))));
        if !self.has_database() {
            out.push(Action::Job(Job::new(Work::LoadEarly(EarlyLoad::new(ReplicaRestorer::new())))));
        }
    }

    /// Handles the result of recovery. An empty directory enters cluster formation, an existing directory goes
    /// on to load its state, and an error halts the node.
    pub(in crate::node) fn recovered(&mut self, opened: Result<Opened, OpenError>, out: &mut Actions<S>) {
        if let Some(Err(why)) = S::PROGRAM.map(|it| (it.check_state)(self.supervisor)) {
            return self.fault = Some(Fault::Directory(why));
        }
        match opened {
            Err(OpenError::Disk(error)) => self.fault = Some(Fault::Disk(error)),
            Err(error) if error.is_loss() && self.may_replace_database(None) => {
                self.apply_on_trial(error.finding(), out)
            }
            Err(error) if error.is_loss() && self.has_database() => {
                let text = self.options.advice.explain(&error);
                self.fault = Some(Fault::Directory(format!(
                    "{text}; an empty directory needs a new database, and self-repair a new one or the node's own"
                )));
            }
            Err(error) if error.is_loss() => {
                self.lose_disk(error.finding(), Fault::Directory(self.options.advice.explain(&error)))
            }
            Err(error) => self.fault = Some(Fault::Directory(self.options.advice.explain(&error))),
            Ok(Opened::Unformed(identity)) => {
                if let Some(Err(text)) = self.startup.database.as_ref().map(|it| it.fits_empty_directory()) {
                    if !self.may_replace_database(None) {
                        return self.fault = Some(Fault::Directory(text));
                    }
                    self.await_own_cluster("the data directory is empty, but the database has data", out);
                }
                self.begin_forming(identity, out);
            }
            Ok(Opened::Formed { identity, recovered, mut mend, notes }) => {
                let has_new_state = self.startup.database.as_ref().is_some_and(|it| it.is_new());
                match mend.verdict.filter(|_| !planted!("restart-forgets-a-verdict")) {
                    Some(FileName::Diverged { .. }) if has_new_state => mend.lift_verdict(),
                    Some(verdict) => return self.fault = Some(self.fault_of(verdict)),
                    None => {}
                }
                for note in notes {
                    out.warn(note);
                }
                self.identity = Some(identity);
                if self.has_database() {
                    return self.fit_database(&identity, recovered, mend, out);
                }
                self.startup.loading = Some((recovered, mend));
                self.load_state(out);
            }
        }
    }

    /// Compares the state on disk with the recovered log. If they do not fit, the node halts or repairs itself.
    /// If the database must import the log's snapshot, starts a job that verifies the file first.
    fn fit_database(&mut self, identity: &Identity, recovered: Recovered, mend: Mend, out: &mut Actions<S>) {
        let Some(database) = &self.startup.database else { return };
        let repairs =
            self.may_replace_database(identity.cluster) && !is_only_voter(identity.node, &recovered);
        match (database.plan(home(identity), &recovered, repairs), recovered.snapshot.clone()) {
            (Err(misfit), _) if repairs => self.apply_on_trial(misfit.finding, out),
            (Err(misfit), _) => self.fault = Some(Fault::Directory(misfit.message())),
            (Ok(Start::Import), Some(snapshot)) => {
                self.load_snapshot(identity, snapshot, (recovered, mend), out)
            }
            (Ok(Start::Import | Start::Resume), _) => {
                self.startup.repair(recovered, State::Snapshot(None), mend, out)
            }
        }
    }

    /// Starts the job that loads `snapshot`, and keeps what recovery has `found` until the job ends.
    fn load_snapshot(
        &mut self,
        identity: &Identity,
        snapshot: SnapshotMeta,
        found: (Recovered, Mend),
        out: &mut Actions<S>,
    ) {
        let file = FileName::snapshot(snapshot.id.last);
        let load = LoadSnapshot::new(identity, snapshot, file, self.restorer());
        self.startup.loading = Some(found);
        out.push(Action::Job(Job::new(Work::Load(load))));
    }

    /// Handles the end of the job that loads the newest snapshot in parallel with recovery. The job may or may
    /// not have found a usable snapshot.
    pub(in crate::node) fn loaded_early(
        &mut self,
        early: EarlyLoad<ReplicaRestorer<S>>,
        out: &mut Actions<S>,
    ) {
        self.startup.early = Some(early);
        self.load_state(out);
    }

    /// Obtains the snapshot state on which the recovered log builds. Uses the result of the early load if it is
    /// the right snapshot, and starts a load job otherwise. Does nothing until both recovery and the early load
    /// have ended.
    fn load_state(&mut self, out: &mut Actions<S>) {
        let Startup { loading, early, .. } = &mut self.startup;
        let Some((recovered, mend)) = loading.take_if(|_| early.is_some()) else { return };
        let (Some(early), Some(identity)) = (early.take(), self.identity) else { return };
        let Some(snapshot) = recovered.snapshot.clone() else {
            return self.apply_skipped(recovered, None, mend, out);
        };
        if let Some(restored) = early.take(&identity, &snapshot) {
            return self.apply_skipped(recovered, Some(restored), mend, out);
        }
        // The early load did not produce the snapshot that the log refers to. Either that snapshot is
        // unreadable, and this job will report why, or the node crashed after saving a newer snapshot but
        // before the log referred to it.
        self.load_snapshot(&identity, snapshot, (recovered, mend), out);
    }

    /// Handles the result of loading the snapshot that recovery found. If the snapshot cannot be loaded, the
    /// node halts.
    pub(in crate::node) fn loaded(&mut self, loaded: Result<Restored<S>, LoadError>, out: &mut Actions<S>) {
        let Some((recovered, mend)) = self.startup.loading.take() else { return };
        match loaded {
            Ok(restored) => self.apply_skipped(recovered, Some(restored), mend, out),
            Err(LoadError::Disk(error @ DiskError::Io(..))) => self.fault = Some(Fault::Disk(error)),
            Err(LoadError::Restore(RestoreError::Version(_))) => {
                self.fault = Some(Fault::Raft(crate::raft::Fault::Outdated { version: None }));
            }
            Err(LoadError::Restore(error)) => {
                self.fault = Some(Fault::Directory(format!(
                    "the snapshot file is intact, but this build cannot load it: {error}; nothing was changed; start \
                     the build that wrote it, or correct this build: a new field needs #[serde(default)], and an old \
                     field must stay. To go back to an older build, first start and stop the newer one with skip_serializing_if \
                     on its new field"
                )));
            }
            Err(error @ LoadError::InDatabase) => self.fault = Some(Fault::Directory(error.to_string())),
            Err(error) => {
                let (id, finding) =
                    (self.config.raft.id, format!("the snapshot before the log cannot be loaded: {error}"));
                self.fault = Some(Fault::Directory(format!(
                    "{finding}; remove node {id} from the cluster and add it again with an empty directory"
                )));
                if error.is_loss() {
                    self.note_loss(finding);
                }
            }
        }
    }

    /// Continues the startup once the snapshot is loaded. If recovery did not keep the beginning of the log in
    /// memory, starts a job that applies those entries. Otherwise starts the repair job.
    fn apply_skipped(
        &mut self,
        recovered: Recovered,
        restored: Option<Restored<S>>,
        mut mend: Mend,
        out: &mut Actions<S>,
    ) {
        let Some(skipped) = mend.skipped.take() else {
            return self.startup.repair(recovered, State::Snapshot(restored), mend, out);
        };
        let snapshot = recovered.snapshot.as_ref();
        let configuration = snapshot.map(|it| it.configuration.clone()).unwrap_or_default();
        match Replay::new(snapshot, restored) {
            Ok(replay) => {
                let last = recovered.entries.last_id().map_or(skipped.last, |it| it.index);
                let recheck = self.begin_recheck(Range { after: replay.applied().index, last });
                let job = Reapply::new(skipped, replay, configuration, recheck, self.memory_budget.limit);
                out.push(Action::Job(Job::new(Work::Reapply(job))))
            }
            Err(error) => self.fault = Some(Fault::Directory(error.to_string())),
        }
        self.startup.loading = Some((recovered, mend));
    }

    /// Handles the result of applying the beginning of a long log, and starts the repair job.
    pub(in crate::node) fn reapplied(&mut self, job: Reapply<S>, out: &mut Actions<S>) {
        let Some((recovered, mend)) = self.startup.loading.take() else { return };
        let entry = job.replay().refused_entry();
        match job.take() {
            Ok(replayed) => self.startup.repair(recovered, State::Replayed(replayed), mend, out),
            Err(ReapplyError::Log(error)) => self.recovered(Err(error), out),
            Err(ReapplyError::Entry(fault)) => self.halt_at_entry(fault, entry, out),
        }
    }

    /// Handles the result of the repair job. On success the directory looks as it would after a clean shutdown,
    /// and the replica starts.
    pub(in crate::node) fn repaired(&mut self, log: Result<LogWriter, DiskError>, out: &mut Actions<S>) {
        let Some((recovered, state)) = self.startup.repairing.take() else { return };
        match log {
            Ok(log) => self.start_replica(recovered, state, log, out),
            Err(error) => self.fault = Some(Fault::Disk(error)),
        }
    }
}
