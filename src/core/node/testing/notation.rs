//! Writes CBOR values as text, so that a failure can show commands and states without a `Debug` bound.
//!
//! The notation is close to JSON: `Command::Order { amount: 4711 }` becomes `{Order: {amount: 4711}}`. Strings are
//! written as in Rust, and a tagged value as `2(value)`. Bytes are `b"text"` if they are a printable text, and otherwise
//! `x"00ff"`. A scenario reads the text back.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt::{self, Display};

use bytes::Bytes;
use ciborium::Value;

/// The number of characters after which a message cuts a value short.
const LONGEST: usize = 600;

pub(super) const KEYWORDS: [&str; 5] = ["null", "true", "false", "NaN", "inf"];

/// Returns the value that `bytes` encode, unless they are anything other than one CBOR value.
pub(super) fn decode(mut bytes: &[u8]) -> Option<Value> {
    ciborium::from_reader(&mut bytes).ok().filter(|_| bytes.is_empty())
}

pub(super) fn encode(value: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    ciborium::into_writer(value, &mut bytes).expect("a vector takes any value");
    bytes
}

/// Returns the text of a typed command, query or reply, for a message.
pub fn show(bytes: &[u8]) -> String {
    decode(bytes).map_or_else(|| show_raw(bytes), |it| brief(Text(&it)))
}

pub(super) fn show_raw(bytes: &[u8]) -> String {
    brief(format_args!("{:?}", Bytes::copy_from_slice(bytes)))
}

pub(super) fn brief(text: impl Display) -> String {
    let text = text.to_string();
    text.char_indices().nth(LONGEST).map(|(at, _)| format!("{}…", &text[..at])).unwrap_or(text)
}

/// Returns the key of a map if it can stand without quotes, as the names of fields and variants can.
pub(super) fn name(key: &Value) -> Option<&str> {
    key.as_text().filter(|text| {
        text.starts_with(|it: char| !it.is_ascii_digit())
            && text.chars().all(|it| it.is_ascii_alphanumeric() || it == '_')
            && !KEYWORDS.contains(text)
    })
}

/// Displays a value in full, on one line.
pub(super) struct Text<'a>(pub(super) &'a Value);

impl Display for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |at| if at == 0 { "" } else { ", " };
        match self.0 {
            Value::Integer(it) => write!(f, "{}", i128::from(*it)),
            Value::Float(it) => write!(f, "{it:?}"),
            Value::Text(it) => write!(f, "{it:?}"),
            Value::Bool(it) => write!(f, "{it}"),
            Value::Tag(tag, it) => write!(f, "{tag}({})", Text(it)),
            Value::Bytes(bytes) => {
                if let Some(text) = str::from_utf8(bytes).ok().filter(|it| !it.contains(char::is_control)) {
                    return write!(f, "b{text:?}");
                }
                f.write_str("x\"")?;
                bytes.iter().try_for_each(|it| write!(f, "{it:02x}"))?;
                f.write_str("\"")
            }
            Value::Array(items) => {
                f.write_str("[")?;
                items.iter().enumerate().try_for_each(|(at, it)| write!(f, "{}{}", comma(at), Text(it)))?;
                f.write_str("]")
            }
            Value::Map(pairs) => {
                f.write_str("{")?;
                for (at, (key, value)) in pairs.iter().enumerate() {
                    match name(key) {
                        Some(name) => write!(f, "{}{name}: {}", comma(at), Text(value))?,
                        None => write!(f, "{}{}: {}", comma(at), Text(key), Text(value))?,
                    }
                }
                f.write_str("}")
            }
            _ => f.write_str("null"),
        }
    }
}
