//! Converts replies from RESP3 to RESP2, for clients that use the older protocol. Also finds the end of an
//! encoded reply without building its value.

use alloc::vec::Vec;

use super::element::{Element, Read, read};
use super::reply::ReplyError;
use super::request::short_length;
use super::write;

/// Converts the RESP3 reply `reply` to RESP2, and appends it to `out`.
///
/// * `_` becomes `$-1`.
/// * A map of n pairs becomes an array of 2n elements, and a set or a push becomes an array.
/// * A boolean becomes an integer.
/// * A double, a big number or a verbatim string becomes a bulk string.
/// * A blob error becomes a simple error.
/// * Attributes are dropped.
///
/// The conversion needs no recursion, because in both versions the nested elements simply follow their header.
/// On an error, `out` stays unchanged.
pub fn downgrade(reply: &[u8], out: &mut Vec<u8>) -> Result<(), ReplyError> {
    match reply.first() {
        Some(b'+' | b'-' | b':' | b'$') => {
            out.extend_from_slice(reply);
            return Ok(());
        }
        Some(_) => {}
        None => return Err(ReplyError::Malformed),
    }
    let start = out.len();
    let result = convert(reply, 1, out).and_then(|missing| match missing {
        (0, []) => Ok(()),
        _ => Err(ReplyError::Malformed),
    });
    if result.is_err() {
        out.truncate(start);
    }
    result
}

/// A streaming version of [`downgrade`], for a reply that is produced in chunks.
#[derive(Debug, Default)]
#[doc(hidden)]
pub struct Downgrade {
    /// The number of bytes still to come of a bulk string that the previous chunk cut off.
    in_string: usize,
}

impl Downgrade {
    /// Returns `true` and counts the next `len` bytes as handled if they all lie within a bulk string. The
    /// caller can then send those bytes unchanged, without calling `convert`.
    pub fn passes(&mut self, len: usize) -> bool {
        self.in_string.checked_sub(len).map(|rest| self.in_string = rest).is_some()
    }

    /// Converts the next chunk of the reply, appends the result to `out`, and returns the number of bytes
    /// consumed. An incomplete element at the end is left for the next call, except for a bulk string, which is
    /// passed through as far as it has arrived.
    pub fn convert(&mut self, part: &[u8], out: &mut Vec<u8>) -> Result<usize, ReplyError> {
        let (string, rest) = part.split_at(self.in_string.min(part.len()));
        self.in_string -= string.len();
        out.extend_from_slice(string);
        let (_, rest) = convert(rest, usize::MAX / 2, out)?;
        if rest.starts_with(b"$")
            && rest.contains(&b'\n')
            && let Read::Needs(whole) = read(rest, usize::MAX)?
        {
            self.in_string = whole - rest.len();
            out.extend_from_slice(rest);
            return Ok(part.len());
        }
        Ok(part.len() - rest.len())
    }
}

/// Converts up to `wanted` elements from `rest`, including their nested elements. Returns the number of
/// elements still missing, and the remaining bytes of an incomplete element.
fn convert<'a>(
    mut rest: &'a [u8],
    mut wanted: usize,
    out: &mut Vec<u8>,
) -> Result<(usize, &'a [u8]), ReplyError> {
    loop {
        let same;
        (same, rest) = strings(rest, &mut wanted);
        out.extend_from_slice(same);
        let Read::Whole(element, length) = read(rest, usize::MAX)? else { return Ok((wanted, rest)) };
        let raw;
        (raw, rest) = rest.split_at_checked(length).ok_or(ReplyError::Malformed)?;
        wanted = wanted.checked_sub(1).ok_or(ReplyError::Malformed)?;
        match element {
            Element::Line(b'+' | b'-' | b':', _) | Element::Blob(b'$', _) => out.extend_from_slice(raw),
            Element::Line(b'#', value) => write::integer(out, i64::from(value == b"t")),
            Element::Line(_, number) => write::bulk(out, number),
            Element::Blob(b'!', text) => write::error_bytes(out, &[text]),
            Element::Blob(_, text) => write::bulk(out, text.get(4..).unwrap_or_default()),
            Element::Null => {
                out.extend_from_slice(if raw.first() == Some(&b'*') { b"*-1\r\n" } else { b"$-1\r\n" })
            }
            Element::Aggregate(b'|', count) => rest = skip(rest, count)?.ok_or(ReplyError::Malformed)?,
            Element::Aggregate(_, count) => {
                write::array(out, count);
                wanted = wanted.checked_add(count).ok_or(ReplyError::TooLong)?;
            }
        }
        if matches!(element, Element::Aggregate(b'|', _)) {
            wanted += 1;
        }
    }
}

