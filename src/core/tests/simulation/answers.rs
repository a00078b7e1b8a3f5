//! Builds that really change a command: the nodes find the difference, and no vote overwrites a state that has answered.
//!
//! The check does not rely on what the nodes know about their answers. Each reply names the run of the command that has
//! produced it, and each state keeps the fees that it has had after each write.

use std::collections::BTreeMap;
use std::panic::catch_unwind;

use quorate_core::clerk::{Call, CallError};
use quorate_core::internal::planted;
use quorate_core::raft::NodeId;
use quorate_core::replica::{Refused, Request};

use crate::SECOND;
use crate::builds::repaired;
use crate::calls::Op;
use crate::cases::{check, ready};
use crate::deployments::deploy;
use crate::effort::when_thorough;
use crate::faults::Fault;
use crate::program::{Build, RUNS, Reply, Run, run_of, without_run};
use crate::random::seeds;
use crate::world::{Ask, Input, World};

const SPLIT: Result<(), CallError> = Err(CallError::Refused(Refused::Split));

#[derive(Default)]
pub struct Answers {
    /// The runs whose replies have reached a caller.
    given: Vec<Run>,
    /// The leaders that have begun to overwrite a host, each with that host, until the check has seen both states.
    pub overwrites: Vec<[usize; 2]>,
    checked: usize,
    has_operator: bool,
}

impl World {
    /// Notes the run that a reply names, if any, and returns the reply without that name.
    pub fn note_answer(&mut self, reply: Reply) -> Reply {
        self.answers.given.extend(run_of(reply));
        without_run(reply)
    }

    /// Fails if a leader overwrites the only state that has an answer. A run that a second host has repeated may have had
    /// a majority.
    pub fn check_overwrites(&mut self) {
        let Some(&[leader, host]) = self.answers.overwrites.last() else { return };
        let states = [leader, host].map(|at| self.hosts[at].process.as_ref().map(|it| it.fees_by_write()));
        if states.contains(&Some(None)) {
            return;
        }
        self.answers.overwrites.pop();
        let [Some(Some(new)), Some(Some(old))] = states else { return };
        self.answers.checked += 1;
        for run in self.answers.given.iter().filter(|it| it.host == host && !self.answers.has_operator) {
            let is_lost = old.get(&run.write) == Some(&run.fees) && new.get(&run.write) != Some(&run.fees);
            let repeats =
                |other: &Run| other.host != host && (other.write, other.fees) == (run.write, run.fees);
            let is_repeated = || RUNS.with_borrow(|all| all.iter().flatten().any(repeats));
            assert!(!is_lost || is_repeated(), "a vote overwrites the answer {run:?}");
        }
    }

    fn transfer_to(&mut self, host: usize) -> Result<(), CallError> {
        let transfer = Request::Transfer(Some(NodeId(self.hosts[host].settings.id)));
        self.finish_order(host, Ask::Call(Call::Other(transfer))).map(drop)
    }

    fn align_to(&mut self, host: usize) -> Result<(), CallError> {
        self.transfer_to(host)?;
        self.finish_order(host, Ask::AlignStates).map(drop)
    }

    fn has_diverged(&self) -> bool {
        self.processes().any(|it| it.health().has_diverged)
    }

    /// Checks that differing nodes say so, that one state serves, and that writes go on only if a majority has that state.
    /// Returns whether the writes have stopped.
    fn check_detection(&mut self) -> bool {
        let fees = self.fees();
        let is_warned = |host| self.node(host).health().has_diverged;
        assert!(
            fees == [fees[0]; 3] || (0..3).all(is_warned),
            "the difference is not found{}",
            self.report()
        );
        // A repair may end while a read waits, so each state is looked at right after its read.
        let served = |host| self.try_call(host, Op::Read(0)).is_ok().then(|| self.fees()[host]);
        let serving = Vec::from_iter((0..3).filter_map(served));
        assert!(serving.iter().all(|it| *it == serving[0]), "two states serve{}", self.report());
        let leader = self.leader();
        let write = self.try_call(leader, Op::Write(0));
        assert!(write.is_err() || serving.len() >= 2, "a minority takes writes{}", self.report());
        write == SPLIT
    }
}

