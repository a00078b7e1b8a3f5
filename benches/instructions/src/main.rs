//! The scenarios whose CPU instructions `check.sh` counts under valgrind. Only the instructions executed within
//! [`measured`] are counted.
//!
//! Without an argument, the program prints the names of all scenarios. With a name, it runs that scenario
//! repeatedly, and prints how many units (steps, or entries of a batch) it measured. The scenarios are
//! deterministic: the same build always executes the same instructions.
//!
//! | file | what it drives |
//! | --- | --- |
//! | `alone` | a single Raft core, as leader or follower |
//! | `trio` (shared with `benches/cores`) | a cluster of three Raft cores |
//! | `nodes` | a cluster of three complete nodes |
//! | `client` | one client connection |
//! | `store` | the key-value state machine |

mod alone;
mod client;
mod nodes;
mod store;
#[path = "../../cores/src/trio.rs"]
mod trio;

use std::env;
use std::hint::black_box;

use alone::{Follower, Leader};
use client::Client;
use nodes::Nodes;
use quorate::redis::resp::write;
use store::Store;
use trio::Trio;

/// The number of measured repetitions of a scenario. The same number of warm-up repetitions runs first.
const TIMES: u64 = 500;

/// The number of entries, or of concurrent clients, in the batched scenarios.
const MANY: u64 = 64;

/// The number of commands in a client's pipeline.
const PIPELINE: u64 = 16;

/// The value that the `SET` scenarios store.
const VALUE: &[u8] = &[b'x'; 100];

/// The key that the node and gateway scenarios read and write.
const KEY: &[u8] = b"key:000000000001";

/// Runs `work`. Valgrind counts instructions only within this function and its callees.
#[inline(never)]
fn measured<T>(work: impl FnOnce() -> T) -> T {
    black_box(work())
}

/// A benchmark scenario: sets up its state, and runs the work to be measured through the `Meter`.
type Scenario = fn(&mut Meter);

/// Runs a scenario first as a warm-up and then under measurement, and counts the measured units of work.
struct Meter {
    warm: bool,
    units: u64,
}

impl Meter {
    /// Runs `work`. Once the warm-up is over, measures its instructions and adds `units` to the number of
    /// measured units.
    fn run<T>(&mut self, units: u64, work: impl FnOnce() -> T) -> T {
        if !self.warm {
            return work();
        }
        self.units += units;
        measured(work)
    }

    /// Calls `round` `TIMES` times as a warm-up, and then `TIMES` times under measurement.
    fn repeat(&mut self, mut round: impl FnMut(&mut Self)) {
        for warm in [false, true] {
            self.warm = warm;
            for _ in 0..TIMES {
                round(self);
            }
        }
    }
}

