//! Compares the memory that a node expects each command to take with what the command allocates.
//!
//! An estimate that is too low gets a node killed, and one that is far too high refuses a command that would fit.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_core::budget::SPARE;
use quorate_core::internal::Hooks;
use quorate_core::replica::StateMachine;
use quorate_store::kv::test_client::{Client, words};
use quorate_store::kv::{COMMANDS, Call, KvStore, transaction};

/// The number of keys, and of the elements of each collection.
const LEN: usize = 20_000;

/// The bytes that any command may allocate beyond its estimate, for the scratch buffers of the store.
const SLACK: u64 = 48 << 10;

/// The work in nanoseconds from which a server runs a read on another thread.
const HEAVY: u64 = 6_000_000;

/// At least one large use of each write command, which `benches/full_node.py` sends to a real node too.
///
/// A word such as `k#` stands for the 1,000 words `k0`, `k7` and so on, and commas separate words that are
/// repeated together. `{100}` stands for 100 letters, and `DUMP(key)` for the reply to that command.
const WRITES: &str = include_str!("writes.txt");

/// At least one large use of each read command, in the same notation.
const READS: &str = include_str!("reads.txt");

/// Replaces each `{N}` in `word` by N letters.
fn padded(word: &str) -> String {
    let Some((before, (count, after))) =
        word.split_once('{').and_then(|(a, b)| Some((a, b.split_once('}')?)))
    else {
        return word.into();
    };
    format!("{before}{}{after}", "v".repeat(count.parse().unwrap()))
}

/// Expands the words of `line` that contain `#`, once for each of `numbers`.
fn expand(line: &str, numbers: impl Iterator<Item = usize> + Clone) -> Vec<Bytes> {
    let mut all = Vec::new();
    for word in line.split(' ').map(padded) {
        if !word.contains('#') {
            all.push(Bytes::from(word));
            continue;
        }
        for number in numbers.clone() {
            all.extend(word.split(',').map(|part| Bytes::from(part.replace('#', &number.to_string()))));
        }
    }
    all
}

/// Returns a store with the keys that `line` mentions.
fn store_for(line: &str) -> Client {
    let mut client = Client::at_level(KvStore::LEVEL);
    client.store.cluster_raised(quorate_core::raft::CLUSTER_VERSION, 0);
    // The tables of idle times and of tombstones have fixed sizes, and are allocated on their first use.
    let used = if line.contains("k#") { LEN } else { 1 };
    client.run(&expand("mset gone#,v", 0..used));
    client.run(&expand("del gone#", 0..used));
    let data = [
        ("k#", "mset k#,{100}"),
        ("text", "mset text {1000000} m3text {100000}"),
        ("bits", "setbit bits 16000000 1"),
        ("list", "rpush list m#"),
        ("set", "sadd set m#"),
        ("zset", "zadd zset #,m#"),
        ("hash", "hset hash m#,{20}"),
        ("places", "geoadd places 1.#,1.#,m#"),
        ("sketch", "pfadd sketch m#"),
        ("repeats", "rpush repeats m3,{20}#"),
    ];
    let mentions = |key: &str| line.split([' ', '(', ')', ',', '*']).skip(1).any(|word| word == key);
    for (_, fill) in data.iter().filter(|(key, _)| mentions(key)) {
        assert!(!client.run(&expand(fill, 0..LEN)).starts_with(b"-"), "{fill}");
    }
    let smaller = [
        ("half", "sadd half m#", LEN / 2),
        ("apart", "sadd apart x#", LEN),
        ("few", "sadd few {200}#", 100),
        ("wide", "hset wide m#,{5000}", 1000),
        ("ranked", "zadd ranked #,{5000}#", 1000),
        ("short", "mset short {1500}", 1),
        ("ids", "rpush ids #", 500),
        ("ids", "mset doc:#,{10000}", 500),
    ];
    for (_, fill, len) in smaller.into_iter().filter(|(key, ..)| mentions(key)) {
        assert!(!client.run(&expand(fill, 0..len)).starts_with(b"-"), "{fill}");
    }
    if line.starts_with("keys") || line.starts_with("scan") {
        client.run(&expand("mset k#{100},v", 0..LEN));
    }
    if mentions("stream") {
        (0..LEN / 2).for_each(|id| _ = client.say(&format!("xadd stream {id}-1 field value other {id}")));
        client.check(&[("xgroup create stream idle 0", "+OK|"), ("xgroup create stream busy 0", "+OK|")]);
        client.say("xreadgroup group busy worker streams stream >");
    }
    client
}

