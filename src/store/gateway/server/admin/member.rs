//! The commands MEMBER, TRANSFER and UPGRADE, which change the cluster's members, its leader and its version.
//!
//! ```text
//! MEMBER LIST                            returns a map for each node: id, role, peer, client, disk,
//!                                        and priority unless it is the default of 1
//! MEMBER ADD id peer client [DISK disk]  :index   adds a learner. DISK defaults to the id that the node announced
//! MEMBER PROMOTE id [FORCE]              :index   turns a learner that has caught up into a voter
//! MEMBER DEMOTE id                       :index   turns a voter into a learner
//! MEMBER REMOVE id [FORCE]               :index   removes a node
//! MEMBER MOVE id peer client             :index   changes the addresses of a node
//! MEMBER PRIORITY id priority            +OK      sets a node's priority for leadership; any node accepts this
//! MEMBER LEAVE                           :index   leaves a joint configuration that does not end automatically
//! TRANSFER [id]                          +OK      transfers leadership to node `id`, or to the most suitable node
//! UPGRADE                                :version upgrades the cluster to the highest version all members support
//! ```
//!
//! Only the leader makes these changes. Other nodes reply with an error that names the leader. The reply is
//! sent when the change is committed, although a membership change takes effect before that. FORCE allows a
//! change that may never commit.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::command::{self, CommandError, Group, describe};
use crate::gateway::Context;
use crate::gateway::connection::{Connection, Edit, Kind, NodeRequest, Response, Step};
use crate::gateway::reply::{Reply, fields, number};
use crate::gateway::server::{
    ADMIN, Answer, Handler, ServerCommand, answer, container, help, rest, unsigned,
};
use crate::node::Status;
use crate::raft::{Change, DEFAULT_PRIORITY, DiskId, Member, MemberChange, NodeId, Priority, Version};
use crate::redis::resp::write;
use crate::replica::Request;

#[rustfmt::skip]
pub(in crate::gateway::server) const MEMBER: ServerCommand = container("member", Group::Server, "0.1.0", "The members of the cluster.", &[
    spec("member|add", -5, add, "id:int peer client [DISK disk] [FORCE]",
        "Add a node as a learner, which receives the log but does not vote."),
    spec("member|demote", -3, |_, arguments, _| change(arguments, "member|demote", MemberChange::Demote),
        "id:int [FORCE]", "Turn a voter into a learner."),
    spec("member|leave", -2, leave, "", "End a joint configuration that does not end by itself."),
    spec("member|list", 2, |_, _, step| answer(Reply::of(|out| list(step.context, out))),
        "", "Return the members, and the nodes that wait to be added.").routine(),
    spec("member|move", -5, readdress, "id:int peer client [FORCE]", "Change the addresses of a node."),
    spec("member|priority", 4, prioritize, "id:int priority:int",
        "Set a node's priority to become the leader, from 0 to 255. The default is 1."),
    spec("member|promote", -3, |_, arguments, _| change(arguments, "member|promote", MemberChange::Promote),
        "id:int [FORCE]", "Turn a learner that has caught up into a voter."),
    spec("member|remove", -3, |_, arguments, _| change(arguments, "member|remove", MemberChange::Remove),
        "id:int [FORCE]", "Remove a node."),
    command::help("member|help").with_flags(ADMIN).runs(help).routine(),
]);

pub(in crate::gateway::server) const TRANSFER: ServerCommand =
    describe("transfer", -1, ADMIN, "[id:int]", "Hands leadership over to another node.")
        .since(Group::Server, "0.1.0")
        .runs(transfer)
        .not_in_multi();

pub(in crate::gateway::server) const UPGRADE: ServerCommand =
    describe("upgrade", 1, ADMIN, "", "Upgrades the cluster to the newest version that all members support.")
        .since(Group::Server, "0.1.1")
        .runs(|_, _, _| request(Request::Raise(Version::new(u16::MAX, Version::MAX_MACHINE))))
        .not_in_multi();

const fn spec(
    name: &'static str,
    arity: i32,
    handler: Handler,
    syntax: &'static str,
    summary: &'static str,
) -> ServerCommand {
    describe(name, arity, ADMIN, syntax, summary).runs(handler).not_in_multi()
}

/// The size in bytes that a membership request counts toward memory limits. It covers two addresses and some
/// overhead.
const BYTES: usize = 1024;

fn request(request: Request) -> Answer {
    Ok(Response::Request(NodeRequest::new(Kind::Write, request, BYTES)))
}

fn transfer(_: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    match rest(arguments, 1) {
        [] => request(Request::Transfer(None)),
        [id] => request(Request::Transfer(Some(id_of(id)?))),
        _ => Err(CommandError::Arity("transfer").into()),
    }
}

/// Returns the arguments of a subcommand without a trailing FORCE, and whether FORCE was present.
fn without_force(arguments: &[Bytes]) -> (&[Bytes], bool) {
    match rest(arguments, 2) {
        [others @ .., last] if last.eq_ignore_ascii_case(b"force") => (others, true),
        all => (all, false),
    }
}

fn reconfigure(change: MemberChange, force: bool) -> Answer {
    request(Request::Reconfigure(Change { force, ..Change::one(change) }))
}

