//! Tells the errors of a command, which are replies, from the failures of one node's database.

use std::fmt;

use rusqlite::{ErrorCode, ffi};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const CODE: &str = "\0code ";

/// Why a statement, a command or a query has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    kind: ErrorKind,
    message: String,
    pub(crate) code: Option<i32>,
}

/// The serialized form of an error has the two fields of release 0.1.8, because formats such as bincode cannot leave a field
/// out. In a binary format, the code follows the message after a zero byte.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Error")]
struct Binary {
    kind: ErrorKind,
    message: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "Error")]
struct Readable {
    kind: ErrorKind,
    message: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    code: Option<i32>,
}

impl Serialize for Error {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { kind, message, code } = self.clone();
        match code {
            _ if serializer.is_human_readable() => Readable { kind, message, code }.serialize(serializer),
            Some(code) => Binary { kind, message: format!("{message}{CODE}{code}") }.serialize(serializer),
            None => Binary { kind, message }.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Error {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (kind, message, code) = if deserializer.is_human_readable() {
            Readable::deserialize(deserializer).map(|it| (it.kind, it.message, it.code))?
        } else {
            Binary::deserialize(deserializer).map(|it| (it.kind, it.message, None))?
        };
        // Within `flatten` and `untagged`, serde calls every format readable.
        Ok(match message.rsplit_once(CODE).and_then(|(text, code)| Some((text, code.parse().ok()?))) {
            Some((text, code)) => Self { kind, message: text.into(), code: Some(code) },
            None => Self { kind, message, code },
        })
    }
}

/// The class of an [`Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A constraint is violated, or a trigger has raised an error.
    Constraint,
    /// A row was expected, and there is none.
    NoRows,
    /// The SQL [is not allowed](crate::Transaction#what-a-command-may-use), or a migration does not fit.
    Refused,
    /// The query took too long, or its node ran short of disk space. Or the command took [too many
    /// steps](crate::App::MAX_STEPS).
    Interrupted,
    /// `apply` or `query` has panicked.
    Panicked,
    /// The command does not fit on the leader's disk. Or the cluster is short of disk space, and refuses the statements
    /// that add data.
    Full,
    /// Anything else, such as a syntax error, a value of the wrong type, or a text of your own.
    #[serde(other)]
    Other,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), code: None }
    }

    pub(crate) fn of_panic(message: &str) -> Self {
        Self::new(ErrorKind::Panicked, format!("{}{message}", quorate_core::internal::BEFORE_PANIC_MESSAGE))
    }

    pub(crate) fn refused(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Refused, message)
    }

    /// Returns the class of the error.
    pub const fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns [SQLite's extended result code](https://www.sqlite.org/rescode.html), such as
    /// `rusqlite::ffi::SQLITE_CONSTRAINT_UNIQUE`. Returns `None` if SQLite has not reported this error, or if the
    /// cluster still has the rules of release 0.1.8.
    pub const fn extended_code(&self) -> Option<i32> {
        self.code
    }

    pub(crate) fn of_foreign_key(message: impl Into<String>) -> Self {
        Self { code: Some(ffi::SQLITE_CONSTRAINT_FOREIGNKEY), ..Self::new(ErrorKind::Constraint, message) }
    }
}

impl From<rusqlite::Error> for Error {
    fn from(error: rusqlite::Error) -> Self {
        let code = match &error {
            rusqlite::Error::SqlInputError { error, .. } => Some(extended_code(error)),
            other => other.sqlite_extended_error_code(),
        };
        let described = match (error.sqlite_error_code(), error) {
            // A cached statement reports the same mistake without the SQL and the offset.
            (_, rusqlite::Error::SqlInputError { msg, .. }) => Self::new(ErrorKind::Other, msg),
            (_, rusqlite::Error::QueryReturnedNoRows) => Self::new(ErrorKind::NoRows, "no such row"),
            (Some(ErrorCode::ConstraintViolation), error) => {
                Self::new(ErrorKind::Constraint, error.to_string())
            }
            (Some(ErrorCode::OperationInterrupted), _) => Self::new(
                ErrorKind::Interrupted,
                "the query was interrupted, because it has reached App::QUERY_TIMEOUT or the disk is nearly full",
            ),
            (_, error) => Self::new(ErrorKind::Other, error.to_string()),
        };
        Self { code, ..described }
    }
}

#[allow(clippy::useless_conversion, reason = "the field's type depends on the version of rusqlite")]
fn extended_code(error: &ffi::Error) -> i32 {
    error.extended_code.into()
}

impl From<&str> for Error {
    fn from(message: &str) -> Self {
        Self::new(ErrorKind::Other, message)
    }
}

impl From<String> for Error {
    fn from(message: String) -> Self {
        Self::new(ErrorKind::Other, message)
    }
}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.message
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

/// Returns whether `error` means that this node's database has failed.
pub(crate) fn is_failure(error: &rusqlite::Error, is_command: bool, is_disk_full: bool) -> bool {
    use ErrorCode::*;
    let Some(error) = error.sqlite_error() else { return false };
    match error.code {
        // A full-text index reports this on every node if it was told to delete what it does not have.
        DatabaseCorrupt => extended_code(error) != ffi::SQLITE_CORRUPT_VTAB,
        NotADatabase => true,
        // `AUTOINCREMENT` reports this too, after its last id.
        DiskFull => is_command && is_disk_full,
        Unknown
        | ConstraintViolation
        | TypeMismatch
        | TooBig
        | AuthorizationForStatementDenied
        | DatabaseLocked
        | OperationAborted
        | ParameterOutOfRange
        | ApiMisuse => false,
        // A query that lacks time, memory or temporary space says nothing about the database.
        _ => is_command,
    }
}

/// Returns whether `error` says that a file of the database cannot grow.
pub(crate) fn lacks_space(error: &rusqlite::Error) -> bool {
    error.sqlite_error_code() == Some(ErrorCode::DiskFull)
        || error.sqlite_extended_error_code() == Some(ffi::SQLITE_IOERR_SHMSIZE)
}
