//! `quorate status`: shows the state of each node.
//!
//! The command reads INFO from the given nodes and from all members that they know. It prints a table or JSON,
//! followed by warnings and advice.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::io;
use std::time::{Duration, Instant};

use lexopt::{Arg, Parser};
use quorate::raft::OLDEST_SERVED;

use super::connect_flags::{ConnectFlags, print_help};
use super::{Failure, NOT_DONE, say};
use crate::flags::{LOCAL_NODES, Usage};
use crate::os::json::quoted;
use crate::os::stderr::timestamp;
use crate::tools::blocking_client::{BlockingConnection, Connector};
use crate::tools::crawl::Crawl;
use crate::tools::node_info::NodeInfo;
use crate::tools::server_error::ServerError;

const COMMAND: &str = "status";

const HELP: &str = "\
usage: quorate status [--connect HOST:PORT,…] [--timeout-ms N] [--json]

Shows the state of each node: those given and all members that they know. Lines below the table say
why writes are refused and what else is wrong, with the elections and stalls of the last minute.

  --connect LIST    client addresses of one or more nodes (127.0.0.1:7101)
  --timeout-ms N    how long to wait for each node (1000)
  --json            print one JSON object per line for each node, with all details

Exit codes: 0 a leader is known; 2 a flag is invalid; 3 no node answers, none knows a leader, or the
nodes belong to several clusters.
";

/// The columns of the table, each as its heading and the name of its INFO field.
const COLUMNS: &[(&str, &str)] = &[
    ("node", "node_id"),
    ("phase", "phase"),
    ("member", "membership"),
    ("role", "raft_role"),
    ("term", "term"),
    ("leader", "leader_id"),
    ("first", "first_index"),
    ("last", "last_index"),
    ("commit", "commit_index"),
    ("applied", "applied_index"),
    ("lag", LAG),
    ("snapshots", "snapshots_saved"),
    ("digest", "digest"),
    ("build", BUILD),
    ("version", VERSION),
];

/// A column that is computed here rather than read from INFO: the number of entries in the leader's log that
/// the node has not applied.
const LAG: &str = "lag";

/// The column for a node's release and commit. Release 0.1.0 reports no commit.
const BUILD: &str = "build";

/// The INFO field with the cluster version that a node's log has been upgraded to. Release 0.1.0 supports only
/// version 1 and omits the field.
const VERSION: &str = "cluster_version";

/// The field that holds the connection error of an unreachable node whose state was reported by another node.
const ERROR: &str = "error";

/// The maximum age, in milliseconds, of the elections and stalls that are shown.
const RECENT: u64 = 60_000;

/// The number of leading digits of a state digest that the table shows.
const DIGEST_DIGITS: usize = 8;

struct Options {
    target: ConnectFlags,
    json: bool,
}

type Answer = (String, io::Result<NodeInfo>);

