//! Compares random set commands with a `BTreeSet` model, and with a store restored from a snapshot.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::replica::StateMachine;
use quorate_core::rng::Rng;
use quorate_store::kv::test_client::{Client, strings};

type Set = BTreeSet<String>;

/// The keys under test, each with the number of distinct members that commands choose from. The set `numbers`
/// holds only integers.
const KEYS: [(&str, u64); 5] =
    [("tiny", 4), ("numbers", 40), ("edge", 1_200), ("large", 6_000), ("stored", 40)];

fn draw_member(rng: &mut Rng, (key, range): (&str, u64)) -> String {
    match rng.below(range) {
        number if key == "numbers" || number % 3 > 0 => (number as i64 - 20).to_string(),
        number if number % 300 == 30 => format!("{number:x<1500}"),
        number => format!("member:{number}"),
    }
}

fn draw_command(rng: &mut Rng) -> Vec<String> {
    let (key, other) = (KEYS[rng.below(5) as usize], KEYS[rng.below(5) as usize].0);
    // Commands that process a whole set are slow on the large sets, so choose them less often there.
    let is_whole = rng.chance(1, if key.1 > 100 || other == "large" || other == "edge" { 60 } else { 3 });
    let many = 1 + rng.below(if is_whole { key.1 } else { 5 });
    let operator = ["sinter", "sunion", "sdiff"][rng.below(3) as usize];
    let (key_name, count) = (key.0, rng.below(many));
    let (line, members) = match rng.below(10) + if is_whole { 10 } else { 0 } {
        0..3 | 10..12 => (format!("sadd {key_name}"), many),
        3 | 12 => (format!("srem {key_name}"), many),
        4 => (format!("smove {key_name} {other}"), 1),
        5 => (format!("sismember {key_name}"), 1),
        6 => (format!("smismember {key_name}"), many),
        7 => (format!("{} {key_name}", ["scard", "spop", "srandmember"][rng.below(3) as usize]), 0),
        8 | 13 => (format!("spop {key_name} {count}"), 0),
        9 | 14 => (format!("srandmember {key_name} {}", count as i64 * [1, -1][rng.below(2) as usize]), 0),
        15 => (format!("smembers {key_name}"), 0),
        16 => (format!("sintercard 2 {key_name} {other} limit {count}"), 0),
        17 => (format!("{operator} {key_name} {other} {}", KEYS[rng.below(3) as usize].0), 0),
        _ => (format!("{operator}store stored {key_name} {other}"), 0),
    };
    line.split(' ').map(String::from).chain((0..members).map(|_| draw_member(rng, key))).collect()
}

/// Returns an SADD that adds thousands of members to the set `large`, to refill it after pops and removals.
fn draw_refill(rng: &mut Rng) -> Vec<String> {
    ["sadd".into(), "large".into()].into_iter().chain((0..4_000).map(|_| draw_member(rng, KEYS[3]))).collect()
}

#[derive(Default)]
struct Model(BTreeMap<String, Set>);

impl Model {
    fn set(&mut self, key: &str) -> &mut Set {
        self.0.entry(key.into()).or_default()
    }

    fn combine(&mut self, name: &str, keys: &[&str]) -> Set {
        let first = self.set(keys[0]).clone();
        keys[1..].iter().fold(first, |result, key| match &name[..5] {
            "sinte" => &result & self.set(key),
            "sunio" => &result | self.set(key),
            _ => &result - self.set(key),
        })
    }

    /// Applies a command to the model, and returns whether the store's `reply` is correct. For SPOP and
    /// SRANDMEMBER, the model learns from the reply which members were picked.
    fn admits(&mut self, argv: &[&str], reply: &str) -> bool {
        let is_count = |count: usize| reply == format!(":{count}|");
        let members = strings(reply);
        let distinct: Set = members.iter().cloned().collect();
        let has =
            |head: char, len: usize| reply.starts_with(&format!("{head}{len}|")) && members.len() == len;
        match *argv {
            ["sadd", key, ref all @ ..] => {
                is_count(all.iter().filter(|it| self.set(key).insert((**it).into())).count())
            }
            ["srem", key, ref all @ ..] => {
                is_count(all.iter().filter(|it| self.set(key).remove(**it)).count())
            }
            ["smove", from, to, member] => {
                let taken = self.set(from).take(member);
                self.set(to).extend(taken.clone());
                is_count(taken.iter().len())
            }
            ["scard", key] => is_count(self.set(key).len()),
            ["sismember", key, member] => is_count(self.set(key).contains(member).into()),
            ["smismember", key, ref all @ ..] => {
                let each: Vec<_> =
                    all.iter().map(|it| [":0|", ":1|"][usize::from(self.set(key).contains(*it))]).collect();
                reply == format!("*{}|{}", all.len(), each.concat())
            }
            [name @ ("spop" | "srandmember"), key, ref count @ ..] => {
                let (set, count) = (self.set(key), count.first().map(|it| it.parse::<isize>().unwrap()));
                let is_right = match count {
                    None if set.is_empty() => reply == "_|",
                    None => reply.starts_with('$') && members.len() == 1,
                    Some(count @ ..0) => has('*', if set.is_empty() { 0 } else { count.unsigned_abs() }),
                    Some(count) => {
                        has(if name == "spop" { '~' } else { '*' }, set.len().min(count as usize))
                            && distinct.len() == members.len()
                    }
                };
                is_right
                    && members.iter().all(|it| if name == "spop" { set.remove(it) } else { set.contains(it) })
            }
            ["smembers", key] => has('~', distinct.len()) && distinct == *self.set(key),
            ["sintercard", _, ref keys @ .., _, limit] => {
                let limit = limit.parse().ok().filter(|&limit| limit > 0).unwrap_or(usize::MAX);
                is_count(self.combine("sinter", keys).len().min(limit))
            }
            [name, to, ref keys @ ..] if name.ends_with("store") => {
                *self.set(to) = self.combine(name, keys);
                is_count(self.set(to).len())
            }
            [name, ref keys @ ..] => has('~', distinct.len()) && distinct == self.combine(name, keys),
            [] => false,
        }
    }
}

#[test]
fn random_set_commands_match_a_model_before_and_after_snapshot_restore() {
    let (mut rng, mut model, mut clients) = (Rng::new(7), Model::default(), vec![Client::at_level(1)]);
    for step in 0..10_000 {
        if step == 5_000 {
            let sizes = KEYS.map(|(key, _)| model.set(key).len());
            assert!(sizes[3] > 2_000 && sizes[1] < 100, "{sizes:?}");
            clients.push(clients[0].restored());
        }
        let argv = if step % 2_500 == 2_490 { draw_refill(&mut rng) } else { draw_command(&mut rng) };
        let line = argv.join(" ");
        let run = |client: &mut Client| (client.say(&line), client.store.digest());
        let results: Vec<_> = clients.iter_mut().map(run).collect();
        assert_eq!(results.first(), results.last(), "step {step}: {line}");
        let argv: Vec<_> = argv.iter().map(String::as_str).collect();
        assert!(model.admits(&argv, &results[0].0), "step {step}: {line} got {}", results[0].0);
    }
    for (key, set) in &model.0 {
        assert_eq!(strings(&clients[1].say(&format!("smembers {key}"))).into_iter().collect::<Set>(), *set);
        assert_eq!(clients[1].say(&format!("exists {key}")) == ":0|", set.is_empty());
    }
}
