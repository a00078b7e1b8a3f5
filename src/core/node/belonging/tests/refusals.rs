//! Tests of which refusals halt a node, or make it repair itself.

use super::super::refusals::{Consequence, Refusal};
use super::super::standing::LISTENING;
use super::*;
use crate::codec::peer::Severity;

const PATIENCE: u64 = 600_000;

/// A node, and the circumstances in which its peers refuse it. By default they are of its cluster, and answer at their
/// listed addresses.
struct Case {
    standing: Standing,
    /// `None` while the directory is empty.
    committed: Option<Configuration>,
    cluster: u128,
    change_card: fn(&mut Card),
    is_listed: bool,
    has_leader: bool,
    was_removed: bool,
    connected: Vec<NodeId>,
    now: u64,
}

impl Case {
    fn new(standing: Standing) -> Self {
        Self {
            committed: standing.cluster.map(|_| voters(&[1, 2, 3])),
            standing,
            cluster: OURS,
            change_card: |_| {},
            is_listed: true,
            has_leader: false,
            was_removed: false,
            connected: Vec::new(),
            now: 0,
        }
    }

    fn member() -> Self {
        Self::new(formed(settings(3)))
    }

    /// Returns an empty node that has chosen its cluster by the name.
    fn chosen(repairs: bool) -> Self {
        let mut standing = seeking(Settings { repairs, ..settings(3) });
        standing.miss("n3", 0);
        standing.hear(&card(&standing, 2, OURS), Some("n2"), 0);
        Self::new(standing)
    }

    fn refuse(&mut self, by: u64, severity: Severity) -> Consequence {
        let (mut card, address) = (card(&self.standing, by, self.cluster), addresses(by).peer);
        (self.change_card)(&mut card);
        let refusal = Refusal {
            card: &card,
            severity,
            dialled: Some(if self.is_listed { &address } else { "stored" }),
            peers: 2,
            connected: &self.connected,
            patience: PATIENCE,
        };
        let (has_leader, was_removed) = (self.has_leader, self.was_removed);
        let log = self.committed.as_ref().map(|it| Log { has_leader, was_removed, ..log(it) });
        self.standing.refused(&refusal, log.as_ref(), self.now)
    }

    /// Lets the `peers` refuse the node, and returns the consequence of one more refusal after `time`.
    fn insist(mut self, peers: &[u64], severity: Severity, time: u64) -> Consequence {
        for peer in peers {
            assert_eq!(self.refuse(*peer, severity), Consequence::None);
        }
        self.now += time;
        self.refuse(peers[0], severity)
    }
}

#[test]
fn member_halts_only_if_it_stays_alone_while_another_cluster_answers_at_most_listed_addresses() {
    let case = || Case { cluster: THEIRS, ..Case::member() };
    let insist = |case: Case| case.insist(&[2, 3], Severity::Identity, LISTENING);
    assert_eq!(insist(case()), Consequence::Fenced);
    assert_eq!(case().insist(&[2, 3], Severity::Identity, LISTENING - 1), Consequence::None);
    assert_eq!(case().insist(&[2], Severity::Identity, LISTENING), Consequence::None);
    assert_eq!(insist(Case { is_listed: false, ..case() }), Consequence::None);
    assert_eq!(insist(Case { has_leader: true, ..case() }), Consequence::None);
    let renamed = Case { change_card: |it| it.name = "bank".into(), ..case() };
    assert_eq!(insist(renamed), Consequence::None);
    assert_eq!(insist(Case { connected: vec![NodeId(4)], ..case() }), Consequence::None);
}

#[test]
fn only_its_own_cluster_halts_a_member_with_a_proof() {
    let renamed: fn(&mut Card) = |it| it.name = "bank".into();
    assert_eq!(Case::member().refuse(2, Severity::Proof), Consequence::Fenced);
    assert_eq!(Case { change_card: renamed, ..Case::member() }.refuse(2, Severity::Proof), Consequence::None);
    assert_eq!(Case { cluster: THEIRS, ..Case::member() }.refuse(2, Severity::Proof), Consequence::None);
}

#[test]
fn member_that_was_replaced_at_another_address_does_not_start_over() {
    let elsewhere: fn(&mut Card) = |it| it.stored = "elsewhere".into();
    let replace = |mut case: Case| case.refuse(2, Severity::Replaced(9));
    assert_eq!(replace(Case::member()), Consequence::Replaced);
    assert_eq!(replace(Case { change_card: elsewhere, ..Case::member() }), Consequence::Superseded);
}

