//! Rolling upgrades and rollbacks between two builds of a program, of which the second may have a mistake.

use quorate_core::clerk::CallError;
use quorate_core::node;

use crate::SECOND;
use crate::calls::Op;
use crate::cases::{check, is_done, ready};
use crate::deployments::deploy;
use crate::faults::Fault;
use crate::program::Build;
use crate::random::seeds;
use crate::world::{Ask, Input, World};

impl World {
    fn write_some(&mut self, host: usize, count: usize) {
        (0..count).for_each(|_| _ = self.call(host, Op::Write(0)));
        self.finish_calls();
        self.run_for(3 * SECOND);
    }

    fn fees(&mut self) -> [u64; 3] {
        self.run_until(|it| (0..3).all(|host| it.is_ready(host) && it.node(host).fees().is_some()));
        [0, 1, 2].map(|host| self.node(host).fees().expect("the node is idle"))
    }

    fn warns(&self, host: usize, text: &str) -> bool {
        self.node(host).health().to_string().contains(text)
    }

    fn crash_into(&mut self, host: usize, build: Build) {
        self.crash(host);
        self.hosts[host].settings.build = build;
        self.start(host);
    }

    /// Replaces the build after a crash, a stop, or a stop that is cut short. Then runs under all faults.
    fn deploy_at_random(&mut self, host: usize, build: Build) {
        self.hosts[host].tell(Input::Stop);
        let patience = self.rng.below(5 * SECOND) >> (6 * self.rng.below(3));
        self.run_at_most(patience, |it| it.hosts[host].process.is_none());
        self.crash_into(host, build);
        self.run_at_random(2, &Fault::ALL);
    }

    fn leader(&mut self) -> usize {
        self.run_until(|it| (0..3).any(|host| it.leads(host)));
        (0..3).find(|host| self.leads(*host)).expect("a leader")
    }

    fn unreadable(&mut self, host: usize) -> String {
        let write = self.call(host, Op::AddedWrite);
        self.finish_calls();
        match &self.calls.all[write].result {
            Some(Err(error @ CallError::UnreadableCommand(_))) => error.to_string(),
            other => panic!("{other:?}"),
        }
    }
}

/// Returns a world in which the last of the three hosts has charged a fee, and runs the right build again.
fn split() -> (World, [usize; 3]) {
    let (mut world, hosts @ [leader, _, odd]) = ready(100);
    world.may_differ = true;
    deploy(&mut world, odd, Build::WrongModel);
    world.write_some(leader, 1);
    deploy(&mut world, odd, Build::Model);
    assert!(world.fees()[odd] > 0);
    (world, hosts)
}

#[test]
fn new_build_resumes_from_the_state_of_a_clean_stop() {
    check(&["stop-saves-no-snapshot"], || {
        let (mut world, hosts) = ready(100);
        world.write_some(0, 10);
        for host in hosts {
            deploy(&mut world, host, Build::WrongModel);
            assert_eq!(world.fees(), [0; 3]);
        }
        world.judge();
    });
}

#[test]
fn replay_with_other_results_is_named_until_the_old_build_is_back() {
    check(&["replay-is-not-checked"], || {
        // With small files, a job applies the beginning of the log before the replica exists.
        for has_small_files in [false, true] {
            let mut world = World::new(1, |it| it.has_small_files = has_small_files);
            world.may_differ = true;
            world.write_some(0, 5);
            for _ in 0..25 {
                world.call(0, Op::Write(0));
                world.finish_calls();
            }
            (0..3).for_each(|host| world.crash_into(host, Build::WrongModel));
            assert_ne!(world.fees(), [0; 3]);
            assert!((0..3).all(|host| world.warns(host, "other results from the log entries 1 to")));
            world.run_for(3 * SECOND);
            assert!((0..3).all(|host| world.warns(host, "other results")), "the equal states are all wrong");
            (0..3).for_each(|host| deploy(&mut world, host, Build::Model));
            assert_eq!(world.fees(), [0; 3]);
            world.judge();
        }
    });
}

#[test]
fn difference_outlives_restarts_and_ends_when_the_followers_take_the_leaders_state() {
    check(
        &["states-are-not-compared", "restart-forgets-a-difference", "overwritten-follower-gets-entries"],
        || {
            let (mut world, [_, _, odd]) = split();
            (0..3).for_each(|host| world.crash(host));
            world.start(odd);
            world.run_for(SECOND);
            assert!(world.warns(odd, "in its state at index"));
            world.form();
            let leader = world.leader();
            let (fees, first) = (world.fees()[leader], world.calls.all.len());
            let order = world.order(leader, Ask::AlignStates);
            while world.calls.orders[order].is_none() {
                (0..3).for_each(|host| _ = world.call(host, Op::Write(0)));
                world.run_for(5_000);
            }
            assert_eq!(world.fees(), [fees; 3]);
            world.judge();
            assert!(world.calls.all[first..].iter().all(is_done));
        },
    );
}

#[test]
fn warning_ends_when_the_odd_node_gets_a_snapshot_anyway() {
    let (mut world, [leader, _, odd]) = split();
    world.has_small_files = true;
    (0..3).for_each(|host| deploy(&mut world, host, Build::Model));
    world.kill(odd);
    (0..3).for_each(|_| world.write_some(leader, 400));
    assert!(world.warns(leader, "in its state at index"));
    world.judge();
}

