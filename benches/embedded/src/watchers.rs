//! Measures what 1,000 remote clients that watch one query cost other writes.
//!
//! Each watcher has its own connection to the leader.

use std::thread;
use std::time::{Duration, Instant};

use quorate_handle::Client;
use quorate_mio::Watching;
use tokio::runtime::Runtime;
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::JoinSet;

use crate::Result;
use crate::cluster::Cluster;
use crate::nodes::{Spawn, report};
use crate::tally::{Tally, TallyCalls};

const WATCHERS: usize = 1_000;
const CALLERS: u32 = 64;
const ROUNDS: usize = 7;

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

pub fn run<D: Spawn>(runtime: &Runtime) -> Result<()> {
    let cluster = Cluster::start::<D>("tally", 3)?;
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
        for _ in 0..WATCHERS {
            woken.blocking_recv().ok_or("the watchers have failed")?;
        }
        Result::Ok(woken)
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
    Ok(())
}
