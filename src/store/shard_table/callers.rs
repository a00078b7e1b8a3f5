//! Records the *callers* of a node: the groups that have sent it gossip.
//!
//! A cluster knows from its shard table that it is a group. If it loses its disks, or is restored from an early
//! backup, that knowledge is gone or incomplete. The other groups still send gossip to its old addresses, so
//! each node records the senders. The records serve three purposes:
//!
//! * A cluster without a table learns that it must not serve all slots.
//! * A repair finds the groups that a backup does not know, and does not give up a group that still sends
//!   gossip.
//! * A repair can say how many keys a lost group had.
//!
//! The records are kept in memory only, and are not part of the replicated state.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::news::{self, Sender};
use super::{Group, GroupId, MAX_GROUPS, Table};
use crate::time::Micros;

/// A group that has sent gossip within this time counts as running.
pub(crate) const LIVELY: Micros = 3_000_000;

/// Gossip that is older than this is not taken as evidence that its sender is still a group.
const RECENT: Micros = 60_000_000;

/// What a node remembers about the last gossip message from one group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Caller {
    /// The [id](Table::id) of the sharded cluster to which the sender belongs.
    pub table: u128,
    /// The sender's group id within its sharded cluster.
    pub group: GroupId,
    /// The sender's description, with its cluster id and its addresses.
    pub row: Group,
    /// The number of keys that the sender had. `None` if its build is too old to report that.
    pub keys: Option<u64>,
    /// The time since the message arrived, in microseconds.
    pub age: Micros,
}

impl Caller {
    /// Returns whether the gossip message is less than a minute old.
    pub fn is_recent(&self) -> bool {
        self.age < RECENT
    }

    /// Decodes the reply to `SHARD CALLERS`. Returns `None` if the reply is malformed.
    pub fn decode_all(bytes: &[u8]) -> Option<Vec<Self>> {
        news::decode::<Vec<Self>>(bytes).filter(|all| all.iter().all(|it| it.row.is_valid()))
    }
}

/// The sender and the arrival time of the last gossip message from each group, for up to [`MAX_GROUPS`] groups.
#[derive(Debug, Clone, Default)]
pub struct Callers(BTreeMap<(u128, GroupId), (Caller, Micros)>);

impl Callers {
    /// Records the sender of the gossip message `news`, which is the argument of `SHARD LEARN`. A malformed
    /// message is ignored.
    pub fn note(&mut self, now: Micros, news: &[u8]) {
        let Some(Sender { from, to, row, keys }) = news::decode(news) else { return };
        if row.is_valid() {
            self.0.insert((to.id, from), (Caller { table: to.id, group: from, row, keys, age: 0 }, now));
        }
        if self.0.len() > MAX_GROUPS {
            let oldest = self.0.iter().min_by_key(|(_, (_, at))| *at).map(|(key, _)| *key);
            oldest.and_then(|key| self.0.remove(&key));
        }
    }

    /// Returns whether this node has never received gossip from any group.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns all groups that have sent gossip, each with the age of its last message at the time `now`.
    pub fn list(&self, now: Micros) -> Vec<Caller> {
        self.0.values().map(|(it, at)| Caller { age: now.saturating_sub(*at), ..it.clone() }).collect()
    }

    /// Returns the running groups of the same sharded cluster that `table` has never listed. Such a group shows
    /// that a repair has missed it, so that two groups serve its slots.
    ///
    /// The time window is shorter than `LIVELY`, so a stopped group disappears from this list before a repair
    /// treats it as stopped.
    pub(crate) fn strangers<'a>(&'a self, now: Micros, table: &'a Table) -> impl Iterator<Item = &'a Caller> {
        let recent = self.0.values().filter(move |(_, at)| now < at + LIVELY * 2 / 3).map(|(it, _)| it);
        recent.filter(|it| it.table == table.id && it.group >= table.next)
    }
}
