//! Everyday releases roll out and back under crashes. No node is doubted, no call is refused, and no value changes.

use bytes::Bytes;
use quorate_core::clerk::{Call, CallError};
use quorate_core::internal::Key;
use quorate_core::raft::{CLUSTER_VERSION, Version};
use quorate_core::replica::{Outcome, Refused, Request};
use quorate_core::typed::encode_checked;

use crate::cases::check;
use crate::faults::Fault;
use crate::program::Build;
use crate::program::releases::{RELEASES, Release};
use crate::random::seeds;
use crate::world::{Ask, Input, World};
use crate::{MS, SECOND};

const FAULTS: [Fault; 5] = [Fault::Kill, Fault::Stop, Fault::PowerCut, Fault::Snapshot, Fault::Partition];

/// A cluster of shops, and its callers.
struct Run {
    world: World,
    /// The position that each payment has got, by its id, once any call has learned it.
    positions: Vec<Option<usize>>,
    /// The calls in progress: the order, the payment, and the caller's release.
    calls: Vec<(usize, usize, &'static Release)>,
}

impl Run {
    fn release(&self, host: usize) -> &'static Release {
        let Build::Release(number) = self.world.hosts[host].settings.build else { panic!("no shop") };
        &RELEASES[number]
    }

    /// Makes the payment `id` under its key, with the types of the release at `host`.
    fn pay(&mut self, host: usize, id: usize) {
        let release = self.release(host);
        let request = Key::new(&id.to_le_bytes()).request((release.pay)(id));
        self.calls.push((self.world.order(host, Ask::Call(Call::Other(request))), id, release));
    }

    /// Checks the results that have come. A call may fail only because nodes are down.
    fn take_results(&mut self) {
        self.calls.retain(|&(order, id, release)| {
            match &self.world.calls.orders[order] {
                None => return true,
                Some(Ok(Outcome::Reply(reply))) => {
                    let position = (release.position_in)(reply);
                    assert_eq!(
                        *self.positions[id].get_or_insert(position),
                        position,
                        "payment {id} has run twice"
                    );
                }
                Some(Err(CallError::Undetermined | CallError::TimedOut)) => {}
                Some(Err(CallError::Refused(Refused::NoLeader | Refused::Stopping | Refused::TimedOut))) => {}
                Some(other) => panic!("refused: payment {id} has ended with {other:?}"),
            }
            false
        });
    }

    /// Makes new payments and repeats old ones, while nodes fail and start again.
    fn trade(&mut self) {
        for _ in 0..self.world.rng.below(8) {
            let host = self.world.any_host();
            if self.positions.is_empty() || self.world.rng.chance(2, 3) {
                self.positions.push(None);
                self.pay(host, self.positions.len() - 1);
            } else {
                let id = self.world.rng.below(self.positions.len() as u64);
                self.pay(host, id as usize);
            }
            let pause = self.world.rng.below(SECOND) >> (8 * self.world.rng.below(2));
            self.world.run_for(pause);
            if self.world.rng.chance(1, 6) {
                self.world.strike_one(&FAULTS);
            } else {
                self.world.start_all();
            }
            self.take_results();
        }
    }

    /// Gives all hosts the release `number`: after a crash of all, or one at a time after a stop that may be cut short.
    fn roll(&mut self, number: usize) {
        let (is_together, first) = (self.world.rng.chance(1, 3), self.world.any_host());
        for host in (first..first + 3).map(|it| it % 3) {
            if !is_together {
                self.trade();
                self.world.hosts[host].tell(Input::Stop);
                let patience = self.world.rng.below(3 * SECOND) >> (10 * self.world.rng.below(2));
                self.world.run_at_most(patience, |it| it.hosts[host].process.is_none());
            }
            self.world.crash(host);
            self.world.hosts[host].settings.build = Build::Release(number);
            if !is_together {
                self.world.start(host);
            }
        }
        self.world.start_all();
        self.trade();
    }

    fn finish(&mut self, host: usize, call: Call) -> Bytes {
        match self.world.finish_order(host, Ask::Call(call)) {
            Ok(Outcome::Reply(reply)) => reply,
            other => panic!("refused: {other:?}{}", self.world.report()),
        }
    }

    /// Ends all faults and repeats all payments. Each node must then have exactly those payments.
    fn judge(&mut self) {
        self.world.heal();
        self.world.run_until(|it| (0..3).all(|host| it.is_ready(host)));
        for id in 0..self.positions.len() {
            self.pay(id % 3, id);
        }
        while !self.calls.is_empty() {
            self.world.run_for(100 * MS);
            self.take_results();
        }
        // The nodes compare their states meanwhile.
        self.world.run_for(3 * SECOND);
        for host in 0..3 {
            let state = self.finish(host, Call::Read(encode_checked(&()).expect("it can be encoded")));
            let ids = (self.release(host).payments_in)(&state);
            assert_eq!(ids.len(), self.positions.len());
            assert!((0..).zip(ids).all(|(at, id)| self.positions[id] == Some(at)), "a payment has moved");
            assert!(self.world.is_ready(host) && !self.world.node(host).health().has_diverged);
        }
    }
}

/// Returns the number of payments.
fn run(seed: u64) -> usize {
    let mut world = World::random(seed);
    let others = RELEASES.len() - 1;
    let new = 1 + seed as usize % others;
    let old = (new + 1 + world.rng.below(others as u64) as usize) % RELEASES.len();
    world.add_cluster(3, Build::Release(old));
    world.form();
    let mut run = Run { world, positions: Vec::new(), calls: Vec::new() };
    run.trade();
    run.roll(new);
    run.roll(old);
    run.judge();
    run.roll(new);
    run.judge();

    // Only the first release founds a cluster below level 1.
    if old == 0 {
        let upgrade = Request::Raise(Version::new(CLUSTER_VERSION, 1));
        run.world.finish_order(0, Ask::Call(Call::Other(upgrade))).expect("all have the new release");
    }
    run.finish(1, Call::Write((RELEASES[new].new_call)()));
    run.judge();
    run.positions.len()
}

#[test]
fn everyday_releases_roll_out_and_back() {
    let payments: usize = seeds(5).map(run).sum();
    println!("{payments} payments");
    assert!(payments > 0);
}

#[test]
fn each_part_of_the_rule_for_fields_is_needed() {
    check(&["unused-field-has-no-mark", "unused-field-is-compared", "key-covers-unused-fields"], || {
        _ = run(1)
    });
}

/// On a slow link, a follower forwards its reads to the leader.
#[test]
fn new_follower_answers_a_query_that_its_leader_lacks() {
    check(&["foreign-reply-is-passed-on"], || {
        let mut world = World::empty(1);
        world.add_cluster(3, Build::Release(0));
        world.form();
        let follower = (world.leader() + 1) % 3;
        world.crash_into(follower, Build::Release(1));
        world.await_readiness();
        world.network.delay = 100 * MS;
        let mut run = Run { world, positions: Vec::new(), calls: Vec::new() };
        for _ in 0..3 {
            let state = run.finish(follower, Call::Read((RELEASES[1].new_query)()));
            assert_eq!((RELEASES[1].payments_in)(&state), []);
        }
    });
}
