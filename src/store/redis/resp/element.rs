//! Reads one RESP element: a line, a length-prefixed string, a null, or the header of an aggregate such as an
//! array. Replies in both RESP2 and RESP3 are sequences of these elements.

use super::reply::ReplyError;
use super::request::parse_integer;

/// The maximum length of a single-line element (an error, a simple string or a number), in bytes.
const MAX_LINE: usize = 64 * 1024;

/// A single RESP element. For an aggregate this is only the header, and the nested elements follow it in the
/// input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Element<'a> {
    /// A single-line element (`+ - : , # (`), with its type byte and its text.
    Line(u8, &'a [u8]),
    /// A length-prefixed string (`$ = !`), with its type byte and its content.
    Blob(u8, &'a [u8]),
    /// A null: `_` in RESP3, or `$-1` and `*-1` in RESP2.
    Null,
    /// The header of an aggregate (`* ~ > % |`), with its type byte and the number of nested elements that
    /// follow. Each pair of a map counts as two elements.
    Aggregate(u8, usize),
}

/// The result of [`read`]: a complete element, or a request for more input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Read<'a> {
    /// A complete element, and its encoded length in bytes.
    Whole(Element<'a>, usize),
    /// The element is incomplete, and needs at least this number of bytes in total. If its length is not known
    /// yet, the number is one more than the bytes available.
    Needs(usize),
}

/// Reads the element at the start of `bytes`. A length-prefixed string of more than `max_blob` bytes is an
/// error.
pub(super) fn read(bytes: &[u8], max_blob: usize) -> Result<Read<'_>, ReplyError> {
    let more = Ok(Read::Needs(bytes.len().saturating_add(1)));
    let Some((&kind, rest)) = bytes.split_first() else { return more };
    let known = b"+-:,#($=!_*~>%|".contains(&kind);
    if !known {
        return Err(ReplyError::Kind(kind));
    }
    let Some(end) = rest.iter().take(MAX_LINE).position(|&b| b == b'\r') else {
        return if rest.len() < MAX_LINE { more } else { Err(ReplyError::TooLong) };
    };
    let line = rest.get(..end).unwrap_or_default();
    match rest.get(end + 1) {
        None => return more,
        Some(b'\n') => {}
        Some(_) => return Err(ReplyError::Malformed),
    }
    let length = end + 3;
    if matches!(kind, b'+' | b'-' | b':' | b',' | b'#' | b'(') {
        return Ok(Read::Whole(Element::Line(kind, line), length));
    }
    if kind == b'_' {
        return if line.is_empty() {
            Ok(Read::Whole(Element::Null, length))
        } else {
            Err(ReplyError::Malformed)
        };
    }
    let count = parse_integer(line).ok_or(ReplyError::Malformed)?;
    if count == -1 && matches!(kind, b'$' | b'*') {
        return Ok(Read::Whole(Element::Null, length));
    }
    let count = usize::try_from(count).map_err(|_| ReplyError::Malformed)?;
    match kind {
        b'$' | b'=' | b'!' => blob(bytes, kind, length, count, max_blob),
        b'%' | b'|' => {
            let elements = count.checked_mul(2).ok_or(ReplyError::TooLong)?;
            Ok(Read::Whole(Element::Aggregate(kind, elements), length))
        }
        _ => Ok(Read::Whole(Element::Aggregate(kind, count), length)),
    }
}

fn blob(bytes: &[u8], kind: u8, start: usize, count: usize, max: usize) -> Result<Read<'_>, ReplyError> {
    if count > max {
        return Err(ReplyError::TooLong);
    }
    let end = start.saturating_add(count);
    let whole = end.saturating_add(2);
    if bytes.len() < whole {
        return Ok(Read::Needs(whole));
    }
    if bytes.get(end..whole) != Some(b"\r\n") {
        return Err(ReplyError::Malformed);
    }
    let text = bytes.get(start..end).unwrap_or_default();
    if kind == b'=' && text.get(3) != Some(&b':') {
        return Err(ReplyError::Malformed);
    }
    Ok(Read::Whole(Element::Blob(kind, text), whole))
}
