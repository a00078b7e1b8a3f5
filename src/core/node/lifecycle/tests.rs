//! Tests of single transitions in the start, the first upgrade and the shutdown of a node.

use crate::codec::peer::PeerMessage;
use crate::node::tests::lone::*;
use crate::node::{Config, Event, Fault, Node, Phase};
use crate::raft::{
    CLUSTER_VERSION, DiskId, Entry, EntryKind, HardState, LogId, Message, NodeId, Recovered, SnapshotId,
    SnapshotMeta, Stamp, Version,
};
use crate::replica::testing::Tape;
use crate::replica::{Outcome, Refused, Request};
use crate::storage::testing::MemoryDisk;
use crate::storage::{FileName, successor_id};

#[test]
fn founder_that_may_not_found_says_why_it_waits() {
    for may_found in [true, false] {
        let mut lone = Lone::starting(3, MemoryDisk::default());
        lone.node.options.may_found = may_found;
        let output = lone.settle();
        assert_eq!(output.count_notes("the directory is empty, so this node waits"), usize::from(!may_found));
        assert_eq!(output.count_notes("waiting for node 2, 3"), usize::from(may_found));
    }
}

/// A peer's word could otherwise be accepted before a rollback of this disk is noticed.
#[test]
fn node_accepts_no_peer_before_it_has_read_what_its_disk_has_acknowledged() {
    let mut lone = Lone::starting(1, Lone::only().disk);
    for job in ["recovery", "early load", "mending"] {
        lone.finish_job(job);
    }
    assert!(lone.node.replica().is_some() && lone.node.facts().is_none());
    lone.finish_job("read promises");
    assert!(lone.node.facts().is_some());
}

/// Self-repair would move the files of the other node away.
#[test]
fn directory_of_another_node_halts_a_node_that_repairs_itself() {
    let mut config = Lone::only().node.config;
    config.raft.id = NodeId(2);
    let mut lone = Lone::with(config, Lone::only().disk);
    lone.node.repair_itself();
    assert!(matches!(lone.settle().end, Some(Err(Fault::Directory(_)))));
}

#[test]
fn node_that_repairs_itself_gives_up_a_directory_whose_snapshot_is_corrupt() {
    let mut follower = Lone::follower();
    follower.step(Event::TakeSnapshot);
    follower.settle();
    let file = follower.disk.names().find(|it| matches!(it, FileName::Snapshot { .. })).unwrap();
    follower.disk.spoil(file, |bytes| *bytes.iter_mut().nth_back(300).unwrap() ^= 1);
    for repairs_itself in [false, true] {
        let mut lone = Lone::with(follower.node.config.clone(), follower.disk.clone());
        lone.node.options.repairs_itself = repairs_itself;
        assert_eq!(lone.settle().end.is_none(), repairs_itself);
    }
}

#[test]
fn founder_initializes_its_directory_once_and_warns_if_its_disk_id_is_not_random() {
    for (disk, warnings) in [(7, 1), (7 << 64, 0)] {
        let config =
            Config { fresh_disk: DiskId(disk), ..Lone::starting(1, MemoryDisk::default()).node.config };
        let mut lone = Lone::with(config, MemoryDisk::default());
        assert!(lone.node.is_recovering());
        let mut output = lone.finish_job("recovery");
        while !lone.node.startup.is_forming() {
            output = lone.after(HEARTBEAT);
        }
        assert_eq!(
            (output.count_notes("forming cluster"), output.count_notes("is not random")),
            (1, warnings)
        );
        assert_eq!(lone.call(Node::advance_formation).jobs, [""; 0]);
        assert_eq!(lone.call(Node::complete_formation).notes, [""; 0], "the directory is not ready");
        assert_eq!(lone.settle().count_notes("a member of cluster"), 1);
        assert_eq!(lone.call(Node::complete_formation).notes, [""; 0]);
    }
}

/// Returns a log with entries of these `kinds`, behind a snapshot at `snapshot` that has the node's membership.
fn log(node: &Node<Tape>, snapshot: Option<LogId>, kinds: &[EntryKind]) -> Recovered {
    let (stamp, configuration) = (Stamp::default(), node.roster.configuration.clone());
    let snapshot = snapshot.map(|last| SnapshotMeta {
        id: SnapshotId { last, checksum: 1 },
        len: 9,
        stamp,
        configuration,
    });
    let entry = |(index, &kind)| Entry { id: LogId::new(1, index), kind, stamp, data: Default::default() };
    let entries = (1..).zip(kinds).map(entry).collect();
    Recovered { disk: DiskId(1), vote: HardState::default(), snapshot, entries, commit: 0, life: 1 }
}

