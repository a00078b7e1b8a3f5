//! Parses client requests: RESP arrays of bulk strings, and inline commands. The parser is incremental,
//! enforces size limits, and reports errors with the same texts as Redis.

use alloc::vec::Vec;
use core::fmt;

use bytes::{Buf, Bytes};

use super::inline::split_inline;
use crate::input::Input;

/// The maximum number of arguments of a request that the fast path (`whole_array`) handles.
const FEW: usize = 8;

/// The size limits that the parser enforces on each request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestLimits {
    /// The maximum length of an inline command, and of a `*` or `$` length line, in bytes (Redis: 64 KiB).
    pub line: usize,
    /// The maximum number of arguments (Redis up to 6.2: 1,024 × 1,024).
    pub arguments: usize,
    /// The maximum total size of all arguments, in bytes (Redis: 512 MiB for each argument).
    pub bytes: usize,
}

impl Default for RequestLimits {
    fn default() -> Self {
        Self { line: 64 * 1024, arguments: 1024 * 1024, bytes: 16 * 1024 * 1024 }
    }
}

/// The reason why a request is invalid. `Display` gives the same message as Redis, without the `ERR` prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProtocolError {
    /// The number after `*` is invalid or exceeds its limit.
    MultibulkLength,
    /// The number after `$` is invalid, negative, or exceeds its limit.
    BulkLength,
    /// An argument starts with this byte instead of `$`.
    ExpectedDollar(u8),
    /// An inline command exceeds the maximum line length.
    TooBigInline,
    /// The line that starts with `*` exceeds the maximum line length.
    TooBigMultibulkCount,
    /// The line that starts with `$` exceeds the maximum line length.
    TooBigBulkCount,
    /// A quote in an inline command is not closed.
    UnbalancedQuotes,
    /// The total size of the arguments exceeds the limit. In this case Redis closes the connection without
    /// sending an error.
    TooBigRequest,
}

impl fmt::Display for ProtocolError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Protocol error: ")?;
        match self {
            Self::MultibulkLength => f.write_str("invalid multibulk length"),
            Self::BulkLength => f.write_str("invalid bulk length"),
            Self::ExpectedDollar(b'\r' | b'\n') => f.write_str("expected '$', got ' '"),
            Self::ExpectedDollar(got @ b' '..=b'~') => write!(f, "expected '$', got '{}'", char::from(*got)),
            // Redis echoes the raw byte. Escape it instead, so that the error message stays printable.
            Self::ExpectedDollar(got) => write!(f, "expected '$', got '{}'", got.escape_ascii()),
            Self::TooBigInline => f.write_str("too big inline request"),
            Self::TooBigMultibulkCount => f.write_str("too big mbulk count string"),
            Self::TooBigBulkCount => f.write_str("too big bulk count string"),
            Self::UnbalancedQuotes => f.write_str("unbalanced quotes in request"),
            Self::TooBigRequest => f.write_str("too big request"),
        }
    }
}

impl core::error::Error for ProtocolError {}

/// An incremental parser that splits the input of a connection into requests. It remembers its position between
/// calls, so a request that arrives in many reads is not parsed again from the start.
#[derive(Debug)]
pub struct RequestParser {
    limits: RequestLimits,
    /// The number of arguments still missing from the current array, or 0 between requests.
    arguments_left: usize,
    /// The length of the next argument, if its `$` line has already been parsed.
    bulk: Option<usize>,
    /// The total announced size of the current request's arguments so far, in bytes.
    bytes: usize,
    /// The number of bytes of the current line that have already been searched for a line break.
    scanned: usize,
    failed: Option<ProtocolError>,
}

impl RequestParser {
    /// Creates a parser for a new connection.
    pub fn new(limits: RequestLimits) -> Self {
        Self { limits, arguments_left: 0, bulk: None, bytes: 0, scanned: 0, failed: None }
    }

    /// Replaces the limits. The new limits apply to all input that has not been parsed yet.
    #[doc(hidden)]
    pub fn limit(&mut self, limits: RequestLimits) {
        self.limits = limits;
    }

