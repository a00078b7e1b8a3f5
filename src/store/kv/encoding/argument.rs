//! The `Argument` trait and the basic argument types of operations.
//!
//! Each type has exactly one packed form. A tuple packs its members in order, so an operation defines its
//! encoding just by declaring a tuple type.

use super::argv::Argv;
use super::float::Extended;
use super::packing::{Packer, Unpacker};
use crate::command::CommandError;
use crate::kv::limits::{MAX_BULK_LEN, MAX_KEY};

/// An argument of an operation. The value borrows either from the client's request or from the packed bytes.
pub(crate) trait Argument<'a>: Copy {
    /// The packed length of the argument in bytes, if that length is constant.
    const WIDTH: Option<usize> = None;

    /// The offset of the first key within the packed argument, if that offset is constant. The store uses the
    /// offset to prefetch the key without unpacking the command.
    const KEY_AT: Option<usize> = None;

    /// Checks Quorate's own size limits, where `_longest` is the maximum length of a value in bytes. This check
    /// runs after parsing, so that the errors Redis would report take precedence.
    fn check(self, _longest: usize) -> Result<(), CommandError> {
        Ok(())
    }

    fn visit_keys(self, _visit: &mut dyn FnMut(&[u8])) {}

    /// Returns the approximate packed size in bytes, for reserving buffer space. The default is enough for a
    /// tag byte and a varint.
    fn room(self) -> usize {
        Self::WIDTH.unwrap_or(1 + Packer::VARINT)
    }

    fn pack(self, to: Packer<'_>) -> Packer<'_>;

    /// Reads the argument from packed bytes. Returns `None` if the bytes are truncated, or hold a value that
    /// the parser never produces.
    fn unpack(from: &mut Unpacker<'a>) -> Option<Self>;

    /// Appends the argument to `argv` in the form in which a client would send it.
    fn words(self, argv: Argv) -> Argv;
}

/// A key of at most [`MAX_KEY`] bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Key<'a>(pub(crate) &'a [u8]);

impl<'a> Argument<'a> for Key<'a> {
    const KEY_AT: Option<usize> = Some(0);

    fn visit_keys(self, visit: &mut dyn FnMut(&[u8])) {
        visit(self.0);
    }

    fn check(self, _: usize) -> Result<(), CommandError> {
        if self.0.len() > MAX_KEY { Err(CommandError::KeyTooLong) } else { Ok(()) }
    }

    fn room(self) -> usize {
        Packer::room(self.0)
    }

    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        to.bytes(self.0)
    }

    fn unpack(from: &mut Unpacker<'a>) -> Option<Self> {
        from.key().map(Self)
    }

    fn words(self, argv: Argv) -> Argv {
        argv.and(self.0)
    }
}

/// A value or a pattern of at most [`MAX_BULK_LEN`] bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Blob<'a>(pub(crate) &'a [u8]);

impl<'a> Blob<'a> {
    /// Wraps `bytes` and checks the length limit immediately, instead of after parsing. Used for the value of
    /// an option.
    pub(crate) fn checked(bytes: &'a [u8]) -> Result<Self, CommandError> {
        Self(bytes).check(MAX_BULK_LEN).map(|()| Self(bytes))
    }
}

impl<'a> Argument<'a> for Blob<'a> {
    fn check(self, longest: usize) -> Result<(), CommandError> {
        if self.0.len() > longest { Err(CommandError::ValueTooLong) } else { Ok(()) }
    }

    fn room(self) -> usize {
        Packer::room(self.0)
    }

    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        to.bytes(self.0)
    }

    fn unpack(from: &mut Unpacker<'a>) -> Option<Self> {
        from.value().map(Self)
    }

    fn words(self, argv: Argv) -> Argv {
        argv.and(self.0)
    }
}

impl Argument<'_> for i64 {
    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        to.signed(self)
    }

    fn unpack(from: &mut Unpacker<'_>) -> Option<Self> {
        from.signed()
    }

    fn words(self, argv: Argv) -> Argv {
        argv.signed(self)
    }
}

impl Argument<'_> for u64 {
    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        to.varint(self)
    }

    fn unpack(from: &mut Unpacker<'_>) -> Option<Self> {
        from.varint()
    }

    fn words(self, argv: Argv) -> Argv {
        argv.unsigned(self)
    }
}

impl Argument<'_> for Extended {
    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        to.raw(&self.to_bytes())
    }

    fn unpack(from: &mut Unpacker<'_>) -> Option<Self> {
        Self::from_bytes(from.array()?)
    }

    fn words(self, argv: Argv) -> Argv {
        argv.and(&self.to_text())
    }
}