/// An idle cluster of release 0.1.0 has empty entries too, and must not be upgraded without its operator.
#[test]
fn cluster_is_new_only_before_its_first_leader_or_at_the_position_of_an_export() {
    use EntryKind::{Command, Configuration, NoOp};
    let node = &mut Lone::only().node;
    for (is_embedded, kinds, is_new) in [
        (false, &[Configuration][..], true),
        (false, &[Configuration, NoOp], false),
        (true, &[Configuration, NoOp], true),
        (true, &[Configuration, NoOp, Command], false),
    ] {
        node.is_embedded = is_embedded;
        assert_eq!(node.is_new_cluster(&log(node, None, kinds), kinds.len() as u64), is_new, "{kinds:?}");
    }
    for (has_database, index, is_new) in [(true, 1, true), (true, 2, false), (false, 1, false)] {
        node.disk.copies = has_database.then(Box::default);
        assert_eq!(node.is_new_cluster(&log(node, Some(LogId::new(1, index)), &[]), index), is_new);
    }
}

#[test]
fn restored_cluster_is_new_only_while_its_only_member_has_neither_voted_nor_written() {
    let node = &mut Lone::only().node;
    let restored = log(node, Some(LogId::new(1, 5)), &[]);
    assert!(!node.is_new_successor(&restored), "this cluster was founded");
    node.identity.as_mut().unwrap().cluster = Some(successor_id(7));
    assert!(node.is_new_successor(&restored));
    let voted = Recovered { vote: HardState { term: 2, vote: Some(NodeId(1)) }, ..restored.clone() };
    for started in [voted, log(node, Some(LogId::new(1, 5)), &[EntryKind::NoOp]), log(node, None, &[])] {
        assert!(!node.is_new_successor(&started));
    }
}

#[test]
fn restart_does_not_upgrade_a_cluster_that_has_run() {
    let mut lone = Lone::starting(1, only_at(Version::FIRST).disk);
    lone.settle();
    lone.after(ELECTION);
    lone.settle();
    assert_eq!((lone.node.leads(), lone.node.version()), (true, Version::FIRST));
}

#[test]
fn failed_first_upgrade_holds_back_no_requests() {
    let mut only = only_at(Version::FIRST);
    only.node.startup.raised_in_term = Some(0);
    only.node.raise_new_cluster();
    let proposal = only.node.startup.raise.unwrap();
    for (tag, waits) in [(proposal + 1, true), (proposal, false)] {
        only.call(|node, out| node.finish(tag, refused(Refused::DiskFull), out));
        only.node.raise_new_cluster();
        assert_eq!(only.node.startup.awaits_raise, waits);
    }
}

/// Returns the only member of a cluster that has been upgraded to `version` and no further. Its build has the feature
/// level 2.
fn only_at(version: Version) -> Lone {
    let mut only = Lone::starting(1, MemoryDisk::default());
    while only.node.member.is_none() {
        only.after(HEARTBEAT);
        if let Some(job) = only.jobs.first() {
            let job = only.run_job(job.name());
            only.call(|node, out| node.job_done(job, out));
        }
    }
    (only.node.startup.raised_in_term, only.node.feature_level) = (None, 2);
    only.after(HEARTBEAT);
    only.settle();
    only.ask(1, Request::Raise(version));
    only.settle();
    assert_eq!(only.node.version(), version);
    only
}

#[test]
fn restored_cluster_gets_the_newest_cluster_version_but_keeps_its_feature_level() {
    for (is_successor, expected) in [(true, CLUSTER_VERSION), (false, 9)] {
        let mut only = only_at(Version::new(9, 0));
        (only.node.startup.raised_in_term, only.node.startup.is_successor) = (Some(0), is_successor);
        only.steps(Vec::new());
        only.settle();
        assert_eq!(only.node.version(), Version::new(expected, 0));
    }
}

