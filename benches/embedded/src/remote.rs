//! Compares the writes of a remote client with those of the leader's own callers, and with those of etcd.
//!
//! The three nodes and the client share this process, whose processor time is counted. etcd's three nodes and its load
//! generator are processes of their own. All have 64 callers, keys of 16 bytes and values of 100, and talk to the leader.

use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{fs, thread};

use quorate_mio::ClientConfig;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::Result;
use crate::map::{self, Map};
use crate::nodes::{Spawn, with_leader};

const CALLERS: u64 = 64;
const KEYS: u64 = 100_000;
const ROUNDS: usize = 7;
const SECONDS: u64 = 2;

/// Returns the processor time of this process in seconds. Only Linux tells it.
fn processor_time() -> f64 {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    fields.skip(11).take(2).filter_map(|it| it.parse::<f64>().ok()).sum::<f64>() / 100.0
}

/// Returns the rate of `write`, and its microseconds of processor time.
fn measure(runtime: &Runtime, writer: &impl map::Writer) -> Result<[f64; 2]> {
    let before = processor_time();
    let wait = || {
        thread::sleep(Duration::from_secs(SECONDS));
        Ok(())
    };
    let (rate, _) = map::overwrite(runtime, writer, (CALLERS, KEYS), wait)?;
    Ok([rate, (processor_time() - before) * 1e6 / (rate * SECONDS as f64)])
}

fn report(name: &str, digits: usize, mut values: Vec<f64>) {
    values.sort_by(f64::total_cmp);
    if let [least, .., most] = values[..] {
        println!("{name}: {:.digits$} ({least:.digits$}–{most:.digits$})", values[values.len() / 2]);
    }
}

/// `etcd` has the paths of `etcd` and of `etcdbench`, or nothing.
pub fn run<D: Spawn>(runtime: &Runtime, etcd: &[&str]) -> Result<()> {
    let etcd = if let [server, bench] = etcd { Some(Etcd::start(server, bench)?) } else { None };
    with_leader::<Map, D>(runtime, |leader| {
        map::fill(runtime, leader, KEYS, false)?;
        let port = TcpListener::bind("127.0.0.1:0")?;
        let config = ClientConfig::new("bench", [port.local_addr()?]);
        let client = D::serve_and_connect(runtime, leader, port, config)?;
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            let (local, remote) = (measure(runtime, leader)?, measure(runtime, &client)?);
            rounds.push((local, remote, etcd.as_ref().map(Etcd::measure).transpose()?));
        }
        report("local writes a second", 0, rounds.iter().map(|it| it.0[0]).collect());
        report("remote writes a second", 0, rounds.iter().map(|it| it.1[0]).collect());
        report("µs of processor time, local", 1, rounds.iter().map(|it| it.0[1]).collect());
        report("µs of processor time, remote", 1, rounds.iter().map(|it| it.1[1]).collect());
        report("processor time, remote ÷ local", 2, rounds.iter().map(|it| it.1[1] / it.0[1]).collect());
        report("etcd's writes a second", 0, rounds.iter().filter_map(|it| it.2).collect());
        report("remote writes ÷ etcd's", 1, rounds.iter().filter_map(|it| Some(it.1[0] / it.2?)).collect());
        Ok(())
    })
}

struct Etcd {
    processes: Vec<Child>,
    /// The addresses for clients.
    addresses: Vec<String>,
    bench: String,
    root: TempDir,
}

impl Etcd {
    fn start(server: &str, bench: &str) -> Result<Self> {
        let ports = (0..6).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<std::io::Result<Vec<_>>>()?;
        let mut addresses =
            ports.iter().map(|it| Ok(it.local_addr()?.to_string())).collect::<Result<Vec<_>>>()?;
        drop(ports);
        let peers = Vec::from_iter(addresses.drain(3..).map(|it| format!("http://{it}")));
        let cluster =
            Vec::from_iter(peers.iter().enumerate().map(|(at, url)| format!("n{at}={url}"))).join(",");
        let mut etcd = Self { processes: Vec::new(), addresses, bench: bench.into(), root: TempDir::new()? };
        for (at, peer) in peers.iter().enumerate() {
            let (name, client) = (format!("n{at}"), format!("http://{}", etcd.addresses[at]));
            let mut command = Command::new(server);
            command.args(["--name", &name, "--initial-cluster", &cluster, "--log-level", "error"]);
            command.args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]);
            command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
            command.arg("--data-dir").arg(etcd.root.path().join(name));
            etcd.processes.push(command.stderr(Stdio::null()).spawn()?);
        }
        thread::sleep(Duration::from_secs(5));
        // The fastest address is the leader's.
        let rates = etcd.addresses.iter().map(|it| etcd.rate_at(it)).collect::<Result<Vec<_>>>()?;
        let leader = (0..3).max_by(|a, b| rates[*a].total_cmp(&rates[*b])).unwrap_or(0);
        etcd.addresses.swap(0, leader);
        Ok(etcd)
    }

    fn measure(&self) -> Result<f64> {
        self.rate_at(&self.addresses[0])
    }

    fn rate_at(&self, address: &str) -> Result<f64> {
        let load =
            format!("bench --eps {address} -c {CALLERS} --conns 1 -r {KEYS} -s {SECONDS} --warm 0.2 --json");
        let said = String::from_utf8(Command::new(&self.bench).args(load.split(' ')).output()?.stdout)?;
        let rate = said.split("\"rate\":").nth(1).and_then(|it| it.split(',').next());
        Ok(rate.ok_or("etcdbench has printed no rate")?.parse()?)
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}
