//! Tests how a real `quorate` process, with real sockets and its own allocator, limits the memory and other
//! resources that clients can use.

use std::io::{Read, Write};
use std::net::TcpStream;

use quorate::redis::resp::Value;

use crate::support::{Cluster, PATIENCE, ask};

fn connect(cluster: &Cluster) -> TcpStream {
    let socket = TcpStream::connect(cluster.address(1)).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).and(socket.set_write_timeout(Some(PATIENCE))).unwrap();
    socket
}

fn run(cluster: &Cluster, line: &str) -> Value {
    ask(&mut cluster.connection(1), &line.split(' ').collect::<Vec<_>>())
}

fn field(cluster: &Cluster, name: &str) -> u64 {
    let text = String::from_utf8_lossy(run(cluster, "INFO").text().unwrap()).into_owned();
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok()).unwrap()
}

/// Reads from `socket` until it closes or `most` bytes have arrived, and returns the number of bytes read.
fn count_bytes(socket: &TcpStream, most: u64) -> u64 {
    std::io::copy(&mut socket.take(most), &mut std::io::sink()).unwrap()
}

#[test]
fn clients_exceeding_maxmemory_clients_are_evicted_logged_and_counted() {
    let cluster = Cluster::start(1, &["--maxmemory-clients=8MiB"]);
    run(&cluster, "SETRANGE page 99999 x");
    let mut idle = cluster.connection(1);
    let _stalled = [(); 30].map(|()| {
        let mut socket = connect(&cluster);
        socket.write_all("GET page\r\n".repeat(500).as_bytes()).unwrap();
        socket
    });
    cluster.wait_for("the count", || (field(&cluster, "evicted_clients") >= 22).then_some(()));
    cluster.wait_for("the line", || cluster.log(1).contains("exceed maxmemory-clients").then_some(()));
    assert_eq!(ask(&mut idle, &["STRLEN", "page"]), Value::Integer(100_000));
}

#[test]
fn client_can_pipeline_more_than_the_socket_buffers_hold_before_reading() {
    let (cluster, word) = (Cluster::start(1, &[]), "x".repeat(10_000));
    let mut socket = connect(&cluster);
    socket.write_all(format!("ECHO {word}\r\n").repeat(3_000).as_bytes()).unwrap();
    assert_eq!(count_bytes(&socket, 3_000 * 10_010), 3_000 * 10_010);
}

#[test]
fn bytes_after_a_protocol_error_do_not_keep_the_socket_open() {
    let cluster = Cluster::start(1, &[]);
    let (mut socket, mut reply) = (connect(&cluster), String::new());
    socket.write_all(b"*x\r\n").and_then(|()| socket.read_to_string(&mut reply)).unwrap();
    assert!(reply.starts_with("-ERR Protocol error"), "{reply}");
    // After the error the node discards at most 4 MiB of input every 5 ms. A slow machine therefore accepts
    // fewer chunks before the socket closes, never more.
    let chunk = vec![b'x'; 1 << 20];
    assert!((0..500).any(|_| socket.write_all(&chunk).is_err()));
}

#[test]
fn slow_client_is_disconnected_when_too_much_deleted_data_is_pinned() {
    let cluster = Cluster::start(1, &[]);
    let element = "x".repeat(4_000_000);
    let readers = [(); 5].map(|()| {
        run(&cluster, "DEL list");
        (0..9).for_each(|_| drop(ask(&mut cluster.connection(1), &["RPUSH", "list", &element])));
        let mut socket = connect(&cluster);
        socket.write_all(b"LRANGE list 0 -1\r\n").and_then(|()| socket.read_exact(&mut [0])).unwrap();
        socket
    });
    let are_whole = [&readers[0], &readers[4]].map(|socket| count_bytes(socket, 36_000_000) == 36_000_000);
    assert_eq!(are_whole, [false, true]);
}

#[test]
fn deleting_a_user_or_killing_sessions_frees_the_sessions() {
    let cluster = Cluster::start(1, &[]);
    let mut last = Value::Null;
    for user in ["ann", "bob", "eve"] {
        run(&cluster, &format!("ACL SETUSER {user} on nopass +@connection"));
        let mut own = cluster.connection(1);
        ask(&mut own, &["AUTH", user, "any"]);
        (0..2).for_each(|_| last = ask(&mut own, &["SESSION", "OPEN"]));
        let denied = own.ask(&["SESSION", "KILL", "ALL"], std::time::Instant::now() + PATIENCE).unwrap();
        assert_eq!(denied.error_code(), Some(&b"NOPERM"[..]));
    }
    let Value::Integer(id) = last else { panic!("{last:?}") };
    let left =
        ["ACL DELUSER ann", "SESSION KILL USER bob", &format!("SESSION KILL ID {id}"), "SESSION KILL ALL"]
            .map(|line| {
                run(&cluster, line);
                field(&cluster, "sessions")
            });
    assert_eq!(left, [4, 2, 1, 0]);
}

#[test]
#[cfg(target_os = "linux")]
fn the_memory_of_deleted_keys_returns_to_the_system() {
    let cluster = Cluster::start(1, &[]);
    let (mut socket, mut commands) = (connect(&cluster), Vec::new());
    (0..40_000).for_each(|n| write!(commands, "SETRANGE {n} 7499 x\r\n").unwrap());
    socket.write_all(&commands).unwrap();
    assert_eq!(count_bytes(&socket, 280_000), 280_000);
    cluster.wait_for("the growth", || (field(&cluster, "used_memory_rss") > 280 << 20).then_some(()));
    run(&cluster, "FLUSHALL");
    cluster.wait_for("the return", || (field(&cluster, "used_memory_rss") < 100 << 20).then_some(()));
}

/// Regression test: the allocator disabled transparent huge pages for the whole process, so the log's write
/// buffer could not use a huge page.
#[test]
#[cfg(target_os = "linux")]
fn transparent_huge_pages_are_enabled_only_in_madvise_mode() {
    let has = |path: &str, text| std::fs::read_to_string(path).is_ok_and(|it| it.contains(text));
    let cluster = Cluster::start(1, &[]);
    assert_eq!(
        has(&format!("/proc/{}/status", cluster.fleet.pid(1).unwrap()), "THP_enabled:\t1"),
        has("/sys/kernel/mm/transparent_hugepage/enabled", "[madvise]")
    );
}