    /// Parses the next request into `arguments`. Returns `true` once the request is complete, and the caller
    /// must then clear `arguments` before the next call. Returns `false` if more input is needed, and the
    /// caller must then leave `arguments` unchanged. Empty requests are skipped.
    ///
    /// The arguments are slices of the input buffer, not copies. After an error, the connection must be closed.
    /// Every later call returns the same error.
    pub fn parse(&mut self, input: &mut Input, arguments: &mut Vec<Bytes>) -> Result<bool, ProtocolError> {
        if let Some(error) = self.failed {
            return Err(error);
        }
        let result = loop {
            if self.arguments_left > 0 {
                break self.bulks(input, arguments);
            }
            match input.filled().first().copied() {
                None => break Ok(false),
                Some(b'*') if self.whole_array(input, arguments) => break Ok(true),
                Some(b'*') => match self.multibulk(input) {
                    Ok(true) => arguments.reserve(self.arguments_left.min(64)),
                    other => break other,
                },
                Some(_) => match self.inline(input, arguments) {
                    Ok(true) if arguments.is_empty() => {}
                    other => break other,
                },
            }
        };
        self.failed = result.err();
        result
    }

    /// Returns whether part of a request has arrived that has not been returned as a complete request yet.
    pub fn is_midway(&self, input: &Input) -> bool {
        self.arguments_left > 0 || !input.filled().is_empty()
    }

    /// Returns the total size in bytes of the arguments that have already been parsed from an incomplete array.
    #[doc(hidden)]
    pub fn taken(&self) -> usize {
        if self.is_in_array() { self.bytes.saturating_sub(self.bulk.unwrap_or(0)) } else { 0 }
    }

    /// Returns whether parsing has failed because the input is malformed, as opposed to a well-formed request
    /// that merely exceeds a size limit.
    #[doc(hidden)]
    pub fn has_found_garbage(&self, input: &Input) -> bool {
        use ProtocolError::{BulkLength, MultibulkLength, TooBigRequest};
        // After an error, the input still starts with the offending line. A digit after its type byte means
        // that the length was merely too large.
        let is_number = input.filled().get(1).is_some_and(u8::is_ascii_digit);
        self.failed
            .is_some_and(|it| !(is_number && matches!(it, BulkLength | MultibulkLength | TooBigRequest)))
    }

    /// Returns whether the parser is in the middle of an array, with some arguments still missing.
    pub fn is_in_array(&self) -> bool {
        self.arguments_left > 0
    }

    /// Returns how many bytes of input the current argument needs, including its CRLF, or 0 if its length is
    /// not known yet.
    pub fn needed(&self) -> usize {
        self.bulk.map_or(0, |length| length.saturating_add(2))
    }

    /// Returns how many bytes `input` must hold before parsing can make progress, or 0 if that is unknown.
    /// Unlike `needed`, this also peeks at the length lines of a request that has not been parsed yet, so that
    /// the caller can size the buffer early.
    #[doc(hidden)]
    pub fn needed_of(&self, input: &Input) -> usize {
        match self.needed() {
            0 if self.arguments_left == 0 => self.first_incomplete(input.filled()).unwrap_or(0),
            needed => needed,
        }
    }

    /// Returns the offset at which the first incomplete argument of the buffered request will end. Looks only
    /// at the first `FEW` arguments, and returns `None` if these are all complete or cannot be parsed.
    fn first_incomplete(&self, waiting: &[u8]) -> Option<usize> {
        let (count, mut at) =
            waiting.first().filter(|&&first| first == b'*').and_then(|_| short_length(waiting))?;
        for _ in 0..count.min(FEW) {
            let (length, head) = short_length(waiting.get(at..)?)?;
            at += head + length + 2;
            if at > waiting.len() {
                return (length <= self.limits.bytes).then_some(at);
            }
        }
        None
    }

    /// Fast path for nearly all requests: parses an array that is completely buffered, has at most `FEW`
    /// arguments, and has only short length lines. For any other input, returns `false` and consumes nothing.
    fn whole_array(&mut self, input: &mut Input, arguments: &mut Vec<Bytes>) -> bool {
        let mut spans = [(0, 0); FEW];
        let Some((count, end)) = self.few_bulks(input.filled(), &mut spans) else { return false };
        let Some(((start, length), before)) = spans.get(..count).and_then(<[_]>::split_last) else {
            return false;
        };
        self.scanned = 0;
        let mut taken = input.take(end);
        arguments.extend(before.iter().map(|&(start, length)| taken.slice(start..start + length)));
        // Reuse `taken` itself for the last argument, which saves one reference count update.
        taken.advance(*start);
        taken.truncate(*length);
        arguments.push(taken);
        true
    }

