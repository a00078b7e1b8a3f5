//! Tests of a node's handshakes, of the letters that it takes, and of its search for a leader.

use crate::codec::forward::Forwarded;
use crate::codec::letter::{Content, Order, Receipt};
use crate::codec::peer::{MAX_TEXT, PeerMessage, Severity};
use crate::node::belonging::Rejection;
use crate::node::network::links::Incarnation;
use crate::node::tests::rig::{Peer, Rig, Setup, assert_says, disk, never_founding, plain};
use crate::node::{Event, LinkId, Node, Phase};
use crate::raft::{CLUSTER_VERSION, Member, MemberChange, Message, NodeId, OLDEST_SERVED, Promise};
use crate::replica::{self, Refused};

const TIMEOUT: u64 = 300_000;

/// Returns a node of the cluster that is no member, but whose log may be newer.
fn guest(rig: &Rig, id: u64) -> Peer {
    let mut peer = rig.member(id);
    peer.facts.last += 9;
    peer
}

/// Closes the link to node 3, and lets the node dial it again at once.
fn redial(rig: &mut Rig) {
    rig.hang_up(3);
    rig.node.network.links.redial_now(0);
    rig.step(Event::Wake);
}

#[test]
fn node_accepts_at_most_sixteen_guests() {
    let mut rig = Rig::leading(plain);
    let links = Vec::from_iter((10..27).map(|id| rig.call(&guest(&rig, id))));
    assert_eq!(rig.closed, links[16..]);
    assert_eq!(rig.take_sent(links[16]), []);
    assert_eq!(rig.node.network.links.peers().last(), Some(NodeId(25)));
}

#[test]
fn member_that_answers_at_the_address_of_another_keeps_its_own_link() {
    let mut rig = Rig::leading(plain);
    redial(&mut rig);
    let (own, link, peer) = (rig.link(2), rig.open(Some(3)), rig.member(2));
    rig.greet(link, &peer, &PeerMessage::Welcome(peer.facts.clone()), None);
    assert_eq!(rig.refusal(link), Some((Severity::Retry, "the address of node 3 belongs to node 2".into())));
    assert_eq!(rig.link(2), own);
}

#[test]
fn refusal_is_cut_to_the_length_that_a_peer_takes_and_halts_nobody_from_an_empty_node() {
    let mut rig = Rig::empty(3, plain);
    let rejection = Rejection { text: "x".repeat(MAX_TEXT + 9), severity: Severity::Proof };
    rig.with(|node| node.reject(7, NodeId(2), rejection));
    assert_eq!(rig.refusal(7), Some((Severity::Retry, "x".repeat(MAX_TEXT))));
}

#[test]
fn roster_keeps_the_sixteen_latest_applicants_that_are_no_members() {
    let mut rig = Rig::leading(plain);
    for id in (10..27).chain([26]) {
        rig.node.network.note_applicant(&rig.founder(id).facts);
    }
    rig.node.network.note_applicant(&rig.founder(2).facts);
    rig.node.network.note_applicant(&rig.member(30).facts);

    assert_eq!(rig.node.network.roster().applicants, (11..27).map(|id| (NodeId(id), disk(id))).collect());
}

#[test]
fn refusal_of_a_peer_counts_until_that_peer_is_removed() {
    let mut rig = Rig::leading(plain);
    rig.refuse(&rig.member(3), Severity::Stranger(0), None);
    rig.change(MemberChange::Demote(NodeId(3)));
    assert!(rig.node.belonging.standing().is_unknown_to_most(1));
    rig.change(MemberChange::Remove(NodeId(3)));
    assert!(!rig.node.belonging.standing().is_unknown_to_most(1));
}

#[test]
fn server_takes_no_letter_in_place_of_a_handshake() {
    let mut rig = Rig::leading(plain);
    let link = rig.open(None);
    rig.receive_letter(link, Content::Application(rig.applicant(4).application));
    assert_eq!(rig.take_sent(link), []);
    assert_eq!((rig.closed, rig.dials), (vec![link], vec![]));
}

