//! The SENTINEL and ROLE commands. Every node also acts as a Redis Sentinel, so that Sentinel clients find the
//! Raft leader and follow it after a failover.
//!
//! The reported master is the same node that [CLUSTER](super::cluster) shows as the master. A client that ends
//! up at a follower is still served.
//!
//! Each node announces a new leader on the channel `+switch-master`, under the names in `sentinel-names` and
//! under a limited number of other names that clients have asked for. The other nodes learn such a name
//! within a second. A user with the permission `&+switch-master` may subscribe to all channels of a Sentinel,
//! also by the pattern `*`, and receives messages from no other channel.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use alloc::{format, vec};
use core::fmt::Write;

use bytes::Bytes;

use super::cluster::{is_online, master, name, offset, serves};
use crate::address::split_address;
use crate::command::{self, Categories, CommandInfo, Group, describe};
use crate::gateway::connection::{Connection, Context, Step};
use crate::gateway::process::{Process, SWITCH_MASTER};
use crate::gateway::reply::{Reply, fields, number};
use crate::gateway::server::{
    Answer, NO_SCRIPT, ServerCommand, admin::config, answer, argument, container, help,
};
use crate::gateway::topology::{leader, leads};
use crate::node::Status;
use crate::raft::NodeId;
use crate::redis::pubsub::{Message, Scope, Topic};
use crate::redis::resp::write;

#[rustfmt::skip]
pub(in crate::gateway::server) const SENTINEL: ServerCommand = container("sentinel", Group::Cluster, "2.8.4", "Finds the leader.", &[
    spec("sentinel|ckquorum", 3, "Fail unless this node knows a leader.").runs(check_quorum),
    spec("sentinel|get-master-addr-by-name", 3, "Return the leader's host and port.").runs(master_address),
    spec("sentinel|master", 3, "Describe the leader.").runs(one_master),
    spec("sentinel|masters", 2, "Describe the leader under each of its names.").runs(masters),
    spec("sentinel|myid", 2, "Return the node id.")
        .runs(|_, _, step| answer(Reply::bulk(name(step.context.node.id).as_bytes()))),
    spec("sentinel|replicas", 3, "Describe the followers.").runs(replicas),
    spec("sentinel|sentinels", 3, "Describe the other nodes.").runs(sentinels),
    spec("sentinel|slaves", 3, "The older name of REPLICAS.").runs(replicas),
    command::help("sentinel|help").runs(help),
]).unreserved();

pub(in crate::gateway::server) const ROLE: ServerCommand =
    describe("role", 1, &["noscript", "loading", "stale", "fast"], "", "Returns whether this node leads.")
        .since(Group::Server, "2.8.12")
        .also_in(Categories::ADMIN.and(Categories::DANGEROUS))
        .runs(role)
        .unreserved();

/// Creates the spec of a SENTINEL subcommand. Unlike in Redis, these subcommands are not in the ACL category
/// `@admin`, because ordinary applications need them.
const fn spec(name: &'static str, arity: i32, summary: &'static str) -> CommandInfo {
    describe(name, arity, NO_SCRIPT, if arity == 3 { "master-name" } else { "" }, summary)
        .also_in(Categories::CONNECTION)
}

/// Returns whether the command or subcommand `name` is available on the node's Sentinel port.
pub(in crate::gateway) fn is_of_sentinel(name: &str) -> bool {
    const ALL: &str = "auth hello info ping quit role psubscribe punsubscribe subscribe unsubscribe client \
        client|capa client|getname client|id client|info client|setinfo client|setname";
    matches!(name.split('|').next(), Some("sentinel" | "command")) || ALL.split(' ').any(|it| it == name)
}

/// Writes the `sentinel` section of INFO.
pub(in crate::gateway::server) fn summarize(to: &mut String, context: &Context<'_>) -> core::fmt::Result {
    let (node, names) = (context.node, || context.process.master_names());
    write!(to, "sentinel_masters:{}\r\nsentinel_tilt:0\r\n", names().count())?;
    let (status, at) = (
        if leader(node).is_some() { "ok" } else { "odown" },
        address(node, master(node).unwrap_or(node.id)).join(":"),
    );
    let (slaves, all) = (shown_replicas(context), node.members.len());
    names().enumerate().try_for_each(|(n, name)| {
        write!(to, "master{n}:name={name},status={status},address={at},slaves={slaves},sentinels={all}\r\n")
    })
}

/// Returns the number of replicas to report to Sentinel clients. In standalone mode it is 0, because every node
/// then claims to be a master, and a client would reject it as a replica.
fn shown_replicas(context: &Context<'_>) -> usize {
    if context.process.guards.options.is_standalone {
        0
    } else {
        context.node.members.len().saturating_sub(1)
    }
}

