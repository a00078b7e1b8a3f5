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

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};

use super::{Startup, State};
use crate::node::context::{Context, Scene};
use crate::node::files::database::home;
use crate::node::files::job::Work;
use crate::node::outbox::Outbox;
use crate::node::repair::is_only_voter;
use crate::node::{Fault, Job};
use crate::raft::{self, Recovered, SnapshotMeta};
use crate::replica::{
    Handed, Imported, Range, Recheck, Replay, ReplicaRestorer, RestoreError, Restored, Start, StateError,
    StateMachine,
};
use crate::storage::{
    ClusterId, DiskError, EarlyLoad, FileName, Identity, LoadError, LoadSnapshot, OpenError, ReadPromises,
    Reapply, ReapplyError, Recovery, RepairLog,
};

/// The bytes at the end of the log that a start keeps in memory. It applies the earlier entries while it reads them.
const KEPT_LOG: u64 = 4 << 20;

impl<S: StateMachine> Startup<S> {
    /// Starts the job that repairs what a crash left in the data directory. The directory has passed every
    /// check by now, so it is safe to modify.
    fn repair(&mut self, recovered: Recovered, state: State<S>, repair_log: RepairLog, out: &mut Outbox<S>) {
        self.repairing = Some((recovered, state));
        out.start(Work::RepairLog(repair_log));
    }

    /// Handles the end of the job that reads the database's records, and goes on with the data directory.
    pub(in crate::node) fn records_read(
        &mut self,
        database: Handed<S>,
        read: Result<(), StateError>,
        cx: &mut Context<'_, S>,
    ) {
        match read {
            Err(error) => cx.out.halt(Fault::State(error.to_string())),
            Ok(()) if database.is_too_new() => {
                cx.out.halt(Fault::Raft(raft::Fault::Outdated { version: None }));
            }
            Ok(()) => self.open_directory(cx),
        }
        self.database = Some(Box::new(database));
    }

    /// Returns whether this node repairs itself, and its database is new, damaged or its own. `cluster` is that of the
    /// directory, if it is known.
    pub(in crate::node) fn may_replace_database(
        &self,
        cluster: Option<ClusterId>,
        scene: Scene<'_, S>,
    ) -> bool {
        let is_own = |database: &Handed<S>| {
            let owner = database.cluster_of(scene.node.id());
            database.is_new()
                || database.is_damaged()
                || (owner.is_some() && (cluster.is_none() || cluster == owner))
                || planted!("repair-takes-any-database")
        };
        scene.node.options.repairs_itself
            && scene.may_have_peers()
            && self.database.as_deref().is_some_and(is_own)
    }

    /// Keeps the database of a `job` that has ended after its node has found a loss. The job's results are ignored.
    pub(in crate::node) fn take_database_back(&mut self, job: Job<S>) {
        planted!("busy-database-is-dropped" => return);
        self.keep_database(match *job.work {
            Work::Batch(batch) => batch.into_database(),
            Work::Import(_, load) => load.take().ok().and_then(Result::ok).map(Imported::into_database),
            _ => None,
        });
    }

    /// Keeps the `database` for the node's next start in place.
    pub(in crate::node) fn keep_database(&mut self, database: Option<S>) {
        if let Some((hand, database)) = self.hand.zip(database) {
            self.database = Some(Box::new(hand(database)));
        }
    }

    /// Starts again with the database. Halts if its last job has failed.
    pub(in crate::node) fn reopen_database(&mut self, out: &mut Outbox<S>) {
        let Some(database) = self.database.take() else {
            let text = "the database has failed during this node's repair, and was not replaced; start this node again \
                        to go on with its repair";
            return out.halt(Fault::Directory(text.into()));
        };
        out.start(Work::ReadRecords(*database, Ok(())));
    }

