//! Tests of the work estimates of commands. The estimates limit how much a node does in one step of its event
//! loop, and decide whether a transaction is too expensive to run.

use super::*;
use crate::kv::transaction;

/// The maximum estimated work of a transaction below feature level 2, in nanoseconds.
const MOST: u64 = 50_000_000;

fn calls<'a>(lines: impl IntoIterator<Item = &'a str>) -> Vec<Call> {
    lines.into_iter().map(|line| parse(&words(line)).unwrap()).collect()
}

fn exec(client: &mut Client, calls: &[Call]) -> String {
    let mut out = Vec::new();
    match transaction(&[], calls) {
        Call::Write(packed) => {
            client.index += 1;
            client.store.apply(client.context(), &packed, &mut out);
        }
        Call::Read(packed) => client.store.query(client.context(), &packed, &mut out),
    }
    String::from_utf8_lossy(&out).into_owned()
}

fn work(client: &Client, line: &str) -> u64 {
    let (Call::Write(packed) | Call::Read(packed)) = parse(&words(line)).unwrap();
    client.store.work(&packed)
}

const REFUSED: &str =
    "-ERR the transaction is too much work for one, and nothing of it was done: divide it\r\n";

#[test]
fn too_expensive_transaction_is_refused_before_it_runs() {
    let mut client = Client::new();
    client.say("setrange long 8388607 x");
    let digest = client.store.digest();
    let copies: Vec<String> = (0..40).map(|n| format!("copy long copy{n}")).collect();
    let copies = calls(core::iter::once("set small v").chain(copies.iter().map(String::as_str)));
    assert_eq!(exec(&mut client, &copies), REFUSED);
    assert_eq!(client.store.digest(), digest, "not the first of them, either");
    assert!(exec(&mut client, &copies[..5]).starts_with("*5\r\n+OK\r\n:1\r\n"));
    let reads = calls(core::iter::repeat_n("bitcount long", 40));
    assert_eq!(exec(&mut client, &reads), REFUSED);
    assert!(exec(&mut client, &reads[..5]).starts_with("*5\r\n:"));
    // Once the value is short, the same transaction is cheap and is accepted.
    client.say("set long short");
    assert!(exec(&mut client, &copies).starts_with("*41\r\n"));
}

/// Pins two examples of the work limit: 24 LCS calls on 1,000-byte strings or 5 copies of an 8 MiB string are
/// accepted, and one more of either is refused.
#[test]
fn transaction_is_refused_with_one_expensive_command_too_many() {
    let mut client = Client::new();
    let value = "x".repeat(1_000);
    client.say(&format!("mset a {value} b {value}"));
    client.say("setrange long 8388607 x");
    for (line, refused) in [("lcs a b len", 25), ("copy long other replace", 6)] {
        let all = calls(core::iter::repeat_n(line, refused));
        assert_eq!(exec(&mut client, &all), REFUSED, "{line}");
        assert!(exec(&mut client, &all[1..]).starts_with('*'), "{line}");
    }
}

#[test]
fn work_estimate_includes_values_that_grow_earlier_in_the_transaction() {
    let makers: [&[&str]; 4] = [
        &["setrange long 8388607 x"],
        &["setbit long 67108863 1"],
        &["setrange other 8388607 x", "rename other long"],
        &["setrange other 8388607 x", "copy other another", "copy another long"],
    ];
    for maker in makers {
        let mut client = Client::new();
        let all = maker.iter().copied().chain(core::iter::repeat_n("bitcount long", 40));
        assert_eq!(exec(&mut client, &calls(all)), REFUSED, "{maker:?}");
        assert!(client.store.is_empty());
    }
    let value = "x".repeat(1 << 20);
    let appends: Vec<String> = (0..9).map(|_| format!("append long {value}")).collect();
    let all = appends.iter().map(String::as_str).chain(core::iter::repeat_n("bitcount long", 40));
    assert_eq!(exec(&mut Client::new(), &calls(all)), REFUSED);
}

