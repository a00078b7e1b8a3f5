//! Damages the directories of random histories, and compares each plan with what the model knows.

use alloc::collections::BTreeSet;

use super::cluster::{Cluster, Node};
use crate::raft::{LogId, LogIndex};
use crate::rng::Rng;
use crate::storage::salvage::{LogEnd, Plan};
use crate::storage::testing::MemoryDisk;
use crate::storage::{DiskOp, FileName};

fn below(rng: &mut Rng, bound: usize) -> usize {
    rng.below(bound as u64) as usize
}

/// Runs a cluster with frequent elections, so that logs diverge and are truncated.
fn history(rng: &mut Rng) -> Cluster {
    let mut cluster = Cluster::new();
    let (elections, snapshots) = (1 + rng.below(5), rng.below(3));
    for _ in 0..40 + rng.below(260) {
        let (node, other) = (below(rng, 3), below(rng, 3));
        match rng.below(40) {
            n if n < elections => drop(cluster.elect(node, other)),
            n if n < elections + snapshots => cluster.compact(node),
            8 if rng.chance(1, 3) => cluster.nodes[node].restart(),
            9..=11 => cluster.nodes[node].idle(),
            _ if !cluster.nodes[node].is_leader => {}
            12..=21 => cluster.append(node, 1 + rng.below(4)),
            _ => cluster.replicate(node, other, below(rng, 7)),
        }
    }
    cluster.stop();
    cluster
}

/// Damages one place of a directory, preferably a record with the entry `target`. Returns whether the damage
/// may hide the order of entries, or the end of the log.
fn damage(node: &mut Node, target: LogIndex, rng: &mut Rng) -> bool {
    let names: Vec<_> = node.disk.names().collect();
    let records: Vec<_> = node.records.iter().filter(|it| names.contains(&it.file)).collect();
    let aimed = records.iter().rfind(|it| it.entries.iter().any(|it| it.id.index == target));
    let Some(record) = aimed.filter(|_| rng.chance(1, 2)).or(records.get(below(rng, records.len().max(1))))
    else {
        return false;
    };
    let at = record.bytes.start + below(rng, record.bytes.len());
    let snapshot = names.iter().copied().rfind(|it| matches!(it, FileName::Snapshot { .. }));
    let mut flip =
        |file, at: usize| node.disk.spoil(file, |it| it.get_mut(at).into_iter().for_each(|it| *it ^= 4));
    match (rng.below(12), snapshot) {
        (0, _) => flip(FileName::Identity, below(rng, 128)),
        (1, _) => flip(FileName::Vote, 4096 * below(rng, 8) + 20),
        (2, _) => flip(record.file, below(rng, 128)),
        (3 | 4, Some(file)) => flip(file, below(rng, 600)),
        (5, _) => {
            node.disk.spoil(record.file, |bytes| bytes.truncate(at));
            return true;
        }
        // Without a later segment or promises, the loss of the newest segment cannot be detected.
        (6, _) if names.iter().any(|it| matches!(it, FileName::Segment(_)) && *it > record.file) => {
            node.disk.perform(DiskOp::Remove { file: record.file }).unwrap();
            return true;
        }
        (7, _) => {
            // This hits an idle mark, or the header of the next record.
            flip(record.file, record.bytes.end.next_multiple_of(128) + below(rng, 128));
            return true;
        }
        _ => {
            flip(record.file, at);
            return record.has_switch || at < record.bytes.start + 128;
        }
    }
    false
}

/// Returns the entries of the records that have the same bytes as on the disk `before`.
fn intact(node: &Node, before: &MemoryDisk) -> Vec<LogId> {
    let records = node.records.iter().filter(|it| {
        let (now, then) = (node.disk.bytes(it.file), before.bytes(it.file));
        now.get(it.bytes.clone()).is_some_and(|now| Some(now) == then.get(it.bytes.clone()))
    });
    records.flat_map(|it| it.entries.iter().map(|it| it.id)).collect()
}

