//! Tests of nodes whose files are damaged or lost.

use super::*;
use crate::storage::FileName;

fn scrub(hosts: &mut Hosts) {
    let count = hosts[1].node.start_scrub().unwrap();
    hosts.step(1);
    hosts.run_until(|hosts| hosts[1].node.out.counters.scrubs == count);
}

#[test]
fn scrub_finds_each_kind_of_damaged_file_and_the_node_replaces_it() {
    let kinds: [fn(&FileName) -> bool; 4] = [
        |it| *it == FileName::Identity,
        |it| *it == FileName::Vote,
        |it| matches!(it, FileName::Snapshot { .. }),
        |it| matches!(it, FileName::Segment(_)),
    ];
    for is_kind in kinds {
        let mut hosts = Hosts::of(1);
        hosts[1].snapshot(1);
        assert!(hosts.finish(1).is_ok());
        assert_eq!(hosts.call(1, Call::Write("a".into())), reply("1"));
        let file = hosts.disk(1).names().filter(is_kind).last().unwrap();
        hosts.disk(1).spoil(file, |bytes| bytes.fill(0xaa));
        scrub(&mut hosts);
        hosts.run_until(|hosts| hosts[1].node.files.damaged_files().count() == 0);
        scrub(&mut hosts);
        assert_eq!(hosts[1].node.out.counters.damaged_files, 1, "{file}");
        let disk = hosts.crash(1);
        hosts.start(founder(1, 1), disk);
        assert_eq!(hosts.call(1, Call::Read("all".into())), reply("a,"), "{file}");
    }
}

#[test]
fn regular_scrub_begins_in_the_second_half_of_its_interval() {
    let mut hosts = Hosts::of(1);
    hosts[1].node.scrub_every(Some(8_000_000));
    hosts.run_for(3_999_999 - hosts.now);
    assert_eq!(hosts[1].node.out.counters.scrubs, 0);
    hosts.run_until(|hosts| hosts[1].node.out.counters.scrubs == 1);
    assert!(hosts.now < 9_500_000);
}

#[test]
fn scrub_that_is_requested_during_another_follows_it() {
    let mut hosts = Hosts::of(1);
    assert_eq!(hosts[1].node.start_scrub(), Some(1));
    let node = &mut hosts[1].node;
    node.files.continue_scrub(&mut lend!(node));
    assert_eq!(hosts[1].node.start_scrub(), Some(2));
    hosts.start(founder(2, 2), MemoryDisk::default());
    assert_eq!(hosts[2].node.start_scrub(), None, "the node has not read its disk");
}

#[test]
fn node_gets_its_vote_back_with_an_empty_or_a_damaged_disk() {
    for is_wiped in [true, false] {
        let mut hosts = Hosts::<Tape>::started((1..=3).map(|id| repairing(id, 3)));
        assert_eq!(hosts.call(1, Call::Write("a".into())), reply("1"));
        let disk_of = |hosts: &Hosts| hosts[1].node.network.roster().configuration.members[&NodeId(3)].disk;
        let (old, mut disk) = (disk_of(&hosts), hosts.crash(3));
        disk.spoil(FileName::Vote, |bytes| bytes.fill(0xaa));
        hosts.start(repairing(3, 3), if is_wiped { MemoryDisk::default() } else { disk });
        hosts.run_until(Hosts::are_ready);
        assert!(disk_of(&hosts) != old && hosts[1].node.network.roster().configuration.is_voter(NodeId(3)));
        assert_eq!(hosts.call(3, Call::Read("all".into())), reply("a,"));
    }
}

#[test]
fn node_without_self_repair_halts_on_a_damaged_disk() {
    let mut hosts = Hosts::of(2);
    let mut disk = hosts.crash(2);
    disk.spoil(FileName::Vote, |bytes| bytes.fill(0xaa));
    hosts.start(founder(2, 2), disk);
    hosts.run_for(0);
    assert!(matches!(hosts.ended[&2], Err(node::Fault::Directory(_))));
}

#[test]
fn snapshot_that_meets_a_damaged_identity_has_it_written_again() {
    let mut hosts = Hosts::of(1);
    hosts.disk(1).spoil(FileName::Identity, |bytes| bytes.fill(0xaa));
    hosts[1].snapshot(1);
    assert!(matches!(hosts.finish(1), Err(CallError::NotSaved(_))));
    hosts[1].snapshot(2);
    assert!(hosts.finish(2).is_ok());
    assert_eq!((hosts[1].node.out.counters.damaged_files, hosts.ended.len()), (1, 0));
}

#[test]
fn node_that_gives_up_a_rolled_back_state_refuses_its_reads_and_tells_its_watchers() {
    let mut hosts = Hosts::<Tape>::started((1..=3).map(|id| repairing(id, 3)));
    let old = hosts.disk(3).clone();
    assert_eq!(hosts.call(1, Call::Write("a".into())), reply("1"));
    hosts.run_for(1_100_000);
    hosts.crash(3);
    hosts.start(repairing(3, 3), old);
    hosts[3].read_local(1, "all".into(), Freshness::MinIndex(99));
    hosts[3].join_barrier(2, 1);
    assert_eq!((hosts.finish(1), hosts.ended.len()), (refused(Refused::Stopping), 0));
    assert_eq!(hosts.at_once(2), Some(refused(Refused::Stopping)));
    assert!(matches!(hosts.changes[..], [Journaled::Gap(u64::MAX)]));
}

#[test]
fn former_sole_voter_that_has_outgrown_its_rollback_stays_fenced_after_a_restart() {
    let mut hosts = Hosts::of(1);

    let (node, witness) = (&mut hosts[1].node, (crate::raft::DiskId(2), 1));
    // The node has this much by now, but has started with less.
    let (disk, promise) = (node.situation.identity.unwrap().disk, node.replica().unwrap().raft().promise());
    node.promises.check_promise(NodeId(2), witness, disk, promise, &mut lend!(node));
    for action in node.take_actions() {
        let node::Action::Job(job) = action else { continue };
        hosts.disk(1).finish(job);
    }
    let disk = hosts.crash(1);
    hosts.start(founder(1, 1), disk);
    hosts.run_for(0);
    assert!(matches!(hosts.ended[&1], Err(node::Fault::Fenced(_))));
}
