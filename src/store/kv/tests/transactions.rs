//! Tests of MULTI, EXEC and WATCH. A transaction is applied atomically as a single log entry, and runs only if
//! the watched keys still have the versions that WATCH saw.

use super::*;
use crate::kv::batches::transaction::{READS, WRITES};
use crate::kv::encoding::Packer;
use crate::kv::test_client::{exec, watch};
use crate::kv::{MAX_VALUE, transaction};
use quorate_core::internal::Hooks;

#[test]
fn exec_runs_commands_in_order_and_reports_errors_inline_without_rollback() {
    let mut client = Client::new();
    let reply = exec(&mut client, &[], &["set a x", "incr a", "append a y", "get a", "ttl a", "incr n"]);
    assert_eq!(
        reply, "*6|+OK|-ERR value is not an integer or out of range|:2|$2|xy|:-1|:1|",
        "as in Redis, an error rolls nothing back"
    );
    assert_eq!(exec(&mut client, &[], &[]), "*0|");
    assert_eq!(client.db().peek(b"a").unwrap().version(), client.db().peek(b"n").unwrap().version());
}

#[test]
fn exec_runs_nothing_if_a_watched_key_has_changed() {
    let changes = [
        "set k v",
        "append k x",
        "expire k 100",
        "persist t",
        "del k",
        "getdel k",
        "set none v",
        "getex k ex 5",
        "msetex 1 k v",
        "set k w ifeq v",
        "delex k",
    ];
    for change in changes {
        let mut client = Client::new();
        client.say("set k v");
        client.say("set t v ex 10");
        let watched = watch(&client, "k t none");
        assert_eq!(watched[2].1, 0);
        assert_eq!(exec(&mut client, &watched, &["get k"]), "*1|$1|v|");
        client.say(change);
        assert_eq!(exec(&mut client, &watched, &["set x y"]), "_|", "{change}");
        assert_eq!(exec(&mut client, &watched, &["get x"]), "_|", "{change}");
        assert_eq!(client.say("exists x"), ":0|");
        let watched = watch(&client, "k t none");
        assert_eq!(exec(&mut client, &watched, &["set x y"]), "*1|+OK|", "{change}");
    }
}

#[test]
fn commands_that_change_nothing_do_not_invalidate_a_watch() {
    let mut client = Client::new();
    client.say("set k v");
    let watched = watch(&client, "k none");
    for line in
        ["setnx k w", "set k w nx", "persist k", "expire k 10 xx", "del none", "get k", "set k w ifeq x"]
    {
        client.say(line);
        assert_eq!(exec(&mut client, &watched, &["get k"]), "*1|$1|v|", "{line}");
    }
}

#[test]
fn exec_aborts_if_a_key_expires_after_watch() {
    let mut client = Client::new();
    client.say("set k v px 10");
    let living = watch(&client, "k");
    client.tick(10, 0);
    let dead = watch(&client, "k");
    assert_eq!(exec(&mut client, &living, &["set x y"]), "_|");
    assert_eq!(exec(&mut client, &dead, &["set x y"]), "*1|+OK|");
    client.tick(10, 100);
    assert_eq!(exec(&mut client, &dead, &["set x y"]), "*1|+OK|", "taken out it is as dead as before");
}

#[test]
fn transaction_is_read_only_unless_it_contains_a_write() {
    let call = |line: &str| parse(&words(line)).unwrap();
    assert!(matches!(transaction(&[], &[call("get a"), call("ttl a")]), Call::Read(_)));
    assert!(matches!(transaction(&[], &[call("get a"), call("del a")]), Call::Write(_)));
    let packed = Packer::new(&mut BytesMut::new(), READS, 0).varint(0).bytes(b"\x05\x01a").finish();
    let mut out = Vec::new();
    let mut client = Client::new();
    client.say("set a 1");
    client.store.query(client.context(), &packed, &mut out);
    assert!(out.starts_with(b"*1\r\n-ERR"), "a query writes nothing");
    assert_eq!(client.say("exists a"), ":1|");
}

#[test]
fn transaction_with_a_nested_transaction_or_malformed_command_is_rejected() {
    let reply = |packed: &[u8]| {
        let mut out = Vec::new();
        Client::new().store.apply(Context::at(1, 1), packed, &mut out);
        String::from_utf8(out).unwrap()
    };
    let inner = Packer::new(&mut BytesMut::new(), WRITES, 0).varint(0).finish();
    for bad in
        [&inner[..], b"", b"\x99", b"\x05", &Packer::new(&mut BytesMut::new(), READS, 0).varint(0).finish()]
    {
        let packed =
            Packer::new(&mut BytesMut::new(), WRITES, 0).varint(0).bytes(b"\x86").bytes(bad).finish();
        assert_eq!(reply(&packed), "-ERR malformed arguments of the opcode 0x40\r\n");
    }
    let deep = (0..100_000).fold(inner, |inner, _| {
        let head = [&[WRITES, 0][..], &[0xff, 0xff, 0x7f]].concat();
        Bytes::from([&head[..], &inner[..inner.len().min(100)]].concat())
    });
    assert!(reply(&deep).starts_with("-ERR malformed"));
}

