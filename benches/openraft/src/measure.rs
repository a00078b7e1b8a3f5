//! Runs one measurement: starts a cluster, sends it writes for a fixed time, and returns the throughput and CPU
//! time. Also checks that no write was lost or applied twice.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::Result;
use crate::options::{Mode, Options};
use crate::store::Command;

/// The ids of the nodes.
pub const NODES: [u64; 3] = [1, 2, 3];
/// The address on which each node listens. Port 0 lets the operating system choose a free port.
pub const LOOPBACK: &str = "127.0.0.1:0";
pub const KEY_BYTES: usize = 16;
pub const VALUE_BYTES: usize = 100;

const KEYS: usize = 10_000;
const WORKERS: usize = 2;
const WARM_UP: Duration = Duration::from_millis(300);
/// The timeout of a run, in addition to the configured duration. A cluster that exceeds it is considered stuck.
const PATIENCE: Duration = Duration::from_secs(60);

// The phases of a measurement.
const WARMING_UP: u8 = 0;
const MEASURING: u8 = 1;
const DONE: u8 = 2;

/// A running three-node cluster of one of the compared libraries.
pub trait Cluster: Sized + Send + Sync + 'static {
    /// Starts the nodes, and waits for a leader. Files go into the empty `directory`.
    async fn start(options: &Options, mode: Mode, directory: &Path) -> Result<Self>;

    /// Sends a command to the leader, and returns its reply.
    fn write(&self, command: Command) -> impl Future<Output = Result<u64>> + Send;

    /// Returns the number of commands that the leader has applied.
    async fn applied(&self) -> Result<u64>;

    /// Stops all nodes.
    async fn stop(&self) -> Result<()>;
}

/// The result of one measurement.
#[derive(Debug)]
pub struct Sample {
    pub writes_per_second: f64,
    pub cpu_micros_per_write: f64,
}

/// Starts a new cluster on a new tokio runtime, and measures it with `callers` concurrent writers.
pub fn measure<C: Cluster>(options: &Options, mode: Mode, callers: usize) -> Result<Sample> {
    let directory = tempfile::Builder::new().prefix("quorate-openraft-").tempdir_in(&options.directory)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(WORKERS).enable_all().build()?;
    // A `Put` returns the length of its value, and an insert returns no row.
    let reply = if matches!(mode, Mode::Sqlite) { 0 } else { VALUE_BYTES as u64 };
    let whole = async {
        let cluster = Arc::new(C::start(options, mode, directory.path()).await?);
        let sample = load(&cluster, callers, options.duration, reply).await;
        let stopped = cluster.stop().await;
        sample.and_then(|sample| stopped.map(|()| sample))
    };
    let limit = options.duration.saturating_add(PATIENCE);
    let sample =
        runtime.block_on(async { timeout(limit, whole).await.map_err(|_| "the cluster is stuck")? })?;
    drop(runtime);
    directory.close()?;
    Ok(sample)
}

async fn load<C: Cluster>(
    cluster: &Arc<C>,
    callers: usize,
    duration: Duration,
    reply: u64,
) -> Result<Sample> {
    let keys: Arc<[String]> = (0..KEYS).map(|number| format!("{number:0KEY_BYTES$}")).collect();
    let phase = Arc::new(AtomicU8::new(WARMING_UP));
    let mut tasks = JoinSet::new();
    for caller in 0..callers {
        tasks.spawn(call(
            Arc::clone(cluster),
            Arc::clone(&keys),
            caller * KEYS / callers,
            Arc::clone(&phase),
            reply,
        ));
    }

    sleep(WARM_UP).await;
    let (began, cpu_before) = (Instant::now(), cpu_seconds());
    phase.store(MEASURING, Relaxed);
    sleep(duration).await;
    phase.store(DONE, Relaxed);
    let (seconds, cpu) = (began.elapsed().as_secs_f64(), cpu_seconds() - cpu_before);

    let (mut acknowledged, mut measured) = (0, 0);
    while let Some(counts) = tasks.join_next().await {
        let counts = counts??;
        acknowledged += counts.acknowledged;
        measured += counts.measured;
    }
    let applied = cluster.applied().await?;
    if applied != acknowledged {
        return Err(format!("the leader applied {applied} commands, but acknowledged {acknowledged}").into());
    }
    if measured == 0 {
        return Err("no write was acknowledged during the measurement".into());
    }
    let writes = measured as f64;
    Ok(Sample { writes_per_second: writes / seconds, cpu_micros_per_write: cpu * 1e6 / writes })
}

/// The numbers of writes that one caller task has completed.
#[derive(Default)]
struct Counts {
    /// The number of acknowledged writes, including those of the warm-up.
    acknowledged: u64,
    /// The number of writes that were acknowledged during the measured period.
    measured: u64,
}

/// Runs one caller: writes consecutive keys, starting at `first_key`, until the measurement ends.
async fn call<C: Cluster>(
    cluster: Arc<C>,
    keys: Arc<[String]>,
    first_key: usize,
    phase: Arc<AtomicU8>,
    reply: u64,
) -> Result<Counts> {
    let value = "v".repeat(VALUE_BYTES);
    let mut counts = Counts::default();
    loop {
        let key = keys[(first_key + counts.acknowledged as usize) % KEYS].clone();
        let length = cluster.write(Command::Put { key, value: value.clone() }).await?;
        if length != reply {
            return Err(format!("a write was answered with {length} instead of {reply}").into());
        }
        counts.acknowledged += 1;
        match phase.load(Relaxed) {
            WARMING_UP => {}
            MEASURING => counts.measured += 1,
            _ => return Ok(counts),
        }
    }
}

/// Returns the CPU time that all threads of this process have used, in seconds.
fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}