#[test]
fn member_believes_its_removal_only_from_a_peer_that_has_committed_as_much() {
    let insist = |case: Case, index| case.insist(&[2], Severity::Stranger(index), PATIENCE);
    assert_eq!(insist(Case::member(), 9), Consequence::Removed);
    assert_eq!(insist(Case::member(), 8), Consequence::None);
    assert_eq!(insist(Case { connected: vec![NodeId(3)], ..Case::member() }, 9), Consequence::Removed);
    assert_eq!(
        insist(Case { connected: vec![NodeId(3), NodeId(4)], ..Case::member() }, 9),
        Consequence::None
    );
}

#[test]
fn node_outside_its_own_membership_halts_only_if_it_has_seen_its_removal_and_most_peers_agree() {
    for (was_removed, peers, consequence) in [
        (true, &[2, 3][..], Consequence::Removed),
        (true, &[2], Consequence::None),
        (false, &[2, 3], Consequence::None),
    ] {
        let case = Case { committed: Some(voters(&[2, 3])), was_removed, ..Case::member() };
        assert_eq!(case.insist(peers, Severity::Stranger(9), PATIENCE), consequence);
    }
}

#[test]
fn peer_that_refuses_only_for_the_moment_withdraws_its_doubt_of_the_identity() {
    let mut case = Case::chosen(false);
    assert_eq!(case.refuse(2, Severity::Replaced(9)), Consequence::None);
    assert_eq!(case.refuse(2, Severity::Retry), Consequence::None);
    assert_eq!(case.refuse(3, Severity::Replaced(9)), Consequence::None);
    assert_eq!(case.refuse(2, Severity::Replaced(9)), Consequence::Fenced);
}

#[test]
fn refusal_under_another_name_does_not_keep_a_founder_from_founding() {
    let mut case = Case::new(empty(settings(3)));
    case.change_card = |it| it.name = "bank".into();
    case.refuse(2, Severity::Stranger(9));
    assert!(!case.standing.founding.is_joining());
    case.change_card = |_| {};
    case.refuse(2, Severity::Stranger(9));
    assert!(case.standing.founding.is_joining());
}

#[test]
fn empty_node_heeds_only_its_chosen_cluster_or_a_listed_peer_that_it_tolerates() {
    let prove = |mut case: Case| case.refuse(2, Severity::Proof);
    let undecided = || Case::new(seeking(settings(3)));
    assert_eq!(prove(Case { is_listed: false, ..Case::chosen(false) }), Consequence::Fenced);
    assert_eq!(prove(Case { cluster: THEIRS, ..Case::chosen(false) }), Consequence::None);
    assert_eq!(prove(undecided()), Consequence::Fenced);
    assert_eq!(prove(Case { is_listed: false, ..undecided() }), Consequence::None);
}

#[test]
fn empty_node_learns_of_its_repair_from_a_card_of_its_cluster_that_counts_it_as_a_member() {
    let retry = |mut case: Case| case.refuse(2, Severity::Retry);
    assert_eq!(retry(Case::chosen(true)), Consequence::Repair);
    assert_eq!(retry(Case::chosen(false)), Consequence::None);
    assert_eq!(
        retry(Case { change_card: |it| it.memory = Memory::Stranger, ..Case::chosen(true) }),
        Consequence::None
    );
    assert_eq!(retry(Case::new(seeking(Settings { repairs: true, ..settings(3) }))), Consequence::None);
}

#[test]
fn node_whose_addition_is_not_committed_ignores_the_news_of_another_disk() {
    let mut case = Case { committed: Some(voters(&[2, 3])), ..Case::member() };
    assert_eq!(case.refuse(2, Severity::Replaced(9)), Consequence::None);
}

#[test]
fn contact_of_a_leader_restarts_the_wait_before_a_halt() {
    let mut case = Case::member();
    case.refuse(2, Severity::Stranger(9));
    case.standing.leader_found();
    case.now = PATIENCE;
    assert_eq!(case.insist(&[2], Severity::Stranger(9), PATIENCE), Consequence::Removed);
}

#[test]
fn refusals_of_an_empty_node_do_not_count_once_it_is_a_member() {
    let mut case = Case::chosen(false);
    case.refuse(2, Severity::Replaced(9));
    case.standing.begin_formed(disk(1), OURS);
    let case = Case { cluster: THEIRS, ..Case::new(case.standing) };
    assert_eq!(case.insist(&[3], Severity::Identity, LISTENING), Consequence::None);
}
