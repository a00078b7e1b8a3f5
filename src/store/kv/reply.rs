//! Functions that append replies to a buffer, in canonical RESP3.

use alloc::vec::Vec;

use super::number::{Decimal, write_double};
use super::store::Text;

/// The error for a command that is refused because the data exceeds `maxmemory`.
#[doc(hidden)]
pub const OOM: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// The version of RESP that a client speaks.
///
/// The gateway converts RESP3 replies for RESP2 clients. The store still needs the version for two cases that
/// the gateway cannot recognize: a null that is a null array in RESP2, and an array of pairs that is flat in
/// RESP2.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Protocol {
    Resp2,
    #[default]
    Resp3,
}

/// Appends the reply `+OK`.
pub(super) fn ok(out: &mut Vec<u8>) {
    out.extend_from_slice(b"+OK\r\n");
}

/// Appends a RESP3 null.
pub(super) fn null(out: &mut Vec<u8>) {
    out.extend_from_slice(b"_\r\n");
}

/// Appends a signed integer reply.
pub(super) fn integer(out: &mut Vec<u8>, value: i64) {
    line(out, b':', Decimal::signed(value).as_bytes());
}

/// Appends a count as an integer reply.
pub(super) fn count(out: &mut Vec<u8>, value: usize) {
    line(out, b':', Decimal::unsigned(value as u64).as_bytes());
}

/// Appends the header of an array. The caller must then append `len` values.
pub(super) fn array(out: &mut Vec<u8>, len: usize) {
    line(out, b'*', Decimal::unsigned(len as u64).as_bytes());
}

/// Appends the header of a map. The caller must then append `len` key-value pairs.
pub(super) fn map(out: &mut Vec<u8>, len: usize) {
    line(out, b'%', Decimal::unsigned(len as u64).as_bytes());
}

/// Appends the header of a set. The caller must then append `len` values.
pub(super) fn set(out: &mut Vec<u8>, len: usize) {
    line(out, b'~', Decimal::unsigned(len as u64).as_bytes());
}

/// Appends the reply for a missing array: a null array in RESP2, and a plain null in RESP3.
pub(super) fn null_array(out: &mut Vec<u8>, protocol: Protocol) {
    match protocol {
        Protocol::Resp2 => out.extend_from_slice(b"*-1\r\n"),
        Protocol::Resp3 => null(out),
    }
}

/// Appends the header of an array of `len` pairs. The caller must begin each pair with [`pair`]. In RESP2 the
/// array is flat, with `2 * len` values.
pub(super) fn pairs(out: &mut Vec<u8>, protocol: Protocol, len: usize) {
    array(out, if protocol == Protocol::Resp2 { len.saturating_mul(2) } else { len });
}

pub(super) fn pair(out: &mut Vec<u8>, protocol: Protocol) {
    if protocol == Protocol::Resp3 {
        out.extend_from_slice(b"*2\r\n");
    }
}

/// Appends a floating-point reply, such as a score.
pub(super) fn double(out: &mut Vec<u8>, value: f64) {
    out.push(b',');
    write_double(out, value);
    out.extend_from_slice(b"\r\n");
}

/// Appends a simple string, such as a type name or a status. `text` must be a single line.
pub(super) fn simple(out: &mut Vec<u8>, text: &[u8]) {
    line(out, b'+', text);
}

/// Appends a bulk string, which may contain any bytes.
pub(super) fn bulk(out: &mut Vec<u8>, value: &[u8]) {
    let digit = |unit: u16| b'0' + (value.len() as u16 / unit % 10) as u8;
    // Fast path: below 1,000 bytes, write the `$<length>` header inline.
    match value.len() {
        0..10 => out.extend_from_slice(&[b'$', digit(1), b'\r', b'\n']),
        10..100 => out.extend_from_slice(&[b'$', digit(10), digit(1), b'\r', b'\n']),
        100..1000 => out.extend_from_slice(&[b'$', digit(100), digit(10), digit(1), b'\r', b'\n']),
        len => long_head(out, len),
    }
    out.extend_from_slice(value);
    out.extend_from_slice(b"\r\n");
}

#[inline(never)]
fn long_head(out: &mut Vec<u8>, len: usize) {
    // Reserve space for the whole string up front. Otherwise the final CRLF could double the buffer, which
    // would copy the long value again.
    out.reserve(len + 32);
    bulk_head(out, len);
}

/// Appends the header of a bulk string. The caller must then append `len` bytes and a CRLF.
pub(super) fn bulk_head(out: &mut Vec<u8>, len: usize) {
    line(out, b'$', Decimal::unsigned(len as u64).as_bytes());
}

/// Appends the bytes in `range` of a stored string as a bulk string.
pub(super) fn part(out: &mut Vec<u8>, text: Text<'_>, range: core::ops::Range<usize>) {
    long_head(out, range.len());
    text.chunks(range).for_each(|chunk| out.extend_from_slice(chunk));
    out.extend_from_slice(b"\r\n");
}

/// Appends a stored string as a bulk string, or null if `text` is `None`.
#[inline]
pub(super) fn text_or_null(out: &mut Vec<u8>, text: Option<Text<'_>>) {
    match text {
        Some(Text::Flat(bytes)) => bulk(out, bytes),
        Some(paged) => part(out, paged, 0..paged.len()),
        None => null(out),
    }
}

/// Appends `value` as a bulk string, or null if it is `None`.
#[inline]
pub(super) fn bulk_or_null(out: &mut Vec<u8>, value: Option<&[u8]>) {
    match value {
        Some(value) => bulk(out, value),
        None => null(out),
    }
}

/// Appends an error reply. `text` must be a single line that begins with the error code.
pub(super) fn error(out: &mut Vec<u8>, text: &[u8]) {
    line(out, b'-', text);
}

fn line(out: &mut Vec<u8>, kind: u8, text: &[u8]) {
    out.push(kind);
    out.extend_from_slice(text);
    out.extend_from_slice(b"\r\n");
}
