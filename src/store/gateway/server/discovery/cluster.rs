//! CLUSTER, READONLY, WAIT and related commands, which present the Raft cluster as a Redis Cluster.
//!
//! The leader is shown as the master of all slots of its Raft group, and the other nodes as its replicas.
//! Cluster clients therefore find the leader, and switch to the new leader after an election.
//!
//! While no leader is known, CLUSTER INFO reports `cluster_state:fail`, but this node shows *itself* as the
//! master, because client libraries fail to connect if there is no master at all. Commands sent to this node
//! then wait for the next leader, or fail with `CLUSTERDOWN` and are retried.
//!
//! The node also shows itself as the master while it has no connection to the leader. The leader has then
//! probably stopped, and a client that is sent to a closed port would use up its retries before the next
//! election. Before the cluster is formed, no slots are shown.

use alloc::format;
use alloc::string::String;

use bytes::Bytes;

use super::maps::{self, Map};
use crate::command::{self, Categories, CommandError, Group, describe};
use crate::gateway::connection::{Connection, Response, Step};
use crate::gateway::reply::{LOADING, Reply};
use crate::gateway::server::{
    ANY_TIME_FAST, Answer, ServerCommand, answer, argument, container, help, ok, timeout,
};
use crate::gateway::topology::{durable_replicas, leader, leads};
use crate::node::{Phase, Status};
use crate::raft::NodeId;
use crate::redis::resp::{parse_integer, write};
use crate::shard_table::news::{self, Kind};
use crate::slot;

const STALE: &[&str] = &["stale"];
const ADMIN: &[&str] = &["admin", "stale"];

#[rustfmt::skip]
pub(in crate::gateway::server) const CLUSTER: ServerCommand = container("cluster", Group::Cluster, "3.0.0", "Nodes and slots.", &[
    describe("cluster|countkeysinslot", 3, STALE, "slot:int", "In a sharded cluster, count the keys of a slot.")
        .runs(keys_in_slot),
    describe("cluster|getkeysinslot", 4, STALE, "slot:int count:int", "In a sharded cluster, return keys of a slot.")
        .runs(keys_in_slot),
    describe("cluster|info", 2, STALE, "", "Return information about the cluster.")
        .runs(|_, _, step| text(&cluster_info(step))),
    describe("cluster|keyslot", 3, STALE, "name", "Return the hash slot of a key.")
        .runs(|_, arguments, _| answer(Reply::number(slot::of_key(argument(arguments, 2)).into()))),
    describe("cluster|links", 2, STALE, "", "Return an empty list.")
        .runs(|_, _, _| answer(Reply::of(|out| write::array(out, 0)))),
    describe("cluster|myid", 2, STALE, "", "Return the node id.")
        .runs(|_, _, step| answer(Reply::bulk(maps::name(step.context.process.group(), step.context.node.id).as_bytes()))),
    describe("cluster|myshardid", 2, STALE, "", "Return the id of this shard.")
        .runs(|_, _, step| answer(Reply::bulk(format!("{:040x}", step.context.node.cluster.unwrap_or(0)).as_bytes()))),
    describe("cluster|nodes", 2, STALE, "", "Return the members: each leader is a master.")
        .runs(|_, _, step| text(&map(step)?.nodes())),
    describe("cluster|replicas", 3, ADMIN, "node-id", "Return the replicas of a node.").runs(replicas).routine(),
    describe("cluster|shards", 2, crate::gateway::server::ANY_TIME, "", "Return the slot range and the nodes associated with it.")
        .runs(|_, _, step| map(step).and_then(|map| answer(Reply::of(|out| map.shards(out))))),
    describe("cluster|slaves", 3, ADMIN, "node-id", "The older name of REPLICAS.").runs(replicas).routine(),
    describe("cluster|slots", 2, crate::gateway::server::ANY_TIME, "", "Return the slot range with its master and replicas.")
        .runs(|_, _, step| map(step).and_then(|map| answer(Reply::of(|out| map.slots(out))))),
    command::help("cluster|help").runs(help),
]);

