//! Runs the tests of both drivers on tokio.

#[path = "both.rs"]
#[allow(clippy::duplicate_mod)]
mod both;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime};

use quorate_tokio::{Handle, Tcp, memory, spawn, spawn_on_disk};

use crate::store;

fn tcp(port: std::net::TcpListener) -> Tcp {
    port.set_nonblocking(true).unwrap();
    tokio::net::TcpListener::from_std(port).unwrap().into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_keeps_its_timers_while_a_reader_blocks_its_worker() {
    /// The node reads its wall clock in each turn.
    static TURNS: AtomicU64 = AtomicU64::new(0);
    let mut config = store::config(1, [(1, "a")]);
    config.wall_clock = || {
        TURNS.fetch_add(1, Relaxed);
        SystemTime::now()
    };
    let port = memory::Network::default().bind("a");
    let node: store::Node = spawn(config, memory::Disk::default(), port).unwrap();
    let sees_turns = |_: &store::Store| {
        let first = TURNS.load(Relaxed);
        (0..2_000).any(|_| {
            std::thread::sleep(Duration::from_millis(10));
            TURNS.load(Relaxed) > first + 3
        })
    };
    for _ in 0..4 {
        let reader = node.reader();
        assert_eq!(tokio::spawn(async move { reader.read_with(sees_turns).await }).await.unwrap(), Ok(true));
    }
}
