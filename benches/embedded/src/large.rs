//! Measures a large state, with a process for each node so that the memory is the node's own.
//!
//! The leader saves a snapshot while 256 callers overwrite random keys. Then one node restarts, and a new node joins. In
//! the end all nodes must have the same state.

use std::net::TcpListener;
use std::thread;
use std::time::{Duration, Instant};

use quorate_mio::{Config, Files};
use tokio::runtime::Runtime;

use crate::Result;
use crate::map::{Map, fill, overwrite};
use crate::nodes::{Node, Spawn, leadership, peak_mib, reset_peak};
use crate::process::{Process, free_addresses, take_orders, thread_time};

/// Runs the node `id`, which obeys the lines of its input. The node with the last of the `addresses` joins as a learner.
pub fn serve<D: Spawn>(runtime: &Runtime, id: u64, directory: &str, addresses: &[&str]) -> Result<()> {
    let founders = &addresses[..addresses.len() - 1];
    let mut config = if id as usize <= founders.len() {
        Config::cluster("bench", id, (1..).zip(founders))
    } else {
        Config::cluster("bench", id, (1..).zip(addresses)).learner()
    };
    // A call waits for the restart, and for the copy of the state.
    config.call_timeout = Duration::from_secs(600);
    let port = TcpListener::bind(addresses[id as usize - 1])?;
    let node = D::spawn::<Map>(runtime, config, Files::open(directory.as_ref())?, port)?;
    take_orders(|words| obey(runtime, &node, words))?;
    Ok(runtime.block_on(node.shutdown())?)
}

fn obey<D: Spawn>(runtime: &Runtime, node: &Node<Map, D>, words: &[&str]) -> Result<Vec<u64>> {
    Ok(match *words {
        ["leadership"] => leadership(runtime, node).map(<[u64; 2]>::from)?.into(),
        ["fill", len, is_persistent] => {
            fill(runtime, node, len.parse()?, is_persistent.parse()?)?;
            Vec::new()
        }
        ["rest"] => {
            // The slow commands of the fill make a snapshot due. If that began later, the measured one would wait for it.
            leadership(runtime, node)?;
            runtime.block_on(node.snapshot())?;
            Vec::new()
        }
        ["snapshot", len] => {
            let (resting, mut saving, mut working) = (reset_peak(), Duration::ZERO, 0);
            let (rate, longest) = overwrite(runtime, node, (256, len.parse()?), || {
                thread::sleep(Duration::from_millis(100));
                let (began, worked) = (Instant::now(), thread_time("snapshots"));
                runtime.block_on(node.snapshot())?;
                saving = began.elapsed();
                working = ((thread_time("snapshots") - worked) * 1e3) as u64;
                Ok(())
            })?;
            vec![
                resting,
                peak_mib(),
                saving.as_millis() as u64,
                working,
                longest.as_millis() as u64,
                rate as u64,
            ]
        }
        ["peak"] => vec![peak_mib()],
        ["hash"] => vec![runtime.block_on(node.inspect(|map| map.content_hash()))?],
        _ => return Err("unknown order".into()),
    })
}

pub fn run<D: Spawn>(is_persistent: bool, len: u64, count: usize) -> Result<()> {
    let addresses = free_addresses(count + 1)?;
    let root = tempfile::tempdir()?;
    let start = |id| Process::start::<D>("node", id, root.path(), &addresses);
    let mut nodes = (1..=count).map(start).collect::<Result<Vec<_>>>()?;
    let [term, leader] = nodes[0].ask("leadership")?;
    let leader = leader as usize - 1;
    let [] = nodes[leader].ask(&format!("fill {len} {is_persistent}"))?;
    for node in &mut nodes {
        let [] = node.ask("rest")?;
    }

    let [resting, peak, saving, working, longest, rate] = nodes[leader].ask(&format!("snapshot {len}"))?;
    let ratio = |peak: u64| peak as f64 / resting as f64;
    println!("at rest: {resting} MiB, or {} bytes for each entry", (resting << 20) / len);
    println!(
        "snapshot: {saving} ms, peak {:.2} times that; {rate} writes a second, longest call {longest} ms",
        ratio(peak)
    );
    println!("processor time of the snapshot's thread: {working} ms");

    let follower = (leader + 1) % count;
    nodes[follower].stop()?;
    let began = Instant::now();
    nodes[follower] = start(follower + 1)?;
    let [_, _] = nodes[follower].ask("leadership")?;
    let (time, [peak]) = (began.elapsed().as_millis(), nodes[follower].ask("peak")?);
    println!("restart: {time} ms, peak {:.2} times that", ratio(peak));

    let (began, mut new) = (Instant::now(), start(count + 1)?);
    let [last_term, _] = new.ask("leadership")?;
    let (time, [peak]) = (began.elapsed().as_millis(), new.ask("peak")?);
    println!("new node: {time} ms, peak {:.2} times that", ratio(peak));

    // A sole voter elects itself when it restarts.
    println!("new terms: {}", last_term - term - u64::from(count == 1));
    let expected: [u64; 1] = new.ask("hash")?;
    for node in &mut nodes {
        (node.ask("hash")? == expected).then_some(()).ok_or("the states differ")?;
    }
    Ok(())
}