    /// Locates the arguments for `whole_array`, and stores the offset and length of each in `spans`. Returns
    /// the number of arguments and the offset of the array's end, or `None` if the fast path does not apply.
    fn few_bulks(&self, waiting: &[u8], spans: &mut [(usize, usize); FEW]) -> Option<(usize, usize)> {
        let (count, mut at) = short_length(waiting)?;
        let mut bytes = 0;
        for span in spans.get_mut(..count)? {
            let rest = waiting.get(at..).filter(|rest| rest.first() == Some(&b'$'))?;
            let (length, head) = short_length(rest)?;
            bytes += length;
            *span = (at + head, length);
            at += head + length + 2;
        }
        (count <= self.limits.arguments && bytes <= self.limits.bytes && at <= waiting.len())
            .then_some((count, at))
    }

    /// Parses the `*<count>` line that starts an array. Returns `false` if the line is incomplete.
    fn multibulk(&mut self, input: &mut Input) -> Result<bool, ProtocolError> {
        if let Some((count, end)) = short_length(input.filled())
            && count <= self.limits.arguments
        {
            self.scanned = 0;
            self.bytes = 0;
            input.skip(end);
            self.arguments_left = count;
            return Ok(true);
        }
        let Some(end) = self.line_end(input.filled(), 0, b'\r', ProtocolError::TooBigMultibulkCount)? else {
            return Ok(false);
        };
        if input.filled().len() < end + 2 {
            return Ok(false);
        }
        let count = input.filled().get(1..end).and_then(parse_integer);
        self.scanned = 0;
        self.bytes = 0;
        let count = count.ok_or(ProtocolError::MultibulkLength)?;
        let count = usize::try_from(count.max(0)).map_err(|_| ProtocolError::MultibulkLength)?;
        if count > self.limits.arguments {
            return Err(ProtocolError::MultibulkLength);
        }
        input.skip(end + 2);
        self.arguments_left = count;
        Ok(true)
    }

    /// Parses the arguments of the current array, and returns whether the array is complete. All complete
    /// arguments are taken from the input as one buffer, which is then sliced.
    fn bulks(&mut self, input: &mut Input, arguments: &mut Vec<Bytes>) -> Result<bool, ProtocolError> {
        let mut spans: smallvec::SmallVec<[(usize, usize); 16]> = smallvec::SmallVec::new();
        let mut at = 0;
        let result = self.scan_bulks(input.filled(), &mut at, &mut spans);
        let taken = input.take(at);
        arguments.extend(spans.iter().map(|&(start, length)| taken.slice(start..start + length)));
        result
    }

    fn scan_bulks(
        &mut self,
        waiting: &[u8],
        at: &mut usize,
        spans: &mut smallvec::SmallVec<[(usize, usize); 16]>,
    ) -> Result<bool, ProtocolError> {
        while self.arguments_left > 0 {
            let length = match self.bulk {
                Some(length) => length,
                None => match self.bulk_length(waiting, at)? {
                    Some(length) => length,
                    None => return Ok(false),
                },
            };
            if waiting.len() - *at < length.saturating_add(2) {
                return Ok(false);
            }
            spans.push((*at, length));
            *at += length + 2;
            self.bulk = None;
            self.arguments_left -= 1;
        }
        Ok(true)
    }

    /// Parses the `$<length>` line at offset `at`, and advances `at` past it. Returns `None` if the line is
    /// incomplete.
    fn bulk_length(&mut self, waiting: &[u8], at: &mut usize) -> Result<Option<usize>, ProtocolError> {
        let rest = waiting.get(*at..).unwrap_or_default();
        if rest.first() == Some(&b'$')
            && let Some((length, end)) = short_length(rest)
            && self.bytes.saturating_add(length) <= self.limits.bytes
        {
            self.scanned = 0;
            self.bytes += length;
            *at += end;
            self.bulk = Some(length);
            return Ok(Some(length));
        }
        let Some(end) = self.line_end(rest, 0, b'\r', ProtocolError::TooBigBulkCount)? else {
            return Ok(None);
        };
        if rest.len() < end + 2 {
            return Ok(None);
        }
        self.scanned = 0;
        match rest.first() {
            Some(b'$') => {}
            Some(&other) => return Err(ProtocolError::ExpectedDollar(other)),
            None => return Ok(None),
        }
        let length = rest.get(1..end).and_then(parse_integer).ok_or(ProtocolError::BulkLength)?;
        let length = usize::try_from(length).map_err(|_| ProtocolError::BulkLength)?;
        if length > self.limits.bytes {
            return Err(ProtocolError::BulkLength);
        }
        self.bytes = self.bytes.saturating_add(length);
        if self.bytes > self.limits.bytes {
            return Err(ProtocolError::TooBigRequest);
        }
        *at += end + 2;
        self.bulk = Some(length);
        Ok(Some(length))
    }

