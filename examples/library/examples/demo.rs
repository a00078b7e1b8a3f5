//! A key-value store in three processes, and a client in a fourth. The leader gets a `kill -9` while the client writes
//! through it, and no write is lost or doubled. Run it with `cargo run -p quorate-examples --example demo`.
//!
//! `store.rs` is the same store as a program that you start yourself.

use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Sender, channel};
use std::{env, thread};

use quorate::mio::{Access, Client, ClientConfig, Config, Tcp, connect, serve, start};
use quorate::{Kv, KvCalls};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const THREADS: usize = 8;
const APPENDS_PER_THREAD: usize = 50;
const APPENDS: usize = THREADS * APPENDS_PER_THREAD;

fn main() -> Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    match &arguments[..] {
        [] => run_demo(),
        [id, directory, door, peers @ ..] => run_member(id.parse()?, directory, door, peers),
        _ => Err("the demo takes no arguments".into()),
    }
}

/// Runs a member until its input ends. Answers each line of that input with the id of the leader.
fn run_member(id: u64, directory: &str, door: &str, peers: &[String]) -> Result<()> {
    let node = start::<Kv>(Config::cluster("demo", id, (1..).zip(peers)), directory)?;
    serve(&node, Tcp::bind(door)?, Access::anyone())?;
    for _ in io::stdin().lines() {
        // A read waits until there is a leader.
        node.get("greeting")?;
        println!("{}", node.role().leader.map_or(0, |leader| leader.0));
    }
    Ok(node.shutdown()?)
}

fn run_demo() -> Result<()> {
    let data = tempfile::Builder::new().prefix("quorate-demo-").tempdir()?;
    let addresses = free_addresses(6)?;
    let (peers, doors) = addresses.split_at(3);
    let mut members = Vec::new();
    for (at, door) in doors.iter().enumerate() {
        members.push(Member::start(at, data.path(), door, peers)?);
    }

    // The client begins at the leader, so that the kill takes both.
    let leader = members[0].find_leader()?;
    let order = [leader, (leader + 1) % 3, (leader + 2) % 3];
    let client = connect::<Kv>(ClientConfig::new("demo", order.map(|at| &doors[at])))?;
    client.put("greeting", "hello")?;
    println!("\nThe client puts a value, and gets {:?}.", client.get("greeting")?.unwrap_or_default());

    append_while_killing(&client, &mut members[leader])?;
    println!("Node {} leads now, and all appends are acknowledged.\n", members[order[1]].find_leader()? + 1);

    members[leader] = Member::start(leader, data.path(), &doors[leader], peers)?;
    for (at, door) in doors.iter().enumerate() {
        count_appends(at, door)?;
    }

    drop(client);
    drop(members);
    data.close()?;
    println!("\nAll nodes have stopped, and their files are removed.");
    Ok(())
}

fn free_addresses(count: usize) -> Result<Vec<String>> {
    let mut listeners = Vec::new();
    let mut addresses = Vec::new();
    for _ in 0..count {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        addresses.push(listener.local_addr()?.to_string());
        listeners.push(listener);
    }
    Ok(addresses)
}

/// The process of a member. Dropping it ends that process.
struct Member {
    id: usize,
    process: Child,
}

impl Member {
    /// Starts the member with the position `at` among the `peers`.
    fn start(at: usize, data: &Path, door: &str, peers: &[String]) -> Result<Self> {
        let id = at + 1;
        let mut command = Command::new(env::current_exe()?);
        command.arg(id.to_string()).arg(data.join(id.to_string())).arg(door).args(peers);
        let process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        println!("Node {id} starts as process {}, and serves clients at {door}.", process.id());
        Ok(Self { id, process })
    }

    /// Returns the position of the leader among the peers.
    fn find_leader(&mut self) -> Result<usize> {
        loop {
            writeln!(self.process.stdin.as_mut().ok_or("no input")?)?;
            let mut line = String::new();
            BufReader::new(self.process.stdout.as_mut().ok_or("no output")?).read_line(&mut line)?;
            if let Some(position) = line.trim().parse::<usize>()?.checked_sub(1) {
                return Ok(position);
            }
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // This closes the member's input first, at which it shuts down.
        let _ = self.process.wait();
    }
}

/// Lets several threads append, and kills the `leader` when they have done a quarter of their work.
fn append_while_killing(client: &Client<Kv>, leader: &mut Member) -> Result<()> {
    println!("{THREADS} threads append the numbers from 0 to {} to another key.", APPENDS - 1);
    let (progress, acknowledgements) = channel();
    let mut threads = Vec::new();
    for first in (0..APPENDS).step_by(APPENDS_PER_THREAD) {
        let client = client.clone();
        let progress = progress.clone();
        threads.push(thread::spawn(move || append(&client, first, &progress)));
    }
    drop(progress);

    let done = acknowledgements.iter().take(APPENDS / 4).count();
    leader.process.kill()?;
    leader.process.wait()?;
    println!("After {done} appends: kill -9 {}, the leader, node {}.", leader.process.id(), leader.id);
    for thread in threads {
        thread.join().expect("a thread does not panic")?;
    }
    Ok(())
}

/// The program needs no retries. The client sends a write again to the next node, which runs it only if it has not run.
fn append(client: &Client<Kv>, first: usize, progress: &Sender<()>) -> Result<()> {
    for number in first..first + APPENDS_PER_THREAD {
        client.append("numbers", format!("{number} "))??;
        progress.send(())?;
    }
    Ok(())
}

/// Checks that the node at `door` has each number exactly once. A node answers reads from its own copy of the state.
fn count_appends(at: usize, door: &str) -> Result<()> {
    let client = connect::<Kv>(ClientConfig::new("demo", [door]))?;
    let mut counts = [0; APPENDS];
    for number in client.get("numbers")?.unwrap_or_default().to_str()?.split_whitespace() {
        counts[number.parse::<usize>()?] += 1;
    }
    let total: usize = counts.iter().sum();
    let lost = counts.iter().filter(|count| **count == 0).count();
    let doubled = counts.iter().filter(|count| **count > 1).count();
    println!("Node {} has {total} appends: {lost} lost, {doubled} doubled.", at + 1);
    if lost + doubled > 0 {
        return Err("not every append has run exactly once".into());
    }
    Ok(())
}
