//! The subcommands that make the first node of a new cluster: `restore`, `recover` and `import`.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use lexopt::Parser;
use quorate_core::replica::StateMachine;
use quorate_files::Files;
use quorate_handle::{History, Recovery, Until};
use serde::Serialize;
use tempfile::TempDir;

use super::kind::{Kind, Tools, directories};
use super::show::{progress, tell};
use super::{parse, unusable};
use crate::arguments::Arguments;
use crate::flags::{self, Usage};
use crate::shell::{Failure, complain, named};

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
usage: quorate recover OLD… [--until INDEX|TIME [--backup FILE]]
       quorate recover OLD… [--until INDEX|TIME [--backup FILE]] --into DIR --id N --peer HOST:PORT --yes

Makes the first node of a new cluster from the directories of stopped nodes. Use it if the majority of the
nodes is lost for ever, or with --until to undo a mistake. Name every directory that still has data, even
if it is damaged. The first form only says what the result would have, and whether writes would be lost.

To undo a mistake, copy the directories before you stop the nodes, and recover from the copies: a node
that shuts down saves a snapshot, and may then drop the log before it.

OLD is only read, unless the state is a database and there is no --until. Then even the first form opens the
database of the first directory, and the second brings it up to date, so keep a copy of it. With --until,
a database is rebuilt in the system's temporary directory (TMPDIR), which needs space for it.

  --until INDEX|TIME  keep the entries up to and including this index, or a time such as
                      2026-01-31T23:59:59Z; 'quorate log' shows both, so give one before the mistake
  --backup FILE       for a database: a backup of this cluster from before that point, to which the log
                      reaches back; it is needed after an import or a restore, and once the log has been cut
  --into DIR          data directory of the new node: a new or empty one, such as a volume
  --id N              its id
  --peer HOST:PORT    its address for other nodes
  --yes               accept the loss that the first form has shown
  --json              print JSON

Exit codes: 0 done; 2 a flag or a directory is invalid; 3 not done: not confirmed, or a disk has failed.
";

const IMPORT_HELP: &str = "\
usage: quorate import FILE --into DIR --id N --peer HOST:PORT [--migrated-through NAME] [--json]

Makes the first node of a new cluster from an ordinary SQLite file, and prints the next steps. Stop the
program that writes the file first, and import at one node only. FILE is not changed, but is copied beside
itself.

The migrations that sqlx, diesel, refinery or Quorate have recorded in the file count as run, and the node
runs the others. A file that has tables, but no such records, needs --migrated-through.

  --migrated-through NAME  the last migration that has run: the name of its file, its version, or none
  --into DIR               data directory of the new node: a new or empty one, such as a volume
  --id N                   its id
  --peer HOST:PORT         its address for other nodes
  --json                   print JSON

Exit codes: 0 done; 2 a flag, the file or the directory cannot be used; 3 a disk has failed.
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

    /// Returns the advice for a cluster that `replaces` an old cluster, or else has come from a file.
    fn next_steps<S: StateMachine>(&self, kind: &Kind<S>, replaces: bool) -> String {
        let (directory, id) = (self.directory.display(), self.id);
        let steps = [
            (
                replaces,
                "Stop all nodes of the old cluster, and never start one in its old directory again.".into(),
            ),
            (true, format!("Start node {id} in this directory.")),
            (
                true,
                format!(
                    "Start the other nodes with empty directories, and with node {id} among their peers. Do not run init."
                ),
            ),
            (replaces, "Restart the remote clients, which keep away from a new cluster.".into()),
            (
                kind.database.is_some(),
                named(
                    "Run 'quorate backup'. Only with a backup of this cluster can you undo a later mistake.",
                )
                .into(),
            ),
        ];
        let steps =
            (1..).zip(steps.iter().filter(|it| it.0)).map(|(number, step)| format!("\n{number}. {}", step.1));
        format!("{directory} has node {id} of a new cluster. Next steps:{}", String::from_iter(steps))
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
    tell(&arguments, &Founded { written: true, last_index, loss: None }, &founder.next_steps(kind, true));
    Ok(())
}

pub(super) fn import<S: StateMachine>(
    parser: Parser,
    kind: &Kind<S>,
    tools: &Tools<S>,
) -> Result<(), Failure> {
    let arguments = parse("import", IMPORT_HELP, parser, &[&FLAGS[..], &["migrated-through="]].concat())?;
    let (path, founder) = (Path::new(&arguments.exactly(["a FILE"])?[0]), Founder::of(&arguments)?);
    let last = arguments.flag("migrated-through").map(|it| it.to_string_lossy());
    let working = progress("checking the file", "");
    let export = (tools.export_plain)(path, last.as_deref()).map_err(|error| match error.to_string() {
        text if text.contains("not a database") => {
            unusable(text + "; a backup without --plain is for 'quorate restore'")
        }
        text => unusable(text),
    })?;
    let files = Files::open(&kind.prepare(&founder.directory)?).map_err(unusable)?;
    working.set_message("importing");
    quorate_handle::found_from(export, &files, founder.id, &founder.peer).map_err(failure)?;
    drop(working);
    tell(&arguments, &BTreeMap::from([("written", true)]), &founder.next_steps(kind, false));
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

/// `scratch` gets the directory of a database that the result uses.
fn read<S: StateMachine>(
    arguments: &Arguments,
    kind: &Kind<S>,
    scratch: &mut Option<TempDir>,
) -> Result<Recovery<S>, Failure> {
    let directories = directories(&arguments.operands)?;
    if directories.is_empty() {
        return Err(Usage("recover takes at least one directory; see 'quorate recover --help'".into()).into());
    }
    let _reading = progress("reading the directories", "");
    let until = arguments.flag("until").map(|it| until(it)).transpose()?;
    match (until, &kind.database, arguments.flag("backup").map(Path::new)) {
        (Some(until), Some(tools), backup) => {
            let folder = scratch.insert(TempDir::new().map_err(failure)?).path();
            (tools.read_until)(folder, backup, &directories, until).map_err(unusable)
        }
        (_, _, Some(_)) => Err(Usage::flag("backup", "is only for a database, and needs --until").into()),
        (None, _, None) => (kind.read)(&directories).map_err(unusable),
        (Some(until), None, None) => {
            let mut history = History::open(&directories).map_err(unusable)?;
            history.seek(until).map_err(unusable)?;
            Ok(history.into_recovery())
        }
    }
}

pub(super) fn recover<S: StateMachine>(parser: Parser, kind: &Kind<S>) -> Result<(), Failure> {
    let arguments =
        parse("recover", RECOVER_HELP, parser, &[&FLAGS[..], &["until=", "backup=", "yes"]].concat())?;
    let is_meant = ["into", "yes"].iter().any(|it| arguments.flag(it).is_some());
    let founder = is_meant.then(|| Founder::of(&arguments)).transpose()?;
    let mut scratch = None;
    let recovery = read(&arguments, kind, &mut scratch)?;
    let report = recovery.report().clone();
    let loss = Some(format!("{:?}", report.loss).to_lowercase());
    let found = Founded { written: founder.is_some(), last_index: report.last_index, loss };
    let Some(founder) = founder else {
        let changes = if kind.database.is_some() { "No node was made." } else { "Nothing was written." };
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
    tell(&arguments, &found, &founder.next_steps(kind, true));
    Ok(())
}
