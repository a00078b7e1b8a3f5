//! Judges the whole cluster from one node's status, and from the latest reports of the others.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Reports, blocking_member};
use crate::gather::gather;
use crate::node::{Phase, Status, Vitals};
use crate::raft::{NodeId, is_majority};
use crate::time::Micros;

/// The time after which a connected node counts as silent. Nodes report once a second, so this is about two
/// missed health reports.
const SILENT: Micros = 1_900_000;

const SLOW_SYNC: Micros = 50_000;

/// The round-trip time above which a link between two nodes is reported as slow. A fifth of the election
/// timeout is used instead if that is less.
const SLOW_LINK: Micros = 100_000;

/// The number of a node's own warnings that are shown.
const MAX_OF_NODE: usize = 16;

/// Returns at most 300 characters of a peer's `text`, without the control characters that could end a line.
fn one_line(text: &str) -> String {
    text.chars().take(300).map(|it| if it.is_control() { '?' } else { it }).collect()
}

impl Reports {
    /// Returns for how long the peer `id` has been silent, if that is too long.
    pub(super) fn silence(&self, id: NodeId) -> Option<Micros> {
        Some(self.made_at.saturating_sub(*self.heard_at.get(&id)?)).filter(|time| *time >= SILENT)
    }

    pub(super) fn hears(&self, node: &Status, id: NodeId) -> bool {
        id == node.id || (node.connected.contains(&id) && self.silence(id).is_none())
    }
}

/// The reason why a cluster takes no writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// This node reaches no leader.
    NoLeader,
    /// The leader or too many voters can store nothing.
    NoStorage,
}

/// The condition of a cluster as one node sees it.
#[derive(Debug)]
pub struct Diagnosis<'a> {
    node: &'a Status,
    reports: &'a Reports,
    /// The members that are connected and not silent, including this node.
    pub heard: Vec<NodeId>,
    /// Those among them that can store nothing.
    full: Vec<NodeId>,
}

impl<'a> Diagnosis<'a> {
    /// `is_full` says whether this node's own disk is full, which is newer than its report.
    pub fn new(node: &'a Status, reports: &'a Reports, is_full: bool) -> Self {
        let heard = Vec::from_iter(node.members.keys().copied().filter(|id| reports.hears(node, *id)));
        let is_full = |id: &NodeId| {
            if *id == node.id { is_full } else { reports.vitals.get(id).is_some_and(|it| it.is_disk_full) }
        };
        Self { node, reports, full: gather(heard.iter().copied().filter(is_full)), heard }
    }

    /// Returns the reports that are up to date.
    fn vitals(&self) -> impl Iterator<Item = (NodeId, &Vitals)> {
        let all = self.reports.vitals.iter().map(|(id, it)| (*id, &**it));
        all.filter(|(id, _)| *id == self.node.id || self.heard.contains(id))
    }

    fn ailment_of(&self, id: NodeId) -> Option<String> {
        Some(format!("node {id} {}", one_line(self.reports.vitals.get(&id)?.ailment.as_ref()?)))
    }