#[test]
fn alignment_needs_the_leader_and_all_members_and_gives_way_to_writes() {
    let (mut world, [leader, one, other]) = split();
    let refusal =
        |world: &mut World, host| world.finish_order(host, Ask::AlignStates).unwrap_err().to_string();
    assert!(refusal(&mut world, one).contains("no state was changed: node"));
    // The first follower gets no entries, and the second cannot store any.
    world.hosts[one.max(other)].drive.hangs_until = world.now + 20 * SECOND;
    assert!(refusal(&mut world, leader).contains("commit nothing"));
    let write = world.call(leader, Op::Write(0));
    world.finish_calls();
    assert!(is_done(&world.calls.all[write]));
    world.kill(one);
    world.run_for(SECOND);
    assert!(refusal(&mut world, leader).contains("is not connected"));
}

#[test]
fn alignment_gives_each_database_a_copy() {
    let mut world = World::empty(1);
    world.add_cluster(3, Build::Database);
    world.form();
    world.write_some(0, 3);
    let leader = world.leader();
    world.finish_order(leader, Ask::AlignStates).expect("all run");
    assert_eq!(world.processes().map(|it| it.status().counters.snapshots_installed).sum::<u64>(), 2);
    world.judge();
}

#[test]
fn hash_set_raises_no_alarm() {
    check(&["order-of-a-set-is-compared"], || ready(100).0.write_some(0, 20));
}

/// Starts the next build on all hosts, and then the first build on both followers. Returns the leader.
fn only_the_leader_is_new(world: &mut World, meanwhile: impl FnOnce(&mut World, usize)) -> usize {
    (0..3).for_each(|host| deploy(world, host, Build::NextModel));
    world.fees();
    let leader = world.leader();
    meanwhile(world, leader);
    for host in (0..3).filter(|host| *host != leader) {
        deploy(world, host, Build::Model);
        world.fees();
    }
    assert!(world.leads(leader));
    leader
}

#[test]
fn command_of_one_new_node_is_refused_whether_it_follows_or_leads() {
    check(&["unreadable-command-is-appended"], || {
        let (mut world, [leader, canary, _]) = ready(100);
        deploy(&mut world, canary, Build::NextModel);
        let expected =
            format!("not done: node {} cannot read the command: unknown variant `Added`", leader + 1);
        assert!(world.unreadable(canary).starts_with(&expected));

        let leader = only_the_leader_is_new(&mut world, |it, leader| it.write_some(leader, 20));
        let beside = [0; 3].map(|_| world.call(leader, Op::Write(0)));
        assert!(world.unreadable(leader).contains(" and node "));
        assert!(beside.iter().all(|it| is_done(&world.calls.all[*it])));
        world.judge();
    });
}

#[test]
fn leader_asks_again_after_a_rollback() {
    check(&["restarted-voter-is-not-asked"], || {
        let mut world = ready(100).0;
        let leader = only_the_leader_is_new(&mut world, |world, leader| {
            let write = world.call(leader, Op::AddedWrite);
            world.run_for(SECOND);
            assert!(is_done(&world.calls.all[write]));
        });
        world.unreadable(leader);
    });
}

/// Moves random hosts back and forth between the first build and `next`.
fn deploy_back_and_forth(seed: u64, next: Build) -> World {
    let mut world = World::random(seed);
    world.may_differ = next == Build::WrongModel;
    world.add_cluster(3, Build::Model);
    world.form();
    for _ in 0..8 {
        let host = world.any_host();
        let is_old = world.hosts[host].settings.build == Build::Model;
        world.deploy_at_random(host, if is_old { next } else { Build::Model });
        if world.rng.chance(1, 4) {
            (0..3).for_each(|host| _ = world.order(host, Ask::AlignStates));
        }
    }
    world
}

#[test]
fn correct_change_raises_no_warning_under_random_faults() {
    seeds(3).for_each(|seed| _ = deploy_back_and_forth(seed, Build::NextModel).judge());
}

#[test]
fn wrong_change_is_reported_by_all_nodes_under_random_faults() {
    let mut splits = 0;
    for seed in seeds(3) {
        let mut world = deploy_back_and_forth(seed, Build::WrongModel);
        world.heal();
        world.finish_calls();
        world.run_until(|it| it.calls.orders.iter().all(Option::is_some));
        world.run_for(10 * SECOND);
        let fees = world.fees();
        let is_split = fees != [fees[0]; 3];
        splits += usize::from(is_split);
        let is_truthful = |host| world.warns(host, "in its state") == is_split;
        assert!((0..3).all(is_truthful), "{fees:?}{}", world.report());

        (0..3).for_each(|host| deploy(&mut world, host, Build::Model));
        world.run_for(10 * SECOND);
        let leader = world.leader();
        let kept = world.fees()[leader];
        world.finish_order(leader, Ask::AlignStates).expect("all run");
        world.may_differ = false;
        world.judge();
        assert_eq!(world.fees(), [kept; 3]);
    }
    println!("the states differed in {splits} runs");
    assert!(splits > 0 || seeds(3).count() < 3);
}

#[test]
fn unreadable_command_halts_no_majority_under_random_faults() {
    for seed in seeds(3) {
        let mut world = World::random(seed);
        world.add_cluster(3, Build::Model);
        world.form();
        let try_out = |world: &mut World, host| {
            world.deploy_at_random(host, Build::NextModel);
            for _ in 0..2 {
                world.call(host, Op::AddedWrite);
                world.run_at_random(1, &Fault::ALL);
            }
        };
        for host in [0, 1, 2] {
            try_out(&mut world, host);
            world.deploy_at_random(host, Build::Model);
        }
        assert!(!world.calls.all.iter().any(|it| it.op == Op::AddedWrite && is_done(it)));
        // Only the last node of a whole rollout may halt, and only until it has the new build.
        try_out(&mut world, 0);
        world.hosts[2].may_halt = true;
        try_out(&mut world, 1);
        assert!(world.hosts[2].fault.iter().all(|it| it.exit_code() == node::Fault::OUTDATED));
        world.crash_into(2, Build::NextModel);
        world.hosts[2].may_halt = false;
        world.judge();
    }
}
