//! Starts a node: recovers its data directory or forms a new cluster, and then starts the replica.
//!
//! Each stage is a disk job, and the handler of its result starts the next stage. An existing directory goes
//! through these stages:
//!
//! 1. Recovery verifies the directory (`recovered`), while another job loads the newest snapshot
//!    (`loaded_early`).
//! 2. If the early load did not produce the snapshot that the log needs, a job loads that snapshot (`loaded`).
//! 3. If the log was too long to keep in memory, a job applies its beginning (`reapplied`).
//! 4. A job repairs what a crash left behind (`repaired`).
//!
//! A node whose state is on disk first reads the database's records (`database.rs`). In place of stages 2 and 3, it
//! compares them with the log (`fit_database`).
//!
//! An empty directory waits until all founders have connected (`advance_formation`), or until a cluster has
//! added this node (`form_as_added_member`). A job then initializes the directory (`formed`). Both paths end in
//! `start_replica`.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use crate::codec::peer::{Facts, PeerMessage};
use crate::node::files::database::home;
use crate::node::files::job::Work;
use crate::node::repair::{DatabaseRepair, is_only_voter};
use crate::node::{Action, Actions, Fault, Job, Member, Node, Note, Phase};
use crate::raft::{Configuration, EntryKind, HardState, LogIndex, NodeId, Recovered, SnapshotMeta, Term};
use crate::replica::{
    Handed, Range, Replay, Replayed, Replica, ReplicaRestorer, RestoreError, Restored, Runner, Start,
    StateMachine,
};
use crate::storage::{
    ClusterId, DiskError, EarlyLoad, FileName, Formation, Identity, LoadError, LoadSnapshot, LogWriter, Mend,
    OpenError, Opened, ReadPromises, Reapply, ReapplyError, Recovery,
};

/// The bytes at the end of the log that a start keeps in memory. It applies the earlier entries while it reads them.
const KEPT_LOG: u64 = 4 << 20;

/// The state to which the recovered entries are applied: the loaded snapshot, if any, or the result of
/// replaying the beginning of a long log on top of it.
#[allow(clippy::large_enum_variant, reason = "a node has one such value, during its start")]
enum State<S: StateMachine> {
    Snapshot(Option<Restored<S>>),
    Replayed(Replayed<S>),
}

/// The intermediate results that a node keeps between the disk jobs of its startup, and the settings for the
/// replica that it will create.
pub(in crate::node) struct Startup<S: StateMachine> {
    /// The finished job that loaded the newest snapshot in parallel with recovery. Kept until recovery says
    /// which snapshot is needed.
    early: Option<EarlyLoad<ReplicaRestorer<S>>>,
    /// The result of recovery and the pending repair job. Kept while the snapshot is loaded and the beginning
    /// of the log is replayed.
    loading: Option<(Recovered, Mend)>,
    /// The recovered log and the loaded state from which the replica will start. Kept while the repair job
    /// runs.
    repairing: Option<(Recovered, State<S>)>,
    /// The initial Raft state that the running formation job writes to an empty directory. `None` if no such
    /// job is running.
    forming: Option<Recovered>,
    /// The state on disk that was given to [`Node::open`], once its records have been read.
    pub(in crate::node) database: Option<Box<Handed<S>>>,
    pub(in crate::node) database_repair: DatabaseRepair<S>,
    /// The script runner given to [`Node::run_scripts`], which is moved into the replica when it starts.
    pub(in crate::node) runner: Option<Box<dyn Runner<S>>>,
    /// The index of the snapshot from which the replica started, or 0. The `applied` counter counts entries
    /// from here.
    pub(in crate::node) applied_at_start: LogIndex,
    /// `Some` while a new cluster still needs its automatic upgrade to the newest
    /// version. Holds the last term in which this node proposed the upgrade, or 0 if it has not proposed it
    /// yet.
    pub(in crate::node) raised_in_term: Option<Term>,
    /// The tag of that proposal while it is in progress, and whether this leader's requests wait for the upgrade.
    pub(in crate::node) raise: Option<crate::replica::Tag>,
    pub(in crate::node) awaits_raise: bool,
    /// Whether that upgrade is of a cluster that was restored or recovered.
    pub(in crate::node) is_successor: bool,
    /// Whether this process has founded the cluster.
    pub(in crate::node) has_founded: bool,
}

