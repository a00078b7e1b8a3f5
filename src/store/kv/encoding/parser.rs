//! Reads the words of a client's command from left to right.

use bytes::Bytes;

use super::argument::{Blob, Key};
use super::float::Extended;
use crate::command::CommandError;
use crate::kv::number::parse_i64;

/// A cursor over the words of a command. Names of options match in any case.
#[derive(Clone, Copy)]
pub(crate) struct Parser<'a>(&'a [Bytes]);

impl<'a> Parser<'a> {
    /// Starts behind the command's name, which is the first of `args`.
    pub(crate) fn new(args: &'a [Bytes]) -> Self {
        Self(args.get(1..).unwrap_or_default())
    }

    /// Starts at the first of `argv`.
    pub(crate) const fn over(argv: &'a [Bytes]) -> Self {
        Self(argv)
    }

    /// The number of remaining words.
    pub(crate) const fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes the next word.
    pub(crate) fn word(&mut self) -> Result<&'a [u8], CommandError> {
        let Some(arg) = self.0.split_off_first() else { return Err(CommandError::Syntax) };
        Ok(arg)
    }

    /// Takes the next argument, or a tuple of them.
    pub(crate) fn take<T: Parse<'a>>(&mut self) -> Result<T, CommandError> {
        T::parse(self)
    }

    /// Takes the next `count` words, if there are that many.
    pub(crate) fn split_off(&mut self, count: usize) -> Option<Self> {
        self.0.split_off(..count).map(Self)
    }

    /// Takes the next word if it is `name`.
    #[inline]
    pub(crate) fn flag(&mut self, name: &str) -> bool {
        let is_next = self.0.first().is_some_and(|arg| arg.eq_ignore_ascii_case(name.as_bytes()));
        is_next && self.0.split_off_first().is_some()
    }

    /// Takes the next word if it is one of these names, and returns what it stands for.
    #[inline]
    pub(crate) fn one_of<T: Copy>(&mut self, choices: &[(&str, T)]) -> Option<T> {
        choices.iter().find(|(name, _)| self.flag(name)).map(|&(_, choice)| choice)
    }

    /// Fails if words remain.
    pub(crate) fn end(self) -> Result<(), CommandError> {
        if self.is_empty() { Ok(()) } else { Err(CommandError::Syntax) }
    }
}

/// An argument that is read from the next words, whatever stands around them.
pub(crate) trait Parse<'a>: Sized {
    /// Fails with the error of Redis.
    fn parse(args: &mut Parser<'a>) -> Result<Self, CommandError>;
}

impl<'a> Parse<'a> for Key<'a> {
    fn parse(args: &mut Parser<'a>) -> Result<Self, CommandError> {
        args.word().map(Self)
    }
}

impl<'a> Parse<'a> for Blob<'a> {
    fn parse(args: &mut Parser<'a>) -> Result<Self, CommandError> {
        args.word().map(Self)
    }
}

impl Parse<'_> for i64 {
    fn parse(args: &mut Parser<'_>) -> Result<Self, CommandError> {
        parse_i64(args.word()?).ok_or(CommandError::NotInteger)
    }
}

impl Parse<'_> for Extended {
    fn parse(args: &mut Parser<'_>) -> Result<Self, CommandError> {
        Self::parse(args.word()?).ok_or(CommandError::NotFloat)
    }
}

impl Parse<'_> for () {
    fn parse(_: &mut Parser<'_>) -> Result<Self, CommandError> {
        Ok(())
    }
}

impl<'a, A: Parse<'a>, B: Parse<'a>> Parse<'a> for (A, B) {
    #[inline]
    fn parse(args: &mut Parser<'a>) -> Result<Self, CommandError> {
        Ok((args.take()?, args.take()?))
    }
}

impl<'a, A: Parse<'a>, B: Parse<'a>, C: Parse<'a>> Parse<'a> for (A, B, C) {
    #[inline]
    fn parse(args: &mut Parser<'a>) -> Result<Self, CommandError> {
        Ok((args.take()?, args.take()?, args.take()?))
    }
}
