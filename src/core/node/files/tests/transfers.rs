//! Tests of single transitions in sending and receiving snapshots.

use super::*;
use crate::node::tests::rig::{Rig, plain};
use crate::storage::LoadError;

const CHUNK: u64 = 128 << 10;

/// Lets the leader read a chunk of `snapshot` for `peer`, and returns the jobs that it starts.
fn send(leader: &mut Lone, peer: NodeId, snapshot: SnapshotMeta) -> Vec<&'static str> {
    leader.call(|node| node.files.read_chunk(peer, 1, snapshot.into(), 0, CHUNK, &mut lend!(node))).jobs
}

fn receivers(leader: &Lone) -> Vec<NodeId> {
    leader.node.files.transfers.sending.keys().copied().collect()
}

/// Begins another attempt to receive a snapshot of 100 chunks, and returns the id of that snapshot.
fn begin_reception(follower: &mut Lone) -> SnapshotId {
    let snapshot = snapshot(99, 100 * CHUNK);
    follower.call(|node| node.files.write_chunk(snapshot.clone(), 0, "no snapshot".into(), &mut lend!(node)));
    snapshot.id
}

#[test]
fn snapshot_file_is_read_and_pinned_only_for_connected_members() {
    let mut leader = Lone::leader();
    let peer = leader.peer;
    assert_eq!(send(&mut leader, NodeId(9), snapshot(2, 9)), [""; 0]);
    assert_eq!(send(&mut leader, peer, snapshot(2, 9)), ["read chunk"]);
    leader.node.files.unpin_former_peers(&[peer].into(), &mut lend!(leader.node));
    assert_eq!(receivers(&leader), [peer]);
    leader.node.files.unpin_former_peers(&[].into(), &mut lend!(leader.node));
    assert_eq!(receivers(&leader), []);
}

#[test]
fn full_disk_ends_the_transfers_of_all_snapshots_but_the_newest() {
    let mut leader = Lone::leader();
    let (older, newest) = (snapshot(1, 9), SnapshotMeta { id: save(&mut leader), ..snapshot(0, 9) });
    let peers = Vec::from_iter(leader.node.network.links.peers());
    send(&mut leader, peers[0], older.clone());
    send(&mut leader, peers[1], newest);
    leader.node.files.unpin_older(&mut lend!(leader.node));
    assert_eq!(receivers(&leader), [peers[1]]);
    let inbox = &leader.node.out.inbox[..];
    assert!(matches!(inbox, [replica::Event::SnapshotUnreadable { snapshot }] if *snapshot == older.id));
}

#[test]
fn refused_snapshot_is_checked_once_at_a_time_and_an_outdated_one_causes_no_warning() {
    let (mut only, old) = (Lone::only(), snapshot(1, 9));
    let check = |only: &mut Lone| {
        only.call(|node| node.files.check_snapshot(NodeId(2), old.clone(), &mut lend!(node))).jobs.len()
    };
    assert_eq!([check(&mut only), check(&mut only)], [1, 0]);
    assert_eq!(
        only.call(|node| node.files.snapshot_checked(NodeId(2), old.id, Ok(()), &mut lend!(node))).notes,
        [""; 0]
    );
    assert_eq!(check(&mut only), 1);
}

#[test]
fn chunks_are_loaded_eight_at_a_time_until_that_fails() {
    let mut follower = Lone::follower();
    begin_reception(&mut follower);
    let note = |follower: &mut Lone, written| {
        follower.call(|node| node.files.chunk_written(1, written, &mut lend!(node))).jobs
    };
    assert_eq!(note(&mut follower, 8 * CHUNK - 1), [""; 0]);
    assert_eq!(note(&mut follower, 8 * CHUNK), ["load on"]);
    assert_eq!(follower.finish_job("load on").jobs, [""; 0]);
    assert_eq!(note(&mut follower, 50 * CHUNK), [""; 0]);
}

