//! Tests of when a node gives up its directory, and of what it waits for meanwhile.

use super::is_only_voter;
use crate::codec::peer::{PeerMessage, Severity};
use crate::node::tests::rig::{Rig, Setup, assert_says, disk, plain, repairing};
use crate::node::{Action, Event, Fault, Node, Pace};
use crate::raft::testing::configuration;
use crate::raft::{Configuration, Entry, EntryKind, LogId, Message, NodeId, Recovered, Stamp};
use crate::replica::{Damaged, Outcome, Request};
use crate::storage::FileName;

fn has_folder(rig: &Rig) -> bool {
    rig.disk.names().any(|it| matches!(it, FileName::Damaged { .. }))
}

/// Tells a member that a newer disk has its id.
fn replace(rig: &mut Rig) {
    rig.node.situation.config.fresh_disk = disk(66);
    rig.refuse(&rig.member(2), Severity::Replaced(99), None);
}

#[test]
fn replaced_node_closes_its_links_and_applies_with_an_empty_directory() {
    let mut rig = Rig::following(repairing);
    let link = rig.link(3);
    assert_eq!(rig.node.rejoining.own_repair(&rig.node.situation), None);
    replace(&mut rig);
    assert!(has_folder(&rig) && rig.closed.contains(&link));
    let application = rig.node.belonging.application(&rig.node.promises, rig.node.scene()).unwrap();
    assert_eq!((application.cluster, application.has_lost_data), (None, true));
    assert_ne!(application.disk, disk(1));
    assert_eq!(application.terms.old_disks.len(), 1);
    assert_eq!((rig.node.out.counters.repairs, rig.count_notes("waits for a leader to replace it")), (1, 1));
    assert_says(
        &rig.node.rejoining.own_repair(&rig.node.situation),
        "it waits for a leader, and keeps its old files",
    );
    assert_eq!(rig.count_notes("this disk lost synced data"), 1);
}

#[test]
fn files_move_only_after_all_earlier_jobs_and_tasks_have_ended() {
    for has_task in [false, true] {
        let mut rig = Rig::following(repairing);
        rig.node.background_tasks = usize::from(has_task);
        rig.held_jobs = Some(Vec::new());
        replace(&mut rig);
        for job in rig.held_jobs.take().unwrap() {
            assert!(!has_folder(&rig));
            let job = rig.disk.finish(job);
            rig.step(Event::JobDone(job));
        }
        assert_eq!(has_folder(&rig), !has_task);
    }
}

#[test]
fn node_that_is_shutting_down_halts_instead_of_starting_over() {
    let shutdowns: [fn(&mut Rig); 2] =
        [|it| it.step(Event::Drain), |it| assert!(it.node.shutdown.must_wait(true, u64::MAX - 1))];
    for shut_down in shutdowns {
        let mut rig = Rig::following(repairing);
        shut_down(&mut rig);
        replace(&mut rig);
        assert_eq!((has_folder(&rig), rig.halted), (false, Some(Fault::Fenced("no".into()))));
    }
}

#[test]
fn damaged_directory_is_given_up_only_by_a_node_that_lists_another_or_is_embedded() {
    let Rig { node, mut disk, .. } = Rig::leading(plain);
    disk.spoil(FileName::Vote, |bytes| bytes.fill(7));
    let server: Setup = repairing;
    let embedded: Setup = |node| {
        node.situation.options.repairs_itself = true;
        node.situation.is_embedded = true;
    };
    for (founders, setup, repairs) in [(3, server, true), (1, server, false), (1, embedded, true)] {
        let mut config = node.situation.config.clone();
        config.founders.retain(|id, _| id.0 <= founders);
        let rig = Rig::start(config, disk.clone(), setup);
        assert_eq!((has_folder(&rig), rig.halted.is_none()), (repairs, repairs));
    }
}

#[test]
fn empty_node_counts_and_logs_its_repair_once() {
    let mut rig = Rig::empty(3, repairing);
    // The founder with the lowest id leaves the first dial to its peers.
    rig.pass(1_000_000);
    for id in [2, 3] {
        rig.refuse(&rig.member(id), Severity::Replaced(9), None);
    }
    assert_eq!((rig.node.out.counters.repairs, rig.count_notes("it asks to be replaced")), (1, 1));
    assert_eq!(rig.node.rejoining.own_repair(&rig.node.situation).unwrap().stage, "it waits for a leader");
}

