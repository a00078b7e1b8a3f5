//! The form that an exported database has in a snapshot or a backup, with its writer and its parser.
//!
//! ```text
//! "QDB1" | digest u128 | for each chunk: length u32, bytes | 0xffffffff
//! ```
//!
//! The lengths let an import see the same chunks that the export made. The digest is that of the exported state,
//! which a node reports until it has imported the snapshot.

use alloc::vec::Vec;

use bytes::{Buf, BufMut};

use super::{Casts, Export, StateError};
use crate::raft::{LogId, Stamp, Version};
use crate::replica::apply::Machine;
use crate::replica::session::KeysView;
use crate::replica::snapshot::{Clocks, Head};
use crate::replica::unix_time::UnixTime;
use crate::replica::{Catalog, RestoreError, StateMachine, View};

const MAGIC: &[u8; 4] = b"QDB1";
const END: u32 = u32::MAX;

/// The maximum length of a chunk, in bytes.
const MAX_CHUNK: usize = 1 << 30;

/// A view of a replica whose state is on disk. It yields the snapshot's head, and then the exported database.
pub(crate) struct Exported {
    head: Head,
    digest: Option<u128>,
    chunks: Option<Export>,
    error: Option<StateError>,
}

impl Exported {
    /// The position of the snapshot with which a cluster is founded from an export. The snapshot takes the place of
    /// the first entry, so no node can get the log without the data.
    pub(crate) const FOUNDING: LogId = LogId::new(1, 1);

    /// Returns the snapshot of a new cluster whose data is `export`. Only a database can compute the digest, so the
    /// snapshot has none.
    pub(crate) fn founding(export: Export) -> Self {
        let clocks = Clocks { stamp: Stamp::default(), unix: UnixTime::default() };
        let (catalog, keys) = (Catalog::default(), KeysView::default());
        let head = Head::new(Self::FOUNDING, clocks, Version::FIRST, &catalog, Vec::new(), keys);
        Self { head, digest: Some(0), chunks: Some(export), error: None }
    }

    /// Exports `machine` as of its last commit. If the database refuses, the view ends with that error.
    pub(super) fn of<S: StateMachine>(machine: &Machine<S>, casts: Casts<S>) -> Self {
        let (chunks, error) = match (casts.shared)(&machine.state).export() {
            Ok(chunks) => (Some(chunks), None),
            Err(error) => (None, Some(error)),
        };
        Self { head: machine.head(), digest: Some(machine.state.digest()), chunks, error }
    }
}

impl View for Exported {
    fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        if self.head.read(target, out) {
            return true;
        }
        if let Some(digest) = self.digest.take() {
            out.put_slice(MAGIC);
            out.put_u128_le(digest);
            return true;
        }
        let Some(mut chunks) = self.chunks.take() else { return false };
        match chunks.next() {
            Some(Ok(chunk)) if chunk.len() <= MAX_CHUNK => {
                out.put_u32_le(chunk.len() as u32);
                out.put_slice(&chunk);
                self.chunks = Some(chunks);
            }
            Some(Ok(_)) => self.error = Some("a chunk of the export is longer than 1 GiB".into()),
            Some(Err(error)) => self.error = Some(error),
            None => out.put_u32_le(END),
        }
        self.error.is_none()
    }

    fn take_error(&mut self) -> Option<StateError> {
        self.error.take()
    }
}

/// The receiver of the chunks that [`Chunks`] finds.
pub(in crate::replica) type Sink<'a> = &'a mut dyn FnMut(&[u8]);

