//! What a node knows of its place in a sharded cluster, and when it therefore refuses keys.
//!
//! | the cluster | refuses keys |
//! | --- | --- |
//! | is a group | of other groups, by `MOVED` |
//! | is a restored copy of a group | all, until a repair names it |
//! | was given up or replaced | all, for good |
//! | has no table | all, if the setting `sharded` or a call of another group shows that it should have one |

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;

use super::Process;
use super::options::Sharded;
use crate::kv::{KvStore, level};
use crate::node::Node;
use crate::replica::StateMachine;
use crate::shard_table::{Callers, Group, GroupId, Table};
use crate::time::Micros;

/// The sender of longer news is noted only while this node refuses keys, because decoding them twice takes time.
const SHORT_NEWS: usize = 16 << 10;

const RESTORED: &str = "this group was restored, and another copy may hold its slots: run 'quorate shard repair' with \
    its address, and with that of another group in --connect";
const REPLACED: &str = "this group was given up or replaced, and others serve its slots. If you need its keys, save \
    them by 'quorate snapshot save', and bring them in by 'quorate import --existing keep'. Then stop it";
const CALLED: &str = "groups of a sharded cluster expect one of theirs here, but this cluster has no slot table. If \
    it has lost its data, 'quorate shard status' at another group shows that. If it only has the old address of a \
    group, set 'sharded' to no";
const NOT_ADDED: &str = "this cluster is meant to be a group, and has no slot table yet. If it is new, run 'quorate \
    shard create' or 'add'. If it has lost its data, 'quorate shard status' at another group shows that";
const STANDALONE: &str = "this node belongs to a sharded cluster: start it with --redis-mode cluster";

/// What a server knows of its group's place in a sharded cluster.
#[derive(Debug, Clone, Default)]
pub(in crate::gateway) struct Sharding {
    /// The shard table, or `None` if the cluster is not sharded.
    pub(crate) table: Option<alloc::sync::Arc<Table>>,
    /// Whether this cluster is a restored or a replaced copy of its group.
    pub(crate) is_stray: bool,
    /// Whether the group is such a copy, or was removed. Other groups exchange no messages with it.
    pub(crate) is_retired: bool,
    /// The groups that have called this node.
    pub(crate) callers: core::cell::RefCell<Callers>,
    /// Whether the store has had a key since the start, while it had no table.
    pub(crate) has_had_keys: bool,
    /// The commit index with which the node started.
    pub(crate) replay_end: Option<crate::raft::LogIndex>,
    /// Whether the table is from before that index. It may then name groups that are long gone.
    pub(crate) has_old_table: bool,
}

impl Process {
    /// Takes over the table of shards. Call it with [`follow_store`](Self::follow_store). Returns whether
    /// all connections need [`Event::Wake`](crate::gateway::Event::Wake), because the loading may have ended, shard
    /// channels may have left, or the group may have been removed.
    #[inline]
    pub fn follow_shards<S: StateMachine>(&mut self, node: &Node<S>, store: &KvStore) -> bool {
        let Some(replica) = node.replica() else { return false };
        let replay_end = *self.sharding.replay_end.get_or_insert_with(|| replica.raft().status().commit);
        let table = store.shard_table();
        if table.is_none() && !self.guards.is_guarded.get() && !self.sharding.has_old_table {
            return false;
        }
        if table.is_none() && !store.is_empty() && !core::mem::replace(&mut self.sharding.has_had_keys, true)
        {
            self.update_guard();
        }
        // The table of a group that restarts may lie ahead in its log.
        let is_old = replica.applied().index < replay_end && (table.is_some() || self.awaits_table());
        let mut wakes = core::mem::replace(&mut self.sharding.has_old_table, is_old) && !is_old;
        self.follow_loading(node);
        if let Some(table) =
            table.filter(|it| self.sharding.table.as_ref().is_none_or(|known| !Arc::ptr_eq(known, it)))
        {
            let has_other_slots =
                self.sharding.table.as_ref().is_none_or(|known| known.held().ne(table.held()));
            (self.sharding.table, self.sharding.is_stray) =
                (Some(table.clone()), node.status().cluster.is_none_or(|id| !table.is_of(id)));
            self.update_guard();
            let is_retired = (self.sharding.is_stray || table.is_removed)
                && !planted!("removed-group-keeps-its-subscribers");
            wakes |= !core::mem::replace(&mut self.sharding.is_retired, is_retired) && is_retired;
            wakes |= has_other_slots && self.topics[crate::pubsub::Scope::Shard as usize] > 0;
        }
        wakes
    }

    /// The table, if the node belongs to a group of a sharded cluster.
    pub fn shard_table(&self) -> Option<&Table> {
        self.sharding.table.as_deref()
    }

    pub(in crate::gateway) fn group(&self) -> GroupId {
        self.sharding.table.as_ref().map_or(0, |it| it.own)
    }

    /// Why this node of a sharded cluster serves no data, with the cure.
    pub fn shard_refusal(&self) -> Option<&'static str> {
        match &self.sharding.table {
            Some(table) if table.is_of(0) => Some(REPLACED),
            Some(_) if self.sharding.is_stray => Some(RESTORED),
            Some(_) => self.guards.options.is_standalone.then_some(STANDALONE),
            None if self.awaits_table() => {
                Some(if self.sharding.callers.borrow().is_empty() { NOT_ADDED } else { CALLED })
            }
            None => None,
        }
    }

    /// Whether the cluster should be a group, but has no table. It has no slots then.
    pub(in crate::gateway) fn awaits_table(&self) -> bool {
        let is_called = || !self.guards.options.is_standalone && !self.sharding.callers.borrow().is_empty();
        self.sharding.table.is_none()
            && match self.guards.options.sharded {
                Sharded::Auto => is_called(),
                Sharded::Yes => true,
                Sharded::First => !self.sharding.has_had_keys || is_called(),
                Sharded::No => false,
            }
    }

    /// Notes the sender of `SHARD LEARN`, whether or not the command runs.
    #[cold]
    pub(in crate::gateway) fn note_caller(&self, now: Micros, news: &[u8]) {
        if news.len() <= SHORT_NEWS || self.sharding.table.is_none() || self.sharding.is_stray {
            self.sharding.callers.borrow_mut().note(now, news);
            self.update_guard();
        }
    }

    /// A warning if a group that this one has never heard of calls it.
    pub(in crate::gateway) fn stranger_warning(&self) -> Option<String> {
        let (table, callers) =
            (self.shard_table().filter(|_| !self.sharding.is_retired)?, self.sharding.callers.borrow());
        let stranger = callers.strangers(self.reports.made_at, table).next()?;
        Some(format!(
            "a repair has missed group {} at {}, so two groups serve its slots: 'quorate shard repair --dry-run' says \
             what to do",
            stranger.group,
            stranger.row.addresses().next().unwrap_or_default()
        ))
    }

    /// Completes the row of a group from [`Group::led_by`] with the users that are in force on this node.
    ///
    /// A move needs the same users in both groups. The log alone does not show them, because a user in the
    /// `aclfile` hides the one in the log.
    pub fn complete_row(&self, row: &mut Group) {
        if self.version.machine >= level::SAFE_REPAIRS {
            row.digests[0] = self.access.digest();
        }
    }
}
