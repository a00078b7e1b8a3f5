//! Tests that import from one simulated cluster into another, with stalled nodes, delayed batches, crashes and
//! broken connections.

use std::cell::RefCell;
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use quorate::kv::KvStore;
use quorate::redis::resp::{Value, reply_length};
use quorate::rng::Rng;
use quorate::sim::{Clock, Cluster, Crash, Settings};
use quorate::time::Millis;

use super::follow::mirror::{Mirror, Position, Round, Trouble};
use super::scan;
use super::sender::Sender;
use super::server::{Batch, Done, Server, is_transient, number, texts};
use super::session::Session;

const SOURCE: usize = 0;
const TARGET: usize = 1;

/// Templates of the random writes to the source. `?` becomes 0 or 1, `#` a counter, and `@` an expiry time in
/// the near or far future.
const WRITES: &str = "INCR n?; INCR n?; APPEND t? #; SET t? # PXAT @; PEXPIREAT n? @; PERSIST n?; RPUSH l? # #; LPOP l?; \
    LMOVE l? l? LEFT RIGHT; PEXPIREAT l? @; PEXPIRE l? 9000000; RENAME l? l?; SADD s? # #; SUNIONSTORE s? s? s?; PEXPIREAT s? @; \
    ZINCRBY z? # m?; ZUNIONSTORE z? 2 z? z?; HINCRBY h? f? #; HSET h? f? # f? #; HPEXPIREAT h? @ FIELDS 2 f? f?; \
    HPEXPIREAT h? @ FIELDS 1 f?; HPERSIST h? FIELDS 1 f?; HDEL h? f?; PEXPIREAT h? @; XADD x? #-1 a #; DEL n? l?; \
    MOVE s? ?; SWAPDB 0 1; COPY h? h? REPLACE";

struct World {
    rng: Rng,
    clusters: [Cluster<KvStore>; 2],
    /// The Unix time at the start of the simulation, in milliseconds.
    epoch: Millis,
    /// The source's replication stream. Each command advances the replication offset by 1.
    stream: Vec<Vec<Bytes>>,
    is_written: bool,
    /// Abandoned requests that wait in the socket of a stalled node, to be delivered later.
    late: Vec<Vec<u8>>,
}

impl World {
    fn new(seed: u64) -> RefCell<Self> {
        let clusters = [1, 3].map(|nodes| {
            let mut cluster = Cluster::new(Settings::new(seed, nodes));
            // Remove the simulated clock skew, which would exceed the two seconds that an import tolerates
            // between nodes.
            cluster.nodes().into_iter().for_each(|node| cluster.machine(node).clock = Clock::default());
            cluster.serve_all(|_| {});
            cluster.start_all().and_then(|()| cluster.run_for(3_000_000)).unwrap();
            cluster
        });
        let mut it = Self {
            rng: Rng::stream(seed, 78),
            clusters,
            epoch: 0,
            stream: Vec::new(),
            is_written: true,
            late: Vec::new(),
        };
        it.epoch = 1000 * number(texts(it.say(SOURCE, 0, "TIME")).next().as_ref()).unwrap() - it.now();
        it.into()
    }

    fn now(&self) -> Millis {
        self.epoch + self.clusters[SOURCE].now() / 1000
    }

    fn pass(&mut self, ms: Millis) {
        self.clusters.iter_mut().for_each(|it| it.run_for(1000 * ms).unwrap());
    }

    fn attempt(
        &mut self,
        side: usize,
        (bytes, count): &(Vec<u8>, usize),
        crashes: bool,
    ) -> Option<Vec<Value>> {
        self.pass(1);
        let cluster = &mut self.clusters[side];
        let leader = cluster.leader()?;
        let (socket, mut input, mut replies) = (cluster.open_socket(leader, false), Vec::new(), Vec::new());
        cluster.write_socket(socket, bytes.clone().into());
        while replies.len() < *count {
            self.pass(1);
            let cluster = &mut self.clusters[side];
            if crashes && self.rng.chance(1, 2) {
                cluster.crash(leader, Crash::Process);
                cluster.start(leader).unwrap();
                return None;
            }
            for (_, bytes) in cluster.read_sockets().into_iter().filter(|it| it.0 == socket) {
                input.extend(bytes?);
            }
            while let Some(len) = reply_length(&input).unwrap() {
                replies.push(Value::parse(&input.drain(..len).collect()).unwrap());
            }
        }
        self.clusters[side].close_socket(socket);
        (!replies.iter().any(is_transient)).then_some(replies)
    }

