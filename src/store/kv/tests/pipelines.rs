//! Tests of pipelines, which join several commands into one log entry or query. A pipeline must have the same
//! effects and replies as its commands sent one by one.

use bytes::{Bytes, BytesMut};
use quorate_core::internal::Hooks;

use super::super::encoding::Packer;
use super::super::{Call, KvStore, MAX_PIPELINE, may_join, parse, unanswered};
use super::{Client, SEED, words};
use crate::internal::Answer;
use crate::kv::batches::pipeline::{READS, WRITES};
use crate::kv::{pipeline, transaction};
use crate::replica::{Context, StateMachine};
use crate::rng::Rng;

fn packed(line: &str) -> Bytes {
    match parse(&words(line)) {
        Ok(Call::Write(packed) | Call::Read(packed)) => packed,
        Err(error) => panic!("{line}: {error}"),
    }
}

fn join(lines: &[&str]) -> Bytes {
    let commands: Vec<_> = lines.iter().map(|line| packed(line)).collect();
    pipeline(&commands, &mut BytesMut::new())
}

fn apply(store: &mut KvStore, context: Context, command: &[u8]) -> String {
    let mut out = Vec::new();
    store.apply(context, command, &mut out);
    String::from_utf8_lossy(&out).replace("\r\n", "|")
}

fn query(store: &KvStore, command: &[u8]) -> String {
    let mut out = Vec::new();
    store.query(Context::at(9, 9), command, &mut out);
    String::from_utf8_lossy(&out).replace("\r\n", "|")
}

#[test]
fn only_cheap_commands_with_short_replies_may_join_a_pipeline() {
    for line in
        ["set k v", "set k v nx", "set k v px 9", "set k v keepttl", "setnx k v", "incr k", "decrby k 4"]
    {
        assert!(may_join(&packed(line)), "{line}");
    }
    for line in
        ["get k", "strlen k", "ttl k", "expiretime k", "mget k l", "exists k", "getrange k 0 1", "dbsize"]
    {
        assert!(may_join(&packed(line)), "{line}");
    }
    for line in ["set k v get", "getset k v", "set k v ifeq w", "append k v", "del k", "mset k v", "getdel k"]
    {
        assert!(!may_join(&packed(line)), "{line}");
    }
    for line in ["keys *", "scan 0", "lcs k l", "bitcount k", "randomkey"] {
        assert!(!may_join(&packed(line)), "{line}");
    }
    let Call::Write(exec) = transaction(&[], &[Call::Write(packed("incr n"))]) else {
        panic!("it is a write")
    };
    assert!(!may_join(&exec) && !may_join(&join(&["incr n"])) && !may_join(&join(&["get n"])));
    assert!(!may_join(b"") && !may_join(b"\x01") && !may_join(b"\x7e"));
}

#[test]
fn pipeline_gives_the_same_replies_and_state_as_separate_commands() {
    let mut rng = Rng::new(8);
    let (mut one, mut other) = (KvStore::empty(SEED), KvStore::empty(SEED));
    let mut replies = 0;
    for index in 0..400 {
        let context = Context::at(index, index * 10);
        let lines: Vec<String> = (0..1 + rng.below(80))
            .map(|_| match (rng.below(5), rng.below(40)) {
                (0, key) => format!("set k{key} {}", rng.below(100)),
                (1, key) => format!("set k{key} {} px {}", rng.below(100), 1 + rng.below(60)),
                (2, key) => format!("set k{key} word xx"),
                (3, key) => format!("setnx k{key} 7"),
                (_, key) => format!("incr k{key}"),
            })
            .collect();
        let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
        let mut each = String::new();
        for line in &lines {
            one.expire(context, 8);
            each += &apply(&mut one, context, &packed(line));
        }
        other.expire(context, 8);
        assert_eq!(apply(&mut other, context, &join(&lines)), each);
        assert_eq!((one.digest(), one.size()), (other.digest(), other.size()));
        replies += lines.len();
        let reads: Vec<String> = (0..40).map(|key| format!("get k{key}")).collect();
        let reads: Vec<&str> = reads.iter().map(String::as_str).collect();
        let each: String = reads.iter().map(|line| query(&one, &packed(line))).collect();
        assert_eq!(query(&other, &join(&reads)), each);
    }
    assert!(replies > 10_000);
}

#[test]
fn each_pipelined_command_cleans_up_some_expired_keys() {
    let mut client = Client::new();
    for n in 0..30 {
        client.say(&format!("set k{n} v px 5"));
    }
    client.ms += 5;
    let context = client.context();
    apply(&mut client.store, context, &join(&["incr n", "incr n", "incr n"]));
    assert_eq!(client.store.len(), 30 - 3 * 8 + 1);
}

/// Applies `packed` to an empty store, and returns the reply.
fn malformed(packed: &[u8]) -> String {
    apply(&mut KvStore::empty(SEED), Context::at(1, 1), packed)
}

