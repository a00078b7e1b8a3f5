//! Tests that clusters of real processes survive crashes, stalls, damaged data directories, malformed input and
//! heavy load.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use quorate::redis::resp::Value;
use quorate_driver::blocking_client::BlockingConnection;
use redis::Commands;
use rustix::process::Signal;

use crate::support::{
    Cluster, PATIENCE, PATIENT, QUICK_ELECTIONS, QUORATE, SLOW_ELECTIONS, ask, at, command, get, places,
    small_disk, write_script,
};

/// Returns the paths of the log segments in a node's data directory, oldest first.
fn segments(directory: &PathBuf) -> Vec<PathBuf> {
    let names = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let is_segment = |p: &PathBuf| p.file_name().unwrap().to_str().unwrap().starts_with("segment-");
    let mut found: Vec<_> = names.filter(is_segment).collect();
    found.sort();
    found
}

#[test]
fn acknowledged_writes_survive_killing_the_leader() {
    let mut cluster = Cluster::start(3, &[QUICK_ELECTIONS]);
    let (stop, counts) = (Arc::new(AtomicBool::new(false)), Arc::new([const { AtomicU64::new(0) }; 4]));
    let writers: Vec<_> = (0..counts.len())
        .map(|writer| {
            let (mut client, stop, counts) = (cluster.client(), Arc::clone(&stop), Arc::clone(&counts));
            thread::spawn(move || {
                let mut n = 0;
                while !stop.load(Ordering::Relaxed) {
                    client.write(&["APPEND", &format!("diary-{writer}"), &format!("{n},")]).unwrap();
                    n += 1;
                    counts[writer].store(n, Ordering::Relaxed);
                }
                n
            })
        })
        .collect();
    let all_write_more = |cluster: &Cluster| {
        let written = || counts.each_ref().map(|count| count.load(Ordering::Relaxed));
        let before = written();
        let has_grown = || written().into_iter().zip(before).all(|(now, before)| now > before + 25);
        cluster.wait_for("writes", || has_grown().then_some(()));
    };
    all_write_more(&cluster);
    let leader = cluster.leader();
    cluster.fleet.kill(leader);
    let successor = cluster.leader();
    assert_ne!(successor, leader);
    all_write_more(&cluster);
    stop.store(true, Ordering::Relaxed);
    let written: Vec<u64> = writers.into_iter().map(|writer| writer.join().unwrap()).collect();
    cluster.restart(leader);
    cluster.converged();
    let mut client = cluster.client();
    for (writer, n) in written.iter().enumerate() {
        assert!(*n > 0);
        let expected: String = (0..*n).map(|n| format!("{n},")).collect();
        assert_eq!(get(&mut client, &format!("diary-{writer}")).unwrap(), Some(expected));
    }
}

#[test]
fn acknowledged_writes_survive_killing_all_nodes() {
    let mut cluster = Cluster::start(3, &[]);
    let mut connection = cluster.redis(cluster.leader());
    for n in 0..200 {
        let () = connection.set(format!("key-{n}"), n).unwrap();
    }
    for id in cluster.ids() {
        cluster.fleet.kill(id);
    }
    cluster.fleet.start_all(Instant::now() + PATIENCE).unwrap();
    let mut connection = cluster.redis(cluster.leader());
    let keys: Vec<_> = (0..200).map(|n| format!("key-{n}")).collect();
    let found: Vec<Option<u64>> = connection.mget(keys).unwrap();
    assert_eq!(found, (0..200).map(Some).collect::<Vec<_>>());
}

#[test]
fn single_node_cluster_keeps_its_data_across_a_crash() {
    let mut cluster = Cluster::start(1, &[]);
    let mut connection = cluster.redis(1);
    let () = connection.set("k", "v").unwrap();
    cluster.fleet.kill(1);
    cluster.restart(1);
    cluster.leader();
    assert_eq!(cluster.redis(1).get::<_, String>("k").unwrap(), "v");
}

