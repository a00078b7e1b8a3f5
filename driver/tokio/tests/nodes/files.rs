//! Tests of nodes that store their data in real directories: restarts, directory mix-ups and snapshot failures.

use std::path::Path;

use quorate_core::node::Fault;
use quorate_tokio::{Failure, Files, Tcp, memory, spawn};

use crate::store::{Command, Node, append, config, value};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_restarts_immediately_after_shutdown_and_catches_up() {
    let root = tempfile::tempdir().unwrap();
    let mut transports = Vec::new();
    for _ in 0..3 {
        transports.push(Tcp::bind("127.0.0.1:0").await.unwrap());
    }
    let addresses: Vec<_> = transports.iter().map(|it| it.local_addr().unwrap()).collect();
    let start = |id: u64, transport: Tcp| -> Node {
        let files = Files::open(&root.path().join(id.to_string())).unwrap();
        spawn(config(id, (1..).zip(&addresses)), files, transport).unwrap()
    };
    let nodes: Vec<_> = (1..).zip(transports).map(|(id, transport)| start(id, transport)).collect();
    nodes[2].write(append("a")).await.unwrap();
    assert!(Files::open(&root.path().join("3")).is_err(), "a running node locks its directory");

    nodes[2].shutdown().await.unwrap();
    // Restart node 3 on a new port, because another test may have taken its old port. That works because node 3
    // is the side that opens its connections.
    let transport = Tcp::bind("127.0.0.1:0").await.unwrap();
    drop(Files::open(&root.path().join("3")).unwrap());
    for _ in 0..20 {
        nodes[0].write(append(&"b".repeat(100_000))).await.unwrap();
    }
    let again = start(3, transport);
    assert_eq!(value(&again).await.len(), 2_000_001);
    for node in [&nodes[0], &nodes[1], &again] {
        node.shutdown().await.unwrap();
    }
}

fn alone(id: u64, directory: &Path) -> Node {
    spawn(config(id, [(id, "a")]), Files::open(directory).unwrap(), memory::Network::default().bind("a"))
        .unwrap()
}

#[tokio::test]
async fn node_halts_when_started_on_another_nodes_directory() {
    let directory = tempfile::tempdir().unwrap();
    let first = alone(1, directory.path());
    first.write(append("a")).await.unwrap();
    first.shutdown().await.unwrap();

    let second = alone(2, directory.path());
    assert!(!second.write(append("b")).await.unwrap_err().may_have_run());
    assert!(matches!(second.shutdown().await, Err(Failure::Halted(Fault::Directory(_)))));
    assert_eq!(value(&alone(1, directory.path())).await, "a");
}

#[tokio::test]
async fn a_panic_while_a_snapshot_is_written_is_reported_with_its_message() {
    let directory = tempfile::tempdir().unwrap();
    let node = alone(1, directory.path());
    node.write(Command::Spoil).await.unwrap();
    // Ignore the result: this write triggers the snapshot that panics, so the node may stop before it replies.
    let _ = node.write(append(&"a".repeat(20_000))).await;
    let Err(Failure::Panicked(message)) = node.ended().await else { panic!("it has not panicked") };
    assert!(message.contains("it is spoiled"), "{message}");
}
