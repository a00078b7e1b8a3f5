//! Tests `quorate bench` against real nodes and against mock servers that misbehave. The tests assert only
//! counts, never timings.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Output;
use std::thread;

use quorate::redis::resp::Value;

use crate::support::{Cluster, PATIENCE, ask, command, ports};

/// Runs `quorate bench` in `directory` against `address`, with the space-separated arguments in `line`.
fn bench(directory: &Path, address: &str, line: &str) -> Output {
    let words = line.split_whitespace();
    command()
        .current_dir(directory)
        .args(["bench", "--json", "--warm-up=0", "--address", address])
        .args(words)
        .output()
        .unwrap()
}

/// Asserts that a benchmark run succeeded, and returns the JSON object that it printed.
fn measured(output: &Output) -> String {
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!((output.status.code(), said.as_ref()), (Some(0), ""));
    let text = String::from_utf8(output.stdout.clone()).unwrap();
    assert_eq!(text.lines().count(), 1, "{text}");
    text
}

/// Returns the number in the first field called `name` that follows the text `place` in the JSON text `object`.
fn number(object: &str, place: &str, name: &str) -> u64 {
    let (_, after) = object.split_once(place).unwrap_or_else(|| panic!("no {place} in {object}"));
    let (_, after) = after.split_once(&format!("\"{name}\":")).unwrap();
    let digits = after.find(|c: char| !c.is_ascii_digit()).unwrap();
    after[..digits].parse().unwrap()
}

#[test]
fn bench_executes_and_counts_every_requested_command() {
    let cluster = Cluster::start(1, &[]);
    let (directory, address) = (cluster.directory.path(), cluster.address(1));

    // The sequential distribution writes each key exactly once, however the requests are spread over the
    // connections.
    let fill = "--reads 0 --distribution sequential --keys 500 --requests 500 --connections 7 --pipeline 5 \
                --value-bytes 33 --plot picture.svg";
    let object = measured(&bench(directory, address, fill));
    assert_eq!(number(&object, "\"writes\":", "commands"), 500, "{object}");
    assert!(object.contains("\"reads\":{\"commands\":0,") && object.contains("\"errors\":[]"), "{object}");
    let picture = std::fs::read_to_string(directory.join("picture.svg")).unwrap();
    assert!(picture.starts_with("<svg") && picture.contains("99 %") && picture.contains("writes"));

    let mut connection = cluster.connection(1);
    assert_eq!(ask(&mut connection, &["DBSIZE"]), Value::Integer(500));
    assert_eq!(ask(&mut connection, &["STRLEN", "key:000000000499"]), Value::Integer(33));

    // Only 500 of these 1,000 keys were written above, so half of the reads find nothing.
    let read =
        "--reads 100 --distribution sequential --keys 1000 --requests 3000 --connections 3 --pipeline 16";
    let object = measured(&bench(directory, address, read));
    assert_eq!(number(&object, "\"reads\":", "commands"), 3000, "{object}");
    assert_eq!(number(&object, "\"reads\":", "not_found"), 1500, "{object}");

    let open = "--reads 40 --distribution zipf --keys 500 --requests 200 --connections 2 --rate 5000";
    let object = measured(&bench(directory, address, open));
    assert_eq!(number(&object, "\"interrupted\"", "commands"), 200, "{object}");
    assert!(object.contains("\"behind\":0,\"unanswered\":0}"), "{object}");
}

#[test]
fn bench_follows_moved_redirects_and_counts_them_as_errors() {
    let cluster = Cluster::start(3, &["--redirect=moved"]);
    let follower = cluster.address(cluster.follower());
    for pace in ["", "--rate 5000"] {
        let line = format!("--requests 400 --connections 4 --pipeline 3 --reads 0 {pace}");
        let object = measured(&bench(cluster.directory.path(), follower, &line));
        // Each of the 4 connections gets `MOVED` at least once, because it starts at the follower. Successful
        // writes and errors together must account for all 400 requests.
        assert!(number(&object, "{\"kind\":\"MOVED\"", "count") >= 4, "{object}");
        let errors = object.match_indices("{\"kind\"").map(|(at, _)| number(&object[at..], "", "count"));
        let errors: u64 = errors.sum();
        assert_eq!(number(&object, "\"writes\":", "commands") + errors, 400, "{object}");
    }
    // The connection that fills the collections before the measurement must follow `MOVED` as well.
    let object = measured(&bench(
        cluster.directory.path(),
        follower,
        "--command hget --keys 1 --connections 1 --requests 50",
    ));
    assert_eq!(number(&object, "\"reads\":", "not_found"), 0, "{object}");
}