#[test]
fn two_hundred_concurrent_clients_increment_a_counter_without_errors() {
    let cluster = Cluster::start(3, &[SLOW_ELECTIONS]);
    let ids = cluster.ids();
    let clients: Vec<_> = (0..200)
        .map(|n| {
            // Spread the clients over all three nodes, so that two thirds of the requests are forwarded to the
            // leader.
            let address = cluster.address(ids[n % ids.len()]).to_owned();
            thread::spawn(move || {
                let until = Instant::now() + PATIENCE;
                let mut connection = BlockingConnection::connect(&address, until).unwrap();
                for _ in 0..10 {
                    let reply = connection.ask(&["INCR", "count"], until).unwrap();
                    assert!(matches!(reply, Value::Integer(_)), "{reply:?}");
                }
                let own = format!("own-{n}");
                connection.ask(&["SET", &own, &n.to_string()], until).unwrap();
                let read = connection.ask(&["GET", &own], until).unwrap();
                assert_eq!(read, Value::Bulk(n.to_string().into()));
            })
        })
        .collect();
    for client in clients {
        client.join().unwrap();
    }
    assert_eq!(get(&mut cluster.client(), "count").unwrap().as_deref(), Some("2000"));
    cluster.converged();
}

#[test]
fn pipelined_commands_are_answered_in_order() {
    let cluster = Cluster::start(3, &[]);
    for id in cluster.ids() {
        let mut connection = cluster.redis(id);
        let mut pipeline = redis::pipe();
        for n in 0..500 {
            pipeline.cmd("SET").arg("p").arg(n).ignore().cmd("GET").arg("p");
        }
        let read: Vec<u64> = pipeline.query(&mut connection).unwrap();
        assert_eq!(read, (0..500).collect::<Vec<_>>(), "node {id}");
    }
}

#[test]
fn pipeline_resumes_after_a_full_output_buffer_drains() {
    // All requests arrive at once, and the connection stops executing them when its output buffer reaches the
    // soft limit. No more input follows, so only the draining of that buffer can resume the connection.
    let cluster = Cluster::start(1, &[]);
    let mut stream = TcpStream::connect(&cluster.fleet.clients()[0]).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(("COMMAND\r\n".repeat(200) + "ECHO the-end\r\n").as_bytes()).unwrap();
    let (mut read, mut tail) = (0, Vec::new());
    while !tail.ends_with(b"$7\r\nthe-end\r\n") {
        let mut chunk = [0; 1 << 16];
        let n = stream.read(&mut chunk).expect("the replies go on");
        assert_ne!(n, 0, "closed after {read} bytes");
        read += n;
        tail.drain(..tail.len().saturating_sub(32));
        tail.extend_from_slice(&chunk[..n]);
    }
    assert!(read > 2 << 20, "{read} bytes fit below the soft limit");
}

#[test]
fn large_value_is_written_and_read_intact_through_every_node() {
    let cluster = Cluster::start(3, &[SLOW_ELECTIONS]);
    let value: Vec<u8> = (0..7_000_000u32).map(|n| (n % 251) as u8).collect();
    for id in cluster.ids() {
        let mut connection = cluster.redis(id);
        let () = connection.set(format!("large-{id}"), &value).unwrap();
        assert!(connection.get::<_, Vec<u8>>(format!("large-{id}")).unwrap() == value, "node {id}");
    }
    cluster.converged();
}

/// Regression test: a log of large values filled the disk before a snapshot was due, and writes never resumed.
#[test]
fn log_of_large_values_is_compacted_before_it_fills_a_small_disk() {
    let Some(prelude) = small_disk(160) else { return };
    let mut cluster = Cluster::calm(1, &[]);
    let command = cluster.directory.path().join("quorate");
    write_script(&command, &format!("{prelude}\nexec '{QUORATE}' \"$@\""));
    cluster.fleet.set_executable(1, &command);
    cluster.restart(1);
    let (mut connection, value) = (cluster.redis(cluster.leader()), vec![b'x'; 256 << 10]);
    // Each round writes a little more than `snapshot-log-bytes`. The three rounds together write more than the
    // disk holds.
    for round in 1..=3 {
        (0..270).for_each(|_| connection.set("key", &value).unwrap());
        cluster
            .wait_for("a snapshot", || (cluster.info(1)?.number("snapshots_saved")? >= round).then_some(()));
    }
}

