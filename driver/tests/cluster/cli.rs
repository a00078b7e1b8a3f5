//! Tests the help and error messages of the `quorate` command. A usage error must exit with code 2, print one
//! line that names the mistake and its fix, and create nothing on disk.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Output, Stdio};

use crate::support::{command, places, poll, ports};

/// The members for command lines that are rejected before any port is bound.
const CLUSTER: &str = "1=127.0.0.1:27201/127.0.0.1:27101,2=127.0.0.1:27202/127.0.0.1:27102";

fn quorate(directory: &Path, line: &str) -> Output {
    let words = line.split_whitespace().map(|word| word.replace("CLUSTER", CLUSTER));
    command().current_dir(directory).env("QUORATE_CLUSTER_NAME", "test").args(words).output().unwrap()
}

/// Returns a value for `--cluster` with `nodes` members at unused ports.
fn members(nodes: u64) -> String {
    crate::server::members(&places(Path::new(""), nodes))
}

fn refused(directory: &Path, line: &str, expected: &[&str]) {
    let output = quorate(directory, line);
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{line}: {said}");
    assert_eq!(said.lines().count(), 1, "{line}: {said}");
    assert!(said.starts_with("quorate: "), "{line}: {said}");
    assert!(output.stdout.is_empty(), "{line}: something on standard output");
    for text in expected {
        assert!(said.contains(text), "{line}: '{text}' is not in: {said}");
    }
}

#[test]
fn serve_rejects_invalid_flags_and_says_how_to_fix_them() {
    let directory = tempfile::tempdir().unwrap();
    let table: &[(&str, &[&str])] = &[
        ("serve", &["--id is missing", "serve --help"]),
        ("serve --id", &["--id", "serve --help"]),
        ("serve --id x", &["--id", "'x'", "whole number from 1"]),
        ("serve --id 0 --data-dir d --cluster CLUSTER", &["--id", "'0'", "from 1"]),
        ("serve --id -1 --data-dir d --cluster CLUSTER", &["--id", "'-1'"]),
        ("serve --id 1 --cluster CLUSTER", &["--data-dir is missing"]),
        ("serve --id 1 --data-dir= --cluster CLUSTER", &["--data-dir", "names no directory"]),
        ("serve --id 1 --data-dir d", &["--cluster is missing"]),
        ("serve --id 3 --data-dir d --cluster CLUSTER", &["--id: 3", "1, 2", "add it there"]),
        ("serve --id 1 --data-dir d --cluster 1=127.0.0.1:0/127.0.0.1:27101", &["--cluster", "port 0"]),
        ("serve --id 1 --data-dir d --cluster 1=127.0.0.1:27201", &["--cluster", "ID=PEER/CLIENT"]),
        (
            "serve --id 1 --data-dir d --cluster CLUSTER --listen-client 0.0.0.0:27101",
            &["--listen-client", "--insecure"],
        ),
        (
            "serve --id 1 --data-dir d --cluster CLUSTER --listen-peer 0.0.0.0:27201",
            &["--listen-peer", "--insecure"],
        ),
        (
            "serve --id 1 --data-dir d --cluster CLUSTER --listen-peer 127.0.0.1:27101",
            &["--listen-peer", "clients"],
        ),
        (
            "serve --id 1 --data-dir d --cluster CLUSTER --listen-client nonsense",
            &["--listen-client", "no port"],
        ),
        ("serve --id 1 --data-dir d --cluster CLUSTER --redirect maybe", &["--redirect", "moved or forward"]),
        ("serve --id 1 --data-dir d --cluster CLUSTER --heartbeat-ms 0", &["--heartbeat-ms", "from 1"]),
        ("serve --id 1 --data-dir d --cluster CLUSTER --heartbeat-ms 200", &["--heartbeat-ms", "half"]),
        (
            "serve --id 1 --data-dir d --cluster CLUSTER --election-timeout-ms soon",
            &["--election-timeout-ms", "'soon'"],
        ),
        ("serve --id 1 --data-dir d --cluster CLUSTER --request-timeout-ms 0", &["--request-timeout-ms"]),
        (
            "serve --id 1 --data-dir d --cluster CLUSTER --snapshot-log-bytes few",
            &["--snapshot-log-bytes", "64MiB"],
        ),
        ("serve --id 1 --data-dir d --cluster CLUSTER --segment-bytes 1", &["--segment-bytes", "from 65536"]),
        ("serve --id 1 --data-dir d --cluster CLUSTER --max-clients 0", &["--max-clients"]),
        ("serve --id 1 --data-dir d --cluster CLUSTER --insecure=yes", &["--insecure", "serve --help"]),
        ("serve --id 1 --data-dir d --cluster CLUSTER --frobnicate", &["--frobnicate", "serve --help"]),
        ("serve --id 1 --data-dir d --cluster CLUSTER d2", &["d2", "serve --help"]),
    ];
    for (line, expected) in table {
        refused(directory.path(), line, expected);
    }
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0, "nothing may be created");
}

