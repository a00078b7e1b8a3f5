//! Mistakes that show only after many commands. One command clears the state, as one does in most real states.

use std::collections::{BTreeMap, HashSet};

use quorate_core::node::testing::Scenario;
use quorate_core::{Context, Typed};
use serde::{Deserialize, Serialize};

use crate::effort::{is_thorough, seed_count, when_thorough};
use crate::{model, panic_of};

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Command {
    Put(u16),
    Remove(u16),
    Ticket,
    Look(u16),
    Clear,
}

const NONE: u8 = 0;
const CAPACITY: u8 = 1;
const NARROW_COUNTER: u8 = 2;
const OLD_AGE: u8 = 3;
const RANDOM_EVICTION: u8 = 4;
const UNSAVED_COUNTER: u8 = 5;

/// The number of commands after which the mistake `OLD_AGE` shows.
const OLD: u64 = 4_000;

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
struct Shop<const MISTAKE: u8> {
    stock: BTreeMap<u16, u64>,
    tickets: u64,
    age: u64,
    #[serde(skip)]
    since_sweep: u64,
}

model! { [const MISTAKE: u8] Shop<MISTAKE>, Command => u64,
    const AFTER_LOAD: Option<fn(&mut Self)> = Some(|_| {});

    fn apply(&mut self, _: Context, command: Command) -> u64 {
        self.age += 1;
        self.since_sweep += 1;
        assert!(MISTAKE != OLD_AGE || self.age < OLD, "too old");
        if MISTAKE == UNSAVED_COUNTER && self.since_sweep == 300 {
            self.age = 0;
        }
        match command {
            Command::Put(key) => *self.stock.entry(key).or_default() += 1,
            Command::Remove(key) => _ = self.stock.remove(&key),
            Command::Ticket if MISTAKE == NARROW_COUNTER => self.tickets = (self.tickets as u8).wrapping_add(1).into(),
            Command::Ticket => self.tickets += 1,
            Command::Look(key) => return self.stock.get(&key).copied().unwrap_or(0),
            Command::Clear => (self.stock, self.tickets) = (BTreeMap::new(), 0),
        }
        if MISTAKE == RANDOM_EVICTION && self.stock.len() > 64 {
            let keys: HashSet<_> = self.stock.keys().copied().collect();
            self.stock.remove(keys.iter().next().unwrap());
        }
        assert!(!matches!(command, Command::Ticket) || self.tickets > 0, "ticket 0");
        self.tickets
    }
}

fn shop<const MISTAKE: u8>() -> Scenario<Typed<Shop<MISTAKE>>> {
    Scenario::<Typed<Shop<MISTAKE>>>::new()
        .generate(|rng, _| {
            let key = rng.below(100) as u16;
            [Command::Put(key), Command::Remove(key), Command::Ticket, Command::Look(key), Command::Clear]
                [rng.below(5) as usize]
                .clone()
        })
        .invariant(|shop, _| assert!(MISTAKE != CAPACITY || shop.stock.len() < 64, "full"))
}

/// Expects that `seed`, which is among the default seeds, finds the mistake. Returns the number of moves of its script.
#[track_caller]
fn moves_to_fail<S>(scenario: fn() -> Scenario<S>, seed: u64, check: &str) -> usize {
    let failure = scenario().seeds(seed..seed + 1).find().expect("the mistake is found");
    assert_eq!(failure.check(), check, "{failure}");
    let moves = failure.script().lines().count();
    if moves < 100 || is_thorough() {
        assert!(panic_of(|| scenario().replay(&failure.script())).starts_with(check));
    }
    moves
}

#[test]
fn capacity_of_64_keys_is_reached() {
    assert_eq!(moves_to_fail(shop::<CAPACITY>, 128, "invariant"), 64);
}

#[test]
fn counter_of_one_byte_overflows() {
    assert_eq!(moves_to_fail(shop::<NARROW_COUNTER>, 64, "panic"), 256);
}

#[test]
fn mistake_after_thousands_of_commands_is_found() {
    when_thorough(|| {
        assert!((OLD..OLD + 100).contains(&(moves_to_fail(shop::<OLD_AGE>, 0, "panic") as u64)))
    });
}

#[test]
fn eviction_in_the_order_of_a_hash_set_is_found() {
    assert!(moves_to_fail(shop::<RANDOM_EVICTION>, 128, "determinism") < 100);
}

#[test]
fn unsaved_counter_that_acts_once_is_found_by_the_twin() {
    when_thorough(|| assert!((300..320).contains(&moves_to_fail(shop::<UNSAVED_COUNTER>, 0, "determinism"))));
}

#[test]
fn correct_state_passes_the_long_runs() {
    shop::<NONE>().seeds(0..seed_count(1, 12)).run();
}

/// A state that does not survive a snapshot right after its sale number `SALE`.
#[derive(Debug, Default, Clone, Serialize, Deserialize)]
struct Banner<const SALE: u32> {
    sales: u32,
    #[serde(skip_serializing_if = "Clone::clone")]
    is_shown: bool,
}

model! { [const SALE: u32] Banner<SALE>, bool => (),
    fn apply(&mut self, _: Context, is_sale: bool) {
        self.sales += u32::from(is_sale);
        self.is_shown = is_sale && self.sales == SALE;
    }
}

#[test]
fn replay_checks_the_first_move_of_a_long_script() {
    for harmless in [64].into_iter().chain(is_thorough().then_some(600)) {
        let script = "write at node 1: true\n".to_owned() + &"write at node 1: false\n".repeat(harmless);
        let scenario = Scenario::<Typed<Banner<1>>>::new().commands([true]);
        assert!(panic_of(|| scenario.replay(&script)).starts_with("snapshot"));
    }
}

#[test]
fn snapshot_is_tried_after_each_command_of_a_few_runs_of_400_moves() {
    let scenario = Scenario::<Typed<Banner<100>>>::new().generate(|rng, _| rng.chance(1, 2));
    let failure = scenario.seeds(15..16).find().expect("the mistake is found");
    assert_eq!((failure.check(), failure.script().lines().count()), ("snapshot", 100));
}