    /// Starts the jobs that read the data directory.
    pub(in crate::node) fn open_directory(&self, cx: &mut Context<'_, S>) {
        let config = &cx.node.config;
        let kept = config.snapshot_log_bytes.map_or(KEPT_LOG, |it| KEPT_LOG.min(it / 4)) as usize;
        // Checkpoints are frequent, so the log after the last checkpoint fits into memory.
        let kept = if cx.node.has_database { usize::MAX } else { kept.max(config.raft.trailing_bytes) };
        let recovery = Recovery::new(cx.node.storage()).keeping(kept);
        if cx.node.program.is_some() {
            cx.out.start(Work::ReadResults(Default::default()));
        }
        cx.out.start(Work::Recover(recovery));
        cx.out.start(Work::ReadPromises(ReadPromises::new()));
        if !cx.node.has_database {
            cx.out.start(Work::LoadEarly(EarlyLoad::new(cx.restorer())));
        }
    }

    /// Compares the state on disk with the recovered log. If they do not fit, the node halts, or this returns the
    /// finding with which it repairs itself.
    /// If the database must import the log's snapshot, starts a job that verifies the file first.
    pub(in crate::node) fn fit_database(
        &mut self,
        identity: &Identity,
        recovered: Recovered,
        repair_log: RepairLog,
        cx: &mut Context<'_, S>,
    ) -> Option<String> {
        let database = self.database.as_ref()?;
        let repairs = self.may_replace_database(identity.cluster, cx.scene())
            && !is_only_voter(identity.node, &recovered);
        match (database.plan(home(identity), &recovered, repairs), recovered.snapshot.clone()) {
            (Err(misfit), _) if repairs => return Some(misfit.finding),
            (Err(misfit), _) => cx.out.halt(Fault::Directory(misfit.message())),
            (Ok(Start::Import), Some(snapshot)) => {
                self.load_snapshot(identity, snapshot, (recovered, repair_log), cx)
            }
            (Ok(Start::Import | Start::Resume), _) => {
                self.repair(recovered, State::Snapshot(None), repair_log, cx.out)
            }
        }
        None
    }

    /// Starts the job that loads `snapshot`, and keeps what recovery has `found` until the job ends.
    fn load_snapshot(
        &mut self,
        identity: &Identity,
        snapshot: SnapshotMeta,
        found: (Recovered, RepairLog),
        cx: &mut Context<'_, S>,
    ) {
        let file = FileName::snapshot(snapshot.id.last);
        let load = LoadSnapshot::new(identity, snapshot, file, cx.restorer());
        self.loading = Some(found);
        cx.out.start(Work::Load(load));
    }

    /// Handles the end of the job that loads the newest snapshot in parallel with recovery. The job may or may
    /// not have found a usable snapshot.
    pub(in crate::node) fn loaded_early(
        &mut self,
        early: EarlyLoad<ReplicaRestorer<S>>,
        recheck: impl FnOnce(Range) -> Recheck,
        cx: &mut Context<'_, S>,
    ) {
        self.early = Some(early);
        self.load_state(recheck, cx);
    }

    /// Goes on with the log of a state in memory, which recovery has found.
    pub(in crate::node) fn log_found(
        &mut self,
        recovered: Recovered,
        repair_log: RepairLog,
        recheck: impl FnOnce(Range) -> Recheck,
        cx: &mut Context<'_, S>,
    ) {
        self.loading = Some((recovered, repair_log));
        self.load_state(recheck, cx);
    }

    /// Obtains the snapshot state on which the recovered log builds. Uses the result of the early load if it is
    /// the right snapshot, and starts a load job otherwise. Does nothing until both recovery and the early load
    /// have ended.
    fn load_state(&mut self, recheck: impl FnOnce(Range) -> Recheck, cx: &mut Context<'_, S>) {
        let Startup { loading, early, .. } = &mut *self;
        let Some((recovered, repair_log)) = loading.take_if(|_| early.is_some()) else { return };
        let (Some(early), Some(identity)) = (early.take(), cx.node.identity) else { return };
        let Some(snapshot) = recovered.snapshot.clone() else {
            return self.apply_skipped(recovered, None, repair_log, recheck, cx);
        };
        if let Some(restored) = early.take(&identity, &snapshot) {
            return self.apply_skipped(recovered, Some(restored), repair_log, recheck, cx);
        }
        // The early load did not produce the snapshot that the log refers to. Either that snapshot is
        // unreadable, and this job will report why, or the node crashed after saving a newer snapshot but
        // before the log referred to it.
        self.load_snapshot(&identity, snapshot, (recovered, repair_log), cx);
    }

