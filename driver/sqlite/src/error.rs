//! Tells the errors that every node meets, which are replies, from the failures of one node's database.

use std::fmt;

use rusqlite::{ErrorCode, ffi};
use serde::{Deserialize, Serialize};

/// Why a statement, a command or a query has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Error {
    kind: ErrorKind,
    message: String,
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
    /// The query took too long, or its node ran short of disk space.
    Interrupted,
    /// `apply` or `query` has panicked.
    Panicked,
    /// Anything else, such as a syntax error, a value of the wrong type, or a text of your own.
    #[serde(other)]
    Other,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    pub(crate) fn refused(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Refused, message)
    }

    /// Returns the class of the error.
    pub const fn kind(&self) -> ErrorKind {
        self.kind
    }
}

impl From<rusqlite::Error> for Error {
    fn from(error: rusqlite::Error) -> Self {
        match (error.sqlite_error_code(), error) {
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
        }
    }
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
pub(crate) fn is_failure(error: &rusqlite::Error, is_command: bool) -> bool {
    use ErrorCode::*;
    let Some(error) = error.sqlite_error() else { return false };
    match error.code {
        // A full-text index reports this on every node if it was told to delete what it does not have.
        DatabaseCorrupt => i32::from(error.extended_code) != ffi::SQLITE_CORRUPT_VTAB,
        NotADatabase => true,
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