#[test]
fn only_damage_restarts_a_node_in_place_and_only_if_it_repairs_itself_and_has_another_voter() {
    let fail = |mut rig: Rig, error| {
        rig.node.rejoining.database_failed(error, &mut lend!(rig.node));
        assert_says(rig.node.out.fault(), "State(");
        rig.held_jobs = Some(Vec::new());
        rig.step(Event::Wake);
        rig
    };
    let damage = || Box::new(Damaged("page 7".into()));
    let repairing: Setup = repairing;
    let mut alone = Rig::empty(1, repairing);
    alone.pass_until(Node::leads);
    assert!(fail(alone, damage()).halted.is_some());
    assert!(fail(Rig::following(plain), damage()).halted.is_some());
    assert!(fail(Rig::following(repairing), "no space".into()).halted.is_some());
    let mut rig = fail(Rig::following(repairing), damage());
    // A job from before the new start finds the same damage.
    rig.node.rejoining.database_failed(damage(), &mut lend!(rig.node));
    assert_eq!((&rig.halted, rig.node.out.fault(), rig.node.out.counters.repairs), (&None, &None, 0));
    for job in rig.held_jobs.take().unwrap() {
        let job = rig.disk.finish(job);
        rig.step(Event::JobDone(job));
    }
    // This node has no database to start with, as if its last job had failed.
    assert_says(&rig.halted, "the database has failed during this node's repair");
    assert!(!has_folder(&rig));
}

#[test]
fn repair_ends_only_when_the_addition_of_the_new_disk_is_committed() {
    let mut rig = Rig::following(repairing);
    let (leader, mut members) = (rig.member(2), rig.node.network.roster().configuration.clone());
    replace(&mut rig);
    rig.call(&leader);
    rig.receive(2, &PeerMessage::Raft(Message::Heartbeat { term: 9, round: 1, commit: 0 }));
    assert!(
        rig.node.scene().is_known_member(NodeId(2)) && !rig.node.belonging.is_outsider(rig.node.scene()),
        "it knows no members yet"
    );
    let entry = |index, members: &Configuration| Entry {
        id: LogId::new(9, index),
        kind: EntryKind::Configuration,
        stamp: Stamp::default(),
        data: members.to_cbor(),
    };
    let own = members.members.remove(&NodeId(1)).unwrap();
    members.voters.remove(0);
    let removal = entry(1, &members);
    members
        .members
        .insert(NodeId(1), crate::raft::Member { disk: rig.node.situation.identity.unwrap().disk, ..own });
    let entries = vec![removal, entry(2, &members)];
    for (commit, has_ended) in [(1, false), (2, true)] {
        let append =
            Message::Append { term: 9, previous: LogId::new(0, 0), entries: entries.clone().into(), commit };
        rig.receive(2, &PeerMessage::Raft(append));
        let leader = rig.node.situation.leader.take();
        rig.with(|node| node.rejoining.end_rejoining(&mut lend!(node)));
        assert!(
            rig.node.rejoining.own_repair(&rig.node.situation).is_some(),
            "a node without a leader may be outdated"
        );
        rig.node.situation.leader = leader;
        rig.with(|node| node.rejoining.end_rejoining(&mut lend!(node)));
        assert_eq!(
            (
                rig.node.belonging.asks_for_repair(rig.node.scene()),
                rig.node.rejoining.own_repair(&rig.node.situation).is_none()
            ),
            (!has_ended, has_ended)
        );
        for line in ["is a member again", "'quorate recover --dry-run' shows that data"] {
            assert_eq!(rig.count_notes(line), usize::from(has_ended));
        }
    }
}

#[test]
fn member_that_lists_nobody_gives_up_its_directory_too() {
    let mut rig = Rig::following(repairing);
    rig.node.situation.config.founders.retain(|id, _| *id == NodeId(1));
    replace(&mut rig);
    assert!(has_folder(&rig));
}

