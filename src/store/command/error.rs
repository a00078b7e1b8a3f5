//! The errors with which a command is rejected during validation, before it is appended to the Raft log.

use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use super::{MAX_KEY, MAX_KEYS};
use crate::redis::resp::write;

/// The reason why a command is rejected. `Display` produces the same error message as Redis, including the
/// `ERR` prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum CommandError {
    /// The command does not exist. Contains the error message, which quotes the command's name and first
    /// arguments as Redis does.
    Unknown(Vec<u8>),
    /// The command has the wrong number of arguments. Contains the command's name.
    Arity(&'static str),
    /// An option is unknown, has no value, or contradicts another option.
    Syntax,
    /// An argument is not a 64-bit integer in its shortest decimal form.
    NotInteger,
    /// The argument of DECRBY is the smallest integer, which cannot be negated.
    DecrementOverflow,
    /// The offset of SETRANGE is negative.
    Offset,
    /// A bit offset is not an integer, is negative, or lies beyond the maximum length of a value.
    BitOffset,
    /// The bit for SETBIT is neither 0 nor 1.
    Bit,
    /// The bit for BITPOS is an integer, but neither 0 nor 1.
    BitSought,
    /// An argument is not a floating-point number.
    NotFloat,
    /// LCS was called with both of the options LEN and IDX, which are mutually exclusive.
    LcsForms,
    /// An argument is not a 32-bit integer.
    NotInt32,
    /// The database index is out of range.
    Database,
    /// The source and the destination of COPY are the same key.
    SameKey,
    /// A cursor for SCAN is not an unsigned 64-bit integer.
    Cursor,
    /// A key is longer than [`MAX_KEY`].
    KeyTooLong,
    /// The command has more than [`MAX_KEYS`] keys. The commands of the key-value store never return this
    /// error.
    TooManyKeys,
    /// A value is longer than `proto-max-bulk-len`.
    ValueTooLong,
    /// An expiry time or TTL is invalid or out of range. Contains the command's name.
    ExpireTime(&'static str),
    /// EXPIRE was called with an unknown option. Contains the option.
    UnsupportedOption(Vec<u8>),
    /// A command that handles the TTLs of hash fields was called with an unknown option. Contains the option.
    UnknownArgument(Vec<u8>),
    /// Any other error with a fixed message. Contains the message, as Redis words it.
    Text(&'static str),
    /// The argument list is empty, so there is no command name.
    Empty,
    /// The cluster has not been upgraded to the feature [level](super::CommandInfo::level) that the command
    /// requires. Contains the command's name.
    TooNew(&'static str),
    /// Any other error whose message quotes arguments of the command. Contains the message, as Redis words it.
    Quoting(Vec<u8>),
    /// The command exceeds some other limit that Redis does not have. Contains the error message. A transaction
    /// or script that hits such a limit has no effect at all.
    Limit(&'static str),
}

/// The maximum number of bytes of the command name in an "unknown command" error, as in Redis. About the same
/// limit applies to the quoted arguments together.
const SHOWN: usize = 128;

impl CommandError {
    /// Builds Redis's "unknown command" error, which quotes the command's name and first arguments.
    pub fn unknown(args: &[Bytes]) -> Self {
        let Some((name, rest)) = args.split_first() else { return Self::Empty };
        // Truncate each argument at its first NUL byte, because Redis formats the arguments as C strings.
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

    /// Returns the error message if the error is caused by a limit that Redis does not have.
    ///
    /// Applications written for Redis do not expect such errors. The other commands of the same transaction or
    /// script must therefore not run either.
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

    /// Appends the error to `out` as a RESP reply. The bytes are the same as Redis would send, and need not be
    /// valid UTF-8.
    pub fn reply(&self, out: &mut Vec<u8>) {
        match self {
            Self::Unknown(text) | Self::Quoting(text) => write::error_bytes(out, &[text]),
            Self::UnsupportedOption(name) => {
                // Truncate the option at its first NUL byte, because Redis formats it as a C string.
                let shown = name.split(|&byte| byte == 0).next().unwrap_or_default();
                write::error_bytes(out, &[b"ERR Unsupported option ", shown]);
            }
            Self::UnknownArgument(word) => write::error_bytes(out, &[b"ERR unknown argument: ", word]),
            other => write::error(out, &alloc::format!("{other}")),
        }
    }
}

/// Replaces CR and LF with spaces, as Redis does, because a RESP error must be a single line.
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
