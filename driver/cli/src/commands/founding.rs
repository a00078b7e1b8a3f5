//! The subcommands that make the first node of a new cluster: `restore` and `recover`.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use lexopt::Parser;
use quorate_core::replica::StateMachine;
use quorate_files::Files;
use quorate_handle::{History, Recovery, Until};
use serde::Serialize;

use super::kind::{Kind, directories};
use super::show::{progress, tell, with_subcommands};
use super::{parse, unusable};
use crate::arguments::Arguments;
use crate::flags::{self, Usage};
use crate::shell::{Failure, complain};

const RESTORE_HELP: &str = "\
usage: quorate restore FILE --into DIR --id N --peer HOST:PORT [--json]

Makes the first node of a new cluster from a backup, and prints the next steps. All writes after the
backup are lost. Stop the old nodes first, and restore at one node only. The backup is loaded before
anything is written, which needs as much memory as a node.

  --into DIR        data directory of the new node: a new or empty one, such as a volume
  --id N            its id
  --peer HOST:PORT  its address for other nodes
  --json            print JSON

Exit codes: 0 done; 2 a flag, the file or the directory cannot be used; 3 a disk has failed.
";

const RECOVER_HELP: &str = "\
usage: quorate recover OLD… [--until INDEX|TIME]
       quorate recover OLD… [--until INDEX|TIME] --into DIR --id N --peer HOST:PORT --yes

Makes the first node of a new cluster from the directories of stopped nodes. Use it if the majority of the
nodes is lost for ever, or with --until to undo a mistake. Name every directory that still has data, even
if it is damaged. The first form only says what the result would have, and whether writes would be lost.

To undo a mistake, copy the directories before you stop the nodes, and recover from the copies: a node
that shuts down saves a snapshot, and may then drop the log before it.

OLD is only read, unless the state is a database. Then even the first form opens the database of the first
directory, and the second brings it up to date, so keep a copy of it.

  --until INDEX|TIME  keep the entries up to and including this one, or up to a time such as
                      2026-01-31T23:59:59Z; 'quorate log' shows both
  --into DIR          data directory of the new node: a new or empty one, such as a volume
  --id N              its id
  --peer HOST:PORT    its address for other nodes
  --yes               accept the loss that the first form has shown
  --json              print JSON

Exit codes: 0 done; 2 a flag or a directory is invalid; 3 not done: not confirmed, or a disk has failed.
";

const FLAGS: [&str; 3] = ["into=", "id=", "peer="];

/// The first node of the new cluster.
struct Founder {
    directory: PathBuf,
    id: u64,
    peer: String,
}

/// What `--json` prints.
#[derive(Serialize)]
struct Founded {
    written: bool,
    last_index: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    loss: Option<String>,
}

impl Founder {
    fn of(arguments: &Arguments) -> Result<Self, Usage> {
        let peer = flags::text("peer", arguments.required("peer")?)?;
        flags::reachable("peer", &peer)?;
        let id = flags::number("id", &arguments.required("id")?, 1..=u64::MAX)?;
        Ok(Self { directory: flags::file("into", arguments.required("into")?)?, id, peer })
    }

    fn next_steps(&self) -> String {
        let (directory, id) = (self.directory.display(), self.id);
        format!(
            "{directory} has node {id} of a new cluster. Next steps:\n\
             1. Stop all nodes of the old cluster, and never start one in its old directory again.\n\
             2. Start node {id} in this directory.\n\
             3. Start the other nodes with empty directories, and with node {id} among their peers. Do not run init.\n\
             4. Restart the remote clients, which keep away from a new cluster."
        )
    }
}

/// Tells a path that cannot be used from a disk that has failed.
fn failure(error: io::Error) -> Failure {
    match error.kind() {
        ErrorKind::AlreadyExists | ErrorKind::InvalidInput | ErrorKind::InvalidData => unusable(error),
        _ => Failure::not_done(error),
    }
}

pub(super) fn restore<S: StateMachine>(parser: Parser, kind: &Kind<S>) -> Result<(), Failure> {
    let arguments = parse("restore", RESTORE_HELP, parser, &FLAGS)?;
    let (path, founder) = (Path::new(&arguments.exactly(["a FILE"])?[0]), Founder::of(&arguments)?);
    if path.metadata().is_ok_and(|it| !it.is_file()) {
        return Err(unusable(format!(
            "{} is no regular file; save the backup first, because it is read twice",
            path.display()
        )));
    }
    let last_index = kind.check_backup(path)?.point.last.index;
    let files = Files::open(&kind.prepare(&founder.directory)?).map_err(unusable)?;
    let writing = progress("restoring", "");
    File::open(path)
        .and_then(|file| quorate_handle::restore(file, &files, founder.id, &founder.peer))
        .map_err(failure)?;
    drop(writing);
    tell(&arguments, &Founded { written: true, last_index, loss: None }, &founder.next_steps());
    Ok(())
}

fn until(text: &OsStr) -> Result<Until, Usage> {
    let text = text.to_string_lossy();
    let time = || u64::try_from(text.parse::<jiff::Timestamp>().ok()?.as_millisecond()).ok().map(Until::Time);
    let neither = || {
        Usage::flag(
            "until",
            format_args!("'{text}' is neither an index nor a time such as 2026-01-31T23:59:59Z"),
        )
    };
    text.parse().map(Until::Index).ok().or_else(time).ok_or_else(neither)
}

fn read<S: StateMachine>(arguments: &Arguments, kind: &Kind<S>) -> Result<Recovery<S>, Failure> {
    let directories = directories(&arguments.operands)?;
    if directories.is_empty() {
        return Err(Usage("recover takes at least one directory; see 'quorate recover --help'".into()).into());
    }
    let _reading = progress("reading the directories", "");
    let Some(until) = arguments.flag("until").map(|it| until(it)).transpose()? else {
        return (kind.read)(&directories).map_err(unusable);
    };
    let mut history = History::open(&directories).map_err(unusable)?;
    history.seek(until).map_err(unusable)?;
    Ok(history.into_recovery())
}

pub(super) fn recover<S: StateMachine>(parser: Parser, kind: &Kind<S>) -> Result<(), Failure> {
    let arguments = parse("recover", RECOVER_HELP, parser, &[&FLAGS[..], &["until=", "yes"]].concat())?;
    let is_meant = ["into", "yes"].iter().any(|it| arguments.flag(it).is_some());
    let founder = is_meant.then(|| Founder::of(&arguments)).transpose()?;
    let recovery = read(&arguments, kind)?;
    let report = recovery.report().clone();
    let loss = Some(format!("{:?}", report.loss).to_lowercase());
    let found = Founded { written: founder.is_some(), last_index: report.last_index, loss };
    let report = with_subcommands(&report.to_string());
    let Some(founder) = founder else {
        let changes = if kind.is_on_disk { "No node was made." } else { "Nothing was written." };
        tell(&arguments, &found, &format!("{report}\n\n{changes}"));
        return Ok(());
    };
    complain(format_args!("{report}\n"));
    if arguments.flag("yes").is_none() {
        return Err(Failure::not_done(
            "nothing was written; to accept this result, repeat the command with --yes",
        ));
    }
    let writing = progress("writing the new node", "");
    recovery.found(kind.prepare(&founder.directory)?, founder.id, &founder.peer).map_err(failure)?;
    drop(writing);
    tell(&arguments, &found, &founder.next_steps());
    Ok(())
}