impl<S: StateMachine> Startup<S> {
    pub(in crate::node) fn new() -> Self {
        Self {
            early: None,
            loading: None,
            repairing: None,
            forming: None,
            database: None,
            database_repair: DatabaseRepair::new(),
            runner: None,
            applied_at_start: 0,
            raised_in_term: None,
            raise: None,
            awaits_raise: false,
            is_successor: false,
            has_founded: false,
        }
    }

    /// Returns whether a job is making the empty directory part of a cluster.
    pub(in crate::node) const fn is_forming(&self) -> bool {
        self.forming.is_some()
    }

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
            Err(error) => self.fault = Some(Fault::Directory(error.to_string())),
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

    /// Starts to look for peers, with an `identity` that belongs to no cluster yet.
    pub(in crate::node) fn begin_forming(&mut self, identity: Identity, out: &mut Actions<S>) {
        self.identity = Some(identity);
        let was_founder = self.is_founder();
        self.belonging.standing.begin_empty(identity.disk, self.now.mono);
        self.enter(Phase::Forming);
        if was_founder && !self.is_founder() {
            out.warn(format!(
                "the directory is empty, so this node waits until a cluster adds or replaces it; only for the first \
                 start of a new cluster, use {}",
                self.options.advice.may_found(true)
            ));
        }
        if !self.explain_wait(out) && self.options.may_found {
            self.notices.log_missing_founders(&self.belonging.standing.founding, out);
        }
        self.review_belonging();
        self.update_peers(out);
        if !self.is_founder() {
            // The members do not know this joining node and will never dial it. Dial them at once,
            // without the delay for lower ids.
            self.links.redial_now(self.now.mono);
        }
        self.advance_formation(out);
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

    /// Starts to write the new cluster's id and first configuration to this founder's empty directory, as soon
    /// as the disk ids of all founders are known, and the node has listened for an old cluster for long enough.
    pub(in crate::node) fn advance_formation(&mut self, out: &mut Actions<S>) {
        let Some(identity) = self.identity.filter(|identity| identity.cluster.is_none()) else { return };
        if self.startup.forming.is_some() || self.phase != Phase::Forming || !self.is_founder() {
            return;
        }
        if let Some((cluster, configuration)) = self.belonging.standing.may_found() {
            self.form(identity, cluster, Recovered::formed(identity.disk, &configuration), out);
        }
    }

    /// Initializes the empty directory of a joining node as a member of the cluster of `peer`, with an empty
    /// log. Called when a Raft message arrives from `peer`, which proves that this node was added with its
    /// current disk id.
    pub(in crate::node) fn form_as_added_member(&mut self, peer: NodeId, out: &mut Actions<S>) {
        let Some(identity) = self.identity.filter(|identity| identity.cluster.is_none()) else { return };
        if self.startup.forming.is_some() || self.phase != Phase::Forming || self.is_founder() {
            return;
        }
        let Some(cluster) = self.founding().cluster_of(peer) else { return };
        if !self.belonging.standing.tolerates(cluster) || self.end_trial() {
            return;
        }
        let (disk, vote) = (identity.disk, HardState::default());
        let entries = Vec::new().into();
        let empty = Recovered { disk, vote, snapshot: None, entries, commit: 0, life: identity.boots };
        self.form(identity, cluster, empty, out);
    }

    fn is_founder(&self) -> bool {
        !self.founding().is_joining()
    }

    /// Starts the job that makes an empty directory part of `cluster`, with `recovered` as its initial Raft
    /// state.
    fn form(&mut self, identity: Identity, cluster: ClusterId, recovered: Recovered, out: &mut Actions<S>) {
        let verb = if self.is_founder() { "forming" } else { "joining" };
        out.push(Action::Note(Note(format!("{verb} cluster {cluster:032x}"))));
        if identity.disk.0 >> 64 == 0 {
            let text =
                "the name of this disk is not random: if the disk is lost, an empty one may be taken for it";
            out.warn(text.into());
        }
        let formation = Formation::new(self.config.storage(), identity, cluster, &recovered);
        self.startup.forming = Some(recovered);
        out.push(Action::Job(Job::new(Work::Form(formation))));
    }

    /// Handles the result of the formation job. On success the directory durably belongs to the cluster, so
    /// this starts the replica and tells the peers.
    pub(in crate::node) fn formed(
        &mut self,
        formed: Result<(Identity, LogWriter), DiskError>,
        out: &mut Actions<S>,
    ) {
        let Some(mut recovered) = self.startup.forming.take() else { return };
        let (identity, log) = match formed {
            Ok(formed) => formed,
            Err(error) => {
                self.fault = Some(Fault::Disk(error));
                return;
            }
        };
        self.startup.has_founded = self.is_founder();
        self.identity = Some(identity);
        recovered.life = identity.boots;
        if let Some(cluster) = identity.cluster {
            self.await_amendments_of(cluster);
        }
        self.start_replica(recovered, State::Snapshot(None), log, out);
        if let Some(cluster) = identity.cluster {
            self.broadcast(&PeerMessage::Formed { cluster }, out);
        }
    }

    /// Creates the replica from the recovered state, and starts to connect to the peers. Halts instead if the
    /// log has upgraded the cluster to a version that this build does not support.
    ///
    /// The replica's timers run only once every founder is known to have stored the first configuration. Until
    /// then the Raft core answers messages but does not campaign (trap 25).
    fn start_replica(&mut self, recovered: Recovered, state: State<S>, log: LogWriter, out: &mut Actions<S>) {
        let last = recovered.entries.last_id().map_or(recovered.commit, |last| last.index);
        // A founder's directory starts with term 0 and exactly one entry. Anything else shows that formation
        // was completed earlier, or that this node joined an existing cluster.
        let is_past_formation =
            recovered.vote.term > 0 || recovered.snapshot.is_some() || last != 1 || !self.is_founder();
        let is_new = self.is_new_cluster(&recovered, last);
        self.startup.is_successor = !is_new && self.is_new_successor(&recovered);
        self.startup.raised_in_term = (is_new || self.startup.is_successor).then_some(0);
        self.await_amendment(crate::replica::last_amendment(recovered.entries.iter()));
        self.begin_membership(&recovered);
        let vote = recovered.vote;
        self.term = vote.term;
        self.startup.applied_at_start =
            recovered.snapshot.as_ref().map_or(0, |snapshot| snapshot.id.last.index);
        let (config, now) = (self.config.replica(), self.now);
        let database =
            self.startup.database.take().zip(self.identity).map(|(it, identity)| (*it, home(&identity)));
        let has_replayed = matches!(state, State::Replayed(_));
        let replica = match (state, database) {
            (State::Snapshot(restored), None) => Replica::new(config, recovered, restored, now),
            (State::Snapshot(restored), Some(database)) => {
                self.startup.database_repair.note_start(&database.0, &recovered);
                Replica::with_database(config, recovered, restored, database, now)
            }
            (State::Replayed(replayed), _) => Replica::resume(config, recovered, replayed, now),
        };
        let mut replica = match replica {
            Ok(replica) => replica,
            Err(error) => {
                self.fault = Some(Fault::Directory(error.to_string()));
                return;
            }
        };
        let raised = replica.raft().raised();
        if let Some(version) = raised.filter(|version| !self.can_do().covers(version)) {
            self.fault = Some(Fault::Raft(crate::raft::Fault::Outdated { version: Some(version) }));
            return;
        }
        if self.has_database() {
            self.startup.applied_at_start = replica.applied().index;
            self.remove_spare_snapshot(out);
        }
        if !has_replayed {
            replica.set_recheck(self.begin_recheck(Range { after: replica.applied().index, last }));
        }
        self.options.configure(&mut replica);
        if self.is_embedded {
            replica.hold_reads_behind_doubts();
        }
        if let Some(supervisor) = self.supervisor {
            replica.supervise(supervisor);
        }
        replica.session_base =
            self.identity.and_then(|it| it.cluster).map_or(0, crate::storage::session_base);
        replica.raft_mut().campaign_if_alone();
        if let Some(runner) = self.startup.runner.take() {
            replica.run_scripts(runner);
        }
        replica.set_allowance(self.memory_budget);
        replica.choose_reply_hashing(replica.digest());
        self.compare_addresses(replica.raft().configuration(), out);
        self.promises.begin(replica.raft(), self.config.raft.id, vote);
        self.disk.offer_stored_log(self.member.insert(Member { replica, log }), &self.config, &self.options);
        self.scrubs.read_at = self.now.mono;
        self.process_number = self.name_process();
        self.check_reach();
        self.open_promises();
        self.timers.is_replica_due = true;
        self.enter(Phase::Forming);
        if self.stopping.is_some() {
            self.inbox.push(crate::replica::Event::Stop);
        }
        self.update_peers(out);
        self.warn_of_settings(out);
        self.review_belonging();
        self.name_kept_folders(out);
        self.links.redial_now(self.now.mono);
        if is_past_formation {
            self.complete_formation(out);
        }
        self.check_formation(out);
    }

    /// Tells the node's side that the directory belongs to a cluster. A founder is on probation if `recovered` is the
    /// log of a new cluster that has no command yet. A restored or recovered cluster starts from a snapshot.
    fn begin_membership(&mut self, recovered: &Recovered) {
        let Some(Identity { node, disk, cluster: Some(cluster), .. }) = self.identity else { return };
        self.belonging.standing.begin_formed(disk, cluster);
        let count = |kind| recovered.entries.iter().filter(|entry| entry.kind == kind).count();
        if let Some(first) = recovered.entries.iter().next().filter(|it| it.id.index == 1)
            && recovered.snapshot.is_none()
            && (count(EntryKind::Configuration), count(EntryKind::Command)) == (1, 0)
            && let Ok(Configuration { members, .. }) = Configuration::from_cbor(&first.data)
            && members.contains_key(&node)
        {
            let members = members.into_keys().collect();
            self.belonging.standing.begin_probation(members, self.startup.has_founded, self.now.mono);
        }
    }

    /// Warns about each member whose address in the settings differs from its address in the log. The log takes
    /// precedence, so an operator who has moved a node by changing only its command line needs to be told.
    fn compare_addresses(&self, configuration: &Configuration, out: &mut Actions<S>) {
        // With a name, the leader stores a node's new address by itself.
        for (id, member) in configuration.members.iter().filter(|_| self.belonging.enrolment.name.is_none()) {
            let Some(flag) = self.config.founders.get(id) else { continue };
            let (peer, client) = (&member.peer_address, &member.client_address);
            if (peer, client) != (&flag.peer, &flag.client) {
                let text = format!(
                    "the cluster knows node {id} as {peer}/{client}, and that counts; the settings here say {}/{}; if it has \
                     moved there: {}",
                    flag.peer,
                    flag.client,
                    self.options.advice.moving(*id, flag)
                );
                out.warn(text);
            }
        }
    }

    /// Completes the formation if every founder is known to have stored this cluster's first configuration.
    pub(in crate::node) fn check_formation(&mut self, out: &mut Actions<S>) {
        let cluster = self.identity.and_then(|identity| identity.cluster);
        if cluster.is_some_and(|cluster| self.founding().all_formed(cluster)) {
            self.complete_formation(out);
        }
    }

    /// Marks the formation as complete and enters `Phase::Running`. This starts the housekeeping and the timers
    /// of the Raft core, which may campaign from here on.
    pub(in crate::node) fn complete_formation(&mut self, out: &mut Actions<S>) {
        if self.founding().is_complete || self.member.is_none() {
            return;
        }
        self.belonging.standing.founding.is_complete = true;
        self.enter(Phase::Running);
        self.timers.replica_woken = true;
        self.timers.housekeep_from(self.now.mono);
        if let Some(cluster) = self.identity.and_then(|identity| identity.cluster) {
            out.push(Action::Note(Note(format!("a member of cluster {cluster:032x}"))));
        }
    }

    /// Moves on to `phase`, unless startup is already over: a running, stopping or halted node keeps its phase.
    fn enter(&mut self, phase: Phase) {
        if matches!(self.phase, Phase::Recovering | Phase::Forming) {
            self.phase = phase;
        }
    }

    /// Returns what this node says about itself in a handshake, or `None` if its startup has not got far enough
    /// to accept connections.
    pub(in crate::node) fn facts(&self) -> Option<Facts> {
        let identity = self.identity?;
        let last = match (&self.member, identity.cluster) {
            // Accept no connection until the stored acknowledged state has been checked, or a rollback of this
            // disk could go unnoticed.
            (Some(_), _) if !self.promises.is_open() => return None,
            (Some(member), _) => {
                let raft = member.replica.raft().status();
                // While a snapshot replaces the log, `persisted` is too low: it counts neither the old entries,
                // which are still on disk, nor the snapshot, which covers every acknowledged entry. Use the
                // commit index as a lower bound, so that the peer does not suspect a rollback.
                raft.persisted.max(raft.commit)
            }
            (None, None) => 0,
            (None, Some(_)) => return None,
        };
        Some(Facts {
            node: identity.node,
            disk: identity.disk,
            cluster: identity.cluster,
            boots: identity.boots,
            last,
            founders: self.founding().hash(),
            complete: self.founding().is_complete,
        })
    }
}
