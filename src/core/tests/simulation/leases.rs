//! An outage is the time in which a renewal could not run, and nothing else. So a lease that is renewed in time is never lost,
//! and the lease of a dead holder ends after its length and the true outages.

use std::panic::catch_unwind;

use quorate_core::clerk::Call;
use quorate_core::internal::{Key, planted, read_reply};
use quorate_core::replica::Request;
use quorate_core::time::{Micros, Millis};

use crate::coordination::{bytes_of, reply_of};
use crate::effort::when_thorough;
use crate::faults::Fault;
use crate::program::coordinator::{Answer, ENDED, Order, Question};
use crate::program::{Build, CLONE_COST, spend};
use crate::random::seeds;
use crate::world::{Ask, Input, World};
use crate::{MS, SECOND};

/// The lease that its holder renews, the length of each lease, and the time before its end at which a renewal begins.
const HELD: usize = usize::MAX;
const LENGTH: Micros = 5 * SECOND;
const MARGIN: Micros = 2 * SECOND;

/// The time by which the lease of a dead holder may outlast its length and the true outages.
const SLACK: Micros = 2 * SECOND;

/// The time between two looks at the world.
const LOOK: Micros = 10 * MS;

fn write(order: &Order) -> Ask {
    Ask::Call(Call::Write(bytes_of(order)))
}

fn answer(world: &World, order: usize) -> Option<Option<Answer>> {
    Some(reply_of(world, order)?.ok().map(|it| read_reply(&it).expect("an answer")))
}

#[track_caller]
fn finish(world: &mut World, host: usize, ask: Ask) -> Answer {
    let order = world.order(host, ask);
    world.run_until(|it| it.calls.orders[order].is_some());
    answer(world, order).flatten().expect("the call succeeds")
}

fn has_ended(lease: usize) -> bool {
    ENDED.with_borrow(|all| all.contains(&lease))
}

fn leader(world: &World) -> Option<usize> {
    (0..world.hosts.len()).filter(|it| world.leads(*it)).max_by_key(|it| world.node(*it).role().term)
}

fn formed(mut world: World, count: usize) -> World {
    world.add_cluster(count, Build::Coordinator);
    world.form();
    world
}

/// Renews its lease as late as the manual allows, and waits for the reply. The failure of one node is no outage, so it calls at
/// all nodes.
struct Holder {
    /// The call in progress at each host, with its beginning.
    calls: Vec<Option<(usize, Micros)>>,
    /// The beginning of the latest renewal that has succeeded.
    renewed_at: Micros,
}

impl Holder {
    fn new(world: &mut World) -> Self {
        let renewed_at = world.now;
        finish(world, 0, write(&Order::Renew(HELD, LENGTH / MS)));
        Self { calls: vec![None; world.hosts.len()], renewed_at }
    }

    fn advance(&mut self, world: &mut World) {
        assert!(
            !has_ended(HELD),
            "lease: it is lost, although it was renewed at {} ms",
            self.renewed_at / MS
        );
        for call in &mut self.calls {
            if let Some((order, began)) = call.take_if(|it| world.calls.orders[it.0].is_some())
                && answer(world, order).flatten().is_some()
            {
                self.renewed_at = self.renewed_at.max(began);
            }
        }
        for (host, call) in self.calls.iter_mut().enumerate() {
            let is_due = world.now >= self.renewed_at + LENGTH - MARGIN;
            if is_due && call.is_none() && world.hosts[host].process.is_some() {
                *call = Some((world.order(host, write(&Order::Renew(HELD, LENGTH / MS))), world.now));
            }
        }
    }
}

/// Judges from outside the nodes whether a write could run. A call that tried it would hide what an idle cluster does.
#[derive(Default)]
struct Availability {
    /// The leader's term and last index, and the time since which that entry has been waiting for its commit.
    awaited: Option<(u64, u64, Micros)>,
}

