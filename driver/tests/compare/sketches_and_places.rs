//! Compares random HyperLogLog and geo commands with Redis, and checks that each server can restore the other's
//! `DUMP` payloads.

use quorate::rng::Rng;

use super::{Cluster, Redis, Wire, number, shown, text};

/// The command templates. `expand` replaces each placeholder that begins with `$` by random arguments.
const FORMS: &[&str] = &[
    "PFADD $h $many",
    "PFADD $h $m",
    "PFADD $h",
    // Give `PFCOUNT` two keys. With one key, Redis would cache the count inside the string, which `GET` would
    // then show.
    "PFCOUNT $h $h",
    "PFMERGE $h $h $h",
    "GET $h",
    "DEL $h $h",
    "GEOADD $g $point $m $point $m $point $m",
    "GEOADD $g $add $add $point $m",
    "GEOPOS $g $m $m",
    "GEOHASH $g $m $m",
    "GEODIST $g $m $m $unit",
    "GEODIST $g $m $m",
    "GEORADIUS $g $point $length $unit $option $option",
    "GEORADIUS $g $point $length $unit $option STORE stored",
    "GEORADIUS_RO $g $point $length $unit $option",
    "GEORADIUSBYMEMBER $g $m $length $unit $option STOREDIST far",
    "GEORADIUSBYMEMBER_RO $g $m $length $unit $option $option",
    "GEOSEARCH $g $from $by $option $option $option",
    "GEOSEARCH $g $by $from $option",
    "GEOSEARCHSTORE stored $g $from $by $option",
    "GEOSEARCHSTORE far $g $from $by STOREDIST",
    "ZRANGE stored 0 -1 WITHSCORES",
    "ZRANGE far 0 -1",
    "ZREM $g $m",
];

fn expand(form: &str, rng: &mut Rng) -> String {
    let word = |word: &str| {
        let (right, wrong): (&[&str], &[&str]) = match word {
            "$many" => {
                return (0..=rng.below(600))
                    .map(|_| format!("{} ", rng.next_u64() >> rng.below(60)))
                    .collect();
            }
            "$m" => return rng.below(60).to_string(),
            "$number" => return (rng.below(1_000) << rng.below(8)).to_string(),
            "$degrees" => {
                // Include points near the date line and near a pole.
                let (x, y) =
                    [(13.0, 52.0), (176.0, -3.0), (-180.0, -3.0), (-20.0, 81.0)][rng.below(4) as usize];
                return [x, y].map(|it| (it + rng.below(4_000_000) as f64 / 1e6).to_string()).join(" ");
            }
            "$h" => (&["h1", "h2", "h3", "h4", "h5", "h6"], &["h7"]),
            "$g" => (&["g"], &["none", "text"]),
            "$add" => (&["NX", "XX", "CH", ""], &["GT"]),
            "$point" => (&["$degrees"], &["181 0", "0 86", "x 1", "1"]),
            "$length" => (&["$number"], &["-1", "far"]),
            "$unit" => (&["km", "KM", "mi", "m", "ft"], &["yd"]),
            "$from" => (&["FROMMEMBER $m", "FROMLONLAT $point"], &["", "$from $from"]),
            "$by" => (&["BYRADIUS $length $unit", "BYBOX $length $length $unit"], &["", "$by $by"]),
            "$option" => (
                &["", "ASC", "DESC", "COUNT 3", "COUNT 2 ANY", "WITHDIST", "WITHHASH", "WITHCOORD"],
                &["ANY", "COUNT 0", "COUNT"],
            ),
            _ => return word.to_owned(),
        };
        let choices = if rng.chance(1, 25) { wrong } else { right };
        expand(choices[rng.below(choices.len() as u64) as usize], rng)
    };
    form.split(' ').map(word).collect::<Vec<_>>().join(" ")
}

