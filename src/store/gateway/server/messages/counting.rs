//! Which connections report the subscribers of the cluster to PUBSUB.
//!
//! A node of Redis Cluster counts only its own subscribers, so cluster clients ask several nodes and add up the
//! replies. A Quorate node counts the subscribers of all nodes of its group, which is what a plain client needs. With
//! three nodes, a client that adds these up finds each subscriber three times, and Socket.IO then waits for the answers
//! of servers that do not exist.
//!
//! Counting only a node's own subscribers would fail plain clients, and also node-redis, which asks only the masters.
//! One connection of a cluster client therefore reports the whole group, and its others report nobody. No command
//! says that a connection is one of those others, so they are recognised by what their libraries send:
//!
//! | library | sends | reports nobody |
//! | --- | --- | --- |
//! | ioredis | READONLY to each node that it takes for a replica, and READWRITE when that changes | after READONLY |
//! | no name, such as older ioredis | INFO and READONLY, perhaps also to the master | after both, at a follower |
//! | valkey-glide | PING or READONLY first; its plain client sends INFO first | at a follower |
//!
//! The first row ignores the real roles. A former leader forwards writes, so ioredis may never learn of a transfer.

use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::codec::resp::write;
use crate::gateway::connection::{Connection, Step};
use crate::gateway::reply::Reply;
use crate::gateway::topology::leads;
use crate::pubsub::{Audience, MAX_NAME, Scope, matches};

/// What a connection has shown of the client behind it.
#[derive(Debug, Default)]
pub(in crate::gateway) struct Signs {
    /// Whether READONLY came after the last READWRITE.
    is_for_replica: bool,
    /// Whether INFO came before the first PING and READONLY. `None` until one of the three has come.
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

/// Whether the client gets this group's subscribers through another of its connections.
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

/// The reply to PUBSUB without any subscriber, if this connection must not report them.
pub(in crate::gateway) fn without_subscribers(
    connection: &Connection,
    arguments: &[Bytes],
    step: &Step<'_>,
) -> Option<Reply> {
    let [_, subcommand, rest @ ..] = arguments else { return None };
    counts_elsewhere(connection, step)
        .then(|| Reply::of(|out| pubsub_reply(subcommand, rest, &Audience::default(), out)))
}

/// Appends the reply to PUBSUB.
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
