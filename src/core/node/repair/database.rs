//! What a repair does differently for a state on disk.
//!
//! **Nothing moves before a majority is known.** A database that looks lost may only have a wrong path, and all nodes
//! may have that path. So a node that finds a loss at its start leaves its files alone, and applies with a *trial*
//! disk id that exists only in memory. It acknowledges nothing under that id. A leader adds the id only after a
//! majority without this node has committed the repair. The node then sets its directory aside and applies again,
//! which the leader takes for a second loss.
//!
//! **Damage counts as a loss at a start.** A node that finds a damaged page while it runs starts again in place, with all
//! its files, and its database then reports the damage in place of its records.
//!
//! **A used database is replaced by an import.** The node cannot empty a database, and must not apply the log to it
//! from the first entry. So it refuses that entry, and a leader withholds it and sends a copy. Until the import, the
//! records name the earlier disk, by which a start after a crash knows that the database is still outdated.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};

use xxhash_rust::xxh3::xxh3_128;

use crate::node::files::job::Work;
use crate::node::{Action, Actions, Fault, Job, Node};
use crate::raft::{Configuration, DiskId, EntryKind, NodeId, Recovered};
use crate::replica::{Damaged, Handed, Imported, Misfit, StateError, StateMachine};
use crate::storage::{ClusterId, Identity};

/// What a node knows about the repair of its database.
pub(in crate::node) struct DatabaseRepair<S: StateMachine> {
    /// The proof of the loss, while the node applies with a trial disk id.
    trial: Option<String>,
    /// Whether the replica has started with a used database and an empty log.
    needs_copy: bool,
    /// Wraps the replica's state for another start.
    pub(super) hand: Option<fn(S) -> Handed<S>>,
}

impl<S: StateMachine> DatabaseRepair<S> {
    pub(in crate::node) fn new() -> Self {
        Self { trial: None, needs_copy: false, hand: None }
    }

    /// Takes note of the `database` and the `log` with which the replica starts.
    pub(in crate::node) fn note_start(&mut self, database: &Handed<S>, log: &Recovered) {
        let needs_copy = !database.is_new() && log.snapshot.is_none() && log.entries.is_empty();
        *self = Self { needs_copy, hand: Some(database.hand), ..Self::new() };
    }
}

/// Returns whether `node` is the only voter according to `log`, so that nobody could repair it.
pub(in crate::node) fn is_only_voter(node: NodeId, log: &Recovered) -> bool {
    let newest = log.entries.iter().filter(|it| it.kind == EntryKind::Configuration).last();
    let newest = newest.and_then(|it| Configuration::from_cbor(&it.data).ok());
    let configuration = newest.as_ref().or(log.snapshot.as_ref().map(|it| &it.configuration));
    configuration.is_some_and(|it| it.members.keys().all(|id| *id == node || !it.is_voter(*id)))
}

impl<S: StateMachine> Node<S> {
    /// Returns whether this node repairs itself, and its database is new, damaged or its own. `cluster` is that of the
    /// directory, if it is known.
    pub(in crate::node) fn may_replace_database(&self, cluster: Option<ClusterId>) -> bool {
        let is_own = |database: &Handed<S>| {
            let owner = database.cluster_of(self.config.raft.id);
            database.is_new()
                || database.is_damaged()
                || (owner.is_some() && (cluster.is_none() || cluster == owner))
                || planted!("repair-takes-any-database")
        };
        self.options.repairs_itself
            && self.may_have_peers()
            && self.startup.database.as_deref().is_some_and(is_own)
    }

    /// Halts the node because of `error`. If that is damage and another voter exists, a node that repairs itself starts again.
    pub(in crate::node) fn database_failed(&mut self, error: StateError) {
        let (own, voters) = (self.config.raft.id, &self.roster.configuration.voters);
        let text = match error.downcast_ref::<Damaged>() {
            // The job is from before a start in place, and that start finds the damage by itself.
            Some(_) if self.member.is_none() => {
                planted!("second-finding-of-damage-halts" => self.fault = Some(Fault::Directory(error.to_string())));
                return;
            }
            Some(damage) => {
                self.rejoining.has_damaged_database =
                    self.options.repairs_itself && !voters.iter().eq([&own]);
                Misfit::of_damage(damage, own).message()
            }
            None => error.to_string(),
        };
        self.fault = Some(Fault::State(text));
    }

