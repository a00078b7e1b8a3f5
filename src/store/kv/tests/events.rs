//! Tests of the keyspace notifications that each kind of write publishes.

use super::*;

#[test]
fn writes_publish_the_same_keyspace_events_as_redis_at_every_feature_level() {
    let script: [(&str, &[&str]); 13] = [
        ("set a 1 ex 100", &["new a", "set a", "expire a"]),
        ("set a 1 nx", &[]),
        ("incr a", &["incrby a"]),
        ("append b x", &["new b", "append b"]),
        ("setrange b 3 x", &["setrange b"]),
        ("setbit b 0 0", &[]),
        ("getex a persist", &["persist a"]),
        ("persist a", &[]),
        ("copy a b replace", &["new b", "copy_to b"]),
        ("rename b c", &["new c", "rename_from b", "rename_to c"]),
        ("expire c -1", &["del c"]),
        ("getdel a", &["del a"]),
        ("del a", &[]),
    ];
    for level in 0..=KvStore::LEVEL {
        let mut client = Client::at_level(level);
        for (line, events) in script {
            assert_eq!(client.events_of(line), events, "{line}");
        }
    }
}

#[test]
fn write_to_an_expired_key_publishes_the_expired_event_first() {
    let mut client = Client::new();
    client.check(&[("set a 1 px 5", "+OK|"), ("set b 1 px 5", "+OK|")]);
    client.tick(5, 0);
    assert_eq!(client.events_of("set a 2"), ["expired a", "new a", "set a"]);
    assert_eq!(client.events_of("getdel b"), ["expired b"]);
}
