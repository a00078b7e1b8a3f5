//! One process of a measurement. It answers each line of its input with a number.
//!
//! | layout | the process has |
//! | --- | --- |
//! | `host` | a host, and calls its groups through `Host::group` |
//! | `local` | a host, and calls its own members through `Host::local` |
//! | `clusters` | a node of each of many separate clusters |

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::groups::GroupSet;
use quorate_handle::driver::Driver;
use quorate_handle::groups::{Host, Kinds};
use quorate_handle::{Client, Config, Handle};
use quorate_mio::{CallError, Typed, UntilKnown, calls};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tracing_subscriber::filter::LevelFilter;

use crate::Result;

/// The callers of one process.
const CALLERS: usize = 85;

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Counter(u64);

#[calls]
impl Counter {
    fn add(&mut self, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }
}

enum Target<D> {
    Group(Client<Counter>),
    Node(Handle<Typed<Counter>, D>),
}

impl<D: Driver> Target<D> {
    /// Adds 1 exactly once.
    async fn add(&self) -> std::result::Result<u64, CallError> {
        loop {
            let result = match self {
                Self::Group(client) => UntilKnown(client).add(1).await,
                Self::Node(node) => UntilKnown(node).add(1).await,
            };
            match result {
                Err(error) if error.is_retryable() => eprintln!("a call is repeated: {error}"),
                result => return result,
            }
        }
    }
}

pub fn run(
    is_tokio: bool,
    layout: &str,
    (id, groups): (u64, u32),
    ports: &str,
    directory: &Path,
) -> Result<()> {
    if let Ok(level) = std::env::var("LOG_LEVEL") {
        tracing_subscriber::fmt()
            .with_max_level(level.parse::<LevelFilter>()?)
            .with_writer(io::stderr)
            .init();
    }
    // The processes share the processors, so the callers of each have one thread.
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let ports = Vec::from_iter(ports.split(','));
    let config = |name: String, ports: &[&str]| {
        let peers = (1..).zip(ports.iter().map(|it| format!("127.0.0.1:{it}")));
        Config::cluster(name, id, peers).secret("a secret that is long enough for a benchmark")
    };
    let clusters = ports
        .chunks(3)
        .zip(0..)
        .map(|(ports, at)| (config(format!("c{at}"), ports), directory.join(at.to_string())));
    let (kinds, set) = (Kinds::new().model::<Counter>("counter"), GroupSet::new("counters", groups));
    match (layout, is_tokio) {
        ("clusters", false) => {
            let nodes = clusters.map(|it| Ok(quorate_mio::start(it.0, it.1)?.as_async().clone()));
            obey(&runtime, None, nodes.map(|it: Result<_>| it.map(Target::Node)).collect::<Result<_>>()?)
        }
        ("clusters", true) => {
            let nodes =
                clusters.map(|it| Ok(Target::Node(runtime.block_on(quorate_tokio::start(it.0, it.1))?)));
            obey(&runtime, None, nodes.collect::<Result<_>>()?)
        }
        (_, false) => {
            let host = quorate_mio::groups::start(config("hosts".into(), &ports), directory, kinds)?;
            obey(&runtime, Some((host.as_async(), &set, layout == "local")), Vec::new())
        }
        (_, true) => {
            let host = runtime.block_on(quorate_tokio::groups::start(
                config("hosts".into(), &ports),
                directory,
                kinds,
            ))?;
            obey(&runtime, Some((&host, &set, layout == "local")), Vec::new())
        }
    }
}

async fn nap() {
    tokio::time::sleep(Duration::from_millis(50)).await;
}

fn obey<D: Driver>(
    runtime: &Runtime,
    host: Option<(&Host<D>, &GroupSet, bool)>,
    nodes: Vec<Target<D>>,
) -> Result<()> {
    let (sender, mut lines) = tokio::sync::mpsc::unbounded_channel();
    std::thread::spawn(move || {
        io::stdin().lines().map_while(io::Result::ok).try_for_each(|it| sender.send(it))
    });
    let mut targets = Arc::<[_]>::from(nodes);
    runtime.block_on(async {
        while let Some(line) = lines.recv().await {
            let (order, number) = line
                .split_once(' ')
                .map_or(Ok((&*line, 0)), |it| it.1.parse().map(|number| (it.0, number)))?;
            if let Some((host, set, is_local)) = host.filter(|_| number > 0 && targets.is_empty()) {
                targets = targets_at(host, set, is_local).await.into();
            }
            match (order, host) {
                ("ready", Some((host, ..))) => {
                    while !host.health().await?.is_ready() {
                        nap().await;
                    }
                }
                ("create", Some((host, set, _))) => host.create_set::<Counter>(set).await?,
                ("write", _) => write_to_all(&targets, number).await?,
                ("load", _) => {
                    println!("{}", load(&targets, Duration::from_millis(number)).await?);
                    continue;
                }
                _ => {}
            }
            println!("0");
        }
        Ok(())
    })
}

async fn targets_at<D: Driver>(host: &Host<D>, set: &GroupSet, is_local: bool) -> Vec<Target<D>> {
    let mut targets = Vec::new();
    for name in set.groups() {
        targets.push(loop {
            match if is_local {
                host.local(&name).await.map(Target::Node)
            } else {
                Some(Target::Group(host.group(&name)))
            } {
                Some(target) => break target,
                None => nap().await,
            }
        });
    }
    targets
}

/// Writes to all groups at once, and fails unless each has then had `expected` writes.
async fn write_to_all<D: Driver>(targets: &Arc<[Target<D>]>, expected: u64) -> Result<()> {
    let write = |(targets, at): (Arc<[Target<D>]>, usize)| async move { targets[at].add().await };
    let writes = JoinSet::from_iter((0..targets.len()).map(|at| write((Arc::clone(targets), at))));
    match writes.join_all().await.into_iter().find(|it| *it != Ok(expected)) {
        Some(other) => Err(format!("a group has answered {other:?} to its write number {expected}").into()),
        None => Ok(()),
    }
}

/// Lets each caller write to one group after the other for this `time`, and returns the number of writes.
async fn load<D: Driver>(targets: &Arc<[Target<D>]>, time: Duration) -> Result<usize> {
    let until = Instant::now() + time;
    let call = |(targets, first): (Arc<[Target<D>]>, usize)| async move {
        let mut count = 0;
        while Instant::now() < until {
            targets[(first + count) % targets.len()].add().await?;
            count += 1;
        }
        Result::Ok(count)
    };
    let first = |caller: usize| caller * 37 + std::process::id() as usize;
    JoinSet::from_iter((0..CALLERS).map(|it| call((Arc::clone(targets), first(it)))))
        .join_all()
        .await
        .into_iter()
        .sum()
}
