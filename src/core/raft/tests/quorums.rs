//! Tests each decision that needs a quorum, with five voters and with a joint configuration. With three voters,
//! any one peer completes a majority, so a count that is too generous would go unnoticed.

use super::super::*;
use super::cluster::{WALL, configuration};
use super::membership::{acknowledge, add, change};
use super::one::*;

/// Five voters, and the learner 6.
fn five() -> Configuration {
    configuration(&[1, 2, 3, 4, 5], &[6])
}

/// A change from the voters 1, 2 and 3 to the voters 1, 4 and 5, with the learner 6.
fn joint() -> Configuration {
    Configuration { outgoing: vec![ME, N2, N3], ..configuration(&[1, 4, 5], &[2, 3, 6]) }
}

/// Asserts that `decides` returns true exactly if the given peers form a quorum with node 1. A peer that is listed
/// twice answers twice, and node 9 is no member.
#[track_caller]
fn assert_needs_a_quorum(decides: impl Fn(&Configuration, &[u64]) -> bool) {
    let cases: [(Configuration, &[u64], bool); 11] = [
        (five(), &[], false),
        (five(), &[2], false),
        (five(), &[2, 2], false),
        (five(), &[2, 6, 9], false),
        (five(), &[2, 3], true),
        (five(), &[5, 4], true),
        (joint(), &[2, 3], false),
        (joint(), &[4, 5], false),
        (joint(), &[4, 6, 9], false),
        (joint(), &[2, 4], true),
        (joint(), &[5, 3], true),
    ];
    for (members, peers, is_quorum) in cases {
        assert_eq!(decides(&members, peers), is_quorum, "peers {peers:?}, joint: {}", members.is_joint());
    }
}

fn started(members: &Configuration, lease: Option<Micros>) -> One {
    let (config, now) = (Config { lease, ..Config::new(ME, 1) }, Now::new(0, WALL));
    let mut raft = Raft::new(config, Recovered::formed(DiskId(1), members), now).unwrap();
    raft.start(now);
    One { raft, now: 0, out: Vec::new() }
}

fn pre_candidate(members: &Configuration) -> One {
    let mut one = started(members, None);
    one.pass(2 * ET);
    one
}

fn candidate(members: &Configuration) -> One {
    let mut one = pre_candidate(members);
    receive_from(&mut one, &[2, 3, 4, 5], &Message::PreVoteReply { term: 1, granted: true });
    one.sync();
    one
}

/// Returns a leader whose no-op is committed, and is on all disks.
fn settled(members: &Configuration, lease: Option<Micros>) -> One {
    let mut one = started(members, lease);
    one.lead();
    acknowledge(&mut one);
    one
}

fn receive_from(one: &mut One, peers: &[u64], message: &Message) -> Vec<Action> {
    peers.iter().flat_map(|&peer| one.receive(peer, message.clone())).collect()
}

fn round(one: &One) -> Round {
    let State::Leader(lead) = &one.raft.state else { return 0 };
    lead.round
}

/// Lets more than an election timeout pass, in which only `peers` answer the heartbeats.
fn hear_only(one: &mut One, peers: &[u64]) {
    for _ in 0..8 {
        one.pass(50_000);
        let reply = Message::HeartbeatReply { term: 1, round: round(one), wall: one.clock().wall };
        receive_from(one, peers, &reply);
    }
}

fn other_voters(peers: &[u64]) -> Vec<u64> {
    (2..=5).filter(|id| !peers.contains(id)).collect()
}

#[test]
fn election_begins_only_after_pre_votes_of_a_quorum() {
    assert_needs_a_quorum(|members, peers| {
        let mut one = pre_candidate(members);
        receive_from(&mut one, peers, &Message::PreVoteReply { term: 1, granted: true });
        one.role() == Role::Candidate
    });
}

#[test]
fn pre_vote_goes_on_while_a_quorum_has_not_refused() {
    assert_needs_a_quorum(|members, peers| {
        let mut one = pre_candidate(members);
        receive_from(&mut one, &other_voters(peers), &Message::PreVoteReply { term: 0, granted: false });
        one.role() != Role::Follower
    });
}

#[test]
fn candidate_leads_only_after_votes_of_a_quorum() {
    assert_needs_a_quorum(|members, peers| {
        let mut one = candidate(members);
        receive_from(&mut one, peers, &Message::VoteReply { term: 1, granted: true, wall: WALL });
        one.role() == Role::Leader
    });
}

#[test]
fn election_goes_on_while_a_quorum_has_not_refused() {
    assert_needs_a_quorum(|members, peers| {
        let (mut one, refusal) =
            (candidate(members), Message::VoteReply { term: 1, granted: false, wall: WALL });
        receive_from(&mut one, &other_voters(peers), &refusal);
        one.role() == Role::Candidate
    });
}

#[test]
fn entry_is_committed_only_on_the_disks_of_a_quorum() {
    assert_needs_a_quorum(|members, peers| {
        let mut one = started(members, None);
        one.lead();
        receive_from(&mut one, peers, &Message::AppendAccepted { term: 1, matched: 2 });
        one.raft.status().commit == 2
    });
}

#[test]
fn read_is_ready_only_after_a_quorum_has_answered_its_round() {
    assert_needs_a_quorum(|members, peers| {
        let mut one = settled(members, None);
        let mut out = one.step(Event::Read { read: 9 });
        let reply = Message::HeartbeatReply { term: 1, round: round(&one), wall: WALL };
        out.extend(receive_from(&mut one, peers, &reply));
        out.contains(&Action::ReadReady { read: 9, index: 2 })
    });
}

