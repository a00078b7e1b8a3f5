//! The type of a store's keys and values.
//!
//! A write to a copy-on-write tree may clone a whole leaf, so a clone must be cheap. An append must not copy the whole
//! value each time. `bytes::Bytes` cannot grow, and takes a `&str` only if that is `'static`.

use alloc::string::String;
use alloc::vec::Vec;
use core::borrow::Borrow;
use core::cmp::Ordering;
use core::fmt;
use core::hash::{Hash, Hasher};
use core::ops::Deref;
use core::str::Utf8Error;

use bytes::Bytes;
use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use triomphe::Arc;

/// The most bytes that need no allocation. With the length and the variant, they make 24 bytes.
const INLINE: usize = 22;

/// A text or any other bytes. Clones are cheap, and up to 22 bytes need no allocation.
///
/// ```
/// use quorate_core::ByteString;
///
/// let name = ByteString::from("Zoë");
/// assert_eq!(name, "Zoë");
/// assert_eq!(name.to_str(), Ok("Zoë"));
/// assert_eq!(format!("{name} has {} bytes", name.len()), "Zoë has 4 bytes");
///
/// let number = ByteString::from(255u16.to_be_bytes());
/// assert_eq!(number, [0, 255]);
/// assert!(number.to_str().is_err());
/// ```
///
/// The value dereferences to `[u8]`. It is displayed as UTF-8, with `�` for other bytes. CBOR stores it as a byte string.
/// In a format for people, such as JSON, it is a text if it is UTF-8.
#[derive(Clone)]
pub struct ByteString(Storage);

#[derive(Clone)]
enum Storage {
    /// The bytes after the first `len` are zero.
    Inline { len: u8, bytes: [u8; INLINE] },
    /// The last `spare` bytes are free for appends.
    Shared { spare: u32, bytes: Arc<[u8]> },
}

impl ByteString {
    /// Returns the bytes as a text.
    ///
    /// # Errors
    ///
    /// The bytes are not UTF-8.
    pub fn to_str(&self) -> Result<&str, Utf8Error> {
        str::from_utf8(self)
    }

    /// Appends `tail`, in amortized constant time for each byte. A clone keeps its old content.
    pub(super) fn extend_from_slice(&mut self, tail: &[u8]) {
        let added = self.len()..self.len() + tail.len();
        match &mut self.0 {
            Storage::Inline { len, bytes } if added.end <= INLINE => {
                *len = added.end as u8;
                bytes[added].copy_from_slice(tail);
                return;
            }
            Storage::Shared { spare, bytes } if added.end <= bytes.len() => {
                if let Some(bytes) = Arc::get_mut(bytes) {
                    *spare -= tail.len() as u32;
                    bytes[added].copy_from_slice(tail);
                    return;
                }
            }
            Storage::Inline { .. } | Storage::Shared { .. } => {}
        }
        let spare = u32::try_from(added.end / 4).unwrap_or(u32::MAX);
        let mut bytes = Vec::with_capacity(added.end + spare as usize);
        bytes.extend_from_slice(self);
        bytes.extend_from_slice(tail);
        bytes.resize(added.end + spare as usize, 0);
        self.0 = Storage::Shared { spare, bytes: bytes.into() };
    }

    /// Returns the reference count, or 1 if the bytes have no allocation.
    pub(super) fn owners(&self) -> usize {
        match &self.0 {
            Storage::Inline { .. } => 1,
            Storage::Shared { bytes, .. } => Arc::count(bytes),
        }
    }

    /// Returns the first 16 bytes of an inline string, padded with zeros.
    #[inline]
    fn inline_start(&self) -> Option<u128> {
        let Storage::Inline { bytes, .. } = &self.0 else { return None };
        bytes.first_chunk().copied().map(u128::from_be_bytes)
    }

    #[inline]
    fn copy_of(source: &[u8]) -> Self {
        if source.len() > INLINE {
            return Self(Storage::Shared { spare: 0, bytes: source.into() });
        }
        let mut bytes = [0; INLINE];
        bytes[..source.len()].copy_from_slice(source);
        Self(Storage::Inline { len: source.len() as u8, bytes })
    }
}