#[test]
fn requests_wait_for_the_first_upgrade_only_if_they_may_depend_on_it() {
    for (level, has_database, is_successor, waits) in
        [(0, false, false, false), (2, false, false, true), (0, true, false, true), (0, false, true, true)]
    {
        let node = &mut only_at(Version::FIRST).node;
        (node.feature_level, node.disk.copies) = (level, has_database.then(Box::default));
        (node.startup.raised_in_term, node.startup.is_successor) = (Some(0), is_successor);
        node.raise_new_cluster();
        assert_eq!(node.startup.awaits_raise, waits);
    }
}

#[test]
fn read_waits_while_the_first_upgrade_is_awaited() {
    let mut only = Lone::only();
    only.node.startup.awaits_raise = true;
    assert_eq!(only.ask(1, read()).replies, []);
    only.node.startup.awaits_raise = false;
    assert_eq!(only.steps(Vec::new()).replies, [(1, reply("0"))]);
}

#[test]
fn stop_waits_two_election_timeouts_for_requests_even_if_it_is_asked_for_again() {
    let mut follower = Lone::follower();
    follower.ask(1, write("a"));
    let until = follower.now() + 2 * ELECTION;
    assert!(!follower.node.is_stopping());
    follower.step(Event::Stop);
    assert_eq!(follower.node.stopping.unwrap().wake_at(), Some(until));
    follower.node.now.mono = until - 1;
    assert_eq!(follower.step(Event::Stop).replies, []);
    assert_eq!(follower.after(1).replies, [(1, Outcome::Undetermined)]);
    assert_eq!(follower.node.stopping.unwrap().wake_at(), None);
}

/// A build before link level 6 would close the link.
#[test]
fn stopping_follower_tells_its_leader_once_if_that_can_read_the_message() {
    for level in [5, 6] {
        let mut follower = Lone::follower();
        follower.set_peer_level(level);
        follower.ask(1, write("a"));
        let notice = PeerMessage::Raft(Message::Retiring { term: follower.node.term });
        assert_eq!(follower.step(Event::Stop).sent, (level == 6).then_some(notice).as_slice());
        assert_eq!(follower.after(0).sent, []);
    }
}

#[test]
fn leader_that_drains_or_stops_tries_one_transfer_in_each_term() {
    for event in [Event::Drain, Event::Stop] {
        let mut leader = Lone::leader();
        leader.ask(1, write("a"));
        let (transfer, drains) = (leader.node.requests.tags_used() + 1, matches!(event, Event::Drain));
        leader.call(|node, out| node.handle_event(event, out));
        let advance = |leader: &mut Lone| {
            leader.node.advance_drain();
            leader.call(Node::advance_stop);
            (leader.node.requests.tags_used(), leader.node.is_handing_over())
        };
        assert_eq!(advance(&mut leader), (transfer, drains));
        leader.call(|node, out| node.finish(transfer, refused(Refused::Busy), out));
        assert_eq!(advance(&mut leader), (transfer, false));
    }
}

#[test]
fn stop_waits_a_minute_for_deleted_files_unless_the_directory_is_gone() {
    let mut only = Lone::only();
    only.node.space.is_refilling = true;
    for (time, phase) in [(0, Phase::Running), (59_999_999, Phase::Running), (1, Phase::Stopping)] {
        only.node.now.mono += time;
        only.call(Node::stop);
        assert_eq!(only.node.phase, phase);
    }
    let mut only = Lone::only();
    (only.node.space.is_refilling, only.node.space.lacks_directory) = (true, true);
    only.call(Node::stop);
    assert!(only.node.is_stopping());
}

#[test]
fn node_that_stops_without_its_files_halts_and_asks_for_no_further_step() {
    let mut only = Lone::only();
    only.node.space.lacks_directory = true;
    only.step(Event::Stop);
    let job = only.run_job("write promises");
    let output = only.steps(vec![Event::JobDone(job), Event::Wake]);
    assert!(matches!(output.end, Some(Err(Fault::Directory(_)))), "{output:?}");
    assert_eq!(output.wake_at, None);
}

#[test]
fn stop_that_has_waited_for_deleted_files_goes_on_at_the_next_housekeeping() {
    let mut only = Lone::only();
    only.node.space.is_refilling = true;
    only.step(Event::Stop);
    only.node.space.is_refilling = false;
    only.after(1_000_000);
    assert_eq!(only.settle().end, Some(Ok(())));
}
