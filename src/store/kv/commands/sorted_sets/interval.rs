//! The range arguments of sorted-set commands: by rank, by score, or by name (lexicographic).
//!
//! Within a given sorted set, each kind of range selects a contiguous run of members. Every range is therefore
//! converted to a range of ranks, and the commands work on ranks only.

use core::ops::Range;

use crate::command::CommandError;
use crate::kv::commands::collections::{Score, ranks};
use crate::kv::encoding::meter::{reading, touching};
use crate::kv::encoding::*;
use crate::kv::number::parse_double;
use crate::kv::store::SortedSetRef;

const NOT_A_SCORE: CommandError = CommandError::Text("ERR min or max is not a float");
const NOT_A_NAME: CommandError = CommandError::Text("ERR min or max not valid string range item");

/// Whether the bounds of a range are ranks, scores or member names (BYLEX).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum By {
    Rank = 0,
    Score = 1,
    Name = 2,
}

/// A bound of a score range: `1.5` is inclusive, and `(1.5` is exclusive.
#[derive(Debug, Clone, Copy)]
pub(super) struct ScoreBound {
    score: f64,
    is_excluded: bool,
}

impl ScoreBound {
    /// Returns the number of members of `set` that lie below this bound. Members with exactly the bound's score
    /// count as below an inclusive upper bound and below an exclusive lower bound.
    fn rank(self, set: SortedSetRef<'_>, is_upper: bool) -> usize {
        let is_behind = self.is_excluded != is_upper;
        set.partition_point(|score, _| score < self.score || is_behind && score == self.score)
    }
}

impl Parse<'_> for ScoreBound {
    /// Parses a score bound. Redis is more lenient here than for a score: it accepts an empty number as 0,
    /// leading whitespace, arbitrary bytes after a NUL, and numbers that overflow or underflow.
    fn parse(args: &mut Parser<'_>) -> Result<Self, CommandError> {
        let arg = args.word()?.split(|&byte| byte == 0).next().unwrap_or_default();
        let (text, is_excluded) = arg.strip_prefix(b"(").map_or((arg, false), |text| (text, true));
        let spaces = text.iter().take_while(|byte| matches!(byte, b' ' | b'\t'..=b'\r')).count();
        let number = if text.is_empty() { b"0" } else { &text[spaces..] };
        Ok(Self { score: parse_double(number).ok_or(NOT_A_SCORE)?, is_excluded })
    }
}

impl Argument<'_> for ScoreBound {
    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        (self.is_excluded, Score(self.score)).pack(to)
    }

    fn unpack(from: &mut Unpacker<'_>) -> Option<Self> {
        let (is_excluded, Score(score)) = Argument::unpack(from)?;
        Some(Self { score, is_excluded })
    }

    fn words(self, argv: Argv) -> Argv {
        let sign: &[u8] = if self.is_excluded { b"(" } else { b"" };
        argv.and(&[sign, &Score(self.score).to_text()].concat())
    }
}

/// A bound of a lexicographic range, as the client wrote it: `-`, `+`, `[name` (inclusive) or `(name`
/// (exclusive).
#[derive(Debug, Clone, Copy)]
pub(super) struct NameBound<'a>(&'a [u8]);

impl<'a> NameBound<'a> {
    fn new(arg: &'a [u8]) -> Option<Self> {
        matches!(arg, [b'-' | b'+'] | [b'-' | b'+', 0, ..] | [b'[' | b'(', ..]).then_some(Self(arg))
    }

    /// Returns the number of members of `set` that lie below this bound, like [`ScoreBound::rank`] but
    /// comparing names.
    fn rank(self, set: SortedSetRef<'_>, is_upper: bool) -> usize {
        let (is_behind, bound) = match self.0 {
            [b'(', name @ ..] => (!is_upper, name),
            [b'[', name @ ..] => (is_upper, name),
            [b'+', ..] => return set.len(),
            _ => return 0,
        };
        let is_below = |name: &[u8]| if is_behind { name <= bound } else { name < bound };
        let at = |rank: usize| set.walk(rank..rank + 1, false).next();
        if set.is_empty() || at(0).map(|first| first.score) == at(set.len() - 1).map(|last| last.score) {
            return set.partition_point(|_, name| is_below(name));
        }
        // The scores differ, so the members are not ordered by name. The result of a search through the tree
        // would then depend on the tree's shape, which differs between nodes. A binary search by rank gives the
        // same result on every node.
        let (mut low, mut high) = (0, set.len());
        while low < high {
            let middle = low.midpoint(high);
            if at(middle).is_some_and(|member| is_below(member.name)) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }
}

impl<'a> Parse<'a> for NameBound<'a> {
    fn parse(args: &mut Parser<'a>) -> Result<Self, CommandError> {
        Self::new(args.word()?).ok_or(NOT_A_NAME)
    }
}

impl<'a> Argument<'a> for NameBound<'a> {
    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        to.bytes(self.0)
    }

    fn unpack(from: &mut Unpacker<'a>) -> Option<Self> {
        Self::new(from.value()?)
    }

    fn words(self, argv: Argv) -> Argv {
        argv.and(self.0)
    }
}

/// The lower and upper bounds of a range by rank, by score or by name.
#[derive(Debug, Clone, Copy)]
pub(super) enum Interval<'a> {
    Ranks(i64, i64),
    Scores(ScoreBound, ScoreBound),
    Names(NameBound<'a>, NameBound<'a>),
}

