//! Small states, each with one mistake that people make if `BUG` is set. `upgrades.rs` and `database.rs` have more.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fmt::Debug;
use std::time::UNIX_EPOCH;

use arbitrary::Arbitrary;
use quorate_core::node::testing::Scenario;
use quorate_core::{Context, Model, Typed};
use serde::{Deserialize, Serialize};

use crate::{finds, model, passes};

const FIVE_MINUTES: u64 = 300_000;

fn with<M: Model + Debug>(commands: impl IntoIterator<Item = M::Command>) -> Scenario<Typed<M>> {
    Scenario::new().commands(commands)
}

#[test]
fn system_clock() {
    #[derive(Debug, Default, Clone, Serialize, Deserialize)]
    struct Page<const BUG: bool, const UNIT: u64> {
        edited_at: u64,
    }
    model! { [const BUG: bool, const UNIT: u64] Page<BUG, UNIT>, () => (),
        fn apply(&mut self, context: Context, (): ()) {
            let now = if BUG { UNIX_EPOCH.elapsed().unwrap().as_millis() as u64 } else { context.unix_ms };
            self.edited_at = now / UNIT;
        }
    }
    finds(with::<Page<true, 1>>([()]), "determinism", "`state.edited_at` is");
    finds(with::<Page<true, 1000>>([()]).seeds(0..0), "determinism", "`state.edited_at` is");
    passes(with::<Page<false, 1>>([()]));
}

#[test]
fn order_of_a_hash_map() {
    #[derive(Debug, Default, Clone, Serialize, Deserialize)]
    struct Cache<const BUG: bool> {
        tags: HashMap<u8, HashSet<(u8, u8)>>,
    }
    model! { [const BUG: bool] Cache<BUG>, (u8, u8) => (),
        fn apply(&mut self, _: Context, (key, tag): (u8, u8)) {
            self.tags.entry(key).or_default().extend([(key, tag), (tag, key)]);
            if self.tags.len() > 3 {
                let victim = *if BUG { self.tags.keys().next() } else { self.tags.keys().min() }.unwrap();
                self.tags.remove(&victim);
            }
        }
    }
    let commands = || (0..10).map(|it| (it / 2, it % 2));
    finds(with::<Cache<true>>(commands()), "determinism", "`state.tags[");
    passes(with::<Cache<false>>(commands()));
}

