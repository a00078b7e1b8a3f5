//! Compares the writes of a remote client with those of the leader's own callers, and with those of etcd.
//!
//! The three nodes and the client share this process, whose processor time is counted. etcd's three nodes and its load
//! generator are processes of their own. All have 64 callers, keys of 16 bytes and values of 100, and talk to the leader.

use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use quorate_mio::ClientConfig;
use tokio::runtime::Runtime;

use crate::Result;
use crate::etcd::Etcd;
use crate::map::{self, Map};
use crate::nodes::{Spawn, report, with_leader};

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

/// `etcd` has the paths of `etcd` and of `etcdbench`, or nothing.
pub fn run<D: Spawn>(runtime: &Runtime, etcd: &[&str]) -> Result<()> {
    let etcd = if let [server, bench] = etcd { Some((Etcd::start(server)?, *bench)) } else { None };
    with_leader::<Map, D>(runtime, |leader| {
        map::fill(runtime, leader, KEYS, false)?;
        let port = TcpListener::bind("127.0.0.1:0")?;
        let config = ClientConfig::new("bench", [port.local_addr()?]);
        let client = D::connect::<Map>(runtime, config)?;
        D::serve(runtime, leader, port)?;
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            let (local, remote) = (measure(runtime, leader)?, measure(runtime, &client)?);
            rounds.push((
                local,
                remote,
                etcd.as_ref().map(|(etcd, bench)| rate_of(etcd, bench)).transpose()?,
            ));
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

fn rate_of(etcd: &Etcd, bench: &str) -> Result<f64> {
    let load = format!(
        "bench --eps {} -c {CALLERS} --conns 1 -r {KEYS} -s {SECONDS} --warm 0.2 --json",
        etcd.leader
    );
    let said = String::from_utf8(Command::new(bench).args(load.split(' ')).output()?.stdout)?;
    let rate = said.split("\"rate\":").nth(1).and_then(|it| it.split(',').next());
    Ok(rate.ok_or("etcdbench has printed no rate")?.parse()?)
}
