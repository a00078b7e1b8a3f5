//! Tests of multiple databases: the prefix that selects the database of an encoded command, and commands such
//! as MOVE, COPY and SWAPDB that take a database number.

use super::*;
use crate::internal::MemoryLimit;
use crate::kv::{CommandInfo, Prefix, may_join, pipeline, transaction, versions};
use quorate_core::internal::Hooks;

fn database(number: &str) -> Prefix {
    Prefix::select(&words(&format!("select {number}"))).unwrap()
}

/// Encodes a line such as `3 get k`. The first word is the number of the database in which
/// the command runs.
fn call(line: &str) -> Call {
    let (number, command) = line.split_once(' ').unwrap();
    let (argv, space) = (words(command), &mut BytesMut::new());
    database(number).wrap(CommandInfo::find(&argv[0]).unwrap().encode(&argv, space).expect(line), space)
}

fn bytes(line: &str) -> Bytes {
    let (Call::Write(packed) | Call::Read(packed)) = call(line);
    packed
}

fn exec(watched: &[(Bytes, u64)], lines: &[&str]) -> Call {
    transaction(watched, &lines.iter().map(|line| call(line)).collect::<Vec<_>>())
}

fn send(client: &mut Client, call: Call) -> String {
    let mut out = Vec::new();
    match call {
        Call::Write(packed) => {
            client.index += 1;
            client.store.apply(client.context(), &packed, &mut out);
        }
        Call::Read(packed) => client.store.query(client.context(), &packed, &mut out),
    }
    String::from_utf8_lossy(&out).replace("\r\n", "|")
}

#[track_caller]
fn check(client: &mut Client, script: &[(&str, &str)]) {
    for (line, reply) in script {
        assert_eq!(send(client, call(line)), *reply, "{line}");
    }
}

fn watch(client: &mut Client, number: &str, key: &'static str) -> (Bytes, u64) {
    let query = database(number).wrap(versions(&[key.into()]).unwrap(), &mut BytesMut::new());
    (key.into(), send(client, query).trim_start_matches("*1|:").trim_end_matches('|').parse().unwrap())
}

const SAME: &str = "-ERR source and destination objects are the same|";

#[test]
fn database_prefix_takes_two_bytes_and_is_omitted_for_database_0() {
    assert_eq!(bytes("0 get k"), packed("get k"));
    assert_eq!(&bytes("15 get k")[..], b"\xc7\x0f\x81\x01k");
    let for_resp2 = database("2").with_resp2(true).wrap(call("0 flushdb"), &mut BytesMut::new());
    assert_eq!(for_resp2, Call::Write(Bytes::from_static(b"\x47\x12\x16")));
}

#[test]
fn move_copy_and_swapdb_preserve_ttls_across_databases() {
    check(
        &mut Client::at_level(1),
        &[
            ("1 set k one ex 100", "+OK|"),
            ("0 get k", "_|"),
            ("1 move k 1", SAME),
            ("1 move k 2", ":1|"),
            ("1 move k 2", ":0|"),
            ("2 ttl k", ":100|"),
            ("2 copy k k db 2", SAME),
            ("2 copy k k db 0", ":1|"),
            ("2 copy k here", ":1|"),
            ("0 set k zero keepttl", "+OK|"),
            ("0 move k 2", ":0|"),
            ("0 copy k k db 2", ":0|"),
            ("0 copy k here db 2 replace", ":1|"),
            ("2 mget k here", "*2|$3|one|$4|zero|"),
            ("5 swapdb 2 15", "+OK|"),
            ("2 dbsize", ":0|"),
            ("15 ttl here", ":100|"),
            ("0 flushdb", "+OK|"),
            ("0 dbsize", ":0|"),
            ("15 dbsize", ":2|"),
            ("3 flushall", "+OK|"),
            ("15 dbsize", ":0|"),
        ],
    );
}

#[test]
fn invalid_database_indexes_return_the_same_errors_as_redis() {
    Client::at_level(1).check(&[
        ("move k x", "-ERR value is not an integer or out of range|"),
        ("move k 16", "-ERR DB index is out of range|"),
        ("move k 256", "-ERR DB index is out of range|"),
        ("swapdb 2147483648 1", "-ERR invalid first DB index|"),
        ("swapdb 99 x", "-ERR invalid second DB index|"),
        ("swapdb 1 -1", "-ERR DB index is out of range|"),
        ("swapdb 1 1", "+OK|"),
    ]);
}

