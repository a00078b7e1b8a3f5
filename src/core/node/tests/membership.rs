//! Tests of complete nodes that join or leave a cluster, are replaced or moved, or transfer the leadership.

use alloc::collections::BTreeMap;

use super::world::{World, addresses, config};
use super::*;
use crate::codec::peer::Severity;
use crate::node::network::links::Incarnation;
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

/// Returns the settings of a new node `id` that has an empty disk with the id `disk`, and joins the cluster of
/// `members`.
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
pub(super) fn stopping_leader_transfers_leadership_and_answers_pending_requests() {
    let mut world = World::running(3);
    let leader = world.leader();
    world.run_for(1_000_000);
    let names: Vec<_> = (0..3).map(|_| world.write(leader, b"a")).collect();
    world.tell(leader, Event::Stop);
    // 20 ms is far less than an election timeout, so the new leader must come from a leadership transfer.
    world.run_for(20_000);
    assert!(world.machines[&leader].stopped);
    for (name, number) in names.into_iter().zip(["1", "2", "3"]) {
        assert_eq!(world.machines[&leader].replies[&name], [reply(number)]);
    }
    let others = (1..=3).filter(|id| *id != leader);
    let next =
        others.clone().find(|id| world.node(*id).situation.role == Role::Leader).expect("another one leads");
    world.crash(leader);
    assert_eq!(world.write_through(next, b"b"), reply("4"));
}

