//! What HSCAN, SSCAN and ZSCAN share. A cursor is the hash of a name, so it means the same on every node.

use alloc::vec::Vec;

use crate::command::CommandError;
use crate::glob;
use crate::kv::encoding::meter::matching;
use crate::kv::encoding::*;
use crate::kv::limits::MAX_SCAN_KEYS;
use crate::kv::number::{Decimal, parse_cursor};
use crate::kv::reply;
use crate::kv::store::Element;

/// The most steps of pattern matching in one call: some milliseconds.
const MAX_STEPS: u64 = 1 << 22;

/// The cursor, COUNT and MATCH.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Page<'a> {
    cursor: u64,
    count: u64,
    pattern: Option<Blob<'a>>,
}

impl<'a> Page<'a> {
    /// Reads the cursor and all options. Also returns whether `flag` is among them.
    pub(crate) fn parse(args: &mut Parser<'a>, flag: Option<&str>) -> Result<(Self, bool), CommandError> {
        let cursor = parse_cursor(args.word()?).ok_or(CommandError::Cursor)?;
        let (mut page, mut has_flag) = (Self { cursor, count: 10, pattern: None }, false);
        while !args.is_empty() {
            if args.flag("COUNT") {
                let count = u64::try_from(args.take::<i64>()?).ok().filter(|count| *count > 0);
                page.count = count.ok_or(CommandError::Syntax)?;
            } else if args.flag("MATCH") {
                page.pattern = Some(Blob::checked(args.word()?)?);
            } else if flag.is_some_and(|flag| args.flag(flag)) {
                has_flag = true;
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok((page, has_flag))
    }

    fn count(self) -> usize {
        self.count.min(MAX_SCAN_KEYS as u64) as usize
    }

    /// A page ends with a whole leaf.
    pub(crate) fn cost(self) -> u64 {
        matching(self.count() + 64, self.pattern)
    }

    /// Appends the reply. `scan` reads a page, and `write` appends the `width` values of an element.
    pub(crate) fn reply<'e>(
        self,
        out: &mut Vec<u8>,
        width: usize,
        scan: impl Fn(u64, usize, &mut dyn FnMut(Element<'e>)) -> u64,
        mut write: impl FnMut(&mut Vec<u8>, Element<'e>),
    ) -> Replied {
        let page = |count| {
            let (mut found, mut steps, mut is_whole) = (Vec::new(), MAX_STEPS, true);
            let next = scan(self.cursor, count, &mut |element| {
                let matches =
                    self.pattern.map_or(Some(true), |it| glob::matches(it.0, element.name, &mut steps));
                is_whole &= matches.is_some();
                found.extend(matches.filter(|matches| *matches).map(|_| element));
            });
            is_whole.then_some((next, found))
        };
        let (next, found) = page(self.count())
            .or_else(|| page(1))
            .ok_or(CommandError::Text("ERR MATCH pattern is too expensive for these elements"))?;
        reply::array(out, 2);
        reply::bulk(out, Decimal::unsigned(next).as_bytes());
        reply::array(out, width * found.len());
        found.into_iter().for_each(|element| write(out, element));
        Ok(())
    }
}

impl<'a> Argument<'a> for Page<'a> {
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

    fn words(self, words: Words) -> Words {
        words
            .unsigned(self.cursor)
            .and(b"COUNT")
            .unsigned(self.count)
            .option("MATCH", self.pattern.map(|it| it.0))
    }
}
