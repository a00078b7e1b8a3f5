//! Replies in canonical RESP3, appended to a buffer.

use alloc::vec::Vec;

use super::limits::MAX_REPLY;
use super::number::Decimal;
use crate::command::CommandError;

/// The error of a command that `maxmemory` refuses.
pub(crate) const OOM: &str = "OOM command not allowed when used memory > 'maxmemory'.";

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

/// One line of text that is a name or a state.
pub(super) fn simple(out: &mut Vec<u8>, text: &[u8]) {
    line(out, b'+', text);
}

/// A string of any bytes.
pub(super) fn bulk(out: &mut Vec<u8>, value: &[u8]) {
    let digit = |unit: u32| b'0' + (value.len() as u32 / unit % 10) as u8;
    // A head of a known length is written without a call.
    match value.len() {
        0..10 => out.extend_from_slice(&[b'$', digit(1), b'\r', b'\n']),
        10..100 => out.extend_from_slice(&[b'$', digit(10), digit(1), b'\r', b'\n']),
        100..1000 => out.extend_from_slice(&[b'$', digit(100), digit(10), digit(1), b'\r', b'\n']),
        len => {
            // Otherwise the last two bytes would double the buffer of a long value, and copy it.
            out.reserve(len + 32);
            line(out, b'$', Decimal::unsigned(len as u64).as_bytes());
        }
    }
    out.extend_from_slice(value);
    out.extend_from_slice(b"\r\n");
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

/// Fails if the reply that begins at `start` is longer than [`MAX_REPLY`].
pub(super) fn check_length(out: &[u8], start: usize) -> Result<(), CommandError> {
    if out.len().saturating_sub(start) > MAX_REPLY {
        return Err(CommandError::Text("ERR reply exceeds maximum allowed size"));
    }
    Ok(())
}

fn line(out: &mut Vec<u8>, kind: u8, text: &[u8]) {
    out.push(kind);
    out.extend_from_slice(text);
    out.extend_from_slice(b"\r\n");
}
