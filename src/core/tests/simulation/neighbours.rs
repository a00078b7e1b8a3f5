//! Two named clusters on a small pool of addresses, as among containers. Their nodes move, lose disks, come and go,
//! under all faults. The operator only starts and stops processes, apart from `leave` and `remove`.
//!
//! Each step of a node is checked against the history of the cluster that its operator means. In the end, the voters of
//! each cluster must be exactly the nodes that should stay, at their present addresses.

use std::collections::BTreeSet;

use quorate_core::clerk::Call;
use quorate_core::node::Fault;
use quorate_core::raft::{Change, MemberChange, NodeId};
use quorate_core::replica::Request;

use crate::cases::check;
use crate::program::Build;
use crate::random::seeds;
use crate::world::{Ask, Host, Settings, World};
use crate::{MS, SECOND, faults};

/// The hosts of each cluster. The first three found it.
const SIZE: usize = 5;

impl World {
    /// Adds a named cluster of `count` founders, and returns their hosts.
    fn add_named(&mut self, name: &'static str, count: usize, build: Build) -> Vec<usize> {
        let hosts = self.add_cluster(count, build);
        for &host in &hosts {
            self.hosts[host].settings.name = name;
        }
        hosts
    }

    /// Adds a host with the settings of `model`, and with `id` at the end of the list of peers.
    fn add_peer(&mut self, model: usize, id: u64) -> usize {
        let host = self.add_host(Settings { id, ..self.hosts[model].settings.clone() });
        let address = self.hosts[host].address.clone();
        self.hosts[host].settings.founders.push((id, address));
        host
    }

    /// Starts `host` with the present addresses of the `peers`.
    fn start_among(&mut self, host: usize, peers: &[usize]) {
        let peer = |at: &usize| (self.hosts[*at].settings.id, self.hosts[*at].address.clone());
        self.hosts[host].settings.founders = peers.iter().map(peer).collect();
        self.start(host);
    }

    /// Returns whether the committed voters of a cluster are the `hosts`, at their addresses, and all are ready.
    fn serves_with(&self, hosts: &[usize]) -> bool {
        let members = self.committed(self.hosts[hosts[0]].settings.cluster).1;
        let is_voter = |at: &usize| {
            let (host, id) = (&self.hosts[*at], NodeId(self.hosts[*at].settings.id));
            members.is_voter(id) && members.members[&id].peer_address == host.address && self.is_ready(*at)
        };
        members.voters.len() == hosts.len() && hosts.iter().all(is_voter)
    }
}

/// What the operator wants of a host. A number is the order in progress, which is repeated until it succeeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Unused,
    Stays,
    Leaves(usize),
    IsRemoved(usize),
    IsGone,
}

