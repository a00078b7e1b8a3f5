//! Builds the replies to CLUSTER SLOTS, SHARDS, NODES and REPLICAS. A node describes its own Raft group from
//! its current status, and the other groups of a sharded cluster from its shard table.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};

use super::cluster::{is_online, master, offset, serves};
use crate::address::split_address;
use crate::gateway::Context;
use crate::gateway::reply::{fields, number};
use crate::node::Status;
use crate::raft::{NodeId, Term};
use crate::redis::resp::write;
use crate::shard_table::{GroupId, Table};
use crate::slot::SLOTS;

/// Returns the Redis Cluster name of a node: its group id and node id, as 40 hexadecimal digits.
pub(in crate::gateway::server) fn name(group: GroupId, id: NodeId) -> String {
    format!("{group:024x}{:016x}", id.0)
}

/// Returns the Redis Cluster config epoch of a group whose leader has the Raft term `term`. In a sharded
/// cluster, `changes` is the shard table's count of [changes](Table::changes).
///
/// In Redis Cluster, the epoch increases with each failover and whenever a master gains slots. valkey-glide
/// relies on that, and scans a node again if its epoch has changed. The term goes into the high bits, so that
/// the epoch does not decrease when a new leader has not yet applied the latest slot migrations.
pub(in crate::gateway::server) fn epoch(term: Term, changes: Option<u64>) -> u64 {
    changes.map_or(term, |changes| term.saturating_mul(1 << 32).saturating_add(changes))
}

struct Node<'a> {
    name: String,
    address: (&'a str, i64),
    bus: i64,
    offset: u64,
    is_master: bool,
    is_myself: bool,
    is_online: bool,
    /// Whether the node is advertised in CLUSTER SLOTS. Clients spread their reads over all advertised nodes,
    /// and wait for each of them to respond.
    serves: bool,
}

struct Shard<'a> {
    /// The nodes of the shard, sorted by node id.
    nodes: Vec<Node<'a>>,
    master: Option<String>,
    epoch: u64,
    ranges: Vec<[u16; 2]>,
}

pub(in crate::gateway::server) struct Map<'a>(BTreeMap<GroupId, Shard<'a>>);

impl<'a> Shard<'a> {
    fn own(node: &'a Status, group: GroupId, changes: Option<u64>) -> Self {
        let master = master(node);
        let nodes = node.members.iter().map(|(&id, at)| Node {
            name: name(group, id),
            address: split_address(&at.client),
            bus: split_address(&at.peer).1,
            offset: offset(node, id),
            is_master: Some(id) == master,
            is_myself: id == node.id,
            is_online: is_online(node, id),
            serves: serves(node, id),
        });
        let epoch = epoch(node.raft.as_ref().map_or(0, |raft| raft.term), changes);
        Self { nodes: nodes.collect(), master: master.map(|id| name(group, id)), epoch, ranges: Vec::new() }
    }

    fn other(table: &'a Table, group: GroupId, changes: Option<u64>) -> Self {
        let (row, is_reached) = (&table.groups[&group], !table.unreached.contains_key(&group));
        let nodes = row.members.iter().map(|(&id, it)| Node {
            name: name(group, id),
            address: split_address(&it.address),
            bus: 0,
            offset: 0,
            is_master: id == row.leader,
            is_myself: false,
            is_online: it.is_up && is_reached,
            // Advertise the leader even if it is down, because some clients refuse to connect while any slot
            // has no node.
            serves: it.is_up || id == row.leader,
        });
        Self {
            nodes: nodes.collect(),
            master: Some(name(group, row.leader)),
            epoch: epoch(row.term, changes),
            ranges: Vec::new(),
        }
    }

    fn master_first(&self) -> impl Iterator<Item = &Node<'a>> + Clone {
        [true, false]
            .into_iter()
            .flat_map(|is_master| self.nodes.iter().filter(move |it| it.is_master == is_master))
    }

    fn line(&self, node: &Node<'_>) -> String {
        let Node { name, address: (host, port), bus, .. } = node;
        let myself = if node.is_myself { "myself," } else { "" };
        let (role, of) =
            self.master.as_ref().filter(|_| !node.is_master).map_or(("master", "-"), |of| ("slave", of));
        let (link, fails) = if node.is_online { ("connected", "") } else { ("disconnected", ",fail") };
        let start =
            format!("{name} {host}:{port}@{bus} {myself}{role}{fails} {of} 0 0 {} {link}", self.epoch);
        self.ranges
            .iter()
            .filter(|_| node.is_master)
            .fold(start, |line, [first, last]| format!("{line} {first}-{last}"))
    }
}

