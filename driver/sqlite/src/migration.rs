//! Changes of the schema as numbered commands.
//!
//! The table `quorate_migrations` has a row for each migration that has run. Its column `sql` has a hash of the text, because
//! a dump's text would keep rows that the user has deleted. Before cluster version 11 it has the text itself.

use std::borrow::Cow;

use rusqlite::OptionalExtension;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3Default;

use crate::activity::DEFAULT_STEPS;
use crate::error::is_failure;
use crate::guard::{Guarded, lossy};
use crate::rules::Rules;
use crate::{Error, Transaction, words};

/// The beginning of a stored hash, with which no SQL begins.
const HASH: &str = "hash:";

/// A numbered change of the schema, for an [`App`](crate::App) that is written by hand. Put it into a command, and pass it to
/// [`Transaction::migrate`]. [`#[calls]`](crate::calls) does all that for a folder of files.
///
/// The command carries the SQL, so a leader of an earlier build can run it.
/// A migration that has run is skipped, so each node can send all migrations at each start. Comments, spacing, line endings,
/// byte order marks and spare semicolons may change afterwards.
///
/// To rebuild a table, create the new table, copy the rows, drop the old table and rename the new one, all in one
/// migration. The rows that refer to the table stay. Create its indexes and triggers again.
///
/// A migration file that was written for plain SQLite runs unchanged, with its `BEGIN`, its temporary tables and its
/// pragmas. So does the output of the shell's `.dump`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    number: u32,
    level: u64,
    sql: Cow<'static, str>,
}

impl Migration {
    /// Creates a migration of any number of statements. Numbers count from 1, without gaps.
    ///
    /// `level` is the [`LEVEL`](crate::App::LEVEL) of the first build that works with the new schema. Until the cluster
    /// is upgraded to it, the call fails with `NotUpgraded`, so that build must also work with the old schema.
    pub const fn new(number: u32, level: u64, sql: &'static str) -> Self {
        Self { number, level, sql: Cow::Borrowed(sql) }
    }

    /// Returns the position among the migrations, from 1.
    pub const fn number(&self) -> u32 {
        self.number
    }

    /// Returns the feature level. [`App::level`](crate::App::level) must return it for the migration's command.
    pub const fn level(&self) -> u64 {
        self.level
    }

    pub(crate) fn hash(&self) -> String {
        hash(&self.sql)
    }
}

/// Returns the hash of the words of `sql`, unless that is a hash already. **Stored hashes depend on this function.**
fn hash(sql: &str) -> String {
    if sql.starts_with(HASH) {
        return sql.into();
    }
    let mut hasher = Xxh3Default::new();
    for statement in words::statements(&words::without_marks(sql).replace("\r\n", "\n")) {
        for (_, token) in words::tokens(statement) {
            hasher.update(token.as_bytes());
            hasher.update(b"\xff");
        }
        hasher.update(b"\xfe");
    }
    format!("{HASH}{:032x}", hasher.digest128())
}

/// Returns the number and the hash of each migration that has run, in order.
pub(crate) fn hashes(guarded: &Guarded) -> rusqlite::Result<Vec<(i64, String)>> {
    let read = || {
        let mut select =
            guarded.db.prepare("SELECT number, sql FROM main.quorate_migrations ORDER BY number")?;
        select.query_map([], |row| Ok((row.get(0)?, hash(&lossy(row, 1)?))))?.collect()
    };
    unless_foreign(guarded, read)
}

/// Replaces the stored texts by their hashes.
pub(crate) fn replace_texts(guarded: &Guarded) -> rusqlite::Result<()> {
    let update = "UPDATE OR IGNORE main.quorate_migrations SET sql = ?2 WHERE number = ?1";
    let all = hashes(guarded)?;
    unless_foreign(guarded, || all.into_iter().try_for_each(|row| guarded.db.execute(update, row).map(drop)))
}

/// Runs `work` on the table of migrations. That may be missing or be a user's own table, which must halt no node.
fn unless_foreign<T: Default>(
    guarded: &Guarded,
    work: impl FnOnce() -> rusqlite::Result<T>,
) -> rusqlite::Result<T> {
    match guarded.unlimited(work) {
        Err(error) if !is_failure(&error, true, true) => Ok(T::default()),
        result => result,
    }
}

impl Transaction<'_> {
    /// Runs `migration` unless it has run before, and returns whether it has run now. In that case the command may go on
    /// to convert rows in Rust.
    ///
    /// # Errors
    ///
    /// A statement fails, an earlier migration is missing, this number has run with other SQL, or the command's level is
    /// too low. The whole command then fails, and a corrected migration can take the same number.
    pub fn migrate(&self, migration: &Migration) -> Result<bool, Error> {
        self.try_migration(migration).inspect_err(|error| _ = self.doom.set(error.clone()))
    }

    /// Returns the number of the last migration that has run, or 0. A build that must work before and after a migration
    /// with a level can choose its SQL by this.
    pub fn last_migration(&self) -> Result<u32, Error> {
        self.own(|it| {
            if !it.has_table("quorate_migrations")? {
                return Ok(0);
            }
            it.db
                .prepare_cached("SELECT ifnull(max(number), 0) FROM quorate_migrations")?
                .query_row([], |row| row.get(0))
        })
    }

    fn try_migration(&self, Migration { number, level, sql }: &Migration) -> Result<bool, Error> {
        let refuse =
            |why: String| Err(Error::refused(format!("migration {number} was not run, because {why}")));
        let (next, has_hashes) = (self.last_migration()? + 1, self.rules() >= Rules::Of020);
        if *level > self.command_level {
            return refuse(format!(
                "its command lacks the level {level}; return Migration::level from App::level"
            ));
        } else if !(1..=next).contains(number) {
            return refuse(format!("the next number is {next}; send the migrations in order"));
        } else if *number < next {
            let select = "SELECT sql FROM quorate_migrations WHERE number = ?";
            let stored: Option<String> =
                self.own(|it| it.db.query_row(select, [number], |row| row.get(0)).optional())?;
            let differs = |stored: String| match has_hashes {
                true => hash(&stored) != hash(sql),
                false => words::tokens(&stored).map(|it| it.1).ne(words::tokens(sql).map(|it| it.1)),
            };
            if stored.is_some_and(differs) {
                return refuse(format!(
                    "it has run with other SQL; restore that text, and add migration {next}"
                ));
            }
            return Ok(false);
        }
        // A node takes no call before its migrations have run, so refusing this would also block the deletions.
        self.guarded.notes().scarcity = None;
        // The leader's build may be older than this migration, and have a low limit for its own commands.
        if self.recorder.is_some() {
            self.guarded.activity().allow(DEFAULT_STEPS);
        }
        self.note_migration(*number, &if has_hashes { hash(sql).into() } else { sql.clone() })?;
        let result = self.execute_batch(sql).map(|()| true);
        // The statements of a migration are not the build's.
        self.misfit.take();
        result
    }

    /// Stores that the migration `number` has run with the SQL whose hash or text is `stored`.
    pub(crate) fn note_migration(&self, number: u32, stored: &str) -> Result<(), Error> {
        self.has_changed_schema.set(true);
        if let Some(recorder) = &self.recorder {
            recorder.borrow_mut().add_migration(number, stored);
        }
        self.own(|it| {
            it.db.execute_batch("CREATE TABLE IF NOT EXISTS quorate_migrations (number INTEGER PRIMARY KEY, sql TEXT NOT NULL)")?;
            it.db.execute("INSERT INTO quorate_migrations VALUES (?, ?)", (number, stored)).map(drop)
        })
    }
}
