//! Tests of groups that sleep, and of members that are asked to campaign. `random.rs` runs sleeping groups under
//! random faults.

use super::super::*;
use super::cluster::{Cluster, configuration};
use super::one::*;
use crate::planted::assert_fails;

const N1: NodeId = NodeId(1);
const IDLE: Micros = 2 * ET;
const HOUR: Micros = 3_600_000_000;

/// Returns a group that has fallen asleep with node 1 as its leader.
fn asleep(voters: &[u64], learners: &[u64]) -> Cluster {
    let configure = |id| Config { lease: Some(ET / 2), ..Config::new(id, 1) };
    let mut cluster = Cluster::new(&configuration(voters, learners), configure);
    cluster.sleep_after(Some(IDLE));
    voters.iter().chain(learners).for_each(|id| cluster.start(NodeId(*id)));
    cluster.step(N1, [Event::Campaign].into());
    cluster.run_for(HOUR);
    assert_asleep(&cluster);
    assert_eq!((cluster.leader(), cluster.raft(N1).status().term), (Some(N1), 1));
    cluster
}

fn trio() -> Cluster {
    asleep(&[1, 2, 3], &[])
}

/// Asserts that all running members are asleep without a timer, and have applied everything.
#[track_caller]
fn assert_asleep(cluster: &Cluster) {
    for member in cluster.members.values() {
        let Some(raft) = &member.raft else { continue };
        assert!(raft.is_asleep() && member.wake.is_none(), "{:?} is awake", member.config.id);
        assert_eq!(raft.status().applied, cluster.history.len() as LogIndex, "{:?} lags", member.config.id);
    }
}

/// Returns whether `id` has never had another term than 1, and follows node 1.
fn is_loyal(cluster: &Cluster, id: NodeId) -> bool {
    let status = cluster.raft(id).status();
    (status.term, status.leader) == (1, Some(N1))
}

fn report(cluster: &mut Cluster, event: &Event) {
    [N1, N2, N3].into_iter().for_each(|id| cluster.step(id, [event.clone()].into()));
}

#[test]
fn group_of_any_size_commits_a_write_at_once_and_falls_asleep_again() {
    for (voters, learners) in
        [(&[1][..], &[][..]), (&[1, 2], &[]), (&[1, 2, 3], &[4]), (&[1, 2, 3, 4, 5], &[])]
    {
        let mut cluster = asleep(voters, learners);
        cluster.propose(N1, "a");
        cluster.settle();
        assert_eq!(cluster.committed().last().map(|it| &it.data[..]), Some(&b"a"[..]));
        cluster.run_for(IDLE - 1);
        assert!(!cluster.raft(N1).is_asleep());
        cluster.run_for(3 * ET);
        assert_asleep(&cluster);
    }
}

#[test]
fn sleeping_leader_confirms_a_read_with_a_majority() {
    let mut cluster = trio();
    cluster.isolate(N1);
    cluster.step(N2, [Event::Unreachable { peer: N1 }].into());
    cluster.run_for(10 * ET);
    let successor = cluster.leader().filter(|it| *it != N1).expect("another node leads");
    cluster.propose(successor, "unknown to node 1");
    cluster.settle();
    // The cluster panics at a stale read.
    assert!(cluster.raft(N1).is_asleep());
    let read = cluster.read();
    cluster.step(N1, [read].into());
    cluster.run_for(3 * ET);
    assert_ne!(cluster.raft(N1).status().role, Role::Leader);
}

fn lost_leader_is_replaced_within_an_election_timeout_of_the_report() {
    let mut cluster = trio();
    cluster.crash(N1, 0);
    report(&mut cluster, &Event::Unreachable { peer: N1 });
    cluster.run_for(ET);
    assert!(cluster.leader().is_some());
    cluster.run_for(HOUR);
    assert_asleep(&cluster);
}

fn request_replaces_a_lost_leader_without_any_report() {
    let mut cluster = trio();
    cluster.crash(N1, 0);
    cluster.propose(N2, "refused");
    cluster.run_for(5 * ET);
    assert!(cluster.leader().is_some());
}

fn follower_that_a_request_wakes_is_sent_back_to_sleep() {
    let mut cluster = trio();
    cluster.propose(N2, "refused");
    cluster.run_for(ET / 2);
    assert!(cluster.raft(N2).is_asleep() && is_loyal(&cluster, N2));
}