#[test]
fn node_on_trial_founds_nothing_and_keeps_its_directory_until_a_leader_has_added_it() {
    let mut rig = Rig::empty(3, repairing);
    rig.with(|node| node.apply_on_trial("the database is lost".into()));
    assert!(
        rig.node.belonging.founding().is_joining() && rig.node.belonging.asks_for_repair(rig.node.scene())
    );
    let application = rig.node.belonging.application(&rig.node.promises, rig.node.scene()).unwrap();
    assert_ne!(application.disk, disk(1));
    assert_eq!(application.terms.old_disks, [1]);
    assert_eq!(
        (
            rig.node.rejoining.own_repair(&rig.node.situation).is_some(),
            rig.count_notes("the database is lost")
        ),
        (true, 1)
    );
    rig.call(&rig.member(2));
    assert_eq!(rig.node.out.counters.repairs, 0);
    rig.receive(2, &PeerMessage::Raft(Message::Heartbeat { term: 9, round: 1, commit: 0 }));
    assert_eq!((rig.node.out.counters.repairs, rig.node.member.is_none()), (1, true));
}

#[test]
fn node_is_the_only_voter_if_the_newest_configuration_in_its_log_has_no_other() {
    let is_alone = |voters, learners| {
        is_only_voter(NodeId(1), &Recovered::formed(disk(1), &configuration(voters, learners)))
    };
    assert_eq!([is_alone(&[1], &[2]), is_alone(&[1, 2], &[])], [true, false]);
}

#[test]
fn unrelated_fault_halts_a_node_that_has_just_found_a_loss_or_damage() {
    let mut rig = Rig::following(repairing);
    rig.node.out.note_loss("a loss".into());
    rig.node.rejoining.has_damaged_database = true;
    assert!(!rig.with(|node| node.start_over(&Fault::Diverged { index: 1 })));
}

#[test]
fn files_move_only_after_the_last_write_to_the_log_has_ended() {
    let mut rig = Rig::leading(repairing);
    let actions = rig.node.step(rig.node.situation.now, Event::request(99, Request::Write("a".into())));
    let batch = actions
        .into_iter()
        .find_map(|it| if let Action::Log(batch) = it { Some(batch) } else { None })
        .unwrap();
    replace(&mut rig);
    assert!(!has_folder(&rig));
    let result = rig.disk.write_batch(&batch);
    rig.step(Event::DiskDone { batch: batch.id, result });
    assert!(has_folder(&rig));
}

#[test]
fn node_that_starts_over_keeps_what_its_driver_has_set_and_its_counters() {
    let mut rig = Rig::following(|node| {
        node.situation.options.repairs_itself = true;
        node.situation.is_embedded = true;
    });
    let kept = |rig: &Rig| {
        let node = &rig.node;
        (node.situation.options.clone(), node.situation.is_embedded, node.out.counters.elections_won)
    };
    let before = kept(&rig);
    replace(&mut rig);
    assert_eq!((has_folder(&rig), kept(&rig)), (true, before));
    let restarted = rig.restart(|_| {}, repairing);
    assert!(
        restarted.node.rejoining.own_repair(&restarted.node.situation).is_some(),
        "the folder shows that the repair goes on"
    );
}

#[test]
fn node_with_a_database_starts_over_with_that_database_and_with_the_answers_for_its_clerk() {
    let mut rig = Rig::following(repairing);
    rig.node.pretend_database(None);
    rig.node.requests.for_clerk().push((7, Outcome::Undetermined));
    rig.node.out.note_loss("a loss".into());
    rig.held_jobs = Some(Vec::new());
    assert!(rig.with(|node| node.start_over(&Fault::Fenced("a loss".into()))));
    assert_eq!(*rig.node.requests.for_clerk(), [(7, Outcome::Undetermined)]);
    let markers = rig.held_jobs.take().unwrap();
    assert!(markers.iter().any(|job| job.pace() == Pace::State));
    for job in markers {
        let job = rig.disk.finish(job);
        rig.step(Event::JobDone(job));
    }
    // This node has no database to start with, and must not go on with a state in memory.
    assert_says(&rig.halted, "the database has failed during this node's repair");
    assert!(has_folder(&rig));
}
