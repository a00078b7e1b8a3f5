//! The statements that the crate runs in place of SQLite, so that ordinary migration files work within a command.
//!
//! A command is a savepoint within the transaction of its batch. SQLite would refuse `BEGIN` and `VACUUM` there, ignore
//! `PRAGMA foreign_keys`, and keep temporary tables and other pragmas for later commands, until the node restarts. So `BEGIN`
//! becomes a further savepoint, and everything that a command has set or made temporary ends with the command.

use std::cell::Cell;

use rusqlite::config::DbConfig::{SQLITE_DBCONFIG_DEFENSIVE, SQLITE_DBCONFIG_ENABLE_FKEY};

use crate::guard::{Guarded, lossy};
use crate::rules::{PRAGMA, SWITCHES, is_among};
use crate::{Error, Transaction, dumps, functions, words};

/// The pragmas for speed, space and durability, which are the node's to choose.
const IGNORED: [&str; 20] = [
    "analysis_limit",
    "auto_vacuum",
    "busy_timeout",
    "cache_size",
    "cache_spill",
    "checkpoint_fullfsync",
    "encoding",
    "fullfsync",
    "journal_mode",
    "journal_size_limit",
    "locking_mode",
    "mmap_size",
    "page_size",
    "soft_heap_limit",
    "synchronous",
    "temp_store",
    "threads",
    "trusted_schema",
    "wal_autocheckpoint",
    "wal_checkpoint",
];

pub(crate) const FOREIGN_KEY: &str = "FOREIGN KEY constraint failed";

