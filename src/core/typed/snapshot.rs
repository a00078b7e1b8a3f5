//! Serializes a whole state as a snapshot: the state's CBOR encoding, followed by a 16-byte XXH3 checksum.

use alloc::string::String;
use alloc::vec::Vec;
use core::any::type_name;

use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_128;

use super::cbor;
use crate::replica::RestoreError;

/// Selects whether saving and restoring a state may silently lose information.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rules {
    /// Unknown fields and `Some(None)` are errors, because a node that dropped them would diverge from the
    /// other nodes.
    Strict,
    /// Unknown fields are skipped, and `Some(None)` becomes `None`. Released builds handle the state of an
    /// `App` this way.
    Lenient,
}

/// Produces the bytes of a snapshot. The value is serialized lazily, in the first call of [`read`](Self::read),
/// so that the work does not block the node's thread.
#[derive(Debug)]
pub struct Writer<T> {
    value: Option<T>,
    rules: Rules,
    bytes: Vec<u8>,
    /// The number of bytes that `read` has already returned.
    offset: usize,
}

impl<T: Serialize + DeserializeOwned> Writer<T> {
    /// Creates a writer for `value`, without serializing it yet.
    pub const fn new(value: T, rules: Rules) -> Self {
        Self { value: Some(value), rules, bytes: Vec::new(), offset: 0 }
    }

    /// Appends the next chunk of the snapshot to `out`. See [`View::read`](crate::replica::View::read).
    ///
    /// # Panics
    ///
    /// If the value cannot be serialized, or cannot be deserialized again. The node would otherwise replace its
    /// log with a snapshot that it can never load, and would notice the loss only at its next start.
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

/// Verifies and decodes the complete output of a [`Writer`].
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