#[test]
fn bench_fills_collections_before_it_measures_their_commands() {
    let cluster = Cluster::start(1, &[]);
    let run = |line: &str| {
        let line = format!("--keys 2 --elements 300 --connections 1 --pipeline 8 --command {line}");
        measured(&bench(cluster.directory.path(), cluster.address(1), &line))
    };
    let count = |command: &str, key: &str| ask(&mut cluster.connection(1), &[command, key]);

    let object = run("hget,zscore,lrange --requests 90");
    assert!(object.contains(r#""command":"hget,zscore,lrange","elements":300"#), "{object}");
    assert_eq!(number(&object, "\"reads\":", "not_found"), 0, "{object}");

    let object = run("hset,zadd,sadd,srem,lpush,lpop --requests 600");
    assert_eq!(number(&object, "\"writes\":", "commands"), 600, "{object}");
    for (command, key) in [("HLEN", "hsh"), ("ZCARD", "zst"), ("SCARD", "set"), ("LLEN", "lst")] {
        assert_eq!(count(command, &format!("{key}:000000000001")), Value::Integer(300), "{command}");
    }

    // Each run resets the set to 300 elements first, so the second run also ends with 350.
    for _ in 0..2 {
        run("sadd --distribution sequential --requests 100");
        assert_eq!(count("SCARD", "set:000000000000"), Value::Integer(350));
    }

    let object = run("lpop --distribution sequential --seconds 600");
    assert_eq!(number(&object, "\"writes\":", "commands"), 600, "{object}");
}

/// Starts a mock server and returns its address. On each connection the server reads once, sends `reply`, and
/// closes the connection.
fn misbehaving(reply: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            stream.set_read_timeout(Some(PATIENCE)).unwrap();
            let _ = stream.read(&mut [0; 4096]);
            let _ = stream.write_all(reply.as_bytes());
        }
    });
    address
}

#[test]
fn bench_reports_address_and_cause_when_a_server_is_down_or_misbehaves() {
    let directory = tempfile::tempdir().unwrap();
    let nobody = ports::address();
    let table = [
        (nobody, 3, "cannot be reached"),
        (misbehaving("+OK\r\n+OK\r\n"), 4, "closed a connection"),
        (misbehaving("HTTP/1.1 400 Bad Request\r\n\r\n"), 4, "this is not RESP"),
        (
            misbehaving("-ERR max number of clients reached\r\n"),
            4,
            "the server reported 'ERR max number of clients",
        ),
        (misbehaving("+OK\r\n+OK\r\n+OK\r\n+OK\r\n+OK\r\n"), 3, "unexpected reply"),
    ];
    for (address, code, expected) in table {
        // The benchmark sends all 4 pipelined requests in one write, so the mock server's single read gets them
        // all.
        let output = bench(directory.path(), &address, "--connections 1 --pipeline 4 --requests 4");
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(code), "{said}");
        assert_eq!(said.lines().count(), 1, "{said}");
        assert!(said.contains(expected) && said.contains(&address), "{said}");
        assert!(output.stdout.is_empty(), "nothing was measured");
    }
}

#[test]
fn bench_exits_with_an_error_when_every_command_fails() {
    let directory = tempfile::tempdir().unwrap();
    let refusing = misbehaving("-NOAUTH Authentication required.\r\n");
    let output = bench(directory.path(), &refusing, "--connections 1 --requests 1");
    assert_eq!(output.status.code(), Some(3));
    let object = String::from_utf8(output.stdout).unwrap();
    assert!(object.contains(r#"{"kind":"NOAUTH","count":1,"outside":0,"first":"NOAUTH Auth"#), "{object}");
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(said.contains("no command was done"), "{said}");
}

#[test]
fn bench_counts_a_write_only_if_its_wait_command_also_succeeds() {
    let directory = tempfile::tempdir().unwrap();
    // Each case lists the mock server's replies to two writes, each followed by a `WAIT`. The benchmark never
    // reads past the last reply that it expects on a connection.
    let table = [
        ("+OK\r\n:1\r\n+OK\r\n:1\r\n", 0, 2, r#""errors":[]"#),
        (
            "-ERR full\r\n:1\r\n+OK\r\n:1\r\n",
            0,
            1,
            r#"{"kind":"ERR","count":1,"outside":0,"first":"ERR full"}"#,
        ),
        (
            "+OK\r\n:1\r\n+OK\r\n-ERR replica\r\n",
            0,
            1,
            r#"{"kind":"ERR","count":1,"outside":0,"first":"ERR replica"}"#,
        ),
        ("+OK\r\n:1\r\n+OK\r\n", 4, 0, ""),
    ];
    for (replies, code, writes, expected) in table {
        let line = "--connections 1 --pipeline 2 --requests 2 --reads 0 --wait 1";
        let output = bench(directory.path(), &misbehaving(replies), line);
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{said}");
        if code == 0 {
            let object = measured(&output);
            assert_eq!(number(&object, "\"writes\":", "commands"), writes, "{object}");
            assert!(object.contains(expected) && object.contains("\"wait\":1"), "{object}");
        }
    }
}
