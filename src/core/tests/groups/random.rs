//! Five hosts create, delete and move groups under writes, while they crash, freeze, are cut off and lose their volumes.
//!
//! A group survives the loss of one copy, so only one volume is damaged at a time. A node that starts from an old copy has
//! forgotten its promises until a peer tells it, so no other fault begins until that host is whole again.

use std::panic::catch_unwind;
use std::thread;
use std::time::Duration;

use quorate_core::clerk::CallError;
use quorate_core::groups::testing::{Hosts, Ticket, Volume};
use quorate_core::groups::{GroupRef, Order};
use quorate_core::internal::planted;
use quorate_core::raft::NodeId;
use quorate_core::rng::Rng;

use crate::effort::{seed_count, when_thorough};
use crate::history::History;
use crate::{List, Logged, SECOND, is_settled, kinds};

const HOSTS: u64 = 5;

/// The groups that a run uses. Only the first two are ever deleted.
const NAMES: [&str; 7] = ["a", "b", "c", "d", "e", "f", "g"];

enum Open {
    Write(u64, Ticket<Vec<u64>>),
    Read(&'static str, Duration, Ticket<Vec<u64>>),
    Order(Option<usize>, Ticket<()>),
}

struct Run<'a> {
    hosts: &'a mut Hosts,
    rng: Rng,
    history: History,
    open: Vec<Open>,
    /// An earlier copy of a host's volume.
    copy: Option<(u64, Volume)>,
    /// The host whose volume was damaged, until the cluster is whole again, and whether it has got an old copy.
    damaged: Option<(u64, bool)>,
    drained: Option<u64>,
}

