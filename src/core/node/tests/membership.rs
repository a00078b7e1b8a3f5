//! Members come and go, and leaders make way.

use alloc::collections::BTreeMap;

use super::world::{World, addresses, config};
use super::*;
use crate::codec::peer::Severity;
use crate::node::links::Incarnation;
use crate::raft::{Change, ChangeRefused, DiskId, Member, MemberChange, Role};

fn change(world: &mut World, steps: Vec<MemberChange>) -> Outcome {
    let leader = world.leader();
    let name = world.ask(leader, Request::Reconfigure(Change::all(steps)));
    world.answer(leader, name)
}

fn add(id: u64, disk: u128) -> MemberChange {
    let crate::node::Addresses { peer, client } = addresses(id);
    let member = Member { disk: DiskId(disk), peer_address: peer, client_address: client };
    MemberChange::AddLearner { id: NodeId(id), member }
}

/// A machine that is to join a cluster of these, with an empty disk of this name.
fn joiner(id: u64, disk: u128, members: &[u64]) -> crate::node::Config {
    let founders: BTreeMap<_, _> = members.iter().map(|&id| (NodeId(id), addresses(id))).collect();
    crate::node::Config { founders, fresh_disk: DiskId(disk), ..config(id, 3) }
}

fn voters(world: &World) -> Vec<u64> {
    let raft = world.node(world.leader()).replica().expect("it leads").raft();
    raft.configuration().voters.iter().map(|id| id.0).collect()
}

fn changed(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Reconfigured(_))
}

#[test]
pub(super) fn stopping_leader_transfers_and_answers_pending_requests() {
    let mut world = World::running(3);
    let leader = world.leader();
    world.run_for(1_000_000);
    let names: Vec<_> = (0..3).map(|_| world.write(leader, b"a")).collect();
    world.tell(leader, Event::Stop);
    // No more than a few messages and syncs later another one leads: no election timeout has passed.
    world.run_for(20_000);
    assert!(world.machines[&leader].stopped);
    for (name, number) in names.into_iter().zip(["1", "2", "3"]) {
        assert_eq!(world.machines[&leader].replies[&name], [reply(number)]);
    }
    let others = (1..=3).filter(|id| *id != leader);
    let next = others.clone().find(|id| world.node(*id).role == Role::Leader).expect("another one leads");
    world.crash(leader);
    assert_eq!(world.write_through(next, b"b"), reply("4"));
}

#[test]
fn leader_without_a_successor_still_stops() {
    let mut world = World::running(3);
    let leader = world.leader();
    (1..=3).filter(|id| *id != leader).for_each(|id| world.crash(id));
    let name = world.write(leader, b"a");
    world.run_for(10_000);
    world.tell(leader, Event::Stop);
    world.run_for(2_000_000);
    assert!(world.machines[&leader].stopped);
    assert_eq!(world.machines[&leader].replies[&name], [Outcome::Undetermined]);
    let mut alone = World::running(1);
    assert_eq!(alone.write_through(1, b"a"), reply("1"));
    alone.tell(1, Event::Stop);
    alone.run_for(10_000);
    assert!(alone.machines[&1].stopped);
}

