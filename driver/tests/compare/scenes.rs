//! Scenes on several connections, with pushes and missing replies. `scenes.txt` has them.

use std::collections::BTreeMap;

use super::{Cluster, Redis, Wire, shown, text};

/// Sends a line, and returns all that comes before the reply to a PING behind it.
fn exchange(wire: &mut Wire, line: &str) -> String {
    wire.send(format!("{}\r\nPING the-end\r\n", line.replace(" ; ", "\r\n")).as_bytes()).unwrap();
    let replies = std::iter::repeat_with(|| shown(&wire.reply().unwrap().expect(line)));
    let replies =
        replies.take_while(|it| !it.ends_with("the-end\\r\\n")).filter(|it| !it.contains("the-end"));
    // A line of MONITOR begins with a time and an address.
    replies.map(|it| it.split_once("] \\\"").map_or(it.clone(), |(_, argv)| argv.into())).collect()
}

/// What each connection has got after each line.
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
fn all_connections_get_what_redis_sends() {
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
