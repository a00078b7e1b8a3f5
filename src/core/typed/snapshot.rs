//! A whole state as a snapshot: its CBOR, followed by 16 bytes of XXH3.

use alloc::vec::Vec;
use core::any::type_name;

use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_128;

use super::cbor;
use crate::replica::RestoreError;

/// Serializes a value at the first [`read`](Self::read), which happens outside the node's steps.
#[derive(Debug)]
pub struct Writer<T> {
    value: Option<T>,
    bytes: Vec<u8>,
    /// How many of the bytes were read.
    offset: usize,
}

impl<T: Serialize + DeserializeOwned> Writer<T> {
    /// Keeps `value` until it is read.
    pub const fn new(value: T) -> Self {
        Self { value: Some(value), bytes: Vec::new(), offset: 0 }
    }

    /// See [`View::read`](crate::replica::View::read).
    ///
    /// # Panics
    ///
    /// If the value cannot be serialized, or cannot be read back. The node would otherwise replace its log by
    /// a snapshot that it can never load, and notice the loss only at its next start.
    pub fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        if let Some(value) = self.value.take() {
            let encoded = cbor::encode(&value, &mut self.bytes);
            drop(value);
            if let Err(why) = encoded.and_then(|()| cbor::decode_leniently::<T>(&self.bytes)) {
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

/// Reads all that a [`Writer`] has written. Fields that the state no longer has are skipped.
///
/// # Errors
///
/// The bytes are damaged, or they are the state of another program.
pub fn restore<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, RestoreError> {
    let (body, checksum) = bytes.split_last_chunk().ok_or(RestoreError::Length)?;
    if xxh3_128(body) != u128::from_le_bytes(*checksum) {
        return Err(RestoreError::Malformed("the checksum is wrong"));
    }
    cbor::decode_leniently(body)
        .map_err(|_| RestoreError::Malformed("this build's state does not have such fields"))
}
