//! `quorate recover`: creates a new single-node cluster from one node's data directory, after a majority of the
//! nodes has been lost permanently.
//!
//! With `--until`, the command recovers the state at an earlier log index or time (point-in-time recovery).
//! With `--backup`, it writes a backup file instead of a cluster. Several directories, or a damaged
//! directory, are read by `salvage.rs`.

mod next_steps;
mod salvage;

use std::any::Any;
use std::ffi::OsString;
use std::io::{self, BufRead, IsTerminal, Write};
use std::path::{Path, PathBuf};

use lexopt::{Arg, Parser};
use quorate::gateway::Service;
use quorate::internal::Replay;
use quorate::kv::KvStore;
use quorate::node::Addresses;
use quorate::raft::SnapshotPoint;
use quorate::replica::{StateMachine, View};
use quorate::storage::Backup;
use quorate_files::internal::recovery::report::{line, owner};
use quorate_files::internal::recovery::{
    Destination, Founder, RecoveryError, SourceDisk, Until, refuse_diverged,
};

pub(super) use self::next_steps::{group_of, next_steps, repair_step};
use super::snapshot::Output;
use super::{Failure, NOT_DONE, printable, say};
use crate::address;
use crate::flags::{self, Usage};
use crate::os::process::random_u128;
use crate::os::stderr::timestamp;
use crate::tools::past::Past;
use crate::tools::salvage::{moved_files, with_moved_files};

const COMMAND: &str = "recover";

const HELP: &str = "\
usage: quorate recover --data-dir OLD --into NEW [FLAGS]
       quorate recover --data-dir OLD --backup FILE [--until INDEX|TIME]
       quorate recover --data-dir OLD --dry-run
       quorate recover --data-dir OLD1 --data-dir OLD2 --data-dir OLD3 --into NEW [FLAGS]

Creates a new cluster with a single node, or a backup, from the disk of one node. Use it if the
majority of the nodes is lost for ever, or with --until to undo a mistake such as FLUSHALL. The node
must not be running. OLD is only read. --dry-run says how far back it reaches.

Acknowledged writes that never reached this disk are lost. So look at every surviving disk first, with
--dry-run, and choose the one whose last entry has the highest term and, if terms are equal, the highest
index.

If the directories are damaged, repeat --data-dir for all nodes of the cluster. Each entry is then read
from a directory that has it intact. If none has, the command names the missing entries and the damaged
files, and writes nothing. --until then recovers everything before the damage, also from one directory.
If a node has moved its files to the folder 'damaged' of its directory, they are read from there.

The result has a new cluster id, so no node of the old cluster can join it with its data. Never start
these nodes again. Delete the data of each, and add it as a new node. The command shows what it found,
asks for confirmation, and prints the next steps.

  --data-dir DIR      data directory of the surviving node (OLD); may be repeated, and the first
                      names the node of the new cluster
  --into DIR          directory for the result (NEW): a new or empty one, such as a volume
  --backup FILE       write a backup in place of a cluster, for 'snapshot restore' or 'import'
  --until INDEX|TIME  keep the entries up to and including this one, or up to a time such as
                      2026-01-31T23:59:59Z or '2026-01-31 18:59-05:00' (all)
  --peer HOST:PORT    address of the node for other nodes (as in the old cluster)
  --client HOST:PORT  address of the node for clients (as in the old cluster)
  --dry-run           only show what OLD contains
  --yes               do not ask for confirmation

Exit codes: 0 done; 2 a flag or a directory is invalid; 3 not done: not confirmed, or a disk failed.
";

/// The parsed command line of `quorate recover`.
#[derive(Debug, Default)]
struct Options {
    /// The directories to read, of which there is at least one.
    data_dirs: Vec<PathBuf>,
    /// The data directory of the new cluster. `None` with `--dry-run` or `--backup`.
    into: Option<PathBuf>,
    backup: Option<PathBuf>,
    until: Option<Until>,
    peer: Option<String>,
    client: Option<String>,
    yes: bool,
}