#[test]
fn server_refuses_the_order_of_a_peer() {
    let mut rig = Rig::leading(plain);
    let order = Content::Order {
        id: 7,
        term: rig.node.situation.term,
        timeout: TIMEOUT,
        order: Order::Transfer(None),
    };
    rig.receive_letter(rig.link(2), order);
    let receipt = Receipt::Refused(Refused::NotLeader(NodeId(1)));
    assert_eq!(rig.take_letters(rig.link(2)), [Content::Receipt { id: 7, receipt }]);
}

#[test]
fn follower_checks_an_address_only_for_its_leader() {
    let mut rig = Rig::following(plain);
    for id in [2, 3] {
        rig.receive_letter(rig.link(id), Content::CallMe("new".into()));
    }
    assert_eq!((rig.dials, rig.closed), (vec![(2, "new".into())], vec![]));
}

#[test]
fn guest_is_closed_at_the_second_housekeeping_unless_it_leads() {
    let mut rig = Rig::following(plain);
    let [_, other] = [4, 5].map(|id| rig.call(&guest(&rig, id)));
    rig.follow(4);
    for closed in [vec![], vec![other]] {
        rig.with(|node| {
            for link in node.network.lingering_guests(node.situation.leader) {
                node.close_link(link);
            }
        });
        assert_eq!(rig.closed, closed);
    }
}

#[test]
fn empty_founder_accepts_a_member_that_it_does_not_list() {
    let mut rig = Rig::empty(3, plain);
    assert_eq!(rig.call(&rig.member(4)), rig.link(4));
}

#[test]
fn link_that_the_node_has_not_asked_for_is_closed_without_a_greeting() {
    let mut rig = Rig::empty(3, plain);
    rig.step(Event::LinkOpened { link: 7, dialled: Some(NodeId(2)) });
    assert_eq!((rig.take_sent(7), rig.closed), (vec![], vec![7]));
}

#[test]
fn restarted_founder_campaigns_only_once_a_peer_knows_that_all_founders_have_their_files() {
    let mut rig = Rig::founded(CLUSTER_VERSION, plain).restart(|_| {}, plain);
    for (complete, phase) in [(false, Phase::Forming), (true, Phase::Running)] {
        let mut peer = rig.member(2);
        peer.facts.complete = complete;
        rig.call(&peer);
        assert_eq!(rig.node.situation.phase, phase);
    }
}

#[test]
fn replica_hears_of_a_restart_only_if_another_process_of_the_peer_connects() {
    let mut rig = Rig::following(plain);
    for (boots, restarts) in [(1, 0), (2, 1)] {
        let Peer { mut facts, announcement, .. } = rig.member(3);
        facts.boots = boots;
        let link = rig.open(None);
        rig.with(|node| node.accept_peer(link, &facts, Incarnation::new(&facts, announcement)));
        assert_eq!(
            rig.node.out.inbox.iter().filter(|it| matches!(it, replica::Event::Restarted { .. })).count(),
            restarts
        );
    }
}

#[test]
fn only_voter_halts_no_stranger_that_it_may_have_forgotten_and_awaits_its_record() {
    let mut rig = Rig::empty(1, plain);
    let mut forgotten = rig.member(3);
    forgotten.facts.last = 0;
    let [empty, formed] = [rig.founder(2), forgotten].map(|peer| rig.call(&peer));
    assert_says(&rig.refusal(empty), "Stranger");
    assert_says(&rig.refusal(formed), "Retry");
    assert_eq!(rig.closed, [empty]);
    rig.receive_on(formed, &PeerMessage::Promised { disk: disk(1), promise: Promise::of_log(99) });
    assert_says(&rig.halted, "restored to an earlier state");
    assert_eq!(rig.closed, [empty, formed]);
}

