//! Rolling upgrades and rollbacks between two builds of a program, of which the second may have a mistake.

use quorate_core::clerk::{Call, CallError};
use quorate_core::internal::methods::*;
use quorate_core::node;
use quorate_core::replica::{Refused, Request};

use crate::SECOND;
use crate::calls::Op;
use crate::cases::{check, is_done, ready};
use crate::deployments::deploy;
use crate::faults::Fault;
use crate::program::Build;
use crate::random::seeds;
use crate::world::{Ask, Input, World};

impl World {
    pub fn write_some(&mut self, host: usize, count: usize) {
        (0..count).for_each(|_| _ = self.call(host, Op::Write(0)));
        self.finish_calls();
        self.run_for(3 * SECOND);
    }

    pub fn fees(&mut self) -> [u64; 3] {
        self.run_until(|it| {
            (0..3).all(|host| it.hosts[host].process.is_some() && it.node(host).fees().is_some())
        });
        [0, 1, 2].map(|host| self.node(host).fees().expect("the node is idle"))
    }

    pub fn try_call(&mut self, host: usize, op: Op) -> Result<(), CallError> {
        let call = self.call(host, op);
        // A write of unknown outcome may repeat for as long as the cluster refuses writes.
        self.run_until(|it| {
            it.calls.all.iter().all(|it| it.result.is_some() || it.op == Op::WriteUntilKnown)
        });
        self.calls.all[call].result.clone().expect("it has ended").map(drop)
    }

    pub fn await_readiness(&mut self) {
        self.run_until(|it| (0..3).all(|host| it.is_ready(host)));
    }

    pub fn installed(&self) -> u64 {
        self.processes().map(|it| it.status().counters.snapshots_installed).sum()
    }

    pub fn warns(&self, host: usize, text: &str) -> bool {
        self.node(host).health().to_string().contains(text)
    }

    pub fn crash_into(&mut self, host: usize, build: Build) {
        self.crash(host);
        self.hosts[host].settings.build = build;
        self.start(host);
    }

    /// Replaces the build after a crash, a stop, or a stop that is cut short. Then runs under all faults.
    pub fn deploy_at_random(&mut self, host: usize, build: Build) {
        self.hosts[host].tell(Input::Stop);
        let patience = self.rng.below(5 * SECOND) >> (6 * self.rng.below(3));
        self.run_at_most(patience, |it| it.hosts[host].process.is_none());
        self.crash_into(host, build);
        self.run_at_random(2, &Fault::ALL);
    }

    pub fn leader(&mut self) -> usize {
        self.run_until(|it| (0..it.hosts.len()).any(|host| it.leads(host)));
        (0..self.hosts.len()).find(|host| self.leads(*host)).expect("a leader")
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

/// Returns a world in which the last of the three hosts charges fees, and has had its one repair.
pub fn repaired() -> (World, [usize; 3]) {
    let (mut world, hosts @ [leader, _, odd]) = ready(100);
    world.may_differ = true;
    deploy(&mut world, odd, Build::WrongModel);
    world.write_some(leader, 1);
    world.run_for(3 * SECOND);
    assert_eq!((world.fees(), world.installed()), ([0; 3], 1));
    assert!(hosts.iter().all(|host| world.node(*host).health().to_string() == "ready"));
    (world, hosts)
}

#[test]
fn new_build_resumes_from_the_state_of_a_clean_stop() {
    check(&["stop-saves-no-snapshot"], || {
        let (mut world, hosts) = ready(100);
        world.write_some(0, 10);
        for host in hosts {
            deploy(&mut world, host, Build::WrongModel);
            world.await_readiness();
            assert_eq!(world.fees(), [0; 3]);
        }
        world.judge();
    });
}

#[test]
fn replay_with_other_results_is_not_served_until_the_old_build_is_back() {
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
            assert_eq!(world.try_call(0, Op::Read(0)), Err(CallError::Refused(Refused::Doubted)));
            assert_ne!(world.fees(), [0; 3]);
            assert!((0..3).all(|host| world.warns(host, "other results from the log entries 1 to")));
            world.run_for(3 * SECOND);
            assert!((0..3).all(|host| world.warns(host, "other results")), "the equal states are all wrong");
            (0..3).for_each(|host| deploy(&mut world, host, Build::Model));
            world.await_readiness();
            assert_eq!(world.fees(), [0; 3]);
            world.judge();
        }
    });
}

#[test]
fn wrong_node_is_repaired_once_and_then_answers_nothing_until_it_restarts() {
    let bugs = [
        "states-are-not-compared",
        "doubted-state-answers",
        "differing-state-is-not-repaired",
        "overwritten-follower-gets-entries",
        "restart-forgets-a-difference",
    ];
    check(&bugs, || {
        let (mut world, [leader, other, odd]) = repaired();
        world.write_some(leader, 1);
        for op in [Op::Read(0), Op::Write(0), Op::Recent(0)] {
            assert_eq!(world.try_call(odd, op), Err(CallError::Refused(Refused::Doubted)));
            assert_eq!(world.try_call(other, op), Ok(()));
        }
        assert!(world.warns(odd, "not ready: its state differs") && !world.node(other).health().can_stop());
        assert_eq!(world.installed(), 1);

        // The doubted node still stores entries for the majority, but the leader's state has no majority any more.
        world.crash(other);
        assert_eq!(world.try_call(leader, Op::Write(0)), Ok(()));
        world.run_for(3 * SECOND);
        assert_eq!(world.try_call(leader, Op::Write(0)), Err(CallError::Refused(Refused::Split)));
        world.crash(leader);
        world.crash_into(odd, Build::WrongModel);
        world.run_for(SECOND);
        assert!(
            world.warns(odd, "not ready: its state differs") && world.warns(odd, "in its state at index")
        );
        world.crash_into(odd, Build::Model);
        world.form();
        world.judge();
        assert_eq!(world.fees(), [0; 3]);
    });
}

