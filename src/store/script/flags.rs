//! The first line of a script: `#!lua flags=no-writes,allow-oom`.

use alloc::format;
use alloc::string::String;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Flags {
    /// Whether there is such a line. The script is then refused before it runs, not at its first write.
    pub(super) are_declared: bool,
    pub(super) no_writes: bool,
    pub(super) allow_oom: bool,
}

/// The flags and the rest of the text, or Redis's error.
pub(super) fn split(text: &[u8]) -> Result<(Flags, &[u8]), String> {
    let mut flags = Flags { are_declared: text.starts_with(b"#!"), ..Flags::default() };
    if !flags.are_declared {
        return Ok((flags, text));
    }
    let (line, body) =
        text.split_at(text.iter().position(|byte| *byte == b'\n').ok_or("ERR Invalid script shebang")?);
    let line = String::from_utf8_lossy(line);
    let mut words = line.split_ascii_whitespace();
    if let Some(engine) = words.next().filter(|engine| *engine != "#!lua") {
        return Err(format!("ERR Unexpected engine in script shebang: {engine}"));
    }
    for word in words {
        let names =
            word.strip_prefix("flags=").ok_or_else(|| format!("ERR Unknown lua shebang option: {word}"))?;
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
