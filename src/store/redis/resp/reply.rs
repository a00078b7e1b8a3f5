//! Parses RESP2 and RESP3 replies into `Value` trees. Used by the clerk (the retrying client), the command line
//! and the tests.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use smallvec::SmallVec;

use super::element::{Element, Read, read};
use crate::input::Input;

/// The maximum nesting depth of a reply.
const MAX_DEPTH: usize = 32;

/// A parsed RESP2 or RESP3 reply.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Value {
    /// A null: `_` in RESP3, or `$-1` and `*-1` in RESP2.
    Null,
    /// A simple string (`+`).
    Simple(Bytes),
    /// A simple error (`-`) or a bulk error (`!`). Holds the error code followed by the message.
    Error(Bytes),
    /// An integer (`:`).
    Integer(i64),
    /// A bulk string (`$`).
    Bulk(Bytes),
    /// An array (`*`).
    Array(Vec<Value>),
    /// A map (`%`), with its pairs in the order in which they were received.
    Map(Vec<(Value, Value)>),
    /// A set (`~`), with its members in the order in which they were received.
    Set(Vec<Value>),
    /// A push message (`>`), which the server sends on its own and not in reply to a request.
    Push(Vec<Value>),
    /// A boolean (`#`).
    Boolean(bool),
    /// A floating-point number (`,`).
    Double(f64),
    /// A big number (`(`), as its decimal digits.
    BigNumber(Bytes),
    /// A verbatim string (`=`): its three-letter format, such as `txt`, and its text.
    Verbatim(Bytes, Bytes),
}

impl Value {
    /// Parses one complete reply. The strings in the result are slices of `bytes`, not copies.
    ///
    /// # Errors
    ///
    /// The bytes are not exactly one reply.
    pub fn parse(bytes: &Bytes) -> Result<Self, ReplyError> {
        let mut at = 0;
        let value = build(bytes, &mut at, 0)?;
        if at == bytes.len() { Ok(value) } else { Err(ReplyError::Malformed) }
    }

    /// Returns the text of a simple, bulk or verbatim string, or `None` for any other type.
    pub fn text(&self) -> Option<&Bytes> {
        match self {
            Self::Simple(text) | Self::Bulk(text) | Self::Verbatim(_, text) => Some(text),
            _ => None,
        }
    }

    /// Returns the first word of an error reply, such as `ERR`, `MOVED` or `UNDETERMINED`. Returns `None` if
    /// this value is not an error.
    pub fn error_code(&self) -> Option<&[u8]> {
        match self {
            Self::Error(text) => text.split(|&b| b == b' ').next(),
            _ => None,
        }
    }
}

/// Why a reply is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReplyError {
    /// An element starts with this byte, which is not a RESP type byte.
    Kind(u8),
    /// A length, a number or a line break is invalid, or the input is shorter or longer than one reply.
    Malformed,
    /// A line, a string or a count exceeds its limit.
    TooLong,
    /// The reply is nested more than 32 levels deep.
    TooDeep,
}

impl fmt::Display for ReplyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kind(byte) => write!(f, "no element of a reply begins with '{}'", byte.escape_ascii()),
            Self::Malformed => f.write_str("a reply is malformed"),
            Self::TooLong => f.write_str("a reply exceeds the limit"),
            Self::TooDeep => write!(f, "a reply is nested more than {MAX_DEPTH} deep"),
        }
    }
}

impl core::error::Error for ReplyError {}

/// An incremental parser that splits the input of a connection into replies. However the input is split across
/// reads, each element is parsed only twice: once to find the end of the reply, and once to build its value.
#[derive(Debug)]
pub struct ReplyParser {
    max_reply: usize,
    /// The number of bytes of the current reply that have already been scanned as complete elements.
    scanned: usize,
    /// The number of elements still missing from each unfinished aggregate, outermost first.
    open: SmallVec<[usize; 8]>,
    needed: usize,
    failed: Option<ReplyError>,
}

impl ReplyParser {
    /// Creates a parser for a new connection. Replies of more than `max_reply` bytes are an error.
    pub fn new(max_reply: usize) -> Self {
        Self { max_reply, scanned: 0, open: SmallVec::new(), needed: 0, failed: None }
    }

    /// Returns how many bytes of input the parser needs before it can make progress, or 0 if that is unknown.
    pub fn needed(&self) -> usize {
        self.needed
    }

    /// Returns the next complete reply, or `None` if more input is needed. The reply's strings are slices of
    /// the input buffer. After an error, the connection must be closed.
    pub fn next_reply(&mut self, input: &mut Input) -> Result<Option<Value>, ReplyError> {
        if let Some(error) = self.failed {
            return Err(error);
        }
        let result = self.advance(input);
        self.failed = result.as_ref().err().copied();
        result
    }