pub(in crate::gateway::server) const ASKING: ServerCommand =
    describe("asking", 1, &["fast"], "", "Has no effect: Quorate never sends ASK.")
        .since(Group::Cluster, "3.0.0")
        .also_in(Categories::CONNECTION)
        .runs(|_, _, _| ok());

pub(in crate::gateway::server) const READONLY: ServerCommand =
    describe("readonly", 1, ANY_TIME_FAST, "", "Allows reads of this node's own, possibly older state.")
        .since(Group::Cluster, "3.0.0")
        .also_in(Categories::CONNECTION)
        .runs(|connection, _, step| read_locally(connection, true, step));

pub(in crate::gateway::server) const READWRITE: ServerCommand =
    describe("readwrite", 1, ANY_TIME_FAST, "", "Makes reads linearizable again.")
        .since(Group::Cluster, "3.0.0")
        .also_in(Categories::CONNECTION)
        .runs(|connection, _, step| read_locally(connection, false, step));

pub(in crate::gateway::server) const WAIT: ServerCommand =
    describe("wait", 3, &["blocking"], "numreplicas:int timeout:int", "")
        .docs(
            Group::Generic,
            "3.0.0",
            "Returns how many replicas surely have the earlier writes of this connection.",
        )
        .also_in(Categories::CONNECTION)
        .also_in(Categories::of("blocking"))
        .runs(wait)
        // Within a script, WAIT returns 0, because the script's writes are not replicated until it has
        // finished.
        .in_script(|_, _, _| Reply::number(0));

pub(in crate::gateway::server) const WAITAOF: ServerCommand =
    describe("waitaof", 4, &["blocking"], "numlocal:int numreplicas:int timeout:int", "")
        .docs(Group::Generic, "7.2.0", "As WAIT: every acknowledged write is synced.")
        .also_in(Categories::CONNECTION)
        .also_in(Categories::of("blocking"))
        .runs(wait_for_disks)
        .in_script(|_, _, _| Reply::Own(b"*2\r\n:0\r\n:0\r\n".into()))
        .unreserved();

/// Returns the map of slots and nodes, or a `LOADING` error while the node is recovering or its shard table may
/// be outdated.
///
/// An error is safer than a wrong map. Client libraries try another node after an error, but trust an empty or
/// outdated map. node-redis, for example, waits forever for each master in the map.
fn map<'a>(step: &Step<'a>) -> Result<Map<'a>, Reply> {
    if step.context.process.sharding.has_old_table || step.context.node.phase == Phase::Recovering {
        return Err(Reply::error(LOADING));
    }
    Ok(Map::of(step.context))
}

fn text(text: &str) -> Answer {
    answer(Reply::of(|out| write::verbatim(out, text.as_bytes())))
}

fn read_locally(connection: &mut Connection, is_on: bool, step: &Step<'_>) -> Answer {
    connection.modes.signs.note_readonly(is_on);
    connection.set_readonly(is_on, step);
    ok()
}

/// Handles WAIT. The command waits only for this connection's earlier commands and never for additional
/// replicas, because an acknowledged write is already stored on a majority.
fn wait(_: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    parse_integer(argument(arguments, 1)).ok_or(CommandError::NotInteger)?;
    timeout(argument(arguments, 2))?;
    Ok(Response::Wait(|node| Reply::number(durable_replicas(node))))
}

/// Handles WAITAOF. An acknowledged write is on the disks of a majority. The reply counts one of those disks as
/// the local one, and the others as replicas.
fn wait_for_disks(connection: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    if !matches!(parse_integer(argument(arguments, 1)).ok_or(CommandError::NotInteger)?, 0 | 1) {
        return Err(Reply::error("ERR value is out of range, value must between 0 and 1"));
    }
    if parse_integer(argument(arguments, 2)).is_none_or(|replicas| replicas < 0) {
        return Err(Reply::error("ERR value is out of range, must be positive"));
    }
    wait(connection, crate::gateway::server::rest(arguments, 1), step)?;
    Ok(Response::Wait(|node| Reply::Own(format!("*2\r\n:1\r\n:{}\r\n", durable_replicas(node)).into())))
}

/// Formats a node id as Redis does: as 40 hexadecimal digits.
pub(in crate::gateway::server) fn name(id: NodeId) -> String {
    format!("{:040x}", id.0)
}