#[test]
fn a_node_is_added_catches_up_is_promoted_and_the_leader_is_removed() {
    let mut world = World::running(3);
    let leader = world.leader();
    assert_eq!(world.write_through(leader, b"a"), reply("1"));
    world.add(4, joiner(4, 1004, &[1, 2, 3]));
    world.start(4);
    world.run_for(3_000_000);
    assert_eq!(world.node(4).status().cluster, None, "nobody has added it");
    let name = world.write(4, b"x");
    world.run_for(10_000);
    let refused = Outcome::Refused(Refused::NoLeader);
    assert_eq!(world.machines[&4].replies[&name], [refused], "it waits for no leader");
    assert!(changed(&change(&mut world, vec![add(4, 1004)])));
    world.run_until(20_000_000, |world| world.node(4).status().digest == world.node(leader).status().digest);
    assert_eq!(voters(&world), [1, 2, 3]);
    assert!(changed(&change(&mut world, vec![MemberChange::Promote(NodeId(4))])));
    assert_eq!(voters(&world), [1, 2, 3, 4]);
    // The leader goes: it hands over, and its process ends with a reason.
    assert!(changed(&change(&mut world, vec![MemberChange::Remove(NodeId(leader))])));
    world.run_until(20_000_000, |world| world.machines[&leader].halted.is_some());
    let Some(Fault::Fenced(text)) = &world.machines[&leader].halted else { panic!("it is not fenced") };
    assert!(text.starts_with(&format!("node {leader} was removed from the cluster")), "{text}");
    world.crash(leader);
    world.settle();
    assert_eq!(voters(&world).len(), 3);
    let next = world.leader();
    assert_eq!(world.write_through(next, b"b"), reply("2"));
    // Started again it ends again, and says why.
    world.start(leader);
    world.run_until(20_000_000, |world| world.machines[&leader].halted.is_some());
    let Some(Fault::Fenced(text)) = &world.machines[&leader].halted else { panic!("it is not fenced") };
    assert!(text.starts_with(&format!("node {leader} was removed from the cluster")), "{text}");
    assert_eq!(world.write_through(next, b"c"), reply("3"));
}

#[test]
fn a_wiped_node_is_removed_and_added_again_with_its_new_disk() {
    // Counterexample: with the settings of its first start, by which it is a founder, it waited to found the cluster for ever.
    for keeps_its_settings in [false, true] {
        is_wiped_and_added_again(keeps_its_settings);
    }
}

fn is_wiped_and_added_again(keeps_its_settings: bool) {
    let mut world = World::running(3);
    let away = world.follower();
    let leader = world.leader();
    assert_eq!(world.write_through(leader, b"a"), reply("1"));
    world.crash(away);
    let others: Vec<u64> = (1..=3).filter(|id| *id != away).collect();
    assert!(changed(&change(&mut world, vec![MemberChange::Remove(NodeId(away))])));
    world.machines.remove(&away);
    let founders = if keeps_its_settings { vec![1, 2, 3] } else { others };
    world.add(away, joiner(away, 2000, &founders));
    world.start(away);
    world.run_for(3_000_000);
    assert!(changed(&change(&mut world, vec![add(away, 2000)])));
    world.run_until(20_000_000, |world| {
        world.node(away).status().digest == world.node(leader).status().digest
    });
    assert!(changed(&change(&mut world, vec![MemberChange::Promote(NodeId(away))])));
    assert_eq!(voters(&world), [1, 2, 3]);
    assert_eq!(world.write_through(away, b"b"), reply("2"));
}

/// Counterexample: nobody ever called it a stranger, so it waited to found the cluster.
#[test]
fn wiped_founder_that_was_replaced_while_it_was_down_joins() {
    for (away, leader) in [(1, 2), (3, 2), (1, 4), (3, 4)] {
        let mut world = World::running(3);
        world.add(4, joiner(4, 1004, &[1, 2, 3]));
        world.start(4);
        assert!(changed(&change(&mut world, vec![add(4, 1004)])));
        world.run_for(3_000_000);
        assert!(changed(&change(&mut world, vec![MemberChange::Promote(NodeId(4))])));
        world.ask(world.leader(), Request::Transfer(Some(NodeId(leader))));
        world.run_for(1_000_000);
        world.crash(away);
        world.machines.remove(&away);
        assert!(changed(&change(&mut world, vec![MemberChange::Remove(NodeId(away))])));
        assert!(changed(&change(&mut world, vec![add(away, 2000)])));
        world.add(away, joiner(away, 2000, &[1, 2, 3]));
        world.start(away);
        world.run_for(10_000_000);
        assert_eq!(world.node(away).leader, Some(NodeId(leader)), "node {away}");
        assert_eq!(world.write_through(away, b"a"), reply("1"));
    }
}

/// Starts all nodes again, with settings that name other addresses than their logs.
fn move_all(world: &mut World) {
    (1..=3).for_each(|id| world.crash(id));
    for id in 1..=3 {
        for (founder, at) in &mut world.machine(id).config.founders {
            at.peer = format!("new:{founder}");
        }
        world.start(id);
    }
}