#[test]
fn transaction_cost_estimate_includes_data_that_it_creates() {
    // Regression test: transactions like these ran for minutes and blocked all other clients.
    let numbers = ["incrbyfloat a 1e1400", "incrbyfloat b 1e1400"];
    let all = numbers.into_iter().chain(core::iter::repeat_n("lcs a b len", 1_000));
    assert_eq!(exec(&mut Client::new(), &calls(all)), REFUSED);
    let pairs: String = (0..15_000).map(|n| format!(" key{n} v")).collect();
    let mset = format!("mset{pairs}");
    let all = core::iter::once(mset.as_str()).chain(core::iter::repeat_n("keys none", 1_000));
    assert_eq!(exec(&mut Client::new(), &calls(all)), REFUSED);
    let counters: Vec<String> = (0..10_000).map(|n| format!("incr key{n}")).collect();
    let all = counters.iter().map(String::as_str).chain(core::iter::repeat_n("keys none", 1_000));
    assert_eq!(exec(&mut Client::new(), &calls(all)), REFUSED);
}

#[test]
fn transaction_of_16384_ordinary_commands_stays_within_the_work_limit() {
    let mut client = Client::new();
    let lines = ["set a b", "get a", "incr n", "append s xyz", "del gone", "exists a", "expire a 100"];
    let all = calls(lines.into_iter().cycle().take(16_384));
    assert!(exec(&mut client, &all).starts_with("*16384\r\n"));
    client.say(&format!("set a {}", "x".repeat(8_000)));
    let reads = calls(core::iter::repeat_n("get a", 1_000));
    assert!(exec(&mut client, &reads).starts_with("*1000\r\n$8000\r\n"));
}

#[test]
fn work_estimate_grows_with_the_data_that_a_command_accesses() {
    let mut client = Client::new();
    assert!(work(&client, "lcs a b") < 10_000 && work(&client, "bitcount a") < 10_000);
    let value = "x".repeat(1_000);
    client.say(&format!("mset a {value} b {value}"));
    assert!((1_000_000..MOST).contains(&work(&client, "lcs a b")));
    client.say("setrange long 8388607 x");
    for line in ["bitcount long", "bitpos long 1", "copy long c", "setbit long 1 1", "getex long ex 5"] {
        assert!((1_000_000..MOST).contains(&work(&client, line)), "{line}");
    }
    assert!((1_000_000..MOST).contains(&work(&client, "scan 0 count 1000000")));
    for n in 0..2_000 {
        client.say(&format!("set k{n} v"));
    }
    assert!((200_000..2_000_000).contains(&work(&client, "keys *")));
    // Deleting a large value or changing its TTL is expensive. The common commands in the second loop stay
    // cheap, even on a large value.
    for line in ["del long", "expire long 9", "persist long"] {
        assert!((1_000_000..MOST).contains(&work(&client, line)), "{line}");
    }
    for line in
        ["get long", "set long v", "incr long", "mget long long", "del k1 k2", "ttl long", "expire k1 9"]
    {
        assert!((1..5_000).contains(&work(&client, line)), "{line}");
    }
    assert_eq!(client.store.work(b"\xee"), 0, "what cannot be read is refused at once");
    assert!(work(&client, "randomkey") < 10_000);
    client.say("flushdb");
    client.say("setex k 1000 v");
    assert!(work(&client, "randomkey") > 100_000, "it may have to look for one that lives");
}

/// A typical rate limiter removes a few members from a sorted set of any size, so the cost must depend on the
/// range and not on the size of the set.
#[test]
fn sorted_set_range_removal_cost_depends_on_the_size_of_the_range() {
    let mut client = Client::at_level(1);
    client.say(&(0..2_000).fold(String::from("zadd z"), |line, n| line + &format!(" {n} {n}")));
    let mut repeated = |line| exec(&mut client, &calls(core::iter::repeat_n(line, 1_000)));
    assert_eq!(repeated("zremrangebyscore z 0 900"), REFUSED);
    assert!(repeated("zremrangebyscore z 0 2").starts_with("*1000\r\n:3\r\n:0"));
    assert!(repeated("zremrangebyrank z 0 -1995").starts_with("*1000\r\n:3\r\n:0"));
}

#[test]
fn transaction_can_read_a_huge_hash_field_only_32_times() {
    let mut client = Client::at_level(1);
    let fields = (0..2_000).fold(String::from("hset h"), |line, n| line + &format!(" {n} v"));
    client.say(&format!("{fields} long {}", "v".repeat(8 << 20)));
    let reply = exec(&mut client, &calls(core::iter::repeat_n("hget h long", 1_000).chain(["del h"])));
    assert_eq!(reply.matches("divide the transaction").count(), 1_000 - 32);
    assert!(reply.ends_with(":1\r\n"));
}
