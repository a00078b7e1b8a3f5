//! What the simulation of shards lacks: all types, limits, eviction, plans by bytes, and damaged letters.

use super::*;
use crate::replica::MemoryLimit;

/// Two groups, the first of which has keys with the tag `b`, and plans to give all its slots away.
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
fn all_types_arrive_whole_with_their_lifetimes_although_snapshots_fall_within_them() {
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
fn slots_wait_and_are_served_while_the_target_lacks_room_but_a_cache_takes_them() {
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
fn a_repair_serves_the_slots_whose_target_is_lost() {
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

#[test]
fn plans_go_by_bytes_and_leave_large_slots() {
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
fn no_changed_bit_of_an_order_or_a_piece_panics_or_spoils_the_table() {
    let mut world = planned(1);
    while !world.sites[0].store.is_empty() {
        let source = &world.sites[0];
        let (to, call) = match Mover::default().step(0, &source.store).unwrap() {
            Errand::Call(call) => (0, call),
            Errand::Letter(it) => (1, it.call()),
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
