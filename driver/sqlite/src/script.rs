//! An operator's SQL, and the internal command that only this crate knows.

use ciborium::Value;
use quorate_core::internal::{INTERNAL, SqlReply, SqlResult};
use rusqlite::Row;
use rusqlite::types::ValueRef;

use crate::{Error, Transaction, words};

/// Precedes the converted records of migrations (`folder.rs`). The reply is empty, or the text of an error.
/// **Logs have these bytes.**
pub(crate) const CONVERT: &[u8] = &[INTERNAL, 3];

/// The most bytes of the rows of all statements, where each value counts for [`VALUE_BYTES`] more.
const MAX_BYTES: usize = 32 << 20;
const VALUE_BYTES: usize = size_of::<Value>();

fn value_of(value: ValueRef<'_>) -> Value {
    match value {
        ValueRef::Null => Value::Null,
        ValueRef::Integer(number) => number.into(),
        ValueRef::Real(number) => number.into(),
        ValueRef::Text(text) => Value::Text(String::from_utf8_lossy(text).into()),
        ValueRef::Blob(bytes) => bytes.into(),
    }
}

/// Runs the statements of `script`, and returns their results.
pub(crate) fn run(tx: &Transaction<'_>, script: &str) -> Result<Vec<SqlResult>, Error> {
    let (mut results, mut bytes) = (Vec::new(), 0);
    for sql in words::statements(script) {
        let mut result = SqlResult::default();
        let mut add = |row: &Row<'_>| {
            if result.rows.is_empty() {
                result.columns =
                    (0..).map_while(|at| row.as_ref().column_name(at).ok()).map(Into::into).collect();
            }
            let values = Vec::from_iter((0..result.columns.len()).map_while(|at| row.get_ref(at).ok()));
            bytes +=
                values.iter().map(|it| VALUE_BYTES + it.as_bytes().map_or(0, <[u8]>::len)).sum::<usize>();
            result.rows.push(values.into_iter().map(value_of).collect());
            Ok(bytes <= MAX_BYTES)
        };
        result.changes = tx.counting(sql, || tx.statement(sql, [], false, &mut add))?;
        if bytes > MAX_BYTES {
            return Err(Error::refused(
                "the rows are too many for one reply, and nothing was changed; add a LIMIT, or query a plain backup",
            ));
        }
        results.push(result);
    }
    Ok(results)
}

/// Appends the reply for `outcome` to `out`.
pub(crate) fn write_reply(outcome: &Result<Vec<SqlResult>, Error>, out: &mut Vec<u8>) {
    let reply: SqlReply = outcome.clone().map_err(Into::into);
    quorate_core::typed::encode(&reply, out).expect("plain values can be encoded");
}
