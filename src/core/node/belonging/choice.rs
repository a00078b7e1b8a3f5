//! How a node with an empty directory chooses its cluster (rules 1 to 3).
//!
//! The node collects what others say. An *answer* comes from an address that the node's settings list, so the operator
//! vouches for it. A *call* can come from anywhere, and counts only if the settings identify the caller's cluster.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::settings::Settings;
use crate::codec::card::Card;
use crate::gather::gather;
use crate::raft::NodeId;
use crate::storage::{ClusterId, is_of_cluster};
use crate::time::Micros;

/// The time for which a call counts, and for which an answer outweighs failed dials. A cluster calls a missing member
/// every few seconds. If lookups are slow, most dials time out although the peer is up.
pub(super) const EVIDENCE_LASTS: Micros = 10_000_000;

/// What an empty node's files say about its earlier life.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(in crate::node) struct Past {
    /// Whether the directory or the database holds the data of an earlier disk.
    pub(in crate::node) has_old_files: bool,
    /// The numbers by which those files name their clusters.
    pub(in crate::node) homes: Vec<u64>,
    /// The disks from which those files come, as in `Terms::old_disks`.
    pub(in crate::node) disks: Vec<u64>,
    /// Whether a database holds that data. A join would overwrite it, so not even an operator may add the node to
    /// another cluster.
    pub(in crate::node) is_in_database: bool,
}

impl Past {
    fn is_home(&self, cluster: ClusterId) -> bool {
        self.homes.iter().any(|home| is_of_cluster(*home, cluster))
    }

    fn has_home(&self) -> bool {
        planted!("database-joins-another-cluster" => return !self.is_in_database && !self.homes.is_empty());
        !self.homes.is_empty()
    }
}

/// A node of some cluster that this node has heard from.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Heard {
    node: NodeId,
    cluster: ClusterId,
    name: String,
    has_leader: bool,
    until: Micros,
}

/// The result of the evidence so far.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node) enum Choice {
    /// Apply to this cluster.
    Join(ClusterId),
    /// Some listed peers have not been asked yet.
    Ask,
    /// Wait for the given reason.
    Wait(String),
    /// The listed peers serve another cluster than that of this node's database. The given node is one of them.
    Halt(NodeId),
}

/// What an empty node has heard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Evidence {
    /// The result of the last dial to each listed address: `None` if no member of a cluster has answered.
    answers: BTreeMap<String, Option<Heard>>,
    /// The last call that counts.
    call: Option<Heard>,
}

impl Evidence {
    /// Records the `card` of a node that has called, or has answered at the address `dialled`.
    pub(super) fn hear(
        &mut self,
        settings: &Settings,
        past: &Past,
        card: &Card,
        dialled: Option<&str>,
        now: Micros,
    ) {
        let heard = card.cluster.map(|cluster| Heard {
            node: card.node,
            cluster,
            name: card.name.clone(),
            has_leader: card.leader.is_some(),
            until: now.saturating_add(EVIDENCE_LASTS),
        });
        let is_identified =
            card.cluster.is_some_and(|it| past.is_home(it) || has_same_name(settings, &card.name));
        match dialled {
            Some(address) if settings.lists(card.node, address) => {
                self.answers.insert(address.into(), heard);
                return;
            }
            Some(address) => self.miss(settings, address, Micros::MAX),
            // This node does not dial a peer that stays connected, so it must not wait for that peer's answer.
            None if is_identified || card.cluster.is_none() => {
                if let Some(listed) = settings.founders.get(&card.node) {
                    self.answers.entry(listed.peer.clone()).or_default();
                }
            }
            None => {}
        }
        let is_outranked = self.call.as_ref().is_some_and(|last| last.has_leader && card.leader.is_none());
        if is_identified && !is_outranked {
            self.call = heard;
        }
    }

    /// Records that no listed peer has answered at `address`.
    pub(super) fn miss(&mut self, settings: &Settings, address: &str, now: Micros) {
        if settings.listed().any(|it| it.1 == address) {
            let answer = self.answers.entry(address.into()).or_default();
            answer.take_if(|it| it.until <= now);
        }
    }

    pub(super) fn elapse(&mut self, now: Micros) {
        self.call.take_if(|it| it.until <= now);
    }

    /// Returns the answers and the call that count. A caller without a leader may be left over from an earlier cluster,
    /// so any answer outranks it.
    fn witnesses<'a>(&'a self, settings: &'a Settings) -> impl Iterator<Item = &'a Heard> {
        let has_name = |it: &&Heard| has_same_name(settings, &it.name);
        let answers = self.answers.values().flatten().filter(has_name);
        let has_answer = answers.clone().next().is_some();
        let call = self.call.iter().filter(move |it| it.has_leader || !has_answer);
        answers.chain(call.filter(has_name))
    }