impl Availability {
    fn can_serve(&mut self, world: &World) -> bool {
        let Some(leader) = leader(world) else { return false };
        let (now, node) = (world.now, world.node(leader));
        let Some((_, status, _)) = node.consensus() else { return false };
        self.awaited.take_if(|(term, index, _)| *term != status.term || *index <= status.commit);
        let (.., since) = *self.awaited.get_or_insert((status.term, status.last.index, now));
        let is_stuck = now - since > 4 * world.network.delay + 100 * MS;
        let reacts =
            |host: usize| world.hosts[host].cut_until <= now && world.hosts[host].busy_until <= now + MS;
        let stores = |host: &usize| {
            let drive = &world.hosts[*host].drive;
            world.hosts[*host].process.as_ref().is_some_and(|it| it.role().term == status.term)
                && reacts(*host)
                && drive.hangs_until.max(drive.log_is_full_until) <= now
        };
        let has_majority = 2 * (0..world.hosts.len()).filter(stores).count() > world.hosts.len();
        let takes_writes = world.hosts[leader].drive.log_is_full_until <= now;
        reacts(leader) && has_majority && takes_writes && node.writes().is_some() && !is_stuck
    }
}

/// What the runs have met.
#[derive(Debug, Default)]
struct Totals {
    ended_leases: usize,
    outage_seconds: f64,
    /// The most by which the lease of a dead holder has outlasted its length and the true outages.
    most_overdue_ms: Millis,
}

/// Takes one lease after another, and renews none.
#[derive(Default)]
struct DeadHolders {
    lease: usize,
    call: Option<usize>,
    /// The time since the grant in which the cluster could serve.
    served: Option<Micros>,
    availability: Availability,
}

impl DeadHolders {
    fn advance(&mut self, world: &mut World, totals: &mut Totals) {
        let can_serve = self.availability.can_serve(world);
        totals.outage_seconds += if can_serve { 0.0 } else { LOOK as f64 / SECOND as f64 };
        if let Some(served) = &mut self.served {
            *served += if can_serve { LOOK } else { 0 };
            assert!(*served <= LENGTH + SLACK, "dead holder: lease {} does not end in time", self.lease);
            if has_ended(self.lease) {
                totals.ended_leases += 1;
                totals.most_overdue_ms = totals.most_overdue_ms.max(served.saturating_sub(LENGTH) / MS);
                self.served = None;
            }
        } else if let Some(call) = self.call.take_if(|it| world.calls.orders[*it].is_some()) {
            self.served = answer(world, call).flatten().map(|_| 0);
        } else if let (None, Some(host)) = (self.call, leader(world)) {
            self.lease += 1;
            self.call = Some(world.order(host, write(&Order::Renew(self.lease, LENGTH / MS))));
        }
    }
}

/// A cluster with both kinds of holders, or without the living one, so that it is idle.
struct Run {
    world: World,
    holder: Option<Holder>,
    dead: DeadHolders,
}

impl Run {
    fn new(mut world: World, has_holder: bool) -> Self {
        let holder = has_holder.then(|| Holder::new(&mut world));
        Self { world, holder, dead: DeadHolders::default() }
    }

