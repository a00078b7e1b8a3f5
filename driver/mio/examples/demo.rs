//! A key-value store on three nodes, with real files and sockets. Its leader stops while clients write, and no
//! write is lost or doubled. Run it with `cargo run -p quorate-mio --example demo`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::mpsc::{Sender, channel};
use std::thread;

use quorate_mio::{Config, Context, Files, Handle, Model, Role, Tcp, Typed, spawn};
use serde::{Deserialize, Serialize};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Store(BTreeMap<String, String>);

#[derive(Serialize, Deserialize)]
enum Command {
    Put(String, String),
    Append(String, String),
}

#[derive(Serialize, Deserialize)]
struct Get(String);

impl Model for Store {
    type Command = Command;
    type Query = Get;
    type Reply = Option<String>;

    fn apply(&mut self, _: Context, command: Command) -> Option<String> {
        match command {
            Command::Put(key, value) => self.0.insert(key, value),
            Command::Append(key, tail) => {
                self.0.entry(key).or_default().push_str(&tail);
                None
            }
        }
    }

    fn query(&self, _: Context, Get(key): Get) -> Option<String> {
        self.0.get(&key).cloned()
    }
}

type Node = Handle<Typed<Store>>;
type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const CLIENTS: usize = 8;
const APPENDS_PER_CLIENT: usize = 50;
const APPENDS: usize = CLIENTS * APPENDS_PER_CLIENT;

fn main() -> Result<()> {
    let data = tempfile::Builder::new().prefix("quorate-demo-").tempdir()?;
    let mut peers = BTreeMap::new();
    let mut ports = Vec::new();
    for id in 1..=3 {
        let tcp = Tcp::bind("127.0.0.1:0")?;
        peers.insert(id, tcp.local_addr()?);
        ports.push((id, tcp));
    }
    let mut nodes = Vec::new();
    for (id, tcp) in ports {
        nodes.push(start(Config::cluster("demo", id, peers.clone()), data.path(), tcp)?);
    }

    nodes[0].write(Command::Put("greeting".into(), "hello".into()))?;
    nodes[1].write(Command::Append("greeting".into(), ", world".into()))?;
    let greeting = nodes[2].read(Get("greeting".into()))?.ok_or("the greeting is lost")?;
    println!("\nPut at node 1, Append at node 2, Get at node 3: {greeting:?}\n");

    let leader = nodes.remove(find_leader(&nodes)?);
    append_while_stopping(&leader, &nodes)?;
    println!("Node {} leads now, and all appends are acknowledged.\n", nodes[find_leader(&nodes)?].id());

    let config = Config::cluster("demo", leader.id().0, peers.clone());
    nodes.push(start(config, data.path(), Tcp::bind(peers[&leader.id().0])?)?);
    for node in &nodes {
        count_appends(node)?;
    }

    for node in &nodes {
        node.shutdown()?;
    }
    data.close()?;
    println!("\nAll nodes have stopped, and their files are removed.");
    Ok(())
}

fn start(config: Config, data: &Path, tcp: Tcp) -> Result<Node> {
    let id = config.node.raft.id;
    let directory = data.join(id.to_string());
    println!("Node {id} starts at {}, with its files in {}.", tcp.local_addr()?, directory.display());
    Ok(spawn(config, Files::open(&directory)?, tcp)?)
}

/// Returns the position of the leader among `nodes`.
fn find_leader(nodes: &[Node]) -> Result<usize> {
    loop {
        // A read waits until there is a leader, and fails after ten seconds.
        nodes[0].read(Get("greeting".into()))?;
        if let Some(position) = nodes.iter().position(|node| node.role().role == Role::Leader) {
            return Ok(position);
        }
    }
}

/// Lets clients append through the `followers`, and stops the `leader` when they have done a quarter of their work.
fn append_while_stopping(leader: &Node, followers: &[Node]) -> Result<()> {
    println!("{CLIENTS} clients append the numbers from 0 to {} to one key.", APPENDS - 1);
    let (progress, acknowledgements) = channel();
    let mut clients = Vec::new();
    for client in 0..CLIENTS {
        let node = followers[client % followers.len()].clone();
        let progress = progress.clone();
        clients.push(thread::spawn(move || append(&node, client * APPENDS_PER_CLIENT, &progress)));
    }
    drop(progress);

    let done = acknowledgements.iter().take(APPENDS / 4).count();
    println!("After {done} appends the leader, node {}, stops.", leader.id());
    leader.shutdown()?;
    for client in clients {
        client.join().expect("a client does not panic")?;
    }
    Ok(())
}

/// A client needs no retries. Its node sends a write again to the next leader, which runs it only if it has not run.
fn append(node: &Node, first: usize, progress: &Sender<()>) -> Result<()> {
    for number in first..first + APPENDS_PER_CLIENT {
        node.write(Command::Append("numbers".into(), format!("{number} ")))?;
        progress.send(())?;
    }
    Ok(())
}

/// Checks that the node's own copy of the state has each number exactly once.
fn count_appends(node: &Node) -> Result<()> {
    let numbers = node.inspect(|store| store.0.get("numbers").cloned())?.unwrap_or_default();
    let mut counts = [0; APPENDS];
    for number in numbers.split_whitespace() {
        counts[number.parse::<usize>()?] += 1;
    }
    let total: usize = counts.iter().sum();
    let lost = counts.iter().filter(|count| **count == 0).count();
    let doubled = counts.iter().filter(|count| **count > 1).count();
    println!("Node {} has {total} appends: {lost} lost, {doubled} doubled.", node.id());
    if lost + doubled > 0 {
        return Err("not every append has run exactly once".into());
    }
    Ok(())
}
