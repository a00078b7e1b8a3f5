//! The first step of a repair: find every cluster that has a say in it.
//!
//! An operator names a few addresses, and a restored backup knows only the groups of its day. The search therefore
//! follows every lead: the rows of each table that it reads, and the [callers](super::Callers) of each cluster.
//! It performs no I/O. Its driver answers each [`Question`], and [`Search::plan`] then judges the answers.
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
    /// The clusters that must take part, each with one or more addresses. A restored copy takes the place of its
    /// group only if it stands here.
    pub named: Vec<Vec<String>>,
    /// Addresses at which further groups may be.
    pub others: Vec<String>,
    /// Whether the operator has typed `others` for this command. Copies then do not become a cluster of their own
    /// while no group answers there.
    pub needs_others: bool,
    /// Addresses at which, by the operator's word, no group runs although something answers.
    pub stopped: Vec<String>,
}

/// What a [`Search`] needs to know next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Question {
    /// Who is at each of these addresses?
    Probe(Vec<String>),
    /// What does this cluster say of itself? Its table must come from a linearizable read.
    Read {
        /// The id of the cluster.
        cluster: u128,
        /// The addresses at which its nodes have answered.
        addresses: Vec<String>,
    },
}

/// What is at an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sighting {
    /// No connection can be made, or the node there is empty and belongs to no cluster.
    Nobody,
    /// Something takes connections, and cannot say yet who it is. With the reason.
    Busy(String),
    /// Something answers with an error, such as `WRONGPASS` or a failed TLS handshake. With that error.
    Refusing(String),
    /// A node of the cluster with this id.
    Node(u128),
}

/// What a cluster with a leader says of itself.
#[derive(Debug, Clone)]
pub struct Findings {
    pub(super) row: Group,
    pub(super) table: Option<Table>,
    pub(super) level: u64,
    pub(super) callers: Vec<Caller>,
}

impl Findings {
    /// `row` has the true id and addresses of the cluster, `level` is that of its store, and `callers` come from
    /// all of its nodes that answer.
    pub fn new(row: Group, table: Option<Table>, level: u64, callers: Vec<Caller>) -> Self {
        Self { row, table, level, callers }
    }
}

/// Looks for the groups of a sharded cluster, and for everything that stands at their addresses.
#[derive(Debug, Clone)]
pub struct Search {
    pub(super) leads: Leads,
    pub(super) sightings: BTreeMap<String, Sighting>,
    /// Each cluster that was sighted, or why it cannot be read.
    pub(super) clusters: BTreeMap<u128, Result<Findings, String>>,
}

fn follows_all_leads() -> bool {
    !planted!("repair-looks-only-at-the-backup")
}

impl Search {
    /// A search that has seen nothing yet.
    pub fn new(leads: Leads) -> Self {
        Self { leads, sightings: BTreeMap::new(), clusters: BTreeMap::new() }
    }

    /// The next question, or `None` when every lead has been followed.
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

    /// Enters the answer for one address of a [`Question::Probe`].
    pub fn enter(&mut self, address: String, sighting: Sighting) {
        self.sightings.insert(address, sighting);
    }

    /// Enters the answer to a [`Question::Read`], or the reason why there is none, such as a missing leader.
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