/// Splits `bytes` after its leading bulk strings (at most `wanted`), and subtracts their number from `wanted`.
/// Long replies consist mostly of bulk strings, which are identical in RESP2 and RESP3 and can be copied in one
/// go.
#[inline]
fn strings<'a>(bytes: &'a [u8], wanted: &mut usize) -> (&'a [u8], &'a [u8]) {
    let mut rest = bytes;
    while *wanted > 0
        && let Some(after) = behind_string(rest)
    {
        (rest, *wanted) = (after, *wanted - 1);
    }
    bytes.split_at(bytes.len() - rest.len())
}

/// Fast path: returns the bytes after the complete bulk string at the start of `bytes`. Returns `None` for
/// anything else, which the caller then passes to [`read`].
#[inline(always)]
fn behind_string(bytes: &[u8]) -> Option<&[u8]> {
    let end = match *bytes {
        [b'$', one @ b'0'..=b'9', b'\r', b'\n', ..] => 4 + usize::from(one - b'0'),
        [b'$', ten @ b'1'..=b'9', one @ b'0'..=b'9', b'\r', b'\n', ..] => {
            5 + 10 * usize::from(ten - b'0') + usize::from(one - b'0')
        }
        [b'$', ..] => short_length(bytes).map(|(length, line)| line + length)?,
        _ => return None,
    };
    bytes.get(end..)?.strip_prefix(b"\r\n")
}

/// Skips `count` elements, including their nested elements, and returns the remaining bytes. Returns `None` if
/// the elements are incomplete.
fn skip(bytes: &[u8], count: usize) -> Result<Option<&[u8]>, ReplyError> {
    let (mut rest, mut wanted) = (bytes, count);
    loop {
        (_, rest) = strings(rest, &mut wanted);
        if wanted == 0 {
            return Ok(Some(rest));
        }
        let Read::Whole(element, length) = read(rest, usize::MAX)? else { return Ok(None) };
        rest = rest.get(length..).ok_or(ReplyError::Malformed)?;
        wanted -= 1;
        if let Element::Aggregate(kind, inner) = element {
            let inner = inner.checked_add(usize::from(kind == b'|')).ok_or(ReplyError::TooLong)?;
            wanted = wanted.checked_add(inner).ok_or(ReplyError::TooLong)?;
        }
    }
}

/// Returns the length in bytes of the first RESP2 or RESP3 reply in `replies`, or `None` if that reply is
/// incomplete.
pub fn reply_length(replies: &[u8]) -> Result<Option<usize>, ReplyError> {
    if let Some(length) = common_length(replies) {
        return Ok(Some(length));
    }
    Ok(skip(replies, 1)?.map(|rest| replies.len().saturating_sub(rest.len())))
}

/// Fast path of `reply_length` for the most common replies: `+OK` and bulk strings.
fn common_length(replies: &[u8]) -> Option<usize> {
    if replies.starts_with(b"+OK\r\n") {
        return Some(5);
    }
    behind_string(replies).map(|rest| replies.len() - rest.len())
}

/// Returns whether `reply` is exactly one complete RESP2 or RESP3 reply.
pub fn is_whole_reply(reply: &[u8]) -> bool {
    skip(reply, 1).is_ok_and(|rest| rest.is_some_and(<[u8]>::is_empty))
}

#[cfg(test)]
mod tests {

    use bytes::Bytes;

    use super::*;
    use crate::rng::Rng;

    #[test]
    fn every_resp3_type_is_converted_to_its_resp2_form() {
        let cases: [(&str, &str); 19] = [
            ("+OK\r\n", "+OK\r\n"),
            ("-ERR x\r\n", "-ERR x\r\n"),
            (":1\r\n", ":1\r\n"),
            ("$3\r\na\rb\r\n", "$3\r\na\rb\r\n"),
            ("_\r\n", "$-1\r\n"),
            ("$-1\r\n", "$-1\r\n"),
            ("*-1\r\n", "*-1\r\n"),
            ("#t\r\n", ":1\r\n"),
            ("#f\r\n", ":0\r\n"),
            (",1.5\r\n", "$3\r\n1.5\r\n"),
            (",-inf\r\n", "$4\r\n-inf\r\n"),
            ("(12345678901234567890\r\n", "$20\r\n12345678901234567890\r\n"),
            ("=7\r\ntxt:a\nb\r\n", "$3\r\na\nb\r\n"),
            ("!8\r\nERR a\r\nb\r\n", "-ERR a  b\r\n"),
            ("*3\r\n_\r\n:1\r\n*1\r\n_\r\n", "*3\r\n$-1\r\n:1\r\n*1\r\n$-1\r\n"),
            ("%2\r\n+a\r\n:1\r\n+b\r\n*0\r\n", "*4\r\n+a\r\n:1\r\n+b\r\n*0\r\n"),
            ("~1\r\n+a\r\n", "*1\r\n+a\r\n"),
            (">2\r\n+message\r\n%1\r\n#t\r\n_\r\n", "*2\r\n+message\r\n*2\r\n:1\r\n$-1\r\n"),
            ("*2\r\n|1\r\n+ttl\r\n*1\r\n:3\r\n:7\r\n:8\r\n", "*2\r\n:7\r\n:8\r\n"),
        ];
        for (resp3, resp2) in cases {
            let mut out = b"before".to_vec();
            assert_eq!(downgrade(resp3.as_bytes(), &mut out), Ok(()), "{resp3:?}");
            assert_eq!(Bytes::copy_from_slice(&out[6..]), resp2, "{resp3:?}");
            assert!(is_whole_reply(resp3.as_bytes()) && is_whole_reply(&out[6..]));
        }
    }

