//! Changes of the schema as commands.
//!
//! The table `quorate_migrations` has a row for each migration, numbered in the order in which they have run. Its column `sql`
//! has a hash of the text, because a dump's text would keep rows that the user has deleted. Before cluster version 11 it has
//! the text itself. From version 12 on, the migrations of a folder add the column `version`, by which they are found. A
//! migration that is written by hand is found by its number.

use std::borrow::Cow;

use rusqlite::{OptionalExtension, Row};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3Default;

use crate::activity::DEFAULT_STEPS;
use crate::error::is_failure;
use crate::guard::{Guarded, lossy};
use crate::rules::{Rules, is_among};
use crate::{Error, Transaction, words};

/// The beginning of a stored hash, with which no SQL begins.
const HASH: &str = "hash:";

/// Stands for the hash of a migration that another tool has run. For sqlx, [`OF_SQLX`] and that tool's checksum follow.
pub(crate) const IMPORTED: &str = "hash:imported";
pub(crate) const OF_SQLX: &str = ":sqlx:";

pub(crate) const CREATE_MIGRATIONS: &str =
    "CREATE TABLE IF NOT EXISTS quorate_migrations (number INTEGER PRIMARY KEY, sql TEXT NOT NULL)";
pub(crate) const ADD_VERSIONS: &str = "ALTER TABLE quorate_migrations ADD COLUMN version TEXT";

/// A migration that has run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) number: i64,
    pub(crate) hash: String,
    pub(crate) version: Option<String>,
}

impl Record {
    pub(crate) fn is_imported(&self) -> bool {
        self.hash.starts_with(IMPORTED)
    }

    /// Returns sqlx's checksum in hexadecimal digits, if that tool has run the migration. It may be empty.
    pub(crate) fn checksum_of_sqlx(&self) -> Option<&str> {
        self.hash.strip_prefix(IMPORTED)?.strip_prefix(OF_SQLX)
    }
}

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
    /// The version of the file, which then counts in place of the number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    version: Option<String>,
}

impl Migration {
    /// Creates a migration of any number of statements. Numbers count from 1, without gaps.
    ///
    /// `level` is the [`LEVEL`](crate::App::LEVEL) of the first build that works with the new schema. Until the cluster
    /// is upgraded to it, the call fails with `NotUpgraded`, so that build must also work with the old schema.
    pub const fn new(number: u32, level: u64, sql: &'static str) -> Self {
        Self { number, level, sql: Cow::Borrowed(sql), version: None }
    }

    pub(crate) fn with_version(self, version: Option<&str>) -> Self {
        Self { version: version.map(Into::into), ..self }
    }

    /// Returns the position among the migrations, from 1.
    pub const fn number(&self) -> u32 {
        self.number
    }

    /// Returns the feature level. [`App::level`](crate::App::level) must return it for the migration's command.
    pub const fn level(&self) -> u64 {
        self.level
    }
}

/// Returns the hash of the words of `sql`, unless that is a hash already. **Stored hashes depend on this function.**
pub(crate) fn hash(sql: &str) -> String {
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

/// Returns the migrations that have run, in that order.
pub(crate) fn records(guarded: &Guarded) -> rusqlite::Result<Vec<Record>> {
    let read = || {
        let mut select = guarded.db.prepare("SELECT * FROM main.quorate_migrations ORDER BY number")?;
        let record = |row: &Row<'_>| {
            Ok(Record { number: row.get(0)?, hash: hash(&lossy(row, 1)?), version: row.get("version").ok() })
        };
        select.query_map([], record)?.collect()
    };
    unless_foreign(guarded, read)
}

/// Replaces the stored texts by their hashes.
pub(crate) fn replace_texts(guarded: &Guarded) -> rusqlite::Result<()> {
    let update = "UPDATE OR IGNORE main.quorate_migrations SET sql = ?2 WHERE number = ?1";
    let replace = |it: Record| guarded.db.execute(update, (it.number, it.hash)).map(drop);
    let all = records(guarded)?;
    unless_foreign(guarded, || all.into_iter().try_for_each(replace))
}