/// All scenarios by name. They cover single steps of one Raft core, clusters of three cores and of three nodes,
/// a client connection, and the key-value store.
const SCENARIOS: [(&str, Scenario); 36] = [
    ("leader-propose", |meter| {
        let mut leader = Leader::new();
        meter.repeat(|meter| {
            let mut events = leader.proposals(1);
            meter.run(1, || leader.step(&mut events));
            leader.commit();
        });
    }),
    ("leader-propose-64", |meter| {
        let mut leader = Leader::new();
        meter.repeat(|meter| {
            let mut events = leader.proposals(MANY);
            meter.run(MANY, || leader.step(&mut events));
            leader.commit();
        });
    }),
    ("leader-persisted", |meter| {
        let mut leader = Leader::new();
        meter.repeat(|meter| {
            leader.propose(1);
            let mut events = leader.persisted();
            meter.run(1, || leader.step(&mut events));
            leader.commit();
        });
    }),
    ("leader-acknowledged", |meter| {
        let mut leader = Leader::new();
        meter.repeat(|meter| {
            leader.propose(1);
            leader.persist();
            let mut events = leader.acknowledgement();
            meter.run(1, || leader.step(&mut events));
            leader.commit();
        });
    }),
    ("leader-read", |meter| {
        let mut leader = Leader::new();
        meter.repeat(|meter| {
            let mut events = leader.reads(1);
            meter.run(1, || leader.step(&mut events));
            leader.confirm();
        });
    }),
    ("leader-read-confirmed", |meter| {
        let mut leader = Leader::new();
        meter.repeat(|meter| {
            leader.read(1);
            let mut events = leader.confirmation();
            meter.run(1, || leader.step(&mut events));
        });
    }),
    ("leader-beat", |meter| {
        let mut leader = Leader::new();
        meter.repeat(|meter| {
            let mut events = leader.beat();
            meter.run(1, || leader.step(&mut events));
            leader.confirm();
        });
    }),
    ("follower-append", |meter| {
        let mut follower = Follower::new();
        meter.repeat(|meter| {
            let mut events = follower.append(1);
            meter.run(1, || follower.step(&mut events));
            follower.persist();
        });
    }),
    ("follower-append-64", |meter| {
        let mut follower = Follower::new();
        meter.repeat(|meter| {
            let mut events = follower.append(MANY);
            meter.run(MANY, || follower.step(&mut events));
            follower.persist();
        });
    }),
    ("follower-persisted", |meter| {
        let mut follower = Follower::new();
        meter.repeat(|meter| {
            let mut events = follower.append(1);
            follower.step(&mut events);
            let mut events = follower.persisted();
            meter.run(1, || follower.step(&mut events));
        });
    }),
    ("follower-heartbeat", |meter| {
        let mut follower = Follower::new();
        meter.repeat(|meter| {
            let mut events = follower.heartbeat();
            meter.run(1, || follower.step(&mut events));
        });
    }),
    ("follower-early-wake", |meter| {
        let mut follower = Follower::new();
        meter.repeat(|meter| {
            let mut events = follower.wake();
            meter.run(1, || follower.step(&mut events));
        });
    }),
    ("cluster-entry", |meter| cluster(meter, 1)),
    ("cluster-entry-of-64", |meter| cluster(meter, MANY)),
    ("node-set", |meter| nodes(meter, true, 1, &[b"SET", KEY, VALUE])),
    ("node-set-64", |meter| nodes(meter, true, MANY, &[b"SET", KEY, VALUE])),
    ("node-get-64", |meter| nodes(meter, true, MANY, &[b"GET", KEY])),
    ("node-forwarded-set", |meter| nodes(meter, false, 1, &[b"SET", KEY, VALUE])),
    ("node-forwarded-set-64", |meter| nodes(meter, false, MANY, &[b"SET", KEY, VALUE])),
    ("gateway-set", |meter| gateway(meter, 1, &[&b"SET"[..], KEY, VALUE])),
    ("gateway-set-16", |meter| gateway(meter, PIPELINE, &[&b"SET"[..], KEY, VALUE])),
    ("gateway-set-px", |meter| gateway(meter, 1, &[b"SET", KEY, VALUE, b"PX", b"30000"])),
    ("gateway-get", |meter| gateway(meter, 1, &[b"GET", KEY])),
    ("kv-set", |meter| {
        let mut store = Store::new(VALUE);
        meter.repeat(|meter| {
            let command = store.command(b"SET", &[VALUE]);
            meter.run(1, || store.apply(&command));
            assert_eq!(store.reply(), b"+OK\r\n");
        });
    }),
    ("kv-set-px", |meter| {
        let mut store = Store::new(VALUE);
        meter.repeat(|meter| {
            let command = store.command(b"SET", &[VALUE, b"PX", b"30000"]);
            meter.run(1, || store.apply(&command));
            assert_eq!(store.reply(), b"+OK\r\n");
        });
    }),
    ("kv-set-16", |meter| {
        let mut store = Store::new(VALUE);
        meter.repeat(|meter| {
            let command = store.pipeline(PIPELINE, VALUE);
            meter.run(PIPELINE, || store.apply(&command));
            assert_eq!(store.reply(), b"+OK\r\n".repeat(PIPELINE as usize));
        });
    }),
    ("kv-incr", |meter| {
        let mut store = Store::new(b"1000");
        meter.repeat(|meter| {
            let command = store.command(b"INCR", &[]);
            meter.run(1, || store.apply(&command));
            assert_eq!(store.reply()[..4], *b":100");
        });
    }),
    ("kv-get", |meter| {
        let mut store = Store::new(VALUE);
        meter.repeat(|meter| {
            let query = store.command(b"GET", &[]);
            meter.run(1, || store.query(&query));
            assert!(store.reply().starts_with(b"$100\r\n"));
        });
    }),
    ("kv-hset", |meter| write_to(meter, "HSET key element value", "HSET key element value", b":0\r\n")),
    ("kv-hget", |meter| read_from(meter, "HSET key element value", "HGET key element", b"$16\r\n")),
    ("kv-lpush", |meter| write_to(meter, "RPUSH key value", "LPUSH key value", b":10")),
    ("kv-lpop", |meter| write_to(meter, "RPUSH key value", "LPOP key", b"$16\r\n")),
    ("kv-lrange", |meter| read_from(meter, "RPUSH key value", "LRANGE key 0 99", b"*100\r\n")),
    ("kv-sadd", |meter| write_to(meter, "SADD key element", "SADD key value", b":1\r\n")),
    ("kv-zadd", |meter| write_to(meter, "ZADD key score element", "ZADD key score element", b":0\r\n")),
    ("kv-zscore", |meter| read_from(meter, "ZADD key score element", "ZSCORE key element", b",")),
];