/// A restored node dials its listed peers. If it always dials before they do, it must learn from their answers.
#[test]
fn only_voter_awaits_the_record_of_a_stranger_that_it_has_dialled_itself() {
    let mut rig = Rig::empty(1, plain);
    let mut forgotten = rig.member(3);
    forgotten.facts.last = 0;
    let (links, contacts) = (&mut rig.node.network.links, [(NodeId(3), "h:3".into())].into());
    links.set_peers([].into_iter(), &contacts, None, 0);
    assert_eq!(links.due(0).len(), 1);
    let link = rig.welcome(&forgotten);
    assert_says(&rig.refusal(link), "Retry");
    rig.receive_on(link, &PeerMessage::Promised { disk: disk(1), promise: Promise::of_log(99) });
    assert_says(&rig.halted, "restored to an earlier state");
    assert_eq!(rig.closed, [link]);
}

#[test]
fn refused_member_returns_its_record_of_the_peer() {
    let mut rig = Rig::leading(plain);
    redial(&mut rig);
    let link = rig.refuse(&rig.member(3), Severity::Retry, None);
    assert!(rig.take_sent(link).iter().any(|it| matches!(it, PeerMessage::Promised { .. })));
    assert_eq!(rig.closed, [link]);
}

/// `Severity::Proof` would let one new node halt an old majority.
#[test]
fn node_of_an_earlier_release_is_only_told_to_retry() {
    for is_announced in [false, true] {
        let mut rig = Rig::leading(plain);
        let (link, peer) = (rig.open(None), rig.member(3));
        send_as_old_release(&mut rig, link, &peer, &PeerMessage::Hello(peer.facts.clone()), is_announced);
        assert_says(&rig.refusal(link), "(Retry, \"node 3 runs a release before 0.2.0");
        assert_eq!(rig.closed, [link]);
    }
}

/// Lets `peer` send a handshake as the release before the previous one does, or as a release without announcements.
fn send_as_old_release(rig: &mut Rig, link: LinkId, peer: &Peer, message: &PeerMessage, is_announced: bool) {
    if is_announced {
        let mut peer = peer.clone();
        peer.announcement.can_do.cluster = OLDEST_SERVED - 1;
        rig.greet(link, &peer, message, None);
    } else {
        rig.receive_on(link, message);
    }
}

#[test]
fn refusal_by_an_earlier_release_halts_nobody_but_keeps_an_empty_node_from_founding() {
    let refusal = |severity| PeerMessage::Refuse { text: "no".into(), severity };
    for is_announced in [false, true] {
        let mut member = Rig::leading(plain);
        redial(&mut member);
        let (link, peer) = (member.open(Some(3)), member.member(3));
        send_as_old_release(&mut member, link, &peer, &refusal(Severity::Proof), is_announced);
        assert_eq!((&member.halted, member.count_notes("runs a release before 0.2.0")), (&None, 1));

        for is_call in [false, true] {
            let mut founder = Rig::empty(3, plain);
            founder.node.network.links.dial_at(NodeId(2), "n2", 0);
            founder.step(Event::Wake);
            let (link, peer) = (founder.open((!is_call).then_some(2)), founder.member(2));
            let message =
                if is_call { PeerMessage::Hello(peer.facts.clone()) } else { refusal(Severity::Replaced(9)) };
            send_as_old_release(&mut founder, link, &peer, &message, is_announced);
            assert!(founder.halted.is_none() && founder.node.belonging.founding().is_joining());
        }
    }
}

#[test]
fn refusal_of_an_empty_stranger_is_not_logged() {
    for (id, lines) in [(4, 0), (3, 1)] {
        let mut rig = Rig::leading(plain);
        rig.call(&Peer { applies: false, ..rig.applicant(id) });
        assert_eq!(rig.count_notes("another node was refused"), lines, "node {id}");
    }
}