pub(crate) fn run<S: Service>(parser: Parser) -> Result<(), Failure> {
    let Some(options) = parse(parser)? else {
        super::print(HELP);
        return Ok(());
    };
    let Some(into) = &options.into else {
        let output = options.backup.as_ref().map(|file| output(file, &options.data_dirs)).transpose()?;
        let (source, found) = read::<S::Machine>(&options)?;
        return match output {
            Some(output) => save(&source, &found, output),
            None => {
                say(found);
                Ok(())
            }
        };
    };
    if !options.yes && !io::stdin().is_terminal() {
        let what = "cannot ask for confirmation, because standard input is not a terminal; check with \
                    --dry-run, then add --yes";
        return Err(Usage(format!("{COMMAND}: {what}")).into());
    }
    // Validate the destination first, so that a bad `--into` fails before the slow read of a large data
    // directory.
    let choose = |old: &PathBuf| Destination::choose(into, old).map_err(|error| failure("into", error));
    let destination = choose(&options.data_dirs[0])?;
    options.data_dirs[1..].iter().try_for_each(|old| choose(old).map(drop))?;
    let (source, found) = read::<S::Machine>(&options)?;
    let addresses = addresses(&options, &source)?;
    say(found);
    if !options.yes
        && !agreed("Create a new cluster from it?", &mut io::stdin().lock(), &mut io::stdout())
            .unwrap_or(false)
    {
        return Err(Failure::Failed { code: NOT_DONE, text: "nothing was created".into() });
    }
    let cluster = Founder::of(&source, random_u128)
        .found(&destination, &addresses)
        .map_err(|error| failure("into", error))?;
    say(format_args!(
        "done: cluster {cluster:032x} of node {}, in {}\n",
        source.identity.node,
        into.display()
    ));
    say(next_steps(source.identity.node, into, &addresses, &source.configuration));
    repair_step(source.replay.state(), &addresses).into_iter().for_each(say);
    Ok(())
}

/// Reads the old data directories. Returns the recovered state, as of `--until` if given, and a report for the
/// operator.
fn read<S: StateMachine>(options: &Options) -> Result<(SourceDisk<S>, String), Failure> {
    let (paths, until) = (&with_moved_files(&options.data_dirs)[..], options.until);
    paths.iter().try_for_each(|old| refuse_diverged(old)).map_err(|error| failure("data-dir", error))?;
    let (source, text) = match paths {
        [old] => match SourceDisk::<S>::read(old) {
            Ok(source) => read_intact(source, old, until)?,
            Err(RecoveryError::Damaged(_)) => salvage::read(paths, until)?,
            // A bad sector or a command that panics is damage too, and `--until` asks for what precedes it.
            Err(RecoveryError::Disk(_) | RecoveryError::Entry(_)) if until.is_some() => {
                salvage::read(paths, until)?
            }
            Err(error @ (RecoveryError::Disk(_) | RecoveryError::Entry(_))) => {
                return Err(failure("data-dir", error));
            }
            Err(RecoveryError::Directory(text) | RecoveryError::Empty(text)) => {
                let advice = moved_files(old, &[]).map(|it| format!("; {it}")).unwrap_or_default();
                return Err(Usage::flag("data-dir", text + &advice).into());
            }
        },
        _ => salvage::read(paths, until)?,
    };
    Ok((source, if options.backup.is_some() { text } else { text + OLD_MEMBERS }))
}

/// Reports on the single, undamaged directory `old`, and takes its state back to `until` if given.
fn read_intact<S: StateMachine>(
    mut source: SourceDisk<S>,
    old: &Path,
    until: Option<Until>,
) -> Result<(SourceDisk<S>, String), Failure> {
    source.notes.extend(moved_files(old, &[]));
    let past = Past::read(old, source.identity);
    // Only report an error in reading the older history. Such damage must not prevent recovery of the newest
    // state.
    let reach =
        past.as_ref().map_or_else(|error| format!("is unknown: {error}"), |past| reach(past, &source));
    let mut text = format!("{}  reach       {reach}\n", summary(&source, old));
    if let Some(until) = until {
        let beyond = || {
            Usage::flag(
                "until",
                format!(
                    "{} does not have that moment, only {reach}; try another node or a backup",
                    old.display()
                ),
            )
        };
        source.replay = past
            .and_then(|it| it.at(until))
            .map_err(|error| Usage::flag("data-dir", error))?
            .ok_or_else(beyond)?;
        text += &ends_with(&source.replay);
    } else {
        text += ALL_ENTRIES;
    }
    Ok((source, text))
}

