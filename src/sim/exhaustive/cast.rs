//! Interns node states, messages and log entries: each distinct value is stored once and identified by an
//! integer id.
//!
//! A cluster state then consists of a few ids, and a step replaces one of them. The reaction of a node state to
//! a stimulus is computed once and memoized, because it does not depend on the rest of the cluster. Millions of
//! cluster steps contain only thousands of distinct node steps.

use std::collections::BTreeMap;
use std::hash::Hash;

use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::bounds::Bounds;
use super::member::{Applied, BEAT, Effects, Flight, LAPSE, Member};
use crate::internal::methods::*;
use crate::raft::{self, Configuration, DiskId, Entry, LogId, LogIndex, NodeId, Recovered, Role, Term};

pub(super) type MemberId = u32;
pub(super) type FlightId = u32;
pub(super) type EntryId = u32;
pub(super) type OutcomeId = u32;

/// An event that the model checker can apply to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stimulus {
    Hear(FlightId),
    Synced,
    JobDone,
    /// The node receives no message until its election timer fires.
    Silence,
    /// The node receives no message for one election timeout, but no timer fires. This ends its leader
    /// stickiness, so it may vote for another candidate.
    Lapse,
    Beat,
    Propose,
    Read(u8),
    Save,
    /// The node runs its next command on trial, which panics if the value is `true`.
    Try(bool),
    /// The node crashes and restarts. The value is the number of pending atomic writes that reach the disk
    /// first.
    Crash(u8),
}

/// A summary of a node's state, with what is needed to list its possible steps and to check the cluster-wide
/// invariants.
#[derive(Debug)]
pub(super) struct View {
    pub(super) role: Role,
    pub(super) term: Term,
    /// The index just before the first entry of `log`, which is the in-memory log.
    pub(super) base: LogIndex,
    pub(super) log: Vec<EntryId>,
    /// The index just before the first entry of `disk`, which is the durable log.
    pub(super) disk_base: LogIndex,
    pub(super) disk: Vec<EntryId>,
    /// The number of pending disk writes. `chunks` is the number of atomic parts that they consist of.
    pub(super) writes: usize,
    pub(super) chunks: u8,
    pub(super) jobs: usize,
    /// Whether leader stickiness applies: the node follows or awaits a leader, and refuses to vote for other
    /// candidates.
    pub(super) sticky: bool,
    pub(super) can_save: bool,
    pub(super) has_trial: bool,
}

/// The memoized result of applying a stimulus to a node state: the next state and the node's outputs.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) member: MemberId,
    pub(super) sent: Vec<FlightId>,
    pub(super) applied: Vec<Progressed>,
    pub(super) reads: Vec<(u8, Option<LogIndex>)>,
    pub(super) broken: Option<String>,
}

/// A change to a node's state machine: an applied entry, or a switch to a snapshot.
#[derive(Debug, Clone, Copy)]
pub(super) enum Progressed {
    Entry(EntryId),
    /// The state machine was replaced by a snapshot that covers the log up to this position.
    Snapshot(LogId),
}

/// An interned node state, with its summary and its memoized reaction to each stimulus seen so far.
#[derive(Debug)]
struct Part {
    member: Member,
    view: View,
    answers: BTreeMap<Stimulus, OutcomeId>,
}

/// The tables of all interned node states, messages, log entries and step results of an exploration.
#[derive(Debug)]
pub(super) struct Cast {
    /// The permutations of node ids for symmetry reduction. Each lists the new id of every node, and the first
    /// is the identity.
    permutations: Vec<Vec<u64>>,
    parts: Vec<Part>,
    flights: Vec<Flight>,
    entries: Vec<(Entry, u128)>,
    outcomes: Vec<Outcome>,
    /// The fingerprints of node ids. This table and the next two are flat arrays, with one row per item and one
    /// column per permutation.
    name_prints: Vec<u128>,
    member_prints: Vec<u128>,
    flight_prints: Vec<u128>,
    member_ids: BTreeMap<u128, MemberId>,
    flight_ids: BTreeMap<u128, FlightId>,
    entry_ids: BTreeMap<u128, EntryId>,
    pub(super) reached: BTreeMap<&'static str, u64>,
    pub(super) voters: usize,
}