/// Measures the write command `line` on collections that were populated by the command `fill`. Both are
/// templates, described at [`Store::drawn`]. Each reply must start with `reply`.
fn write_to(meter: &mut Meter, fill: &str, line: &str, reply: &[u8]) {
    let mut store = Store::of_collections(fill);
    meter.repeat(|meter| {
        let command = store.drawn(line);
        meter.run(1, || store.apply(&command));
        assert!(store.reply().starts_with(reply));
    });
}

/// Measures the read command `line`. The parameters are those of [`write_to`].
fn read_from(meter: &mut Meter, fill: &str, line: &str, reply: &[u8]) {
    let mut store = Store::of_collections(fill);
    meter.repeat(|meter| {
        let query = store.drawn(line);
        meter.run(1, || store.query(&query));
        assert!(store.reply().starts_with(reply));
    });
}

/// Measures an entry from proposal to apply on all three Raft cores, including the benchmark's own code that
/// delivers the messages. Entries are proposed `batch` at a time.
fn cluster(meter: &mut Meter, batch: u64) {
    let mut trio = Trio::new(1);
    // Thousands of entries are measured, so the result includes the amortized cost of log compaction.
    meter.repeat(|meter| {
        let payloads: Vec<_> = (0..MANY).map(|_| alone::payload()).collect();
        meter.run(MANY, || {
            let mut payloads = payloads.into_iter();
            while payloads.len() > 0 {
                trio.propose(payloads.by_ref().take(batch as usize));
            }
        });
    });
}

/// Measures a client connection that receives `count` copies of a command in one read. Counts parsing the input
/// into a request and encoding the reply, but not running the command.
fn gateway(meter: &mut Meter, count: u64, words: &[&[u8]]) {
    let mut client = Client::new();
    let mut bytes = Vec::new();
    write::request(&mut bytes, &[&b"SET"[..], KEY, VALUE]);
    let asked = client.receive(&bytes);
    let outcome = client.outcome(&asked);
    client.answer(asked, outcome);
    bytes.clear();
    (0..count).for_each(|_| write::request(&mut bytes, words));
    meter.repeat(|meter| {
        let asked = meter.run(count, || client.receive(&bytes));
        let outcome = client.outcome(&asked);
        let written = meter.run(0, || client.answer(asked, outcome));
        assert!(written > 0);
    });
}

fn nodes(meter: &mut Meter, at_leader: bool, clients: u64, words: &[&'static [u8]]) {
    let mut nodes = Nodes::new();
    meter.repeat(|meter| nodes.serve(meter, at_leader, clients, words));
}

fn main() {
    let Some(name) = env::args().nth(1) else {
        SCENARIOS.iter().for_each(|(name, _)| println!("{name}"));
        return;
    };
    let Some((_, scenario)) = SCENARIOS.iter().find(|(known, _)| *known == name) else {
        eprintln!("there is no scenario {name}");
        std::process::exit(2);
    };
    let mut meter = Meter { warm: false, units: 0 };
    scenario(&mut meter);
    println!("{}", meter.units);
}