struct Run {
    world: World,
    fates: [Fate; 2 * SIZE],
    /// The host of each cluster whose lost disk has not been replaced yet.
    patients: [Option<usize>; 2],
    met: BTreeSet<&'static str>,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut world = World::random(seed);
        for (name, build) in
            [("shop", Build::Model), ("test", [Build::Model, Build::Database][seed as usize % 2])]
        {
            let first = world.add_named(name, 3, build)[0];
            for id in 4..=SIZE as u64 {
                world.add_peer(first, id);
            }
        }
        let fates = std::array::from_fn(|host| if host % SIZE < 3 { Fate::Stays } else { Fate::Unused });
        let mut run = Self { world, fates, patients: [None; 2], met: BTreeSet::new() };
        run.world.hosts.iter_mut().for_each(|it| it.may_halt = true);
        run.supervise();
        run.world.run_until(|it| (0..2 * SIZE).all(|host| host % SIZE >= 3 || it.is_ready(host)));
        run
    }

    fn hosts_of(&self, cluster: usize, is_chosen: impl Fn(Fate) -> bool) -> Vec<usize> {
        (cluster * SIZE..(cluster + 1) * SIZE).filter(|host| is_chosen(self.fates[*host])).collect()
    }

    /// Starts `host` with a fresh list of peers. Running nodes keep their lists.
    fn start(&mut self, host: usize) {
        if self.fates[host] != Fate::Unused && self.world.hosts[host].process.is_none() {
            let mut peers = self.hosts_of(host / SIZE, |it| !matches!(it, Fate::Unused | Fate::IsGone));
            peers.extend((self.fates[host] == Fate::IsGone).then_some(host));
            self.world.start_among(host, &peers);
        }
    }

    fn supervise(&mut self) {
        (0..2 * SIZE).for_each(|host| self.start(host));
    }

    fn remove(&mut self, host: usize) -> Fate {
        let staying = self.hosts_of(host / SIZE, |it| it == Fate::Stays);
        let at = staying[self.world.rng.below(staying.len() as u64) as usize];
        let removal = Change::one(MemberChange::Remove(NodeId(self.world.hosts[host].settings.id)));
        Fate::IsRemoved(self.world.order(at, Ask::Call(Call::Other(Request::Reconfigure(removal)))))
    }

    /// Takes a step of the operator. A disk is lost, or a node goes, only while three voters are intact.
    fn operate(&mut self) {
        let (host, other) = (self.world.any_host(), self.world.any_host());
        let (cluster, id) = (host / SIZE, NodeId(self.world.hosts[host].settings.id));
        let members = self.world.committed(cluster).1;
        let has_orders =
            !self.hosts_of(cluster, |it| matches!(it, Fate::Leaves(_) | Fate::IsRemoved(_))).is_empty();
        let is_calm = !has_orders && self.patients[cluster].is_none() && members.is_voter(id);
        let (may_lose, may_go) = (is_calm && members.voters.len() >= 3, is_calm && members.voters.len() > 3);
        let choice = self.world.rng.below(10);
        self.world.log(host, format_args!("choice {choice} with host {other} of {:?}", self.fates));
        match (self.fates[host], choice) {
            (_, 0..3) if host != other => {
                self.world.swap_addresses(host, other);
                self.met.insert("an address changes hands");
            }
            (Fate::Unused, _) => self.fates[host] = Fate::Stays,
            (Fate::Stays, 3..5) if may_lose => {
                self.world.wipe(host);
                if host != other && choice == 4 {
                    self.world.swap_addresses(host, other);
                }
                self.patients[cluster] = Some(host);
            }
            (Fate::Stays, 5) if may_lose && self.world.is_ready(host) => {
                self.patients[cluster] = self.world.damage(host).then_some(host);
            }
            (Fate::Stays, 6..8) if may_go => {
                self.fates[host] = Fate::Leaves(self.world.order(host, Ask::Leave))
            }
            (Fate::Stays, 8..) if may_go => {
                self.fates[host] = Fate::IsGone;
                self.fates[host] = self.remove(host);
            }
            _ => {}
        }
        if self.world.rng.chance(3, 4) {
            self.start(host);
            self.start(other);
        }
    }

    fn run_for(&mut self, time: u64) {
        for _ in 0..time.div_ceil(50 * MS) {
            self.world.run_for(50 * MS);
            (0..2 * SIZE).for_each(|host| self.follow(host));
        }
    }

    /// Repeats the order for `host` if that has failed, and checks the host's fate.
    fn follow(&mut self, host: usize) {
        let id = NodeId(self.world.hosts[host].settings.id);
        let is_member = self.world.committed(host / SIZE).1.members.contains_key(&id);
        let has_succeeded = |at: usize| self.world.calls.orders[at].as_ref().map(Result::is_ok);
        self.fates[host] = match self.fates[host] {
            Fate::Leaves(at) if has_succeeded(at) == Some(false) => {
                Fate::Leaves(self.world.order(host, Ask::Leave))
            }
            Fate::IsRemoved(at) if has_succeeded(at) == Some(false) && is_member => self.remove(host),
            Fate::Leaves(at) | Fate::IsRemoved(at) if has_succeeded(at).is_some() => {
                self.met.insert("a node goes");
                Fate::IsGone
            }
            other => other,
        };
        assert!(!is_member || self.fates[host] != Fate::IsGone, "host {host} has come back");
        if let Some(fault) = self.world.hosts[host].fault.take() {
            let may_halt = matches!(fault, Fault::Fenced(_)) && self.fates[host] != Fate::Stays;
            assert!(may_halt, "host {host} has halted: {fault}");
            self.met.insert("a stale node halts");
            // `Handle::leave` succeeds at a node that has halted for its removal.
            if fault.to_string().contains("was removed") && matches!(self.fates[host], Fate::Leaves(_)) {
                self.fates[host] = Fate::IsGone;
            }
        }
        if self.patients[host / SIZE].take_if(|it| *it == host && self.world.is_ready(host)).is_some() {
            self.met.insert("a repair");
        }
    }

    /// Restarts each new node whose listed peers have all moved or gone since its start. Such a node cannot find its
    /// cluster, which does not know of it either. The operator acts only if the node asks for it.
    fn renew_dead_lists(&mut self) {
        for host in (0..2 * SIZE).filter(|host| self.fates[*host] == Fate::Stays).collect::<Vec<_>>() {
            let (world, members) = (&self.world, self.world.committed(host / SIZE).1);
            let is_there = |at: &usize| {
                let Host { settings, address, .. } = &world.hosts[*at];
                members.is_voter(NodeId(settings.id))
                    && world.hosts[host].settings.founders.contains(&(settings.id, address.clone()))
            };
            let is_running = world.hosts[host].process.is_some();
            if is_running && !self.hosts_of(host / SIZE, |it| it == Fate::Stays).iter().any(is_there) {
                let health = world.node(host).health().to_string();
                let requests =
                    ["list a present member", "at their listed addresses", "check the list of peers"];
                if requests.iter().any(|it| health.contains(it)) {
                    self.world.kill(host);
                }
            }
        }
    }

    fn has_healed(&self) -> bool {
        let is_settled = self.fates.iter().all(|it| !matches!(it, Fate::Leaves(_) | Fate::IsRemoved(_)));
        is_settled && (0..2).all(|it| self.world.serves_with(&self.hosts_of(it, |fate| fate == Fate::Stays)))
    }
}