/// Handles MEMBER PROMOTE, DEMOTE and REMOVE, which take a node id and an optional FORCE.
fn change(arguments: &[Bytes], name: &'static str, change: fn(NodeId) -> MemberChange) -> Answer {
    let ([id], force) = without_force(arguments) else { return Err(CommandError::Arity(name).into()) };
    reconfigure(change(id_of(id)?), force)
}

fn add(_: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let ([id, peer, client, disk @ ..], force) = without_force(arguments) else {
        return Err(CommandError::Arity("member|add").into());
    };
    let id = id_of(id)?;
    let disk = match disk {
        [] => announced_disk(id, step.context.node)?,
        [arg, disk] if arg.eq_ignore_ascii_case(b"disk") => disk_of(disk)?,
        _ => return Err(CommandError::Syntax.into()),
    };
    let member = Member { disk, peer_address: address_of(peer)?, client_address: address_of(client)? };
    reconfigure(MemberChange::AddLearner { id, member }, force)
}

fn readdress(_: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    let ([id, peer, client], force) = without_force(arguments) else {
        return Err(CommandError::Arity("member|move").into());
    };
    let (id, peer_address, client_address) = (id_of(id)?, address_of(peer)?, address_of(client)?);
    reconfigure(MemberChange::Readdress { id, peer_address, client_address }, force)
}

fn prioritize(_: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let [id, priority] = rest(arguments, 2) else {
        return Err(CommandError::Arity("member|priority").into());
    };
    let (id, priority) = (id_of(id)?, unsigned(priority).ok().and_then(|it| Priority::try_from(it).ok()));
    let priority = priority.ok_or_else(|| Reply::error("ERR a priority is a number from 0 to 255"))?;
    // Setting the default priority is allowed even for a node that is not a member, so that the stored priority
    // of a removed member can be cleared.
    if priority != DEFAULT_PRIORITY && !step.context.node.members.contains_key(&id) {
        return Err(Reply::error(&format!("ERR node {id} is not a member; nothing was done")));
    }
    let edits = alloc::vec![Edit::Priority(id, priority)];
    Ok(Response::Request(Edit::request(edits, step.context.process)?))
}

fn leave(_: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    match without_force(arguments) {
        ([], _) => request(Request::Reconfigure(Change::leave())),
        _ => Err(CommandError::Arity("member|leave").into()),
    }
}

/// Returns the disk id that node `id` announced when it connected to this node. The error is `TRYAGAIN`,
/// because a node that has just started may connect a moment later.
fn announced_disk(id: NodeId, node: &Status) -> Result<DiskId, Reply> {
    node.roster.applicants.get(&id).copied().ok_or_else(|| {
        let text = format!(
            "TRYAGAIN node {id} has not said hello to this node: start it with this cluster's name and the \
             members' addresses; nothing was done"
        );
        Reply::error(&text)
    })
}

/// Writes the reply to MEMBER LIST.
fn list(context: &Context<'_>, out: &mut Vec<u8>) {
    let (roster, priorities) = (&context.node.roster, context.process.access.catalog().priorities());
    let priority = |id| priorities.get(&id).copied().unwrap_or(DEFAULT_PRIORITY);
    write::array(out, roster.configuration.members.len() + roster.applicants.len());
    for (&id, member) in &roster.configuration.members {
        let Member { disk, peer_address, client_address } = member;
        entry(out, id, roster.configuration.role(id), [peer_address, client_address], *disk, priority(id));
    }
    for (&id, &disk) in &roster.applicants {
        entry(out, id, "applicant", ["", ""], disk, priority(id));
    }
}

fn entry(
    out: &mut Vec<u8>,
    id: NodeId,
    role: &str,
    [peer, client]: [&str; 2],
    disk: DiskId,
    priority: Priority,
) {
    let is_set = priority != DEFAULT_PRIORITY;
    write::map(out, 5 + usize::from(is_set));
    write::bulk(out, b"id");
    number(out, id.0);
    let disk = format!("{disk}");
    fields(out, [("role", role), ("peer", peer), ("client", client), ("disk", &disk)]);
    if is_set {
        write::bulk(out, b"priority");
        number(out, priority.into());
    }
}

fn id_of(argument: &[u8]) -> Result<NodeId, Reply> {
    let id = unsigned(argument).ok().filter(|id| *id != 0);
    id.map(NodeId).ok_or_else(|| Reply::error("ERR a node's id is a number from 1"))
}

fn disk_of(argument: &[u8]) -> Result<DiskId, Reply> {
    let text = core::str::from_utf8(argument).ok().filter(|text| !text.starts_with('+'));
    let disk = text.and_then(|text| u128::from_str_radix(text, 16).ok());
    disk.map(DiskId).ok_or_else(|| Reply::error("ERR a disk's name is up to 32 hexadecimal digits"))
}

/// Parses a `HOST:PORT` address. Separator characters are rejected, because they would split the address into
/// several fields or lines in CLUSTER NODES and INFO.
fn address_of(argument: &[u8]) -> Result<String, Reply> {
    let text = core::str::from_utf8(argument)
        .ok()
        .filter(|text| text.contains(':') && !text.contains(crate::address::is_separator));
    text.map(String::from).ok_or_else(|| {
        Reply::error("ERR an address is HOST:PORT, without spaces, control characters, ',' or '@'")
    })
}
