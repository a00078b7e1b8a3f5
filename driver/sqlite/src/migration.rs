//! Changes of the schema as numbered commands.

use std::borrow::Cow;

use rusqlite::OptionalExtension;
use serde::{Deserialize, Serialize};

use crate::{Error, Transaction, words};

/// A numbered change of the schema. Put it into a command, and pass it to [`Transaction::migrate`].
///
/// The command carries the SQL, so every node runs the same text at the same place in the log, whichever build it has.
/// A migration that has run is skipped, so each node can send all migrations at each start.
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
    /// can choose its SQL by this.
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
        let next = self.last_migration()? + 1;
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
            if stored
                .is_some_and(|it| words::tokens(&it).map(|it| it.1).ne(words::tokens(sql).map(|it| it.1)))
            {
                return refuse(format!(
                    "it has run with other SQL; restore that text, and add migration {next}"
                ));
            }
            return Ok(false);
        }
        self.has_changed_schema.set(true);
        self.own(|it| {
            it.db.execute_batch("CREATE TABLE IF NOT EXISTS quorate_migrations (number INTEGER PRIMARY KEY, sql TEXT NOT NULL)")?;
            it.db.execute("INSERT INTO quorate_migrations VALUES (?, ?)", (number, &**sql))
        })?;
        self.execute_batch(sql).map(|()| true)
    }
}