fn restarted_member_finds_its_leader_and_falls_asleep() {
    for id in [N2, NodeId(4)] {
        let mut cluster = asleep(&[1, 2, 3], &[4]);
        cluster.crash(id, 0);
        cluster.start(id);
        cluster.run_for(ET / 2);
        assert!(is_loyal(&cluster, id));
        cluster.run_for(HOUR);
        assert_asleep(&cluster);
    }
}

fn learner_repeats_a_lost_call() {
    let (mut cluster, learner) = (asleep(&[1, 2, 3], &[4]), NodeId(4));
    cluster.crash(learner, 0);
    cluster.start(learner);
    cluster.flights.clear();
    cluster.run_for(10 * ET);
    assert_asleep(&cluster);
}

fn member_that_cannot_reach_the_leader_deposes_nobody() {
    let mut cluster = trio();
    cluster.cut = [(N1, N3), (N3, N1)].into();
    cluster.step(N3, [Event::Unreachable { peer: N1 }].into());
    cluster.run_for(20 * ET);
    assert!(is_loyal(&cluster, N2));
}

fn returning_member_gets_what_the_others_have_committed_without_it() {
    let mut cluster = trio();
    cluster.isolate(N3);
    cluster.step(N1, [Event::Unreachable { peer: N3 }].into());
    assert!(cluster.raft(N1).is_asleep(), "the loss of a follower wakes nobody");
    cluster.propose(N1, "a");
    cluster.run_for(HOUR);
    assert!(cluster.raft(N1).is_asleep() && cluster.raft(N2).is_asleep());
    cluster.cut.clear();
    report(&mut cluster, &Event::Restarted { peer: N3 });
    // The leader's first probe is lost.
    cluster.flights.clear();
    cluster.run_for(5 * ET);
    assert_asleep(&cluster);
}

fn leader_without_a_majority_steps_down() {
    let mut cluster = trio();
    cluster.isolate(N1);
    cluster.step(N1, [N2, N3].map(|peer| Event::Unreachable { peer }).into());
    cluster.run_for(3 * ET);
    assert_eq!(cluster.leader(), None);
}

/// Wakes the group, and returns at the moment when the leader has sent the next order to sleep.
fn await_order(cluster: &mut Cluster) {
    cluster.propose(N1, "a");
    cluster.run_for(IDLE - 1);
    cluster.wake(N1);
    assert!(
        cluster.flights.iter().all(|it| matches!(it.message, Message::Sleep { .. }))
            && cluster.flights.len() == 2
    );
}

fn leader_repeats_a_lost_order() {
    let mut cluster = trio();
    await_order(&mut cluster);
    cluster.flights.retain(|it| it.to != N3);
    cluster.run_for(ET / 2);
    assert!(cluster.raft(N3).is_asleep());
}

fn reply_from_before_a_call_does_not_count() {
    let mut cluster = trio();
    await_order(&mut cluster);
    (0..2).for_each(|_| cluster.deliver(0));
    let late = cluster.flights.pop().expect("the reply of node 3");
    cluster.propose(N3, "refused");
    cluster.settle();
    cluster.wake(N1);
    cluster.flights.retain(|it| it.to != N3);
    cluster.flights.push(late);
    cluster.settle();
    assert!(!cluster.raft(N1).is_asleep());
}

fn follower_repeats_a_lost_read_instead_of_sleeping() {
    let mut cluster = trio();
    await_order(&mut cluster);
    let read = cluster.read();
    cluster.step(N3, [read].into());
    cluster.flights.retain(|it| it.from != N3);
    cluster.run_for(HOUR);
    assert_eq!(cluster.raft(N3).queries.waiting.len(), 0);
}

fn order_to_sleep_commits_only_the_log_of_the_leader() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[1, 1]);
    one.raft.sleep_after(Some(IDLE));
    one.receive(2, Message::Sleep { term: 2, round: 1, last: at(2, 3), time: 0 });
    assert_eq!((one.raft.status().commit, one.raft.is_asleep()), (1, false));
}

fn member_that_campaigns_takes_over_from_a_sleeping_leader() {
    let mut cluster = trio();
    cluster.step(N3, [Event::Campaign].into());
    cluster.settle();
    assert_eq!(cluster.leader(), Some(N3));
    cluster.run_for(HOUR);
    let transfer = cluster.transfer(Some(N2));
    cluster.step(N3, [transfer].into());
    cluster.settle();
    assert_eq!(cluster.leader(), Some(N2));
}

