//! The subcommand `backup`.

use std::io;
use std::path::Path;

use lexopt::Parser;
use quorate_core::internal::BackupReader;
use quorate_core::remote::{Order, Report};
use quorate_core::storage::{BackupError, BackupMeta};
use quorate_files::internal::recovery::backup_file;
use serde::Serialize;

use super::doors::Doors;
use super::show::{progress, tell};
use crate::output::Output;
use crate::shell::Failure;

const HELP: &str = "\
usage: quorate backup FILE [--stale] [FLAGS]

Reads a backup from a node while the cluster serves, and prefers a follower. The backup has every write
that was acknowledged before the command began. FILE is private to its owner, and gets its name only after
it was read back. It then replaces a file of that name. FILE may be - for standard output. 'quorate verify
FILE' also loads the state in it.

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

pub(super) fn backup(parser: Parser) -> Result<(), Failure> {
    let (doors, arguments) = Doors::parse("backup", HELP, parser, &["stale"])?;
    let (path, is_stale) = (Path::new(&arguments.exactly(["a FILE"])?[0]), arguments.flag("stale").is_some());
    let mut output = Output::create(path, true)?;
    let mut node = doors.choose(|it: &Report| match &it.not_ready {
        _ if is_stale => Ok((it.applied, false)),
        None => Ok((0, it.leader != Some(it.id))),
        Some(why) => Err(format!("it is not ready, so only --stale would take its state: {why}")),
    })?;

    let damaged =
        |error: BackupError| Failure::not_done(format!("not saved, because the node's backup {error}"));
    let (mut reader, bar) = (BackupReader::new(|_: &[u8]| Ok(())), progress("saving", "{bytes}"));
    let mut chunk = node.order(&Order::Backup { is_stale })?;
    while !chunk.is_empty() {
        reader.push(&chunk).map_err(damaged)?;
        output.write(&chunk);
        output.check()?;
        bar.inc(chunk.len() as u64);
        chunk = node.order(&Order::More)?;
    }
    let backup = Described::from(&reader.finish().map_err(damaged)?);
    bar.set_message("reading it back");
    output.read_back(|file: &mut dyn io::Read| backup_file::verify(file, |_| Ok(())).map(drop))?;
    let is_file = output.is_file();
    output.commit()?;
    drop(bar);
    // Otherwise the line could end up within the backup.
    if is_file {
        let (name, id) = (path.display(), node.report.id);
        tell(
            &arguments,
            &backup,
            &format!("saved {name} from node {id}: index {}, {} bytes", backup.index, backup.bytes),
        );
    }
    Ok(())
}