#[test]
fn accepted_peer_lets_a_node_repeat_its_warnings_unless_it_waits_for_its_repair() {
    let repairing: Setup = |node| {
        node.situation.options.may_found = Some(false);
        node.situation.options.repairs_itself = true;
    };
    for (setup, warnings, missing) in [(plain as Setup, 2, 1), (repairing, 1, 0)] {
        let mut rig = Rig::empty(3, setup);
        for _ in 0..2 {
            rig.with(|node| node.out.warn_once("trouble".into()));
            rig.call(&rig.member(2));
        }
        assert_eq!(
            [rig.count_notes("trouble"), rig.count_notes("waiting for node 3 to")],
            [warnings, missing]
        );
    }
}

#[test]
fn applicant_stays_in_the_roster_until_its_own_disk_is_added() {
    let mut rig = Rig::leading(plain);
    for id in [3, 4] {
        rig.node.network.note_applicant(&rig.applicant(id).facts);
    }
    let member = Member { disk: disk(104), peer_address: "n4".into(), client_address: "c4".into() };
    rig.change(MemberChange::AddLearner { id: NodeId(4), member });
    assert!(rig.node.network.roster().applicants.keys().eq(&[NodeId(3)]));
}

#[test]
fn leader_sends_a_stamp_once_and_again_after_a_rejected_append() {
    let mut rig = Rig::leading(plain);
    let (link, term) = (rig.link(3), rig.node.situation.term);
    let stamps = |rig: &mut Rig| {
        rig.take_sent(link);
        rig.ask(replica::Request::Write("a".into()));
        rig.take_sent(link).iter().filter(|it| matches!(it, PeerMessage::Stamped { .. })).count()
    };
    assert_eq!(stamps(&mut rig), 0);
    rig.receive(3, &PeerMessage::Raft(Message::AppendRejected { term, probed: 0, hint: Default::default() }));
    assert_eq!(stamps(&mut rig), 1);
}

#[test]
fn answer_of_another_disk_with_the_id_of_a_member_does_not_reach_the_replica() {
    let mut rig = Rig::following(plain);
    let mut peer = guest(&rig, 3);
    peer.facts.disk = disk(66);
    rig.call(&peer);
    let term = rig.node.situation.term;
    rig.receive(3, &PeerMessage::Raft(Message::AppendAccepted { term: term + 1, matched: 1 }));
    assert_eq!(rig.node.situation.term, term);
}

#[test]
fn reads_of_an_embedded_leader_wait_for_the_writes_of_a_peer_that_has_restarted() {
    for (is_embedded, boots, waits) in [(true, 2, true), (true, 1, false), (false, 2, false)] {
        let mut rig = Rig::leading(plain);
        rig.node.situation.is_embedded = is_embedded;
        rig.followers.clear();
        let request = replica::Request::Write("a".into());
        let requests = vec![Forwarded { id: 1, connection: 1, epoch: 0, budget: 1_000_000, request }];
        rig.receive(3, &PeerMessage::Submit { term: rig.node.situation.term, process: 3, requests });
        let mut peer = rig.member(3);
        peer.facts.boots = boots;
        rig.call(&peer);
        rig.followers.insert(2);
        let outcome = rig.ask(replica::Request::Read("count".into()));
        assert_eq!(outcome.is_none(), waits, "{is_embedded} {boots}");
    }
}

#[test]
fn only_a_node_that_seeks_its_cluster_redials_a_higher_id_without_a_delay() {
    for (setup, dials) in [(never_founding as Setup, 3), (plain, 2)] {
        let mut rig = Rig::empty(3, setup);
        rig.pass(1_000_000);
        rig.step(Event::DialFailed { peer: NodeId(2) });
        rig.pass(100_000);
        assert_eq!(rig.dials.len(), dials);
    }
}

/// Returns a follower that has just lost the link to its leader, node 2.
fn searching() -> Rig {
    let mut rig = Rig::following(plain);
    rig.hang_up(2);
    rig
}

