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

use alloc::format;
use alloc::string::{String, ToString};

use xxhash_rust::xxh3::xxh3_128;

use super::Rejoining;
use crate::node::Fault;
use crate::node::context::{Context, Situation};
use crate::node::outbox::Outbox;
use crate::raft::{Configuration, DiskId, EntryKind, NodeId, Recovered};
use crate::replica::{Damaged, Handed, Misfit, StateError, StateMachine};
use crate::storage::Identity;

/// Returns whether `node` is the only voter according to `log`, so that nobody could repair it.
pub(in crate::node) fn is_only_voter(node: NodeId, log: &Recovered) -> bool {
    let newest = log.entries.iter().filter(|it| it.kind == EntryKind::Configuration).last();
    let newest = newest.and_then(|it| Configuration::from_cbor(&it.data).ok());
    let configuration = newest.as_ref().or(log.snapshot.as_ref().map(|it| &it.configuration));
    configuration.is_some_and(|it| it.members.keys().all(|id| *id == node || !it.is_voter(*id)))
}

impl Rejoining {
    /// Takes note of the `database` and the `log` with which the replica starts.
    pub(in crate::node) fn note_start<S: StateMachine>(&mut self, database: &Handed<S>, log: &Recovered) {
        self.trial = None;
        self.needs_copy = !database.is_new() && log.snapshot.is_none() && log.entries.is_empty();
    }

    /// Tells the operator that this node waits to be replaced because of `finding`, and has changed nothing.
    pub(in crate::node) fn await_majority<S: StateMachine>(
        &mut self,
        finding: &str,
        cx: &mut Context<'_, S>,
    ) {
        self.since.get_or_insert(cx.node.now.mono);
        cx.out.warn(format!(
            "{finding}; this node asks to be replaced, and keeps its data until a majority has agreed; if a path is \
             wrong, stop the node and correct it; if no majority is left, restore a backup"
        ));
    }

    /// Returns the identity with which this node applies on trial, because of `finding`.
    pub(in crate::node) fn begin_trial(&mut self, finding: String, node: &Situation) -> Identity {
        self.trial = Some(finding);
        let disk = DiskId(xxh3_128(&node.config.fresh_disk.0.to_le_bytes()));
        let settings = node.config.storage();
        Identity { node: settings.node, disk, cluster: None, boots: 1, name: settings.name }
    }

    /// Returns whether the node starts again because its database is damaged.
    pub(in crate::node) const fn has_damaged_database(&self) -> bool {
        self.has_damaged_database
    }

    /// Halts the node because of `error`. If that is damage and another voter exists, a node that repairs itself starts again.
    pub(in crate::node) fn database_failed<S: StateMachine>(
        &mut self,
        error: StateError,
        cx: &mut Context<'_, S>,
    ) {
        let (own, voters) = (cx.node.id(), &cx.network.roster().configuration.voters);
        let text = match error.downcast_ref::<Damaged>() {
            // The job is from before a start in place, and that start finds the damage by itself.
            Some(_) if cx.member.is_none() => {
                planted!("second-finding-of-damage-halts" => cx.out.halt(Fault::Directory(error.to_string())));
                return;
            }
            Some(damage) => {
                self.has_damaged_database = cx.node.options.repairs_itself && !voters.iter().eq([&own]);
                Misfit::of_damage(damage, own).message()
            }
            None => error.to_string(),
        };
        cx.out.halt(Fault::State(text));
    }

    /// Gives up the directory if a leader has added a trial disk id. Returns whether the id was one.
    pub(in crate::node) fn end_trial<S: StateMachine>(&mut self, out: &mut Outbox<S>) -> bool {
        let Some(finding) = self.trial.clone() else { return false };
        let text = format!("{finding}; nothing was changed; start this node again to go on with its repair");
        out.lose_disk(finding, Fault::Directory(text));
        true
    }

    /// Returns whether this node must drop an append that begins with the log's first entry.
    #[cold]
    pub(in crate::node) fn refuses_first_entry<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) -> bool {
        let refuses = self.needs_copy
            && cx.replica().is_some_and(|it| it.applied().index == 0)
            && !planted!("log-is-applied-to-a-used-database");
        if refuses {
            let text = "the database is outdated, so this node waits for a copy instead of the log; if the leader \
                        sends none, move the database away and start this node again";
            cx.out.warn_once(text.into());
        }
        refuses
    }

    /// Makes a leader send a copy to each node with an empty log, if such a node may have a used database. `has_seats` says
    /// whether a repair is under way.
    pub(in crate::node) fn prefer_copies<S: StateMachine>(&self, has_seats: bool, cx: &mut Context<'_, S>) {
        if (cx.node.options.repairs_itself || has_seats)
            && cx.node.leads()
            && !planted!("used-database-gets-no-copy")
            && let Some(member) = &mut cx.member
        {
            member.replica.withhold_first_entry();
        }
    }
}
