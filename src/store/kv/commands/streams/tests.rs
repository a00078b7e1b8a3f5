//! Tests of the stream commands. They compare replies with those recorded from Redis in `tests/replies.txt`,
//! and cover timing, size limits and the interaction with the rest of the store.

use bytes::{Bytes, BytesMut};
use quorate_core::internal::Hooks;

use super::read::{LastIds, ReadGroup, ReadStreams, block_ms};
use crate::internal::MemoryLimit;
use crate::kv::encoding::{Blocks, Operation, Parser};
use crate::kv::store::DbIndex;
use crate::kv::tests::{Client, packed};
use crate::kv::{Call, MAX_REPLY, MAX_VALUE, Prefix};
use crate::replica::{Context, StateMachine};

/// Creates a store with a stream `s` that has the entries 1-0 to `len`-0, and a group `g` that has not read any
/// of them.
fn client(len: usize) -> Client {
    let mut client = Client::at_level(1);
    client.say("xgroup create s g 0 mkstream");
    (1..=len).for_each(|id| _ = client.say(&format!("xadd s {id} f v")));
    client
}

fn words(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect()
}

/// Applies an encoded command as a log entry, and returns the reply with each CRLF replaced by `|`.
fn apply(client: &mut Client, call: Call) -> String {
    let (Call::Write(packed) | Call::Read(packed)) = call;
    let mut out = Vec::new();
    client.store.apply(Context::at(1 << 30, client.ms), &packed, &mut out);
    String::from_utf8(out).unwrap().replace("\r\n", "|")
}

#[test]
fn stream_commands_give_the_replies_recorded_from_redis() {
    for block in include_str!("tests/replies.txt").split("\n\n").skip(1) {
        let mut client = Client::at_level(1);
        for (line, reply) in block.lines().map(|line| line.split_once(" => ").unwrap()) {
            client.check(&[(line, reply)]);
            client = client.restored();
        }
    }
}

#[test]
fn stream_commands_reply_with_resp2_types_to_resp2_clients() {
    let mut client = client(1);
    client.say("xadd s 2 f v");
    for (line, reply) in [
        ("xpending s g", "*4|:0|_|_|*-1|"),
        ("xrange s - + count 0", "*-1|"),
        ("xread streams s 2", "*-1|"),
        ("xreadgroup group g c count 1 streams s >", "*1|*2|$1|s|*1|*2|$3|1-0|*2|$1|f|$1|v|"),
        ("xdel s 1", ":1|"),
        ("xreadgroup group g c streams s 0", "*1|*2|$1|s|*1|*2|$3|1-0|*-1|"),
    ] {
        let call =
            Prefix::NONE.with_resp2(true).wrap(crate::kv::parse(&words(line)).unwrap(), &mut BytesMut::new());
        assert_eq!(apply(&mut client, call), reply, "{line}");
    }
}

#[test]
fn stream_ids_and_idle_times_tolerate_a_clock_that_moves_back() {
    let mut client = client(0);
    client.store.correct_unix_time(500);
    client.check(&[("xadd s * f v", "$9|1000500-0|"), ("xadd s * f v", "$9|1000500-1|")]);
    client.say("xreadgroup group g a count 1 streams s >");
    client.tick(70, 0);
    client.check(&[
        ("xpending s g idle 70 - + 9", "*1|*4|$9|1000500-0|$1|a|:70|:1|"),
        ("xpending s g idle 71 - + 9", "*0|"),
        ("xinfo consumers s g", "*1|%3|$4|name|$1|a|$7|pending|:1|$4|idle|:70|"),
        ("xclaim s g b 71 1000500 justid", "*0|"),
        ("xautoclaim s g b 71 - justid", "*3|$3|0-0|*0|*0|"),
        ("xclaim s g b 70 1000500 justid idle 5 retrycount 7", "*1|$9|1000500-0|"),
        ("xpending s g - + 9 b", "*1|*4|$9|1000500-0|$1|b|:5|:7|"),
    ]);
    client.store.correct_unix_time(-9_000);
    client.check(&[
        ("xadd s * f v", "$9|1000500-2|"),
        ("xpending s g - + 9", "*1|*4|$9|1000500-0|$1|b|:0|:7|"),
    ]);
}

#[test]
fn approximate_xtrim_removes_only_whole_nodes_like_redis() {
    let mut client = client(1_050);
    client.check(&[
        ("xtrim s maxlen ~ 951", ":0|"),
        ("xtrim s maxlen ~ 900", ":100|"),
        ("xtrim s maxlen ~ 0 limit 99", ":0|"),
        ("xtrim s maxlen ~ 0 limit 299", ":200|"),
        ("xtrim s minid ~ 555 limit 0", ":200|"),
        ("xtrim s maxlen ~ 0", ":550|"),
        ("exists s", ":1|"),
    ]);
    (0..9).for_each(|_| _ = client.say(&format!("xadd s maxlen ~ 3 * f {}", "v".repeat(5_000))));
    client.check(&[("xlen s", ":3|")]);
}