fn campaign_does_not_override_a_lease() {
    let mut cluster = trio();
    cluster.propose(N1, "a");
    cluster.run_for(ET);
    cluster.crash(N3, 0);
    cluster.cut = [(N1, N3), (N3, N1)].into();
    cluster.start(N3);
    cluster.step(N3, [Event::Campaign].into());
    cluster.settle();
    assert!(is_loyal(&cluster, N2));
}

/// Asserts that `one`, which may just have granted a lease, asks for votes only after an election timeout.
fn assert_campaigns_after_the_lease(mut one: One, event: Event) {
    let asks = |actions: Vec<Action>| {
        actions.iter().any(|it| matches!(it, Action::Send { message: Message::PreVote { .. }, .. }))
    };
    assert!(!asks(one.step(event)) && !asks(one.pass(ET - 1)));
    assert!(asks(one.pass(ET + 1)));
}

fn restarted_member_does_not_campaign_within_a_lease() {
    assert_campaigns_after_the_lease(One::of(&[1, 2, 3], &[], 1, &[1]), Event::Campaign);
}

fn sleeping_member_does_not_campaign_within_a_lease() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[1]);
    one.raft.sleep_after(Some(IDLE));
    one.receive(2, Message::Lease { term: 1, round: 1, length: ET - 1 });
    one.receive(2, Message::Sleep { term: 1, round: 2, last: at(1, 2), time: 0 });
    assert!(one.raft.is_asleep());
    assert_campaigns_after_the_lease(one, Event::Unreachable { peer: N2 });
}

/// Asks node 1 to remove `id`, again and again while that is too early.
fn remove(cluster: &mut Cluster, id: NodeId) {
    for _ in 0..20 {
        let change = cluster.reconfigure(Change::one(MemberChange::Remove(id)));
        cluster.step(N1, [change].into());
        cluster.run_for(ET / 10);
    }
}

#[test]
fn woken_leader_changes_the_membership_only_if_enough_members_answer() {
    for (halted, members) in [(None, 2), (Some(N2), 2), (Some(N3), 3)] {
        let mut cluster = trio();
        halted.into_iter().for_each(|id| cluster.crash(id, 0));
        remove(&mut cluster, N2);
        cluster.run_for(10 * ET);
        assert_eq!((cluster.leader(), cluster.raft(N1).configuration().members.len()), (Some(N1), members));
    }
}

#[test]
fn woken_leader_hands_over_to_a_member_that_answers() {
    let mut cluster = trio();
    cluster.crash(N2, 0);
    let transfer = cluster.transfer(None);
    cluster.step(N1, [transfer].into());
    cluster.run_for(2 * ET);
    assert_eq!(cluster.leader(), Some(N3));
}

#[test]
fn woken_leader_keeps_one_transfer_and_refuses_the_others() {
    let cluster = trio();
    let mut leader = One { raft: cluster.raft(N1).clone(), now: cluster.now, out: Vec::new() };
    for transfer in 1..=3 {
        let refusal = Action::TransferEnded { transfer, outcome: Err(TransferFailed::AnotherWaits) };
        assert_eq!(leader.step(Event::Transfer { transfer, to: None }).contains(&refusal), transfer > 1);
    }
}

#[test]
fn woken_leader_stays_awake_for_the_retry_of_a_change() {
    let mut cluster = trio();
    for _ in 0..2 {
        let change = cluster.reconfigure(Change::one(MemberChange::Demote(N2)));
        cluster.step(N1, [change].into());
        cluster.run_for(30 * ET);
    }
    assert_eq!(cluster.raft(N1).configuration().voters, [N1, N3]);
    assert_asleep(&cluster);
}

#[test]
fn wrong_report_prevents_neither_sleep_nor_a_transfer() {
    let mut cluster = trio();
    cluster.step(N2, [Event::Unreachable { peer: N1 }].into());
    cluster.step(N1, [Event::Unreachable { peer: N3 }].into());
    cluster.run_for(20 * ET);
    assert_asleep(&cluster);
    let transfer = cluster.transfer(Some(N3));
    cluster.step(N1, [transfer].into());
    cluster.settle();
    assert_eq!(cluster.leader(), Some(N3));
}

#[test]
fn late_order_of_a_lost_leader_does_not_prevent_the_election() {
    let mut cluster = trio();
    await_order(&mut cluster);
    cluster.crash(N1, 0);
    report(&mut cluster, &Event::Unreachable { peer: N1 });
    cluster.run_for(10 * ET);
    assert!(cluster.leader().is_some());
}

