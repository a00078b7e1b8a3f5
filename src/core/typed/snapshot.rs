//! A whole state as a snapshot: its CBOR, followed by 16 bytes of XXH3.

use alloc::string::String;
use alloc::vec::Vec;
use core::any::type_name;

use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_128;

use super::cbor;
use crate::replica::RestoreError;

/// Whether a state may lose something on its way through a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rules {
    /// An unknown field and a `Some(None)` are errors, because a node that lost them would differ from the others.
    Strict,
    /// Unknown fields are skipped, and `Some(None)` becomes `None`. Released builds treat an `App` so.
    Lenient,
}

/// Serializes a value at the first [`read`](Self::read), which happens outside the node's steps.
#[derive(Debug)]
pub struct Writer<T> {
    value: Option<T>,
    rules: Rules,
    bytes: Vec<u8>,
    /// How many of the bytes were read.
    offset: usize,
}

impl<T: Serialize + DeserializeOwned> Writer<T> {
    /// Keeps `value` until it is read.
    pub const fn new(value: T, rules: Rules) -> Self {
        Self { value: Some(value), rules, bytes: Vec::new(), offset: 0 }
    }

    /// See [`View::read`](crate::replica::View::read).
    ///
    /// # Panics
    ///
    /// If the value cannot be serialized, or cannot be read back. The node would otherwise replace its log by
    /// a snapshot that it can never load, and notice the loss only at its next start.
    pub fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        if let Some(value) = self.value.take() {
            let encoded = match self.rules {
                Rules::Strict => cbor::encode(&value, &mut self.bytes),
                Rules::Lenient => cbor::encode_leniently(&value, &mut self.bytes),
            };
            drop(value);
            if let Err(why) = encoded.and_then(|()| decode::<T>(&self.bytes, self.rules)) {
                panic!(
                    "the state `{}` does not survive serialization: {why}. No snapshot was saved and the log is \
                     intact. Fix its Serialize or Deserialize, and start the new build",
                    type_name::<T>()
                );
            }
            let checksum = xxh3_128(&self.bytes);
            self.bytes.extend_from_slice(&checksum.to_le_bytes());
        }
        let rest = &self.bytes[self.offset..];
        let chunk = &rest[..target.max(1).min(rest.len())];
        out.extend_from_slice(chunk);
        self.offset += chunk.len();
        !chunk.is_empty()
    }
}

/// Reads all that a [`Writer`] has written.
///
/// # Errors
///
/// The bytes are damaged, or they are the state of another program.
pub fn restore<T: DeserializeOwned>(bytes: &[u8], rules: Rules) -> Result<T, RestoreError> {
    let (body, checksum) = bytes.split_last_chunk().ok_or(RestoreError::Length)?;
    if xxh3_128(body) != u128::from_le_bytes(*checksum) {
        return Err(RestoreError::Malformed("the checksum is wrong"));
    }
    decode(body, rules).map_err(|_| RestoreError::Malformed("this build's state does not have such fields"))
}

fn decode<T: DeserializeOwned>(bytes: &[u8], rules: Rules) -> Result<T, String> {
    match rules {
        Rules::Strict => cbor::decode(bytes),
        Rules::Lenient => cbor::decode_leniently(bytes),
    }
}