#[test]
fn stream_writes_trigger_the_expected_keyspace_events_and_watches() {
    let mut client = Client::at_level(1);
    for (line, events, ends_watch) in [
        ("xgroup create s g 0 mkstream", "new xgroup-create", true),
        ("xreadgroup group g a streams s >", "", false),
        ("xadd s 1 f v", "xadd", true),
        ("xadd s maxlen 1 2 f v", "xadd xtrim", true),
        ("xreadgroup group g a streams s >", "xgroup-createconsumer", false),
        ("xclaim s g b 0 2", "xgroup-createconsumer", false),
        ("xack s g 2", "", false),
        ("xgroup delconsumer s g a", "xgroup-delconsumer", false),
        ("xgroup setid s g 0", "xgroup-setid", false),
        ("xgroup destroy s g", "xgroup-destroy", false),
        ("xsetid s 5", "xsetid", false),
        ("xtrim s maxlen 1", "", false),
        ("xdel s 1", "", false),
        ("xdel s 2", "xdel", true),
    ] {
        let before = client.store.db(DbIndex::DEFAULT).version(b"s");
        assert_eq!(client.events_of(line).join(" ").replace(" s", ""), events, "{line}");
        assert_eq!(client.store.db(DbIndex::DEFAULT).version(b"s") != before, ends_watch, "{line}");
    }
}

#[test]
fn streams_support_generic_key_commands_expiry_and_maxmemory() {
    let mut client = client(100);
    client.say("xreadgroup group g a streams s >");
    let full = client.say("xinfo stream s full count 0");
    client.check(&[("copy s t", ":1|"), ("xgroup destroy s g", ":1|"), ("xtrim s maxlen 0", ":100|")]);
    client.check(&[("rename t u", "+OK|"), ("xinfo stream u full count 0", &full), ("move u 1", ":1|")]);
    client.check(&[("scan 0 type stream", "*2|$1|0|*1|$1|s|"), ("pexpire s 5", ":1|")]);
    client.store.limit_memory(MemoryLimit::new(1, false));
    assert!(["xadd s * f v", "xgroup create s h 0"].iter().all(|line| client.say(line).starts_with("-OOM")));
    client.check(&[("xgroup destroy s h", ":0|")]);
    client = client.restored();
    client.tick(5, 0);
    client.check(&[
        ("exists s", ":0|"),
        ("xadd s 1 f v", "$3|1-0|"),
        ("pttl s", ":-1|"),
        ("swapdb 0 2", "+OK|"),
    ]);
    client.store.db_mut(DbIndex::DEFAULT, 0).flush_all();
    assert_eq!(client.store.usage().bytes, Some(0));
    assert_eq!(&packed("xadd k * f v")[..], b"\x60\x01k\x01*\x01f\x01v");
    assert!(Client::at_level(0).say("xlen k").starts_with("-ERR no command of this version"));
}

#[test]
fn stream_write_replies_stay_within_the_reply_size_limit() {
    let mut client = client(0);
    let add = |len| [&words("xadd s * f")[..], &[vec![b'v'; len].into()]].concat();
    assert_eq!(client.run(&add(MAX_VALUE - 32)), b"-ERR Elements are too large to be stored\r\n");
    (0..3).for_each(|_| assert_eq!(client.run(&add(MAX_VALUE - 33))[0], b'$'));
    let lines = ["xreadgroup group g a streams s >"; 3].into_iter();
    for line in lines.chain(["xreadgroup group g a streams s 0", "xautoclaim s g b 0 -"]) {
        assert!((MAX_VALUE - 33..MAX_REPLY).contains(&client.run(&words(line)).len()), "{line}");
    }
    assert!(client.say("xclaim s g c 0 1000000-0 1000000-1 1000000-2").contains("nothing was done"));
    client.check(&[("xpending s g - + 9 c", "*0|")]);
    assert!(client.say(&format!("xgroup createconsumer s g {}", "c".repeat(65_537))).contains("at most"));
}

#[test]
fn xread_and_xreadgroup_block_only_when_redis_would_block() {
    let mut client = client(1);
    client.say("set string v");
    client.say("xgroup create s late $");
    for (line, is_ready) in [
        ("xread streams s 0", true),
        ("xread streams s none s 1 0 $", false),
        ("xread streams s string 1 0", true),
        ("xread streams s x", true),
        ("xreadgroup group g c streams s >", true),
        ("xreadgroup group late c streams s >", false),
        ("xreadgroup group late c streams s 0", true),
        ("xreadgroup group none c streams s >", true),
    ] {
        let (args, db) = (words(line), client.store.db(DbIndex::DEFAULT));
        let ask = if args[0] == "xread" { ReadStreams::is_ready } else { ReadGroup::is_ready };
        assert_eq!(ask(db, Parser::new(&args).take().unwrap(), true), is_ready, "{line}");
        assert_eq!(client.say(line) != "_|", is_ready, "{line}");
    }
    let found = block_ms(&words("XREADGROUP group streams block block 7 streams a b > >"));
    assert_eq!(found, Some(7));
    let last =
        |keys| LastIds::encode(Parser::over(&words(keys)).take().unwrap(), &mut BytesMut::new()).unwrap();
    assert_eq!(apply(&mut client, last("s none")), "*2|$3|1-0|$3|0-0|");
    assert!(apply(&mut client, last("s string")).starts_with("-WRONGTYPE"));
}
