//! Tests of the model checker: explorations small enough for every test run, and injected bugs that it must
//! find.

use core::ops::ControlFlow;
use std::collections::{BTreeMap, BTreeSet};

use super::bounds::{Bounds, Budget, Exploration, Start};
use super::cast::{Cast, Stimulus};
use super::explore::Search;
use super::member::{Effects, Flight, Member};
use super::world::World;
use crate::raft::{Event, Message};
use crate::rng::Rng;

/// A deliberate flaw in the modelled disk or network, which the model checker must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flaw {
    /// The disk reports a write before it is durable.
    DiskReportsEarly,
    /// The disk keeps the term across a restart, but loses the vote.
    VoteIsForgotten,
    /// The network turns a rejected vote reply into a granted vote.
    RefusalIsMisheard,
}

impl Member {
    /// With the flaw `RefusalIsMisheard`, delivers a rejected vote reply as granted. Returns `None` if the
    /// message is unaffected.
    pub(super) fn mishear(&mut self, flight: &Flight) -> Option<Effects> {
        let Message::VoteReply { term, granted: false, wall } = flight.message else { return None };
        if self.flaw != Some(Flaw::RefusalIsMisheard) {
            return None;
        }
        let message = Message::VoteReply { term, granted: true, wall };
        Some(self.step([Event::Receive { from: flight.from, message }]))
    }
}

fn explore(bounds: &Bounds, flaw: Option<Flaw>) -> Exploration {
    let search = Search::with(bounds, |member| member.flaw = flaw);
    search.run(&mut |_| ControlFlow::Continue(()))
}

fn bounds(nodes: usize, elections: (bool, bool), budget: Budget) -> Bounds {
    Bounds { budget, ..Bounds::new(nodes).with_elections(elections.0, elections.1) }
}

/// Runs an exploration that must complete without a violation. Returns its states, transitions, depth and
/// number of node states.
fn sizes(bounds: &Bounds) -> (usize, u64, u32, usize) {
    let found = explore(bounds, None);
    assert_eq!(found.violation, None);
    assert!(found.complete);
    (found.states, found.transitions, found.depth, found.node_states)
}

const NONE: Budget = Budget::NONE;
const GUARDED: (bool, bool) = (true, true);
const PLAIN: (bool, bool) = (false, false);

/// The counts are exact so that any loss of coverage fails this test. A change to the core's behaviour, or to
/// the order of its actions, also changes the counts: check that the change is intended, then update them.
#[test]
fn exploring_small_clusters_yields_the_expected_state_counts() {
    let explored = [
        (
            1,
            GUARDED,
            Budget { timeouts: 1, beats: 1, proposals: 1, reads: 1, crashes: 1, snapshots: 1, ..NONE },
        ),
        (2, GUARDED, Budget { timeouts: 1, proposals: 1, crashes: 1, ..NONE }),
        (2, (true, false), Budget { timeouts: 2, ..NONE }),
        (2, (false, true), Budget { timeouts: 2, ..NONE }),
        (2, PLAIN, Budget { timeouts: 1, proposals: 1, reads: 1, ..NONE }),
        (3, PLAIN, Budget { timeouts: 1, repeats: 1, ..NONE }),
        (3, PLAIN, Budget { timeouts: 1, crashes: 1, ..NONE }),
        (3, (true, false), Budget { timeouts: 1, ..NONE }),
    ]
    .map(|(nodes, elections, budget)| sizes(&bounds(nodes, elections, budget)));
    let expected = [
        (945, 1909, 11, 228),
        (798, 1862, 22, 76),
        (470, 902, 25, 104),
        (427, 912, 24, 104),
        (322, 732, 19, 65),
        (1823, 6297, 18, 30),
        (1211, 3603, 18, 39),
        (1419, 4923, 21, 34),
    ];
    assert_eq!(explored, expected);
}

