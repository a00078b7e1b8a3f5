//! Measures what 1,000 remote clients that watch one query cost other writes, and how soon the last of them sees a change.
//!
//! Each watcher has its own connection to the leader, for Quorate and for etcd. The rounds of the two are interleaved.

use std::thread;
use std::time::{Duration, Instant};

use quorate_handle::Client;
use quorate_mio::Watching;
use tokio::runtime::Runtime;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::JoinSet;

use crate::Result;
use crate::etcd::{Connection, Etcd};
use crate::nodes::{Spawn, report};
use crate::tally::{Cluster, Tally, TallyCalls};

const WATCHERS: usize = 1_000;
const CALLERS: u32 = 64;
const ROUNDS: usize = 7;
const CHANGES: usize = 21;

/// Returns the rate at which callers write to counters that nobody watches.
async fn write_rate(client: &Client<Tally>) -> Result<f64> {
    let (began, mut callers) = (Instant::now(), JoinSet::new());
    for counter in 1..=CALLERS {
        let client = client.clone();
        callers.spawn(async move {
            let mut count = 0;
            while began.elapsed() < Duration::from_secs(2) {
                client.add(counter).await?;
                count += 1;
            }
            Result::Ok(count)
        });
    }
    let count = callers.join_all().await.into_iter().sum::<Result<u32>>()?;
    Ok(f64::from(count) / began.elapsed().as_secs_f64())
}

/// Returns the milliseconds from the beginning of `write` until each watcher has reported to `woken`.
async fn spread(write: impl Future<Output = Result<()>>, woken: &mut UnboundedReceiver<()>) -> Result<f64> {
    let began = Instant::now();
    write.await?;
    for _ in 0..WATCHERS {
        woken.recv().await.ok_or("the watchers have failed")?;
    }
    Ok(began.elapsed().as_secs_f64() * 1e3)
}

pub fn run<D: Spawn>(runtime: &Runtime, etcd: Option<&str>) -> Result<()> {
    let (cluster, etcd) = (Cluster::start::<D>(3)?, etcd.map(Etcd::start).transpose()?);
    let connect = || D::connect::<Tally>(runtime, cluster.client(cluster.leader));
    let watch = |tasks: &mut JoinSet<Result<()>>| {
        let (wake, mut woken) = unbounded_channel();
        for _ in 0..WATCHERS {
            let (mut watch, wake) = (Watching(&connect()?).count(0), wake.clone());
            let follow = async move {
                loop {
                    watch.changed().await?;
                    wake.send(())?;
                }
            };
            tasks.spawn_on(follow, runtime.handle());
        }
        runtime.block_on(spread(async { Ok(()) }, &mut woken)).map(|_| woken)
    };
    let (writer, mut kept) = (connect()?, Vec::new());
    for _ in 0..ROUNDS {
        let (alone, mut tasks) = (runtime.block_on(write_rate(&writer))?, JoinSet::new());
        let _woken = watch(&mut tasks)?;
        kept.push(runtime.block_on(write_rate(&writer))? / alone);
        runtime.block_on(tasks.shutdown());
        thread::sleep(Duration::from_millis(500));
    }
    report("rate of unrelated writes with watchers ÷ without", 2, kept);

    let mut tasks = JoinSet::new();
    let mut woken = watch(&mut tasks)?;
    let mut etcd = etcd.as_ref().map(|it| runtime.block_on(watch_etcd(it, &mut tasks))).transpose()?;
    let (mut own, mut others) = (Vec::new(), Vec::new());
    for _ in 0..CHANGES {
        thread::sleep(Duration::from_millis(200));
        own.push(runtime.block_on(spread(async { Ok(writer.add(0).await.map(drop)?) }, &mut woken))?);
        if let Some((writer, woken)) = &mut etcd {
            thread::sleep(Duration::from_millis(200));
            others.push(runtime.block_on(spread(writer.put(), woken))?);
        }
    }
    report("ms from a write to the last watcher", 1, own);
    report("the same for etcd", 1, others);
    Ok(())
}

/// Starts etcd's watchers, and returns a connection for writes.
async fn watch_etcd(
    etcd: &Etcd,
    tasks: &mut JoinSet<Result<()>>,
) -> Result<(Connection, UnboundedReceiver<()>)> {
    let (wake, woken) = unbounded_channel();
    for _ in 0..WATCHERS {
        let (mut watch, wake) = (Connection::open(&etcd.leader).await?.watch().await?, wake.clone());
        tasks.spawn(async move {
            loop {
                watch.changed().await?;
                wake.send(())?;
            }
        });
    }
    Ok((Connection::open(&etcd.leader).await?, woken))
}
