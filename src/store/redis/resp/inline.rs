//! Splits an inline command, such as `SET key "a b"`, into its arguments. The quoting rules are those of
//! redis-cli and of Redis's configuration file.

use alloc::vec::Vec;

use bytes::Bytes;

/// Splits `line` (without its line break) into arguments, and appends them to `argv`. Returns `false` if the
/// quotes are unbalanced.
///
/// Double quotes support the escapes `\n \r \t \b \a \xHH`, and a backslash before any other character. Single
/// quotes support only `\'`. A closing quote must be followed by white space or the end of the line. Unquoted
/// arguments are slices of `line`, not copies.
pub fn split_inline(line: &Bytes, argv: &mut Vec<Bytes>) -> bool {
    let mut at = 0;
    loop {
        while line.get(at).is_some_and(is_space) {
            at += 1;
        }
        if at >= line.len() {
            return true;
        }
        match word(line, at) {
            Some((arg, next)) => {
                argv.push(arg);
                at = next;
            }
            None => return false,
        }
    }
}

/// Returns whether `byte` is white space as defined by C's `isspace`, or NUL, at which Redis stops reading a
/// line.
fn is_space(byte: &u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | 0x0b | 0x0c | 0)
}

/// Returns whether `byte` ends an unquoted argument. As in Redis, vertical tab and form feed do not, although
/// they are white space.
fn ends_word(byte: &u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | 0)
}

/// Parses the argument that begins at `start`. Returns it with the offset just past its end, or `None` if its
/// quotes are unbalanced.
fn word(line: &Bytes, start: usize) -> Option<(Bytes, usize)> {
    let mut at = start;
    while line.get(at).is_some_and(|b| !ends_word(b) && !matches!(b, b'"' | b'\'')) {
        at += 1;
    }
    if line.get(at).is_none_or(ends_word) {
        return Some((line.slice(start..at), at));
    }
    let mut unquoted = line.get(start..at)?.to_vec();
    loop {
        match line.get(at) {
            None => break,
            Some(b) if ends_word(b) => break,
            Some(&quote @ (b'"' | b'\'')) => {
                at = quoted(line, at + 1, quote, &mut unquoted)?;
                if line.get(at).is_some_and(|b| !is_space(b)) {
                    return None;
                }
                break;
            }
            Some(&plain) => {
                unquoted.push(plain);
                at += 1;
            }
        }
    }
    Some((unquoted.into(), at))
}

/// Unescapes the quoted text that begins at `at`, and appends it to `out`. Returns the offset just past the
/// closing quote, or `None` if the quote is not closed.
fn quoted(line: &[u8], mut at: usize, quote: u8, out: &mut Vec<u8>) -> Option<usize> {
    loop {
        let byte = *line.get(at)?;
        at += 1;
        if byte == quote {
            return Some(at);
        }
        if byte != b'\\' {
            out.push(byte);
            continue;
        }
        if quote == b'\'' {
            if line.get(at) == Some(&b'\'') {
                out.push(b'\'');
                at += 1;
            } else {
                out.push(b'\\');
            }
            continue;
        }
        if let Some(hex) = hex_escape(line, at) {
            out.push(hex);
            at += 3;
            continue;
        }
        let Some(&escaped) = line.get(at) else {
            out.push(b'\\');
            continue;
        };
        at += 1;
        out.push(match escaped {
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'b' => 0x08,
            b'a' => 0x07,
            other => other,
        });
    }
}

fn hex_escape(line: &[u8], at: usize) -> Option<u8> {
    let digits = line.get(at..at.checked_add(3)?)?.strip_prefix(b"x")?;
    let digit = |i: usize| digits.get(i).and_then(|&b| char::from(b).to_digit(16));
    Some((digit(0)? * 16 + digit(1)?) as u8)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(line: &'static [u8]) -> Option<Vec<Bytes>> {
        let mut argv = Vec::new();
        split_inline(&Bytes::from_static(line), &mut argv).then_some(argv)
    }

    #[test]
    fn inline_command_is_split_into_arguments_as_in_redis() {
        let cases: [(&[u8], &[&[u8]]); 11] = [
            (b"", &[]),
            (b"  \t ", &[]),
            (b"PING", &[b"PING"]),
            (b"  set  a   b ", &[b"set", b"a", b"b"]),
            (b"ECHO \"a\\x41\\n\\q\"", &[b"ECHO", b"aA\nq"]),
            (b"ECHO 'a\\x41\\'b'", &[b"ECHO", b"a\\x41'b"]),
            (b"ECHO a\"b c\"", &[b"ECHO", b"ab c"]),
            (b"ECHO \"\" ''", &[b"ECHO", b"", b""]),
            (b"ECHO \"\\r\\t\\b\\a\\\\\\\"\\xzz\"", &[b"ECHO", b"\r\t\x08\x07\\\"xzz"]),
            (b"a\x00b", &[b"a", b"b"]),
            (b"\x0b\x0ca\x0bb\x0c 'c'\x0cd", &[b"a\x0bb\x0c", b"c", b"d"]),
        ];
        for (line, expected) in cases {
            let argv = split(line).unwrap();
            assert_eq!(argv, expected, "{:?}", Bytes::from_static(line));
        }
    }

    #[test]
    fn unbalanced_quotes_are_refused() {
        for line in [&b"SET a \"b"[..], b"SET a 'b", b"SET a \"b\"c", b"SET a 'b'c", b"\"\\", b"\"\"\"\""] {
            assert_eq!(split(line), None, "{:?}", Bytes::from_static(line));
        }
    }
}