#[test]
fn keyspace_event_channels_contain_the_database_number() {
    let mut client = Client::at_level(1);
    client.store.keep_published(Some(b"AnE"));
    for line in ["1 set a 1", "1 move a 2", "2 copy a b db 3", "2 swapdb 2 3", "2 flushdb", "0 flushall"] {
        send(&mut client, call(line));
    }
    let channels: Vec<_> = client.store.take_published().into_iter().map(|it| it.channel.name).collect();
    let expected =
        ["1__:new", "1__:set", "2__:new", "1__:move_from", "2__:move_to", "3__:new", "3__:copy_to"];
    assert_eq!(channels, expected.map(|end| format!("__keyevent@{end}")));
}

#[test]
fn keyspace_events_beyond_the_memory_limit_are_dropped_and_reported() {
    let mut client = Client::at_level(1);
    client.store.keep_published(Some(b"AE"));
    // Each event counts 147 bytes, so the second one crosses the limit, and is the last that is kept.
    client.store.limit_published(200);
    let mut outcome = |line| {
        send(&mut client, call(line));
        (client.store.has_dropped_published(), client.store.take_published().len())
    };
    assert_eq!(outcome("0 mset a 1 b 1 c 1 d 1"), (true, 2));
    assert_eq!(outcome("0 del c d"), (false, 2), "all keys were written, and the next entry starts afresh");
}

#[test]
fn only_database_0_is_available_at_feature_level_0() {
    let unknown = |opcode| format!("-ERR no command of this version has the opcode {opcode}|");
    let mut client = Client::new();
    client.store.limit_memory(MemoryLimit::new(1, false));
    client.say("set k v");
    check(&mut client, &[("1 set k v", &unknown("0x47")), ("1 get k", &unknown("0xc7"))]);
    check(&mut client, &[("0 flushall", &unknown("0x19")), ("0 copy k k db 1", &unknown("0x1c"))]);
    let joined = pipeline(&[bytes("1 set k v")], &mut BytesMut::new());
    assert_eq!(send(&mut client, Call::Write(joined)), unknown("0x47"));
    assert!(send(&mut client, exec(&[], &["0 del k", "1 del k"])).starts_with("-ERR malformed arguments"));
    let mut out = Vec::new();
    assert_eq!(client.store.query_or_share(client.context(), &bytes("1 get k"), &mut out), None);
    assert!(out.starts_with(b"-ERR no command"));
    let watched = watch(&mut Client::at_level(1), "1", "k");
    assert_eq!(send(&mut client, exec(&[watched], &["0 del k"])), "_|");
    client.check(&[("dbsize", ":1|"), ("flushdb", "+OK|"), ("dbsize", ":0|")]);
}

#[test]
fn command_with_a_malformed_database_prefix_fails_without_running() {
    let mut client = Client::at_level(1);
    let set = packed("set k v");
    let (joined, Call::Write(all) | Call::Read(all)) =
        (pipeline(core::slice::from_ref(&set), &mut BytesMut::new()), exec(&[], &["0 set k v"]));
    let malformed: [(&[u8], &[u8]); 10] = [
        (b"\x47", b""),
        (b"\x47\x01", b""),
        (b"\x47\x00", &set),
        (b"\x47\x21", &set),
        (b"\xc7\x01", &set),
        (b"\x47\x01", b"\x86"),
        (b"\x47\x01\x47\x02", &set),
        (b"\x47\x01", &joined),
        (b"\x47\x01", &all),
        (b"\x47\x01", &set[..set.len() - 1]),
    ];
    for (prefix, command) in malformed {
        let packed = Bytes::from([prefix, command].concat());
        assert!(!may_join(&packed) && KvStore::words(&packed).is_empty(), "{packed:?}");
        assert!(client.store.work(&packed) < 2_000, "{packed:?}");
        let call = Call::Write(packed.clone());
        let joined = Call::Write(pipeline(&[packed], &mut BytesMut::new()));
        for call in [transaction(&[], core::slice::from_ref(&call)), joined, call] {
            assert!(send(&mut client, call.clone()).starts_with("-ERR "), "{call:?}");
        }
    }
    assert!(client.store.is_empty());
}

