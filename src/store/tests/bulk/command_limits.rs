//! Tests of the configurable command limits of feature level 2. Large commands run if they are within the
//! limits, and a command that exceeds a limit changes nothing.

use quorate_core::internal::Hooks;
use quorate_core::internal::{Answer, MemoryLimit};
use quorate_core::replica::StateMachine;
use quorate_store::kv::test_client::{Client, packed, words};
use quorate_store::kv::{Call, transaction};

const MIB: u64 = 1 << 20;

/// Creates a client at feature level 2 with the given values for `proto-max-bulk-len`, `command-max-growth` and
/// `command-max-work-ms`. A value of 0 selects the default.
fn with(command_limits: [u64; 3]) -> Client {
    let (mut client, mut limit) = (Client::at_level(2), MemoryLimit::default());
    limit.command_limits[..3].copy_from_slice(&command_limits);
    client.store.limit_memory(limit);
    client
}

fn exec(client: &mut Client, lines: impl IntoIterator<Item: AsRef<str>>) -> String {
    let calls: Vec<_> =
        lines.into_iter().map(|line| quorate_store::kv::parse(&words(line.as_ref())).unwrap()).collect();
    let (Call::Write(packed) | Call::Read(packed), mut out) = (transaction(&[], &calls), Vec::new());
    client.store.apply_in_pieces(client.context(), &packed, true, &mut out);
    String::from_utf8_lossy(&out[..out.len().min(200)]).into()
}

fn fill(client: &mut Client, command: &str, count: usize) {
    client.say(&(0..count).fold(command.to_string(), |line, n| line + &format!(" {n}")));
}

#[test]
fn cheap_commands_on_large_values_stay_within_the_work_limit() {
    let mut client = with([0, 0, 50]);
    client.check(&[("setbit bits 400000000 1", ":0|")]);
    fill(&mut client, "rpush queue", 100_000);
    for line in [
        "setbit bits # 1",
        "append bits x",
        "expire bits 9#",
        "getrange bits # #",
        "bitcount bits # #",
        "lrem queue 1 2#",
    ] {
        let reply =
            exec(&mut client, (0..1000).map(|n| line.replace('#', &format!("{n:03}")).replace(" 0", " 1")));
        assert!(reply.starts_with("*1000"), "{line}: {reply}");
    }
}

#[test]
fn transaction_is_rolled_back_if_it_exceeds_a_configured_limit() {
    let mut client = with([4 * MIB, 8 * MIB, 50]);
    client.say("setrange page 4000000 x");
    fill(&mut client, "rpush queue", 100_000);
    let before = client.store.digest();
    for (line, setting) in [
        ("copy page copy#", "command-max-growth"),
        ("lrem queue 1 absent", "command-max-work-ms"),
        ("get page", "proto-max-bulk-len"),
        ("setbit page 40000000 1", "proto-max-bulk-len"),
    ] {
        let lines = (0..500).flat_map(|n| ["incr count".into(), line.replace('#', &n.to_string())]);
        let reply = exec(&mut client, lines);
        assert!(reply.starts_with("-EXECABORT") && reply.contains(setting), "{line}: {reply}");
        assert_eq!(client.store.digest(), before, "{line}");
    }
}

#[test]
fn command_changes_nothing_if_it_exceeds_a_configured_limit() {
    let mut client = with([MIB, MIB, 10]);
    fill(&mut client, "sadd set", 20_000);
    let before = client.store.digest();
    for (line, setting) in [
        ("sunionstore all set set", "command-max-growth"),
        ("zunionstore all 3 set set set", "command-max-work-ms"),
        ("srandmember set -9000000000000", "command-max-work-ms"),
        ("setrange page 1048576 x", "proto-max-bulk-len"),
        (&format!("rpush list {}", "x".repeat(1 << 20 | 1)), "proto-max-bulk-len"),
    ] {
        assert!(client.say(line).contains(setting) && client.store.digest() == before, "{line:.40}");
    }
}

#[test]
fn command_is_rejected_if_its_reply_is_too_large_for_a_session_to_store() {
    let mut client = with([0; 3]);
    client.say("setrange page 34000000 x");
    assert!(client.say("getdel page").contains("that ONCE can keep"));
    assert!(exec(&mut client, ["getdel page"]).starts_with("*1\r\n$34000001\r\n"));
}

/// A build without feature level 2 treats these entries as malformed. Newer builds must do the same at level 1,
/// or the replicas would diverge.
#[test]
fn values_over_8_mib_are_rejected_at_feature_level_1() {
    let (mut client, long) = (Client::at_level(1), "x".repeat(8 << 20 | 1));
    for line in [
        "setbit k 67108864 1",
        "getbit k 67108864",
        "bitfield k set u8 67108860 1",
        "set k #",
        "hset k a #",
        "set k v ifne #",
        "xadd k * a #",
    ] {
        let sent = line.replace('#', &long);
        assert!(client.say(&sent).starts_with("-ERR"), "{line}");
        assert!(exec(&mut client, ["incr count", &sent]).starts_with("-ERR malformed"), "{line}");
        assert!(client.store.is_empty(), "{line}");
    }
}

