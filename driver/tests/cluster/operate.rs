//! Tests situations that an operator meets: unusual clients, signals, system limits, I/O settings and the
//! health check.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use quorate::redis::resp::Value;
use rustix::process::Signal;

use crate::support::{Alone, Cluster, PATIENCE, PATIENT, QUORATE, ask, command, done};

/// Regression test: the server closed the connection while the client was still sending, so the client saw a
/// broken pipe instead of the error reply.
#[test]
fn client_still_sending_an_oversized_command_receives_the_error_reply() {
    let cluster = Cluster::start(1, &[]);
    let mut client = TcpStream::connect(cluster.address(1)).unwrap();
    client.set_read_timeout(Some(PATIENCE)).unwrap();
    let (length, part) = (600 << 20, vec![b'x'; 64 << 20]);
    client.write_all(format!("*3\r\n$3\r\nSET\r\n$1\r\na\r\n${length}\r\n").as_bytes()).unwrap();
    client.write_all(&part).unwrap();
    let mut reply = String::new();
    client.read_to_string(&mut reply).unwrap();
    assert_eq!(reply, "-ERR Protocol error: invalid bulk length\r\n");
    let mut connection = cluster.connection(1);
    assert_eq!(ask(&mut connection, &["GET", "a"]), Value::Null);
}

#[test]
fn refusal_at_max_clients_is_sent_to_the_client_and_logged() {
    let cluster = Cluster::start(1, &["--max-clients=2"]);
    let held = [(); 2].map(|()| cluster.admitted(1));
    let mut refused = TcpStream::connect(cluster.address(1)).unwrap();
    refused.set_read_timeout(Some(PATIENCE)).unwrap();
    refused.write_all(b"PING\r\n").unwrap();
    let mut reply = String::new();
    refused.read_to_string(&mut reply).unwrap();
    assert_eq!(reply, "-ERR max number of clients reached\r\n");
    drop(held);
    cluster.wait_for("a line about it", || cluster.log(1).contains("2 clients are connected").then_some(()));
}

#[test]
fn low_open_file_limit_is_logged_at_startup() {
    let cluster = Cluster::calm(1, &[]);
    let command = cluster.fleet.command(cluster.fleet.place(1).unwrap());
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -n 1024 && exec \"$0\" \"$@\"", QUORATE]).args(command.get_args());
    let mut node = limited.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(node.stderr.take().unwrap()).lines().map_while(Result::ok);
    // Collect the startup log. The line "a member of cluster" marks the end of startup.
    let log: Vec<_> = lines.take_while(|line| !line.contains("a member of cluster")).collect();
    node.kill().unwrap();
    node.wait().unwrap();
    assert!(log.iter().any(|line| line.contains("only 512 clients can connect, not 10000")), "{log:?}");
}

/// SIGHUP must not stop a node. The signal arrives when a terminal closes, or when a supervisor asks for the
/// settings to be reloaded.
#[test]
fn sighup_does_not_stop_the_node() {
    let cluster = Cluster::start(1, &[]);
    cluster.fleet.signal(1, Signal::HUP);
    let mut connection = cluster.connection(1);
    assert_eq!(ask(&mut connection, &["PING"]), Value::Simple("PONG".into()));
}

/// When standard output is closed early, as in `quorate help | head -1`, the command must exit quietly instead
/// of panicking.
#[test]
fn cli_exits_cleanly_when_stdout_is_a_broken_pipe() {
    let Some(_alone) = Alone::enter() else { return };
    for words in
        [&["help"][..], &["version"], &["serve", "--help"], &["status", "--help"], &["sim", "--help"]]
    {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let output = command().args(words).stdout(writer).stderr(Stdio::piped()).output().unwrap();
        assert_eq!((output.status.code(), output.stderr), (Some(0), vec![]), "{words:?}");
    }
}

#[test]
fn health_command_reports_whether_writes_are_accepted() {
    let mut cluster = Cluster::start(3, &[]);
    done(&cluster, &["health", PATIENT]);
    let keys = ask(&mut cluster.connection(1), &["DBSIZE"]);
    assert_eq!(keys, Value::Integer(0), "it leaves nothing behind");
    cluster.fleet.kill(1);
    cluster.fleet.kill(2);
    let output = cluster.run(&["health", "--timeout-ms=500"]);
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(3), "{said}");
    assert!(said.starts_with("quorate: writes are not accepted: "), "{said}");
}

/// Returns the value of the setting `name` on node 1, read with `CONFIG GET`.
fn setting(cluster: &Cluster, name: &str) -> Value {
    match ask(&mut cluster.connection(1), &["CONFIG", "GET", name]) {
        Value::Array(mut pair) if pair.len() == 2 => pair.remove(1),
        other => panic!("{other:?}"),
    }
}

#[test]
fn writes_are_replicated_in_both_replication_modes() {
    for (flags, expected) in [(&[][..], "eager"), (&["--replication=thrifty"], "thrifty")] {
        let cluster = Cluster::start(3, flags);
        assert_eq!(setting(&cluster, "replication"), Value::from(expected));
        let mut client = cluster.client();
        for _ in 0..50 {
            client.write(&["INCR", "n"]).unwrap();
        }
        for id in 1..=3 {
            assert_eq!(ask(&mut cluster.connection(id), &["GET", "n"]), Value::from("50"));
        }
    }
}

/// Returns whether node 1 uses `io_uring` and whether it uses `O_DIRECT`, according to its open files in
/// `/proc`. Asserts that `INFO` reports the same.
#[cfg(target_os = "linux")]
fn io_in_use(cluster: &Cluster) -> [bool; 2] {
    use std::fs;

    cluster.client().write(&["SET", "k", "v"]).unwrap();
    let process = std::path::PathBuf::from(format!("/proc/{}", cluster.fleet.pid(1).unwrap()));
    let mut open = [false; 2];
    for file in fs::read_dir(process.join("fd")).unwrap().map(Result::unwrap) {
        let details = fs::read_to_string(process.join("fdinfo").join(file.file_name()));
        // Skip a file descriptor, such as a socket, that was closed after the directory was listed.
        let (Ok(name), Ok(details)) = (fs::read_link(file.path()), details) else { continue };
        let flags = details.lines().find_map(|line| line.strip_prefix("flags:")).unwrap();
        open[0] |= name.as_os_str() == "anon_inode:[io_uring]";
        open[1] |= u32::from_str_radix(flags.trim(), 8).unwrap() & rustix::fs::OFlags::DIRECT.bits() != 0;
    }
    let info = cluster.info(1).unwrap();
    assert_eq!(
        ["io_uring_active", "direct_io_active"].map(|name| info.number(name)),
        open.map(|is| Some(is.into()))
    );
    open
}

#[test]
#[cfg(target_os = "linux")]
fn io_uring_and_direct_io_can_be_disabled_and_info_reports_their_use() {
    // The defaults depend on what this system supports, so find them out first.
    let [ring, direct] = io_in_use(&Cluster::start(1, &[]));
    for (name, expected) in [("io-uring", [false, direct]), ("direct-io", [ring, false])] {
        let cluster = Cluster::start(1, &[&format!("--{name}=no")]);
        assert_eq!(setting(&cluster, name), Value::from("no"));
        assert_eq!(io_in_use(&cluster), expected, "{name}");
    }
}