    fn advance(&mut self, input: &mut Input) -> Result<Option<Value>, ReplyError> {
        while !self.scan_element(input.filled())? {
            if self.needed > 0 {
                return Ok(None);
            }
        }
        let bytes = input.take(self.scanned);
        self.scanned = 0;
        self.open.clear();
        Value::parse(&bytes).map(Some)
    }

    /// Scans the next element of the current reply, and returns whether it completes the reply. If the element
    /// has not fully arrived, sets `needed` and returns `false`.
    fn scan_element(&mut self, waiting: &[u8]) -> Result<bool, ReplyError> {
        let rest = waiting.get(self.scanned..).unwrap_or_default();
        self.needed = 0;
        let (element, length) = match read(rest, self.max_reply)? {
            Read::Whole(element, length) => (element, length),
            Read::Needs(more) => {
                self.needed = self.scanned.saturating_add(more);
                if self.scanned.saturating_add(rest.len()) > self.max_reply.saturating_add(64) {
                    return Err(ReplyError::TooLong);
                }
                return Ok(false);
            }
        };
        self.scanned = self.scanned.saturating_add(length);
        if self.scanned > self.max_reply.saturating_add(64) {
            return Err(ReplyError::TooLong);
        }
        let inside = match element {
            // An attribute (`|`) is followed by the element that it annotates. Count that element as part of
            // the attribute, so that both together fill one position in the parent.
            Element::Aggregate(b'|', count) => count.checked_add(1).ok_or(ReplyError::TooLong)?,
            Element::Aggregate(_, count) => count,
            _ => 0,
        };
        if inside > 0 {
            if self.open.len() >= MAX_DEPTH {
                return Err(ReplyError::TooDeep);
            }
            self.open.push(inside);
            return Ok(false);
        }
        while let Some(left) = self.open.last_mut() {
            *left -= 1;
            if *left > 0 {
                return Ok(false);
            }
            self.open.pop();
        }
        Ok(true)
    }
}

/// Builds the value that starts at offset `at`, and advances `at` past it. An incomplete element is an error.
fn build(bytes: &Bytes, at: &mut usize, depth: usize) -> Result<Value, ReplyError> {
    if depth > MAX_DEPTH {
        return Err(ReplyError::TooDeep);
    }
    let rest = bytes.get(*at..).unwrap_or_default();
    let Read::Whole(element, length) = read(rest, usize::MAX)? else { return Err(ReplyError::Malformed) };
    *at += length;
    Ok(match element {
        Element::Null => Value::Null,
        Element::Line(kind, line) => line_value(kind, bytes.slice_ref(line))?,
        Element::Blob(b'=', text) => {
            let (format, rest) = text.split_at_checked(4).ok_or(ReplyError::Malformed)?;
            Value::Verbatim(bytes.slice_ref(format.get(..3).unwrap_or_default()), bytes.slice_ref(rest))
        }
        Element::Blob(b'!', text) => Value::Error(bytes.slice_ref(text)),
        Element::Blob(_, text) => Value::Bulk(bytes.slice_ref(text)),
        Element::Aggregate(kind, count) => {
            // Every element takes at least three bytes. Capping the capacity by the remaining input keeps a
            // bogus count from causing a huge allocation.
            let mut elements = Vec::with_capacity(count.min(rest.len() / 3));
            for _ in 0..count {
                elements.push(build(bytes, at, depth + 1)?);
            }
            match kind {
                b'|' => build(bytes, at, depth + 1)?,
                b'%' => Value::Map(pairs(elements)),
                b'~' => Value::Set(elements),
                b'>' => Value::Push(elements),
                _ => Value::Array(elements),
            }
        }
    })
}

fn pairs(elements: Vec<Value>) -> Vec<(Value, Value)> {
    let mut pairs = Vec::with_capacity(elements.len() / 2);
    let mut elements = elements.into_iter();
    while let (Some(key), Some(value)) = (elements.next(), elements.next()) {
        pairs.push((key, value));
    }
    pairs
}

