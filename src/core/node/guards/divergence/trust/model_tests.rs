//! Tries all short sequences of steps at three nodes, each with the real [`Trust`], and checks the rules after each step.
//!
//! A node's state is a letter, and a write gives two nodes the same letter only if they have had the same letter and run
//! the same deterministic build. Indexes and terms are renumbered after each step, so that more states are equal.
//!
//! The checks use facts that the model keeps by itself, and none of the nodes' conclusions.

use alloc::collections::{BTreeMap, VecDeque};

use super::*;
use crate::planted::assert_fails;
use crate::raft::testing::configuration;

/// The index at which the nodes compare. Renumbering puts all earlier events before it.
const INDEX: LogIndex = 2;

const ALL: [usize; 3] = [0, 1, 2];

/// The build that gives each node a state of its own.
const RANDOM: u8 = b'?';

fn id(node: usize) -> NodeId {
    NodeId(node as u64 + 1)
}

#[derive(Debug, Clone, Copy)]
enum Step {
    /// All nodes apply a write, and this node answers it.
    Write(usize),
    /// This node begins a term, of which the node `absent` hears nothing.
    Elect { node: usize, absent: Option<usize> },
    /// All nodes but `absent` make claims. With `is_busy`, the leader answers a write before those arrive.
    Compare { absent: Option<usize>, is_busy: bool },
    /// The leader overwrites a node, if it has decided to.
    Repair,
    /// The node crashes and starts. If it has led, its last record may have missed the disk.
    Restart { node: usize, is_record_late: bool },
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Node {
    state: u8,
    trust: Trust,
    term: Term,
    /// The record that the node has stored when it last followed a leader.
    early_record: Option<Term>,
    /// Whether the node has answered a write since a comparison last showed a majority with its state.
    has_answered: bool,
    /// Whether the node was in the minority of the last comparison that had it, and the leader was in the majority.
    is_outvoted: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Cluster {
    builds: [u8; 3],
    nodes: [Node; 3],
    leader: usize,
}

impl Cluster {
    fn new(builds: [u8; 3]) -> Self {
        let mut cluster = Self { builds, nodes: Default::default(), leader: 0 };
        cluster.elect(0, None);
        cluster
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Write(node) => self.write(node, INDEX),
            Step::Elect { node, absent } => self.elect(node, absent),
            Step::Compare { absent, is_busy } => self.compare(absent, is_busy),
            Step::Repair => self.repair(),
            Step::Restart { node, is_record_late } => self.restart(node, is_record_late),
        }
        self.renumber();
    }

    fn write(&mut self, answering: usize, index: LogIndex) {
        let (leader, node) = (&self.nodes[self.leader].trust, &self.nodes[answering].trust);
        if leader.split().is_some() || leader.doubted_at().is_some() || node.doubted_at().is_some() {
            return;
        }
        let causes =
            ALL.map(|at| (self.nodes[at].state, self.builds[at], (self.builds[at] == RANDOM).then_some(at)));
        for (node, cause) in self.nodes.iter_mut().zip(causes) {
            node.state = causes.iter().position(|it| *it == cause).unwrap() as u8;
        }
        self.nodes[answering].trust.note_answer(index);
        self.nodes[answering].has_answered = true;
        if answering != self.leader {
            self.nodes[answering].early_record = None;
        }
    }

    fn elect(&mut self, leader: usize, absent: Option<usize>) {
        let term = self.nodes[self.leader].term + 1;
        self.leader = leader;
        for at in ALL.into_iter().filter(|at| Some(*at) != absent) {
            self.nodes[at].term = term;
            self.hear_leader(at);
        }
    }

    fn hear_leader(&mut self, at: usize) {
        let term = self.nodes[self.leader].term;
        let node = &mut self.nodes[at];
        if at != self.leader {
            node.term = term;
            node.trust.note_closed_term(term);
            node.early_record = node.trust.record().unanswered_until;
        }
    }

    fn compare(&mut self, absent: Option<usize>, is_busy: bool) {
        let present = Vec::from_iter(ALL.into_iter().filter(|at| Some(*at) != absent));
        present.iter().for_each(|at| self.hear_leader(*at));
        let states = self.nodes.each_ref().map(|it| it.state);
        let has_majority = |at: usize| present.iter().filter(|it| states[**it] == states[at]).count() >= 2;
        for &at in &present {
            self.nodes[at].has_answered &= !has_majority(at);
            self.nodes[at].is_outvoted = !has_majority(at) && has_majority(self.leader);
        }
        let claim = |it: &Self, at: usize| {
            it.nodes[at].trust.claim(Fingerprint::of_content(states[at].into(), 0), false)
        };
        let mut letters = VecDeque::from_iter(present.iter().map(|&at| (at, claim(self, at))));
        let mut known = ALL.map(|at| BTreeMap::from([(id(at), claim(self, at))]));
        if is_busy {
            self.write(self.leader, INDEX + 1);
        }
        let members = &configuration(&[1, 2, 3], &[]);
        while let Some((from, letter)) = letters.pop_front() {
            for &at in present.iter().filter(|at| **at != from) {
                let claims = &mut known[at];
                claims.insert(id(from), letter.clone());
                // A node makes its claim again whenever that has changed.
                loop {
                    let ours = claim(self, at);
                    if claims.insert(id(at), ours.clone()).as_ref() != Some(&ours) {
                        letters.push_back((at, ours.clone()));
                    }
                    let pending = &Vec::from_iter(
                        present.iter().map(|it| id(*it)).filter(|it| !claims.contains_key(it)),
                    );
                    let (own, leader, term) = (id(at), Some(id(self.leader)), self.nodes[at].term);
                    self.nodes[at].trust.judge(&Comparison {
                        index: INDEX,
                        claims,
                        members,
                        own,
                        leader,
                        term,
                        pending,
                    });
                    if claim(self, at) == ours {
                        break;
                    }
                }
            }
        }
        present.iter().for_each(|at| self.hear_leader(*at));
    }

    fn repair(&mut self) {
        let leader = &self.nodes[self.leader];
        let Some(outlier) = leader.trust.outlier(leader.term) else { return };
        let (at, state) = (outlier.0 as usize - 1, leader.state);
        assert!(!self.nodes[at].has_answered, "a vote overwrites answers");
        assert!(self.nodes[at].is_outvoted, "a node is overwritten without the leader and a majority");
        self.nodes[self.leader].trust.note_overwritten(INDEX);
        self.nodes[at].state = state;
        self.nodes[at].trust.note_replaced(INDEX, false);
        self.hear_leader(at);
    }

    fn restart(&mut self, at: usize, is_record_late: bool) {
        let node = &mut self.nodes[at];
        let mut record = node.trust.record();
        if is_record_late {
            record.unanswered_until = node.early_record;
        }
        node.trust = Trust::recalled(record, node.term, INDEX);
        self.nodes.iter_mut().for_each(|it| it.trust.note_lost(id(at)));
        if at == self.leader {
            self.elect(at, None);
        }
    }

    /// Gives equal numbers to the states of the search that no node can tell apart.
    fn renumber(&mut self) {
        let (states, newest) = (self.nodes.each_ref().map(|it| it.state), self.nodes[self.leader].term);
        for Node { state, trust, term, early_record, is_outvoted, .. } in &mut self.nodes {
            *state = states.iter().position(|it| it == state).unwrap() as u8;
            trust.answered = trust.has_answered().into();
            trust.agreed = 0;
            trust.floor = 0;
            trust.doubted_at = trust.doubted_at.map(|_| 0);
            if let Some(split) = &mut trust.split {
                split.groups = [Vec::new()].into();
            }
            *is_outvoted &= trust.doubted_at.is_some();
            let own = if *term == newest { 2 } else { 1 };
            let renumbered = |it: Term| if it == *term { own } else { 0 };
            trust.closed_term = renumbered(trust.closed_term);
            trust.outlier = trust.outlier.map(|(node, it)| (node, renumbered(it)));
            *early_record = early_record.map(renumbered);
            *term = own;
        }
    }

    fn steps(&self) -> Vec<Step> {
        let absences =
            |but: usize| [None].into_iter().chain(ALL.into_iter().filter(move |it| *it != but).map(Some));
        let mut steps = Vec::from([Step::Repair]);
        for node in ALL {
            steps.push(Step::Write(node));
            steps.extend(absences(node).map(|absent| Step::Elect { node, absent }));
            steps.extend([false, true].map(|is_record_late| Step::Restart { node, is_record_late }));
        }
        steps.extend(absences(self.leader).map(|absent| Step::Compare { absent, is_busy: false }));
        steps.push(Step::Compare { absent: None, is_busy: true });
        steps
    }

    fn is_calm(&self) -> bool {
        self.nodes.iter().all(|it| it.trust.split().is_none() && it.trust.doubted_at().is_none())
    }

    /// Checks this state, which `step` has reached from the state `before`.
    fn check(&self, before: &Self, step: Step) {
        let is_correct = self.builds.iter().all(|it| *it == self.builds[0] && *it != RANDOM);
        assert!(self.is_calm() || !is_correct, "a correct cluster stops");
        let Step::Compare { absent, is_busy: false } = step else { return };
        let leader = &self.nodes[self.leader];
        let takes_writes = leader.trust.split().is_none();
        if let Some(absent) = absent {
            let was_awaited =
                before.nodes[self.leader].trust.split().is_some_and(|it| it.answered.contains(&id(absent)));
            assert!(!(takes_writes && was_awaited), "writes go on without the node that has answered");
            return;
        }
        let serving = Vec::from_iter(self.nodes.iter().filter(|it| it.trust.doubted_at().is_none()));
        assert!(
            serving.iter().all(|it| it.state == serving[0].state) || leader.trust.doubted_at().is_some(),
            "two states serve"
        );
        let is_lone = |node: &Node| self.nodes.iter().filter(|it| it.state == node.state).count() == 1;
        let must_stop =
            self.nodes.iter().all(is_lone) || self.nodes.iter().any(|it| is_lone(it) && it.has_answered);
        assert!(!(takes_writes && must_stop), "writes go on");
    }

    /// Checks that an operator can end any trouble, by the right build or by an alignment.
    fn check_ways_out(&self) {
        let mut corrected = self.clone();
        corrected.nodes.iter_mut().for_each(|it| it.state = 0);
        let mut aligned = corrected.clone();
        ALL.into_iter().for_each(|at| corrected.restart(at, false));
        corrected.compare(None, false);
        assert!(corrected.is_calm(), "the right build does not end the stop");

        let mut chosen = self.clone();
        chosen.nodes[self.leader].trust.note_chosen(INDEX - 1);
        chosen.compare(None, false);
        assert_eq!(chosen.nodes[self.leader].trust.doubted_at(), None, "a vote overrules the operator");
        aligned.nodes.iter_mut().for_each(|it| it.trust.start_at(INDEX));
        assert!(aligned.is_calm(), "an alignment does not end the stop");
    }
}

/// Prints the steps that have led to a failed check.
struct Trace(Vec<Step>);

impl Drop for Trace {
    fn drop(&mut self) {
        if std::thread::panicking() {
            std::println!("after {:?}", self.0);
        }
    }
}

/// Visits all states within `depth` steps. Returns their number, and whether any has a split, and any a repair.
fn search(builds: [u8; 3], depth: usize) -> (usize, [bool; 2]) {
    let first = Cluster::new(builds);
    let (mut seen, mut open) = (BTreeSet::from([first.clone()]), VecDeque::from([(first, Vec::new())]));
    while let Some((cluster, path)) = open.pop_front() {
        for step in cluster.steps() {
            let (mut next, trace) = (cluster.clone(), Trace([&path[..], &[step]].concat()));
            next.take(step);
            next.check(&cluster, step);
            if seen.insert(next.clone()) {
                next.check_ways_out();
                open.extend((trace.0.len() < depth).then(|| (next, trace.0.clone())));
            }
        }
    }
    let any = |holds: fn(&Trust) -> bool| seen.iter().flat_map(|it| &it.nodes).any(|it| holds(&it.trust));
    (seen.len(), [any(|it| it.split.is_some()), any(Trust::was_repaired)])
}

#[test]
fn no_vote_overwrites_answers_and_no_correct_cluster_stops() {
    let depth = if std::env::var_os("THOROUGH_TESTS").is_some() { 6 } else { 4 };
    for (builds, expected) in
        [(b"AAA", [false, false]), (b"AAB", [true, true]), (b"BAA", [true, true]), (b"A??", [true, false])]
    {
        let (count, outcomes) = search(*builds, depth);
        std::println!("{}: {count} states", builds.escape_ascii());
        assert_eq!(outcomes, expected);
    }
}

#[test]
fn search_finds_the_planted_bugs() {
    for bug in ["answers-are-not-noted", "restart-forgets-the-answers", "split-ends-without-the-answers"] {
        assert_fails(bug, || _ = search(*b"BAA", 4));
    }
}