#[test]
fn node_without_a_leader_can_serve_for_four_timeouts_or_while_a_majority_has_answered_within_three() {
    let mut rig = searching();
    let can_serve_after = |rig: &mut Rig, time| {
        rig.skip(time);
        rig.node.gauges().can_serve()
    };
    assert_eq!([4 * TIMEOUT - 1, 1].map(|it| can_serve_after(&mut rig, it)), [true, false]);
    rig.with(|node| node.network.sighted(NodeId(3), false, &node.situation, &mut node.out));
    assert_eq!([3 * TIMEOUT - 1, 1].map(|it| can_serve_after(&mut rig, it)), [true, false]);
}

#[test]
fn node_is_stranded_once_a_peer_has_had_a_leader_for_three_timeouts_and_until_three_pass_without_that() {
    let mut rig = searching();
    for (time, has_leader, is_stranded) in [
        (0, true, false),
        (3 * TIMEOUT - 1, true, false),
        (1, false, false),
        (0, true, true),
        (0, true, true),
    ] {
        rig.skip(time);
        rig.with(|node| node.network.sighted(NodeId(3), has_leader, &node.situation, &mut node.out));
        assert_eq!(
            (rig.node.gauges().is_stranded(), rig.count_notes("cannot reach")),
            (is_stranded, usize::from(is_stranded))
        );
        assert_eq!(rig.node.gauges().can_serve(), !is_stranded);
    }
    for (time, is_stranded) in [(2 * TIMEOUT, true), (TIMEOUT, false)] {
        rig.skip(time);
        rig.with(|node| _ = node.network.seek_leader(&node.situation, &mut node.out));
        assert_eq!(rig.node.gauges().is_stranded(), is_stranded);
    }
}

#[test]
fn node_reports_a_leader_to_a_seeker_only_while_it_is_connected_to_that_leader() {
    let mut unheard = Rig::following(plain);
    unheard.skip(2 * TIMEOUT);
    for (mut rig, has_leader) in [(Rig::following(plain), true), (searching(), false), (unheard, false)] {
        rig.receive(3, &PeerMessage::Seeking);
        assert_eq!(rig.take_sent(rig.link(3)).last(), Some(&PeerMessage::Sighting { has_leader }));
    }
}

#[test]
fn link_is_closed_after_five_silent_rounds() {
    let mut rig = Rig::founded(CLUSTER_VERSION, |node| node.situation.options.closes_silent_links = true);
    let (alive, dead) = (rig.link(2), rig.link(3));
    for _ in 0..6 {
        assert_eq!(rig.closed, [0; 0]);
        rig.step(Event::LinkProgress { link: alive });
        rig.with(|node| node.housekeep_silence());
    }
    assert_eq!(rig.closed, [dead]);
    assert_says(&rig.notes, "nothing has arrived from node 3 for 5 s");
    assert_eq!(rig.take_sent(dead).iter().filter(|it| matches!(it, PeerMessage::Ping(_))).count(), 5);
}

#[test]
fn node_pings_nobody_by_default() {
    let mut rig = Rig::founded(CLUSTER_VERSION, plain);
    rig.take_sent(rig.link(2));
    rig.with(|node| node.housekeep_silence());
    assert_eq!(rig.take_sent(rig.link(2)), []);
}

#[test]
fn node_is_cut_off_after_the_request_timeout_without_a_leader() {
    let mut rig = searching();
    for (time, is_cut_off) in [(rig.node.situation.config.request_timeout - 1, false), (1, true)] {
        rig.skip(time);
        assert_eq!(rig.node.gauges().is_cut_off(), is_cut_off);
    }
}

#[test]
fn node_that_stops_cannot_serve() {
    let mut rig = Rig::following(plain);
    rig.node.situation.phase = Phase::Stopping;
    assert!(!rig.node.gauges().can_serve());
}

