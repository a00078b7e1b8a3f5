//! Tests of what a test cluster shares with the drivers: the supervised loop, joining, leaving and health.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::*;
use crate::clerk::{Call, CallError};
use crate::node::Event;
use crate::node::testing::Effect;
use crate::node::testing::conformance::tests::{Adder, Flaw};
use crate::replica::{Refused, Request, testing::Tape};
use crate::typed::{OnDisk, TypedMachine};
use crate::{Context, Model, Typed, planted};

const SECOND: Micros = 1_000_000;
const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);
const D: NodeId = NodeId(4);

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Sum(u64);

impl Model for Sum {
    type Command = u64;
    type Query = ();
    type Reply = u64;

    fn apply(&mut self, _: Context, number: u64) -> u64 {
        self.0 += number;
        self.0
    }

    fn query(&self, _: Context, (): ()) -> u64 {
        assert!(self.0 != u64::MAX, "the sum is too large");
        self.0
    }
}

type Sums = Cluster<Typed<Sum>>;

fn voters<S: StateMachine>(cluster: &Cluster<S>, at: NodeId) -> Vec<NodeId> {
    cluster.node(at).status().roster.configuration.voters.clone()
}

fn outgrow_the_founder<S: TypedMachine<Command = u64, Query = (), Reply = u64>>(cluster: Cluster<S>) {
    let mut cluster = cluster.like_drivers();
    cluster.write(5).unwrap();
    for (id, seed) in [(B, A), (C, B), (D, C)] {
        cluster.join_through(id, [NodeId(9), id, seed]);
    }
    cluster.run_until(|cluster| cluster.ids().all(|id| cluster.health(id).is_ready()));
    assert_eq!(voters(&cluster, A), [A, B, C, D]);

    assert_eq!(cluster.leave(A), Ok(()));
    assert!(!cluster.is_up(A) && cluster.fault(A).is_none());
    assert_eq!(cluster.at(D).write(2), Ok(7));
    assert_eq!(voters(&cluster, D), [B, C, D]);
    for mut rng in (0..3).map(Rng::new) {
        cluster.play(&[(); 100].map(|()| rng.below(256) as u8), &[1], &[()]);
    }
}

#[test]
fn cluster_of_models_grows_and_loses_its_founder() {
    outgrow_the_founder(Sums::of(1));
}

#[test]
fn cluster_of_databases_grows_and_loses_its_founder() {
    let mut files = BTreeMap::new();
    let open = move |id| OnDisk::from(Adder::open(Flaw::None, files.entry(id).or_default()));
    outgrow_the_founder(Cluster::on_disk(1, |_| {}, open));
}

#[test]
fn joiner_asks_only_its_peers_and_keeps_them_through_a_crash() {
    let mut cluster = Sums::of(3).like_drivers();
    cluster.crash(C);
    cluster.join_through(D, [C]);
    cluster.run_for(2 * SECOND);
    assert!(cluster.health(D).to_string().starts_with("not ready: it waits until all founders run"));
    cluster.crash(D);
    cluster.start(D);
    cluster.start(C);
    cluster.run_until(|cluster| cluster.health(D).is_ready());
}

#[test]
fn node_that_has_left_does_not_join_again() {
    let mut cluster = Sums::of(2);
    cluster.join_through(C, [A]);
    cluster.run_until(|cluster| voters(cluster, C).contains(&C));
    cluster.leave(C).unwrap();
    cluster.start(C);
    cluster.run_until(|cluster| cluster.fault(C).is_some());
    assert_eq!(voters(&cluster, A), [A, B]);
}

#[test]
fn leave_fails_for_the_last_voter_and_for_a_node_that_is_cut_off_or_down() {
    assert!(matches!(Sums::of(1).leave(A), Err(CallError::Refused(Refused::Change(_)))));

    let mut cluster = Sums::of(3).like_drivers();
    cluster.isolate(C);
    assert_eq!(cluster.leave(C), Err(CallError::Undetermined));
    let ticket = cluster.begin_leave(C);
    assert_eq!(cluster.health(C).not_ready.unwrap(), "it leaves its cluster");
    cluster.crash(C);
    assert_eq!(cluster.finish(ticket), Err(CallError::Undetermined));
    assert_eq!(cluster.leave(C), Err(CallError::Refused(Refused::Stopping)));
}

