//! The subcommands that change a cluster with one order: `init`, `member`, `transfer`, `upgrade`, `align`,
//! `align-time` and `skip`.

use std::collections::BTreeMap;
use std::ffi::OsStr;

use lexopt::Parser;
use quorate_core::raft::{NodeId, Version};
use quorate_core::remote::{Order, Report};
use quorate_core::typed::decode;

use super::Program;
use super::doors::{Doors, Node};
use super::show::{progress, tell};
use crate::arguments::Arguments;
use crate::flags::{self, Usage};
use crate::shell::{Failure, printable};

const INIT_HELP: &str = "\
usage: quorate init [FLAGS]

Founds a new cluster. Start all its nodes with empty directories, and run this once, at any of them. It
changes nothing if the cluster exists. Nodes whose addresses are all on loopback do not need it.

Never run it at each start, or to cure a cluster that has had data: if the volumes are only missing, the
nodes would serve an empty cluster.

Exit codes: 0 the cluster exists now; 2 a flag is invalid; 3 nothing was founded; 4 the founding may have
begun, so repeat this command.
";

const MEMBER_HELP: &str = "\
usage: quorate member list               [FLAGS]
       quorate member add ID=HOST:PORT   [FLAGS]
       quorate member promote ID         [FLAGS]
       quorate member demote ID          [FLAGS]
       quorate member remove ID          [FLAGS]
       quorate member move ID=HOST:PORT  [FLAGS]
       quorate member priority ID N      [FLAGS]

Changes the members of a running cluster, one node at a time. Each command can be repeated: if the
members are as it asks, it says so and exits with 0. HOST:PORT is a node's address for the other nodes.

A new node needs none of them: it joins and gets its vote by itself if its peers are the members and
itself. To replace a machine, start the new one with the same id and an empty directory. Or give it a new
id, wait until it is ready, and remove the old id.

'add' is for an id that was removed. The node then receives the log, but has no vote. 'promote' waits
until it has caught up, and gives it a vote. A removed node stops once it learns of its removal.

'priority' says how much a node is wanted as the leader, from 0 to 255; the default is 1. It is
written even if the node has that priority.

Exit codes: 0 done; 2 a flag is invalid; 3 not done; 4 it is unknown whether it was done.
";

const TRANSFER_HELP: &str = "\
usage: quorate transfer [ID] [FLAGS]

Transfers leadership to node ID, or to the most suitable node. Writes wait for some milliseconds.
A node whose state is doubted must be reached at its own door, and hands the leadership back after seconds.

Exit codes: 0 done; 2 a flag is invalid; 3 not done; 4 it is unknown whether it was done.
";

const UPGRADE_HELP: &str = "\
usage: quorate upgrade --yes [FLAGS]

Enables the commands and the formats of a new build. Run it when all nodes have that build and it works
well. Earlier builds then refuse the cluster and its directories, and this cannot be undone. 'quorate
status' shows what each node supports. With a database, the command succeeds only once every member has
applied the upgrade. The command can be repeated. It fails if the nodes that it reaches have an older
build than this program, or than another member.

  --yes                    confirm that this cannot be undone

Exit codes: 0 done; 2 a flag is invalid; 3 not done; 4 it is unknown whether it was done.
";

const ALIGN_HELP: &str = "\
usage: quorate align ID --yes [FLAGS]

Replaces the state of every other member by that of node ID, after the nodes have warned that their states
differ. Whatever only the other states have is lost, so first save each with 'quorate backup --stale'.
Node ID becomes the leader. If the command cannot find its door, give that in --connect.
All members must run, with one build.

  --yes                    confirm that the other states are lost

Exit codes: 0 done; 2 a flag is invalid; 3 not done; 4 it is unknown whether it was done.
";

const ALIGN_TIME_HELP: &str = "\
usage: quorate align-time --yes [FLAGS]

Sets the cluster's time back to that of the voters' clocks, after health has warned that it is ahead. First
make sure that the clocks are right. The times that the state has stored stay as they are, so an earlier
deadline comes later by the difference. The command can be repeated.

  --yes                    confirm that the time goes back

Exit codes: 0 done; 2 a flag is invalid; 3 not done; 4 it is unknown whether it was done.
";

const SKIP_HELP: &str = "\
usage: quorate skip INDEX --yes [FLAGS]

Takes back the command at INDEX of the log, which has panicked and stops all writes. 'quorate health' names
the index if this is needed.

