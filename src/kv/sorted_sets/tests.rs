//! What the tests of all families share, and tests that span several families.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use crate::kv::collections::check_work;
use crate::kv::encoding::Run;
use crate::kv::reply::Protocol;
use crate::kv::store::DbIndex;
use crate::kv::table;
use crate::kv::tests::{Client, packed};

pub(super) const WRONGTYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value|";

/// A store with the sorted set `z` and the string `text`.
pub(super) fn client() -> Client {
    let mut client = Client::at_level(1);
    client.check(&[("zadd z 1 a 2 b 3 c", ":3|"), ("set text x", "+OK|")]);
    client
}

/// Adds a member for each of these scores.
pub(super) fn fill(client: &mut Client, key: &str, scores: Range<usize>) {
    let members: String = scores.map(|score| format!(" {score} m{score}")).collect();
    client.say(&format!("zadd {key}{members}"));
}

/// The store's reply for a client that speaks RESP2, before the gateway converts it.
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
    check_work(usize::MAX, 0).is_err_and(|error| reply == format!("-{error}|"))
}
