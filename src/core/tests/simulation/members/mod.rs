//! Clusters that begin with one node, and then grow, shrink and repair themselves under all faults. `cases.rs` has single
//! situations with their planted bugs.
//!
//! Six hosts try to be members, and the last two have the same id. A supervisor restarts every node, including those that
//! have left or were removed. Nobody calls `add_learner` or `promote`.

mod cases;

use std::collections::BTreeSet;

use super::world::{Host, Machine, World};
use super::{MS, SECOND, call, strike};
use quorate_core::clerk::{Call, CallError};
use quorate_core::node::Fault;
use quorate_core::node::embedded::Config;
use quorate_core::raft::{Change, Configuration, MemberChange, NodeId};
use quorate_core::replica::{Outcome, Request};
use quorate_core::storage::FileName;

/// The settings of a host. Addresses are numbers of hosts here.
#[derive(Clone)]
pub(super) struct Plan {
    id: u64,
    address: usize,
    /// `None` for the first node.
    seed: Option<usize>,
    may_found: bool,
    admits: bool,
}

impl Plan {
    pub(super) fn config(&self, random: u128) -> Config {
        let address = |host: usize| (host + 1).to_string();
        let mut config = Config::new(self.id, [(self.id, address(self.address))], random);
        (config.options, config.admits_joiners) =
            (config.options.self_repair(true).may_found(self.may_found), self.admits);
        match self.seed {
            Some(seed) => config.joining(address(self.address), vec![address(seed)]),
            None => config,
        }
    }
}

fn change(step: MemberChange) -> impl FnOnce(&mut Machine, usize) {
    |machine, tag| machine.call(tag, Call::Other(Request::Reconfigure(Change::one(step))))
}

impl World {
    /// Returns a world in which host 0 has founded a cluster, and hosts 1 to 5 have not started yet.
    fn of_one(seed: u64, set_up: impl FnOnce(&mut Self)) -> Self {
        let first = Plan { id: 1, address: 0, seed: None, may_found: true, admits: true };
        let mut world = Self::new(seed, |world| {
            world.hosts.truncate(1);
            world.hosts[0].plan = Some(first.clone());
            set_up(world);
        });
        world.plan(0).may_found = false;
        world.hosts.resize_with(6, Host::default);
        for (address, id) in (1..).zip([2, 3, 4, 5, 5]) {
            world.hosts[address].plan = Some(Plan { id, address, seed: Some(0), ..first });
        }
        world
    }

    fn plan(&mut self, host: usize) -> &mut Plan {
        self.hosts[host].plan.as_mut().expect("it has a plan")
    }

    fn is_ready(&self, host: usize) -> bool {
        self.hosts[host].machine.as_ref().is_some_and(|it| it.health().is_ready())
    }

    #[track_caller]
    pub(super) fn finish_order(
        &mut self,
        host: usize,
        begin: impl FnOnce(&mut Machine, usize),
    ) -> Result<Outcome, CallError> {
        let at = self.order(host, begin);
        self.run_until(|it| it.calls.orders[at].is_some());
        self.calls.orders[at].clone().expect("it has ended")
    }

    fn wipe(&mut self, host: usize) {
        self.crash(host);
        self.hosts[host].disk = Default::default();
    }

    /// Overwrites the log of `host`. Returns `false` if it has none.
    fn damage(&mut self, host: usize) -> bool {
        self.crash(host);
        let disk = &mut self.hosts[host].disk;
        let segments = Vec::from_iter(disk.names().filter(|it| matches!(it, FileName::Segment { .. })));
        segments.iter().for_each(|file| disk.spoil(*file, |bytes| bytes.fill(7)));
        !segments.is_empty()
    }
}

/// Returns the hosts of the members, or only of the voters.
fn hosts_of(members: &Configuration, only_voters: bool) -> Vec<usize> {
    let chosen = members.members.iter().filter(|(id, _)| !only_voters || members.is_voter(**id));
    chosen.map(|(_, it)| it.peer_address.parse::<usize>().expect("an address") - 1).collect()
}

