//! Measures how long operations on a very large collection block a node's event loop. Compares single writes to
//! a large and to a small collection, and times the commands that affect the whole collection.
//!
//! Run it with `cargo bench --bench large -- [ELEMENTS]`. The default is ten million elements of 16 bytes.

use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate::kv::{Call, KvStore, MAX_ELEMENTS, parse};
use quorate::replica::{Context, Restorer, StateMachine, View};
use quorate::rng::Rng;

const WRITES: u64 = 200_000;

/// For each collection type: its name, the command that adds elements, and an expensive command that has to run
/// within a single step of the node.
const TYPES: [(&str, &str, &str); 4] = [
    ("hash", "HSET", "HRANDFIELD limit -500000"),
    ("list", "RPUSH", "SORT limit ALPHA STORE result"),
    ("set", "SADD", "SUNIONSTORE result limit"),
    ("sorted set", "ZADD", "ZUNIONSTORE result 1 limit"),
];

struct Node {
    store: KvStore,
    index: u64,
    rng: Rng,
}

fn encode(line: &str) -> Bytes {
    let words: Vec<_> = line.split_whitespace().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
    let (Call::Write(command) | Call::Read(command)) = parse(&words).expect("a command");
    command
}

impl Node {
    /// Applies `commands` as one step, and returns the elapsed time. Freeing removed values is not timed,
    /// because a real node frees them on another thread.
    fn step(&mut self, commands: &[Bytes]) -> Duration {
        let (began, mut out) = (Instant::now(), Vec::new());
        for command in commands {
            self.index += 1;
            out.clear();
            let context = Context::at(self.index, self.index);
            self.store.expire(context, 8);
            self.store.apply(context, command, &mut out);
            assert_ne!(out[0], b'-', "{}", out.escape_ascii());
        }
        let (_garbage, time) = (self.store.take_garbage(), began.elapsed());
        time
    }

    fn run(&mut self, lines: &[&str]) -> Duration {
        self.step(&lines.iter().map(|line| encode(line)).collect::<Vec<_>>())
    }

    fn element(&mut self, add: &str, number: u64) -> String {
        match add {
            "HSET" => format!(" {number:016} {:016x}", self.rng.next_u64()),
            "ZADD" => format!(" {} {number:016}", self.rng.next_u64() as f64 / 1e10),
            _ => format!(" {number:016}"),
        }
    }

    fn fill(&mut self, add: &str, key: &str, len: u64) {
        for first in (0..len).step_by(1_000) {
            let elements: String = (first..len.min(first + 1_000)).map(|it| self.element(add, it)).collect();
            self.run(&[&format!("{add} {key}{elements}")]);
        }
    }

    /// Returns the average time of a write to the collection at `key`, which has `len` elements. The writes are
    /// chosen so that the collection does not grow.
    fn write(&mut self, add: &str, key: &str, len: u64) -> Duration {
        let mut commands = Vec::new();
        while commands.len() < WRITES as usize {
            let number = self.rng.below(len);
            commands.extend((add == "SADD").then(|| encode(&format!("SREM {key} {number:016}"))));
            commands.push(encode(&format!("{add} {key}{}", self.element(add, number))));
            commands.extend((add == "RPUSH").then(|| encode(&format!("LPOP {key}"))));
        }
        self.step(&commands) / WRITES as u32
    }

    /// Returns three durations: taking a snapshot view of the store, serializing the view, and restoring a
    /// store from the result. A real node does the last two on background threads.
    fn save(&self) -> [Duration; 3] {
        let (began, mut bytes) = (Instant::now(), Vec::new());
        let mut view = self.store.view();
        let taken = began.elapsed();
        while view.read(1 << 20, &mut bytes) {}
        let (read, mut restorer) = (began.elapsed(), KvStore::restorer());
        restorer.push(&bytes).expect("a snapshot");
        let (restored, all) = (restorer.finish().expect("a snapshot"), began.elapsed());
        assert_eq!(restored.digest(), self.store.digest());
        [taken, read - taken, all - read]
    }
}

fn main() {
    let len = std::env::args().find_map(|word| word.parse().ok()).unwrap_or(10_000_000);
    for (name, add, undivided) in TYPES {
        let mut node = Node { store: KvStore::empty(7), index: 0, rng: Rng::new(1) };
        node.store.raised(KvStore::LEVEL);
        node.fill(add, "small", 1_000);
        node.fill(add, "large", len);
        let turns = [(); 5].map(|()| [node.write(add, "small", 1_000), node.write(add, "large", len)]);
        let [small, large] = [0, 1].map(|at| turns.iter().map(|turn| turn[at]).min().unwrap_or_default());
        println!("{name}: a write to 1,000 elements {small:.2?}, to {len} {large:.2?}");
        let [view, read, restore] = node.save();
        println!("  view {view:.1?}; outside the steps: saving {read:.1?}, restoring {restore:.1?}");
        let mut steps = vec![&["COPY large other"][..], &["RENAME other third"], &["DEL third"]];
        steps.extend((add == "RPUSH").then_some(&["LTRIM large 0 99999"][..]));
        for lines in steps.into_iter().chain([&["PEXPIRE large 1", "DEL small"][..]]) {
            println!("  {} {:.1?}", lines[0], node.run(lines));
        }
        assert!(node.store.is_empty());
        node.fill(add, "limit", MAX_ELEMENTS as u64);
        println!("  {undivided} of {MAX_ELEMENTS} {:.0?}", node.run(&[undivided]));
    }
}
