//! The replicated state machine that all these tests use, and helpers for running clusters of it.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_tokio::{Config, Context, Handle, Model, Role, Typed};
use serde::{Deserialize, Serialize, Serializer};

/// A map of strings. The feature level `LEVEL` simulates an old (0) or a new (1) build of the application. The
/// `Clear` command requires level 1.
#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Store<const LEVEL: u64 = 0> {
    pub values: BTreeMap<String, String>,
    #[serde(serialize_with = "fail_if_set")]
    is_spoiled: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    doomed_at: Option<u64>,
    #[serde(skip)]
    last_index: u64,
}

fn fail_if_set<S: Serializer>(is_set: &bool, serializer: S) -> Result<S::Ok, S::Error> {
    assert!(!is_set, "it is spoiled");
    serializer.serialize_bool(false)
}

#[derive(Serialize, Deserialize)]
pub enum Command {
    Append(String, String),
    Clear,
    Panic,
    /// Makes serialization of the store panic, on the thread of every later snapshot.
    Spoil,
    /// Makes the next expiry panic.
    Doom,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub enum Reply {
    Length(usize),
    Value(Option<String>),
}

impl<const LEVEL: u64> Model for Store<LEVEL> {
    const AFTER_LOAD: Option<fn(&mut Self)> = Some(|_| {});

    type Command = Command;
    type Query = String;
    type Reply = Reply;

    const LEVEL: u64 = LEVEL;

    fn apply(&mut self, context: Context, command: Command) -> Reply {
        assert!(
            std::mem::replace(&mut self.last_index, context.index) < context.index,
            "two commands share an index"
        );
        match command {
            Command::Append(key, tail) => {
                let value = self.values.entry(key).or_default();
                value.push_str(&tail);
                return Reply::Length(value.len());
            }
            Command::Clear => self.values.clear(),
            Command::Panic => panic!("the model has a bug"),
            Command::Spoil => self.is_spoiled = true,
            Command::Doom => self.doomed_at = Some(context.unix_ms),
        }
        Reply::Length(0)
    }

    fn query(&self, _: Context, key: String) -> Reply {
        assert!(key != "panic", "the query has a bug");
        Reply::Value(self.values.get(&key).cloned())
    }

    fn next_deadline(&self) -> Option<u64> {
        self.doomed_at
    }

    fn expire(&mut self, _: Context) {
        panic!("the expiry has a bug");
    }

    fn level(command: &Command) -> u64 {
        matches!(command, Command::Clear).into()
    }
}

pub type Node<const LEVEL: u64 = 0> = Handle<Typed<Store<LEVEL>>>;

pub fn append(tail: &str) -> Command {
    Command::Append("k".into(), tail.into())
}

pub async fn value<const LEVEL: u64>(node: &Node<LEVEL>) -> String {
    match node.read("k".into()).await.unwrap() {
        Reply::Value(value) => value.unwrap_or_default(),
        other => panic!("{other:?}"),
    }
}

/// Returns test settings with small log segments and frequent snapshots. The call timeout is long enough for
/// very slow machines.
pub fn config<A: ToString>(id: u64, founders: impl IntoIterator<Item = (u64, A)>) -> Config {
    let mut config = Config::cluster("shop", id, founders);
    (config.node.segment_bytes, config.node.snapshot_log_bytes) = (64 << 10, Some(8 << 10));
    config.node.raft.trailing_bytes = 0;
    (config.call_timeout, config.seed) = (Duration::from_secs(60), Some(1));
    config
}

/// Returns the settings of node `id` for a cluster that `founders` have founded. Another node than those knows no peer,
/// and waits until it is added.
pub fn founder_or_waiting<A: ToString>(id: u64, founders: u64, address: impl Fn(u64) -> A) -> Config {
    let peers = if id <= founders { 1..=founders } else { id..=id };
    let mut config = config(id, peers.map(|id| (id, address(id))));
    config.may_found = id <= founders;
    config
}

/// Waits until one of `nodes` is the leader, and returns its index in the slice.
pub async fn leader<const LEVEL: u64>(nodes: &[Node<LEVEL>]) -> usize {
    for _ in 0..6000 {
        if let Some(position) = nodes.iter().position(|node| node.role().borrow().role == Role::Leader) {
            return position;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("no node leads");
}
