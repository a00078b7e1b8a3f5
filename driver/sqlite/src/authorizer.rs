//! Decides which SQL a command and a query may use, as SQLite's authorizer. **Never change what released rules do**
//! (`rules.rs`).

use rusqlite::hooks::{AuthAction, AuthContext, Authorization};

use crate::notes::Notes;
use crate::rules::{MODULES, NOT_UPGRADED, PRAGMA, Rules, SWITCHES, is_among};

/// The pragmas that only read the schema or the data, or whose value is a part of the database.
const PRAGMAS: [&str; 11] = [
    "user_version",
    "application_id",
    "table_info",
    "table_xinfo",
    "index_list",
    "index_info",
    "index_xinfo",
    "foreign_key_list",
    "foreign_key_check",
    "quick_check",
    "integrity_check",
];

/// The further pragmas that a query may read, although their values differ between nodes.
const QUERY_PRAGMAS: [&str; 11] = [
    "auto_vacuum",
    "collation_list",
    "compile_options",
    "encoding",
    "foreign_keys",
    "freelist_count",
    "journal_mode",
    "page_count",
    "page_size",
    "schema_version",
    "table_list",
];

const TEMPORARY: &str =
    "a restart would lose temporary objects, statistics and attached databases; use ordinary tables";

type Verdict = Result<Authorization, &'static str>;

fn check_pragma(name: &str, value: Option<&str>) -> Verdict {
    // Full-text and spatial indexes read the latter two.
    let is_allowed =
        is_among(name, &PRAGMAS) || (value.is_none() && ["data_version", "page_size"].contains(&name));
    is_allowed.then_some(Authorization::Allow).ok_or(
        "this pragma would apply to one connection only, so leave it out; foreign keys are always on, and DROP TABLE \
         keeps the rows that refer to the table",
    )
}

pub(crate) fn suits_a_command(access: AuthContext<'_>, notes: &mut Notes) -> Verdict {
    use AuthAction::*;
    if notes.rules >= Rules::Of019
        && let Some(verdict) = current_verdict(access, notes)
    {
        return verdict;
    }
    match access.action {
        Insert { .. } if access.database_name != Some("main") => return Err(TEMPORARY),
        Select
        | Read { .. }
        | Function { .. }
        | Insert { .. }
        | Update { .. }
        | Delete { .. }
        | Reindex { .. } => {}
        // `ALTER TABLE` checks a new constraint with this pragma.
        Pragma { pragma_name: "quick_check", .. } => {}
        Pragma { .. } | CreateVtable { .. } if notes.rules == Rules::Of017 => return Err(NOT_UPGRADED),
        Pragma { pragma_name, pragma_value } => return check_pragma(pragma_name, pragma_value),
        Recursive if notes.rules == Rules::Current || notes.allows_old_recursion => {}
        Recursive => return Err("a recursive command might never end; see App::ALLOWS_RECURSION"),
        Transaction { .. } | Savepoint { .. } => {
            return Err(
                "a command is a transaction already; leave this statement out, and return an error to roll back",
            );
        }
        CreateVtable { module_name, .. } if !is_among(module_name, &MODULES[..2]) => {
            return Err("only virtual tables of fts5 and rtree are known to be the same on all nodes");
        }
        AlterTable { table_name, .. } => {
            (notes.changes_schema, notes.altered_table) = (true, Some(table_name.into()))
        }
        DropTable { table_name } => {
            (notes.changes_schema, notes.dropped_table) = (true, Some(table_name.into()))
        }
        CreateTable { .. }
        | CreateIndex { .. }
        | CreateView { .. }
        | CreateTrigger { .. }
        | CreateVtable { .. }
        | DropIndex { .. }
        | DropView { .. }
        | DropTrigger { .. }
        | DropVtable { .. } => notes.changes_schema = true,
        _ => return Err(TEMPORARY),
    }
    Ok(Authorization::Allow)
}

