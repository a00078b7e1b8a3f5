//! Prepares a client's arguments for log lines. Arguments are escaped and truncated, so that a client cannot
//! forge a line or a field, and possible passwords are redacted.

use alloc::format;
use alloc::string::String;

/// The maximum number of bytes of an argument that appear in a log line.
pub(crate) const MAX_ARG_BYTES: usize = 128;

pub(crate) const REDACTED: &str = "(redacted)";

pub(crate) fn escaped(arg: &[u8]) -> String {
    let rest = if arg.len() > MAX_ARG_BYTES { "..." } else { "" };
    format!("{}{rest}", arg.get(..MAX_ARG_BYTES).unwrap_or(arg).escape_ascii())
}

/// Escapes an argument for a log line, and redacts everything from the point where a password may begin.
///
/// A password may follow the prefix of a password rule (`>`, `<`, `#` or `!`). It may also follow a space, if
/// the client quoted several arguments as one by mistake.
pub(crate) fn before_password(arg: &[u8]) -> String {
    let end = match arg {
        [b'#' | b'!', ..] => Some(0),
        _ => {
            arg.iter().take(MAX_ARG_BYTES).position(|byte| b"><".contains(byte) || byte.is_ascii_whitespace())
        }
    };
    end.and_then(|at| arg.get(..=at)).map_or_else(|| escaped(arg), |kept| escaped(kept) + REDACTED)
}