/// Parses an exported database from bytes that arrive in any lengths.
#[derive(Debug, Default)]
pub(in crate::replica) struct Chunks {
    next: Field,
    /// The number of bytes of the next field that have arrived.
    arrived: usize,
    /// Those bytes, unless they belong to a chunk that nobody wants.
    partial: Vec<u8>,
    digest: u128,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Field {
    #[default]
    Magic,
    Digest,
    Length,
    Chunk(usize),
    Nothing,
}

impl Chunks {
    /// Consumes the next `bytes`, and passes each chunk that they complete to `sink`.
    pub(in crate::replica) fn push(
        &mut self,
        mut bytes: &[u8],
        mut sink: Option<Sink<'_>>,
    ) -> Result<(), RestoreError> {
        loop {
            let len = match self.next {
                Field::Magic | Field::Length => 4,
                Field::Digest => 16,
                Field::Chunk(len) => len,
                Field::Nothing if bytes.is_empty() => return Ok(()),
                Field::Nothing => return Err(RestoreError::Length),
            };
            let taken;
            (taken, bytes) = bytes.split_at(bytes.len().min(len - self.arrived));
            self.arrived += taken.len();
            if sink.is_some() || !matches!(self.next, Field::Chunk(_)) {
                self.partial.extend_from_slice(taken);
            }
            if self.arrived < len {
                return Ok(());
            }
            self.next = self.end_field(&mut sink)?;
            self.arrived = 0;
            self.partial.clear();
        }
    }

    /// Handles the complete field in `partial`, and returns the field that follows.
    fn end_field(&mut self, sink: &mut Option<Sink<'_>>) -> Result<Field, RestoreError> {
        let mut field = self.partial.as_slice();
        match self.next {
            Field::Magic if field == MAGIC => return Ok(Field::Digest),
            Field::Magic => {
                return Err(RestoreError::Malformed("it holds a state in memory, and no database"));
            }
            Field::Digest => self.digest = field.get_u128_le(),
            Field::Chunk(_) => sink.iter_mut().for_each(|sink| sink(field)),
            Field::Length => {
                return match field.get_u32_le() {
                    END => Ok(Field::Nothing),
                    len if len as usize <= MAX_CHUNK => Ok(Field::Chunk(len as usize)),
                    _ => Err(RestoreError::Malformed("a chunk of the database is too long")),
                };
            }
            Field::Nothing => return Ok(Field::Nothing),
        }
        Ok(Field::Length)
    }

    /// Checks that the export is complete, and returns the digest of its state.
    pub(in crate::replica) fn finish(self) -> Result<u128, RestoreError> {
        if self.next == Field::Nothing { Ok(self.digest) } else { Err(RestoreError::Length) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(chunks: &[&[u8]]) -> Vec<u8> {
        let mut bytes = [&MAGIC[..], &7u128.to_le_bytes()].concat();
        for chunk in chunks {
            bytes.put_u32_le(chunk.len() as u32);
            bytes.put_slice(chunk);
        }
        bytes.put_u32_le(END);
        bytes
    }

    fn parse(bytes: &[u8], step: usize) -> Result<(u128, Vec<Vec<u8>>), RestoreError> {
        let (mut parser, mut found) = (Chunks::default(), Vec::new());
        for part in bytes.chunks(step) {
            parser.push(part, Some(&mut |chunk| found.push(chunk.to_vec())))?;
        }
        Ok((parser.finish()?, found))
    }

    #[test]
    fn parser_returns_the_same_chunks_wherever_the_bytes_are_split() {
        let chunks: [&[u8]; 4] = [b"first", b"", b"a longer chunk", b""];
        for step in 1..60 {
            assert_eq!(parse(&encoded(&chunks), step), Ok((7, chunks.map(<[u8]>::to_vec).into())));
        }
    }

    #[test]
    fn parser_refuses_an_export_that_is_cut_short_or_goes_on() {
        let bytes = encoded(&[b"data"]);
        (0..bytes.len()).for_each(|len| assert_eq!(parse(&bytes[..len], 3), Err(RestoreError::Length)));
        assert_eq!(parse(&[&bytes[..], b"x"].concat(), 3), Err(RestoreError::Length));
        assert!(matches!(parse(&bytes[1..], 3), Err(RestoreError::Malformed(_))));
        assert!(matches!(parse(&[b"QDB2", &bytes[4..]].concat(), 3), Err(RestoreError::Malformed(_))));
    }

    #[test]
    fn parser_refuses_a_chunk_of_more_than_1_gib_before_its_bytes_arrive() {
        for (len, is_accepted) in [(1_u32 << 30, true), ((1 << 30) + 1, false)] {
            let bytes = [&MAGIC[..], &[0; 16], &len.to_le_bytes()].concat();
            assert_eq!(Chunks::default().push(&bytes, None).is_ok(), is_accepted);
        }
    }
}
