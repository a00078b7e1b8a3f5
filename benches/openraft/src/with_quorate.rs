//! The Quorate side of the comparison: a three-node `quorate-tokio` cluster with default settings.

use std::path::Path;
use std::time::Duration;

use quorate_tokio::{Config, Context, Files, Handle, Model, Role, Tcp, Typed, memory, spawn};

use crate::Result;
use crate::measure::{Cluster, LOOPBACK, NODES};
use crate::options::{Mode, Options};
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
            Mode::Files => start_with_files(directory).await?,
        };
        loop {
            if let Some(leader) = all.iter().find(|node| leads(node)).cloned() {
                // Wait until the leader is ready: a read returns only after it has committed an entry of its
                // own term.
                leader.read(()).await?;
                return Ok(Self { all, leader });
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn write(&self, command: Command) -> Result<u64> {
        Ok(self.leader.write(command).await?)
    }

    async fn applied(&self) -> Result<u64> {
        // Check for a failover explicitly. The callers would not notice it, because a former leader forwards
        // their writes.
        if !leads(&self.leader) {
            eprintln!("warning: Quorate's leader changed during a measurement, whose figure is thus too low");
        }
        Ok(self.leader.inspect(|store| store.applied()).await?)
    }

    async fn stop(&self) -> Result<()> {
        for node in &self.all {
            node.shutdown().await?;
        }
        Ok(())
    }
}

fn leads(node: &Node) -> bool {
    node.role().borrow().role == Role::Leader
}

fn start_in_memory() -> Result<Vec<Node>> {
    let network = memory::Network::default();
    // The in-memory network accepts any string as an address, so each node uses its id.
    let founders = NODES.map(|id| (id, id));
    let start = |id| Ok(spawn(Config::new(id, founders), memory::Disk::default(), network.bind(id))?);
    NODES.into_iter().map(start).collect()
}

async fn start_with_files(directory: &Path) -> Result<Vec<Node>> {
    let (mut founders, mut transports) = (Vec::new(), Vec::new());
    for id in NODES {
        let transport = Tcp::bind(LOOPBACK).await?;
        founders.push((id, transport.local_addr()?));
        transports.push(transport);
    }
    let start = |(id, transport): (u64, Tcp)| {
        let files = Files::open(&directory.join(id.to_string()))?;
        Ok(spawn(Config::new(id, founders.clone()), files, transport)?)
    };
    NODES.into_iter().zip(transports).map(start).collect()
}
