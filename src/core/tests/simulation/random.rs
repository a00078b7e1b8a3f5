//! Random runs: calls of all kinds under all faults. Planted bugs show that each fault of the hardware is worth its
//! time.

use std::ops::Range;
use std::panic::catch_unwind;

use quorate_core::internal::planted;

use crate::calls::Op;
use crate::effort::{seed_count, when_thorough};
use crate::faults::Fault;
use crate::program::{Build, CLONE_COST};
use crate::world::{Input, World};
use crate::{MS, SECOND};

/// Returns the seeds that the environment asks for, or else the first seed, or in a thorough run the first `usual` seeds.
pub fn seeds(usual: u64) -> Range<u64> {
    let number = |name| std::env::var(name).ok().map(|it| it.parse::<u64>().expect("a number"));
    match number("QUORATE_SEED") {
        Some(seed) => seed..seed + 1,
        None => number("QUORATE_FIRST_SEED").unwrap_or(0)..seed_count(1, usual),
    }
}

impl World {
    /// Returns a world without hosts, whose network and files depend on the seed.
    pub fn random(seed: u64) -> Self {
        println!("seed {seed}");
        let mut world = Self::empty(seed);
        world.network.delay = 50 << world.rng.below(10);
        world.network.lookup = if world.rng.chance(1, 5) { 1500 * MS } else { 0 };
        world.has_small_files = world.rng.chance(1, 2);
        world
    }

    pub fn call_at_random(&mut self) {
        let (host, cost) = (self.any_host(), self.rng.below(300 * MS) >> self.rng.below(24));
        match self.rng.below(15) {
            0 => _ = self.call(host, Op::WriteUntilKnown),
            1 => _ = self.call(host, Op::Panic),
            2 => self.inspect(host, cost),
            3 => {
                let write = self.call(host, Op::Write(cost));
                self.hosts[host].tell(Input::AbandonWrite);
                self.call(host, Op::Find(write));
            }
            4 if self.rng.chance(1, 20) => (0..400).for_each(|_| _ = self.call(host, Op::Write(0))),
            4..8 => _ = self.call(host, Op::Write(cost)),
            8 => self.hosts[host].watch(),
            9 => self.hosts[host].watchers.read(),
            10 => _ = self.call(host, Op::Recent(10 * cost)),
            _ => _ = self.call(host, Op::Read(cost)),
        }
    }

    /// Makes several quick calls of all kinds at each node at once.
    pub fn crowd(&mut self) {
        for _ in 0..self.rng.below(30) {
            for host in 0..self.hosts.len() {
                let ops =
                    [Op::Write(0), Op::Write(0), Op::WriteUntilKnown, Op::Read(0), Op::Read(0), Op::Panic];
                let op = ops[self.rng.below(6) as usize];
                self.call(host, op);
            }
        }
    }

    /// Makes random calls for some `seconds`, and injects some of `faults` among them.
    pub fn run_at_random(&mut self, seconds: u64, faults: &[Fault]) {
        let end = self.now + seconds * SECOND;
        while self.now < end {
            let pause = self.rng.below(300 * MS);
            self.run_for(pause);
            if !faults.is_empty() && self.rng.chance(1, 10) {
                // The fault meets batches at any stage.
                self.crowd();
                let pause = self.rng.below(2 * self.network.delay + MS);
                self.run_for(pause);
                self.strike(faults);
            } else {
                self.call_at_random();
            }
        }
    }
}

/// Runs one seed, and returns how many undetermined writes a read has shown as not done and as done.
fn run(seed: u64, build: Build, faults: &[Fault]) -> [usize; 2] {
    let mut world = World::random(seed);
    world.add_cluster(3, build);
    world.form();
    CLONE_COST.set(world.rng.below(SECOND));
    world.run_at_random(60, faults);
    world.judge()
}

