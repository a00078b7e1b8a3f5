//! `quorate shard`: combines Raft clusters into one Redis Cluster and manages it. Each Raft cluster is a
//! *group* that serves a share of the hash slots.
//!
//! This file parses the command line. The subcommands are in:
//!
//! * `create.rs`: `create`. `trial.rs` has its dry run, which finds the data and commands that sharding would
//!   break.
//! * `members.rs`: `add` and `remove`.
//! * `moving.rs`: `balance` and `move`.
//! * `sync.rs`: `sync`.
//! * `repair.rs`: `repair` and `drop`. `search.rs` finds the groups that take part in a repair.
//! * `status.rs`: `status`.
//!
//! The subcommands share `site.rs`, a connection to one cluster, and `groups.rs`, connections to all groups.

mod create;
mod groups;
mod members;
mod moving;
mod repair;
mod search;
mod site;
mod status;
mod sync;
mod trial;

use std::collections::BTreeSet;
use std::time::Duration;

use lexopt::Parser;

pub(super) use self::create::create;
pub(super) use self::status::show;
use super::Failure;
use super::arguments::Arguments;
use super::connect_flags::{ConnectFlags, print_help};
use crate::address;
use crate::flags::{self, LOCAL_NODES, Usage};
use quorate::shard::{Consent, GroupId, Leads, Slots};

const HELP: &str = "\
usage: quorate shard create ADDRESS… [--yes | --dry-run [--seconds N]] [FLAGS]
       quorate shard add ADDRESS [FLAGS]
       quorate shard balance [--dry-run] [--long-pause] [FLAGS]
       quorate shard move FIRST[-LAST] --to GROUP [--dry-run] [--long-pause] [FLAGS]
       quorate shard move --cancel [FLAGS]
       quorate shard remove GROUP [--yes | --dry-run] [--long-pause] [FLAGS]
       quorate shard sync --from GROUP [--dry-run] [--delete] [FLAGS]
       quorate shard repair [ADDRESS…] [--dry-run] [--accept-loss=GROUPS] [--assume-stopped LIST] [FLAGS]
       quorate shard drop GROUP [--dry-run] [FLAGS]
       quorate shard status [--brief] [FLAGS]

  create   makes running, empty clusters the groups 0, 1, … of one Redis Cluster, with equal shares of
           the slots, and the users, functions and settings of the first. A single one may have data
  add      makes an empty cluster one more group, without slots
  balance  moves slots until all groups have about the same number of bytes
  move     moves these slots, or drops the plans
  remove   moves all slots of a group to the others, and forgets it
  sync     gives all groups the users and the functions of one group
  repair   lets restored or recovered groups serve again, and ends all moves. Name each such group, and
           give another one in --connect. It first shows what each group would lose
  drop     deletes the keys that a group keeps, but does not serve, since a repair
  status   shows each group

An ADDRESS is that of any node of a cluster, for clients. Each command can be repeated. A plan goes on
without the command.

  --dry-run       only show what would be done; for 'create', what would break among data and commands
  --seconds N     for how long that watches the commands (10)
  --yes           let a single cluster with data become a group; it then has the rules of Redis Cluster.
                  For 'remove', let the other groups evict keys without asking at the terminal
  --long-pause    also move slots above 8 MiB, whose clients wait meanwhile
  --delete        also delete the users and the libraries that the group of --from lacks
  --accept-loss=GROUPS
                  agree that these groups, such as 1,2, lose keys: all if they are stopped for good, or
                  those that their backups lack. Without a list, it holds if only one group loses keys
  --assume-stopped LIST
                  whatever answers at these addresses is no node of this cluster
  --brief         for scripts: only the number, a node and the slots of each group, and nothing for a
                  cluster without shards. The exit code is 3 while slots move
  --connect LIST  client addresses of one or more nodes (127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103)
  --timeout-ms N  when to give up on a group, or on watching a stuck move (15000)

Exit codes: 0 done, or all groups serve; 2 a flag or a cluster cannot be used, and nothing was changed;
3 not all was done, a group does not serve, or the dry run of 'create' has found an obstacle.
";

