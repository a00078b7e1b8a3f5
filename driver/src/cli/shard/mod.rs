//! `quorate shard`: makes groups of clusters, moves slots between them, and shows them.

mod create;
mod groups;
mod members;
mod moving;
mod site;
mod trial;

use std::time::Duration;

use lexopt::Parser;

pub(super) use self::create::create;
use super::arguments::Arguments;
use super::connect_flags::{ConnectFlags, print_help};
use super::{Failure, printable, say};
use crate::address;
use crate::flags::{self, LOCAL_NODES, Usage};
use crate::tools::crawl::Crawl;
use crate::tools::node_info::{GroupInfo, NodeInfo};
use quorate::shard::{GroupId, Slots};

const HELP: &str = "\
usage: quorate shard create ADDRESS… [--yes | --dry-run [--seconds N]] [FLAGS]
       quorate shard add ADDRESS [FLAGS]
       quorate shard balance [--dry-run] [--long-pause] [FLAGS]
       quorate shard move FIRST[-LAST] --to GROUP [--dry-run] [--long-pause] [FLAGS]
       quorate shard move --cancel [FLAGS]
       quorate shard remove GROUP [--dry-run] [--long-pause] [FLAGS]
       quorate shard repair [ADDRESS…] [--accept-loss] [FLAGS]
       quorate shard status [--brief] [FLAGS]

  create   makes running, empty clusters the groups 0, 1, … of one Redis Cluster, with equal shares of
           the slots, and the users, functions and settings of the first. A single one may have data
  add      makes an empty cluster one more group, without slots
  balance  moves slots until all groups have about the same number of bytes
  move     moves these slots, or drops the plans
  remove   moves all slots of a group to the others, and forgets it
  repair   lets restored or recovered groups serve again, and ends all moves. Name each such group
  status   shows each group

An ADDRESS is that of any node of a cluster, for clients. Each command can be repeated. A plan goes on
without the command.

  --dry-run       only show the plan; for 'create', what would break among the data and the commands
  --seconds N     for how long that watches the commands (10)
  --yes           let a single cluster with data become a group; it then has the rules of Redis Cluster
  --long-pause    also move slots above 8 MiB, whose clients wait meanwhile
  --accept-loss   give up groups that are stopped for good, and serve their slots without their keys
  --brief         for scripts: only the number, a node and the slots of each group, and nothing for a
                  cluster without shards. The exit code is 3 while slots move
  --connect LIST  client addresses of one or more nodes (127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103)
  --timeout-ms N  when to give up on a group, or on watching a stuck move (15000)

Exit codes: 0 done, or all groups serve; 2 a flag or a cluster cannot be used, and nothing was changed;
3 not all was done, a group does not serve, or the dry run of 'create' has found an obstacle.
";

/// Each with its flags.
const COMMANDS: [(&str, &[&str]); 7] = [
    ("shard create", &["yes", "dry-run", "seconds="]),
    ("shard add", &[]),
    ("shard balance", &["dry-run", "long-pause"]),
    ("shard move", &["to=", "cancel", "dry-run", "long-pause"]),
    ("shard remove", &["dry-run", "long-pause"]),
    ("shard repair", &["accept-loss"]),
    ("shard status", &["brief"]),
];