fn run_series(build: Build, usual: u64) {
    let shown = Vec::from_iter(seeds(usual).map(|seed| run(seed, build, &Fault::ALL)));
    let [lost, done] = [0, 1].map(|at| shown.iter().map(|it| it[at]).sum::<usize>());
    println!("reads have shown {lost} undetermined writes as not done, and {done} as done");
    // Only a few seeds in a hundred show a write as not done, so the next test brings that about.
    assert!(shown.len() < usual as usize || done > 0);
}

#[test]
fn read_shows_an_undetermined_write_as_not_done() {
    for build in [Build::Model, Build::Database] {
        let mut world = World::empty(1);
        world.add_cluster(3, build);
        world.form();
        let leader = (0..3).find(|host| world.leads(*host)).expect("a leader");
        world.call(leader, Op::Write(0));
        world.finish_calls();
        world.hosts[leader].cut_until = world.now + 20 * SECOND;
        let write = world.call(leader, Op::Write(0));
        world.run_for(25 * SECOND);
        world.call(leader, Op::Find(write));
        assert_eq!(world.judge(), [1, 0]);
    }
}

#[test]
fn calls_keep_their_promises_under_random_faults() {
    run_series(Build::Model, 12);
}

#[test]
fn calls_to_a_database_keep_their_promises_under_random_faults() {
    run_series(Build::Database, 8);
}

/// Checks that runs with the first of `faults` find `bug`, and that runs with all faults but those miss it.
fn needs(faults: &[Fault], build: Build, bug: &str) {
    let bug = planted::find(bug).expect("the bug is in the catalogue");
    // A run with few kinds of faults has more of each, which keeps the search short.
    let fault = faults[0];
    let few = [fault, Fault::Snapshot];
    let fails = |seed: &u64| planted::with(bug, || catch_unwind(|| run(*seed, build, &few))).0.is_err();
    // Each bug shows at seed 0 or 6, and the other seeds are for a change of the runs.
    let found = [0, 6].into_iter().chain(7..25).find(fails).expect("some seed finds the bug");
    println!("{fault:?} finds {} at seed {found}", bug.name);
    run(found, build, &few);
    planted::with(bug, || run(found, build, &[Fault::Kill, Fault::Snapshot]));

    let others = Vec::from_iter(Fault::ALL.into_iter().filter(|it| !faults.contains(it)));
    for seed in seeds(1).take(100) {
        planted::with(bug, || run(seed, build, &others));
    }
}

#[test]
fn only_a_failed_disk_shows_an_ignored_error() {
    when_thorough(|| needs(&[Fault::FailedDisk], Build::Model, "failed-sync-is-ignored"));
}

#[test]
fn only_a_power_cut_shows_a_missing_fsync_of_the_directory() {
    when_thorough(|| needs(&[Fault::PowerCut], Build::Model, "directory-is-not-synced"));
}

#[test]
fn only_a_torn_write_shows_an_ignored_checksum() {
    // A write that fails is torn too.
    when_thorough(|| needs(&[Fault::PowerCut, Fault::FailedDisk], Build::Model, "torn-record-is-whole"));
}

#[test]
fn only_a_power_cut_shows_a_missing_fsync_of_the_database() {
    when_thorough(|| needs(&[Fault::PowerCut], Build::Database, "log-is-cut-before-the-state-syncs"));
}

#[test]
fn only_a_full_disk_shows_a_node_that_overlooks_free_space() {
    when_thorough(|| needs(&[Fault::FullDisk], Build::Model, "disk-stays-full"));
}

#[test]
fn only_a_wrong_clock_shows_a_time_that_runs_backwards() {
    when_thorough(|| needs(&[Fault::WrongClock], Build::Model, "time-follows-clocks-backwards"));
}

#[test]
fn only_a_failed_database_shows_a_skipped_command() {
    when_thorough(|| needs(&[Fault::FailedDatabase], Build::Database, "failed-command-is-skipped"));
}
