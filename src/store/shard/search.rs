//! The first step of a repair: finds every cluster that the repair must take into account.
//!
//! An operator names only a few addresses, and a restored backup knows only the groups that existed when it was
//! saved. The search therefore probes every address that it learns of: those in each shard table that it reads,
//! and those of the [callers](super::Callers) of each cluster, which are the groups that have sent it gossip.
//!
//! The search performs no I/O. Its driver answers each [`Question`], and [`Search::plan`] then evaluates the
//! answers.
//!
//! ```text
//! while let Some(question) = search.question() {
//!     Probe(addresses) => search.enter(address, sighting)       for each address
//!     Read { cluster, addresses } => search.enter_cluster(cluster, findings)
//! }
//! let repair = search.plan()?;
//! ```

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use super::{Caller, Group, Table};

/// The addresses that an operator has given to a repair.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Leads {
    /// The clusters that must take part in the repair, each with one or more addresses. A restored copy
    /// replaces its group only if it is listed here.
    pub named: Vec<Vec<String>>,
    /// Additional addresses at which the search should look for groups.
    pub others: Vec<String>,
    /// Whether the operator passed `others` explicitly to this command. If so, restored copies do not become a
    /// separate sharded cluster merely because no group answers at those addresses.
    pub needs_others: bool,
    /// The addresses given with `--assume-stopped`. The operator asserts that no group runs there, even though
    /// something answers.
    pub stopped: Vec<String>,
}

/// A request of a [`Search`] for information that its driver must fetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Question {
    /// Connect to each of these addresses, and report which cluster, if any, is there.
    Probe(Vec<String>),
    /// Read this cluster's shard table and other `Findings`. The table must come from a linearizable read.
    Read {
        /// The id of the cluster.
        cluster: u128,
        /// The addresses at which nodes of the cluster have answered.
        addresses: Vec<String>,
    },
}

/// The result of probing one address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sighting {
    /// No connection can be made, or the node at the address is empty and belongs to no cluster.
    Nobody,
    /// A process accepts connections, but cannot identify itself yet. The string is the reason.
    Busy(String),
    /// A process answers with an error, such as `WRONGPASS` or a failed TLS handshake. The string is that
    /// error.
    Refusing(String),
    /// The address belongs to a node of the cluster with this id.
    Node(u128),
}

/// The information that a repair reads from a cluster that has a leader: its description, shard table, feature
/// level and gossip callers.
#[derive(Debug, Clone)]
pub struct Findings {
    pub(super) row: Group,
    pub(super) table: Option<Table>,
    pub(super) level: u64,
    pub(super) callers: Vec<Caller>,
}

impl Findings {
    /// Creates the findings for one cluster. `row` has the cluster's actual id and addresses, and `level` is
    /// the feature level of its store. `callers` are collected from all of its nodes that answer.
    pub fn new(row: Group, table: Option<Table>, level: u64, callers: Vec<Caller>) -> Self {
        Self { row, table, level, callers }
    }
}

/// A sans-IO search for the groups of a sharded cluster, and for anything else that runs at their addresses.
#[derive(Debug, Clone)]
pub struct Search {
    pub(super) leads: Leads,
    pub(super) sightings: BTreeMap<String, Sighting>,
    /// For each cluster id that a probe has found, the cluster's findings or the reason why it could not be
    /// read.
    pub(super) clusters: BTreeMap<u128, Result<Findings, String>>,
}

fn follows_all_leads() -> bool {
    !planted!("repair-looks-only-at-the-backup")
}

impl Search {
    /// Creates a search that starts from the addresses in `leads`.
    pub fn new(leads: Leads) -> Self {
        Self { leads, sightings: BTreeMap::new(), clusters: BTreeMap::new() }
    }

    /// Returns the next question for the driver, or `None` when all known addresses have been probed and all
    /// clusters found there have been read.
    pub fn question(&self) -> Option<Question> {
        let is_unread = |cluster: &u128| !self.clusters.contains_key(cluster);
        if let Some(cluster) = self.sightings.keys().filter_map(|it| self.cluster_at(it)).find(is_unread) {
            return Some(Question::Read {
                cluster,
                addresses: self.addresses_of(cluster).cloned().collect(),
            });
        }
        let named = || self.leads.named.iter().flatten();
        let ids: BTreeSet<_> =
            named().filter_map(|it| Some(self.findings_at(it)?.table.as_ref()?.id)).collect();
        let others = self.leads.others.iter().filter(|_| follows_all_leads());
        let tables = self.findings().filter_map(|it| it.table.as_ref()).filter(|it| ids.contains(&it.id));
        let callers = self.callers().filter(|it| ids.contains(&it.table) && it.is_recent());
        let rows = tables.flat_map(|it| it.groups.values()).chain(callers.map(|it| &it.row));
        let leads = named().chain(others).map(String::as_str).chain(rows.flat_map(Group::addresses));
        let new: BTreeSet<_> = leads.filter(|it| !self.sightings.contains_key(*it)).collect();
        (!new.is_empty()).then(|| Question::Probe(new.into_iter().map(Into::into).collect()))
    }

    /// Records the result for one address of a [`Question::Probe`].
    pub fn enter(&mut self, address: String, sighting: Sighting) {
        self.sightings.insert(address, sighting);
    }

    /// Records the answer to a [`Question::Read`], or the reason why the read failed, such as a missing leader.
    pub fn enter_cluster(&mut self, cluster: u128, findings: Result<Findings, String>) {
        let is_same = |it: Findings| match it.row.cluster == cluster {
            true => Ok(it),
            false => Err("another cluster has taken its address meanwhile".into()),
        };
        self.clusters.insert(cluster, findings.and_then(is_same));
    }

    pub(super) fn cluster_at(&self, address: &str) -> Option<u128> {
        match self.sightings.get(address)? {
            Sighting::Node(cluster) => Some(*cluster),
            Sighting::Nobody | Sighting::Busy(_) | Sighting::Refusing(_) => None,
        }
    }

    pub(super) fn addresses_of(&self, cluster: u128) -> impl Iterator<Item = &String> {
        self.sightings
            .iter()
            .filter(move |(_, it)| **it == Sighting::Node(cluster))
            .map(|(address, _)| address)
    }

    pub(super) fn findings(&self) -> impl Iterator<Item = &Findings> {
        self.clusters.values().flatten()
    }

    pub(super) fn findings_at(&self, address: &str) -> Option<&Findings> {
        self.clusters.get(&self.cluster_at(address)?)?.as_ref().ok()
    }

    pub(super) fn callers(&self) -> impl Iterator<Item = &Caller> {
        self.findings().flat_map(|it| &it.callers).filter(|_| follows_all_leads())
    }
}
