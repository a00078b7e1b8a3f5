//! Tests of single transitions of the guards against rolled-back and copied directories.

use super::*;
use crate::node::Actions;
use crate::raft::{DiskId, Promise};
use crate::storage::DiskError;

const PEER: NodeId = NodeId(2);

/// Returns the disk of node 2, and the link to it.
fn peer(node: &Node<Tape>) -> (DiskId, LinkId) {
    (node.links.incarnation(PEER).unwrap().disk, node.links.link_of(PEER).unwrap())
}

/// Lets a `witness` say that the disk has held all that it holds now, which is more than at the start.
fn is_fenced_by(node: &mut Node<Tape>, witness: (DiskId, LinkId)) -> bool {
    let (disk, promise) = (node.identity.unwrap().disk, node.replica().unwrap().raft().promise());
    node.check_promise(NodeId(9), witness, disk, promise, &mut Actions::new());
    node.promises.is_halting() || node.fault.is_some()
}

#[test]
fn only_a_former_sole_voter_compares_the_record_on_a_first_link_with_its_start() {
    for (size, link, is_fenced) in [(1, 5, true), (1, 6, false), (2, 5, false)] {
        let node = &mut Hosts::of(size)[1].node;
        for link in [5, 6] {
            node.exchange_promises(NodeId(9), (DiskId(9), link), &mut Actions::new());
        }
        assert_eq!(is_fenced_by(node, (DiskId(9), link)), is_fenced, "{size} {link}");
    }
}