    /// Keeps this node from founding a cluster, and from joining any other than its own.
    pub(in crate::node) fn await_own_cluster(&mut self, finding: &str, out: &mut Actions<S>) {
        let of_database = self.startup.database.as_ref().and_then(|it| it.cluster_of(self.config.raft.id));
        let home = self.identity.and_then(|it| it.cluster).or(of_database);
        self.belonging.standing.remember(home.map(|it| it as u64), true);
        self.rejoining.since.get_or_insert(self.now.mono);
        out.warn(format!(
            "{finding}; this node asks to be replaced, and keeps its data until a majority has agreed; if a path is \
             wrong, stop the node and correct it; if no majority is left, restore a backup"
        ));
    }

    /// Asks to be replaced because of `finding`, without changing the directory.
    pub(in crate::node) fn apply_on_trial(&mut self, finding: String, out: &mut Actions<S>) {
        planted!("directory-moves-without-a-majority" => return self.lose_disk(finding.clone(), Fault::Directory(finding)));
        self.await_own_cluster(&finding, out);
        let of_database = self.startup.database.as_ref().and_then(|it| it.disk());
        if let Some(disk) = self.identity.map(|it| it.disk).or(of_database) {
            self.belonging.standing.remember_disk(disk.0 as u64);
        }
        self.startup.database_repair.trial = Some(finding);
        let disk = DiskId(xxh3_128(&self.config.fresh_disk.0.to_le_bytes()));
        let crate::storage::Settings { node, name, .. } = self.config.storage();
        self.begin_forming(Identity { node, disk, cluster: None, boots: 1, name }, out);
    }

    /// Gives up the directory if a leader has added a trial disk id. Returns whether the id was one.
    pub(in crate::node) fn end_trial(&mut self) -> bool {
        let Some(finding) = self.startup.database_repair.trial.clone() else { return false };
        let text = format!("{finding}; nothing was changed; start this node again to go on with its repair");
        self.lose_disk(finding, Fault::Directory(text));
        true
    }

    /// Returns whether this node must drop an append that begins with the log's first entry.
    #[cold]
    pub(in crate::node) fn refuses_first_entry(&mut self, out: &mut Actions<S>) -> bool {
        let refuses = self.startup.database_repair.needs_copy
            && self.replica().is_some_and(|it| it.applied().index == 0)
            && !planted!("log-is-applied-to-a-used-database");
        if refuses {
            let text = "the database is outdated, so this node waits for a copy instead of the log; if the leader \
                        sends none, move the database away and start this node again";
            self.notices.warn_once(text.into(), out);
        }
        refuses
    }

    /// Makes a leader send a copy to each node with an empty log, if such a node may have a used database.
    pub(in crate::node) fn prefer_copies(&mut self) {
        if (self.options.repairs_itself || self.belonging.leading.has_seats_since.is_some())
            && self.leads()
            && !planted!("used-database-gets-no-copy")
            && let Some(member) = &mut self.member
        {
            member.replica.withhold_first_entry();
        }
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
        if let Some((hand, database)) = self.startup.database_repair.hand.zip(database) {
            self.startup.database = Some(Box::new(hand(database)));
        }
    }

    /// Starts again with the database. Halts if its last job has failed.
    pub(super) fn reopen_database(&mut self, out: &mut Actions<S>) {
        let Some(database) = self.startup.database.take() else {
            let text = "the database has failed during this node's repair, and was not replaced; start this node again \
                        to go on with its repair";
            return self.fault = Some(Fault::Directory(text.into()));
        };
        out.push(Action::Job(Job::new(Work::ReadRecords(*database, Ok(())))));
    }
}