#[test]
fn follower_behind_the_compacted_log_catches_up_from_a_snapshot() {
    let mut cluster = Cluster::start(3, &["--snapshot-log-bytes=256KiB"]);
    let away = cluster.follower();
    cluster.fleet.kill(away);
    let mut client = cluster.client();
    // Write more than the trailing log that the leader keeps after a snapshot for slightly lagging followers.
    let value = "v".repeat(100_000);
    for n in 0..120 {
        client.write(&["SET", &format!("key-{}", n % 20), &format!("{n}-{value}")]).unwrap();
    }
    let leader = cluster.leader();
    cluster.wait_for("a compacted log", || {
        cluster.info(leader)?.number("first_index").filter(|first| *first > 10)
    });
    cluster.restart(away);
    cluster.converged();
    let info = cluster.info(away).unwrap();
    assert!(info.number("snapshots_installed") >= Some(1), "{info:?}");
    // The follower must also be able to restart from the installed snapshot and catch up again.
    cluster.fleet.kill(away);
    client.write(&["SET", "after", "it"]).unwrap();
    cluster.restart(away);
    cluster.converged();
}

#[test]
fn suspended_leader_is_replaced_and_serves_no_stale_read_when_resumed() {
    let cluster = Cluster::start(3, &[QUICK_ELECTIONS]);
    let mut client = cluster.client();
    client.write(&["SET", "k", "before"]).unwrap();
    let paused = cluster.leader();
    cluster.fleet.signal(paused, Signal::STOP);
    let others: Vec<_> = cluster.ids().into_iter().filter(|id| *id != paused).collect();
    cluster.wait_for("a new leader", || {
        others.iter().find(|id| cluster.info(**id).is_some_and(|info| info.leads())).copied()
    });
    client.write(&["SET", "k", "after"]).unwrap();
    // Keep the process stopped long enough for the node to detect the stall. A shorter stall could fall between
    // two wake-ups of its event loop.
    thread::sleep(Duration::from_millis(300));
    // A read that was sent to the old leader while it was stopped must not be answered from its stale state.
    let mut connection = cluster.connection(paused);
    let until = Instant::now() + PATIENCE;
    let asked = thread::spawn(move || connection.ask(&["GET", "k"], until));
    cluster.fleet.signal(paused, Signal::CONT);
    assert_eq!(asked.join().unwrap().unwrap(), Value::Bulk("after".into()));
    assert!(cluster.info(paused).unwrap().number("process_stalls") > Some(0));
    cluster.wait_for("a word of the pause", || cluster.log(paused).contains("stood still").then_some(()));
    assert_ne!(cluster.leader(), 0);
    cluster.converged();
}

#[test]
fn requests_fail_without_a_majority_and_succeed_when_it_returns() {
    let mut cluster = Cluster::start(3, &["--request-timeout-ms=500"]);
    let leader = cluster.leader();
    let others: Vec<_> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    for id in &others {
        cluster.fleet.kill(*id);
    }
    let mut connection = cluster.connection(leader);
    let first = ask(&mut connection, &["SET", "k", "v"]);
    let code = first.error_code().map(|code| String::from_utf8_lossy(code).into_owned());
    assert!(["UNDETERMINED", "CLUSTERDOWN"].contains(&code.as_deref().unwrap_or("")), "{first:?}");
    let read = ask(&mut connection, &["GET", "k"]);
    assert!(read.error_code().is_some(), "{read:?}");
    for id in others {
        cluster.restart(id);
    }
    cluster.leader();
    cluster.client().write(&["SET", "k2", "v"]).unwrap();
    cluster.converged();
}

#[test]
fn graceful_shutdown_is_fast_and_loses_no_data() {
    // A shutdown that waited for one of these timeouts would take far longer than the test waits for it.
    let mut cluster =
        Cluster::start(3, &[QUICK_ELECTIONS, "--drain-ms=600000", "--request-timeout-ms=600000"]);
    cluster.client().write(&["SET", "k", "v"]).unwrap();
    for id in cluster.ids() {
        let status = cluster.fleet.stop(id, PATIENCE).expect("the node waits for no timeout");
        assert_eq!(status.code(), Some(0), "{}", cluster.log(id));
    }
    cluster.fleet.start_all(Instant::now() + PATIENCE).unwrap();
    assert_eq!(get(&mut cluster.client(), "k").unwrap().as_deref(), Some("v"));
}

