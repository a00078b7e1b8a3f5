//! Starts nodes on either driver, and reads the memory of the process.

use std::fs;
use std::net::TcpListener;

use quorate_handle::driver::Driver;
use quorate_handle::{Client, Handle};
use quorate_mio::{Access, ClientConfig, Config, Files, Model, Threads as Mio, Typed};
use quorate_tokio::Tokio;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::Result;

pub type Node<M, D> = Handle<Typed<M>, D>;

pub trait Spawn: Driver + Sized {
    /// The driver's name on the command line.
    const NAME: &str;

    fn spawn<M: Model>(
        runtime: &Runtime,
        config: Config,
        files: Files,
        port: TcpListener,
    ) -> Result<Node<M, Self>>;

    /// Lets `node` serve anyone at `port`.
    fn serve<M: Model>(runtime: &Runtime, node: &Node<M, Self>, port: TcpListener) -> Result<()>;

    fn connect<M: Model>(runtime: &Runtime, config: ClientConfig) -> Result<Client<M>>;
}

impl Spawn for Mio {
    const NAME: &str = "mio";

    fn spawn<M: Model>(
        _: &Runtime,
        config: Config,
        files: Files,
        port: TcpListener,
    ) -> Result<Node<M, Self>> {
        Ok(quorate_mio::spawn(config, files, port.into())?.as_async().clone())
    }

    fn serve<M: Model>(_: &Runtime, node: &Node<M, Self>, port: TcpListener) -> Result<()> {
        Ok(quorate_mio::serve(&node.clone().into(), port.into(), Access::anyone())?)
    }

    fn connect<M: Model>(_: &Runtime, config: ClientConfig) -> Result<Client<M>> {
        Ok(quorate_mio::connect(config)?.as_async().clone())
    }
}

impl Spawn for Tokio {
    const NAME: &str = "tokio";

    fn spawn<M: Model>(
        runtime: &Runtime,
        config: Config,
        files: Files,
        port: TcpListener,
    ) -> Result<Node<M, Self>> {
        let _entered = runtime.enter();
        port.set_nonblocking(true)?;
        let tcp = quorate_tokio::Tcp::from(tokio::net::TcpListener::from_std(port)?);
        Ok(quorate_tokio::spawn(config, files, tcp)?)
    }

    fn serve<M: Model>(runtime: &Runtime, node: &Node<M, Self>, port: TcpListener) -> Result<()> {
        let _entered = runtime.enter();
        port.set_nonblocking(true)?;
        let tcp = quorate_tokio::Tcp::from(tokio::net::TcpListener::from_std(port)?);
        Ok(quorate_tokio::serve(node, tcp, Access::anyone())?)
    }

    fn connect<M: Model>(runtime: &Runtime, config: ClientConfig) -> Result<Client<M>> {
        let _entered = runtime.enter();
        Ok(quorate_tokio::connect(config)?)
    }
}

/// Returns the current term, and the id of the leader, as `node` sees them after a barrier.
pub fn leadership<M: Model, D: Driver>(runtime: &Runtime, node: &Node<M, D>) -> Result<(u64, u64)> {
    runtime.block_on(node.inspect(|_| ()))?;
    let raft = runtime.block_on(node.status())?.raft.ok_or("no member")?;
    Ok((raft.term, raft.leader.ok_or("no leader")?.0))
}

/// Like [`with_nodes`], for `work` that needs only the leader.
pub fn with_leader<M: Model, D: Spawn>(
    runtime: &Runtime,
    work: impl FnOnce(&Node<M, D>) -> Result<()>,
) -> Result<()> {
    with_nodes(runtime, |leader, _| work(leader))
}

/// Starts three nodes in this process, and calls `work` with their leader and a follower. Prints the number of elections
/// meanwhile.
pub fn with_nodes<M: Model, D: Spawn>(
    runtime: &Runtime,
    work: impl FnOnce(&Node<M, D>, &Node<M, D>) -> Result<()>,
) -> Result<()> {
    let (root, bind) = (TempDir::new()?, || TcpListener::bind("127.0.0.1:0"));
    let (ports, mut nodes) = ([bind()?, bind()?, bind()?], Vec::new());
    let addresses = ports.iter().map(TcpListener::local_addr).collect::<std::io::Result<Vec<_>>>()?;
    for (id, port) in (1u64..).zip(ports) {
        let files = Files::open(&root.path().join(id.to_string()))?;
        nodes.push(D::spawn(runtime, Config::cluster("bench", id, (1..).zip(&addresses)), files, port)?);
    }
    let (term, leader) = leadership(runtime, &nodes[0])?;
    work(&nodes[leader as usize - 1], &nodes[leader as usize % 3])?;
    println!("new terms: {}", leadership(runtime, &nodes[0])?.0 - term);
    Ok(nodes.iter().try_for_each(|node| runtime.block_on(node.shutdown()))?)
}

fn kib(field: &str) -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    status
        .split_whitespace()
        .skip_while(|word| *word != field)
        .nth(1)
        .and_then(|it| it.parse().ok())
        .unwrap_or(0)
}

pub fn peak_mib() -> u64 {
    kib("VmHWM:") >> 10
}

/// Returns the memory in use, from which the next peak counts.
pub fn reset_peak() -> u64 {
    // Other systems have no such file, and report no memory.
    let _ = fs::write("/proc/self/clear_refs", "5");
    kib("VmRSS:") >> 10
}

/// Returns the median and the range of `values`, or nothing if there are fewer than two.
pub fn summary(digits: usize, mut values: Vec<f64>) -> String {
    values.sort_by(f64::total_cmp);
    let [least, .., most] = values[..] else { return String::new() };
    format!("{:.digits$} ({least:.digits$}–{most:.digits$})", values[values.len() / 2])
}

pub fn report(name: &str, digits: usize, values: Vec<f64>) {
    if values.len() > 1 {
        println!("{name}: {}", summary(digits, values));
    }
}
