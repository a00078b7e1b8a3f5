//! Tests of single rules for votes, pre-votes and the election timer.

use super::super::*;
use super::cluster::configuration;
use super::one::*;

fn vote_request(term: Term) -> Message {
    Message::Vote { term, last: at(0, 1), transfer: false }
}

#[test]
fn node_campaigns_at_its_start_only_if_no_other_node_has_a_vote() {
    let joint = Configuration { outgoing: vec![ME, N2], ..configuration(&[1], &[2]) };
    for (founders, is_due) in
        [(configuration(&[1], &[2]), true), (configuration(&[1, 2], &[]), false), (joint, false)]
    {
        // The founding entry counts as committed, whatever the disk has recorded.
        let recovered = Recovered { commit: 0, ..Recovered::formed(DiskId(1), &founders) };
        let mut raft = Raft::new(usual(), recovered, Now::default()).unwrap();
        raft.campaign_if_alone();
        assert_eq!(raft.election_at == 0, is_due, "{founders:?}");
    }
}

#[test]
fn election_timer_restarts_when_the_campaign_begins_and_when_its_requests_leave() {
    let mut one = One::follower_of(3);
    one.pass(2 * ET);
    one.now += ET - 1;
    one.receive(2, Message::PreVoteReply { term: 1, granted: true });
    assert_eq!(one.raft.election_at, one.now + one.raft.election_after);
    one.now += ET / 2;
    one.sync();
    assert_eq!(one.raft.election_at, one.now + one.raft.election_after);
}

#[test]
fn voter_with_a_slow_disk_gives_its_candidate_a_whole_election_timeout() {
    let mut one = One::follower_of(3);
    one.receive(2, vote_request(1));
    one.now += 5 * ET;
    one.sync();
    assert_eq!((sent(&one.pass(ET - 1)), one.role()), (vec![], Role::Follower));
}

#[test]
fn voter_grants_no_pre_vote_while_it_writes_its_vote() {
    let (mut one, request) = (One::follower_of(3), Message::PreVote { term: 2, last: at(0, 1) });
    one.receive(2, vote_request(1));
    assert_eq!(
        sent(&one.receive(3, request.clone())),
        [(N3, Message::PreVoteReply { term: 1, granted: false })]
    );
    one.sync();
    assert_eq!(sent(&one.receive(3, request)), [(N3, Message::PreVoteReply { term: 2, granted: true })]);
}

#[test]
fn pre_candidate_gives_up_when_it_votes_for_another_node_or_times_out_after_retiring() {
    let [mut voting, mut retiring] = [(); 2].map(|()| One::of(&[1, 2, 3], &[], 1, &[]));
    voting.pass(2 * ET);
    voting.receive(2, vote_request(1));
    retiring.pass(2 * ET);
    retiring.raft.retire();
    retiring.pass(2 * ET);
    assert_eq!([voting.role(), retiring.role()], [Role::Follower; 2]);
}

#[test]
fn successor_knows_no_leader_in_its_new_term() {
    let out = following().receive(2, Message::TimeoutNow { term: 1 });
    assert_eq!(out[0], Action::RoleChanged(RoleChange { role: Role::Candidate, term: 2, leader: None }));
}

#[test]
fn follower_is_loyal_to_its_leader_only_with_check_quorum() {
    for (check_quorum, vote) in [(true, None), (false, Some(N3))] {
        let mut one = One::with(Config { check_quorum, ..usual() }, &[1, 2, 3], &[], 1, &[]);
        one.receive(2, Message::Heartbeat { term: 1, round: 0, commit: 1 });
        one.receive(3, vote_request(2));
        assert_eq!(one.raft.status().vote, vote);
    }
}

#[test]
fn new_leader_leaves_a_committed_joint_configuration_only_after_its_first_commit() {
    let joint =
        Configuration { outgoing: vec![ME, N2, N3], auto_leave: true, ..configuration(&[1], &[2, 3]) };
    let mut one = following();
    one.receive(
        2,
        Message::Append { term: 1, previous: at(0, 1), entries: configuring(2, &joint), commit: 2 },
    );
    one.sync();
    one.lead();
    assert_eq!(one.raft.configuration(), &joint);
    accepted(&mut one, 2, 3);
    assert_eq!(one.raft.configuration(), &configuration(&[1], &[]));
}