#[test]
fn paged_string_gives_the_same_replies_and_digest_as_a_contiguous_string() {
    let mut paged = with([0; 3]);
    for line in [
        "setrange k 300000 abc",
        "setbit k 65400 1",
        "append k tail",
        "bitfield k set i64 65390 -2",
        "expire k 100",
    ] {
        paged.say(line);
    }
    for line in [
        "get k",
        "mget k none k",
        "strlen k",
        "getrange k 8170 8190",
        "bitcount k",
        "bitcount k 65391 2400003 bit",
        "bitpos k 1 9000",
        "bitpos k 0 8174",
        "bitfield k get i64 65390",
        "dump k",
        "incr k",
        "object encoding k",
        "bitop xor d k none",
        "bitop and d k d",
        "copy k e",
        "persist k",
        "set k '' get",
        "getdel e",
    ] {
        // Restoring from a snapshot stores a string of this length contiguously, which gives an unpaged copy to
        // compare with.
        let mut flat = paged.restored();
        assert!(paged.say(line) == flat.say(line) && paged.store.digest() == flat.store.digest(), "{line}");
    }
}

#[test]
fn later_writes_do_not_affect_a_streamed_string_reply() {
    let mut client = with([0; 3]);
    for line in ["get k", "getrange k 5 -2", "mget short k none k"] {
        client.check(&[("setrange k 9000000 abc", ":9000003|"), ("set short v", "+OK|")]);
        let (whole, mut read) = (client.restored().run(&words(line)), Vec::new());
        let Answer::Pieces(mut view) =
            client.store.query_in_pieces(client.context(), &packed(line), &mut read)
        else {
            panic!("{line} is answered at once")
        };
        client.say("setrange k 9000000 xyz");
        while let before = read.len()
            && view.read(100_000, &mut read)
        {
            assert!(read.len() - before < 100_100);
        }
        assert!(read == whole, "{line}");
    }
}

#[test]
fn keys_and_xread_can_return_tens_of_thousands_of_results() {
    let mut client = with([0; 3]);
    fill(&mut client, "mset", 80_000);
    assert!(client.say("keys *").starts_with("*40000|"));
    exec(&mut client, core::iter::repeat_n("xadd s * a b", 110_000).chain(["xgroup create s g 0"]));
    for line in
        ["xread streams s 0", "xreadgroup group g c streams s >", "xautoclaim s g d 0 0 count 200000 justid"]
    {
        assert!(client.say(line)[..40].contains("*110000|"), "{line}");
    }
}

#[test]
fn large_list_element_raises_the_estimated_cost_of_pop_and_lindex() {
    let mut client = with([0; 3]);
    fill(&mut client, "rpush queue", 10_000);
    exec(&mut client, [format!("rpush queue {}", "x".repeat(17 << 20))]);
    let are_heavy = |client: &Client| {
        ["rpop queue", "lindex queue -1", "brpop other queue 0"].map(|line| {
            let (Call::Write(packed) | Call::Read(packed)) = quorate_store::kv::parse(&words(line)).unwrap();
            client.store.work(&packed) > 30_000_000
        })
    };
    assert_eq!(are_heavy(&client), [true; 3]);
    client.say("ltrim queue 0 -2");
    assert_eq!(are_heavy(&client), [false; 3]);
}

#[test]
fn writes_succeed_with_eviction_after_one_value_exceeds_maxmemory() {
    let (mut client, mut limit) = (Client::at_level(2), MemoryLimit::default());
    (limit.bytes, limit.evicts) = (MIB, true);
    client.store.limit_memory(limit);
    (0..1000).for_each(|n| _ = client.say(&format!("set k{n} v ex 100")));
    client.check(&[("setbit large 400000000 1", ":0|"), ("set a 1", "+OK|")]);
    client.check(&[("setbit second 400000000 1", ":0|")]);
    assert!(client.say("set a 1").starts_with("-OOM"), "the size stays bounded");
}

#[test]
fn xreadgroup_in_a_transaction_returns_all_entries_or_aborts() {
    let entry = format!("xadd s * job {}", "x".repeat(MIB as usize - 100));
    // The reply limit is 16 MiB here. Outside a transaction, and at feature level 2, these commands stop at
    // half of that limit, which is after 9 entries.
    for (level, entries, expected) in [(3, 12, "*12\r\n"), (3, 20, "-EXECABORT"), (2, 12, "*9\r\n")] {
        for read in [
            "xreadgroup group new c streams s >",
            "xreadgroup group old c streams s 0",
            "xautoclaim s old d 0 0",
        ] {
            let mut client = with([MIB, 0, 0]);
            client.store.raised(level);
            client.say("xgroup create s new 0 mkstream");
            client.say("xgroup create s old 0");
            for _ in 0..entries {
                client.say(&entry);
                client.say("xreadgroup group old c streams s >");
            }
            let before = client.store.digest();
            let reply = exec(&mut client, [read, "xtrim s maxlen 0"]);
            assert!(reply.contains(expected), "level {level}, {read}: {reply}");
            assert_eq!(client.store.digest() == before, reply.starts_with('-'), "{read}");
        }
    }
}
