//! CLUSTER, READONLY, WAIT and their relatives: describes the cluster in the terms of Redis Cluster.
//!
//! The leader is the master of all 16,384 slots, and the other nodes are its replicas. So cluster
//! clients find the leader, and follow it after an election.
//!
//! While no leader is known, CLUSTER INFO says `cluster_state:fail`, but this node still shows
//! *itself* as the master. Client libraries fail to connect if there is no master at all. Commands
//! that are sent here wait for the next leader, or fail with `CLUSTERDOWN` and are retried. The
//! same holds while this node has no connection to the leader: the leader has probably ended, and a
//! client that is sent to a closed port uses up its retries before the next election. Before the
//! cluster is formed, there are no slots.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{ANY_TIME_FAST, Answer, ServerCommand, answer, argument, container, help, ok, timeout};
use crate::codec::resp::{parse_integer, write};
use crate::command::{self, Categories, CommandError, Group, describe};
use crate::gateway::connection::{Connection, Response, Step};
use crate::gateway::reply::{Reply, fields, number};
use crate::gateway::topology::{durable_replicas, leader, leads, split_address};
use crate::node::{Addresses, Phase, Status};
use crate::raft::NodeId;
use crate::slot;

const STALE: &[&str] = &["stale"];
const ADMIN: &[&str] = &["admin", "stale"];

#[rustfmt::skip]
pub(super) const CLUSTER: ServerCommand = container("cluster", Group::Cluster, "3.0.0", "Nodes and slots.", &[
    describe("cluster|countkeysinslot", 3, STALE, "slot:int", "Refused: DBSIZE counts all keys.").runs(count_keys),
    describe("cluster|info", 2, STALE, "", "Return information about the cluster.")
        .runs(|_, _, step| text(&cluster_info(step.context.node))),
    describe("cluster|keyslot", 3, STALE, "name", "Return the hash slot of a key.")
        .runs(|_, arguments, _| answer(Reply::number(slot::of_key(argument(arguments, 2)).into()))),
    describe("cluster|links", 2, STALE, "", "Return an empty list.")
        .runs(|_, _, _| answer(Reply::of(|out| write::array(out, 0)))),
    describe("cluster|myid", 2, STALE, "", "Return the node id.")
        .runs(|_, _, step| answer(Reply::bulk(name(step.context.node.id).as_bytes()))),
    describe("cluster|myshardid", 2, STALE, "", "Return the id of the cluster, which is one shard.")
        .runs(|_, _, step| answer(Reply::bulk(format!("{:040x}", step.context.node.cluster.unwrap_or(0)).as_bytes()))),
    describe("cluster|nodes", 2, STALE, "", "Return the members: the leader is the master of all slots.")
        .runs(|_, _, step| text(&nodes(step.context.node))),
    describe("cluster|replicas", 3, ADMIN, "node-id", "Return the replicas of a node.").runs(replicas).routine(),
    describe("cluster|shards", 2, super::ANY_TIME, "", "Return the slot range and the nodes associated with it.")
        .runs(|_, _, step| answer(Reply::of(|out| shards(step.context.node, out)))),
    describe("cluster|slaves", 3, ADMIN, "node-id", "The older name of REPLICAS.").runs(replicas).routine(),
    describe("cluster|slots", 2, super::ANY_TIME, "", "Return the slot range with its master and replicas.")
        .runs(|_, _, step| answer(Reply::of(|out| slots(step.context.node, out)))),
    command::help("cluster|help").runs(help),
]);

pub(super) const ASKING: ServerCommand =
    describe("asking", 1, &["fast"], "", "Accepted: no slot is ever being moved.")
        .since(Group::Cluster, "3.0.0")
        .also_in(Categories::CONNECTION)
        .runs(|_, _, _| ok());

pub(super) const READONLY: ServerCommand =
    describe("readonly", 1, ANY_TIME_FAST, "", "Allows reads of this node's own, possibly older state.")
        .since(Group::Cluster, "3.0.0")
        .also_in(Categories::CONNECTION)
        .runs(|connection, _, _| read_locally(connection, true));

pub(super) const READWRITE: ServerCommand =
    describe("readwrite", 1, ANY_TIME_FAST, "", "Makes reads linearizable again.")
        .since(Group::Cluster, "3.0.0")
        .also_in(Categories::CONNECTION)
        .runs(|connection, _, _| read_locally(connection, false));

