//! Refuses the SQL that would give different results on different nodes, or would end the transaction of a batch.
//!
//! These checks catch mistakes. They do not make it safe to run the SQL of strangers: a command that runs for an
//! hour runs for an hour on every node.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate_tokio::Context;
use rusqlite::Connection;
use rusqlite::functions::FunctionFlags;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};

/// The functions that read a clock, a random generator, the history of the connection, or the build of SQLite. The
/// date functions read the clock and the time zone if their argument says so, and that may come from a table.
const UNSTABLE_FUNCTIONS: &str = "random randomblob current_date current_time current_timestamp date time datetime \
    julianday unixepoch strftime timediff changes total_changes last_insert_rowid sqlite_version sqlite_source_id \
    sqlite_compileoption_get sqlite_compileoption_used fts3_tokenizer";

/// The words that no command may contain, each with its reason.
const REFUSED_WORDS: [(&str, &str); 6] = [
    ("deferred", "a deferred constraint would fail the commit of the whole batch"),
    ("quorate_records", "that table belongs to the node"),
    ("dbstat", "the pages of the nodes differ"),
    ("sqlite_schema", "the pages of the nodes differ"),
    ("sqlite_master", "the pages of the nodes differ"),
    ("autoincrement", "its last id would halt every node"),
];

/// The time after which a query is interrupted. Commands wait while a query runs.
const QUERY_TIME: Duration = Duration::from_secs(5);

/// Refuses a command that has one of the `REFUSED_WORDS`.
pub(super) fn check_words(sql: &str) -> Result<(), String> {
    let mut words = sql.split(|it: char| !it.is_ascii_alphabetic() && it != '_');
    match words.find_map(|word| REFUSED_WORDS.iter().find(|(it, _)| it.eq_ignore_ascii_case(word))) {
        Some((word, why)) => {
            Err(format!("a command must not have the word {word}: {why}; pass texts as parameters"))
        }
        None => Ok(()),
    }
}

/// Knows whether a user's statement is running, and holds its context and its start if so. The node's own
/// statements are not restricted.
#[derive(Clone, Default)]
pub(super) struct Guard(Arc<Mutex<Option<(Context, Instant)>>>);

impl Guard {
    /// Restricts both connections, and gives them the function `now_ms()`, which is the same on every node.
    pub(super) fn install(writer: &mut Connection, reader: &mut Connection) -> rusqlite::Result<Self> {
        let guard = Self::default();
        // A function with the exact number of arguments takes precedence over a function with any number.
        for (name, count) in UNSTABLE_FUNCTIONS.split_whitespace().flat_map(|it| [(it, -1), (it, 1), (it, 2)])
        {
            writer.create_scalar_function(name, count, FunctionFlags::SQLITE_UTF8, move |_| {
                let text = format!(
                    "{name}() may differ between nodes; pass a parameter, or use now_ms() or RETURNING"
                );
                Err::<i64, _>(rusqlite::Error::UserFunctionError(text.into()))
            })?;
        }
        let it = guard.clone();
        reader.progress_handler(
            100_000,
            Some(move || it.running().is_some_and(|(_, start)| start.elapsed() > QUERY_TIME)),
        )?;
        for (connection, is_allowed) in
            [(writer, suits_a_command as fn(AuthContext<'_>) -> bool), (reader, suits_a_query)]
        {
            let it = guard.clone();
            connection.create_scalar_function("now_ms", 0, FunctionFlags::SQLITE_UTF8, move |_| {
                Ok(it.running().map(|(context, _)| context.now_ms as i64))
            })?;
            let it = guard.clone();
            connection.authorizer(Some(move |access: AuthContext<'_>| {
                match is_allowed(access) || it.running().is_none() {
                    true => Authorization::Allow,
                    false => Authorization::Deny,
                }
            }))?;
        }
        Ok(guard)
    }

    /// Runs `statement` under the restrictions.
    pub(super) fn watch<T>(&self, context: Context, statement: impl FnOnce() -> T) -> T {
        *self.0.lock().unwrap() = Some((context, Instant::now()));
        let result = statement();
        *self.0.lock().unwrap() = None;
        result
    }

    fn running(&self) -> Option<(Context, Instant)> {
        *self.0.lock().unwrap()
    }
}

/// Allows changes of rows and of the schema. Transactions, pragmas, other databases, temporary objects, virtual
/// tables and `ANALYZE` all leave state in one connection. A recursive command might never end.
fn suits_a_command(access: AuthContext<'_>) -> bool {
    use AuthAction::*;
    match access.action {
        // `ALTER TABLE` checks a new constraint with this pragma.
        Pragma { pragma_name, .. } => pragma_name == "quick_check",
        Insert { .. } => access.database_name == Some("main"),
        Select
        | Read { .. }
        | Function { .. }
        | Update { .. }
        | Delete { .. }
        | AlterTable { .. }
        | Reindex { .. } => true,
        CreateTable { .. } | CreateIndex { .. } | CreateView { .. } | CreateTrigger { .. } => true,
        DropTable { .. } | DropIndex { .. } | DropView { .. } | DropTrigger { .. } => true,
        _ => false,
    }
}

/// Allows only `SELECT`. An open transaction would show old data to later queries.
fn suits_a_query(access: AuthContext<'_>) -> bool {
    matches!(
        access.action,
        AuthAction::Select | AuthAction::Read { .. } | AuthAction::Function { .. } | AuthAction::Recursive
    )
}
