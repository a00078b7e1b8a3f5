//! The replica's side of a state on disk: decides when the database has work, and lends it to a job. `results.rs` acts
//! on the job's result.
//!
//! The node asks for the next job at the end of each of its steps, and hands a finished job back. At most one job
//! has the database at a time. After a job, the database stays with the replica until the next step, so that a
//! driver can look at the state or take a backup however busy the node is.

mod results;

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::{fmt, mem};

use super::batch::{Batch, Ending, whole_requests};
use super::export::Exported;
use super::import::{Imported, Importer};
use super::readers::{QUERY_LANES, Readers};
use super::records::Home;
use super::{Casts, SharedDatabase};
use crate::raft::{Entry, EntryKind, LogIndex, SnapshotId, SnapshotMeta, SnapshotPoint};
use crate::replica::apply::Machine;
use crate::replica::envelope::is_fragment;
use crate::replica::rehearsal::Stage;
use crate::replica::stalls::Purpose;
use crate::replica::{Outcome, Phase, Replica, StateMachine};
use crate::time::Micros;

/// The maximum number of entries in a batch, and of queries. No reply leaves before the batch has ended.
pub(in crate::replica) const BATCH_LEN: usize = 1024;

/// The time for which a follower gathers entries after a batch of at least `BUSY_LEN` entries: 25 ms. No client waits
/// for a follower's database, and a commit costs about as much as ten small inserts.
const GATHERING: Micros = 25_000;
const BUSY_LEN: usize = 8;

/// The number of checkpoints within `Config::snapshot_log_bytes` of log. A checkpoint costs only a sync, and
/// bounds both the log in memory and the entries that a power failure makes the node apply again.
const CHECKPOINTS: u64 = 8;

/// A replica's bookkeeping for a state on disk.
pub(in crate::replica) struct OnDisk<S> {
    casts: Casts<S>,
    home: Home,
    place: Place<S>,
    /// The snapshot that the database has yet to import. The replica's position and sessions are those of this
    /// snapshot already, so whatever the database has done since is outdated.
    import: Option<SnapshotMeta>,
    /// The encoded size in bytes of the entries that have been applied since the last checkpoint.
    pub(super) grown: u64,
    has_unsynced_commits: bool,
    /// The time before which a follower starts no batch of its own accord.
    gathers_until: Micros,
    /// The number of queries that the next batch may have. A job cannot read a clock, so this limit is what keeps many
    /// slow queries from holding up the writes together. It doubles after each quick batch, and is 1 after a slow one.
    query_limit: usize,
    /// The start of the running batch, if that has queries.
    queries_since: Option<Micros>,
    export: Exporting,
    pub(super) readers: Readers,
    pub(super) shared: Option<Arc<dyn SharedDatabase>>,
    /// The start of the last batch, and whether it was an ordinary one. Those take turns with the stages of a rehearsal.
    last_batch: (Micros, bool),
    /// The time of the next attempt, while the database [cannot apply](super::CannotApply) its next entries.
    retry_at: Option<Micros>,
}

/// The place at which the database is.
enum Place<S> {
    /// The database is the replica's state.
    Home,
    InBatch,
    InImport,
    /// A batch has ended, and the replica's next step takes the database back.
    AfterBatch(Box<Batch<S>>),
    /// An import has ended, and the replica's next step takes the database back.
    AfterImport(SnapshotId, Box<Imported<S>>),
    /// The database has outdated data, and waits until the log has durably switched to the snapshot.
    Outdated(S),
}

/// The progress of making a snapshot for a follower.
enum Exporting {
    No,
    /// A batch has exported the database at this position, and the node has yet to take the view.
    Ready(Box<(SnapshotPoint, Result<Exported, u64>)>),
    Saving,
}

impl<S> OnDisk<S> {
    pub(super) fn new(casts: Casts<S>, home: Home) -> Self {
        let (place, export) = (Place::Home, Exporting::No);
        Self {
            casts,
            home,
            place,
            import: None,
            grown: 0,
            has_unsynced_commits: false,
            gathers_until: 0,
            query_limit: 1,
            queries_since: None,
            export,
            readers: Readers::default(),
            shared: None,
            last_batch: (0, false),
            retry_at: None,
        }
    }
}

