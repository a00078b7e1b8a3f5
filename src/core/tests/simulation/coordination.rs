//! What a coordination service needs: a feed without gaps, calls that run once although their callers crash, and leases that
//! survive an outage.

use std::panic::catch_unwind;

use bytes::Bytes;
use quorate_core::clerk::{Call, CallError};
use quorate_core::internal::{Key, planted, read_reply};
use quorate_core::replica::{Outcome, SessionError};
use quorate_core::time::{Micros, Millis};
use quorate_core::typed::{Cursor, Page, encode_checked};

use crate::effort::when_thorough;
use crate::faults::Fault;
use crate::program::Build;
use crate::program::coordinator::{Answer, Event, KEPT, Order, Question};
use crate::random::seeds;
use crate::world::{Ask, World};
use crate::{MS, SECOND};

/// The lease whose holder renews it in each round, and its time. The other leases are short, and nobody renews them.
const HELD: usize = usize::MAX;
const LEASE: Millis = 10_000;

/// What the runs have met.
#[derive(Debug, Default)]
struct Totals {
    changes: usize,
    misses: usize,
    repeated_replies: usize,
    /// The renewals that found the lease although the one before was longer ago than its time.
    survived_outages: usize,
}

pub fn bytes_of(value: &(impl serde::Serialize + serde::de::DeserializeOwned)) -> Bytes {
    encode_checked(value).expect("it can be encoded")
}

/// Returns the result of an order once it has ended.
pub fn reply_of(world: &World, order: usize) -> Option<Result<Bytes, CallError>> {
    Some(world.calls.orders[order].clone()?.map(|outcome| match outcome {
        Outcome::Reply(reply) => reply,
        other => panic!("{other:?}"),
    }))
}

/// Follows the feed through a remote client, as a driver's `Follower` does.
struct Follower {
    client: usize,
    cursor: Cursor,
    events: Vec<Event>,
    order: usize,
}

impl Follower {
    fn new(world: &mut World) -> Self {
        let client = world.add_client("bob", 1, 10 * SECOND);
        let order = world.order(client, Ask::Call(Call::Read(bytes_of(&Question::All))));
        Self { client, cursor: Cursor::default(), events: Vec::new(), order }
    }

    fn advance(&mut self, world: &mut World, totals: &mut Totals) {
        let Some(result) = reply_of(world, self.order) else { return };
        match result.ok().filter(|it| !it.is_empty()).map(|it| read_reply(&it).expect("an answer")) {
            Some(Answer::Page(Page::Changes { changes, next })) => {
                for (cursor, event) in changes {
                    self.events.push(event);
                    assert_eq!(cursor.count(), self.events.len() as u64, "feed: a gap or a repetition");
                    totals.changes += 1;
                }
                self.cursor = next;
            }
            Some(Answer::Page(Page::Missed)) => {
                self.order = world.order(self.client, Ask::Call(Call::Read(bytes_of(&Question::All))));
                totals.misses += 1;
                return;
            }
            Some(Answer::All(events, cursor)) => {
                assert!(
                    events.starts_with(&self.events),
                    "feed: it has shown a change that has not happened"
                );
                assert!(
                    self.events.is_empty() || events.len() > self.events.len() + KEPT,
                    "feed: a false miss"
                );
                (self.events, self.cursor) = (events, cursor);
            }
            Some(other) => panic!("{other:?}"),
            None => {}
        }
        let nothing = Answer::Page(Page::Changes { changes: Vec::new(), next: self.cursor });
        self.order =
            world.order_watch(self.client, &bytes_of(&Question::After(self.cursor)), &bytes_of(&nothing));
    }
}

/// Renews a lease through a remote client, without waiting for earlier renewals.
struct Holder {
    client: usize,
    /// The renewals in progress, each with the time at which it began.
    open: Vec<(usize, Micros)>,
    /// The beginning of the latest renewal that has succeeded.
    renewed_at: Option<Micros>,
}

impl Holder {
    fn advance(&mut self, world: &mut World, totals: &mut Totals) {
        for (order, began) in self.open.extract_if(.., |it| world.calls.orders[it.0].is_some()) {
            let Some(Ok(reply)) = reply_of(world, order) else { continue };
            let has_existed = read_reply(&reply) == Ok(Answer::Existed(true));
            match self.renewed_at {
                // Renewals may overtake each other, so the first grant can be answered late.
                Some(last) if !has_existed && began > last => {
                    panic!("lease: it is lost, although it was renewed at {} ms", last / MS)
                }
                Some(last) if world.now > last + 2 * LEASE * MS => totals.survived_outages += 1,
                Some(_) | None => {}
            }
            self.renewed_at = self.renewed_at.max(Some(began));
        }
        let renewal = Ask::Call(Call::Write(bytes_of(&Order::Renew(HELD, LEASE))));
        self.open.push((world.order(self.client, renewal), world.now));
    }
}

/// Keyed writes, each with the orders of all its callers. Writes with even ids come from remote clients, which exit at any
/// moment. The others come from the programs of the nodes.
#[derive(Default)]
struct Payments(Vec<Vec<usize>>);

impl Payments {
    /// Makes a call under the key of the write `id`, with the command of the write `command`.
    fn call(world: &mut World, client: usize, id: usize, command: usize) -> usize {
        let caller = if id.is_multiple_of(2) { client } else { world.any_host() };
        let request = Key::new(&id.to_le_bytes()).request(bytes_of(&Order::Quick(command)));
        world.order(caller, Ask::Call(Call::Other(request)))
    }

