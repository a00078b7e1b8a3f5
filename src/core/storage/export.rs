//! Takes a database's export out of a backup, and makes the first state of a new cluster from an export.

use alloc::string::String;

use super::BackupError;
use super::backup::BackupReader;
use super::refounding::Remains;
use crate::raft::Stamp;
use crate::replica::{Export, Exported, RestoreError, Unpacker, View};

type Unused = fn(&[u8]) -> Result<(), RestoreError>;

/// Verifies the backup of a state [on disk](crate::replica::Durable) as it is streamed in, and yields the chunks of
/// the database's [`Export`]. The backup may have any feature level.
#[derive(Debug)]
pub struct ExportReader {
    file: BackupReader<Unused>,
    state: Unpacker,
}

impl ExportReader {
    /// Creates a reader that has not received any bytes yet.
    pub fn new() -> Self {
        Self { file: BackupReader::new(|_| Ok(())), state: Unpacker::new() }
    }

    /// Consumes the next `bytes` of the backup, and passes each chunk that they complete to `sink`. Do not rely on
    /// the chunks before [`finish`](Self::finish) has succeeded. Fails if the file's header is invalid.
    pub fn push(&mut self, bytes: &[u8], sink: &mut dyn FnMut(&[u8])) -> Result<(), BackupError> {
        self.file.push_through(bytes, |_, state| self.state.push(state, sink))
    }

    /// Verifies that the backup is complete and intact, and that it holds a database.
    pub fn finish(self) -> Result<(), BackupError> {
        self.file.finish()?;
        self.state.finish().map_err(BackupError::State)
    }
}

impl Default for ExportReader {
    fn default() -> Self {
        Self::new()
    }
}

/// Returns the state of a new cluster whose data is `export`, and whose only node has `peer_address`.
pub fn remains_of(export: Export, peer_address: String) -> Remains<impl View> {
    let (last, view) = (Exported::FOUNDING, Exported::founding(export));
    Remains {
        term: last.term,
        last,
        stamp: Stamp::default(),
        view,
        peer_address,
        client_address: String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{Configuration, SnapshotPoint};
    use crate::storage::Backup;

    fn read(file: &[u8], step: usize) -> Result<Vec<Vec<u8>>, BackupError> {
        let (mut reader, mut chunks) = (ExportReader::new(), Vec::new());
        let _: &dyn Send = &reader;
        file.chunks(step).try_for_each(|bytes| reader.push(bytes, &mut |it| chunks.push(it.to_vec())))?;
        reader.finish().map(|()| chunks)
    }

    #[test]
    fn export_reader_yields_the_chunks_of_an_intact_database_backup() {
        let chunks = vec![vec![1; 300], vec![], vec![2]];
        let Remains { last, stamp, view, .. } =
            remains_of(Box::new(chunks.clone().into_iter().map(Ok)), "a:1".into());
        let point = SnapshotPoint { last, stamp, configuration: Configuration::default() };
        let (mut backup, mut file) = (Backup::new(7, &point, view), Vec::new());
        while backup.read(64, &mut file) {}
        (1..file.len()).step_by(13).for_each(|step| assert_eq!(read(&file, step).as_ref(), Ok(&chunks)));
        assert_eq!(read(&file[..file.len() - 1], 50), Err(BackupError::CutShort));
        *file.iter_mut().nth_back(200).unwrap() ^= 1;
        assert_eq!(read(&file, 50), Err(BackupError::Damaged));
    }
}
