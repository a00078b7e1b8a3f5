//! What the tests of sets share.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use crate::kv::tests::Client;

pub(super) const WRONGTYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value|";

pub(super) fn add_all(client: &mut Client, key: &str, members: Range<u32>) {
    let line = members.clone().fold(format!("sadd {key}"), |line, member| format!("{line} {member}"));
    assert_eq!(client.say(&line), format!(":{}|", members.len()));
}

/// The bulk strings of a reply.
pub(super) fn strings(reply: &str) -> Vec<String> {
    let lines: Vec<_> = reply.split('|').collect();
    lines.windows(2).filter(|pair| pair[0].starts_with('$')).map(|pair| pair[1].into()).collect()
}