#[test]
fn other_subcommands_reject_invalid_flags_and_say_how_to_fix_them() {
    let directory = tempfile::tempdir().unwrap();
    let table: &[(&str, &[&str])] = &[
        ("frobnicate", &["'frobnicate'", "quorate help"]),
        ("dev --nodes 0", &["--nodes", "from 1"]),
        ("dev --nodes many", &["--nodes", "'many'"]),
        ("dev --base-port 65530", &["--base-port", "from"]),
        ("dev --frobnicate", &["--frobnicate", "dev --help"]),
        ("demo now", &["now", "demo --help"]),
        ("get", &["KEY", "get --help"]),
        ("get a b", &["\"b\"", "get --help"]),
        ("put a", &["VALUE", "put --help"]),
        ("append a", &["VALUE", "append --help"]),
        ("del", &["KEY", "del --help"]),
        ("get a --connect nowhere", &["--connect", "'nowhere'", "host:port"]),
        ("get a --timeout-ms 0", &["--timeout-ms"]),
        ("status --connect 127.0.0.1:0", &["--connect", "port 0"]),
        ("status --frobnicate", &["--frobnicate", "status --help"]),
        ("bench --connections 0", &["--connections", "'0'", "from 1"]),
        ("bench --pipeline 0", &["--pipeline", "from 1"]),
        ("bench --reads 101", &["--reads", "'101'", "from 0 to 100"]),
        ("bench --command hset,get", &["--command", "'get'", "hset, hget, lpush"]),
        ("bench --command hset --reads 0", &["--reads", "combined with --command"]),
        ("bench --elements 5", &["--elements", "needs --command"]),
        ("bench --keys 0", &["--keys", "from 1"]),
        ("bench --distribution normal", &["--distribution", "'normal'", "uniform, zipf, sequential"]),
        ("bench --value-bytes 0", &["--value-bytes", "from 1"]),
        ("bench --rate 0", &["--rate", "from 1"]),
        ("bench --seconds 0", &["--seconds", "from 1"]),
        ("bench --requests 0", &["--requests", "from 1"]),
        ("bench --seconds 1 --requests 1", &["--requests", "combined with --seconds"]),
        ("bench --warm-up soon", &["--warm-up", "'soon'"]),
        ("bench --address 127.0.0.1:0", &["--address", "port 0"]),
        ("bench --plot picture.png", &["--plot", "picture.png", ".svg"]),
        ("bench --plot no/such/directory.svg", &["--plot", "directory that does not exist"]),
        ("bench --frobnicate", &["--frobnicate", "bench --help"]),
        ("bench now", &["now", "bench --help"]),
        ("recover --into new", &["--data-dir is missing", "recover --help"]),
        ("recover --data-dir d", &["--into is missing", "recover --help"]),
        ("recover --data-dir d --into new", &["not a terminal", "--dry-run", "--yes"]),
        ("recover --data-dir d --into new --yes", &["--data-dir", "data directory d", "No such file"]),
        ("recover --data-dir d --dry-run", &["--data-dir", "data directory d", "No such file"]),
        ("recover --data-dir . --into new --yes", &["--into", "new", "inside the old directory"]),
        ("recover --data-dir . --dry-run", &["--data-dir", "belongs to no cluster"]),
    ];
    for (line, expected) in table {
        refused(directory.path(), line, expected);
    }
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0, "nothing may be created");
}

