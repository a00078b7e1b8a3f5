//! Compares remote clients of `Kv` with those of etcd.
//!
//! Each store has three processes, and this process has the clients, which all talk to the leader. Both stores get the same
//! load from the same code, in rounds that take turns. A client makes one call at a time. The clients either share one
//! connection, as the tasks of one process would, or each has its own.

use std::thread;
use std::time::{Duration, Instant};

use quorate_core::{Kv, KvCalls};
use quorate_handle::Client;
use quorate_mio::Watching;
use tokio::runtime::Runtime;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::Result;
use crate::cluster::Cluster;
use crate::etcd::{Connection, Etcd};
use crate::map::{key, random};
use crate::nodes::{Spawn, summary};
use crate::process::processor_time;

const KEYS: u64 = 10_000;
const VALUE: [u8; 100] = [b'v'; 100];
const WATCHED: &str = "watched";

/// The numbers of clients and of their connections.
const LOADS: [(usize, usize); 5] = [(1, 1), (64, 1), (64, 64), (1_024, 1), (1_024, 1_024)];
const MOST_CLIENTS: usize = 1_024;

const ROUNDS: usize = 7;
const SLICE: Duration = Duration::from_millis(700);
const CHANGES: usize = 21;

/// The time in which one store finishes its background work, before the other is measured.
const PAUSE: Duration = Duration::from_millis(150);

/// A connection to either store.
trait Store: Clone + Send + Sync + 'static {
    fn put(&self, key: &str, value: &[u8]) -> impl Future<Output = Result<()>> + Send;

    /// Makes a linearizable read, and returns whether the key has `VALUE`.
    fn has_value(&self, key: &str) -> impl Future<Output = Result<bool>> + Send;

    /// Reports to `seen` once the watch has begun, and then for each change of `WATCHED`.
    fn watch(self, seen: UnboundedSender<()>) -> impl Future<Output = Result<()>> + Send;
}

impl Store for Client<Kv> {
    async fn put(&self, key: &str, value: &[u8]) -> Result<()> {
        Ok(KvCalls::put(self, key, value).await?)
    }

    async fn has_value(&self, key: &str) -> Result<bool> {
        Ok(self.get(key).await?.is_some_and(|value| value == VALUE))
    }

    async fn watch(self, seen: UnboundedSender<()>) -> Result<()> {
        let mut watch = Watching(&self).get(WATCHED);
        loop {
            watch.changed().await?;
            seen.send(())?;
        }
    }
}

impl Store for Connection {
    async fn put(&self, key: &str, value: &[u8]) -> Result<()> {
        Connection::put(self, key.as_bytes(), value).await
    }

    async fn has_value(&self, key: &str) -> Result<bool> {
        // The value is the last field of its entry, and only the count of entries follows.
        Ok(self.get(key.as_bytes()).await?.strip_suffix(b"\x20\x01").is_some_and(|it| it.ends_with(&VALUE)))
    }

    async fn watch(self, seen: UnboundedSender<()>) -> Result<()> {
        let mut watch = Connection::watch(&self, WATCHED.as_bytes()).await?;
        loop {
            seen.send(())?;
            watch.next().await?;
        }
    }
}

/// The connections to one store, and the ids of its processes.
struct Side<S> {
    connections: Vec<S>,
    servers: Vec<u32>,
}

/// The result of one slice.
struct Sample {
    rate: f64,
    /// The 99th percentile of the latency, in milliseconds.
    slow_ms: f64,
    /// The processor time of the three servers for one call, in microseconds.
    server_us: f64,
}

impl<S: Store> Side<S> {
    /// Writes all keys, and so opens all connections.
    async fn fill(&self) -> Result<()> {
        let mut clients = JoinSet::new();
        for (first, store) in (0..).zip(self.connections.clone()) {
            clients.spawn(async move {
                for number in (first..KEYS).step_by(MOST_CLIENTS) {
                    store.put(&key(number), &VALUE).await?;
                }
                Ok(())
            });
        }
        clients.join_all().await.into_iter().collect()
    }

    fn server_time(&self) -> f64 {
        self.servers.iter().map(|id| processor_time(id.to_string())).sum()
    }

    /// Lets the clients write or read random keys for one slice.
    async fn load(
        &self,
        is_write: bool,
        (count, connections): (usize, usize),
        round: usize,
    ) -> Result<Sample> {
        let (mut clients, worked, began) = (JoinSet::new(), self.server_time(), Instant::now());
        for number in 0..count {
            let store = self.connections[number % connections].clone();
            let mut seed = ((round * MOST_CLIENTS + number) as u64) << 40;
            clients.spawn(async move {
                let (mut latencies, mut now) = (Vec::new(), Instant::now());
                while now - began < SLICE {
                    let key = key(random(&mut seed, KEYS));
                    if is_write {
                        store.put(&key, &VALUE).await?;
                    } else if !store.has_value(&key).await? {
                        return Err("a read has a wrong value".into());
                    }
                    let before = std::mem::replace(&mut now, Instant::now());
                    latencies.push(now - before);
                }
                Result::Ok(latencies)
            });
        }
        let results = clients.join_all().await;
        let (seconds, worked) = (began.elapsed().as_secs_f64(), self.server_time() - worked);
        let mut latencies = results.into_iter().collect::<Result<Vec<_>>>()?.concat();
        latencies.sort_unstable();
        let slow = latencies.get(latencies.len() * 99 / 100).ok_or("no call was made")?;
        let calls = latencies.len() as f64;
        Ok(Sample {
            rate: calls / seconds,
            slow_ms: slow.as_secs_f64() * 1e3,
            server_us: worked * 1e6 / calls,
        })
    }

