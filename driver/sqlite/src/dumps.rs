//! The two statements of a `.dump` that need a writable schema.
//!
//! A command never gets such a schema, because one wrong row there would make the database unreadable on every node. The
//! crate checks these statements, and runs them itself.

use rusqlite::Connection;
use rusqlite::config::DbConfig::{SQLITE_DBCONFIG_DEFENSIVE, SQLITE_DBCONFIG_WRITABLE_SCHEMA};

use crate::guard::Guarded;
use crate::rules::{MODULES, is_among};
use crate::{Error, words};

#[derive(Debug)]
pub(crate) enum Step {
    /// `CREATE TABLE IF NOT EXISTS sqlite_sequence …`
    CreateSequences,
    /// `INSERT INTO sqlite_schema …`, for a virtual table. Other statements of the dump create the tables behind it.
    DeclareVirtual { name: String, sql: String },
}

impl Step {
    /// Returns the step that `sql` is, if any. `head` has its first tokens.
    pub(crate) fn of(sql: &str, head: &[&str]) -> Result<Option<Self>, Error> {
        let begins = |expected: &[&str]| {
            head.len() >= expected.len() && head.iter().zip(expected).all(|(it, word)| words::is(it, word))
        };
        if begins(&["create", "table", "if", "not", "exists", "sqlite_sequence"]) {
            return Ok(Some(Self::CreateSequences));
        }
        if !begins(&["insert", "into", "sqlite_schema"]) && !begins(&["insert", "into", "sqlite_master"]) {
            return Ok(None);
        }
        let refusal = || {
            Error::refused("the schema cannot be written, except for a virtual table as .dump declares it")
        };
        let row = words::tokens(sql).nth(3).ok_or_else(refusal)?.0;
        let (name, sql) = virtual_table(&sql[row..]).ok().flatten().ok_or_else(refusal)?;
        Ok(Some(Self::DeclareVirtual { name, sql }))
    }

    pub(crate) fn run(self, guarded: &Guarded) -> rusqlite::Result<()> {
        let db = &guarded.db;
        let Self::DeclareVirtual { name, sql } = self else { return create_sequences(db) };
        // SQLite itself says whether the name is free.
        db.execute_batch(&format!(
            "CREATE VIEW main.{0} AS SELECT 1; DROP VIEW main.{0}",
            words::quoted(&name)
        ))?;
        let was_defensive = db.db_config(SQLITE_DBCONFIG_DEFENSIVE)?;
        db.set_db_config(SQLITE_DBCONFIG_DEFENSIVE, false)?;
        db.set_db_config(SQLITE_DBCONFIG_WRITABLE_SCHEMA, true)?;
        let inserted =
            db.execute("INSERT INTO main.sqlite_schema VALUES ('table', ?1, ?1, 0, ?2)", (name, sql));
        db.set_db_config(SQLITE_DBCONFIG_WRITABLE_SCHEMA, false)?;
        db.set_db_config(SQLITE_DBCONFIG_DEFENSIVE, was_defensive)?;
        inserted.map(drop)
    }
}

/// Makes SQLite create its table `sqlite_sequence`, unless that exists.
pub(crate) fn create_sequences(db: &Connection) -> rusqlite::Result<()> {
    db.execute_batch(
        "CREATE TABLE main.quorate_ids (id INTEGER PRIMARY KEY AUTOINCREMENT); DROP TABLE main.quorate_ids",
    )
}

/// Returns the name and the SQL of the virtual table that an insert with this `tail` declares. A scratch database shows
/// whether that SQL creates a table of that name.
fn virtual_table(tail: &str) -> rusqlite::Result<Option<(String, String)>> {
    // The row may have only literals. Dumps write a newline with one of these functions.
    let is_literal = |it: &words::Call<'_>| is_among(it.name, &["", "values", "replace", "char", "unistr"]);
    if !words::calls(tail, false).iter().all(is_literal)
        || words::tokens(tail).any(|it| is_among(it.1, &["select", "with"]))
    {
        return Ok(None);
    }
    let scratch = Connection::open_in_memory()?;
    scratch.execute_batch("CREATE TEMP TABLE row (type, name, tbl_name, rootpage, sql)")?;
    if scratch.execute(&format!("INSERT INTO temp.row {tail}"), [])? != 1 {
        return Ok(None);
    }
    let (name, sql): (String, String) =
        scratch.query_row("SELECT name, sql FROM temp.row", [], |row| row.try_into())?;
    let tokens = Vec::from_iter(words::tokens(&sql).map(|it| it.1));
    let module = tokens.iter().skip_while(|it| !it.eq_ignore_ascii_case("using")).nth(1);
    if !sql.starts_with("CREATE VIRTUAL TABLE ")
        || !module.is_some_and(|it| is_among(words::unquoted(it), &MODULES))
    {
        return Ok(None);
    }
    scratch.execute(&sql, [])?;
    let created = "SELECT name, sql FROM main.sqlite_schema WHERE name = ? AND rootpage = 0";
    scratch.query_row(created, [name], |row| row.try_into()).map(Some)
}
