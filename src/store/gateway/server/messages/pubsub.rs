//! SUBSCRIBE, PUBLISH and the other pub/sub commands.
//!
//! Each connection stores its own subscriptions. PUBLISH and PUBSUB are executed by the script runner, because
//! their replies count the subscribers of all nodes. `counting.rs` handles the exception for clients that add
//! up the replies of several nodes themselves.

use alloc::format;

use bytes::Bytes;

use crate::command::{CommandInfo, Group, KeyAccess, KeyPositions, MAX_KEYS, Pause, describe, help};
use crate::gateway::connection::{Connection, Response, Step};
use crate::gateway::reply::{NO_DRIVER, Reply};
use crate::gateway::server::scripts::{reads, writes};
use crate::gateway::server::{Answer, Handler, Requires, ServerCommand, rest};
use crate::redis::pubsub::Scope::{self, Channel, Pattern, Shard};
use crate::redis::pubsub::{MAX_NAME, MAX_TOPIC_BYTES, counted};

const SUBSCRIBES: &[&str] = &["pubsub", "noscript", "loading", "stale"];
const PUBLISHES: &[&str] = &["pubsub", "loading", "stale", "fast"];
const COUNTS: &[&str] = &["pubsub", "loading", "stale"];

pub(in crate::gateway::server) const SUBSCRIBE: ServerCommand =
    subscribes(describe("subscribe", -2, SUBSCRIBES, "channel...", "Subscribes to these channels."), Channel);

pub(in crate::gateway::server) const PSUBSCRIBE: ServerCommand = subscribes(
    describe(
        "psubscribe",
        -2,
        SUBSCRIBES,
        "pattern:pattern...",
        "Subscribes to the channels that match these patterns.",
    ),
    Pattern,
);

pub(in crate::gateway::server) const SSUBSCRIBE: ServerCommand = subscribes(
    describe("ssubscribe", -2, SUBSCRIBES, "channel...", "Subscribes to these shard channels."),
    Shard,
);

pub(in crate::gateway::server) const UNSUBSCRIBE: ServerCommand = changes(
    describe("unsubscribe", -1, SUBSCRIBES, "[channel...]", "Unsubscribes from these channels, or from all."),
    Channel,
    |connection, arguments, step| change(connection, Channel, false, arguments, step),
);

pub(in crate::gateway::server) const PUNSUBSCRIBE: ServerCommand = changes(
    describe(
        "punsubscribe",
        -1,
        SUBSCRIBES,
        "[pattern:pattern...]",
        "Unsubscribes from these patterns, or from all.",
    ),
    Pattern,
    |connection, arguments, step| change(connection, Pattern, false, arguments, step),
);

pub(in crate::gateway::server) const SUNSUBSCRIBE: ServerCommand = changes(
    describe(
        "sunsubscribe",
        -1,
        SUBSCRIBES,
        "[channel...]",
        "Unsubscribes from these shard channels, or from all.",
    ),
    Shard,
    |connection, arguments, step| change(connection, Shard, false, arguments, step),
);

pub(in crate::gateway::server) const PUBLISH: CommandInfo =
    describe("publish", 3, PUBLISHES, "channel message", "Sends a message to the subscribers of a channel.")
        .paused(Pause::AsWrite)
        .since(Group::Pubsub, "2.0.0")
        .with_channels(Channel, 1)
        .packed_by(writes);

pub(in crate::gateway::server) const SPUBLISH: CommandInfo =
    describe("spublish", 3, PUBLISHES, "channel message", "Sends a message to a shard channel.")
        .paused(Pause::AsWrite)
        .since(Group::Pubsub, "7.0.0")
        .with_channels(Shard, 1)
        .with_keys(KeyPositions::ONE)
        .using(KeyAccess::NOT_KEY)
        .packed_by(writes);

#[rustfmt::skip]
pub(in crate::gateway::server) const PUBSUB: CommandInfo = describe("pubsub", -2, &[], "", "Counts subscribers.")
    .since(Group::Pubsub, "2.8.0").containing(&[
        counts("pubsub|channels", -2, "[pattern:pattern]", "Return the channels that have subscribers on any node."),
        counts("pubsub|numpat", 2, "", "Return how many patterns have subscribers."),
        counts("pubsub|numsub", -2, "[channel...]", "Return the subscribers of each channel, on all nodes."),
        counts("pubsub|shardchannels", -2, "[pattern:pattern]", "As CHANNELS, for shard channels."),
        counts("pubsub|shardnumsub", -2, "[channel...]", "As NUMSUB, for shard channels."),
        help("pubsub|help"),
    ]);

const fn counts(name: &'static str, arity: i32, syntax: &'static str, summary: &'static str) -> CommandInfo {
    describe(name, arity, COUNTS, syntax, summary).packed_by(reads)
}

const fn subscribes(info: CommandInfo, scope: Scope) -> ServerCommand {
    let handler: Handler = match scope {
        Channel => |connection, arguments, step| change(connection, Channel, true, arguments, step),
        Pattern => |connection, arguments, step| change(connection, Pattern, true, arguments, step),
        Shard => |connection, arguments, step| change(connection, Shard, true, arguments, step),
    };
    changes(info.with_channels(scope, usize::MAX), scope, handler)
}

const fn changes(info: CommandInfo, scope: Scope, handler: Handler) -> ServerCommand {
    let info = match scope {
        Shard => info.since(Group::Pubsub, "7.0.0").with_keys(KeyPositions::ALL).using(KeyAccess::NOT_KEY),
        Channel | Pattern => info.since(Group::Pubsub, "2.0.0"),
    };
    info.runs(handler).for_subscribers().requiring(Requires::Scripts).unreserved()
}

fn change(
    connection: &Connection,
    scope: Scope,
    listens: bool,
    arguments: &[Bytes],
    step: &Step<'_>,
) -> Answer {
    let (names, process) = (rest(arguments, 1), step.context.process);
    if !process.delivers {
        return Err(Reply::error(NO_DRIVER));
    }
    if names.len() > MAX_KEYS || names.iter().any(|name| name.len() > MAX_NAME) {
        let text = format!("ERR at most {MAX_KEYS} channels of {MAX_NAME} bytes each in one command");
        return Err(Reply::error(&text));
    }
    let bytes: usize = names.iter().map(|name| counted(name)).sum();
    if listens && process.topic_bytes + bytes > MAX_TOPIC_BYTES {
        let text = "ERR the channels of one node may have names of 16 MiB together: use another node";
        return Err(Reply::error(text));
    }
    Ok(Response::Request(connection.change_subscriptions(scope, listens, names)))
}
