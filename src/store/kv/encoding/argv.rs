//! Converts an encoded command back into the name and arguments that a client would send, for the slow log.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::kv::number::Decimal;

/// The name of a command followed by its arguments, with builder methods that append further arguments.
pub(crate) struct Argv(pub(crate) Vec<Bytes>);

impl Argv {
    pub(crate) fn of(name: &'static str) -> Self {
        Self(alloc::vec![Bytes::from_static(name.as_bytes())])
    }

    pub(crate) fn and(mut self, arg: &[u8]) -> Self {
        self.0.push(Bytes::copy_from_slice(arg));
        self
    }

    pub(crate) fn signed(self, value: i64) -> Self {
        self.and(Decimal::signed(value).as_bytes())
    }

    pub(crate) fn unsigned(self, value: u64) -> Self {
        self.and(Decimal::unsigned(value).as_bytes())
    }

    /// Appends the option `name`, which takes no value, if `is_set` is true.
    pub(crate) fn flag(self, is_set: bool, name: &str) -> Self {
        if is_set { self.and(name.as_bytes()) } else { self }
    }

    /// Appends the option `name` followed by its value, unless `value` is `None`.
    pub(crate) fn option(self, name: &str, value: Option<&[u8]>) -> Self {
        value.into_iter().fold(self, |argv, value| argv.and(name.as_bytes()).and(value))
    }

    /// Appends the name of each flag that is set in `bits`.
    pub(crate) fn flags(self, bits: u8, names: &[(&str, u8)]) -> Self {
        names.iter().fold(self, |argv, (name, bit)| argv.flag(bits & bit != 0, name))
    }
}