    /// Parses an inline command. Returns `false` if its line is incomplete.
    fn inline(&mut self, input: &mut Input, arguments: &mut Vec<Bytes>) -> Result<bool, ProtocolError> {
        let Some(end) = self.line_end(input.filled(), 0, b'\n', ProtocolError::TooBigInline)? else {
            return Ok(false);
        };
        self.scanned = 0;
        let mut line = input.take(end + 1);
        line.truncate(end);
        if line.last() == Some(&b'\r') {
            line.truncate(end - 1);
        }
        if split_inline(&line, arguments) { Ok(true) } else { Err(ProtocolError::UnbalancedQuotes) }
    }

    /// Returns the offset of the first `mark` byte in `waiting`, without searching again the bytes that an
    /// earlier call has searched. Fails with `too_big` if the line exceeds the limit.
    fn line_end(
        &mut self,
        waiting: &[u8],
        from: usize,
        mark: u8,
        too_big: ProtocolError,
    ) -> Result<Option<usize>, ProtocolError> {
        let from = from.max(self.scanned.min(waiting.len()));
        let found = waiting.get(from..).unwrap_or_default().iter().position(|&b| b == mark).map(|n| from + n);
        if found.unwrap_or(waiting.len()) > self.limits.line {
            return Err(too_big);
        }
        self.scanned = found.unwrap_or(waiting.len());
        Ok(found)
    }
}

/// Fast path for length lines such as `*3\r\n` and `$12\r\n`: one type byte, then up to seven digits without a
/// leading zero. Returns the number and the length of the line. Returns `None` for any other line, valid or
/// not, which the general parser then handles.
#[inline(always)]
pub(super) fn short_length(line: &[u8]) -> Option<(usize, usize)> {
    match *line {
        [_, one, b'\r', b'\n', ..] => Some((digit(one)?, 4)),
        [_, ten @ b'1'..=b'9', one, b'\r', b'\n', ..] => Some((10 * digit(ten)? + digit(one)?, 5)),
        _ => longer_length(line),
    }
}

fn longer_length(line: &[u8]) -> Option<(usize, usize)> {
    let (first, rest) = line.get(1..)?.split_first()?;
    let mut length = digit(*first)?;
    for (at, &byte) in rest.iter().take(7).enumerate() {
        match digit(byte) {
            Some(next) if length > 0 => length = 10 * length + next,
            None if byte == b'\r' && rest.get(at + 1) == Some(&b'\n') => return Some((length, at + 4)),
            _ => return None,
        }
    }
    None
}

fn digit(byte: u8) -> Option<usize> {
    byte.is_ascii_digit().then(|| usize::from(byte - b'0'))
}