/// Checks the promises of a plan that hold however much is damaged.
fn check_safety(cluster: &Cluster, plan: &Plan) {
    let chosen = &cluster.histories[&plan.last.term];
    for base in &plan.bases {
        let log = cluster.rebuild(plan, base);
        let last = log.last().map_or(LogId::ZERO, |it| it.id);
        assert!(cluster.histories[&last.term].starts_with(&log), "the result mixes two histories");
        let committed = log.len().min(plan.commit as usize);
        assert_eq!(log[..committed], cluster.acknowledged[..committed]);
        assert!(!plan.is_complete() || chosen.starts_with(&log));
    }
    assert_eq!(plan.reach(), plan.missing.first().map_or(plan.last.index, |it| it.start() - 1));
    if plan.is_proven {
        let log = cluster.rebuild(plan, plan.bases.last().unwrap());
        assert!(
            plan.is_complete() && log.starts_with(&cluster.acknowledged),
            "an acknowledged write is lost"
        );
    }
}

fn has_unconfirmed_end(plan: &Plan) -> bool {
    plan.directories.iter().any(|it| it.end == LogEnd::Unconfirmed)
}

/// Names the seed of a failing run.
struct Seed(u64);

impl Drop for Seed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            std::eprintln!("the seed is {}", self.0);
        }
    }
}

#[test]
fn random_damage_gives_the_committed_history_or_an_exact_report() {
    let (mut proven, mut reported) = (0, 0);
    let usual = if crate::effort::is_thorough() { 500 } else { 100 };
    let seeds = std::env::var("QUORATE_STORAGE_SEEDS").map_or(usual, |it| it.parse().unwrap());
    for seed in 0..seeds {
        let (_seed, mut rng) = (Seed(seed), Rng::new(seed));
        let mut cluster = history(&mut rng);
        let before: Vec<_> = cluster.nodes.iter().map(|it| it.disk.clone()).collect();
        let target = 1 + rng.below(cluster.acknowledged.len() as u64);
        let mut hides_order = false;
        for node in 0..3 {
            if node < 2 {
                let plan = cluster.plan(&[0, 1, 2]);
                assert!(
                    plan.is_proven || has_unconfirmed_end(&plan),
                    "two intact directories are enough: {plan:#?}"
                );
                check_safety(&cluster, &plan);
            }
            for _ in 0..1 + rng.below(2) {
                hides_order |= damage(&mut cluster.nodes[node], target, &mut rng);
            }
        }
        for nodes in [&[0][..], &[1], &[2], &[0, 1], &[2, 0], &[1, 2]] {
            check_safety(&cluster, &cluster.plan(nodes));
        }
        let plan = cluster.plan(&[0, 1, 2]);
        check_safety(&cluster, &plan);

        let copies: BTreeSet<_> = cluster.nodes.iter().zip(&before).flat_map(|(a, b)| intact(a, b)).collect();
        let base = plan.bases.last().unwrap().last.index as usize;
        let needed = &cluster.histories[&plan.last.term][base..plan.last.index as usize];
        let lacking: Vec<_> =
            needed.iter().filter(|it| !copies.contains(&it.id)).map(|it| it.id.index).collect();
        let missing: Vec<_> = plan.missing.iter().cloned().flatten().collect();
        if hides_order {
            assert!(lacking.iter().all(|it| missing.contains(it)), "{lacking:?} {plan:#?}");
        } else {
            assert!(plan.last >= cluster.acknowledged.last().unwrap().id, "{plan:#?}");
            assert_eq!(missing, lacking, "{plan:#?}");
            assert!(plan.is_proven == missing.is_empty() || has_unconfirmed_end(&plan), "{plan:#?}");
        }
        proven += u64::from(plan.is_proven);
        reported += u64::from(!plan.is_complete());
    }
    std::eprintln!("of {seeds} plans, {proven} are proven, and {reported} report a loss");
    assert!(proven > seeds / 4 && reported > seeds / 20, "the damage is too heavy or too light");
}
