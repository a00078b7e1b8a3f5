//! HSCAN, SSCAN and ZSCAN: incremental iteration over a collection.
//!
//! A cursor is the hash of a field or member, so a scan that began on one node can continue on any other node.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::refusal::refuse;
use super::{Score, by_kind};
use crate::command::CommandError;
use crate::internal::glob;
use crate::kv::encoding::meter::{FIND, matching};
use crate::kv::encoding::*;
use crate::kv::limits::MAX_SCAN_KEYS;
use crate::kv::number::{Decimal, parse_cursor};
use crate::kv::reply;
use crate::kv::store::{Db, Element, Kind, PAGE_BYTES};

/// The maximum number of glob-matching steps in one call, which limits matching to a few milliseconds.
const MAX_STEPS: u64 = 1 << 22;

/// Parses the arguments of HSCAN, SSCAN and ZSCAN: `key cursor [MATCH pattern] [COUNT count]`. HSCAN also
/// accepts `NOVALUES`, and ZSCAN accepts `NOSCORES`.
pub(crate) fn parse(kind: Kind, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let (key, cursor) = (args.take()?, parse_cursor(args.word()?).ok_or(CommandError::Cursor)?);
    let (mut page, mut omits_values) = (Page { cursor, count: 10, pattern: None }, false);
    let mut options = || {
        while !args.is_empty() {
            if args.flag("COUNT") {
                let count = u64::try_from(args.take::<i64>()?).ok().filter(|count| *count > 0);
                page.count = count.ok_or(CommandError::Syntax)?;
            } else if args.flag("MATCH") {
                page.pattern = Some(args.take()?);
            } else if kind != Kind::Hash && args.flag("NOVALUES") {
                return Err(CommandError::Text("ERR NOVALUES option can only be used in HSCAN"));
            } else if args.flag("NOVALUES") || kind == Kind::SortedSet && args.flag("NOSCORES") {
                omits_values = true;
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(())
    };
    match options() {
        Ok(()) => Scan::encode((kind, key, page, omits_values), space),
        Err(error) => refuse(kind, key, &error, true, space),
    }
}

pub(super) struct Scan;

impl Operation for Scan {
    const OPCODE: u8 = 0xa7;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "HSCAN";
    /// The type, the key, the cursor with its options, and whether NOVALUES or NOSCORES was given.
    type Arguments<'a> = (Kind, Key<'a>, Page<'a>, bool);

    /// A scan always reads to the end of a tree leaf, so the cost allows for 64 elements more than COUNT.
    fn cost<'a>(_: &mut Meter<'a>, (.., page, _): Self::Arguments<'a>) -> u64 {
        FIND + matching(page.count() + 64, page.pattern)
    }

    fn words((kind, key, page, omits_values): Self::Arguments<'_>) -> Argv {
        (key, page)
            .words(Argv::of(by_kind(kind, ["SSCAN", "ZSCAN", Self::NAME])))
            .flag(omits_values, if kind == Kind::Hash { "NOVALUES" } else { "NOSCORES" })
    }
}

impl Read for Scan {
    fn run(
        db: Db<'_>,
        (kind, Key(key), page, omits_values): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        let collection = db.collection(key, kind)?;
        let read = |count| {
            let (mut found, mut steps, mut is_whole) = (Vec::new(), MAX_STEPS, true);
            let next = db.scan(collection, page.cursor, count, &mut |element| {
                let matches =
                    page.pattern.map_or(Some(true), |it| glob::matches(it.0, element.name, &mut steps));
                is_whole &= matches.is_some();
                found.extend(matches.filter(|matches| *matches).map(|_| element));
            });
            is_whole.then_some((next, found))
        };
        // If matching runs out of steps, retry with the smallest possible page before giving up.
        let (next, found) = read(page.count())
            .or_else(|| read(1))
            .ok_or(CommandError::Limit("ERR MATCH pattern is too expensive for these elements"))?;
        let has_pairs = kind != Kind::Set && !omits_values;
        reply::array(out, 2);
        reply::bulk(out, Decimal::unsigned(next).as_bytes());
        reply::array(out, found.len() << u8::from(has_pairs));
        for element in found {
            reply::bulk(out, element.name);
            match kind {
                _ if !has_pairs => {}
                // ZSCAN returns scores as bulk strings, even in RESP3.
                Kind::SortedSet => reply::bulk(out, &Score(element.score).to_text()),
                Kind::Hash | Kind::Set | Kind::List | Kind::Stream => reply::bulk(out, element.value),
            }
        }
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, (kind, Key(key), page, omits_values): Self::Arguments<'_>) -> Footprint {
        let elements = meter.elements(key);
        // A sorted set is scanned by its index, which does not have the long members.
        let each = if kind == Kind::SortedSet { 1 } else { meter.size(key).div_ceil(elements.max(1)) };
        let most = PAGE_BYTES / each.max(1) + 1;
        let count = page.count().min(elements).min(most);
        Footprint::default().collecting::<Element<'_>>(count).listing(
            meter,
            key,
            count,
            kind != Kind::Set && !omits_values,
        )
    }
}

/// The arguments that select one page of a scan: the cursor, COUNT and the MATCH pattern.
#[derive(Debug, Clone, Copy)]
pub(super) struct Page<'a> {
    cursor: u64,
    count: u64,
    pattern: Option<Blob<'a>>,
}

impl Page<'_> {
    fn count(self) -> usize {
        self.count.min(MAX_SCAN_KEYS as u64) as usize
    }
}

impl<'a> Argument<'a> for Page<'a> {
    fn check(self, longest: usize) -> Result<(), CommandError> {
        self.pattern.map_or(Ok(()), |it| it.check(longest))
    }

    fn room(self) -> usize {
        2 * Packer::VARINT + 1 + self.pattern.map_or(0, Blob::room)
    }

    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        let to = (self.cursor, self.count, self.pattern.is_some()).pack(to);
        self.pattern.into_iter().fold(to, |to, pattern| pattern.pack(to))
    }

    fn unpack(from: &mut Unpacker<'a>) -> Option<Self> {
        let (cursor, count, has_pattern) = Argument::unpack(from)?;
        let pattern = if has_pattern { Some(Blob::unpack(from)?) } else { None };
        Some(Self { cursor, count, pattern })
    }

    fn words(self, argv: Argv) -> Argv {
        argv.unsigned(self.cursor)
            .and(b"COUNT")
            .unsigned(self.count)
            .option("MATCH", self.pattern.map(|it| it.0))
    }
}
