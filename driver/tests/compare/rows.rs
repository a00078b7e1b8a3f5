//! Compares the output of `COMMAND INFO` and `COMMAND DOCS` with Redis, for every command and subcommand that
//! both servers have.

use std::collections::BTreeSet;

use quorate::bytes::Bytes;
use quorate::redis::resp::Value;

use super::redis::Redis;
use super::support::Cluster;
use super::wire::Wire;

fn items(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) | Value::Set(items) => items,
        other => panic!("{other:?} is no list"),
    }
}

fn field<'a>(map: &'a Value, name: &str) -> Option<&'a Value> {
    let Value::Map(pairs) = map else { panic!("{map:?} is no map") };
    pairs.iter().find(|(key, _)| key.text().is_some_and(|key| key == name)).map(|(_, value)| value)
}

/// Returns all keywords and argument types, at any depth, in a command's `COMMAND DOCS` description.
fn words(described: &Value) -> BTreeSet<Bytes> {
    let mut all = BTreeSet::new();
    for argument in field(described, "arguments").map_or(&[][..], items) {
        let own = ["token", "type"].into_iter().filter_map(|name| field(argument, name)?.text().cloned());
        all.extend(own.filter(|word| word != "block" && word != "oneof").chain(words(argument)));
    }
    all
}

#[test]
fn command_info_and_command_docs_match_redis() {
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = Cluster::start(1, &[]);
    let mut wires = [&redis.address[..], cluster.address(1)].map(|address| Wire::connect(address).unwrap());
    let mut ask =
        |argv: &[&str]| wires.each_mut().map(|wire| Value::parse(&wire.ask(argv).unwrap().into()).unwrap());
    ask(&["HELLO", "3"]);
    let [theirs, ours] = ask(&["COMMAND", "LIST"]);
    let shared: Vec<_> = items(&ours).iter().filter(|name| items(&theirs).contains(name)).collect();
    assert!(shared.len() > 140, "{}", shared.len());

    let mut wrong = Vec::new();
    for name in shared.iter().map(|name| str::from_utf8(name.text().unwrap()).unwrap()) {
        let [theirs, ours] = ask(&["COMMAND", "INFO", name]).map(|reply| items(&items(&reply)[0]).to_vec());
        // The first seven fields are the name, arity, flags, three key positions, and ACL categories.
        wrong.extend(
            theirs.iter().zip(&ours).take(7).filter(|(a, b)| a != b).map(|it| format!("{name}: {it:?}")),
        );
        // Compare key specifications without the free-text notes that Redis adds to some of them.
        let specs = |info: &[Value]| {
            let parts = |spec| ["flags", "begin_search", "find_keys"].map(|part| field(spec, part).cloned());
            items(&info[8]).iter().map(parts).collect::<Vec<_>>()
        };
        wrong.extend((specs(&theirs) != specs(&ours)).then(|| format!("{name}: {:?}", specs(&theirs))));

        let [theirs, ours] = ask(&["COMMAND", "DOCS", name]).map(|reply| words(field(&reply, name).unwrap()));
        wrong.extend(theirs.difference(&ours).map(|it| format!("{name} lacks {it:?}")));
    }
    // Ignore the `denyoom` flag of `HEXPIRE` and related commands. Redis 8 has dropped that flag, because these
    // commands help a full server to free memory.
    wrong.retain(|it| !((it.starts_with("hexpire") || it.starts_with("hpexpire")) && it.contains("denyoom")));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    for call in ["set k v", "set k v get", "rename a b", "eval s 1 k a", "spublish c m", "client list a"] {
        let argv: Vec<_> = ["COMMAND", "GETKEYSANDFLAGS"].into_iter().chain(call.split(' ')).collect();
        let [theirs, ours] = ask(&argv);
        assert_eq!(theirs, ours, "{call}");
    }
}