impl Cast {
    pub(super) fn new(bounds: &Bounds) -> Self {
        let nodes = bounds.nodes as u64;
        let permutations = if bounds.symmetry && bounds.learners == 0 {
            permutations(nodes)
        } else {
            [(1..=nodes).collect()].into()
        };
        let names = (0..bounds.nodes).flat_map(|node| permutations.iter().map(move |names| names[node]));
        let name_prints = names.map(|name| xxh3_128(&name.to_le_bytes())).collect();
        Self {
            permutations,
            name_prints,
            parts: Vec::new(),
            flights: Vec::new(),
            entries: Vec::new(),
            outcomes: Vec::new(),
            member_prints: Vec::new(),
            flight_prints: Vec::new(),
            member_ids: BTreeMap::new(),
            flight_ids: BTreeMap::new(),
            entry_ids: BTreeMap::new(),
            reached: BTreeMap::new(),
            voters: bounds.nodes - bounds.learners,
        }
    }

    /// Creates the nodes of a new cluster, and returns them with the id of the cluster's first log entry.
    pub(super) fn found(&mut self, bounds: &Bounds) -> (Vec<Member>, EntryId) {
        let address = |id: u64| raft::Member {
            disk: DiskId(id.into()),
            peer_address: String::new(),
            client_address: String::new(),
        };
        let ids = 1..=bounds.nodes as u64;
        let mut configuration = Configuration::of_voters(ids.map(|id| (NodeId(id), address(id))).collect());
        configuration.voters.truncate(self.voters);
        let recovered = |member: &raft::Member| Recovered::formed(member.disk, &configuration);
        let founding = |(&id, member)| Member::founded(id, recovered(member), bounds);
        let entry = self.entry_id(&Recovered::formed(DiskId(1), &configuration).entries[0]);
        (configuration.members.iter().map(founding).collect(), entry)
    }

    /// Returns the result of applying `stimulus` to the node state `member`. The result is computed on first
    /// use and then cached.
    pub(super) fn answer(&mut self, member: MemberId, stimulus: Stimulus) -> OutcomeId {
        let part = &self.parts[member as usize];
        if let Some(&outcome) = part.answers.get(&stimulus) {
            return outcome;
        }
        let mut next = part.member.clone();
        let effects = self.put(&mut next, stimulus);
        let outcome = self.outcome(next, effects);
        let id = self.outcomes.len() as OutcomeId;
        self.outcomes.push(outcome);
        self.parts[member as usize].answers.insert(stimulus, id);
        id
    }

    /// Applies `stimulus` directly to `member`, bypassing the cache.
    pub(super) fn put(&self, member: &mut Member, stimulus: Stimulus) -> Effects {
        match stimulus {
            Stimulus::Hear(flight) => member.hear(&self.flights[flight as usize]),
            Stimulus::Synced => member.synced(),
            Stimulus::JobDone => member.job_done(),
            Stimulus::Silence => member.time_out(),
            Stimulus::Lapse => member.wait(LAPSE),
            Stimulus::Beat => member.wake_after(BEAT),
            Stimulus::Propose => member.propose(),
            Stimulus::Read(read) => member.read(read.into()),
            Stimulus::Save => member.save(),
            Stimulus::Try(panics) => member.try_command(panics),
            Stimulus::Crash(surviving) => member.restart(surviving.into()),
        }
    }

    fn outcome(&mut self, next: Member, effects: Effects) -> Outcome {
        let Effects { sent, applied, reads, reached, broken } = effects;
        for what in reached {
            *self.reached.entry(what).or_default() += 1;
        }
        Outcome {
            member: self.member_id(next),
            sent: sent.into_iter().map(|flight| self.flight_id(flight)).collect(),
            applied: applied
                .into_iter()
                .map(|applied| match applied {
                    Applied::Entry(entry) => Progressed::Entry(self.entry_id(&entry)),
                    Applied::Switch(snapshot) => Progressed::Snapshot(snapshot.last),
                })
                .collect(),
            reads: reads.into_iter().map(|(read, index)| (read as u8, index)).collect(),
            broken,
        }
    }

