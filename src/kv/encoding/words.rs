//! An encoded command as the words that a client would send.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::kv::encoding::packing::Fields;
use crate::kv::number::Decimal;

/// The name of a command, and its arguments.
pub(in crate::kv) struct Words(pub(in crate::kv) Vec<Bytes>);

impl Words {
    pub(in crate::kv) fn of(name: &'static str) -> Self {
        Self(alloc::vec![Bytes::from_static(name.as_bytes())])
    }

    pub(in crate::kv) fn and(mut self, word: &[u8]) -> Self {
        self.0.push(Bytes::copy_from_slice(word));
        self
    }

    pub(in crate::kv) fn all(self, fields: Fields<'_>) -> Self {
        fields.fold(self, Self::and)
    }

    pub(in crate::kv) fn signed(self, value: i64) -> Self {
        self.and(Decimal::signed(value).as_bytes())
    }

    pub(in crate::kv) fn unsigned(self, value: u64) -> Self {
        self.and(Decimal::unsigned(value).as_bytes())
    }

    /// An option without a value, if it `is_set`.
    pub(in crate::kv) fn flag(self, is_set: bool, name: &[u8]) -> Self {
        if is_set { self.and(name) } else { self }
    }

    /// An option with its value, if there is one.
    pub(in crate::kv) fn option(self, name: &[u8], value: Option<&[u8]>) -> Self {
        match value {
            Some(value) => self.and(name).and(value),
            None => self,
        }
    }
}
