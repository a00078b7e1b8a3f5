//! Values as CBOR, with errors as text for people.

use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize};

use super::ambiguity::is_ambiguous;

/// Values of up to this many bytes are decoded without allocating a buffer.
const SHORT: usize = 256;

/// The most bytes of that buffer. Only types that ask for a borrowed string, such as a URL, must fit into it.
const MAX_BUFFER: usize = 1 << 20;

/// Appends `value` to `out` as CBOR.
///
/// # Errors
///
/// The value has a `Some(None)` or a `Some(())`, which CBOR cannot tell from `None`, or its `Serialize` has
/// failed. `out` is then unchanged.
pub fn encode<T: Serialize>(value: &T, out: &mut Vec<u8>) -> Result<(), String> {
    if is_ambiguous(value) {
        return Err("it has a Some(None) or a Some(()), which would come back as None; use an enum".into());
    }
    encode_leniently(value, out)
}

/// Like [`encode`], but lets `Some(None)` become `None`.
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

/// Decodes one CBOR value that fills `bytes`.
///
/// Serde skips unknown fields by default. This function refuses them, because an old build that skips a
/// new field of a command would do something else than the other nodes. It cannot see into types with
/// `#[serde(flatten)]`, `tag` or `untagged`: give those `#[serde(deny_unknown_fields)]`.
///
/// # Errors
///
/// Says why the bytes are not a `T` of this build.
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

/// A value that had no unknown field, at any depth.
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
