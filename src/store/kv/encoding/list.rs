//! A variadic argument: an item that repeats until the end of the command, such as the keys of DEL.

use core::marker::PhantomData;

use super::argument::Argument;
use super::argv::Argv;
use super::packing::{Packer, Unpacker};
use super::parser::{Parse, Parser};
use crate::command::CommandError;

/// A sequence of at least `MIN` items. The items are packed one after another without a count, so a list must
/// be the last argument of an operation.
///
/// A list does not allocate. All items are validated when the list is created, and the iterator decodes them
/// again.
#[derive(Clone, Copy)]
pub(crate) struct List<'a, T, const MIN: usize = 1> {
    source: Source<'a>,
    len: usize,
    item: PhantomData<T>,
}

#[derive(Clone, Copy)]
enum Source<'a> {
    Argv(Parser<'a>),
    Packed(Unpacker<'a>),
}

impl<'a, T: Argument<'a> + Parse<'a>, const MIN: usize> Iterator for List<'a, T, MIN> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.len = self.len.checked_sub(1)?;
        match &mut self.source {
            Source::Argv(args) => args.take().ok(),
            Source::Packed(from) => T::unpack(from),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.len, Some(self.len))
    }
}

impl<'a, T: Argument<'a> + Parse<'a>, const MIN: usize> ExactSizeIterator for List<'a, T, MIN> {}

impl<'a, T: Parse<'a>, const MIN: usize> Parse<'a> for List<'a, T, MIN> {
    /// Consumes all remaining arguments. `MIN` is not checked here, because the command's arity check already
    /// guarantees it.
    fn parse(args: &mut Parser<'a>) -> Result<Self, CommandError> {
        let mut list = Self { source: Source::Argv(*args), len: 0, item: PhantomData };
        while !args.is_empty() {
            T::parse(args)?;
            list.len += 1;
        }
        Ok(list)
    }
}

impl<'a, T: Argument<'a> + Parse<'a>, const MIN: usize> Argument<'a> for List<'a, T, MIN> {
    const KEY_AT: Option<usize> = T::KEY_AT;

    fn visit_keys(self, visit: &mut dyn FnMut(&[u8])) {
        if T::KEY_AT.is_some() {
            self.for_each(|item| item.visit_keys(visit));
        }
    }

    fn check(mut self, longest: usize) -> Result<(), CommandError> {
        self.try_for_each(|item| item.check(longest))
    }

    /// Returns the packed size in bytes. The size must be exact for a list that was unpacked, because operation
    /// costs are computed from it, and released costs must never change.
    fn room(self) -> usize {
        match self.source {
            Source::Argv(_) => self.map(T::room).sum(),
            Source::Packed(from) => from.rest().len(),
        }
    }

    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        self.fold(to, |to, item| item.pack(to))
    }

    fn unpack(from: &mut Unpacker<'a>) -> Option<Self> {
        let mut list = Self { source: Source::Packed(*from), len: 0, item: PhantomData };
        while !from.rest().is_empty() {
            T::unpack(from)?;
            list.len += 1;
        }
        (list.len >= MIN).then_some(list)
    }

    fn words(self, argv: Argv) -> Argv {
        self.fold(argv, |argv, item| item.words(argv))
    }
}