    /// Starts `count` watchers, each on its own connection.
    async fn watchers(&self, count: usize) -> Result<Watchers> {
        let (report, seen) = unbounded_channel();
        let mut watchers = Watchers { tasks: JoinSet::new(), seen };
        for store in &self.connections[..count] {
            watchers.tasks.spawn(store.clone().watch(report.clone()));
        }
        watchers.wait().await?;
        Ok(watchers)
    }

    /// Returns the milliseconds from the beginning of a put until all `watchers` have seen it.
    async fn change(&self, watchers: &mut Watchers, value: &str) -> Result<f64> {
        let (began, writer) = (Instant::now(), self.connections[MOST_CLIENTS - 1].clone());
        writer.put(WATCHED, value.as_bytes()).await?;
        watchers.wait().await?;
        Ok(began.elapsed().as_secs_f64() * 1e3)
    }
}

struct Watchers {
    tasks: JoinSet<Result<()>>,
    seen: UnboundedReceiver<()>,
}

impl Watchers {
    /// Waits for one report of each watcher.
    async fn wait(&mut self) -> Result<()> {
        for _ in 0..self.tasks.len() {
            timeout(Duration::from_secs(30), self.seen.recv()).await?.ok_or("the watchers have failed")?;
        }
        Ok(())
    }
}

/// `server` is the path of etcd, and `work` is `put`, `get` or `watch`.
pub fn run<D: Spawn>(runtime: &Runtime, server: &str, work: &str) -> Result<()> {
    if !matches!(work, "put" | "get" | "watch") {
        return Err(crate::USAGE.into());
    }
    let (cluster, etcd) = (Cluster::start::<D>("kv", 3)?, Etcd::start(server)?);
    let connect = |_| D::connect::<Kv>(runtime, cluster.client(cluster.leader));
    let own = Side {
        connections: (0..MOST_CLIENTS).map(connect).collect::<Result<_>>()?,
        servers: cluster.nodes.iter().flatten().map(|it| it.id()).collect(),
    };
    let connect = |_| runtime.block_on(Connection::open(&etcd.leader));
    let other = Side {
        connections: (0..MOST_CLIENTS).map(connect).collect::<Result<_>>()?,
        servers: etcd.processes.iter().map(|it| it.id()).collect(),
    };
    runtime.block_on(own.fill())?;
    runtime.block_on(other.fill())?;
    if work == "watch" {
        compare_watches(runtime, &own, &other)
    } else {
        compare_calls(runtime, &own, &other, work)
    }
}

fn after_pause<T>(runtime: &Runtime, work: impl Future<Output = T>) -> T {
    thread::sleep(PAUSE);
    runtime.block_on(work)
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values = Vec::from_iter(values);
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn compare_calls(
    runtime: &Runtime,
    own: &Side<impl Store>,
    other: &Side<impl Store>,
    work: &str,
) -> Result<()> {
    println!(
        "| work | clients | connections | calls a second | etcd's | ÷ etcd | p99, ms | etcd's | servers' µs | etcd's |"
    );
    for load in LOADS {
        let mut rounds = Vec::new();
        for round in 0..ROUNDS {
            let own = after_pause(runtime, own.load(work == "put", load, round))?;
            rounds.push([own, after_pause(runtime, other.load(work == "put", load, round))?]);
        }
        let both = |digits: usize, of: fn(&Sample) -> f64| {
            let [own, other] = [0, 1].map(|side| median(rounds.iter().map(|it| of(&it[side]))));
            format!("{own:.digits$} | {other:.digits$}")
        };
        let ratio = summary(1, rounds.iter().map(|[own, other]| own.rate / other.rate).collect());
        let (rates, slow, cost) =
            (both(0, |it| it.rate), both(1, |it| it.slow_ms), both(1, |it| it.server_us));
        println!("| {work} | {} | {} | {rates} | {ratio} | {slow} | {cost} |", load.0, load.1);
    }
    Ok(())
}

fn compare_watches(runtime: &Runtime, own: &Side<impl Store>, other: &Side<impl Store>) -> Result<()> {
    println!("| watchers | ms until the last has seen a put | etcd's | ÷ etcd |");
    for count in [1, 64, MOST_CLIENTS] {
        let mut watchers = [runtime.block_on(own.watchers(count))?, runtime.block_on(other.watchers(count))?];
        let mut rounds = Vec::new();
        for change in 0..CHANGES {
            let value = format!("{count:050}{change:050}");
            let own = after_pause(runtime, own.change(&mut watchers[0], &value))?;
            rounds.push([own, after_pause(runtime, other.change(&mut watchers[1], &value))?]);
        }
        let [own, other] = [0, 1].map(|side| median(rounds.iter().map(|it| it[side])));
        let ratio = summary(2, rounds.iter().map(|[own, other]| own / other).collect());
        println!("| {count} | {own:.1} | {other:.1} | {ratio} |");
    }
    Ok(())
}
