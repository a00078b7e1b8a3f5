//! Measures three embedded nodes under overload and with a large state, at default settings with files and TCP.
//!
//! ```text
//! cargo run --release -p quorate-embedded-bench -- mio|tokio short|long|slow|large
//! ```
//!
//! `short`, `long` and `slow` write values of 100 bytes, values of 64 KiB, and commands that sleep for 5 ms. Each
//! finds the highest rate with a fixed number of calls in progress, and then offers ten times that rate. `large`
//! fills a model with 500 MB, and writes until every node has saved two more snapshots. The memory is that of the
//! whole process, on Linux.

use std::collections::{BTreeMap, VecDeque};
use std::net::TcpListener;
use std::task::{self, Poll, Waker};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use quorate_handle::driver::Driver;
use quorate_mio::{Config, Context, Files, Model, Typed};
use tokio::runtime::Runtime;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;
type Node<D> = quorate_handle::Handle<Typed<Store>, D>;

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Store(BTreeMap<u64, String>);

impl Model for Store {
    /// A key, its value, and the milliseconds to sleep.
    type Command = (u64, String, u64);
    type Query = ();
    type Reply = usize;

    fn apply(&mut self, _: Context, (key, value, sleep): Self::Command) -> usize {
        thread::sleep(Duration::from_millis(sleep));
        self.0.insert(key, value);
        self.0.len()
    }

    fn query(&self, _: Context, (): ()) -> usize {
        self.0.len()
    }
}

#[derive(Clone, Copy)]
struct Work {
    keys: u64,
    value_len: usize,
    sleep: u64,
}

#[derive(Clone, Copy)]
enum Load {
    InProgress(usize),
    PerSecond(f64),
}

#[derive(Debug, Default)]
struct Counts {
    offered: u64,
    done: u64,
    refused_at_once: u64,
    refused_later: u64,
    undetermined: u64,
    longest: Duration,
}

/// Writes until `is_over`, and waits for the rest. Returns the counts, and the rate of successes until `is_over`.
///
/// One thread polls all calls once a millisecond, because a task for each refused call would take a whole processor.
fn offer<D: Driver>(
    node: &Node<D>,
    work: Work,
    load: Load,
    mut is_over: impl FnMut(&Counts, Duration) -> bool,
) -> (Counts, f64) {
    let (mut counts, mut calls, mut rate) = (Counts::default(), VecDeque::new(), None);
    let (began, value, cx) =
        (Instant::now(), "v".repeat(work.value_len), &mut task::Context::from_waker(Waker::noop()));
    while rate.is_none() || !calls.is_empty() {
        let now = began.elapsed();
        rate = rate.or_else(|| is_over(&counts, now).then(|| counts.done as f64 / now.as_secs_f64()));
        let due = match load {
            _ if rate.is_some() => 0,
            Load::InProgress(most) => (most - calls.len()) as u64,
            Load::PerSecond(rate) => (rate * now.as_secs_f64()) as u64 - counts.offered,
        };
        for _ in 0..due {
            let mut call = Box::pin(node.write((counts.offered % work.keys, value.clone(), work.sleep)));
            counts.offered += 1;
            // A refused call yields once.
            match (0..2).map(|_| call.as_mut().poll(cx)).find(Poll::is_ready) {
                Some(Poll::Ready(Ok(_))) => counts.done += 1,
                Some(_) => counts.refused_at_once += 1,
                None => calls.push_back((now, call)),
            }
        }
        thread::sleep(Duration::from_millis(1));
        while let Some((since, call)) = calls.front_mut()
            && let Poll::Ready(result) = call.as_mut().poll(cx)
        {
            match result {
                Ok(_) => counts.done += 1,
                Err(error) if error.may_have_run() => counts.undetermined += 1,
                Err(_) => counts.refused_later += 1,
            }
            counts.longest = counts.longest.max(now - *since);
            calls.pop_front();
        }
    }
    (counts, rate.unwrap_or_default())
}

fn peak_mib() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kib = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1);
    kib.and_then(|it| it.parse::<u64>().ok()).unwrap_or(0) >> 10
}

