//! An exhaustive search over the node's side and the leader's side.
//!
//! A *scenario* is a deployment of one or two clusters, and a few moves of their operators. The search makes those moves
//! in every order, at every point between the steps of the nodes, which it also takes in every order. It checks five
//! properties:
//!
//! 1. A node joins only the cluster that its operator means.
//! 2. No cluster has two histories, unless all listed peers were wiped, or an operator has restored it where no listed
//!    peer could tell of the other. Beyond loopback, no cluster is founded unasked.
//! 3. Nothing outside a cluster halts a node that serves it.
//! 4. A removed disk is never a member again, and no repair leaves one voter.
//! 5. Without further moves, every running node of a cluster with an intact majority can become ready, or names what a
//!    person must do. A founding that has begun can end.
//!
//! The ignored test `all_pairs_of_moves` is a step of `.ci/release`.
//!
//! | file | job |
//! | --- | --- |
//! | `mod.rs` | the scenarios, and the search |
//! | `world.rs` | the state |
//! | `protocol.rs` | the steps of the nodes, and the properties |
//! | `operator.rs` | the deployments and the moves |

mod operator;
mod protocol;
mod world;

use std::collections::{BTreeMap, VecDeque};

use self::operator::Move::{self, *};
use self::operator::Style::{self, AllPeers, FirstPeer, OneName, Unasked};
use self::world::{World, hash_of};
use crate::planted;

/// The property that a state violates.
type Violation = &'static str;

/// The style of the settings, the sizes of the clusters, and the operators' moves.
type Scenario<'a> = (Style, &'a [usize], &'a [Move]);

/// The states that have been reached, by their numbers.
#[derive(Default)]
struct Graph {
    numbers: BTreeMap<u64, usize>,
    /// The state from which each state was first reached, and by which step.
    origins: Vec<(usize, String)>,
    /// The states from which a step of a node leads to each state.
    sources: Vec<Vec<usize>>,
    /// The states that have healed.
    ends: Vec<usize>,
}

impl Graph {
    fn trace(&self, mut state: usize) -> String {
        let mut steps = VecDeque::new();
        while state > 0 {
            steps.push_front(self.origins[state].1.as_str());
            state = self.origins[state].0;
        }
        Vec::from(steps).join(", ")
    }

    /// Returns a state from which the nodes cannot heal by themselves.
    fn dead_end(&self) -> Option<usize> {
        let (mut heals, mut open) = (vec![false; self.origins.len()], self.ends.clone());
        while let Some(state) = open.pop() {
            if !std::mem::replace(&mut heals[state], true) {
                open.extend(&self.sources[state]);
            }
        }
        heals.iter().rposition(|it| !it)
    }
}

/// Searches all states of a scenario. Returns their number, or the first violation with the steps that lead to it.
fn search(first: &World, (style, _, moves): Scenario<'_>) -> Result<usize, String> {
    let mut graph =
        Graph { origins: vec![(0, String::new())], sources: vec![Vec::new()], ..Graph::default() };
    graph.numbers.insert(hash_of(first), 0);
    let mut open = VecDeque::from([(0, first.clone())]);
    while let Some((number, world)) = open.pop_front() {
        graph.ends.extend(world.is_healed().then_some(number));
        let steps = world.actions().into_iter().map(Ok);
        for step in steps.chain((0..moves.len()).filter(|at| world.made >> at & 1 == 0).map(Err)) {
            let mut next = world.clone();
            let result = match step {
                Ok(ref action) => next.take(action).map(|()| true),
                Err(at) => {
                    next.made |= 1 << at;
                    next.make(style, first, moves[at])
                }
            };
            let name = || step.as_ref().map_or_else(|at| format!("{:?}", moves[*at]), |it| format!("{it:?}"));
            match result {
                Err(what) => {
                    return Err(format!("{what}: {}, {}", graph.trace(number), name()));
                }
                Ok(false) => {}
                Ok(true) => {
                    let new = graph.origins.len();
                    let reached = *graph.numbers.entry(hash_of(&next)).or_insert(new);
                    if reached == new {
                        graph.origins.push((number, name()));
                        graph.sources.push(Vec::new());
                        open.push_back((new, next));
                    }
                    graph.sources[reached].extend(step.is_ok().then_some(number));
                }
            }
        }
    }
    match graph.dead_end() {
        Some(state) => Err(format!("the cluster cannot heal: {}", graph.trace(state))),
        None => Ok(graph.origins.len()),
    }
}