/// The exploration includes states in which a snapshot is sent to a node that lacks the covered entries, and is
/// installed there.
#[test]
fn exploration_reaches_snapshot_transfer_and_installation() {
    let bounds = bounds(3, PLAIN, Budget { timeouts: 1, snapshots: 1, ..NONE });
    let found = explore(&bounds, None);
    assert_eq!((found.states, found.violation), (4872, None));
    for what in ["leader", "commit", "snapshot saved", "snapshot sent", "snapshot installed"] {
        assert!(found.reached.contains_key(what), "{what}");
    }
}

/// With symmetry reduction, the exploration visits exactly one state from each class of states that differ only
/// in node ids.
#[test]
fn symmetry_reduction_merges_only_states_that_differ_in_node_ids() {
    let symmetric = bounds(3, PLAIN, Budget { timeouts: 1, ..NONE });
    let mut cast = Cast::new(&symmetric);
    let start = World::founded(&mut cast, &symmetric, |_| {});
    let (mut plain, mut classes) = (BTreeSet::new(), BTreeSet::new());
    let (mut waiting, mut moves) = (Vec::from([start]), Vec::new());
    while let Some(world) = waiting.pop() {
        // Index 0 is the identity permutation, so this is the fingerprint without symmetry reduction.
        if !plain.insert(world.fingerprints(&cast)[0]) {
            continue;
        }
        classes.insert(world.fingerprint(&cast));
        world.moves(&cast, &mut moves);
        waiting.extend(moves.iter().map(|&step| world.after(step, &mut cast).expect("nothing is broken")));
    }
    assert_eq!(explore(&symmetric, None).states, classes.len());
    assert_eq!(explore(&Bounds { symmetry: false, ..symmetric }, None).states, plain.len());
    assert!(plain.len() > 2 * classes.len(), "{} and {}", plain.len(), classes.len());
}

#[test]
fn exploration_stopped_by_a_limit_is_reported_as_incomplete() {
    let whole = bounds(2, PLAIN, Budget { timeouts: 1, proposals: 1, ..NONE });
    let ends = |bounds: &Bounds| {
        let found = explore(bounds, None);
        (found.complete, found.states, found.depth)
    };
    let (complete, states, depth) = ends(&whole);
    assert!(complete);
    assert_eq!(ends(&Bounds { depth: depth + 1, ..whole }), (true, states, depth));
    let (complete, fewer, reached) = ends(&Bounds { depth: 9, ..whole });
    assert!(!complete && fewer < states && reached == 9);
    assert_eq!(ends(&Bounds { states: 50, ..whole }).1, 50);
    let ended = super::explore(&whole, &mut |_| ControlFlow::Break(()));
    assert!(!ended.complete && ended.states == 1);
}

/// Explores three nodes with `flaw` injected. Returns the violated invariant and a shortest path to the
/// violation.
fn found_out(flaw: Flaw, budget: Budget) -> (String, Vec<String>) {
    let found = explore(&bounds(3, PLAIN, budget), Some(flaw));
    let example = found.violation.expect("the flaw is found out");
    (example.broken, example.path)
}

#[test]
fn model_checker_detects_a_disk_that_acknowledges_writes_early() {
    let (broken, path) = found_out(Flaw::DiskReportsEarly, Budget { timeouts: 1, ..NONE });
    assert_eq!(broken, "persistence: n1 asks for votes before its own is on its disk");
    let expected = [
        "n1 hears nothing for many election timeouts; candidate@1 vote=n1 log=1@0 on disk=1 commit=1",
        "n1's oldest write is on disk; candidate@1 vote=n1 log=1@0 on disk=1 commit=1; → n2 Vote@1 last=1@0; \
         → n3 Vote@1 last=1@0",
    ];
    assert_eq!(path, expected);
}

#[test]
fn model_checker_detects_a_rejected_vote_counted_as_granted() {
    let (broken, path) = found_out(Flaw::RefusalIsMisheard, Budget { timeouts: 2, ..NONE });
    assert_eq!(broken, "election safety: n1 and n2 led term 1");
    // Each of two candidates takes four steps: time out, persist its vote, have its request delivered, and
    // receive the reply.
    assert_eq!(path.len(), 8, "{path:#?}");
}

