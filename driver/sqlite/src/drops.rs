//! Lets a command rebuild a table that other tables refer to.
//!
//! With foreign keys, `DROP TABLE` first deletes the rows, and all that refer to them with a cascade. So the keys are off
//! from such a statement to the end of the command, and are then checked in full. Turning them on sooner would confuse
//! SQLite's counter of deferred violations, which assumes that all keys held before.
//!
//! A database may have orphans from a time without foreign keys. The check only demands that they have not grown in number.

use rusqlite::config::DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY;
use rusqlite::{Connection, OptionalExtension};

use crate::rules::Rules;

/// What a command's `DROP TABLE` statements have left to do.
#[derive(Default)]
pub(crate) struct Drops {
    pub(crate) are_keys_off: bool,
    /// The number of violations before the keys were turned off.
    orphans: i64,
    /// The last `AUTOINCREMENT` ids of the tables, which a rebuilt table must not give out again.
    sequences: Vec<(String, i64)>,
}

impl Drops {
    /// Is called between the compilation of `DROP TABLE table` and its run.
    pub(crate) fn prepare(&mut self, db: &Connection, table: String, rules: Rules) -> rusqlite::Result<()> {
        let children = "SELECT 1 FROM sqlite_schema, pragma_foreign_key_list(name) WHERE type = 'table' AND \"table\" = ? COLLATE NOCASE";
        if db.db_config(SQLITE_DBCONFIG_ENABLE_FKEY)? && db.prepare(children)?.exists([&table])? {
            if rules >= Rules::Of019 {
                // A schema whose keys cannot be checked fails at the end, unless the command corrects it.
                self.orphans = db
                    .query_row("SELECT count(*) FROM pragma_foreign_key_check", [], |row| row.get(0))
                    .unwrap_or(0);
            }
            // Unlike the pragma, this switch works within a transaction. The statement is compiled again.
            self.are_keys_off = true;
            db.set_db_config(SQLITE_DBCONFIG_ENABLE_FKEY, false)?;
        }
        if db.table_exists(None, "sqlite_sequence")? {
            let last =
                db.query_row("SELECT seq FROM sqlite_sequence WHERE name = ?", [&table], |row| row.get(0));
            self.sequences.extend(last.optional()?.map(|it| (table, it)));
        }
        Ok(())
    }

    pub(crate) const fn is_empty(&self) -> bool {
        !self.are_keys_off && self.sequences.is_empty()
    }

    pub(crate) fn restore_sequences(&self, db: &Connection) -> rusqlite::Result<()> {
        for (table, last) in &self.sequences {
            db.execute(
                "UPDATE sqlite_sequence SET seq = max(seq, ?) WHERE name = ? COLLATE NOCASE",
                (last, table),
            )?;
        }
        Ok(())
    }

    /// Completes a command that has succeeded. Returns a table with a violated foreign key, and the key's table.
    pub(crate) fn finish(&self, db: &Connection) -> rusqlite::Result<Option<(String, String)>> {
        self.restore_sequences(db)?;
        if !self.are_keys_off {
            return Ok(None);
        }
        let violation =
            "SELECT \"table\", parent FROM pragma_foreign_key_check ORDER BY 1, 2 LIMIT 1 OFFSET ?";
        db.query_row(violation, [self.orphans], |row| row.try_into()).optional()
    }
}