/// The subcommands, each with the flags that it accepts in the notation of `Arguments::parse`.
const COMMANDS: [(&str, &[&str]); 9] = [
    ("shard create", &["yes", "dry-run", "seconds="]),
    ("shard add", &[]),
    ("shard balance", &["dry-run", "long-pause"]),
    ("shard move", &["to=", "cancel", "dry-run", "long-pause"]),
    ("shard remove", &["yes", "dry-run", "long-pause"]),
    ("shard sync", &["from=", "dry-run", "delete"]),
    ("shard repair", &["dry-run", "accept-loss[=]", "assume-stopped="]),
    ("shard drop", &["dry-run"]),
    ("shard status", &["brief"]),
];

pub(super) fn run(mut parser: Parser) -> Result<(), Failure> {
    let name = parser.value().unwrap_or_default().to_string_lossy().into_owned();
    let mut target = ConnectFlags::new(&LOCAL_NODES, Duration::from_secs(15), 600_000);
    let arguments = match COMMANDS.iter().find(|it| it.0.strip_prefix("shard ") == Some(&name)) {
        Some((command, flags)) => Arguments::parse(command, parser, flags, Some(&mut target))?,
        None if name == "--help" || name == "-h" => None,
        None => return Err(Usage(
            "shard takes create, add, balance, move, remove, sync, repair, drop or status; see 'quorate shard --help'"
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
        ("remove", [number]) => members::remove(&target, group(number)?, terms, has("yes")),
        ("sync", []) => {
            let from = group(&arguments.required("from")?.to_string_lossy())?;
            sync::sync(&target, from, has("delete"), terms.is_dry_run)
        }
        ("repair", all) => {
            let text = |flag| arguments.flag(flag).map(|it| it.to_string_lossy());
            let (accepted, stopped) = (text("accept-loss"), text("assume-stopped"));
            let mut addresses = all.iter().map(|it| &**it).collect();
            let consent = consent(accepted.as_deref(), &mut addresses)?;
            repair::repair(
                &target,
                &leads(&target, &addresses, stopped.as_deref())?,
                &consent,
                terms.is_dry_run,
            )
        }
        ("drop", [number]) => repair::drop_kept(&target, group(number)?, terms.is_dry_run),
        ("status", [] | [_]) if has("brief") => status::list(&named()?[0]),
        ("status", [] | [_]) => status::run(&named()?[0]),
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

/// Collects the addresses at which `shard repair` searches for groups. Without operands, `--connect` names the
/// cluster to repair.
fn leads(target: &ConnectFlags, operands: &[&str], stopped: Option<&str>) -> Result<Leads, Usage> {
    let mut leads = Leads::default();
    leads.named = operands.iter().map(|it| address::connect("connect", it)).collect::<Result<_, _>>()?;
    leads.stopped = stopped.map_or(Ok(Vec::new()), |it| address::connect("assume-stopped", it))?;
    if leads.named.is_empty() {
        leads.named.push(target.connect.clone());
    } else if target.has_address || target.connect != LOCAL_NODES {
        (leads.others, leads.needs_others) = (target.connect.clone(), target.has_address);
    }
    Ok(leads)
}

/// Parses `--accept-loss`. In `--accept-loss 1,2` the list of groups arrives as an operand, so this also takes
/// all operands without a colon out of `operands`: those cannot be addresses.
fn consent<'a>(flag: Option<&'a str>, operands: &mut Vec<&'a str>) -> Result<Consent, Usage> {
    let Some(flag) = flag else { return Ok(Consent::Groups(BTreeSet::new())) };
    let lists: Vec<_> =
        operands.extract_if(.., |it| !it.contains(':')).chain([flag]).filter(|it| !it.is_empty()).collect();
    match &lists[..] {
        [] => Ok(Consent::OneGroup),
        all => {
            all.iter().flat_map(|it| it.split(',')).map(group).collect::<Result<_, _>>().map(Consent::Groups)
        }
    }
}
