//! `quorate snapshot`: saves, checks and restores backups.
//!
//! This file parses the subcommands and implements `status` and `restore`. `save.rs` downloads a backup from a
//! node and verifies it. `output.rs` writes the output file atomically. `confirm.rs` tells the node that its
//! backup is stored.

mod confirm;
mod save;

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use lexopt::Parser;
use quorate::gateway::{Access, Service};
use quorate::internal::Replay;
use quorate::internal::methods::*;
use quorate::node::Addresses;
use quorate::raft::NodeId;
use quorate::replica::{Restored, StateMachine, Summary};
use quorate::storage::BackupMeta;
pub(super) use quorate_cli::internal::output;
use quorate_files::internal::recovery::{Destination, Founder, backup_file};

pub(super) use output::Output;

use super::arguments::Arguments;
use super::connect_flags::{ConnectFlags, print_help};
use super::nodes::Nodes;
use super::{Failure, complain, named, recover, say};
use crate::flags::{self, LOCAL_NODES, Usage};
use crate::os::json::quoted;
use crate::os::process::random_u128;
use crate::os::stderr::timestamp;

const HELP: &str = "\
usage: quorate snapshot save FILE [--connect LIST] [--timeout-ms N] [--stale]
       quorate snapshot save --all DIR [--connect LIST] [--timeout-ms N] [--stale]
       quorate snapshot status FILE… [--json]
       quorate snapshot confirm DIGEST… [--connect LIST] [--timeout-ms N]
       quorate snapshot restore FILE --into DIR --id N --peer HOST:PORT --client HOST:PORT [--dry-run]

'save' reads a backup from a follower while the cluster serves. It contains every write that was
acknowledged before the command began, and gets its name only after it was read back. 'status' verifies
each and says what it contains. 'restore' makes the first node of a new cluster from it, and prints how
to add the others. FILE may be - for standard output or input.

The alert on old backups counts a file at once. A backup that went into a pipe counts after you have read
it back from its destination with 'status', and given the digest that this prints to 'confirm'.

  --connect LIST      client addresses of one or more nodes (127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103)
  --timeout-ms N      when to give up without progress (15000)
  --stale             take what a node has, even without a majority; the last writes may be missing
  --all               save each group of a sharded cluster as DIR/group-N.backup, or none
  --json              print one JSON object for each file
  --into DIR          data directory of the new node: a new or empty one, such as a volume
  --id N              its id
  --peer HOST:PORT    its address for other nodes
  --client HOST:PORT  its address for clients
  --dry-run           only check the file and the directory, and show what 'restore' would make
  --yes               accepted as by 'recover'; nothing is asked, because nothing is overwritten

Exit codes: 0 done; 2 a flag, a file or a directory cannot be used, also a damaged file; 3 not done:
no node answered, the copy was not right, a disk failed, or no node knows the digest.
";

/// The metadata and the state summary of a verified backup.
pub(super) struct Contents {
    pub(super) meta: BackupMeta,
    pub(super) summary: Summary,
}

/// A function that reads a whole backup and verifies its checksum and its state.
pub(super) type Inspect = fn(&mut dyn Read) -> io::Result<Contents>;

pub(super) fn run<S: Service>(mut parser: Parser, inspect: Inspect) -> Result<(), Failure> {
    let mut target = ConnectFlags::new(&LOCAL_NODES, Duration::from_secs(15), 3_600_000);
    let done = match parser.value().unwrap_or_default().to_str() {
        Some("save") => Arguments::parse("snapshot save", parser, &["stale", "all"], Some(&mut target))?
            .map(|arguments| save(&arguments, &target, inspect)),
        Some("status") => Arguments::parse("snapshot status", parser, &["json"], None)?
            .map(|arguments| status(&arguments, inspect)),
        Some("confirm") => Arguments::parse("snapshot confirm", parser, &[], Some(&mut target))?
            .map(|arguments| confirm::run(&arguments.operands, &target)),
        Some("restore") => {
            let flags = ["into=", "id=", "peer=", "client=", "yes", "dry-run"];
            Arguments::parse("snapshot restore", parser, &flags, None)?
                .map(|arguments| restore::<S::Machine>(&arguments))
        }
        Some("--help" | "-h") => None,
        _ => {
            return Err(Usage(
                "snapshot takes save, status, confirm or restore; see 'quorate snapshot --help'".into(),
            )
            .into());
        }
    };
    done.unwrap_or_else(|| {
        print_help(HELP);
        Ok(())
    })
}

