//! Tests of the table of connections: dialling, backoff and handshakes.

use super::dials::{BACKOFF_MAX, LOWER_ID_DELAY};
use super::*;

fn links(own: u64, others: &[u64]) -> Links {
    let mut links = Links::new(NodeId(own), BTreeMap::new(), Rng::new(1));
    links.set_peers(others.iter().map(|id| (NodeId(*id), "h:1")), &BTreeMap::new(), None, 0);
    links
}

fn dialled(links: &mut Links, now: Micros) -> Vec<u64> {
    links.due(now).into_iter().map(|(id, _)| id.0).collect()
}

#[test]
fn node_delays_connecting_to_peers_with_higher_ids() {
    assert_eq!(dialled(&mut links(2, &[1, 2, 3]), 0), [1]);
    let mut lowest = links(1, &[2, 3]);
    assert_eq!(dialled(&mut lowest, LOWER_ID_DELAY - 1), []);
    assert_eq!(dialled(&mut lowest, LOWER_ID_DELAY), [2, 3]);
}

#[test]
fn node_limits_the_number_of_connections_from_non_members() {
    let mut links = links(1, &[2]);
    assert!((10..10 + MAX_GUESTS as u64).all(|id| links.admit_guest(NodeId(id))));
    assert!(!links.admit_guest(NodeId(99)) && links.admit_guest(NodeId(2)));
    assert!(links.opened(7, None, 0));
    links.establish(7, NodeId(10));
    assert_eq!(
        links.set_peers([(NodeId(3), "h:1")].into_iter(), &BTreeMap::new(), None, 0),
        [],
        "guests stay"
    );
    assert_eq!(links.peer_of(7), Some(NodeId(10)));
    assert_eq!(links.closed(7, 0), Some(NodeId(10)));
    assert!(!links.peers().any(|id| id == NodeId(10)));
}

#[test]
fn failed_dial_is_retried_with_exponential_backoff() {
    let mut links = links(2, &[1]);
    let mut now = 0;
    let mut waits = Vec::new();
    for _ in 0..8 {
        assert_eq!(dialled(&mut links, now), [1]);
        assert_eq!(dialled(&mut links, now + 10_000_000), [], "one dial at a time");
        links.dial_failed(NodeId(1), now);
        let at = links.wake_at().expect("it is tried again");
        waits.push(at - now);
        now = at;
    }
    assert!((BACKOFF_MIN / 2..=BACKOFF_MIN).contains(&waits[0]), "{waits:?}");
    assert!((BACKOFF_MAX / 2..=BACKOFF_MAX).contains(&waits[7]), "{waits:?}");
    assert!(links.opened(9, None, now));
}

#[test]
fn dial_falls_back_to_the_configured_address() {
    let configured = BTreeMap::from([(NodeId(1), "new:1".into())]);
    let mut links = Links::new(NodeId(3), configured, Rng::new(1));
    links.set_peers([(NodeId(1), "old:1"), (NodeId(2), "h:2")].into_iter(), &BTreeMap::new(), None, 0);
    let mut looked = Vec::new();
    for _ in 0..4 {
        let now = links.wake_at().expect("it is tried again");
        looked.extend(links.due(now).into_iter().filter(|(id, _)| *id == NodeId(1)));
        links.dial_failed(NodeId(1), now);
        links.dial_failed(NodeId(2), now);
    }
    let addresses: Vec<&str> = looked.iter().map(|(_, address)| address.as_str()).collect();
    assert_eq!(addresses[..2], ["old:1", "new:1"]);
}

#[test]
fn redial_now_dials_immediately_and_resets_the_backoff() {
    let mut links = links(2, &[1]);
    for _ in 0..8 {
        let now = links.wake_at().expect("it is tried again");
        links.due(now);
        links.dial_failed(NodeId(1), now);
    }
    links.redial_now(7);
    assert_eq!(dialled(&mut links, 7), [1]);
    links.dial_failed(NodeId(1), 7);
    assert!(links.wake_at().is_some_and(|at| at <= 7 + BACKOFF_MIN));
}

#[test]
fn handshake_resets_the_backoff_and_replaces_the_older_connection() {
    let mut links = links(2, &[1]);
    dialled(&mut links, 0);
    assert!(links.opened(5, Some(NodeId(1)), 0));
    assert_eq!(links.peer_of(5), None);
    assert_eq!(links.establish(5, NodeId(1)), None);
    assert!(links.opened(6, None, 0));
    assert_eq!(links.establish(6, NodeId(1)), Some(5));
    assert_eq!((links.link_of(NodeId(1)), links.stage(5)), (Some(6), None));
    assert_eq!(links.closed(5, 0), None);
    assert_eq!(links.closed(6, 0), Some(NodeId(1)));
    assert!(links.wake_at().is_some_and(|at| at <= BACKOFF_MIN));
}

