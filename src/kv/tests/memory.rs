//! `maxmemory`, and the counters.

use alloc::format;

use super::*;
use crate::kv::{pipeline, transaction};
use crate::replica::{MemoryLimit, Restorer};
use crate::rng::Rng;

const OOM: &str = "-OOM command not allowed when used memory > 'maxmemory'.|";

fn applied(client: &mut Client, (Call::Write(packed) | Call::Read(packed)): Call) -> String {
    let mut out = Vec::new();
    client.store.apply(client.context(), &packed, &mut out);
    String::from_utf8_lossy(&out).replace("\r\n", "|")
}

#[test]
fn above_the_limit_only_what_adds_no_data_runs() {
    let mut client = Client::new();
    client.store.limit_memory(MemoryLimit::new(98, false));
    let replies =
        ["set a 1", "set b 2 px 10", "set c 3", "incr a", "get a", "get c"].map(|line| client.say(line));
    assert_eq!(replies, ["+OK|", "+OK|", OOM, OOM, "$1|1|", "_|"]);
    let calls = |lines: [&str; 2]| lines.map(|line| parse(&words(line)).unwrap());
    assert_eq!(applied(&mut client, transaction(&[], &calls(["del a", "set c 3"]))), OOM, "all or nothing");
    assert_eq!(applied(&mut client, transaction(&[], &calls(["del a", "del c"]))), "*2|:1|:0|");
    let sets = calls(["set c 3", "set d 4"]).map(|(Call::Write(packed) | Call::Read(packed))| packed);
    assert_eq!(
        applied(&mut client, Call::Write(pipeline(&sets, &mut BytesMut::new()))),
        format!("+OK|{OOM}"),
        "each by itself"
    );
    client.tick(20, 0);
    assert_eq!(client.say("set d 4"), "+OK|", "an expired key makes room");
    let usage = client.store.usage();
    assert_eq!(
        (usage.bytes, usage.hits, usage.misses, usage.expired, usage.evicted),
        (Some(196), 1, 1, 1, 0)
    );
}

#[test]
fn keys_that_expire_soonest_are_evicted_at_most_64_for_a_command() {
    let mut client = Client::new();
    client.say("set stays 1");
    (100..200).for_each(|n| drop(client.say(&format!("set {n} v ex {n}"))));
    client.store.limit_memory(MemoryLimit::new(302, true));
    assert_eq!((client.say("set a 1"), client.store.usage().evicted), (OOM.into(), 64));
    assert_eq!(
        [client.say("set a 1"), client.say("exists stays 198 199"), client.say("dbsize")],
        ["+OK|", ":3|", ":4|"]
    );
}

#[test]
fn the_counted_size_is_that_of_a_recount_and_of_a_restored_store() {
    let lines = [
        "set K V",
        "set K V px 5",
        "append K V",
        "setrange K 90 V",
        "setbit K 999 1",
        "del K",
        "incr K",
        "rename K long",
        "copy K k1 replace",
        "mset K 9 k2 V",
        "pexpire K 3",
        "getdel K",
    ];
    let (mut client, mut rng) = (Client::new(), Rng::new(4));
    for round in 1..3_000 {
        let line = if round % 500 == 0 { "flushall" } else { lines[rng.below(lines.len() as u64) as usize] };
        let value = "v".repeat(1 << rng.below(14));
        client.say(&line.replace('K', &format!("k{}", rng.below(6))).replace('V', &value));
        client.tick(1, rng.below(2) as usize);
        let recount = client
            .db()
            .entries_from(0)
            .map(|(_, it)| (it.key().len() + it.string().unwrap().len() + 96) as u64)
            .sum();
        let mut restorer = KvStore::restorer();
        restorer.push(&read_all(client.store.view(), 1 << 20)).unwrap();
        assert_eq!(
            [client.store.bytes(), restorer.finish().unwrap().bytes()],
            [recount; 2] as [u64; 2],
            "{line}"
        );
    }
}
