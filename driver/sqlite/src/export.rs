//! Exports a live database as the bytes of an SQLite file, without a temporary copy.
//!
//! While a read transaction is open, no checkpoint writes a later commit into the database's file. So the export opens
//! one, and reads that file. If another reader has kept some earlier commits in the write-ahead log, their pages are taken
//! from there. The log cannot start over before the transaction ends. Each page is verified.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use quorate_core::internal::Damaged;
use quorate_core::replica::{Export, StateError};
use rusqlite::Connection;

use crate::checksums::Checksums;
use crate::frames::Placed;
use crate::lock;
use crate::readers::{Loan, Readers};

/// The length of a chunk, in bytes, which is a multiple of every page size.
pub(crate) const CHUNK: u64 = 1 << 20;

/// An export that is being read, or why it was abandoned.
type Slot = Mutex<Result<Pages, String>>;

/// The exports of one database.
#[derive(Default)]
pub(crate) struct Exports {
    open: Mutex<Vec<Weak<Slot>>>,
}

impl Exports {
    /// Begins an export. `writer` is the only connection that writes or checkpoints, and has no open transaction.
    pub(crate) fn begin(&self, readers: &Arc<Readers>, writer: &Connection) -> Result<Export, StateError> {
        let (transaction, checksums) = (readers.begin()?, Arc::clone(&readers.source.checksums));
        let (is_busy, frames, copied): (bool, i64, i64) =
            writer.query_row("PRAGMA wal_checkpoint(PASSIVE)", [], |row| row.try_into())?;
        if is_busy {
            return Err("another program is writing to the database; let it open the file read-only".into());
        }
        let (page_len, len) = lengths(&transaction.db)?;
        let frames = checksums.frames(if copied == frames { 0 } else { frames as usize });
        let in_wal = frames.into_iter().map(|it| (it.in_data, it)).collect();
        let pages = Pages { _transaction: transaction, checksums, in_wal, page_len, len };
        let (slot, mut open) = (Arc::new(Mutex::new(Ok(pages))), lock(&self.open));
        open.retain(|it| it.strong_count() > 0);
        open.push(Arc::downgrade(&slot));
        Ok(Box::new(
            (0..len)
                .step_by(CHUNK as usize)
                .map(move |start| Ok(lock(&slot).as_ref().map_err(String::clone)?.read(start)?)),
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
    _transaction: Loan,
    checksums: Arc<Checksums>,
    /// The newest frame of each page that the write-ahead log has, by the page's offset in the database.
    in_wal: BTreeMap<u64, Placed>,
    page_len: u64,
    len: u64,
}

impl Pages {
    fn read(&self, start: u64) -> Result<Vec<u8>, Damaged> {
        let end = self.len.min(start + CHUNK);
        let mut chunk = vec![0; (end - start) as usize];
        self.checksums
            .read_data(start, &mut chunk, |at| self.in_wal.contains_key(&(at - at % self.page_len)))?;
        for (at, frame) in self.in_wal.range(start..end) {
            self.checksums
                .read_frame(*frame, &mut chunk[(at - start) as usize..][..self.page_len as usize])?;
        }
        Ok(chunk)
    }
}
