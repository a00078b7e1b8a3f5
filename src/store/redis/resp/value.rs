//! `From` conversions that build a RESP `Value` from ordinary Rust types.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::Value;

/// The value to which an integer is clamped if it does not fit into an `i64`.
const LARGEST: i64 = i64::MAX;

macro_rules! integers {
    ($($kind:ty)*) => {
        $(impl From<$kind> for Value {
            /// Converts to a RESP integer. Values above `i64::MAX` are clamped to `i64::MAX`.
            fn from(number: $kind) -> Self {
                Self::Integer(i64::try_from(number).unwrap_or(LARGEST))
            }
        })*
    };
}

integers!(i32 i64 u32 u64 usize);

impl From<bool> for Value {
    /// Converts to a RESP3 boolean, which RESP2 clients receive as 1 or 0.
    fn from(value: bool) -> Self {
        Self::Boolean(value)
    }
}

impl From<f64> for Value {
    fn from(number: f64) -> Self {
        Self::Double(number)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Bulk(Bytes::copy_from_slice(text.as_bytes()))
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Bulk(text.into())
    }
}

impl From<&[u8]> for Value {
    fn from(bytes: &[u8]) -> Self {
        Self::Bulk(Bytes::copy_from_slice(bytes))
    }
}

impl From<Bytes> for Value {
    fn from(bytes: Bytes) -> Self {
        Self::Bulk(bytes)
    }
}

impl From<Vec<u8>> for Value {
    fn from(bytes: Vec<u8>) -> Self {
        Self::Bulk(bytes.into())
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    /// Converts `None` to a RESP null, and `Some` to the value that it holds.
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

impl<T: Into<Value>> From<Vec<T>> for Value {
    fn from(values: Vec<T>) -> Self {
        Self::Array(values.into_iter().map(Into::into).collect())
    }
}

impl From<()> for Value {
    /// Converts `()` to the simple string `OK`.
    fn from((): ()) -> Self {
        Self::Simple(Bytes::from_static(b"OK"))
    }
}
