//! Measures three nodes under overload.
//!
//! `short`, `long` and `slow` write values of 100 bytes, values of 64 KiB, and commands that sleep for 5 ms. Each
//! finds the highest rate with a fixed number of calls in progress, and then offers ten times that rate. The memory is
//! that of the whole process.

use std::collections::{BTreeMap, VecDeque};
use std::task::{self, Poll, Waker};
use std::thread;
use std::time::{Duration, Instant};

use quorate_handle::driver::Driver;
use quorate_mio::{Context, Model};
use tokio::runtime::Runtime;

use crate::Result;
use crate::nodes::{self, Spawn, peak_mib, with_leader};

type Node<D> = nodes::Node<Store, D>;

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

/// Writes for some `seconds`, and waits for the rest. Returns the counts, and the rate of successes in those seconds.
///
/// One thread polls all calls once a millisecond, because a task for each refused call would take a whole processor.
fn offer<D: Driver>(node: &Node<D>, work: Work, load: Load, seconds: u64) -> (Counts, f64) {
    let (mut counts, mut calls, mut rate) = (Counts::default(), VecDeque::new(), None);
    let (began, value, cx) =
        (Instant::now(), "v".repeat(work.value_len), &mut task::Context::from_waker(Waker::noop()));
    while rate.is_none() || !calls.is_empty() {
        let now = began.elapsed();
        rate = rate.or_else(|| (now.as_secs() >= seconds).then(|| counts.done as f64 / now.as_secs_f64()));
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

fn overload<D: Driver>(leader: &Node<D>, work: Work) {
    let rates = [512, if work.sleep > 0 { 64 } else { 2048 }]
        .map(|calls| offer(leader, work, Load::InProgress(calls), 5).1);
    let highest = rates[0].max(rates[1]);
    println!("highest rate: {highest:.0} a second, in {} MiB", peak_mib());
    let (counts, rate) = offer(leader, work, Load::PerSecond(10.0 * highest), 20);
    println!(
        "ten times that: {rate:.0} a second, or {:.2}, in {} MiB; {counts:?}",
        rate / highest,
        peak_mib()
    );
}

pub fn run<D: Spawn>(runtime: &Runtime, case: &str) -> Result<()> {
    let work = match case {
        "short" => Work { keys: 10_000, value_len: 100, sleep: 0 },
        "long" => Work { keys: 100, value_len: 64 << 10, sleep: 0 },
        _ => Work { keys: 100, value_len: 100, sleep: 5 },
    };
    with_leader::<Store, D>(runtime, |leader| {
        overload(leader, work);
        Ok(())
    })
}