#[test]
fn serve_fails_before_creating_files_if_its_address_is_in_use() {
    let directory = tempfile::tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let line = format!("serve --id 1 --data-dir d --cluster {} --listen-client {address}", members(2));
    refused(directory.path(), &line, &["--listen-client", &address, "another port"]);
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0, "nothing may be created");
}

#[test]
fn cli_error_for_an_unreachable_cluster_lists_the_addresses_tried() {
    let directory = tempfile::tempdir().unwrap();
    let address = ports::address();
    for command in ["get k", "put k v"] {
        let output = quorate(directory.path(), &format!("{command} --connect {address} --timeout-ms 100"));
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(3), "{said}");
        assert!(said.contains(&address) && said.contains("not done"), "{said}");
    }
    for command in ["member list", "member remove 1", "transfer"] {
        let output = quorate(directory.path(), &format!("{command} --connect {address} --timeout-ms 100"));
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(3), "{said}");
        assert!(said.contains(&format!("no node answers (asked {address})")), "{said}");
    }
}

#[test]
fn serve_rejects_a_data_dir_that_is_a_regular_file() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("d"), "mine").unwrap();
    let line = &format!("serve --id 1 --data-dir d --cluster {}", members(1));
    refused(directory.path(), line, &["data directory d is a file", "name a directory"]);
    assert_eq!(fs::read_to_string(directory.path().join("d")).unwrap(), "mine");
}

#[test]
fn serve_rejects_the_data_directory_of_another_node() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &members(2);
    let serve = |id: u64| {
        let mut command = command();
        command.current_dir(directory.path()).args([
            "serve",
            "--data-dir=d",
            "--cluster-name=test",
            "--cluster",
            cluster,
        ]);
        command.args(["--id", &id.to_string()]);
        command
    };
    let mut first = serve(1)
        .arg("--exit-with-parent")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    // The node creates the `identity` file by a rename, so the file is complete as soon as it exists.
    let identity = directory.path().join("d/identity");
    let is_created = || {
        assert!(first.try_wait().unwrap().is_none(), "it ended");
        identity.exists().then_some(())
    };
    poll(is_created).expect("an identity file");
    drop(first.stdin.take());
    assert!(first.wait().unwrap().success());
    let before = fs::read(&identity).unwrap();
    let output = serve(2).output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{said}");
    assert!(said.contains("data directory d: identity belongs to node 1"), "{said}");
    assert_eq!(fs::read(&identity).unwrap(), before, "nothing may be changed");
}

#[test]
fn serve_rejects_the_data_directory_of_another_cluster_unless_that_is_renamed() {
    let mut cluster = crate::support::Cluster::start(1, &["--cluster-name=shop"]);
    cluster.client().write(&["SET", "k", "v"]).unwrap();
    cluster.fleet.kill(1);
    let before = crate::recover::contents(&cluster.data(1));
    cluster.fleet.set_flags(1, vec!["--cluster-name=staging".into()]);
    let (code, log) = cluster.refused(1);
    assert!(code == Some(2) && log.contains("\"shop\"") && log.contains("--renamed-from"), "{log}");
    let mut after = crate::recover::contents(&cluster.data(1));
    after.extend(before.clone().into_iter().filter(|(name, _)| name == "lock"));
    assert!(after == before, "nothing may be changed");

    for flags in [&["--cluster-name=staging", "--renamed-from=shop"][..], &["--cluster-name=staging"]] {
        cluster.fleet.set_flags(1, flags.iter().map(|it| (*it).into()).collect());
        cluster.restart(1);
        assert_eq!(crate::support::get(&mut cluster.client(), "k").unwrap().as_deref(), Some("v"));
        cluster.fleet.kill(1);
    }
}

