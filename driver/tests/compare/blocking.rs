//! Compares blocking commands with Redis. Clients block at different nodes of a cluster, and each must get the
//! reply that Redis gives.

use super::{Cluster, Redis, Wire, shown};
use crate::support::poll;

/// The test scenarios. Each has the blocking commands, sent in order on separate connections, and the commands
/// that another connection then sends to unblock them all.
const SCENES: &[(&[&str], &[&str])] = &[
    (&["BLPOP a 0", "BRPOP b a 0", "BLMPOP 0 2 a b LEFT COUNT 5"], &["RPUSH a 1 2 3 4"]),
    (&["BLMOVE b c LEFT RIGHT 0", "BRPOPLPUSH a b 0", "BLPOP c 0"], &["LPUSH a 1"]),
    (&["BRPOPLPUSH a b 0", "BLPOP a 0"], &["SET b text", "LPUSH a 1"]),
    (&["BZPOPMIN a 0", "BZPOPMAX b a 0", "BZMPOP 0 1 a MAX COUNT 2"], &["ZADD a 1 w 2.5 x 3 y 4 z"]),
    (&["BLPOP a 0", "BZPOPMIN a 0"], &["SET a text", "DEL a", "ZADD a 1 x", "RPUSH b 1", "RENAME b a"]),
    (&["BLPOP a 0"], &["MULTI", "RPUSH a 1", "DEL a", "EXEC", "RPUSH b 2 1", "SORT b STORE a"]),
    (&["BLPOP a 0"], &["SELECT 1", "RPUSH a 1", "SWAPDB 0 1", "SELECT 0"]),
    (&["BLPOP a 0", "BLPOP a 0"], &["EVAL return(redis.call('rpush','a',1,2)) 0"]),
    (&["XREAD BLOCK 0 STREAMS s $", "XREAD BLOCK 0 STREAMS t s $ 1-0"], &["XADD s 2-0 f v"]),
    (
        &["XREADGROUP GROUP g x COUNT 1 BLOCK 0 STREAMS s >", "XREADGROUP GROUP g y BLOCK 0 STREAMS s >"],
        &["XADD s 2-0 f v", "XADD s 3-0 f w"],
    ),
];

/// Commands that return without another client's help: they time out, find data at once, or fail.
const ALONE: &[&str] = &[
    "BLPOP a 0.01",
    "BLMOVE a b LEFT LEFT 0.01",
    "BZMPOP 0.01 1 a MIN",
    "XREAD BLOCK 1 STREAMS s $",
    "XREAD BLOCK 0 STREAMS s 0",
    "XREADGROUP GROUP g x BLOCK 1 STREAMS s >",
    "XREADGROUP GROUP none x BLOCK 0 STREAMS s >",
    "BLPOP a s 0",
    "BZPOPMAX s 0",
    "BRPOP a -1",
    "BRPOPLPUSH a b x",
    "BLMPOP x 0 a LEFT",
    "CLIENT UNBLOCK 999999",
    "CLIENT UNBLOCK 1 SOON",
];

fn ask(wire: &mut Wire, line: &str) -> String {
    shown(&wire.ask(&line.split(' ').collect::<Vec<_>>()).unwrap())
}

/// Sends `line` on a new connection and waits until the client is blocked. Returns the connection and its
/// client id.
fn block(address: &str, protocol: &str, line: &str) -> (Wire, String) {
    let (mut wire, mut observer) = (Wire::connect(address).unwrap(), Wire::connect(address).unwrap());
    let mut blocked = || {
        let info = String::from_utf8(observer.ask(&["INFO", "clients"]).unwrap()).unwrap();
        info.lines().find(|line| line.starts_with("blocked_clients")).unwrap().to_owned()
    };
    ask(&mut wire, &format!("HELLO {protocol}"));
    let (id, before) = (ask(&mut wire, "CLIENT ID").replace(|it: char| !it.is_ascii_digit(), ""), blocked());
    wire.send(format!("{line}\r\n").as_bytes()).unwrap();
    assert!(poll(|| (blocked() != before).then_some(())).is_some(), "{line} does not block");
    // This write follows the same path to the leader as the blocking command. Its reply therefore shows that
    // the blocking command has reached the leader.
    ask(&mut observer, "DEL z");
    (wire, id)
}

/// Runs all scenarios and returns their replies. The blocking clients connect to `addresses` in round-robin
/// order.
fn play(addresses: &[String], protocol: &str) -> Vec<String> {
    let (mut other, mut replies) = (Wire::connect(&addresses[0]).unwrap(), Vec::new());
    let reset =
        |other: &mut Wire| ["FLUSHALL", "XADD s 1-0 f u", "XGROUP CREATE s g $"].map(|it| ask(other, it));
    ask(&mut other, &format!("HELLO {protocol}"));
    for (waiters, lines) in SCENES {
        reset(&mut other);
        let at = addresses.iter().cycle().skip(1);
        let wires: Vec<_> =
            waiters.iter().zip(at).map(|(line, address)| block(address, protocol, line)).collect();
        lines.iter().for_each(|line| _ = ask(&mut other, line));
        for (line, (mut wire, _)) in waiters.iter().zip(wires) {
            replies.push(format!("{line}: {}", shown(&wire.reply().unwrap().unwrap())));
        }
    }
    reset(&mut other);
    replies.extend(ALONE.iter().map(|line| format!("{line}: {}", ask(&mut other, line))));
    for reason in ["TIMEOUT", "ERROR"] {
        let (mut wire, id) = block(&addresses[0], protocol, "BLPOP a 0");
        replies.push(ask(&mut other, &format!("CLIENT UNBLOCK {id} {reason}")));
        replies.push(shown(&wire.reply().unwrap().unwrap()));
    }
    replies
}

#[test]
fn blocking_commands_on_any_node_get_the_same_replies_as_in_redis() {
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = Cluster::start(3, &[]);
    cluster.leader();
    let ours = [1, 2, 3].map(|id| cluster.address(id).to_owned());
    for protocol in ["2", "3"] {
        let expected = play(std::slice::from_ref(&redis.address), protocol);
        play(&ours, protocol).iter().zip(&expected).for_each(|(ours, expected)| assert_eq!(ours, expected));
    }
}