/// Counterexample: two groups swapped their addresses. Each node dialled those of its log first, and halted.
#[test]
fn another_cluster_at_the_former_addresses_halts_no_node() {
    let mut world = World::running(3);
    assert_eq!(world.write_through(1, b"a"), reply("1"));
    world.foreign = (1..=3).map(|id| addresses(id).peer).collect();
    move_all(&mut world);
    world.run_for(10_000_000);
    for id in 1..=3 {
        assert_eq!(world.machines[&id].halted, None, "node {id}");
    }
    assert_eq!(world.write_through(1, b"b"), reply("2"));
}

#[test]
fn another_cluster_at_the_addresses_of_the_settings_halts_a_node() {
    let mut world = World::running(3);
    world.foreign = (1..=3).flat_map(|id| [addresses(id).peer, format!("new:{id}")]).collect();
    move_all(&mut world);
    world.run_until(10_000_000, |world| world.machines[&3].halted.is_some());
}

#[test]
fn joining_node_dials_regardless_of_its_id() {
    // Counterexample: a replacement for node 1 waited for a second, as the lower of two ids does, for members that did not
    // know of it.
    let mut world = World::running(3);
    world.crash(1);
    world.settle();
    assert!(changed(&change(&mut world, vec![MemberChange::Remove(NodeId(1))])));
    world.machines.remove(&1);
    world.add(1, joiner(1, 2000, &[2, 3]));
    world.start(1);
    world.run_for(100_000);
    for id in [2, 3] {
        let roster = world.node(id).status().roster;
        assert_eq!(roster.applicants.get(&NodeId(1)), Some(&DiskId(2000)), "node {id}");
    }
}

#[test]
fn unreachable_learner_is_not_promoted() {
    let mut world = World::running(3);
    assert!(changed(&change(&mut world, vec![add(4, 1004)])));
    let refused = change(&mut world, vec![MemberChange::Promote(NodeId(4))]);
    assert_eq!(refused, Outcome::Refused(Refused::Change(ChangeRefused::Unreachable(NodeId(4)))));
}

#[test]
fn follower_redirects_membership_changes() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    for request in
        [Request::Reconfigure(Change::one(add(4, 1004))), Request::Transfer(Some(NodeId(follower)))]
    {
        let name = world.ask(follower, request);
        let refused = Outcome::Refused(Refused::NotLeader(NodeId(leader)));
        assert_eq!(world.answer(follower, name), refused);
    }
}

#[test]
fn leadership_is_transferred_and_writes_wait_for_it() {
    let mut world = World::running(3);
    let (leader, to) = (world.leader(), world.follower());
    world.run_for(1_000_000);
    let transfer = world.ask(leader, Request::Transfer(Some(NodeId(to))));
    world.run_for(1);
    let name = world.write(leader, b"a");
    assert_eq!(world.answer(leader, transfer), Outcome::Transferred);
    assert_eq!(world.answer(leader, name), reply("1"));
    assert_eq!(world.leader(), to);
}

/// Found with real processes: the entry that removed a slow node, or the word that it was committed, never reached it.
#[test]
fn node_removed_while_down_learns_it_from_any_member() {
    let mut world = World::running(3);
    let away = world.follower();
    world.crash(away);
    assert!(changed(&change(&mut world, vec![MemberChange::Remove(NodeId(away))])));
    world.write_through(world.leader(), b"a");
    world.start(away);
    world.run_until(20_000_000, |world| world.machines[&away].halted.is_some());
    let Some(Fault::Fenced(text)) = &world.machines[&away].halted else { panic!("it is not fenced") };
    assert!(text.starts_with(&format!("node {away} was removed from the cluster")), "{text}");
}

