//! The subcommands that only hosts of groups have: `group` and `drain`.

use std::collections::BTreeMap;

use lexopt::Parser;
use quorate_core::groups::{GroupStatus, Overview, door_name};
use quorate_core::raft::NodeId;
use quorate_core::remote::{HostOrder, Order};

use super::changes::{confirm, give, knows_leader, node_id};
use super::doors::{Doors, Node, decode};
use super::show::{table, tell};
use super::{Program, unusable};
use crate::arguments::Arguments;
use crate::flags::{self, Usage};
use crate::shell::{Failure, printable};

const GROUP_HELP: &str = "\
usage: quorate group list                                [FLAGS]
       quorate group create NAME --kind KIND [--set N]   [FLAGS]
       quorate group delete NAME --yes                   [FLAGS]

'list' shows the hosts, and each group with the hosts of its members, of which the first should lead.
'create' ends when the group takes calls. 'delete' removes a group or a set with all its data. Both can
be repeated.

  --kind KIND              the name that the program's kinds give to the group's state
  --set N                  create a set of N groups, which share keys by their hash
  --yes                    confirm that the data is lost

Exit codes: 0 done; 2 a flag is invalid; 3 not done; 4 not finished yet, so repeat the command.
";

const DRAIN_HELP: &str = "\
usage: quorate drain ID [--undo] [FLAGS]

Moves all members away from host ID, which may be down, and waits until it has none. The host still takes
calls. Three other hosts must have room for the members. A restart needs no drain, and 'quorate member
remove ID' drains the host by itself. The command can be repeated.

  --undo                   let the host have members again

Exit codes: 0 done; 2 a flag is invalid; 3 not done; 4 not finished yet, so repeat the command.
";

/// The hosts that answer, and the groups that they know.
pub(super) struct Hosts {
    doors: Doors,
    cluster: String,
    addresses: BTreeMap<NodeId, String>,
    pub(super) groups: Vec<GroupStatus>,
}

impl Hosts {
    pub(super) fn survey(doors: &Doors) -> Result<Self, Failure> {
        let (overview, node) = overview(doors)?;
        let (nodes, mut others) = (doors.survey(), doors.others());
        others.learn(&nodes);
        let further = others.survey(&nodes).into_iter().map(|it| (it.address, it.node));
        let all = doors.addresses.iter().cloned().zip(nodes).chain(further);
        let addresses = all.filter_map(|(address, node)| Some((node.ok()?.report.id, address))).collect();
        Ok(Self { doors: doors.clone(), cluster: node.report.cluster, addresses, groups: overview.groups })
    }

    pub(super) fn group(&self, name: &str) -> Option<&GroupStatus> {
        self.groups.iter().find(|it| it.name == name)
    }

    /// Returns the doors of the members of the group `name`. If none is known, the given doors relay to them.
    pub(super) fn doors_of(&self, name: &str) -> Doors {
        let hosts =
            self.group(name).into_iter().flat_map(|it| it.members.iter().map(|it| &it.0).chain(&it.leaving));
        let addresses = hosts.filter_map(|it| self.addresses.get(it)).cloned().collect();
        self.doors.of_group(door_name(&self.cluster, name), addresses)
    }
}

/// Returns the overview of the host that has applied most.
fn overview(doors: &Doors) -> Result<(Overview, Node), Failure> {
    let mut node = doors.choose(|it| Ok(it.applied))?;
    Ok((decode(&node.order(&Order::Host(HostOrder::Overview))?).map_err(unusable)?, node))
}

/// Returns a host that can change the groups.
pub(super) fn able_host(doors: &Doors) -> Result<Node, Failure> {
    doors.choose(|it| knows_leader(it).map(|()| it.not_ready.is_none()))
}

pub(super) fn group(parser: Parser, own: &Program) -> Result<(), Failure> {
    let (doors, arguments) =
        Doors::parse_for_hosts("group", GROUP_HELP, (parser, own), &["kind=", "set=", "yes"])?;
    let verb = arguments.operands.first().and_then(|it| it.to_str());
    let (order, done) = match (verb, arguments.operands.get(1..).unwrap_or_default()) {
        (Some("list"), []) => return list(&doors, &arguments),
        (Some("create"), [name]) => {
            let (name, kind) =
                (flags::text("group", name.clone())?, flags::text("kind", arguments.required("kind")?)?);
            let len = arguments.flag("set").map(|it| flags::number("set", it, 1..=4096)).transpose()?;
            let done = format!("{name:?} takes calls");
            (HostOrder::Create { name, kind, len: len.map(|it| it as u32) }, done)
        }
        (Some("delete"), [name]) => {
            confirm(&arguments)?;
            let name = flags::text("group", name.clone())?;
            let done = format!("there is no group {name:?} now");
            (HostOrder::Delete(name), done)
        }
        _ => {
            return Err(
                Usage("group takes a verb and its operands; see 'quorate group --help'".into()).into()
            );
        }
    };
    give(able_host(&doors)?, &Order::Host(order), &arguments, &done, &done)
}

fn list(doors: &Doors, arguments: &Arguments) -> Result<(), Failure> {
    let (overview, node) = overview(doors)?;
    let title = |cells: &[&str]| Vec::from_iter(cells.iter().map(ToString::to_string));
    let mut hosts =
        vec![title(&["HOST", "MEMBERS", "LEADERS", "DRAINED", &format!("HEARD BY HOST {}", node.report.id)])];
    for host in &overview.hosts {
        let [drained, heard] =
            [host.is_drained, host.is_reachable].map(|it| if it { "yes" } else { "no" }.into());
        hosts.push(vec![
            host.id.to_string(),
            host.members.to_string(),
            host.leaders.to_string(),
            drained,
            heard,
        ]);
    }
    let mut groups = vec![title(&["GROUP", "KIND", "LEVEL", "STAGE", "HOSTS"])];
    for group in &overview.groups {
        let members = Vec::from_iter(group.members.iter().map(|it| it.0.to_string())).join(",");
        let [name, kind, stage] = [&group.name, &group.kind, &group.stage].map(|it| printable(it));
        groups.push(vec![name, kind, group.level.to_string(), stage, members]);
    }
    tell(arguments, &overview, &format!("{}\n{}", table(&hosts), table(&groups)));
    Ok(())
}

pub(super) fn drain(parser: Parser, own: &Program) -> Result<(), Failure> {
    let (doors, arguments) = Doors::parse_for_hosts("drain", DRAIN_HELP, (parser, own), &["undo"])?;
    let id = node_id(&arguments.exactly(["the ID of a host"])?[0])?;
    let (order, done) = match arguments.flag("undo") {
        Some(_) => (HostOrder::Undrain(id), format!("host {id} may have members")),
        None => (HostOrder::Drain(id), format!("host {id} has no members")),
    };
    give(able_host(&doors)?, &Order::Host(order), &arguments, &done, &done)
}
