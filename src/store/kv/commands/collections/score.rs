//! Parses, encodes and formats the score of a sorted-set member as a command argument.

use alloc::vec::Vec;

use crate::command::CommandError;
use crate::kv::encoding::{Argument, Argv, Packer, Parse, Parser, Unpacker};
use crate::kv::number::{parse_double, write_double};

/// The score of a sorted-set member. Never NaN.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Score(pub(crate) f64);

impl Score {
    /// Parses a score. As in Redis, returns `None` for a number that overflows or underflows an `f64`. The
    /// bounds of a score range may overflow or underflow, so they are read with [`parse_double`] instead.
    pub(crate) fn from_text(text: &[u8]) -> Option<Self> {
        let score = parse_double(text)?;
        let is_hexadecimal = || text.iter().any(|byte| byte | 0x20 == b'x');
        let has_digits = || {
            let exponent = if is_hexadecimal() { b'p' } else { b'e' };
            text.iter().take_while(|byte| *byte | 0x20 != exponent).any(|byte| matches!(byte, b'1'..=b'9'))
        };
        let is_lost = (score == 0.0 || score.is_infinite()) && has_digits();
        (!is_lost).then_some(Self(score))
    }

    pub(crate) fn to_text(self) -> Vec<u8> {
        let mut text = Vec::new();
        write_double(&mut text, self.0);
        text
    }
}

impl Parse<'_> for Score {
    fn parse(args: &mut Parser<'_>) -> Result<Self, CommandError> {
        Self::from_text(args.word()?).ok_or(CommandError::NotFloat)
    }
}

impl Argument<'_> for Score {
    const WIDTH: Option<usize> = Some(8);

    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        to.raw(&self.0.to_le_bytes())
    }

    fn unpack(from: &mut Unpacker<'_>) -> Option<Self> {
        from.array().map(f64::from_le_bytes).filter(|score| !score.is_nan()).map(Self)
    }

    fn words(self, argv: Argv) -> Argv {
        argv.and(&self.to_text())
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn scores_are_parsed_and_formatted_like_redis_8() {
        let text = |given: &str| {
            Score::from_text(given.as_bytes()).map(|it| String::from_utf8(it.to_text()).unwrap())
        };
        for (given, expected) in [
            ("1.10", "1.1"),
            ("+3e2", "300"),
            ("-0", "-0"),
            ("-Infinity", "-inf"),
            (".5", "0.5"),
            ("0x1.8p1", "3"),
            ("1e18", "1000000000000000000"),
            ("1e19", "1e+19"),
            ("12345678901234567890", "12345678901234567000"),
            ("0.000001", "0.000001"),
            ("0.0000001", "1e-7"),
            ("0.00012345678", "1.2345678e-4"),
            ("0.0012345678", "0.0012345678"),
            ("5e-324", "5e-324"),
            ("0e999", "0"),
        ] {
            assert_eq!(text(given).as_deref(), Some(expected), "{given}");
        }
        for bad in ["", " 1", "1 ", "nan", "1e999", "1e-999", "0x", "1e", "--1", "in"] {
            assert_eq!(text(bad), None, "{bad}");
        }
    }
}
