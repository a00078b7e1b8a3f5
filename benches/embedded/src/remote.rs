//! Compares the writes of a remote client with those of the leader's own callers.
//!
//! The three nodes and the client share this process, whose processor time is counted. Both sides have 64 callers,
//! keys of 16 bytes and values of 100, and talk to the leader.

use std::net::TcpListener;
use std::thread;
use std::time::Duration;

use quorate_mio::ClientConfig;
use tokio::runtime::Runtime;

use crate::Result;
use crate::map::{self, Map};
use crate::nodes::{Spawn, report, with_leader};
use crate::process::processor_time;

const CALLERS: u64 = 64;
const KEYS: u64 = 100_000;
const ROUNDS: usize = 7;
const SECONDS: u64 = 2;

/// Returns the rate of `write`, and its microseconds of processor time.
fn measure(runtime: &Runtime, writer: &impl map::Writer) -> Result<[f64; 2]> {
    let before = processor_time("self");
    let wait = || {
        thread::sleep(Duration::from_secs(SECONDS));
        Ok(())
    };
    let (rate, _) = map::overwrite(runtime, writer, (CALLERS, KEYS), wait)?;
    Ok([rate, (processor_time("self") - before) * 1e6 / (rate * SECONDS as f64)])
}

pub fn run<D: Spawn>(runtime: &Runtime) -> Result<()> {
    with_leader::<Map, D>(runtime, |leader| {
        map::fill(runtime, leader, KEYS, false)?;
        let port = TcpListener::bind("127.0.0.1:0")?;
        let config = ClientConfig::new("bench", [port.local_addr()?]);
        let client = D::connect::<Map>(runtime, config)?;
        D::serve(runtime, leader, port)?;
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            rounds.push((measure(runtime, leader)?, measure(runtime, &client)?));
        }
        report("local writes a second", 0, rounds.iter().map(|it| it.0[0]).collect());
        report("remote writes a second", 0, rounds.iter().map(|it| it.1[0]).collect());
        report("µs of processor time, local", 1, rounds.iter().map(|it| it.0[1]).collect());
        report("µs of processor time, remote", 1, rounds.iter().map(|it| it.1[1]).collect());
        report("processor time, remote ÷ local", 2, rounds.iter().map(|it| it.1[1] / it.0[1]).collect());
        Ok(())
    })
}