    fn pass(&mut self, time: Micros, totals: &mut Totals) {
        for _ in 0..time / LOOK {
            self.world.run_for(LOOK);
            if let Some(holder) = &mut self.holder {
                holder.advance(&mut self.world);
            }
            self.dead.advance(&mut self.world, totals);
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Trouble {
    Query,
    Inspection,
    Command,
    Snapshot,
    Backup,
    Transfer,
    Suspension,
    Kill,
    Stop,
    PowerCut,
    Partition,
    HungDisks,
    FullDisks,
}

impl Trouble {
    const ALL: [Self; 13] = {
        use Trouble::*;
        [
            Query, Inspection, Command, Snapshot, Backup, Transfer, Suspension, Kill, Stop, PowerCut,
            Partition, HungDisks, FullDisks,
        ]
    };

    /// Begins this trouble at `host`, or at all hosts, for `time`. A node that ends stays down.
    fn strike(self, world: &mut World, host: usize, time: Micros) {
        world.log(host, format_args!("{self:?} for {} ms", time / MS));
        let (until, all) = (world.now + time, 0..world.hosts.len());
        match self {
            Self::Query => _ = world.order(host, Ask::Call(Call::Read(bytes_of(&Question::Report(time))))),
            Self::Inspection => world.hosts[host].tell(Input::Inspect(Box::new(move |_| spend(time)))),
            Self::Command => _ = world.order(host, write(&Order::Work(time))),
            Self::Snapshot => {
                CLONE_COST.set(time);
                world.hosts[host].tell(Input::TakeSnapshot);
            }
            Self::Backup => {
                CLONE_COST.set(time);
                world.hosts[host].tell(Input::Backup(Box::new(drop)));
            }
            Self::Transfer => _ = world.order(host, Ask::Call(Call::Other(Request::Transfer(None)))),
            Self::Suspension => world.hosts[host].busy_until = world.hosts[host].busy_until.max(until),
            Self::Kill => world.kill(host),
            Self::Stop => world.inject(Fault::Stop, host, time),
            Self::PowerCut => all.for_each(|it| world.crash(it)),
            Self::Partition => world.inject(Fault::Partition, host, time),
            Self::HungDisks => all.for_each(|it| world.inject(Fault::HungDisks, it, time)),
            Self::FullDisks => all.for_each(|it| world.hosts[it].drive.log_is_full_until = until),
        }
    }
}

fn run(seed: u64, totals: &mut Totals) {
    let world = formed(World::random(seed), if seed % 5 == 4 { 1 } else { 3 });
    let mut run = Run::new(world, !seed.is_multiple_of(3));
    for _ in 0..10 {
        let world = &mut run.world;
        let any = world.any_host();
        let host = leader(world).filter(|_| world.rng.chance(3, 4)).unwrap_or(any);
        let trouble = Trouble::ALL[world.rng.below(Trouble::ALL.len() as u64) as usize];
        let (time, calm) = (world.rng.below(7 * SECOND), world.rng.below(5 * SECOND));
        trouble.strike(world, host, time);
        // Every third trouble overlaps with the next.
        if world.rng.chance(1, 3) {
            run.pass(time / 2, totals);
            continue;
        }
        run.pass(time, totals);
        CLONE_COST.set(0);
        run.world.start_all();
        run.pass(calm, totals);
    }
    CLONE_COST.set(0);
    let (ended, end) = (totals.ended_leases, run.world.now + 120 * SECOND);
    while totals.ended_leases == ended {
        assert!(run.world.now < end, "liveness: no further lease ends{}", run.world.report());
        run.world.start_all();
        run.pass(SECOND, totals);
    }
}

#[test]
fn renewed_leases_last_and_the_others_end_under_random_troubles() {
    let mut totals = Totals::default();
    seeds(10).for_each(|seed| run(seed, &mut totals));
    println!("{totals:?}");
}

#[test]
fn random_runs_find_a_lease_that_ends_early_or_late() {
    when_thorough(|| {
        let bugs = [
            ("wait-outside-the-log-is-no-outage", "lease: it is lost"),
            ("leader-hides-its-outage", "lease: it is lost"),
            ("heartbeats-show-service", "lease: it is lost"),
            ("idle-time-is-an-outage", "dead holder"),
        ];
        for (name, finding) in bugs {
            let bug = planted::find(name).expect("the bug is in the catalogue");
            let is_found = |seed: &u64| {
                let result = planted::with(bug, || catch_unwind(|| run(*seed, &mut Totals::default()))).0;
                result.is_err_and(|it| it.downcast_ref::<String>().is_some_and(|it| it.contains(finding)))
            };
            println!("{name} is found at seed {}", (0..300).find(is_found).expect("some seed finds the bug"));
        }
    });
}

#[test]
fn lease_survives_each_kind_of_slow_work_at_the_leader() {
    use Trouble::{Backup, Command, Inspection, Query, Snapshot};
    for trouble in [Query, Inspection, Snapshot, Backup, Command] {
        for count in [1, 3] {
            let (mut run, totals) = (Run::new(formed(World::empty(1), count), true), &mut Totals::default());
            // Work that is known to be slow runs on another thread, and so causes no election.
            for _ in 0..3 {
                let due = run.holder.as_ref().expect("a holder").renewed_at + LENGTH - MARGIN;
                run.pass(due.saturating_sub(run.world.now + 200 * MS), totals);
                let leader = leader(&run.world).expect("a leader");
                trouble.strike(&mut run.world, leader, 2_600 * MS);
                run.pass(3 * SECOND, totals);
                CLONE_COST.set(0);
                run.pass(4 * SECOND, totals);
            }
        }
    }
}

#[test]
fn lease_of_a_dead_holder_ends_in_an_idle_cluster_whose_leader_keeps_changing() {
    use Trouble::{Kill, PowerCut, Stop, Transfer};
    for (trouble, count) in [(Transfer, 3), (Kill, 3), (Stop, 3), (PowerCut, 3), (Stop, 1), (Kill, 1)] {
        let (mut run, totals) = (Run::new(formed(World::empty(1), count), false), &mut Totals::default());
        for _ in 0..8 {
            run.pass(3 * SECOND, totals);
            let leader = leader(&run.world).expect("a leader");
            trouble.strike(&mut run.world, leader, 0);
            run.pass(SECOND, totals);
            run.world.start_all();
        }
        assert!(totals.ended_leases >= 2, "{trouble:?} among {count}: {totals:?}");
    }
}

#[test]
fn key_does_not_age_while_the_disks_are_full_or_hang() {
    for trouble in [Trouble::FullDisks, Trouble::HungDisks] {
        let mut world = formed(World::empty(1), 3);
        let key = Key::new(b"payment").kept_for(std::time::Duration::from_secs(60));
        let call = || Ask::Call(Call::Other(key.request(bytes_of(&Order::Work(0)))));
        let first = finish(&mut world, 0, call());
        trouble.strike(&mut world, 0, 100 * SECOND);
        world.run_for(105 * SECOND);
        assert_eq!(finish(&mut world, 0, call()), first, "{trouble:?}");
        world.run_for(100 * SECOND);
        assert_ne!(finish(&mut world, 0, call()), first, "the key ages while the cluster serves");
    }
}

#[test]
fn time_that_wrong_clocks_have_left_ahead_is_named_and_can_be_aligned() {
    const YEAR: Millis = 365 * 86_400_000;
    for count in [1, 3] {
        let mut world = formed(World::empty(1), count);
        let error = |world: &mut World, host: usize| {
            let Answer::Time(time) = finish(world, host, write(&Order::Work(0))) else { panic!("no time") };
            time.abs_diff(world.hosts[host].clock.read(world.now).wall)
        };
        let warning = |world: &World| {
            world.node(count - 1).health().warnings.into_iter().find(|it| it.contains("align_time"))
        };
        for ahead in [YEAR.cast_signed(), 0] {
            assert_eq!(warning(&world), None);
            world.hosts.iter_mut().for_each(|it| it.clock.wall_ahead_ms = ahead);
            world.run_for(3 * SECOND);
        }
        assert!(warning(&world).expect("a warning").contains("365 days ahead"));
        finish(&mut world, 0, write(&Order::Renew(1, 2_000)));
        world.run_for(2_200 * MS);
        assert!(has_ended(1) && error(&mut world, 0) > YEAR - 10_000);

        world.finish_order(count - 1, Ask::AlignTime).expect("the time is aligned");
        for restarts in [false, true] {
            if restarts {
                world.finish_order(0, Ask::Snapshot).expect("a snapshot");
                (0..count).for_each(|it| world.kill(it));
                world.form();
            }
            assert!((0..count).all(|host| error(&mut world, host) < 100));
            assert_eq!(warning(&world), None);
        }
    }
}