/// Sends a line to both servers, whose replies must be the same.
fn both(wires: &mut [Wire; 2], line: &str) -> Vec<u8> {
    let [theirs, ours] =
        wires.each_mut().map(|it| it.ask(&line.split_whitespace().collect::<Vec<_>>()).unwrap());
    assert!(
        ours == theirs || line.starts_with("HELLO"),
        "{line}\nRedis {}\nours  {}",
        shown(&theirs),
        shown(&ours)
    );
    ours
}

fn connect(redis: &Redis, cluster: &Cluster) -> [Wire; 2] {
    [&redis.address[..], cluster.address(cluster.leader())].map(|address| Wire::connect(address).unwrap())
}

#[test]
fn random_hyperloglog_and_geo_commands_match_redis() {
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = crate::cluster_of(1);
    let (wires, rng) =
        (&mut connect(&redis, &cluster), &mut Rng::stream(number("QUORATE_SEED").unwrap_or(1), 0));
    let mut succeeded = [false; FORMS.len()];
    both(wires, "SET text x");
    for protocol in ["HELLO 2", "HELLO 3"] {
        both(wires, protocol);
        for _ in 0..number("QUORATE_COMPARE").unwrap_or(2_500) {
            let form = rng.below(FORMS.len() as u64) as usize;
            succeeded[form] |= !both(wires, &expand(FORMS[form], rng)).starts_with(b"-");
        }
    }
    assert_eq!(succeeded, [true; FORMS.len()]);
}

#[test]
fn redis_and_quorate_restore_each_others_dump_payloads() {
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = crate::cluster_of(1);
    let (wires, rng) = (&mut connect(&redis, &cluster), &mut Rng::stream(1, 0));
    let stream =
        "XADD k 1-1 f v;XADD k 2-1 g w;XGROUP CREATE k g 0;XREADGROUP GROUP g c STREAMS k >;XDEL k 1-1";
    for (writes, reads) in [
        ("SETRANGE k 5000 compressed", "GET k"),
        ("SET k -70000", "GET k"),
        ("RPUSH k $many", "LRANGE k 0 -1"),
        ("SADD k a $many", "SORT k ALPHA"),
        ("ZADD k 1.5 a -inf b", "ZRANGE k 0 -1 WITHSCORES"),
        ("HSET k a 1 b x", "HMGET k a b;HLEN k"),
        ("PFADD k $many", "PFCOUNT k"),
        (stream, "XRANGE k - +;XINFO GROUPS k;XPENDING k g"),
    ] {
        both(wires, "DEL k");
        writes.split(';').for_each(|line| drop(both(wires, &expand(line, rng))));
        let before: Vec<_> = reads.split(';').map(|line| both(wires, line)).collect();
        let dumps = wires.each_mut().map(|wire| wire.ask(&["DUMP", "k"]).unwrap());
        for (wire, dump) in wires.iter_mut().zip(dumps.iter().rev()) {
            let reply =
                wire.ask(&[&b"RESTORE"[..], b"k", b"4102444800123", text(dump), b"REPLACE", b"ABSTTL"]);
            assert_eq!(shown(&reply.unwrap()), "+OK\\r\\n", "{writes}");
        }
        both(wires, "PEXPIRETIME k");
        assert_eq!(reads.split(';').map(|line| both(wires, line)).collect::<Vec<_>>(), before);
    }
    let load = ["FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() return 7 end)"];
    let dumps =
        wires.each_mut().map(|wire| wire.ask(&load).and_then(|_| wire.ask(&["FUNCTION", "DUMP"])).unwrap());
    both(wires, "FUNCTION FLUSH");
    for policy in ["APPEND", "APPEND", "REPLACE", "FLUSH"] {
        let restore = |at: usize| {
            wires[at].ask(&[&b"FUNCTION"[..], b"RESTORE", text(&dumps[1 - at]), policy.as_bytes()])
        };
        let [theirs, ours] = [0, 1].map(restore).map(|reply| shown(&reply.unwrap()));
        assert_eq!((ours, both(wires, "FCALL f 0")), (theirs, b":7\r\n".into()));
    }
}