/// What the operator wants of a host. A number is the order in progress, which is repeated until it succeeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Stays,
    Leaves(usize),
    IsRemoved(usize),
    HasLeft,
    WasRemoved,
}

struct Run {
    world: World,
    fates: [Fate; 6],
    /// The member whose lost disk has not been replaced yet.
    patient: Option<usize>,
    /// The events that the seeds must reach together.
    met: BTreeSet<&'static str>,
}

impl Run {
    fn remove(&mut self, host: usize) -> Fate {
        let (id, at) = (NodeId(self.world.plan(host).id), self.world.any_host());
        Fate::IsRemoved(self.world.order(at, change(MemberChange::Remove(id))))
    }

    /// Takes a step of the operator. A disk is lost only while the others have a majority without it.
    fn operate(&mut self) {
        let (host, voters) = (self.world.any_host(), hosts_of(&self.world.committed.1, true));
        let staying = voters.iter().filter(|it| **it != host && self.fates[**it] == Fate::Stays).count();
        let (may_go, is_calm) =
            (staying > 0 && self.patient.is_none(), !self.has_orders() && self.patient.is_none());
        let (is_member, world) = (hosts_of(&self.world.committed.1, false).contains(&host), &mut self.world);
        let choice = world.rng.below(8);
        println!("{} ms: choice {choice} for host {host} of {:?}", world.now / MS, self.fates);
        match (self.fates[host], choice) {
            (Fate::Stays, 0) if may_go && (is_member || host < 4) => {
                self.fates[host] = Fate::Leaves(world.order(host, Machine::leave));
            }
            (Fate::Stays, 1) if may_go && is_member => self.fates[host] = self.remove(host),
            (Fate::Stays, 2) if is_calm && is_member && staying >= 2 => {
                world.wipe(host);
                self.patient = Some(host);
            }
            (Fate::Stays, 3) if is_calm && is_member && staying >= 2 && world.is_ready(host) => {
                self.patient = world.damage(host).then_some(host);
            }
            (Fate::Stays, 4) => {
                _ = world.order(host, |it, tag| it.call(tag, Call::Other(Request::Transfer(None))))
            }
            (Fate::WasRemoved, 0..3) => world.wipe(host),
            (Fate::HasLeft, 0) => _ = world.damage(host),
            (Fate::HasLeft, 1..3) => {
                world.wipe(host);
                (self.fates[host], world.plan(host).seed) = (Fate::Stays, voters.first().copied());
                self.met.insert("an id is used again");
            }
            _ => world.start(host),
        }
    }

    fn has_orders(&self) -> bool {
        self.fates.iter().any(|it| matches!(it, Fate::Leaves(_) | Fate::IsRemoved(_)))
    }

    /// Lets time pass, follows the orders, and checks the membership.
    fn run_for(&mut self, time: u64) {
        for _ in 0..time.div_ceil(10 * MS) {
            self.world.run_for(10 * MS);
            let members = hosts_of(&self.world.committed.1, false);
            let disks = BTreeSet::from_iter(self.world.committed.1.members.values().map(|it| it.disk));
            assert_eq!(
                [disks.len(), BTreeSet::from_iter(&members).len()],
                [members.len(); 2],
                "a member twice"
            );
            for host in 0..6 {
                self.follow(host, members.contains(&host));
            }
            self.met.extend(self.patient.take_if(|it| self.world.is_ready(*it)).map(|_| "a repair"));
        }
    }