fn run(seed: u64) -> BTreeSet<&'static str> {
    let mut run = Run::new(seed);
    let end = run.world.now + 20 * SECOND;
    while run.world.now < end {
        match run.world.rng.below(20) {
            0 => run.supervise(),
            1..9 => run.operate(),
            9 => run.world.strike_one(&faults::Fault::ALL),
            _ => run.world.call_at_random(),
        }
        let pause = run.world.rng.below(400 * MS);
        run.run_for(pause);
    }
    let calm_at = run.world.end_faults();
    while run.world.now < calm_at || !run.has_healed() {
        let Run { world, fates, .. } = &run;
        assert!(world.now < calm_at + 90 * SECOND, "liveness: {fates:?}{}", world.report());
        run.supervise();
        run.run_for(2 * SECOND);
        if run.world.now > calm_at + 30 * SECOND {
            run.renew_dead_lists();
        }
    }
    let (staying, others): (Vec<_>, Vec<_>) = (0..2 * SIZE).partition(|it| run.fates[*it] == Fate::Stays);
    others.into_iter().for_each(|host| run.world.crash(host));
    run.world.judge_members(&staying);
    run.met
}

#[test]
fn named_clusters_heal_after_moves_wipes_and_departures_on_shared_addresses() {
    let met = BTreeSet::from_iter(seeds(6).flat_map(run));
    assert!(seeds(6).count() < 6 || met.len() == 4, "{met:?}");
}

fn named(count: usize) -> (World, Vec<usize>) {
    let mut world = World::empty(1);
    let hosts = world.add_named("shop", count, Build::Model);
    world.form();
    (world, hosts)
}

#[test]
fn two_clusters_swap_all_their_addresses_and_each_loses_a_disk_meanwhile() {
    check(&["address-is-not-announced"], || {
        let (mut world, shop) = named(3);
        let test = world.add_named("test", 3, Build::Model);
        world.form();
        for (&one, &other) in shop.iter().zip(test.iter().rev()) {
            world.swap_addresses(one, other);
        }
        for hosts in [&shop, &test] {
            world.wipe(hosts[0]);
            hosts.iter().for_each(|host| world.start_among(*host, hosts));
        }
        world.run_until(|it| it.serves_with(&shop) && it.serves_with(&test));
        world.judge();
    });
}

#[test]
fn node_that_dies_in_its_repair_blocks_no_other() {
    check(&["one-repair-at-a-time"], || {
        let (mut world, hosts) = named(5);
        world.wipe(4);
        world.start(4);
        world.run_at_most(10 * SECOND, |it| it.committed(0).1.voters.len() == 4);
        world.kill(4);
        world.wipe(3);
        world.start(3);
        world.run_until(|it| it.is_ready(3));
        world.start(4);
        world.run_until(|it| it.serves_with(&hosts));
    });
}