    /// Interns the state of `member` and returns its id. States with the same fingerprint behave identically,
    /// so the first state seen represents them all.
    pub(super) fn member_id(&mut self, member: Member) -> MemberId {
        let print = |permutation: &Vec<u64>| {
            let mut hasher = Xxh3::new();
            member.fingerprint(&renaming(permutation), &mut hasher);
            hasher.digest128()
        };
        let plain = print(&self.permutations[0]);
        if let Some(&id) = self.member_ids.get(&plain) {
            return id;
        }
        let id = self.parts.len() as MemberId;
        self.member_prints.extend(self.permutations.iter().map(print));
        self.member_ids.insert(plain, id);
        let view = self.view(&member);
        self.parts.push(Part { member, view, answers: BTreeMap::new() });
        id
    }

    pub(super) fn flight_id(&mut self, flight: Flight) -> FlightId {
        let print = |permutation: &Vec<u64>| {
            let name = renaming(permutation);
            let mut hasher = Xxh3::new();
            // Only sender and receiver need renaming. A message contains no other node ids, except in
            // configurations, which are determined by the log entries that they cover.
            (name(flight.from), name(flight.to), &flight.message).hash(&mut hasher);
            hasher.digest128()
        };
        let plain = print(&self.permutations[0]);
        if let Some(&id) = self.flight_ids.get(&plain) {
            return id;
        }
        let id = self.flights.len() as FlightId;
        self.flight_prints.extend(self.permutations.iter().map(print));
        self.flight_ids.insert(plain, id);
        self.flights.push(flight);
        id
    }

    fn entry_id(&mut self, entry: &Entry) -> EntryId {
        let mut hasher = Xxh3::new();
        entry.hash(&mut hasher);
        let print = hasher.digest128();
        if let Some(&id) = self.entry_ids.get(&print) {
            return id;
        }
        let id = self.entries.len() as EntryId;
        self.entry_ids.insert(print, id);
        self.entries.push((entry.clone(), print));
        id
    }

    fn view(&mut self, member: &Member) -> View {
        let status = member.raft.status();
        let (first, last) = (status.first_index, status.last.index);
        View {
            role: status.role,
            term: status.term,
            base: first - 1,
            log: member.raft.entries(first, last).map(|entry| self.entry_id(entry)).collect(),
            disk_base: member.disk.base().index,
            disk: member.disk.entries.iter().map(|entry| self.entry_id(entry)).collect(),
            writes: member.disk.writes(),
            chunks: member.disk.chunks() as u8,
            jobs: member.jobs.len(),
            sticky: status.role != Role::Leader && member.raft.is_sticky(),
            can_save: member.can_save(),
            has_trial: member.has_trial(),
        }
    }

    pub(super) fn view_of(&self, member: MemberId) -> &View {
        &self.parts[member as usize].view
    }

    pub(super) fn member(&self, member: MemberId) -> &Member {
        &self.parts[member as usize].member
    }

    pub(super) fn flight(&self, flight: FlightId) -> &Flight {
        &self.flights[flight as usize]
    }

    pub(super) fn entry(&self, entry: EntryId) -> &Entry {
        &self.entries[entry as usize].0
    }

    pub(super) fn entry_print(&self, entry: EntryId) -> u128 {
        self.entries[entry as usize].1
    }

    pub(super) fn outcome_of(&self, outcome: OutcomeId) -> &Outcome {
        &self.outcomes[outcome as usize]
    }

    /// Returns the number of node id permutations used for symmetry reduction.
    pub(super) fn permutations(&self) -> usize {
        self.permutations.len()
    }

    /// Returns the fingerprint of a node's id under each permutation of the node ids.
    pub(super) fn name_prints(&self, node: u8) -> &[u128] {
        row(&self.name_prints, node.into(), self.permutations.len())
    }

    /// Returns the fingerprint of a node's state under each permutation of the node ids.
    pub(super) fn member_prints(&self, member: MemberId) -> &[u128] {
        row(&self.member_prints, member, self.permutations.len())
    }

    /// Returns the fingerprint of a message under each permutation of the node ids.
    pub(super) fn flight_prints(&self, flight: FlightId) -> &[u128] {
        row(&self.flight_prints, flight, self.permutations.len())
    }

