//! A client's words for logs. They are escaped and shortened, so that they cannot forge a line or a field.

use alloc::format;
use alloc::string::String;

/// The most bytes that are shown of a word.
pub(crate) const MAX_WORD: usize = 128;

pub(crate) const REDACTED: &str = "(redacted)";

pub(crate) fn escaped(word: &[u8]) -> String {
    let rest = if word.len() > MAX_WORD { "..." } else { "" };
    format!("{}{rest}", word.get(..MAX_WORD).unwrap_or(word).escape_ascii())
}

/// A name or another single word, up to where a password may begin: at the sign of a password's rule, or
/// after a space, if several arguments were quoted as one.
pub(crate) fn before_password(word: &[u8]) -> String {
    let end = match word {
        [b'#' | b'!', ..] => Some(0),
        _ => word.iter().take(MAX_WORD).position(|byte| b"><".contains(byte) || byte.is_ascii_whitespace()),
    };
    end.and_then(|at| word.get(..=at)).map_or_else(|| escaped(word), |kept| escaped(kept) + REDACTED)
}