#[test]
fn health_follows_a_partition() {
    let mut cluster = Sums::of(3).like_drivers();
    assert!(cluster.ids().all(|id| cluster.health(id).is_ready()));
    cluster.isolate(C);
    cluster.run_for(4 * SECOND);
    let summary = |it: Health| (it.is_ready(), it.age.unwrap().as_secs() < 2);
    assert_eq!([B, C].map(|id| summary(cluster.health(id))), [(true, true), (false, false)]);
    cluster.heal();
    cluster.run_until(|cluster| summary(cluster.health(C)) == (true, true));
}

#[test]
#[should_panic(expected = "like_drivers")]
fn health_in_lockstep_says_what_to_call() {
    Sums::of(1).health(A);
}

#[test]
fn panic_of_a_query_reaches_the_test() {
    for mut cluster in [Sums::of(1), Sums::of(1).like_drivers()] {
        cluster.write(u64::MAX).unwrap();
        let panic = catch_unwind(AssertUnwindSafe(|| cluster.read(()))).unwrap_err();
        assert_eq!(panic.downcast_ref(), Some(&"the sum is too large"));
    }
}

#[test]
fn state_can_be_seen_while_a_task_has_it() {
    let mut cluster = Sums::of(1).like_drivers();
    let ticket = cluster.begin_write(5);
    cluster.run_until(|cluster| cluster.node(A).replica().unwrap().is_state_lent());
    assert_eq!(cluster.state(A).0, 5);
    assert_eq!(cluster.finish(ticket), Ok(5));
}

#[test]
fn query_on_the_stand_in_of_a_lent_state_is_noticed() {
    fn read_during_a_task() {
        let mut cluster = Sums::of(1).like_drivers();
        cluster.read(()).unwrap();
        cluster.step(A, Event::TakeSnapshot);
        cluster.machine_mut(A).process.as_mut().unwrap().tasks[0].0 += SECOND / 10;
        cluster.read(()).unwrap();
    }
    read_during_a_task();
    planted::assert_fails("read-overtakes-a-task", read_during_a_task);
}

#[test]
fn follower_in_lockstep_applies_a_batch_in_the_step_that_commits_it() {
    let mut cluster = Cluster::<Tape>::of(3);
    let write = |number| Event::request(number, Request::Write("a".into()));
    for _ in 0..20 {
        cluster.checker.note_write(&"a".into());
    }
    cluster.step_events(A, (1..=20).map(write).collect());
    cluster.settle();
    cluster.step(A, write(21));
    assert_eq!(cluster.deliver(0), [Effect::WriteLog]);
    assert_eq!(cluster.state(B).items().len(), 20);
}

#[test]
fn log_in_memory_is_trimmed_as_under_the_drivers() {
    let mut cluster = Cluster::<Tape>::with(1, |config| config.snapshot_log_bytes = None).like_drivers();
    let first = |cluster: &Cluster<Tape>| cluster.node(A).replica().unwrap().raft().status().first_index;
    let before = first(&cluster);
    for _ in 0..20 {
        cluster.call(Call::Write(vec![0; 20_000].into())).unwrap();
    }
    assert!(first(&cluster) > before);
}

#[test]
fn play_accepts_a_node_at_any_stage_of_leaving() {
    let stages: [fn(&mut Sums); 3] = [
        |cluster| _ = cluster.begin_leave(C),
        |cluster| cluster.at(A).leave(A).unwrap(),
        |cluster| {
            cluster.leave(A).unwrap();
            cluster.start(A);
            cluster.run_until(|it| it.fault(A).is_some());
        },
    ];
    for stage in stages {
        for count in (0..300).step_by(if crate::effort::is_thorough() { 15 } else { 120 }) {
            let mut rng = crate::rng::Rng::new(count);
            let moves = Vec::from_iter((0..count).map(|_| rng.next_u64() as u8));
            let mut cluster = Sums::of(3).like_drivers();
            stage(&mut cluster);
            cluster.play(&moves, &[1], &[()]);
        }
    }
}

#[test]
fn local_read_in_lockstep_is_answered_whatever_its_deadline() {
    let mut cluster = Cluster::<Tape>::of(1);
    let id = RequestId { connection: 1, number: 1 };
    cluster
        .step(A, Event::Request { id, epoch: 0, deadline: Some(0), request: Request::ReadLocal("".into()) });
    assert!(matches!(cluster.outcome(A, id), Some(crate::replica::Outcome::Reply(_))));
}
