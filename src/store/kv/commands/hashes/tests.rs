//! Helpers for the tests of hash commands, and tests that cover several commands.

use crate::internal::MemoryLimit;
use crate::kv::tests::{Client, packed};
use crate::kv::{Call, transaction};
use crate::replica::{Context, StateMachine};
use quorate_core::internal::Hooks;

pub(super) const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value|";

/// Returns a client whose store holds a string at the key `string`, and the hash `h` with the fields `a` = 1
/// and `b` = 2.
pub(super) fn plain() -> Client {
    let mut client = Client::at_level(1);
    client.check(&[("set string v", "+OK|"), ("hset h a 1 b 2", ":2|")]);
    client
}

/// Returns the same client as [`plain`], except that the field `b` expires in 100 seconds.
pub(super) fn client() -> Client {
    let mut client = plain();
    assert_eq!(client.say("hexpire h 100 fields 1 b"), "*1|:1|");
    client
}

fn examples() -> impl Iterator<Item = &'static str> {
    super::FAMILIES.iter().flat_map(|family| family.examples).copied()
}

#[test]
fn every_hash_command_returns_wrongtype_for_a_string_key() {
    let mut client = Client::at_level(2);
    client.say("set k v");
    let digest = client.store.digest();
    examples().for_each(|line| assert_eq!(client.say(line), WRONG_TYPE, "{line}"));
    assert_eq!(client.store.digest(), digest);
}

#[test]
fn every_hash_command_is_rejected_at_feature_level_0() {
    for line in examples().chain(["httl k x 1 a"]) {
        assert!(Client::at_level(0).say(line).starts_with("-ERR no command of this version"), "{line}");
    }
}

#[test]
fn maxmemory_rejects_hset_and_hincrby_but_allows_hexpire_and_hdel() {
    let mut client = client();
    client.store.limit_memory(MemoryLimit::new(1, false));
    let oom = format!("-{}|", crate::kv::OOM);
    client.check(&[
        ("hset h c 1", &oom),
        ("hincrby h a 1", &oom),
        ("hexpire h 5 fields 1 a", "*1|:1|"),
        ("hgetdel h fields 1 a", "*1|$1|1|"),
        ("hdel h b", ":1|"),
    ]);
}

#[test]
fn expired_hash_fields_are_freed_before_a_live_key_is_evicted() {
    let mut client = client();
    client.say("expire string 1000");
    client.tick(100_000, 0);
    client.store.limit_memory(MemoryLimit::new(client.store.bytes() - 1, true));
    client.check(&[("hset h a 3", ":0|"), ("exists string", ":1|")]);
}

#[test]
fn hgetdel_removes_a_field_even_when_the_clock_reads_zero() {
    let mut client = Client::at_level(1);
    client.ms = 0;
    client.check(&[("hset h a 1", ":1|"), ("hgetdel h fields 2 a a", "*2|$1|1|_|"), ("exists h", ":0|")]);
}

#[test]
fn removing_expired_hash_fields_publishes_the_hexpired_event() {
    let mut client = client();
    client.store.keep_published(Some(b"AE"));
    client.tick(100_000, 8);
    let messages = client.store.take_published();
    assert!(messages.iter().map(|it| &it.channel.name[..]).eq([b"__keyevent@0__:hexpired"]));
    assert_eq!(client.store.next_deadline(), None);
}

#[test]
fn transaction_of_many_hgets_is_refused_if_the_values_are_large() {
    let mut client = plain();
    client.say(&format!("hset many{}", (0..1_000).map(|n| format!(" {n} {n:1>999}")).collect::<String>()));
    client.say(&format!("hset long 7 {}", "x".repeat(1 << 20)));
    for (key, begins) in [("many", "*1000\r\n$999"), ("long", "-ERR the transaction is too much work")] {
        let calls = vec![Call::Read(packed(&format!("hget {key} 7"))); 1_000];
        let (Call::Read(all) | Call::Write(all)) = transaction(&[], &calls);
        let mut out = Vec::new();
        client.store.query(Context::at(9, client.ms), &all, &mut out);
        assert!(out.starts_with(begins.as_bytes()), "{key}");
    }
}

#[test]
fn corrupted_hash_command_encodings_get_a_reply_without_panicking() {
    let mut before = client();
    before.say("rename h k");
    for line in examples() {
        let whole = packed(line);
        for at in 1..whole.len() {
            for byte in [0, 1, 3, 6, 0x7f, 0xff] {
                let (mut store, mut damaged, mut out) = (before.store.fork(), whole.to_vec(), Vec::new());
                damaged[at] = byte;
                store.apply(Context::at(9, before.ms), &damaged, &mut out);
                assert!(out.ends_with(b"\r\n"), "{line}: {damaged:?}");
            }
        }
    }
}

#[test]
fn hash_commands_except_hsetex_report_wrongtype_before_option_errors() {
    let mut client = client();
    for (name, rest) in [
        ("hexpire", "-1 fields 1 a"),
        ("httl", "x 1 a"),
        ("hpersist", "fields 0 a"),
        ("hgetdel", "fields 2 a"),
        ("hgetex", "x 1 a"),
    ] {
        assert_eq!(client.say(&format!("{name} string {rest}")), WRONG_TYPE);
        assert!(client.say(&format!("{name} none {rest}")).starts_with("-ERR "), "{name}");
    }
    client.check(&[
        ("hsetex string x 1 a b", "-ERR unknown argument: x|"),
        ("hscan string 0 x", WRONG_TYPE),
        ("hscan none 0 x", "*2|$1|0|*0|"),
    ]);
}