impl<'a> Interval<'a> {
    /// Parses the next two arguments as the bounds of a range of the kind `by`.
    pub(super) fn parse(by: By, args: &mut Parser<'a>) -> Result<Self, CommandError> {
        Ok(match by {
            By::Rank => Self::Ranks(args.take()?, args.take()?),
            By::Score => Self::Scores(args.take()?, args.take()?),
            By::Name => Self::Names(args.take()?, args.take()?),
        })
    }

    pub(super) const fn by(self) -> By {
        match self {
            Self::Ranks(..) => By::Rank,
            Self::Scores(..) => By::Score,
            Self::Names(..) => By::Name,
        }
    }

    /// Swaps the bounds of a score or name range if `is_reversed`, because reversed commands such as
    /// ZREVRANGEBYSCORE take the upper bound first. A range of ranks is never swapped.
    pub(super) const fn swapped_if(self, is_reversed: bool) -> Self {
        match self {
            Self::Scores(one, other) if is_reversed => Self::Scores(other, one),
            Self::Names(one, other) if is_reversed => Self::Names(other, one),
            Self::Ranks(..) | Self::Scores(..) | Self::Names(..) => self,
        }
    }

    /// Returns the ranks of the members of `set` that lie in this interval. If the bounds are inverted, the
    /// range is empty.
    pub(super) fn ranks(self, set: SortedSetRef<'_>) -> Range<usize> {
        let (start, end) = match self {
            Self::Ranks(start, stop) => return ranks(start, stop, set.len()),
            Self::Scores(min, max) => (min.rank(set, false), max.rank(set, true)),
            Self::Names(min, max) => (min.rank(set, false), max.rank(set, true)),
        };
        start..end.max(start)
    }

    /// Returns the cost of [`ranks`](Self::ranks). A range by name costs more, because it may need a binary
    /// search that descends the tree many times.
    pub(super) fn cost(self) -> u64 {
        touching(if self.by() == By::Name { 16 } else { 2 }) + reading(self.room())
    }

    /// Returns an upper bound on the number of members in this interval that holds for every sorted set, or
    /// `usize::MAX` if there is none.
    pub(super) fn most(self) -> usize {
        match self {
            Self::Ranks(start, stop) if (start < 0) == (stop < 0) => size(stop - start).saturating_add(1),
            Self::Ranks(start @ ..0, _) => size(start.saturating_neg()),
            Self::Ranks(..) | Self::Scores(..) | Self::Names(..) => usize::MAX,
        }
    }

    /// Returns an upper bound on the number of members of `key` that lie in this interval when the command
    /// runs.
    pub(super) fn most_in(self, meter: &Meter<'_>, key: &[u8]) -> usize {
        meter.members(key, |set| self.ranks(set).len()).min(self.most())
    }
}

/// Converts a client's integer to `usize`. A negative number becomes 0.
pub(super) fn size(number: i64) -> usize {
    usize::try_from(number.max(0)).unwrap_or(usize::MAX)
}

impl<'a> Argument<'a> for Interval<'a> {
    fn check(self, longest: usize) -> Result<(), CommandError> {
        let Self::Names(min, max) = self else { return Ok(()) };
        (Blob(min.0), Blob(max.0)).check(longest)
    }

    fn room(self) -> usize {
        1 + match self {
            Self::Ranks(start, stop) => (start, stop).room(),
            Self::Scores(min, max) => (min, max).room(),
            Self::Names(min, max) => (Blob(min.0), Blob(max.0)).room(),
        }
    }

    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        let to = to.byte(self.by() as u8);
        match self {
            Self::Ranks(start, stop) => (start, stop).pack(to),
            Self::Scores(min, max) => (min, max).pack(to),
            Self::Names(min, max) => (min, max).pack(to),
        }
    }

    fn unpack(from: &mut Unpacker<'a>) -> Option<Self> {
        Some(match from.byte()? {
            0 => Self::Ranks(from.signed()?, from.signed()?),
            1 => Self::Scores(ScoreBound::unpack(from)?, ScoreBound::unpack(from)?),
            2 => Self::Names(NameBound::unpack(from)?, NameBound::unpack(from)?),
            _ => return None,
        })
    }

    fn words(self, argv: Argv) -> Argv {
        match self {
            Self::Ranks(start, stop) => (start, stop).words(argv),
            Self::Scores(min, max) => (min, max).words(argv),
            Self::Names(min, max) => (min, max).words(argv),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn score_range_bounds_are_parsed_more_leniently_than_scores() {
        let read = |arg: &'static str| {
            let bound: ScoreBound = Parser::over(&[Bytes::from(arg)]).take().ok()?;
            Some((bound.score, bound.is_excluded))
        };
        for (arg, score) in [("", 0.0), (" \t1", 1.0), ("2\0x", 2.0), ("0x10", 16.0), ("1e-999", 0.0)] {
            assert_eq!(read(arg), Some((score, false)), "{arg:?}");
        }
        assert_eq!(read("("), Some((0.0, true)));
        assert_eq!(read("(-1e999"), Some((f64::NEG_INFINITY, true)));
        for arg in [" ", "1 ", "nan", "((1", "[1", " (1", "1e", "-"] {
            assert_eq!(read(arg), None, "{arg:?}");
        }
    }

    #[test]
    fn size_of_a_rank_range_is_never_underestimated() {
        let ends = [i64::MIN, -9, -3, -1, 0, 1, 4, 9, i64::MAX];
        for (start, stop) in ends.into_iter().flat_map(|start| ends.map(|stop| (start, stop))) {
            let most = Interval::Ranks(start, stop).most();
            assert!((0..20).all(|len| ranks(start, stop, len).len() <= most), "{start} {stop}");
        }
        assert_eq!((Interval::Ranks(0, 9).most(), Interval::Ranks(-3, -1).most()), (10, 3));
    }
}
