//! Verifies and loads a backup file or a node's snapshot file.

use std::io::{self, Read};

use quorate_core::internal::BackupReader;
use quorate_core::replica::{ReplicaRestorer, RestoreError, Restored, Restorer, StateMachine};
use quorate_core::storage::{BackupError, BackupMeta};

/// Reads the whole file and verifies its checksum, passing the serialized state to `push` in chunks. Returns
/// the file's metadata.
pub fn verify(
    file: &mut dyn Read,
    push: impl FnMut(&[u8]) -> Result<(), RestoreError>,
) -> io::Result<BackupMeta> {
    let (mut reader, mut chunk) = (BackupReader::new(push), vec![0; 256 << 10]);
    loop {
        match file.read(&mut chunk)? {
            0 => return reader.finish().map_err(io::Error::other),
            n => reader.push(&chunk[..n]).map_err(io::Error::other)?,
        }
    }
}

pub fn refused_state(error: RestoreError) -> io::Error {
    io::Error::other(BackupError::State(error))
}

/// Restores the state machine from a file. This needs as much memory as a running node.
pub fn restore<S: StateMachine>(file: &mut dyn Read) -> io::Result<(BackupMeta, Restored<S>)> {
    let mut restorer = ReplicaRestorer::<S>::new();
    let meta = verify(file, |bytes| restorer.push(bytes))?;
    Ok((meta, restorer.finish().map_err(refused_state)?))
}