/// An [`Argument`] that is packed as one byte: a set of flags, or one of a few choices.
pub(crate) trait Byte: Copy {
    fn to_byte(self) -> u8;

    /// Decodes the byte. Returns `None` for a value that the parser never produces.
    fn from_byte(byte: u8) -> Option<Self>;

    /// Appends the options to `argv` in the form in which a client would send them.
    fn show(self, argv: Argv) -> Argv;
}

impl<T: Byte> Argument<'_> for T {
    const WIDTH: Option<usize> = Some(1);

    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        to.byte(self.to_byte())
    }

    fn unpack(from: &mut Unpacker<'_>) -> Option<Self> {
        Self::from_byte(from.byte()?)
    }

    fn words(self, argv: Argv) -> Argv {
        self.show(argv)
    }
}

impl Byte for bool {
    fn to_byte(self) -> u8 {
        self.into()
    }

    fn from_byte(byte: u8) -> Option<Self> {
        (byte <= 1).then_some(byte == 1)
    }

    fn show(self, argv: Argv) -> Argv {
        argv.unsigned(self.into())
    }
}

impl Argument<'_> for () {
    const WIDTH: Option<usize> = Some(0);

    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        to
    }

    fn unpack(_: &mut Unpacker<'_>) -> Option<Self> {
        Some(())
    }

    fn words(self, argv: Argv) -> Argv {
        argv
    }
}

/// Computes the offset of the first key in a packed tuple, given the `KEY_AT` and `WIDTH` of each member.
/// Returns `None` if there is no key, or if a member of variable width precedes it.
const fn first_key_at(members: &[(Option<usize>, Option<usize>)]) -> Option<usize> {
    match members {
        [(Some(at), _), ..] => Some(*at),
        [(None, Some(width)), rest @ ..] => match first_key_at(rest) {
            Some(at) => Some(*width + at),
            None => None,
        },
        [(None, None), ..] | [] => None,
    }
}

macro_rules! tuple {
    ($($member:ident $at:tt),+) => {
        impl<'a, $($member: Argument<'a>),+> Argument<'a> for ($($member,)+) {
            const KEY_AT: Option<usize> = first_key_at(&[$(($member::KEY_AT, $member::WIDTH)),+]);

            #[inline]
            fn check(self, longest: usize) -> Result<(), CommandError> {
                $(self.$at.check(longest)?;)+
                Ok(())
            }

            #[inline]
            fn room(self) -> usize {
                0 $(+ self.$at.room())+
            }

            #[inline]
            fn pack(self, to: Packer<'_>) -> Packer<'_> {
                $(let to = self.$at.pack(to);)+
                to
            }

            #[inline]
            fn unpack(from: &mut Unpacker<'a>) -> Option<Self> {
                Some(($($member::unpack(from)?,)+))
            }

            fn visit_keys(self, visit: &mut dyn FnMut(&[u8])) {
                $(self.$at.visit_keys(visit);)+
            }

            fn words(self, argv: Argv) -> Argv {
                $(let argv = self.$at.words(argv);)+
                argv
            }
        }
    };
}

tuple!(A 0, B 1);
tuple!(A 0, B 1, C 2);
tuple!(A 0, B 1, C 2, D 3);
tuple!(A 0, B 1, C 2, D 3, E 4);

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;

    #[test]
    fn argument_tuple_packs_and_unpacks_its_members_in_order() {
        let arguments = (true, Key(b"k"), -2_i64, 300_u64, Blob(b"v"));
        let packed = arguments.pack(Packer::new(&mut BytesMut::new(), 9, arguments.room())).finish();
        assert_eq!(&packed[..], b"\x09\x01\x01k\x03\xac\x02\x01v");
        assert_eq!(Argument::unpack(&mut Unpacker::new(&packed[1..])), Some(arguments));
        assert_eq!(arguments.words(Argv::of("X")).0, ["X", "1", "k", "-2", "300", "v"]);
    }

    #[test]
    fn key_offset_is_known_only_if_preceding_arguments_have_fixed_width() {
        assert_eq!(<(Key<'_>, i64)>::KEY_AT, Some(0));
        assert_eq!(<(bool, bool, Key<'_>)>::KEY_AT, Some(2));
        assert_eq!(<(bool, i64, Key<'_>)>::KEY_AT, None);
        assert_eq!(<(bool, Blob<'_>)>::KEY_AT, None);
    }
}
