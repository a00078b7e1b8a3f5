//! Differential tests against Redis. The tests send the same random commands to a real redis-server and to
//! Quorate, and require the same replies byte for byte, except for the differences listed in
//! `src/docs/using/redis_compatibility.md`.
//!
//! `cargo test-rest` compares a few thousand commands with fixed seeds. `QUORATE_COMPARE=100000` requests a full run
//! of 100,000 commands, which prints how often each command and option succeeded, and fails if any was too
//! rare. `QUORATE_SEED` selects other random commands.
//!
//! The comparisons are skipped, with a message, if `redis-server-7.4` is not in `PATH`. The comparisons with
//! Redis 8 likewise need `redis-server-8`. `redis_server.sh` installs both. With
//! `QUORATE_REQUIRE_REDIS=1`, a missing server fails the test instead.
//!
//! The harness:
//!
//! * `commands`, `arguments`, `generate`: the command tables, random arguments, and random command sequences
//!   (episodes).
//! * `run`: runs an episode on both servers, and shrinks it if the replies differ.
//! * `exceptions`: the intended differences.
//! * `redis`, `wire`: a redis-server process, and a connection that returns raw replies.
//!
//! The areas with their own inputs:
//!
//! * `collections`, `streams`, `sketches_and_places`: collections, streams, and HyperLogLog, geo and `DUMP`.
//! * `scripts`, `blocking`, `acl`: Lua and pub/sub, blocking commands, and users.
//! * `scenes`: the scripted multi-connection scenarios in `scenes.txt`.
//! * `rows`: `COMMAND INFO` and `COMMAND DOCS`.
//! * `verdicts`, `cuts`: malformed requests, and pipelines split at every byte.
//! * `vectors`: fixed test vectors for newer commands.

mod acl;
mod arguments;
mod blocking;
mod collections;
mod commands;
mod cuts;
mod exceptions;
mod generate;
mod redis;
mod rows;
mod run;
mod scenes;
mod scripts;
mod sketches_and_places;
mod streams;
#[path = "../support/mod.rs"]
mod support;
mod vectors;
mod verdicts;
mod wire;

use std::collections::BTreeSet;
use std::env;
use std::time::Instant;

use collections::replies::inner;
use exceptions::{Exception, all_exceptions};
use generate::{Command, Generator, Kind};
use quorate::rng::Rng;
use redis::Redis;
use run::{Count, Servers, Tally, is_covered, labels, play, shrink};
use support::Cluster;
use vectors::{SCRIPTS, Script};
use verdicts::{answer, draw};
use wire::{Wire, elements, shown, text};

/// The text of the manual page that lists the intended differences from Redis.
const PAGE: &str = include_str!("../../../src/docs/using/redis_compatibility.md");

/// The number of commands in one episode (a generated command sequence).
const EPISODE: usize = 400;

/// The minimum number of times that each command and option must succeed in a full run.
const ENOUGH: u64 = 200;

/// The maximum number of differences that one run prints.
const SHOWN: usize = 12;

fn number(name: &str) -> Option<u64> {
    Some(env::var(name).ok()?.parse().unwrap_or_else(|_| panic!("{name} is a number")))
}

/// Runs at least `length` random commands on both servers, and returns the statistics. Panics if the replies
/// differ unexpectedly.
fn compare(servers: &Servers, kind: Kind, length: u64) -> Tally {
    compare_episodes(servers, |seed, _, tally| {
        (tally.commands < length).then(|| Generator::new(seed).episode(kind, EPISODE))
    })
}