pub(crate) fn run(parser: Parser) -> Result<(), Failure> {
    let Some(options) = parse(parser)? else {
        print_help(HELP);
        return Ok(());
    };
    let answers = ask_all(&options.target.credentials.connector()?, &options.target);
    for line in if options.json { json(&answers) } else { table(&answers) } {
        say(line);
    }
    let nodes =
        answers.iter().filter_map(|(address, answer)| Some((address.as_str(), answer.as_ref().ok()?)));
    // Stop here if the nodes belong to several clusters. The advice below assumes a single cluster, and
    // following it could damage either of the two.
    if let Some(text) = super::clusters::describe_split(nodes) {
        return Err(Failure::not_done(text));
    }
    if let Some(hint) = upgrade(&answers).filter(|_| !options.json) {
        say(hint);
    }
    let infos: Vec<&NodeInfo> = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()).collect();
    if !options.json {
        findings(&infos).iter().for_each(|line| say(super::printable(line)));
    }
    if let Some(info) = infos.iter().find(|it| !options.json && it.text("shard_group").is_some()) {
        let groups: BTreeSet<_> = infos.iter().filter_map(|it| it.text("shard_group")).collect();
        let groups = Vec::from_iter(groups).join(" and group ");
        say(format_args!("\nThese nodes are group {groups}; --group N shows another one."));
        // Print a failure of the shard overview without failing: the exit code describes only this group.
        if let Err(failure) = super::shard::show(&options.target, &info.groups()) {
            say(failure.into_parts().1);
        }
    }
    let is_unlimited = |info: &&NodeInfo| info.leads() && info.number("data_limit") == Some(0);
    if !options.json && infos.iter().any(is_unlimited) {
        super::complain(super::named(&format!("warning: {}", crate::settings::NO_MAXMEMORY)));
    }
    let refuses = |(_, answer): &Answer| {
        answer.as_ref().is_err_and(|why| ServerError::within(why).is_some_and(ServerError::is_denial))
    };
    if infos.is_empty() && answers.iter().any(refuses) {
        return Err(Failure::not_done(
            "the nodes refuse this client: check the flags for TLS, --user, and QUORATE_PASSWORD or --password-file",
        ));
    }
    leaderless(&infos).map_or(Ok(()), |text| Err(Failure::Failed { code: NOT_DONE, text }))
}

/// Returns the lines printed below the table: why writes are refused, warnings, recent incidents and
/// unreachable nodes. The first three come from the node with the most recent view, preferably the leader.
fn findings(infos: &[&NodeInfo]) -> Vec<String> {
    let rank = |info: &&&NodeInfo| {
        (info.text(ERROR).is_none(), info.leader().is_some(), info.number("term"), info.leads())
    };
    let Some(info) = infos.iter().max_by_key(rank) else { return Vec::new() };
    let refusal = info.text("writes_refused").map(|why| format!("writes are refused: {why}"));
    let all = |name: &'static str| (0..).map_while(move |n| info.text(&format!("{name}{n}")));
    let incidents = all("incident").filter_map(|line| {
        let (at, text) = line.split_once(' ').filter(|(at, _)| Some(*at) != info.text("first_leader_at"))?;
        let at = at.parse().ok().filter(|at| crate::os::clock::unix_ms().abs_diff(*at) < RECENT)?;
        Some(format!("{} {text}", timestamp(at)))
    });
    let relayed = infos.iter().filter_map(|it| {
        let (id, error) = (it.text("node_id")?, it.text(ERROR)?);
        Some(format!("node {id} is shown as the others see it, because its address fails from here: {error}"))
    });
    refusal
        .into_iter()
        .chain(all("warning").map(|text| format!("warning: {text}")))
        .chain(incidents)
        .chain(relayed)
        .collect()
}