/// Says where the result of `--until` ends.
fn ends_with<S: StateMachine>(replay: &Replay<S>) -> String {
    let (index, keys) = (replay.applied().index, replay.state().hooks().size().keys);
    let time = timestamp(replay.unix_ms(replay.stamp()));
    format!("\nThe result ends with index {index} of {time}, and has {keys} keys. It has no later write.\n")
}

/// Describes the ranges of log indexes and times that `--until` can recover from this directory.
fn reach<S: StateMachine>(past: &Past, source: &SourceDisk<S>) -> String {
    let moment = |index| {
        let time = |it: &Replay<S>| timestamp(it.unix_ms(it.stamp()));
        match index {
            0 => "index 1 (the cluster's start)".into(),
            _ if index == source.last().index => format!("index {index} ({})", time(&source.replay)),
            _ => match past.at(Until::Index(index)) {
                Ok(state) => format!("index {index} ({})", state.as_ref().map(time).unwrap_or_default()),
                Err(error) => format!("index {index} ({error})"),
            },
        }
    };
    past.reach
        .iter()
        .map(|it| format!("from {} to {}", moment(*it.start()), moment(*it.end())))
        .collect::<Vec<_>>()
        .join(", and ")
}

fn output(file: &Path, old: &[PathBuf]) -> Result<Output, Usage> {
    let place = file.canonicalize().or_else(|_| file.with_file_name(".").canonicalize()).unwrap_or_default();
    if file != Path::new("-") && old.iter().flat_map(|it| it.canonicalize()).any(|old| place.starts_with(old))
    {
        return Err(Usage::flag("backup", "is inside the old directory, which must not change"));
    }
    Output::create(file, true)
}

fn save<S: StateMachine>(source: &SourceDisk<S>, found: &str, mut output: Output) -> Result<(), Failure> {
    let point = SnapshotPoint {
        last: source.last(),
        stamp: source.replay.stamp(),
        configuration: source.configuration.clone(),
    };
    let (mut backup, mut chunk) =
        (Backup::new(source.identity.cluster.unwrap_or(0), &point, source.replay.view()), Vec::new());
    while backup.read(1 << 20, &mut chunk) {
        output.write(chunk.drain(..).as_slice());
    }
    if let Some(error) = backup.take_error() {
        return Err(Failure::not_done(format!("no backup was made: {error}")));
    }
    let report = if output.is_file() { say } else { super::complain };
    output.commit()?;
    let next = if source.is_salvaged { "" } else { "; the node can be started again" };
    report(format!("{found}\ndone: a backup of index {}{next}", point.last.index));
    Ok(())
}

fn until(value: OsString) -> Result<Until, Usage> {
    let text = flags::text("until", value)?;
    let time = || u64::try_from(text.parse::<jiff::Timestamp>().ok()?.as_millisecond()).ok();
    let wrong = || {
        Usage::flag(
            "until",
            format!("'{text}' is no index, and no time with a zone such as 2026-01-31T23:59:59Z"),
        )
    };
    text.parse().ok().map(Until::Index).or_else(|| time().map(Until::Time)).ok_or_else(wrong)
}

pub(super) fn failure(flag: &str, error: RecoveryError) -> Failure {
    match error {
        RecoveryError::Directory(text) | RecoveryError::Damaged(text) | RecoveryError::Empty(text) => {
            Usage::flag(flag, text).into()
        }
        RecoveryError::Disk(text) => Failure::Failed { code: NOT_DONE, text },
        RecoveryError::Entry(_) => Usage::flag(flag, format!("{error}, with --until")).into(),
    }
}