A leader does this by itself, unless an earlier leader has ended before it knew the result. If the command
has succeeded there, that leader may have acknowledged it and the few commands after it, and they are lost.
So skip it only if that leader had the build that panics now. If you have just changed the build, start the
earlier one instead.

  --yes                    confirm that the command has never succeeded

Exit codes: 0 done; 2 a flag is invalid; 3 not done; 4 it is unknown whether it was done.
";

pub(super) fn node_id(text: &OsStr) -> Result<NodeId, Usage> {
    let id = text.to_str().and_then(|it| it.parse().ok()).filter(|it| *it > 0);
    id.map(NodeId)
        .ok_or_else(|| Usage(format!("'{}' is no id of a node, which is a number from 1 on", text.display())))
}

fn node_with_address(text: &OsStr) -> Result<(NodeId, String), Usage> {
    let parts = text.to_str().and_then(|it| it.split_once('='));
    let (id, address) = parts.ok_or_else(|| Usage(format!("'{}' is not ID=HOST:PORT", text.display())))?;
    flags::reachable("", address).map_err(|Usage(why)| Usage(why.trim_start_matches("--: ").into()))?;
    Ok((node_id(id.as_ref())?, address.into()))
}

pub(super) fn confirm(arguments: &Arguments) -> Result<(), Usage> {
    let missing = || Usage("nothing was done, because this cannot be undone; confirm it with --yes".into());
    arguments.flag("yes").map(drop).ok_or_else(missing)
}

/// Fails for a node that could not pass an order on to a leader.
pub(super) fn knows_leader(report: &Report) -> Result<(), String> {
    report
        .leader
        .map(drop)
        .ok_or_else(|| report.not_ready.clone().unwrap_or_else(|| "it knows no leader".into()))
}

/// Gives `order` to `node`, and prints `done`, or `needless` if the cluster was already as the order asks.
pub(super) fn give(
    mut node: Node,
    order: &Order,
    arguments: &Arguments,
    done: &str,
    needless: &str,
) -> Result<(), Failure> {
    let waiting = progress("waiting for the cluster", "");
    let has_changed = decode(&node.order(order)?).unwrap_or(true);
    drop(waiting);
    let text = if has_changed { done.into() } else { format!("{needless}, and nothing was changed") };
    tell(arguments, &BTreeMap::from([("changed", has_changed)]), &text);
    Ok(())
}

pub(super) fn init(parser: Parser, own: &Program) -> Result<(), Failure> {
    let (doors, arguments) = Doors::parse("init", INIT_HELP, (parser, own), &[])?;
    arguments.exactly([])?;
    let node = doors.choose(|it| Ok(it.cluster_id.is_some()))?;
    give(node, &Order::Found, &arguments, "founded the cluster", "the cluster exists")
}

pub(super) fn member(parser: Parser, own: &Program) -> Result<(), Failure> {
    let (doors, arguments) = Doors::parse("member", MEMBER_HELP, (parser, own), &[])?;
    let verb = arguments.operands.first().and_then(|it| it.to_str());
    let (id, order, [done, needless]) = match (verb, arguments.operands.get(1..).unwrap_or_default()) {
        (Some("list"), []) => return super::status::list_members(&doors, &arguments),
        (Some("add"), [node]) => {
            let (id, address) = node_with_address(node)?;
            (
                id,
                Order::Add(id, address),
                ["is a member, and has no vote until you promote it", "is a member already"],
            )
        }
        (Some("move"), [node]) => {
            let (id, address) = node_with_address(node)?;
            (id, Order::Move(id, address), ["has its new address", "has this address already"])
        }
        (Some("promote"), [id]) => {
            (node_id(id)?, Order::Promote(node_id(id)?), ["has a vote", "has a vote already"])
        }
        (Some("demote"), [id]) => {
            (node_id(id)?, Order::Demote(node_id(id)?), ["has given up its vote", "has no vote"])
        }
        (Some("remove"), [id]) => (node_id(id)?, Order::Remove(node_id(id)?), ["is removed", "is no member"]),
        (Some("priority"), [id, priority]) => {
            let priority = priority.to_str().and_then(|it| it.parse().ok());
            let priority = priority.ok_or_else(|| Usage("a priority is a number from 0 to 255".into()))?;
            (node_id(id)?, Order::Priority(node_id(id)?, priority), ["has this priority"; 2])
        }
        _ => {
            return Err(
                Usage("member takes a verb and its operands; see 'quorate member --help'".into()).into()
            );
        }
    };
    // A node that removes itself may stop before it answers.
    let node = doors.choose_widely(
        |it| knows_leader(it).map(|()| (it.id != id, it.not_ready.is_none())),
        |(is_other, _)| *is_other || !matches!(order, Order::Remove(_)),
    )?;
    match (&order, node.report.members.iter().find(|it| it.id == id)) {
        (Order::Priority(..), None) => {
            return Err(Failure::not_done(format!("not done: node {id} is no member")));
        }
        (Order::Add(_, address), Some(member)) if *address != member.address => {
            return Err(Failure::not_done(format!(
                "not done: node {id} is a member at {}; 'quorate member move' changes its address",
                printable(&member.address)
            )));
        }
        _ => {}
    }
    give(node, &order, &arguments, &format!("node {id} {done}"), &format!("node {id} {needless}"))
}