/// Gives a faulty build to some nodes under all faults, and then lets an operator follow the advice. Returns what happened.
fn run(seed: u64) -> Vec<(&'static str, usize)> {
    let mut world = World::random(seed);
    world.may_differ = true;
    RUNS.set(Some(Vec::new()));
    let (build, count) =
        ([Build::WrongModel, Build::RandomModel][seed as usize % 2], 1 + seed as usize / 2 % 3);
    world.add_cluster(3, Build::Model);
    world.form();
    world.run_at_random(1, &[]);
    let first = world.any_host();
    let faulty = Vec::from_iter((first..first + count).map(|it| it % 3));
    for &host in &faulty {
        if world.rng.chance(1, 2) {
            world.deploy_at_random(host, build);
        } else {
            world.crash_into(host, build);
        }
        if world.rng.chance(1, 2) {
            // The node answers as the leader, and may crash before the next comparison.
            let leader = world.any_host();
            _ = world.transfer_to(leader);
            world.crowd();
            let pause = world.rng.below(SECOND / 2);
            world.run_for(pause);
            world.inject(Fault::PowerCut, leader, 0);
            world.start(leader);
        }
    }
    world.run_at_random(3, &Fault::ALL);
    world.heal();
    // The first write after the faults may only use up a repair.
    for _ in 0..3 {
        let host = world.any_host();
        _ = world.try_call(host, Op::Write(0));
        world.run_for(3 * SECOND);
    }
    world.run_for(3 * SECOND);
    let has_stopped = world.check_detection();
    let (is_found, repairs) = (world.has_diverged(), world.answers.checked);

    // The operator's choice of a build or of a state may undo any answer.
    world.answers.has_operator = true;
    faulty.iter().for_each(|host| deploy(&mut world, *host, Build::Model));
    world.run_for(8 * SECOND);
    let needs_alignment = world.has_diverged();
    if needs_alignment {
        let host = world.any_host();
        assert_eq!(world.align_to(host), Ok(()), "{}", world.report());
    }
    world.judge();
    let fees = world.fees();
    assert_eq!(fees, [fees[0]; 3]);
    vec![
        ("repairs", repairs),
        ("seeds that end with a warning", is_found.into()),
        ("seeds whose writes stop", has_stopped.into()),
        ("stops that the right build ends", (has_stopped && !needs_alignment).into()),
        ("alignments", needs_alignment.into()),
    ]
}

#[test]
fn changed_command_is_found_and_no_vote_overwrites_an_answer_under_random_faults() {
    let mut sums = BTreeMap::<_, usize>::new();
    for (name, count) in seeds(12).flat_map(run) {
        *sums.entry(name).or_default() += count;
    }
    println!("{sums:?}");
}

#[test]
fn random_runs_find_the_planted_bugs() {
    // Each search begins at the seed that has last found its bug, which keeps this test quick.
    let bugs = [
        ("states-are-not-compared", 0),
        ("split-cluster-takes-writes", 2),
        ("answers-are-not-noted", 92),
        ("restart-forgets-the-answers", 148),
        ("only-a-leader-answers", 61),
    ];
    when_thorough(|| {
        for (name, first) in bugs {
            let search = || catch_unwind(|| (first..first + 200).for_each(|seed| drop(run(seed))));
            let bug = planted::find(name).expect("the bug is in the catalogue");
            assert!(planted::with(bug, search).0.is_err(), "no seed finds the bug {name}");
        }
    });
}

/// Returns a world whose leader has answered a write, and whose followers have both charged a fee for it.
fn outnumbered_leader() -> (World, [usize; 3]) {
    let (mut world, hosts @ [leader, one, other]) = ready(100);
    world.may_differ = true;
    for host in [one, other] {
        deploy(&mut world, host, Build::WrongModel);
        world.await_readiness();
    }
    world.write_some(leader, 1);
    (world, hosts)
}

