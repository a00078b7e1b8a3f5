//! Reads the arguments of a client's command from left to right.

use bytes::Bytes;

use super::argument::{Blob, Key};
use super::float::Extended;
use crate::command::CommandError;
use crate::kv::number::parse_i64;

/// A cursor over the arguments of a command. Option names are matched case-insensitively.
#[derive(Clone, Copy)]
pub(crate) struct Parser<'a>(&'a [Bytes]);

impl<'a> Parser<'a> {
    /// Creates a parser that skips the first item of `args`, which is the command's name.
    pub(crate) fn new(args: &'a [Bytes]) -> Self {
        Self(args.get(1..).unwrap_or_default())
    }

    /// Creates a parser that starts at the first item of `argv`, without skipping a command name.
    pub(crate) const fn over(argv: &'a [Bytes]) -> Self {
        Self(argv)
    }

    /// Returns the number of remaining arguments.
    pub(crate) const fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Consumes the next argument as raw bytes. Fails with a syntax error if there is none.
    pub(crate) fn word(&mut self) -> Result<&'a [u8], CommandError> {
        let Some(arg) = self.0.split_off_first() else { return Err(CommandError::Syntax) };
        Ok(arg)
    }

    /// Consumes and parses the next argument as a `T`, or several arguments if `T` is a tuple.
    pub(crate) fn take<T: Parse<'a>>(&mut self) -> Result<T, CommandError> {
        T::parse(self)
    }

    /// Consumes the next `count` arguments and returns a parser over them. Returns `None` if fewer remain.
    pub(crate) fn split_off(&mut self, count: usize) -> Option<Self> {
        self.0.split_off(..count).map(Self)
    }

    /// Consumes the next argument if it is the option `name`, and returns whether it did.
    #[inline]
    pub(crate) fn flag(&mut self, name: &str) -> bool {
        let is_next = self.0.first().is_some_and(|arg| arg.eq_ignore_ascii_case(name.as_bytes()));
        is_next && self.0.split_off_first().is_some()
    }

    /// Consumes the next argument if it matches one of the names in `choices`, and returns the value paired
    /// with that name.
    #[inline]
    pub(crate) fn one_of<T: Copy>(&mut self, choices: &[(&str, T)]) -> Option<T> {
        choices.iter().find(|(name, _)| self.flag(name)).map(|&(_, choice)| choice)
    }

    /// Finishes parsing. Fails with a syntax error if any arguments remain.
    pub(crate) fn end(self) -> Result<(), CommandError> {
        if self.is_empty() { Ok(()) } else { Err(CommandError::Syntax) }
    }
}

/// A type that can be parsed from the next arguments of a command, independently of the other arguments.
pub(crate) trait Parse<'a>: Sized {
    /// Parses the value. On invalid input, returns the same error as Redis.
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