#[test]
fn late_reply_of_a_lost_follower_does_not_keep_the_group_awake() {
    let mut cluster = trio();
    cluster.crash(N3, 0);
    report(&mut cluster, &Event::Unreachable { peer: N3 });
    let message = Message::HeartbeatReply { term: 1, round: 1, wall: cluster.clock().wall };
    cluster.step(N1, [Event::Receive { from: N3, message }].into());
    cluster.run_for(10 * ET);
    assert_asleep(&cluster);
}

#[test]
fn member_that_was_removed_while_away_is_told_so_and_sleeps() {
    for id in [N3, NodeId(4)] {
        let mut cluster = asleep(&[1, 2, 3], &[4]);
        cluster.crash(id, 0);
        remove(&mut cluster, id);
        cluster.start(id);
        cluster.run_for(20 * ET);
        assert!(cluster.raft(id).is_removed() && cluster.members.values().all(|it| it.wake.is_none()));
    }
}

#[test]
fn member_with_a_longer_log_ignores_the_news_of_a_removal() {
    for (committed, is_removed) in [(at(1, 2), false), (at(1, 3), true)] {
        let mut one = One::of(&[1, 2, 3], &[], 1, &[1, 1]);
        one.raft.sleep_after(Some(IDLE));
        one.receive(2, Message::AppendRejected { term: 0, probed: 0, hint: committed });
        assert_eq!(one.raft.is_removed(), is_removed);
        one.receive(2, Message::Heartbeat { term: 1, round: 1, commit: 0 });
        assert!(!one.raft.is_removed() && !one.raft.is_asleep());
    }
}

#[test]
fn return_of_a_host_without_a_member_wakes_nobody() {
    let mut cluster = trio();
    report(&mut cluster, &Event::Restarted { peer: NodeId(9) });
    assert_asleep(&cluster);
}

#[test]
fn member_without_the_setting_keeps_its_leader_awake() {
    let mut cluster = trio();
    cluster.members.get_mut(&N3).and_then(|it| it.raft.as_mut()).expect("node 3 runs").sleep_after(None);
    cluster.propose(N1, "a");
    cluster.run_for(20 * ET);
    assert!(!cluster.raft(N1).is_asleep() && is_loyal(&cluster, N3));
}

#[test]
fn messages_of_sleep_and_campaigns_survive_their_encoding() {
    let sleep = Message::Sleep { term: 3, round: 8, last: at(2, 9), time: 1_700_000_000_000 };
    for message in [sleep, Message::Asleep { term: 3, round: 8, wall: 5 }, Message::Takeover { term: 3 }] {
        assert_eq!(Message::from_bytes(&message.to_bytes()), Ok(message));
    }
}

/// Makes a test of each function, which must pass, and must fail with each of its planted bugs.
macro_rules! rules {
    ($($test:ident: $($bug:literal),+;)+) => {
        mod rules {
            $(#[test]
            fn $test() {
                super::$test();
                $(super::assert_fails($bug, super::$test);)+
            })+
        }
    };
}

rules! {
    lost_leader_is_replaced_within_an_election_timeout_of_the_report: "lost-leader-wakes-nobody";
    request_replaces_a_lost_leader_without_any_report: "request-leaves-a-follower-asleep";
    follower_that_a_request_wakes_is_sent_back_to_sleep: "woken-follower-stays-silent";
    restarted_member_finds_its_leader_and_falls_asleep: "restarted-member-stays-silent";
    learner_repeats_a_lost_call: "learner-calls-only-once";
    member_that_cannot_reach_the_leader_deposes_nobody: "woken-follower-forgets-its-leader";
    returning_member_gets_what_the_others_have_committed_without_it: "returning-host-wakes-nobody";
    leader_without_a_majority_steps_down: "minority-sleeps";
    leader_repeats_a_lost_order: "leader-sleeps-without-replies";
    reply_from_before_a_call_does_not_count: "old-reply-counts-as-asleep";
    follower_repeats_a_lost_read_instead_of_sleeping: "follower-sleeps-on-a-read";
    order_to_sleep_commits_only_the_log_of_the_leader: "sleep-commits-another-log";
    member_that_campaigns_takes_over_from_a_sleeping_leader: "woken-leader-misses-its-peers";
    campaign_does_not_override_a_lease: "every-campaign-is-forced";
    restarted_member_does_not_campaign_within_a_lease: "campaign-overtakes-a-lease";
    sleeping_member_does_not_campaign_within_a_lease: "report-overtakes-a-lease";
}