#[test]
fn chunk_of_an_abandoned_file_is_not_acknowledged() {
    let mut follower = Lone::follower();
    begin_reception(&mut follower);
    let snapshot = begin_reception(&mut follower);
    for (reception, reports) in [(1, 0), (2, 1)] {
        follower.call(|node| node.files.chunk_write_done(snapshot, reception, Ok(CHUNK), &mut lend!(node)));
        assert_eq!(follower.node.out.inbox.len(), reports);
    }
}

#[test]
fn dropping_a_snapshot_removes_its_file_and_ends_only_its_own_reception() {
    let mut follower = Lone::follower();
    let received = begin_reception(&mut follower);
    for (dropped, goes_on) in [(snapshot(7, 9).id, true), (received, false)] {
        assert_eq!(
            follower.call(|node| node.files.drop_incoming(dropped, &mut node.out)).jobs,
            ["remove file"]
        );
        assert_eq!(follower.node.files.transfers.receiving.is_some(), goes_on);
    }
}

#[test]
fn failed_reception_causes_a_warning_only_while_the_node_needs_that_snapshot() {
    let mut follower = Lone::follower();
    let applied = follower.node.replica().unwrap().applied().index;
    for (index, warnings) in [(applied + 1, 1), (applied, 0)] {
        let (id, error) = (snapshot(index, 9).id, DiskError::NoSpace(FileName::SpareSnapshot));
        follower.call(|node| node.files.chunk_write_done(id, 0, Err(error), &mut lend!(node)));
        assert_eq!(follower.node.warnings().iter().filter(|it| it.contains("cannot take")).count(), warnings);
    }
}

#[test]
fn snapshot_file_stays_pinned_until_its_follower_has_installed_it_or_is_gone() {
    let mut leader = Lone::leader();
    let (peer, sent) = (leader.peer, snapshot(2, 9));
    let endings: [fn(&mut Lone); 3] = [
        |it| it.node.files.transferred(it.peer, snapshot(2, 9).id, &mut lend!(it.node)),
        |it| it.node.files.unpin_all(&mut lend!(it.node)),
        |it| {
            it.step(Event::LinkClosed { link: it.link, error: None });
            it.node.files.unpin_absent(&mut lend!(it.node));
        },
    ];
    for end in endings {
        send(&mut leader, peer, sent.clone());
        leader.node.files.transferred(peer, snapshot(1, 9).id, &mut lend!(leader.node));
        leader.node.files.unpin_absent(&mut lend!(leader.node));
        assert_eq!(receivers(&leader), [peer]);
        end(&mut leader);
        assert_eq!(receivers(&leader), []);
    }
}

#[test]
fn installation_waits_for_the_job_that_loads_the_earlier_chunks() {
    let mut follower = Lone::follower();
    begin_reception(&mut follower);
    follower.call(|node| node.files.chunk_written(1, 8 * CHUNK, &mut lend!(node)));
    let output = follower
        .call(|node| node.files.install(snapshot(99, 100 * CHUNK), lend!(node).restorer(), &mut lend!(node)));
    assert_eq!(output.jobs, [""; 0]);
    assert_eq!(follower.finish_job("load on").jobs, ["install snapshot"]);
    assert!(follower.node.files.transfers.receiving.is_none());
}

#[test]
fn snapshot_that_the_log_never_uses_is_removed_once_a_later_one_is_durable() {
    let (mut only, unused) = (Lone::only(), snapshot(1, 9).id);
    let file = FileName::snapshot(unused.last);
    only.disk.perform(crate::storage::DiskOp::Create { file }).unwrap();
    only.node.files.keep_track(unused, &mut lend!(only.node));
    save(&mut only);
    assert!(only.disk.names().all(|it| it != file));
}