    /// Delivers one abandoned request to the target's leader, as if a stalled node had resumed.
    fn wake(&mut self) {
        let cluster = &mut self.clusters[TARGET];
        if let Some(leader) = cluster.leader()
            && let Some(bytes) = self.late.pop()
        {
            let socket = cluster.open_socket(leader, false);
            cluster.write_socket(socket, bytes.into());
            cluster.close_socket(socket);
        }
        self.pass(20);
    }

    fn insist(&mut self, side: usize, request: &(Vec<u8>, usize)) -> Vec<Value> {
        (0..10_000).find_map(|_| self.attempt(side, request, false)).unwrap().split_off(1)
    }

    fn say(&mut self, side: usize, db: u64, line: &str) -> Value {
        self.insist(side, &(format!("SELECT {db}\r\n{line}\r\n").into(), 2)).remove(0)
    }

    /// Runs a random write on the source and adds it to the replication stream. As in Redis, a write that
    /// changes nothing is not replicated.
    fn write(&mut self) {
        let (forms, now): (Vec<_>, _) = (WRITES.split("; ").collect(), self.now());
        let form = forms[self.rng.below(forms.len() as u64) as usize];
        let line: String = form
            .chars()
            .map(|it| match it {
                '?' => self.rng.below(2).to_string(),
                '#' => self.stream.len().to_string(),
                '@' => (now + [1_500, 3_000, 9_000_000][self.rng.below(3) as usize]).to_string(),
                _ => it.into(),
            })
            .collect();
        let db = self.rng.below(4) / 3;
        let reply = self.say(SOURCE, db, &line);
        if !matches!(reply, Value::Error(_) | Value::Null | Value::Integer(0))
            || ["STORE", "HSET", "INCR"].iter().any(|it| line.contains(it))
        {
            let argv = |line: String| line.split(' ').map(|it| it.to_owned().into()).collect();
            self.stream.extend([format!("SELECT {db}"), line].map(argv));
        }
    }

    /// Returns all data of one side as sorted lines, read independently of the import code under test.
    fn contents(&mut self, side: usize) -> Vec<String> {
        let mut all = Vec::new();
        for db in 0..2 {
            for key in texts(self.say(side, db, "KEYS *")) {
                let reads = "GET K; LRANGE K 0 -1; SORT K; ZRANGE K 0 -1 WITHSCORES; HMGET K f0 f1; \
                    HPEXPIRETIME K FIELDS 2 f0 f1; XRANGE K - +; PEXPIRETIME K";
                for line in reads.replace('K', str::from_utf8(&key).unwrap()).split("; ") {
                    all.push(format!("{db} {line}: {:?}", self.say(side, db, line)));
                }
            }
        }
        all.sort();
        all
    }

    /// Delivers all delayed requests, lets all short TTLs expire, and asserts that source and target have the
    /// same data.
    fn assert_equal(&mut self, seed: u64) {
        while !self.late.is_empty() {
            self.wake();
        }
        self.pass(6_000);
        let [theirs, ours] = [SOURCE, TARGET].map(|side| self.contents(side));
        assert_eq!(theirs.iter().zip(&ours).find(|(a, b)| a != b), None, "seed {seed}");
        assert!(theirs.len() == ours.len() && ours.len() > 40, "seed {seed}");
    }
}

struct Side<'a>(&'a RefCell<World>, usize);

impl fmt::Display for Side<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "side {}", self.1)
    }
}