fn overload<D: Driver>(leader: &Node<D>, work: Work) {
    let rates = [512, if work.sleep > 0 { 64 } else { 2048 }]
        .map(|calls| offer(leader, work, Load::InProgress(calls), |_, time| time.as_secs() >= 5).1);
    let highest = rates[0].max(rates[1]);
    println!("highest rate: {highest:.0} a second, in {} MiB", peak_mib());
    let (counts, rate) = offer(leader, work, Load::PerSecond(10.0 * highest), |_, time| time.as_secs() >= 20);
    println!(
        "ten times that: {rate:.0} a second, or {:.2}, in {} MiB; {counts:?}",
        rate / highest,
        peak_mib()
    );
}

fn large<D: Driver>(runtime: &Runtime, nodes: &[Node<D>], leader: &Node<D>) {
    let work = Work { keys: 1_000_000, value_len: 500, sleep: 0 };
    println!("filling: {:?}", offer(leader, work, Load::InProgress(512), |it, _| it.done >= work.keys).0);
    let saved =
        |node: &Node<D>| runtime.block_on(node.status()).expect("the node runs").counters.snapshots_saved;
    let (before, mut second) = (Vec::from_iter(nodes.iter().map(saved)), 0);
    let (counts, rate) = offer(leader, work, Load::InProgress(512), |_, time| {
        let is_due = std::mem::replace(&mut second, time.as_secs()) < time.as_secs();
        is_due && nodes.iter().zip(&before).all(|(node, before)| saved(node) >= before + 2)
    });
    println!("two snapshots at each node: {rate:.0} a second, in {} MiB; {counts:?}", peak_mib());
}

fn run<D: Driver>(
    runtime: &Runtime,
    case: &str,
    spawn: impl Fn(Config, Files, TcpListener) -> Result<Node<D>>,
) -> Result<()> {
    let (root, bind) = (tempfile::tempdir()?, || TcpListener::bind("127.0.0.1:0"));
    let (ports, mut nodes) = ([bind()?, bind()?, bind()?], Vec::new());
    let addresses = ports.iter().map(TcpListener::local_addr).collect::<std::io::Result<Vec<_>>>()?;
    for (id, port) in (1u64..).zip(ports) {
        port.set_nonblocking(true)?;
        nodes.push(spawn(
            Config::new(id, (1..).zip(&addresses)),
            Files::open(&root.path().join(id.to_string()))?,
            port,
        )?);
    }
    let role = || -> Result<_> {
        runtime.block_on(nodes[0].read(()))?;
        let raft = runtime.block_on(nodes[0].status())?.raft.ok_or("no member")?;
        Ok((raft.term, &nodes[raft.leader.ok_or("no leader")?.0 as usize - 1]))
    };
    let (term, leader) = role()?;
    match case {
        "short" => overload(leader, Work { keys: 10_000, value_len: 100, sleep: 0 }),
        "long" => overload(leader, Work { keys: 100, value_len: 64 << 10, sleep: 0 }),
        "slow" => overload(leader, Work { keys: 100, value_len: 100, sleep: 5 }),
        _ => large(runtime, &nodes, leader),
    }
    println!("new terms: {}", role()?.0 - term);
    Ok(nodes.iter().try_for_each(|node| runtime.block_on(node.shutdown()))?)
}

fn main() -> Result<()> {
    // Each tokio node gets a worker, as it would have in its own process.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(3).enable_all().build()?;
    let arguments: Vec<String> = env::args().skip(1).collect();
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["mio", case @ ("short" | "long" | "slow" | "large")] => {
            run(&runtime, case, |config, files, port| {
                Ok(quorate_mio::spawn(config, files, port.into())?.as_async().clone())
            })
        }
        ["tokio", case @ ("short" | "long" | "slow" | "large")] => {
            run(&runtime, case, |config, files, port| {
                let _entered = runtime.enter();
                Ok(quorate_tokio::spawn(
                    config,
                    files,
                    quorate_tokio::Tcp::from(tokio::net::TcpListener::from_std(port)?),
                )?)
            })
        }
        _ => Err("usage: embedded mio|tokio short|long|slow|large".into()),
    }
}
