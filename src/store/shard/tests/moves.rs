//! Tests of slot migration for cases that the shard simulation does not cover: all data types, memory limits,
//! eviction, planning by size, and corrupted messages.

use super::*;
use crate::internal::MemoryLimit;
use quorate_core::internal::Hooks;

/// Creates two groups. Group 0 has keys of all types with the hash tag `b`, and a plan to migrate all its slots
/// to group 1.
fn planned(keys: usize) -> World {
    let mut world = World::new(2);
    for n in 0..keys {
        for line in [
            "set {b}N N px 90000",
            "rpush {b}l N",
            "sadd {b}s N",
            "zadd {b}z N N",
            "xadd {b}x 1-N a N",
            "hsetex {b}h px 7000 fields 1 N N",
            "setrange {b}t N00 N",
        ] {
            assert!(!world.sites[0].say(&line.replace('N', &(n + 1).to_string())).starts_with('-'), "{line}");
        }
    }
    world.send(vec![world.sites[0].table().replan(vec![(Slots::ALL, 1)])]);
    world
}

fn limit(site: &mut Site, bytes: u64, policy: &str) {
    site.store.limit_memory(MemoryLimit::named(bytes, policy.as_bytes()));
}

#[test]
fn migration_preserves_all_data_types_and_ttls_across_restarts_of_the_target() {
    let mut world = planned(1500);
    world.sites[0].say("xgroup create {b}x g 0");
    world.sites[0].say("xreadgroup group g c count 9 streams {b}x >");
    let read = |it: &mut Site| {
        [
            "dbsize",
            "dump {b}l",
            "dump {b}s",
            "dump {b}z",
            "dump {b}x",
            "dump {b}t",
            "hscan {b}h 0",
            "hpttl {b}h fields 1 7",
            "pttl {b}7",
        ]
        .map(|line| it.say(line))
    };
    let before = read(&mut world.sites[0]);
    assert!(world.sites[0].say("flushall").contains("slots are moving"));
    world.loss = 5;
    while !world.sites[0].store.is_empty() {
        world.run_for(7 * STEP);
        let target = &mut world.sites[1];
        target.restart();
        assert!(
            target.table().serves(3300)
                || (target.say("keys *"), target.store.stored_keys().count()) == ("*0".into(), 0)
        );
    }
    assert_eq!((read(&mut world.sites[1]), world.sites[1].store.len()), (before, 1506));
}

#[test]
fn slot_migration_waits_until_a_full_target_can_evict_keys() {
    let mut world = planned(500);
    limit(&mut world.sites[1], 9_000, "noeviction");
    world.run_for(5_000_000);
    assert!(world.sites[0].table().stuck().unwrap().contains("90 % of its maxmemory"));
    assert_eq!(world.sites[0].say("incr {b}1"), ":2");
    limit(&mut world.sites[1], 9_000, "allkeys-random");
    for n in 0..400 {
        world.run_for(STEP);
        world.sites[1].say(&format!("set {{a}}{n} 1"));
    }
    assert!(world.sites[0].table().stuck().is_none() && world.sites[0].store.is_empty());
    assert!(world.sites[1].table().serves(3300) && world.sites[1].store.usage().evicted > 500);
}

#[test]
fn repair_returns_slots_to_the_source_when_the_migration_target_is_lost() {
    let mut world = planned(100);
    while world.sites[1].store.is_empty() {
        world.run_for(STEP);
    }
    world.sites[1].is_down = true;
    world.run_for(5_000_000);
    assert!(world.sites[0].say("llen {b}l").starts_with("-TRYAGAIN slot 3300"));
    assert!(world.sites[0].table().stuck().unwrap().contains("--accept-loss"));
    world.repair();
    assert_eq!([world.sites[0].say("llen {b}l"), world.sites[0].table().slots_of(0)], [":100", "0-16383"]);
}

/// Runs the groups until group 0 has released slots, and returns its mover's first request with a chunk of
/// keys.
fn first_chunk(world: &mut World) -> GossipMessage {
    while world.sites[0].table().moves.outgoing.is_none() {
        world.run_for(STEP);
    }
    let source = &mut world.sites[0];
    let Some(MigrationStep::Letter(gossip_message)) = source.mover.step(world.now, &source.store) else {
        panic!("no chunk")
    };
    gossip_message
}