#[test]
fn leader_shuts_down_even_if_no_node_can_take_over() {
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
fn cluster_can_replace_its_leader_with_a_newly_added_node() {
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
    // Remove the leader. It must transfer the leadership, and then halt with a message that says why.
    assert!(changed(&change(&mut world, vec![MemberChange::Remove(NodeId(leader))])));
    world.run_until(20_000_000, |world| world.machines[&leader].halted.is_some());
    let Some(Fault::Fenced(text)) = &world.machines[&leader].halted else { panic!("it is not fenced") };
    assert!(text.starts_with(&format!("node {leader} was removed from the cluster")), "{text}");
    world.crash(leader);
    world.settle();
    assert_eq!(voters(&world).len(), 3);
    let next = world.leader();
    assert_eq!(world.write_through(next, b"b"), reply("2"));
    // If the removed node is restarted, it must halt again with the same message.
    world.start(leader);
    world.run_until(20_000_000, |world| world.machines[&leader].halted.is_some());
    let Some(Fault::Fenced(text)) = &world.machines[&leader].halted else { panic!("it is not fenced") };
    assert!(text.starts_with(&format!("node {leader} was removed from the cluster")), "{text}");
    assert_eq!(world.write_through(next, b"c"), reply("3"));
}

#[test]
fn a_wiped_node_is_removed_and_added_again_with_its_new_disk() {
    // Regression test: a wiped node that kept its original settings, which list it as a founder, waited forever
    // to form a new cluster.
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

/// Regression test: the node was added again before it restarted, so no peer ever rejected it as a non-member.
/// It therefore kept waiting to form a new cluster instead of joining.
#[test]
fn wiped_founding_member_rejoins_after_being_added_again() {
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
        assert_eq!(world.node(away).situation.leader, Some(NodeId(leader)), "node {away}");
        assert_eq!(world.write_through(away, b"a"), reply("1"));
    }
}

/// Restarts all nodes with new peer addresses in their settings. Their logs still contain the old addresses.
fn move_all(world: &mut World) {
    (1..=3).for_each(|id| world.crash(id));
    for id in 1..=3 {
        for (founder, at) in &mut world.machine(id).config.founders {
            at.peer = format!("new:{founder}");
        }
        world.start(id);
    }
}

/// Regression test: two Raft groups swapped their addresses. Each node first dialled the old addresses in its
/// log, reached the other group, and halted.
#[test]
fn nodes_keep_running_when_another_cluster_takes_their_old_addresses() {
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
fn node_halts_if_its_configured_peer_addresses_belong_to_another_cluster() {
    let mut world = World::running(3);
    world.foreign = (1..=3).flat_map(|id| [addresses(id).peer, format!("new:{id}")]).collect();
    move_all(&mut world);
    world.run_until(10_000_000, |world| world.machines[&3].halted.is_some());
}

#[test]
fn joining_node_dials_the_members_immediately_even_with_the_lowest_id() {
    // Regression test: of two peers, the node with the lower id waits a second for the other to dial. A
    // replacement for node 1 waited too, although the members did not know it and would never dial.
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
fn write_during_a_leadership_transfer_waits_and_then_succeeds() {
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

/// Regression test, found with real processes: a slow node never received the entry that removed it, or never
/// learned that this entry was committed.
#[test]
fn node_halts_at_restart_if_it_was_removed_while_down() {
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

/// Regression test, found by the simulator: lagging peers still knew a member by its previous disk id, rejected
/// it, and so made it halt.
#[test]
fn member_ignores_a_rejection_that_is_based_on_an_outdated_membership() {
    let mut world = World::running(3);
    let (leader, node) = (world.leader(), world.follower());
    world.write_through(leader, b"a");
    world.run_for(1_000_000);
    let commit = world.node(node).replica().expect("a member").raft().status().commit;
    let replaced =
        |index| PeerMessage::Refuse { text: "replaced".into(), severity: Severity::Replaced(index) };
    for peer in (1..=3).filter(|peer| *peer != node) {
        world.refuse(node, peer, &replaced(commit - 1));
    }
    world.run_for(1_000);
    assert_eq!(world.machines[&node].halted, None);
    world.run_until(20_000_000, |world| world.node(node).status().connected.len() == 3);
    world.refuse(node, leader, &replaced(commit));
    world.run_for(1_000);
    assert_eq!(world.machines[&node].halted, Some(Fault::Fenced("replaced".into())));
}

/// Regression test, found by the simulator: a node that had been removed and added again was halted by a
/// lagging peer that knew only of the removal.
#[test]
fn node_waits_for_a_leader_before_trusting_a_peers_rejection() {
    let mut world = World::running(3);
    let (leader, node) = (world.leader(), world.follower());
    let peer = (1..=3).find(|id| *id != leader && *id != node).expect("three");
    world.write_through(leader, b"a");
    world.run_for(1_000_000);
    let commit = world.node(node).replica().expect("a member").raft().status().commit;
    let stranger = PeerMessage::Refuse { text: "stranger".into(), severity: Severity::Stranger(commit) };
    let refuse = |world: &mut World| {
        world.run_until(20_000_000, |world| world.node(node).network.links.link_of(NodeId(peer)).is_some());
        world.refuse(node, peer, &stranger);
        world.run_for(1_000);
    };
    let timeout = world.node(node).situation.config.raft.election_timeout;
    refuse(&mut world);
    world.run_for(4 * timeout);
    refuse(&mut world);
    assert_eq!(world.machines[&node].halted, None, "a leader speaks to it");
    // Crash the leader and stall the other disks. No vote can be persisted, so the cluster stays without a
    // leader.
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
fn member_keeps_running_when_only_one_lagging_peer_rejects_it() {
    let test = || {
        let mut world = World::running(5);
        let leader = world.leader();
        let [node, peer] = [0, 1].map(|n| (leader + n) % 5 + 1);
        world.crash(leader);
        (1..=5).for_each(|id| world.machine(id).disk_stalls = true);
        for _ in 0..3 {
            world.run_for(2_000_000);
            let stranger = PeerMessage::Refuse { text: "stranger".into(), severity: Severity::Stranger(100) };
            world.refuse(node, peer, &stranger);
            world.run_for(1_000);
            assert_eq!(world.machines[&node].halted, None);
        }
    };
    test();
    crate::planted::assert_fails("lagging-peer-halts-a-member", test);
}

/// Checks that a rolled-back node does not halt a valid member.
///
/// The disk of node 1 is rolled back to before it added node 2 with its current disk. Node 1 then writes past
/// everything it had acknowledged and restarts, so it cannot detect the rollback. Node 2 connects to it twice:
/// before node 1 has committed its log again, and afterwards.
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
    // The following writes go into one log record, so the commit index on disk does not cover them.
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

/// Regression test for a bug that the simulator found with seed 74 of the whole-server simulation.
#[test]
fn member_keeps_running_when_a_rolled_back_peer_has_forgotten_it() {
    a_forgotten_member_keeps_running(false);
}

#[test]
fn member_keeps_running_when_a_rolled_back_peer_expects_its_old_disk() {
    a_forgotten_member_keeps_running(true);
}

#[test]
fn learner_removed_by_a_sole_voter_halts_when_it_reconnects() {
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
pub(super) fn trap_25_leader_ignores_acknowledgements_from_a_peer_with_the_wrong_disk_id() {
    let mut world = World::running(3);
    let leader = world.leader();
    let [one, other] = [1, 2, 3].into_iter().filter(|id| *id != leader).collect::<Vec<_>>()[..] else {
        panic!()
    };
    world.crash(one);
    // Make the leader believe that the remaining follower's connection comes from a different disk with the
    // same node id.
    let node = world.machine(leader).node.as_mut().expect("it runs");
    let incarnation = node.network.links.incarnation(NodeId(other)).expect("they are connected");
    node.network.links.set_incarnation(NodeId(other), Incarnation { disk: DiskId(99), ..incarnation });
    let name = world.write(leader, b"a");
    world.run_for(100_000);
    assert_eq!(world.machines[&leader].replies.get(&name), None);
    world
        .machine(leader)
        .node
        .as_mut()
        .expect("it runs")
        .network
        .links
        .set_incarnation(NodeId(other), incarnation);
    assert_eq!(world.answer(leader, name), reply("1"));
}

#[test]
fn trap_25_tests_detect_a_planted_bug_in_the_disk_id_check() {
    crate::planted::assert_fails(
        "stranger-counts",
        trap_25_leader_ignores_acknowledgements_from_a_peer_with_the_wrong_disk_id,
    );
}

/// Regression test, found by the simulator (seed 489). A joining node connected to a lost member's new disk
/// before it knew the members' disk ids, and kept that connection afterwards. The node on the new disk then
/// took the joining node's vote requests as proof that it was a member itself.
#[test]
fn newly_joined_node_rejects_a_peer_with_the_wrong_disk_id() {
    let mut world = World::running(3);
    let (leader, lost) = (world.leader(), world.follower());
    assert_eq!(world.write_through(leader, b"a"), reply("1"));
    world.crash(lost);
    world.machines.remove(&lost);
    // List five peers in the settings, most of which do not exist. The rejections that this node gets are then
    // too few to halt it.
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

#[test]
fn added_node_initializes_its_directory_once_however_many_messages_arrive_meanwhile() {
    let mut world = World::running(1);
    world.add(2, joiner(2, 77, &[1]));
    world.start(2);
    world.run_for(100_000);
    world.machine(2).jobs_stall = true;
    assert!(changed(&change(&mut world, vec![add(2, 77)])));
    world.run_until(5_000_000, |world| world.node(2).startup.is_forming());
    world.run_for(300_000);
    assert_eq!(world.machines[&2].notes.iter().filter(|note| note.starts_with("joining cluster")).count(), 1);
}
