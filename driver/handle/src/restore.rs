//! Founds a new cluster from a backup, or from the export of a database.

use std::io::{self, Read, Seek};
use std::sync::mpsc::{Receiver, channel};

use quorate_core::internal::methods::*;
use quorate_core::internal::remains_of;
use quorate_core::internal::{BackupReader, Refounding, Remains, Settings, successor_id};
use quorate_core::node::embedded;
use quorate_core::raft::NodeId;
use quorate_core::replica::{Export, RestoreError, StateError, View};
use quorate_core::storage::{BackupError, DiskOp, DiskReply};
use quorate_files::Files;

use crate::random::random;

/// The number of bytes that are read or written at once.
pub(crate) const CHUNK: usize = 256 << 10;

/// Founds a new cluster from a [`backup`](crate::Handle::backup), in the empty directory `files`. Its only member
/// is the node `id`, which the others will reach at `address`. This function blocks, and reads `backup` twice from
/// its start.
///
/// Then start that node, with a new database if its state is on disk. Start the others with empty directories and with
/// that node among their peers. The new cluster has a new id, so the old nodes cannot join it. **Restore at one node only.**
/// That node does not serve while it hears another cluster with its name, and its health says so.
///
/// The log's index and term jump ahead to the present time in microseconds and in milliseconds, so that fencing tokens keep
/// growing. A session that was opened after the backup has expired. The new cluster keeps the backup's feature level, and
/// its cluster version, which it upgrades to [`OLDEST_SERVED`](quorate_core::raft::OLDEST_SERVED) if that is higher.
///
/// # Errors
///
/// If the backup is damaged or incomplete, or the directory is not empty, nothing is written. After an error of the
/// disk, the directory is emptied again if that is possible.
pub fn restore(
    mut backup: impl Read + Seek + Send + 'static,
    files: &Files,
    id: impl Into<NodeId>,
    address: impl ToString,
) -> io::Result<()> {
    let (id, address) = (id.into(), address.to_string());
    check_target(files, id)?;
    let (mut verifier, mut chunk) = (BackupReader::new(|_: &[u8]| Ok(())), vec![0; CHUNK]);
    backup.rewind()?;
    while let len @ 1.. = backup.read(&mut chunk)? {
        verifier.push(&chunk[..len]).map_err(unusable)?;
    }
    let point = verifier.finish().map_err(unusable)?.point;
    backup.rewind()?;

    let remains = Remains {
        term: point.last.term,
        last: point.last,
        stamp: point.stamp,
        view: State::of(backup),
        peer_address: address,
        client_address: String::new(),
    };
    found(files, id, remains.skip_ahead(quorate_files::internal::clock::unix_ms()))
}

/// Founds a new cluster whose data is the [`export`](quorate_core::replica::Durable::export) of an existing
/// database, in the empty directory `files`. Its only member is the node `id`, which the others will reach at
/// `address`. This function blocks until the whole export is in the directory.
///
/// Then start that node as after [`restore`], with a new database. The node imports the data, and passes it on to
/// each node that is added. Like any new cluster, this one gets the newest cluster version, and the feature level of
/// its build. Its index and its term jump ahead as after a restore, because the data may have fencing tokens and cursors of an
/// earlier cluster. If a crash interrupts the import and the node then refuses its database, give it a new one again.
///
/// # Errors
///
/// If the directory is not empty, nothing is written. After an error of the export or of the disk, the
/// directory is emptied again if that is possible.
pub fn found_from(
    export: Export,
    files: &Files,
    id: impl Into<NodeId>,
    address: impl ToString,
) -> io::Result<()> {
    let id = id.into();
    check_target(files, id)?;
    found(
        files,
        id,
        remains_of(export, address.to_string()).skip_ahead(quorate_files::internal::clock::unix_ms()),
    )
}

fn check_target(files: &Files, id: NodeId) -> io::Result<()> {
    if id.0 == 0 {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the ids of nodes count from 1"));
    }
    if !matches!(files.perform(&DiskOp::List).map_err(io::Error::other)?, DiskReply::Files(it) if it.is_empty())
    {
        let text = "the data directory is not empty, and nothing was changed; use a new directory";
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, text));
    }
    Ok(())
}

fn found(files: &Files, id: NodeId, remains: Remains<impl View>) -> io::Result<()> {
    let config = embedded::Config::new(id, [(id, &remains.peer_address)], random()?).node;
    // The directory takes the name with which its node first starts.
    let mut job =
        Refounding::new(Settings { name: None, ..config.storage() }, successor_id(random()?), remains);
    files.run(&mut job);
    job.take().map(drop).map_err(|error| {
        // `check_target` has found the locked directory empty, so all its files are from this attempt. They would make the
        // next attempt fail.
        let is_cleared = matches!(files.perform(&DiskOp::List), Ok(DiskReply::Files(names))
            if names.iter().all(|it| files.perform(&DiskOp::Remove { file: it.0 }).is_ok()));
        let advice = if is_cleared { "you can repeat this" } else { "empty the directory, and repeat this" };
        io::Error::other(format!("{error}; no node was made, so {advice}"))
    })
}

fn unusable(error: BackupError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the backup {error}"))
}

type Push = Box<dyn FnMut(&[u8]) -> Result<(), RestoreError> + Send>;

/// The state within a backup, without the header and the trailer, which name the old cluster.
struct State<R> {
    source: R,
    /// The parser of the backup, which sends the state's bytes to `found`. `None` after the end.
    reader: Option<BackupReader<Push>>,
    found: Receiver<Vec<u8>>,
    error: Option<io::Error>,
}

impl<R: Read> State<R> {
    fn of(source: R) -> Self {
        let (sender, found) = channel();
        let push: Push = Box::new(move |bytes| sender.send(bytes.to_vec()).or(Ok(())));
        Self { source, reader: Some(BackupReader::new(push)), found, error: None }
    }

    /// Parses the next bytes of the source. The checksum is verified again, in case the file has changed.
    fn parse(&mut self, mut reader: BackupReader<Push>) -> io::Result<()> {
        let mut chunk = vec![0; CHUNK];
        match self.source.read(&mut chunk)? {
            0 => return reader.finish().map(drop).map_err(unusable),
            len => reader.push(&chunk[..len]).map_err(unusable)?,
        }
        self.reader = Some(reader);
        Ok(())
    }
}

impl<R: Read + Send + 'static> View for State<R> {
    fn read(&mut self, _target: usize, out: &mut Vec<u8>) -> bool {
        let Some(reader) = self.reader.take() else { return false };
        self.error = self.parse(reader).err();
        self.found.try_iter().for_each(|bytes| out.extend(bytes));
        true
    }

    fn take_error(&mut self) -> Option<StateError> {
        self.error.take().map(Into::into)
    }
}

#[test]
fn failed_founding_leaves_an_empty_directory_and_can_be_repeated() {
    let directory = tempfile::tempdir().unwrap();
    let files = Files::open(directory.path()).unwrap();
    let failing = [Ok(vec![1]), Err(io::Error::other("the export fails").into())];
    let error = found_from(Box::new(failing.into_iter()), &files, 1, "a:1").unwrap_err();
    assert!(error.to_string().ends_with("you can repeat this"), "{error}");
    found_from(Box::new([Ok(vec![1])].into_iter()), &files, 1, "a:1").unwrap();

    let error = found_from(Box::new([Ok(vec![2])].into_iter()), &files, 1, "a:1").unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
    assert!(directory.path().join("identity").exists(), "a refusal removes nothing");
}