#[test]
fn exec_replaces_an_oversized_reply_with_an_error() {
    let mut client = Client::new();
    let value = Bytes::from(vec![b'x'; MAX_VALUE]);
    for key in ["a", "b", "c"] {
        client.run(&[Bytes::from("set"), Bytes::from(key), value.clone()]);
    }
    let reply = exec(&mut client, &[], &["get a", "getdel b", "get c", "exists b"]);
    assert!(
        reply.ends_with(
            "|-ERR the command ran, and its reply exceeds maximum allowed size|-ERR the command ran, \
                             and its reply exceeds maximum allowed size|:0|"
        ),
        "{}",
        &reply[reply.len() - 200..]
    );
}

/// Creates a store with a 20 MB list `jobs`, a 20 MB stream `stream`, and an 8 MiB string `long`.
fn with_backlog(level: u64) -> Client {
    let (mut client, job) = (Client::at_level(level), "j".repeat(100_000));
    for _ in 0..200 {
        client.say(&format!("rpush jobs {job}"));
        client.say(&format!("xadd stream * job {job}"));
    }
    client.check(&[("setrange long 8388607 x", ":8388608|")]);
    client
}

/// Regression test: a read failed at the reply size limit, but the following DEL still ran and deleted the
/// unread data.
#[test]
fn transaction_that_exceeds_a_limit_is_rolled_back_completely() {
    let (mut client, mut limit) = (with_backlog(2), crate::internal::MemoryLimit::default());
    limit.command_limits[0] = 8 << 20;
    client.store.limit_memory(limit);
    client.store.keep_published(Some(b"AKE"));
    client.store.limit_published(0);
    client.store.keep_invalidated(true);
    let before = read_all(client.store.view(), 1 << 20);
    for lines in [
        &["lrange jobs 0 -1", "del jobs"][..],
        &["rename jobs mine", "dump mine", "del mine"],
        &["lpop jobs"; 200],
        &["incr taken", "lpop jobs 200"],
        &["xread streams stream 0", "del stream"],
        &["del jobs", "append long y"],
        &["get long", "set long short get"],
        &["flushall", "setrange other 9000000 x"],
    ] {
        let reply = exec(&mut client, &[], lines);
        assert!(reply.starts_with("-EXECABORT Transaction discarded because of: "), "{lines:?}: {reply:.90}");
        assert!(read_all(client.store.view(), 1 << 20) == before, "{lines:?}");
        assert!(!client.store.has_dropped_published(), "{lines:?}");
        assert!(client.store.take_published().is_empty() && client.store.flushes().is_empty());
        client.store.take_invalidated(&mut |key, _| panic!("{key:?} has not changed"));
    }
    // Outside a transaction, this XREAD would return fewer than 100 entries, and leave the rest for the next
    // call.
    assert!(exec(&mut client, &[], &["xread count 100 streams stream 0", "del stream"]).contains("|*100|"));
    assert!(exec(&mut client, &[], &["incr jobs", "del jobs"]).ends_with("kind of value|:1|"));
}

#[test]
fn transaction_at_feature_level_1_continues_after_a_command_exceeds_a_limit() {
    let mut client = with_backlog(1);
    assert_eq!(
        exec(&mut client, &[], &["lrange jobs 0 -1", "append long y", "del jobs"]),
        "*3|-ERR reply exceeds maximum allowed size, which is 16 MiB in a transaction, a script or ONCE: send the \
         command by itself, or read a part|-ERR string exceeds maximum allowed size (proto-max-bulk-len)|:1|"
    );
    assert!(exec(&mut client, &[], &["xread streams stream 0", "del stream"]).contains("|*63|"));
    assert_eq!(exec(&mut client, &[("jobs".into(), 0)], &["incr n"]), "*1|:1|");
}

/// Regression test: a job queue was empty both at WATCH and at EXEC, so the changes in between went unnoticed
/// and a job was taken twice.
#[test]
fn exec_aborts_if_a_watched_key_was_created_and_removed_again() {
    let many = (0..300).fold(String::from("mset"), |line, n| line + &format!(" {n} v"));
    for (lines, ends) in [
        (&["zadd q 1 job", "zrem q job"][..], true),
        (&["set q 1", "rename q other"], true),
        (&["set q 1", "move q 2"], true),
        (&["set q 1 px 5"], true),
        (&["set q 1", "flushall"], true),
        (&["set q 1", &many, "flushall"], true),
        (&["set q 1", "swapdb 0 2"], true),
        (&["swapdb 0 1", "swapdb 0 1"], true),
        (&["swapdb 0 1", "del q"], true),
        (&["swapdb 0 1"], true),
        (&["del q", "set other 1", "del other"], false),
        (&["set other 1", "swapdb 0 2", "set other 1", "flushall"], false),
    ] {
        for removals in [0, 8] {
            let mut client = Client::at_level(2);
            client.check(&[("set q old", "+OK|"), ("move q 1", ":1|")]);
            let watched = watch(&client, "q");
            lines.iter().for_each(|line| _ = client.say(line));
            client.tick(10, removals);
            assert_eq!(exec(&mut client.restored(), &watched, &["incr n"]) == "_|", ends, "{lines:?}");
            let again = watch(&client, "q");
            assert_eq!(exec(&mut client, &again, &["incr n"]), "*1|:1|", "{lines:?}");
        }
    }
}
