//! LCS: finds a longest common subsequence of two strings by dynamic programming.
//!
//! Two strings can have several longest common subsequences. To return the same subsequence as Redis, the table
//! is filled and backtracked in the same order as in Redis.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::command::{CommandError, CommandInfo, Group, KeyPositions, READ, command};
use crate::kv::encoding::meter::FIND;
use crate::kv::encoding::*;
use crate::kv::limits::CommandLimits;
use crate::kv::reply;
use crate::kv::store::Db;

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("lcs", -3, READ, KeyPositions::TWO, lcs)
        .with_arguments("key1:key key2:key [LEN] [IDX] [MINMATCHLEN len:int] [WITHMATCHLEN]")
        .docs(Group::String, "7.0.0", "Find longest common substring")
        .complexity("O(N*M) where N and M are the lengths of s1 and s2, respectively"),
];

pub(crate) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::read::<Lcs>()],
    #[cfg(test)]
    examples: &["lcs a b", "lcs a b len", "lcs a b idx minmatchlen 3 withmatchlen"],
};

const NOT_STRINGS: &str = "ERR The specified keys must contain string values";
const TOO_LARGE: &str = "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len";

/// The form of the LCS reply, which the options LEN and IDX select.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    /// The subsequence itself, which is the default.
    Text,
    /// Only the length of the subsequence (LEN).
    Length,
    /// The positions of the subsequence (IDX), as runs of bytes that are contiguous in both strings.
    Indexes {
        /// MINMATCHLEN: runs shorter than this many bytes are omitted.
        min_length: u64,
        /// WITHMATCHLEN: whether the reply includes the length of each run.
        with_lengths: bool,
    },
}

impl Argument<'_> for Form {
    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        match self {
            Self::Text => to.byte(0),
            Self::Length => to.byte(1),
            Self::Indexes { min_length, with_lengths } => {
                to.byte(2 + u8::from(with_lengths)).varint(min_length)
            }
        }
    }

    fn unpack(from: &mut Unpacker<'_>) -> Option<Self> {
        Some(match from.byte()? {
            0 => Self::Text,
            1 => Self::Length,
            form @ (2 | 3) => Self::Indexes { min_length: from.varint()?, with_lengths: form == 3 },
            _ => return None,
        })
    }

    fn words(self, argv: Argv) -> Argv {
        match self {
            Self::Text => argv,
            Self::Length => argv.and(b"LEN"),
            Self::Indexes { min_length, with_lengths } => {
                argv.and(b"IDX").and(b"MINMATCHLEN").unsigned(min_length).flag(with_lengths, "WITHMATCHLEN")
            }
        }
    }
}

struct Lcs;

impl Operation for Lcs {
    const OPCODE: u8 = 0x93;
    const NAME: &'static str = "LCS";
    type Arguments<'a> = (Key<'a>, Key<'a>, Form);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(one), Key(other), _): Self::Arguments<'a>) -> u64 {
        let cells = meter.len(one).saturating_add(1).saturating_mul(meter.len(other).saturating_add(1));
        2 * FIND + 2 * (cells as u64).min(meter.command_limits().value as u64 / 4)
    }
}

