//! Measures what a node costs apart from calls: its first start, and the deadlines of its state.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use quorate_mio::{Config, Context, Files, Model};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::Result;
use crate::nodes::{Spawn, report, with_leader};

/// A state with one deadline in each millisecond, for as many milliseconds as its command says.
#[derive(Default, Clone, Serialize, Deserialize)]
struct Timers {
    /// The deadlines that have not come yet.
    left: std::ops::Range<u64>,
    expiries: u64,
}

impl Model for Timers {
    type Command = u64;
    type Query = ();
    type Reply = u64;

    fn apply(&mut self, context: Context, count: u64) -> u64 {
        self.left = context.unix_ms + 1..context.unix_ms + 1 + count;
        self.expiries
    }

    fn query(&self, _: Context, (): ()) -> u64 {
        self.expiries
    }

    fn next_deadline(&self) -> Option<u64> {
        self.left.clone().next()
    }

    fn expire(&mut self, context: Context) {
        self.left.start = context.unix_ms + 1;
        self.expiries += 1;
    }
}

/// Founds a cluster of one node, and writes to it.
pub fn first_start<D: Spawn>(runtime: &Runtime) -> Result<()> {
    let (mut waits, mut sizes) = (Vec::new(), Vec::new());
    for _ in 0..7 {
        let (directory, port) = (TempDir::new()?, TcpListener::bind("127.0.0.1:0")?);
        let (config, began) = (Config::cluster("bench", 1, [(1, port.local_addr()?)]), Instant::now());
        let node = D::spawn::<Timers>(runtime, config, Files::open(directory.path())?, port)?;
        runtime.block_on(node.found())?;
        runtime.block_on(node.write(0))?;
        waits.push(began.elapsed().as_secs_f64() * 1e3);
        // The node makes a spare segment in the background.
        std::thread::sleep(Duration::from_millis(500));
        let files = directory.path().read_dir()?.map(|it| it?.metadata().map(|it| it.len()));
        sizes.push(files.sum::<std::io::Result<u64>>()? as f64 / f64::from(1 << 20));
        runtime.block_on(node.shutdown())?;
    }
    report("ms from the start to the first write", 0, waits);
    report("MiB on disk", 1, sizes);
    Ok(())
}

/// Counts the entries, and thus the fsyncs of each node, that 1,000 deadlines a second cause.
pub fn deadlines<D: Spawn>(runtime: &Runtime) -> Result<()> {
    with_leader::<Timers, D>(runtime, |node| {
        runtime.block_on(node.write(3_000))?;
        std::thread::sleep(Duration::from_millis(3_200));
        println!("entries a second: {}", runtime.block_on(node.read(()))? / 3);
        Ok(())
    })
}
