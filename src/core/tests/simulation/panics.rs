//! Commands that panic, always, in some states, by chance, or only in an old build.

use std::collections::BTreeMap;

use quorate_core::clerk::{Call, CallError};
use quorate_core::replica::Request;

use crate::calls::Op;
use crate::cases::{check, is_done};
use crate::faults::Fault;
use crate::program::{Bug, Build, IS_FIXED};
use crate::random::seeds;
use crate::world::{Ask, Input, World};
use crate::{MS, SECOND};

const DOOMED: Op = Op::RiskyWrite(Bug::Command);

impl World {
    fn of(count: usize, build: Build, has_small_files: bool) -> Self {
        let mut world = Self::empty(1);
        world.has_small_files = has_small_files;
        world.add_cluster(count, build);
        world.form();
        world
    }

    fn has_panicked(&self, call: usize) -> bool {
        matches!(self.calls.all[call].result, Some(Err(CallError::Panicked(_))))
    }

    /// Makes each host send a command that panics among others. Only that one may fail.
    fn mix_calls(&mut self) {
        let ops = [Op::Write(0), DOOMED, Op::Write(0), Op::Read(0)];
        let calls = Vec::from_iter((0..self.hosts.len()).map(|host| ops.map(|op| self.call(host, op))));
        self.finish_calls();
        for [before, doomed, after, read] in calls {
            let are_done = [before, after, read].iter().all(|it| is_done(&self.calls.all[*it]));
            assert!(self.has_panicked(doomed) && are_done, "{:?}", &self.calls.all[before..=read]);
        }
    }
}

#[test]
fn command_that_panics_fails_alone_and_stays_undone_after_the_fix() {
    check(&["half-changed-state-is-kept", "commit-precedes-the-trial"], || {
        for (count, build, has_small_files) in [
            (3, Build::Model, false),
            (3, Build::Model, true),
            (1, Build::Model, true),
            (3, Build::Database, false),
            (1, Build::Database, true),
        ] {
            let mut world = World::of(count, build, has_small_files);
            world.hosts[0].watch();
            (0..12).for_each(|_| world.mix_calls());
            assert_eq!(
                world.processes().map(|it| it.status().counters.panics).sum::<u64>(),
                12 * count as u64
            );
            world.judge();
            IS_FIXED.set(true);
            (0..count).for_each(|host| world.crash(host));
            world.judge();
        }
    });
}

#[test]
fn leader_whose_state_is_slow_to_rebuild_hands_over_and_its_writes_go_on() {
    let mut world = World::of(3, Build::Model, false);
    let leader = world.leader();
    for _ in 0..40 {
        world.call(leader, Op::Write(100 * MS));
        world.finish_calls();
    }
    let calls = [DOOMED, Op::Write(0)].map(|op| world.call(leader, op));
    world.run_for(SECOND);
    assert!(world.has_panicked(calls[0]) && is_done(&world.calls.all[calls[1]]) && !world.leads(leader));
    assert!(world.node(leader).health().to_string().contains("it loads its state again"));
    world.judge();
}

#[test]
fn transfer_and_stop_wait_for_the_trial() {
    check(&["transfer-overtakes-a-trial", "slow-trial-is-abandoned"], || {
        for (build, time) in [(Build::Model, 50 * MS), (Build::Model, SECOND), (Build::Database, SECOND)] {
            for (count, stops) in [(3, false), (3, true), (1, true)] {
                let mut world = World::of(count, build, false);
                world.mix_calls();
                world.run_for(SECOND);
                let leader = world.leader();
                // The node learns that such commands are slow, and runs the next one as a task.
                world.call(leader, Op::Write(50 * MS));
                world.finish_calls();
                world.call(leader, Op::Write(time));
                let doomed = world.call(leader, DOOMED);
                world.run_for(5 * MS);
                if stops {
                    world.hosts[leader].tell(Input::Stop);
                } else {
                    world.order(leader, Ask::Call(Call::Other(Request::Transfer(None))));
                }
                world.finish_calls();
                assert!(stops || world.has_panicked(doomed), "{:?}", world.calls.all[doomed]);
                world.judge();
            }
        }
    });
}

/// Returns whether the cluster stays stopped until its bugs are fixed, and how many commands were reported as panicked.
fn run(seed: u64, bug: Bug, builds: [Build; 3], faults: &[Fault]) -> (bool, usize) {
    let mut world = World::random(seed);
    world.fatal_panics = Some(0);
    for (host, build) in world.add_cluster(3, builds[0]).into_iter().zip(builds) {
        world.hosts[host].settings.build = build;
    }
    world.form();
    for _ in 0..6 {
        let host = world.any_host();
        world.call(host, Op::RiskyWrite(bug));
        world.run_at_random(5, faults);
    }
    world.heal();
    for _ in 0..10 {
        world.start_all();
        world.run_for(SECOND);
    }
    let is_stopped = world.processes().count() < 2;
    IS_FIXED.set(true);
    // This fails if any write has run whose caller was told otherwise.
    world.judge();
    let is_reported = |id: &usize| world.calls.all[*id].op != Op::Panic && world.has_panicked(*id);
    (is_stopped, (0..world.calls.all.len()).filter(is_reported).count())
}

#[test]
fn command_that_is_reported_as_panicked_never_takes_effect_under_random_faults() {
    let [model, database] = [Build::Model, Build::Database].map(|it| [it; 3]);
    let mixed = [Build::Model, Build::NextModel, Build::Model];
    let kinds = [
        (Bug::Command, model),
        (Bug::State, database),
        (Bug::Chance, model),
        (Bug::Command, mixed),
        (Bug::State, model),
        (Bug::Command, database),
        (Bug::Chance, database),
    ];
    let mut counts = BTreeMap::<_, [usize; 3]>::new();
    for seed in seeds(7) {
        let (bug, builds) = kinds[seed as usize % kinds.len()];
        let (is_stopped, reported) = run(seed, bug, builds, &Fault::ALL);
        let [all, stopped, panics] = counts.entry(format!("{bug:?} in {builds:?}")).or_default();
        *all += 1;
        *stopped += usize::from(is_stopped);
        *panics += reported;
    }
    println!("seeds, stopped clusters, and commands that have failed alone: {counts:#?}");
}

#[test]
fn command_that_panics_stops_no_cluster_without_faults() {
    for seed in seeds(2) {
        let build = [Build::Model, Build::Database][seed as usize % 2];
        assert_eq!(run(seed, Bug::Command, [build; 3], &[]), (false, 6));
    }
}
