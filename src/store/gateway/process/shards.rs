//! Tracks the role of this node's Raft group in a sharded cluster, and decides when the node must refuse
//! commands with keys.
//!
//! | this cluster | refuses |
//! | --- | --- |
//! | is a group | the keys of other groups, with `MOVED` |
//! | is a restored copy of a group | all keys, until a repair names it |
//! | was given up or replaced | all keys, permanently |
//! | has no shard table | all keys, if the `sharded` setting or a call from another group shows that it should have a table |

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;

use super::Process;
use super::options::Sharded;
use crate::kv::KvStore;
use crate::node::Node;
use crate::replica::StateMachine;
use crate::shard_table::{Callers, Group, GroupId, Table};
use crate::time::Micros;

/// The maximum size, in bytes, of a `SHARD LEARN` gossip message whose sender is always recorded. Recording
/// decodes the message a second time, so for longer messages it is done only while this node has no table or is
/// a stray copy.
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

/// What a server knows about its group's role in a sharded cluster.
#[derive(Debug, Clone, Default)]
pub(in crate::gateway) struct Sharding {
    /// The shard table, or `None` if the cluster is not sharded.
    pub(crate) table: Option<alloc::sync::Arc<Table>>,
    /// Whether this cluster is a copy of its group that was restored from a backup or has been replaced.
    pub(crate) is_stray: bool,
    /// Whether this cluster is a stray copy (`is_stray`) or its group was removed. Other groups exchange no
    /// pub/sub messages with it.
    pub(crate) is_retired: bool,
    /// The other groups that have contacted this node with `SHARD LEARN`.
    pub(crate) callers: core::cell::RefCell<Callers>,
    /// Whether the store has contained a key at any time since the process started, while it had no shard
    /// table.
    pub(crate) has_had_keys: bool,
    /// The commit index at the time when the node started. The node is replaying its log until it has applied
    /// this index.
    pub(crate) replay_end: Option<crate::raft::LogIndex>,
    /// Whether the node is still replaying its log up to `replay_end`. Its shard table may then be outdated,
    /// and name groups that were removed long ago.
    pub(crate) has_old_table: bool,
    /// The index of the last entry that has reported missed messages of another group.
    pub(crate) last_gap: crate::raft::LogIndex,
}

impl Process {
    /// Copies the shard table from the store. Call this together with [`follow_store`](Self::follow_store).
    ///
    /// Returns whether the driver must step [`Event::Wake`](crate::gateway::Event::Wake) on all connections,
    /// because loading may have ended, shard channels may have moved, messages may be missing, or the group may have been removed.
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
        // After a restart, the current shard table may be in log entries that have not been replayed yet. The
        // node counts as loading until the replay ends.
        let is_old = replica.applied().index < replay_end && (table.is_some() || self.awaits_table());
        let mut wakes = core::mem::replace(&mut self.sharding.has_old_table, is_old) && !is_old;
        wakes |= core::mem::replace(&mut self.sharding.last_gap, store.last_gap()) < store.last_gap();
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
            wakes |= has_other_slots && self.topics[crate::redis::pubsub::Scope::Shard as usize] > 0;
        }
        wakes
    }

    /// Returns the shard table, or `None` if the node does not belong to a sharded cluster.
    pub fn shard_table(&self) -> Option<&Table> {
        self.sharding.table.as_deref()
    }

    pub(in crate::gateway) fn group(&self) -> GroupId {
        self.sharding.table.as_ref().map_or(0, |it| it.own)
    }

    /// Returns the reason why this node of a sharded cluster serves no data, including advice on the fix.
    /// Returns `None` if it serves data.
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

    /// Returns whether this cluster is meant to be a group of a sharded cluster but has no shard table, and
    /// therefore holds no hash slots.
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

    /// Records which group has sent a `SHARD LEARN` gossip message, whether or not the command then runs.
    #[cold]
    pub(in crate::gateway) fn note_caller(&self, now: Micros, news: &[u8]) {
        if news.len() <= SHORT_NEWS || self.sharding.table.is_none() || self.sharding.is_stray {
            self.sharding.callers.borrow_mut().note(now, news);
            self.update_guard();
        }
    }

    /// Returns a warning if a group of the same sharded cluster has contacted this node but is unknown to its
    /// shard table. A repair has then missed that group, and two groups serve the same slots.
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

    /// Fills in the checksum of this node's ACL users in a shard table row that [`Group::led_by`] has created.
    ///
    /// A slot migration requires the same users in both groups. The Raft log alone does not determine the
    /// users, because a user in the `aclfile` overrides a user of the same name in the log.
    pub fn complete_row(&self, row: &mut Group) {
        row.digests[0] = self.access.digest();
    }
}