fn dump(client: &mut Client, key: &str) -> Bytes {
    let reply = client.run(&words(&format!("dump {key}")));
    let start = reply.iter().position(|byte| *byte == b'\n').unwrap() + 1;
    Bytes::copy_from_slice(&reply[start..reply.len() - 2])
}

/// Returns the estimate for `line`, and the most that it has allocated at once, both in bytes.
fn weigh_and_run(client: &mut Client, line: &str, has_checkpoint: bool) -> (u64, u64) {
    let mut arguments = expand(line, (0..1000).map(|number| number * 7));
    if let Some(key) = line.split_once("DUMP(").and_then(|(_, rest)| rest.strip_suffix(')')) {
        arguments[3] = dump(client, key);
    }
    let mut call = quorate_store::kv::parse(&arguments).expect(line).drawing(|| 1);
    if has_checkpoint {
        call = transaction(&[], &[call, quorate_store::kv::parse(&words("getdel none")).unwrap()]);
    }
    let Call::Write(packed) = call else { panic!("{line} is no write") };
    let (estimate, mut reply) =
        (client.store.weigh_against_headroom(&packed, false, u64::MAX).unwrap(), Vec::new());
    let context = client.context();
    let allocated = allocation_counter::measure(|| client.store.apply(context, &packed, &mut reply));
    let first = reply.strip_prefix(b"*2\r\n").filter(|_| has_checkpoint).unwrap_or(&reply);
    assert!(!first.starts_with(b"-"), "{line}: {}", first.escape_ascii());
    (estimate, allocated.bytes_max)
}

#[test]
fn every_write_command_has_a_case() {
    let tested: BTreeSet<_> = WRITES.lines().filter_map(|line| line.split(' ').next()).collect();
    // XGROUP has its flags on its subcommands.
    let writes = COMMANDS.iter().filter(|info| info.flags.contains(&"write") || info.name == "xgroup");
    assert_eq!(writes.map(|info| info.name).collect::<BTreeSet<_>>(), tested);
}