pub(super) const WAIT: ServerCommand = describe("wait", 3, &["blocking"], "numreplicas:int timeout:int", "")
    .docs(
        Group::Generic,
        "3.0.0",
        "Returns how many replicas surely have the earlier writes of this connection.",
    )
    .also_in(Categories::CONNECTION)
    .also_in(Categories::of("blocking"))
    .runs(wait)
    // No replica has the writes of a script while it runs.
    .in_script(|_, _, _| Reply::number(0));

pub(super) const WAITAOF: ServerCommand =
    describe("waitaof", 4, &["blocking"], "numlocal:int numreplicas:int timeout:int", "")
        .docs(Group::Generic, "7.2.0", "As WAIT: every acknowledged write is synced.")
        .also_in(Categories::CONNECTION)
        .also_in(Categories::of("blocking"))
        .runs(wait_for_disks)
        .in_script(|_, _, _| Reply::Own(b"*2\r\n:0\r\n:0\r\n".into()))
        .unreserved();

fn text(text: &str) -> Answer {
    answer(Reply::of(|out| write::verbatim(out, text.as_bytes())))
}

fn read_locally(connection: &mut Connection, reads_local: bool) -> Answer {
    connection.modes.reads_local = reads_local;
    ok()
}

/// WAIT never waits for replicas, because writes are safe without it.
fn wait(_: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    parse_integer(argument(arguments, 1)).ok_or(CommandError::NotInteger)?;
    timeout(argument(arguments, 2))?;
    Ok(Response::Wait(|node| Reply::number(durable_replicas(node))))
}

/// One disk of the majority counts as the local one.
fn wait_for_disks(connection: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    if !matches!(parse_integer(argument(arguments, 1)).ok_or(CommandError::NotInteger)?, 0 | 1) {
        return Err(Reply::error("ERR value is out of range, value must between 0 and 1"));
    }
    if parse_integer(argument(arguments, 2)).is_none_or(|replicas| replicas < 0) {
        return Err(Reply::error("ERR value is out of range, must be positive"));
    }
    wait(connection, super::rest(arguments, 1), step)?;
    Ok(Response::Wait(|node| Reply::Own(format!("*2\r\n:1\r\n:{}\r\n", durable_replicas(node)).into())))
}

/// The Redis name of a node: its id as 40 hexadecimal digits.
pub(super) fn name(id: NodeId) -> String {
    format!("{:040x}", id.0)
}

/// The node to show as the master.
pub(super) fn master(node: &Status) -> Option<NodeId> {
    node.raft.as_ref()?;
    let known = leader(node).filter(|&id| node.members.contains_key(&id) && is_online(node, id));
    Some(known.unwrap_or(node.id))
}

/// The members, the master first.
fn members(node: &Status) -> Vec<(NodeId, &Addresses)> {
    let master = master(node);
    let mut members: Vec<_> = node.members.iter().map(|(&id, addresses)| (id, addresses)).collect();
    members.sort_by_key(|&(id, _)| (Some(id) != master, id));
    members
}

/// A follower that is further behind than this, in log entries, is not offered to clients.
const NEAR: u64 = 10_000;

/// Whether clients should use this member: it is connected and not far behind, as far as this node
/// knows.
pub(super) fn serves(node: &Status, id: NodeId) -> bool {
    let is_near = |at: &u64| node.raft.as_ref().is_none_or(|raft| at.saturating_add(NEAR) >= raft.commit);
    is_online(node, id) && (id == node.id || !leads(node) || node.matched.get(&id).is_some_and(is_near))
}

/// Fails, because keys are not kept by slot: counting them would read all keys.
fn count_keys(_: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    match parse_integer(argument(arguments, 2)).ok_or(CommandError::NotInteger)? {
        n if !(0..i64::from(slot::SLOTS)).contains(&n) => Err(Reply::error("ERR Invalid slot")),
        _ => Err(Reply::error(
            "ERR keys are not counted by slot: every node has all slots, DBSIZE counts all keys",
        )),
    }
}

fn slots(node: &Status, out: &mut Vec<u8>) {
    if master(node).is_none() {
        return write::array(out, 0);
    }
    // Clients spread their reads over all listed nodes, and wait for each.
    let members: Vec<_> = members(node).into_iter().filter(|&(id, _)| serves(node, id)).collect();
    write::array(out, 1);
    write::array(out, 2 + members.len());
    write::integer(out, 0);
    write::integer(out, i64::from(slot::SLOTS) - 1);
    for (id, addresses) in members {
        let (host, port) = split_address(&addresses.client);
        write::array(out, 4);
        write::bulk(out, host.as_bytes());
        write::integer(out, port);
        write::bulk(out, name(id).as_bytes());
        write::map(out, 0);
    }
}

