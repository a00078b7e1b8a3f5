//! Tests of key expiry: the index of expiry times, the removal of expired keys in batches, snapshots, and what
//! reads see.

use super::*;
use crate::replica::Restorer;
use crate::rng::Rng;

fn random_command(rng: &mut Rng) -> String {
    let key = |rng: &mut Rng| format!("k{}", rng.below(40));
    let (one, other, ms) = (key(rng), key(rng), 1 + rng.below(300));
    match rng.below(14) {
        0 => format!("set {one} v"),
        1 | 2 => format!("set {one} v px {ms}"),
        3 => format!("set {one} w keepttl"),
        4 => format!("pexpire {one} {ms}"),
        5 => format!("persist {one}"),
        6 => format!("del {one} {other}"),
        7 => format!("append {one} x"),
        8 => format!("getex {one} px {ms}"),
        9 => format!("msetex 2 {one} a {other} b px {ms}"),
        10 => format!("getdel {one}"),
        11 => format!("incr n:{one}"),
        12 => format!("delex {one} ifne w"),
        _ => format!("pexpireat {one} {}", 999_000 + ms * 10),
    }
}

#[test]
fn expiry_index_matches_the_stored_keys_after_random_commands() {
    // The smaller masks leave only a few bits of each key's hash, which forces hash collisions.
    for mask in [u64::MAX, 7, 0] {
        let mut client = Client::new();
        client.store.hasher.mask = mask;
        let mut rng = Rng::new(41);
        for step in 0..6_000 {
            client.say(&random_command(&mut rng));
            if rng.chance(1, 4) {
                client.tick(rng.below(40), rng.below(4) as usize);
            }
            if step % 20 == 0 {
                assert_eq!(client.store.deadlines(), &client.store.deadlines_from_scratch());
            }
        }
        client.tick(100_000_000, 1_000);
        assert_eq!(client.store.next_deadline(), None);
        assert_eq!(client.store.deadlines(), &client.store.deadlines_from_scratch());
        assert!(client.store.len() > 5, "keys without a deadline stay");
    }
}

#[test]
fn expired_keys_are_removed_in_batches_and_are_invisible_until_then() {
    let mut client = Client::new();
    for n in 0..100 {
        client.say(&format!("set k{n} v px {}", 10 + n % 3));
    }
    client.say("set stays v");
    assert_eq!(client.store.next_deadline(), Some(1_000_010));
    client.tick(20, 30);
    assert_eq!(client.store.len(), 71);
    assert_eq!(client.say("exists k0 k1 k2 k97 k98 k99 stays"), ":1|");
    assert_eq!(client.say("scan 0 count 1000"), "*2|$1|0|*1|$5|stays|");
    client.tick(0, 1_000);
    assert_eq!((client.store.len(), client.store.next_deadline()), (1, None));
    assert_eq!(client.say("dbsize"), ":1|");
}

#[test]
fn writing_to_an_expired_key_creates_a_new_key_without_a_ttl() {
    for write in ["setnx k w", "set k w nx", "append k w", "msetex 1 k w nx", "set k w ifne v"] {
        let mut client = Client::new();
        client.say("set k v px 10");
        client.tick(10, 0);
        assert!(["+OK|", ":1|"].contains(&&client.say(write)[..]), "{write}");
        assert_eq!(client.say("get k"), "$1|w|", "{write}");
        assert_eq!(client.say("ttl k"), ":-1|", "{write}");
        client.tick(1_000, 100);
        assert_eq!(client.say("get k"), "$1|w|", "its old deadline is nobody's: {write}");
    }
}

#[test]
fn expiry_times_survive_a_snapshot_and_restore() {
    let mut client = Client::new();
    for n in 0..200 {
        client.say(&format!("set k{n} v px {}", 1 + n));
    }
    client.tick(50, 7);
    let mut restorer = KvStore::restorer();
    restorer.push(&read_all(client.store.view(), 100)).unwrap();
    let mut store = restorer.finish().unwrap();
    assert_eq!(store.deadlines(), client.store.deadlines());
    assert_eq!(store.digest(), client.store.digest());
    // A restored store does not know the current time. In a real node, the replica supplies the time through
    // this call.
    store.expire(client.context(), 0);
    let mut again = Client { store, ..Client { store: KvStore::empty(0), ..client } };
    assert_eq!(again.say("exists k48 k49 k50"), ":1|");
    again.tick(1_000, 1_000);
    assert_eq!(again.store.len(), 0);
}

#[test]
fn pttl_counts_down_by_the_local_clock_without_expiring_the_key() {
    let mut client = Client::new();
    client.say("set k v px 1000");
    let ask = |line: &str, now_ms: u64| {
        let Ok(Call::Read(packed)) = parse(&words(line)) else { panic!("it is a read") };
        let mut out = Vec::new();
        client.store.query(Context { now_ms, ..client.context() }, &packed, &mut out);
        String::from_utf8(out).unwrap()
    };
    assert_eq!(ask("pttl k", 1_000_300), ":700\r\n");
    assert_eq!(ask("pttl k", 1_005_000), ":0\r\n", "by the log it lives");
    assert_eq!(ask("get k", 1_005_000), "$1\r\nv\r\n");
    assert_eq!(ask("pexpiretime k", 1_005_000), ":1001000\r\n");
}

/// A command that copies from a key must count as extending that key's life. Otherwise a read could see the
/// source key as expired while an earlier, uncommitted entry still copies its value.
#[test]
fn copying_from_a_key_counts_as_extending_its_ttl() {
    for line in [
        "pfmerge to from",
        "geosearchstore to from fromlonlat 0 0 byradius 1 km",
        "georadius from 0 0 1 km store to",
        "copy from to",
        "bitop not to from",
        "sunionstore to from",
        "zrangestore to from 0 -1",
        "sort from store to",
        "lmove from to left left",
        "smove from to member",
    ] {
        assert!(KvStore::prolongs(&packed(line)), "{line}");
    }
}
