//! Tests replies, such as those of `LRANGE`, that exceed both the maximum frame size between nodes and the
//! limit of a client's output buffer.

use std::io::{Read, Write};
use std::net::TcpStream;

use quorate::kv::KvStore;
use quorate::redis::resp::{Value, write};
use quorate_driver::Server;

use crate::support::{Alone, Cluster, PATIENCE, SLOW_ELECTIONS, ask, at, places};

fn element(number: usize) -> String {
    format!("{number:010}").repeat(100)
}

/// Builds the arguments `command key element...`, with one generated element for each number in `numbers`.
fn with_elements(command: &str, key: &str, numbers: std::ops::Range<usize>) -> Vec<String> {
    [command.to_owned(), key.to_owned()].into_iter().chain(numbers.map(element)).collect()
}

fn expect(socket: &mut TcpStream, expected: &[u8]) {
    let mut got = vec![0; expected.len()];
    socket.read_exact(&mut got).unwrap();
    if got != expected {
        let at = got.iter().zip(expected).take_while(|(one, other)| one == other).count();
        panic!("byte {at} of {} differs: {:.100}", got.len(), String::from_utf8_lossy(&got[at..]));
    }
}

#[test]
fn follower_finishes_a_large_reply_after_its_key_is_deleted() {
    const LEN: usize = 70_000;
    let cluster = Cluster::start(3, &[SLOW_ELECTIONS]);
    let (follower, mut client) = (cluster.follower(), cluster.client());
    let (mut list, mut scores) = (Vec::new(), [b"*6000\r\n".to_vec(), b"*3000\r\n".to_vec()]);
    write::request(&mut list, &(0..LEN).map(element).collect::<Vec<_>>());
    for from in (0..LEN).step_by(1000) {
        client.write(&with_elements("RPUSH", "list", from..from + 1000)).unwrap();
    }
    let mut add = vec!["ZADD".to_owned(), "scores".to_owned()];
    for n in 1000..4000 {
        add.extend([format!("{n}.5"), format!("{n:040}")]);
        write!(scores[0], "$40\r\n{n:040}\r\n$6\r\n{n}.5\r\n").unwrap();
        write!(scores[1], "*2\r\n$40\r\n{n:040}\r\n,{n}.5\r\n").unwrap();
    }
    client.write(&add).unwrap();
    assert!(matches!(client.read(&["LRANGE", "list", "0", "-1"]), Ok(Value::Array(all)) if all.len() == LEN));

    let sockets = ["2", "3"].map(|protocol| {
        let mut socket = TcpStream::connect(cluster.address(follower)).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let commands =
            "LLEN list\r\nLRANGE list 0 -1\r\nPING\r\nZRANGE scores 0 -1 WITHSCORES\r\nZCARD scores\r\n";
        write!(socket, "HELLO {protocol}\r\n{commands}").unwrap();
        let mut seen = Vec::new();
        while !seen.ends_with(b":70000\r\n*") {
            seen.push(0);
            let last = seen.len() - 1;
            socket.read_exact(&mut seen[last..]).unwrap();
        }
        socket
    });
    assert_eq!(ask(&mut cluster.connection(follower), &["DEL", "list"]), Value::Integer(1));
    for (mut socket, scores) in sockets.into_iter().zip(scores) {
        expect(&mut socket, &[&list[1..], b"+PONG\r\n", &scores, b":3000\r\n"].concat());
    }
}

#[test]
fn in_process_call_receives_a_large_reply_in_full() {
    let Some(directory) = Alone::enter() else { return };
    let place = &places(directory.path(), 1)[0];
    let server =
        Server::<KvStore>::new(place.id, &place.directory, &at(place)).set(crate::server::named).log(|_| ());
    let server =
        server.set(|settings| (settings.segment_bytes, settings.request_timeout) = (1 << 20, PATIENCE));
    let node = server.start().unwrap();
    node.handle().call(&with_elements("RPUSH", "list", 0..500)).wait().unwrap();
    let expected = (0..500).map(|number| Value::Bulk(element(number).into())).collect();
    assert!(node.handle().call(&["LRANGE", "list", "0", "-1"]).wait() == Ok(Value::Array(expected)));
    node.stop(PATIENCE).unwrap();
}

#[test]
fn pipelined_large_reads_see_exactly_the_preceding_writes_on_every_node() {
    let cluster = Cluster::start(3, &[SLOW_ELECTIONS]);
    let mut client = cluster.client();
    for node in 1..=3 {
        let key = format!("list{node}");
        client.write(&with_elements("RPUSH", &key, 0..1000)).unwrap();
        let mut socket = TcpStream::connect(cluster.address(node)).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        // Send one small read first. Once the node has answered it, the node knows the cluster version.
        write!(socket, "LLEN {key}\r\n").unwrap();
        expect(&mut socket, b":1000\r\n");
        let (mut commands, mut expected) = (String::new(), Vec::new());
        for first in 0..20 {
            commands += &format!("LRANGE {key} 0 -1\r\nLPOP {key}\r\nGET missing\r\n");
            write::request(&mut expected, &(first..1000).map(element).collect::<Vec<_>>());
            write!(expected, "$1000\r\n{}\r\n$-1\r\n", element(first)).unwrap();
        }
        socket.write_all(commands.as_bytes()).unwrap();
        expect(&mut socket, &expected);
    }
}