fn shards(node: &Status, out: &mut Vec<u8>) {
    let master = master(node);
    let members = members(node);
    write::array(out, 1);
    write::map(out, 2);
    write::bulk(out, b"slots");
    if master.is_some() {
        write::array(out, 2);
        write::integer(out, 0);
        write::integer(out, i64::from(slot::SLOTS) - 1);
    } else {
        write::array(out, 0);
    }
    write::bulk(out, b"nodes");
    write::array(out, members.len());
    for (id, addresses) in members {
        let (host, port) = split_address(&addresses.client);
        write::map(out, 7);
        write::bulk(out, b"id");
        write::bulk(out, name(id).as_bytes());
        write::bulk(out, b"port");
        write::integer(out, port);
        let role = if Some(id) == master { "master" } else { "replica" };
        fields(out, [("ip", host), ("endpoint", host), ("role", role)]);
        write::bulk(out, b"replication-offset");
        number(out, offset(node, id));
        write::bulk(out, b"health");
        write::bulk(out, if is_online(node, id) { b"online" } else { b"fail" });
    }
}

pub(super) fn is_online(node: &Status, id: NodeId) -> bool {
    id == node.id || node.connected.contains(&id)
}

/// The log index that a member has reached, as far as this node knows.
pub(super) fn offset(node: &Status, id: NodeId) -> u64 {
    match &node.raft {
        Some(raft) if id == node.id => raft.last.index,
        Some(_) => node.matched.get(&id).copied().unwrap_or_default(),
        None => 0,
    }
}

/// One line of CLUSTER NODES.
fn node_line(node: &Status, id: NodeId, addresses: &Addresses) -> String {
    let master = master(node);
    let (host, port) = split_address(&addresses.client);
    let (_, bus) = split_address(&addresses.peer);
    let myself = if id == node.id { "myself," } else { "" };
    let (role, of, range) = match master {
        Some(master) if master == id => ("master", String::from("-"), " 0-16383"),
        Some(master) => ("slave", name(master), ""),
        None => ("master", String::from("-"), ""),
    };
    let (link, fails) = if is_online(node, id) { ("connected", "") } else { ("disconnected", ",fail") };
    let epoch = node.raft.as_ref().map_or(0, |raft| raft.term);
    format!("{} {host}:{port}@{bus} {myself}{role}{fails} {of} 0 0 {epoch} {link}{range}\n", name(id))
}

fn nodes(node: &Status) -> String {
    node.members.iter().map(|(&id, addresses)| node_line(node, id, addresses)).collect()
}

fn replicas(_: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let (node, of): (&Status, _) = (step.context.node, argument(arguments, 2));
    let known = node.members.keys().find(|&&id| name(id).as_bytes() == of);
    answer(match (known, master(node)) {
        (None, _) => Reply::of(|out| write::error_bytes(out, &[b"ERR Unknown node ", of])),
        (Some(id), Some(master)) if *id == master => Reply::of(|out| {
            let replicas: Vec<_> = members(node).into_iter().filter(|&(id, _)| id != master).collect();
            write::array(out, replicas.len());
            for (id, addresses) in replicas {
                write::bulk(out, node_line(node, id, addresses).trim_end().as_bytes());
            }
        }),
        (Some(_), _) => Reply::error("ERR The specified node is not a master"),
    })
}

fn cluster_info(node: &Status) -> String {
    let ok = node.phase == Phase::Running && leader(node).is_some();
    let formed = node.raft.is_some();
    let (state, assigned) = (if ok { "ok" } else { "fail" }, if formed { slot::SLOTS } else { 0 });
    let slots_ok = if ok { slot::SLOTS } else { 0 };
    let slots_fail = assigned - slots_ok;
    let epoch = node.raft.as_ref().map_or(0, |raft| raft.term);
    format!(
        "cluster_state:{state}\r\ncluster_slots_assigned:{assigned}\r\ncluster_slots_ok:{slots_ok}\r\n\
         cluster_slots_pfail:0\r\ncluster_slots_fail:{slots_fail}\r\ncluster_known_nodes:{}\r\ncluster_size:{}\r\n\
         cluster_current_epoch:{epoch}\r\ncluster_my_epoch:{epoch}\r\ncluster_stats_messages_sent:{}\r\n\
         cluster_stats_messages_received:{}\r\ntotal_cluster_links_buffer_limit_exceeded:0\r\n",
        node.members.len(),
        u8::from(formed),
        node.counters.frames_out,
        node.counters.frames_in,
    )
}
