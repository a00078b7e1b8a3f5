//! Encodes and decodes serde values as CBOR, with human-readable error messages. The strict functions reject
//! values that would lose information.

use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize};

use super::ambiguity::is_ambiguous;

/// Inputs of up to this number of bytes are decoded with a scratch buffer on the stack, without an allocation.
const SHORT: usize = 256;

/// The maximum size of the decoder's scratch buffer, in bytes. Only strings that a type deserializes as a
/// borrowed `&str`, such as a URL, must fit into this buffer.
const MAX_BUFFER: usize = 1 << 20;

/// Appends `value` to `out` as CBOR.
///
/// # Errors
///
/// The value contains a `Some(None)` or a `Some(())`, which CBOR cannot distinguish from `None`, or its
/// `Serialize` implementation has failed. `out` is then unchanged.
pub fn encode<T: Serialize>(value: &T, out: &mut Vec<u8>) -> Result<(), String> {
    if is_ambiguous(value) {
        return Err("it has a Some(None) or a Some(()), which would come back as None; use an enum".into());
    }
    encode_leniently(value, out)
}

/// Like [`encode`], but accepts `Some(None)`, which will be decoded as `None`.
pub(super) fn encode_leniently<T: Serialize>(value: &T, out: &mut Vec<u8>) -> Result<(), String> {
    let start = out.len();
    ciborium::into_writer(value, &mut *out).map_err(|error| {
        out.truncate(start);
        match error {
            ciborium::ser::Error::Value(text) => text,
            ciborium::ser::Error::Io(error) => format!("{error:?}"),
        }
    })
}

/// Decodes `bytes` as exactly one CBOR value.
///
/// Serde skips unknown fields by default. This function rejects them, because an old build that skipped a new
/// field of a command would apply the command differently from the other nodes. The check cannot see into types
/// with `#[serde(flatten)]`, `tag` or `untagged`, so give those types `#[serde(deny_unknown_fields)]`.
///
/// # Errors
///
/// Returns a message that explains why the bytes are not a valid `T` for this build.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    decode_leniently(bytes).map(|Strict(value)| value)
}

/// Like [`decode`], but skips unknown fields.
pub(super) fn decode_leniently<T: DeserializeOwned>(mut bytes: &[u8]) -> Result<T, String> {
    let decoded = match bytes.len() {
        ..=SHORT => ciborium::de::from_reader_with_buffer(&mut bytes, &mut [0; SHORT]),
        len => ciborium::de::from_reader_with_buffer(&mut bytes, &mut vec![0; len.min(MAX_BUFFER)]),
    };
    match decoded {
        Ok(value) if bytes.is_empty() => Ok(value),
        Ok(_) => Err("bytes follow the value".into()),
        Err(ciborium::de::Error::Semantic(_, text)) => Err(text),
        Err(ciborium::de::Error::RecursionLimitExceeded) => {
            Err("it has more than 256 levels of nesting".into())
        }
        Err(ciborium::de::Error::Syntax(_) | ciborium::de::Error::Io(_)) => Err("it is not CBOR".into()),
    }
}

/// A wrapper whose deserialization fails if the value has an unknown field at any depth.
struct Strict<T>(T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Strict<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut unknown = None;
        let value = serde_ignored::deserialize(deserializer, |path| {
            unknown.get_or_insert_with(|| format!("unknown field `{path}`"));
        })?;
        unknown.map_or(Ok(Self(value)), |text| Err(D::Error::custom(text)))
    }
}
