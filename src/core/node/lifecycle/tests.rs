//! Tests of single transitions in the start, the first upgrade and the shutdown of a node.

use super::floor::Floor;
use super::upgrade;
use crate::codec::peer::PeerMessage;
use crate::node::tests::lone::*;
use crate::node::tests::rig::{Rig, plain};
use crate::node::{Config, Event, Fault, Node, Phase};
use crate::raft::{
    CLUSTER_VERSION, DiskId, Entry, EntryKind, HardState, LogId, Message, NodeId, OLDEST_SERVED, Recovered,
    SnapshotId, SnapshotMeta, Stamp, Version,
};
use crate::replica::testing::Tape;
use crate::replica::{self, Outcome, RaiseRefused, Refused, Request, RestoreError};
use crate::storage::testing::MemoryDisk;
use crate::storage::{DiskError, FileName, Identity, LoadError};

#[test]
fn founder_that_may_not_found_says_why_it_waits() {
    for may_found in [true, false] {
        let mut lone = Lone::starting(3, MemoryDisk::default());
        lone.node.situation.options.may_found = Some(may_found);
        let output = lone.settle();
        assert_eq!(output.count_notes("run 'quorate init' once"), usize::from(!may_found));
        assert_eq!(output.count_notes("waiting for node 2, 3"), 1);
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

/// Starts the only member on `disk` with these names. Returns its disk afterwards, and the reason if it has halted.
fn start_named(disk: MemoryDisk, name: &str, renamed_from: Option<&str>) -> (MemoryDisk, Option<String>) {
    let config = Config {
        renamed_from: renamed_from.map(String::from),
        ..Lone::only().node.situation.config.named(name)
    };
    let rig = Rig::start(config, disk, crate::node::tests::rig::repairing);
    (rig.disk, rig.halted.map(|it| it.to_string()))
}

#[test]
fn directory_of_a_cluster_with_another_name_halts_the_node_and_stays_unchanged() {
    let contents = |disk: &MemoryDisk| Vec::from_iter(disk.names().map(|file| (file, disk.bytes(file))));
    let before = Lone::only().disk;
    for renamed_from in [None, Some("other")] {
        let (after, halted) = start_named(before.clone(), "test", renamed_from);
        let expected =
            "belongs to the cluster \"shop\", but this node was given the name \"test\"; nothing was changed";
        assert!(
            halted.as_ref().is_some_and(|it| it.contains(expected) && it.contains("--renamed-from")),
            "{halted:?}"
        );
        assert!(contents(&after) == contents(&before));
    }
}

#[test]
fn renamed_directory_keeps_only_its_new_name() {
    let (disk, halted) = start_named(Lone::only().disk, "store", Some("shop"));
    assert_eq!(halted, None);
    let starts = [("store", Some("shop")), ("store", None), ("shop", None)];
    assert_eq!(
        starts.map(|(name, old)| start_named(disk.clone(), name, old).1.is_none()),
        [true, true, false]
    );
}

#[test]
fn directory_without_a_name_takes_the_first_that_it_is_given() {
    let Lone { node, mut disk, .. } = Lone::only();
    let mut rewrite = crate::storage::RewriteIdentity::new(
        Identity { name: None, ..node.situation.identity.unwrap() },
        true,
    );
    assert!(disk.run(&mut rewrite, &mut { usize::MAX }));
    let (disk, halted) = start_named(disk, "first", None);
    assert_eq!((halted, start_named(disk, "second", None).1.is_some()), (None, true));
}

/// Self-repair would move the files of the other node away.
#[test]
fn directory_of_another_node_halts_a_node_that_repairs_itself() {
    let mut config = Lone::only().node.situation.config;
    config.raft.id = NodeId(2);
    let mut lone = Lone::with(config, Lone::only().disk);
    lone.node.situation.options.repairs_itself = true;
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
        let mut lone = Lone::with(follower.node.situation.config.clone(), follower.disk.clone());
        lone.node.situation.options.repairs_itself = repairs_itself;
        assert_eq!(lone.settle().end.is_none(), repairs_itself);
    }
}

#[test]
fn founder_initializes_its_directory_once_and_warns_if_its_disk_id_is_not_random() {
    for (disk, warnings) in [(7, 1), (7 << 64, 0)] {
        let config = Config {
            fresh_disk: DiskId(disk),
            ..Lone::starting(1, MemoryDisk::default()).node.situation.config
        };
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
    let (stamp, configuration) = (Stamp::default(), node.network.roster().configuration.clone());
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

#[test]
fn cluster_is_new_only_before_its_first_command_or_with_the_snapshot_of_an_export() {
    use EntryKind::{Command, Configuration, NoOp};
    let node = &mut Lone::only().node;
    for (kinds, is_new) in [
        (&[Configuration][..], true),
        (&[Configuration, NoOp, EntryKind::Version], true),
        (&[Configuration, NoOp, Command], false),
        (&[Configuration, NoOp, Configuration], false),
    ] {
        node.floor.note_start(&log(node, None, kinds), kinds.len() as u64, false);
        assert_eq!(node.floor.is_new(), is_new, "{kinds:?}");
    }
    for (has_database, unix_ms, is_new) in [(true, 0, true), (true, 1, false), (false, 0, false)] {
        let mut recovered = log(node, Some(LogId::new(1, 7)), &[]);
        recovered.snapshot.iter_mut().for_each(|it| it.stamp.unix_ms = unix_ms);
        node.floor.note_start(&recovered, 7, has_database);
        assert_eq!(node.floor.is_new(), is_new);
    }
}

/// Returns the only member of a cluster just after it has read `disk`.
fn only_on(disk: MemoryDisk) -> Lone {
    let mut only = Lone::starting(1, disk);
    while only.node.member.is_none() {
        only.after(HEARTBEAT);
        if let Some(job) = only.jobs.first() {
            let job = only.run_job(job.name());
            only.call(|node| node.job_done(job));
        }
    }
    only
}

/// Returns the only member of a cluster that has been upgraded to `version` and no further.
fn only_at(version: Version) -> Lone {
    let mut only = only_on(MemoryDisk::default());
    only.node.floor = Floor::at(version);
    only.after(HEARTBEAT);
    only.settle();
    assert_eq!(only.node.version(), version);
    only
}

/// After a crash, a command in the log would look as if an older build had served this cluster.
#[test]
fn old_cluster_appends_nothing_for_an_expiry_before_its_upgrade() {
    let mut original = only_at(Version::new(9, 0));
    // This alarm stays due, and so keeps asking for ticks.
    original.steps(vec![piped(2, write("jam")), piped(3, write("alarm 1"))]);
    original.sync();
    original.node.out.inbox.push(replica::Event::TakeSnapshot);
    original.steps(Vec::new());
    original.settle();
    let mut only = only_on(original.disk);
    let first = only.node.replica().unwrap().raft().last_id().index + 1;
    for _ in 0..20 {
        only.after(HEARTBEAT);
        only.sync();
    }
    let raft = only.node.replica().unwrap().raft();
    let kinds = raft.entries(first, raft.last_id().index).map(|it| it.kind);
    let mut kinds: Vec<_> =
        kinds.filter(|it| matches!(it, EntryKind::Version | EntryKind::Command)).collect();
    kinds.dedup();
    assert_eq!(kinds, [EntryKind::Version, EntryKind::Command]);
}

#[test]
fn leader_below_the_floor_upgrades_before_any_request() {
    let mut old = only_at(Version::new(3, 0));
    old.ask(2, write("a"));
    old.settle();
    let mut only = only_on(old.disk);
    assert_eq!(only.ask(1, Request::ReadLocal("count".into())).replies, [(1, refused(Refused::NoLeader))]);
    let mut replies = only.steps(vec![piped(2, read())]).replies;
    while only.node.version().cluster == 3 {
        assert_eq!(replies, []);
        replies = only.after(HEARTBEAT).replies;
        replies.extend(only.sync().replies);
    }
    replies.extend(only.settle().replies);
    assert_eq!((only.node.version(), replies), (Version::new(OLDEST_SERVED, 0), vec![(2, reply("1"))]));
}

#[test]
fn read_waits_while_the_first_upgrade_is_awaited() {
    let mut only = Lone::only();
    only.node.floor.set_holding(true);
    assert_eq!(only.ask(1, read()).replies, []);
    only.node.floor.set_holding(false);
    assert_eq!(only.steps(Vec::new()).replies, [(1, reply("0"))]);
}

#[test]
fn stop_waits_two_election_timeouts_for_requests_even_if_it_is_asked_for_again() {
    let mut follower = Lone::follower();
    follower.ask(1, write("a"));
    let until = follower.now() + 2 * ELECTION;
    assert!(!follower.node.gauges().is_stopping());
    follower.step(Event::Stop);
    assert_eq!(follower.node.shutdown.finishes_at(), Some(until));
    follower.node.situation.now.mono = until - 1;
    assert_eq!(follower.step(Event::Stop).replies, []);
    assert_eq!(follower.after(1).replies, [(1, Outcome::Undetermined)]);
    assert_eq!(follower.node.shutdown.finishes_at(), None);
}

#[test]
fn stopping_follower_tells_its_leader_once() {
    let mut follower = Lone::follower();
    follower.ask(1, write("a"));
    let notice = PeerMessage::Raft(Message::Retiring { term: follower.node.situation.term });
    assert_eq!(follower.step(Event::Stop).sent, [notice]);
    assert_eq!(follower.after(0).sent, []);
}

#[test]
fn leader_that_drains_or_stops_tries_one_transfer_in_each_term() {
    for event in [Event::Drain, Event::Stop] {
        let mut leader = Lone::leader();
        leader.ask(1, write("a"));
        let (transfer, drains) = (leader.node.out.tags_used() + 1, matches!(event, Event::Drain));
        leader.call(|node| node.handle_event(event));
        let advance = |leader: &mut Lone| {
            leader.node.shutdown.advance_drain(&mut lend!(leader.node));
            leader.call(Node::advance_stop);
            (leader.node.out.tags_used(), leader.node.shutdown.is_handing_over(leader.node.scene()))
        };
        assert_eq!(advance(&mut leader), (transfer, drains));
        leader.call(|node| node.finish(transfer, refused(Refused::Busy)));
        assert_eq!(advance(&mut leader), (transfer, false));
    }
}

#[test]
fn stop_waits_a_minute_for_deleted_files_unless_the_directory_is_gone() {
    let mut only = Lone::only();
    only.node.files.set_is_refilling(true);
    for (time, phase) in [(0, Phase::Running), (59_999_999, Phase::Running), (1, Phase::Stopping)] {
        only.node.situation.now.mono += time;
        only.call(Node::stop);
        assert_eq!(only.node.situation.phase, phase);
    }
    let mut only = Lone::only();
    only.node.files.set_is_refilling(true);
    only.node.files.set_lacks_directory(true);
    only.call(Node::stop);
    assert!(only.node.gauges().is_stopping());
}

#[test]
fn node_that_stops_without_its_files_halts_and_asks_for_no_further_step() {
    let mut only = Lone::only();
    only.node.files.set_lacks_directory(true);
    only.step(Event::Stop);
    let job = only.run_job("write promises");
    let output = only.steps(vec![Event::JobDone(job), Event::Wake]);
    assert!(matches!(output.end, Some(Err(Fault::Directory(_)))), "{output:?}");
    assert_eq!(output.wake_at, None);
}

#[test]
fn stop_that_has_waited_for_deleted_files_goes_on_at_the_next_housekeeping() {
    let mut only = Lone::only();
    only.node.files.set_is_refilling(true);
    only.step(Event::Stop);
    only.node.files.set_is_refilling(false);
    only.after(1_000_000);
    assert_eq!(only.settle().end, Some(Ok(())));
}

#[test]
fn founder_whose_directory_cannot_be_written_halts() {
    let mut lone = Lone::starting(1, MemoryDisk::default());
    lone.finish_job("recovery");
    while !lone.node.startup.is_forming() {
        lone.after(HEARTBEAT);
    }
    let error = DiskError::NoSpace(FileName::Vote);
    assert_eq!(lone.fail_job("formation", &error).end, Some(Err(Fault::Disk(error))));
}

#[test]
fn founder_that_stops_during_its_start_founds_no_cluster() {
    let mut lone = Lone::starting(1, MemoryDisk::default());
    lone.step(Event::Stop);
    for _ in 0..100 {
        lone.settle();
        lone.after(HEARTBEAT);
    }
    assert_eq!((lone.node.situation.phase, lone.node.status().cluster), (Phase::Stopping, None));
}

#[test]
fn restarted_founder_that_has_seen_a_term_does_not_wait_for_the_others() {
    for (has_term, phase) in [(false, Phase::Forming), (true, Phase::Running)] {
        let mut rig = Rig::founded(CLUSTER_VERSION, plain);
        if has_term {
            rig.follow(2);
        }
        let node = rig.restart(|_| {}, plain).node;
        assert_eq!(
            (node.situation.phase, node.situation.term, node.network.is_searching()),
            (phase, u64::from(has_term), true)
        );
    }
}

#[test]
fn restarted_node_is_another_process_and_counts_from_its_snapshot() {
    let mut only = Lone::only();
    only.step(Event::TakeSnapshot);
    only.settle();
    only.ask(1, Request::OpenSession { nonce: "n".into() });
    only.settle();
    let mut again = Lone::starting(1, only.disk);
    again.settle();
    assert_ne!(again.node.situation.process_number, only.node.situation.process_number);
    assert_eq!(again.node.files.read_at(), again.now());
    // The node has applied the session's entry, and the empty entry of its new term.
    assert_eq!((again.node.status().counters.applied, again.node.status().sessions), (2, 1));
}

#[test]
fn restarted_node_awaits_the_last_change_of_users_in_its_log() {
    let mut rig = Rig::leading(plain);
    rig.followers.clear();
    rig.ask(Request::Amend("user".into()));
    assert!(rig.restart(|_| {}, plain).node.gauges().awaits_catalog());
}

#[test]
fn node_does_not_start_on_a_log_that_has_an_upgrade_beyond_its_build() {
    let (mut only, version) = (only_at(Version::FIRST), Version::new(CLUSTER_VERSION, 2));
    only.node.situation.feature_level = 2;
    only.ask(1, Request::Raise(version));
    only.sync();
    let mut again = Lone::starting(1, only.disk);
    let outdated = Fault::Raft(crate::raft::Fault::Outdated { version: Some(version) });
    assert_eq!((again.settle().end, again.node.replica().is_some()), (Some(Err(outdated)), false));
}

/// A repair would give up good data, and meet the same snapshot at the leader.
#[test]
fn intact_snapshot_that_this_build_cannot_load_halts_a_node_that_repairs_itself() {
    let follower = Lone::follower();
    for (error, text) in [(RestoreError::Version(99), "Outdated"), (RestoreError::Length, "file is intact")] {
        let mut lone = Lone::with(follower.node.situation.config.clone(), follower.disk.clone());
        lone.node.situation.options.repairs_itself = true;
        lone.finish_job("recovery");
        lone.call(|node| {
            node.startup.loaded(Err(LoadError::Restore(error)), |_| unreachable!(), &mut lend!(node))
        });
        crate::node::tests::rig::assert_says(&lone.steps(Vec::new()).end, text);
    }
}

#[test]
fn cluster_version_is_never_lowered() {
    let node = Lone::only().node;
    assert_eq!(
        upgrade::next_version(Version::FIRST, node.scene()),
        Err(RaiseRefused::Newest(node.version()))
    );
}

#[test]
fn old_build_is_told_to_upgrade_unless_it_belongs_to_another_cluster() {
    let rig = Rig::leading(plain);
    let mut peer = rig.member(2);
    peer.announcement.can_do = Version::FIRST;
    for (cluster, is_told) in [(Some(rig.cluster()), true), (None, true), (Some(5), false)] {
        peer.facts.cluster = cluster;
        assert_eq!(upgrade::is_too_old(&peer.facts, &peer.announcement, rig.node.scene()).is_some(), is_told);
    }
}

#[test]
fn stop_sends_the_requests_of_its_own_batch_and_withdraws_blocking_commands() {
    let mut follower = Lone::follower();
    follower.ask(1, block());
    let output = follower.steps(vec![Event::request(2, write("a")), Event::Stop]);
    assert_eq!((output.forwarded(), output.replies), (vec![write("a"), Request::Unblock], vec![]));
}

#[test]
fn stop_and_halt_refuse_the_writes_that_are_queued_or_await_their_retry() {
    for event in [Event::Stop, Event::DiskDone { batch: 0, result: Err(DiskError::Io(None, 5)) }] {
        let mut follower = Lone::follower();
        let sent = follower.steps(vec![piped(1, write("a")), piped(2, write("b"))]).forwards;
        follower.answer(sent[1].id, refused(Refused::Busy));
        follower.ask(3, write("c"));
        assert_eq!(
            follower.step(event).replies[..2],
            [2, 3].map(|number| (number, refused(Refused::Stopping)))
        );
    }
}

#[test]
fn stopping_follower_starts_no_election() {
    let mut follower = Lone::follower();
    follower.ask(1, write("a"));
    follower.step(Event::Stop);
    assert!(follower.after(2 * ELECTION - 1).sent.iter().all(|it| !matches!(it, PeerMessage::Raft(_))));
}

#[test]
fn stop_lets_the_replica_take_the_events_that_wait_for_it() {
    let mut follower = Lone::follower();
    follower.call(Node::stop);
    for has_event in [true, false] {
        follower.node.out.inbox = Vec::from_iter(has_event.then_some(replica::Event::Wake));
        follower.call(Node::advance_stop);
        assert_eq!(follower.node.shutdown.finishes_at().is_some(), has_event);
    }
}

#[test]
fn stop_is_announced_once_and_only_after_the_last_request_and_the_stored_results() {
    let mut only = Lone::only();
    let tags = only.node.out.tags_used();
    only.step(Event::Stop);
    assert_eq!(only.node.out.tags_used(), tags, "nobody could take over");
    let job = only.run_job("write promises");
    only.call(|node| node.job_done(job));
    for (requests, is_writing, ends) in
        [(1, false, false), (0, true, false), (0, false, true), (0, false, false)]
    {
        only.node.requests = crate::node::requests::Requests::with_queued_reads(requests);
        only.node.divergence.set_writing_results(is_writing);
        assert_eq!(only.call(Node::finish_stop).end, ends.then_some(Ok(())));
    }
}

#[test]
fn draining_node_hands_over_during_its_transfer_and_while_it_has_no_leader() {
    let (mut leader, mut follower) = (Lone::leader(), Lone::follower());
    leader.step(Event::Drain);
    follower.step(Event::Drain);
    assert!(
        leader.node.shutdown.is_handing_over(leader.node.scene())
            && !follower.node.shutdown.is_handing_over(follower.node.scene())
    );
    follower.hang_up();
    assert!(follower.node.shutdown.is_handing_over(follower.node.scene()));
}

#[test]
fn stop_takes_over_the_transfer_of_a_drain() {
    let mut leader = Lone::leader();
    leader.step(Event::Drain);
    let transfer = leader.node.out.tags_used();
    leader.step(Event::Stop);
    assert_eq!(leader.node.out.tags_used(), transfer);
}

#[test]
fn peers_learn_at_once_that_a_node_drains_or_stops() {
    for event in [Event::Drain, Event::Stop] {
        let mut follower = Lone::follower();
        follower.step(Event::Vitals(Box::default()));
        assert!(
            follower
                .step(event)
                .sent
                .iter()
                .any(|it| matches!(it, PeerMessage::Vitals(own) if own.is_unready))
        );
    }
}
