//! Joins the stages of a start to the other rooms, and starts a node again in place after a loss of data.

use alloc::format;
use alloc::string::String;

use crate::node::guards::verdict;
use crate::node::lifecycle::startup::State;
use crate::node::{Action, Fault, Member, Node, Phase};
use crate::raft::{DiskId, Recovered};
use crate::replica::{Range, StateMachine};
use crate::storage::{FileName, LogWriter, OpenError, Opened};

impl<S: StateMachine> Node<S> {
    /// Handles the result of recovery. An empty directory enters cluster formation, an existing directory goes
    /// on to load its state, and an error halts the node.
    pub(in crate::node) fn recovered(&mut self, opened: Result<Opened, OpenError>) {
        if let Some(Err(why)) = self.situation.program.map(|it| (it.check_state)(self.situation.supervisor)) {
            return self.out.halt(Fault::Directory(why));
        }
        match opened {
            Err(OpenError::Disk(error)) => self.out.halt(Fault::Disk(error)),
            Err(error) if error.is_loss() && self.startup.may_replace_database(None, self.scene()) => {
                self.apply_on_trial(error.finding())
            }
            Err(error) if error.is_loss() && self.situation.has_database => {
                let text = self.situation.options.advice.explain(&error);
                self.out.halt(Fault::Directory(format!(
                    "{text}; an empty directory needs a new database, and self-repair a new one or the node's own"
                )));
            }
            Err(error) if error.is_loss() => self
                .out
                .lose_disk(error.finding(), Fault::Directory(self.situation.options.advice.explain(&error))),
            Err(error) => self.out.halt(Fault::Directory(self.situation.options.advice.explain(&error))),
            Ok(Opened::Unformed(identity)) => {
                if let Some(Err(text)) = self.startup.database().map(|it| it.fits_empty_directory()) {
                    if !self.startup.may_replace_database(None, self.scene()) {
                        return self.out.halt(Fault::Directory(text));
                    }
                    self.await_own_cluster("the data directory is empty, but the database has data", None);
                }
                self.begin_forming(identity);
            }
            Ok(Opened::Formed { identity, recovered, mut repair_log, notes }) => {
                let has_new_state = self.startup.database().is_some_and(|it| it.is_new());
                match repair_log.verdict.filter(|_| !planted!("restart-forgets-a-verdict")) {
                    Some(FileName::Diverged { .. }) if has_new_state => repair_log.lift_verdict(),
                    Some(verdict) => return self.out.halt(verdict::fault_of(verdict)),
                    None => {}
                }
                for note in notes {
                    self.out.warn(note);
                }
                self.situation.identity = Some(identity);
                if self.situation.has_database {
                    if let Some(finding) =
                        self.startup.fit_database(&identity, recovered, repair_log, &mut lend!(self))
                    {
                        self.apply_on_trial(finding);
                    }
                } else {
                    self.startup.log_found(
                        recovered,
                        repair_log,
                        |log| self.divergence.begin_recheck(log, &self.situation),
                        &mut lend!(self),
                    );
                }
            }
        }
    }

