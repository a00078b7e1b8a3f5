//! Tests of `maxmemory`, the eviction policies, and the counters for memory use, hits, misses and removed keys.

use super::*;
use crate::internal::{Demand, Evictor, MemoryLimit};
use crate::kv::{pipeline, transaction};
use crate::replica::Restorer;
use crate::rng::Rng;
use quorate_core::internal::Hooks;

const OOM: &str = "-OOM command not allowed when used memory > 'maxmemory'.|";

fn applied(client: &mut Client, (Call::Write(packed) | Call::Read(packed)): Call) -> String {
    let mut out = Vec::new();
    client.store.apply(client.context(), &packed, &mut out);
    String::from_utf8_lossy(&out).replace("\r\n", "|")
}

#[test]
fn above_maxmemory_only_commands_that_add_no_data_are_accepted() {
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
fn eviction_removes_the_keys_closest_to_expiry_first() {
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
fn tracked_memory_usage_matches_a_full_recount() {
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

/// Creates a store that is exactly at its `maxmemory` limit under the eviction policy `policy`. The store holds
/// `keys` keys, each with a 100-byte value and a TTL.
fn cache(policy: &str, keys: usize) -> Client {
    let mut client = Client::at_level(1);
    (0..keys).for_each(|n| drop(client.say(&format!("set {n} {n:0100} ex 1000"))));
    client.store.limit_memory(MemoryLimit::named(client.store.bytes(), policy.as_bytes()));
    assert_eq!(client.store.limit.policy(), policy);
    client
}

/// Acts as the leader: chooses keys to evict ahead of writes that will add `coming` bytes, and applies the
/// resulting log entry. Returns whether such an entry was needed.
fn nominate(client: &mut Client, coming: i64) -> bool {
    let mut reads = Vec::new();
    client.store.take_reads(&mut reads);
    client.store.note_reads(client.index, &reads);
    let mut demand = Demand::default();
    (demand.index, demand.coming, demand.is_settled, demand.max_len) = (client.index, coming, true, 1 << 20);
    let command = client.store.nominate(demand).map(|(command, _)| Call::Write(command.into()));
    command.map(|command| assert_eq!(applied(client, command), "+OK|")).is_some()
}

#[test]
fn writes_succeed_while_eviction_is_catching_up() {
    for policy in ["volatile-ttl", "allkeys-lru", "volatile-lfu", "allkeys-random"] {
        let mut client = cache(policy, 10_000);
        client.check(&[("setrange long 499999 x", ":500000|"), ("set short v ex 5000", "+OK|")]);
        client.store.limit_memory(MemoryLimit::named(1_000_000, policy.as_bytes()));
        client.check(&[("set other v ex 5000", "+OK|")]);
        assert!((0..30).any(|_| !nominate(&mut client, 0)), "{policy}");
        assert!((500_000..1_070_000).contains(&client.store.bytes()), "{policy}");
    }
}

#[test]
fn writes_fail_with_oom_when_eviction_cannot_free_enough_memory() {
    let mut client = cache("volatile-lru", 1_000);
    let taken = (0..9).filter(|n| client.say(&format!("setrange long:{n} 8000000 x")) != OOM).count();
    assert_eq!(taken, 5);
    assert!((0..30).any(|_| !nominate(&mut client, 0)));
    client.check(&[("del long:0", ":1|"), ("set short v", OOM), ("dbsize", ":4|")]);
}

#[test]
fn lru_keeps_recently_read_keys_and_lfu_keeps_frequently_read_keys() {
    let kept = ["allkeys-lru", "allkeys-lfu"].map(|policy| {
        let mut client = cache(policy, 1_000);
        (0..2_000).for_each(|n| drop(client.say(&format!("get {}", n % 100))));
        for n in 1_000..5_000 {
            client.say(&format!("get {}", 900 + n % 100));
            nominate(&mut client, 200);
            client.check(&[(&format!("set {n} {n:0100}"), "+OK|")]);
        }
        [0..100, 100..900, 900..1_000]
            .map(|keys| keys.filter(|n| client.say(&format!("exists {n}")) == ":1|").count())
    });
    assert_eq!(kept, [[0, 0, 100], [100, 0, 100]]);
}

#[test]
fn restored_store_evicts_the_same_keys_as_the_original() {
    let mut client = cache("allkeys-lru", 1_000);
    assert!(nominate(&mut client, 20_000));
    let mut restored = client.restored();
    restored.store.limit_memory(client.store.limit);
    for n in 1_000..1_400 {
        let line = format!("set {n} {n:0100}");
        assert_eq!(
            (client.say(&line), client.store.digest()),
            (restored.say(&line), restored.store.digest())
        );
    }
    assert!(client.store.len() <= 1_001);
}

/// Regression test: reading through a consumer group does not change the key's version, so LRU took an actively
/// consumed stream for the least recently used key.
#[test]
fn lru_does_not_evict_a_stream_that_is_only_read_with_xreadgroup() {
    let mut client = cache("allkeys-lru", 1_000);
    client.check(&[("xadd jobs 1 f v", "$3|1-0|"), ("xgroup create jobs g 0", "+OK|")]);
    for n in 1_000..5_000 {
        assert!(client.say("xreadgroup group g c streams jobs 0").starts_with('%'), "after {n} keys");
        nominate(&mut client, 200);
        client.check(&[(&format!("set {n} {n:0100}"), "+OK|")]);
    }
}
