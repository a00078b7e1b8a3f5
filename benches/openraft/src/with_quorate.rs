//! The Quorate side of the comparison: a three-node `quorate-tokio` cluster with default settings.

use std::path::Path;
use std::time::Duration;

use quorate_databases::sqlite::Sqlite;
use quorate_tokio::quorate_core::replica::StateMachine;
use quorate_tokio::{
    Config, Context, Files, Handle, Model, OnDisk, Role, Tcp, Typed, memory, spawn, spawn_on_disk,
};

use crate::Result;
use crate::measure::{Cluster, LOOPBACK, NODES};
use crate::options::{Mode, Options};
use crate::sqlite::{COUNT, CREATE, number, sql_of, statement};
use crate::store::{Command, Store};

type Node = Handle<Typed<Store>>;

impl Model for Store {
    type Command = Command;
    type Query = ();
    type Reply = u64;

    fn apply(&mut self, _: Context, command: Command) -> u64 {
        self.execute(command)
    }

    fn query(&self, _: Context, (): ()) -> u64 {
        self.applied()
    }
}

/// The handles of the three Quorate nodes, and of the node that was elected leader.
pub struct Nodes {
    all: Vec<Node>,
    leader: Node,
}

impl Cluster for Nodes {
    async fn start(_: &Options, mode: Mode, directory: &Path) -> Result<Self> {
        let all = match mode {
            Mode::Memory => start_in_memory()?,
            _ => {
                start_with_files(directory, |config, files, transport, _| {
                    Ok(spawn(config, files, transport)?)
                })
                .await?
            }
        };
        let leader = find_leader(&all).await;
        // Wait until the leader is ready: a read returns only after it has committed an entry of its own term.
        leader.read(()).await?;
        Ok(Self { all, leader })
    }

    async fn write(&self, command: Command) -> Result<u64> {
        Ok(self.leader.write(command).await?)
    }

    async fn applied(&self) -> Result<u64> {
        warn_unless_leader(&self.leader);
        Ok(self.leader.inspect(|store| store.applied()).await?)
    }

    async fn stop(&self) -> Result<()> {
        shut_down(&self.all).await
    }
}

/// Like [`Nodes`], but each node has an SQLite database as its state.
pub struct Databases {
    all: Vec<Handle<OnDisk<Sqlite>>>,
    leader: Handle<OnDisk<Sqlite>>,
}

impl Cluster for Databases {
    async fn start(_: &Options, _: Mode, directory: &Path) -> Result<Self> {
        let all = start_with_files(directory, |config, files, transport, directory| {
            Ok(spawn_on_disk(
                config,
                Sqlite::open(&directory.with_extension("database"))?.into(),
                files,
                transport,
            )?)
        });
        let all = all.await?;
        let leader = find_leader(&all).await;
        leader.write(statement((CREATE.into(), Vec::new()))).await??;
        Ok(Self { all, leader })
    }

    async fn write(&self, command: Command) -> Result<u64> {
        number(self.leader.write(statement(sql_of(command))).await?)
    }

    async fn applied(&self) -> Result<u64> {
        warn_unless_leader(&self.leader);
        number(self.leader.read(statement((COUNT.into(), Vec::new()))).await?)
    }

    async fn stop(&self) -> Result<()> {
        shut_down(&self.all).await
    }
}

fn leads<S: StateMachine>(node: &Handle<S>) -> bool {
    node.role().borrow().role == Role::Leader
}

async fn find_leader<S: StateMachine>(all: &[Handle<S>]) -> Handle<S> {
    loop {
        if let Some(leader) = all.iter().find(|node| leads(node)) {
            return leader.clone();
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Reports a failover. The callers would not notice it, because a former leader forwards their writes.
fn warn_unless_leader<S: StateMachine>(node: &Handle<S>) {
    if !leads(node) {
        eprintln!("warning: Quorate's leader changed during a measurement, whose figure is thus too low");
    }
}

async fn shut_down<S: StateMachine>(all: &[Handle<S>]) -> Result<()> {
    for node in all {
        node.shutdown().await?;
    }
    Ok(())
}

fn start_in_memory() -> Result<Vec<Node>> {
    let network = memory::Network::default();
    // The in-memory network accepts any string as an address, so each node uses its id.
    let founders = NODES.map(|id| (id, id));
    let start = |id| Ok(spawn(Config::new(id, founders), memory::Disk::default(), network.bind(id))?);
    NODES.into_iter().map(start).collect()
}

/// Starts three nodes with `spawn`, whose last argument is the path of the node's directory.
async fn start_with_files<T>(
    directory: &Path,
    spawn: fn(Config, Files, Tcp, &Path) -> Result<T>,
) -> Result<Vec<T>> {
    let (mut founders, mut transports) = (Vec::new(), Vec::new());
    for id in NODES {
        let transport = Tcp::bind(LOOPBACK).await?;
        founders.push((id, transport.local_addr()?));
        transports.push(transport);
    }
    let start = |(id, transport): (u64, Tcp)| {
        let directory = directory.join(id.to_string());
        spawn(Config::new(id, founders.clone()), Files::open(&directory)?, transport, &directory)
    };
    NODES.into_iter().zip(transports).map(start).collect()
}