/// Explains why there is no leader and what the operator can do. Returns `None` if any node knows a leader.
fn leaderless(infos: &[&NodeInfo]) -> Option<String> {
    if infos.is_empty() {
        return Some("no node answers; is --connect right, and does the cluster run?".into());
    }
    if infos.iter().any(|info| info.leader().is_some()) {
        return None;
    }
    let ids = |infos: &[&NodeInfo]| -> String {
        infos.iter().filter_map(|info| info.text("node_id")).collect::<Vec<_>>().join(", ")
    };
    let loading: Vec<_> = infos.iter().copied().filter(|it| it.text("phase") == Some("recovering")).collect();
    if !loading.is_empty() {
        return Some(format!("no node knows a leader: wait until node {} has read its disk", ids(&loading)));
    }
    let waiting: Vec<_> = infos.iter().copied().filter(|it| it.text("repairing_node").is_some()).collect();
    if !waiting.is_empty() {
        return Some(format!(
            "the data of node {} is lost, and only a leader can replace it. A leader needs a majority that \
             has the data, so start any member that is down. If most voters have lost their data, stop \
             all nodes, delete nothing, and give all their directories to 'quorate recover'",
            ids(&waiting)
        ));
    }
    let has_data = |info: &&NodeInfo| info.cluster().is_some();
    if let Some(why) = infos.iter().copied().filter(has_data).find_map(|info| info.text("waits")) {
        return Some(format!("a node does not serve: {}", super::printable(why)));
    }
    let (formed, empty): (Vec<&NodeInfo>, Vec<&NodeInfo>) = infos.iter().copied().partition(has_data);
    let members = formed.iter().filter_map(|info| info.number("members")).max().unwrap_or(0);
    if !formed.is_empty() && 2 * empty.len() as u64 >= members && !empty.is_empty() {
        return Some(format!(
            "node {} has the cluster's data, but the directory of node {} is empty. Only a majority \
             that has the data can elect a leader. Start the others with their old directories, or \
             create a new cluster from what is left: quorate recover --help",
            ids(&formed),
            ids(&empty)
        ));
    }
    if infos.iter().any(|info| info.text("phase") == Some("forming")) {
        let absent =
            infos.iter().filter_map(|info| info.text("absent_members")).find(|absent| !absent.is_empty());
        let waits = absent
            .map_or_else(String::new, |absent| format!(", and waits for node {}", absent.replace(',', ", ")));
        return Some(format!(
            "the cluster does not exist yet{waits}: its first start needs every node of --cluster, \
             with the same list, and beyond loopback 'quorate init'. If it has existed, do not run that: look for \
             the nodes' volumes"
        ));
    }
    Some("no node knows a leader: more than half of the voters must be running".into())
}

/// Returns a hint if `quorate upgrade` can enable a newer cluster version, or if a node with an old build
/// prevents that. Returns `None` if any node is unreachable or forming.
fn upgrade(answers: &[Answer]) -> Option<String> {
    let infos: Vec<&NodeInfo> = answers
        .iter()
        .map(|(_, answer)| {
            answer.as_ref().ok().filter(|it| it.text(ERROR).is_none() && it.text("phase") != Some("forming"))
        })
        .collect::<Option<_>>()?;
    let number = |info: &NodeInfo, name| info.number(name).unwrap_or(1);
    let current = infos.iter().map(|info| number(info, VERSION)).max()?;
    let can_do = |info: &&&NodeInfo| number(info, "newest_cluster_version");
    let (least, most) = (infos.iter().min_by_key(can_do)?, infos.iter().map(|info| can_do(&info)).max()?);
    if current < OLDEST_SERVED.into() && most > OLDEST_SERVED.into() {
        // A leader of this release upgrades to the floor by itself, and so does any leader of a new cluster.
        let leader = can_do(&infos.iter().find(|it| it.leads())?);
        let is_new = current == 1 && leader >= OLDEST_SERVED.into();
        return (leader <= OLDEST_SERVED.into() && !is_new).then(|| {
            format!(
                "the cluster is at version {current}, where nodes of this release serve nothing; before you restart \
                 another node, bring all to 0.2.0 or later, and run: quorate upgrade"
            )
        });
    }
    if can_do(&least) > current {
        return Some(format!(
            "every node supports version {}; to enable it: quorate upgrade",
            can_do(&least)
        ));
    }
    (most > current).then(|| {
        format!("node {} supports only version {}", least.text("node_id").unwrap_or("?"), can_do(&least))
    })
}

fn parse(mut parser: Parser) -> Result<Option<Options>, Usage> {
    let refused = |error: lexopt::Error| Usage::refused(COMMAND, &error);
    // A single default address is enough, because that node reports the addresses of the other members.
    let target = ConnectFlags::new(&LOCAL_NODES[..1], Duration::from_secs(1), 600_000);
    let mut options = Options { target, json: false };
    while let Some(argument) = parser.next().map_err(refused)? {
        match argument {
            Arg::Long("help") | Arg::Short('h') => return Ok(None),
            Arg::Long(flag) if ConnectFlags::takes(flag) => {
                let flag = flag.to_owned();
                options.target.take(COMMAND, &flag, &mut parser)?;
            }
            Arg::Long("json") => options.json = true,
            other => return Err(refused(other.unexpected())),
        }
    }
    options.target.complete()?;
    Ok(Some(options))
}

