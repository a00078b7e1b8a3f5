//! SQL as the commands of a replicated SQLite. A command is one statement with parameters, or several without parameters
//! between `BEGIN;` and `COMMIT`.

use quorate_sqlite::rusqlite::types::{self, ValueRef};
use quorate_sqlite::rusqlite::{self, params_from_iter};
use quorate_sqlite::{App, Transaction};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The maximum size of a reply, in bytes. Each value counts 16 bytes besides its length.
const MAX_REPLY: usize = 1 << 20;

/// SQL, and the values of its `?` parameters. A blob is written as an array of bytes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Statement {
    pub sql: String,
    #[serde(default)]
    pub params: Vec<Value>,
}

/// The rows that a statement returns, or the message of an error that every node meets in the same way.
pub type Rows = Result<Vec<Vec<Value>>, String>;

/// The database of one node.
pub type Sqlite = quorate_sqlite::Sqlite<Sql>;

/// Runs the SQL that it is sent.
pub struct Sql;

impl App for Sql {
    type Command = Statement;
    type Query = Statement;
    type Reply = Vec<Vec<Value>>;
    type Error = String;

    const LEVEL: u64 = 1;

    fn apply(tx: &Transaction<'_>, statement: Statement) -> Rows {
        if tx.cluster_level() == 0 {
            return apply_at_level_0(tx, statement);
        }
        match script(&statement.sql).filter(|_| statement.params.is_empty()) {
            Some(script) => Ok(tx.execute_batch(script).map(|()| Vec::new())?),
            None => Self::query(tx, statement),
        }
    }

    fn query(tx: &Transaction<'_>, Statement { sql, params }: Statement) -> Rows {
        let (params, mut size) = (params.into_iter().map(to_sql).collect::<Result<Vec<_>, _>>()?, 0);
        Ok(tx.query_rows(&sql, params_from_iter(params), |row| {
            let values = (0..row.as_ref().column_count()).map(|column| row.get_ref_unwrap(column));
            size += values.clone().map(|it| 16 + it.as_bytes().map_or(0, <[u8]>::len)).sum::<usize>();
            if size > MAX_REPLY {
                return Err(rusqlite::Error::UserFunctionError(
                    "the reply would exceed 1 MiB; nothing was changed".into(),
                ));
            }
            Ok(values.map(to_json).collect())
        })?)
    }
}

/// Gives the results of the server of release 0.1.7, because its nodes and its logs may still be in the cluster.
fn apply_at_level_0(tx: &Transaction<'_>, statement: Statement) -> Rows {
    let names = ["deferred", "autoincrement", "quorate_records", "dbstat", "sqlite_schema", "sqlite_master"];
    let mut words = statement.sql.split(|it: char| !it.is_ascii_alphabetic() && it != '_');
    if script(&statement.sql).is_some()
        || words.any(|word| names.iter().any(|it| it.eq_ignore_ascii_case(word)))
    {
        return Err("this SQL was not run, and needs an upgraded cluster; when all nodes have this build, POST /upgrade".into());
    }
    tx.use_old_rules();
    Sql::query(tx, statement)
}

/// Returns the statements between `BEGIN;` and `COMMIT`.
fn script(sql: &str) -> Option<&str> {
    let (first, rest) = sql.split_once(';')?;
    let (script, last) = rest.trim_end().trim_end_matches(';').rsplit_once(';')?;
    (first.trim().eq_ignore_ascii_case("begin") && last.trim().eq_ignore_ascii_case("commit"))
        .then_some(script)
}

fn to_sql(value: Value) -> Result<types::Value, String> {
    Ok(match value {
        Value::Null => types::Value::Null,
        Value::Bool(truth) => truth.into(),
        Value::Number(number) => {
            number.as_i64().map_or(number.as_f64().unwrap_or(f64::NAN).into(), Into::into)
        }
        Value::String(text) => text.into(),
        bytes => Vec::<u8>::deserialize(bytes).map_err(|it| it.to_string())?.into(),
    })
}

fn to_json(value: ValueRef<'_>) -> Value {
    match value {
        ValueRef::Null => Value::Null,
        ValueRef::Integer(number) => number.into(),
        ValueRef::Real(number) => number.into(),
        ValueRef::Text(text) => String::from_utf8_lossy(text).into(),
        ValueRef::Blob(bytes) => bytes.into(),
    }
}