/// Parses a decimal integer as Redis's `string2ll` does: 64 bits, no `+`, no leading zeros, no
/// spaces.
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    match digits {
        [b'0'] if digits.len() == text.len() => return Some(0),
        [b'1'..=b'9', ..] if digits.len() <= 19 => {}
        _ => return None,
    }
    let mut value: i64 = 0;
    for &digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        // Accumulate a negative value, because `i64::MIN` has no positive counterpart.
        value = value.checked_mul(10)?.checked_sub(i64::from(digit - b'0'))?;
    }
    if digits.len() == text.len() { value.checked_neg() } else { Some(value) }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::rng::Rng;

    const LIMITS: RequestLimits = RequestLimits { line: 64 * 1024, arguments: 1024, bytes: 1 << 20 };

    /// Feeds `bytes` to a parser in chunks whose lengths `cut` chooses. Returns the parsed requests, and the
    /// error that stopped the parser, if any.
    fn parse(bytes: &[u8], mut cut: impl FnMut() -> usize) -> (Vec<Vec<Bytes>>, Option<ProtocolError>) {
        let mut input = Input::new(1024);
        let mut parser = RequestParser::new(LIMITS);
        let (mut requests, mut arguments) = (Vec::new(), Vec::new());
        let mut rest = bytes;
        while !rest.is_empty() {
            let n = cut().clamp(1, rest.len());
            input.space(n, parser.needed())[..n].copy_from_slice(&rest[..n]);
            input.advance(n);
            rest = &rest[n..];
            loop {
                match parser.parse(&mut input, &mut arguments) {
                    Ok(true) => requests.push(core::mem::take(&mut arguments)),
                    Ok(false) => break,
                    Err(error) => {
                        assert_eq!(parser.parse(&mut input, &mut arguments), Err(error));
                        return (requests, Some(error));
                    }
                }
            }
        }
        (requests, None)
    }

    fn shown(bytes: &[u8]) -> String {
        let (requests, error) = parse(bytes, || usize::MAX);
        for step in 1..bytes.len().min(40) {
            assert_eq!(parse(bytes, || step), (requests.clone(), error), "in chunks of {step}");
        }
        let mut text: Vec<String> = requests.iter().map(|r| format!("{r:?}")).collect();
        text.extend(error.map(|e| e.to_string()));
        text.join(" ")
    }

    #[test]
    fn requests_are_parsed_the_same_for_any_read_size() {
        assert_eq!(shown(b"*2\r\n$3\r\nGET\r\n$1\r\na\r\nPING\r\n"), "[b\"GET\", b\"a\"] [b\"PING\"]");
        assert_eq!(
            shown(b"*1\r\n$4\r\nPINGxxPING\r\n"),
            "[b\"PING\"] [b\"PING\"]",
            "as Redis: not looked at"
        );
        assert_eq!(shown(b"*0\r\n*-1\r\n\r\n  \r\nPING\nPING\r\n"), "[b\"PING\"] [b\"PING\"]");
        assert_eq!(shown(b"*2\r\n$0\r\n\r\n$2\r\n\r\n\r\n"), "[b\"\", b\"\\r\\n\"]");
        assert_eq!(shown(b"*1\r\n$4\r\nPIN"), "");
    }

    #[test]
    fn requests_with_few_or_many_arguments_are_parsed_correctly() {
        for count in 1..=FEW + 2 {
            let mut bytes = format!("*{count}\r\n").into_bytes();
            (0..count).for_each(|n| bytes.extend_from_slice(format!("$2\r\n{n:02}\r\n").as_bytes()));
            let expected: Vec<String> = (0..count).map(|n| format!("b\"{n:02}\"")).collect();
            assert_eq!(shown(&bytes), format!("[{}]", expected.join(", ")));
        }
    }

    #[test]
    fn size_limits_also_apply_to_a_request_that_arrives_in_one_read() {
        let parse = |limits, bytes: &[u8]| {
            let mut input = Input::new(64);
            input.push(bytes);
            RequestParser::new(limits).parse(&mut input, &mut Vec::new())
        };
        let bytes = b"*2\r\n$3\r\nGET\r\n$3\r\nabc\r\n";
        assert_eq!(parse(RequestLimits { arguments: 2, bytes: 6, ..LIMITS }, bytes), Ok(true));
        let few = RequestLimits { arguments: 1, ..LIMITS };
        assert_eq!(parse(few, bytes), Err(ProtocolError::MultibulkLength));
        let short = RequestLimits { bytes: 5, ..LIMITS };
        assert_eq!(parse(short, bytes), Err(ProtocolError::TooBigRequest));
    }

    #[test]
    fn protocol_errors_have_the_same_messages_as_in_redis() {
        let cases: [(&[u8], &str); 16] = [
            (b"*x\r\n", "invalid multibulk length"),
            (b"*\r\nPING\r\n", "invalid multibulk length"),
            (b"*01\r\n", "invalid multibulk length"),
            (b"*+1\r\n", "invalid multibulk length"),
            (b"*1025\r\n", "invalid multibulk length"),
            (b"*9999999999999999999999\r\n", "invalid multibulk length"),
            (b"*1\r\n$x\r\n", "invalid bulk length"),
            (b"*1\r\n$-1\r\n", "invalid bulk length"),
            (b"*1\r\n$04\r\n", "invalid bulk length"),
            (b"*1\r\n$1048577\r\n", "invalid bulk length"),
            (b"*1\r\n@4\r\n", "expected '$', got '@'"),
            (b"*1\r\n\r\n", "expected '$', got ' '"),
            (b"*1\r\n'\r\n", "expected '$', got '''"),
            (b"SET a \"b\r\n", "unbalanced quotes in request"),
            (b"SET a \"b\"c\r\n", "unbalanced quotes in request"),
            (b"*2\r\n$3\r\nabc\r\n$1048576\r\n", "too big request"),
        ];
        for (bytes, text) in cases {
            assert_eq!(shown(bytes), format!("Protocol error: {text}"));
        }
        for (start, text) in [
            (&b"a"[..], "too big inline request"),
            (b"*", "too big mbulk count string"),
            (b"*1\r\n$", "too big bulk count string"),
        ] {
            let mut bytes = start.to_vec();
            bytes.extend_from_slice(&vec![b'1'; LIMITS.line + 10]);
            for step in [1000, usize::MAX] {
                let (requests, error) = parse(&bytes, || step);
                assert!(requests.is_empty());
                assert_eq!(error.unwrap().to_string(), format!("Protocol error: {text}"));
            }
        }
    }

    #[test]
    fn parser_predicts_how_many_bytes_an_incomplete_request_needs() {
        let needed = |bytes: &[u8]| {
            let mut input = Input::new(1 << 10);
            input.push(bytes);
            RequestParser::new(LIMITS).needed_of(&input)
        };
        let start = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100000\r\n";
        assert_eq!(needed(start), start.len() + 100_002);
        assert_eq!(needed(&start[..9]), 13, "the first argument comes first");
        for unknown in [&b""[..], b"*3", b"PING\r\n", b"*1\r\n$4\r\nPING\r\n", b"*1\r\n$9999999\r\n"] {
            assert_eq!(needed(unknown), 0, "{}", unknown.escape_ascii());
        }
    }

    #[test]
    fn parser_assembles_a_large_argument_from_many_reads() {
        let value = vec![b'v'; 1_000_000];
        let mut bytes = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1000000\r\n".to_vec();
        bytes.extend_from_slice(&value);
        bytes.extend_from_slice(b"\r\n");
        let (requests, error) = parse(&bytes, || 1500);
        assert_eq!((requests.len(), error), (1, None));
        assert_eq!(requests[0][2], value);
        let mut input = Input::new(64);
        let small = b"*1\r\n$4\r\nPING\r\n";
        input.space(small.len(), 0)[..small.len()].copy_from_slice(small);
        input.advance(small.len());
        let at = input.filled().as_ptr();
        let mut arguments = Vec::new();
        assert_eq!(RequestParser::new(LIMITS).parse(&mut input, &mut arguments), Ok(true));
        assert_eq!(arguments[0].as_ptr(), at.wrapping_add(8));
    }

    #[test]
    fn parse_integer_accepts_the_same_inputs_as_redis_string2ll() {
        for (text, value) in [("0", Some(0)), ("7", Some(7)), ("-1", Some(-1)), ("12345", Some(12345))] {
            assert_eq!(parse_integer(text.as_bytes()), value);
        }
        for bound in [i64::MAX, i64::MIN] {
            assert_eq!(parse_integer(bound.to_string().as_bytes()), Some(bound));
        }
        for text in
            ["", "-", "-0", "00", "01", "+1", " 1", "1 ", "1a", "9223372036854775808", "-9223372036854775809"]
        {
            assert_eq!(parse_integer(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn random_input_never_panics_and_parses_the_same_for_any_read_size() {
        const ALPHABET: &[u8] = b"*$+-:0123 \r\n\r\n\"'\\xaPING";
        for seed in 0..500 {
            let mut rng = Rng::new(seed);
            let bytes: Vec<u8> =
                (0..rng.below(200)).map(|_| ALPHABET[rng.below(ALPHABET.len() as u64) as usize]).collect();
            let whole = parse(&bytes, || usize::MAX);
            assert_eq!(parse(&bytes, || 1), whole);
            assert_eq!(parse(&bytes, || rng.below(20) as usize), whole);
        }
    }
}
