//! The start of a node: recovery, formation, and the first step of the core.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use super::job::Work;
use super::{Action, Actions, Fault, Job, Member, Node, Note, Phase};
use crate::codec::peer::{Facts, PeerMessage};
use crate::raft::{Configuration, HardState, LogIndex, NodeId, Recovered, Term};
use crate::replica::{
    Replay, Replayed, Replica, ReplicaRestorer, RestoreError, Restored, Runner, StateMachine,
};
use crate::storage::{
    ClusterId, DiskError, EarlyLoad, FileName, Formation, Identity, LoadError, LoadSnapshot, LogWriter, Mend,
    OpenError, Opened, Reapply, ReapplyError,
};

/// The state before the recovered entries.
enum State<S: StateMachine> {
    Snapshot(Option<Restored<S>>),
    Replayed(Replayed<S>),
}

/// What a node carries from one step of its start to the next.
pub(super) struct Startup<S: StateMachine> {
    /// State that was loaded before recovery knew which snapshot it needs.
    early: Option<EarlyLoad<ReplicaRestorer<S>>>,
    /// The result of recovery, while the snapshot is being loaded.
    loading: Option<(Recovered, Mend)>,
    /// What the replica starts from, while the directory is being repaired.
    repairing: Option<(Recovered, State<S>)>,
    /// What the current formation job writes.
    forming: Option<Recovered>,
    /// The argument of [`Node::measure_log_by_restart`], for the replica.
    pub(super) entry_cost: Option<u64>,
    /// The argument of [`Node::set_thrifty`], for the replica.
    pub(super) is_thrifty: bool,
    /// Whether the driver has called [`Node::reply_in_pieces`].
    pub(super) replies_in_chunks: bool,
    /// The argument of [`Node::defer_heavy_work`], for the replica.
    pub(super) heavy_work: Option<u64>,
    /// The argument of [`Node::run_scripts`], until the replica takes it.
    pub(super) runner: Option<Box<dyn Runner<S>>>,
    /// The applied index with which the replica started.
    pub(super) applied_at_start: LogIndex,
    /// `Some` while a cluster that this process has founded is still to be raised to the newest
    /// version: the last term in which this node proposed that, or 0.
    pub(super) raised_in_term: Option<Term>,
}

impl<S: StateMachine> Startup<S> {
    pub(super) fn new() -> Self {
        Self {
            early: None,
            loading: None,
            repairing: None,
            forming: None,
            entry_cost: None,
            is_thrifty: false,
            replies_in_chunks: false,
            heavy_work: None,
            runner: None,
            applied_at_start: 0,
            raised_in_term: None,
        }
    }

    /// Starts the repair. The directory has passed every check, so it may be written to.
    fn repair(&mut self, recovered: Recovered, state: State<S>, mend: Mend, out: &mut Actions<S>) {
        self.repairing = Some((recovered, state));
        out.push(Action::Job(Job::new(Work::Mend(mend))));
    }

    /// Passes on the settings that the driver made before the replica existed.
    fn configure(&mut self, replica: &mut Replica<S>) {
        replica.set_thrifty(self.is_thrifty);
        if self.replies_in_chunks {
            replica.reply_in_pieces();
        }
        if let Some(runner) = self.runner.take() {
            replica.run_scripts(runner);
        }
        if let Some(threshold) = self.heavy_work {
            replica.defer_heavy_work(threshold);
        }
        if let Some(cost) = self.entry_cost {
            replica.measure_log_by_restart(cost);
        }
    }
}

impl<S: StateMachine> Node<S> {
    /// Recovery has read the directory.
    pub(super) fn recovered(&mut self, opened: Result<Opened, OpenError>, out: &mut Actions<S>) {
        match opened {
            Err(OpenError::Disk(error)) => self.fault = Some(Fault::Disk(error)),
            Err(error) => self.fault = Some(Fault::Directory(error.to_string())),
            Ok(Opened::Unformed(identity)) => {
                self.identity = Some(identity);
                self.founding.learn(identity.node, identity.disk, None);
                self.enter(Phase::Forming);
                self.notices.log_missing_founders(&self.founding, out);
                self.update_peers(out);
                if !self.is_founder() {
                    // No member knows this node yet, so it dials at once, whatever its id is.
                    self.links.redial_now(self.now.mono);
                }
                self.advance_formation(out);
            }
            Ok(Opened::Formed { identity, recovered, mend, notes }) => {
                for note in notes {
                    out.warn(note);
                }
                self.identity = Some(identity);
                self.founding.learn(identity.node, identity.disk, identity.cluster);
                self.startup.loading = Some((recovered, mend));
                self.load_state(out);
            }
        }
    }

    /// The early load has ended, with or without a usable snapshot.
    pub(super) fn loaded_early(&mut self, early: EarlyLoad<ReplicaRestorer<S>>, out: &mut Actions<S>) {
        self.startup.early = Some(early);
        self.load_state(out);
    }

