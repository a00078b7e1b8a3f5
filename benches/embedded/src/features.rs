//! Times each kind of call through each interface, with values of several sizes and shapes.
//!
//! The three nodes and the clients share this process, whose processor time is counted. The interfaces take turns within
//! each round, so compare the cells of one row. A large gap in a row, or between two rows of one value, is worth a profile.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use quorate_core::ByteString;
use quorate_handle::Client;
use quorate_mio::{ClientConfig, Context, Cursor, Feed, Freshness, Keyed, Local, Page, Watching, calls};
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use crate::Result;
use crate::map::random;
use crate::nodes::{Node, Spawn, with_nodes};
use crate::process::processor_time;
use crate::tally::Record;

const CALLERS: u32 = 48;
const ROUNDS: usize = 3;
const TURN: Duration = Duration::from_millis(250);

#[derive(Clone, Serialize, Deserialize)]
pub enum Value {
    Text(String),
    Records(Vec<Record>),
    Numbers(Vec<u8>),
    Bytes(ByteString),
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Shelf {
    values: BTreeMap<u32, Value>,
    feed: Feed<u32>,
}

#[calls]
impl Shelf {
    pub fn put(&mut self, context: Context, key: u32, value: Value) {
        self.values.insert(key, value);
        self.feed.push(context, key);
    }

    pub fn get(&self, key: u32) -> Option<Value> {
        self.values.get(&key).cloned()
    }

    pub fn cursor(&self) -> Cursor {
        self.feed.cursor()
    }

    pub fn changes(&self, after: Cursor) -> Page<u32> {
        self.feed.page(after, |_| true)
    }
}

fn values() -> [(&'static str, Value); 5] {
    let mut seed = 1;
    let bytes = Vec::from_iter((0..9_000).map(|_| random(&mut seed, 256) as u8));
    let records = (0..120).map(|id| Record { id, name: format!("customer {id}") });
    [
        ("text, 24 B", Value::Text("t".repeat(24))),
        ("120 records", Value::Records(records.collect())),
        ("`Vec<u8>`, 9 kB", Value::Numbers(bytes.clone())),
        ("`ByteString`, 9 kB", Value::Bytes(bytes.into())),
        ("text, 150 kB", Value::Text("t".repeat(150_000))),
    ]
}

#[derive(Clone, Copy, PartialEq)]
enum Work {
    Write,
    KeyedWrite,
    /// Writes, while one `Follower` receives each change.
    FollowedWrite,
    /// Writes, while one watch of a query shows the latest state.
    WatchedWrite,
    Read,
    LocalRead,
}

const WORKS: [(&str, Work); 6] = [
    ("write", Work::Write),
    ("keyed write", Work::KeyedWrite),
    ("write, with a feed's follower", Work::FollowedWrite),
    ("write, with a watched query", Work::WatchedWrite),
    ("read", Work::Read),
    ("local read", Work::LocalRead),
];

enum Interface<D> {
    Node(Node<Shelf, D>),
    Client(Client<Shelf>),
}

/// Evaluates an expression for a node or a client, which have the same calls but no common trait object.
macro_rules! at {
    ($interface:expr, |$caller:ident| $call:expr) => {
        match $interface {
            Interface::Node($caller) => $call,
            Interface::Client($caller) => $call,
        }
    };
}

impl<D: Spawn> Interface<D> {
    async fn call(&self, work: Work, key: u32, value: &Value) -> Result<()> {
        static REQUESTS: AtomicU64 = AtomicU64::new(0);
        match work {
            Work::Write | Work::FollowedWrite | Work::WatchedWrite => {
                at!(self, |it| it.put(key, value.clone()).await?);
            }
            Work::KeyedWrite => {
                let request = REQUESTS.fetch_add(1, Relaxed).to_le_bytes();
                at!(self, |it| Keyed::new(it, request).put(key, value.clone()).await?);
            }
            Work::Read => drop(at!(self, |it| it.get(key).await?).ok_or("a value is missing")?),
            Work::LocalRead => drop(at!(self, |it| Local(it, Freshness::Any).get(key).await?)),
        }
        Ok(())
    }

    /// Follows or watches the writes until the future is dropped, if `work` asks for that.
    async fn observe(&self, work: Work) -> Result<()> {
        if work == Work::FollowedWrite {
            let start = at!(self, |it| it.cursor().await?);
            let mut changes =
                quorate_handle::Follower::new(start, |after| at!(self, |it| Watching(it).changes(after)));
            loop {
                changes.recv().await?;
            }
        } else if work == Work::WatchedWrite {
            let mut cursor = at!(self, |it| Watching(it).cursor());
            loop {
                cursor.changed().await?;
            }
        }
        Ok(())
    }

    /// Returns the calls a second, and the microseconds of processor time for each call.
    async fn measure(self: &Arc<Self>, work: Work, value: &Value) -> Result<[f64; 2]> {
        let observer = Arc::clone(self);
        let observer = tokio::spawn(async move { observer.observe(work).await });
        let (began, before, mut callers) = (Instant::now(), processor_time("self"), JoinSet::new());
        for key in 0..CALLERS {
            let (interface, value) = (Arc::clone(self), value.clone());
            callers.spawn(async move {
                let mut count = 0;
                while count == 0 || began.elapsed() < TURN {
                    interface.call(work, key, &value).await?;
                    count += 1;
                }
                Result::Ok(count)
            });
        }
        let count = f64::from(callers.join_all().await.into_iter().sum::<Result<u32>>()?);
        let figures =
            [count / began.elapsed().as_secs_f64(), (processor_time("self") - before) * 1e6 / count];
        observer.abort();
        observer.await.unwrap_or(Ok(())).map(|()| figures)
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Prints the rows whose first two cells, joined by a colon, contain `filter`.
pub fn run<D: Spawn>(runtime: &Runtime, filter: &str) -> Result<()> {
    with_nodes::<Shelf, D>(runtime, |leader, follower| {
        let door = |node| {
            let port = TcpListener::bind("127.0.0.1:0")?;
            let client = D::connect(runtime, ClientConfig::new("bench", [port.local_addr()?]))?;
            D::serve(runtime, node, port).map(|()| Interface::Client(client))
        };
        let interfaces = [
            Interface::Node(leader.clone()),
            Interface::Node(follower.clone()),
            door(leader)?,
            door(follower)?,
        ]
        .map(Arc::new);
        println!("| value | work | leader | follower | client of the leader | client of a follower |");
        println!("| --- | --- | --: | --: | --: | --: |");
        for (shape, value) in values() {
            runtime.block_on(interfaces[0].measure(Work::Write, &value))?;
            for (name, work) in WORKS.into_iter().filter(|it| format!("{shape}: {}", it.0).contains(filter)) {
                let mut cells = <[Vec<[f64; 2]>; 4]>::default();
                for _ in 0..ROUNDS {
                    for (interface, cell) in interfaces.iter().zip(&mut cells) {
                        cell.push(runtime.block_on(interface.measure(work, &value))?);
                    }
                }
                let cells = cells.map(|cell| {
                    let [rate, time] =
                        [0, 1].map(|figure| median(cell.iter().map(|it| it[figure]).collect()));
                    format!("{rate:.0}, {time:.1} µs")
                });
                println!("| {shape} | {name} | {} |", cells.join(" | "));
            }
        }
        Ok(())
    })
}
