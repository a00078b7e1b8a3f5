//! Tests of orders, of leaving, and of the alignment of states.

use super::*;
use crate::node::belonging::Sequel;
use crate::raft::{Change, ChangeRefused, DEFAULT_PRIORITY, MemberChange};

fn change(step: MemberChange) -> Call {
    Call::Other(Request::Reconfigure(Change::one(step)))
}

fn voters(hosts: &Hosts, id: u64) -> Vec<u64> {
    hosts[id].node.network.roster().configuration.voters.iter().map(|it| it.0).collect()
}

#[track_caller]
fn assert_not_aligned(ending: Ending, reason: &str) {
    assert!(matches!(&ending, Err(CallError::NotAligned(text)) if text.contains(reason)), "{ending:?}");
}

#[test]
fn leader_and_follower_both_carry_out_a_change_and_refuse_its_repetition() {
    for id in [1, 2] {
        let (mut hosts, demotion) = (Hosts::of(3), change(MemberChange::Demote(NodeId(3))));
        assert!(matches!(hosts.call(id, demotion.clone()), Ok(Outcome::Reconfigured(_))));
        assert_eq!(voters(&hosts, 1), [1, 2]);
        assert_eq!(hosts.call(id, demotion), refused(Refused::Change(ChangeRefused::NotVoter(NodeId(3)))));
    }
}

#[test]
fn order_whose_receipt_is_lost_succeeds_once_its_effect_is_seen() {
    for step in [MemberChange::Demote(NodeId(5)), MemberChange::Remove(NodeId(5))] {
        let mut hosts = Hosts::of(5);
        hosts[2].call(1, change(step));
        hosts.step(2);
        // The follower's link ends before the leader can answer.
        let link = hosts[2].node.network.links.link_of(NodeId(1)).unwrap();
        hosts[2].closed(link, "reset");
        assert!(matches!(hosts.finish(1), Ok(Outcome::Reconfigured(_))));
        assert_eq!(voters(&hosts, 1), [1, 2, 3, 4]);
    }
}

#[test]
fn order_without_a_leader_is_undetermined_only_if_it_was_sent() {
    for (is_sent, ending) in [(true, Err(CallError::Undetermined)), (false, refused(Refused::NoLeader))] {
        let mut hosts = Hosts::of(2);
        if !is_sent {
            hosts.crash(1);
            hosts.run_for(0);
        }
        hosts[2].call(1, change(MemberChange::Demote(NodeId(2))));
        hosts.step(2);
        if is_sent {
            hosts.crash(1);
        }
        hosts.run_for(TIMEOUT - 1);
        assert_eq!((hosts.at_once(1), hosts.finish(1)), (None, ending));
    }
}

#[test]
fn abort_leaves_an_order_that_was_sent_undetermined() {
    let (mut hosts, mut out) = (Hosts::of(2), Vec::new());
    hosts[2].call(1, change(MemberChange::Demote(NodeId(2))));
    hosts.step(2);
    hosts[2].abort(&mut out);
    assert_eq!(endings(out), [(1, Err(CallError::Undetermined))]);
}

#[test]
fn follower_that_may_not_forward_names_the_leader() {
    let mut hosts = Hosts::of(2);
    hosts[2].node.situation.config.forward = false;
    hosts[2].call(1, change(MemberChange::Demote(NodeId(2))));
    assert_eq!(hosts.at_once(1), Some(refused(Refused::NotLeader(NodeId(1)))));
}

#[test]
fn order_that_fits_no_frame_is_refused() {
    let mut hosts = Hosts::of(2);
    hosts[2].add_learner(1, NodeId(3), "3".repeat(crate::codec::peer::MAX_HEADER));
    assert_eq!(hosts.at_once(1), Some(refused(Refused::TooLarge)));
}

#[test]
fn open_orders_and_callers_of_leave_are_limited() {
    let machine = &mut Hosts::of(1)[1];
    (0..=1024).for_each(|tag| machine.set_priority(tag, NodeId(1), 3));
    (0..=1024).for_each(|tag| machine.leave(tag));
    assert_eq!(endings(core::mem::take(&mut machine.early)), vec![(1024, refused(Refused::Busy)); 2]);
}