/// Returns the verdict of the rules since release 0.1.9, or `None` if they agree with those of release 0.1.8.
fn current_verdict(access: AuthContext<'_>, notes: &mut Notes) -> Option<Verdict> {
    use AuthAction::*;
    let is_temporary = access.database_name == Some("temp");
    notes.dates.is_strict |=
        matches!(access.action, CreateIndex { .. } | CreateTempIndex { .. } | Reindex { .. });
    notes.frees_pages |= matches!(
        access.action,
        DropTable { .. } | DropIndex { .. } | DropTempTable { .. } | DropTempIndex { .. } | DropVtable { .. }
    );
    let is_page_number = |table: &str, column: &str| {
        table.eq_ignore_ascii_case("dbstat")
            || (table.starts_with("sqlite_") && column == "rootpage" && !notes.frees_pages)
    };
    match access.action {
        Read { table_name, column_name } if is_page_number(table_name, column_name) => {
            return Some(Err("page numbers differ between nodes; read them in a query"));
        }
        // With these samples, SQLite would evaluate `unixepoch()` while it plans, and the plan would depend on its time.
        Insert { table_name: "sqlite_stat4" } => return Some(Ok(Authorization::Ignore)),
        // Only a connection that reads the schema again sees new statistics.
        Insert { table_name: "sqlite_stat1" }
        | Update { table_name: "sqlite_stat1", .. }
        | Delete { table_name: "sqlite_stat1" } => {
            notes.changes_schema = true;
        }
        CreateTempTable { table_name: "sqlite_sequence" } | CreateTable { table_name: "sqlite_sequence" }
            if is_temporary =>
        {
            return Some(Err("a temporary table cannot have AUTOINCREMENT; leave that word out"));
        }
        CreateVtable { module_name, .. } if is_temporary || !is_among(module_name, &MODULES) => {
            return Some(Err(
                "only virtual tables for full-text search and rtree are the same on all nodes, and none may be temporary",
            ));
        }
        CreateVtable { .. } => notes.changes_schema = true,
        CreateTempTable { .. }
        | CreateTempIndex { .. }
        | CreateTempView { .. }
        | CreateTempTrigger { .. }
        | DropTempTable { .. }
        | DropTempIndex { .. }
        | DropTempView { .. }
        | DropTempTrigger { .. } => (notes.changes_schema, notes.has_temporaries) = (true, true),
        // `CREATE TABLE temp.t` counts as an ordinary table, and this insert into the schema gives it away.
        Insert { .. } if is_temporary => notes.has_temporaries = true,
        Savepoint { .. } => notes.has_savepoints = true,
        Pragma { pragma_name, pragma_value: None }
            if is_among(pragma_name, &SWITCHES) || is_among(pragma_name, &["foreign_keys"]) => {}
        Pragma { pragma_name, .. } if is_temporary && is_among(pragma_name, &PRAGMAS[..2]) => {
            return Some(Err(PRAGMA));
        }
        Pragma { pragma_name, pragma_value } => {
            return Some(check_pragma(pragma_name, pragma_value).or(Err(PRAGMA)));
        }
        Attach { .. } | Detach { .. } => {
            return Some(Err("only one database is replicated; use ordinary or temporary tables"));
        }
        _ => return None,
    }
    Some(Ok(Authorization::Allow))
}

pub(crate) fn suits_a_query(access: AuthContext<'_>) -> Verdict {
    use AuthAction::*;
    match access.action {
        Select | Read { .. } | Function { .. } | Recursive => Ok(Authorization::Allow),
        // A spatial index prepares its writes when it is opened. The connection cannot run them.
        Insert { .. } | Update { .. } | Delete { .. } if access.database_name == Some("main") => {
            Ok(Authorization::Allow)
        }
        Pragma { pragma_name, pragma_value: None } if is_among(pragma_name, &QUERY_PRAGMAS) => {
            Ok(Authorization::Allow)
        }
        Pragma { pragma_name, pragma_value } => check_pragma(pragma_name, pragma_value).or(Err(PRAGMA)),
        _ => Err("a query can only read, and is a transaction already"),
    }
}
