//! Serializes a whole state as a snapshot: the state's CBOR encoding, followed by a 16-byte XXH3 checksum.
//!
//! Each function takes the state within a tuple or a struct that also has the version of the format. Messages
//! leave that outermost value out of their paths.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_128;

use super::problem::Problem;
use super::quick::Written;
use super::unused::Defaults;
use super::{builds, cbor, shape};
use crate::replica::{Fingerprint, RestoreError, StateError, View};

/// Selects whether saving and restoring a state may silently lose information.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rules {
    /// Unknown fields and values that would change are errors, because the node would diverge from the others.
    Strict,
    /// Like `Strict`, but `flatten`, `tag` and `untagged` hide unknown fields. A snapshot from before cluster
    /// version 9 is loaded this way, as the build that wrote it did.
    Plain,
    /// Unknown fields are skipped, and so is a `Some` around a null that cannot be stored. Released builds handle the state of an
    /// `App` this way.
    Lenient,
}

impl Rules {
    pub(super) fn reader<T: Serialize + DeserializeOwned>(self) -> cbor::Read<T> {
        match self {
            Self::Strict => cbor::read_exactly,
            Self::Plain => cbor::read_plainly,
            Self::Lenient => cbor::read_leniently,
        }
    }
}

/// Produces the bytes of a snapshot. The value is serialized lazily, in the first call of `read`, so that the work
/// does not block the node's thread.
///
/// The bytes are decoded once as a check. If that fails, the writer yields no bytes, and `take_error` returns the
/// cause. The node would otherwise replace its log with a snapshot that it can never load.
///
/// # Panics
///
/// When it is dropped with an error that nobody has taken. That happens if a user's own view wraps this one and
/// does not pass `take_error` on. The node would then take the empty output for a complete snapshot.
#[derive(Debug)]
pub struct Writer<T> {
    value: Option<T>,
    rules: Rules,
    /// Whether even a plain value is decoded as a check.
    is_checked: bool,
    /// Whether an error may show keys of the state.
    is_in_test: bool,
    bytes: Vec<u8>,
    /// The number of bytes that `read` has already returned.
    offset: usize,
    error: Option<String>,
}

impl<T: Serialize + DeserializeOwned> Writer<T> {
    /// Creates a writer for `value`, without serializing it yet.
    pub const fn new(value: T, rules: Rules) -> Self {
        Self {
            value: Some(value),
            rules,
            is_checked: true,
            is_in_test: false,
            bytes: Vec::new(),
            offset: 0,
            error: None,
        }
    }

    /// Makes this a writer for the test kit. Unless `is_checked`, it decodes its bytes only if the value may have a
    /// `Some(None)`.
    pub(super) const fn in_test(mut self, is_checked: bool) -> Self {
        self.is_in_test = true;
        self.is_checked = is_checked;
        self
    }

    /// Returns a writer that yields no bytes, because the state has this `problem`.
    pub(super) fn failed(problem: &Problem) -> Self {
        let error = Some(format!("the state does not survive serialization: {problem}"));
        Self {
            value: None,
            rules: Rules::Strict,
            is_checked: true,
            is_in_test: false,
            bytes: Vec::new(),
            offset: 0,
            error,
        }
    }

    fn encode(&mut self, value: T) -> Result<(), Problem> {
        // A lenient reader skips every unknown field, so it needs no marks.
        let marks = self.rules != Rules::Lenient;
        let is_plain = cbor::append(&value, marks, &mut self.bytes) == Written::Plainly;
        if is_plain && !self.is_checked {
            return Ok(());
        }
        self.bytes.clear();
        if !is_plain {
            let shape = shape::of(&value)?;
            if cbor::write_tagged(&value, marks, &shape, self.rules.reader(), &mut self.bytes) {
                return Ok(());
            }
            if !self.is_checked && shape.nulls_in_some == 0 {
                return Defaults::with(&value, |defaults| {
                    self.bytes.clear();
                    cbor::write(&value, marks.then_some(defaults), &mut self.bytes)
                });
            }
        }
        if self.rules == Rules::Lenient {
            cbor::write(&value, None, &mut self.bytes)?;
            drop(value);
            return cbor::read_leniently::<T>(&self.bytes).map(drop);
        }
        cbor::write_verified::<T>(value, marks, self.rules.reader(), &mut self.bytes)
    }
}

impl<T: Serialize + DeserializeOwned + Send + 'static> View for Writer<T> {
    fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        match self.value.take().map(|value| self.encode(value)) {
            None => {}
            Some(Ok(())) => {
                let checksum = xxh3_128(&self.bytes);
                self.bytes.extend_from_slice(&checksum.to_le_bytes());
            }
            Some(Err(problem)) if self.is_in_test => *self = Self::failed(&problem.unwrapped()),
            Some(Err(problem)) => *self = Self::failed(&problem.unwrapped().without_data()),
        }
        let rest = &self.bytes[self.offset..];
        let chunk = &rest[..target.max(1).min(rest.len())];
        out.extend_from_slice(chunk);
        self.offset += chunk.len();
        !chunk.is_empty()
    }

    fn take_error(&mut self) -> Option<StateError> {
        self.error.take().map(Into::into)
    }

    fn fingerprint(&self) -> Option<Fingerprint> {
        self.value.as_ref().map(builds::fingerprint)
    }
}

impl<T> Drop for Writer<T> {
    fn drop(&mut self) {
        if let Some(error) = &self.error {
            panic!(
                "{error}. No snapshot was saved, and the log is intact. Call View::take_error after the last read"
            );
        }
    }
}

/// Verifies and decodes the complete output of a [`Writer`].
///
/// # Errors
///
/// The bytes are damaged, or they are the state of another program or build.
pub fn restore<T: Serialize + DeserializeOwned>(bytes: &[u8], rules: Rules) -> Result<T, RestoreError> {
    rules.reader()(verified(bytes)?).map(|it| it.value).map_err(incompatible)
}

/// Returns `bytes` without their checksum, if that is right.
pub(super) fn verified(bytes: &[u8]) -> Result<&[u8], RestoreError> {
    let (body, checksum) = bytes.split_last_chunk().ok_or(RestoreError::Length)?;
    if xxh3_128(body) != u128::from_le_bytes(*checksum) {
        return Err(RestoreError::Malformed("the checksum is wrong"));
    }
    Ok(body)
}

pub(super) fn incompatible(problem: Problem) -> RestoreError {
    RestoreError::Incompatible(problem.unwrapped().without_data().into_reason())
}
