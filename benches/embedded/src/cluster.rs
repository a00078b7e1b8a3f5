//! A cluster of processes that serve remote clients at their doors.

use std::net::TcpListener;

use quorate_mio::{ClientConfig, Config, Files, Model};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::Result;
use crate::nodes::{Spawn, leadership, peak_mib};
use crate::process::{Process, free_addresses, take_orders};

/// Runs the node `id`. The first half of the `addresses` are those of the peers, and the second half those of their doors.
pub fn serve<M: Model, D: Spawn>(
    runtime: &Runtime,
    id: usize,
    directory: &str,
    addresses: &[&str],
) -> Result<()> {
    let (peers, doors) = addresses.split_at(addresses.len() / 2);
    let (config, files) =
        (Config::cluster("bench", id as u64, (1..).zip(peers)), Files::open(directory.as_ref())?);
    let node = D::spawn::<M>(runtime, config, files, TcpListener::bind(peers[id - 1])?)?;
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
    state: &'static str,
    addresses: Vec<String>,
    root: TempDir,
}

impl Cluster {
    /// `state` is `tally` or `kv`.
    pub fn start<D: Spawn>(state: &'static str, count: usize) -> Result<Self> {
        let nodes = Vec::from_iter((0..count).map(|_| None));
        let mut cluster =
            Self { nodes, leader: 0, state, addresses: free_addresses(2 * count)?, root: TempDir::new()? };
        cluster.start_missing::<D>()?;
        Ok(cluster)
    }

    /// Starts the nodes that have no process, and waits until all have caught up.
    pub fn start_missing<D: Spawn>(&mut self) -> Result<()> {
        for (id, node) in (1..).zip(&mut self.nodes).filter(|it| it.1.is_none()) {
            *node = Some(Process::start::<D>(self.state, id, self.root.path(), &self.addresses)?);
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
