//! Helpers for the tests of list commands.

use crate::kv::tests::Client;

pub(super) const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value|";
pub(super) const NOT_INTEGER: &str = "-ERR value is not an integer or out of range|";
pub(super) const SYNTAX: &str = "-ERR syntax error|";

/// Returns a client whose store holds a single key, named `string`, with a string value.
pub(super) fn client() -> Client {
    let mut client = Client::at_level(1);
    client.say("set string v");
    client
}

/// Returns the elements of the list at `key`, joined with spaces.
pub(super) fn elements(client: &mut Client, key: &str) -> String {
    let reply = client.say(&format!("lrange {key} 0 -1"));
    reply.split('|').skip(2).step_by(2).collect::<Vec<_>>().join(" ")
}