impl<'a> Map<'a> {
    pub(in crate::gateway::server) fn of(context: &Context<'a>) -> Self {
        let (group, table) = (context.process.group(), context.process.sharding.table.as_deref());
        let changes = table.map(Table::changes);
        let mut all: BTreeMap<_, _> = table
            .iter()
            .flat_map(|it| it.groups.keys().map(|id| (*id, Shard::other(it, *id, changes))))
            .collect();
        all.insert(group, Shard::own(context.node, group, changes));
        let without_table = if context.process.awaits_table() { vec![] } else { vec![([0, SLOTS - 1], 0)] };
        for (range, holder) in
            table.map_or(without_table, |it| it.ranges().map(|(it, holder)| ([it.0, it.1], holder)).collect())
        {
            all.get_mut(&holder)
                .filter(|it| it.master.is_some())
                .into_iter()
                .for_each(|it| it.ranges.push(range));
        }
        Self(all)
    }

    /// Returns three counts for CLUSTER INFO: all nodes, the masters that have slots, and the slots whose group
    /// has no node online.
    pub(in crate::gateway::server) fn counts(&self) -> [usize; 3] {
        let down = self
            .0
            .values()
            .filter(|it| it.nodes.iter().all(|node| !node.is_online))
            .flat_map(|it| &it.ranges);
        [
            self.0.values().map(|it| it.nodes.len()).sum(),
            self.0.values().filter(|it| !it.ranges.is_empty()).count(),
            down.map(|[first, last]| usize::from(last - first) + 1).sum(),
        ]
    }

    pub(in crate::gateway::server) fn slots(&self, out: &mut Vec<u8>) {
        let ranges: BTreeMap<_, _> =
            self.0.values().flat_map(|it| it.ranges.iter().map(move |range| (range, it))).collect();
        write::array(out, ranges.len());
        for (range, shard) in ranges {
            let nodes = shard.master_first().filter(|it| it.serves);
            write::array(out, 2 + nodes.clone().count());
            range.iter().for_each(|slot| write::integer(out, (*slot).into()));
            for node in nodes {
                write::array(out, 4);
                write::bulk(out, node.address.0.as_bytes());
                write::integer(out, node.address.1);
                write::bulk(out, node.name.as_bytes());
                write::map(out, 0);
            }
        }
    }

    pub(in crate::gateway::server) fn shards(&self, out: &mut Vec<u8>) {
        write::array(out, self.0.len());
        for shard in self.0.values() {
            write::map(out, 2);
            write::bulk(out, b"slots");
            write::array(out, 2 * shard.ranges.len());
            shard.ranges.iter().flatten().for_each(|slot| write::integer(out, (*slot).into()));
            write::bulk(out, b"nodes");
            write::array(out, shard.nodes.len());
            for node @ &Node { address: (host, port), .. } in shard.master_first() {
                write::map(out, 7);
                fields(out, [("id", &*node.name)]);
                write::bulk(out, b"port");
                write::integer(out, port);
                fields(
                    out,
                    [
                        ("ip", host),
                        ("endpoint", host),
                        ("role", if node.is_master { "master" } else { "replica" }),
                    ],
                );
                write::bulk(out, b"replication-offset");
                number(out, node.offset);
                fields(out, [("health", if node.is_online { "online" } else { "fail" })]);
            }
        }
    }

    pub(in crate::gateway::server) fn nodes(&self) -> String {
        self.0.values().flat_map(|shard| shard.nodes.iter().map(|it| shard.line(it) + "\n")).collect()
    }

    pub(in crate::gateway::server) fn replicas(&self, of: &[u8], out: &mut Vec<u8>) {
        match self
            .0
            .values()
            .find_map(|shard| Some((shard, shard.nodes.iter().find(|it| it.name.as_bytes() == of)?)))
        {
            None => write::error_bytes(out, &[b"ERR Unknown node ", of]),
            Some((shard, node)) if node.is_master => write::request(
                out,
                &shard.master_first().skip(1).map(|it| shard.line(it)).collect::<Vec<_>>(),
            ),
            Some(_) => write::error(out, "ERR The specified node is not a master"),
        }
    }
}