#[test]
fn second_handshake_and_damaged_frame_are_counted_and_logged() {
    let mut rig = Rig::following(plain);
    let links = [2, 3].map(|id| rig.link(id));
    rig.receive(2, &PeerMessage::Hello(rig.member(2).facts));
    let error = Some(crate::codec::frame::FrameError::Malformed("nonsense"));
    rig.step(Event::LinkClosed { link: links[1], error });
    assert_eq!(["a second handshake", "nonsense"].map(|it| rig.count_notes(it)), [1, 1]);
    assert_eq!((rig.node.out.counters.malformed_frames, rig.node.network.links.open().count()), (2, 0));
    assert_eq!(rig.closed, links[..1]);
}

#[test]
fn each_frame_is_counted() {
    let mut rig = Rig::empty(3, plain);
    let links = [2, 9].map(|id| rig.call(&rig.founder(id)));
    rig.receive(2, &PeerMessage::Ping(1));
    rig.with(|node| node.out.broadcast(&node.network.links, &PeerMessage::Seeking));
    assert_eq!(links.map(|it| rig.take_sent(it).len()), [3, 1]);
    assert_eq!((rig.node.out.counters.frames_in, rig.node.out.counters.frames_out), (3, 4));
}

#[test]
fn new_link_drops_the_report_of_a_peer_and_returns_the_record_of_its_vote() {
    let mut rig = Rig::leading(plain);
    rig.step(Event::Vitals(Box::default()));
    rig.receive(2, &PeerMessage::Vitals(Box::default()));
    let link = rig.call(&rig.member(2));
    assert!(rig.node.reports().vitals.keys().eq(&[NodeId(1)]));
    let [_, PeerMessage::Promised { disk: of, promise }, PeerMessage::Promised { .. }, ..] =
        rig.take_sent(link)[..]
    else {
        panic!("the records of both disks must follow the handshake");
    };
    assert_eq!((of, promise.term, promise.vote), (disk(2), rig.node.situation.term, Some(NodeId(1))));
}

#[test]
fn copy_of_a_peer_is_rejected_if_the_original_answers_and_accepted_if_that_hangs_up() {
    for answers in [true, false] {
        let mut rig = Rig::following(plain);
        let mut copy = rig.member(3);
        copy.announcement.process = 77;
        let (original, link) = (rig.link(3), rig.call(&copy));
        if answers {
            rig.receive(3, &PeerMessage::Pong(link));
        } else {
            rig.hang_up(3);
        }
        assert_eq!(rig.refusal(link).map(|it| it.0), answers.then_some(Severity::Proof));
        assert_eq!(rig.link(3), if answers { original } else { link });
    }
}

#[test]
fn new_link_closes_the_older_one_and_tells_the_replica_that_frames_may_be_lost() {
    let mut rig = Rig::following(plain);
    let (Peer { facts, announcement, .. }, older) = (rig.member(3), rig.link(3));
    let link = rig.open(None);
    rig.with(|node| node.accept_peer(link, &facts, Incarnation::new(&facts, announcement)));
    assert_eq!(rig.closed, [older]);
    assert!(matches!(rig.node.out.inbox[..], [replica::Event::Unreachable { peer: NodeId(3) }]));
}

#[test]
fn node_awaits_the_amendment_in_the_handshake_of_a_member() {
    let mut rig = Rig::following(plain);
    let mut peer = rig.member(3);
    peer.announcement.amendment = Some(crate::raft::LogId::new(9, 99));
    rig.call(&peer);
    assert!(rig.node.amendments.awaits_catalog(rig.node.scene()));
}

#[test]
fn shorter_log_in_the_handshake_of_a_newer_build_is_left_to_that_peer() {
    let mut rig = Rig::leading(plain);
    rig.receive(3, &PeerMessage::Promised { disk: disk(3), promise: Promise::of_log(2) });
    let mut peer = rig.member(3);
    peer.facts.last = 1;
    assert_eq!(rig.call(&peer), rig.link(3));
}

