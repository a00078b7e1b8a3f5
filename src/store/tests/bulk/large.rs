//! Tests that need very many commands, or values of many megabytes.

use quorate_core::internal::Answer;
use quorate_core::internal::Hooks;
use quorate_core::internal::defrag::{Pass, Walk};
use quorate_core::replica::{Context, StateMachine};
use quorate_core::rng::Rng;
use quorate_store::kv::test_client::{Client, exec, packed, read_all, watch};
use quorate_store::kv::{Call, KvStore, transaction};

#[test]
fn long_stream_is_read_in_batches_and_freed_in_the_background() {
    let mut client = Client::at_level(1);
    client.say("xgroup create s g 0 mkstream");
    (1..=100_001).for_each(|id| _ = client.say(&format!("xadd s {id} f v")));
    let range =
        client.store.query_in_pieces(Context::at(1, client.ms), &packed("xrange s - +"), &mut Vec::new());
    assert!(matches!(range, Answer::Pieces(_)));
    assert!(client.say("xread streams s s 0 0").starts_with("%1|$1|s|*100000|"));
    assert!(client.say("xreadgroup group g a streams s >").starts_with("%1|$1|s|*100000|"));
    assert!(client.say("xreadgroup group g a streams s >").starts_with("%1|$1|s|*1|"));
    // The estimated cost depends on the requested range, not on the stream's length. A transaction of 500 small
    // reads must therefore stay within the work limit.
    let few = [
        "xrange s 5 6",
        "xpending s g - + 3",
        "xpending s g",
        "xinfo stream s full",
        "xread streams s 99999",
    ];
    let calls: Vec<_> = few.iter().cycle().take(500).map(|line| Call::Read(packed(line))).collect();
    let (Call::Write(all) | Call::Read(all), mut out) = (transaction(&[], &calls), Vec::new());
    client.store.apply(Context::at(1 << 30, client.ms), &all, &mut out);
    assert!(out.starts_with(b"*500\r\n"));
    client.say("copy s t");
    for line in ["xgroup destroy s g", "xgroup delconsumer t g a", "xtrim s maxlen 1", "del t"] {
        client.store.take_garbage();
        assert!(client.say(line).starts_with(':') && client.store.take_garbage().is_some(), "{line}");
    }
}

#[test]
fn defragmentation_between_commands_changes_no_reply_and_no_snapshot() {
    let mut rng = Rng::new(100);
    let (mut plain, mut moved) = (Client::at_level(KvStore::LEVEL), Client::at_level(KvStore::LEVEL));
    let (mut pass, mut passes, mut pauses) = (Pass::moving_all(), 0, 0);
    for turn in 0..12_000 {
        let (key, db) = (rng.below(3_000), rng.below(2) * 7);
        let value = "v".repeat(1 + rng.below([20, 300, 9_000][turn % 3]) as usize);
        let line = match rng.below(10) {
            0 | 1 => format!("set {key} {value} px {}", 1 + rng.below(20_000)),
            2 => format!("set {key} {value} pxat {}", plain.ms + rng.below(20_000)),
            3 => format!("append {key} {value}"),
            4 => format!("hset h{key} f {value}"),
            5 => format!("copy {key} {} db {db} replace", key + 1),
            6 => format!("getdel {key}"),
            7 => format!("zadd z{} {key} {value}", key % 2),
            8 => format!("lpush l {value}"),
            _ => format!("mget {key} {}", key + 1),
        };
        assert_eq!(moved.say(&line), plain.say(&line), "{line}");
        [&mut plain, &mut moved].into_iter().for_each(|client| client.tick(1, 10));
        if turn % 20 == 0 {
            pass.resume();
            match moved.store.defragment(&mut pass) {
                Walk::Paused => pauses += 1,
                Walk::Finished => (pass, passes) = (Pass::moving_all(), passes + 1),
                Walk::Shared => panic!("nothing shares the store"),
            }
        }
    }
    assert!(passes > 10 && pauses > passes, "{passes} passes with {pauses} pauses");
    assert_eq!(moved.restored().store.digest(), plain.store.digest());
    assert!(read_all(moved.store.view(), 4_096) == read_all(plain.store.view(), 4_096));
}

#[test]
fn defragmentation_moves_each_leaf_of_a_large_collection_once_in_short_slices() {
    let mut client = Client::at_level(KvStore::LEVEL);
    for n in 0..20_000 {
        client.say(&format!("zadd z{} {n} {n:060}", n % 2));
    }
    let moved_bytes = |client: &mut Client| {
        let (mut pass, mut walk, mut all) = (Pass::moving_all(), Walk::Paused, 0);
        while walk == Walk::Paused {
            pass.resume();
            let slice = allocation_counter::measure(|| walk = client.store.defragment(&mut pass)).bytes_total;
            assert!(slice < 300_000, "one slice has moved {slice} bytes");
            all += slice;
        }
        all
    };
    let (size, digest) = (client.store.usage().bytes.unwrap(), client.store.digest());
    let moved = moved_bytes(&mut client);
    assert!((size * 8 / 9..size * 9 / 8).contains(&moved), "{moved} of {size} bytes");
    assert_eq!(client.restored().store.digest(), digest);

    client.check(&[("copy z0 a", ":1|"), ("copy z1 b", ":1|")]);
    assert!(moved_bytes(&mut client) < size / 100, "a leaf that two keys share stays one leaf");
}

#[test]
fn deleting_unrelated_keys_rarely_aborts_a_watched_transaction() {
    let mut client = Client::at_level(2);
    let watches: Vec<_> = (0..1_000).map(|n| watch(&client, &format!("q{n}"))).collect();
    let churn = |client: &mut Client, name: &str, count: usize| {
        for n in 0..count {
            client.check(&[(&format!("incr {name}{n}"), ":1|"), (&format!("del {name}{n}"), ":1|")]);
        }
        watches.iter().filter(|watched| exec(client, watched, &[]) == "_|").count()
    };
    assert_eq!(churn(&mut client, "a", 10_000), 0);
    assert!(churn(&mut client, "b", 40_000) <= 20);
    assert_eq!(churn(&mut client, "q", 1_000), 1_000);
    assert_eq!(churn(&mut client, "c", 150_000), 1_000);
    let copy = client.restored();
    assert!(read_all(copy.store.view(), 1 << 20) == read_all(client.store.view(), 1 << 20));
}

/// A follower could not relay such a long reply to its client, so the popped elements would be lost.
#[test]
fn pop_fails_and_removes_nothing_if_its_reply_would_be_too_long() {
    for (add, pop) in [("rpush k", "lpop k 3"), ("sadd k", "spop k 3"), ("zadd k 0", "zpopmin k 3")] {
        let mut client = Client::at_level(1);
        ["a", "b", "c"].iter().for_each(|it| _ = client.say(&format!("{add} {}", it.repeat(6 << 20))));
        let digest = client.store.digest();
        assert!(client.say(pop).ends_with("pop fewer elements|"), "{pop}");
        assert_eq!(client.store.digest(), digest);
    }
}
