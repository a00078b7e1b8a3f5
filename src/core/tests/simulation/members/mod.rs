//! Clusters that begin with one node, and then grow, shrink and repair themselves under all faults. `cases.rs` has single
//! situations with their planted bugs.
//!
//! Six hosts try to be members, and the last two have the same id. A supervisor restarts every node, including those that
//! have left or were removed. Nobody calls `add_learner` or `promote`.

mod cases;

use std::collections::BTreeSet;

use quorate_core::clerk::Call;
use quorate_core::node::Fault;
use quorate_core::raft::{Change, MemberChange, NodeId};
use quorate_core::replica::Request;
use quorate_core::storage::FileName;

use crate::program::Build;
use crate::random::seeds;
use crate::world::{Ask, Settings, World, address};
use crate::{MS, SECOND, faults};

fn change(step: MemberChange) -> Ask {
    Ask::Call(Call::Other(Request::Reconfigure(Change::one(step))))
}

impl World {
    /// Lets host 0 found a cluster, and adds the hosts 1 to 5, which have not started yet.
    fn of_one(mut self, build: Build) -> Self {
        self.add_cluster(1, build);
        self.form();
        self.settings(0).may_found = false;
        for (host, id) in (1..).zip([2, 3, 4, 5, 5]) {
            let first = self.settings(0).clone();
            self.add_host(Settings { id, ..first });
            self.list(host, 0);
        }
        for host in &mut self.hosts {
            host.may_halt = true;
        }
        self
    }

    fn settings(&mut self, host: usize) -> &mut Settings {
        &mut self.hosts[host].settings
    }

    /// Gives `host` a list of peers that has only itself and the host `seed`, at their present addresses.
    fn list(&mut self, host: usize, seed: usize) {
        let peer = |at: usize| (self.hosts[at].settings.id, self.hosts[at].address.clone());
        self.hosts[host].settings.founders = vec![peer(seed), peer(host)];
    }

    /// Spoils the log of `host`. Returns `false` if it has none.
    pub fn damage(&mut self, host: usize) -> bool {
        self.crash(host);
        let disk = &mut self.hosts[host].drive.disk;
        let mut segments = disk.list();
        segments.retain(|it| matches!(it.0, FileName::Segment { .. }));
        for (file, len) in &segments {
            disk.spoil(*file, 0, &vec![7; *len as usize]);
        }
        !segments.is_empty()
    }

    /// Returns the hosts that have the addresses of the committed members.
    fn members(&self) -> Vec<usize> {
        self.hosts_of(|_| true)
    }

    fn voters(&self) -> Vec<usize> {
        self.hosts_of(|id| self.committed(0).1.is_voter(id))
    }

    fn hosts_of(&self, is_chosen: impl Fn(NodeId) -> bool) -> Vec<usize> {
        let chosen = self.committed(0).1.members.iter().filter(|(id, _)| is_chosen(**id));
        chosen.map(|(_, it)| self.host_at(&it.peer_address).expect("a host has the address")).collect()
    }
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
    /// The twin that has halted, and whose directory is therefore never admitted.
    halted_twin: Option<usize>,
    /// The events that the seeds must reach together.
    met: BTreeSet<&'static str>,
}

impl Run {
    fn remove(&mut self, host: usize) -> Fate {
        let (id, at) = (NodeId(self.world.settings(host).id), self.world.any_host());
        Fate::IsRemoved(self.world.order(at, change(MemberChange::Remove(id))))
    }