/// Returns whether `sql` first ends a transaction, as a file does whose tool has begun one.
fn expects_transaction(sql: &str) -> bool {
    let sql = words::without_marks(sql);
    let mut verbs = words::statements(&sql).filter_map(|it| words::tokens(it).next()).map(|it| it.1);
    verbs.find(|it| is_among(it, &["begin", "commit", "end"])).is_some_and(|it| !words::is(it, "begin"))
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

    /// Returns the number of migrations that have run. A build that must work before and after a migration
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

    fn try_migration(&self, Migration { number, level, sql, version }: &Migration) -> Result<bool, Error> {
        let (next, has_hashes) = (self.last_migration()?.saturating_add(1), self.rules() >= Rules::Of020);
        let refuse = |why: String| {
            let name = version.clone().unwrap_or_else(|| number.to_string());
            Err(Error::refused(format!("migration {name} was not run, because {why}")))
        };
        let stored = match version {
            _ if *level > self.command_level => {
                return refuse(format!(
                    "its command lacks the level {level}; return Migration::level from App::level"
                ));
            }
            Some(version) => self.hash_of_version(version, sql)?,
            None if !(1..=next).contains(number) => {
                return refuse(format!("the next number is {next}; send the migrations in order"));
            }
            None if *number < next => {
                let select = "SELECT sql FROM quorate_migrations WHERE number = ?";
                let stored = self.own(|it| it.db.query_row(select, [number], |row| row.get(0)).optional())?;
                Some(stored.unwrap_or_else(|| sql.to_string()))
            }
            None => None,
        };
        let differs = |stored: &str| match has_hashes {
            true => hash(stored) != hash(sql),
            false => words::tokens(stored).map(|it| it.1).ne(words::tokens(sql).map(|it| it.1)),
        };
        match stored.as_deref() {
            Some(stored) if stored.starts_with(IMPORTED) => refuse(format!(
                "the import has recorded another tool's migration in its place; leave out those that the tool has run, and \
                 number the others from {next}"
            )),
            Some(stored) if differs(stored) => {
                refuse(format!("it has run with other SQL; restore that text, and add migration {next}"))
            }
            Some(_) => Ok(false),
            None => self.run_migration(next, version.as_deref(), sql).map(|()| true),
        }
    }

    /// Returns the hash with which `version` has run. A node may have sent its `sql` without that version just before
    /// the upgrade.
    fn hash_of_version(&self, version: &str, sql: &str) -> Result<Option<String>, Error> {
        let hash = hash(sql);
        let is_meant = |it: &Record| it.version.as_ref().map_or(it.hash == hash, |own| own == version);
        Ok(self.own(records)?.into_iter().find(is_meant).map(|it| it.hash))
    }

    fn run_migration(&self, number: u32, version: Option<&str>, sql: &str) -> Result<(), Error> {
        // A node takes no call before its migrations have run, so refusing this would also block the deletions.
        self.guarded.notes().scarcity = None;
        // The leader's build may be older than this migration, and have a low limit for its own commands.
        if self.recorder.is_some() {
            self.guarded.activity().allow(DEFAULT_STEPS);
        }
        let stored = if self.rules() >= Rules::Of020 { hash(sql) } else { sql.into() };
        self.note_migration(number, &stored)?;
        if let Some(version) = version {
            self.update_records(&[Record {
                number: number.into(),
                hash: stored,
                version: Some(version.into()),
            }])?;
        }
        let is_wrapped = self.rules() == Rules::Current && expects_transaction(sql);
        let run = |sql, is_needed| if is_needed { self.execute_batch(sql) } else { Ok(()) };
        let result = run("BEGIN", is_wrapped)
            .and_then(|()| self.execute_batch(sql))
            .and_then(|()| run("COMMIT", is_wrapped && self.controls.has_begun.get()));
        // The statements of a migration are not the build's.
        self.misfit.take();
        result
    }

    /// Gives the stored records with the numbers of `records` their hashes and their versions.
    pub(crate) fn update_records(&self, records: &[Record]) -> Result<(), Error> {
        if !self.own(|it| it.db.column_exists(Some("main"), "quorate_migrations", "version"))? {
            self.execute_batch(ADD_VERSIONS)?;
        }
        let update = "UPDATE quorate_migrations SET sql = ?, version = ? WHERE number = ?";
        records.iter().try_for_each(|it| self.execute(update, (&it.hash, &it.version, it.number)).map(drop))
    }

    /// Stores that the migration `number` has run with the SQL whose hash or text is `stored`.
    pub(crate) fn note_migration(&self, number: u32, stored: &str) -> Result<(), Error> {
        self.has_changed_schema.set(true);
        if let Some(recorder) = &self.recorder {
            recorder.borrow_mut().add_migration(number, stored);
        }
        self.own(|it| {
            it.db.execute_batch(CREATE_MIGRATIONS)?;
            it.db
                .execute("INSERT INTO quorate_migrations (number, sql) VALUES (?, ?)", (number, stored))
                .map(drop)
        })
    }
}
