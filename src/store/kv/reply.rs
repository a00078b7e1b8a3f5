//! Replies in canonical RESP3, appended to a buffer.

use alloc::vec::Vec;

use super::number::{Decimal, write_double};
use super::store::Text;

/// The error of a command that `maxmemory` refuses.
#[doc(hidden)]
pub const OOM: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// The version of RESP that a client speaks. The gateway converts replies for RESP2, but it cannot tell which
/// null is an array, or which array is flat there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Protocol {
    Resp2,
    #[default]
    Resp3,
}

/// `+OK`.
pub(super) fn ok(out: &mut Vec<u8>) {
    out.extend_from_slice(b"+OK\r\n");
}

/// RESP3's null.
pub(super) fn null(out: &mut Vec<u8>) {
    out.extend_from_slice(b"_\r\n");
}

/// A 64-bit integer.
pub(super) fn integer(out: &mut Vec<u8>, value: i64) {
    line(out, b':', Decimal::signed(value).as_bytes());
}

/// A number of things.
pub(super) fn count(out: &mut Vec<u8>, value: usize) {
    line(out, b':', Decimal::unsigned(value as u64).as_bytes());
}

/// The head of an array of `len` values, which must follow.
pub(super) fn array(out: &mut Vec<u8>, len: usize) {
    line(out, b'*', Decimal::unsigned(len as u64).as_bytes());
}

/// The head of a map of `len` pairs, which must follow.
pub(super) fn map(out: &mut Vec<u8>, len: usize) {
    line(out, b'%', Decimal::unsigned(len as u64).as_bytes());
}

/// The head of a set of `len` values, which must follow.
pub(super) fn set(out: &mut Vec<u8>, len: usize) {
    line(out, b'~', Decimal::unsigned(len as u64).as_bytes());
}

/// The null that stands for a missing array.
pub(super) fn null_array(out: &mut Vec<u8>, protocol: Protocol) {
    match protocol {
        Protocol::Resp2 => out.extend_from_slice(b"*-1\r\n"),
        Protocol::Resp3 => null(out),
    }
}

/// The head of an array of `len` pairs, each of which begins with [`pair`]. In RESP2 it is flat.
pub(super) fn pairs(out: &mut Vec<u8>, protocol: Protocol, len: usize) {
    array(out, if protocol == Protocol::Resp2 { len.saturating_mul(2) } else { len });
}

pub(super) fn pair(out: &mut Vec<u8>, protocol: Protocol) {
    if protocol == Protocol::Resp3 {
        out.extend_from_slice(b"*2\r\n");
    }
}

/// A score.
pub(super) fn double(out: &mut Vec<u8>, value: f64) {
    out.push(b',');
    write_double(out, value);
    out.extend_from_slice(b"\r\n");
}

/// One line of text that is a name or a state.
pub(super) fn simple(out: &mut Vec<u8>, text: &[u8]) {
    line(out, b'+', text);
}

/// A string of any bytes.
pub(super) fn bulk(out: &mut Vec<u8>, value: &[u8]) {
    let digit = |unit: u16| b'0' + (value.len() as u16 / unit % 10) as u8;
    // A head of a known length is written without a call.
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
    // Otherwise the last two bytes would double the buffer of a long value, and copy it.
    out.reserve(len + 32);
    bulk_head(out, len);
}

/// The head of a string of `len` bytes, which must follow with the end of their line.
pub(super) fn bulk_head(out: &mut Vec<u8>, len: usize) {
    line(out, b'$', Decimal::unsigned(len as u64).as_bytes());
}

/// Some bytes of a stored string.
pub(super) fn part(out: &mut Vec<u8>, text: Text<'_>, range: core::ops::Range<usize>) {
    long_head(out, range.len());
    text.chunks(range).for_each(|chunk| out.extend_from_slice(chunk));
    out.extend_from_slice(b"\r\n");
}

/// A stored string, or null if there is none.
#[inline]
pub(super) fn text_or_null(out: &mut Vec<u8>, text: Option<Text<'_>>) {
    match text {
        Some(Text::Flat(bytes)) => bulk(out, bytes),
        Some(paged) => part(out, paged, 0..paged.len()),
        None => null(out),
    }
}

/// A string, or null if there is none.
#[inline]
pub(super) fn bulk_or_null(out: &mut Vec<u8>, value: Option<&[u8]>) {
    match value {
        Some(value) => bulk(out, value),
        None => null(out),
    }
}

/// An error; `text` begins with its code and is one line.
pub(super) fn error(out: &mut Vec<u8>, text: &[u8]) {
    line(out, b'-', text);
}

fn line(out: &mut Vec<u8>, kind: u8, text: &[u8]) {
    out.push(kind);
    out.extend_from_slice(text);
    out.extend_from_slice(b"\r\n");
}
