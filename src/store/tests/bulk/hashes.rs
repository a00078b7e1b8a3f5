//! Runs random hash commands, and compares the replies with a `BTreeMap` model and with a second store that was
//! restored from a snapshot.

use std::collections::BTreeMap;

use quorate_core::replica::StateMachine;
use quorate_core::rng::Rng;
use quorate_store::kv::test_client::Client;

/// The model of a hash, which maps each field to its value and expiry time. An expiry time of 0 means no
/// expiry.
type Hash = BTreeMap<String, (String, u64)>;

/// The keys under test, each with the number of distinct field names that commands choose from.
const KEYS: [(&str, u64); 4] = [("tiny", 3), ("small", 20), ("middle", 150), ("large", 4_000)];

struct World {
    rng: Rng,
    client: Client,
    /// A second store, restored from a snapshot halfway through the run, that receives the same commands from
    /// then on.
    twin: Option<Client>,
}

fn bulk(value: Option<&String>) -> String {
    value.map_or("_|".into(), |value| format!("${}|{value}|", value.len()))
}

fn array(names: &[String], each: impl FnMut(&String) -> String) -> String {
    format!("*{}|{}", names.len(), names.iter().map(each).collect::<String>())
}

/// Extracts the bulk strings from a reply. This assumes that no string begins with `*`, `%` or `$`, like a RESP
/// header.
fn strings(reply: &str) -> Vec<&str> {
    reply.split_terminator('|').filter(|part| !part.starts_with(['*', '%', '$'])).collect()
}

impl World {
    fn say(&mut self, line: &str) -> String {
        let reply = self.client.say(line);
        if let Some(twin) = &mut self.twin {
            assert_eq!(twin.say(line), reply, "{line}");
            assert_eq!(twin.store.digest(), self.client.store.digest(), "{line}");
        }
        reply
    }