    /// Runs once both recovery and the early load have ended. Takes the state that the log
    /// continues from, or starts a job that loads it.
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
        // Either the snapshot cannot be loaded, and this job reports why, or a crash came before
        // the log named the newest snapshot.
        let file = FileName::snapshot(snapshot.id.last);
        let load = LoadSnapshot::new(&identity, snapshot, file, ReplicaRestorer::new());
        self.startup.loading = Some((recovered, mend));
        out.push(Action::Job(Job::new(Work::Load(load))));
    }

    /// The state of the recovered snapshot is loaded.
    pub(super) fn loaded(&mut self, loaded: Result<Restored<S>, LoadError>, out: &mut Actions<S>) {
        let Some((recovered, mend)) = self.startup.loading.take() else { return };
        match loaded {
            Ok(restored) => self.apply_skipped(recovered, Some(restored), mend, out),
            Err(LoadError::Disk(error @ DiskError::Io(..))) => self.fault = Some(Fault::Disk(error)),
            Err(LoadError::Restore(RestoreError::Version(_))) => {
                self.fault = Some(Fault::Raft(crate::raft::Fault::Outdated { version: None }));
            }
            Err(error) => {
                let id = self.config.raft.id;
                self.fault = Some(Fault::Directory(format!(
                    "the snapshot before the log cannot be loaded: {error}; \
                     remove node {id} from the cluster and add it again with an empty directory"
                )));
            }
        }
    }

    /// The snapshot is loaded. Applies what recovery has skipped, or goes on with the repair.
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
                out.push(Action::Job(Job::new(Work::Reapply(Reapply::new(skipped, replay, configuration)))))
            }
            Err(error) => self.fault = Some(Fault::Directory(error.to_string())),
        }
        self.startup.loading = Some((recovered, mend));
    }

    pub(super) fn reapplied(&mut self, replayed: Result<Replayed<S>, ReapplyError>, out: &mut Actions<S>) {
        let Some((recovered, mend)) = self.startup.loading.take() else { return };
        match replayed {
            Ok(replayed) => self.startup.repair(recovered, State::Replayed(replayed), mend, out),
            Err(ReapplyError::Log(error)) => self.recovered(Err(error), out),
            Err(ReapplyError::Entry(fault)) => self.fault = Some(Fault::Raft(fault)),
        }
    }

    /// The repair has ended: the directory looks as it does after a clean stop.
    pub(super) fn repaired(&mut self, log: Result<LogWriter, DiskError>, out: &mut Actions<S>) {
        let Some((recovered, state)) = self.startup.repairing.take() else { return };
        match log {
            Ok(log) => self.start_replica(recovered, state, log, out),
            Err(error) => self.fault = Some(Fault::Disk(error)),
        }
    }

    /// Founds the cluster on this disk, as soon as every founder's disk is known.
    pub(super) fn advance_formation(&mut self, out: &mut Actions<S>) {
        let Some(identity) = self.identity.filter(|identity| identity.cluster.is_none()) else { return };
        if self.startup.forming.is_some() || self.phase != Phase::Forming || !self.is_founder() {
            return;
        }
        if let Some((cluster, configuration)) = self.founding.first_configuration() {
            self.form(identity, cluster, Recovered::formed(identity.disk, &configuration), out);
        }
    }

    /// Makes the directory of a joining node that of a member, with an empty log. A message from
    /// the core of `peer` proves that this node was added with this disk.
    pub(super) fn form_as_added_member(&mut self, peer: NodeId, out: &mut Actions<S>) {
        let Some(identity) = self.identity.filter(|identity| identity.cluster.is_none()) else { return };
        if self.startup.forming.is_some() || self.phase != Phase::Forming || self.is_founder() {
            return;
        }
        let Some(cluster) = self.founding.cluster_of(peer) else { return };
        let (disk, vote) = (identity.disk, HardState::default());
        let entries = Vec::new().into();
        let empty = Recovered { disk, vote, snapshot: None, entries, commit: 0, life: identity.boots };
        self.form(identity, cluster, empty, out);
    }

    /// Turns an unformed founder into a node that waits to be added, whatever its settings say. A
    /// member of a formed cluster does not know this node, or has added it anew. Either this directory
    /// was emptied, or the cluster was founded again from another node's data.
    ///
    /// Only a member's answer may cause this: while no cluster exists, every founder has to found it.
    pub(super) fn give_up_founding(&mut self, out: &mut Actions<S>) {
        let is_unformed = self.identity.is_some_and(|identity| identity.cluster.is_none());
        if !is_unformed
            || self.startup.forming.is_some()
            || self.phase != Phase::Forming
            || !self.is_founder()
        {
            return;
        }
        self.founding.wait_to_be_added();
        out.push(Action::Note(Note("the cluster exists already; this node waits to be added".into())));
        self.update_peers(out);
        self.links.redial_now(self.now.mono);
    }

    fn is_founder(&self) -> bool {
        !self.founding.is_joining()
    }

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

    /// The formation job has ended: the directory belongs to a member, and is synced.
    pub(super) fn formed(&mut self, formed: Result<(Identity, LogWriter), DiskError>, out: &mut Actions<S>) {
        let Some(mut recovered) = self.startup.forming.take() else { return };
        let (identity, log) = match formed {
            Ok(formed) => formed,
            Err(error) => {
                self.fault = Some(Fault::Disk(error));
                return;
            }
        };
        self.startup.raised_in_term = self.is_founder().then_some(0);
        self.identity = Some(identity);
        recovered.life = identity.boots;
        self.founding.learn(identity.node, identity.disk, identity.cluster);
        if let Some(cluster) = identity.cluster {
            self.await_amendments_of(cluster);
        }
        self.start_replica(recovered, State::Snapshot(None), log, out);
        if let Some(cluster) = identity.cluster {
            self.broadcast(&PeerMessage::Formed { cluster }, out);
        }
    }

    /// Starts the replica. Its timers run only once every founder is known to be formed. Until then
    /// the core answers messages but does not campaign (trap 25).
    fn start_replica(&mut self, recovered: Recovered, state: State<S>, log: LogWriter, out: &mut Actions<S>) {
        let last = recovered.entries.last_id().map_or(recovered.commit, |last| last.index);
        let is_past_formation =
            recovered.vote.term > 0 || recovered.snapshot.is_some() || last != 1 || !self.is_founder();
        self.await_amendment(crate::replica::last_amendment(&recovered.entries));
        let vote = recovered.vote;
        self.term = vote.term;
        self.startup.applied_at_start =
            recovered.snapshot.as_ref().map_or(0, |snapshot| snapshot.id.last.index);
        let replica = match state {
            State::Snapshot(restored) => Replica::new(self.config.replica(), recovered, restored, self.now),
            State::Replayed(replayed) => {
                Replica::resume(self.config.replica(), recovered, replayed, self.now)
            }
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
        self.startup.configure(&mut replica);
        replica.set_allowance(self.memory_budget);
        self.compare_addresses(replica.raft().configuration(), out);
        self.promises.begin(replica.raft(), self.config.raft.id, vote);
        self.member = Some(Member { replica, log });
        self.process_number = self.name_process();
        self.check_reach();
        self.open_promises();
        self.timers.replica_begun = true;
        self.enter(Phase::Forming);
        if self.stopping.is_some() {
            self.inbox.push(crate::replica::Event::Stop);
        }
        self.update_peers(out);
        self.links.redial_now(self.now.mono);
        if is_past_formation {
            self.complete_formation(out);
        }
        self.check_formation(out);
    }

    /// Warns if the settings and the log disagree on an address. The log wins, so an operator who
    /// moves a node by its flag alone needs to know.
    fn compare_addresses(&self, configuration: &Configuration, out: &mut Actions<S>) {
        for (id, member) in &configuration.members {
            let Some(flag) = self.config.founders.get(id) else { continue };
            let (peer, client) = (&member.peer_address, &member.client_address);
            if (peer, client) != (&flag.peer, &flag.client) {
                let text = format!(
                    "the cluster knows node {id} as {peer}/{client}, and that counts; the settings here say {}/{}; if it has \
                     moved there: quorate member move {id}={}/{}",
                    flag.peer, flag.client, flag.peer, flag.client
                );
                out.warn(text);
            }
        }
    }

    /// Completes the formation if every founder is known to be formed.
    pub(super) fn check_formation(&mut self, out: &mut Actions<S>) {
        let cluster = self.identity.and_then(|identity| identity.cluster);
        if cluster.is_some_and(|cluster| self.founding.all_formed(cluster)) {
            self.complete_formation(out);
        }
    }

    /// Every founder is formed, so the timers of the core start.
    pub(super) fn complete_formation(&mut self, out: &mut Actions<S>) {
        if self.founding.is_complete || self.member.is_none() {
            return;
        }
        self.founding.is_complete = true;
        self.enter(Phase::Running);
        self.timers.replica_woken = true;
        self.timers.housekeep_from(self.now.mono);
        if let Some(cluster) = self.identity.and_then(|identity| identity.cluster) {
            out.push(Action::Note(Note(format!("a member of cluster {cluster:032x}"))));
        }
    }

    /// Enters the next phase, unless the node is stopping.
    fn enter(&mut self, phase: Phase) {
        if matches!(self.phase, Phase::Recovering | Phase::Forming) {
            self.phase = phase;
        }
    }

    /// What this node states about itself in a handshake. `None` while it does not know yet.
    pub(super) fn facts(&self) -> Option<Facts> {
        let identity = self.identity?;
        let last = match (&self.member, identity.cluster) {
            // The stored promises are not read yet, so a rolled-back disk would go unnoticed.
            (Some(_), _) if !self.promises.is_open() => return None,
            (Some(member), _) => {
                let raft = member.replica.raft().status();
                // While a snapshot replaces the log, `persisted` counts neither the old entries,
                // which are still on the disk, nor the snapshot, which is past every acknowledged
                // entry.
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
            founders: self.founding.hash(),
            complete: self.founding.is_complete,
        })
    }
}