/// Runs group 0's mover until all planned slots have migrated. `deliver` handles each request, and returns the
/// answer and the time that it took. Returns whether the plan completed within a minute.
fn move_through(
    world: &mut World,
    deliver: impl Fn(&mut World, &GossipMessage) -> (Result<Value, String>, Micros),
) -> bool {
    let mut gossip_message = Some(first_chunk(world));
    while world.now < 60_000_000 && world.sites[0].table().moves.are_open() {
        if let Some(gossip_message) = gossip_message.take() {
            let (answer, took) = deliver(world, &gossip_message);
            world.now += took;
            world.sites[0].mover.answered(world.now, answer);
        }
        let source = &mut world.sites[0];
        match source.mover.step(world.now, &source.store) {
            Some(MigrationStep::Call(call)) => drop(source.run(call)),
            Some(MigrationStep::Letter(next)) => gossip_message = Some(next),
            None => world.now += STEP,
        }
    }
    !world.sites[0].table().moves.are_open()
}

#[test]
fn migration_completes_when_the_target_is_slower_than_the_initial_timeout() {
    let slowly = |world: &mut World, gossip_message: &GossipMessage| match (
        world.carry(gossip_message),
        gossip_message.timeout(),
    ) {
        (_, timeout @ ..1_500_000) => (Err("timed out".into()), timeout),
        (answer, _) => (answer, 1_500_000),
    };
    assert!(move_through(&mut planned(20), slowly));
}

#[test]
fn migration_is_reported_as_stuck_when_the_target_cannot_decode_the_keys() {
    let mut world = planned(1);
    let damaged = |world: &mut World, gossip_message: &GossipMessage| {
        let body = gossip_message.body[..gossip_message.body.len() - 1].to_vec();
        (world.carry(&GossipMessage { body, ..gossip_message.clone() }), 10 * STEP)
    };
    assert!(!move_through(&mut world, damaged));
    assert_eq!(world.sites[0].mover.stall(), Some("it cannot read the keys that it gets"));
}

#[test]
fn stalled_slot_migration_refreshes_its_clock_before_continuing() {
    let mut world = planned(20);
    let gossip_message = first_chunk(&mut world);
    let answer = world.carry(&gossip_message);
    let source = &mut world.sites[0];
    source.mover.answered(world.now, answer);
    assert!(matches!(
        source.mover.step(world.now + 20_000_000, &source.store),
        Some(MigrationStep::Call(Call::Read(_)))
    ));
}

#[test]
fn one_migration_covers_at_most_512_slots_by_default() {
    let mut world = planned(1);
    world.sites[0].mover = Mover::default();
    first_chunk(&mut world);
    assert_eq!(world.sites[0].table().moves.outgoing.unwrap().slots, Slots(0, 511));
}

#[test]
fn flushall_is_refused_while_a_slot_migration_is_pending() {
    let mut world = planned(1);
    limit(&mut world.sites[1], 1, "noeviction");
    world.run_for(4_000_000);
    assert!(world.sites[1].say("flushall").contains("slots are moving"));
    assert!(world.sites[0].table().moves.only_wait(), "a backup may be saved");
    world.sites[0].is_down = true;
    world.run_for(5_000_000);
    assert_eq!(world.sites[1].say("flushall"), "+OK");
    world.sites[0].is_down = false;
    world.send(vec![world.sites[0].table().replan(Plan::new())]);
    world.run_for(2_000_000);
    assert_eq!(world.sites[1].say("flushall"), "+OK");
}

#[test]
fn full_shard_accepts_slots_only_if_most_of_its_data_is_evictable() {
    // In both cases most keys have a TTL. In the second case, most of the bytes are in one key without a TTL,
    // which cannot be evicted.
    for (lasting, takes_them) in [(1, true), (500_000, false)] {
        let mut world = World::new(2);
        for (site, tag) in world.sites.iter_mut().zip(["b", "a"]) {
            (0..200).for_each(|n| _ = site.say(&format!("set {{{tag}}}{n} 1 px 90000")));
            site.say(&format!("setrange {{{tag}}} {lasting} x"));
            limit(site, site.store.usage().bytes.unwrap(), "volatile-lru");
        }
        let capacity = |it: &Site| {
            let bytes = it.store.usage().bytes.unwrap();
            Capacity::new(MemoryLimit::named(bytes, b"volatile-lru"), bytes, it.store.lasting_bytes())
        };
        let (capacities, plan) =
            ((0..).zip(world.sites.iter().map(capacity)).collect(), vec![(Slots(3300, 3300), 1)]);
        let checked =
            world.survey().check_plans(&[(0, plan.clone())].into(), &[(3300, 9_000)].into(), &capacities);
        world.send(vec![world.sites[0].table().replan(plan)]);
        world.run_for(1_000_000);
        assert_eq!(
            (checked.ok(), world.sites[1].table().serves(3300)),
            (takes_them.then(|| [(1, 9_000)].into()), takes_them)
        );
    }
}