#[test]
fn transfer_through_a_follower_succeeds_even_if_its_target_leads_already() {
    let mut hosts = Hosts::of(3);
    for to in [NodeId(1), NodeId(3)] {
        assert_eq!(hosts.call(2, Call::Other(Request::Transfer(Some(to)))), Ok(Outcome::Transferred));
        assert!(hosts[to.0].node.leads());
    }
}

#[test]
fn only_the_default_priority_can_be_given_to_a_stranger() {
    let mut hosts = Hosts::of(2);
    for (id, priority, is_set) in
        [(1, DEFAULT_PRIORITY + 1, true), (9, DEFAULT_PRIORITY, true), (9, 0, false)]
    {
        hosts[2].set_priority(1, NodeId(id), priority);
        let error =
            (!is_set).then_some(CallError::Refused(Refused::Change(ChangeRefused::NotMember(NodeId(9)))));
        assert_eq!(hosts.finish(1).err(), error, "{id} {priority}");
    }
}

#[test]
fn learner_is_added_only_if_it_answers_at_its_address_under_its_id() {
    let unreachable = |id| Some(CallError::Refused(Refused::Change(ChangeRefused::Unreachable(NodeId(id)))));
    let member = Some(CallError::Refused(Refused::Change(ChangeRefused::AlreadyMember(NodeId(1)))));
    for (id, at, error) in [(2, 2, None), (2, 3, unreachable(2)), (3, 2, unreachable(3)), (1, 2, member)] {
        let mut hosts = Hosts::of(1);
        hosts.start(super::hosts::waiting(2), MemoryDisk::default());
        hosts[1].add_learner(1, NodeId(id), address(at));
        let members = if error.is_none() { 2 } else { 1 };
        assert_eq!(hosts.finish(1).err(), error, "{id} at {at}");
        assert_eq!(hosts[1].node.network.roster().configuration.members.len(), members);
        assert_eq!(hosts.now < TIMEOUT, at == 2, "only silence is awaited for the whole timeout");
    }
}

#[test]
fn leader_and_follower_both_end_after_they_have_left() {
    for (id, others) in [(1, [2, 3]), (3, [1, 2])] {
        let mut hosts = Hosts::of(3);
        hosts[id].leave(1);
        hosts[id].leave(2);
        assert_eq!(hosts[id].health().to_string(), "not ready: it leaves its cluster");
        assert!(matches!([1, 2].map(|tag| hosts.finish(tag)), [Ok(_), Ok(_)]));
        assert_eq!((&hosts.ended[&id], hosts[id].is_removed()), (&Ok(()), true));
        assert_eq!(voters(&hosts, 2), others);
    }
}

#[test]
fn last_voter_soon_learns_that_it_cannot_leave_and_serves_again() {
    let mut hosts = Hosts::of(1);
    hosts[1].leave(1);
    hosts.run_for(1_000_000);
    assert!(matches!(hosts.done[&1], Err(CallError::Refused(Refused::Change(ChangeRefused::Invalid(_))))));
    assert_eq!(hosts.call(1, Call::Write("a".into())), reply("1"));
}

#[test]
fn leaving_without_a_leader_is_undetermined_at_the_timeout() {
    let mut hosts = Hosts::of(2);
    hosts.crash(1);
    hosts[2].leave(1);
    hosts.step(2);
    hosts.run_for(TIMEOUT - 1);
    assert_eq!((hosts.at_once(1), hosts.finish(1)), (None, Err(CallError::Undetermined)));
}

#[test]
fn node_applies_to_leave_only_after_its_calls_have_had_their_time() {
    let mut hosts = Hosts::of(3);
    hosts[1].read_local(1, "all".into(), Freshness::MinIndex(99));
    hosts[1].leave(2);
    hosts.step(1);
    hosts.run_for(599_999);
    assert_eq!((voters(&hosts, 2), hosts[1].node.leads()), (vec![1, 2, 3], true));
    assert!(hosts.finish(2).is_ok());
}

#[test]
fn alignment_installs_a_snapshot_on_each_follower_and_runs_alone() {
    let mut hosts = Hosts::of(3);
    hosts[1].align_states(1);
    hosts[1].align_states(2);
    assert_eq!(hosts.finish(2), refused(Refused::Busy));
    assert!(matches!(hosts.finish(1), Ok(Outcome::Applied(_))));
    assert!([2, 3].iter().all(|&id| hosts[id].node.replica().unwrap().status().snapshot.is_some()));
}

