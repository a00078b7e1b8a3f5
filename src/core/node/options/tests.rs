//! Tests of the methods that change single options, and of the advice in messages.

use super::{Advice, Options};
use crate::node::tests::rig::{Rig, Setup, assert_says, disk, plain};
use crate::node::{Actions, Config, Node};
use crate::raft::NodeId;
use crate::replica::testing::Tape;
use crate::storage::{FileName, OpenError};
use crate::time::Now;

fn unstarted() -> Node<Tape> {
    Node::new(
        Config::new(NodeId(1), [].into(), disk(1), 42).named("shop"),
        Now::new(0, 0),
        &mut Actions::new(),
    )
    .unwrap()
}

#[test]
fn each_setter_changes_the_option_of_its_name_and_no_other() {
    let default = Options::default;
    let setters: [(Setup, Options); 5] = [
        (|it| it.set_thrifty(true), default().thrifty(true)),
        (|it| it.defer_heavy_work(7), default().heavy_work(Some(7))),
        (|it| it.scrub_every(Some(7)), default().scrub_interval(Some(7))),
        (|it| it.keep_segments(true), default().keep_segments(true)),
        (|it| it.limit_tracked_keys(7), default().max_tracked_keys(7)),
    ];
    for (set, expected) in setters {
        let mut node = unstarted();
        set(&mut node);
        assert_eq!(*node.options(), expected);
        assert_eq!(node.gauges().defers_heavy_work(), expected.heavy_work.is_some());
    }
}

#[test]
fn all_options_are_replaced_only_before_the_directory_has_been_read() {
    for (mut node, expected) in
        [(unstarted(), Options::server()), (Rig::empty(3, plain).node, Options::default().may_found(true))]
    {
        assert_eq!(node.set_options(Options::server()), expected == Options::server());
        assert_eq!(*node.options(), expected);
    }
}

#[test]
fn node_with_a_database_defers_no_work() {
    let mut node = unstarted();
    node.pretend_database(None);
    node.defer_heavy_work(7);
    assert_eq!(*node.options(), Options::default());
    node.set_options(Options::server().self_repair(true));
    assert_eq!(*node.options(), Options::server().self_repair(true).heavy_work(None));
}

#[test]
fn program_is_advised_to_replace_its_node_only_for_a_loss() {
    let error = OpenError::WrongNode { file: FileName::Vote, found: NodeId(2), expected: NodeId(1) };
    assert_eq!(Advice::Methods.explain(&error), error.to_string());
    assert_says(&Advice::Methods.explain(&OpenError::VoteLost), "call Handle::remove");
}

#[test]
fn option_reaches_the_replica_whether_it_is_set_before_or_after_the_start() {
    let mut node = Rig::empty(1, |node| node.set_thrifty(true)).node;
    assert!(node.replica().unwrap().raft().is_thrifty());
    node.set_thrifty(false);
    assert!(!node.replica().unwrap().raft().is_thrifty());
}

#[test]
fn shorter_scrub_interval_takes_effect_at_once() {
    let mut rig = Rig::empty(1, |node| node.scrub_every(Some(3_600_000_000)));
    rig.held_jobs = Some(Vec::new());
    let begins_scrub = |rig: &mut Rig| {
        rig.pass(1_000_000);
        rig.held_jobs.iter().flatten().any(|job| job.reads_past_cache())
    };
    assert!(!begins_scrub(&mut rig));
    rig.node.scrub_every(Some(1_000_000));
    assert!(begins_scrub(&mut rig));
}