/// Searches all `scenarios`, and panics after the last if any has a violation.
fn search_all<'a>(scenarios: impl IntoIterator<Item = Scenario<'a>>) {
    let (mut all, mut count, mut failures) = (0, 0, Vec::new());
    let mut worlds = BTreeMap::new();
    for scenario in scenarios {
        count += 1;
        let first =
            worlds.entry((scenario.0, scenario.1)).or_insert_with(|| World::new(scenario.0, scenario.1));
        match search(first, scenario) {
            Ok(states) => {
                println!("{scenario:?}: {states} states");
                all += states;
            }
            Err(failure) => {
                println!("{scenario:?} fails: {failure}");
                failures.push(scenario);
            }
        }
    }
    assert_eq!(failures, []);
    println!("{count} scenarios have {all} states");
}

/// For each rule, the bugs that take it out, each with a scenario that shows it and the property that fails.
const RULES: [(u8, &str, Scenario<'static>, &str); 14] = [
    (1, "old-files-name-no-cluster", (OneName, &[3, 1], &[Go(3, 0), Damage(2)]), "joins another cluster"),
    (1, "first-answer-decides", (OneName, &[3, 1], &[Go(3, 0), Replace(2, 9)]), "joins another cluster"),
    (2, "names-are-not-compared", (AllPeers, &[2, 1], &[Go(2, 0), Wipe(1)]), "joins another cluster"),
    (4, "founders-do-not-wait-for-each-other", (AllPeers, &[3], &[Crash(0), Wipe(1)]), "two histories"),
    (4, "empty-node-founds-unasked", (Unasked, &[3], &[WipeAll]), "founded unasked"),
    (4, "founder-does-not-follow", (Unasked, &[3], &[WipeAll, Init(1)]), "cannot heal"),
    (5, "stale-node-halts-a-cluster", (AllPeers, &[3], &[Refound(2)]), "an outsider halts"),
    (6, "address-is-not-announced", (AllPeers, &[3], &[Go(2, 9)]), "cannot heal"),
    (6, "copy-takes-the-address", (AllPeers, &[3], &[StartCopy(2)]), "a copy takes"),
    (7, "removal-precedes-the-record", (AllPeers, &[2], &[Wipe(1)]), "leaves one disk"),
    (7, "removed-disk-is-admitted", (AllPeers, &[3], &[Wipe(2), StartCopy(2)]), "a removed disk"),
    (7, "one-repair-at-a-time", (AllPeers, &[4], &[DieInRepair(3), Wipe(2)]), "cannot heal"),
    (8, "restored-node-asks-nobody", (Unasked, &[3], &[Restore(0)]), "two histories"),
    (8, "restored-node-serves-beside-a-rival", (Unasked, &[2], &[Restore(0), Restore(1)]), "two histories"),
];

#[test]
fn each_rule_is_needed() {
    let outcomes = RULES.map(|(rule, bug, scenario, _)| {
        let bug = planted::find(bug).expect("the bug is in the catalogue");
        let first = World::new(scenario.0, scenario.1);
        let failure = planted::with(bug, || search(&first, scenario)).0.err().unwrap_or_default();
        println!("without rule {rule}, {failure}");
        failure
    });
    for ((_, bug, _, property), failure) in RULES.iter().zip(outcomes) {
        assert!(failure.contains(property), "{bug}: {failure:?}");
    }
}

#[test]
fn all_rules_together_keep_the_properties() {
    search_all(RULES.map(|it| it.2));
}

#[test]
fn call_to_found_never_makes_a_second_history_beside_a_listed_peer() {
    search_all([
        (Unasked, &[3][..], &[Wipe(0), Wipe(1), Init(0)][..]),
        (Unasked, &[2], &[WipeAll, Init(0), Init(1), Start(0)]),
        (Unasked, &[2], &[Restore(0), Wipe(1), Init(1)]),
    ]);
}

/// Each kind of move, at the leader of "shop" and at a follower, and the moves of "test" onto their addresses.
const MOVES: [Move; 18] = [
    Crash(0),
    Start(0),
    Wipe(0),
    Wipe(2),
    Damage(2),
    Go(0, 9),
    Go(2, 3),
    Replace(2, 8),
    Go(3, 0),
    Replace(5, 2),
    Partition(0),
    Grow(0),
    Leave(0),
    Leave(2),
    Remove(2),
    Restore(0),
    Refound(2),
    StartCopy(2),
];

#[test]
fn each_single_move_keeps_the_properties() {
    let scenarios =
        MOVES.chunks(1).flat_map(|moves| [AllPeers, FirstPeer, Unasked].map(|it| (it, &[3, 3][..], moves)));
    search_all(scenarios);
}

#[test]
#[ignore = "a step of .ci/release"]
fn all_pairs_of_moves() {
    let pairs = Vec::from_iter(
        (0..MOVES.len()).flat_map(|one| (0..one).map(move |other| [MOVES[one], MOVES[other]])),
    );
    // With `FirstPeer`, a second move may take away a node's only listed peer, which needs an operator.
    search_all(pairs.iter().map(|moves| (AllPeers, &[3, 3][..], &moves[..])));
}
