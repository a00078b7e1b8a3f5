//! Helpers for the tests of sorted-set commands, and tests that cover several commands.

use core::ops::Range;

use crate::kv::encoding::Run;
use crate::kv::reply::Protocol;
use crate::kv::store::DbIndex;
use crate::kv::table;
use crate::kv::tests::{Client, packed};
use crate::replica::StateMachine;

pub(super) const WRONGTYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value|";

/// Returns a client whose store holds the sorted set `z` (`a` = 1, `b` = 2, `c` = 3) and the string `text`.
pub(super) fn client() -> Client {
    let mut client = Client::at_level(1);
    client.check(&[("zadd z 1 a 2 b 3 c", ":3|"), ("set text x", "+OK|")]);
    client
}

/// Adds the member `m<score>` to the sorted set `key` for each score in `scores`.
pub(super) fn fill(client: &mut Client, key: &str, scores: Range<usize>) {
    let members: String = scores.map(|score| format!(" {score} m{score}")).collect();
    client.say(&format!("zadd {key}{members}"));
}

/// Runs `line` for a RESP2 client, and returns the store's reply as it is before the gateway converts RESP3
/// types to RESP2.
pub(super) fn in_resp2(client: &mut Client, line: &str) -> String {
    let (packed, mut out) = (packed(line), Vec::new());
    let (row, arguments) = table::split(&packed).unwrap();
    let mut db = client.store.db_mut(DbIndex::DEFAULT, 1).speaking(Protocol::Resp2);
    match row.run {
        Run::Write(run) => run(&mut db, arguments, false, &mut out).unwrap(),
        Run::Read(run) => run(db.as_read(), arguments, false, &mut out).unwrap(),
    }
    String::from_utf8(out).unwrap().replace("\r\n", "|")
}

pub(super) fn is_too_much_work(reply: &str) -> bool {
    crate::kv::CommandLimits::OLD.check_work(usize::MAX, 0).is_err_and(|error| reply == format!("-{error}|"))
}

#[test]
fn sorted_set_operations_are_refused_if_they_examine_too_many_members() {
    let mut client = client();
    fill(&mut client, "large", 0..1000);
    let (digest, many) = (client.store.digest(), " large".repeat(1001));
    for command in ["zunionstore z", "zinterstore z", "zdiffstore z", "zunion", "zintercard"] {
        assert!(is_too_much_work(&client.say(&format!("{command} 1001{many}"))), "{command}");
    }
    assert_eq!(client.store.digest(), digest);
    client.check(&[
        (&format!("zinterstore d 1002{many} z"), ":0|"),
        (&format!("zdiffstore d 1002 z{many}"), ":3|"),
        (&format!("zintercard 1001{many} limit 2"), ":2|"),
    ]);
}

#[test]
fn sorted_set_keeps_its_ttl_across_writes() {
    let mut client = client();
    client.check(&[("expire z 10", ":1|"), ("zadd z 4 d", ":1|"), ("zrem z a", ":1|"), ("ttl z", ":10|")]);
    client.tick(20_000, 0);
    client.check(&[("zunion 1 z", "*0|"), ("zpopmin z", "*0|"), ("zincrby z 1 b", ",1|"), ("ttl z", ":-1|")]);
}