    fn tick(&mut self, ms: u64, most: usize) {
        self.twin.iter_mut().chain([&mut self.client]).for_each(|client| client.tick(ms, most));
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.below(choices.len() as u64) as usize]
    }

    fn value(&mut self) -> String {
        match self.rng.below(100) {
            0 => "long".repeat(1 + self.rng.below(1_200) as usize),
            1..50 => self.rng.below(1_000).to_string(),
            _ => "v".repeat(1 + self.rng.below(30) as usize),
        }
    }

    /// Picks a random expiry, which may already be in the past. Returns the option name (such as `ex`), its
    /// argument, and the resulting expiry time in milliseconds.
    fn time(&mut self) -> (&'static str, u64, u64) {
        let most = self.pick(&[2, 300, 5_000, 500_000]);
        let millis = self.rng.below(most);
        match self.rng.below(4) {
            0 => ("ex", millis / 1_000, self.client.ms + millis / 1_000 * 1_000),
            1 => ("px", millis, self.client.ms + millis),
            2 => ("exat", (self.client.ms + millis) / 1_000, (self.client.ms + millis) / 1_000 * 1_000),
            _ => ("pxat", self.client.ms + millis, self.client.ms + millis),
        }
    }

    /// Applies a random HSET or HSETEX of the fields `names` to the model. Returns the command line and the
    /// expected reply.
    fn assign(&mut self, key: &str, hash: &mut Hash, names: &[String]) -> (String, String) {
        let entries: Vec<_> = names.iter().map(|name| (name.clone(), self.value())).collect();
        let argv: String = entries.iter().map(|(name, value)| format!(" {name} {value}")).collect();
        if self.rng.chance(1, 2) {
            let new = entries
                .into_iter()
                .filter_map(|(name, value)| hash.insert(name, (value, 0)).is_none().then_some(()));
            return (format!("hset {key}{argv}"), format!(":{}|", new.count()));
        }
        let condition = self.pick(&["", "", "fnx", "fxx"]);
        let (option, deadline) = match (self.rng.below(4), self.time()) {
            (0, _) => ("keepttl".into(), None),
            (1, _) => (String::new(), Some(0)),
            (_, (unit, number, deadline)) => (format!("{unit} {number}"), Some(deadline)),
        };
        let is_set =
            condition.is_empty() || names.iter().all(|name| hash.contains_key(name) == (condition == "fxx"));
        for (name, value) in entries.into_iter().filter(|_| is_set) {
            let deadline = deadline.or(hash.get(&name).map(|old| old.1)).unwrap_or(0);
            self.put(hash, &name, value, deadline);
        }
        (
            format!("hsetex {key} {condition} {option} fields {}{argv}", names.len()),
            format!(":{}|", u8::from(is_set)),
        )
    }

    fn put(&self, hash: &mut Hash, name: &str, value: String, deadline: u64) {
        if deadline != 0 && deadline <= self.client.ms {
            hash.remove(name);
        } else {
            hash.insert(name.into(), (value, deadline));
        }
    }

    /// Applies a random command on the fields `names` to the model. Returns the command line and the expected
    /// reply.
    fn command(&mut self, key: &str, hash: &mut Hash, names: &[String]) -> (String, String) {
        let (name, listed) = (&names[0], names.join(" "));
        let fields = format!("fields {} {listed}", names.len());
        let (old, now) = (hash.get(name).cloned(), self.client.ms);
        let (unit, number, deadline) = self.time();
        let by_unit = |names: [&'static str; 4]| {
            names[["ex", "px", "exat", "pxat"].iter().position(|it| *it == unit).unwrap()]
        };
        match self.rng.below(20) {
            0..6 => self.assign(key, hash, names),
            6 => {
                hash.entry(name.clone()).or_insert(("0".into(), 0));
                (format!("hsetnx {key} {name} 0"), format!(":{}|", u8::from(old.is_none())))
            }
            7 | 8 => {
                let (value, deadline) = old.unwrap_or(("0".into(), 0));
                let sum = value.parse::<i64>().ok().map(|number| (number - 7).to_string());
                sum.iter().for_each(|sum| self.put(hash, name, sum.clone(), deadline));
                let (command, reply) = match (self.rng.chance(1, 2), sum) {
                    (true, Some(sum)) => ("hincrby", format!(":{sum}|")),
                    (true, None) => ("hincrby", "-ERR hash value is not an integer|".into()),
                    (false, Some(sum)) => ("hincrbyfloat", bulk(Some(&sum))),
                    (false, None) => ("hincrbyfloat", "-ERR hash value is not a float|".into()),
                };
                (format!("{command} {key} {name} -7"), reply)
            }
            9 => (
                format!("hdel {key} {listed}"),
                format!(":{}|", names.iter().filter_map(|name| hash.remove(name)).count()),
            ),
            10 | 11 => {
                let (command, deadline) = match self.rng.below(4) {
                    0 => (format!("hgetdel {key}"), now),
                    1 => (format!("hgetex {key} persist"), 0),
                    _ => (format!("hgetex {key} {unit} {number}"), deadline),
                };
                let reply = array(names, |name| {
                    let value = hash.get(name).map(|old| old.0.clone());
                    value.iter().for_each(|value| self.put(hash, name, value.clone(), deadline));
                    bulk(value.as_ref())
                });
                (format!("{command} {fields}"), reply)
            }
            12 | 13 => {
                let condition = self.pick(&["", "nx", "xx", "gt", "lt"]);
                let reply = array(names, |name| {
                    let Some((value, old)) = hash.get(name).cloned() else { return ":-2|".into() };
                    let end = if old == 0 { u64::MAX } else { old };
                    let failed = [
                        ("nx", old != 0),
                        ("xx", old == 0),
                        ("gt", deadline <= end),
                        ("lt", deadline >= end),
                    ];
                    if failed.contains(&(condition, true)) {
                        return ":0|".into();
                    }
                    self.put(hash, name, value, deadline);
                    format!(":{}|", 1 + u8::from(deadline <= now))
                });
                let command = by_unit(["hexpire", "hpexpire", "hexpireat", "hpexpireat"]);
                (format!("{command} {key} {number} {condition} {fields}"), reply)
            }
            14 => {
                let reply =
                    array(names, |name| match hash.get_mut(name).map(|old| core::mem::take(&mut old.1)) {
                        None => ":-2|".into(),
                        Some(0) => ":-1|".into(),
                        Some(_) => ":1|".into(),
                    });
                (format!("hpersist {key} {fields}"), reply)
            }
            15 | 16 => {
                let from = if unit.ends_with("at") { 0 } else { now };
                let reply = array(names, |name| match hash.get(name) {
                    None => ":-2|".into(),
                    Some((_, 0)) => ":-1|".into(),
                    Some((_, end)) => {
                        format!(":{}|", (end - from).div_ceil(if unit.starts_with('e') { 1_000 } else { 1 }))
                    }
                });
                (
                    format!("{} {key} {fields}", by_unit(["httl", "hpttl", "hexpiretime", "hpexpiretime"])),
                    reply,
                )
            }
            17 => {
                (format!("hmget {key} {listed}"), array(names, |name| bulk(hash.get(name).map(|old| &old.0))))
            }
            _ => match self.rng.below(5) {
                0 => (format!("hget {key} {name}"), bulk(old.as_ref().map(|old| &old.0))),
                1 => (format!("hexists {key} {name}"), format!(":{}|", u8::from(old.is_some()))),
                2 => (format!("hstrlen {key} {name}"), format!(":{}|", old.map_or(0, |old| old.0.len()))),
                3 => (format!("hlen {key}"), format!(":{}|", hash.len())),
                _ => (format!("exists {key}"), format!(":{}|", u8::from(!hash.is_empty()))),
            },
        }
    }

    /// Checks HGETALL, HKEYS, HVALS, HSCAN and HRANDFIELD against the model, which cannot predict the order of
    /// their results.
    fn check_listings(&mut self, key: &str, hash: &Hash) {
        let all = self.say(&format!("hgetall {key}"));
        let mut pairs: Vec<_> = strings(&all).chunks(2).map(|pair| (pair[0], pair[1])).collect();
        assert!(all.starts_with(&format!("%{}|", hash.len())));
        assert!(strings(&self.say(&format!("hkeys {key}"))).iter().eq(pairs.iter().map(|pair| &pair.0)));
        assert!(strings(&self.say(&format!("hvals {key}"))).iter().eq(pairs.iter().map(|pair| &pair.1)));
        pairs.sort_unstable();
        assert!(pairs.into_iter().eq(hash.iter().map(|(name, (value, _))| (&**name, &**value))), "{key}");

        let (mut cursor, mut scanned) = (None, Vec::new());
        while cursor.as_deref() != Some("0") {
            let page = self.say(&format!("hscan {key} {} count 70 novalues", cursor.unwrap_or("0".into())));
            let mut page = strings(&page).into_iter().map(String::from);
            cursor = page.next();
            scanned.extend(page);
        }
        scanned.sort_unstable();
        assert!(scanned.iter().eq(hash.keys()), "{key}");

        let count = self.rng.below(60) as i64 - 30;
        let sample = self.say(&format!("hrandfield {key} {count} withvalues"));
        let sample = strings(&sample);
        let most = if count < 0 && !hash.is_empty() { usize::MAX } else { hash.len() };
        assert_eq!(sample.len() / 2, most.min(count.unsigned_abs() as usize));
        assert!(sample.chunks(2).all(|pair| hash[pair[0]].0 == pair[1]));
    }
}

