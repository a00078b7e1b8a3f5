//! Helpers for the tests of set commands.

use core::ops::Range;

use crate::kv::tests::Client;

pub(super) const WRONGTYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value|";

pub(super) fn add_all(client: &mut Client, key: &str, members: Range<u32>) {
    let line = members.clone().fold(format!("sadd {key}"), |line, member| format!("{line} {member}"));
    assert_eq!(client.say(&line), format!(":{}|", members.len()));
}
