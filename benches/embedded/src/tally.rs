//! A counter for each client, and a cluster of processes that serves those counters at its doors.

use std::collections::{BTreeMap, HashMap};
use std::net::TcpListener;

use quorate_mio::{ClientConfig, Config, Files, calls};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::Result;
use crate::nodes::{Spawn, leadership, peak_mib};
use crate::process::{Process, free_addresses, take_orders};

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Tally(BTreeMap<u32, u64>);

/// The content of a large command. A `HashMap` beside it makes each node check the command closely.
#[derive(Serialize, Deserialize)]
pub enum Load {
    Numbers(Vec<u8>),
    Text(String),
    Texts(Vec<String>),
    Table(HashMap<String, u32>),
    Records(Vec<Record>),
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Record {
    pub id: u32,
    pub name: String,
}

#[calls]
impl Tally {
    pub fn add(&mut self, counter: u32) -> u64 {
        let count = self.0.entry(counter).or_default();
        *count += 1;
        *count
    }

    pub fn upload(&mut self, _labels: HashMap<String, serde_json::Value>, _load: Load) -> u64 {
        self.add(0)
    }

    pub fn count(&self, counter: u32) -> u64 {
        self.0.get(&counter).copied().unwrap_or(0)
    }
}

/// Runs the node `id`. The first half of the `addresses` are those of the peers, and the second half those of their doors.
pub fn serve<D: Spawn>(runtime: &Runtime, id: usize, directory: &str, addresses: &[&str]) -> Result<()> {
    let (peers, doors) = addresses.split_at(addresses.len() / 2);
    let (config, files) =
        (Config::cluster("bench", id as u64, (1..).zip(peers)), Files::open(directory.as_ref())?);
    let node = D::spawn::<Tally>(runtime, config, files, TcpListener::bind(peers[id - 1])?)?;
    D::serve(runtime, &node, quorate_tls::internal::port::open([doors[id - 1].parse()?])?)?;
    take_orders(|words| match words {
        ["leadership"] => Ok(<[u64; 2]>::from(leadership(runtime, &node)?).into()),
        ["peak"] => Ok(vec![peak_mib()]),
        _ => Err("unknown order".into()),
    })
}

pub struct Cluster {
    pub nodes: Vec<Option<Process>>,
    pub leader: usize,
    addresses: Vec<String>,
    root: TempDir,
}

impl Cluster {
    pub fn start<D: Spawn>(count: usize) -> Result<Self> {
        let nodes = Vec::from_iter((0..count).map(|_| None));
        let mut cluster =
            Self { nodes, leader: 0, addresses: free_addresses(2 * count)?, root: TempDir::new()? };
        cluster.start_missing::<D>()?;
        Ok(cluster)
    }

    /// Starts the nodes that have no process, and waits until all have caught up.
    pub fn start_missing<D: Spawn>(&mut self) -> Result<()> {
        for (id, node) in (1..).zip(&mut self.nodes).filter(|it| it.1.is_none()) {
            *node = Some(Process::start::<D>("tally", id, self.root.path(), &self.addresses)?);
        }
        for node in self.nodes.iter_mut().flatten() {
            let [_, leader] = node.ask("leadership")?;
            self.leader = leader as usize - 1;
        }
        Ok(())
    }

    /// Returns the settings of a client that tries the doors from `first` on.
    pub fn client(&self, first: usize) -> ClientConfig {
        let doors = &self.addresses[self.nodes.len()..];
        ClientConfig::new("bench", doors.iter().cycle().skip(first % doors.len()).take(doors.len()))
    }
}