impl<S> fmt::Debug for OnDisk<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OnDisk").field("import", &self.import).finish_non_exhaustive()
    }
}

/// The methods through which the node runs the jobs.
impl<S: StateMachine> Replica<S> {
    /// Lends the database to a new batch, if it is at home and has work. `room` is the length below which a
    /// snapshot file fits, or `None` if the node can save none at the moment.
    pub(crate) fn next_batch(&mut self, room: Option<u64>) -> Option<Box<Batch<S>>> {
        let is_running = self.phase == Phase::Running;
        if self.is_state_lent()
            || (is_running && self.done.has_regained_state)
            || self.gathers_until().is_some()
        {
            return None;
        }
        if !self.rehearsals.are_offered {
            return self.next_ordinary_batch(room);
        }
        if self.on_disk.as_ref()?.last_batch.1 {
            self.next_stage(room).or_else(|| self.next_ordinary_batch(room))
        } else {
            self.next_ordinary_batch(room).or_else(|| self.next_stage(room))
        }
    }

    /// Returns the batch for the next stage of a rehearsal, if one is due.
    fn next_stage(&mut self, room: Option<u64>) -> Option<Box<Batch<S>>> {
        let (stage, machine, effects) = self.begin_stage(self.must_drain(room.is_some()))?;
        let entries: Vec<Entry> = self.backlog.iter().take(effects.len()).cloned().collect();
        let (purpose, ending, sample_at) = match stage {
            Stage::Rehearse(_) => (Purpose::Rehearsal, Ending::Nothing, None),
            Stage::RollBack => (Purpose::Entries, Ending::Nothing, None),
            Stage::Commit(_) => {
                let ending = self.ending(room.is_some(), entries.iter().map(Entry::packed_len).sum());
                self.snapshot_asked = false;
                (
                    if ending == Ending::Export { Purpose::Export } else { Purpose::Entries },
                    ending,
                    self.next_sample(),
                )
            }
        };
        self.stalls.begin(purpose, self.mono);
        let (supervisor, on_disk) = (self.supervisor(), self.on_disk.as_mut()?);
        (on_disk.place, on_disk.last_batch) = (Place::InBatch, (self.mono, false));
        let mut batch = Box::new(Batch {
            stage: Some(stage),
            supervisor,
            room: room.unwrap_or(0),
            ending,
            sample_at,
            ..Batch::of_entries(machine, on_disk.casts, on_disk.home, entries)
        });
        batch.results.effects = effects;
        Some(batch)
    }

    /// Returns whether work waits that cannot be done while a transaction is open.
    pub(in crate::replica) fn must_drain(&self, may_export: bool) -> bool {
        !self.visits.is_empty() || self.ending(may_export, 0) != Ending::Nothing
    }