/// Found by the simulator: peers that were behind knew the disk that a member had before, and stopped it.
#[test]
fn stale_peer_cannot_halt_a_member() {
    let mut world = World::running(3);
    let (leader, node) = (world.leader(), world.follower());
    world.write_through(leader, b"a");
    world.run_for(1_000_000);
    let commit = world.node(node).replica().expect("a member").raft().status().commit;
    let replaced =
        |index| PeerMessage::Refuse { text: "replaced".into(), severity: Severity::Replaced(index) };
    for peer in (1..=3).filter(|peer| *peer != node) {
        let link = world.link(node, peer);
        world.inject(node, link, &replaced(commit - 1));
    }
    world.run_for(1_000);
    assert_eq!(world.machines[&node].halted, None);
    world.run_until(20_000_000, |world| world.node(node).status().connected.len() == 3);
    let link = world.link(node, leader);
    world.inject(node, link, &replaced(commit));
    world.run_for(1_000);
    assert_eq!(world.machines[&node].halted, Some(Fault::Fenced("replaced".into())));
}

/// Found by the simulator: a node that was removed and added again was stopped by a peer that knew only of the removal.
#[test]
fn a_leader_has_time_to_tell_a_node_that_it_was_added_again() {
    let mut world = World::running(3);
    let (leader, node) = (world.leader(), world.follower());
    let peer = (1..=3).find(|id| *id != leader && *id != node).expect("three");
    world.write_through(leader, b"a");
    world.run_for(1_000_000);
    let commit = world.node(node).replica().expect("a member").raft().status().commit;
    let stranger = PeerMessage::Refuse { text: "stranger".into(), severity: Severity::Stranger(commit) };
    let refuse = |world: &mut World| {
        world.run_until(20_000_000, |world| world.node(node).links.link_of(NodeId(peer)).is_some());
        let link = world.link(node, peer);
        world.inject(node, link, &stranger);
        world.run_for(1_000);
    };
    let timeout = world.node(node).config.raft.election_timeout;
    refuse(&mut world);
    world.run_for(4 * timeout);
    refuse(&mut world);
    assert_eq!(world.machines[&node].halted, None, "a leader speaks to it");
    // Nobody leads: no vote gets onto a disk.
    world.crash(leader);
    [node, peer].into_iter().for_each(|id| world.machine(id).disk_stalls = true);
    world.run_for(4 * timeout);
    refuse(&mut world);
    assert_eq!(world.machines[&node].halted, None, "the next leader may still tell");
    world.run_for(2 * timeout);
    refuse(&mut world);
    assert!(matches!(world.machines[&node].halted, Some(Fault::Fenced(_))));
}

#[test]
fn one_lagging_peer_does_not_halt_a_member_that_others_accept() {
    let test = || {
        let mut world = World::running(5);
        let leader = world.leader();
        let [node, peer] = [0, 1].map(|n| (leader + n) % 5 + 1);
        world.crash(leader);
        (1..=5).for_each(|id| world.machine(id).disk_stalls = true);
        for _ in 0..3 {
            world.run_for(2_000_000);
            let stranger = PeerMessage::Refuse { text: "stranger".into(), severity: Severity::Stranger(100) };
            world.inject(node, world.link(node, peer), &stranger);
            world.run_for(1_000);
            assert_eq!(world.machines[&node].halted, None);
        }
    };
    test();
    crate::planted::assert_fails("lagging-peer-halts-a-member", test);
}

/// Node 1 is set back to before it added node 2 with its present disk. It outgrows its promises and
/// is restarted, so it cannot tell. Node 2 greets it before it has committed its log again, and later.
fn a_forgotten_member_keeps_running(had_another_disk: bool) {
    let mut world = World::running(1);
    if had_another_disk {
        assert!(changed(&change(&mut world, vec![add(2, 66)])));
    }
    let copy = world.machines[&1].disk.clone();
    if had_another_disk {
        assert!(changed(&change(&mut world, vec![MemberChange::Remove(NodeId(2))])));
    }
    world.add(2, joiner(2, 77, &[1]));
    world.start(2);
    assert!(changed(&change(&mut world, vec![add(2, 77)])));
    world.run_for(3_000_000);
    assert!(changed(&change(&mut world, vec![MemberChange::Promote(NodeId(2))])));
    world.crash(1);
    world.isolate(1, true);
    world.machine(1).disk = copy;
    world.start(1);
    world.run_until(3_000_000, |world| world.node(1).leads());
    // These writes share a record, so the disk does not know that they are committed.
    (0..20).for_each(|_| _ = world.write(1, b"a"));
    world.write_through(1, b"a");
    world.crash(1);
    world.start(1);
    world.run_until(1_000_000, |world| world.node(1).member.is_some());
    world.machine(1).disk_stalls = true;
    world.isolate(1, false);
    world.run_for(2_000_000);
    world.machine(1).disk_stalls = false;
    world.run_for(1_000_000);
    world.break_links(1, 2);
    world.run_for(15_000_000);
    assert_eq!([1, 2].map(|id| world.machines[&id].halted.clone()), [None, None]);
    assert!(world.machines[&2].notes.iter().any(|note| note.starts_with("node 1 refuses this node")));
}