    #[test]
    fn conversion_to_resp2_writes_nothing_for_an_invalid_reply() {
        for bad in [
            "",
            "*1\r\n",
            "*1\r\n:1\r\n:2\r\n",
            "%1\r\n:1\r\n",
            "_",
            "_x\r\n",
            "?\r\n",
            "*x\r\n",
            "=2\r\nab\r\n",
            "*2\r\n:1\r\n",
            "*2\r\n$1\r\na\r\n",
            "*1\r\n$1\r\na\r\n$1\r\nb\r\n",
            "*1\r\n$1\r\nab\r\n",
        ] {
            let mut out = b"before".to_vec();
            assert!(downgrade(bad.as_bytes(), &mut out).is_err(), "{bad:?}");
            assert_eq!(out, b"before");
            assert!(!is_whole_reply(bad.as_bytes()));
        }
    }

    #[test]
    fn conversion_to_resp2_gives_the_same_result_for_split_input() {
        let elements = ["%3\r\n", "$1\r\na\r\n", "$0\r\n\r\n", "$1\r\nb\r\n", ",1.5\r\n", "_\r\n", "~0\r\n"];
        let mut whole = Vec::new();
        assert_eq!(downgrade(elements.concat().as_bytes(), &mut whole), Ok(()));
        let all = elements.concat().into_bytes();
        for cut in 0..=all.len() {
            let (mut out, mut state) = (Vec::new(), Downgrade::default());
            let taken = state.convert(&all[..cut], &mut out).unwrap();
            assert_eq!((state.convert(&all[taken..], &mut out), &out), (Ok(all.len() - taken), &whole));
        }
    }

    #[test]
    fn reply_length_is_none_until_the_reply_is_complete() {
        let replies = b"*2\r\n$3\r\na\rb\r\n%1\r\n+k\r\n_\r\n:1\r\n";
        let first = replies.len() - 4;
        for cut in 0..=replies.len() {
            let expected = (cut >= first).then_some(first);
            assert_eq!(reply_length(&replies[..cut]), Ok(expected), "{cut}");
        }
        assert_eq!(reply_length(b"HTTP/1.1 400 Bad Request\r\n"), Err(ReplyError::Kind(b'H')));
        assert_eq!(reply_length(b"*1\r\n$1\r\nabc"), Err(ReplyError::Malformed));
    }

    #[test]
    fn fast_reply_length_agrees_with_the_parser() {
        let mut rng = Rng::new(6);
        let mut short = 0;
        for _ in 0..20_000 {
            let mut bytes = match rng.below(3) {
                0 => b"+OK\r\n".to_vec(),
                1 => {
                    format!("${}\r\n{}\r\n", rng.below(120), "x".repeat(rng.below(120) as usize)).into_bytes()
                }
                _ => {
                    let value = "x".repeat(rng.below(120) as usize);
                    format!("${}\r\n{value}\r\n+more\r\n", value.len()).into_bytes()
                }
            };
            if rng.chance(1, 3) {
                let at = rng.below(bytes.len() as u64) as usize;
                bytes[at] = b"\r\n$+0x"[rng.below(6) as usize];
            }
            bytes.truncate(rng.below(2 * bytes.len() as u64) as usize);
            if let Some(length) = common_length(&bytes) {
                let is_same = matches!(read(&bytes, usize::MAX), Ok(Read::Whole(_, long)) if long == length);
                assert!(is_same, "{:?}", String::from_utf8_lossy(&bytes));
                short += 1;
            }
        }
        assert!(short > 3_000, "{short}");
    }

    #[test]
    fn conversion_to_resp2_survives_random_input_and_deep_nesting() {
        const ALPHABET: &[u8] = b"+-:$*%~>|_#,(=!0123t\r\n\r\n\r\n";
        for seed in 0..2000 {
            let mut rng = Rng::new(seed);
            let bytes: Vec<u8> =
                (0..rng.below(60)).map(|_| ALPHABET[rng.below(ALPHABET.len() as u64) as usize]).collect();
            let mut out = Vec::new();
            if downgrade(&bytes, &mut out).is_ok() && !b"+-:$".contains(&bytes[0]) {
                assert!(is_whole_reply(&out), "{:?}", Bytes::from(bytes));
            }
        }
        let mut deep = b"*1\r\n".repeat(200_000);
        deep.extend_from_slice(b"_\r\n");
        assert_eq!(downgrade(&deep, &mut Vec::new()), Ok(()));
    }
}
