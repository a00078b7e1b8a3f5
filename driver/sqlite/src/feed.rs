//! The feeds of a database, which are rows of one table.
//!
//! A row has a change with its number and the index of its entry, which together are its cursor. A feed keeps one row more
//! than its capacity, because the oldest cursor that it serves must be verified too.

use std::fmt;
use std::marker::PhantomData;

use quorate_core::internal::is_page_full;
use quorate_core::planted;
use quorate_core::typed::{Cursor, Page, decode, encode_checked};
use rusqlite::Row;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Error, Transaction};

const TABLE: &str = "quorate_feeds";

const CREATE: &str = "CREATE TABLE quorate_feeds (feed TEXT NOT NULL, count INTEGER NOT NULL, entry INTEGER NOT NULL, \
                      change BLOB NOT NULL, PRIMARY KEY (feed, count)) WITHOUT ROWID";

/// The latest changes of a database, which a driver's `Follower` returns once each and in order. This is the counterpart of
/// [a model's feed](quorate_core::typed::Feed), with the same cursors and pages. Declare it as a constant:
///
/// ```
/// use quorate_core::typed::{Cursor, Page};
/// use quorate_sqlite::{Error, Feed, Read, Write, calls};
///
/// const LOGOUTS: Feed<String> = Feed::new("logouts");
///
/// struct Accounts;
///
/// #[calls]
/// impl Accounts {
///     fn log_out(tx: &Write<'_>, user: String) -> Result<Cursor, Error> {
///         tx.execute("DELETE FROM sessions WHERE user = ?", [&user])?;
///         LOGOUTS.push(tx, &user)
///     }
///
///     fn logouts(tx: &Read<'_>, after: Cursor) -> Result<Page<String>, Error> {
///         LOGOUTS.page(tx, after, |_| true)
///     }
/// }
/// ```
///
/// The changes are stored as CBOR in the table `quorate_feeds`, so a later build must still be able to read them.
pub struct Feed<T> {
    name: &'static str,
    capacity: u64,
    changes: PhantomData<fn(T) -> T>,
}

impl<T> Feed<T> {
    /// Returns the feed that is stored under `name`. It keeps the last 10,000 changes.
    pub const fn new(name: &'static str) -> Self {
        Self::with_capacity(name, 10_000)
    }

    /// Returns a feed that keeps the last `capacity` changes. Any release may change that number.
    pub const fn with_capacity(name: &'static str, capacity: u64) -> Self {
        Self { name, capacity, changes: PhantomData }
    }

    /// Returns the position after the latest change. A query that lists rows should return it too, so that its caller can
    /// follow from exactly those rows.
    ///
    /// # Errors
    ///
    /// As for any statement.
    pub fn cursor(&self, tx: &Transaction<'_>) -> Result<Cursor, Error> {
        let select = "SELECT count, entry FROM quorate_feeds WHERE feed = ? ORDER BY count DESC LIMIT 1";
        let last = has_table(tx)?.then(|| tx.query_optional(select, [self.name], cursor_of)).transpose()?;
        Ok(last.flatten().unwrap_or_default())
    }
}

impl<T: Serialize + DeserializeOwned> Feed<T> {
    /// Appends a `change` within a command or a hook, and returns the position after it. If the command fails, the change is
    /// undone too. This also works while the cluster is short of disk space.
    ///
    /// # Errors
    ///
    /// The change does not survive serialization, or has more than 16 MiB. Or the rows of a statement are being read.
    pub fn push(&self, tx: &Transaction<'_>, change: &T) -> Result<Cursor, Error> {
        // Only the first push would fail by itself, which a test may never meet.
        if tx.depth.get() > 0 {
            return Err(Error::refused("a feed cannot change while rows are being read; collect them first"));
        }
        let change = encode_checked(change).map_err(|error| error.to_string())?;
        let (count, entry) = (self.cursor(tx)?.count() + 1, tx.context().index);
        let write = || {
            if count == 1 && !has_table(tx)? {
                tx.execute_batch(CREATE)?;
            }
            tx.execute(
                "INSERT INTO quorate_feeds VALUES (?, ?, ?, ?)",
                (self.name, count, entry, &change[..]),
            )?;
            if let oldest @ 2.. = count.saturating_sub(self.capacity) {
                tx.execute("DELETE FROM quorate_feeds WHERE feed = ? AND count < ?", (self.name, oldest))?;
            }
            Ok(Cursor::after(count, entry))
        };
        // The deletions that end a shortage may push too.
        let scarcity = tx.guarded.notes().scarcity.take();
        let result = write();
        tx.guarded.notes().scarcity = scarcity;
        result
    }

    /// Returns the changes after the cursor `after` for which `is_wanted` returns `true`. A page has at most 1,024 changes, and
    /// ends with the change that takes it to 256 KiB.
    ///
    /// # Errors
    ///
    /// This build cannot read a change.
    pub fn page(
        &self,
        tx: &Transaction<'_>,
        after: Cursor,
        mut is_wanted: impl FnMut(&T) -> bool,
    ) -> Result<Page<T>, Error> {
        let (mut changes, mut bytes, mut next) = (Vec::new(), 0, Cursor::default());
        let mut is_found = after == next;
        let mut visit = |row: &Row<'_>| {
            let cursor = cursor_of(row)?;
            if planted!("database-feed-skips-what-it-has-dropped") && cursor.count() > after.count() {
                (is_found, next) = (true, Cursor::after(cursor.count() - 1, 0));
            }
            if is_found && cursor.count() == next.count() + 1 {
                let encoded = row.get_ref(2)?.as_blob()?;
                let change = decode(encoded).map_err(|why| self.unreadable(cursor, &why))?;
                if is_wanted(&change) {
                    changes.push((cursor, change));
                    bytes += encoded.len();
                }
            } else {
                is_found = cursor == after;
                if planted!("database-feed-repeats-its-cursor") {
                    changes.extend(decode(row.get_ref(2)?.as_blob()?).map(|it| (cursor, it)));
                }
            }
            next = cursor;
            Ok(is_found && !is_page_full(changes.len(), bytes))
        };
        // A caller may send any cursor, but no row has a higher count.
        if let Ok(count) = i64::try_from(after.count())
            && has_table(tx)?
        {
            let select =
                "SELECT count, entry, change FROM quorate_feeds WHERE feed = ? AND count >= ? ORDER BY count";
            tx.statement(select, (self.name, count), true, &mut visit)?;
        }
        Ok(if is_found { Page::Changes { changes, next } } else { Page::Missed })
    }

    fn unreadable(&self, cursor: Cursor, why: &str) -> rusqlite::Error {
        let text = format!("this build cannot read the change {cursor} of the feed {}: {why}", self.name);
        rusqlite::Error::UserFunctionError(text.into())
    }
}

fn cursor_of(row: &Row<'_>) -> rusqlite::Result<Cursor> {
    Ok(Cursor::after(row.get(0)?, row.get(1)?))
}

/// The connection's own copy of the schema answers faster, but may not know a new table.
fn has_table(tx: &Transaction<'_>) -> Result<bool, Error> {
    tx.own(|it| Ok(it.db.table_exists(Some("main"), TABLE)? || it.has_table(TABLE)?))
}

impl<T> fmt::Debug for Feed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Feed").field("name", &self.name).field("capacity", &self.capacity).finish()
    }
}