fn save(arguments: &Arguments, target: &ConnectFlags, inspect: Inspect) -> Result<(), Failure> {
    let ([file], nodes) = (arguments.exactly(["FILE"])?, Nodes::new(target)?);
    if arguments.flag("all").is_some() {
        return save_all(file.as_ref(), target, arguments.flag("stale").is_some(), inspect);
    }
    if target.concerned_groups_within(target.timeout)?.len() > 1 {
        return Err(Usage(
            "this cluster has several groups, and a file holds one: give --all DIR, or --group N".into(),
        )
        .into());
    }
    let mut output = Output::create(file.as_ref(), true)?;
    let (address, contents) = save::save(&nodes, arguments.flag("stale").is_some(), inspect, &mut output)?;
    let (is_file, text) =
        (output.is_file(), format!("saved {} from {address}\n{}", file.display(), contents.table()));
    output.commit()?;
    if is_file {
        confirm::saved_file(&nodes, &address, contents.summary.digest);
        say(text);
    } else {
        complain(text);
        complain(named("it counts for the alert on old backups after 'quorate snapshot confirm'"));
    }
    Ok(())
}

/// Saves one backup file for each shard group in `directory`. The files get their final names only after all
/// have been verified. The groups are saved one after another, so the files are not from a single point in
/// time.
fn save_all(
    directory: &Path,
    target: &ConnectFlags,
    is_stale: bool,
    inspect: Inspect,
) -> Result<(), Failure> {
    let (groups, mut saved, mut served) = (target.groups()?, Vec::new(), Vec::new());
    if groups.is_empty() {
        return Err(Failure::not_done(
            "no node of a sharded cluster answers there; without shards, leave out --all",
        ));
    }
    std::fs::create_dir_all(directory).map_err(|error| Usage(format!("{}: {error}", directory.display())))?;
    for group in groups {
        let (file, target) = (directory.join(format!("group-{}.backup", group.id)), target.at(group.nodes));
        let (nodes, mut output) = (Nodes::new(&target)?, Output::create(&file, true)?);
        let (address, contents) = save::save(&nodes, is_stale, inspect, &mut output)?;
        let info = nodes
            .connect(&address)
            .and_then(|mut it| crate::tools::node_info::NodeInfo::ask(&mut it, nodes.until()))
            .map_err(Failure::not_done)?;
        if info.number("shard_group") != Some(group.id) {
            return Err(Failure::not_done(format!(
                "{address} is not of group {}, so nothing was saved: see 'quorate shard status'",
                group.id
            )));
        }
        // Refuse to save while slots migrate, because a slot could end up in two backup files or in none.
        if info.moves_slots()
            || !info.groups().iter().any(|it| (it.id, &it.slots) == (group.id, &group.slots))
        {
            return Err(Failure::not_done(
                "slots are moving, so nothing was saved: repeat the command when the plan has ended",
            ));
        }
        saved.push((output, format!("saved {} from {address}\n{}", file.display(), contents.table())));
        served.push((nodes, address, contents.summary.digest));
    }
    saved.into_iter().try_for_each(|(output, text)| output.commit().map(|()| say(text)))?;
    served.iter().for_each(|(nodes, address, digest)| confirm::saved_file(nodes, address, *digest));
    Ok(())
}

