//! What the callbacks of a connection and its transaction tell each other.

use quorate_core::Context;

use crate::dates::Dates;
use crate::rules::Rules;
use crate::space::Scarcity;
use crate::words::Approved;

#[derive(Default)]
pub(crate) struct Notes {
    /// `None` while the crate's own statements run, which are not restricted.
    pub(crate) context: Option<Context>,
    pub(crate) rules: Rules,
    /// The key of `random()`, and the number of values that the command has drawn.
    pub(crate) secret: u128,
    pub(crate) draws: u64,
    /// Whether the running statement is a read, which no replay repeats, and the number of values that reads have drawn.
    pub(crate) is_reading: bool,
    pub(crate) draws_of_reads: u64,
    /// Whether the rules of release 0.2.0 and earlier allow recursion.
    pub(crate) allows_old_recursion: bool,
    /// Whether any command on this connection has used a savepoint of its own.
    pub(crate) has_savepoints: bool,
    /// The reason why the current statement was refused.
    pub(crate) refusal: Option<String>,
    pub(crate) changes_schema: bool,
    /// Whether the crate has changed the schema in a way that SQLite sees only if it reads the schema again.
    pub(crate) needs_reload: bool,
    /// Whether the statement drops a table or an index, for which SQLite reads page numbers.
    pub(crate) frees_pages: bool,
    pub(crate) altered_table: Option<String>,
    pub(crate) dropped_table: Option<String>,
    pub(crate) has_last_rowid: bool,
    /// Whether any command on this connection has called `changes()`.
    pub(crate) has_read_changes: bool,
    /// Whether the command may have created a temporary object.
    pub(crate) has_temporaries: bool,
    pub(crate) scarcity: Option<Scarcity>,
    pub(crate) dates: Dates,
    pub(crate) schema: Schema,
    pub(crate) approved: Approved,
}

/// The features of the schema that need work at the end of each command.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Schema {
    /// Whether any table has `AUTOINCREMENT`.
    pub(crate) has_sequences: bool,
    pub(crate) has_deferred_keys: bool,
    pub(crate) has_virtual_tables: bool,
    /// The highest row id in `sqlite_schema`. New objects get higher ids.
    pub(crate) last_object: i64,
}

impl Notes {
    /// Begins a command or a query.
    pub(crate) fn begin(&mut self, context: Context) {
        self.context = Some(context);
        self.draws = 0;
        self.draws_of_reads = 0;
        self.is_reading = false;
        self.has_last_rowid = false;
        self.has_temporaries = false;
        self.refusal = None;
        self.dates.take_suspects();
    }

    pub(crate) fn end_statement(&mut self) {
        self.dropped_table = None;
        self.frees_pages = false;
    }
}

/// Returns the error with which a function refuses its statement.
pub(crate) fn refuse<T>(notes: &mut Notes, why: String) -> rusqlite::Result<T> {
    Err(rusqlite::Error::UserFunctionError(notes.refusal.insert(why).clone().into()))
}
