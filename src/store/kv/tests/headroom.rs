//! Tests of which writes fit into the memory that the nodes have left. `tests/bulk/footprints.rs` tests the
//! estimates.

use super::*;
use crate::kv::transaction;
use quorate_core::internal::Hooks;

const MIB: u64 = 1 << 20;

/// Returns a store with the keys `k0` to `k29999`, and a stream `s` of 3,000 entries that the group `g` has not
/// read.
fn filled() -> Client {
    let mut client = Client::at_level(KvStore::LEVEL);
    client.store.cluster_raised(crate::raft::CLUSTER_VERSION, 0);
    (0..30_000).for_each(|n| client.put(format!("k{n}").as_bytes(), &[b'v'; 200], 0));
    client.say("xgroup create s g 0 mkstream");
    (1..=3_000).for_each(|id| _ = client.say(&format!("xadd s {id} f v")));
    client
}

/// Runs a write as a leader with `headroom` bytes would, and returns the start of the reply.
fn say(client: &mut Client, headroom: u64, lines: &[&str]) -> String {
    let calls: Vec<_> = lines.iter().map(|line| parse(&words(line)).unwrap()).collect();
    let call = if let [only] = &calls[..] { only.clone() } else { transaction(&[], &calls) };
    let Call::Write(packed) = call else { panic!("{lines:?} is no write") };
    let logged = client.store.weigh_against_headroom(&packed, false, headroom).err().unwrap_or(packed);
    let (digest, mut reply) = (client.store.digest(), Vec::new());
    client.store.apply(client.context(), &logged, &mut reply);
    assert!(!reply.starts_with(b"-") || client.store.digest() == digest, "a refusal has changed the data");
    String::from_utf8_lossy(&reply).split([' ', '\r']).next().unwrap().into()
}

fn deletion(keys: core::ops::Range<usize>) -> String {
    keys.fold("del".into(), |line, n| format!("{line} k{n}"))
}

#[test]
fn deletion_is_refused_only_where_a_checkpoint_makes_it_copy_too_much() {
    let (client, many) = (&mut filled(), deletion(0..5_000));
    assert_eq!(say(client, 0, &[&many, "getdel x"]), "-EXECABORT");
    assert_eq!(say(client, 0, &[&deletion(0..100), "getdel x"]), "*2");
    assert_eq!(say(client, 0, &[&many, "persist x"]), "*2", "these commands need no checkpoint");
    assert_eq!(say(client, 0, &[&deletion(5_000..10_000)]), ":5000");
    assert_eq!(say(client, 8 * MIB, &[&deletion(10_000..30_000), "getdel x"]), "*2", "all data has 6 MiB");
}

#[test]
fn without_headroom_a_large_collection_is_thinned_only_in_steps() {
    let client = &mut Client::at_level(KvStore::LEVEL);
    client.store.cluster_raised(crate::raft::CLUSTER_VERSION, 0);
    let members =
        |command: &str, count| (0..count).fold(format!("{command} s"), |all, n| all + &format!(" {n}"));
    client.say(&members("sadd", 50_000));
    // A set of this size cannot waste much, however many of its members go.
    assert_eq!(say(client, 0, &[&members("srem", 40_000)]), ":40000");
    (0..10).for_each(|n| _ = client.say(&format!("sadd s {n}{}", "m".repeat(1 << 20))));
    assert_eq!(say(client, 0, &[&members("srem", 50_000)]), "-OOM");
    assert_eq!(say(client, 0, &[&members("srem", 20_000)]), ":0");
    assert_eq!(say(client, 0, &["del s"]), ":1");
}

#[test]
fn read_is_refused_only_if_it_builds_more_than_fits() {
    let client = &mut Client::at_level(KvStore::LEVEL);
    for thousands in 0..120 {
        let members = (0..1_000).map(|n| format!(" {thousands}.{n}"));
        client.say(&members.fold(String::from("sadd s"), |all, member| all + &member));
    }
    client.say("sadd small 1");
    let refusal = |headroom, lines: &[&str]| {
        let calls: Vec<_> = lines.iter().map(|line| parse(&words(line)).unwrap()).collect();
        let call = if let [only] = &calls[..] { only.clone() } else { transaction(&[], &calls) };
        let Call::Read(packed) = call else { panic!("{lines:?} is no read") };
        let reply = client.store.refusal_of_query(&packed, headroom)?;
        String::from_utf8_lossy(&reply).split(' ').next().map(String::from)
    };
    for line in ["sinter s s", "sunion s small", "zunion 1 s", "sort_ro s alpha", "dump s"] {
        assert_eq!([0, 64 * MIB].map(|room| refusal(room, &[line])), [Some("-OOM".into()), None], "{line}");
    }
    for line in
        ["smembers s", "sinter s small", "sintercard 2 s s", "sdiff s s", "sscan s 0 count 1000", "scard s"]
    {
        assert_eq!(refusal(0, &[line]), None, "{line}");
    }
    assert_eq!(refusal(0, &["scard s", "sunion s s"]), Some("-EXECABORT".into()));
}

