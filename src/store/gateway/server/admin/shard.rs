//! The SHARD command of a sharded cluster. The `quorate shard` tool sends it to manage the Raft groups, and the
//! groups send it to each other to gossip and to migrate slots.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::command::{self, Categories, CommandError, CommandInfo, Group, describe};
use crate::gateway::connection::{Connection, NodeRequest, Response, Step};
use crate::gateway::reply::Reply;
use crate::gateway::server::{Answer, Handler, Requires, ServerCommand, argument, container, help, ok, rest};
use crate::kv::level;
use crate::shard_table::news::{self, Kind, Offer};

const ADMIN: &[&str] = &["admin", "noscript"];

#[rustfmt::skip]
pub(in crate::gateway::server) const SHARD: ServerCommand = container("shard", Group::Cluster, "0.1.6", "The groups of a sharded cluster.", &[
    spec(describe("shard|callers", 2, ADMIN, "", "Return the groups that have called this node."), callers).routine(),
    spec(describe("shard|learn", -3, ADMIN, "news [CHECK]", "Receive the state and the gossip messages of another group."),
        |_, arguments, _| change(Kind::Learn, arguments)).routine(),
    describe("shard|local", 2, &["noscript", "fast"], "", "Let commands of this connection span the slots of this group.")
        .also_in(Categories::CONNECTION).runs(|connection, _, _| { connection.modes.crosses_slots = true; ok() }),
    spec(describe("shard|offer", 3, &["admin", "denyoom", "noscript"], "offer", "Check whether this group can accept migrating slots."),
        offer).routine(),
    spec(describe("shard|order", -3, ADMIN, "order [CHECK]", "Become a group, plan moves, or change the list of groups."),
        |_, arguments, _| change(Kind::Order, arguments)),
    spec(describe("shard|piece", 3, ADMIN, "piece", "Receive a chunk of the keys that migrate to this group."),
        |_, arguments, _| change(Kind::Piece, arguments)).routine(),
    spec(describe("shard|scripts", 3, ADMIN, "scripts", "Receive the scripts of a group whose slots migrate here."),
        |_, arguments, _| change(Kind::Scripts, arguments)).routine(),
    spec(describe("shard|sizes", 3, ADMIN, "cursor", "Return the next cursor and the sizes of slots. With LASTING as the cursor, return the bytes that never expire."),
        sizes).routine(),
    spec(describe("shard|table", 2, ADMIN, "", "Return this group's table of slots and groups."),
        |_, _, _| request(Kind::Table, &[], false)).routine(),
    command::help("shard|help").runs(help),
]).requiring(Requires::Scripts).unreserved();

/// Creates the spec of a SHARD subcommand. Its arguments are omitted from the audit log, because a shard table
/// contains the secret hash seed, and messages between groups contain user data.
const fn spec(info: CommandInfo, handler: Handler) -> ServerCommand {
    info.from_level(level::SHARDS).runs(handler).not_in_multi().redacted_by(|_, _, _| Vec::new())
}

fn change(kind: Kind, arguments: &[Bytes]) -> Answer {
    match rest(arguments, 3) {
        [] => request(kind, argument(arguments, 2), true),
        [arg] if arg.eq_ignore_ascii_case(b"check") => request(kind, argument(arguments, 2), false),
        _ => Err(CommandError::Syntax.into()),
    }
}

fn callers(_: &mut Connection, _: &[Bytes], step: &mut Step<'_>) -> Answer {
    crate::gateway::server::answer(Reply::bulk(&news::encode(
        &step.context.process.sharding.callers.borrow().list(step.now.mono),
    )))
}

/// Handles SHARD OFFER, which asks whether this group can accept migrating slots.
///
/// The store checks `maxmemory`, which is the same on all nodes. This handler checks the memory limit of the
/// process, which only the process knows. It requires twice the offered size, because a large key is briefly
/// held twice, at a point where the migration cannot be undone.
fn offer(_: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let bytes = news::decode::<Offer>(argument(arguments, 2)).map_or(0, |it| it.bytes);
    let process = step.context.process;
    if process
        .guards
        .memory_budget
        .limit
        .is_some_and(|limit| process.memory.saturating_add(bytes.saturating_mul(2)) > limit)
    {
        return Err(Reply::error(
            "ERR it needs memory for the slots twice: raise its memory-limit, or add a group",
        ));
    }
    change(Kind::Offer, arguments)
}

fn sizes(_: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    if argument(arguments, 2).eq_ignore_ascii_case(news::LASTING.as_bytes()) {
        return request(Kind::Sizes, news::LASTING.as_bytes(), false);
    }
    let place = str::from_utf8(argument(arguments, 2)).ok().and_then(|it| it.parse::<u64>().ok());
    request(Kind::Sizes, &news::encode(&place.ok_or(CommandError::Text("ERR invalid cursor"))?), false)
}

pub(in crate::gateway::server) fn request(kind: Kind, body: &[u8], writes: bool) -> Answer {
    Ok(Response::Request(NodeRequest::of(kind.call(body, writes), 0, false)))
}