    /// Begins some new writes, and repeats the latest and some random earlier writes.
    fn advance(&mut self, world: &mut World, client: usize) {
        self.0.resize(self.0.len() + world.rng.below(3) as usize + 1, Vec::new());
        let count = self.0.len();
        let earlier = [(); 2].map(|()| world.rng.below(count as u64) as usize);
        for id in (count.saturating_sub(5)..count).chain(earlier) {
            self.0[id].push(Self::call(world, client, id, id));
        }
    }

    /// Repeats each write in the healed world, and compares all its replies.
    fn judge(mut self, world: &mut World, totals: &mut Totals) {
        let (client, first) = (world.add_client("ann", 0, 10 * SECOND), world.calls.orders.len());
        for (id, orders) in self.0.iter_mut().enumerate() {
            orders.push(Self::call(world, client, id, id));
        }
        let last = world.calls.orders.len();
        world.run_until(|it| it.calls.orders[first..last].iter().all(Option::is_some));
        for (id, orders) in self.0.iter().enumerate() {
            let expected = reply_of(world, first + id).expect("it has ended").expect("liveness");
            for reply in orders.iter().filter_map(|it| reply_of(world, *it)?.ok()) {
                assert_eq!(reply, expected, "exactly once: write {id} has two replies");
                totals.repeated_replies += 1;
            }
        }
        for id in 0..self.0.len().min(2) {
            let misuse = Self::call(world, client, id, usize::MAX);
            world.run_until(|it| it.calls.orders[misuse].is_some());
            assert_eq!(reply_of(world, misuse), Some(Err(CallError::Session(SessionError::KeyReused))));
        }
        world.run_until(|it| {
            it.hosts.iter().all(|host| host.state().is_some_and(|it| it.len() == self.0.len()))
        });
    }
}

/// Runs all three under all faults. A database has only the keyed writes.
fn run(seed: u64, totals: &mut Totals) {
    let (mut world, build) =
        (World::random(seed), if seed % 5 == 4 { Build::Database } else { Build::Coordinator });
    world.add_cluster(3, build);
    world.form();
    let mut clients = (build == Build::Coordinator).then(|| {
        let client = world.add_client("bob", 2, 10 * SECOND);
        (Holder { client, open: Vec::new(), renewed_at: None }, Follower::new(&mut world))
    });
    let mut payments = Payments::default();
    for round in 0..150 {
        let first = world.any_host();
        let payer = world.add_client("ann", first, 10 * SECOND);
        if world.rng.chance(1, 2) {
            payments.advance(&mut world, payer);
        }
        let moment = world.rng.below(12 * world.network.delay + 5 * MS);
        world.run_for(moment);
        match world.rng.below(60) {
            0..8 => world.strike_one(&Fault::ALL),
            8..10 => world.remote.break_soon(&mut world.rng),
            10..13 => {
                world.hosts.iter_mut().for_each(|host| host.drive.disk.set_capacity(None));
                world.start_all();
            }
            _ => {}
        }
        world.kill_last_client();
        if let Some((holder, follower)) = &mut clients {
            holder.advance(&mut world, totals);
            follower.advance(&mut world, totals);
            if round % 8 == 0 {
                world.order(holder.client, Ask::Call(Call::Write(bytes_of(&Order::Renew(round, 100)))));
            }
        }
        let pause = world.rng.below(SECOND);
        world.run_for(pause);
    }
    world.heal();
    world.run_for(15 * SECOND);
    payments.judge(&mut world, totals);
    if let Some((holder, follower)) = &mut clients {
        // All leases end meanwhile, because nobody renews them.
        for _ in 0..40 {
            world.run_for(500 * MS);
            follower.advance(&mut world, totals);
        }
        let all = world.order(0, Ask::Call(Call::Read(bytes_of(&Question::All))));
        world.run_until(|it| it.calls.orders[all].is_some());
        let all = read_reply(&reply_of(&world, all).expect("it has ended").expect("liveness"));
        assert_eq!(all, Ok(Answer::All(follower.events.clone(), follower.cursor)), "feed: the follower lags");
        let is_granted = holder.renewed_at.is_some();
        assert!(!is_granted || follower.events.contains(&Event::Expired(HELD)), "lease: it never ends");
    }
}

#[test]
fn feeds_keys_and_leases_keep_their_promises_under_random_faults() {
    let mut totals = Totals::default();
    seeds(10).for_each(|seed| run(seed, &mut totals));
    println!("{totals:?}");
    assert!(totals.changes > 0 && totals.repeated_replies > 0, "{totals:?}");
}

#[test]
fn random_runs_find_a_gap_a_second_run_and_a_lost_lease() {
    when_thorough(|| {
        // Each search begins at the seed that has last found its bug, which keeps this test quick.
        let bugs = [
            ("feed-skips-what-it-has-dropped", "feed", 0),
            ("snapshot-without-keys", "exactly once", 0),
            ("new-leader-reports-no-outage", "lease", 1),
            ("leader-hides-its-outage", "lease", 155),
            ("jump-of-the-clocks-is-no-outage", "lease", 12),
        ];
        for (name, finding, first) in bugs {
            let bug = planted::find(name).expect("the bug is in the catalogue");
            let is_found = |seed: &u64| {
                let result = planted::with(bug, || catch_unwind(|| run(*seed, &mut Totals::default()))).0;
                result.is_err_and(|it| it.downcast_ref::<String>().is_some_and(|it| it.contains(finding)))
            };
            let seed = (first..first + 300).find(is_found).expect("some seed finds the bug");
            println!("{name} is found at seed {seed}");
        }
    });
}