fn line_value(kind: u8, line: Bytes) -> Result<Value, ReplyError> {
    Ok(match kind {
        b'+' => Value::Simple(line),
        b'-' => Value::Error(line),
        b'(' => Value::BigNumber(line),
        b':' => Value::Integer(super::parse_integer(&line).ok_or(ReplyError::Malformed)?),
        b'#' => match &line[..] {
            b"t" => Value::Boolean(true),
            b"f" => Value::Boolean(false),
            _ => return Err(ReplyError::Malformed),
        },
        _ => {
            let text = String::from_utf8_lossy(&line);
            Value::Double(text.parse().map_err(|_| ReplyError::Malformed)?)
        }
    })
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::rng::Rng;

    fn parse(bytes: &[u8], mut cut: impl FnMut() -> usize) -> (Vec<Value>, Option<ReplyError>) {
        let mut input = Input::new(256);
        let mut parser = ReplyParser::new(1 << 20);
        let mut replies = Vec::new();
        let mut rest = bytes;
        while !rest.is_empty() {
            let n = cut().clamp(1, rest.len());
            input.space(n, parser.needed())[..n].copy_from_slice(&rest[..n]);
            input.advance(n);
            rest = &rest[n..];
            loop {
                match parser.next_reply(&mut input) {
                    Ok(Some(reply)) => replies.push(reply),
                    Ok(None) => break,
                    Err(error) => return (replies, Some(error)),
                }
            }
        }
        (replies, None)
    }

    fn bulk(text: &'static str) -> Value {
        Value::Bulk(Bytes::from_static(text.as_bytes()))
    }

    #[test]
    fn every_reply_type_is_parsed_for_any_read_size() {
        let stream = b"+OK\r\n-ERR no\r\n:-5\r\n$3\r\na\rb\r\n$-1\r\n*-1\r\n_\r\n#t\r\n,1.5\r\n,inf\r\n(123\r\n=5\r\ntxt:a\r\n!5\r\nERR x\r\n\
            *2\r\n*0\r\n%1\r\n$1\r\nk\r\n~1\r\n:1\r\n>1\r\n+m\r\n*2\r\n|1\r\n+ttl\r\n:3\r\n:7\r\n:8\r\n*0\r\n";
        let text = |s: &'static str| Bytes::from_static(s.as_bytes());
        let expected = vec![
            Value::Simple(text("OK")),
            Value::Error(text("ERR no")),
            Value::Integer(-5),
            bulk("a\rb"),
            Value::Null,
            Value::Null,
            Value::Null,
            Value::Boolean(true),
            Value::Double(1.5),
            Value::Double(f64::INFINITY),
            Value::BigNumber(text("123")),
            Value::Verbatim(text("txt"), text("a")),
            Value::Error(text("ERR x")),
            Value::Array(vec![
                Value::Array(vec![]),
                Value::Map(vec![(bulk("k"), Value::Set(vec![Value::Integer(1)]))]),
            ]),
            Value::Push(vec![Value::Simple(text("m"))]),
            Value::Array(vec![Value::Integer(7), Value::Integer(8)]),
            Value::Array(vec![]),
        ];
        for step in [1, 2, 3, 5, 8, 13, 1000] {
            assert_eq!(parse(stream, || step), (expected.clone(), None), "in chunks of {step}");
        }
        assert_eq!(expected[1].error_code(), Some(&b"ERR"[..]));
    }

    #[test]
    fn reply_that_exceeds_the_depth_or_length_limit_is_rejected() {
        let deep = |n: usize| {
            let mut bytes = b"*1\r\n".repeat(n);
            bytes.extend_from_slice(b":1\r\n");
            parse(&bytes, || usize::MAX)
        };
        assert_eq!(deep(MAX_DEPTH).1, None);
        assert_eq!(deep(MAX_DEPTH + 1).1, Some(ReplyError::TooDeep));
        assert_eq!(deep(100_000).1, Some(ReplyError::TooDeep));
        assert_eq!(parse(b"$1048577\r\n", || 3).1, Some(ReplyError::TooLong));
        assert_eq!(
            parse(b"*9223372036854775807\r\n:1\r\n", || 3),
            (vec![], None),
            "a count alone costs nothing"
        );
        assert_eq!(parse(&[&b"+"[..], &[b'x'; 70_000]].concat(), || 999).1, Some(ReplyError::TooLong));
        assert_eq!(
            parse(&[&b"*300000\r\n"[..], &b":11\r\n".repeat(290_000)].concat(), || 999).1,
            Some(ReplyError::TooLong)
        );
    }

    #[test]
    fn random_input_never_panics_and_parses_the_same_for_any_read_size() {
        const ALPHABET: &[u8] = b"+-:$*%~>|_#,(=!0123t\r\n\r\n\r\n";
        for seed in 0..2000 {
            let mut rng = Rng::new(seed);
            let bytes: Vec<u8> =
                (0..rng.below(60)).map(|_| ALPHABET[rng.below(ALPHABET.len() as u64) as usize]).collect();
            let whole = parse(&bytes, || usize::MAX);
            let same = |other: (Vec<Value>, Option<ReplyError>)| {
                assert_eq!(format!("{other:?}"), format!("{whole:?}"));
            };
            same(parse(&bytes, || 1));
            same(parse(&bytes, || rng.below(9) as usize));
        }
    }
}