#[test]
fn row_19_node_with_a_wiped_directory_is_refused_and_told_how_to_rejoin() {
    let mut cluster = Cluster::start(3, &["--self-repair=no"]);
    cluster.client().write(&["SET", "k", "v"]).unwrap();
    let wiped = cluster.follower();
    cluster.fleet.kill(wiped);
    fs::remove_dir_all(cluster.data(wiped)).unwrap();
    let (code, said) = cluster.refused(wiped);
    assert_eq!(code, Some(4), "{said}");
    assert!(said.contains("remove") && said.contains("add"), "no cure is named: {said}");
    cluster.client().write(&["SET", "k", "v2"]).unwrap();
}

#[test]
fn row_18_node_refuses_another_nodes_directory_and_names_its_owner() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.client().write(&["SET", "k", "v"]).unwrap();
    cluster.fleet.kill(1);
    cluster.fleet.kill(2);
    let (one, two) = (cluster.data(1), cluster.data(2));
    let aside = one.with_file_name("aside");
    fs::rename(&one, &aside).unwrap();
    fs::rename(&two, &one).unwrap();
    fs::rename(&aside, &two).unwrap();
    let (code, said) = cluster.refused(1);
    assert_eq!(code, Some(2), "{said}");
    assert!(said.contains("node 2"), "{said}");
}

#[test]
fn row_17_a_second_process_on_one_directory_is_refused() {
    let cluster = Cluster::start(1, &[]);
    let data = cluster.data(1);
    let output = command()
        .args([
            "serve",
            "--id=1",
            "--cluster-name=local",
            &format!("--cluster={}", at(&places(&data, 1)[0])),
            "--data-dir",
        ])
        .arg(&data)
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{said}");
    let pid = cluster.fleet.pid(1).unwrap();
    assert!(said.contains(data.to_str().unwrap()) && said.contains(&format!("process {pid}")), "{said}");
    assert_eq!(said.lines().count(), 1);
}

#[test]
fn row_02_node_with_a_corrupt_log_refuses_to_start_while_the_others_serve() {
    // Eager replication gives every node many log records. The test needs that, because damage to the last
    // record would look like a torn write instead of corruption.
    let mut cluster = Cluster::start(3, &["--replication", "eager", "--self-repair=no"]);
    let mut client = cluster.client();
    for n in 0..50 {
        client.write(&["SET", &format!("key-{n}"), &"v".repeat(400)]).unwrap();
        // A slow follower stores many entries in one record, so let it catch up now and then.
        if n % 10 == 9 {
            cluster.converged();
        }
    }
    let broken = cluster.follower();
    cluster.fleet.kill(broken);
    // Corrupt bytes in the middle of the log, in records that were fsynced long ago.
    let first = segments(&cluster.data(broken)).remove(0);
    let file = OpenOptions::new().read(true).write(true).open(&first).unwrap();
    let mut bytes = [0; 1];
    for at in (4096..12_288).step_by(97) {
        file.read_exact_at(&mut bytes, at).unwrap();
        file.write_all_at(&[bytes[0] ^ 0x55], at).unwrap();
    }
    let (code, said) = cluster.refused(broken);
    assert_eq!(code, Some(2), "{said}");
    assert!(said.contains("segment-"), "the file is not named: {said}");
    client.write(&["SET", "k", "v"]).unwrap();
}

#[test]
fn malformed_client_request_closes_only_its_own_connection() {
    let cluster = Cluster::start(3, &[]);
    let until = Instant::now() + PATIENCE;
    let garbage: &[&[u8]] = &[
        b"*1\r\n$-5\r\n",
        b"*9999999999\r\n",
        b"*1\r\n$99999999999\r\n",
        b"*1\r\nhello\r\n",
        b"GET \"unbalanced\r\n",
    ];
    for bytes in garbage {
        let mut connection = cluster.connection(1);
        connection.send(bytes, until).unwrap();
        let reply = connection.reply(until).unwrap();
        let Value::Error(text) = &reply else { panic!("{reply:?}") };
        assert!(text.starts_with(b"ERR Protocol error"), "{reply:?}");
        assert!(connection.reply(until).is_err(), "the connection should be closed");
    }
    cluster.client().write(&["SET", "k", "v"]).unwrap();
}