/// Runs episodes on both servers until `next` returns `None`, and returns the statistics. `next` receives a
/// seed, the number of episodes so far, and the statistics so far. An unexpected difference is shrunk and
/// printed, and fails the test at the end.
fn compare_episodes(servers: &Servers, next: impl Fn(u64, u64, &Tally) -> Option<Vec<Command>>) -> Tally {
    let first = number("QUORATE_SEED").unwrap_or(1);
    let (mut tally, mut differences) = (Tally::default(), 0);
    let mut seen = BTreeSet::new();
    for seed in first.. {
        let Some(commands) = next(seed, seed - first, &tally) else { break };
        let Some(difference) =
            play(servers, &commands, &mut tally).unwrap_or_else(|error| panic!("seed {seed}: {error}"))
        else {
            continue;
        };
        differences += 1;
        let label = inner(&difference.command).argv.first().map(|word| word.to_ascii_lowercase());
        if seen.insert(label) {
            println!("seed {seed}:");
            shrink(servers, &commands, &difference)
                .unwrap()
                .iter()
                .for_each(|command| println!("  {command}"));
            println!("  the replies differ to {difference}");
        }
        if seen.len() >= SHOWN {
            break;
        }
    }
    assert_eq!(differences, 0, "differences that the page does not list");
    tally
}

fn print(tally: &Tally) {
    println!("{:32} {:>8} {:>8} {:>8} {:>8}", "command or option", "done", "resp3", "null", "failed");
    for (label, count) in &tally.counts {
        println!("{label:32} {:>8} {:>8} {:>8} {:>8}", count.done, count.resp3, count.null, count.failed);
    }
    for (name, times) in &tally.exceptions {
        println!("difference of the page: {name:40} {times:>8}");
    }
}

/// Starts a cluster with the same `proto-max-bulk-len` that these tests give Redis. The limit keeps random
/// offsets from creating huge strings.
fn cluster_of(nodes: u64) -> Cluster {
    cluster_in(nodes, "standalone")
}

fn cluster_in(nodes: u64, mode: &str) -> Cluster {
    let cluster = Cluster::start(nodes, &["--redis-mode", mode]);
    let set = || {
        Wire::connect(cluster.address(1))
            .ok()?
            .ask(&["CONFIG", "SET", "proto-max-bulk-len", "8mb", "command-max-growth", "256mb"])
            .ok()
    };
    cluster.wait_for("the settings", || set().filter(|reply| reply.starts_with(b"+OK")));
    cluster.converged();
    cluster
}

#[test]
fn replies_to_random_commands_match_redis() {
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = cluster_of(1);
    let address = cluster.address(1).to_owned();
    let servers = Servers { redis: redis.address.clone(), ours: [address.clone(), address] };
    let full = number("QUORATE_COMPARE");
    let started = Instant::now();
    let tally = compare(&servers, Kind::Mixed, full.unwrap_or(4000));
    println!("{} commands in {:.1?}", tally.commands, started.elapsed());
    print(&tally);
    if full.is_some() {
        assert_met(&tally, Kind::Mixed, ENOUGH);
    }
}

/// The main connection goes to a follower, which forwards its commands. The second connection goes directly to
/// the leader.
#[test]
fn replies_forwarded_through_a_follower_match_redis() {
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = cluster_of(3);
    let ours = [cluster.follower(), cluster.leader()].map(|id| cluster.address(id).to_owned());
    let servers = Servers { redis: redis.address.clone(), ours };
    let full = number("QUORATE_COMPARE");
    let tally = compare(&servers, Kind::Keys, full.map_or(2000, |full| full / 10));
    print(&tally);
}

/// Checks the test harness itself: comparing two Redis servers must find no difference, and every generated
/// form of a command must succeed sometimes.
#[test]
fn harness_finds_no_difference_between_two_redis_servers() {
    let Some(redis) = Redis::start(&[]) else { return };
    let other = Redis::start(&[]).unwrap();
    let servers =
        Servers { redis: redis.address.clone(), ours: [other.address.clone(), other.address.clone()] };
    let full = number("QUORATE_COMPARE");
    let tally = compare(&servers, Kind::Mixed, full.unwrap_or(20_000));
    print(&tally);
    let enough = if full.is_some() { ENOUGH } else { 1 };
    let known = labels(Kind::Mixed).into_iter();
    let seldom: Vec<_> =
        known.filter(|label| tally.counts.get(label).is_none_or(|c| c.done < enough)).collect();
    assert!(seldom.is_empty(), "{seldom:?}");
}