#[test]
fn model_checker_detects_a_vote_lost_in_a_crash() {
    let (broken, path) = found_out(Flaw::VoteIsForgotten, Budget { timeouts: 2, crashes: 1, ..NONE });
    assert!(broken.starts_with("election safety"), "{broken}");
    assert_eq!(path.len(), 11, "{path:#?}");
}

/// Each planted bug in the core is listed with bounds just large enough to expose it, the invariant that it
/// violates, and the length of the shortest counterexample.
#[test]
fn model_checker_finds_planted_bugs_with_the_expected_counterexamples() {
    let two = |budget| bounds(2, GUARDED, budget);
    let led = |budget| Bounds { start: Start::Established, ..bounds(3, PLAIN, budget) };
    let write = Budget { timeouts: 1, proposals: 1, ..NONE };
    let bugs = [
        ("vote-twice", bounds(3, PLAIN, Budget { timeouts: 2, ..NONE }), "persistence", 5),
        ("vote-is-forgotten", two(Budget { timeouts: 1, ..NONE }), "persistence", 5),
        ("vote-leaves-before-sync", two(Budget { timeouts: 1, ..NONE }), "persistence", 6),
        ("any-log-is-elected", bounds(3, PLAIN, Budget { timeouts: 2, ..NONE }), "leader completeness", 14),
        ("half-is-a-majority", two(Budget { timeouts: 1, ..NONE }), "durability", 9),
        ("own-disk-is-not-awaited", two(Budget { timeouts: 1, ..NONE }), "durability", 11),
        ("ack-before-sync", two(Budget { timeouts: 1, ..NONE }), "persistence", 9),
        ("overtaken-write-counts", led(write), "persistence", 10),
        ("conflict-is-kept", led(write), "durability", 11),
        ("snapshot-matches-by-index", led(Budget { snapshots: 1, ..write }), "state machine safety", 12),
        ("snapshot-acked-before-sync", led(Budget { timeouts: 1, snapshots: 1, ..NONE }), "persistence", 13),
        ("read-without-a-round", led(Budget { timeouts: 1, reads: 1, ..NONE }), "reads", 10),
        ("stale-round", led(Budget { timeouts: 1, reads: 1, repeats: 1, ..NONE }), "reads", 3),
        ("read-outlives-its-leader", led(Budget { timeouts: 1, reads: 1, ..NONE }), "reads", 11),
        ("older-round-confirms-read", led(Budget { timeouts: 1, reads: 1, ..NONE }), "reads", 10),
    ];
    let found = bugs.map(|(name, bounds, ..)| {
        let bug = crate::sim::planted::find(name).expect("the catalogue has it");
        let (found, _) = crate::sim::planted::with(bug, || explore(&bounds, None));
        let example = found.violation.unwrap_or_else(|| panic!("{name} is not found"));
        let broken: String = example.broken.split(':').next().unwrap_or_default().into();
        (name, broken, example.path.len())
    });
    assert_eq!(found, bugs.map(|(name, _, broken, steps)| (name, String::from(broken), steps)));
}

const PLENTY: Budget = Budget {
    timeouts: 20,
    beats: 20,
    proposals: 20,
    reads: 20,
    crashes: 3,
    repeats: 20,
    snapshots: 9,
    ..NONE
};

/// The model checker relies on replacing a node's state with another state that has the same fingerprint. This
/// test checks on random paths that the replacement makes no observable difference.
#[test]
fn memoized_node_steps_match_direct_execution_on_random_paths() {
    let mut reached: BTreeMap<&str, u64> = BTreeMap::new();
    for elections in [GUARDED, PLAIN, (false, true), (true, false)] {
        for nodes in [2, 3] {
            let bounds = bounds(nodes, elections, PLENTY);
            let mut cast = Cast::new(&Bounds { symmetry: false, ..bounds });
            for seed in 0..10 {
                walk(&bounds, &mut cast, &mut Rng::new(seed));
            }
            for (what, times) in cast.reached {
                *reached.entry(what).or_default() += times;
            }
        }
    }
    for what in ["commit", "leader steps down", "read served", "restart", "snapshot sent", "truncation"] {
        assert!(reached.contains_key(what), "{what} in {reached:?}");
    }
}

