//! Builds the replies to PUBSUB, and keeps cluster clients from counting each subscriber once per node.
//!
//! A Redis Cluster node counts only its own subscribers, so cluster clients ask several nodes and add up the
//! replies. A Quorate node counts the subscribers of all nodes of its Raft group, which is what a non-cluster
//! client needs. With three nodes, a client that adds up these replies counts each subscriber three times.
//! Socket.IO then waits for answers from servers that do not exist.
//!
//! Counting only a node's own subscribers would give wrong results to non-cluster clients, and also to
//! node-redis, which asks only the masters. Instead, one connection of a cluster client reports the subscribers
//! of the whole group, and the client's other connections report none. No command identifies those other
//! connections, so they are recognised by the commands that each library sends:
//!
//! | library | sends | reports no subscribers |
//! | --- | --- | --- |
//! | ioredis | READONLY to each node that it considers a replica, and READWRITE when that changes | after READONLY |
//! | unnamed, such as older ioredis | INFO and READONLY, perhaps also to the master | after both, on a follower |
//! | valkey-glide | PING or READONLY first; its non-cluster client sends INFO first | on a follower |
//!
//! The rule for ioredis ignores the nodes' actual roles. A former leader forwards writes, so ioredis may never
//! notice that the leadership has moved.
//!
//! Every other connection gets the full count at any node. So do transactions, scripts, and all clients in
//! standalone mode.

use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::gateway::connection::{Connection, Step};
use crate::gateway::reply::Reply;
use crate::gateway::topology::leads;
use crate::redis::pubsub::{Audience, MAX_NAME, Scope, matches};
use crate::redis::resp::write;

/// The commands seen on a connection that reveal whether a cluster client uses it as a connection to a replica.
#[derive(Debug, Default)]
pub(in crate::gateway) struct Signs {
    /// Whether the client has sent READONLY, and no READWRITE since.
    is_for_replica: bool,
    /// Whether the client sent INFO before any PING or READONLY. `None` until it has sent one of these three
    /// commands.
    began_with_info: Option<bool>,
    has_sent_info: bool,
}

impl Signs {
    pub(in crate::gateway::server) fn note_info(&mut self) {
        self.began_with_info.get_or_insert(true);
        self.has_sent_info = true;
    }

    pub(in crate::gateway::server) fn note_ping(&mut self) {
        self.began_with_info.get_or_insert(false);
    }

    pub(in crate::gateway::server) fn note_readonly(&mut self, is_on: bool) {
        self.is_for_replica = is_on;
        self.began_with_info.get_or_insert(false);
    }
}

/// Returns whether this connection must report no subscribers, because its client adds up the replies of
/// several nodes and gets this group's count on another connection.
fn counts_elsewhere(connection: &Connection, step: &Step<'_>) -> bool {
    let (signs, library) = (&connection.modes.signs, &connection.client.library[..]);
    if step.context.process.guards.options.is_standalone {
        false
    } else if library.starts_with(b"ioredis") || library.starts_with(b"iovalkey") {
        signs.is_for_replica
    } else if library.starts_with(b"Glide") {
        signs.began_with_info == Some(false) && !leads(step.context.node)
    } else {
        library.is_empty() && signs.has_sent_info && signs.is_for_replica && !leads(step.context.node)
    }
}

/// Returns a PUBSUB reply that shows no subscribers, if this connection's client counts them through another
/// connection. Returns `None` if the real subscribers must be reported.
pub(in crate::gateway) fn without_subscribers(
    connection: &Connection,
    arguments: &[Bytes],
    step: &Step<'_>,
) -> Option<Reply> {
    let [_, subcommand, rest @ ..] = arguments else { return None };
    counts_elsewhere(connection, step)
        .then(|| Reply::of(|out| pubsub_reply(subcommand, rest, &Audience::default(), out)))
}

/// Appends the reply to a PUBSUB subcommand to `out`, based on the subscribers in `audience`.
pub(crate) fn pubsub_reply(subcommand: &[u8], rest: &[Bytes], audience: &Audience, out: &mut Vec<u8>) {
    let name = subcommand.to_ascii_lowercase();
    let scope = if name.starts_with(b"shard") { Scope::Shard } else { Scope::Channel };
    match (&name[..], rest) {
        (b"channels" | b"shardchannels", [] | [_]) => {
            let fits = |name: &&Bytes| {
                rest.iter().all(|pattern| pattern.len() <= MAX_NAME && matches(pattern, name, &mut 0))
            };
            write::request(out, &audience.names(scope).filter(fits).collect::<Vec<_>>());
        }
        (b"numsub" | b"shardnumsub", names) => {
            write::array(out, 2 * names.len());
            for name in names {
                write::bulk(out, name);
                write::integer(out, audience.subscribers(scope, name) as i64);
            }
        }
        (b"numpat", []) => write::integer(out, audience.topics(Scope::Pattern) as i64),
        (b"numpat", _) => write::error(out, "ERR wrong number of arguments for 'pubsub|numpat' command"),
        _ => {
            let shown = subcommand.get(..128).unwrap_or(subcommand).escape_ascii();
            let text = format!(
                "ERR unknown subcommand or wrong number of arguments for '{shown}'. Try PUBSUB HELP."
            );
            write::error(out, &text);
        }
    }
}