#[derive(Debug)]
pub(crate) enum Control<'s> {
    Nothing,
    Begin,
    Commit,
    Rollback,
    /// Holds the whole statement.
    RollbackTo(&'s str),
    ForeignKeys(bool),
    Switch(&'s str, bool),
    WritableSchema(bool),
    /// Holds the table or the index, if the statement names one.
    Analyze(Option<&'s str>),
    Vacuum,
    Dump(dumps::Step),
}

/// What the controls of one command have done.
#[derive(Default)]
pub(crate) struct Controls {
    pub(crate) has_begun: Cell<bool>,
    pub(crate) has_switched: Cell<bool>,
    pub(crate) wants_vacuum: Cell<bool>,
}

impl<'s> Control<'s> {
    /// Returns the control that `sql` is, or `None` for an ordinary statement.
    pub(crate) fn of(sql: &'s str) -> Result<Option<Self>, Error> {
        let mut statements = words::statements(sql);
        let Some(sql) = statements.next() else { return Ok(None) };
        let all = Vec::from_iter(words::tokens(sql).map(|it| it.1).take(8));
        let (Some(first), rest) = (all.first(), all.get(1..).unwrap_or_default()) else { return Ok(None) };
        let has = |word| rest.iter().any(|it| it.eq_ignore_ascii_case(word));
        let is_bare =
            rest.iter().all(|it| is_among(it, &["deferred", "immediate", "exclusive", "transaction"]))
                || (rest.len() <= 3 && has("transaction"));
        let control = match first.to_ascii_lowercase().as_str() {
            "begin" if is_bare => Some(Self::Begin),
            "commit" | "end" if is_bare => Some(Self::Commit),
            "rollback" if has("to") => Some(Self::RollbackTo(sql)),
            "rollback" if is_bare => Some(Self::Rollback),
            "vacuum" if has("into") => {
                return Err(Error::refused("VACUUM INTO would write a file on each node; take a backup"));
            }
            "vacuum" => Some(Self::Vacuum),
            "analyze" => Some(Self::Analyze(rest.last().copied().filter(|it| !words::is(it, "main")))),
            "pragma" => Self::of_pragma(rest)?,
            // SQLite checks the existing rows against a new constraint with its own functions.
            "alter" if words::tokens(sql).any(|it| it.1.eq_ignore_ascii_case("check")) => {
                return functions::unfit_call(sql, true).map_or(Ok(None), |why| Err(Error::refused(why)));
            }
            _ => dumps::Step::of(sql, &all)?.map(Self::Dump),
        };
        match (control, statements.next()) {
            (Some(_), Some(_)) => Err(rusqlite::Error::MultipleStatement.into()),
            (control, _) => Ok(control),
        }
    }

    fn of_pragma(tokens: &[&'s str]) -> Result<Option<Self>, Error> {
        let tokens = if let [_, ".", rest @ ..] = tokens { rest } else { tokens };
        let Some(name) = tokens.first().map(|it| words::unquoted(it)) else { return Ok(None) };
        let value = tokens.get(2).map(|it| words::unquoted(it));
        let is_on = value.is_some_and(|it| {
            is_among(it, &["on", "true", "yes"]) || it.parse::<u32>().is_ok_and(|it| it > 0)
        });
        Ok(Some(match (name.to_ascii_lowercase().as_str(), value) {
            ("data_version", _) => return Err(Error::refused(PRAGMA)),
            ("incremental_vacuum", _) => Self::Vacuum,
            // What `optimize` does depends on the earlier queries of the connection.
            ("optimize" | "shrink_memory" | "wal_checkpoint", _) => Self::Nothing,
            ("foreign_keys", Some(_)) => Self::ForeignKeys(is_on),
            ("writable_schema", Some(_)) => Self::WritableSchema(is_on),
            (_, Some(_)) if is_among(name, &SWITCHES) => Self::Switch(name, is_on),
            (_, Some(_)) if is_among(name, &IGNORED) => Self::Nothing,
            _ => return Ok(None),
        }))
    }
}

impl Transaction<'_> {
    pub(crate) fn perform(&self, control: Control<'_>) -> Result<(), Error> {
        let Controls { has_begun, has_switched, wants_vacuum } = &self.controls;
        let run = |sql: &str| self.own(|it| it.db.execute_batch(sql));
        match (control, has_begun.get()) {
            // Plain SQLite ignores this pragma within a transaction too.
            (Control::Nothing, _) | (Control::ForeignKeys(_), true) => Ok(()),
            (Control::Begin, true) => Err("cannot start a transaction within a transaction".into()),
            (Control::Commit | Control::Rollback, false) => Err("no transaction is active".into()),
            (Control::Begin, false) => run("SAVEPOINT quorate_begin").map(|()| has_begun.set(true)),
            (Control::Commit, true) if self.guarded.db.has_deferred_violations() => {
                Err(Error::of_foreign_key(FOREIGN_KEY))
            }
            (Control::Commit, true) => {
                run("RELEASE quorate_begin; PRAGMA defer_foreign_keys = OFF").map(|()| has_begun.set(false))
            }
            (Control::Rollback, true) => {
                run("ROLLBACK TO quorate_begin; RELEASE quorate_begin")?;
                has_begun.set(false);
                self.follow_rollback()
            }
            (Control::RollbackTo(sql), _) => self.run_checked(sql).and_then(|()| self.follow_rollback()),
            (Control::ForeignKeys(is_on), false) => {
                let is_on = is_on && !self.drops.borrow().are_keys_off;
                self.own(|it| it.db.set_db_config(SQLITE_DBCONFIG_ENABLE_FKEY, is_on).map(drop))
            }
            (Control::Switch(name, is_on), _) => {
                has_switched.set(true);
                run(&format!("PRAGMA {name} = {is_on}"))
            }
            // A dump fills the tables behind a virtual table. The schema itself stays protected.
            (Control::WritableSchema(is_on), _) => {
                has_switched.set(true);
                self.own(|it| it.db.set_db_config(SQLITE_DBCONFIG_DEFENSIVE, !is_on).map(drop))
            }
            (Control::Analyze(target), _) => self.change_schema(|it| analyze(it, target)),
            (Control::Vacuum, _) => self.own(|_| Ok(())).map(|()| wants_vacuum.set(true)),
            (Control::Dump(step), _) => self.change_schema(|it| step.run(it)),
        }
    }

    /// Runs statements of the crate whose failure ends the command, as any failed change of the schema does.
    fn change_schema(&self, change: impl FnOnce(&Guarded) -> rusqlite::Result<()>) -> Result<(), Error> {
        self.own(|it| {
            it.notes().changes_schema = true;
            it.notes().needs_reload = true;
            change(it)
        })
    }

    fn follow_rollback(&self) -> Result<(), Error> {
        if self.has_changed_schema.get() { self.own(Guarded::reload_schema) } else { Ok(()) }
    }

    /// Completes a command that has succeeded so far. After an error, the command's rollback does the same.
    pub(crate) fn end_controls(&self) -> Result<(), Error> {
        if self.controls.has_begun.get() {
            return Err(Error::refused(
                "the SQL has BEGIN without COMMIT, so nothing was changed; is it complete?",
            ));
        }
        if self.guarded.notes().has_temporaries { self.change_schema(drop_temporaries) } else { Ok(()) }
    }
}

/// Gives the connection the settings of the next command, after one that has switched any.
pub(crate) fn reset_switches(guarded: &Guarded) -> rusqlite::Result<()> {
    guarded.db.execute_batch(&SWITCHES.map(|name| format!("PRAGMA {name} = OFF;")).concat())?;
    guarded.db.set_db_config(SQLITE_DBCONFIG_DEFENSIVE, true).map(drop)
}

/// Collects statistics, but keeps none of the node's records, which differ between nodes, and no samples (`rules.rs`).
fn analyze(guarded: &Guarded, target: Option<&str>) -> rusqlite::Result<()> {
    let is_temporary = "SELECT 1 FROM temp.sqlite_schema WHERE name = ? COLLATE NOCASE";
    if guarded.db.prepare(is_temporary)?.exists([target.map(words::unquoted)])? {
        return Ok(());
    }
    let target = target.map(|it| format!(".{it}")).unwrap_or_default();
    guarded.unlimited(|| guarded.db.execute_batch(&format!("ANALYZE main{target}")))?;
    guarded.db.execute("DELETE FROM main.sqlite_stat1 WHERE tbl = 'quorate_records'", [])?;
    drop_samples(guarded)
}

pub(crate) fn drop_samples(guarded: &Guarded) -> rusqlite::Result<()> {
    if guarded.has_table("sqlite_stat4")? {
        guarded.db.execute("DELETE FROM main.sqlite_stat4", [])?;
    }
    Ok(())
}

fn drop_temporaries(guarded: &Guarded) -> rusqlite::Result<()> {
    let db = &guarded.db;
    db.set_db_config(SQLITE_DBCONFIG_ENABLE_FKEY, false)?;
    let mut select =
        db.prepare("SELECT type, name FROM temp.sqlite_schema WHERE type != 'index' ORDER BY type DESC")?;
    let objects: Vec<_> =
        select.query_map([], |row| Ok((lossy(row, 0)?, lossy(row, 1)?)))?.collect::<Result<_, _>>()?;
    // A view takes its triggers along.
    objects.iter().try_for_each(|(kind, name)| {
        db.execute_batch(&format!("DROP {kind} IF EXISTS temp.{}", words::quoted(name)))
    })
}
