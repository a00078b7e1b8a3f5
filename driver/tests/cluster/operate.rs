//! What somebody meets who runs a cluster: odd clients, signals, limits, and whether writes are accepted.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::Instant;

use quorate::codec::resp::Value;
use rustix::process::Signal;

use crate::support::{Alone, Cluster, PATIENCE, QUORATE, ask, done};

/// Counterexample: the server closed while the client was still sending, which then saw a broken pipe and no reason.
#[test]
fn a_command_that_is_too_long_is_answered_while_it_is_still_sent() {
    let cluster = Cluster::start(1, &[]);
    let mut client = TcpStream::connect(cluster.address(1)).unwrap();
    client.set_read_timeout(Some(PATIENCE)).unwrap();
    let length = 600 << 20;
    client.write_all(format!("*3\r\n$3\r\nSET\r\n$1\r\na\r\n${length}\r\n").as_bytes()).unwrap();
    client.write_all(&vec![b'x'; 64 << 20]).unwrap();
    let mut reply = String::new();
    client.read_to_string(&mut reply).unwrap();
    assert_eq!(reply, "-ERR Protocol error: invalid bulk length\r\n");
    let mut connection = cluster.connection(1);
    assert_eq!(ask(&mut connection, &["GET", "a"]), Value::Null);
}

#[test]
fn who_is_refused_for_want_of_room_hears_so_and_so_do_people() {
    let cluster = Cluster::start(1, &["--max-clients=2"]);
    // Connections of the start may not be gone yet.
    let served = || {
        let mut connection = cluster.connection(1);
        let reply = connection.ask(&["PING"], Instant::now() + PATIENCE).ok()?;
        (reply == Value::Simple("PONG".into())).then_some(connection)
    };
    let held = [(); 2].map(|()| cluster.wait_for("a place", served));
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
fn a_low_limit_of_open_files_is_told_at_the_start() {
    let cluster = Cluster::planned(1, &[]);
    let command = cluster.fleet.command(cluster.fleet.place(1).unwrap());
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -n 1024 && exec \"$0\" \"$@\"", QUORATE]).args(command.get_args());
    let mut node = limited.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(node.stderr.take().unwrap()).lines().map_while(Result::ok);
    // The next line comes when the node has begun.
    let log: Vec<_> = lines.take_while(|line| !line.contains("a member of cluster")).collect();
    node.kill().unwrap();
    node.wait().unwrap();
    assert!(log.iter().any(|line| line.contains("only 512 clients can connect, not 10000")), "{log:?}");
}

/// A terminal that is closed, or a supervisor that asks for settings to be read again, ends no node.
#[test]
fn a_hangup_ends_nobody() {
    let cluster = Cluster::start(1, &[]);
    cluster.fleet.signal(1, Signal::HUP);
    let mut connection = cluster.connection(1);
    assert_eq!(ask(&mut connection, &["PING"]), Value::Simple("PONG".into()));
}

/// As in `quorate help | head -1`: a reader that has gone away ends a command, and makes it panic no more.
#[test]
fn a_reader_that_has_gone_away_is_no_fault() {
    let _alone = Alone::new();
    for words in
        [&["help"][..], &["version"], &["serve", "--help"], &["status", "--help"], &["sim", "--help"]]
    {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let output =
            Command::new(QUORATE).args(words).stdout(writer).stderr(Stdio::piped()).output().unwrap();
        assert_eq!((output.status.code(), output.stderr), (Some(0), vec![]), "{words:?}");
    }
}

#[test]
fn health_says_whether_writes_are_taken() {
    let mut cluster = Cluster::start(3, &[]);
    done(&cluster, &["health"]);
    let keys = ask(&mut cluster.connection(1), &["DBSIZE"]);
    assert_eq!(keys, Value::Integer(0), "it leaves nothing behind");
    cluster.fleet.kill(1);
    cluster.fleet.kill(2);
    let output = cluster.run(&["health", "--timeout-ms=500"]);
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(3), "{said}");
    assert!(said.starts_with("quorate: writes are not accepted: "), "{said}");
}

/// The value of a setting on node 1.
fn setting(cluster: &Cluster, name: &str) -> Value {
    match ask(&mut cluster.connection(1), &["CONFIG", "GET", name]) {
        Value::Array(mut pair) if pair.len() == 2 => pair.remove(1),
        other => panic!("{other:?}"),
    }
}

#[test]
fn replication_is_eager_unless_thrifty_is_chosen() {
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

/// Whether node 1 uses `io_uring` and `O_DIRECT`. INFO must agree with the kernel's list of its open files.
#[cfg(target_os = "linux")]
fn io_in_use(cluster: &Cluster) -> [bool; 2] {
    use std::fs;

    cluster.client().write(&["SET", "k", "v"]).unwrap();
    let process = std::path::PathBuf::from(format!("/proc/{}", cluster.fleet.pid(1).unwrap()));
    let mut open = [false; 2];
    for file in fs::read_dir(process.join("fd")).unwrap().map(Result::unwrap) {
        let details = fs::read_to_string(process.join("fdinfo").join(file.file_name()));
        // A socket may have been closed meanwhile.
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
fn io_uring_and_direct_io_can_be_switched_off_and_info_says_what_is_in_use() {
    // The system decides what is used by default.
    let [ring, direct] = io_in_use(&Cluster::start(1, &[]));
    for (name, expected) in [("io-uring", [false, direct]), ("direct-io", [ring, false])] {
        let cluster = Cluster::start(1, &[&format!("--{name}=no")]);
        assert_eq!(setting(&cluster, name), Value::from("no"));
        assert_eq!(io_in_use(&cluster), expected, "{name}");
    }
}