#[test]
fn large_key_is_migrated_in_a_batch_of_its_own() {
    let mut source = World::new(2).sites.remove(0);
    (0..20).for_each(|n| _ = source.say(&format!("set {{b}}{n} 1")));
    source.say("setrange {b}large 50000 x");
    let (mut place, mut lengths) = (Some(0), Vec::new());
    while let Some(first) = place {
        let key_batch = source.store.pack(first..=u64::MAX, 4096);
        lengths.push(source.store.sizes(first..=key_batch.last, u64::MAX).0.values().sum::<u64>());
        place = key_batch.last.checked_add(1);
    }
    assert!(lengths.len() == 3 && lengths[1] > 50_000 && lengths[0].max(lengths[2]) < 4096, "{lengths:?}");
}

#[test]
fn slot_migration_copies_scripts_without_evicting_any_on_the_target() {
    use crate::kv::{Shelf, sha_of};
    let mut world = planned(1);
    let text = |n: usize| format!("return {n} --{}", " ".repeat(100)).into_bytes();
    (0..100).for_each(|n| world.sites[0].store.sources.adopt(&text(n), Shelf::Pinned as u8));
    (100..110).for_each(|n| world.sites[0].store.sources.adopt(&text(n), Shelf::Sent as u8));
    (1000..1495).for_each(|n| world.sites[1].store.sources.adopt(&text(n), Shelf::Sent as u8));
    first_chunk(&mut world);
    let known = |numbers: core::ops::Range<usize>| {
        numbers.filter(|n| world.sites[1].store.sources.get(&sha_of(&text(*n))).is_some()).count()
    };
    assert_eq!([known(0..100), known(100..110), known(1000..1495)], [100, 5, 495]);
}

#[test]
fn rebalancing_spreads_data_evenly_across_shards() {
    let survey = World::new(3).survey();
    let mut sizes: Sizes = (0..3000).map(|slot| (slot, 1 << 20)).collect();
    let megabytes = |plan: &Plan, to| {
        plan.iter().filter(|it| it.1 == to).flat_map(|it| it.0.iter()).filter(|it| *it < 3000).count()
    };
    let shares = |plan: &Plan| [megabytes(plan, 1), megabytes(plan, 2), plan.len()];
    assert_eq!(shares(&survey.balance(&sizes, 8 << 20)[&0]), [1000, 1000, 2]);
    assert_eq!(shares(&survey.drain(&sizes, 0)[&0]), [1500, 1500, 2]);
    sizes.insert(16_000, 5000 << 20);
    let plans = survey.balance(&sizes, 8 << 20);
    assert!(
        megabytes(&plans[&0], 1).abs_diff(1500) <= 1
            && !plans[&2].iter().any(|it| it.0.iter().contains(&16_000))
    );
    assert!(survey.balance(&Sizes::new(), 0).is_empty());
}

#[test]
fn corrupt_migration_messages_never_make_the_shard_table_invalid() {
    let mut world = planned(1);
    while !world.sites[0].store.is_empty() {
        let source = &world.sites[0];
        let (to, call) = match Mover::default().step(0, &source.store).unwrap() {
            MigrationStep::Call(call) => (0, call),
            MigrationStep::Letter(it) => (1, it.call()),
        };
        let (Call::Write(whole) | Call::Read(whole)) = call;
        for bit in 8..8 * whole.len() {
            let (mut bytes, mut it) =
                (whole.to_vec(), Site { store: world.sites[to].store.fork_state().unwrap(), ..site(to) });
            bytes[bit / 8] ^= 1 << (bit % 8);
            it.run(Call::Write(bytes.into()));
            it.mover.step(0, &it.store);
            assert!(it.table().is_valid() && !it.say("hgetall {b}h").is_empty());
        }
        world.run_for(STEP);
    }
}
