//! Exports a live database as the bytes of an SQLite file, without a temporary copy.
//!
//! While a read transaction is open, no checkpoint writes a later commit into the database's file. So the export opens
//! one, and reads that file. If another reader has kept some earlier commits in the write-ahead log, their pages are taken
//! from there: <https://www.sqlite.org/fileformat2.html#the_write_ahead_log> has the format. The log cannot start over
//! before the transaction ends.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::sync::{Arc, Mutex, Weak};

use quorate_core::replica::{Export, StateError};
use rusqlite::Connection;

use crate::{DATA, WAL, lock, readers};

/// The length of a chunk, in bytes, which is a multiple of every page size.
pub(crate) const CHUNK: u64 = 1 << 20;

const WAL_HEADER: u64 = 32;
const FRAME_HEADER: u64 = 24;

/// An export that is being read, or why it was abandoned.
type Slot = Mutex<Result<Pages, String>>;

/// The exports of one database.
pub(crate) struct Exports {
    /// Closing any descriptor of this file would release SQLite's POSIX locks, so all exports share one that outlives the
    /// connections.
    data: Arc<Mutex<File>>,
    open: Mutex<Vec<Weak<Slot>>>,
}

impl Exports {
    pub(crate) fn new(directory: &Path) -> io::Result<Self> {
        Ok(Self { data: Arc::new(File::open(directory.join(DATA))?.into()), open: Mutex::default() })
    }

    /// Begins an export. `writer` is the only connection that writes or checkpoints, and has no open transaction.
    pub(crate) fn begin(&self, directory: &Path, writer: &Connection) -> Result<Export, StateError> {
        let transaction = readers::connect(directory)?;
        let (is_busy, frames, copied): (bool, i64, i64) =
            writer.query_row("PRAGMA wal_checkpoint(PASSIVE)", [], |row| row.try_into())?;
        if is_busy {
            return Err("another program is writing to the database; let it open the file read-only".into());
        }
        transaction.execute_batch("BEGIN")?;
        let (page_len, len) = lengths(&transaction)?;
        let pages = Pages {
            _transaction: transaction,
            data: Arc::clone(&self.data),
            wal: File::open(directory.join(WAL))?,
            unread_frames: if copied == frames { 0 } else { frames as u64 },
            in_wal: BTreeMap::new(),
            page_len,
            len,
        };
        let (slot, mut open) = (Arc::new(Mutex::new(Ok(pages))), lock(&self.open));
        open.retain(|it| it.strong_count() > 0);
        open.push(Arc::downgrade(&slot));
        Ok(Box::new(
            (0..len)
                .step_by(CHUNK as usize)
                .map(move |start| Ok(lock(&slot).as_mut().map_err(|why| why.clone())?.read(start)?)),
        ))
    }

    pub(crate) fn is_any_open(&self) -> bool {
        lock(&self.open).iter().any(|it| it.strong_count() > 0)
    }

    /// Ends the transactions of all exports, whose next chunk is then this error.
    pub(crate) fn abandon(&self, why: &str) {
        lock(&self.open)
            .drain(..)
            .filter_map(|it| it.upgrade())
            .for_each(|slot| *lock(&slot) = Err(why.into()));
    }
}

/// Returns the length of a page and of the database, in bytes.
pub(crate) fn lengths(db: &Connection) -> rusqlite::Result<(u64, u64)> {
    let number = |pragma| db.query_row(pragma, [], |row| row.get::<_, u32>(0)).map(u64::from);
    let (count, page_len) = (number("PRAGMA page_count")?, number("PRAGMA page_size")?);
    Ok((page_len, count * page_len))
}

struct Pages {
    _transaction: Connection,
    data: Arc<Mutex<File>>,
    wal: File,
    unread_frames: u64,
    /// Maps the offset of a page in the database to that of its newest version in the write-ahead log.
    in_wal: BTreeMap<u64, u64>,
    page_len: u64,
    len: u64,
}

impl Pages {
    fn read(&mut self, start: u64) -> io::Result<Vec<u8>> {
        for frame in 0..std::mem::take(&mut self.unread_frames) {
            let (at, mut number) = (WAL_HEADER + frame * (FRAME_HEADER + self.page_len), [0; 4]);
            read_at(&self.wal, at, &mut number)?;
            self.in_wal.insert(
                u64::from(u32::from_be_bytes(number).saturating_sub(1)) * self.page_len,
                at + FRAME_HEADER,
            );
        }
        let (end, data) = (self.len.min(start + CHUNK), lock(&self.data));
        let mut chunk = vec![0; (end - start) as usize];
        // The newest pages may exist only in the write-ahead log.
        let stored = if self.in_wal.is_empty() { end } else { data.metadata()?.len().clamp(start, end) };
        read_at(&data, start, &mut chunk[..(stored - start) as usize])?;
        for (page, at) in self.in_wal.range(start..end) {
            read_at(&self.wal, *at, &mut chunk[(page - start) as usize..][..self.page_len as usize])?;
        }
        Ok(chunk)
    }
}

fn read_at(mut file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
    file.seek(SeekFrom::Start(offset))?;
    file.read_exact(buffer)
}