#[test]
fn no_write_allocates_more_than_its_estimate_or_far_less() {
    let mut wrong = Vec::new();
    for line in WRITES.lines() {
        for has_checkpoint in [false, true] {
            let (estimate, allocated) = weigh_and_run(&mut store_for(line), line, has_checkpoint);
            println!("{:>7} {:>7} {has_checkpoint:5} {line}", estimate >> 10, allocated >> 10);
            if allocated > estimate + SLACK || estimate > 8 * allocated + (2 << 20) {
                wrong.push(format!("{line}, checkpoint {has_checkpoint}: {allocated} of {estimate} bytes"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn every_read_command_has_a_case() {
    let tested: BTreeSet<_> = READS.lines().filter_map(|line| line.split(' ').next()).collect();
    let reads = COMMANDS.iter().filter(|info| info.flags.contains(&"readonly")).map(|info| info.name);
    assert_eq!(reads.filter(|name| !tested.contains(name)).collect::<Vec<_>>(), [""; 0]);
}

/// Every node runs a read that is part of a writing transaction, so a low estimate would kill them all, at each restart.
#[test]
fn no_read_in_a_transaction_allocates_more_than_its_estimate_or_far_less() {
    let mut wrong = Vec::new();
    for line in READS.lines() {
        let (estimate, allocated) = weigh_and_run(&mut store_for(line), line, true);
        println!("{:>7} {:>7} {line}", estimate >> 10, allocated >> 10);
        // An earlier command could change the sets, so no sample can show that their result is small.
        let is_far_less = estimate > 8 * allocated + (256 << 10)
            && !line.starts_with("sinter ")
            && !line.starts_with("sdiff ");
        if allocated > estimate + SLACK || is_far_less {
            wrong.push(format!("{line}: {allocated} of {estimate} bytes"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn read_that_takes_much_memory_is_heavy_and_is_refused_without_headroom() {
    let mut wrong = Vec::new();
    for line in READS.lines() {
        let client = store_for(line);
        let lone =
            quorate_store::kv::parse(&expand(line, (0..1000).map(|n| n * 7))).expect(line).drawing(|| 1);
        for call in [transaction(&[], std::slice::from_ref(&lone)), lone] {
            let Call::Read(packed) = call else { panic!("{line} is no read") };
            let is_refused =
                client.store.work(&packed) >= HEAVY && client.store.refusal_of_query(&packed, 0).is_some();
            let answer = || drop(client.store.run_query(client.context(), &packed, true, &mut Vec::new()));
            let allocated = allocation_counter::measure(answer).bytes_max;
            if if is_refused { allocated < SPARE / 4 } else { allocated > SPARE + SLACK } {
                wrong.push(format!("{line}, opcode {}: {allocated} bytes, refused: {is_refused}", packed[0]));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// A write that removes an entry and inserts another splits full leaves, while the emptied leaves keep their memory.
/// The leader must not take it for free, or enough such writes get a full node killed.
#[test]
fn writes_that_pass_without_headroom_keep_no_memory() {
    let mut wrong = Vec::new();
    for line in [
        "del k#",
        "expire k# 100",
        "hdel hash m#",
        "hexpire hash 100 fields 1 m#",
        "move k# 1",
        "rename k# x#",
        "renamenx k# x#",
        "smove set other m#",
        "srem set m#",
        "xack stream busy #-1",
        "xautoclaim stream busy other 0 #-1 count 1 justid",
        "xclaim stream busy other 0 #-1 justid",
        "xdel stream #-1",
        "xreadgroup group busy other count 1 claim 0 noack streams stream >",
        "xreadgroup group busy worker count 1 streams stream #-0",
        "zrem zset m#",
    ] {
        let mut client = store_for(line);
        // Creating a destination is refused anyway.
        client.say("sadd other x");
        client.say("xgroup createconsumer stream busy other");
        let most = if line.contains(" claim ") { 200 } else { LEN / 2 };
        let kept = allocation_counter::measure(|| {
            for number in (0..most).step_by(2) {
                let call = quorate_store::kv::parse(&expand(line, number..=number)).expect(line);
                let Call::Write(packed) = call else { panic!("{line} is no write") };
                if client.store.weigh_against_headroom(&packed, false, 0).is_ok() {
                    client.store.apply(client.context(), &packed, &mut Vec::new());
                }
            }
        });
        println!("{:>8} {line}", kept.bytes_current);
        if kept.bytes_current > 4096 {
            wrong.push(format!("{line}: {} bytes", kept.bytes_current));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn copy_of_a_collection_counts_in_full_until_it_is_deleted() {
    let mut client = store_for("copy zset new");
    let (size, used) = (client.store.usage().bytes.unwrap(), 17 << 20);
    let Call::Write(copy) = quorate_store::kv::parse(&words("copy zset new")).unwrap() else { panic!() };
    assert!(client.store.weigh_against_headroom(&copy, false, size / 2).is_err());
    (0..100).for_each(|number| _ = client.say(&format!("copy zset {number}")));
    assert!(client.store.usage().memory_after_restart(used) >= 150 * size);
    client.run(&expand("del #", 0..100));
    assert_eq!(client.store.usage().memory_after_restart(used), used);
}

/// The client's node parses a command before the leader can refuse it.
#[test]
fn parsing_restore_holds_little_more_than_its_payload() {
    for key in ["zset", "hash", "list", "stream"] {
        let payload = dump(&mut store_for(&format!("dump {key}")), key);
        let (len, mut arguments) = (payload.len() as u64, words("restore new 0"));
        arguments.push(payload);
        let allocated =
            allocation_counter::measure(|| _ = quorate_store::kv::parse(&arguments).unwrap()).bytes_max;
        assert!(allocated < len + SLACK, "{key}: {allocated} bytes for a payload of {len}");
    }
}