/// Parses the command line. Returns `None` if the user asked for help.
fn parse(mut parser: Parser) -> Result<Option<Options>, Usage> {
    let refused = |error: lexopt::Error| Usage::refused(COMMAND, &error);
    let directory = |flag, value: OsString| match value.is_empty() {
        true => Err(Usage::flag(flag, "names no directory")),
        false => Ok(PathBuf::from(value)),
    };
    let (mut options, mut dry_run) = (Options::default(), false);
    while let Some(argument) = parser.next().map_err(refused)? {
        match argument {
            Arg::Long("help") | Arg::Short('h') => return Ok(None),
            Arg::Long("yes") => options.yes = true,
            Arg::Long("dry-run") => dry_run = true,
            Arg::Long("until") => options.until = Some(until(parser.value().map_err(refused)?)?),
            Arg::Long("backup") => {
                options.backup = Some(flags::file("backup", parser.value().map_err(refused)?)?)
            }
            Arg::Long("data-dir") => {
                options.data_dirs.push(directory("data-dir", parser.value().map_err(refused)?)?)
            }
            Arg::Long("into") => options.into = Some(directory("into", parser.value().map_err(refused)?)?),
            Arg::Long("peer") => {
                options.peer = Some(reachable("peer", parser.value().map_err(refused)?)?);
            }
            Arg::Long("client") => {
                options.client = Some(reachable("client", parser.value().map_err(refused)?)?);
            }
            other => return Err(refused(other.unexpected())),
        }
    }
    if options.data_dirs.is_empty() {
        return Err(Usage::missing(COMMAND, "data-dir"));
    }
    if dry_run {
        (options.into, options.backup) = (None, None);
    } else if options.into.is_some() && options.backup.is_some() {
        return Err(Usage::flag("backup", "cannot be combined with --into"));
    } else if options.into.is_none() && options.backup.is_none() {
        return Err(Usage::missing(COMMAND, "into"));
    }
    Ok(Some(options))
}

pub(super) fn reachable(flag: &str, value: OsString) -> Result<String, Usage> {
    let text = flags::text(flag, value)?;
    address::reachable(flag, &text)?;
    Ok(text)
}

/// Returns the addresses of the recovered node: from `--peer` and `--client` if given, otherwise from the old
/// cluster's configuration.
fn addresses<S: StateMachine>(options: &Options, source: &SourceDisk<S>) -> Result<Addresses, Usage> {
    let node = source.identity.node;
    let known = source.configuration.members.get(&node);
    let choose = |flag: &str, given: &Option<String>, known: Option<&String>| {
        let unknown =
            || Usage::flag(flag, format_args!("is required, because node {node} was no longer a member"));
        given.as_ref().or(known).cloned().ok_or_else(unknown)
    };
    let peer = choose("peer", &options.peer, known.map(|member| &member.peer_address))?;
    let client = choose("client", &options.client, known.map(|member| &member.client_address))?;
    if peer == client {
        return Err(Usage::flag(
            "peer",
            format_args!("{peer} is also the address for clients; use two different ones"),
        ));
    }
    Ok(Addresses { peer, client })
}

/// Describes the old data directory for the operator: its log, snapshot and members, and how many entries may
/// be uncommitted.
fn summary<S: StateMachine>(source: &SourceDisk<S>, old: &Path) -> String {
    let (mut text, last) = (format!("{}\n\n", owner(old, &source.identity)), source.last());
    line(&mut text, "last entry", format_args!("term {}, index {}", last.term, last.index));
    line(&mut text, "term", source.term);
    if let Some(snapshot) = source.snapshot {
        line(&mut text, "snapshot", format_args!("of the entries up to index {}", snapshot.index));
    }
    let log = last.index.saturating_sub(source.snapshot.map_or(0, |last| last.index));
    line(&mut text, "log", format_args!("{log} entries"));
    state_lines(&mut text, source, "as far as this disk knows");
    text
}

