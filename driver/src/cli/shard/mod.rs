//! `quorate shard`: makes groups of clusters, shows them, and takes restored ones back.

mod create;
mod repair;
mod site;

use std::time::Duration;

use lexopt::Parser;

pub(super) use self::create::create;
use super::arguments::Arguments;
use super::connect_flags::{ConnectFlags, print_help};
use super::{Failure, printable, say};
use crate::address;
use crate::flags::{LOCAL_NODES, Usage};
use crate::tools::crawl::Crawl;
use crate::tools::node_info::{GroupInfo, NodeInfo};

const HELP: &str = "\
usage: quorate shard create ADDRESS… [--yes] [FLAGS]
       quorate shard status [--connect HOST:PORT,…] [FLAGS]
       quorate shard repair ADDRESS… [--accept-loss] [FLAGS]

'create' makes running, empty clusters the groups 0, 1, … of one Redis Cluster, with equal shares of
the slots. It takes a client address of each, and gives all the users, functions and settings of the
first. 'status' shows each group. 'repair' takes an address of each group that was restored or
recovered, and lets it serve again. Both can be repeated.

  --yes           let a single cluster with data become a group; it then has the rules of Redis Cluster
  --accept-loss   let an empty cluster take the slots of a group that is lost; name a living one too
  --connect LIST  client addresses of one or more nodes (127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103)
  --timeout-ms N  when to give up (15000)

Exit codes: 0 done, or all groups serve; 2 a flag or a cluster cannot be used, and nothing was changed;
3 not all was done, or a group does not serve.
";

pub(super) fn run(mut parser: Parser) -> Result<(), Failure> {
    let (command, flags): (_, &[_]) = match parser.value().unwrap_or_default().to_str() {
        Some("create") => ("shard create", &["yes"]),
        Some("repair") => ("shard repair", &["accept-loss"]),
        Some("status") => ("shard status", &[]),
        Some("--help" | "-h") => {
            print_help(HELP);
            return Ok(());
        }
        _ => {
            return Err(
                Usage("shard takes create, status or repair; see 'quorate shard --help'".into()).into()
            );
        }
    };
    let mut target = ConnectFlags::new(&LOCAL_NODES, Duration::from_secs(15), 600_000);
    let Some(arguments) = Arguments::parse(command, parser, flags, Some(&mut target))? else {
        print_help(HELP);
        return Ok(());
    };
    let named = arguments
        .operands
        .iter()
        .map(|it| address::connect("connect", &it.to_string_lossy()).map(|it| target.at(it)));
    let (named, consents) =
        (named.collect::<Result<Vec<_>, _>>()?, flags.iter().any(|it| arguments.flag(it).is_some()));
    match (command, named.first()) {
        ("shard status", given) => match &given.unwrap_or(&target).groups()?[..] {
            [] => Err(Failure::not_done(
                "no node of a sharded cluster answers there; 'quorate status' shows what does",
            )),
            groups => show(&target, groups),
        },
        (_, None) => Err(Usage(format!("{command} takes a client address of each cluster")).into()),
        ("shard create", _) => create(&named, consents),
        _ => repair::repair(&named, consents),
    }
}

/// Prints a line for each group, and their warnings. Fails unless each has a leader and takes writes.
pub(super) fn show(target: &ConnectFlags, groups: &[GroupInfo]) -> Result<(), Failure> {
    let (connector, mut warnings, mut failed) = (target.credentials.connector()?, Vec::new(), Vec::new());
    let line = |[group, slots, leader, nodes, keys, bytes, version]: [&str; 7]| {
        say(printable(
            format!("{group:5}  {slots:11}  {leader:24}  {nodes:5}  {keys:>10}  {bytes:>12}  {version}")
                .trim_end(),
        ));
    };
    line(["group", "slots", "leader", "nodes", "keys", "bytes", "version"]);
    for GroupInfo { id, slots, nodes } in groups {
        let mut answers = Crawl::new(&connector, nodes, site::GREETING)
            .filter_map(|it| Some((it.address, it.answer.ok()?.0)));
        let (leader, info) =
            answers.find(|(_, info)| info.leads()).unwrap_or(("none".into(), NodeInfo::default()));
        let of = |name| info.text(name).unwrap_or("-");
        let up = format!("{}/{}", of("connected_members"), nodes.len());
        line([
            &id.to_string(),
            slots,
            &leader,
            &up,
            of("shard_keys"),
            of("data_bytes"),
            of("cluster_version"),
        ]);
        let refusal = if info.leads() { info.text("writes_refused") } else { Some("no leader answers") };
        failed.extend(refusal.map(|why| format!("group {id}: {why}")));
        for text in (0..).map_while(|n| info.text(&format!("warning{n}"))) {
            if warnings.iter().all(|(_, known)| known != text) {
                warnings.push((id, text.to_owned()));
            }
        }
    }
    warnings.iter().for_each(|(id, text)| say(printable(&format!("warning of group {id}: {text}"))));
    if failed.is_empty() { Ok(()) } else { Err(Failure::not_done(printable(&failed.join("; ")))) }
}