impl Process {
    /// Returns the Sentinel master names that this node's clients have asked for. The node shares them with its
    /// peers in its [health report](crate::node::Event::Vitals).
    pub fn asked_master_names(&self) -> Vec<String> {
        self.node.asked_names.here()
    }

    /// Accepts `name` as a name for the cluster's only master, and remembers it, because the client will wait
    /// for failover announcements under that name. Returns an error if the name is invalid or too many names
    /// are already remembered.
    fn answers_for(&self, name: &[u8]) -> Result<(), Reply> {
        let is_announced = |name| self.master_names().any(|it| it == name) || self.node.asked_names.add(name);
        let error = "ERR No such master with that name: use one of sentinel-names, or add it there";
        str::from_utf8(name).is_ok_and(is_announced).then_some(()).ok_or_else(|| Reply::error(error))
    }

    fn master_names(&self) -> impl Iterator<Item = &str> {
        config::find(&self.settings, b"sentinel-names").map_or("mymaster", |(_, names)| names).split(',')
    }

    /// Returns the `+switch-master` messages with which a Sentinel announces a new master, one for each master
    /// name. Pass them to [`Event::Announce`](crate::node::Event::Announce).
    pub fn switch_master(&self, node: &Status, old: NodeId, new: NodeId) -> Vec<Message> {
        let addresses = [address(node, old), address(node, new)].concat().join(" ");
        let channel = Topic::new(Scope::Channel, SWITCH_MASTER);
        let mut names = self.node.asked_names.all();
        names.extend(self.master_names().map(String::from));
        names
            .iter()
            .map(|name| Message { channel: channel.clone(), payload: format!("{name} {addresses}").into() })
            .collect()
    }
}

/// Returns the host and the port of the client address of the member `id`.
fn address(node: &Status, id: NodeId) -> [String; 2] {
    let (host, port) = split_address(node.members.get(&id).map_or("?", |it| &it.client));
    [host.into(), port.to_string()]
}