    pub(super) fn node_states(&self) -> usize {
        self.parts.len()
    }

    pub(super) fn node_steps(&self) -> usize {
        self.outcomes.len()
    }
}

fn row(prints: &[u128], at: u32, len: usize) -> &[u128] {
    &prints[at as usize * len..][..len]
}

fn renaming(permutation: &[u64]) -> impl Fn(NodeId) -> NodeId + '_ {
    |id| NodeId(id.0.checked_sub(1).and_then(|at| permutation.get(at as usize)).copied().unwrap_or(0))
}

/// Returns all permutations of the numbers 1 to `n`, starting with the identity.
fn permutations(n: u64) -> Vec<Vec<u64>> {
    let mut all: Vec<Vec<u64>> = [Vec::new()].into();
    for next in 1..=n {
        let longer = |shorter: &Vec<u64>| {
            let shorter = shorter.clone();
            (0..=shorter.len()).rev().map(move |at| {
                let mut longer = shorter.clone();
                longer.insert(at, next);
                longer
            })
        };
        all = all.iter().flat_map(longer).collect();
    }
    all
}

#[cfg(test)]
mod tests {
    use super::super::bounds::Budget;
    use super::super::world::World;
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_permutation_of_node_ids_is_generated() {
        let all = permutations(4);
        assert_eq!(all[0], [1, 2, 3, 4]);
        assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), 24);
    }

    /// Explores every state within `bounds`, and returns the interned node states with all their cached
    /// reactions.
    fn explored(bounds: &Bounds) -> Cast {
        let mut cast = Cast::new(bounds);
        let start = World::founded(&mut cast, bounds, |_| {});
        let (mut seen, mut waiting, mut moves) = (BTreeSet::new(), Vec::from([start]), Vec::new());
        while let Some(world) = waiting.pop() {
            if seen.insert(world.fingerprint(&cast)) {
                world.moves(&cast, &mut moves);
                waiting.extend(moves.iter().map(|&step| world.after(step, &mut cast).expect("no violation")));
            }
        }
        cast
    }

    /// Checks that interning is sound. For every cached step, recomputes the real successor state, and asserts
    /// that it reacts like its interned representative to every stimulus cached for that representative.
    /// Returns the number of comparisons.
    fn exchanges(bounds: &Bounds) -> usize {
        let mut cast = explored(bounds);
        let mut compared = 0;
        for from in 0..cast.parts.len() {
            let answers: Vec<_> = cast.parts[from].answers.clone().into_iter().collect();
            for (stimulus, outcome) in answers {
                let mut own = cast.parts[from].member.clone();
                cast.put(&mut own, stimulus);
                let other = cast.outcomes[outcome as usize].member;
                let asked: Vec<_> = cast.parts[other as usize].answers.clone().into_iter().collect();
                for (stimulus, outcome) in asked {
                    let mut own = own.clone();
                    let effects = cast.put(&mut own, stimulus);
                    let (steps, known) = (cast.outcome(own, effects), &cast.outcomes[outcome as usize]);
                    assert_eq!(steps.member, known.member, "{stimulus:?}");
                    assert_eq!((&steps.sent, &steps.reads), (&known.sent, &known.reads), "{stimulus:?}");
                    compared += 1;
                }
            }
        }
        compared
    }

    #[test]
    fn node_states_with_equal_fingerprints_react_identically() {
        let once = Budget { timeouts: 1, ..Budget::NONE };
        let bounds =
            |nodes, guarded, budget| Bounds { budget, ..Bounds::new(nodes).with_elections(guarded, guarded) };
        let compared = [
            bounds(2, false, Budget { timeouts: 2, crashes: 1, ..Budget::NONE }),
            bounds(2, true, Budget { timeouts: 2, ..Budget::NONE }),
            bounds(2, false, Budget { beats: 1, reads: 1, ..once }),
            bounds(3, false, Budget { snapshots: 1, ..once }),
        ]
        .map(|bounds| exchanges(&bounds));
        assert!(compared.iter().all(|&compared| compared > 300), "{compared:?}");
    }
}