    /// Returns the batch that applies committed entries, or does any other work than a rehearsal.
    fn next_ordinary_batch(&mut self, room: Option<u64>) -> Option<Box<Batch<S>>> {
        let (is_running, is_open) = (self.phase == Phase::Running, self.rehearsals.is_open());
        let (applied, sample_at) = (self.machine.applied.index, self.next_sample().filter(|_| is_running));
        let may_apply = is_running && !is_open && !self.is_database_waiting();
        let entries = whole_requests(self.applicable(), |count, entry| {
            may_apply && count < BATCH_LEN && sample_at.is_none_or(|at| entry.id.index <= at)
        });
        let on_disk = self.on_disk.as_ref()?;
        let (query_limit, lanes) = match on_disk.readers.are_offered {
            true if on_disk.readers.are_live => (0, on_disk.readers.missing()),
            true if entries.is_empty() => (0, on_disk.readers.free_lanes()),
            true => (0, QUERY_LANES),
            false => (on_disk.query_limit, 0),
        };
        let queries: Vec<_> = self.waiting_queries(applied).take(query_limit).collect();
        let readers = self.waiting_queries(applied + entries.len() as u64).take(lanes).count();
        let (mut ending, mut visits) = (Ending::Nothing, Vec::new());
        if !is_open {
            ending = self.ending(room.is_some(), entries.iter().map(Entry::packed_len).sum());
            visits = self.take_visits();
        }
        // The commands before an upgrade may not have been rehearsed, and the next build may have other functions.
        if self.rehearsals.are_offered && entries.iter().any(|it| it.kind == EntryKind::Version) {
            ending = ending.max(Ending::Sync);
        }
        if entries.is_empty()
            && queries.is_empty()
            && readers == 0
            && visits.is_empty()
            && ending == Ending::Nothing
            && sample_at != Some(applied)
        {
            return None;
        }
        self.snapshot_asked &= is_open;
        self.read_times.advance(&self.raft, &mut self.machine);
        let on_disk = self.on_disk.as_mut()?;
        (on_disk.place, on_disk.last_batch) = (Place::InBatch, (self.mono, true));
        let purpose = match (ending, visits.len(), entries.len()) {
            (Ending::Export, ..) => Purpose::Export,
            (_, 1.., _) => Purpose::Visit,
            (_, 0, 1..) => Purpose::Entries,
            (_, 0, 0) => Purpose::Reading,
        };
        self.stalls.begin(purpose, self.mono);
        on_disk.queries_since = (!queries.is_empty()).then_some(self.mono);
        on_disk.gathers_until =
            if entries.len() < BUSY_LEN { 0 } else { self.mono.saturating_add(GATHERING) };
        let (casts, home, wall, in_chunks) = (on_disk.casts, on_disk.home, self.wall, self.replies_in_chunks);
        let (machine, supervisor) = (self.lend_without_task(), self.supervisor());
        Some(Box::new(Batch {
            queries,
            wall,
            in_chunks,
            supervisor,
            visits,
            readers,
            room: room.unwrap_or(0),
            ending,
            sample_at,
            ..Batch::of_entries(machine, casts, home, entries)
        }))
    }

    /// Takes a batch that has succeeded. The next step answers its requests.
    pub(crate) fn batch_done(&mut self, batch: Box<Batch<S>>) {
        if let Some(on_disk) = &mut self.on_disk {
            on_disk.place = Place::AfterBatch(batch);
            self.stalls.end();
        }
    }

    /// Ends the replica, and returns its database unless a job has it.
    pub(crate) fn into_database(mut self) -> Option<S> {
        match self.on_disk.take()?.place {
            Place::Home => Some(self.machine.state),
            Place::InBatch | Place::InImport => None,
            Place::AfterBatch(batch) => batch.into_database(),
            Place::AfterImport(_, imported) => Some(imported.into_database()),
            Place::Outdated(state) => Some(state),
        }
    }

    /// Lends the database to an import, if it waits for a snapshot whose switch `is_durable` in the log.
    pub(crate) fn next_import(
        &mut self,
        is_durable: impl FnOnce(&SnapshotMeta) -> bool,
    ) -> Option<(SnapshotMeta, Importer<S>)> {
        let is_possible = self.phase == Phase::Running && !self.is_state_lost();
        let on_disk = self.on_disk.as_mut().filter(|_| is_possible)?;
        let snapshot = on_disk.import.as_ref().filter(|_| matches!(on_disk.place, Place::Outdated(_)))?;
        if !is_durable(snapshot) && !planted!("import-precedes-the-switch") {
            return None;
        }
        let Place::Outdated(state) = mem::replace(&mut on_disk.place, Place::InImport) else { return None };
        self.stalls.begin(Purpose::Import, self.mono);
        Some((snapshot.clone(), Importer::new(state, on_disk.casts, on_disk.home)))
    }

    /// Takes the database that has imported `snapshot`. The next step goes on with it.
    pub(crate) fn import_done(&mut self, snapshot: SnapshotId, imported: Imported<S>) {
        if let Some(on_disk) = &mut self.on_disk {
            on_disk.place = Place::AfterImport(snapshot, Box::new(imported));
            self.stalls.end();
        }
    }