type Description = Vec<(&'static str, String)>;

/// Returns the fields that Sentinel replies have in common for masters, replicas and Sentinels.
fn instance(node: &Status, id: NodeId, title: String, kind: &str, is_up: bool) -> Description {
    let ([host, port], trouble) = (address(node, id), if is_up { "" } else { "s_down,disconnected," });
    vec![
        ("name", title),
        ("ip", host),
        ("port", port),
        ("runid", name(id)),
        ("flags", format!("{trouble}{kind}")),
    ]
}

fn describe_master(context: &Context<'_>, title: &str) -> Option<Description> {
    let node = context.node;
    let (mut all, others) =
        (instance(node, master(node)?, title.into(), "master", true), node.members.len().saturating_sub(1));
    all.extend([
        ("role-reported", "master".into()),
        ("config-epoch", node.raft.as_ref()?.term.to_string()),
        ("num-slaves", shown_replicas(context).to_string()),
        ("num-other-sentinels", others.to_string()),
        ("quorum", (node.members.len() / 2 + 1).to_string()),
    ]);
    Some(all)
}

fn write_description(out: &mut Vec<u8>, all: &Description) {
    write::map(out, all.len());
    fields(out, all.iter().map(|(name, value)| (*name, value.as_str())));
}

fn list(all: impl Iterator<Item = Description>) -> Answer {
    let all: Vec<_> = all.collect();
    answer(Reply::of(|out| {
        write::array(out, all.len());
        all.iter().for_each(|one| write_description(out, one));
    }))
}

fn master_address(_: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    step.context.process.answers_for(argument(arguments, 2))?;
    let node = step.context.node;
    answer(Reply::list(address(node, known_master(step)?)))
}

/// Returns the node to report as the master. If this node has no reliable answer, returns an error, which makes
/// the client ask its next Sentinel.
fn known_master(step: &Step<'_>) -> Result<NodeId, Reply> {
    let node = step.context.node;
    let Process { stranded, cut_off, draining, .. } = step.context.process;
    let is_in_majority = 2 * node.connected.len() > node.members.len() && !(stranded | cut_off | draining);
    let master = master(node)
        .filter(|id| node.members.contains_key(id) && (is_in_majority || leader(node) == Some(*id)));
    master.ok_or_else(|| Reply::error("IDONTKNOW this node knows no leader: ask another"))
}

fn one_master(_: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    step.context.process.answers_for(argument(arguments, 2))?;
    known_master(step)?;
    let master = describe_master(step.context, &String::from_utf8_lossy(argument(arguments, 2)));
    answer(Reply::of(|out| write_description(out, &master.unwrap_or_default())))
}

fn masters(_: &mut Connection, _: &[Bytes], step: &mut Step<'_>) -> Answer {
    let names = step.context.process.master_names().filter(|_| known_master(step).is_ok());
    list(names.filter_map(|title| describe_master(step.context, title)))
}

fn replicas(_: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    step.context.process.answers_for(argument(arguments, 2))?;
    let (node, master) = (step.context.node, known_master(step)?);
    list(node.members.keys().filter(|id| **id != master).take(shown_replicas(step.context)).map(|&id| {
        let [host, port] = address(node, master);
        let mut all = instance(node, id, address(node, id).join(":"), "slave", serves(node, id));
        all.extend([
            ("role-reported", "slave".into()),
            ("master-link-status", if is_online(node, id) { "ok" } else { "err" }.into()),
            ("master-host", host),
            ("master-port", port),
            ("slave-repl-offset", offset(node, id).to_string()),
        ]);
        all
    }))
}

/// Handles SENTINEL SENTINELS, which lists the other nodes. A client on the Sentinel port gets the Sentinel
/// ports that those nodes have reported, and nodes without such a port are omitted.
fn sentinels(connection: &mut Connection, _: &[Bytes], step: &mut Step<'_>) -> Answer {
    let (node, vitals) = (step.context.node, &step.context.process.reports.vitals);
    list(node.members.keys().filter(|id| **id != node.id).filter_map(|&id| {
        let mut all = instance(node, id, name(id), "sentinel", is_online(node, id));
        if connection.modes.is_sentinel {
            let port = vitals.get(&id)?.second_port?;
            all.iter_mut().find(|(field, _)| *field == "port")?.1 = port.to_string();
        }
        Some(all)
    }))
}

fn check_quorum(_: &mut Connection, _: &[Bytes], step: &mut Step<'_>) -> Answer {
    let usable = step.context.node.connected.len();
    answer(match leader(step.context.node) {
        Some(_) => Reply::of(|out| write::simple(out, &format!("OK {usable} usable Sentinels"))),
        None => Reply::error(&format!("NOQUORUM {usable} usable Sentinels, and no leader")),
    })
}

fn role(connection: &mut Connection, _: &[Bytes], step: &mut Step<'_>) -> Answer {
    if !connection.modes.is_sentinel && !expects_sentinel(connection, step) {
        return answer(Reply::of(|out| role_of_node(step.context, out)));
    }
    answer(Reply::of(|out| {
        write::array(out, 2);
        write::bulk(out, b"sentinel");
        write::request(out, &step.context.process.master_names().collect::<Vec<_>>());
    }))
}

/// Returns whether ROLE should answer `sentinel` on a connection to the normal client port.
///
/// redis-rs sends the same handshake to a Sentinel and to a master, but requires a different ROLE from each. If
/// a user named `sentinel` exists, the login tells the two kinds of connection apart. Otherwise followers
/// answer `sentinel` to a new redis-rs connection, and so act as its Sentinels.
fn expects_sentinel(connection: &Connection, step: &Step<'_>) -> bool {
    const USER: &[u8] = b"sentinel";
    /// The maximum number of commands in the handshake of redis-rs: a login, SELECT, and two CLIENT SETINFO.
    const GREETING: u64 = 4;
    match step.context.process.access.user(USER) {
        Some(_) => connection.login.name() == USER,
        None => {
            connection.client.library.starts_with(b"redis-rs")
                && connection.commands_answered() <= GREETING
                && !leads(step.context.node)
                && !step.context.process.guards.options.is_standalone
        }
    }
}

fn role_of_node(context: &Context<'_>, out: &mut Vec<u8>) {
    let node = context.node;
    if leads(node) || context.process.guards.options.is_standalone {
        let followers = node
            .members
            .keys()
            .filter(|id| **id != node.id && is_online(node, **id))
            .take(shown_replicas(context));
        write::array(out, 3);
        write::bulk(out, b"master");
        number(out, offset(node, node.id));
        write::array(out, followers.clone().count());
        for &id in followers {
            let [host, port] = address(node, id);
            write::request(out, &[host, port, offset(node, id).to_string()]);
        }
        return;
    }
    let (host, port) =
        split_address(leader(node).and_then(|id| node.members.get(&id)).map_or("", |it| &it.client));
    write::array(out, 5);
    fields(out, [("slave", host)]);
    write::integer(out, port);
    write::bulk(
        out,
        if leader(node).is_some_and(|id| is_online(node, id)) { b"connected" } else { b"connect" },
    );
    number(out, offset(node, node.id));
}