impl Default for ByteString {
    fn default() -> Self {
        Self::copy_of(&[])
    }
}

impl Deref for ByteString {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Storage::Inline { len, bytes } => &bytes[..usize::from(*len)],
            Storage::Shared { spare, bytes } => &bytes[..bytes.len() - *spare as usize],
        }
    }
}

impl AsRef<[u8]> for ByteString {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Borrow<[u8]> for ByteString {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl<T: AsRef<[u8]> + ?Sized> From<&T> for ByteString {
    fn from(bytes: &T) -> Self {
        Self::copy_of(bytes.as_ref())
    }
}

impl<const N: usize> From<[u8; N]> for ByteString {
    fn from(bytes: [u8; N]) -> Self {
        Self::copy_of(&bytes)
    }
}

impl From<String> for ByteString {
    fn from(text: String) -> Self {
        Self::copy_of(text.as_bytes())
    }
}

impl From<Vec<u8>> for ByteString {
    fn from(bytes: Vec<u8>) -> Self {
        Self::copy_of(&bytes)
    }
}

impl From<Bytes> for ByteString {
    fn from(bytes: Bytes) -> Self {
        Self::copy_of(&bytes)
    }
}

impl From<ByteString> for Vec<u8> {
    fn from(bytes: ByteString) -> Self {
        bytes.to_vec()
    }
}

impl<T: AsRef<[u8]> + ?Sized> PartialEq<T> for ByteString {
    fn eq(&self, other: &T) -> bool {
        **self == *other.as_ref()
    }
}

impl Eq for ByteString {}

impl PartialOrd for ByteString {
    #[inline(always)]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ByteString {
    #[inline(always)]
    fn cmp(&self, other: &Self) -> Ordering {
        // Fast path: most short keys differ within 16 bytes, which compare as a number, without a call of `memcmp`.
        if let (Some(own), Some(other)) = (self.inline_start(), other.inline_start())
            && own != other
        {
            return own.cmp(&other);
        }
        <[u8]>::cmp(self, other)
    }
}

impl Hash for ByteString {
    fn hash<H: Hasher>(&self, state: &mut H) {
        <[u8]>::hash(self, state);
    }
}

impl fmt::Display for ByteString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&String::from_utf8_lossy(self))
    }
}

impl fmt::Debug for ByteString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.to_str() {
            Ok(text) => write!(f, "{text:?}"),
            Err(_) => write!(f, "b\"{}\"", self.escape_ascii()),
        }
    }
}

impl Serialize for ByteString {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Borrowed(self).serialize(serializer)
    }
}

/// Bytes that are serialized like a [`ByteString`].
pub(super) struct Borrowed<'a>(pub(super) &'a [u8]);

impl Serialize for Borrowed<'_> {
    #[inline]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable()
            && let Ok(text) = str::from_utf8(self.0)
        {
            return serializer.serialize_str(text);
        }
        serializer.serialize_bytes(self.0)
    }
}

impl<'de> Deserialize<'de> for ByteString {
    #[inline]
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            deserializer.deserialize_any(AnyBytes)
        } else {
            // With `deserialize_bytes`, ciborium refuses a value that is longer than its scratch buffer.
            deserializer.deserialize_byte_buf(AnyBytes)
        }
    }
}

/// The visitor that makes a [`ByteString`].
pub(in crate::typed) struct AnyBytes;

impl<'de> Visitor<'de> for AnyBytes {
    type Value = ByteString;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    #[inline]
    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<ByteString, E> {
        Ok(bytes.into())
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<ByteString, E> {
        Ok(text.into())
    }

    /// JSON writes bytes as a list of numbers.
    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<ByteString, A::Error> {
        let mut bytes = Vec::new();
        while let Some(byte) = list.next_element::<u8>()? {
            bytes.push(byte);
        }
        Ok(bytes.into())
    }
}

#[cfg(feature = "testing")]
impl<'a> arbitrary::Arbitrary<'a> for ByteString {
    fn arbitrary(bytes: &mut arbitrary::Unstructured<'a>) -> arbitrary::Result<Self> {
        bytes.arbitrary::<Vec<u8>>().map(Self::from)
    }
}