#[test]
fn pending_inbound_handshakes_are_limited_and_time_out() {
    let mut links = links(1, &[2]);
    assert!((0..MAX_UNIDENTIFIED as u64).all(|link| links.opened(link, None, 0)));
    assert!(!links.opened(99, None, 0));
    assert_eq!(links.wake_at(), Some(LOWER_ID_DELAY));
    assert_eq!(links.overdue(HANDSHAKE_TIMEOUT).len(), MAX_UNIDENTIFIED);
}

#[test]
fn connection_to_a_removed_member_is_closed() {
    let mut links = links(1, &[2, 3]);
    assert!(links.opened(7, None, 0));
    links.establish(7, NodeId(2));
    assert_eq!(links.set_peers([(NodeId(3), "h:1")].into_iter(), &BTreeMap::new(), None, 0), [7]);
    assert_eq!(links.peer_of(7), None);
    assert!(!links.opened(8, Some(NodeId(2)), 0), "nobody dialled that");
}

/// Regression test: when the leader was removed, the target of its leadership transfer closed the
/// connection on which the transfer request was about to arrive.
#[test]
fn connection_to_a_removed_leader_stays_open_while_it_leads() {
    let mut links = links(1, &[2, 3]);
    assert!(links.opened(7, None, 0));
    links.establish(7, NodeId(2));
    let members = || [(NodeId(3), "h:1")].into_iter();
    assert_eq!(links.set_peers(members(), &BTreeMap::new(), Some(NodeId(2)), 0), []);
    assert_eq!(links.peer_of(7), Some(NodeId(2)));
    assert_eq!(links.set_peers(members(), &BTreeMap::new(), None, 0), [7]);
}

/// Lets the next dial to node 1 fail, and returns its address.
fn fail_next_dial(links: &mut Links) -> String {
    let now = links.wake_at().expect("it is tried again");
    links.due(now);
    links.dial_failed(NodeId(1), now).expect("it was dialled")
}

#[test]
fn new_announced_address_is_dialled_at_once_and_then_takes_turns_with_the_stored_one() {
    let mut links = links(2, &[1]);
    assert_eq!(fail_next_dial(&mut links), "h:1");
    let later = links.wake_at();
    links.announce(NodeId(1), "h:1", 5);
    assert_eq!(links.wake_at(), later, "the stored address is not new");
    links.announce(NodeId(1), "new:1", 5);
    assert_eq!((links.wake_at(), links.is_dialling(NodeId(1))), (Some(5), true));
    assert_eq!(fail_next_dial(&mut links), "new:1");
    links.announce(NodeId(1), "new:1", 5);
    assert!(!links.is_dialling(NodeId(1)), "the announced address is not new any more");
    assert_eq!([(); 3].map(|()| fail_next_dial(&mut links)), ["h:1", "new:1", "h:1"]);
    assert_eq!(["h:1", "new:1", "other:1"].map(|it| links.knows_address(NodeId(1), it)), [true, true, false]);
}

#[test]
fn address_that_is_asked_for_during_a_dial_is_dialled_as_soon_as_that_has_failed() {
    let mut links = links(2, &[1]);
    dialled(&mut links, 0);
    links.dial_at(NodeId(1), "new:1", 0);
    assert_eq!(links.due(0), []);
    links.dial_failed(NodeId(1), 7);
    assert_eq!(links.due(7), [(NodeId(1), "new:1".into())]);
}

#[test]
fn connected_peer_is_not_dialled_again_after_an_announcement_or_a_failed_check() {
    let mut links = links(2, &[1]);
    assert!(links.opened(5, None, 0));
    links.establish(5, NodeId(1));
    links.announce(NodeId(1), "new:1", 0);
    assert_eq!(links.wake_at(), None);
    links.dial_at(NodeId(1), "other:1", 0);
    assert_eq!(links.due(0), [(NodeId(1), "other:1".into())]);
    links.dial_at(NodeId(1), "third:1", 0);
    links.dial_failed(NodeId(1), 0);
    assert_eq!((links.wake_at(), links.is_dialling(NodeId(1))), (None, false));
}

#[test]
fn best_address_is_the_one_that_has_answered_or_else_the_announced_or_the_stored_one() {
    let mut links = links(2, &[1]);
    links.admit_guest(NodeId(9));
    assert_eq!([1, 9].map(|id| links.best_address(NodeId(id))), [Some("h:1"), None]);
    links.announce(NodeId(1), "new:1", 0);
    assert_eq!(links.best_address(NodeId(1)), Some("new:1"));
    links.due(0);
    links.redirect(NodeId(1), "found:1");
    assert!(links.opened(5, Some(NodeId(1)), 0));
    links.establish(5, NodeId(1));
    assert_eq!(links.best_address(NodeId(1)), Some("found:1"));
}