    /// Returns the export that the last batch has made for a follower. The node saves it to a file, and then
    /// calls [`export_saved`](Self::export_saved). An error is the estimated length of an export that does not fit.
    pub(crate) fn take_export(&mut self) -> Option<(SnapshotPoint, Result<Exported, u64>)> {
        let export = &mut self.on_disk.as_mut().filter(|it| matches!(it.export, Exporting::Ready(_)))?.export;
        self.doubt.needs_view = false;
        if let Exporting::Ready(ready) = mem::replace(export, Exporting::Saving) {
            if ready.1.is_err() {
                *export = Exporting::No;
            }
            Some(*ready)
        } else {
            None
        }
    }

    /// Offers the saved export to the followers. `None` says that it could not be saved, and starts a pause.
    pub(crate) fn export_saved(&mut self, snapshot: Option<SnapshotMeta>) {
        self.on_disk.iter_mut().for_each(|it| it.export = Exporting::No);
        match snapshot {
            Some(_) => self.policy.forget_failures(),
            None => self.policy.pause(self.mono, self.config.raft.election_timeout),
        }
        self.raft.offer_snapshot(snapshot);
    }

    /// Stops offering the saved export, so that its file can be deleted.
    pub(crate) fn withdraw_export(&mut self) {
        self.raft.offer_snapshot(None);
    }

    /// Exports the database for a backup. Returns `None` for a state in memory, before the first entry is applied,
    /// and while a job or a rehearsal has the database.
    pub(crate) fn export(&self) -> Option<(SnapshotPoint, Exported)> {
        let casts =
            self.on_disk.as_ref().filter(|_| !self.is_state_lent() && !self.rehearsals.is_open())?.casts;
        Some((self.raft.snapshot_point(self.machine.applied.index)?, Exported::of(&self.machine, casts)))
    }

    /// Returns the function that exports the database on any thread, or `None` for a state in memory.
    pub(in crate::replica) fn exporter(
        &self,
    ) -> Option<impl FnOnce(&Machine<S>) -> Exported + Send + use<S>> {
        let casts = self.on_disk.as_ref()?.casts;
        Some(move |machine: &Machine<S>| Exported::of(machine, casts))
    }

    /// Returns whether the database waits for an import, or is in one.
    pub(crate) fn is_database_outdated(&self) -> bool {
        self.on_disk.as_ref().is_some_and(|it| it.import.is_some() || matches!(it.place, Place::Outdated(_)))
    }

    /// Keeps all work from the database until it has imported a snapshot.
    pub(super) fn shelve_database(&mut self) {
        let machine = self.lend_without_task();
        if let Some(on_disk) = &mut self.on_disk {
            on_disk.place = Place::Outdated(machine.state);
        }
    }

    /// Returns whether a running job has queries. Those would be just as slow at the leader.
    pub(in crate::replica) fn is_querying_database(&self) -> bool {
        let is_querying = |it: &OnDisk<S>| {
            (it.queries_since.is_some() && matches!(it.place, Place::InBatch)) || it.readers.running() > 0
        };
        self.on_disk.as_deref().is_some_and(is_querying) && !planted!("slow-query-runs-at-the-leader-too")
    }

    /// Returns whether a stopping node must wait for the database to finish a batch, or to sync for the last time.
    pub(crate) fn is_database_busy(&self) -> bool {
        self.on_disk.as_ref().is_some_and(|it| match it.place {
            Place::Home => it.has_unsynced_commits || self.rehearsals.is_open(),
            Place::InBatch | Place::AfterBatch(_) => true,
            Place::InImport | Place::AfterImport(..) | Place::Outdated(_) => false,
        })
    }
}

/// The parts of a step.
impl<S: StateMachine> Replica<S> {
    /// Returns the committed entries that the database may apply: those that this node's own log holds durably.
    /// A majority can commit an entry without this node, and a crash would then leave the database ahead of the log.
    fn applicable(&self) -> impl Iterator<Item = &Entry> {
        let mut durable = self.raft.persisted();
        planted!("database-runs-ahead-of-the-log" => durable = LogIndex::MAX);
        self.backlog.iter().take_while(move |entry| entry.id.index <= durable)
    }

    pub(in crate::replica) fn shared_database(&self) -> Option<&Arc<dyn SharedDatabase>> {
        self.on_disk.as_ref()?.shared.as_ref()
    }

