//! Commands that panic, always, in some states, by chance, or only in an old build.

use std::collections::BTreeMap;

use quorate_core::clerk::{Call, CallError};
use quorate_core::replica::{Refused, Request};

use crate::calls::Op;
use crate::cases::{check, is_done};
use crate::faults::Fault;
use crate::program::{Bug, Build, EXPIRES, EXPIRY_PANICS, IS_FIXED, PANIC_COST, SPOILS_DEADLINE};
use crate::random::seeds;
use crate::world::{Ask, Input, World};
use crate::{MS, SECOND};

const DOOMED: Op = Op::RiskyWrite(Bug::Command);
const STOPPED: Result<(), CallError> = Err(CallError::Refused(Refused::EntryPanics));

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

    fn terms(&self) -> u64 {
        self.processes().map(|node| node.role().term).max().unwrap_or(0)
    }

    fn panics(&self) -> u64 {
        self.processes().map(|it| it.status().counters.panics).sum()
    }

    /// Returns the index that the health of `host` advises to skip.
    fn advised_index(&self, host: usize) -> Option<u64> {
        let health = self.node(host).health().to_string();
        health.split_once("skip_command(")?.1.split_once(')')?.0.parse().ok()
    }

    /// Gives the order that the health of a leader advises, if it advises any.
    fn skip_as_advised(&mut self) -> Option<Result<(), CallError>> {
        let leader = (0..self.hosts.len()).find(|host| self.leads(*host))?;
        let index = self.advised_index(leader)?;
        Some(self.finish_order(leader, Ask::Skip(index)).map(drop))
    }

    /// Stops each node and starts it again. A node that waits for its state must still stop soon.
    fn stop_and_start_all(&mut self) {
        self.hosts.iter_mut().for_each(|it| it.tell(Input::Stop));
        self.run_for(10 * SECOND);
        assert_eq!(self.processes().count(), 0, "{}", self.report());
        self.start_all();
    }

    /// Lets the leader run the build without bugs, and returns it.
    fn fix_leader(&mut self) -> usize {
        let host = self.leader();
        self.hosts[host].settings.build = Build::NextModel;
        self.kill(host);
        self.start(host);
        self.run_for(2 * SECOND);
        let id = self.node(host).status().id;
        _ = self.finish_order(host, Ask::Call(Call::Other(Request::Transfer(Some(id)))));
        self.run_until(|it| it.leads(host));
        host
    }

    /// Lets a command that panics reach all disks, and ends its leader before that has taken it back.
    fn lose_leader_during_trial(&mut self) -> usize {
        let leader = self.leader();
        PANIC_COST.set(200 * MS);
        // The node learns that such commands are slow, and runs the next one as a task.
        self.call(leader, Op::Write(50 * MS));
        self.finish_calls();
        self.call(leader, DOOMED);
        self.run_for(100 * MS);
        self.kill(leader);
        self.end_lost_calls(leader);
        leader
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
            assert_eq!(world.panics(), 12 * count as u64);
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
    for _ in 0..9 {
        world.call(leader, Op::Write(100 * MS));
        world.finish_calls();
    }
    let calls = [DOOMED, Op::Write(0)].map(|op| world.call(leader, op));
    world.run_for(600 * MS);
    assert!(world.has_panicked(calls[0]) && is_done(&world.calls.all[calls[1]]) && !world.leads(leader));
    assert!(world.node(leader).health().to_string().contains("it loads its state again"));
    world.judge();
}

#[test]
fn transfer_and_stop_wait_for_the_trial() {
    check(&["transfer-overtakes-a-trial"], || {
        for (build, time) in [(Build::Model, 50 * MS), (Build::Model, SECOND), (Build::Database, SECOND)] {
            for (count, stops) in [(3, false), (3, true), (1, true)] {
                let mut world = World::of(count, build, false);
                world.mix_calls();
                world.run_for(SECOND);
                let leader = world.leader();
                // The node learns that such commands are slow, and runs the next one as a task.
                world.call(leader, Op::Write(50 * MS));
                world.finish_calls();
                let before = Vec::from_iter(world.processes().map(|it| it.status().counters.panics));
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
                let mut others = (0..count).filter(|host| *host != leader);
                assert!(others.all(|host| world.node(host).status().counters.panics == before[host]));
                world.judge();
            }
        }
    });
}