#[test]
fn disk_beyond_the_limit_of_first_links_counts_as_met_before() {
    let node = &mut Hosts::of(1)[1].node;
    for disk in 0..=1024 {
        node.exchange_promises(NodeId(9), (DiskId(disk), 5), &mut Actions::new());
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
    node.exchange_promises(NodeId(9), (DiskId(9), 5), &mut Actions::new());
    assert_eq!([peer(node).0, DiskId(9)].map(|it| node.promises.may_have_forgotten(it)), [false, true]);
}

#[test]
fn leader_records_the_vote_and_the_committed_entries_of_a_peer_and_returns_that_record() {
    let mut hosts = Hosts::of(2);
    assert_eq!(hosts.call(1, Call::Write("a".into())), reply("1"));
    let (held, node, mut out) = (hosts[1].applied(), &mut hosts[1].node, Actions::new());
    let (disk, link) = peer(node);
    node.record_vote(PEER, 9);
    node.record_match(PEER);
    node.return_promise(link, PEER, &mut out);
    let promise = Promise { term: 9, vote: Some(NodeId(1)), held };
    assert_eq!(messages(out), [PeerMessage::Promised { disk, promise }]);
}

#[test]
fn member_is_believed_only_about_its_own_disk() {
    let node = &mut Hosts::of(2)[1].node;
    let (own, link) = peer(node);
    for (disk, held) in [(own, Some(99)), (DiskId(9), None)] {
        node.promise_received(PEER, link, disk, Promise::of_log(99), &mut Actions::new());
        assert_eq!(node.promises.held_by(disk), held);
    }
    // Another disk with the member's id is not believed at all.
    let mut stranger = node.links.incarnation(PEER).unwrap();
    stranger.disk = DiskId(9);
    node.links.set_incarnation(PEER, stranger);
    node.promise_received(PEER, link, DiskId(9), Promise::of_log(99), &mut Actions::new());
    assert_eq!(node.promises.held_by(DiskId(9)), None);
    node.record_vote(PEER, 9);
    node.publish_promises(&mut Actions::new());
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
    hosts.run_until(|hosts| hosts[3].node.links.link_of(PEER).is_some());
    let node = &mut hosts[3].node;
    let (disk, link) = peer(node);
    for term in [0, 1] {
        node.promise_received(PEER, link, disk, Promise { term, ..Promise::default() }, &mut Actions::new());
        assert_eq!(node.founding().is_joining(), term == 1);
    }
}

#[test]
fn failed_write_of_the_records_is_repeated_and_a_rollback_is_stored_before_the_halt() {
    let (node, out) = (&mut Hosts::of(2)[1].node, &mut Actions::new());
    node.record_vote(PEER, 9);
    for written in [Err(DiskError::Io(None, 5)), Ok(())] {
        node.publish_promises(out);
        assert!(node.promises.is_writing());
        node.promises_written(written, out);
        assert!(!node.promises.is_writing());
    }
    node.check_promise(PEER, peer(node), node.identity.unwrap().disk, Promise::of_log(99), out);
    assert!(node.promises.is_writing() && node.promises.is_halting() && node.fault.is_none());
}

#[test]
fn leader_sends_the_stamp_of_the_entry_before_an_append() {
    let (node, mut out) = (&mut Hosts::of(2)[1].node, Actions::new());
    let at = node.replica().unwrap().applied();
    let stamp = node.replica().unwrap().raft().stamp_of(at).unwrap();
    node.send_stamp(PEER, at.term, at, &mut out);
    assert_eq!(messages(out), [PeerMessage::Stamped { at, stamp }]);
}

#[test]
fn latest_process_on_a_known_disk_waits_a_second_for_the_answer_to_its_own_ping() {
    let mut hosts = Hosts::of(2);
    let links = [(); 2].map(|()| hosts[1].accept().unwrap());
    links.into_iter().for_each(|link| hosts[1].connected(link));
    hosts.step(1);
    let facts = hosts[2].node.facts().unwrap();
    let node = &mut hosts[1].node;
    let mut copy = node.links.incarnation(PEER).unwrap();
    copy.announcement.process = 7;
    for (link, replaced) in [(links[0], vec![]), (links[1], vec![links[0]])] {
        let mut out = Actions::new();
        assert!(node.probe_predecessor(link, &facts, copy, &mut out));
        let closed = |it: &_| if let node::Action::CloseLink { link } = it { Some(*link) } else { None };
        assert_eq!(Vec::from_iter(out.iter().filter_map(closed)), replaced);
        assert_eq!(messages(out), [PeerMessage::Ping(link)]);
    }
    node.predecessor_answered(PEER, links[0], &mut Actions::new());
    let until = node.now.mono + 1_000_000;
    for (now, wake_at) in [(until - 1, Some(until)), (until, None)] {
        node.now.mono = now;
        node.resolve_duplicates(&mut Actions::new());
        assert_eq!(node.duplicates.wake_at(), wake_at);
    }
    assert_eq!(peer(node).1, links[1]);
}

#[test]
fn new_process_waits_for_no_predecessor_with_another_disk() {
    let mut hosts = Hosts::of(2);
    let facts = hosts[2].node.facts().unwrap();
    let node = &mut hosts[1].node;
    let mut newcomer = node.links.incarnation(PEER).unwrap();
    newcomer.disk = DiskId(9);
    newcomer.announcement.process = 7;
    assert!(!node.probe_predecessor(9, &facts, newcomer, &mut Actions::new()));
}

#[test]
fn unreadable_file_of_records_causes_only_a_warning() {
    let (node, mut out) = (&mut Hosts::of(1)[1].node, Actions::new());
    node.promises_read(Err(DiskError::Io(None, 5)), &mut out);
    assert!(matches!(out.iter().as_slice(), [node::Action::Warn(_)]));
    assert!(node.promises.is_open() && node.fault.is_none());
}

#[test]
fn leader_records_no_entry_of_a_peer_that_is_not_committed() {
    let mut hosts = Hosts::of(4);
    hosts.muted.extend([3, 4]);
    hosts[1].call(1, Call::Write("a".into()));
    hosts.run_for(10_000);
    let (commit, node) = (hosts[1].applied(), &mut hosts[1].node);
    node.record_match(PEER);
    assert_eq!(node.promises.held_by(peer(node).0), Some(commit));
}

#[test]
fn node_announces_new_entries_once_and_writes_its_records_one_at_a_time() {
    let mut hosts = Hosts::of(2);
    assert_eq!(hosts.call(1, Call::Write("a".into())), reply("1"));
    let node = &mut hosts[1].node;
    for (term, count) in [(8, 1), (9, 0)] {
        let mut out = Actions::new();
        node.record_vote(PEER, term);
        node.publish_promises(&mut out);
        assert_eq!((jobs_and_warnings(&out).0, messages(out).len()), (count, count));
    }
    let mut out = Actions::new();
    node.promises_written(Err(DiskError::Io(None, 5)), &mut out);
    assert_eq!(jobs_and_warnings(&out), (0, 1));
}
