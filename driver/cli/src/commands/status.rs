//! The subcommands that only ask: `status`, `health` and `member list`.

use std::collections::BTreeSet;

use lexopt::Parser;
use quorate_core::remote::Report;
use serde::Serialize;

use super::Program;
use super::doors::{Absence, Doors, Node, refuse_several_clusters};
use super::others::Other;
use super::show::{table, tell};
use crate::arguments::Arguments;
use crate::flags::Usage;
use crate::shell::{Failure, printable};

const STATUS_HELP: &str = "\
usage: quorate status [FLAGS]

Shows each node of --connect and then the other members, why each is not ready, and its warnings. LEVEL
is the feature level of the cluster, and BUILD the highest level that the node's build has. PANICS counts
the panics of commands at the node since its start; see 'quorate log --voided'. MIGRATION is the highest
version that its database had run a moment ago.

Exit codes: 0 a leader is known; 2 a flag is invalid; 3 no node answers, no node knows a leader, or the
nodes belong to several clusters.
";

const HEALTH_HELP: &str = "\
usage: quorate health [--can-stop] [FLAGS]

Tests whether a node of --connect is ready for calls. Of several nodes, one that is ready is enough.

  --can-stop               test whether the cluster keeps its majority without the one node of --connect
                           Ask this before you stop each node in a rolling restart

Exit codes: 0 yes; 2 a flag is invalid; 3 no, for the printed reason.
";

/// What `--json` prints for each door.
#[derive(Serialize)]
struct Entry<'a> {
    door: &'a str,
    node: Option<&'a Report>,
    #[serde(skip_serializing_if = "Option::is_none")]
    migration: Option<&'a str>,
    error: Option<&'a str>,
}

fn entries<'a>(addresses: &'a [String], nodes: &'a [Result<Node, Absence>]) -> Vec<Entry<'a>> {
    let entry = |(door, node): (&'a String, &'a Result<Node, Absence>)| Entry {
        door,
        node: node.as_ref().ok().map(|it| &it.report),
        migration: node.as_ref().ok().and_then(|it| it.migration.as_deref()),
        error: node.as_ref().err().map(|it| it.text.as_str()),
    };
    addresses.iter().zip(nodes).map(entry).collect()
}

fn row(cells: &[&dyn ToString]) -> Vec<String> {
    cells.iter().map(|it| it.to_string()).collect()
}

/// Returns a line for each warning of the node.
fn warnings(report: &Report) -> String {
    report.warnings.iter().map(|it| format!("node {} warns: {}\n", report.id, printable(it))).collect()
}

pub(super) fn status(parser: Parser, own: &Program) -> Result<(), Failure> {
    let (doors, arguments) = Doors::parse("status", STATUS_HELP, (parser, own), &[])?;
    arguments.exactly([])?;
    let (mut addresses, mut nodes, mut others) = (doors.addresses.clone(), doors.survey(), doors.others());
    others.learn(&nodes);
    let mut notes = String::new();
    for Other { id, address, node } in others.survey(&nodes) {
        // Behind a balancer no listed door answers, which is no fault of the cluster.
        if let Err(absence) = &node {
            notes += &format!("node {id} was not reached at {address}: {}\n", printable(&absence.text));
        } else {
            addresses.push(address);
            nodes.push(node);
        }
    }
    let entries = entries(&addresses, &nodes);
    let mut rows =
        vec![row(&[&"DOOR", &"NODE", &"ROLE", &"TERM", &"APPLIED", &"LEVEL", &"BUILD", &"PANICS", &"READY"])];
    let has_migrations = entries.iter().any(|it| it.migration.is_some());
    for Entry { door, node, error, .. } in &entries {
        let Some(it) = node else {
            rows.push(row(&[door, &printable(error.unwrap_or_default())]));
            continue;
        };
        let ready = it.not_ready.as_ref().map_or("yes".into(), |why| format!("no: {}", printable(why)));
        rows.push(row(&[
            door,
            &it.id,
            &it.role,
            &it.term,
            &it.applied,
            &it.version.1,
            &it.build.1,
            &it.panics,
            &ready,
        ]));
        notes += &warnings(it);
    }
    let migrations = entries.iter().map(|it| it.migration.unwrap_or("none"));
    for (row, cell) in rows.iter_mut().zip(["MIGRATION"].into_iter().chain(migrations)) {
        // The row of a door without an answer has only its reason.
        if has_migrations && row.len() > 2 {
            row.insert(row.len() - 1, cell.into());
        }
    }
    let name = |it: &Report| printable(&format!("cluster {}", it.cluster)) + "\n";
    let clusters = BTreeSet::from_iter(entries.iter().filter_map(|it| it.node).map(name));
    tell(&arguments, &entries, &format!("{}\n{}{notes}", table(&rows), String::from_iter(clusters)));
    refuse_several_clusters(&nodes)?;
    match Vec::from_iter(nodes.iter().flatten()) {
        answered if answered.is_empty() => Err(Failure::not_done("no node has given its status")),
        answered if answered.iter().all(|it| it.report.leader.is_none()) => {
            Err(Failure::not_done("no node knows a leader"))
        }
        _ => Ok(()),
    }
}

pub(super) fn health(parser: Parser, own: &Program) -> Result<(), Failure> {
    let (doors, arguments) = Doors::parse("health", HEALTH_HELP, (parser, own), &["can-stop"])?;
    arguments.exactly([])?;
    let asks_to_stop = arguments.flag("can-stop").is_some();
    if asks_to_stop && arguments.flag("group").is_some() {
        return Err(Usage::flag("can-stop", "concerns a whole host, so leave out --group").into());
    } else if asks_to_stop && doors.addresses.len() > 1 {
        return Err(Usage::flag("can-stop", "concerns one node, so give --connect only its door").into());
    }
    let nodes = doors.survey();
    let entries = entries(&doors.addresses, &nodes);
    let (yes, no) =
        if asks_to_stop { ("can stop", "must keep running") } else { ("is ready", "is not ready") };
    let (mut text, mut is_well) = (String::new(), false);
    for Entry { door, node, error, .. } in &entries {
        let Some(report) = node else {
            text += &format!("{door}: {}\n", printable(error.unwrap_or_default()));
            continue;
        };
        let objection = if asks_to_stop { &report.needed } else { &report.not_ready };
        is_well |= objection.is_none();
        let verdict = objection.as_ref().map_or(yes.into(), |why| format!("{no}: {}", printable(why)));
        text += &format!("node {} {verdict}\n{}", report.id, warnings(report));
    }
    tell(&arguments, &entries, &text);
    refuse_several_clusters(&nodes)?;
    if is_well { Ok(()) } else { Err(Failure::not_done("")) }
}

pub(super) fn list_members(doors: &Doors, arguments: &Arguments) -> Result<(), Failure> {
    let report = doors.choose(|it| Ok((it.leader == Some(it.id), it.applied)))?.report;
    let mut rows = vec![row(&[&"NODE", &"ADDRESS", &"ROLE", &format!("CONNECTED TO NODE {}", report.id)])];
    for member in &report.members {
        let role = if report.leader == Some(member.id) {
            "leader"
        } else if member.is_voter {
            "voter"
        } else if report.cluster_id.is_some() {
            "learner"
        } else {
            "listed"
        };
        rows.push(row(&[
            &member.id,
            &member.address,
            &role,
            &if member.is_connected { "yes" } else { "no" },
        ]));
    }
    tell(arguments, &report.members, &table(&rows));
    Ok(())
}