    /// Returns a sentence for each member that is absent, ailing, out of space, slow or damaged.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for &id in self.node.members.keys().filter(|id| !self.heard.contains(id)) {
            warnings.push(match self.reports.silence(id).filter(|_| self.node.connected.contains(&id)) {
                Some(time) => {
                    let seconds = (time + 500_000) / 1_000_000;
                    format!("node {id} has been silent for {seconds} s: it is suspended, or cut off")
                }
                None => format!("node {id} is not connected: it is down, or cut off"),
            });
        }
        for &id in &self.heard {
            if let Some(text) = self.ailment_of(id) {
                warnings.extend((id != self.node.id).then_some(text));
            } else if self.full.contains(&id) {
                warnings.push(format!("the disk of node {id} is full"));
            } else if self.reports.vitals.get(&id).is_some_and(|it| it.lacks_segment) {
                warnings.push(format!(
                    "the disk of node {id} is full: its log cannot grow, and takes only writes that fit into its last files"
                ));
            }
        }
        for (id, it) in self.vitals().filter(|(_, it)| it.lacks_memory && it.ailment.is_none()) {
            // A node names its own lack, and one that stops all writes, as the reason for its refusals.
            if id != self.node.id && self.reports.lacks_memory != Some(id) {
                let mebibytes = it.memory_bytes >> 20;
                warnings.push(format!(
                    "node {id} is at its limit of memory with {mebibytes} MiB, and falls behind if the data grows; \
                     give it more"
                ));
            }
        }
        self.warn_of_delays(&mut warnings);
        for (id, it) in self.vitals().filter(|(_, it)| !it.damaged_files.is_empty()) {
            let files = one_line(&it.damaged_files.join(", "));
            warnings.push(format!(
                "node {id} has not replaced the damaged {files} yet: keep it running, and check its disk"
            ));
        }
        self.warn_of_databases(&mut warnings);
        warnings
    }

    /// Adds warnings for the databases that are short of space, and for those of peers that are damaged or have another
    /// version than this node's.
    fn warn_of_databases(&self, warnings: &mut Vec<String>) {
        let configuration = &self.node.roster.configuration;
        let leader = self.node.raft.as_ref().and_then(|raft| raft.leader);
        let is_short = |id| self.vitals().find(|it| it.0 == id).map(|(_, it)| it.lacks_space);
        let blocking = blocking_member(configuration, leader, is_short);
        for (id, _) in self.vitals().filter(|(_, it)| it.lacks_space) {
            warnings.push(if blocking == Some(id) {
                format!("node {id} is short of disk space, so no database may grow; enlarge that disk, or delete rows")
            } else {
                format!("node {id} is short of disk space, and falls behind if its disk fills up; enlarge that disk")
            });
        }
        let own = self.node.id;
        let engine = self.reports.vitals.get(&own).and_then(|it| it.engine.as_ref());
        for (id, it) in self.vitals().filter(|(id, _)| *id != own) {
            if it.has_damaged_database {
                warnings.push(format!("the database of node {id} is damaged"));
            }
            if let Some((ours, theirs)) =
                engine.zip(it.engine.as_ref()).filter(|(ours, theirs)| ours != theirs)
            {
                warnings.push(format!(
                    "node {id} runs {}, and node {own} runs {ours}, so their results may differ; run one build on all nodes",
                    one_line(theirs)
                ));
            }
        }
    }

    /// Adds warnings for long-running commands, slow disks, slow links and lagging followers.
    fn warn_of_delays(&self, warnings: &mut Vec<String>) {
        let slow_link = SLOW_LINK.min(self.reports.election_timeout / 5);
        for (id, it) in self.vitals() {
            if let Some((name, time @ 500_000..)) = &it.busy_with {
                warnings.push(format!(
                    "node {id} has been running {} for {} ms: other commands wait",
                    name.escape_debug(),
                    time / 1000
                ));
            }
            if it.sync_us >= SLOW_SYNC {
                warnings
                    .push(format!("the disk of node {id} is slow: a sync takes {} ms", it.sync_us / 1000));
            }
            for other in &self.heard {
                if let Some(time) =
                    it.round_trips_us.get(other).filter(|time| *other > id && **time > slow_link)
                {
                    let ms = time / 1000;
                    warnings.push(format!(
                        "the link between node {id} and node {other} is slow: a round trip takes {ms} ms"
                    ));
                }
                warnings.extend(
                    it.lags.get(other).map(|lag| format!("node {other} lags: it is {lag} entries behind")),
                );
            }
        }
    }

    /// Returns what each member warns of itself, and the progress of a repair, for a page about the whole cluster.
    pub fn relayed_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.ailment_of(self.node.id));
        for (id, it) in self.vitals() {
            let own = it.snapshot_trouble.iter().chain(it.warnings.iter().take(MAX_OF_NODE));
            warnings.extend(own.map(|text| format!("node {id} {}", one_line(text))));
        }
        // The leader knows more about a repair than the node that waits for it.
        let repairs = self.vitals().filter_map(|(id, it)| Some((it.leader == Some(id), it.repair.as_ref()?)));
        if let Some((_, repair)) = repairs.max_by_key(|(leads, _)| *leads) {
            let voters = &self.node.roster.configuration.voters;
            let sound = voters.iter().filter(|id| **id != repair.node && self.heard.contains(id)).count();
            let risk = if sound == voters.len() / 2 + 1 { "; one more loss stops writes" } else { "" };
            warnings.push(format!(
                "node {} is being repaired: {}{risk}",
                repair.node,
                one_line(&repair.stage)
            ));
        }
        warnings
    }

    /// Returns why a write would be refused. `is_stranded` says that only other nodes reach the leader.
    pub fn refusal(&self, is_stranded: bool) -> Option<(Obstacle, String)> {
        let (node, voters) = (self.node, &self.node.roster.configuration.voters);
        let [heard, full] =
            [&self.heard, &self.full].map(|ids| ids.iter().filter(|id| voters.contains(id)).count());
        let (own, all) = (node.id, voters.len());
        let Some(leader) = node.raft.as_ref().and_then(|raft| raft.leader) else {
            let why = match node.phase {
                Phase::Recovering => format!("node {own} is reading its disk"),
                Phase::Forming if self.reports.vitals.get(&own).is_some_and(|it| it.repair.is_some()) => {
                    format!("node {own} has lost its data, and waits for a leader to replace it")
                }
                Phase::Forming => match &node.why_waiting {
                    Some(why) => format!("node {own} does not serve: {why}"),
                    None => format!("node {own} waits for the other founders, or to be added"),
                },
                _ if is_stranded => format!("node {own} cannot reach the leader; use another node"),
                _ if 2 * heard <= all => {
                    format!("no majority: node {own} reaches {heard} of {all} voters; start the others")
                }
                _ => "an election is under way".into(),
            };
            return Some((Obstacle::NoLeader, why));
        };
        let why = if self.full.contains(&leader) {
            format!("the disk of the leader, node {leader}, is full; free some space there")
        } else if full > 0 && 2 * (heard - full) <= all {
            "too many disks are full for a majority; free some space there".into()
        } else {
            return None;
        };
        Some((Obstacle::NoStorage, self.full.iter().find_map(|id| self.ailment_of(*id)).unwrap_or(why)))
    }

    /// Returns why this node must not stop at the moment, or `None` if the cluster can do without it.
    ///
    /// That needs another voter that could lead: together with the voters that it hears, it must be a majority, and all
    /// of them must be ready.
    pub fn why_needed(&self) -> Option<String> {
        let (own, configuration) = (self.node.id, &self.node.roster.configuration);
        if configuration.voters.is_empty() {
            return Some("it does not know the voters yet".into());
        }
        if self.reports.vitals.get(&own).is_some_and(|it| !it.damaged_files.is_empty()) {
            return Some("it has not replaced its damaged files yet".into());
        }
        if self.reports.is_only_in_memory {
            return Some("its files are missing".into());
        }
        let others =
            || configuration.members.keys().copied().filter(|id| *id != own && configuration.is_voter(*id));
        let counts = |id| id != own && self.flaw_of(id).is_none();
        let hears = |one, other| self.reports.vitals.get(&one).is_none_or(|it| !it.unheard.contains(&other));
        let could_lead =
            |leader| is_majority(configuration, |id| counts(id) && hears(leader, id) && hears(id, leader));
        if !configuration.is_voter(own) || others().any(|id| counts(id) && could_lead(id)) {
            return None;
        }
        let flaws =
            Vec::from_iter(others().filter_map(|id| Some(format!("node {id} {}", self.flaw_of(id)?))));
        Some(if !is_majority(configuration, |id| id != own) {
            "the other voters are too few for a majority".into()
        } else if flaws.is_empty() {
            "the other voters do not reach each other".into()
        } else {
            format!("the majority needs it, because {}", flaws.join(", and "))
        })
    }

    /// Returns why the cluster cannot count on the peer `id`.
    fn flaw_of(&self, id: NodeId) -> Option<&'static str> {
        if !self.heard.contains(&id) {
            return Some("is down or cut off");
        }
        planted!("any-connected-voter-counts" => return None);
        match self.reports.vitals.get(&id) {
            _ if self.vitals().any(|(_, it)| it.lags.contains_key(&id)) => Some("lags"),
            None => Some("has not reported yet"),
            // A node that is stuck at a panic itself does nothing that such a peer could not do, and needs a new build.
            Some(it)
                if it.is_blocked
                    && self.reports.vitals.get(&self.node.id).is_some_and(|own| own.is_blocked) =>
            {
                None
            }
            Some(it) if it.is_unready || it.leader.is_none() => Some("is not ready"),
            Some(it) if it.is_disk_full || it.lacks_segment => Some("has a full disk"),
            Some(_) => None,
        }
    }
}
