//! Shows the checker one violation of each invariant.

use super::*;
use crate::raft::{Config, Entry, EntryKind, Member, Recovered, Stamp};
use crate::time::Now;

/// Creates a Raft core whose log holds the founding entry, followed by `entries`, each given as its term
/// and data.
fn core(id: u64, entries: &[(Term, &'static str)]) -> Raft {
    let member = |id: u64| {
        let member = Member { disk: DiskId(id.into()), peer_address: "p".into(), client_address: "c".into() };
        (NodeId(id), member)
    };
    let mut recovered =
        Recovered::formed(DiskId(u128::from(id)), &Configuration::of_voters((1..=3).map(member).collect()));
    let more = entries.iter().zip(2..).map(|(&(term, data), index)| Entry {
        id: LogId::new(term, index),
        kind: EntryKind::Command,
        stamp: Stamp::default(),
        data: data.as_bytes().into(),
    });
    recovered.entries = recovered.entries.iter().cloned().chain(more).collect();
    recovered.vote.term = 9;
    Raft::new(Config::new(NodeId(id), 1), recovered, Now::default()).expect("a sound core")
}

/// A fake step for the checker: a Raft core, a status that the test may have edited, and a state digest.
struct Shown(Raft, Status, u128);

fn shown(id: u64, entries: &[(Term, &'static str)], edit: impl FnOnce(&mut Status)) -> Shown {
    let raft = core(id, entries);
    let mut status = raft.status();
    edit(&mut status);
    let digest = status.applied.into();
    Shown(raft, status, digest)
}

fn check(safety: &mut Safety, step: &Shown) -> Result<(), String> {
    let Shown(raft, status, digest) = step;
    safety.check(&Step { node: status.id, raft, status, digest: *digest, now: 0 })
}

/// Checks `steps` in order, and asserts that only the last step fails, with an error that starts with
/// `invariant`.
fn broken(invariant: &str, steps: impl IntoIterator<Item = Shown>) {
    let mut safety = Safety::default();
    let results: Vec<_> = steps.into_iter().map(|step| check(&mut safety, &step)).collect();
    let (last, earlier) = results.split_last().expect("at least one step");
    assert!(earlier.iter().all(Result::is_ok), "{earlier:?}");
    let error = last.as_ref().expect_err("the last step breaks an invariant");
    assert!(error.starts_with(invariant), "{error}");
}

/// Returns a step in which node 1 has committed entry 2 and dropped it from memory.
fn shortened(entries: &[(Term, &'static str)]) -> Shown {
    let mut raft = core(1, entries);
    raft.shorten_log(2, 0);
    let status = Status { commit: 2, applied: 2, ..raft.status() };
    assert_eq!(status.first_index, 3);
    Shown(raft, status, 2)
}

/// Regression test for an entry that is larger than the limit of the in-memory log, and so is dropped as
/// soon as it commits. Found by seed 758 of the ten-minute runs.
#[test]
fn safety_checks_cover_entries_evicted_from_memory_at_commit() {
    let has_it = |id| shown(id, &[(1, "a")], |_| ());
    for entries in [&[(1, "a")][..], &[(1, "a"), (1, "b")]] {
        let another = shown(3, &[(2, "c")], committed(2));
        broken("state machine safety", [has_it(1), has_it(2), shortened(entries), another]);
        broken("majority persistence", [has_it(1), shortened(entries)]);
        broken("log matching", [has_it(2), has_it(3), shortened(entries)]);
    }
}

fn leads(term: Term) -> impl Fn(&mut Status) {
    move |status| (status.role, status.term) = (Role::Leader, term)
}

fn committed(index: LogIndex) -> impl Fn(&mut Status) {
    move |status| status.commit = index
}

const LOG: [(Term, &str); 3] = [(1, "a"), (1, "b"), (2, "c")];

#[test]
fn checker_detects_two_leaders_in_one_term() {
    broken("election safety", [shown(1, &LOG, leads(9)), shown(2, &LOG, leads(9))]);
}

#[test]
fn checker_detects_logs_that_violate_log_matching() {
    broken("log matching", [shown(1, &LOG, |_| ()), shown(2, &[(1, "a"), (1, "B")], |_| ())]);
    broken("log matching", [shown(1, &LOG, |_| ()), shown(2, &[(1, "a"), (1, "B"), (2, "c")], |_| ())]);
}

#[test]
fn checker_detects_a_decreasing_commit_index() {
    broken("monotony", [shown(1, &LOG, |_| ()), shown(2, &LOG, committed(3)), shown(2, &LOG, committed(2))]);
}

#[test]
fn checker_detects_different_entries_committed_at_the_same_index() {
    let other = [(1, "a"), (3, "x"), (3, "y")];
    let steps = [
        shown(1, &LOG, |_| ()),
        shown(2, &LOG, |_| ()),
        shown(1, &LOG, committed(3)),
        shown(3, &other, committed(3)),
    ];
    broken("state machine safety", steps);
}

#[test]
fn checker_detects_a_leader_that_lacks_a_committed_entry() {
    let by_2 = |status: &mut Status| {
        leads(2)(status);
        status.commit = 4;
    };
    let steps = [shown(2, &LOG, |_| ()), shown(1, &LOG, by_2), shown(3, &LOG[..2], leads(3))];
    broken("leader completeness", steps);
}

/// Figure 8 of the Raft paper: an entry of term 2 is on a majority, but the third node has a later last
/// term and could be elected without that entry.
#[test]
fn checker_detects_a_commit_that_a_later_election_could_overwrite() {
    let steps = |third| {
        let first = [(1, "a"), (2, "b")];
        let commits = shown(1, &first, committed(3));
        [shown(1, &first, |_| ()), shown(2, &first, |_| ()), shown(3, third, |_| ()), commits]
    };
    broken("leader completeness", steps(&[(1, "a"), (3, "x")]));
    let mut safety = Safety::default();
    assert!(steps(&[(1, "a"), (1, "x")]).iter().all(|step| check(&mut safety, step).is_ok()));
}

#[test]
fn checker_detects_log_truncation_without_a_conflicting_entry() {
    broken("log matching", [shown(1, &LOG, |_| ()), shown(1, &LOG[..2], |_| ())]);
    let mut safety = Safety::default();
    let contradicted = [shown(1, &LOG, |_| ()), shown(1, &[(1, "a"), (3, "x")], |_| ())];
    assert!(contradicted.iter().all(|step| check(&mut safety, step).is_ok()), "a later leader's is another");
}

#[test]
fn checker_detects_a_commit_that_is_on_a_minority_of_disks() {
    broken("majority", [shown(2, &LOG[..1], |_| ()), shown(1, &LOG, committed(4))]);
}

#[test]
fn checker_detects_different_state_digests_at_the_same_index() {
    let mut odd = shown(2, &LOG, |_| ());
    odd.2 += 1;
    broken("state digest", [shown(1, &LOG, |_| ()), odd]);
}

#[test]
fn checker_detects_entries_lost_in_a_restart_unless_the_disk_was_replaced() {
    let mut safety = Safety::default();
    let mut check = |entries, before: fn(&mut Safety, NodeId)| {
        before(&mut safety, NodeId(1));
        check(&mut safety, &shown(1, entries, |_| ()))
    };
    assert!(check(&LOG, |_, _| ()).is_ok());
    assert!(check(&LOG, Safety::process_ended).is_ok());
    assert!(check(&LOG[..2], Safety::process_ended).is_err());
    let replace = |safety: &mut Safety, node| {
        safety.process_ended(node);
        safety.disk_changed(node);
    };
    assert!(check(&LOG[..2], replace).is_ok());
}

/// Regression test: conflicting entries that a leader's snapshot replaced were treated as still present.
/// Found by seed 284 of the planted-bug scenario in which nodes truncate their logs.
#[test]
fn snapshot_that_replaces_conflicting_entries_counts_as_log_truncation() {
    let mut safety = Safety::default();
    let from_snapshot = |status: &mut Status| {
        (status.first_index, status.last) = (5, LogId::new(2, 4));
        (status.commit, status.applied) = (4, 4);
    };
    let steps = [
        shown(3, &LOG, |_| {}),
        shown(1, &LOG, committed(4)),
        shown(2, &[(1, "a"), (1, "b"), (1, "x"), (1, "y")], |_| {}),
        shown(2, &LOG, from_snapshot),
    ];
    for step in &steps {
        check(&mut safety, step).expect("nothing is broken");
    }
    assert_eq!(safety.log(NodeId(2)).and_then(|log| log.cut), Some(4));
}