#[test]
fn compatibility_page_lists_exactly_the_tolerated_differences() {
    let (_, page) = PAGE.split_once("\n## Replies\n").unwrap();
    let (page, _) = page.split_once("\n## Commands that are not there").unwrap();
    let mut items = page.split("\n* ").skip(1);
    for exception in all_exceptions() {
        assert!(items.next().is_some_and(|item| item.starts_with(exception.name)), "{}", exception.name);
    }
    assert_eq!(items.next(), None);
}

#[test]
fn compatibility_page_lists_every_unsupported_redis_command() {
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = cluster_of(1);
    let is_unknown = |argv: &[&str]| {
        let argv = if argv == ["SHUTDOWN"] { &["SHUTDOWN", "ABORT"] } else { argv };
        let reply = Wire::connect(cluster.address(1)).unwrap().ask(argv).unwrap();
        reply.starts_with(b"-ERR unknown command") || reply.starts_with(b"-ERR unknown subcommand")
    };
    let list = Wire::connect(&redis.address).unwrap().ask(&["COMMAND", "LIST"]).unwrap();
    let unknown: BTreeSet<_> = elements(&list)
        .into_iter()
        .map(|name| str::from_utf8(text(name)).unwrap().to_ascii_uppercase())
        .map(|name| name.split('|').map(str::to_owned).collect::<Vec<_>>())
        // Skip a subcommand if its whole parent command is unsupported: the page lists only the parent.
        .filter(|argv| argv.len() == 1 || !is_unknown(&[&argv[0]]))
        .filter(|argv| is_unknown(&argv.iter().map(String::as_str).collect::<Vec<_>>()))
        .map(|argv| argv.join(" "))
        .collect();
    let (_, list) = PAGE.split_once("## Commands that are not there").unwrap();
    let (_, list) = list.split_once("\n* ").unwrap();
    let (list, _) = list.split_once("\n## ").unwrap();
    let argv = |name: &str| name.split_whitespace().collect::<Vec<_>>().join(" ");
    let named: BTreeSet<_> = list.split('`').skip(1).step_by(2).map(argv).collect();
    assert_eq!(named, unknown);
}

#[test]
fn cluster_mode_replies_match_redis_cluster() {
    let Some(redis) = Redis::start_cluster() else { return };
    let cluster = cluster_in(1, "cluster");
    let address = cluster.address(1).to_owned();
    let servers = Servers { redis: redis.address.clone(), ours: [address.clone(), address] };
    let full = number("QUORATE_COMPARE");
    let tally = compare(&servers, Kind::Cluster, full.map_or(2000, |full| full / 10));
    print(&tally);
    assert_met(&tally, Kind::Cluster, if full.is_some() { ENOUGH } else { 50 });
}

/// Quorate's request parser must accept the same byte sequences as Redis's, reject the others with the same
/// error text, and close the connection in the same cases.
#[test]
fn request_parser_accepts_and_rejects_the_same_bytes_as_redis() {
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = cluster_of(1);
    let ours = cluster.address(1);
    let full = number("QUORATE_COMPARE");
    let mut rng = Rng::stream(number("QUORATE_SEED").unwrap_or(1), 0xb7);
    let (mut tally, mut shown_ones, mut refused) = (Tally::default(), 0, 0);
    let judge = |bytes: &[u8], tally: &mut Tally| {
        let theirs = answer(&redis.address, bytes).unwrap();
        let mine = answer(ours, bytes).unwrap();
        let argv = Command { argv: vec![bytes.to_vec()], ..Command::plain(&[]) };
        let equal = theirs == mine || is_covered(Kind::Bytes, &argv, &theirs, &mine, tally);
        (equal, theirs, mine)
    };
    for _ in 0..full.map_or(3000, |full| full / 2) {
        let bytes = draw(&mut rng);
        let (equal, theirs, _) = judge(&bytes, &mut tally);
        refused += u64::from(theirs.windows(14).any(|text| text == b"Protocol error"));
        if !equal {
            let short = if bytes.len() > 10_000 {
                bytes
            } else {
                verdicts::shrink(&bytes, |bytes| !judge(bytes, &mut Tally::default()).0)
            };
            let (_, theirs, mine) = judge(&short, &mut Tally::default());
            println!("{}\n    redis: {}\n    ours:  {}", shown(&short), shown(&theirs), shown(&mine));
            shown_ones += 1;
            assert!(shown_ones < SHOWN, "differences that the page does not list");
        }
    }
    assert_eq!(shown_ones, 0, "differences that the page does not list");
    assert!(refused > 100, "{refused}");
    print(&tally);
    assert_met(&tally, Kind::Bytes, 0);
}

