//! Runs random sorted-set commands, and compares the replies with a simple model and with a second store that
//! is restored from a snapshot halfway through.

use std::collections::BTreeMap;

use quorate_core::replica::StateMachine;
use quorate_core::rng::Rng;
use quorate_store::kv::test_client::Client;

type Member = (f64, String);

/// A key under test, with the number of distinct member names and scores that commands choose from.
#[derive(Clone, Copy)]
struct Shape {
    key: &'static str,
    names: u64,
    scores: u64,
    /// The frequency of long member names: one name in every `long_every` is long.
    long_every: u64,
}

const SHAPES: [Shape; 7] = [
    Shape { key: "tiny", names: 4, scores: 3, long_every: 99 },
    Shape { key: "small", names: 30, scores: 10, long_every: 99 },
    // The next two sets repeatedly cross the size threshold between the small and the large representation.
    Shape { key: "border", names: 200, scores: 1000, long_every: 999 },
    Shape { key: "long", names: 12, scores: 4, long_every: 2 },
    Shape { key: "equal", names: 3000, scores: 1, long_every: 500 },
    Shape { key: "tied", names: 1000, scores: 7, long_every: 40 },
    Shape { key: "distinct", names: 4000, scores: 1 << 20, long_every: 500 },
];

/// The destination key for commands that store their result.
const RESULT: &str = "result";

#[derive(Default)]
struct Set {
    scores: BTreeMap<String, f64>,
    order: Vec<Member>,
}

impl Set {
    fn rank(&self, name: &str) -> Option<usize> {
        self.scores.get(name).map(|&score| self.below(score, name))
    }

    fn below(&self, score: f64, name: &str) -> usize {
        self.order.partition_point(|member| (member.0, member.1.as_str()) < (score, name))
    }

    fn remove(&mut self, name: &str) -> Option<f64> {
        self.order.remove(self.rank(name)?);
        self.scores.remove(name)
    }

    fn insert(&mut self, score: f64, name: &str) {
        self.remove(name);
        self.order.insert(self.below(score, name), (score, name.into()));
        self.scores.insert(name.into(), score);
    }

    /// Removes `members`, and returns how many of them were present.
    fn remove_all(&mut self, members: &[Member]) -> usize {
        members.iter().filter_map(|(_, name)| self.remove(name)).count()
    }
}

fn bulk(text: &str) -> String {
    format!("${}|{text}|", text.len())
}

fn double(score: Option<f64>) -> String {
    score.map_or("_|".into(), |score| format!(",{score}|"))
}

fn array(members: &[Member], has_scores: bool) -> String {
    let one = |(score, name): &Member| {
        if has_scores { format!("*2|{},{score}|", bulk(name)) } else { bulk(name) }
    };
    format!("*{}|{}", members.len(), members.iter().map(one).collect::<String>())
}

/// A randomly chosen range: its two bounds as command arguments, its kind (`rank`, `score` or `lex`), and the
/// members that it should select.
struct Range {
    ends: [String; 2],
    by: &'static str,
    members: Vec<Member>,
}

struct Run {
    rng: Rng,
    sets: BTreeMap<&'static str, Set>,
    clients: [Client; 2],
}

impl Run {
    /// Sends a command to both stores, asserts that their replies and digests are equal, and returns the reply.
    fn say(&mut self, line: &str) -> String {
        let [reply, other] = self.clients.each_mut().map(|client| client.say(line));
        assert_eq!(reply, other, "{line}");
        assert_eq!(self.clients[0].store.digest(), self.clients[1].store.digest(), "{line}");
        reply
    }

    #[track_caller]
    fn check(&mut self, line: &str, reply: &str) {
        assert_eq!(self.say(line), reply, "{line}");
    }

