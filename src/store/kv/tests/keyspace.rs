//! Tests of commands on the keyspace, such as RANDOMKEY, KEYS and FLUSHALL, and of commands that modify part of
//! a string, such as SETRANGE and SETBIT.

use super::*;
use crate::kv::store::Garbage;
use crate::kv::{MAX_LISTED_KEYS, MAX_VALUE};
use crate::rng::Rng;
use alloc::collections::{BTreeMap, BTreeSet};

fn random_key(store: &KvStore, draw: u64) -> Vec<u8> {
    let call = parse(&words("randomkey")).unwrap().drawing(|| draw);
    let Call::Read(query) = call else { panic!("RANDOMKEY is a read") };
    let mut out = Vec::new();
    store.query(Context::at(1, 1), &query, &mut out);
    out
}

#[test]
fn randomkey_can_pick_nearly_every_key() {
    for keys in [1, 2, 50, 600] {
        let mut client = Client::new();
        (0..keys).for_each(|n| drop(client.say(&format!("set k{n} v"))));
        let mut seen: BTreeMap<Vec<u8>, u32> = BTreeMap::new();
        for draw in 0..keys * 30 {
            let key = random_key(&client.store, draw);
            assert_eq!(key, random_key(&client.store, draw));
            *seen.entry(key).or_default() += 1;
        }
        // There are 30 draws per key, so almost every key appears even if the sampling gives some keys only a
        // third of the uniform probability.
        assert!(seen.len() as u64 >= keys - keys / 100, "{} of {keys}", seen.len());
        assert!(seen.values().all(|&times| times < 200));
    }
    assert_eq!(random_key(&Client::new().store, 7), b"_\r\n");
}

#[test]
fn deterministic_commands_get_no_random_seed() {
    for line in ["get k", "dbsize", "set k v", "keys *"] {
        let call = parse(&words(line)).unwrap();
        assert_eq!(call.clone().drawing(|| 7), call);
    }
}

#[test]
fn keys_command_returns_all_matches_or_fails_at_its_limits() {
    let mut client = Client::new();
    for n in 0..MAX_LISTED_KEYS {
        client.put(format!("key:{n}").as_bytes(), b"v", 0);
    }
    let all = client.say("keys *");
    assert!(all.starts_with("*30000|"));
    let distinct: BTreeSet<&str> = all.split('|').filter(|part| part.starts_with("key:")).collect();
    assert_eq!(distinct.len(), MAX_LISTED_KEYS);
    assert_eq!(client.say("keys key:29999"), "*1|$9|key:29999|");
    let expensive = format!("keys *[{}]", "x".repeat(200));
    assert_eq!(client.say(&expensive), "-ERR KEYS pattern is too expensive: use SCAN|");
    client.put(b"one more", b"v", 0);
    let text = "-ERR KEYS looks at no more than 30000 keys, and there are 30001: use SCAN|";
    assert_eq!(client.say("keys nothing"), text);
}

#[test]
fn keys_command_fails_if_its_reply_exceeds_the_size_limit() {
    let mut client = Client::new();
    let mut last = Vec::new();
    for n in 0..256_u16 {
        let mut key = vec![b'k'; crate::kv::MAX_KEY];
        key[..2].copy_from_slice(&n.to_le_bytes());
        last.clone_from(&key);
        client.put(&key, b"v", 0);
    }
    assert_eq!(client.say("keys *"), "-ERR reply exceeds maximum allowed size|");
    assert!(client.store.db_mut(DbIndex::DEFAULT, 0).delete(&last));
    let reply = client.run(&words("keys *"));
    assert!(reply.starts_with(b"*255\r\n") && reply.len() <= crate::kv::MAX_REPLY + 6);
}

#[test]
fn flushdb_hands_the_old_keys_to_background_cleanup_exactly_once() {
    let mut client = Client::new();
    assert!(client.store.take_garbage().is_none());
    client.say("flushdb");
    assert!(client.store.take_garbage().is_none(), "nothing was there");
    for _ in 0..2 {
        client.say("mset a 1 b 2");
        client.say("flushdb");
    }
    assert_eq!((client.store.len(), client.store.digest()), (0, 0));
    let garbage = client.store.take_garbage().expect("two trees");
    assert_eq!(Garbage::keys_in(garbage), [2, 2]);
    assert!(client.store.take_garbage().is_none());
    let before = read_all(client.store.view(), 100);
    assert_eq!(before, read_all(Client::new().store.view(), 100), "as if there had never been a key");
}

#[test]
fn snapshot_view_keeps_its_keys_after_flushall() {
    let mut client = Client::new();
    client.say("mset a 1 b 2");
    let (view, whole) = (client.store.view(), read_all(client.store.view(), 10));
    client.say("flushall");
    drop(client.store.take_garbage());
    assert_eq!(read_all(view, 10), whole);
}

