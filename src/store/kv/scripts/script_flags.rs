//! Parses the flags that a script declares in its shebang line, such as `#!lua flags=no-writes,allow-oom`, and
//! the flags of library functions.

use alloc::format;
use alloc::string::String;

use bytes::Bytes;

use crate::kv::{Sha, Sources};

/// The flags that a library function may declare. The store keeps them as a bit mask, in which bit `i` stands
/// for entry `i` of this array.
pub(crate) const FUNCTION_FLAGS: [&str; 5] =
    ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// The maximum length of a script's source text, in bytes.
pub const MAX_TEXT: usize = 1 << 20;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Flags {
    /// Whether the script has a shebang line. If so, and it may write while writes are not allowed, it is
    /// refused before it runs instead of at its first write.
    pub(crate) are_declared: bool,
    pub(crate) no_writes: bool,
    pub(crate) allow_oom: bool,
}

/// Splits a script into the flags of its shebang line and the remaining text. Returns the same error text as
/// Redis if the line is invalid.
pub(crate) fn split(text: &[u8]) -> Result<(Flags, &[u8]), String> {
    let mut flags = Flags { are_declared: text.starts_with(b"#!"), ..Flags::default() };
    if !flags.are_declared {
        return Ok((flags, text));
    }
    let (line, body) =
        text.split_at(text.iter().position(|byte| *byte == b'\n').ok_or("ERR Invalid script shebang")?);
    let line = String::from_utf8_lossy(line);
    let mut argv = line.split_ascii_whitespace();
    if let Some(engine) = argv.next().filter(|engine| *engine != "#!lua") {
        return Err(format!("ERR Unexpected engine in script shebang: {engine}"));
    }
    for arg in argv {
        let names =
            arg.strip_prefix("flags=").ok_or_else(|| format!("ERR Unknown lua shebang option: {arg}"))?;
        for name in names.split_terminator(',') {
            match name {
                "no-writes" => flags.no_writes = true,
                "allow-oom" => flags.allow_oom = true,
                "allow-stale" | "no-cluster" | "allow-cross-slot-keys" => {}
                _ => return Err(format!("ERR Unexpected flag in script shebang: {name}")),
            }
        }
    }
    Ok((flags, body))
}

pub(crate) fn flags_in(facts: &[u8]) -> impl Iterator<Item = &'static str> {
    let bits = facts.first().copied().unwrap_or_default();
    (0..).zip(FUNCTION_FLAGS).filter(move |(at, _)| bits >> at & 1 == 1).map(|(_, name)| name)
}

/// Returns whether the script or function that an EVAL, EVALSHA or FCALL calls is known to declare the flag
/// `no-writes`.
pub(crate) fn only_reads(sources: Option<&Sources>, command: &str, argv: &[Bytes]) -> bool {
    let of_text = |text: &Bytes| split(text).ok().map(|(flags, _)| flags.no_writes);
    let declared = argv.get(1).and_then(|code| match command {
        "eval" => of_text(code),
        "evalsha" => of_text(sources?.get(&unhex(code)?)?),
        _ => sources?
            .libraries
            .function(code)
            .map(|(library, at)| flags_in(&library.functions[*at][1]).any(|it| it == "no-writes")),
    });
    declared == Some(true)
}

pub(crate) fn unhex(digits: &[u8]) -> Option<Sha> {
    let (digits, mut sha) = (<&[u8; 40]>::try_from(digits).ok()?, [0; 20]);
    for (byte, &[high, low]) in sha.iter_mut().zip(digits.as_chunks().0) {
        *byte = (char::from(high).to_digit(16)? << 4 | char::from(low).to_digit(16)?) as u8;
    }
    Some(sha)
}
