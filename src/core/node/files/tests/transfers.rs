//! Tests of single transitions in sending and receiving snapshots.

use super::*;

const CHUNK: u64 = 128 << 10;

/// Lets the leader read a chunk of `snapshot` for `peer`, and returns the jobs that it starts.
fn send(leader: &mut Lone, peer: NodeId, snapshot: SnapshotMeta) -> Vec<&'static str> {
    leader.call(|node, out| node.read_chunk(peer, 1, snapshot.into(), 0, CHUNK, out)).jobs
}

fn receivers(leader: &Lone) -> Vec<NodeId> {
    leader.node.transfers.sending.keys().copied().collect()
}

/// Begins another attempt to receive a snapshot of 100 chunks, and returns the id of that snapshot.
fn begin_reception(follower: &mut Lone) -> SnapshotId {
    let snapshot = snapshot(99, 100 * CHUNK);
    follower.call(|node, out| node.write_chunk(snapshot.clone(), 0, "no snapshot".into(), out));
    snapshot.id
}

#[test]
fn snapshot_file_is_read_and_pinned_only_for_connected_members() {
    let mut leader = Lone::leader();
    let peer = leader.peer;
    assert_eq!(send(&mut leader, NodeId(9), snapshot(2, 9)), [""; 0]);
    assert_eq!(send(&mut leader, peer, snapshot(2, 9)), ["read chunk"]);
    leader.node.unpin_former_peers(&[peer].into());
    assert_eq!(receivers(&leader), [peer]);
    leader.node.unpin_former_peers(&[].into());
    assert_eq!(receivers(&leader), []);
}

#[test]
fn full_disk_ends_the_transfers_of_all_snapshots_but_the_newest() {
    let mut leader = Lone::leader();
    let (older, newest) = (snapshot(1, 9), SnapshotMeta { id: save(&mut leader), ..snapshot(0, 9) });
    let peers = Vec::from_iter(leader.node.links.peers());
    send(&mut leader, peers[0], older.clone());
    send(&mut leader, peers[1], newest);
    leader.node.unpin_older();
    assert_eq!(receivers(&leader), [peers[1]]);
    let inbox = &leader.node.inbox[..];
    assert!(matches!(inbox, [replica::Event::SnapshotUnreadable { snapshot }] if *snapshot == older.id));
}

#[test]
fn refused_snapshot_is_checked_once_at_a_time_and_an_outdated_one_causes_no_warning() {
    let (mut only, old) = (Lone::only(), snapshot(1, 9));
    let check =
        |only: &mut Lone| only.call(|node, out| node.check_snapshot(NodeId(2), old.clone(), out)).jobs.len();
    assert_eq!([check(&mut only), check(&mut only)], [1, 0]);
    assert_eq!(only.call(|node, out| node.snapshot_checked(NodeId(2), old.id, Ok(()), out)).notes, [""; 0]);
    assert_eq!(check(&mut only), 1);
}

#[test]
fn chunks_are_loaded_eight_at_a_time_until_that_fails() {
    let mut follower = Lone::follower();
    begin_reception(&mut follower);
    let note =
        |follower: &mut Lone, written| follower.call(|node, out| node.chunk_written(1, written, out)).jobs;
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
        follower.call(|node, out| node.chunk_write_done(snapshot, reception, Ok(CHUNK), out));
        assert_eq!(follower.node.inbox.len(), reports);
    }
}

#[test]
fn dropping_a_snapshot_removes_its_file_and_ends_only_its_own_reception() {
    let mut follower = Lone::follower();
    let received = begin_reception(&mut follower);
    for (dropped, goes_on) in [(snapshot(7, 9).id, true), (received, false)] {
        assert_eq!(follower.call(|node, out| node.drop_incoming(dropped, out)).jobs, ["remove file"]);
        assert_eq!(follower.node.transfers.receiving.is_some(), goes_on);
    }
}

#[test]
fn failed_reception_causes_a_warning_only_while_the_node_needs_that_snapshot() {
    let mut follower = Lone::follower();
    let applied = follower.node.replica().unwrap().applied().index;
    for (index, warnings) in [(applied + 1, 1), (applied, 0)] {
        let (id, error) = (snapshot(index, 9).id, DiskError::NoSpace(FileName::SpareSnapshot));
        follower.call(|node, out| node.chunk_write_done(id, 0, Err(error), out));
        assert_eq!(follower.node.warnings().iter().filter(|it| it.contains("cannot take")).count(), warnings);
    }
}

#[test]
fn snapshot_file_stays_pinned_until_its_follower_has_installed_it_or_is_gone() {
    let mut leader = Lone::leader();
    let (peer, sent) = (leader.peer, snapshot(2, 9));
    let endings: [fn(&mut Lone); 3] = [
        |it| it.node.transferred(it.peer, snapshot(2, 9).id),
        |it| it.node.unpin_all(),
        |it| {
            it.step(Event::LinkClosed { link: it.link, error: None });
            it.node.unpin_absent();
        },
    ];
    for end in endings {
        send(&mut leader, peer, sent.clone());
        leader.node.transferred(peer, snapshot(1, 9).id);
        leader.node.unpin_absent();
        assert_eq!(receivers(&leader), [peer]);
        end(&mut leader);
        assert_eq!(receivers(&leader), []);
    }
}

#[test]
fn installation_waits_for_the_job_that_loads_the_earlier_chunks() {
    let mut follower = Lone::follower();
    begin_reception(&mut follower);
    follower.call(|node, out| node.chunk_written(1, 8 * CHUNK, out));
    let output = follower.call(|node, out| node.install(snapshot(99, 100 * CHUNK), node.restorer(), out));
    assert_eq!(output.jobs, [""; 0]);
    assert_eq!(follower.finish_job("load on").jobs, ["install snapshot"]);
    assert!(follower.node.transfers.receiving.is_none());
}

#[test]
fn snapshot_that_the_log_never_uses_is_removed_once_a_later_one_is_durable() {
    let (mut only, unused) = (Lone::only(), snapshot(1, 9).id);
    let file = FileName::snapshot(unused.last);
    only.disk.perform(crate::storage::DiskOp::Create { file }).unwrap();
    only.node.keep_track(unused);
    save(&mut only);
    assert!(only.disk.names().all(|it| it != file));
}
