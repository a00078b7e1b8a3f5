//! Compares the in-memory cost of consensus in Quorate and in raft-rs. Reports CPU nanoseconds, allocations and
//! allocated bytes per committed entry, summed over the three Raft cores of a cluster, which all run in one
//! thread.
//!
//! Entries of 100 bytes are proposed singly or in batches. The next batch is proposed once all cores are idle,
//! at which point the leader has applied the previous batch. Both libraries are measured in two modes:
//!
//! * The leader sends the commit index immediately, so the followers have applied the batch too.
//! * The leader sends the commit index with the next append, so the followers apply each batch when the next
//!   arrives.
//!
//! Both libraries compact their logs every 4,096 entries. Payloads are created before the clock starts and are
//! not counted. The libraries alternate round by round, so compare only figures from the same run.
//!
//! `trio` is the Quorate cluster, `raft_rs` is the raft-rs cluster, and `counting` is the counting allocator. With the
//! argument `groups`, the module of that name compares many groups instead.

mod counting;
mod groups;
mod raft_rs;
mod trio;

use std::env;

use bytes::Bytes;
use counting::{Counting, allocated};
use rustix::time::{ClockId, clock_gettime};

#[global_allocator]
static ALLOCATOR: Counting = Counting;

const PAYLOAD: usize = 100;
const BATCHES: [usize; 4] = [1, 16, 64, 256];

/// The number of entries proposed in each measured round, and in the warm-up round.
const ENTRIES: usize = 8 * trio::COMPACT_EVERY as usize;

/// How the leader sends a new commit index to its followers.
#[derive(Clone, Copy, PartialEq)]
enum Told {
    AtOnce,
    ByNextAppend,
}

/// The cost of one round, divided by its number of entries.
#[derive(Clone, Copy)]
struct Cost {
    ns: f64,
    allocations: f64,
    bytes: f64,
}

/// The interface through which the benchmark drives the three-node cluster of either library.
trait Cluster {
    type Payload;
    fn payload(&self) -> Self::Payload;
    fn propose(&mut self, payloads: impl IntoIterator<Item = Self::Payload>);
    fn applied(&self) -> [u64; 3];
}

impl Cluster for trio::Trio {
    type Payload = Bytes;

    fn payload(&self) -> Bytes {
        let payload = Bytes::from(vec![7; PAYLOAD]);
        // The first clone of a `Bytes` allocates its reference count. Do that here, outside the measurement,
        // because a real command is sliced from a socket buffer that already has a reference count.
        drop(payload.clone());
        payload
    }

    fn propose(&mut self, payloads: impl IntoIterator<Item = Bytes>) {
        self.propose(payloads);
    }

    fn applied(&self) -> [u64; 3] {
        self.applied()
    }
}

impl Cluster for raft_rs::Trio {
    type Payload = Vec<u8>;

    fn payload(&self) -> Vec<u8> {
        vec![7; PAYLOAD]
    }

    fn propose(&mut self, payloads: impl IntoIterator<Item = Vec<u8>>) {
        self.propose(payloads);
    }

    fn applied(&self) -> [u64; 3] {
        self.applied()
    }
}

/// Returns the CPU time that this thread has used, in nanoseconds. Unlike wall-clock time, it excludes the time
/// that other processes take on a busy machine.
fn cpu_ns() -> f64 {
    let spent = clock_gettime(ClockId::ThreadCPUTime);
    spent.tv_sec as f64 * 1e9 + spent.tv_nsec as f64
}

fn turn<C: Cluster>(cluster: &mut C, batch: usize, told: Told) -> Cost {
    let before = cluster.applied();
    let mut payloads: Vec<_> = (0..ENTRIES).map(|_| cluster.payload()).collect();
    let (allocations, bytes) = allocated();
    let start = cpu_ns();
    while !payloads.is_empty() {
        cluster.propose(payloads.drain(payloads.len() - batch..));
    }
    let elapsed = cpu_ns() - start;
    let after = allocated();
    let applied = cluster.applied();
    assert_eq!(applied[0], before[0] + ENTRIES as u64);
    let lag = if told == Told::AtOnce { 0 } else { batch as u64 };
    assert!(applied.iter().all(|&index| index + lag >= applied[0]), "{applied:?}");
    let each = |count: f64| count / ENTRIES as f64;
    Cost {
        ns: each(elapsed),
        allocations: each((after.0 - allocations) as f64),
        bytes: each((after.1 - bytes) as f64),
    }
}

/// Returns the median, minimum and maximum of the figure that `of` selects from each cost.
fn spread(costs: &[Cost], of: impl Fn(&Cost) -> f64) -> (f64, f64, f64) {
    let mut values: Vec<_> = costs.iter().map(of).collect();
    values.sort_by(f64::total_cmp);
    (values[values.len() / 2], values[0], values[values.len() - 1])
}

fn row(name: &str, costs: &[Cost]) {
    let (ns, least, most) = spread(costs, |c| c.ns);
    let spread_ns = format!("{ns:.0} ({least:.0}-{most:.0})");
    let allocations = spread(costs, |c| c.allocations).0;
    let bytes = spread(costs, |c| c.bytes).0;
    println!("  {name:<8} {spread_ns:>18} {allocations:>12.2} {bytes:>8.0}");
}

fn main() {
    if env::args().nth(1).is_some_and(|it| it == "groups") {
        return groups::compare();
    }
    let rounds = match env::args().nth(1).map(|rounds| rounds.parse::<usize>()) {
        None => 7,
        Some(Ok(rounds)) if rounds > 0 => rounds,
        Some(_) => {
            eprintln!("usage: quorate-cores [ROUNDS | groups]");
            std::process::exit(2);
        }
    };
    println!(
        "per committed entry of {PAYLOAD} bytes, three cores together: median (min-max) of {rounds} rounds of {ENTRIES}"
    );
    for told in [Told::AtOnce, Told::ByNextAppend] {
        for batch in BATCHES {
            let how = match told {
                Told::AtOnce => "commit told at once: all three have applied it before the next batch",
                Told::ByNextAppend => {
                    "commit told by the next append: the leader has applied it before the next batch"
                }
            };
            println!("\nbatches of {batch}, {how}");
            println!("  {:<8} {:>18} {:>12} {:>8}", "", "ns", "allocations", "bytes");
            let mut quorate = trio::Trio::new(if told == Told::AtOnce { 0 } else { 1 });
            let mut raft_rs = raft_rs::Trio::new(told == Told::AtOnce);
            let (mut ours, mut theirs) = (Vec::new(), Vec::new());
            for round in 0..=rounds {
                let costs = (turn(&mut quorate, batch, told), turn(&mut raft_rs, batch, told));
                // Round 0 is a warm-up, so its results are discarded.
                if round > 0 {
                    ours.push(costs.0);
                    theirs.push(costs.1);
                }
            }
            row("quorate", &ours);
            row("raft-rs", &theirs);
        }
    }
}