fn status(arguments: &Arguments, inspect: Inspect) -> Result<(), Failure> {
    let is_json = arguments.flag("json").is_some();
    if arguments.operands.len() < 2 {
        let [file] = arguments.exactly(["FILE"])?;
        let contents = with_file(file, inspect)?;
        say(if is_json { contents.json() } else { contents.table() });
        return Ok(());
    }
    // Collect the errors and continue, so that one damaged file does not hide the status of the remaining
    // files.
    let mut errors = Vec::new();
    for file in &arguments.operands {
        let name = file.to_string_lossy();
        match with_file(file, inspect) {
            Ok(it) if is_json => say(format_args!("{{\"file\":{},{}", quoted(&name), &it.json()[1..])),
            Ok(it) => say(format_args!("{name}\n{}", it.table())),
            Err(Usage(text)) => errors.push(text),
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(Usage(errors.join("; ")).into()) }
}

fn restore<S: StateMachine>(arguments: &Arguments) -> Result<(), Failure> {
    let ([file], into) = (arguments.exactly(["FILE"])?, arguments.required("into")?);
    let node = NodeId(flags::number("id", &arguments.required("id")?, 1..=u64::MAX)?);
    let address = |flag| recover::reachable(flag, arguments.required(flag)?);
    let addresses = Addresses { peer: address("peer")?, client: address("client")? };
    if addresses.peer == addresses.client {
        return Err(Usage::flag("peer", "is also the address for clients; use two different ones").into());
    }
    let destination =
        Destination::choose(into.as_ref(), file.as_ref()).map_err(|error| recover::failure("into", error))?;
    let (contents, restored) = with_file(file, load::<S>)?;
    let replay = Replay::from(restored);
    let whose = recover::group_of(replay.state()).map_or(String::new(), |group| format!(" of group {group}"));
    say(format_args!(
        "{}\n\nThe new cluster gets this state{whose}, and no write after {}. Nothing is overwritten.\n",
        contents.table(),
        timestamp(contents.summary.unix_ms)
    ));
    if arguments.flag("dry-run").is_some() {
        say("nothing was created");
        return Ok(());
    }
    let founder = Founder { node, term: contents.meta.point.last.term, replay: &replay, random: random_u128 };
    let cluster = founder.found(&destination, &addresses).map_err(|error| recover::failure("into", error))?;
    say(format_args!("done: cluster {cluster:032x} of node {node}, in {}\n", into.display()));
    say("stop all nodes of the old cluster, and never start them with their old directories\n");
    say(named(&recover::next_steps(node, Path::new(&into), &addresses, &contents.meta.point.configuration)));
    recover::repair_step(replay.state(), &addresses).into_iter().for_each(say);
    Ok(())
}

/// Calls `read` on the file `name`, or on standard input for `-`. Adds the file name to any error.
pub(super) fn with_file<T>(
    name: &OsStr,
    read: impl FnOnce(&mut dyn Read) -> io::Result<T>,
) -> Result<T, Usage> {
    let done = if name == "-" {
        read(&mut io::stdin().lock())
    } else {
        File::open(name).and_then(|mut file| read(&mut file))
    };
    done.map_err(|error| Usage(format!("{}: {error}", name.display())))
}

fn load<S: StateMachine>(file: &mut dyn Read) -> io::Result<(Contents, Restored<S>)> {
    let (meta, restored) = backup_file::restore(file)?;
    Ok((Contents { meta, summary: restored.summary() }, restored))
}

/// An [`Inspect`] function that works for any state machine. It restores the whole state, and so needs as much
/// memory as a node.
pub(super) fn restore_and_summarize<S: StateMachine>(file: &mut dyn Read) -> io::Result<Contents> {
    load::<S>(file).map(|(contents, _)| contents)
}

impl Contents {
    fn texts(&self) -> [(&'static str, String); 5] {
        let Self { meta, summary } = self;
        let members = meta
            .point
            .configuration
            .members
            .iter()
            .map(|(id, it)| format!("{id}={}/{}", it.peer_address, it.client_address));
        [
            ("time", timestamp(summary.unix_ms)),
            ("cluster", format!("{:032x}", meta.cluster)),
            ("members", members.collect::<Vec<_>>().join(",")),
            ("checksum", format!("{:016x}", meta.checksum)),
            ("digest", format!("{:032x}", summary.digest)),
        ]
    }

    fn numbers(&self) -> [(&'static str, u64); 7] {
        let Self { meta, summary } = self;
        [
            ("version", summary.version.cluster.into()),
            ("term", meta.point.last.term),
            ("index", meta.point.last.index),
            ("bytes", meta.len),
            ("keys", summary.keys),
            ("users", Access::users_of(&summary.catalog).count() as u64),
            ("sessions", summary.sessions as u64),
        ]
    }

    fn table(&self) -> String {
        let all =
            self.texts().into_iter().chain(self.numbers().map(|(name, number)| (name, number.to_string())));
        let remark = |name| if name == "time" { " (of its last write)" } else { "" };
        all.map(|(name, value)| format!("  {name:<10}{}{}", value.escape_debug(), remark(name)))
            .collect::<Vec<_>>()
            .join("\n")
    }

    fn json(&self) -> String {
        let texts = self.texts().map(|(name, text)| format!("\"{name}\":{}", quoted(&text)));
        let numbers = self.numbers().map(|(name, number)| format!("\"{name}\":{number}"));
        format!("{{{},{}}}", texts.join(","), numbers.join(","))
    }
}