#[test]
fn links_end_with_a_removal_and_with_the_addition_of_another_disk() {
    let mut rig = Rig::leading(plain);
    let links = [rig.call(&guest(&rig, 4)), rig.link(3)];
    let member = Member { disk: disk(66), peer_address: "n4".into(), client_address: "c4".into() };
    rig.change(MemberChange::AddLearner { id: NodeId(4), member });
    assert_eq!(rig.closed, links[..1]);
    rig.change(MemberChange::Remove(NodeId(3)));
    assert_eq!(rig.closed, links);
}

#[test]
fn search_asks_the_peers_redials_at_a_sighting_and_ends_with_the_link_to_the_leader() {
    let mut rig = searching();
    rig.skip(TIMEOUT);
    rig.with(|node| _ = node.network.seek_leader(&node.situation, &mut node.out));
    assert_eq!(rig.take_sent(rig.link(3)).last(), Some(&PeerMessage::Seeking));
    rig.receive(3, &PeerMessage::Sighting { has_leader: true });
    assert_eq!(rig.dials, [(2, "n2".into())]);
    rig.welcome(&rig.member(2));
    assert!(rig.node.network.search.is_none());
}

#[test]
fn long_election_timeout_extends_the_patience_with_silent_links_and_a_lost_leader() {
    let mut rig = Rig::following(|node| node.situation.options.closes_silent_links = true);
    rig.hang_up(2);
    rig.node.situation.config.raft.election_timeout = 1_000_000;
    for (time, is_cut_off) in [(7_999_999, false), (1, true)] {
        rig.skip(time);
        assert_eq!(rig.node.gauges().is_cut_off(), is_cut_off);
    }
    rig.with(|node| node.housekeep_silence());
    // Any frame starts the count again.
    rig.receive(3, &PeerMessage::Pong(0));
    for _ in 0..11 {
        assert_eq!(rig.closed, [0; 0]);
        rig.with(|node| node.housekeep_silence());
    }
    assert_eq!(rig.closed.len(), 1);
}

#[test]
fn leader_of_several_voters_tells_a_stranger_with_an_old_log_that_it_is_no_member() {
    let mut rig = Rig::leading(plain);
    let mut stranger = rig.member(4);
    stranger.facts.last = 0;
    let link = rig.call(&stranger);
    assert_says(&rig.refusal(link), "Stranger");
}

#[test]
fn dial_that_reaches_an_old_disk_of_a_member_is_closed_at_once() {
    let mut rig = Rig::leading(plain);
    redial(&mut rig);
    let mut peer = rig.member(3);
    peer.facts.disk = disk(66);
    peer.facts.last = 0;
    let link = rig.welcome(&peer);
    assert_eq!(rig.closed, [link]);
}

#[test]
fn empty_node_keeps_no_applicants_and_searches_for_no_leader() {
    let mut rig = Rig::empty(3, plain);
    rig.call(&rig.founder(2));
    assert!(rig.node.network.roster().applicants.is_empty() && rig.node.network.search.is_none());
}

#[test]
fn message_of_raft_proves_that_all_founders_have_their_files() {
    let mut rig = Rig::founded(CLUSTER_VERSION, plain).restart(|_| {}, plain);
    let mut peer = rig.member(2);
    peer.facts.complete = false;
    rig.call(&peer);
    rig.follow(2);
    assert_eq!(rig.node.situation.phase, Phase::Running);
}

#[test]
fn node_takes_no_link_before_it_has_read_its_directory() {
    let Rig { node, .. } = Rig::empty(3, plain);
    let mut node = Node::<replica::testing::Tape>::unstarted(node.situation.config, node.situation.now);
    let out = node.step(node.situation.now, Event::LinkOpened { link: 7, dialled: None });
    assert!(out.iter().any(|it| matches!(it, crate::node::Action::CloseLink { link: 7 })));
}