#[test]
fn lease_holds_only_after_grants_of_a_quorum() {
    assert_needs_a_quorum(|members, peers| {
        let mut one = settled(members, Some(200_000));
        one.pass(50_000);
        let grant = Message::LeaseGranted { term: 1, round: round(&one) };
        receive_from(&mut one, peers, &grant);
        one.step(Event::Read { read: 9 }).contains(&Action::ReadReady { read: 9, index: 2 })
    });
}

#[test]
fn leader_stays_only_while_it_hears_a_quorum() {
    assert_needs_a_quorum(|members, peers| {
        let mut one = settled(members, None);
        hear_only(&mut one, peers);
        one.role() == Role::Leader
    });
}

/// Returns whether a leader of `members` that hears only `peers` appends the change `steps`. The only other accepted
/// answer is that the change could not commit.
fn appends_change(members: &Configuration, peers: &[u64], steps: Vec<MemberChange>) -> bool {
    let mut one = settled(members, None);
    one.raft.config.check_quorum = false;
    hear_only(&mut one, peers);
    let answer = one.step(change(steps)).into_iter().find_map(|action| match action {
        Action::Proposed { .. } => Some(true),
        Action::ProposalRefused { reason: Refusal::Change(ChangeRefused::CouldNotCommit { .. }), .. } => {
            Some(false)
        }
        _ => None,
    });
    answer.expect("no other refusal")
}

#[test]
fn change_needs_a_reachable_majority_of_five_voters() {
    for (peers, is_appended) in [(&[2][..], false), (&[2, 6], false), (&[2, 5], true)] {
        assert_eq!(appends_change(&five(), peers, vec![add(NodeId(7))]), is_appended, "{peers:?}");
    }
}

#[test]
fn joint_change_needs_reachable_majorities_of_the_old_and_the_new_voters() {
    // Nodes 1 to 3 remain. Node 2 completes only their majority, and nodes 4 and 5 only that of the old voters.
    for (peers, is_appended) in [(&[2][..], false), (&[4, 5], false), (&[2, 4], true)] {
        let steps = vec![MemberChange::Remove(NodeId(4)), MemberChange::Remove(NodeId(5))];
        assert_eq!(appends_change(&five(), peers, steps), is_appended, "{peers:?}");
    }
}

#[test]
fn leaving_a_joint_configuration_needs_a_reachable_majority_of_the_new_voters() {
    for (peers, is_appended) in [(&[2, 3], false), (&[2, 4], true)] {
        assert_eq!(appends_change(&joint(), peers, Vec::new()), is_appended, "{peers:?}");
    }
}

#[test]
fn median_of_the_wall_clocks_is_known_only_with_the_clocks_of_a_quorum() {
    assert_needs_a_quorum(|members, peers| {
        let mut one = settled(members, None);
        for (_, peer) in leading(&mut one.raft).peers.iter_mut() {
            peer.clock = None;
        }
        answer_round(&mut one, peers);
        let now = one.clock();
        leading(&mut one.raft).median(ME, now, members) == Some(now.wall)
    });
}

#[test]
fn leader_sleeps_without_its_unreachable_peers_only_if_the_others_are_a_quorum() {
    assert_needs_a_quorum(|members, peers| {
        let mut one = settled(members, None);
        one.raft.sleep_after(Some(0));
        for id in (2..=6).filter(|id| !peers.contains(id)) {
            one.step(Event::Unreachable { peer: NodeId(id) });
        }
        one.pass(BEAT);
        let reply = Message::Asleep { term: 1, round: round(&one), wall: WALL };
        receive_from(&mut one, peers, &reply);
        one.raft.is_asleep()
    });
}

#[test]
fn leader_with_a_failing_disk_hands_over_only_if_a_quorum_without_it_has_stored_more() {
    for (members, peers, hands_over) in [
        (five(), &[2, 3, 6][..], false),
        (five(), &[2, 3, 5], true),
        (joint(), &[2, 3, 4], false),
        (joint(), &[2, 4, 5], false),
        (joint(), &[2, 3, 4, 5], true),
    ] {
        for is_full in [false, true] {
            let mut one = settled(&members, None);
            one.step(proposal());
            one.step(Event::DiskRoom(!is_full));
            receive_from(&mut one, peers, &Message::AppendAccepted { term: 1, matched: 3 });
            pass_hearing(&mut one, if is_full { BEAT } else { 10 * ET }, &[2, 3, 4, 5]);
            assert_eq!(one.raft.transferring().is_some(), hands_over, "{peers:?} {is_full}");
        }
    }
}

#[test]
fn read_asks_the_smallest_quorum_first_unless_the_configuration_is_joint() {
    let asked = |out: &[Action]| Vec::from_iter(sent(out).iter().map(|(to, _)| to.0));
    for (members, first, later) in
        [(five(), &[2, 3][..], &[2, 3, 4, 5, 6][..]), (joint(), &[2, 3, 4, 5, 6], &[])]
    {
        let mut one = settled(&members, None);
        one.pass(usual().commit_delay);
        assert_eq!(asked(&one.step(Event::Read { read: 9 })), first);
        assert_eq!(asked(&one.pass(BEAT / 8 - 1)), []);
        assert_eq!(asked(&one.pass(1)), later);
    }
}

#[test]
fn thrifty_leader_sends_the_next_write_to_the_whole_quorum_that_has_committed_the_last() {
    for (members, peers) in [(five(), &[3, 5][..]), (joint(), &[2, 3, 5])] {
        let mut one = started(&members, None);
        one.raft.set_thrifty(true);
        one.lead();
        for peers in [peers, &[2, 3, 4, 5, 6]] {
            receive_from(&mut one, peers, &Message::AppendAccepted { term: 1, matched: 2 });
        }
        assert_eq!(Vec::from_iter(sent(&one.step(proposal())).iter().map(|(to, _)| to.0)), peers);
    }
}