#[test]
fn pipeline_split_at_any_byte_gets_the_same_replies() {
    let cluster = cluster_of(1);
    let commands = cuts::pipeline();
    let bytes: usize = commands.iter().map(Vec::len).sum();
    for protocol in [2, 3] {
        let replies = |cut| shown(&cuts::replies(cluster.address(1), protocol, &commands, cut).unwrap());
        // Run the pipeline once beforehand, so that every compared run starts with the keys that the pipeline
        // leaves behind.
        replies(bytes);
        let whole = replies(bytes);
        for cut in 0..bytes {
            assert_eq!(replies(cut), whole, "protocol {protocol}, cut at {cut}");
        }
    }
}

#[test]
fn creating_and_deleting_a_watched_key_aborts_the_transaction() {
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = cluster_of(1);
    let mut wires = [&redis.address[..], cluster.address(1)].map(|address| Wire::connect(address).unwrap());
    let argv = [&["WATCH", "k"][..], &["SET", "k", "v"], &["DEL", "k"], &["MULTI"], &["PING"], &["EXEC"]];
    let [theirs, ours] = wires.each_mut().map(|wire| argv.map(|argv| wire.ask(argv).unwrap()));
    assert_eq!(theirs, ours);
}

/// Checks commands that are newer than the redis-server used for comparison, against test vectors from Redis's
/// documentation.
#[test]
fn newer_string_commands_match_the_examples_in_the_redis_docs() {
    let cluster = cluster_of(1);
    let mut wire = Wire::connect(cluster.address(1)).unwrap();
    for Script { name, lines } in SCRIPTS {
        wire.ask(&["DEL", "k", "a", "b", "absent"]).unwrap();
        for (line, expected) in *lines {
            wire.send(format!("{line}\r\n").as_bytes()).unwrap();
            let reply = shown(&wire.reply().unwrap().unwrap());
            let expected = shown(expected.replace('|', "\r\n").as_bytes());
            assert_eq!(reply, expected, "{name}: {line}");
        }
    }
}

/// Asserts that the run had enough coverage. Each command and option must have succeeded at least `enough`
/// times, and at least `enough / 8` times in each of RESP2 and RESP3. Each documented difference for this
/// `kind` of episode must have occurred.
fn assert_met(tally: &Tally, kind: Kind, enough: u64) {
    let is_seldom = |count: &Count| {
        count.done < enough || count.resp3 < enough / 8 || count.done - count.resp3 < enough / 8
    };
    let count = |label: String| (tally.counts.get(&label).copied().unwrap_or_default(), label);
    let seldom: Vec<_> = labels(kind).into_iter().map(count).filter(|(count, _)| is_seldom(count)).collect();
    assert!(seldom.is_empty(), "done too seldom: {seldom:?}");
    let met = |exception: &&Exception| tally.exceptions.contains_key(exception.name);
    let here = all_exceptions().filter(|exception| exception.kind == kind);
    let unmet: Vec<_> = here.filter(|exception| !met(exception)).map(|exception| exception.name).collect();
    assert!(unmet.is_empty(), "differences that were not met: {unmet:?}");
}