#[test]
fn status_reports_that_a_cluster_has_not_formed_yet() {
    let directory = tempfile::tempdir().unwrap();
    let places = places(directory.path(), 2);
    let mut first = command()
        .current_dir(directory.path())
        .args(["serve", "--id=1", "--data-dir=d", "--exit-with-parent", "--cluster-name=test", "--cluster"])
        .arg(crate::server::members(&places))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut ready = String::new();
    BufReader::new(first.stdout.take().unwrap()).read_line(&mut ready).unwrap();
    assert!(ready.starts_with("ready id=1"), "{ready}");
    // The node accepts clients before it has read its data directory, so poll until it reports `forming`.
    let forming = poll(|| {
        let output = quorate(directory.path(), &format!("status --connect {}", places[0].client));
        assert_eq!(output.status.code(), Some(3));
        String::from_utf8_lossy(&output.stdout).contains("forming").then_some(output.stderr)
    });
    let said = String::from_utf8(forming.expect("a node that is forming")).unwrap();
    assert!(said.contains("does not exist yet") && said.contains("every node of --cluster"), "{said}");
    drop(first.stdin.take());
    assert!(first.wait().unwrap().success());
}

#[test]
fn row_17_serve_rejects_a_locked_data_directory_and_names_the_lock_holder() {
    let directory = tempfile::tempdir().unwrap();
    let _held = quorate_files::Files::open(&directory.path().join("d")).unwrap();
    let process = format!("process {}", std::process::id());
    let line = &format!("serve --id 1 --data-dir d --cluster {}", members(1));
    refused(directory.path(), line, &["data directory d is in use", &process]);
}

#[test]
fn every_subcommand_prints_its_usage_for_the_help_flag() {
    let directory = tempfile::tempdir().unwrap();
    let commands = [
        "serve", "dev", "demo", "get", "put", "append", "del", "status", "health", "member", "transfer",
        "upgrade", "recover", "bench",
    ];
    for command in commands {
        let output = quorate(directory.path(), &format!("{command} --help"));
        assert!(output.status.success(), "{command}");
        let said = String::from_utf8(output.stdout).unwrap();
        assert!(said.starts_with(&format!("usage: quorate {command}")), "{said}");
        assert!(output.stderr.is_empty());
        assert!(said.lines().all(|line| line.chars().count() <= 120), "{command}: a line is too long");
    }
    let output = quorate(directory.path(), "help");
    assert!(output.status.success());
    let output = quorate(directory.path(), "version");
    assert!(String::from_utf8(output.stdout).unwrap().starts_with("quorate 0."));
    assert_eq!(quorate(directory.path(), "").status.code(), Some(2));
}

#[test]
fn warning_about_an_ignored_environment_variable_omits_its_value() {
    let directory = tempfile::tempdir().unwrap();
    let ignored = ["REQUIREPASS", "MAXMEMORY", "MAXMEMORY_POLICY", "NOTIFY_KEYSPACE_EVENTS", "ACL_FILE"];
    let others = ["PASSWORD", "SERVICE_HOST", "PEERS_PORT_7201_TCP_ADDR"];
    // With `--exit-with-parent` the node exits right after it has started, because its standard input is
    // closed.
    for flag in ["--check", "--exit-with-parent"] {
        let output = command()
            .current_dir(directory.path())
            .args([
                "serve",
                "--id=1",
                "--data-dir=d",
                "--cluster-name=test",
                flag,
                &format!("--cluster={}", members(1)),
            ])
            .env_clear()
            .envs(ignored.iter().chain(&others).map(|name| (format!("QUORATE_{name}"), "SECRET")))
            .envs([("QUORATE_PORT", "tcp://q:1"), ("QUORATE_SEGMENT_BYTES", "1MiB"), ("QUORATE_EMPTY", "")])
            .output()
            .unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success() && !said.contains("SECRET"), "{said}");
        assert_eq!(said.matches(" is ignored: ").count(), ignored.len(), "{said}");
        assert!(
            ignored.iter().all(|name| said.contains(&format!("warning: QUORATE_{name} is ignored"))),
            "{said}"
        );
        assert_eq!(said.matches("use CONFIG SET").count(), 4, "{said}");
    }
}