    /// Handles the result of loading the snapshot that recovery found. If the snapshot cannot be loaded, the
    /// node halts.
    pub(in crate::node) fn loaded(
        &mut self,
        loaded: Result<Restored<S>, LoadError>,
        recheck: impl FnOnce(Range) -> Recheck,
        cx: &mut Context<'_, S>,
    ) {
        let Some((recovered, repair_log)) = self.loading.take() else { return };
        match loaded {
            Ok(restored) => self.apply_skipped(recovered, Some(restored), repair_log, recheck, cx),
            Err(LoadError::Disk(error @ DiskError::Io(..))) => cx.out.halt(Fault::Disk(error)),
            Err(LoadError::Restore(RestoreError::Version(_))) => {
                cx.out.halt(Fault::Raft(crate::raft::Fault::Outdated { version: None }));
            }
            Err(LoadError::Restore(error)) => {
                cx.out.halt(Fault::Directory(format!(
                    "the snapshot file is intact, but this build cannot load it: {error}; nothing was changed; start \
                     the build that wrote it, or correct this build: a new field needs #[serde(default)], and an old \
                     field must stay. An older build cannot load a field or a variant that a newer build has begun to use"
                )));
            }
            Err(error @ LoadError::InDatabase) => cx.out.halt(Fault::Directory(error.to_string())),
            Err(error) => {
                let (id, finding) =
                    (cx.node.id(), format!("the snapshot before the log cannot be loaded: {error}"));
                cx.out.halt(Fault::Directory(format!(
                    "{finding}; remove node {id} from the cluster and add it again with an empty directory"
                )));
                if error.is_loss() {
                    cx.out.note_loss(finding);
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
        mut repair_log: RepairLog,
        recheck: impl FnOnce(Range) -> Recheck,
        cx: &mut Context<'_, S>,
    ) {
        let Some(skipped) = repair_log.skipped.take() else {
            return self.repair(recovered, State::Snapshot(restored), repair_log, cx.out);
        };
        let snapshot = recovered.snapshot.as_ref();
        let configuration = snapshot.map(|it| it.configuration.clone()).unwrap_or_default();
        match Replay::of_kind(cx.kind, snapshot, restored) {
            Ok(replay) => {
                let last = recovered.entries.last_id().map_or(skipped.last, |it| it.index);
                let recheck = recheck(Range { after: replay.applied().index, last });
                let job = Reapply::new(
                    skipped,
                    replay,
                    configuration,
                    recheck,
                    cx.node.memory_budget,
                    cx.node.supervisor,
                );
                cx.out.start(Work::Reapply(job))
            }
            Err(error) => cx.out.halt(Fault::Directory(error.to_string())),
        }
        self.loading = Some((recovered, repair_log));
    }

    /// Handles the result of applying the beginning of a long log, and starts the repair job. Returns the error
    /// if the log could not be read again.
    pub(in crate::node) fn reapplied(&mut self, job: Reapply<S>, out: &mut Outbox<S>) -> Option<OpenError> {
        let (recovered, repair_log) = self.loading.take()?;
        let entry = job.replay().refused_entry();
        match job.take() {
            Ok(replayed) => self.repair(recovered, State::Replayed(replayed), repair_log, out),
            Err(ReapplyError::Log(error)) => return Some(error),
            Err(ReapplyError::Entry(fault)) => out.halt_at_entry(fault, entry),
        }
        None
    }

    /// Returns what the replica starts from, because the repair job has ended. The directory then looks as it would after a
    /// clean shutdown.
    pub(in crate::node) const fn take_repaired(&mut self) -> Option<(Recovered, State<S>)> {
        self.repairing.take()
    }
}
