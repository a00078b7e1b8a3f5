//! Lets thousands of remote clients write and watch while the leader is killed, and reports the worst-served client.
//!
//! Each client has its own connection, and adds to its own counter in a loop. So each reply must be one above the last.
//! Half of the clients watch the counter of the first client, and each of the others watches that of its neighbour.
//! The nodes and every tenth client run on the chosen driver, and the other clients on tokio.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use quorate_handle::Client;
use quorate_mio::Watching;
use quorate_tokio::Tokio;
use tokio::runtime::Runtime;

use crate::Result;
use crate::cluster::Cluster;
use crate::nodes::Spawn;
use crate::tally::{Tally, TallyCalls};

/// The time before the kill, and the time after it.
const HALF: Duration = Duration::from_secs(8);

/// What one client has seen.
#[derive(Default)]
struct Seen {
    count: AtomicU64,
    watched: AtomicU64,
}

/// Returns the longest call.
async fn write(
    client: Client<Tally>,
    own: u32,
    seen: Arc<Seen>,
    is_over: Arc<AtomicBool>,
) -> Result<Duration> {
    let mut longest = Duration::ZERO;
    while !is_over.load(Relaxed) {
        let began = Instant::now();
        let count = client.add(own).await.map_err(|error| format!("client {own}: {error}"))?;
        if count != seen.count.swap(count, Relaxed) + 1 {
            return Err(format!("a write of client {own} was lost or doubled").into());
        }
        longest = longest.max(began.elapsed());
    }
    Ok(longest)
}

async fn watch(client: Client<Tally>, counter: u32, seen: Arc<Seen>) -> Result<()> {
    let mut watch = Watching(&client).count(counter);
    loop {
        let count = watch.changed().await?;
        if count < seen.watched.swap(count, Relaxed) {
            return Err(format!("a watch of counter {counter} has gone back").into());
        }
    }
}

const fn watched_by(client: usize) -> usize {
    if client.is_multiple_of(2) { 0 } else { client - 1 }
}

pub fn run<D: Spawn>(runtime: &Runtime, clients: usize) -> Result<()> {
    let (mut cluster, is_over) = (Cluster::start::<D>("tally", 3)?, Arc::new(AtomicBool::new(false)));
    let seen = Vec::from_iter((0..clients).map(|_| Arc::new(Seen::default())));
    // A client on mio has a thread, and thousands of those would measure the scheduler.
    let connect = |at: usize| {
        let connect = if at.is_multiple_of(10) { D::connect::<Tally> } else { Tokio::connect::<Tally> };
        connect(runtime, cluster.client(at))
    };
    let (mut writers, mut watchers) = (Vec::new(), Vec::new());
    for (at, client) in (0..clients).map(connect).collect::<Result<Vec<_>>>()?.into_iter().enumerate() {
        watchers.push(runtime.spawn(watch(client.clone(), watched_by(at) as u32, Arc::clone(&seen[at]))));
        writers.push(runtime.spawn(write(client, at as u32, Arc::clone(&seen[at]), Arc::clone(&is_over))));
    }
    let counts = || Vec::from_iter(seen.iter().map(|it| it.count.load(Relaxed)));
    thread::sleep(HALF);
    let before = counts();
    cluster.nodes[cluster.leader] = None;
    thread::sleep(HALF);
    is_over.store(true, Relaxed);
    let mut longest = Duration::ZERO;
    for writer in writers {
        longest = longest.max(runtime.block_on(writer)??);
    }

    let (all, began) = (counts(), Instant::now());
    while seen.iter().enumerate().any(|(at, it)| it.watched.load(Relaxed) != all[watched_by(at)]) {
        if let Some(failed) = watchers.iter_mut().find(|it| it.is_finished()) {
            return runtime.block_on(failed)?;
        }
        if began.elapsed() > HALF {
            return Err("a watch has not reached the last value".into());
        }
        thread::sleep(Duration::from_millis(10));
    }
    let after = Vec::from_iter(all.iter().zip(&before).map(|(all, before)| all - before));
    for (name, mut writes) in [("before the kill", before), ("after the kill", after), ("in all", all)] {
        writes.sort_unstable();
        let (least, median, sum) = (writes[0], writes[clients / 2], writes.iter().sum::<u64>());
        let share = least as f64 / median as f64;
        println!(
            "{name}: {sum} writes; the median client has {median}, and the worst {least}, or {share:.2} of that"
        );
    }
    println!("no call has failed, and the longest took {} ms", longest.as_millis());
    Ok(())
}