pub(super) fn run(mut parser: Parser) -> Result<(), Failure> {
    let name = parser.value().unwrap_or_default().to_string_lossy().into_owned();
    let mut target = ConnectFlags::new(&LOCAL_NODES, Duration::from_secs(15), 600_000);
    let arguments = match COMMANDS.iter().find(|it| it.0.strip_prefix("shard ") == Some(&name)) {
        Some((command, flags)) => Arguments::parse(command, parser, flags, Some(&mut target))?,
        None if name == "--help" || name == "-h" => None,
        None => return Err(Usage(
            "shard takes create, add, balance, move, remove, repair or status; see 'quorate shard --help'"
                .into(),
        )
        .into()),
    };
    let Some(arguments) = arguments else {
        print_help(HELP);
        return Ok(());
    };
    let has = |flag| arguments.flag(flag).is_some();
    let terms = moving::Terms { is_dry_run: has("dry-run"), takes_long_pauses: has("long-pause") };
    let operands: Vec<_> = arguments.operands.iter().map(|it| it.to_string_lossy()).collect();
    let named = || match &operands[..] {
        [] => Ok(vec![target.clone()]),
        all => all.iter().map(|it| address::connect("connect", it).map(|it| target.at(it))).collect(),
    };
    match (&*name, &operands[..]) {
        ("create", [_]) if terms.is_dry_run => {
            let seconds =
                arguments.flag("seconds").map_or(Ok(10), |it| flags::number("seconds", it, 1..=86_400))?;
            create::dry_run(&named()?[0], Duration::from_secs(seconds))
        }
        ("create", [_, ..]) if !terms.is_dry_run && !has("seconds") => create(&named()?, has("yes")),
        ("add", [_]) => members::add(&target, &named()?[0]),
        ("balance", []) => moving::balance(&target, terms),
        ("move", []) if has("cancel") && !terms.is_dry_run => moving::cancel(&target),
        ("move", [range]) if !has("cancel") => moving::move_slots(
            &target,
            slots(range)?,
            group(&arguments.required("to")?.to_string_lossy())?,
            terms,
        ),
        ("remove", [number]) => members::remove(&target, group(number)?, terms),
        ("repair", _) => members::repair(&named()?, has("accept-loss")),
        ("status", [] | [_]) if has("brief") => list(&named()?[0]),
        ("status", [] | [_]) => match &named()?[0].groups()?[..] {
            [] => Err(Failure::not_done(
                "no node of a sharded cluster answers there; 'quorate status' shows what does",
            )),
            groups => show(&target, groups),
        },
        _ => {
            let forms = HELP
                .lines()
                .filter_map(|it| it.get(7..))
                .filter(|it| it.starts_with(&format!("quorate shard {name} ")));
            Err(Usage(format!("usage: {}", forms.collect::<Vec<_>>().join(", or "))).into())
        }
    }
}

fn slots(text: &str) -> Result<Slots, Usage> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let slots = first.parse().ok().zip(last.parse().ok()).map(|(first, last)| Slots(first, last));
    slots
        .filter(|it| it.is_valid())
        .ok_or_else(|| Usage(format!("{text:?} is no slot or range within 0-16383")))
}

fn group(text: &str) -> Result<GroupId, Usage> {
    text.parse().map_err(|_| Usage(format!("{text:?} is no number of a group; see 'quorate shard status'")))
}

/// Each group speaks for itself, through its leader.
fn list(target: &ConnectFlags) -> Result<(), Failure> {
    let (connector, mut is_moving) = (target.credentials.connector()?, false);
    let leader = |nodes: &[String]| {
        let mut all = Crawl::new(&connector, nodes, site::GREETING).filter_map(|it| Some(it.answer.ok()?.0));
        all.find(NodeInfo::leads).ok_or_else(|| {
            Failure::not_done(printable(&format!(
                "no leader answers at {}; 'quorate status' shows why",
                nodes.join(",")
            )))
        })
    };
    for group in leader(&target.connect)?.groups() {
        let info = leader(&group.nodes)?;
        let own = info
            .groups()
            .into_iter()
            .find(|it| it.id == group.id && info.number("shard_group") == Some(it.id));
        let own =
            own.ok_or_else(|| Failure::not_done(format!("group {} is not at its addresses", group.id)))?;
        is_moving |= info.number("shard_moving") == Some(1);
        say(printable(
            format!("{} {} {}", own.id, own.nodes.iter().min().map_or("", |it| it), own.slots).trim_end(),
        ));
    }
    if is_moving { Err(Failure::not_done("slots are moving")) } else { Ok(()) }
}

/// Prints a line for each group, and their warnings. Fails unless each takes writes, and no move is stuck.
pub(super) fn show(target: &ConnectFlags, groups: &[GroupInfo]) -> Result<(), Failure> {
    let (connector, mut warnings, mut failed) = (target.credentials.connector()?, Vec::new(), Vec::new());
    let width = groups.iter().map(|it| it.slots.len()).max().unwrap_or(0).clamp(11, 48);
    let line = |[group, slots, leader, nodes, keys, bytes, version]: [&str; 7]| {
        say(printable(
            format!("{group:5}  {slots:width$}  {leader:24}  {nodes:5}  {keys:>10}  {bytes:>12}  {version}")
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
        let refusal = refusal.or((of("shard_stuck") == "1").then_some("its move is stuck"));
        if let Some(planned @ 1..) = info.number("shard_slots_planned") {
            say(format_args!("       {planned} slots have yet to leave"));
        }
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
