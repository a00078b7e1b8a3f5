//! Tests `quorate import` and `quorate export` against a real node. `operations/round_trip.py` tests both
//! commands against real Redis servers as well.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Output;
use std::{fs, thread};

use quorate::input::Input;
use quorate::redis::resp::{ReplyParser, Value, write};

use crate::support::{Cluster, ask, command, done};

const DUMP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/dumps/valkey-9.1.rdb");

/// Asserts that the exit code is `code`, and returns standard output followed by standard error.
#[track_caller]
fn said(output: Output, code: i32) -> String {
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

fn quorate(words: &[&str]) -> Output {
    command().args(words).output().unwrap()
}

fn path(cluster: &Cluster, name: &str) -> String {
    cluster.directory.path().join(name).to_str().unwrap().into()
}

/// Saves a backup of the cluster to the file `backup`, and returns the keys in it as sorted JSON lines.
fn keys(cluster: &Cluster) -> Vec<String> {
    let backup = path(cluster, "backup");
    done(cluster, &["snapshot", "save", &backup]);
    let json = String::from_utf8(quorate(&["export", &backup, "--format=json", "-"]).stdout).unwrap();
    let mut lines: Vec<_> = json.lines().map(String::from).collect();
    lines.sort();
    lines
}

/// Returns the JSON export line of a list named `key` that holds the numbers `0..len`.
fn list(key: &str, len: usize) -> String {
    let elements: Vec<_> = (0..len).map(|n| n.to_string()).collect();
    format!(r#"{{"db":2,"key":"{key}","list":{elements:?},"expires_at_ms":4102444800000}}"#).replace(' ', "")
}

#[test]
fn import_and_export_round_trip_all_types_and_databases() {
    let cluster = Cluster::start(1, &[]);
    let flush = || [&["FLUSHALL"][..], &["FUNCTION", "FLUSH"]].map(|it| ask(&mut cluster.connection(1), it));
    let with_arrays = DUMP.replace("valkey-9.1", "redis-8.8");
    assert!(said(cluster.run(&["import", &with_arrays]), 2).contains("arrays (2, such as "));
    assert!(keys(&cluster).is_empty());
    assert!(said(cluster.run(&["import", DUMP]), 0).contains("imported 14 keys"));
    let (all, backup, rdb) = (keys(&cluster), path(&cluster, "backup"), path(&cluster, "rdb"));
    assert!(
        all.iter()
            .any(|line| line.starts_with(r#"{"db":15,"key":"few""#) && line.contains(",4102444800001]"))
    );
    assert!(said(quorate(&["snapshot", "status", &backup, "--json"]), 0).contains(r#""keys":14"#));

    assert!(said(quorate(&["export", &backup, "--format=rdb", &rdb]), 2).contains("has 4 fields"));
    assert!(!Path::new(&rdb).exists());
    let export =
        |choice| said(quorate(&["export", &backup, "--format=rdb", &rdb, "--field-deadlines", choice]), 0);
    assert!(export("drop").contains("left out: the TTLs of 4 fields"));
    for (choice, file) in [("redis", &rdb), ("valkey", &rdb), ("drop", &backup)] {
        export(choice);
        flush();
        done(&cluster, &["import", file]);
        assert_eq!(keys(&cluster), all, "{choice}");
    }

    flush();
    assert!(said(cluster.run(&["import", DUMP, "--strings-only"]), 0).contains("lists (2"));
    assert_eq!(keys(&cluster), [r#"{"key":"string","value":"-300","expires_at_ms":4102444800123}"#]);
    assert!(said(cluster.run(&["import", DUMP, "--db=1"]), 2).contains("keys in database 15 (2"));
    done(&cluster, &["import", DUMP, "--db=1", "--partial", "--existing=keep"]);
    assert_eq!(ask(&mut cluster.connection(1), &["DBSIZE"]), Value::Integer(4));
}

#[test]
fn import_keeps_or_replaces_an_existing_key_and_never_merges_it() {
    let cluster = Cluster::start(1, &[]);
    let (file, new) = (path(&cluster, "json"), [list("free", 2), list("large", 9000), list("small", 2)]);
    fs::write(&file, new.join("\n")).unwrap();
    let mut connection = cluster.connection(1);
    for command in [&["SELECT", "2"][..], &["RPUSH", "large", "own"], &["SET", "small", "own"]] {
        ask(&mut connection, command);
    }
    let own = keys(&cluster);
    assert_eq!(
        said(cluster.run(&["import", &file, "--existing=keep"]), 0).lines().next().unwrap(),
        "imported 1 keys, and kept 2 that existed"
    );
    assert_eq!(keys(&cluster), [&new[..1], &own].concat());
    assert!(said(cluster.run(&["import", &file]), 2).contains("the cluster is not empty"));
    assert_eq!(keys(&cluster), [&new[..1], &own].concat());
    for _ in 0..2 {
        done(&cluster, &["import", &file, "--existing=replace"]);
        assert!(keys(&cluster) == new);
    }
}

/// Imports a list that takes three chunks through a proxy that loses one reply. After the node has executed the
/// second chunk, the proxy calls `meanwhile` and closes the connection instead of forwarding the reply.
fn import_with_a_lost_reply(cluster: &Cluster, meanwhile: impl FnOnce()) -> Output {
    let (listener, file) = (TcpListener::bind("127.0.0.1:0").unwrap(), path(cluster, "json"));
    fs::write(&file, list("large", 9000)).unwrap();
    let connect = format!("--connect={}", listener.local_addr().unwrap());
    let import = thread::spawn(move || quorate(&["import", &file, &connect]));
    'relay: loop {
        let (mut client, mut node) = (listener.accept().unwrap().0, cluster.connection(1));
        let (mut input, mut parser) = (Input::new(1 << 16), ReplyParser::new(1 << 20));
        while let Ok(len @ 1..) = client.read(input.space(1, parser.needed())) {
            input.advance(len);
            while let Some(Value::Array(words)) = parser.next_reply(&mut input).unwrap() {
                let words: Vec<_> =
                    words.iter().map(|it| str::from_utf8(it.text().unwrap()).unwrap()).collect();
                let mut reply = Vec::new();
                write::value(&mut reply, &ask(&mut node, &words));
                if matches!(words[..], ["ONCE", _, "2", ..]) {
                    meanwhile();
                    break 'relay;
                }
                // The importer gives up a slow greeting and connects again.
                if client.write_all(&reply).is_err() {
                    continue 'relay;
                }
            }
        }
    }
    // The proxy can go away: the importer has learned the node's own address and reconnects there.
    drop(listener);
    import.join().unwrap()
}

#[test]
fn import_does_not_duplicate_elements_when_it_resends_a_chunk() {
    let cluster = Cluster::start(1, &[]);
    said(import_with_a_lost_reply(&cluster, || {}), 0);
    assert!(keys(&cluster) == [list("large", 9000)]);
}

#[test]
fn import_fails_if_a_partly_imported_key_is_deleted() {
    let cluster = Cluster::start(1, &[]);
    let output = import_with_a_lost_reply(&cluster, || drop(ask(&mut cluster.connection(1), &["FLUSHALL"])));
    assert!(said(output, 3).contains("the first part of \"large\" was"));
    assert!(
        keys(&cluster).iter().all(|line| line.contains("large:import-") && line.contains("expires_at_ms"))
    );
}

#[test]
fn cluster_from_a_backup_of_feature_level_0_imports_collections_at_once() {
    let mut cluster = Cluster::calm(1, &[]);
    let (place, data) = (cluster.fleet.place(1).unwrap().clone(), cluster.data(1));
    let backup = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/golden/0.1.4/backup.qs");
    let node = ["--into", data.to_str().unwrap(), "--id=1", "--peer", &place.peer, "--client", &place.client];
    said(quorate(&[&["snapshot", "restore", backup][..], &node].concat()), 0);
    cluster.restart(1);
    cluster.leader();
    ask(&mut cluster.connection(1), &["CONFIG", "SET", "maxmemory", "0"]);
    ask(&mut cluster.connection(1), &["FLUSHALL"]);
    done(&cluster, &["import", DUMP, "--partial"]);
    assert_eq!(keys(&cluster).len(), 14);
}