/// Returns a world whose leader will run the next command that panics within a step, and send no heartbeat for `time`.
fn with_slow_panics(count: usize, time: u64) -> World {
    let mut world = World::of(count, Build::Model, false);
    PANIC_COST.set(time);
    // The nodes learn that such commands are quick.
    for op in [Op::Write(0), Op::RiskyWrite(Bug::State)] {
        world.try_call(0, op).expect("it runs");
    }
    world
}

#[test]
fn command_fails_alone_although_its_panic_outlasts_the_leadership() {
    check(&["inherited-entry-gets-no-trial"], || {
        for (count, time) in [(3, SECOND), (3, 2 * SECOND), (5, 2 * SECOND), (2, SECOND), (1, SECOND)] {
            let mut world = with_slow_panics(count, time);
            let doomed = world.call(0, DOOMED);
            world.finish_calls();
            assert!(world.has_panicked(doomed) && world.panics() <= 2, "{}", world.report());
            world.judge();
        }
    });
}

#[test]
fn former_leader_stops_only_once_its_successor_has_asked_about_the_panic() {
    check(&["stop-abandons-an-inquiry"], || {
        let mut world = with_slow_panics(3, 2 * SECOND);
        let leader = world.leader();
        let doomed = world.call((leader + 1) % 3, DOOMED);
        world.run_for(100 * MS);
        PANIC_COST.set(4 * SECOND);
        world.hosts[leader].tell(Input::Stop);
        world.finish_calls();
        assert!(world.has_panicked(doomed), "{}", world.report());
        world.judge();
    });
}

#[test]
fn leader_stays_while_it_tries_a_long_command() {
    check(&["slow-trial-moves-the-leadership", "slow-trial-is-abandoned"], || {
        let mut world = World::of(3, Build::Model, false);
        let leader = world.leader();
        world.try_call(leader, Op::Write(50 * MS)).expect("it runs");
        let before = world.terms();
        world.call(leader, Op::Write(8 * SECOND));
        world.run_for(7 * SECOND);
        assert_eq!(world.terms(), before);
        world.finish_order(leader, Ask::Call(Call::Other(Request::Transfer(None)))).expect("it waits");
        world.judge();
    });
}

#[test]
fn command_whose_leader_has_died_in_its_trial_waits_for_an_order() {
    for build in [Build::Model, Build::Database] {
        for count in [3, 1] {
            let mut world = World::of(count, build, false);
            let dead = world.lose_leader_during_trial();
            if count > 1 {
                world.run_for(15 * SECOND);
                let (leader, id) = (world.leader(), dead + 1);
                let health = world.node(leader).health().to_string();
                assert!(health.contains(&format!("reconnect the missing node {id}")), "{health}");
                let follower = 3 - leader - dead;
                assert!(matches!(world.finish_order(follower, Ask::Skip(1)), Err(CallError::NotSkipped(_))));
            }
            // The next process cannot know whether the last one has replied.
            world.start(dead);
            world.run_for(15 * SECOND);
            assert_eq!(world.try_call(dead, Op::Write(0)), STOPPED);
            let leader = world.leader();
            assert!(matches!(world.finish_order(leader, Ask::Skip(1)), Err(CallError::NotSkipped(_))));
            assert!(!world.node(leader).health().to_string().contains("as asked"));
            assert_eq!(world.skip_as_advised(), Some(Ok(())));
            world.judge();
        }
    }
}