impl Read for Lcs {
    fn run(db: Db<'_>, (Key(one), Key(other), form): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let string = |key| db.string(key).map_err(|_| CommandError::Text(NOT_STRINGS));
        let (one, other) = (string(one)?.unwrap_or_default(), string(other)?.unwrap_or_default());
        let table = Table::new(db.command_limits(), one, other).ok_or(CommandError::Limit(TOO_LARGE))?;
        match form {
            Form::Length => reply::count(out, table.length()),
            Form::Text => {
                let mut text: Vec<u8> = table.matches().filter_map(|(at, _)| one.get(at).copied()).collect();
                text.reverse();
                reply::bulk(out, &text);
            }
            Form::Indexes { min_length, with_lengths } => {
                let mut runs = table.runs();
                runs.retain(|run| run.len as u64 >= min_length);
                reply::map(out, 2);
                reply::bulk(out, b"matches");
                reply::array(out, runs.len());
                for run in runs {
                    run.reply(with_lengths, out);
                }
                reply::bulk(out, b"len");
                reply::count(out, table.length());
            }
        }
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, (Key(one), Key(other), _): Self::Arguments<'_>) -> Footprint {
        let cells = meter.len(one).saturating_add(1).saturating_mul(meter.len(other).saturating_add(1));
        // A larger table is refused, but a transaction may have shortened the strings.
        let table = cells.saturating_mul(size_of::<u32>()).min(meter.command_limits().value);
        Footprint::default().working(table + meter.flattening(one) + meter.flattening(other))
    }
}

/// Parses `LCS key1 key2 [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]`.
fn lcs(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let (one, other) = args.take()?;
    let (mut is_len, mut is_idx, mut min_length, mut with_lengths) = (false, false, 0, false);
    while !args.is_empty() {
        if args.flag("IDX") {
            is_idx = true;
        } else if args.flag("LEN") {
            is_len = true;
        } else if args.flag("WITHMATCHLEN") {
            with_lengths = true;
        } else if args.flag("MINMATCHLEN") {
            min_length = u64::try_from(args.take::<i64>()?).unwrap_or_default();
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let form = match (is_len, is_idx) {
        (true, true) => return Err(CommandError::LcsForms),
        (true, false) => Form::Length,
        (false, true) => Form::Indexes { min_length, with_lengths },
        (false, false) => Form::Text,
    };
    Lcs::encode((one, other, form), space)
}

/// The dynamic-programming table, which holds the LCS length for every pair of prefixes of the two strings.
struct Table<'a> {
    one: &'a [u8],
    other: &'a [u8],
    /// The cells in row-major order, with one row for each prefix of the shorter string. A few long rows are
    /// faster to fill than many short rows.
    lengths: Vec<u32>,
    /// The number of cells in a row.
    width: usize,
}

impl<'a> Table<'a> {
    /// Builds and fills the table. Returns `None` if it would take more memory than the maximum size of a
    /// value, which also limits the work.
    fn new(command_limits: CommandLimits, one: &'a [u8], other: &'a [u8]) -> Option<Self> {
        let (short, long) = if one.len() <= other.len() { (one, other) } else { (other, one) };
        let width = long.len() + 1;
        let cells = (short.len() + 1).checked_mul(width)?;
        if cells > command_limits.value / size_of::<u32>() {
            return None;
        }
        let mut lengths = alloc::vec![0; cells];
        let mut rows = lengths.chunks_exact_mut(width);
        let mut above = rows.next()?;
        for (&a, row) in short.iter().zip(rows) {
            let (mut left, mut diagonal) = (0, 0);
            // The first cell of each row is 0, for the empty prefix.
            let (cells, ups) = (row.get_mut(1..)?, above.get(1..)?);
            for ((cell, &up), &b) in cells.iter_mut().zip(ups).zip(long) {
                // If the bytes are equal, `diagonal + 1` is always the largest of the three candidates. Taking
                // the maximum therefore replaces a branch that would often be mispredicted.
                left = left.max(up.max(diagonal + u32::from(a == b)));
                *cell = left;
                diagonal = up;
            }
            above = row;
        }
        Some(Self { one, other, lengths, width })
    }

    /// Returns the LCS length of the prefixes `one[..i]` and `other[..j]`.
    fn at(&self, i: usize, j: usize) -> u32 {
        let (row, column) = if self.one.len() <= self.other.len() { (i, j) } else { (j, i) };
        self.lengths.get(row * self.width + column).copied().unwrap_or_default()
    }

    fn length(&self) -> usize {
        self.at(self.one.len(), self.other.len()) as usize
    }

    /// Backtracks through the table, and yields the position in both strings of each byte of the subsequence,
    /// from last to first.
    fn matches(&self) -> impl Iterator<Item = (usize, usize)> {
        let (mut i, mut j) = (self.one.len(), self.other.len());
        core::iter::from_fn(move || {
            while let (Some(a), Some(b)) = (i.checked_sub(1), j.checked_sub(1)) {
                if self.one.get(a) == self.other.get(b) {
                    (i, j) = (a, b);
                    return Some((a, b));
                }
                if self.at(a, j) > self.at(i, b) {
                    i = a;
                } else {
                    j = b;
                }
            }
            None
        })
    }

    /// Groups adjacent matching bytes into runs, ordered from the end of the strings to the start.
    fn runs(&self) -> Vec<Run> {
        let mut runs: Vec<Run> = Vec::new();
        for (one, other) in self.matches() {
            match runs.last_mut() {
                Some(run) if (run.one, run.other) == (one + 1, other + 1) => {
                    *run = Run { one, other, len: run.len + 1 };
                }
                _ => runs.push(Run { one, other, len: 1 }),
            }
        }
        runs
    }
}

/// A run of matching bytes that is contiguous in both strings: its start in each string, and its length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Run {
    one: usize,
    other: usize,
    len: usize,
}

