//! All commands for hashes together, and against a plain model.

mod model;

use alloc::format;

use crate::kv::tests::Client;
use crate::replica::{MemoryLimit, StateMachine};

pub(super) const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value|";

/// A store with the key `string`, and the hash `h`: its field `a` is 1, and `b` is 2.
pub(super) fn plain() -> Client {
    let mut client = Client::at_level(1);
    client.check(&[("set string v", "+OK|"), ("hset h a 1 b 2", ":2|")]);
    client
}

/// As [`plain`], but `b` expires in 100 seconds.
pub(super) fn client() -> Client {
    let mut client = plain();
    assert_eq!(client.say("hexpire h 100 fields 1 b"), "*1|:1|");
    client
}

fn examples() -> impl Iterator<Item = &'static str> {
    super::FAMILIES.iter().flat_map(|family| family.examples).copied()
}

#[test]
fn every_command_refuses_another_type() {
    let mut client = client();
    client.say("set k v");
    let digest = client.store.digest();
    examples().for_each(|line| assert_eq!(client.say(line), WRONG_TYPE, "{line}"));
    assert_eq!(client.store.digest(), digest);
}

#[test]
fn every_command_is_unknown_at_level_0() {
    for line in examples().chain(["httl k x 1 a"]) {
        assert!(Client::at_level(0).say(line).starts_with("-ERR no command of this version"), "{line}");
    }
}

#[test]
fn maxmemory_refuses_new_values_but_not_deadlines_or_removals() {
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
