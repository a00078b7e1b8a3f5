//! Wraps a server's error reply in an [`io::Error`], so that callers can react to the reply's error code.

use std::{fmt, io};

/// The error with which a TLS-only port answers a plaintext client. It has only the generic code `ERR`, so it
/// is recognized by its full text.
pub(crate) const TLS_ONLY: &str = "ERR this port speaks TLS only";

#[derive(Debug)]
pub(crate) struct ServerError(String);

impl ServerError {
    /// Creates an error from the text of an error reply, without the leading `-` and the line ending.
    pub(crate) fn new(reply: impl AsRef<[u8]>) -> Self {
        Self(String::from_utf8_lossy(reply.as_ref()).into())
    }

    pub(crate) fn within(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }

    fn code(&self) -> &str {
        self.0.split(' ').next().unwrap_or_default()
    }

    /// Returns whether the server has rejected the connection, the login or the user's permissions.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(self.code(), "NOAUTH" | "NOPERM" | "WRONGPASS" | "DENIED") || self.0 == TLS_ONLY
    }

    /// Returns whether the error is permanent, so that retrying will not help.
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
fn error_code_alone_decides_whether_a_server_error_is_permanent() {
    let is_final = |error| ServerError::within(&error).is_some_and(ServerError::is_final);
    assert!(is_final(ServerError::new("OOM command not allowed").into()));
    assert!(!is_final(ServerError::new("TRYAGAIN the key 'ROOM 1' is busy").into()));
    assert!(!is_final(io::Error::other("OOM is the name of a file")));
}