impl Run {
    fn reply(self, with_length: bool, out: &mut Vec<u8>) {
        reply::array(out, if with_length { 3 } else { 2 });
        for start in [self.one, self.other] {
            reply::array(out, 2);
            reply::count(out, start);
            reply::count(out, (start + self.len).saturating_sub(1));
        }
        if with_length {
            reply::count(out, self.len);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    /// Computes the LCS length with the naive recursive definition, as a reference.
    fn longest(one: &[u8], other: &[u8]) -> usize {
        match (one.split_last(), other.split_last()) {
            (Some((a, before)), Some((b, rest))) if a == b => longest(before, rest) + 1,
            (Some((_, before)), Some((_, rest))) => longest(before, other).max(longest(one, rest)),
            _ => 0,
        }
    }

    #[test]
    fn lcs_finds_a_common_subsequence_of_maximum_length() {
        let mut rng = Rng::new(9);
        for _ in 0..3_000 {
            let mut draw =
                |most: u64| (0..rng.below(most)).map(|_| b"abc"[rng.below(3) as usize]).collect::<Vec<_>>();
            let (one, other) = (draw(10), draw(10));
            let table = Table::new(CommandLimits::OLD, &one, &other).expect("small");
            assert_eq!(table.length(), longest(&one, &other), "{one:?} {other:?}");
            let matches: Vec<_> = table.matches().collect();
            assert_eq!(matches.len(), table.length());
            assert!(matches.iter().all(|&(a, b)| one[a] == other[b]));
            assert!(matches.is_sorted_by(|x, y| x.0 > y.0 && x.1 > y.1));
            let of_runs = table.runs().into_iter();
            let of_runs: Vec<_> =
                of_runs.flat_map(|r| (0..r.len).rev().map(move |n| (r.one + n, r.other + n))).collect();
            assert_eq!(of_runs, matches);
        }
    }

    #[test]
    fn lcs_table_memory_is_limited_to_the_maximum_value_size() {
        let value = vec![b'x'; CommandLimits::OLD.value];
        let cells = CommandLimits::OLD.value / 4;
        assert!(Table::new(CommandLimits::OLD, &[], &value[..cells - 1]).is_some());
        assert!(Table::new(CommandLimits::OLD, &[], &value[..cells]).is_none());
        assert!(Table::new(CommandLimits::OLD, &value[..1023], &value[..cells / 1024 - 1]).is_some());
        assert!(Table::new(CommandLimits::OLD, &value[..1023], &value[..cells / 1024]).is_none());
        assert!(Table::new(CommandLimits::OLD, &value, &value).is_none());
    }
}
