//! Compares scripted scenarios with Redis that involve several connections, push messages and suppressed
//! replies. The scenarios are in `scenes.txt`.

use std::collections::BTreeMap;

use super::{Cluster, Redis, Wire, shown, text};

/// Sends `line` followed by a `PING`, and returns everything that arrives before the reply to the `PING`.
fn exchange(wire: &mut Wire, line: &str) -> String {
    wire.send(format!("{}\r\nPING the-end\r\n", line.replace(" ; ", "\r\n")).as_bytes()).unwrap();
    let replies = std::iter::repeat_with(|| shown(&wire.reply().unwrap().expect(line)));
    let replies =
        replies.take_while(|it| !it.ends_with("the-end\\r\\n")).filter(|it| !it.contains("the-end"));
    // Strip the timestamp and client address from `MONITOR` lines, because they differ between the servers.
    replies.map(|it| it.split_once("] \\\"").map_or(it.clone(), |(_, argv)| argv.into())).collect()
}

/// Runs one scenario against `address`. Returns, for each line of the scenario, what every connection received
/// after it.
fn play(address: &str, scene: &str) -> Vec<String> {
    exchange(&mut Wire::connect(address).unwrap(), "FLUSHALL ; FUNCTION FLUSH");
    let mut wires = BTreeMap::from([("a", 3), ("b", 2), ("c", 2)].map(|(name, protocol)| {
        let mut wire = Wire::connect(address).unwrap();
        exchange(&mut wire, &format!("HELLO {protocol}"));
        (name, wire)
    }));
    let id = shown(text(&wires.get_mut("c").unwrap().ask(&["CLIENT", "ID"]).unwrap()));
    let lines = scene.lines().filter(|line| !line.starts_with('#')).map(|line| {
        let (name, argv) = line.split_once(' ').unwrap();
        let own = exchange(wires.get_mut(&name[..1]).unwrap(), &argv.replace("$c", &id));
        let own = if name.ends_with('?') { own[..1].into() } else { own };
        let all = wires.iter_mut().map(|(it, wire)| {
            format!("\n  {it} {}{}", if name.starts_with(it) { &own } else { "" }, exchange(wire, ""))
        });
        line.to_owned() + &all.collect::<String>()
    });
    lines.collect()
}

#[test]
fn multi_connection_scenarios_get_the_same_replies_and_pushes_as_in_redis() {
    let (Some(redis), Some(newer)) = (Redis::start(&[]), Redis::start_newer()) else { return };
    let (cluster, mut differences) = (Cluster::start(1, &["--election-timeout-ms", "4000"]), String::new());
    for scene in include_str!("scenes.txt").split("\n\n") {
        let redis = if scene.starts_with("# Redis 8") { &newer } else { &redis };
        let pairs =
            play(&redis.address, scene).into_iter().zip(play(cluster.address(cluster.leader()), scene));
        differences.extend(
            pairs
                .filter(|(theirs, ours)| theirs != ours)
                .map(|(theirs, ours)| format!("Redis: {theirs}\nours: {ours}\n")),
        );
    }
    assert!(differences.is_empty(), "{differences}");
}