    pub(super) fn choice(&self, settings: &Settings, past: &Past) -> Choice {
        let mut all = self.answers.values().flatten().chain(&self.call);
        if let Some(heard) = all.find(|it| past.is_home(it.cluster) && has_same_name(settings, &it.name)) {
            return Choice::Join(heard.cluster);
        }
        let has_asked_all = settings.listed().all(|it| self.answers.contains_key(it.1));
        if !has_asked_all && !planted!("first-answer-decides") {
            return Choice::Ask;
        }
        if past.has_home() {
            return self.miss_home(settings, past);
        }
        let mut witnesses = self.witnesses(settings);
        let Some(first) = witnesses.next() else { return Choice::Wait(self.explain_silence(settings)) };
        match witnesses.find(|it| it.cluster != first.cluster) {
            Some(other) => Choice::Wait(format!(
                "{} and {} belong to different clusters, so this node joins neither; stop the node that is left over, \
                 or correct this node's list of peers",
                self.describe(first),
                self.describe(other)
            )),
            None => Choice::Join(first.cluster),
        }
    }

    fn miss_home(&self, settings: &Settings, past: &Past) -> Choice {
        let is_foreign = |it: &&Heard| has_same_name(settings, &it.name);
        let mut foreign = self.answers.values().flatten().filter(is_foreign);
        let is_unanimous = foreign.clone().count() == settings.listed().count();
        match foreign.find(|it| it.has_leader) {
            Some(heard) if past.is_in_database && is_unanimous => Choice::Halt(heard.node),
            Some(heard) => Choice::Wait(format!(
                "this node's old files belong to another cluster than {}, and it waits for its own; to join that other \
                 cluster, stop this node, move its data away, and start it again",
                self.describe(heard)
            )),
            None => {
                Choice::Wait("no member of the cluster that this node's old files name has answered".into())
            }
        }
    }

    fn explain_silence(&self, settings: &Settings) -> String {
        match self.answers.values().flatten().next() {
            Some(heard) => format!(
                "{} belongs to the cluster {:?}, but this node to the cluster {:?}; check the list of peers, and the name in {}",
                self.describe(heard),
                heard.name,
                settings.name,
                settings.advice.naming()
            ),
            None => "no member has answered at a listed address; if they have all left or moved, list a present member"
                .into(),
        }
    }

    fn describe(&self, heard: &Heard) -> String {
        let place = self.answers.iter().find(|it| it.1.as_ref().is_some_and(|it| core::ptr::eq(it, heard)));
        match place {
            Some((address, _)) => format!("node {} at {address:?}", heard.node),
            None => format!("node {}, which calls this node", heard.node),
        }
    }

    /// Returns whether an operator of `cluster` may add this node. That needs less than a choice: nothing that the
    /// node knows may speak against it.
    pub(super) fn tolerates(&self, settings: &Settings, past: &Past, cluster: ClusterId) -> bool {
        if let Choice::Join(chosen) = self.choice(settings, past) {
            return chosen == cluster;
        }
        if past.is_in_database && past.has_home() {
            return past.is_home(cluster);
        }
        let known: BTreeSet<_> = gather(self.witnesses(settings).map(|it| it.cluster));
        known.is_empty() || known.contains(&cluster)
    }
}

/// Returns whether `name` is that in the settings.
pub(super) fn has_same_name(settings: &Settings, name: &str) -> bool {
    name == settings.name || planted!("names-are-not-compared")
}

#[test]
fn answer_outlasts_the_dials_that_time_out_in_a_slow_lookup() {
    let address = |id: u64| crate::node::Addresses { peer: format!("{id}"), client: String::new() };
    let settings = Settings::of(NodeId(2), [1, 2].map(|id| (NodeId(id), address(id))).into());
    let (past, mut evidence) = (Past::default(), Evidence::default());
    let card = Card { cluster: Some(7), ..Card::blank(NodeId(1)) };
    evidence.hear(&settings, &past, &card, Some("1"), 0);
    evidence.miss(&settings, "1", EVIDENCE_LASTS - 1);
    assert_eq!(evidence.choice(&settings, &past), Choice::Join(7));
    evidence.miss(&settings, "1", EVIDENCE_LASTS);
    assert!(matches!(evidence.choice(&settings, &past), Choice::Wait(_)));
}