/// Found by the simulator (seed 74 of the whole server).
#[test]
fn a_sole_voter_that_was_set_back_halts_no_member_that_was_its_guest() {
    a_forgotten_member_keeps_running(false);
}

#[test]
fn a_sole_voter_that_was_set_back_halts_no_member_whose_former_disk_it_knows() {
    a_forgotten_member_keeps_running(true);
}

#[test]
fn a_sole_voter_halts_a_member_that_it_has_met_and_removed() {
    let mut world = World::running(1);
    world.add(2, joiner(2, 77, &[1]));
    world.start(2);
    assert!(changed(&change(&mut world, vec![add(2, 77)])));
    world.run_for(3_000_000);
    world.isolate(2, true);
    assert!(changed(&change(&mut world, vec![MemberChange::Remove(NodeId(2))])));
    world.isolate(2, false);
    world.run_until(20_000_000, |world| world.machines[&2].halted.is_some());
    assert!(matches!(world.machines[&2].halted, Some(Fault::Fenced(_))));
}

#[test]
pub(super) fn trap_25_messages_from_another_disk_do_not_count() {
    let mut world = World::running(3);
    let leader = world.leader();
    let [one, other] = [1, 2, 3].into_iter().filter(|id| *id != leader).collect::<Vec<_>>()[..] else {
        panic!()
    };
    world.crash(one);
    // Its connection is, as far as the leader knows, another disk's under the same id.
    let node = world.machine(leader).node.as_mut().expect("it runs");
    let incarnation = node.links.incarnation(NodeId(other)).expect("they are connected");
    node.links.set_incarnation(NodeId(other), Incarnation { disk: DiskId(99), ..incarnation });
    let name = world.write(leader, b"a");
    world.run_for(100_000);
    assert_eq!(world.machines[&leader].replies.get(&name), None);
    world.machine(leader).node.as_mut().expect("it runs").links.set_incarnation(NodeId(other), incarnation);
    assert_eq!(world.answer(leader, name), reply("1"));
}

#[test]
fn trap_25_test_fails_without_its_guard() {
    crate::planted::assert_fails("stranger-counts", trap_25_messages_from_another_disk_do_not_count);
}

/// Found by the simulator (seed 489): a newcomer that had met a lost member's new disk before it knew the members' disks
/// spoke to that disk ever after, which took the newcomer's campaign for a proof that it was a member itself.
#[test]
fn a_newcomer_parts_with_another_disk_than_the_members_once_it_knows() {
    let mut world = World::running(3);
    let (leader, lost) = (world.leader(), world.follower());
    assert_eq!(world.write_through(leader, b"a"), reply("1"));
    world.crash(lost);
    world.machines.remove(&lost);
    // Two of the five whom it was told of are there to refuse it, and that is not enough.
    world.add(lost, joiner(lost, 2000, &[4, 6, 7, 8, 9]));
    world.start(lost);
    world.add(4, joiner(4, 1004, &[1, 2, 3]));
    world.start(4);
    world.run_for(3_000_000);
    assert_eq!(world.machines[&lost].halted, None);
    assert!(changed(&change(&mut world, vec![add(4, 1004)])));
    world.run_until(20_000_000, |world| world.machines[&lost].halted.is_some());
    let Some(Fault::Fenced(text)) = &world.machines[&lost].halted else { panic!("it is not fenced") };
    assert!(text.contains("is known with disk"), "{text}");
}