/// Appends the lines that describe the recovered state and its members. `knowledge` says where the commit index
/// comes from.
fn state_lines<S: StateMachine>(text: &mut String, source: &SourceDisk<S>, knowledge: &str) {
    let state = source.replay.state();
    if let Some(group) = group_of(state) {
        line(text, "group", group);
    }
    // Services other than the key-value store may not count keys, so do not show them a count of 0.
    if state.hooks().size().keys > 0 || (state as &dyn Any).is::<KvStore>() {
        line(text, "keys", state.hooks().size().keys);
    }
    line(text, "sessions", source.replay.sessions());
    let (commit, later) = (source.commit, source.uncommitted());
    line(
        text,
        "committed",
        format_args!("up to index {commit}, {knowledge}; {later} later entries may not be committed"),
    );
    for (id, member) in &source.configuration.members {
        let role = source.configuration.role(*id);
        let (peer, client) = (&member.peer_address, &member.client_address);
        line(text, "member", printable(&format!("{id} {role} {peer}/{client}")));
    }
    source.notes.iter().for_each(|note| line(text, "note", note));
}

const ALL_ENTRIES: &str = "
All of its entries are kept. Entries that may not be committed can include writes that were refused or
never acknowledged. Writes that were acknowledged but never reached this disk are lost.

Run this with --dry-run for every surviving disk, and choose the one whose last entry has the highest
term and, if terms are equal, the highest index.
";

const OLD_MEMBERS: &str = "
Once a new cluster is made from it, never start the other members again, nor this one in its old
directory: enough of them together would continue the old cluster beside the new one. Delete the data of
each, and add it to the new cluster as a new node.
";

/// Asks the user for confirmation. Only the answer `yes` confirms: any other answer, or the end of the input,
/// declines.
pub(super) fn agreed(question: &str, input: &mut impl BufRead, output: &mut impl Write) -> io::Result<bool> {
    write!(output, "{question} Type 'yes': ")?;
    output.flush()?;
    let mut answer = String::new();
    input.read_line(&mut answer)?;
    Ok(answer.trim() == "yes")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Option<Options>, Usage> {
        parse(Parser::from_args(line.split(' ').filter(|word| !word.is_empty())))
    }

    #[test]
    fn recover_parses_directories_addresses_and_dry_run() {
        let options = parsed("--data-dir old --into new --peer a:1 --client b:2 --yes").unwrap().unwrap();
        assert_eq!((options.data_dirs, options.into), (vec!["old".into()], Some("new".into())));
        assert_eq!((options.peer.as_deref(), options.client.as_deref()), (Some("a:1"), Some("b:2")));
        assert!(options.yes);
        let several = parsed("--data-dir a --data-dir=b --dry-run").unwrap().unwrap();
        assert_eq!(several.data_dirs, [Path::new("a"), Path::new("b")]);
        assert_eq!(parsed("--data-dir old --into new --dry-run").unwrap().unwrap().into, None);
        assert!(parsed("--data-dir old --help").unwrap().is_none());
    }

    #[test]
    fn invalid_command_line_gives_a_specific_usage_error() {
        for (line, expected) in [
            ("", "--data-dir is missing"),
            ("--data-dir old", "--into is missing"),
            ("--data-dir= --into new", "--data-dir: names no directory"),
            ("--data-dir old --into=", "--into: names no directory"),
            ("--data-dir old --into new --peer 7201", "--peer: '7201' has no port"),
            ("--data-dir old --into new --client 0.0.0.0:7101", "--client: 0.0.0.0:7101 cannot be reached"),
            ("--data-dir old --into new --force", "'--force'"),
            ("--data-dir old new", "recover --help"),
        ] {
            let Usage(text) = parsed(line).unwrap_err();
            assert!(text.contains(expected), "{line}: {text}");
        }
    }

    #[test]
    fn confirmation_prompt_accepts_only_the_full_word_yes() {
        let answer =
            |mut text: &[u8]| agreed("Create a new cluster from it?", &mut text, &mut Vec::new()).unwrap();
        assert!(answer(b"yes\n") && answer(b" yes \r\n"));
        assert!(
            !answer(b"") && !answer(b"\n") && !answer(b"y\n") && !answer(b"YES!\n") && !answer(b"no\nyes\n")
        );
    }
}
