//! Implements XRANGE and XREVRANGE, which read a range of stream entries, and XLEN.

use alloc::vec::Vec;
use core::ops::Range;

use bytes::{Bytes, BytesMut};

use super::arguments::{Rest, end, start};
use super::shared::{delivering, row, showing};
use crate::command::{CommandError, CommandInfo, KeyAccess, READ, READ_FAST};
use crate::kv::commands::collections::{Form, Listing, Lists};
use crate::kv::encoding::meter::FIND;
use crate::kv::encoding::*;
use crate::kv::reply;
use crate::kv::store::{Db, StreamId, StreamRef};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    row("xlen", 2, READ_FAST, positional::<Length>, "Return the number of entries of a stream")
        .with_arguments("key")
        .using(KeyAccess::RO)
        .complexity("O(1)"),
    row("xrange", -4, READ, |args, space| range(false, args, space),
        "Return the entries of a stream between two ids")
        .with_arguments("key start end [COUNT count:int]")
        .complexity(WALKING)
        .by_protocol(),
    row("xrevrange", -4, READ, |args, space| range(true, args, space),
        "Return the entries of a stream between two ids, the newest first")
        .with_arguments("key end start [COUNT count:int]")
        .complexity(WALKING)
        .by_protocol(),
];

const WALKING: &str = "O(log N + M) for M returned entries.";

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::read::<Length>(),
        OperationSpec::listing::<Between>(),
        OperationSpec::read::<Nothing>(),
    ],
    #[cfg(test)]
    examples: &["xlen k", "xrange k - +", "xrange k 1 2 count 0", "xrevrange k (5 1-1 count 3"],
};

struct Length;

impl Operation for Length {
    const OPCODE: u8 = 0xe0;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "XLEN";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = Key<'a>;

    fn cost<'a>(_: &mut Meter<'a>, _: Self::Arguments<'a>) -> u64 {
        FIND
    }
}

impl Read for Length {
    fn run(db: Db<'_>, Key(key): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        reply::count(out, db.stream(key)?.len());
        Ok(())
    }
}

struct Interval {
    first: StreamId,
    last: StreamId,
    count: usize,
    is_reversed: bool,
}

impl Interval {
    fn parse(is_reversed: bool, mut argv: Rest<'_>) -> Result<Self, CommandError> {
        let mut ends = [argv.word()?, argv.word()?];
        ends.rotate_left(is_reversed.into());
        let (first, last, mut count) = (start(ends[0])?, end(ends[1])?, usize::MAX);
        while argv.option("COUNT", 1) {
            count = argv.amount()?;
        }
        if argv.len() > 0 { Err(CommandError::Syntax) } else { Ok(Self { first, last, count, is_reversed }) }
    }

    fn ranks(&self, stream: StreamRef<'_>) -> Range<usize> {
        let (start, end) = (stream.rank(self.first), stream.after(self.last).start);
        let len = end.saturating_sub(start).min(self.count);
        if self.is_reversed { end - len..end } else { start..start + len }
    }
}

struct Between;

impl Operation for Between {
    const OPCODE: u8 = 0xe1;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "XRANGE";
    const MAY_JOIN: bool = true;
    /// Whether the order is reversed (XREVRANGE), the key, and the remaining arguments.
    type Arguments<'a> = (bool, Key<'a>, Rest<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (is_reversed, Key(key), argv): Self::Arguments<'a>) -> u64 {
        let Ok(interval) = Interval::parse(is_reversed, argv) else { return FIND };
        let count = meter.in_stream(key, |stream| interval.ranks(stream).len());
        FIND + showing(meter, key, count.min(interval.count))
    }

    /// Counts only the lookups. A long reply is streamed in chunks, and the size of a short reply is accounted
    /// for separately.
    fn work(_: Db<'_>, _: &[u8]) -> u64 {
        3 * FIND
    }

    fn words((is_reversed, key, argv): Self::Arguments<'_>) -> Argv {
        (key, argv).words(Argv::of(if is_reversed { "XREVRANGE" } else { Self::NAME }))
    }
}

impl Lists for Between {
    fn list<'d>(
        db: Db<'d>,
        (is_reversed, Key(key), argv): Self::Arguments<'_>,
    ) -> Result<Listing<'d>, CommandError> {
        let (interval, stream) = (Interval::parse(is_reversed, argv)?, db.stream(key)?);
        Ok(Listing::new(stream.collection(), Form::Entries)
            .ranks(interval.ranks(stream))
            .reversed(is_reversed))
    }

    fn footprint(meter: &Meter<'_>, (is_reversed, Key(key), argv): Self::Arguments<'_>) -> Footprint {
        let Ok(interval) = Interval::parse(is_reversed, argv) else { return Footprint::default() };
        let count = meter.in_stream(key, |stream| interval.ranks(stream).len()).min(interval.count);
        delivering(Footprint::default(), meter, key, count, false)
    }
}

/// The operation for XRANGE or XREVRANGE with `COUNT 0`. As in Redis, the reply is null if the key exists, and
/// an empty array otherwise.
struct Nothing;

impl Operation for Nothing {
    const OPCODE: u8 = 0xe2;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "XRANGE";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = Key<'a>;

    fn cost<'a>(_: &mut Meter<'a>, _: Self::Arguments<'a>) -> u64 {
        FIND
    }

    fn words(key: Self::Arguments<'_>) -> Argv {
        key.words(Argv::of(Self::NAME)).and(b"-").and(b"+").and(b"COUNT").unsigned(0)
    }
}

impl Read for Nothing {
    fn run(db: Db<'_>, Key(key): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        match db.stream(key)?.exists() {
            true => reply::null_array(out, db.protocol()),
            false => reply::array(out, 0),
        }
        Ok(())
    }
}

fn range(is_reversed: bool, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (key, argv) = Parser::new(args).take()?;
    match Interval::parse(is_reversed, argv)?.count {
        0 => Nothing::encode(key, space),
        _ => Between::encode((is_reversed, key, argv), space),
    }
}