#[test]
fn invalid_command_in_a_pipeline_fails_while_the_other_commands_run() {
    let mut client = Client::new();
    let own = packed("incr n");
    let nested = join(&["incr n"]);
    let Call::Write(exec) = transaction(&[], &[Call::Write(own.clone())]) else { panic!("it is a write") };
    for bad in [&b""[..], b"\x7e", b"\x01", &nested, &exec, &packed("append n 1"), &packed("get n")] {
        let both = Packer::new(&mut BytesMut::new(), WRITES, 0).bytes(bad).bytes(&own).finish();
        let before = client.say("incr n");
        let told = apply(&mut client.store, Context::at(1, client.ms), &both);
        let (error, reply) = told.split_once('|').expect("two replies");
        assert!(error.starts_with("-ERR "), "{told}");
        let number = |reply: &str| reply.trim_matches([':', '|']).parse::<i64>().expect("a number");
        assert_eq!(number(reply), number(&before) + 1);
        let mut space = BytesMut::new();
        let reads = Packer::new(&mut space, READS, 0);
        let reads = reads.bytes(&packed("strlen n")).bytes(bad).finish();
        let told = query(&client.store, &reads);
        assert!(
            bad == &packed("get n")[..] || told.starts_with(":1|-ERR ") || told.starts_with(":2|-ERR "),
            "{told}"
        );
    }
    for op in [WRITES, READS] {
        assert_eq!(malformed(&[op]), format!("-ERR malformed arguments of the opcode {op:#04x}|"));
    }
    let cut = join(&["set k v", "set k w"]);
    let before = client.store.digest();
    assert!(apply(&mut client.store, Context::at(1, 1), &cut[..cut.len() - 1]).starts_with("-ERR "));
    assert_eq!(client.store.digest(), before, "nothing of what cannot be read runs");
}

/// The number of commands must be limited, because each tiny command can produce an error reply that is much
/// longer than the command itself.
#[test]
fn pipeline_with_too_many_commands_is_rejected_as_malformed() {
    for (op, command) in [(WRITES, &b""[..]), (READS, b"\x86")] {
        for (count, fits) in [(MAX_PIPELINE, true), (MAX_PIPELINE + 1, false)] {
            let mut space = BytesMut::new();
            let many = (0..count).fold(Packer::new(&mut space, op, 0), |to, _| to.bytes(command)).finish();
            assert_eq!(!malformed(&many).starts_with("-ERR malformed"), fits, "{op} {count}");
        }
    }
}

#[test]
fn transaction_containing_a_pipeline_is_rejected_as_malformed() {
    for (op, inner) in [(0x40, join(&["incr n"])), (0xc0, join(&["get n"]))] {
        let exec = Packer::new(&mut BytesMut::new(), op, 0).varint(0).bytes(&inner).finish();
        assert_eq!(malformed(&exec), format!("-ERR malformed arguments of the opcode {op:#04x}|"));
    }
}

#[test]
fn read_pipeline_stops_once_its_replies_exceed_1_mib() {
    let mut client = Client::new();
    for key in ["a", "b", "c"] {
        client.run(&[Bytes::from_static(b"set"), key.into(), vec![b'x'; 600 << 10].into()]);
    }
    let mut rest = Some(join(&["get a", "get nothing", "get b", "get c", "ttl a"]));
    let mut told = Vec::new();
    while let Some(asked) = rest {
        let reply = query(&client.store, &asked);
        let replies = reply.matches(['$', '_', ':']).count();
        told.push((replies, reply.len() > 1 << 20));
        rest = unanswered(&asked, replies);
    }
    assert_eq!(told, [(3, true), (2, false)]);
    let one = join(&["get a"]);
    assert_eq!(unanswered(&one, 0), Some(one.clone()));
    assert_eq!(unanswered(&one, 2), None);
}

#[test]
fn work_estimate_of_a_pipeline_is_the_sum_of_its_commands() {
    let client = Client::new();
    let sum = |lines: &[&str]| lines.iter().map(|line| client.store.work(&packed(line))).sum::<u64>();
    let writes = ["set k 0123456789", "incr n", "setnx m 1"];
    assert!(client.store.work(&join(&writes)).abs_diff(sum(&writes)) < 50);
    let reads = ["get a", "strlen b", "exists a b c", "mget a b"];
    assert_eq!(client.store.work(&join(&reads)), sum(&reads));
}

/// Creates two identical stores at feature level 1. Each has a long string `long`, a list `many` with many
/// elements, and a list `heavy` with large elements.
fn long_values() -> [KvStore; 2] {
    let mut store = KvStore::empty(SEED);
    store.raised(1);
    let many = "element ".repeat(20_000);
    let long = "x".repeat(3 << 20);
    for line in [format!("set long {}", &long[..700_000]), format!("rpush many {many}last")]
        .into_iter()
        .chain((0..4).map(|_| format!("rpush heavy {long}")))
    {
        apply(&mut store, Context::at(1, 1), &packed(&line));
    }
    [store.fork(), store]
}