#[test]
fn learner_stays_without_a_vote_through_its_repair_and_leadership_follows_priorities() {
    let (mut world, hosts) = named(3);
    let learner = world.add_peer(0, 4);
    world.hosts[learner].settings.is_learner = true;
    for _ in 0..2 {
        world.wipe(learner);
        world.start(learner);
        world.run_until(|it| it.is_ready(learner) && it.serves_with(&hosts));
    }
    let promotion = Request::Reconfigure(Change::one(MemberChange::Promote(NodeId(4))));
    let refusal = world.finish_order(0, Ask::Call(Call::Other(promotion))).expect_err("it would not last");
    assert!(refusal.to_string().contains("restart it without that setting"), "{refusal}");
    let follower = (0..3).find(|it| !world.leads(*it)).expect("two hosts follow");
    world.finish_order(learner, Ask::SetPriority(NodeId(follower as u64 + 1), 9)).expect("it is set");
    world.run_until(|it| it.leads(follower));
    let refusal =
        world.finish_order(follower, Ask::SetPriority(NodeId(7), 9)).expect_err("node 7 is no member");
    assert!(refusal.to_string().contains("not a member"), "{refusal}");
    world.judge();
}

#[test]
fn wiped_founders_of_a_grown_named_cluster_are_repaired() {
    check(&["repairing-founder-does-not-listen"], || {
        let (mut world, mut hosts) = named(3);
        for id in 4..=7 {
            hosts.push(world.add_peer(0, id));
        }
        world.start_all();
        world.run_until(|it| it.serves_with(&hosts));
        (0..3).for_each(|host| world.wipe(host));
        world.run_for(5 * SECOND);
        world.start_all();
        world.run_until(|it| it.serves_with(&hosts));
    });
}

#[test]
fn empty_node_at_a_neighbours_old_address_is_not_adopted_while_its_own_peers_are_down() {
    check(&["names-are-not-compared"], || {
        let mut world = World::empty(1);
        let (shop, test) = (world.add_cluster(3, Build::Model), world.add_named("test", 3, Build::Model));
        world.form();
        test.iter().for_each(|host| world.wipe(*host));
        world.swap_addresses(shop[2], test[2]);
        world.start_among(test[2], &test);
        world.run_for(10 * SECOND);
        assert_eq!(world.node(test[2]).status().cluster, None);
    });
}

#[test]
fn stale_node_does_not_halt_a_new_cluster() {
    check(&["stale-node-halts-a-cluster"], || {
        let (mut world, hosts) = named(3);
        let stale = world.add_peer(0, 4);
        world.start(stale);
        world.run_until(|it| it.is_ready(stale));
        world.kill(stale);
        hosts.iter().for_each(|host| world.wipe(*host));
        let cluster = world.add_history();
        for &host in &hosts {
            world.hosts[host].settings.cluster = cluster;
            world.start(host);
        }
        world.run_until(|it| hosts.iter().all(|host| it.is_ready(*host)));
        world.hosts[stale].may_halt = true;
        world.start(stale);
        world.run_for(10 * SECOND);
        assert!(world.serves_with(&hosts) && world.hosts[stale].fault.is_some());
    });
}

/// Adds a host that has the id and the peers of `original`, at an address of its own, and starts it.
fn start_twin(world: &mut World, original: usize) -> usize {
    let twin = world.add_host(world.hosts[original].settings.clone());
    world.start_among(twin, &[0, 1, twin]);
    twin
}

/// Restarts the `intruder` while `member` is down, and checks that the member keeps its place.
fn assert_stays_out(world: &mut World, intruder: usize, member: usize, reason: &str) {
    world.hosts[intruder].may_halt = true;
    world.kill(member);
    world.kill(intruder);
    world.start(intruder);
    world.run_for(10 * SECOND);
    let fault = world.hosts[intruder].fault.as_ref().expect("the intruder has halted").to_string();
    assert!(fault.contains(reason), "{fault}");
    world.start(member);
    world.run_until(|it| it.serves_with(&[0, 1, member]));
}

#[test]
fn second_node_with_a_members_id_does_not_replace_it_at_its_next_restart() {
    check(&["twin-waits-for-its-chance"], || {
        let (mut world, _) = named(3);
        let twin = start_twin(&mut world, 2);
        world.hosts[twin].may_halt = true;
        world.run_for(12 * SECOND);
        assert_stays_out(&mut world, twin, 2, "has the id 3, so this node has not joined");
    });
}

