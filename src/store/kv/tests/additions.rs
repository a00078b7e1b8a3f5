//! Tests of what feature level 2 adds: commands and options that only Valkey has, and changed behaviour that
//! must not affect the replay of older logs. The other additions are tested in `driver/tests/compare`.

use super::*;

#[test]
fn valkey_only_commands_and_options_reply_as_in_valkey() {
    Client::at_level(2).check(&[
        ("set k v", "+OK|"),
        ("delifeq k w", ":0|"),
        ("delifeq k v", ":1|"),
        ("hsetex h xx fields 1 a 1", ":0|"),
        ("hsetex h nx fnx fields 1 a 1", ":1|"),
        ("hsetex h nx fields 1 b 1", ":0|"),
        ("geoadd g 1 1 a 2 2 b 3 3 c", ":3|"),
        ("zscan g 0 match a noscores", "*2|$1|0|*1|$1|a|"),
        (
            "geosearch g bypolygon 3 0 0 5 0 0 5 withdist asc",
            "*2|*2|$1|b|$10|52215.9234|*2|$1|a|$11|105054.1987|",
        ),
    ]);
}

#[test]
fn behaviour_changes_of_feature_level_2_do_not_apply_at_level_1() {
    let mut clients = [1, 2].map(Client::at_level);
    for client in &mut clients {
        (1..=300).for_each(|id| _ = client.say(&format!("xadd s {id} f v")));
        for line in ["xgroup create s g $", "xtrim s minid 51", "geoadd g 1 1 a"] {
            client.say(line);
        }
    }
    for (line, expected) in [
        ("xreadgroup group g c streams s >", ["_", "_"]),
        ("xinfo consumers s g", ["*0", "*1"]),
        ("xread streams s +", ["-ERR Invalid stream ID", "%1"]),
        ("xtrim s maxlen ~ 180", [":0", ":50"]),
        ("xdel s 300", [":1", ":1"]),
        ("xsetid s 299", ["+OK", "-ERR The ID"]),
        ("geosearchstore d g bypolygon 3 0 0 5 0 0 5", ["-ERR syntax", ":1"]),
        ("bitop one d none", ["-ERR", ":0"]),
    ] {
        for (client, start) in clients.iter_mut().zip(expected) {
            let reply = client.say(line);
            assert!(reply.starts_with(start), "{line}: {reply}");
        }
    }
}

#[test]
fn stream_memory_usage_includes_tree_overhead_from_feature_level_2() {
    let [old, new] = [1, 2].map(|level| {
        let mut client = Client::at_level(level);
        client.say("xadd s 1 f v");
        let bytes = client.store.bytes();
        assert_eq!(client.say("memory usage s"), format!(":{bytes}|"));
        client.say("del s");
        assert_eq!(client.store.bytes(), 0);
        bytes
    });
    assert_eq!(new - old, 352);
}

#[test]
fn cached_pfcount_result_is_invalidated_by_every_write() {
    let mut client = Client::at_level(2);
    for round in 0..40 {
        let elements: Vec<_> = (0..100).map(|n| format!("{round}:{n}")).collect();
        client.say(&format!("pfadd p {}", elements.join(" ")));
        if round == 35 {
            client.say("setrange p 5000 aaaaaaaa");
        }
        let computed = client.say("pfcount p none");
        client.check(&[("pfcount p", &computed), ("pfcount p", &computed)]);
    }
}
