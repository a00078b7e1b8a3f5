//! A map from keys of 16 bytes to values of 100, and callers that overwrite it.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use quorate_handle::driver::Driver;
use quorate_mio::{CallError, Context, Model};
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;

use crate::Result;
use crate::nodes::Node;

/// Only one of the two maps is used. A type for each would compile the node twice.
#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Map {
    pub plain: BTreeMap<String, String>,
    persistent: imbl::OrdMap<Arc<str>, Arc<str>>,
    is_persistent: bool,
}

#[derive(Serialize, Deserialize)]
pub enum Command {
    Put(String, String),
    /// Adds these keys without a long log, which would add to the memory at rest.
    Fill {
        keys: Range<u64>,
        is_persistent: bool,
    },
}

pub fn key(number: u64) -> String {
    format!("{number:016}")
}

/// Returns the next number of a sequence that looks random, and is below `limit`.
pub fn random(state: &mut u64, limit: u64) -> u64 {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
    (*state >> 32) % limit
}

impl Map {
    fn put(&mut self, key: String, value: String) {
        if self.is_persistent {
            self.persistent.insert(key.into(), value.into());
        } else {
            self.plain.insert(key, value);
        }
    }

    pub fn content_hash(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (&self.plain, &self.persistent).hash(&mut hasher);
        hasher.finish()
    }
}

impl Model for Map {
    type Command = Command;
    type Query = String;
    type Reply = Option<String>;

    fn apply(&mut self, _: Context, command: Command) -> Option<String> {
        match command {
            Command::Put(key, value) => self.put(key, value),
            Command::Fill { keys, is_persistent } => {
                self.is_persistent = is_persistent;
                keys.for_each(|number| self.put(key(number), "v".repeat(100)));
            }
        }
        None
    }

    fn query(&self, _: Context, key: String) -> Option<String> {
        self.plain.get(&key).cloned()
    }
}

pub fn fill<D: Driver>(runtime: &Runtime, node: &Node<Map, D>, len: u64, is_persistent: bool) -> Result<()> {
    for first in (0..len).step_by(10_000) {
        runtime
            .block_on(node.write(Command::Fill { keys: first..len.min(first + 10_000), is_persistent }))?;
    }
    Ok(())
}

/// A node or a remote client.
pub trait Writer: Clone + Send + Sync + 'static {
    fn put(&self, command: Command) -> impl Future<Output = Written> + Send;
}

type Written = std::result::Result<Option<String>, CallError>;

impl<D: Driver> Writer for Node<Map, D> {
    fn put(&self, command: Command) -> impl Future<Output = Written> + Send {
        self.write(command)
    }
}

impl Writer for quorate_handle::Client<Map> {
    fn put(&self, command: Command) -> impl Future<Output = Written> + Send {
        self.write(command)
    }
}

/// Lets `callers` tasks overwrite random keys below `len` while `work` runs. Returns their rate and their longest call.
pub fn overwrite(
    runtime: &Runtime,
    node: &impl Writer,
    (callers, len): (u64, u64),
    work: impl FnOnce() -> Result<()>,
) -> Result<(f64, Duration)> {
    let (is_over, began) = (Arc::new(AtomicBool::new(false)), Instant::now());
    let call = |mut seed: u64| {
        let (node, is_over) = (node.clone(), Arc::clone(&is_over));
        runtime.spawn(async move {
            let (mut count, mut longest) = (0, Duration::ZERO);
            while !is_over.load(Relaxed) {
                let (command, began) =
                    (Command::Put(key(random(&mut seed, len)), "w".repeat(100)), Instant::now());
                node.put(command).await?;
                count += 1;
                longest = longest.max(began.elapsed());
            }
            Ok::<_, CallError>((count, longest))
        })
    };
    let tasks = Vec::from_iter((0..callers).map(|number| call(number << 40)));
    let worked = work();
    is_over.store(true, Relaxed);
    let (seconds, mut count, mut longest) = (began.elapsed().as_secs_f64(), 0, Duration::ZERO);
    for task in tasks {
        let own = runtime.block_on(task)??;
        count += own.0;
        longest = longest.max(own.1);
    }
    worked.map(|()| (f64::from(count) / seconds, longest))
}
