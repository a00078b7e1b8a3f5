//! Errors that are found before a command is sent to the log.

use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use super::{MAX_KEY, MAX_KEYS};
use crate::codec::resp::write;

/// Why a command is refused. `Display` gives the text of Redis, including `ERR`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum CommandError {
    /// The command does not exist. Contains its name and its first arguments, formatted as Redis
    /// does.
    Unknown(Vec<u8>),
    /// The command with this name does not accept this number of arguments.
    Arity(&'static str),
    /// An option is unknown, has no value, or contradicts another option.
    Syntax,
    /// An argument is not a 64-bit integer in its shortest decimal form.
    NotInteger,
    /// The argument of DECRBY is the smallest integer, which cannot be negated.
    DecrementOverflow,
    /// The offset of SETRANGE is negative.
    Offset,
    /// The offset of a bit is not an integer, is negative, or exceeds the longest value.
    BitOffset,
    /// The bit for SETBIT is neither 0 nor 1.
    Bit,
    /// The bit for BITPOS is an integer, but neither 0 nor 1.
    BitSought,
    /// An argument is not a floating-point number.
    NotFloat,
    /// LCS has both LEN and IDX.
    LcsForms,
    /// An argument is not a 32-bit integer.
    NotInt32,
    /// The database does not exist.
    Database,
    /// The source and the destination of COPY are the same key.
    SameKey,
    /// A cursor for SCAN is not an unsigned 64-bit integer.
    Cursor,
    /// A key is longer than [`MAX_KEY`].
    KeyTooLong,
    /// The command has more than [`MAX_KEYS`] keys. No command of the store has this limit.
    TooManyKeys,
    /// A value is longer than `proto-max-bulk-len`.
    ValueTooLong,
    /// The time for the command with this name is invalid or out of range.
    ExpireTime(&'static str),
    /// EXPIRE does not have this option.
    UnsupportedOption(Vec<u8>),
    /// A command for the lifetimes of fields does not have this option.
    UnknownArgument(Vec<u8>),
    /// Another error, with the text of Redis.
    Text(&'static str),
    /// The command has no name.
    Empty,
    /// The cluster was not raised to the [level](super::CommandInfo::level) of the command with this name.
    TooNew(&'static str),
    /// Another error, with a text of Redis that repeats arguments of the command.
    Quoting(Vec<u8>),
    /// Another limit that Redis does not have, with its error. A transaction or a script that meets one does nothing.
    Limit(&'static str),
}

/// Redis shows at most so many bytes of an unknown command's name, and about as many of its arguments.
const SHOWN: usize = 128;

impl CommandError {
    /// [`TooNew`](Self::TooNew) for a command that exists, but names or uses another database than 0.
    pub(crate) const NEW_DATABASE: Self = Self::Text(
        "ERR a database other than 0 is new, and other nodes may not know it: start this build on all nodes, then \
         send UPGRADE",
    );

    /// The error for a command that is not in the table.
    pub fn unknown(args: &[Bytes]) -> Self {
        let Some((name, rest)) = args.split_first() else { return Self::Empty };
        // Redis formats them as C strings, which end at a NUL.
        let cut = |bytes: &Bytes, most: usize| {
            bytes.iter().copied().take(most).take_while(|&byte| byte != 0).collect::<Vec<u8>>()
        };
        let mut text = b"ERR unknown command '".to_vec();
        text.extend(cut(name, SHOWN));
        text.extend_from_slice(b"', with args beginning with: ");
        let mut shown = 0;
        for arg in rest {
            if shown >= SHOWN {
                break;
            }
            let part = cut(arg, SHOWN - shown);
            shown += part.len() + 3;
            text.push(b'\'');
            text.extend(part);
            text.extend_from_slice(b"' ");
        }
        Self::Unknown(one_line(text))
    }

    /// The text of the error, if its cause is a limit that Redis does not have. Programs do not expect those, so
    /// the commands beside this one in a transaction or a script must not run either.
    pub(crate) const fn limit(&self) -> Option<&'static str> {
        const _: () = assert!(MAX_KEY == 65536 && MAX_KEYS == 16384, "the texts name these limits");
        match self {
            Self::KeyTooLong => Some("ERR key exceeds maximum allowed size (65536 bytes)"),
            Self::TooManyKeys => Some("ERR too many keys: at most 16384 in one command"),
            Self::ValueTooLong => Some("ERR string exceeds maximum allowed size (proto-max-bulk-len)"),
            Self::Limit(text) => Some(text),
            _ => None,
        }
    }

    /// Appends the error as a RESP reply. The bytes are those of Redis, and may not be UTF-8.
    pub fn reply(&self, out: &mut Vec<u8>) {
        match self {
            Self::Unknown(text) | Self::Quoting(text) => write::error_bytes(out, &[text]),
            Self::UnsupportedOption(name) => {
                // Redis shows it as C does, where a NUL is the end.
                let shown = name.split(|&byte| byte == 0).next().unwrap_or_default();
                write::error_bytes(out, &[b"ERR Unsupported option ", shown]);
            }
            Self::UnknownArgument(word) => write::error_bytes(out, &[b"ERR unknown argument: ", word]),
            other => write::error(out, &alloc::format!("{other}")),
        }
    }
}

/// An error is one line: Redis writes a space for whatever would end it.
fn one_line(mut text: Vec<u8>) -> Vec<u8> {
    for byte in &mut text {
        if matches!(byte, b'\r' | b'\n') {
            *byte = b' ';
        }
    }
    text
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(text) | Self::Quoting(text) => {
                f.write_str(&alloc::string::String::from_utf8_lossy(text))
            }
            Self::Arity(name) => {
                write!(f, "ERR wrong number of arguments for '{}' command", name.to_ascii_lowercase())
            }
            Self::Syntax => f.write_str("ERR syntax error"),
            Self::NotInteger => f.write_str("ERR value is not an integer or out of range"),
            Self::DecrementOverflow => f.write_str("ERR decrement would overflow"),
            Self::Offset => f.write_str("ERR offset is out of range"),
            Self::BitOffset => f.write_str("ERR bit offset is not an integer or out of range"),
            Self::Bit => f.write_str("ERR bit is not an integer or out of range"),
            Self::BitSought => f.write_str("ERR The bit argument must be 1 or 0."),
            Self::NotFloat => f.write_str("ERR value is not a valid float"),
            Self::LcsForms => {
                f.write_str("ERR If you want both the length and indexes, please just use IDX.")
            }
            Self::NotInt32 => {
                write!(f, "ERR value is out of range, value must between {} and {}", i32::MIN, i32::MAX)
            }
            Self::Database => f.write_str("ERR DB index is out of range"),
            Self::SameKey => f.write_str("ERR source and destination objects are the same"),
            Self::Cursor => f.write_str("ERR invalid cursor"),
            Self::KeyTooLong | Self::TooManyKeys | Self::ValueTooLong => {
                f.write_str(self.limit().unwrap_or_default())
            }
            Self::ExpireTime(name) => write!(f, "ERR invalid expire time in '{name}' command"),
            Self::UnsupportedOption(name) => write!(f, "ERR Unsupported option {}", name.escape_ascii()),
            Self::UnknownArgument(word) => write!(f, "ERR unknown argument: {}", word.escape_ascii()),
            Self::Text(text) | Self::Limit(text) => f.write_str(text),
            Self::Empty => f.write_str("ERR empty command"),
            Self::TooNew(name) => write!(
                f,
                "ERR {} is new, and other nodes may not know it: start this build on all nodes, then send UPGRADE",
                name.to_ascii_uppercase()
            ),
        }
    }
}

impl core::error::Error for CommandError {}