    /// Ends the job of a rehearsal soon, if one is running.
    pub(in crate::replica) fn interrupt_rehearsal(&self) {
        if let Some(shared) = self.shared_database().filter(|_| self.is_state_lent()) {
            shared.interrupt_rehearsal();
        }
    }

    /// Returns whether the database has [failed to apply](super::CannotApply) its next entries.
    pub(crate) fn lacks_entry(&self) -> bool {
        self.on_disk.as_ref().is_some_and(|it| it.retry_at.is_some()) && self.backlog.len() > 0
    }

    /// Returns whether the pause after that failure lasts.
    pub(in crate::replica) fn is_database_waiting(&self) -> bool {
        self.on_disk.as_ref().and_then(|it| it.retry_at).is_some_and(|at| self.mono < at)
    }

    /// Returns whether all waiting entries are fragments, so that the database needs further entries in order to go on.
    pub(in crate::replica) fn awaits_join(&self) -> bool {
        self.on_disk.is_some()
            && self.backlog.iter().all(|it| it.kind == EntryKind::Command && is_fragment(&it.data))
    }

    pub(in crate::replica) fn wake_for_database(&self) -> Option<Micros> {
        let retry_at = self.on_disk.as_ref()?.retry_at.filter(|at| self.mono < *at);
        crate::time::earliest([retry_at, self.wake_for_rehearsal()])
    }

    /// Returns the time until which the waiting entries are left to become a longer batch. Only a busy follower without
    /// requests of its own does that.
    pub(in crate::replica) fn gathers_until(&self) -> Option<Micros> {
        let until = self.on_disk.as_ref()?.gathers_until;
        let follows = self.phase == Phase::Running && self.leader.is_some_and(|it| it != self.config.raft.id);
        let is_awaited = self.pending.len() > 0
            || !self.visits.is_empty()
            || !(1..BATCH_LEN).contains(&self.backlog.len());
        (self.mono < until && follows && !is_awaited).then_some(until)
    }

    /// Decides what follows the commit of a batch with `bytes` bytes of entries.
    fn ending(&self, may_export: bool, bytes: usize) -> Ending {
        let Some(on_disk) = &self.on_disk else { return Ending::Nothing };
        if self.phase != Phase::Running {
            return if on_disk.has_unsynced_commits { Ending::Sync } else { Ending::Nothing };
        }
        let is_free =
            may_export && matches!(on_disk.export, Exporting::No) && !self.policy.pauses_at(self.mono);
        let interval = self.config.snapshot_log_bytes.map_or(u64::MAX, |it| (it / CHECKPOINTS).max(1));
        let is_due = on_disk.grown.saturating_add(bytes as u64) >= interval;
        let mut is_awaited =
            if self.is_doubted() { self.doubt.needs_view } else { self.raft.is_snapshot_awaited() };
        planted!("checkpoint-copies-the-database" => is_awaited |= is_due);
        match () {
            () if is_free && is_awaited => Ending::Export,
            () if is_due || self.snapshot_asked => Ending::Checkpoint,
            () => Ending::Nothing,
        }
    }

    /// Returns whether the database has come back in this step and has more work, so that the next step should
    /// come at once. In any other step, the node starts a due batch without a wake-up.
    pub(crate) fn pauses_between_batches(&self) -> bool {
        (self.on_disk.is_some() && self.done.has_regained_state && self.gathers_until().is_none())
            && ((self.applicable().next().is_some() && !self.rehearsals.is_open())
                || self.has_stage(self.must_drain(true))
                || self.pending.has_answerable(self.machine.applied.index)
                || !self.visits.is_empty()
                || self.next_sample() == Some(self.machine.applied.index)
                || self.ending(true, 0) != Ending::Nothing)
    }

    /// Answers the barriers that are next in line, which need no job. They do not wait for queries on readers.
    pub(in crate::replica) fn pass_barriers(&mut self) {
        let applied = self.machine.applied.index;
        let running = self.on_disk.as_ref().map_or(0, |it| it.readers.running());
        while let Some((tag, index)) = self.pending.take_barrier(applied, running) {
            self.replies.ended(tag, Outcome::Applied(if index == 0 { applied } else { index }));
        }
    }
}
