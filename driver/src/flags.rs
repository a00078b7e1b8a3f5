//! Parses the values of command-line flags. Each error is a single line that names the flag and the bad value,
//! and says how to fix it.

use std::ffi::OsStr;
use std::ops::RangeInclusive;

pub(crate) use quorate_cli::internal::flags::{Usage, file, number, text};

/// The default client addresses of a local cluster's nodes.
pub(crate) const LOCAL_NODES: [&str; 3] = ["127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103"];

/// A setting whose value is one of a fixed set of keywords, matched case-insensitively.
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

/// Parses a size in bytes, and checks that it is within `range`. The suffixes k, m and g (or KiB, MiB and GiB)
/// stand for powers of 1,024.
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
    fn size_flag_accepts_plain_bytes_and_binary_suffixes() {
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