#[test]
fn snapshot_file_outlives_a_newer_one_until_its_follower_gets_that_instead() {
    let mut rig = Rig::leading(plain);
    let mut ids = Vec::new();
    for _ in 0..2 {
        rig.ask(write("a"));
        rig.step(Event::TakeSnapshot);
        ids.push(rig.node.status().raft.unwrap().snapshot.unwrap());
        let is_first_kept = |rig: &Rig| rig.disk.names().any(|it| it == FileName::snapshot(ids[0].last));
        assert!(is_first_kept(&rig));
        let newest = SnapshotMeta { id: ids[ids.len() - 1], ..snapshot(0, 9) };
        rig.with(|node| node.files.read_chunk(NodeId(2), 1, newest.into(), 0, 9, &mut lend!(node)));
        rig.step(Event::Wake);
        assert_eq!(is_first_kept(&rig), ids.len() == 1);
    }
}

#[test]
fn unreadable_snapshot_is_not_sent_any_more_and_is_damage_only_if_it_is_the_newest() {
    for is_newest in [false, true] {
        let mut only = Lone::only();
        let newest = save(&mut only);
        let id = if is_newest { newest } else { snapshot(1, 9).id };
        // The file of the newest snapshot has another length.
        only.call(|node| {
            node.files.check_snapshot(NodeId(2), SnapshotMeta { id, ..snapshot(0, 9) }, &mut lend!(node))
        });
        let job = only.run_job("check snapshot");
        only.call(|node| node.job_done(job));
        assert!(
            matches!(only.node.out.inbox[..], [replica::Event::SnapshotUnreadable { snapshot }] if snapshot == id)
        );
        assert_eq!(only.node.files.damaged_files().count(), usize::from(is_newest));
    }
}

/// A failed fsync may have dropped earlier chunks too.
#[test]
fn failed_fsync_abandons_the_received_file_with_the_chunks_that_are_under_way() {
    let mut follower = Lone::follower();
    let id = begin_reception(&mut follower);
    for outcome in [Err(DiskError::NotSynced(FileName::SpareSnapshot)), Ok(2 * CHUNK)] {
        follower.call(|node| node.files.chunk_write_done(id, 1, outcome, &mut lend!(node)));
    }
    assert!(matches!(follower.node.out.inbox[..], [replica::Event::SnapshotLost { .. }]));
}

#[test]
fn new_reception_hands_the_loader_of_the_last_one_to_the_driver() {
    let mut follower = Lone::follower();
    begin_reception(&mut follower);
    assert_eq!(
        follower
            .call(|node| node.files.write_chunk(snapshot(100, 9), 0, "other".into(), &mut lend!(node)))
            .discards,
        1
    );
}

#[test]
fn unusable_snapshot_is_reported_to_the_leader_and_to_the_operator() {
    let mut follower = Lone::follower();
    let error = LoadError::Corrupt { file: FileName::SpareSnapshot, what: "is torn" };
    let output = follower.call(|node| node.files.installed(snapshot(99, 9).id, Err(error), &mut lend!(node)));
    assert_eq!(
        (output.count_notes("could not use a snapshot"), follower.node.out.counters.snapshots_failed),
        (1, 1)
    );
    assert!(follower.node.files.snapshot_trouble(follower.node.scene()).unwrap().contains("is torn"));
    assert!(matches!(follower.node.out.inbox[..], [replica::Event::SnapshotFailed { .. }]));
}

#[test]
fn little_memory_needs_a_verification_first_only_if_the_state_is_in_memory() {
    for (has_database, job) in [(false, "verify snapshot"), (true, "install snapshot")] {
        let mut only = Lone::only();
        let mut budget = only.node.situation.memory_budget;
        budget.limit = Some(1 << 20);
        only.node.set_allowance(budget);
        if has_database {
            only.node.pretend_database(None);
        }
        assert_eq!(
            only.call(|node| node.files.install(
                snapshot(99, 1 << 20),
                lend!(node).restorer(),
                &mut lend!(node)
            ))
            .jobs,
            [job]
        );
    }
}