    /// Takes a step of the operator. A disk is lost only while the others have a majority without it.
    fn operate(&mut self) {
        let (host, voters) = (self.world.any_host(), self.world.voters());
        let staying = voters.iter().filter(|it| **it != host && self.fates[**it] == Fate::Stays).count();
        let (may_go, is_calm) =
            (staying > 0 && self.patient.is_none(), !self.has_orders() && self.patient.is_none());
        let (is_member, world) = (self.world.members().contains(&host), &mut self.world);
        let choice = world.rng.below(8);
        println!("{} ms: choice {choice} for host {host} of {:?}", world.now / MS, self.fates);
        match (self.fates[host], choice) {
            (Fate::Stays, 0) if may_go && (is_member || host < 4) => {
                self.fates[host] = Fate::Leaves(world.order(host, Ask::Leave));
            }
            (Fate::Stays, 1) if may_go && is_member => self.fates[host] = self.remove(host),
            (Fate::Stays, 2) if is_calm && is_member && staying >= 2 => {
                world.wipe(host);
                self.patient = Some(host);
            }
            (Fate::Stays, 3) if is_calm && is_member && staying >= 2 && world.is_ready(host) => {
                self.patient = world.damage(host).then_some(host);
            }
            (Fate::Stays, 4) => _ = world.order(host, Ask::Call(Call::Other(Request::Transfer(None)))),
            (Fate::WasRemoved, 0..3) => world.wipe(host),
            (Fate::HasLeft, 0) => _ = world.damage(host),
            (Fate::HasLeft, 1..3) => {
                world.wipe(host);
                self.fates[host] = Fate::Stays;
                world.list(host, voters[0]);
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
            let members = self.world.members();
            let disks = BTreeSet::from_iter(self.world.committed(0).1.members.values().map(|it| it.disk));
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
        let has_halted_as_removed =
            matches!(&self.world.hosts[host].fault, Some(Fault::Fenced(why)) if why.contains("was removed"));
        let is_superseded = matches!(&self.world.hosts[host].fault, Some(Fault::Fenced(why)) if why.contains("has replaced node"));
        self.fates[host] = match self.fates[host] {
            Fate::Leaves(at) => match has_succeeded(at) {
                Some(true) => Fate::HasLeft,
                // `Handle::leave` also succeeds if its node has halted as removed, which may be right after its start.
                Some(false) if has_halted_as_removed => Fate::HasLeft,
                // The twin has taken this node's place, and the error tells the operator to leave this node off.
                Some(false) if is_superseded => Fate::Stays,
                Some(false) => Fate::Leaves(self.world.order(host, Ask::Leave)),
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
        assert!(matches!(fault, Fault::Fenced(_)) && !is_member, "host {host} has halted: {fault}");
        self.met.insert(match fate {
            Fate::Stays if host < 4 => panic!("host {host} has halted: {fault}"),
            Fate::Stays => {
                self.halted_twin = Some(host);
                "a twin halts"
            }
            Fate::Leaves(_) | Fate::HasLeft => "a node that has left restarts",
            Fate::IsRemoved(_) | Fate::WasRemoved => "a removed node halts",
        });
    }

    /// Returns whether the voters are exactly the hosts that should stay, with one of the twins at most.
    fn has_settled(&self) -> bool {
        let (voters, twins) = (self.world.voters(), &self.fates[4..]);
        let has_twin = twins.contains(&Fate::Stays) && !twins.contains(&Fate::WasRemoved);
        let wanted = self.fates[..4].iter().filter(|it| **it == Fate::Stays).count() + usize::from(has_twin);
        !self.has_orders()
            && voters.len() == wanted
            && (0..6).all(|it| self.world.is_ready(it) == voters.contains(&it))
    }

    /// Starts all nodes. A node outside the cluster whose seed has gone gets another, as its log would advise.
    /// A twin that has halted gets an empty directory once the other has left.
    fn supervise(&mut self) {
        if let Some(twin) = self.halted_twin.take_if(|it| self.fates[9 - *it] == Fate::HasLeft) {
            self.world.wipe(twin);
        }
        let members = self.world.members();
        for host in 0..6 {
            let Settings { id, founders, .. } = &self.world.hosts[host].settings;
            let has_seed =
                founders.iter().any(|(seed, at)| seed != id && members.iter().any(|it| address(*it) == *at));
            if !members.contains(&host) && !has_seed {
                self.world.crash(host);
                let seed = members[self.world.rng.below(members.len() as u64) as usize];
                self.world.list(host, seed);
            }
            self.world.start(host);
        }
    }
}

fn run(seed: u64) -> BTreeSet<&'static str> {
    let build = if seed % 3 == 2 { Build::Database } else { Build::Model };
    let world = World::random(seed).of_one(build);
    let mut run =
        Run { world, fates: [Fate::Stays; 6], patient: None, halted_twin: None, met: BTreeSet::new() };
    while run.world.now < 60 * SECOND {
        match run.world.rng.below(40) {
            0 => run.supervise(),
            1..6 => {
                // The fault meets the operator's step at any stage.
                run.operate();
                let pause = run.world.rng.below(60 * MS + 12 * run.world.network.delay);
                run.run_for(pause);
                if run.world.rng.chance(1, 2) {
                    run.world.strike(&faults::Fault::ALL);
                }
            }
            _ => run.world.call_at_random(),
        }
        let pause = run.world.rng.below(300 * MS);
        run.run_for(pause);
    }
    let calm_at = run.world.end_faults() + 7 * SECOND;
    while run.world.now < calm_at || !run.has_settled() {
        let Run { world, fates, .. } = &run;
        assert!(world.now < 200 * SECOND, "liveness: {fates:?} {:?}{}", world.committed(0), world.report());
        run.supervise();
        run.run_for(5 * SECOND);
    }
    let voters = run.world.voters();
    (0..6).filter(|it| !voters.contains(it)).for_each(|host| run.world.crash(host));
    run.world.judge_members(&voters);
    run.met
}

#[test]
fn nodes_join_leave_and_repair_themselves_under_random_faults() {
    let met = BTreeSet::from_iter(seeds(8).flat_map(run));
    assert!(seeds(8).count() < 8 || met.len() == 5, "{met:?}");
}