fn mixed(lines: &[&str]) -> Bytes {
    let commands: Vec<_> = lines.iter().map(|line| packed(line)).collect();
    super::super::join(&commands, true, &mut BytesMut::new())
}

/// Applies `command` as the node whose client waits for the reply. Returns the reply, and whether it was
/// streamed in chunks.
fn awaited(store: &mut KvStore, command: &[u8]) -> (String, bool) {
    let mut out = b"earlier".to_vec();
    let answer = store.apply_in_pieces(Context::at(2, 2), command, true, &mut out);
    assert!(out.starts_with(b"earlier") && out.len() < 17 << 20);
    let is_long = matches!(answer, Answer::Pieces(_));
    if let Answer::Pieces(mut view) = answer {
        assert_eq!(out, b"earlier");
        apply(store, Context::at(3, 3), &packed("set later 1"));
        while view.read(64 << 10, &mut out) {}
        apply(store, Context::at(3, 3), &packed("del later"));
    }
    (String::from_utf8_lossy(&out[7..]).replace("\r\n", "|"), is_long)
}

#[test]
fn pipelined_read_sees_exactly_the_preceding_writes_even_with_long_replies() {
    for (lines, is_long) in [
        (&["get n", "incr n", "get n", "get long", "incr n", "lrange many 0 1"][..], false),
        (&["get long", "get long", "get long", "get later", "set long short", "get long", "incr n"], true),
        (&["lrange many 0 -1", "lpop many", "llen many", "lrange many 0 -1", "rpush many more"], true),
    ] {
        let [mut apart, mut joined] = long_values();
        let each: String =
            lines.iter().map(|line| apply(&mut apart, Context::at(2, 2), &packed(line))).collect();
        assert!(apply(&mut joined.fork(), Context::at(2, 2), &mixed(lines)) == each, "{lines:?}");
        assert!(awaited(&mut joined, &mixed(lines)) == (each, is_long), "{lines:?}");
        assert_eq!(joined.digest(), apart.digest());
    }
}

/// A pipeline refuses further pops once its replies are too long. The replies to reads must not count toward
/// that limit, because only the node with the waiting client runs the reads.
#[test]
fn skipping_the_reads_of_a_pipeline_does_not_change_its_writes() {
    let command = mixed(&["lindex heavy 0", "lpop heavy", "lpop heavy", "lpop heavy", "lpop heavy"]);
    let [mut asked, mut other] = long_values();
    let (mut out, hits) = (Vec::new(), other.usage().hits);
    other.apply_in_pieces(Context::at(2, 2), &command, false, &mut out);
    assert!(awaited(&mut asked, &command).0.starts_with("$3145728|"));
    assert_eq!((other.digest(), other.usage().hits), (asked.digest(), hits));
    assert_eq!(query(&asked, &packed("llen heavy")), ":1|");
}

#[test]
fn expire_with_a_positive_ttl_joins_a_pipeline_from_level_3_on() {
    use crate::kv::may_join_at;

    for line in ["expire k 9", "pexpire k 1 nx"] {
        let command = packed(line);
        assert_eq!(
            [may_join(&command), may_join_at(&command, 2), may_join_at(&command, 3)],
            [false, false, true]
        );
    }
    for line in ["expire k 0", "pexpire k -1", "expireat k 9"] {
        assert!(!may_join_at(&packed(line), 3), "{line}");
    }
    let run = |level| {
        let mut store = KvStore::empty(SEED);
        store.raised(level);
        let replies =
            apply(&mut store, Context::at(1, 9), &join(&["incr k", "expire k 9", "expire k 0", "incr k"]));
        let replies: Vec<_> = replies.split_terminator('|').map(|it| it[..2].to_owned()).collect();
        (replies.join(" "), query(&store, &packed("ttl k")))
    };
    // Below level 3, the result must be that of the released builds.
    assert_eq!(run(2), (":1 -E -E :2".into(), ":-1|".into()));
    assert_eq!(run(3), (":1 :1 -E :2".into(), ":9|".into()));
}

#[test]
fn expire_does_not_join_a_push_to_its_key_because_a_blocked_pop_comes_between() {
    use crate::kv::{hides_entries, removes_items};

    let expire = packed("expire k 9");
    assert!(removes_items(&expire));
    for (line, is_apart) in
        [("rpush k a", true), ("zadd k 1 a", true), ("rpush l a", false), ("hset k f v", false)]
    {
        assert_eq!(hides_entries(&[packed(line), packed("incr n")], &expire), is_apart, "{line}");
    }
}