#[test]
fn malformed_peer_frame_closes_only_its_own_connection() {
    let cluster = Cluster::start(3, &[]);
    let peer = cluster.fleet.place(1).unwrap().peer.clone();
    let until = Instant::now() + PATIENCE;
    for bytes in [
        &[0xff; 64][..],
        &[16, 0, 0, 0, 1, 2, 3, 4, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
        b"PING\r\n\r\n\r\n",
    ] {
        let mut connection = BlockingConnection::connect(&peer, until).unwrap();
        connection.send(bytes, until).unwrap();
        assert!(connection.reply(until).is_err(), "the connection should be closed");
    }
    cluster.wait_for("both to be counted", || {
        cluster.info(1)?.number("frames_malformed").filter(|malformed| *malformed >= 2)
    });
    cluster.client().write(&["SET", "k", "v"]).unwrap();
    cluster.converged();
}

#[test]
fn client_beyond_max_clients_gets_an_error_reply() {
    let cluster = Cluster::start(1, &["--max-clients=2"]);
    let [_first, second] = [(); 2].map(|()| cluster.admitted(1));
    let mut third = cluster.connection(1);
    let reply = third.reply(Instant::now() + PATIENCE).unwrap();
    assert_eq!(reply, Value::Error("ERR max number of clients reached".into()));
    drop(second);
    cluster.admitted(1);
}

#[test]
fn client_that_does_not_read_its_replies_does_not_block_other_clients() {
    let cluster = Cluster::start(1, &[]);
    let mut writer = cluster.connection(1);
    ask(&mut writer, &["SET", "big", &"x".repeat(1 << 20)]);
    let mut greedy = cluster.connection(1);
    let mut request = Vec::new();
    for _ in 0..200 {
        request.extend_from_slice(b"*2\r\n$3\r\nGET\r\n$3\r\nbig\r\n");
    }
    greedy.send(&request, Instant::now() + PATIENCE).unwrap();
    for n in 0..100 {
        ask(&mut writer, &["SET", "k", &n.to_string()]);
    }
    // When the slow client finally reads, it must get complete replies or find its connection closed. Any other
    // reply is a bug.
    let until = Instant::now() + PATIENCE;
    for _ in 0..200 {
        match greedy.reply(until) {
            Ok(Value::Bulk(value)) => assert_eq!(value.len(), 1 << 20),
            Ok(other) => panic!("{other:?}"),
            Err(_) => break,
        }
    }
}

#[test]
fn follower_in_redirect_mode_answers_writes_with_moved() {
    let cluster = Cluster::start(3, &["--redirect=moved"]);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let reply = ask(&mut cluster.connection(follower), &["SET", "k", "v"]);
    let Value::Error(text) = &reply else { panic!("{reply:?}") };
    let text = String::from_utf8_lossy(text);
    assert!(text.starts_with("MOVED ") && text.ends_with(cluster.address(leader)), "{text}");
    cluster.client().write(&["SET", "k", "v"]).unwrap();
}

#[test]
fn cli_commands_give_the_expected_output_and_exit_codes() {
    let cluster = Cluster::start(3, &[]);
    let run = |words: &[&str]| {
        let output = cluster.run(words);
        (output.status.code(), String::from_utf8(output.stdout).unwrap())
    };
    assert_eq!(run(&["get", "k"]), (Some(1), String::new()));
    assert_eq!(run(&["put", "k", "v"]), (Some(0), "OK\n".into()));
    assert_eq!(run(&["append", "k", "w"]), (Some(0), "2\n".into()));
    assert_eq!(run(&["get", "k"]), (Some(0), "vw\n".into()));
    assert_eq!(run(&["del", "k"]), (Some(0), "OK\n".into()));
    assert_eq!(run(&["del", "k"]), (Some(1), String::new()));
    let (code, table) = run(&["status", PATIENT]);
    assert_eq!(code, Some(0));
    // On a busy machine, `status` rightly adds warnings about slow disks and stalls, each with a duration.
    let is_about_speed = |line: &str| line.starts_with("warning: ") && line.contains(" ms");
    assert_eq!(table.lines().filter(|line| !is_about_speed(line)).count(), 4, "{table}");
    assert!(table.contains("leader") && table.contains("follower"), "{table}");
    assert!(table.contains(concat!(" ", env!("CARGO_PKG_VERSION"))), "no release is named: {table}");
    let (code, json) = run(&["status", "--json", PATIENT]);
    assert_eq!(code, Some(0));
    assert_eq!(
        json.lines().filter(|line| line.starts_with("{\"address\":\"127.0.0.1:")).count(),
        3,
        "{json}"
    );
}

#[test]
fn cli_exits_with_code_3_when_no_node_is_running() {
    let cluster = Cluster::calm(1, &[]);
    let output = cluster.run(&["put", "k", "v", "--timeout-ms=300"]);
    assert_eq!(output.status.code(), Some(3));
    let output = cluster.run(&["status"]);
    assert_eq!(output.status.code(), Some(3));
}

#[test]
fn redis_rs_client_works_against_a_follower() {
    let cluster = Cluster::start(3, &[]);
    let mut connection = cluster.redis(cluster.follower());
    let () = connection.mset(&[("a", 1), ("b", 2)]).unwrap();
    let values: BTreeMap<String, u64> =
        ["a", "b"].map(|key| (key.to_owned(), connection.get::<_, u64>(key).unwrap())).into();
    assert_eq!(values, BTreeMap::from([("a".to_owned(), 1), ("b".to_owned(), 2)]));
    assert_eq!(connection.del::<_, u64>(&["a", "b"]).unwrap(), 2);
    let error = redis::cmd("INCR").arg("text").arg("x").query::<u64>(&mut connection).unwrap_err();
    assert!(error.to_string().contains("wrong number of arguments"), "{error}");
}

/// The node is suspended while the clients send. When it resumes, all sockets are ready at once, so it reads
/// and writes them in several batches.
#[test]
fn batched_socket_io_delivers_each_reply_to_the_right_client() {
    let cluster = Cluster::start(1, &[]);
    let mut asking = cluster.connection(1);
    ask(&mut asking, &["SET", "k", "v"]);
    let exchange = |n: usize| {
        // Use request sizes below, around and above 4 KiB, the size of the node's first read from a socket.
        let text = format!("{n:x<width$}", width = [3, 4000 + n, 9000][n % 3]);
        let bulk = format!("${}\r\n{text}\r\n", text.len());
        (format!("*2\r\n$4\r\nECHO\r\n{bulk}"), bulk)
    };
    let check = |client: &mut TcpStream, expected: &str| {
        let mut reply = vec![0; expected.len()];
        client.read_exact(&mut reply).unwrap();
        assert_eq!(String::from_utf8(reply).unwrap(), expected);
    };
    let mut clients: Vec<_> = (0..150).map(|_| TcpStream::connect(cluster.address(1)).unwrap()).collect();
    for client in &mut clients {
        client.set_read_timeout(Some(PATIENCE)).unwrap();
        client.write_all(b"PING\r\n").unwrap();
        check(client, "+PONG\r\n");
    }
    cluster.fleet.signal(1, Signal::STOP);
    let mut waiting = Vec::new();
    for (n, mut client) in clients.into_iter().enumerate() {
        client.write_all(exchange(n).0.as_bytes()).unwrap();
        match n % 5 {
            // With a linger time of zero, dropping the client resets its connection.
            0 => rustix::net::sockopt::set_socket_linger(&client, Some(Duration::ZERO)).unwrap(),
            1 => {
                client.shutdown(Shutdown::Write).unwrap();
                waiting.push((n, client));
            }
            _ => waiting.push((n, client)),
        }
    }
    cluster.fleet.signal(1, Signal::CONT);
    for (n, client) in &mut waiting {
        check(client, &exchange(*n).1);
        if *n % 5 == 1 {
            assert_eq!(client.read(&mut [0]).unwrap(), 0);
        }
    }
    // Expect the 90 clients that are still open, plus the connection that sends `INFO`.
    cluster.wait_for("the others to be gone", || {
        let Value::Bulk(info) = ask(&mut asking, &["INFO", "clients"]) else { return None };
        String::from_utf8_lossy(&info).contains("connected_clients:91\r\n").then_some(())
    });
}

#[test]
fn lua_math_randomseed_does_not_affect_later_scripts() {
    let cluster = Cluster::start(1, &["--election-timeout-ms=900"]);
    let mut client = cluster.client();
    let mut run = |script: &str| client.write(&["EVAL", script, "0"]);
    let draw = "return {math.random(1e9), math.random(1e9)}";
    let seeded = format!("math.randomseed(42) {draw}");
    let fixed = cluster.wait_for("scripts", || run(&seeded).ok());
    assert_eq!(run(&seeded).unwrap(), fixed);
    for seeding in ["math.randomseed(42)", "math.randomseed(42) error('early')"] {
        let _ = run(seeding);
        assert_ne!(run(draw).unwrap(), fixed, "{seeding}");
    }
}
