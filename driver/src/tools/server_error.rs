//! An error reply as the cause of an [`io::Error`], so that callers decide by its code.

use std::{fmt, io};

/// What a port for TLS answers to plain text. It has no code of its own.
pub(crate) const TLS_ONLY: &str = "ERR this port speaks TLS only";

#[derive(Debug)]
pub(crate) struct ServerError(String);

impl ServerError {
    /// `reply` lacks its `-` and its line end.
    pub(crate) fn new(reply: impl AsRef<[u8]>) -> Self {
        Self(String::from_utf8_lossy(reply.as_ref()).into())
    }

    pub(crate) fn within(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }

    fn code(&self) -> &str {
        self.0.split(' ').next().unwrap_or_default()
    }

    /// Whether the server refuses the connection or its user.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(self.code(), "NOAUTH" | "NOPERM" | "WRONGPASS" | "DENIED") || self.0 == TLS_ONLY
    }

    /// Whether no retry cures it.
    pub(crate) fn is_final(&self) -> bool {
        self.is_denial() || matches!(self.code(), "OOM" | "MISCONF")
    }
}

impl fmt::Display for ServerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for ServerError {}

impl From<ServerError> for io::Error {
    fn from(error: ServerError) -> Self {
        Self::other(error)
    }
}

#[test]
fn only_the_code_of_a_reply_makes_an_error_final() {
    let is_final = |error| ServerError::within(&error).is_some_and(ServerError::is_final);
    assert!(is_final(ServerError::new("OOM command not allowed").into()));
    assert!(!is_final(ServerError::new("TRYAGAIN the key 'ROOM 1' is busy").into()));
    assert!(!is_final(io::Error::other("OOM is the name of a file")));
}
