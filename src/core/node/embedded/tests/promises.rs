//! Tests of single transitions of the guards against rolled-back and copied directories.

use bytes::Bytes;

use super::*;
use crate::raft::{DiskId, Promise};
use crate::storage::DiskError;

const PEER: NodeId = NodeId(2);

/// Returns the disk of node 2, and the link to it.
fn peer(node: &Node<Tape>) -> (DiskId, LinkId) {
    (node.network.links.incarnation(PEER).unwrap().disk, node.network.links.link_of(PEER).unwrap())
}

/// Lets a `witness` say that the disk has held all that it holds now, which is more than at the start.
fn is_fenced_by(node: &mut Node<Tape>, witness: (DiskId, LinkId)) -> bool {
    let (disk, promise) = (node.situation.identity.unwrap().disk, node.replica().unwrap().raft().promise());
    node.promises.check_promise(NodeId(9), witness, disk, promise, &mut lend!(node));
    node.promises.is_halting() || node.out.fault().is_some()
}

#[test]
fn only_a_former_sole_voter_compares_the_record_on_a_first_link_with_its_start() {
    for (size, link, is_fenced) in [(1, 5, true), (1, 6, false), (2, 5, false)] {
        let node = &mut Hosts::of(size)[1].node;
        for link in [5, 6] {
            node.promises.exchange_promises(NodeId(9), (DiskId(9), link), &mut lend!(node));
        }
        assert_eq!(is_fenced_by(node, (DiskId(9), link)), is_fenced, "{size} {link}");
    }
}

#[test]
fn disk_beyond_the_limit_of_first_links_counts_as_met_before() {
    let node = &mut Hosts::of(1)[1].node;
    for disk in 0..=1024 {
        node.promises.exchange_promises(NodeId(9), (DiskId(disk), 5), &mut lend!(node));
    }
    assert_eq!([1024, 1023].map(|disk| is_fenced_by(node, (DiskId(disk), 5))), [false, true]);
}

#[test]
fn only_a_former_sole_voter_may_have_forgotten_a_disk_that_it_has_not_met_as_a_member() {
    assert!(!Hosts::of(2)[1].node.promises.may_have_forgotten(DiskId(9)));
    let mut hosts = Hosts::of(1);
    hosts.start(founder(2, 1), MemoryDisk::default());
    hosts[1].add_learner(1, PEER, address(2));
    hosts.run_until(|hosts| hosts[2].applied() > 0);
    let node = &mut hosts[1].node;
    node.promises.exchange_promises(NodeId(9), (DiskId(9), 5), &mut lend!(node));
    assert_eq!([peer(node).0, DiskId(9)].map(|it| node.promises.may_have_forgotten(it)), [false, true]);
}

#[test]
fn leader_records_the_vote_and_the_committed_entries_of_a_peer_and_returns_that_record() {
    let mut hosts = Hosts::of(2);
    assert_eq!(hosts.call(1, Call::Write("a".into())), reply("1"));
    let (held, node) = (hosts[1].applied(), &mut hosts[1].node);
    let (disk, link) = peer(node);
    node.promises.record_vote(PEER, 9, lend!(node).scene());
    node.promises.record_match(PEER, lend!(node).scene());
    node.promises.return_promise(link, PEER, &mut lend!(node));
    let promise = Promise { term: 9, vote: Some(NodeId(1)), held };
    assert_eq!(messages(node.take_actions()), [PeerMessage::Promised { disk, promise }]);
}

#[test]
fn member_is_believed_only_about_its_own_disk() {
    let node = &mut Hosts::of(2)[1].node;
    let (own, link) = peer(node);
    for (disk, held) in [(own, Some(99)), (DiskId(9), None)] {
        node.promises.promise_received(PEER, link, disk, Promise::of_log(99), &mut lend!(node));
        assert_eq!(node.promises.held_by(disk), held);
    }
    // Another disk with the member's id is not believed at all.
    let mut stranger = node.network.links.incarnation(PEER).unwrap();
    stranger.disk = DiskId(9);
    node.network.links.set_incarnation(PEER, stranger);
    node.promises.promise_received(PEER, link, DiskId(9), Promise::of_log(99), &mut lend!(node));
    assert_eq!(node.promises.held_by(DiskId(9)), None);
    node.promises.record_vote(PEER, 9, lend!(node).scene());
    node.promises.publish_promises(&mut lend!(node));
    assert_eq!(node.promises.held_by(DiskId(9)), None, "only the records of members are kept");
}

#[test]
fn empty_founder_gives_up_founding_once_a_peer_has_had_a_term() {
    let mut hosts = Hosts::of(1);
    hosts.crash(1);
    for id in [2, 3] {
        hosts.start(founder(id, 3), MemoryDisk::default());
    }
    assert!(!hosts[3].node.promises.is_open());
    hosts.run_until(|hosts| hosts[3].node.network.links.link_of(PEER).is_some());
    let node = &mut hosts[3].node;
    let (disk, link) = peer(node);
    for term in [0, 1] {
        let message = PeerMessage::Promised { disk, promise: Promise { term, ..Promise::default() } };
        node.peer_message(PEER, link, message, Bytes::new());
        assert_eq!(node.belonging.founding().is_joining(), term == 1);
    }
}