impl Run<'_> {
    fn any_host(&mut self) -> u64 {
        1 + self.rng.below(HOSTS)
    }

    fn any_of(&mut self, names: &[&'static str]) -> &'static str {
        names[self.rng.below(names.len() as u64) as usize]
    }

    fn order(&mut self, order: Order) {
        let now = self.hosts.elapsed();
        self.hosts.note(format_args!("ORDER {order:?}"));
        let deletion = if let Order::Delete(name) = &order {
            Some(self.history.begin_deletion(name, now))
        } else {
            None
        };
        self.open.push(Open::Order(deletion, self.hosts.begin_order(order)));
    }

    fn create(&mut self, name: &str) {
        self.order(Order::Create(GroupRef { name: name.into(), kind: "list".into() }));
    }

    fn call(&mut self) {
        let (host, name, now) = (self.any_host(), self.any_of(&NAMES), self.hosts.elapsed());
        if !self.hosts.at(host).is_up(host) {
            return;
        }
        match self.rng.below(100) {
            0..3 => self.create(name),
            3 => {
                let name = self.any_of(&NAMES[..2]);
                self.order(Order::Delete(name.into()));
            }
            4 => {
                let other = self.any_host();
                let order =
                    self.drained.take().map_or(Order::Drain(NodeId(other)), |it| Order::Undrain(NodeId(it)));
                self.drained = matches!(order, Order::Drain(_)).then_some(other);
                self.order(order);
            }
            5..20 => self.open.push(Open::Read(name, now, self.hosts.group::<List>(name).begin_read(&()))),
            _ => {
                let number = self.history.begin_write(name, now);
                self.open.push(Open::Write(number, self.hosts.group::<List>(name).begin_write(&number)));
            }
        }
    }

    fn collect_results(&mut self) {
        let (now, hosts) = (self.hosts.elapsed(), &mut *self.hosts);
        let is_finished = |it: &mut Open| match it {
            Open::Write(_, ticket) | Open::Read(_, _, ticket) => hosts.is_finished(ticket),
            Open::Order(_, ticket) => hosts.is_finished(ticket),
        };
        for open in Vec::from_iter(self.open.extract_if(.., is_finished)) {
            match open {
                Open::Write(number, ticket) => {
                    self.history.end_write(number, hosts.finish(ticket).map(|it| it[0]), now)
                }
                Open::Read(name, began, ticket) => match hosts.finish(ticket) {
                    Ok(list) => self.history.check(name, &list, began),
                    Err(CallError::NoGroup(_)) => self.history.check(name, &[], began),
                    Err(_) => {}
                },
                Open::Order(deletion, ticket) => {
                    if let (Some(number), Ok(())) = (deletion, hosts.finish(ticket)) {
                        self.history.confirm_deletion(number, now);
                    }
                }
            }
        }
    }

    /// Returns whether an operator would see nothing wrong.
    fn is_whole(hosts: &Hosts) -> bool {
        (1..=HOSTS).all(|it| {
            hosts
                .health(it)
                .is_some_and(|it| it.can_stop() && it.warnings.iter().all(|it| it.contains("no record")))
        }) && is_settled(hosts)
    }

    fn heal(&mut self, host: u64) {
        self.hosts.note(format_args!("HEAL host {host}"));
        self.hosts.set_isolated(host, false);
        self.hosts.start(host);
    }

    fn damage(&mut self, host: u64) {
        let (host, volume, what) = match (self.copy.clone(), self.rng.below(3)) {
            (Some((host, copy)), 0) => (host, copy, "an old volume"),
            (Some((host, copy)), 1) => {
                (host, self.hosts.copy_volume(host).with_directory_of(&copy), "an old directory")
            }
            _ => (host, Volume::default(), "an empty volume"),
        };
        let is_old = what != "an empty volume";
        if is_old && !Self::is_whole(self.hosts) {
            return;
        }
        if is_old {
            (1..=HOSTS).for_each(|it| self.heal(it));
        }
        self.hosts.note(format_args!("FAULT host {host} gets {what}"));
        self.hosts.replace_volume(host, volume);
        self.hosts.start(host);
        self.damaged = Some((host, is_old));
    }

    fn fault(&mut self) {
        if self.damaged.is_some() && Self::is_whole(self.hosts) {
            self.damaged = None;
        }
        let host = self.any_host();
        match self.rng.below(20) {
            _ if self.damaged.is_some_and(|it| it.1) => {}
            0..2 => {
                self.hosts.note(format_args!("FAULT host {host} crashes"));
                self.hosts.crash(host);
            }
            2 => {
                self.hosts.note(format_args!("FAULT host {host} is cut off"));
                self.hosts.set_isolated(host, true);
            }
            3 => {
                let time = Duration::from_millis(self.rng.below(5_000));
                self.hosts.note(format_args!("FAULT host {host} pauses for {time:?}"));
                self.hosts.pause(host, time);
            }
            4 if self.rng.chance(1, 4) => {
                self.hosts.note("FAULT all hosts crash");
                (1..=HOSTS).for_each(|it| self.hosts.crash(it));
                (1..=HOSTS).for_each(|it| self.hosts.start(it));
            }
            5 => self.copy = Some((host, self.hosts.copy_volume(host))),
            6..8 if self.damaged.is_none() => self.damage(host),
            8..12 => (1..=HOSTS).for_each(|it| self.heal(it)),
            _ => self.heal(host),
        }
    }

    /// Ends all faults. Then every group must take a write, and hold what the history says.
    fn finish(&mut self) {
        (1..=HOSTS).for_each(|it| self.heal(it));
        while !self.open.is_empty() {
            self.hosts.run_for(SECOND / 10);
            self.collect_results();
        }
        self.hosts.run_until(Self::is_whole);
        for name in NAMES {
            let host = self.any_host();
            self.hosts.at(host).create::<List>(name).unwrap();
            let number = self.history.begin_write(name, self.hosts.elapsed());
            let position = self.hosts.group::<List>(name).write(number).unwrap()[0];
            self.history.end_write(number, Ok(position), self.hosts.elapsed());
            self.hosts.run_for(SECOND / 1_000);
            let (began, list) = (self.hosts.elapsed(), self.hosts.group::<List>(name).read(()).unwrap());
            self.history.check(name, &list, began);
        }
    }
}

/// Runs one seed, and returns the number of acknowledged writes.
fn run(seed: u64) -> usize {
    let Logged(hosts) = &mut Logged(Hosts::seeded(HOSTS, kinds::<0>(), seed));
    hosts.note(format_args!("SEED {seed}"));
    let (history, open, copy, damaged, drained) = Default::default();
    let mut run = Run { hosts, rng: Rng::stream(seed, 1), history, open, copy, damaged, drained };
    NAMES[1..5].iter().for_each(|it| run.create(it));
    for _ in 0..400 {
        run.call();
        // Short pauses let faults strike in the middle of a founding or a move, and long ones let the groups fall asleep.
        let most = [1_000, 10_000, 100_000, 1_000_000][run.rng.below(4) as usize];
        run.hosts.run_for(Duration::from_micros(1 + run.rng.below(most)));
        run.collect_results();
        if run.rng.chance(1, 8) {
            run.fault();
        }
    }
    run.finish();
    run.history.acknowledged()
}

#[test]
fn groups_keep_their_writes_under_all_faults() {
    let seeds = match std::env::var("QUORATE_SEED") {
        Ok(text) => Vec::from_iter(text.parse()),
        Err(_) => Vec::from_iter(0..seed_count(2, 200)),
    };
    let run_all =
        |seeds: &[u64]| Vec::from_iter(seeds.iter().map(|&seed| catch_unwind(|| run(seed)).or(Err(seed))));
    let share = seeds.len().div_ceil(thread::available_parallelism().map_or(1, usize::from));
    let results = thread::scope(|scope| {
        let threads = Vec::from_iter(seeds.chunks(share).map(|seeds| scope.spawn(move || run_all(seeds))));
        Vec::from_iter(threads.into_iter().flat_map(|it| it.join().unwrap()))
    });
    let (writes, failed) =
        (results.iter().flatten().sum::<usize>(), Vec::from_iter(results.iter().filter_map(|it| it.err())));
    assert_eq!(failed, [], "these seeds have failed");
    assert!(writes > 50 * seeds.len(), "only {writes} writes were acknowledged");
    println!("{} seeds, {writes} acknowledged writes", seeds.len());
}

#[test]
fn each_check_finds_its_planted_bug() {
    when_thorough(|| {
        for (name, complaint) in [
            ("unfinished-group-takes-calls", "is lost"),
            ("door-writes-in-its-own-session", "has run twice"),
            ("groups-of-a-kind-share-a-client", "in the wrong group"),
            ("group-is-founded-without-a-claim", "is founded twice"),
            ("unlisted-folder-is-deleted", "without a record"),
        ] {
            let bug = planted::find(name).unwrap();
            let finds = |seed: &u64| {
                let panic = planted::with(bug, || catch_unwind(|| run(*seed))).0.err();
                panic.and_then(|it| it.downcast::<String>().ok()).is_some_and(|it| it.contains(complaint))
            };
            let seed = (0..300).find(finds).unwrap_or_else(|| panic!("no seed finds {name}"));
            println!("FOUND {name} with seed {seed}");
        }
    });
}