    /// Creates the replica from the recovered state, and starts to connect to the peers. Halts instead if the
    /// log has upgraded the cluster to a version that this build does not support.
    ///
    /// The replica's timers run only once every founder is known to have stored the first configuration. Until
    /// then the Raft core answers messages but does not campaign (trap 25).
    pub(in crate::node) fn start_replica(&mut self, recovered: Recovered, state: State<S>, log: LogWriter) {
        let last = recovered.entries.last_id().map_or(recovered.commit, |last| last.index);
        // A founder's directory starts with term 0 and exactly one entry. Anything else shows that formation
        // was completed earlier, or that this node joined an existing cluster.
        let is_past_formation = recovered.vote.term > 0
            || recovered.snapshot.is_some()
            || last != 1
            || !self.belonging.is_founder();
        self.floor.note_start(&recovered, last, self.situation.has_database);
        self.amendments.await_amendment(crate::replica::last_amendment(recovered.entries.iter()));
        self.belonging.begin_membership(&recovered, &self.situation);
        let vote = recovered.vote;
        self.situation.term = vote.term;
        let has_replayed = matches!(state, State::Replayed(_));
        if let Some(database) = self.startup.database() {
            self.rejoining.note_start(database, &recovered);
        }
        let Some(mut replica) = self.startup.create_replica(recovered, state, &mut lend!(self)) else {
            return;
        };
        if self.situation.has_database {
            self.files.remove_spare_snapshot(&mut self.out);
        }
        if !has_replayed {
            replica.set_recheck(
                self.divergence
                    .begin_recheck(Range { after: replica.applied().index, last }, &self.situation),
            );
        }
        self.situation.options.configure(&mut replica);
        if self.situation.is_embedded {
            replica.hold_reads_behind_doubts();
        }
        if let Some(supervisor) = self.situation.supervisor {
            replica.supervise(supervisor);
        }
        self.divergence.resume(&mut replica, (vote.term, last), &self.situation);
        replica.session_base = crate::replica::session_base(self.situation.name_process());
        replica.raft_mut().campaign_if_alone();
        if let Some(runner) = self.startup.take_runner() {
            replica.run_scripts(runner);
        }
        replica.set_allowance(self.situation.memory_budget);
        replica.choose_reply_hashing(replica.digest());
        self.promises.begin(replica.raft(), self.situation.id(), vote);
        self.files.begin(self.member.insert(Member { replica, log }), &self.situation);
        self.situation.process_number = self.situation.name_process();
        self.network.check_reach(&self.situation, self.member.is_some());
        self.promises.open_promises(&mut lend!(self));
        self.out.is_replica_due = true;
        self.enter_forming();
        if self.situation.phase == Phase::Stopping {
            self.out.inbox.push(crate::replica::Event::Stop);
        }
        self.update_peers();
        self.belonging.warn_of_settings(&mut talks!(self));
        self.belonging.review_belonging(lend!(self).scene());
        self.rejoining.name_kept_folders(&mut lend!(self));
        self.network.links.redial_now(self.situation.now.mono);
        if is_past_formation {
            self.complete_formation();
        }
        self.check_formation();
    }

    /// Keeps this node from founding a cluster, and from joining any other than its own, in which it had `disk`.
    fn await_own_cluster(&mut self, finding: &str, disk: Option<DiskId>) {
        let of_database = self.startup.database().and_then(|it| it.cluster_of(self.situation.id()));
        self.belonging.remember_database(self.situation.cluster_id().or(of_database), disk);
        self.rejoining.await_majority(finding, &mut lend!(self));
    }

    /// Asks to be replaced because of `finding`, without changing the directory.
    pub(in crate::node) fn apply_on_trial(&mut self, finding: String) {
        planted!("directory-moves-without-a-majority" => return self.out.lose_disk(finding.clone(), Fault::Directory(finding)));
        let of_database = self.startup.database().and_then(|it| it.disk());
        self.await_own_cluster(&finding, self.situation.identity.map(|it| it.disk).or(of_database));
        let identity = self.rejoining.begin_trial(finding, &self.situation);
        self.begin_forming(identity);
    }

    /// Gives up the directory instead of halting with `fault`, if that fault proves a loss of data and this node repairs
    /// itself. Returns whether it has done so. All requests must have been answered.
    #[cold]
    pub(in crate::node) fn start_over(&mut self, fault: &Fault) -> bool {
        if !self.rejoining.starts_over(
            fault,
            self.shutdown.is_asked() || self.shutdown.is_draining(),
            &mut lend!(self),
        ) {
            return false;
        }
        self.listeners.dismiss_subscribers(&mut self.out);
        self.listeners.dismiss_tracking(&mut self.out);
        for link in self.network.links.all() {
            self.out.push(Action::CloseLink { link });
        }
        let was_intact = self.member.is_some();
        let replica = self.member.take().map(|it| it.replica);
        let mut next = Self::blank(self.situation.restarted(self.kind), self.kind);
        next.startup = self.startup.remains(replica, self.situation.has_database, &mut self.out);
        next.rejoining = self.rejoining.successor(fault, was_intact, &mut lend!(self));
        next.files = self.files.remains();
        next.out = self.out.remains();
        next.background_tasks = self.background_tasks;
        next.requests.for_clerk().append(self.requests.for_clerk());
        *self = next;
        true
    }
}