#[test]
fn alignment_changes_nothing_unless_the_leader_can_spare_each_follower() {
    for (size, id, crashed, reason) in [
        (3, 2, None, "no state was changed: node 2 does not lead"),
        (3, 1, Some(3), "no state was changed: node 3 is not connected"),
        (2, 1, None, "no state was changed: the voters have no majority without node 2"),
    ] {
        let mut hosts = Hosts::of(size);
        if let Some(id) = crashed {
            hosts.crash(id);
            hosts.run_for(0);
        }
        hosts[id].align_states(1);
        assert_not_aligned(hosts.finish(1), reason);
    }
}

#[test]
fn alignment_that_is_interrupted_says_that_states_may_have_changed() {
    type Interruption = fn(&mut Embedded<Tape>);
    let cases: [(Interruption, _); 2] = [
        (Embedded::stop, "this node"),
        (|it| it.node.out.counters.snapshots_failed += 1, "node 1 cannot save"),
    ];
    for (interrupt, reason) in cases {
        let mut hosts = Hosts::of(3);
        hosts[1].align_states(1);
        hosts.step(1);
        interrupt(&mut hosts[1]);
        assert_not_aligned(hosts.finish(1), &format!("only some nodes may have the new state: {reason}"));
    }
}

#[test]
fn node_that_lists_one_member_joins_as_it_wishes() {
    for (is_learner, role) in [(false, "voter"), (true, "learner")] {
        let mut hosts = Hosts::of(2);
        let mut config = Config::new(3, [2, 3].map(|id| (id, address(id))), random()).named("shop");
        config.is_learner = is_learner;
        hosts.start(config, MemoryDisk::default());
        hosts.run_for(3_000_000);
        assert_eq!(hosts[1].node.network.roster().configuration.role(NodeId(3)), role);
        assert!(hosts[3].health().is_ready());
    }
}

#[test]
fn leader_that_learns_of_its_removal_during_a_transfer_halts_when_that_has_ended() {
    let mut hosts = Hosts::of(3);
    hosts.muted.insert(2);
    hosts[1].call(1, Call::Other(Request::Transfer(Some(NodeId(2)))));
    hosts.run_for(0);
    let node = &mut hosts[1].node;
    node.follow(Sequel::Removed);
    hosts.step(1);
    assert_eq!(hosts.ended.get(&1), None);
    hosts.run_for(1_000_000);
    assert!(matches!(hosts.ended.get(&1), Some(Err(node::Fault::Fenced(_)))));
}

#[test]
fn leader_dials_an_applicant_again_after_a_failed_dial() {
    let mut hosts = Hosts::of(1);
    hosts.unreachable.insert(2);
    hosts.start(founder(2, 2), MemoryDisk::default());
    hosts.run_for(500_000);
    assert_eq!(voters(&hosts, 1), [1]);
    hosts.unreachable.clear();
    hosts.run_until(|hosts| voters(hosts, 1) == [1, 2]);
}

#[test]
fn leader_that_no_majority_confirms_does_not_judge_the_membership() {
    let mut hosts = Hosts::of(3);
    hosts.muted.extend([2, 3]);
    hosts[1].call(1, change(MemberChange::Remove(NodeId(9))));
    let ending = hosts.finish(1);
    assert!(matches!(ending, Err(CallError::Refused(Refused::NoLeader | Refused::TimedOut))), "{ending:?}");
}

#[test]
fn alignment_gives_up_a_follower_that_the_other_voters_need() {
    let mut hosts = Hosts::of(3);
    hosts[1].align_states(1);
    // Node 3 answers heartbeats, but stores nothing.
    hosts.stalled.insert(3);
    assert_not_aligned(hosts.finish(1), "the voters commit nothing without node 2");
    assert_eq!(hosts.call(1, Call::Write("a".into())), reply("1"));
}

#[test]
fn fault_of_a_node_that_wants_to_leave_is_not_taken_for_its_removal() {
    let mut hosts = Hosts::of(1);
    hosts[1].leave(1);
    hosts[1].node.out.halt(node::Fault::Diverged { index: 1 });
    assert_eq!(hosts.finish(1), Err(CallError::Undetermined));
    assert_eq!(hosts.ended[&1], Err(node::Fault::Diverged { index: 1 }));
}