fn run(seed: u64, steps: usize) {
    let mut world = World { rng: Rng::new(seed), client: Client::at_level(1), twin: None };
    assert!(world.client.store.correct_unix_time(0));
    let (mut hashes, mut longest) = (KEYS.map(|_| Hash::new()), 0);
    for step in 0..steps {
        if step == steps / 2 {
            world.twin = Some(world.client.restored());
        }
        if world.rng.chance(1, 25) {
            let (most_ms, removed) = (world.pick(&[5, 200, 3_000]), world.pick(&[0, 0, 8, 200]));
            let ms = world.rng.below(most_ms);
            world.tick(ms, removed);
            hashes.iter_mut().for_each(|hash| hash.retain(|_, (_, end)| *end == 0 || *end > world.client.ms));
        }
        let at = world.rng.below(KEYS.len() as u64) as usize;
        let ((key, range), hash) = (KEYS[at], &mut hashes[at]);
        let most = if world.rng.chance(1, 20) { range.min(400) } else { 3 };
        let names: Vec<_> =
            (0..=world.rng.below(most)).map(|_| format!("f{}", world.rng.below(range))).collect();
        let (line, reply) = world.command(key, hash, &names);
        assert_eq!(world.say(&line), reply, "seed {seed}, step {step}: {line}");
        if world.rng.chance(1, 10 + range / 10) {
            world.check_listings(key, hash);
        }
        if range < 1_000 && world.rng.chance(1, 150) {
            assert_eq!(world.say(&format!("del {key}")), format!(":{}|", u8::from(!hash.is_empty())));
            hash.clear();
        }
        longest = longest.max(hash.len());
    }
    assert!(longest > 2_000, "{longest}");

    // Advance time past all expiry times. The store must remove every field that has a TTL, and every hash that
    // becomes empty.
    world.tick(1_000_000, usize::MAX);
    for ((key, _), hash) in KEYS.iter().zip(&mut hashes) {
        hash.retain(|_, (_, end)| *end == 0);
        world.check_listings(key, hash);
    }
    assert_eq!(world.say("dbsize"), format!(":{}|", hashes.iter().filter(|hash| !hash.is_empty()).count()));
    assert_eq!(world.client.store.next_deadline(), None);
}

#[test]
fn random_commands_match_a_model_before_and_after_snapshot_restore() {
    run(1, 12_000);
}