#[test]
fn order_is_advised_and_carried_out_at_any_moment_and_can_be_repeated() {
    // Some of these moments lie within the leader's further attempts.
    for seconds in 16..26 {
        let mut world = World::of(3, Build::Model, false);
        world.lose_leader_during_trial();
        PANIC_COST.set(2 * SECOND);
        world.run_for(seconds * SECOND);
        let leader = world.leader();
        let index = world.advised_index(leader).expect("the health names the index");
        for _ in 0..2 {
            assert_eq!(world.finish_order(leader, Ask::Skip(index)).map(drop), Ok(()));
        }
        world.judge();
    }
}

#[test]
fn command_that_a_stored_fingerprint_covers_cannot_be_skipped() {
    check(&["stored-results-are-no-evidence"], || {
        let mut world = World::of(3, Build::Model, false);
        IS_FIXED.set(true);
        world.try_call(0, DOOMED).expect("it runs");
        // The nodes compare their states meanwhile. No later entry brings the commit index to their disks.
        world.run_for(900 * MS);
        (0..3).for_each(|host| world.kill(host));
        IS_FIXED.set(false);
        world.start_all();
        world.run_for(20 * SECOND);
        assert_eq!(world.skip_as_advised(), None);
        IS_FIXED.set(true);
        world.run_for(50 * SECOND);
        world.judge();
    });
}

#[test]
fn panic_of_the_next_deadline_of_a_loaded_state_ends_no_process() {
    check(&["loaded-deadline-is-unguarded"], || {
        let mut world = World::of(1, Build::Model, false);
        let write = world.call(0, Op::Write(0));
        world.finish_calls();
        world.stop_and_start_all();
        SPOILS_DEADLINE.set(Some(write));
        world.run_for(10 * SECOND);
        assert_eq!(world.try_call(0, Op::Write(0)), STOPPED);
        SPOILS_DEADLINE.set(None);
        world.run_for(20 * SECOND);
        world.judge();
    });
}

#[test]
fn corrected_build_at_one_voter_gets_all_nodes_past_such_a_command() {
    let mut world = World::of(3, Build::Model, false);
    let dead = world.lose_leader_during_trial();
    world.run_for(15 * SECOND);
    world.hosts[dead].settings.build = Build::NextModel;
    world.start(dead);
    world.run_for(15 * SECOND);
    world.judge();
}

#[test]
fn node_that_cannot_run_a_committed_command_gets_the_state_of_the_leader() {
    check(&["blocked-node-asks-for-no-snapshot"], || {
        for (count, is_one_down) in [(3, false), (3, true), (2, false)] {
            let mut world = World::of(count, Build::Model, false);
            let leader = world.fix_leader();
            let follower = (leader + 1) % count;
            if is_one_down {
                world.kill((leader + 2) % count);
            }
            for _ in 0..3 {
                assert_eq!(world.try_call(follower, DOOMED), Ok(()));
                world.run_for(SECOND);
                assert!(world.is_ready(follower), "{}", world.report());
            }
            world.judge();
        }
    });
}

#[test]
fn acknowledged_command_is_never_skipped_although_it_panics_at_every_replay() {
    check(&["long-replay-is-unguarded"], || {
        // With small files, a job replays the beginning of the log before the node starts.
        for (count, has_small_files, writes) in
            [(3, false, 0), (1, false, 0), (3, false, 1), (1, false, 1), (3, true, 30), (1, true, 30)]
        {
            let mut world = World::of(count, Build::Model, has_small_files);
            IS_FIXED.set(true);
            let leader = world.leader();
            assert_eq!(world.try_call(leader, DOOMED), Ok(()));
            (0..writes).for_each(|_| world.try_call(leader, Op::Write(0)).expect("it runs"));
            (0..count).for_each(|host| world.kill(host));
            IS_FIXED.set(false);
            world.start_all();
            world.run_for(20 * SECOND);
            assert_eq!(world.try_call(0, Op::Write(0)), STOPPED);
            if writes > 0 {
                assert_eq!(world.skip_as_advised(), None);
            }
            world.stop_and_start_all();
            IS_FIXED.set(true);
            world.run_for(10 * SECOND);
            world.judge();
        }
    });
}