/// Follows a random path, applying each step both to real nodes and to their interned representatives, and
/// asserts that the results match.
fn walk(bounds: &Bounds, cast: &mut Cast, rng: &mut Rng) {
    let (mut members, _) = cast.found(bounds);
    let mut world = World::founded(cast, bounds, |_| {});
    let mut moves = Vec::new();
    for _ in 0..150 {
        world.moves(cast, &mut moves);
        if rng.chance(3, 4) {
            // Prefer delivering messages and completing pending work, so that the cluster makes progress.
            moves.retain(|step| {
                matches!(step.stimulus, Stimulus::Hear(_) | Stimulus::Synced | Stimulus::JobDone)
            });
        }
        let Some(&step) = moves.get(rng.below(moves.len() as u64) as usize) else { continue };
        let own = &mut members[usize::from(step.node)];
        let effects = cast.put(own, step.stimulus);
        assert_eq!(effects.broken, None);
        let sent: BTreeSet<_> = effects.sent.into_iter().map(|flight| cast.flight_id(flight)).collect();
        let answer = cast.answer(world.members[usize::from(step.node)], step.stimulus);
        world = world.after(step, cast).expect("nothing is broken");
        let outcome = cast.outcome_of(answer);
        assert_eq!(outcome.sent.iter().copied().collect::<BTreeSet<_>>(), sent, "{step:?}");
        let (own, other) = (own.clone(), outcome.member);
        assert_eq!(cast.member_id(own), other, "{step:?}");
    }
}

/// Bounds in which a follower is about to install a snapshot while a new leader, unaware of that snapshot, can
/// be elected.
const SNAPSHOT_COMES: Bounds = Bounds {
    start: Start::SnapshotComes,
    budget: Budget { timeouts: 1, ..NONE },
    ..Bounds::new(3).with_elections(false, false)
};

/// A follower receives a snapshot, acknowledges later entries to a new leader that is unaware of the snapshot,
/// and then installs it. The follower must keep those entries.
#[test]
fn installing_a_snapshot_keeps_later_acknowledged_entries() {
    let found = explore(&SNAPSHOT_COMES, None);
    assert_eq!((found.states, found.violation), (10_572, None));
    assert!(found.reached.contains_key("snapshot below the end of the log"));
}

#[test]
fn model_checker_detects_a_snapshot_install_that_drops_later_entries() {
    use crate::sim::planted;
    let bug = planted::find("install-drops-the-suffix").expect("in the catalogue");
    let (found, _) = planted::with(bug, || explore(&SNAPSHOT_COMES, None));
    let example = found.violation.expect("it is found");
    assert!(example.broken.starts_with("durability"), "{}", example.broken);
}

/// Returns bounds around commands that may panic, for `nodes` nodes of which the last `learners` have no vote.
fn trials(nodes: usize, learners: usize, budget: Budget) -> Bounds {
    let budget = Budget { proposals: budget.proposals.max(1), panics: budget.panics.max(1), ..budget };
    Bounds { start: Start::Established, learners, ..bounds(nodes, PLAIN, budget) }
}

/// State machine safety implies that no node runs a command whose void another node has applied.
fn explore_trials(states: usize) {
    for (nodes, learners, budget) in [
        (1, 0, Budget { proposals: 2, crashes: 1, snapshots: 1, timeouts: 1, reads: 1, ..NONE }),
        (2, 0, Budget { proposals: 2, timeouts: 1, crashes: 1, ..NONE }),
        (2, 0, Budget { timeouts: 2, reads: 1, ..NONE }),
        (3, 1, Budget { snapshots: 1, ..NONE }),
        (3, 0, Budget { proposals: 2, ..NONE }),
        (3, 0, Budget { timeouts: 1, ..NONE }),
        (3, 0, Budget { snapshots: 1, crashes: 1, ..NONE }),
    ] {
        let found = explore(&Bounds { states, ..trials(nodes, learners, budget) }, None);
        let Exploration { states, depth, complete, .. } = found;
        println!(
            "{nodes} nodes, {learners} learners, {budget:?}: {states} states, depth {depth}, complete: {complete}"
        );
        assert_eq!(found.violation, None);
        assert!(found.reached.contains_key("command panics"));
        assert!(found.reached.contains_key("void applied") || !complete);
    }
}