#[test]
fn field_that_serde_skips() {
    macro_rules! users {
        ($name:ident, $attribute:meta, $hook:expr) => {
            #[derive(Debug, Default, Clone, Serialize, Deserialize)]
            struct $name {
                names: Vec<char>,
                #[$attribute]
                taken: HashSet<char>,
            }
            model! { [] $name, char => (),
                const AFTER_LOAD: Option<fn(&mut Self)> = $hook;

                fn apply(&mut self, _: Context, name: char) {
                    self.names.extend(self.taken.insert(name).then_some(name));
                }
            }
        };
    }
    users!(Wrong, serde(skip), Some(|_| {}));
    users!(Rebuilt, serde(skip), Some(|it| it.taken.extend(&it.names)));
    users!(Right, serde(default), None);
    passes(with::<Rebuilt>('a'..'f'));
    finds(with::<Wrong>('a'..'f'), "determinism", "does not bring back `state.taken`");
    passes(with::<Right>('a'..'f'));
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Locking {
    Acquire(u8),
    Release(u8),
}

fn locking() -> impl Iterator<Item = Locking> {
    (1..=3).flat_map(|it| [Locking::Acquire(it), Locking::Release(it)])
}

#[test]
fn lock_with_two_holders() {
    #[derive(Debug, Default, Clone, Serialize, Deserialize)]
    struct Lock<const BUG: bool> {
        holders: BTreeSet<u8>,
        waiting: BTreeSet<u8>,
    }
    model! { [const BUG: bool] Lock<BUG>, Locking => (),
        fn apply(&mut self, _: Context, command: Locking) {
            match command {
                Locking::Acquire(who) if self.holders.is_empty() => _ = self.holders.insert(who),
                Locking::Acquire(who) => _ = self.waiting.insert(who),
                Locking::Release(who) if self.holders.remove(&who) || BUG => {
                    self.holders.extend(self.waiting.pop_first());
                }
                Locking::Release(_) => {}
            }
        }
    }
    fn scenario<const BUG: bool>() -> Scenario<Typed<Lock<BUG>>> {
        with::<Lock<BUG>>(locking()).invariant(|lock, _| assert!(lock.holders.len() <= 1, "two holders"))
    }
    finds(scenario::<true>(), "invariant", "two holders");
    passes(scenario::<false>());
}

#[test]
fn lease_of_five_minutes() {
    /// The timer of a released lease ends the lease of the next holder.
    #[derive(Debug, Default, Clone, Serialize, Deserialize)]
    struct Lease<const BUG: bool> {
        holder: Option<u8>,
        promised_until: u64,
        timers: BTreeSet<u64>,
    }
    model! { [const BUG: bool] Lease<BUG>, Locking => (),
        fn apply(&mut self, context: Context, command: Locking) {
            match command {
                Locking::Acquire(who) if self.holder.is_none() => {
                    (self.holder, self.promised_until) = (Some(who), context.unix_ms + FIVE_MINUTES);
                    self.timers.insert(self.promised_until);
                }
                Locking::Release(who) if self.holder == Some(who) => {
                    (self.holder, self.promised_until) = (None, 0);
                    self.timers.retain(|_| BUG);
                }
                _ => {}
            }
        }
        fn next_deadline(&self) -> Option<u64> {
            self.timers.first().copied()
        }
        fn expire(&mut self, context: Context) {
            self.timers.retain(|at| *at > context.unix_ms);
            self.holder = None;
        }
    }
    fn scenario<const BUG: bool>() -> Scenario<Typed<Lease<BUG>>> {
        with::<Lease<BUG>>(locking())
            .invariant(|lease, now| assert_eq!(lease.holder.is_some(), now.unix_ms < lease.promised_until))
    }
    finds(scenario::<true>(), "invariant", "the expiry at");
    passes(scenario::<false>());
}

#[test]
fn leases_that_overlap_by_a_millisecond() {
    #[derive(Debug, Default, Clone, Serialize, Deserialize)]
    struct Lease<const BUG: bool>(BTreeMap<u8, u64>);
    model! { [const BUG: bool] Lease<BUG>, u8 => (),
        fn apply(&mut self, Context { unix_ms, .. }: Context, who: u8) {
            if self.0.values().all(|last| if BUG { *last <= unix_ms } else { *last < unix_ms }) {
                self.0.insert(who, unix_ms + FIVE_MINUTES);
            }
        }
    }
    fn scenario<const BUG: bool>() -> Scenario<Typed<Lease<BUG>>> {
        with::<Lease<BUG>>([1, 2]).invariant(|lease, now| {
            assert!(lease.0.values().filter(|last| now.unix_ms <= **last).count() <= 1)
        })
    }
    finds(scenario::<true>(), "invariant", "skip");
    passes(scenario::<false>());
}

#[test]
fn deadline_in_seconds() {
    #[derive(Debug, Default, Clone, Serialize, Deserialize)]
    struct Alarm<const BUG: bool>(Option<u64>);
    model! { [const BUG: bool] Alarm<BUG>, u64 => (),
        fn apply(&mut self, context: Context, seconds: u64) {
            self.0 = Some(context.unix_ms / 1000 + seconds);
        }
        fn next_deadline(&self) -> Option<u64> {
            self.0.map(|at| if BUG { at } else { at * 1000 })
        }
        fn expire(&mut self, context: Context) {
            self.0.take_if(|at| *at <= context.unix_ms / 1000);
        }
    }
    finds(with::<Alarm<true>>([1, 60]), "deadline", "Unix milliseconds");
    passes(with::<Alarm<false>>([1, 60]));
}

#[test]
fn transfer_to_the_same_account() {
    #[derive(Debug, Default, Clone, Serialize, Deserialize)]
    struct Bank<const BUG: bool>([i64; 8]);
    model! { [const BUG: bool] Bank<BUG>, (usize, usize, i64) => (),
        fn apply(&mut self, _: Context, (from, to, coins): (usize, usize, i64)) {
            let stale = self.0[to];
            self.0[from] -= coins;
            self.0[to] = coins + if BUG { stale } else { self.0[to] };
        }
    }
    fn scenario<const BUG: bool>() -> Scenario<Typed<Bank<BUG>>> {
        Scenario::<Typed<Bank<BUG>>>::new()
            .generate(|rng, _| (rng.below(8) as usize, rng.below(8) as usize, rng.below(100) as i64))
            .queries([()])
            .invariant(|bank, _| assert_eq!(bank.0.iter().sum::<i64>(), 0))
    }
    finds(scenario::<true>(), "invariant", "The state is [");
    passes(scenario::<false>());
}

#[test]
fn id_that_is_used_again() {
    #[derive(Debug, Default, Clone, Serialize, Deserialize)]
    struct Orders<const BUG: bool> {
        open: BTreeSet<u64>,
        created: u64,
    }
    model! { [const BUG: bool] Orders<BUG>, Option<u64> => Option<u64>,
        fn apply(&mut self, _: Context, cancelled: Option<u64>) -> Option<u64> {
            if let Some(id) = cancelled {
                self.open.remove(&id);
                return None;
            }
            self.created += 1;
            let id = if BUG { self.open.len() as u64 + 1 } else { self.created };
            self.open.insert(id);
            Some(id)
        }
    }
    fn scenario<const BUG: bool>() -> Scenario<Typed<Orders<BUG>>> {
        with::<Orders<BUG>>([None]).generate(|_, orders| orders.open.first().copied()).at_end(
            |orders, history| {
                let mut ids = BTreeSet::new();
                assert!(
                    history.writes.iter().filter_map(|it| it.result.clone().ok()?).all(|id| ids.insert(id)),
                    "twice"
                );
                assert_eq!(history.log.iter().filter(|it| it.reply.is_some()).count() as u64, orders.created);
            },
        )
    }
    finds(scenario::<true>(), "at end", "twice");
    passes(scenario::<false>());
}

#[test]
fn panic_on_a_stale_index() {
    #[derive(Debug, Serialize, Deserialize, Arbitrary)]
    enum Command {
        Put { key: String, value: u32 },
        Delete { key: String },
        Evict,
    }
    #[derive(Debug, Default, Clone, Serialize, Deserialize)]
    struct Store<const BUG: bool> {
        values: HashMap<String, u32>,
        newest: Option<String>,
    }
    model! { [const BUG: bool] Store<BUG>, Command => Option<u32>,
        fn apply(&mut self, _: Context, command: Command) -> Option<u32> {
            match command {
                Command::Put { key, .. } if key.is_empty() => None,
                Command::Put { key, value } => self.values.insert(self.newest.insert(key).clone(), value),
                Command::Delete { key } => {
                    self.newest.take_if(|it| *it == key && !BUG);
                    self.values.remove(&key)
                }
                Command::Evict => self.newest.take().map(|key| self.values.remove(&key).unwrap()),
            }
        }
    }
    finds(Scenario::<Typed<Store<true>>>::new().arbitrary(), "panic", "panics in the command \"Evict\"");
    passes(Scenario::<Typed<Store<false>>>::new().arbitrary());
}

#[test]
fn nested_option_in_the_state_is_no_mistake() {
    #[derive(Debug, Default, Clone, Serialize, Deserialize)]
    struct Profile {
        age: Option<Option<u8>>,
    }
    model! { [] Profile, Option<u8> => (),
        fn apply(&mut self, _: Context, age: Option<u8>) {
            self.age = Some(age);
        }
    }
    passes(with::<Profile>([Some(7), None]));
}