#[test]
fn command_after_which_the_next_deadline_panics_fails_alone() {
    check(&["next-deadline-is-unguarded"], || {
        let mut world = World::of(3, Build::Model, false);
        IS_FIXED.set(true);
        let doomed = world.call(0, DOOMED);
        SPOILS_DEADLINE.set(Some(doomed));
        world.finish_calls();
        assert!(world.has_panicked(doomed));
        world.judge();
    });
}

#[test]
fn panic_in_expire_stops_the_writes_and_no_process() {
    for count in [3, 1] {
        let mut world = World::of(count, Build::Model, false);
        EXPIRES.set(true);
        EXPIRY_PANICS.set(true);
        world.try_call(0, Op::Write(0)).expect("it runs");
        world.run_for(SECOND);
        assert_eq!(world.try_call(0, Op::Write(0)), Err(CallError::Undetermined));
        world.run_for(20 * SECOND);
        assert_eq!(world.try_call(0, Op::Write(0)), STOPPED);
        let leader = world.leader();
        let health = world.node(leader).health().to_string();
        assert!(health.contains("`expire`") && world.skip_as_advised().is_none(), "{health}");
        assert!(count == 1 || (0..count).all(|host| world.node(host).health().can_stop()));
        world.stop_and_start_all();
        EXPIRY_PANICS.set(false);
        world.run_for(20 * SECOND);
        world.judge();
    }
}

#[test]
fn three_panics_hardly_delay_a_small_state_with_a_long_past() {
    check(&["slow-commands-make-no-snapshot-due"], || {
        let mut world = World::of(3, Build::Model, false);
        for _ in 0..100 {
            (0..10).for_each(|_| _ = world.call(0, Op::Write(9 * MS)));
            world.finish_calls();
        }
        let began = world.now;
        (0..3).for_each(|_| assert!(matches!(world.try_call(0, DOOMED), Err(CallError::Panicked(_)))));
        assert_eq!(world.try_call(1, Op::Write(0)), Ok(()));
        assert!(world.now - began < 3 * SECOND, "{}", world.now - began);
        world.judge();
    });
}

/// Returns the number of orders that the cluster has needed, and how many commands were reported as panicked. The bugs
/// stay to the end. Any process that ends by a panic fails the test.
fn run(seed: u64, bug: Bug, builds: [Build; 3], faults: &[Fault]) -> (usize, usize) {
    let mut world = World::random(seed);
    PANIC_COST.set([0, 0, 100 * MS, SECOND][world.rng.below(4) as usize]);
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
    // An operator waits for longer than the longest pause between two attempts, before each order.
    let (mut orders, mut ready_seconds) = (0, 0);
    for second in 1..=600 {
        world.start_all();
        world.run_for(SECOND);
        ready_seconds = if (0..3).all(|host| world.is_ready(host)) { ready_seconds + 1 } else { 0 };
        if ready_seconds == 10 {
            break;
        } else if second % 120 == 0 {
            orders += usize::from(world.skip_as_advised() == Some(Ok(())));
        }
    }
    // This fails if an acknowledged write is missing, or if any write has run whose caller was told otherwise.
    world.judge();
    let is_reported = |id: &usize| world.calls.all[*id].op != Op::Panic && world.has_panicked(*id);
    (orders, (0..world.calls.all.len()).filter(is_reported).count())
}

#[test]
fn no_panic_ends_a_process_or_breaks_a_promise_under_random_faults() {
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
        let (orders, reported) = run(seed, bug, builds, &Fault::ALL);
        let [all, ordered, panics] = counts.entry(format!("{bug:?} in {builds:?}")).or_default();
        *all += 1;
        *ordered += usize::from(orders > 0);
        *panics += reported;
    }
    println!("seeds, those that need an operator's order, and commands that have failed alone: {counts:#?}");
}

#[test]
fn command_that_panics_needs_no_order_without_faults() {
    for seed in seeds(2) {
        let build = [Build::Model, Build::Database][seed as usize % 2];
        assert_eq!(run(seed, Bug::Command, [build; 3], &[]), (0, 6));
    }
}