/// Lets a command that is on trial outlast its leader, which may pass it, fail it or crash meanwhile.
fn explore_inquiries(states: usize) {
    let mut reached = BTreeMap::new();
    for (nodes, budget) in [
        (2, Budget { timeouts: 1, beats: 1, panics: 2, ..NONE }),
        (2, Budget { timeouts: 1, crashes: 1, panics: 2, ..NONE }),
        (2, Budget { timeouts: 2, panics: 2, ..NONE }),
        (3, Budget { timeouts: 1, panics: 2, ..NONE }),
    ] {
        let found = explore(&Bounds { states, ..trials(nodes, 0, budget) }, None);
        let Exploration { states, depth, complete, .. } = found;
        println!("{nodes} nodes, {budget:?}: {states} states, depth {depth}, complete: {complete}");
        assert_eq!(found.violation, None);
        reached.extend(found.reached);
    }
    for event in ["inquiry clears a command", "inquiry finds a commit"] {
        assert!(reached.contains_key(event), "never reached: {event}");
    }
}

#[test]
fn panics_break_no_invariant_in_the_first_states() {
    explore_trials(30_000);
    explore_inquiries(100_000);
}

#[test]
#[ignore = "slow; see .ci/release rules"]
fn panics_break_no_invariant_in_five_million_states() {
    explore_trials(5_000_000);
    explore_inquiries(5_000_000);
}

#[test]
fn model_checker_finds_a_violation_without_each_rule_of_trials() {
    for (name, bounds) in [
        ("commit-precedes-the-trial", trials(2, 0, NONE)),
        ("inherited-entry-gets-no-trial", trials(2, 0, Budget { timeouts: 1, ..NONE })),
        ("inherited-entry-is-cut-unasked", trials(2, 0, Budget { timeouts: 1, ..NONE })),
        ("term-is-cleared-during-a-trial", trials(2, 0, Budget { timeouts: 1, ..NONE })),
        ("inquiry-ignores-a-commit", trials(2, 0, Budget { timeouts: 1, ..NONE })),
        ("any-process-clears-a-term", trials(2, 0, Budget { timeouts: 1, crashes: 1, ..NONE })),
        ("verdict-outlives-its-log", trials(2, 0, Budget { timeouts: 2, ..NONE })),
    ] {
        let bug = crate::sim::planted::find(name).expect("the catalogue has it");
        let (found, _) = crate::sim::planted::with(bug, || explore(&bounds, None));
        println!("{name}: {:#?}", found.violation.unwrap_or_else(|| panic!("{name} is not found")));
    }
}

/// Explores three nodes whose leader orders sleep once, around one timeout and one further event.
fn explore_sleep(states: usize) -> [Exploration; 3] {
    let sleep = Budget { beats: 1, timeouts: 1, ..NONE };
    [Budget { reads: 1, ..sleep }, Budget { proposals: 1, ..sleep }, Budget { crashes: 1, ..sleep }].map(
        |budget| {
            let bounds = Bounds { start: Start::Established, states, ..bounds(3, PLAIN, budget) };
            let found = super::explore_with_sleep(&bounds, &mut |_| ControlFlow::Continue(()));
            println!(
                "{budget:?}: {} states, depth {}, complete: {}",
                found.states, found.depth, found.complete
            );
            assert_eq!(found.violation, None);
            assert!(
                ["leader sleeps", "member wakes", "leader"].iter().all(|it| found.reached.contains_key(it))
            );
            found
        },
    )
}

#[test]
fn sleep_breaks_no_invariant_in_the_first_states() {
    explore_sleep(30_000);
}

#[test]
#[ignore = "slow; see .ci/release rules"]
fn sleep_breaks_no_invariant_in_three_million_states() {
    explore_sleep(3_000_000);
}