#[test]
fn rename_and_copy_preserve_the_expiry_time() {
    for (line, from) in [("rename k to", None), ("renamenx k to", None), ("copy k to", Some(9_999_999))] {
        let mut client = Client::new();
        client.put(b"k", b"1", 9_999_999);
        client.say(line);
        let deadline = |key: &[u8]| client.db().peek(key).map(|record| record.deadline());
        assert_eq!((deadline(b"k"), deadline(b"to")), (from, Some(9_999_999)), "{line}");
    }
}

#[test]
fn setrange_and_setbit_match_a_byte_array_model_and_keep_the_digest_correct() {
    let mut rng = Rng::new(17);
    for round in 0..40 {
        let mut client = Client::new();
        let mut expected: Vec<u8> = Vec::new();
        let mut views = Vec::new();
        for _ in 0..40 {
            // Some offsets are chosen near multiples of 1,024, which are the boundaries of the digest's blocks.
            let at = match rng.below(3) {
                0 => rng.below(6_000),
                1 => (rng.below(5) * 1024).saturating_sub(rng.below(40)),
                _ => expected.len() as u64,
            } as usize;
            if rng.chance(1, 4) {
                views.push(client.store.view());
            }
            if rng.chance(1, 2) {
                let part: Vec<u8> = (0..1 + rng.below(1_500)).map(|_| rng.next_u64() as u8).collect();
                expected.resize(expected.len().max(at + part.len()), 0);
                expected[at..at + part.len()].copy_from_slice(&part);
                let args = ["setrange", "k", &format!("{at}")].map(|word| Bytes::from(String::from(word)));
                let args: Vec<_> = args.into_iter().chain([Bytes::from(part)]).collect();
                assert_eq!(client.run(&args), format!(":{}\r\n", expected.len()).as_bytes());
            } else {
                expected.resize(expected.len().max(at + 1), 0);
                let (bit, mask) = (rng.below(2) as u8, 1 << rng.below(8));
                let was = u8::from(expected[at] & mask != 0);
                expected[at] = expected[at] & !mask | (bit * mask);
                let offset = 8 * at as u32 + 7 - mask.trailing_zeros();
                assert_eq!(client.say(&format!("setbit k {offset} {bit}")), format!(":{was}|"));
            }
            assert_eq!(client.db().string(b"k"), Ok(Some(&expected[..])), "{round}");
            assert_eq!(client.store.digest(), client.store.digest_from_scratch(), "{round}");
        }
    }
}

#[test]
fn setrange_and_setbit_cannot_grow_a_value_beyond_the_size_limit() {
    let mut client = Client::new();
    let longest = MAX_VALUE - 1;
    assert_eq!(client.say(&format!("setrange k {longest} x")), ":8388608|");
    let digest = client.store.digest();
    for line in
        ["setrange k 8388608 x", "setrange k 8388607 xy", "setbit k 67108864 1", "setrange k 4294967295 x"]
    {
        assert!(client.say(line).starts_with("-ERR "), "{line}");
    }
    assert_eq!(client.store.digest(), digest);
    assert_eq!(client.say("setbit k 67108863 1"), ":0|");
    // The store must check the offset too. Build the encoded commands by hand to bypass the parser's check.
    for offset in [67_108_864_u64, u64::MAX] {
        use crate::kv::encoding::Packer;
        let mut out = Vec::new();
        let packed = Packer::new(&mut BytesMut::new(), 0x11, 0).bytes(b"k").varint(offset).byte(1).finish();
        client.store.apply(client.context(), &packed, &mut out);
        assert_eq!(out, b"-ERR malformed arguments of the opcode 0x11\r\n");
        let mut out = Vec::new();
        let packed =
            Packer::new(&mut BytesMut::new(), 0x10, 0).bytes(b"k").varint(offset).bytes(b"x").finish();
        client.store.apply(client.context(), &packed, &mut out);
        assert_eq!(out, b"-ERR string exceeds maximum allowed size (proto-max-bulk-len)\r\n");
    }
}

#[test]
fn bitcount_and_bitpos_validate_arguments_even_if_the_key_is_missing() {
    // This matches Redis 7.2 and later. Redis 7.0 skips the validation if the key is missing.
    let mut client = Client::new();
    assert_eq!(client.say("bitcount none a b"), "-ERR value is not an integer or out of range|");
    assert_eq!(client.say("bitcount none 1"), "-ERR syntax error|");
    assert_eq!(client.say("bitcount none -1 -2 foo"), "-ERR syntax error|");
    assert_eq!(client.say("bitpos none 1 a"), "-ERR value is not an integer or out of range|");
    assert_eq!(client.say("bitpos none 1 0 0 foo"), "-ERR syntax error|");
}