    fn follow(&mut self, host: usize, is_member: bool) {
        let has_succeeded = |at: usize| self.world.calls.orders[at].as_ref().map(Result::is_ok);
        self.fates[host] = match self.fates[host] {
            Fate::Leaves(at) => match has_succeeded(at) {
                Some(true) => Fate::HasLeft,
                Some(false) => Fate::Leaves(self.world.order(host, Machine::leave)),
                None => Fate::Leaves(at),
            },
            Fate::IsRemoved(at) => match has_succeeded(at) {
                Some(false) if is_member => self.remove(host),
                Some(_) => Fate::WasRemoved,
                None => Fate::IsRemoved(at),
            },
            other => other,
        };
        let (fate, fault) = (self.fates[host], self.world.hosts[host].fault.take());
        assert!(!is_member || !matches!(fate, Fate::HasLeft | Fate::WasRemoved), "host {host} has come back");
        let Some(fault) = fault else { return };
        println!("{} ms, host {host} halts: {fault}", self.world.now / MS);
        assert!(matches!(fault, Fault::Fenced(_)) && !is_member, "host {host} has halted: {fault}");
        self.met.insert(match fate {
            Fate::Stays if host < 4 => panic!("host {host} has halted: {fault}"),
            Fate::Stays => "a twin halts",
            Fate::Leaves(_) | Fate::HasLeft => "a node that has left restarts",
            Fate::IsRemoved(_) | Fate::WasRemoved => "a removed node halts",
        });
    }

    /// Returns whether the voters are exactly the hosts that should stay, with one of the twins at most.
    fn has_settled(&self) -> bool {
        let (voters, twins) = (hosts_of(&self.world.committed.1, true), &self.fates[4..]);
        let has_twin = twins.contains(&Fate::Stays) && !twins.contains(&Fate::WasRemoved);
        let wanted = self.fates[..4].iter().filter(|it| **it == Fate::Stays).count() + usize::from(has_twin);
        !self.has_orders()
            && voters.len() == wanted
            && (0..6).all(|it| self.world.is_ready(it) == voters.contains(&it))
    }

    /// Starts all nodes. A node outside the cluster whose seed has gone gets another, as its log would advise.
    fn supervise(&mut self) {
        let members = hosts_of(&self.world.committed.1, false);
        for host in 0..6 {
            if !members.contains(&host) && self.world.plan(host).seed.is_none_or(|it| !members.contains(&it))
            {
                self.world.crash(host);
                self.world.plan(host).seed =
                    Some(members[self.world.rng.below(members.len() as u64) as usize]);
            }
            self.world.start(host);
        }
    }
}

fn run(seed: u64) -> BTreeSet<&'static str> {
    println!("seed {seed}");
    let world = World::of_one(seed, |world| {
        world.delay = 50 << world.rng.below(10);
        world.lookup = if world.rng.chance(1, 5) { 1500 * MS } else { 0 };
        world.has_small_files = world.rng.chance(1, 2);
    });
    let mut run = Run { world, fates: [Fate::Stays; 6], patient: None, met: BTreeSet::new() };
    while run.world.now < 60 * SECOND {
        match run.world.rng.below(40) {
            0 => run.supervise(),
            1..6 => {
                // The fault meets the operator's step at any stage.
                run.operate();
                let pause = run.world.rng.below(60 * MS + 12 * run.world.delay);
                run.run_for(pause);
                if run.world.rng.chance(1, 2) {
                    strike(&mut run.world);
                }
            }
            _ => call(&mut run.world),
        }
        let pause = run.world.rng.below(300 * MS);
        run.run_for(pause);
    }
    while run.world.now < 82 * SECOND || !run.has_settled() {
        let health =
            Vec::from_iter(run.world.hosts.iter().map(|it| Some(it.machine.as_ref()?.health().not_ready)));
        assert!(
            run.world.now < 200 * SECOND,
            "liveness: {:?} {:?} {health:#?}",
            run.fates,
            run.world.committed
        );
        run.supervise();
        run.run_for(5 * SECOND);
    }
    let voters = hosts_of(&run.world.committed.1, true);
    (0..6).filter(|it| !voters.contains(it)).for_each(|host| run.world.crash(host));
    run.world.judge_members(&voters);
    run.met
}

#[test]
fn nodes_join_leave_and_repair_themselves_under_random_faults() {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().expect("a number"));
    let met =
        BTreeSet::from_iter((number("QUORATE_FIRST_SEED", 0)..number("QUORATE_SEEDS", 8)).flat_map(run));
    assert_eq!(met.len(), 5, "{met:?}");
}
