//! The groups that have called a node.
//!
//! A cluster knows from its table that it is a group. If it loses its disks, or is restored from an early backup,
//! that knowledge is gone or incomplete. The other groups still call it at its old addresses, so each node notes
//! who calls. The notes serve three purposes:
//!
//! * A cluster without a table learns that it must not serve all slots.
//! * A repair finds the groups that a backup does not know, and does not give up a group that is still calling.
//! * A repair can say how many keys a lost group had.
//!
//! The notes are in memory only, and are no part of the replicated state.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::news::{self, Sender};
use super::{Group, GroupId, MAX_GROUPS, Table};
use crate::time::Micros;

/// A group that has called within this time counts as running.
pub(crate) const LIVELY: Micros = 3_000_000;

/// A call that is older than this says nothing about today's groups.
const RECENT: Micros = 60_000_000;

/// The last call of one group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Caller {
    /// The [id](Table::id) of its sharded cluster.
    pub table: u128,
    /// Its number there.
    pub group: GroupId,
    /// Its cluster and its addresses.
    pub row: Group,
    /// How many keys it had, unless its build is too old to say.
    pub keys: Option<u64>,
    /// The microseconds since the call.
    pub age: Micros,
}

impl Caller {
    /// Whether the call is less than a minute old.
    pub fn is_recent(&self) -> bool {
        self.age < RECENT
    }

    /// Reads the reply to `SHARD CALLERS`. `None` if it is malformed.
    pub fn decode_all(bytes: &[u8]) -> Option<Vec<Self>> {
        news::decode::<Vec<Self>>(bytes).filter(|all| all.iter().all(|it| it.row.is_valid()))
    }
}

/// The last call of each of up to [`MAX_GROUPS`] groups, with its time.
#[derive(Debug, Clone, Default)]
pub struct Callers(BTreeMap<(u128, GroupId), (Caller, Micros)>);

impl Callers {
    /// Notes the sender of `news`, the argument of `SHARD LEARN`. Malformed news are ignored.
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

    /// Whether no group has ever called.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All callers, with the ages that their calls have `now`.
    pub fn list(&self, now: Micros) -> Vec<Caller> {
        self.0.values().map(|(it, at)| Caller { age: now.saturating_sub(*at), ..it.clone() }).collect()
    }

    /// The running groups of the same sharded cluster that `table` has never heard of. A repair has then missed
    /// them, and both sides serve their slots. A stopped group leaves this list before a repair would go on.
    pub(crate) fn strangers<'a>(&'a self, now: Micros, table: &'a Table) -> impl Iterator<Item = &'a Caller> {
        let recent = self.0.values().filter(move |(_, at)| now < at + LIVELY * 2 / 3).map(|(it, _)| it);
        recent.filter(|it| it.table == table.id && it.group >= table.next)
    }
}
