//! A client's words for logs. They are escaped and shortened, so that they cannot forge a line or a field.

use alloc::format;
use alloc::string::String;

/// The most bytes that are shown of a word.
pub(crate) const MAX_ARG_BYTES: usize = 128;

pub(crate) const REDACTED: &str = "(redacted)";

pub(crate) fn escaped(arg: &[u8]) -> String {
    let rest = if arg.len() > MAX_ARG_BYTES { "..." } else { "" };
    format!("{}{rest}", arg.get(..MAX_ARG_BYTES).unwrap_or(arg).escape_ascii())
}

/// A name or another single word, up to where a password may begin: at the sign of a password's rule, or
/// after a space, if several arguments were quoted as one.
pub(crate) fn before_password(arg: &[u8]) -> String {
    let end = match arg {
        [b'#' | b'!', ..] => Some(0),
        _ => {
            arg.iter().take(MAX_ARG_BYTES).position(|byte| b"><".contains(byte) || byte.is_ascii_whitespace())
        }
    };
    end.and_then(|at| arg.get(..=at)).map_or_else(|| escaped(arg), |kept| escaped(kept) + REDACTED)
}