#[test]
fn incoming_link_with_the_id_of_a_closed_dial_proves_no_address() {
    let mut links = links(2, &[1]);
    dialled(&mut links, 0);
    assert!(links.opened(5, Some(NodeId(1)), 0));
    assert_eq!(links.dialled_address(5), Some("h:1"));
    links.mark_answered(5);
    assert!(matches!(links.stage(5), Some(Stage::Dialled { is_answered: true, .. })));
    links.closed(5, 0);
    assert!(links.opened(5, None, 0));
    assert!(!links.hold_applicant(5));
    assert_eq!(links.dialled_address(5), None);
}

#[test]
fn contact_is_dialled_without_a_delay_but_is_no_member() {
    let mut links = links(1, &[2]);
    let contacts = BTreeMap::from([(NodeId(2), "other:2".into()), (NodeId(4), "h:4".into())]);
    links.set_peers([(NodeId(2), "h:1")].into_iter(), &contacts, None, 0);
    assert_eq!(dialled(&mut links, 0), [4]);
    links.dial_failed(NodeId(4), 0);
    assert_eq!(dialled(&mut links, BACKOFF_MIN), [4]);
    assert!(links.members().eq([NodeId(2)]));
    assert_eq!(links.address_of(NodeId(2)), Some("h:1"));
}

#[test]
fn link_stays_open_for_the_record_of_a_rejected_peer_and_holds_up_no_dial() {
    let mut links = links(2, &[1]);
    dialled(&mut links, 0);
    assert!(links.opened(5, Some(NodeId(1)), 0) && links.opened(6, None, 0));
    let (node, disk) = (NodeId(1), DiskId(1));
    let facts = Facts { node, disk, cluster: Some(7), boots: 1, last: 0, founders: 0, complete: true };
    assert_eq!([5, 6, 7].map(|link| links.await_witness(link, &facts, 0)), [true, true, false]);
    let rejected = Stage::Rejected { peer: node, witness: disk, until: HANDSHAKE_TIMEOUT };
    assert_eq!([5, 6].map(|link| links.stage(link)), [Some(rejected); 2]);
    assert_eq!(dialled(&mut links, BACKOFF_MIN), [1]);
}

#[test]
fn handshake_forgets_the_backoff_the_stamp_and_the_address_to_check() {
    let (mut links, peer) = (links(2, &[1]), NodeId(1));
    for _ in 0..4 {
        fail_next_dial(&mut links);
    }
    links.set_stamped_term(peer, Some(7));
    links.dial_at(peer, "other:1", 0);
    links.establish(5, peer);
    assert_eq!((links.route_to(peer).unwrap().stamped_term, links.is_dialling(peer)), (None, false));
    links.closed(5, 0);
    assert_eq!(links.due(BACKOFF_MIN), [(peer, "h:1".into())]);
    assert!(links.is_dialling(peer) && links.opened(6, Some(peer), BACKOFF_MIN));
}

#[test]
fn guest_becomes_a_member_and_a_connected_contact_becomes_a_guest() {
    let mut links = links(1, &[]);
    let set = |links: &mut Links, members: &[u64], contacts: &BTreeMap<NodeId, String>| {
        links.set_peers(members.iter().map(|id| (NodeId(*id), "h:1")), contacts, None, 0)
    };
    set(&mut links, &[], &[(NodeId(3), "h:3".into())].into());
    links.admit_guest(NodeId(2));
    links.establish(5, NodeId(3));
    assert_eq!(set(&mut links, &[2], &BTreeMap::new()), []);
    assert!(links.members().eq([NodeId(2)]));
}

#[test]
fn new_stored_address_gets_the_next_dial() {
    let mut links = Links::new(NodeId(2), [(NodeId(1), "listed:1".into())].into(), Rng::new(1));
    for address in ["old:1", "new:1"] {
        links.set_peers([(NodeId(1), address)].into_iter(), &BTreeMap::new(), None, 0);
        assert_eq!(fail_next_dial(&mut links), address);
    }
}

#[test]
fn node_that_seeks_its_cluster_dials_a_new_peer_with_a_higher_id_at_once() {
    let mut links = links(1, &[]);
    links.is_seeking = true;
    links.set_peers([(NodeId(2), "h:2")].into_iter(), &BTreeMap::new(), None, 0);
    assert_eq!(dialled(&mut links, 0), [2]);
}
