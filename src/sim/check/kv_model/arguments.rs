//! Argument parsing, and the error replies of Redis for arguments that it refuses.

use bytes::Bytes;

use crate::kv::{MAX_KEY, MAX_VALUE};

/// The text of the error reply with which a command is rejected.
pub(super) type Refusal = Bytes;

pub(super) const NOT_A_NUMBER: &str = "ERR value is not an integer or out of range";

pub(super) const TOO_LONG: &str = "ERR string exceeds maximum allowed size (proto-max-bulk-len)";

pub(super) const SYNTAX: &str = "ERR syntax error";

/// A command argument, classified by the length limit that applies to it.
#[derive(Debug, Clone, Copy)]
pub(super) enum Word<'a> {
    Key(&'a Bytes),
    Value(&'a Bytes),
}

impl Word<'_> {
    pub(super) fn check_length(self) -> Result<(), Refusal> {
        match self {
            Self::Key(key) if key.len() > MAX_KEY => {
                Err(format!("ERR key exceeds maximum allowed size ({MAX_KEY} bytes)").into())
            }
            Self::Value(value) if value.len() > MAX_VALUE => Err(TOO_LONG.into()),
            Self::Key(_) | Self::Value(_) => Ok(()),
        }
    }
}

/// Returns whether `arg` equals the keyword `option`, ignoring ASCII case.
pub(super) fn is(arg: &Bytes, option: &str) -> bool {
    arg.eq_ignore_ascii_case(option.as_bytes())
}

/// Parses an integer as strictly as Redis does. Only the canonical decimal form is accepted, so `01`, `+1` and
/// `-0` are not integers.
pub(super) fn number(text: &[u8]) -> Option<i64> {
    let number: i64 = core::str::from_utf8(text).ok()?.parse().ok()?;
    (number.to_string().as_bytes() == text).then_some(number)
}

pub(super) fn integer(argument: &[u8]) -> Result<i64, Refusal> {
    number(argument).ok_or_else(|| NOT_A_NUMBER.into())
}

/// Parses a SCAN cursor as Redis does with C's `strtoul`: a sign is allowed, a negative number wraps around,
/// and the empty string is 0.
pub(super) fn cursor(text: &[u8]) -> Result<u64, Refusal> {
    let cursor = || {
        if text.is_empty() {
            return Some(0);
        }
        let text = core::str::from_utf8(text).ok()?;
        let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
        let number: u64 = digits.parse().ok().filter(|_| digits.bytes().all(|b| b.is_ascii_digit()))?;
        Some(if text.starts_with('-') { number.wrapping_neg() } else { number })
    };
    cursor().ok_or_else(|| "ERR invalid cursor".into())
}

/// Converts the inclusive indexes `start` and `end` to a range within `0..len`. Negative indexes count from the
/// end. Returns `None` if the range is empty.
pub(super) fn range(len: usize, start: i64, end: i64) -> Option<core::ops::Range<usize>> {
    let place = |at: i64| if at < 0 { (len as i128 + i128::from(at)).max(0) } else { at.into() };
    let (start, end) = (place(start), (place(end) + 1).min(len as i128));
    (start < end).then_some(start as usize..end as usize)
}

/// Returns the error for a call of the command `name` with too few or too many arguments.
pub(super) fn wrong_number(name: &[u8]) -> Refusal {
    [b"ERR wrong number of arguments for '", name, b"' command"].concat().into()
}

/// Returns the "unknown command" error. As in Redis, it shows up to 128 bytes of the name and about 128 bytes
/// of quoted arguments.
pub(super) fn unknown(argv: &[Bytes]) -> Refusal {
    let mut arguments = Vec::new();
    for arg in argv.iter().skip(1) {
        let Some(left) = 128_usize.checked_sub(arguments.len()).filter(|&left| left > 0) else { break };
        arguments.extend([b"'", shown(arg, left), b"' "].concat());
    }
    let name = argv.first().map(|name| shown(name, 128)).unwrap_or_default();
    one_line(&[b"ERR unknown command '", name, b"', with args beginning with: ", &arguments])
}

/// Returns an error that consists of `text` followed by the offending argument `arg`.
pub(super) fn about(text: &str, arg: &[u8]) -> Refusal {
    one_line(&[text.as_bytes(), shown(arg, usize::MAX)])
}

/// Returns the prefix of `arg` that Redis prints in an error: at most `most` bytes, ending before the first NUL
/// byte like a C string.
fn shown(arg: &[u8], most: usize) -> &[u8] {
    let text = arg.split(|&byte| byte == 0).next().unwrap_or_default();
    &text[..text.len().min(most)]
}

fn one_line(parts: &[&[u8]]) -> Refusal {
    let is_break = |byte| matches!(byte, b'\r' | b'\n');
    parts.concat().into_iter().map(|byte| if is_break(byte) { b' ' } else { byte }).collect()
}

/// Returns `keys` sorted and without duplicates.
pub(super) fn distinct<'a>(keys: impl IntoIterator<Item = &'a Bytes>) -> Vec<&'a Bytes> {
    let mut distinct: Vec<&Bytes> = keys.into_iter().collect();
    distinct.sort_unstable();
    distinct.dedup();
    distinct
}
