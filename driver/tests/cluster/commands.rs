//! Tests `quorate demo` and `quorate dev`, run as a new user would run them.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::process::Stdio;
use std::time::Instant;

use quorate_driver::node_info::NodeInfo;
use rustix::process::{Pid, Signal, kill_process};

use crate::support::{ELECTION_TIMEOUT, PATIENCE, command, poll, ports};

#[test]
fn demo_kills_the_leader_and_reports_no_lost_writes() {
    let _ports = ports::reserve_for_demo();
    let directory = tempfile::tempdir().unwrap();
    let output = command().arg("demo").env("TMPDIR", directory.path()).output().unwrap();
    let (said, failed) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{said}{failed}");
    for step in ["kill -9", "leads in term", "acknowledged", "caught up", "nothing is lost"] {
        assert!(said.contains(step), "{step} is not in: {said}");
    }
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0, "the demo's data is left behind");
}

#[test]
fn interrupted_demo_removes_its_temporary_files() {
    let _ports = ports::reserve_for_demo();
    let directory = tempfile::tempdir().unwrap();
    let mut demo = command()
        .arg("demo")
        .env("TMPDIR", directory.path())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(demo.stdout.take().unwrap()).lines().map_while(Result::ok);
    assert!(lines.by_ref().any(|line| line.contains("clients write")));
    kill_process(Pid::from_raw(i32::try_from(demo.id()).unwrap()).unwrap(), Signal::INT).unwrap();
    assert_eq!(demo.wait().unwrap().code(), Some(1));
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0, "data is left behind");
}

#[test]
fn dev_runs_until_sigint_then_stops_its_nodes_and_removes_its_files() {
    let directory = tempfile::tempdir().unwrap();
    let base = ports::block().start;
    let mut dev = command()
        .args(["dev", "--nodes=3", &format!("--base-port={base}")])
        .env("QUORATE_ELECTION_TIMEOUT_MS", ELECTION_TIMEOUT.as_millis().to_string())
        .env("TMPDIR", directory.path())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(dev.stdout.take().unwrap()).lines().map_while(Result::ok);
    let addresses: Vec<String> = (base..base + 3).map(|port| format!("127.0.0.1:{port}")).collect();
    assert!(lines.by_ref().any(|line| line.contains("Ctrl-C stops")));
    let soon = Instant::now() + PATIENCE;
    let leaders: Vec<_> = addresses.iter().map(|a| NodeInfo::fetch(a, soon).unwrap().leader()).collect();
    assert!(leaders[0].is_some() && leaders.iter().all(|l| *l == leaders[0]), "up means led: {leaders:?}");
    kill_process(Pid::from_raw(i32::try_from(dev.id()).unwrap()).unwrap(), Signal::INT).unwrap();
    assert_eq!(dev.wait().unwrap().code(), Some(0));
    assert!(addresses.iter().all(|address| TcpStream::connect(address).is_err()), "a node is left running");
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0, "data is left behind");
}

#[test]
fn dev_cluster_nodes_exit_when_their_parent_process_is_killed() {
    let directory = tempfile::tempdir().unwrap();
    let base = ports::block().start;
    let mut dev = command()
        .args(["dev", "--nodes=1", &format!("--base-port={base}"), "--data-dir"])
        .arg(directory.path())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(dev.stdout.take().unwrap()).lines().map_while(Result::ok);
    assert!(lines.by_ref().any(|line| line.contains("Ctrl-C stops")));
    dev.kill().unwrap();
    dev.wait().unwrap();
    poll(|| TcpStream::connect(("127.0.0.1", base)).err()).expect("a node has outlived its parent");
}