pub(super) fn transfer(parser: Parser, own: &Program) -> Result<(), Failure> {
    let (doors, arguments) = Doors::parse("transfer", TRANSFER_HELP, (parser, own), &[])?;
    let to =
        if arguments.operands.is_empty() { None } else { Some(node_id(&arguments.exactly(["one ID"])?[0])?) };
    // A doubted node takes the leadership only if it gets the order itself.
    let node = doors.choose_widely(
        |it| knows_leader(it).map(|()| (Some(it.id) == to, it.not_ready.is_none())),
        |(is_target, _)| *is_target || to.is_none(),
    )?;
    let done = to.map_or("another node leads".into(), |id| format!("node {id} leads"));
    give(node, &Order::Transfer(to), &arguments, &done, &done)
}

/// `build` is what this program supports.
pub(super) fn upgrade(parser: Parser, own: &Program, build: Version) -> Result<(), Failure> {
    let (doors, arguments) = Doors::parse("upgrade", UPGRADE_HELP, (parser, own), &["yes"])?;
    arguments.exactly([])?;
    confirm(&arguments)?;
    // A node asks for the version of its own build, so one with an older build would find nothing to do.
    let node =
        doors.choose_widely(|it| knows_leader(it).map(|()| (it.build, it.not_ready.is_none())), |_| false)?;
    let (version, level) = node.report.build;
    if !Version::new(version, level).covers(&build) {
        return Err(Failure::not_done(format!(
            "not done: this program supports version {build}, but node {} supports only version {}, and no node with a \
             newer build has answered; start all nodes with this build first, or run this command with theirs",
            node.report.id,
            Version::new(version, level)
        )));
    }
    let done = if own.has_groups && arguments.flag("group").is_none() {
        "all groups have the version and the feature levels of the hosts' build".into()
    } else {
        format!("the cluster has version {version} and feature level {level}")
    };
    give(node, &Order::Upgrade, &arguments, &done, &format!("{done} already"))
}

pub(super) fn align_time(parser: Parser, own: &Program) -> Result<(), Failure> {
    let (doors, arguments) = Doors::parse("align-time", ALIGN_TIME_HELP, (parser, own), &["yes"])?;
    arguments.exactly([])?;
    confirm(&arguments)?;
    let node = doors.choose(|it| knows_leader(it).map(|()| it.not_ready.is_none()))?;
    let done = "the cluster's time is that of its clocks";
    give(node, &Order::AlignTime, &arguments, done, done)
}

pub(super) fn align(parser: Parser, own: &Program) -> Result<(), Failure> {
    let (doors, arguments) = Doors::parse("align", ALIGN_HELP, (parser, own), &["yes"])?;
    let id = node_id(&arguments.exactly(["the ID of the node whose state counts"])?[0])?;
    confirm(&arguments)?;
    let mut node =
        doors.choose(|it| if it.id == id { Ok(()) } else { Err(format!("it is node {}", it.id)) })?;
    node.order(&Order::Transfer(Some(id)))?;
    let done = format!("all members have the state of node {id}");
    give(node, &Order::Align, &arguments, &done, &done)
}

pub(super) fn skip(parser: Parser, own: &Program) -> Result<(), Failure> {
    let (doors, arguments) = Doors::parse("skip", SKIP_HELP, (parser, own), &["yes"])?;
    let [text] = arguments.exactly(["the INDEX that 'health' names"])?;
    let index = text.to_str().and_then(|it| it.parse().ok());
    let index = index.ok_or_else(|| Usage(format!("'{}' is no index of the log", text.display())))?;
    confirm(&arguments)?;
    let node = doors.choose(|it| match it.leader {
        Some(leader) if leader == it.id => Ok(()),
        Some(leader) => Err(format!("node {leader} leads")),
        None => Err("it knows no leader".into()),
    })?;
    let done = format!("the command at index {index} is skipped");
    give(node, &Order::Skip(index), &arguments, &done, &done)
}
