//! The subcommand `backup`.

use std::io::{self, ErrorKind};
use std::path::Path;

use indicatif::ProgressBar;
use lexopt::Parser;
use quorate_core::bytes::Bytes;
use quorate_core::internal::BackupReader;
use quorate_core::raft::NodeId;
use quorate_core::remote::{Order, Report};
use quorate_core::replica::{RestoreError, StateMachine};
use quorate_core::storage::{BackupError, BackupMeta};
use quorate_files::internal::recovery::backup_file;
use serde::Serialize;

use super::Program;
use super::doors::{Doors, Node};
use super::kind::Kind;
use super::show::{progress, tell};
use super::unusable;
use crate::arguments::Arguments;
use crate::flags::Usage;
use crate::output::Output;
use crate::shell::Failure;

const HELP: &str = "\
usage: quorate backup FILE [--plain] [--stale] [FLAGS]

Reads a backup from a node while the cluster serves, and prefers a follower. The backup has every write
that was acknowledged before the command began. FILE is private to its owner, and gets its name only after
it was read back. It then replaces a file of that name. FILE may be - for standard output. 'quorate verify
FILE' also loads the state in it.

  --plain                  save a program's SQLite as an ordinary database, which any tool can open; FILE must
                           be new, and 'quorate import' takes it, but 'restore' and 'recover' do not
  --stale                  take what a node has, even without a majority or if it is doubted; it may be old or wrong

Exit codes: 0 done; 2 a flag or the file cannot be used; 3 not done.
";

/// What `--json` prints about a backup.
#[derive(Serialize)]
pub(super) struct Described {
    cluster_id: String,
    pub(super) index: u64,
    pub(super) bytes: u64,
}

impl From<&BackupMeta> for Described {
    fn from(meta: &BackupMeta) -> Self {
        Self { cluster_id: format!("{:032x}", meta.cluster), index: meta.point.last.index, bytes: meta.len }
    }
}

type SavePlain = fn(&Path, &mut dyn io::Read) -> io::Result<()>;
type Push = fn(&[u8]) -> Result<(), RestoreError>;

/// The bytes of a node's backup, which are verified as they arrive.
struct Download {
    node: Node,
    /// The order for the next chunk, unless the last has arrived.
    order: Option<Order>,
    chunk: Bytes,
    reader: BackupReader<Push>,
    bar: ProgressBar,
}

fn damaged(error: BackupError) -> Failure {
    Failure::not_done(format!("not saved, because the node's backup {error}"))
}

impl Download {
    fn begin(doors: &Doors, is_stale: bool) -> Result<Self, Failure> {
        // A stale backup is meant to save the state of the very node that the operator has named.
        let doors = if is_stale { &doors.only_given() } else { doors };
        let node = doors.choose(|it: &Report| match &it.not_ready {
            _ if is_stale => Ok((it.applied, false)),
            None => Ok((0, it.leader != Some(it.id))),
            Some(why) => Err(format!("it is not ready, so only --stale would take its state: {why}")),
        })?;
        let (order, bar) = (Some(Order::Backup { is_stale }), progress("saving", "{bytes}"));
        Ok(Self { node, order, chunk: Bytes::new(), reader: BackupReader::new(|_| Ok(())), bar })
    }

    /// Returns the next bytes, and none at the end.
    fn next(&mut self) -> Result<Bytes, Failure> {
        let Some(order) = self.order.take() else { return Ok(Bytes::new()) };
        let chunk = self.node.order(&order)?;
        self.reader.push(&chunk).map_err(damaged)?;
        self.bar.inc(chunk.len() as u64);
        self.order = (!chunk.is_empty()).then_some(Order::More);
        Ok(chunk)
    }

    fn finish(self) -> Result<(Described, NodeId), Failure> {
        Ok((Described::from(&self.reader.finish().map_err(damaged)?), self.node.report.id))
    }
}

impl io::Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.chunk.is_empty() {
            self.chunk = self.next().map_err(|failure| io::Error::other(failure.into_parts().1))?;
        }
        (&self.chunk.split_to(buffer.len().min(self.chunk.len()))[..]).read(buffer)
    }
}

pub(super) fn backup<S: StateMachine>(parser: Parser, own: &Program, kind: &Kind<S>) -> Result<(), Failure> {
    let (doors, arguments) = Doors::parse("backup", HELP, (parser, own), &["plain", "stale"])?;
    let path = Path::new(&arguments.exactly(["a FILE"])?[0]);
    save_one(&doors, &arguments, path, kind.database.as_ref().map(|it| it.save_plain))
}

/// Saves the cluster behind `doors` as the `arguments` say, and prints what was saved.
pub(super) fn save_one(
    doors: &Doors,
    arguments: &Arguments,
    path: &Path,
    save_plain: Option<SavePlain>,
) -> Result<(), Failure> {
    let is_stale = arguments.flag("stale").is_some();
    let saved = match (arguments.flag("plain"), save_plain) {
        (None, _) => save_from(doors, is_stale, path)?,
        (Some(_), None) => return Err(Usage::flag("plain", "is only for a program on SQLite").into()),
        (Some(_), Some(_)) if path == "-" => {
            return Err(Usage::flag("plain", "needs the name of a file").into());
        }
        (Some(_), Some(save_plain)) => {
            let mut download = Download::begin(doors, is_stale)?;
            save_plain(path, &mut download).map_err(|error| match error.kind() {
                ErrorKind::AlreadyExists | ErrorKind::NotFound | ErrorKind::PermissionDenied => {
                    unusable(error)
                }
                _ => Failure::not_done(error),
            })?;
            Some(download.finish()?)
        }
    };
    if let Some((backup, id)) = saved {
        let text = format!(
            "saved {} from node {id}: index {}, {} bytes",
            path.display(),
            backup.index,
            backup.bytes
        );
        tell(arguments, &backup, &text);
    }
    Ok(())
}

/// Returns what was saved, unless a line about it could end up within the backup.
pub(super) fn save_from(
    doors: &Doors,
    is_stale: bool,
    path: &Path,
) -> Result<Option<(Described, NodeId)>, Failure> {
    let (mut output, mut download) = (Output::create(path, true)?, Download::begin(doors, is_stale)?);
    while let chunk = download.next()?
        && !chunk.is_empty()
    {
        output.write(&chunk);
        output.check()?;
    }
    let (saved, _reading) = (download.finish()?, progress("reading it back", ""));
    output.read_back(|file: &mut dyn io::Read| backup_file::verify(file, |_| Ok(())).map(drop))?;
    let is_file = output.is_file();
    output.commit().map(|()| is_file.then_some(saved))
}