#[test]
fn two_faulty_nodes_stop_the_writes_until_the_leader_that_has_answered_is_back_and_agrees() {
    check(
        &["answers-are-not-noted", "restart-forgets-the-answers", "split-ends-without-the-answers"],
        || {
            let (mut world, [leader, one, other]) = outnumbered_leader();
            assert_eq!(
                (world.try_call(leader, Op::Read(0)), world.try_call(leader, Op::Write(0))),
                (Ok(()), SPLIT)
            );
            let advice =
                format!("No vote overwrites the state of node {}, which may have answered", leader + 1);
            assert!((0..3).all(|host| world.warns(host, &advice)), "{}", world.report());

            world.crash(leader);
            world.crash_into(one, Build::WrongModel);
            world.crash_into(other, Build::WrongModel);
            world.run_for(10 * SECOND);
            for op in [Op::Write(0), Op::Read(0)] {
                assert_eq!(world.try_call(one, op), Err(CallError::Refused(Refused::Doubted)));
            }
            world.start(leader);
            world.run_for(10 * SECOND);
            assert_eq!(world.try_call(leader, Op::Read(0)), Ok(()));
            assert_eq!(
                (world.try_call(leader, Op::Write(0)), world.installed(), world.fees()[leader]),
                (SPLIT, 0, 0)
            );

            for host in [one, other] {
                deploy(&mut world, host, Build::Model);
            }
            world.judge();
            assert_eq!(world.fees(), [0; 3]);
        },
    );
}

#[test]
fn right_build_ends_the_stop_that_a_faulty_leader_has_caused() {
    check(&["split-state-is-saved"], || {
        let (mut world, [_, other, odd]) = ready(100);
        world.may_differ = true;
        deploy(&mut world, odd, Build::WrongModel);
        world.await_readiness();
        world.transfer_to(odd).expect("it leads");
        world.write_some(other, 1);
        assert_eq!((world.try_call(odd, Op::Write(0)), world.fees()[odd], world.installed()), (SPLIT, 1, 0));
        deploy(&mut world, odd, Build::Model);
        world.judge();
        assert_eq!(world.fees(), [0; 3]);
    });
}

#[test]
fn operator_aligns_a_split_cluster_to_any_node() {
    for chosen in 0..2 {
        let (mut world, hosts) = outnumbered_leader();
        assert_eq!(world.align_to(hosts[chosen]), Ok(()));
        world.run_for(3 * SECOND);
        assert_eq!((world.fees(), world.has_diverged()), ([chosen as u64; 3], false));
        assert_eq!(world.try_call(hosts[0], Op::Write(0)), Ok(()));
    }
}

#[test]
fn doubted_node_leads_only_at_its_own_request_and_briefly_and_is_then_chosen_by_an_alignment() {
    let (mut world, [leader, _, odd]) = repaired();
    world.write_some(leader, 1);
    let (sender, taken) = std::sync::mpsc::channel();
    world.hosts[odd].tell(Input::Backup(Box::new(move |has_begun| sender.send(has_begun).unwrap())));
    let transfer = Request::Transfer(Some(world.node(odd).status().id));
    assert!(world.finish_order(leader, Ask::Call(Call::Other(transfer))).is_err());
    assert_eq!(taken.try_recv(), Ok(false));

    // The node answers nothing while it leads, so the writes do not stop afterwards.
    assert_eq!((world.transfer_to(odd), world.leads(odd)), (Ok(()), true));
    world.run_for(15 * SECOND);
    assert_eq!((world.leads(odd), world.try_call(leader, Op::Write(0))), (false, Ok(())));

    assert_eq!(world.align_to(odd), Ok(()));
    assert_eq!(world.fees(), [2; 3]);
}

#[test]
fn follower_that_crashes_into_a_faulty_build_is_repaired_while_writes_go_on() {
    let (mut world, [leader, _, odd]) = ready(100);
    world.may_differ = true;
    world.write_some(leader, 1);
    world.crash_into(odd, Build::WrongModel);
    world.run_for(8 * SECOND);
    assert_eq!((world.fees(), world.installed(), world.has_diverged()), ([0; 3], 1, false));
}

#[test]
fn replies_that_differ_at_each_run_stop_neither_a_cluster_nor_a_sole_node_after_a_crash() {
    for size in [1, 3] {
        let mut world = World::empty(1);
        // The nodes log that their replies differ.
        world.may_differ = true;
        RUNS.set(Some(Vec::new()));
        world.add_cluster(size, Build::Model);
        world.form();
        for _ in 0..20 {
            assert_eq!(world.try_call(0, Op::Write(0)), Ok(()));
            world.run_for(SECOND / 7);
        }
        (0..size).for_each(|host| world.crash(host));
        world.judge();
        assert!(
            world.processes().all(|it| it.status().counters.disagreements == 0) && world.installed() == 0
        );
    }
}
