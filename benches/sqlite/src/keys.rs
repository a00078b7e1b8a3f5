//! Measures the memory of idempotency keys and the pauses that they cause, at one node with default settings.
//!
//! ```text
//! cargo run --release -p quorate-sqlite-bench --bin keys -- model|sqlite [KEYS [SECONDS]]
//! ```
//!
//! 256 callers use 3,600,000 keys as fast as they can, which is an hour of 1,000 calls a second. The node then saves a snapshot
//! under writes, and restarts. At last all keys expire together. They are kept for 180 seconds, which must be longer than the
//! growth takes. Memory is measured only on Linux.
//!
//! A *pause* is the longest time in which no call has ended. The first phase has no keys, and so shows the pauses of the machine.

use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use quorate_sqlite::{Sqlite, State};
use quorate_tokio::{CallError, Config, Handle, Keyed, Node, StartError, StateMachine, start, start_on_disk};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

type KeyAndLifetime = ([u8; 8], Duration);

const CALLERS: u64 = 256;

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Counter(u64);

#[quorate_tokio::calls]
impl Counter {
    fn add(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}

struct Database;

#[quorate_sqlite::calls(migrations = "migrations")]
impl Database {
    /// Writes no row, so that the size of the database is that of the keys.
    fn add_nothing(_tx: &quorate_sqlite::Write<'_>) -> std::result::Result<u64, quorate_sqlite::Error> {
        Ok(1_000_000)
    }
}

fn resident_mib(field: &str) -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kib = status.lines().find_map(|it| it.strip_prefix(field)?.trim().strip_suffix(" kB")?.parse().ok());
    kib.unwrap_or(0.0) / 1024.0
}

/// Makes the calls with the numbers in `range`, and prints their rate and their longest pause.
async fn phase<F>(
    name: &str,
    range: std::ops::Range<u64>,
    call: impl Fn(u64) -> F + Clone + Send + 'static,
) -> Result<()>
where
    F: Future<Output = std::result::Result<(), CallError>> + Send,
{
    let (began, micros) = (Instant::now(), Arc::new([AtomicU64::new(0), AtomicU64::new(0)]));
    let mut callers = Vec::new();
    for first in 0..CALLERS {
        let (call, micros, numbers) = (call.clone(), micros.clone(), range.start + first..range.end);
        callers.push(tokio::spawn(async move {
            for number in numbers.step_by(CALLERS as usize) {
                call(number).await?;
                let ([last_end, longest], now) = (&*micros, began.elapsed().as_micros() as u64);
                longest.fetch_max(now.saturating_sub(last_end.fetch_max(now, Relaxed)), Relaxed);
            }
            Ok::<_, CallError>(())
        }));
    }
    for caller in callers {
        caller.await??;
    }
    let rate = (range.end - range.start) as f64 / began.elapsed().as_secs_f64();
    println!("{name}: {rate:.0} calls a second, longest pause {} ms", micros[1].load(Relaxed) / 1_000);
    Ok(())
}

/// Runs all phases at the node that `start` returns. `call` makes one call, under the given key and lifetime if there are any.
async fn measure<S: StateMachine, F>(
    (keys, lifetime): (u64, Duration),
    start: impl AsyncFn(Config, &Path) -> std::result::Result<Handle<S>, StartError>,
    call: fn(Handle<S>, Option<KeyAndLifetime>) -> F,
) -> Result<()>
where
    F: Future<Output = std::result::Result<(), CallError>> + Send + 'static,
{
    let (directory, address) = (tempfile::tempdir()?, TcpListener::bind("127.0.0.1:0")?.local_addr()?);
    let config = Config::cluster("keys", 1, [(1, address)]);
    let plain = |node: Handle<S>| move |_| call(node.clone(), None);
    let keyed =
        |node: Handle<S>| move |number: u64| call(node.clone(), Some((number.to_le_bytes(), lifetime)));

    let node = start(config.clone(), directory.path()).await?;
    call(node.clone(), None).await?;
    phase("without keys", 0..keys / 4, plain(node.clone())).await?;
    let before = resident_mib("VmRSS:");
    phase("growth", 0..keys, keyed(node.clone())).await?;
    let grown = resident_mib("VmRSS:") - before;
    println!("memory: {grown:.0} MiB more, or {:.0} bytes for each key", grown * 1_048_576.0 / keys as f64);
    show(&node).await?;

    let (saved, called) =
        tokio::join!(node.snapshot(), phase("snapshot", keys..keys + keys / 10, keyed(node.clone())));
    saved?;
    called?;
    node.shutdown().await?;
    println!("peak: {:.0} MiB", resident_mib("VmHWM:"));

    let (began, mut config) = (Instant::now(), config);
    config.call_timeout = Duration::from_secs(120);
    let node = start(config, directory.path()).await?;
    call(node.clone(), None).await?;
    println!("restart: {} ms, peak {:.0} MiB", began.elapsed().as_millis(), resident_mib("VmHWM:"));

    // The timeout of a call is added to the lifetime of its key.
    tokio::time::sleep(lifetime + Duration::from_secs(11)).await;
    phase("expiry", 0..keys / 7, plain(node.clone())).await?;
    show(&node).await?;
    Ok(node.shutdown().await?)
}

async fn show<S: StateMachine>(node: &Handle<S>) -> Result<()> {
    let metrics = node.metrics().await?;
    let is_shown =
        |line: &&str| line.starts_with("quorate_idempotency_keys") || line.starts_with("quorate_data_bytes");
    println!("{}; {}", node.health().await?, Vec::from_iter(metrics.lines().filter(is_shown)).join("; "));
    Ok(())
}

async fn call_model(node: Node<Counter>, key: Option<KeyAndLifetime>) -> std::result::Result<(), CallError> {
    match key {
        Some((key, lifetime)) => Keyed::new(&node, key).kept_for(lifetime).add().await.map(drop),
        None => node.add().await.map(drop),
    }
}

async fn call_database(
    node: Handle<State<Database>>,
    key: Option<KeyAndLifetime>,
) -> std::result::Result<(), CallError> {
    match key {
        Some((key, lifetime)) => Keyed::new(&node, key).kept_for(lifetime).add_nothing().await.map(drop),
        None => node.add_nothing().await.map(drop),
    }
}

fn main() -> Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let number = |at: usize, default| arguments.get(at).map_or(Ok(default), |it| it.parse());
    let size = (number(1, 3_600_000)?, Duration::from_secs(number(2, 180)?));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    match arguments.first().map(String::as_str) {
        Some("model") => {
            runtime.block_on(measure(size, async |config, path| start(config, path).await, call_model))
        }
        Some("sqlite") => {
            let start = async |config, path: &Path| start_on_disk::<Sqlite<Database>>(config, path).await;
            runtime.block_on(measure(size, start, call_database))
        }
        _ => Err("usage: keys model|sqlite [KEYS [SECONDS]]".into()),
    }
}
