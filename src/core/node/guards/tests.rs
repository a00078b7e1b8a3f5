//! Tests of the guards with one node, whose peers they play. `embedded/tests/` has those with several nodes.

use crate::codec::peer::PeerMessage;
use crate::internal::differing_peers;
use crate::node::Node;
use crate::node::tests::rig::{Rig, assert_says, disk, plain};
use crate::raft::{DiskId, Message, NodeId, Promise, SnapshotId, SnapshotMeta};
use crate::replica::{Request, Results};
use crate::storage::testing::MemoryDisk;
use crate::storage::{Identity, ReadPromises, ReadResults, WriteResults};

/// Lets node 2 report `term`, stores that, and returns the terms that the halves of the file have for its disk.
fn store_term(rig: &mut Rig, term: u64) -> Vec<u64> {
    rig.receive(2, &PeerMessage::Promised { disk: disk(2), promise: Promise::of_vote(term, NodeId(2)) });
    rig.with(|node| node.promises.publish_promises(&mut lend!(node)));
    let file = rig.disk.finish(ReadPromises::new()).take().unwrap();
    let records = file.open(&rig.node.situation.identity.unwrap()).into_iter().filter(|it| it.0 == disk(2));
    let mut terms = Vec::from_iter(records.map(|it| it.1.term));
    terms.sort_unstable();
    terms
}

#[test]
fn write_of_the_records_leaves_an_earlier_version_intact() {
    let mut rig = Rig::leading(plain);
    store_term(&mut rig, 7);
    assert_eq!(store_term(&mut rig, 8), [7, 8]);
    let mut rig = rig.restart(|_| {}, plain);
    rig.call(&rig.member(2));
    assert!(matches!(store_term(&mut rig, 9)[..], [7 | 8, 9]));
}

#[test]
fn former_sole_voter_is_not_halted_by_a_record_of_what_it_has_started_with() {
    let mut rig = Rig::empty(1, plain);
    rig.pass_until(Node::leads);
    let promise = rig.node.replica().unwrap().raft().promise();
    let mut rig = rig.restart(|_| {}, plain);
    rig.with(|node| node.promises.check_promise(NodeId(2), (disk(2), 1), disk(1), promise, &mut lend!(node)));
    assert!(!rig.node.promises.is_halting() && rig.halted.is_none());
}

#[test]
fn member_halts_if_a_peer_has_a_record_of_entries_that_it_lacks() {
    let mut rig = Rig::following(plain);
    rig.receive(3, &PeerMessage::Promised { disk: disk(1), promise: Promise::of_log(99) });
    assert_says(&rig.halted, "had the log up to index 99");
}

#[test]
fn follower_halts_if_a_snapshot_ends_with_another_entry_of_the_same_term_and_index() {
    let mut rig = Rig::following(plain);
    let replica = rig.node.replica().unwrap();
    let (last, configuration) = (replica.applied(), replica.raft().configuration().clone());
    let mut stamp = replica.raft().stamp_of(last).unwrap();
    stamp.unix_ms += 1;
    let snapshot =
        Box::new(SnapshotMeta { id: SnapshotId { last, checksum: 7 }, len: 9, stamp, configuration });
    let chunk =
        Message::SnapshotChunk { term: rig.node.situation.term, snapshot, offset: 0, data: "a".into() };
    rig.receive(2, &PeerMessage::Raft(chunk));
    assert_says(&rig.halted, "TermUsedTwice");
}

#[test]
fn digest_of_a_peer_counts_only_while_its_link_is_open() {
    for hangs_up in [false, true] {
        let mut rig = Rig::following(plain);
        let claim = PeerMessage::Digest { index: rig.node.replica().unwrap().applied().index, digest: 7 };
        rig.receive(3, &claim);
        if hangs_up {
            rig.hang_up(3);
        }
        rig.receive(2, &claim);
        assert_eq!(rig.halted.is_none(), hangs_up);
    }
}

#[test]
fn leader_records_what_a_follower_has_acknowledged_when_its_link_ends() {
    let mut rig = Rig::leading(plain);
    rig.ask(Request::Write("a".into()));
    rig.hang_up(3);
    assert_eq!(rig.node.promises.held_by(disk(3)), Some(rig.node.replica().unwrap().applied().index));
}

/// A node ignores a file that it cannot read, so no other test would notice a renamed field.
#[test]
fn file_of_results_keeps_the_bytes_of_release_0_1_9() {
    let results = b"\xa3\x65state\x82\x09\xa4\x67content\x01\x65order\x02\x65lists\x03\x64work\x04\
        \x67replies\x81\x82\xa2\x65after\x09\x64last\x0c\x05\x67changed\xa2\x65after\x06\x64last\x07";
    let mut again = Vec::new();
    ciborium::into_writer(&ciborium::from_reader::<Results, _>(&results[..]).unwrap(), &mut again).unwrap();
    // The hashes of replies are not kept, but release 0.2.0 needs their list.
    let without_replies = b"\xa3\x65state\x82\x09\xa4\x67content\x01\x65order\x02\x65lists\x03\x64work\x04\
        \x67replies\x80\x67changed\xa2\x65after\x06\x64last\x07";
    assert_eq!(again, without_replies);

    let content = [&b"\xa2\x67results"[..], results, b"\x6bdifferences\x81\x82\x02\x08"].concat();
    let identity = Identity { node: NodeId(1), disk: DiskId(2), cluster: Some(3), boots: 1, name: None };
    let mut disk = MemoryDisk::default();
    disk.finish(WriteResults::new(&identity, 1, content.into())).take().unwrap();
    let file = disk.finish(ReadResults::default()).0;
    assert_eq!((file.len(), xxhash_rust::xxh3::xxh3_64(&file)), (16 << 10, 9_344_846_178_472_133_743));
    assert_eq!(differing_peers(file, &identity), [NodeId(2)]);
}