/// Returns the node to present to clients as the master: the leader if it is known and connected, and otherwise
/// this node. Returns `None` before the cluster is formed.
pub(in crate::gateway::server) fn master(node: &Status) -> Option<NodeId> {
    node.raft.as_ref()?;
    let known = leader(node).filter(|&id| node.members.contains_key(&id) && is_online(node, id));
    Some(known.unwrap_or(node.id))
}

/// The maximum number of log entries by which a follower may lag and still be advertised to clients.
const NEAR: u64 = 10_000;

/// Returns whether clients should use the member `id`: it must be connected and, as far as this node knows,
/// must not lag far behind the leader.
pub(crate) fn serves(node: &Status, id: NodeId) -> bool {
    let is_near = |at: &u64| node.raft.as_ref().is_none_or(|raft| at.saturating_add(NEAR) >= raft.commit);
    is_online(node, id) && (id == node.id || !leads(node) || node.matched.get(&id).is_some_and(is_near))
}

/// Handles CLUSTER COUNTKEYSINSLOT and CLUSTER GETKEYSINSLOT. Both fail in an unsharded cluster, because only a
/// sharded store is guaranteed to organize its keys by slot.
fn keys_in_slot(_: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let slot = parse_integer(argument(arguments, 2)).ok_or(CommandError::NotInteger)?;
    let most = arguments.get(3).map(|it| crate::gateway::server::unsigned(it)).transpose()?;
    if !(0..i64::from(slot::SLOTS)).contains(&slot) {
        return Err(Reply::error("ERR Invalid slot"));
    }
    if step.context.process.sharding.table.is_none() {
        return Err(Reply::error(
            "ERR keys are not counted by slot: every node has all slots, DBSIZE counts all keys",
        ));
    }
    crate::gateway::server::admin::shard::request(Kind::Keys, &news::encode(&(slot, most)), false)
}

pub(in crate::gateway::server) fn is_online(node: &Status, id: NodeId) -> bool {
    id == node.id || node.connected.contains(&id)
}

/// Returns the last log index that the member `id` is known to have. Clients see it as the replication offset.
pub(in crate::gateway::server) fn offset(node: &Status, id: NodeId) -> u64 {
    match &node.raft {
        Some(raft) if id == node.id => raft.last.index,
        Some(_) => node.matched.get(&id).copied().unwrap_or_default(),
        None => 0,
    }
}

fn replicas(_: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let map = map(step)?;
    answer(Reply::of(|out| map.replicas(argument(arguments, 2), out)))
}

/// Builds the reply to CLUSTER INFO. `cluster_state` describes only this node's Raft group. If another group is
/// down, only its slots are reported as failed.
fn cluster_info(step: &Step<'_>) -> String {
    let (node, [nodes, masters, down]): (&Status, _) = (step.context.node, Map::of(step.context).counts());
    let formed = node.raft.is_some() && !step.context.process.awaits_table();
    let ok = formed && node.phase == Phase::Running && leader(node).is_some();
    let (state, assigned) = (if ok { "ok" } else { "fail" }, if formed { slot::SLOTS } else { 0 });
    let slots_ok = if ok { slot::SLOTS - down as u16 } else { 0 };
    let slots_fail = assigned - slots_ok;
    let changes = step.context.process.shard_table().map(|table| table.changes());
    let epoch = maps::epoch(node.raft.as_ref().map_or(0, |raft| raft.term), changes);
    format!(
        "cluster_state:{state}\r\ncluster_slots_assigned:{assigned}\r\ncluster_slots_ok:{slots_ok}\r\n\
         cluster_slots_pfail:0\r\ncluster_slots_fail:{slots_fail}\r\ncluster_known_nodes:{}\r\ncluster_size:{}\r\n\
         cluster_current_epoch:{epoch}\r\ncluster_my_epoch:{epoch}\r\ncluster_stats_messages_sent:{}\r\n\
         cluster_stats_messages_received:{}\r\ntotal_cluster_links_buffer_limit_exceeded:0\r\n",
        nodes, masters, node.counters.frames_out, node.counters.frames_in,
    )
}