/// Reads INFO from the given nodes and from all members that they know. Returns the answers sorted by node id.
fn ask_all(connector: &Connector, target: &ConnectFlags) -> Vec<Answer> {
    let (mut answers, mut witness) = (Vec::<Answer>::new(), None);
    for visit in Crawl::new(connector, &target.connect, target.timeout).with_other_clusters() {
        let answer = match visit.answer {
            Ok((info, connection)) => {
                witness = witness.filter(|_| !info.leads()).or(Some((info.clone(), connection)));
                Ok(info)
            }
            Err(error) => {
                witness.as_mut().zip(visit.id).and_then(|(it, id)| hearsay(it, id, &error)).ok_or(error)
            }
        };
        answers.push((visit.address, answer));
    }
    answers.sort_by_key(|(_, answer)| {
        answer.as_ref().ok().and_then(|info| info.number("node_id")).unwrap_or(u64::MAX)
    });
    answers
}

/// Returns the state of the unreachable node `id` as reported by another node, `witness`.
///
/// `first` is the witness's earlier INFO. This polls for up to 1.2 s until the witness's line about node `id`
/// differs from that in `first`, which shows that the report is fresh. Returns `None` otherwise.
fn hearsay(
    (first, witness): &mut (NodeInfo, BlockingConnection),
    id: u64,
    error: &io::Error,
) -> Option<NodeInfo> {
    let (name, until) = (format!("peer{id}"), Instant::now() + Duration::from_millis(1200));
    loop {
        let info = NodeInfo::ask(witness, until).ok()?;
        let fields = info.text(&name)?;
        if Some(fields) != first.text(&name) {
            return Some(NodeInfo::parse(&format!(
                "{ERROR}:{error}\n{}",
                fields.replace(',', "\n").replace('=', ":")
            )));
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn table(answers: &[Answer]) -> Vec<String> {
    let mut rows: Vec<Vec<String>> = vec![vec!["address".into()]];
    rows[0].extend(COLUMNS.iter().map(|(head, _)| (*head).to_owned()));
    let infos = || answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let last = |of: &NodeInfo| {
        let is_its = |it: &&NodeInfo| of.cluster().is_none() || it.cluster() == of.cluster();
        let leader =
            infos().filter(is_its).filter(|info| info.leads()).max_by_key(|info| info.number("term"));
        leader.and_then(|info| info.number("last_index"))
    };
    for (address, answer) in answers {
        let mut row = vec![address.clone()];
        match answer {
            Ok(info) => row.extend(COLUMNS.iter().map(|(_, name)| cell(info, name, last(info)))),
            Err(error) => row.push(format!("unreachable: {error}")),
        }
        rows.push(row);
    }
    let width = |column: usize| {
        let cells = rows.iter().filter(|row| row.len() > 2).filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let widths: Vec<_> = (0..=COLUMNS.len()).map(width).collect();
    let line = |row: &Vec<String>| {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}"));
        super::printable(cells.collect::<Vec<_>>().join("  ").trim_end())
    };
    rows.iter().map(line).collect()
}

fn cell(info: &NodeInfo, name: &str, last: Option<u64>) -> String {
    let value = info.text(name).unwrap_or("-");
    match name {
        LAG => {
            let lag =
                last.zip(info.number("applied_index")).map(|(last, applied)| last.saturating_sub(applied));
            lag.map_or_else(|| "-".into(), |lag| lag.to_string())
        }
        "digest" => value.get(..DIGEST_DIGITS).unwrap_or(value).to_owned(),
        "leader_id" if value == "0" => "-".into(),
        BUILD => {
            let release = info.text("build_release").unwrap_or("-");
            info.text("build_commit").map_or_else(|| release.into(), |commit| format!("{release}+{commit}"))
        }
        VERSION => info.number(VERSION).unwrap_or(1).to_string(),
        _ => value.to_owned(),
    }
}

fn json(answers: &[Answer]) -> Vec<String> {
    let object = |(address, answer): &Answer| {
        let mut text = format!("{{\"address\":{}", quoted(address));
        // Writing to a String cannot fail.
        let _ = match answer {
            Ok(info) => info.iter().try_for_each(|(name, value)| {
                let number = value.parse::<u64>().is_ok_and(|n| n.to_string() == value);
                let value = if number { value.to_owned() } else { quoted(value) };
                write!(text, ",{}:{value}", quoted(name))
            }),
            Err(error) => write!(text, ",\"error\":{}", quoted(&error.to_string())),
        };
        text + "}"
    };
    answers.iter().map(object).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_does_not_report_a_recovering_node_as_empty() {
        let running = NodeInfo::parse("node_id:1\ncluster_id:0c\nphase:running\nmembers:2\n");
        let loading = NodeInfo::parse("node_id:2\ncluster_id:00\nphase:recovering\n");
        let said = leaderless(&[&running, &loading]).unwrap();
        assert_eq!(said, "no node knows a leader: wait until node 2 has read its disk");
    }

    #[test]
    fn status_asks_for_the_upgrade_to_the_floor_only_if_the_leader_will_not_make_it() {
        let (older, previous, this) = (OLDEST_SERVED - 1, OLDEST_SERVED, OLDEST_SERVED + 1);
        for (current, leader, asks) in [
            (older, previous, true),
            (older, older, true),
            (1, 1, true),
            (older, this, false),
            (1, this, false),
            (1, previous, false),
        ] {
            let answers = [("leader", leader), ("follower", this)].map(|(role, newest)| {
                let info =
                    format!("raft_role:{role}\ncluster_version:{current}\nnewest_cluster_version:{newest}\n");
                (String::new(), Ok(NodeInfo::parse(&info)))
            });
            assert_eq!(
                upgrade(&answers).map(|it| it.contains("serve nothing")),
                asks.then_some(true),
                "{current} {leader}"
            );
        }
    }

    #[test]
    fn status_explains_why_there_is_no_leader() {
        let info = |text: &str| NodeInfo::parse(text);
        let said = |infos: &[NodeInfo]| leaderless(&infos.iter().collect::<Vec<_>>()).unwrap_or_default();
        let led = info("node_id:1\r\nleader_id:2\r\n");
        assert_eq!(said(&[led]), "");
        let forming =
            info("node_id:1\r\ncluster_id:00\r\nphase:forming\r\nabsent_members:2,3\r\nmembers:3\r\n");
        assert!(said(&[forming]).starts_with("the cluster does not exist yet, and waits for node 2, 3: "));
        // Regression test: after the loss of two of three disks, the message wrongly said that the cluster
        // "does not exist yet".
        let left = info("node_id:1\r\ncluster_id:0c\r\nphase:running\r\nmembers:3\r\n");
        let wiped =
            |id: u64| info(&format!("node_id:{id}\r\ncluster_id:00\r\nphase:forming\r\nmembers:3\r\n"));
        let text = said(&[left.clone(), wiped(2), wiped(3)]);
        assert!(
            text.starts_with("node 1 has the cluster's data, but the directory of node 2, 3 is empty"),
            "{text}"
        );
        assert!(text.contains("quorate recover"), "{text}");
        assert!(said(&[left]).starts_with("no node knows a leader"));
    }

    #[test]
    fn status_prints_a_row_for_an_unreachable_node() {
        let answers =
            vec![("127.0.0.1:1".to_owned(), Err(io::Error::from(io::ErrorKind::ConnectionRefused)))];
        let lines = table(&answers);
        assert_eq!(lines.len(), 2);
        assert!(lines[1].contains("unreachable: connection refused"), "{lines:?}");
        assert_eq!(json(&answers), ["{\"address\":\"127.0.0.1:1\",\"error\":\"connection refused\"}"]);
    }
}
