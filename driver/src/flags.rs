//! Parses the values of flags. An error is one line that names the flag, the value and what to do.

use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::PathBuf;

/// A command line that cannot be used, in one line.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Usage(pub(crate) String);

impl Usage {
    /// What is wrong with a flag.
    pub(crate) fn flag(flag: &str, what: impl Display) -> Self {
        Self(format!("--{flag}: {what}"))
    }

    /// What [`lexopt`] refuses, and where to read more.
    pub(crate) fn refused(command: &str, error: &lexopt::Error) -> Self {
        Self(format!("{error}; see 'quorate {command} --help'"))
    }

    /// A flag that has to be given.
    pub(crate) fn missing(command: &str, flag: &str) -> Self {
        Self(format!("--{flag} is missing; see 'quorate {command} --help'"))
    }
}

/// The default client addresses of a local cluster's nodes.
pub(crate) const LOCAL_NODES: [&str; 3] = ["127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103"];

/// A setting that is one of a few words.
pub(crate) trait Choice: Copy + PartialEq + 'static {
    const WORDS: &[(&str, Self)];

    fn parse(flag: &str, value: &OsStr) -> Result<Self, Usage> {
        let found = Self::WORDS.iter().find(|(word, _)| value.eq_ignore_ascii_case(word));
        found.map(|(_, choice)| *choice).ok_or_else(|| {
            let words: Vec<_> = Self::WORDS.iter().map(|(word, _)| *word).collect();
            Usage::flag(flag, format_args!("'{}' must be one of {}", value.display(), words.join(", ")))
        })
    }

    fn word(choice: Option<Self>) -> &'static str {
        Self::WORDS.iter().find(|(_, known)| Some(*known) == choice).map_or("off", |(word, _)| word)
    }
}

/// The name of a file.
pub(crate) fn file(flag: &str, value: OsString) -> Result<PathBuf, Usage> {
    if value.is_empty() { Err(Usage::flag(flag, "names no file")) } else { Ok(value.into()) }
}

/// The value as text.
pub(crate) fn text(flag: &str, value: OsString) -> Result<String, Usage> {
    value
        .into_string()
        .map_err(|value| Usage::flag(flag, format_args!("'{}' is not valid UTF-8", value.to_string_lossy())))
}

/// A whole number within `range`.
pub(crate) fn number(flag: &str, value: &OsStr, range: RangeInclusive<u64>) -> Result<u64, Usage> {
    let parsed = value.to_str().and_then(|text| text.parse().ok()).filter(|n| range.contains(n));
    parsed.ok_or_else(|| {
        let (least, most) = (range.start(), range.end());
        let value = value.to_string_lossy();
        Usage::flag(flag, format_args!("'{value}' is not a whole number from {least} to {most}"))
    })
}

/// A number of bytes within `range`: digits, with k, m or g (or KiB, MiB, GiB) for powers of 1,024.
pub(crate) fn bytes(flag: &str, value: &OsStr, range: RangeInclusive<u64>) -> Result<u64, Usage> {
    let parsed = value.to_str().and_then(quorate::gateway::parse_size).filter(|n| range.contains(n));
    parsed.ok_or_else(|| {
        let (least, most) = (range.start(), range.end());
        let value = value.to_string_lossy();
        Usage::flag(
            flag,
            format_args!("'{value}' is not a number of bytes from {least} to {most}, such as 65536 or 64MiB"),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_in_bytes_and_in_powers_of_1024() {
        let parse = |text: &str| bytes("x", OsStr::new(text), 1..=1 << 40).ok();
        assert_eq!(parse("4096"), Some(4096));
        assert_eq!(parse("64k"), Some(64 << 10));
        assert_eq!(parse("64MiB"), Some(64 << 20));
        assert_eq!(parse("2g"), Some(2 << 30));
        for bad in ["", "k", "-1", "1.5m", "12parsecs", "0", "18446744073709551615g"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
