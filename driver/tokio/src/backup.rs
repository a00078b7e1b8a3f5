//! Backups: writes the state of a running node to a stream, and founds a new cluster from such a stream.

use std::io::{self, Read, Seek, Write};
use std::panic;
use std::sync::mpsc::{Receiver, channel};

use quorate_core::clerk::Call;
use quorate_core::raft::{DiskId, NodeId};
use quorate_core::replica::{Request, RestoreError, StateError, StateMachine, View};
use quorate_core::storage::{BackupError, BackupReader, DiskOp, DiskReply, Refounding, Remains};

use crate::random::random;
use crate::{Config, Files, Handle};

/// The number of bytes that are read or written at once.
const CHUNK: usize = 256 << 10;

impl<S: StateMachine> Handle<S> {
    /// Writes a backup to `out`, and returns `out`. The backup holds every write that any node acknowledged before
    /// this call, and the sessions. [`restore`] founds a new cluster from it.
    ///
    /// Any node can make a backup, and writes go on meanwhile. The bytes are produced and written on one of tokio's
    /// blocking threads. If `out` is a file, sync it afterwards.
    ///
    /// # Errors
    ///
    /// No majority was reached within the timeout, the state could not be read, or `out` has failed. What was
    /// written until then is incomplete, and `restore` refuses it.
    pub async fn backup<W: Write + Send + 'static>(&self, out: W) -> io::Result<W> {
        self.call(Call::Other(Request::Barrier)).await.map_err(io::Error::other)?;
        self.backup_local(out).await
    }

    /// Like [`backup`](Self::backup), but saves what this node has applied, without contacting other nodes. Use this
    /// to found a new cluster from a survivor when no majority is left. The latest acknowledged writes may be missing.
    ///
    /// # Errors
    ///
    /// The node has no state yet, the state could not be read, or `out` has failed.
    pub async fn backup_local<W: Write + Send + 'static>(&self, mut out: W) -> io::Result<W> {
        let mut backup = self.look_at_state(|node| node.backup()).await.map_err(io::Error::other)?;
        let writing = tokio::task::spawn_blocking(move || {
            let mut chunk = Vec::new();
            while backup.read(CHUNK, &mut chunk) {
                out.write_all(&chunk)?;
                chunk.clear();
            }
            backup.take_error().map_or(Ok(()), |error| Err(io::Error::other(error)))?;
            out.flush().map(|()| out)
        });
        match writing.await.map_err(|error| error.try_into_panic()) {
            Ok(written) => written,
            Err(Ok(cause)) => panic::resume_unwind(cause),
            Err(Err(cancelled)) => Err(io::Error::other(cancelled)),
        }
    }
}

/// Founds a new cluster from a [`backup`](Handle::backup), in the empty directory `files`. Its only member is the
/// node `id`, which the others will reach at `address`. This function blocks, and reads `backup` twice from its start.
///
/// Then start that node with itself as the only founder, with [`Config::may_found`] turned off, and with a new
/// database if its state is on disk. Add further nodes with [`Handle::add_learner`]. The new cluster has a new id, so the old nodes cannot join it.
///
/// # Errors
///
/// If the backup is damaged or incomplete, or the directory is not empty, nothing is written. After an error of the
/// disk, empty the directory before the next attempt.
pub fn restore(
    mut backup: impl Read + Seek + Send + 'static,
    files: &Files,
    id: impl Into<NodeId>,
    address: impl ToString,
) -> io::Result<()> {
    let (id, address) = (id.into(), address.to_string());
    if id.0 == 0 {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the ids of nodes count from 1"));
    }
    if !matches!(files.perform(&DiskOp::List).map_err(io::Error::other)?, DiskReply::Files(it) if it.is_empty())
    {
        let text = "the data directory is not empty, and nothing was changed; restore into a new directory";
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, text));
    }
    let (mut verifier, mut chunk) = (BackupReader::new(|_: &[u8]| Ok(())), vec![0; CHUNK]);
    backup.rewind()?;
    while let len @ 1.. = backup.read(&mut chunk)? {
        verifier.push(&chunk[..len]).map_err(unusable)?;
    }
    let point = verifier.finish().map_err(unusable)?.point;
    backup.rewind()?;

    let mut settings = Config::new(id, [(id, &address)]).node;
    settings.fresh_disk = DiskId(random()?);
    let remains = Remains {
        term: point.last.term,
        last: point.last,
        stamp: point.stamp,
        view: State::of(backup),
        peer_address: address,
        client_address: String::new(),
    };
    let mut job = Refounding::new(settings.storage(), random()?, remains);
    files.run(&mut job);
    job.take().map(drop).map_err(io::Error::other)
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