#[test]
fn machine_that_was_replaced_does_not_take_its_id_back() {
    check(&["replaced-machine-starts-over"], || {
        let (mut world, _) = named(3);
        world.kill(2);
        let successor = start_twin(&mut world, 2);
        world.run_until(|it| it.serves_with(&[0, 1, successor]));
        assert_stays_out(&mut world, 2, successor, "has replaced node 3");
    });
}

#[test]
fn damaged_machine_that_was_replaced_does_not_take_its_id_back() {
    check(&["stale-machine-repairs-itself"], || {
        for build in [Build::Model, Build::Database] {
            let mut world = World::empty(1);
            world.add_named("shop", 3, build);
            world.form();
            world.finish_order(2, Ask::Snapshot).expect("it is saved");
            world.damage(2);
            let successor = start_twin(&mut world, 2);
            world.run_until(|it| it.serves_with(&[0, 1, successor]));
            assert_stays_out(&mut world, 2, successor, "only outdated files");
        }
    });
}

#[test]
fn machine_whose_directory_was_copied_to_another_does_not_take_its_id_back() {
    check(&["stale-machine-repairs-itself"], || {
        let (mut world, _) = named(3);
        world.kill(2);
        let successor = world.add_host(world.hosts[2].settings.clone());
        let copy = world.hosts[2].drive.disk.clone();
        world.restore(successor, 2, copy.clone());
        world.start_among(successor, &[0, 1, successor]);
        world.run_until(|it| it.serves_with(&[0, 1, successor]));
        world.run_for(3 * SECOND);
        world.restore(2, successor, copy);
        assert_stays_out(&mut world, 2, successor, "only outdated files");
    });
}

#[test]
fn node_that_moves_with_a_damaged_directory_is_repaired() {
    let (mut world, hosts) = named(3);
    world.damage(2);
    world.hosts[2].address = "new".into();
    world.start_among(2, &hosts);
    world.run_until(|it| it.serves_with(&hosts));
}

#[test]
fn promotion_by_an_operator_lets_the_settings_decide_the_role_again() {
    let (mut world, _) = named(4);
    for step in [MemberChange::Demote(NodeId(4)), MemberChange::Promote(NodeId(4))] {
        let order = Ask::Call(Call::Other(Request::Reconfigure(Change::one(step))));
        world.finish_order(0, order).expect("it is changed");
        world.run_for(2 * SECOND);
    }
    for (is_learner, voters) in [(true, &[0, 1, 2][..]), (false, &[0, 1, 2, 3])] {
        world.kill(3);
        world.hosts[3].settings.is_learner = is_learner;
        world.start(3);
        world.run_until(|it| it.serves_with(voters));
    }
}

#[test]
fn more_applicants_than_the_leader_calls_at_once_all_join() {
    let (mut world, hosts) = named(3);
    let learners = Vec::from_iter((4..24).map(|id| world.add_peer(0, id)));
    for &host in &learners {
        world.hosts[host].settings.is_learner = true;
        world.start(host);
    }
    world.run_until(|it| learners.iter().all(|host| it.is_ready(*host)) && it.serves_with(&hosts));
}

#[test]
fn moved_nodes_find_each_other_although_each_lookup_takes_longer_than_a_dial() {
    check(&["late-connection-needs-the-same-address"], || {
        let (mut world, hosts) = named(3);
        world.network.lookup = 1500 * MS;
        hosts.iter().for_each(|host| world.kill(*host));
        // Only node 1 knows all new addresses, and the lowest id dials at the longest intervals.
        for host in [2, 1] {
            world.hosts[host].address = format!("new {host}");
            world.hosts[host].settings.founders[host].1 = format!("new {host}");
            world.start(host);
        }
        world.hosts[0].address = "new 0".into();
        world.start_among(0, &hosts);
        world.run_until(|it| it.serves_with(&hosts));
    });
}

#[test]
fn second_node_with_the_leaders_id_halts_too() {
    check(&["twin-of-the-leader-goes-unnoticed"], || {
        let (mut world, _) = named(3);
        world.finish_order(0, Ask::SetPriority(NodeId(3), 9)).expect("it is set");
        world.run_until(|it| it.leads(2));
        let twin = start_twin(&mut world, 2);
        world.hosts[twin].may_halt = true;
        world.run_for(15 * SECOND);
        assert!(world.hosts[twin].fault.is_some(), "it still runs");
        assert_stays_out(&mut world, twin, 2, "has the id 3, so this node has not joined");
    });
}