#[test]
fn each_command_of_a_pipeline_has_its_own_database() {
    let mut client = Client::at_level(1);
    let join = |lines: &[&str]| {
        let commands: Vec<_> = lines.iter().map(|line| bytes(line)).collect();
        assert!(commands.iter().all(|packed| may_join(packed)));
        pipeline(&commands, &mut BytesMut::new())
    };
    let writes = join(&["1 set k a", "0 set k b", "2 set k c"]);
    assert_eq!(send(&mut client, Call::Write(writes)), "+OK|+OK|+OK|");
    let reads = join(&["2 get k", "3 get k", "0 get k", "1 get k"]);
    assert_eq!(send(&mut client, Call::Read(reads)), "$1|c|_|$1|b|$1|a|");
    client.store.limit_memory(MemoryLimit::new(1, false));
    for call in [call("3 set k v"), Call::Write(join(&["3 set k v"])), exec(&[], &["1 del k", "3 set k v"])] {
        assert!(send(&mut client, call).starts_with("-OOM"));
    }
}

#[test]
fn a_transaction_watches_keys_of_several_databases() {
    let mut client = Client::at_level(1);
    for (change, runs) in [
        ("3 set k v", true),
        ("3 flushdb", true),
        ("1 set k v", false),
        ("2 set k v", false),
        ("1 move k 3", false),
        ("0 copy k k db 2", false),
        ("1 flushdb", false),
        ("0 swapdb 1 3", false),
        ("0 swapdb 0 1", false),
    ] {
        // A single log entry writes both keys, so they get the same version and differ only in their database.
        send(&mut client, exec(&[], &["0 flushall", "0 set k zero", "1 set k one"]));
        let watched = ["0", "1", "2"].map(|number| watch(&mut client, number, "k"));
        send(&mut client, call(change));
        assert_eq!(
            send(&mut client, exec(&watched, &["4 incr n"])),
            if runs { "*1|:1|" } else { "_|" },
            "{change}"
        );
    }
}

#[test]
fn transaction_cost_estimate_tracks_values_across_swapdb_move_and_copy() {
    let mut client = Client::at_level(1);
    check(&mut client, &[("1 setrange long 4000000 x", ":4000001|")]);
    assert!(
        client.store.work(&bytes("1 bitcount long")) > 100 * client.store.work(&bytes("2 bitcount long"))
    );
    for (first, count, runs) in [
        ("0 dbsize", "2 bitcount long", true),
        ("0 dbsize", "1 bitcount long", false),
        ("0 swapdb 1 2", "2 bitcount long", false),
        ("1 move long 2", "2 bitcount long", false),
        ("1 copy long other db 2", "2 bitcount other", false),
    ] {
        let reply = send(&mut client, exec(&[], &[&[first][..], &[count; 200]].concat()));
        assert_eq!(!reply.starts_with("-ERR the transaction is too much work"), runs, "{first}, {count}");
    }
}

#[test]
fn encoded_commands_can_be_inspected_despite_a_database_prefix() {
    assert!(!KvStore::prolongs(&bytes("1 del k")) && KvStore::prolongs(&bytes("1 persist k")));
    assert_eq!(KvStore::words(&bytes("1 copy a b replace db 2")), ["COPY", "a", "b", "DB", "2", "REPLACE"]);
    assert_eq!(crate::kv::table::first_key(&bytes("1 set k v")), Some(&b"k"[..]));
    let drawn = database("1").wrap(call("0 randomkey").drawing(|| 7), &mut BytesMut::new());
    assert_eq!(call("1 randomkey").drawing(|| 7), drawn);
    assert_ne!(call("1 randomkey"), drawn);

    let mut client = Client::at_level(1);
    send(&mut client, call("1 setrange long 100000 x"));
    let shared = client.store.query_or_share(client.context(), &bytes("1 get long"), &mut Vec::new());
    assert!(shared.is_some_and(|reply| reply.starts_with(b"$100001\r\n")));
}