#[test]
fn key_that_a_transaction_changes_again_and_again_is_copied_once() {
    let lines = [&["lpop k1"; 5_000][..], &["getdel x"]].concat();
    assert_eq!(say(&mut filled(), 0, &lines), "*5001");
}

#[test]
fn transaction_counts_what_its_own_commands_have_built() {
    let client = &mut filled();
    let (first, others) =
        (format!("set c0 {}", "v".repeat(400_000)), ["copy c0 c1", "copy c1 c2", "copy c2 c3"]);
    assert_eq!(say(client, MIB, &[&[&first[..]], &others[..]].concat()), "-EXECABORT");
    assert_eq!(say(client, MIB, &[&first, others[0]]), "*2");
}

#[test]
fn without_headroom_a_group_gets_no_new_pending_entries_but_can_finish_its_work() {
    let client = &mut filled();
    let read = "xreadgroup group g a count 1000 streams s >";
    assert_eq!([MIB, 50_000, 0].map(|headroom| say(client, headroom, &[read])), ["%1", "-OOM", "-OOM"]);
    for (line, reply) in [
        ("xreadgroup group g a count 1000 noack streams s >", "%1"),
        ("xreadgroup group g a streams s 0", "%1"),
        ("xreadgroup group g new streams s 0", "-OOM"),
        ("xautoclaim s g a 0 0", "-OOM"),
        ("xclaim s g a 0 1", "-OOM"),
        ("xreadgroup group g a claim 0 noack streams s >", "-OOM"),
        ("xack s g 1 2", ":2"),
        ("xtrim s maxlen 0", ":3000"),
    ] {
        assert_eq!(say(client, 0, &[line]), reply, "{line}");
    }
}

#[test]
fn without_headroom_only_the_writes_that_add_something_are_refused() {
    let client = &mut filled();
    client.check(&[
        ("expire k0 9", ":1|"),
        ("hset h f v", ":1|"),
        ("sadd a 1 2", ":2|"),
        ("sadd b 3", ":1|"),
    ]);
    for (line, reply) in [
        ("expire k1 9", "-OOM"),
        ("getex k1 ex 9", "-OOM"),
        ("hexpire h 9 fields 1 f", "-OOM"),
        ("rename k1 x1", "-OOM"),
        ("move k1 1", "-OOM"),
        ("smove a b 1", "-OOM"),
        ("expire k0 99", "-OOM"),
        ("expire missing 9", ":0"),
        ("expire k2 0", ":1"),
        ("getex k0 persist", "$200"),
        ("hgetdel h fields 1 f", "*1"),
        ("move missing 1", ":0"),
        ("srem a 1", ":1"),
        ("unlink k3", ":1"),
        ("flushall", "+OK"),
    ] {
        assert_eq!(say(client, 0, &[line]), reply, "{line}");
    }
}

#[test]
fn without_headroom_a_session_keeps_only_short_replies() {
    let client = &mut filled();
    client.put(b"long", &[b'v'; 5_000], 0);
    let script = |len| crate::kv::Effects::default().finish(&alloc::vec![b'v'; len]);
    let commands = [packed("getex k1"), packed("getex long"), script(200), script(5_000)];
    let fits = |is_reply_kept| {
        commands.each_ref().map(|it| client.store.weigh_against_headroom(it, is_reply_kept, 0).is_ok())
    };
    assert_eq!([fits(false), fits(true)], [[true; 4], [true, false, true, false]]);
}

#[test]
fn transaction_counts_the_replies_of_its_reads_and_each_page_of_a_string_once() {
    let client = &mut filled();
    client.put(b"medium", &[b'v'; 30_000], 0);
    client.say("setbit bits 8000000 1");
    client.say("xreadgroup group g a streams s >");
    for (lines, reply) in [
        (["incr n", "get medium"], "-EXECABORT"),
        (["incr n", "getrange medium 0 15"], "*2000"),
        (["setbit bits 9 1", "bitcount medium"], "*2000"),
        (["setbit new 400000 1", "append bits x"], "*2000"),
        (["xadd s * f v", "xreadgroup group g a streams s >"], "*2000"),
        (["xgroup setid s g $", "xreadgroup group g a streams s >"], "*2000"),
    ] {
        assert_eq!(say(client, 2 * MIB, &lines.repeat(1_000)), reply, "{lines:?}");
    }
}

#[test]
fn single_element_counts_once_and_a_union_counts_repeated_members_once() {
    let client = &mut filled();
    client.say(&format!("rpush jobs {}", "v".repeat(3 << 20)));
    assert_eq!(say(client, 0, &["lpop jobs"]), "$3145728");
    client.say(&(0..5_000).fold("sadd set".into(), |line: String, n| format!("{line} {n}")));
    assert_eq!(say(client, MIB / 2, &[&format!("sunionstore all{}", " set".repeat(30))]), ":5000");
}