#[test]
fn operator_accepts_a_changed_replay_by_an_alignment() {
    let mut world = ready(100).0;
    world.may_differ = true;
    world.write_some(0, 5);
    (0..3).for_each(|host| world.crash_into(host, Build::WrongModel));
    world.run_for(5 * SECOND);
    let leader = world.leader();
    world.finish_order(leader, Ask::AlignStates).expect("all run");
    world.judge();
}

/// Returns the number of snapshots that the nodes have installed before their writes stop.
fn write_until_split(world: &mut World) -> u64 {
    let is_split = |world: &mut World| {
        world.run_for(SECOND / 4);
        (0..3).any(|host| world.try_call(host, Op::Write(0)) == Err(CallError::Refused(Refused::Split)))
    };
    assert!((0..200).any(|_| is_split(world)), "writes go on{}", world.report());
    world.run_for(40 * SECOND);
    world.installed()
}

#[test]
fn program_that_is_not_deterministic_gets_no_writes_and_one_state_for_reads() {
    check(&["split-cluster-takes-writes"], || {
        let mut world = ready(100).0;
        world.may_differ = true;
        (0..3).for_each(|host| deploy(&mut world, host, Build::RandomModel));
        assert_eq!(write_until_split(&mut world), 0);
        for host in 0..3 {
            assert_eq!(world.try_call(host, Op::Read(0)).is_ok(), world.leads(host));
            assert!(world.warns(host, "the order of a HashMap"));
        }
        (0..3).for_each(|host| deploy(&mut world, host, Build::Model));
        world.judge();
    });
}

#[test]
fn alignment_needs_the_leader_and_all_members_and_gives_way_to_writes() {
    let (mut world, [leader, one, other]) = ready(100);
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
    world.await_readiness();
    let leader = world.leader();
    meanwhile(world, leader);
    for host in (0..3).filter(|host| *host != leader) {
        deploy(world, host, Build::Model);
        world.await_readiness();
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
fn last_old_node_of_a_rollout_has_a_veto() {
    let (mut world, [one, other, old]) = ready(100);
    for host in [one, other] {
        deploy(&mut world, host, Build::NextModel);
        world.await_readiness();
    }
    let transfer = Request::Transfer(Some(world.node(one).status().id));
    world.finish_order(one, Ask::Call(Call::Other(transfer))).expect("it leads");
    assert!(world.unreadable(other).starts_with(&format!("not done: node {} cannot read", old + 1)));
    deploy(&mut world, old, Build::NextModel);
    world.await_readiness();
    assert!(world.warns(one, "all members support version 12, feature level 1"));
    assert_eq!(world.try_call(other, Op::AddedWrite), Ok(()));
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

#[test]
fn correct_change_raises_no_warning_under_random_faults() {
    for seed in seeds(3) {
        let mut world = World::random(seed);
        world.add_cluster(3, Build::Model);
        world.form();
        for _ in 0..8 {
            let host = world.any_host();
            let is_old = world.hosts[host].settings.build == Build::Model;
            world.deploy_at_random(host, if is_old { Build::NextModel } else { Build::Model });
            if world.rng.chance(1, 4) {
                (0..3).for_each(|host| _ = world.order(host, Ask::AlignStates));
            }
        }
        world.judge();
    }
}

#[test]
fn writes_of_a_random_program_stop_and_repairs_do_not_loop_after_random_faults() {
    for seed in seeds(3) {
        let mut world = World::random(seed);
        world.may_differ = true;
        world.add_cluster(3, Build::RandomModel);
        world.form();
        world.run_at_random(4, &Fault::ALL);
        world.heal();
        let mut round = |count| {
            let is_done = |_: &u32| {
                world.run_for(SECOND);
                (0..3).any(|host| world.try_call(host, Op::Write(0)).is_ok())
            };
            ((0..count).filter(is_done).count(), world.installed())
        };
        let (_, installed) = round(60);
        assert_eq!(round(10), (0, installed), "{}", world.report());
    }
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
        // The last node of a rollout halts only if it was away when the leader asked, and only until it has the new build.
        try_out(&mut world, 0);
        world.hosts[2].may_halt = true;
        try_out(&mut world, 1);
        assert!(world.hosts[2].fault.iter().all(|it| it.exit_code() == node::Fault::OUTDATED));
        world.crash_into(2, Build::NextModel);
        world.hosts[2].may_halt = false;
        world.judge();
    }
}