    fn set(&mut self, key: &'static str) -> &mut Set {
        self.sets.entry(key).or_default()
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.below(choices.len() as u64) as usize]
    }

    fn name(&mut self, shape: Shape) -> String {
        let number = self.rng.below(shape.names);
        let is_long = number % shape.long_every == shape.long_every - 1;
        format!("m{number:04}{}", "x".repeat(if is_long { 100 + number as usize * 131 % 1500 } else { 0 }))
    }

    /// Returns a random score that is a multiple of 0.25. Such floats are exact, so the model and the store
    /// format and add them identically.
    fn score(&mut self, shape: Shape) -> f64 {
        (self.rng.below(shape.scores) as f64 - (shape.scores / 2) as f64) / 4.0
    }

    fn add(&mut self, shape: Shape, count: u64) {
        let flags = self.pick(&["", "", "", "ch", "nx", "xx ch", "gt ch", "lt", "xx gt"]);
        let (mut line, mut counted) = (format!("zadd {} {flags}", shape.key), 0);
        for _ in 0..count {
            let (score, name) = (self.score(shape), self.name(shape));
            line += &format!(" {score} {name}");
            let set = self.set(shape.key);
            let old = set.scores.get(&name).copied();
            let is_allowed = match old {
                None => !flags.contains("xx"),
                Some(old) if score > old => flags != "nx" && !flags.contains("lt"),
                Some(old) => score < old && flags != "nx" && !flags.contains("gt"),
            };
            if is_allowed {
                set.insert(score, &name);
                counted += usize::from(old.is_none() || flags.contains("ch"));
            }
        }
        self.check(&line, &format!(":{counted}|"));
    }

    /// Runs and checks a random ZSCORE, ZRANK, ZREVRANK, ZREM, ZINCRBY or ZCARD.
    fn single(&mut self, shape: Shape) {
        let (key, name, by, choice) = (shape.key, self.name(shape), self.score(shape), self.rng.below(6));
        let set = self.set(key);
        let (score, rank, len) = (set.scores.get(&name).copied(), set.rank(&name), set.order.len());
        let (line, reply) = match choice {
            0 => (format!("zscore {key} {name}"), double(score)),
            1 => (format!("zrank {key} {name}"), rank.map_or("_|".into(), |rank| format!(":{rank}|"))),
            2 => (
                format!("zrevrank {key} {name} withscore"),
                rank.map_or("_|".into(), |rank| format!("*2|:{}|{}", len - 1 - rank, double(score))),
            ),
            3 => (format!("zrem {key} {name}"), format!(":{}|", u8::from(set.remove(&name).is_some()))),
            4 => {
                let sum = score.unwrap_or(0.0) + by;
                set.insert(sum, &name);
                (format!("zincrby {key} {by} {name}"), double(Some(sum)))
            }
            _ => (format!("zcard {key}"), format!(":{len}|")),
        };
        self.check(&line, &reply);
    }

    /// Picks a random range, which is usually short. If `is_reversed` is true, ranks count from the highest
    /// score.
    fn range(&mut self, shape: Shape, is_reversed: bool) -> Range {
        let len = self.set(shape.key).order.len() as i64;
        let width = if self.rng.chance(1, 60) { len + 2 } else { 12 };
        let start = self.rng.below(len as u64 + 4) as i64 - 2;
        let stop = start + self.rng.below(width as u64) as i64 - 1;
        let is_open = [self.rng.chance(1, 2), self.rng.chance(1, 2)];
        let (by_rank, score, name) = (self.rng.chance(1, 3), self.score(shape), self.name(shape));
        let order = &self.sets[shape.key].order;
        let near = |rank: i64| order.get(rank as usize).cloned().unwrap_or((score, name.clone()));
        let (min, max) = (near(start), near(stop));
        let sign = |end: usize, closed| if is_open[end] { "(" } else { closed };
        if by_rank || shape.scores < 10 && shape.scores > 1 && len > 50 && width == 12 {
            let from_end = |rank: i64| if is_open[0] { rank - len } else { rank };
            let (start, stop) = (from_end(start), from_end(stop));
            let absolute = |rank: i64| if rank < 0 { rank + len } else { rank };
            let ranks = absolute(start).max(0)..=absolute(stop).min(len - 1);
            let at = |rank: i64| order[if is_reversed { len - 1 - rank } else { rank } as usize].clone();
            return Range {
                ends: [format!("{start}"), format!("{stop}")],
                by: "rank",
                members: ranks.map(at).collect(),
            };
        }
        let (mut ends, by, first, last) = if shape.scores == 1 {
            let first = order.partition_point(|it| if is_open[0] { it.1 <= min.1 } else { it.1 < min.1 });
            let last = order.partition_point(|it| if is_open[1] { it.1 < max.1 } else { it.1 <= max.1 });
            ([format!("{}{}", sign(0, "["), min.1), format!("{}{}", sign(1, "["), max.1)], "lex", first, last)
        } else {
            let first = order.partition_point(|it| if is_open[0] { it.0 <= min.0 } else { it.0 < min.0 });
            let last = order.partition_point(|it| if is_open[1] { it.0 < max.0 } else { it.0 <= max.0 });
            ([format!("{}{}", sign(0, ""), min.0), format!("{}{}", sign(1, ""), max.0)], "score", first, last)
        };
        let mut members = order.get(first..last).unwrap_or_default().to_vec();
        if is_reversed {
            ends.reverse();
            members.reverse();
        }
        Range { ends, by, members }
    }

    fn read_range(&mut self, shape: Shape) {
        let is_reversed = self.rng.chance(1, 2);
        let Range { ends: [from, to], by, mut members } = self.range(shape, is_reversed);
        let mut range = format!("{} {from} {to}", shape.key);
        if by != "rank" && !is_reversed {
            let command = if by == "lex" { "zlexcount" } else { "zcount" };
            self.check(&format!("{command} {range}"), &format!(":{}|", members.len()));
        }
        if by != "rank" {
            range += &format!(" by{by}");
            if self.rng.chance(1, 2) {
                let (offset, count) = (self.rng.below(6), self.rng.below(9) as i64 - 1);
                range += &format!(" limit {offset} {count}");
                members = members.into_iter().skip(offset as usize).take(count as usize).collect();
            }
        }
        range += if is_reversed { " rev" } else { "" };
        if self.rng.chance(1, 8) {
            self.check_stored(&format!("zrangestore {RESULT} {range}"), members);
        } else {
            let option = if by == "lex" { "" } else { self.pick(&["", "withscores"]) };
            self.check(&format!("zrange {range} {option}"), &array(&members, !option.is_empty()));
        }
    }

    /// Runs `line`, which must store `members` in the key `RESULT`, and checks that they can be read back by
    /// rank and by name.
    fn check_stored(&mut self, line: &str, mut members: Vec<Member>) {
        members.sort_by(|one, other| one.partial_cmp(other).unwrap());
        members.iter_mut().for_each(|member| member.0 += 0.0);
        self.check(line, &format!(":{}|", members.len()));
        self.check(&format!("zrange {RESULT} 0 -1 withscores"), &array(&members, true));
        let rank = self.rng.below(members.len() as u64 + 1) as usize;
        if let Some((_, name)) = members.get(rank) {
            self.check(&format!("zrank {RESULT} {name}"), &format!(":{rank}|"));
        }
    }

    fn remove_range(&mut self, shape: Shape) {
        let Range { ends: [min, max], by, members } = self.range(shape, false);
        let removed = self.set(shape.key).remove_all(&members);
        self.check(&format!("zremrangeby{by} {} {min} {max}", shape.key), &format!(":{removed}|"));
    }

    fn pop(&mut self, shape: Shape) {
        let (end, count) = (self.pick(&["min", "max"]), self.pick(&[1, 1, 2, 5, 40]));
        let set = self.set(shape.key);
        let members: Vec<_> = match end {
            "min" => set.order.iter().take(count).cloned().collect(),
            _ => set.order.iter().rev().take(count).cloned().collect(),
        };
        if set.remove_all(&members) > 0 && self.rng.chance(1, 2) {
            let reply = format!("*2|{}{}", bulk(shape.key), array(&members, true));
            self.check(&format!("zmpop 2 none {} {end} count {count}", shape.key), &reply);
        } else {
            self.check(&format!("zpop{end} {} {count}", shape.key), &array(&members, true));
        }
    }

    fn combine(&mut self, first: Shape) {
        let keys = [first.key, self.pick(&SHAPES).key, self.pick(&SHAPES).key];
        let keys = &keys[..self.pick(&[1, 2, 2, 3])];
        let operator = self.pick(&["union", "inter", "inter", "diff"]);
        let aggregate = self.pick(&["sum", "min", "max"]);
        let mut formula = format!("{} {}", keys.len(), keys.join(" "));
        let inputs = formula.clone();
        let mut weights = [1.0; 3];
        if operator != "diff" {
            weights = weights.map(|_| self.pick(&[1.0, 2.0, -1.0, 0.5]));
            let argv: String = weights[..keys.len()].iter().map(|weight| format!(" {weight}")).collect();
            formula += &format!(" weights{argv} aggregate {aggregate}");
        }
        let mut found: BTreeMap<&str, Vec<f64>> = BTreeMap::new();
        for (key, weight) in keys.iter().zip(weights) {
            for (name, score) in &self.sets[key].scores {
                found.entry(name).or_default().push(score * weight);
            }
        }
        found.retain(|name, scores| match operator {
            "inter" => scores.len() == keys.len(),
            "diff" => scores.len() == 1 && self.sets[first.key].scores.contains_key(*name),
            _ => true,
        });
        let fold = |one: f64, other: f64| match aggregate {
            "min" => one.min(other),
            "max" => one.max(other),
            _ => one + other,
        };
        let member =
            |(name, scores): (&str, Vec<f64>)| (scores.into_iter().reduce(fold).unwrap(), name.into());
        let mut members: Vec<Member> = found.into_iter().map(member).collect();
        if operator == "inter" {
            self.check(&format!("zintercard {inputs} limit 3"), &format!(":{}|", members.len().min(3)));
        }
        if self.rng.chance(1, 2) {
            self.check_stored(&format!("z{operator}store {RESULT} {formula}"), members);
        } else {
            members.sort_by(|one, other| one.partial_cmp(other).unwrap());
            self.check(&format!("z{operator} {formula}"), &array(&members, false));
        }
    }

    /// Runs commands whose replies the model cannot predict, such as ZRANDMEMBER, and checks that both stores
    /// give the same reply.
    fn unordered(&mut self, shape: Shape) {
        let (key, name, cursor) = (shape.key, self.name(shape), self.rng.next_u64() >> 11);
        for line in [
            format!("zscan {key} {cursor}"),
            format!("zrandmember {key} {}", self.pick(&[-3, 3])),
            format!("zrangebylex {key} [{name} + limit 0 3"),
        ] {
            assert!(self.say(&line).starts_with('*'), "{line}");
        }
    }

    fn step(&mut self) {
        let shape = self.pick(&SHAPES);
        let is_depleted = (self.set(shape.key).order.len() as u64) < shape.names / 3;
        match self.rng.below(200) {
            0..20 if is_depleted => self.add(shape, shape.names / 2),
            0..50 => {
                let count = self.pick(&[1, 1, 2, 8]);
                self.add(shape, count);
            }
            50..130 => self.single(shape),
            130..175 => self.read_range(shape),
            175..185 => self.remove_range(shape),
            185..193 => self.pop(shape),
            193..198 => self.unordered(shape),
            _ => self.combine(shape),
        }
    }
}

#[test]
fn random_commands_match_a_model_before_and_after_snapshot_restore() {
    let sets = SHAPES.iter().map(|shape| (shape.key, Set::default())).collect();
    let mut run = Run { rng: Rng::new(1), sets, clients: [Client::at_level(1), Client::at_level(1)] };
    for step in 0..10_000 {
        if step == 5_000 {
            assert!(run.sets["distinct"].order.len() > 1000 && run.sets["equal"].order.len() > 1000);
            run.clients[1] = run.clients[1].restored();
        }
        run.step();
    }
    for shape in SHAPES {
        let all = array(&run.sets[shape.key].order, true);
        run.check(&format!("zrange {} 0 -1 withscores", shape.key), &all);
    }
}
