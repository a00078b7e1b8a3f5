//! Functions that append RESP elements to a buffer. Replies are always written as RESP3, and are converted with
//! [`downgrade`](super::downgrade) if the connection uses RESP2.

use alloc::vec::Vec;
use core::fmt::{self, Write};

use super::Value;

/// Writes a simple string (`+text`). Line breaks in `text` become spaces.
pub fn simple(out: &mut Vec<u8>, text: &str) {
    out.push(b'+');
    line(out, text.as_bytes());
}

/// Writes an error (`-text`). `text` is an upper-case error code followed by a message. Line breaks become
/// spaces, as in Redis.
pub fn error(out: &mut Vec<u8>, text: &str) {
    out.push(b'-');
    line(out, text.as_bytes());
}

/// Writes an error whose text is the concatenation of `chunks`, which need not be UTF-8. Line breaks become
/// spaces.
pub fn error_bytes(out: &mut Vec<u8>, chunks: &[&[u8]]) {
    out.push(b'-');
    for chunk in chunks {
        out.extend(chunk.iter().map(|&b| flat(b)));
    }
    out.extend_from_slice(b"\r\n");
}

/// Writes an integer (`:number`).
pub fn integer(out: &mut Vec<u8>, number: i64) {
    header(out, b':', number);
}

/// Writes a bulk string (`$length`, then `text`).
pub fn bulk(out: &mut Vec<u8>, text: &[u8]) {
    header(out, b'$', text.len() as u64);
    // Reserve space for the CRLF too. Otherwise appending it after a long text could reallocate the buffer at
    // twice the size.
    out.reserve(text.len() + 2);
    out.extend_from_slice(text);
    out.extend_from_slice(b"\r\n");
}

/// Writes a verbatim string (`=length txt:text`), which redis-cli prints without quoting or escaping.
pub fn verbatim(out: &mut Vec<u8>, text: &[u8]) {
    header(out, b'=', text.len() as u64 + 4);
    out.extend_from_slice(b"txt:");
    out.extend_from_slice(text);
    out.extend_from_slice(b"\r\n");
}

/// Writes a RESP3 null (`_`).
pub fn null(out: &mut Vec<u8>) {
    out.extend_from_slice(b"_\r\n");
}

/// Writes a RESP3 boolean (`#t` or `#f`).
pub fn boolean(out: &mut Vec<u8>, value: bool) {
    out.extend_from_slice(if value { b"#t\r\n" } else { b"#f\r\n" });
}

/// Writes a RESP3 double (`,number`), using the fewest digits that parse back to the same value.
pub fn double(out: &mut Vec<u8>, value: f64) {
    out.push(b',');
    if value.is_nan() {
        out.extend_from_slice(b"nan");
    } else {
        text(out, format_args!("{value}"));
    }
    out.extend_from_slice(b"\r\n");
}

/// Writes the header of an array (`*count`). The caller must then write `count` elements.
pub fn array(out: &mut Vec<u8>, count: usize) {
    header(out, b'*', count as u64);
}

/// Writes the header of a map (`%pairs`). The caller must then write a key and a value for each pair.
pub fn map(out: &mut Vec<u8>, pairs: usize) {
    header(out, b'%', pairs as u64);
}

/// Writes the header of a set (`~count`). The caller must then write `count` elements.
pub fn set(out: &mut Vec<u8>, count: usize) {
    header(out, b'~', count as u64);
}

/// Writes the header of a push message (`>count`). The caller must then write `count` elements, the first of
/// which names the kind of message.
pub fn push(out: &mut Vec<u8>, count: usize) {
    header(out, b'>', count as u64);
}

/// Writes a request, as an array of bulk strings.
pub fn request<A: AsRef<[u8]>>(out: &mut Vec<u8>, arguments: &[A]) {
    array(out, arguments.len());
    for argument in arguments {
        bulk(out, argument.as_ref());
    }
}

/// Writes a complete `Value`, including all nested values. Line breaks in simple strings and errors become
/// spaces.
pub fn value(out: &mut Vec<u8>, value: &Value) {
    let all = |out: &mut Vec<u8>, values: &[Value]| values.iter().for_each(|part| self::value(out, part));
    match value {
        Value::Null => null(out),
        Value::Simple(text) => {
            out.push(b'+');
            line(out, text);
        }
        Value::Error(text) => error_bytes(out, &[text]),
        Value::Integer(number) => integer(out, *number),
        Value::Bulk(text) => bulk(out, text),
        Value::Array(values) => {
            array(out, values.len());
            all(out, values);
        }
        Value::Set(values) => {
            set(out, values.len());
            all(out, values);
        }
        Value::Push(values) => {
            push(out, values.len());
            all(out, values);
        }
        Value::Map(pairs) => {
            map(out, pairs.len());
            for (key, of) in pairs {
                self::value(out, key);
                self::value(out, of);
            }
        }
        Value::Boolean(is_true) => boolean(out, *is_true),
        Value::Double(number) => double(out, *number),
        Value::BigNumber(digits) => {
            out.push(b'(');
            line(out, digits);
        }
        Value::Verbatim(_, text) => verbatim(out, text),
    }
}

/// Appends formatted text, without a line break.
pub fn text(out: &mut Vec<u8>, arguments: fmt::Arguments<'_>) {
    struct Sink<'a>(&'a mut Vec<u8>);
    impl Write for Sink<'_> {
        fn write_str(&mut self, s: &str) -> fmt::Result {
            self.0.extend_from_slice(s.as_bytes());
            Ok(())
        }
    }
    // Writing to a `Vec` never fails. Only a `Display` implementation among the arguments could return an
    // error.
    let _ = Sink(out).write_fmt(arguments);
}

fn header(out: &mut Vec<u8>, kind: u8, number: impl fmt::Display) {
    out.push(kind);
    text(out, format_args!("{number}\r\n"));
}

fn line(out: &mut Vec<u8>, text: &[u8]) {
    out.extend(text.iter().map(|&b| flat(b)));
    out.extend_from_slice(b"\r\n");
}

fn flat(byte: u8) -> u8 {
    if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_write_function_produces_the_expected_resp_bytes() {
        let mut out = Vec::new();
        simple(&mut out, "OK");
        error(&mut out, "ERR a\r\nb");
        error_bytes(&mut out, &[b"ERR '", b"\xff\n", b"'"]);
        integer(&mut out, i64::MIN);
        bulk(&mut out, b"a\r\nb");
        verbatim(&mut out, b"hi");
        null(&mut out);
        boolean(&mut out, true);
        double(&mut out, 1.5);
        double(&mut out, f64::NEG_INFINITY);
        array(&mut out, 0);
        map(&mut out, 1);
        request(&mut out, &[&b"GET"[..], b"k"]);
        let expected = b"+OK\r\n-ERR a  b\r\n-ERR '\xff '\r\n:-9223372036854775808\r\n$4\r\na\r\nb\r\n=6\r\ntxt:hi\r\n_\r\n\
            #t\r\n,1.5\r\n,-inf\r\n*0\r\n%1\r\n*2\r\n$3\r\nGET\r\n$1\r\nk\r\n";
        assert_eq!(out, expected);
    }
}