impl Server for Side<'_> {
    fn exchange(&mut self, db: u64, batch: &Batch) -> Done<Vec<Value>> {
        let world = &mut *self.0.borrow_mut();
        let request =
            |bytes: &[u8], count| ([format!("SELECT {db}\r\n").as_bytes(), bytes].concat(), 1 + count);
        if self.1 == TARGET {
            let request = request(&batch.bytes, batch.commands);
            match world.rng.below(16) {
                0 | 1 => {
                    world.late.push(request.0.clone());
                    world.pass(3_000);
                }
                2 => drop(world.attempt(TARGET, &request, true)),
                3 => world.wake(),
                _ => {}
            }
            return Ok(world.insist(TARGET, &request));
        }
        // Run the batch one command at a time, so that concurrent writes can happen between its commands.
        let mut rest = &batch.bytes[..];
        let replies = (0..batch.commands).map(|_| {
            let command = rest.split_off(..reply_length(rest).unwrap().unwrap()).unwrap();
            while world.is_written && world.rng.chance(1, 3) {
                world.write();
            }
            if command.ends_with(b"replication\r\n") {
                return Value::Bulk(
                    format!("role:master\nmaster_replid:a\nmaster_repl_offset:{}", world.stream.len()).into(),
                );
            }
            world.insist(SOURCE, &request(command, 1)).remove(0)
        });
        Ok(replies.collect())
    }

    fn now(&self) -> Millis {
        self.0.borrow().now()
    }
}

fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("QUORATE_RUNS").map_or(24, |it| it.parse().unwrap())
}

#[test]
fn live_import_converges_to_the_data_of_the_source_server() {
    for seed in seeds() {
        let world = World::new(seed);
        let (mut master, mut cluster) = (Side(&world, SOURCE), Side(&world, TARGET));
        let mut sender = Sender::new(Session::new(&mut cluster, "import"), Duration::ZERO, 1);
        let mut mirror = Mirror::at(Position { id: "a".into(), offset: 0 });
        for round in 0.. {
            let (mut offset, is_written) = (mirror.position.offset, round < 20);
            world.borrow_mut().is_written = is_written;
            (0..6).filter(|_| is_written).for_each(|_| world.borrow_mut().write());
            let feed = &mut || {
                let world = &mut *world.borrow_mut();
                offset += 1;
                let command = (world.stream[offset as usize - 1].clone(), offset);
                if world.rng.chance(1, 100) { Err(io::ErrorKind::BrokenPipe.into()) } else { Ok(command) }
            };
            match mirror.round(&mut master, feed, &mut sender) {
                Ok(Round::Equal) if !is_written => break,
                Ok(_) | Err(Trouble::Link(_)) => assert!(round < 40, "seed {seed} does not end"),
                Err(Trouble::Final(failure)) => panic!("seed {seed}: {failure:?}"),
            }
        }
        sender.end(Ok(())).unwrap();
        world.borrow_mut().assert_equal(seed);
    }
}

#[test]
fn repeating_an_import_writes_nothing_if_the_source_is_unchanged() {
    for seed in seeds().step_by(3) {
        let world = World::new(seed);
        (0..100).for_each(|_| world.borrow_mut().write());
        let many: String = (0..300).map(|n| format!(" {n}")).collect();
        for start in ["RPUSH list", "SADD set", "ZADD zset"] {
            world.borrow_mut().say(SOURCE, 0, &format!("{start}{many}"));
        }
        let written = [true, false, false].map(|is_written| {
            world.borrow_mut().is_written = is_written;
            world.borrow_mut().pass(6_000);
            let (mut masters, mut cluster) = ([Side(&world, SOURCE)], Side(&world, TARGET));
            let mut sender = Sender::new(Session::new(&mut cluster, "import"), Duration::ZERO, 1);
            let mut tally = scan::Tally::default();
            sender
                .session
                .open_in(0)
                .and_then(|()| scan::delete_surplus(&mut masters, &mut sender, &mut tally))
                .unwrap();
            // The session is deliberately left open, as if the import had been killed.
            scan::copy(&mut masters[0], &mut sender, &mut tally, &|_| {}).unwrap();
            sender.sent + tally.deleted
        });
        assert!(written.map(|it| it > 0) == [true, true, false], "seed {seed}: {written:?}");
        world.borrow_mut().assert_equal(seed);
    }
}