#[test]
fn failed_write_of_the_records_is_repeated_and_a_rollback_is_stored_before_the_halt() {
    let node = &mut Hosts::of(2)[1].node;
    node.promises.record_vote(PEER, 9, lend!(node).scene());
    for written in [Err(DiskError::Io(None, 5)), Ok(())] {
        node.promises.publish_promises(&mut lend!(node));
        assert!(node.promises.is_writing());
        node.promises.promises_written(written, &mut node.out);
        assert!(!node.promises.is_writing());
    }
    node.promises.check_promise(
        PEER,
        peer(node),
        node.situation.identity.unwrap().disk,
        Promise::of_log(99),
        &mut lend!(node),
    );
    assert!(node.promises.is_writing() && node.promises.is_halting() && node.out.fault().is_none());
}

#[test]
fn leader_sends_the_stamp_of_the_entry_before_an_append() {
    let node = &mut Hosts::of(2)[1].node;
    let at = node.replica().unwrap().applied();
    let stamp = node.replica().unwrap().raft().stamp_of(at).unwrap();
    node.promises.send_stamp(PEER, at, &mut lend!(node));
    assert_eq!(messages(node.take_actions()), [PeerMessage::Stamped { at, stamp }]);
}

#[test]
fn latest_process_on_a_known_disk_waits_a_second_for_the_answer_to_its_own_ping() {
    let mut hosts = Hosts::of(2);
    let links = [(); 2].map(|()| hosts[1].accept().unwrap());
    links.into_iter().for_each(|link| hosts[1].connected(link));
    hosts.step(1);
    let facts = hosts[2].node.facts().unwrap();
    let node = &mut hosts[1].node;
    let mut copy = node.network.links.incarnation(PEER).unwrap();
    copy.announcement.process = 7;
    for (link, replaced) in [(links[0], vec![]), (links[1], vec![links[0]])] {
        node.take_actions();
        node.check_process(link, &facts, copy);
        let closed = |it: &_| if let node::Action::CloseLink { link } = it { Some(*link) } else { None };
        let sent = node.take_actions();
        assert_eq!(Vec::from_iter(sent.iter().filter_map(closed)), replaced);
        assert_eq!(messages(sent), [PeerMessage::Ping(link)]);
    }
    assert!(node.duplicates.predecessor_answered(PEER, links[0], &node.network.links).is_none());
    let until = node.situation.now.mono + 1_000_000;
    for (now, wake_at) in [(until - 1, Some(until)), (until, None)] {
        node.situation.now.mono = now;
        node.resolve_duplicates();
        assert_eq!(node.duplicates.wake_at(), wake_at);
    }
    assert_eq!(peer(node).1, links[1]);
}

#[test]
fn new_process_waits_for_no_predecessor_with_another_disk() {
    let mut hosts = Hosts::of(2);
    let facts = hosts[2].node.facts().unwrap();
    let node = &mut hosts[1].node;
    let mut newcomer = node.network.links.incarnation(PEER).unwrap();
    newcomer.disk = DiskId(9);
    newcomer.announcement.process = 7;
    assert!(node.duplicates.probe_predecessor(9, &facts, newcomer, &node.network.links, 0).is_none());
}

#[test]
fn unreadable_file_of_records_causes_only_a_warning() {
    let node = &mut Hosts::of(1)[1].node;
    node.promises.promises_read(Err(DiskError::Io(None, 5)), &mut node.out);
    assert!(matches!(node.take_actions().iter().as_slice(), [node::Action::Warn(_)]));
    assert!(node.promises.is_open() && node.out.fault().is_none());
}

#[test]
fn leader_records_no_entry_of_a_peer_that_is_not_committed() {
    let mut hosts = Hosts::of(4);
    hosts.muted.extend([3, 4]);
    hosts[1].call(1, Call::Write("a".into()));
    hosts.run_for(10_000);
    let (commit, node) = (hosts[1].applied(), &mut hosts[1].node);
    node.promises.record_match(PEER, lend!(node).scene());
    assert_eq!(node.promises.held_by(peer(node).0), Some(commit));
}

#[test]
fn node_announces_new_entries_once_and_writes_its_records_one_at_a_time() {
    let mut hosts = Hosts::of(2);
    assert_eq!(hosts.call(1, Call::Write("a".into())), reply("1"));
    let node = &mut hosts[1].node;
    for (term, count) in [(8, 1), (9, 0)] {
        node.take_actions();
        node.promises.record_vote(PEER, term, lend!(node).scene());
        node.promises.publish_promises(&mut lend!(node));
        let sent = node.take_actions();
        assert_eq!((jobs_and_warnings(&sent).0, messages(sent).len()), (count, count));
    }
    node.take_actions();
    node.promises.promises_written(Err(DiskError::Io(None, 5)), &mut node.out);
    assert_eq!(jobs_and_warnings(&node.take_actions()), (0, 1));
}
