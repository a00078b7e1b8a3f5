//! SCAN: returns the keys in the order of their hashes, in several calls.
//!
//! A cursor is the upper part of a hash, at which the next call starts. The order depends only on
//! the keys and on the seed of the cluster. So a cursor means the same on every node and after a
//! snapshot. A key that exists from the first call to the last is always returned: its hash does
//! not change, and keys with the same cursor are returned together.
//!
//! The cursor 0 starts a scan and ends it. It is never needed to continue, because the next call
//! starts above a hash that was already returned.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::command::{CommandError, CommandInfo, Group, KeyPositions, READ, command};
use crate::glob;
use crate::kv::encoding::meter::matching;
use crate::kv::encoding::*;
use crate::kv::limits::MAX_SCAN_KEYS;
use crate::kv::number::{Decimal, parse_cursor};
use crate::kv::reply;
use crate::kv::store::{Db, Value};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("scan", -2, READ, KeyPositions::NONE, scan)
        .with_arguments("cursor:int [MATCH pattern:pattern] [COUNT count:int] [TYPE type]")
        .docs(Group::Generic, "2.8.0", "Incrementally iterate the keys space")
        .complexity("O(COUNT) for every call. O(N) for a complete iteration."),
];

pub(crate) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::read::<Scan>()],
    #[cfg(test)]
    examples: &["scan 0", "scan 17 match a* count 3 type string"],
};

/// The bits of a hash that a cursor omits. With 53 bits it survives clients that keep it in a float.
const SHIFT: u32 = 11;

/// A call ends early when its keys have this many bytes.
const MAX_BYTES: usize = 1 << 20;

/// The most steps of pattern matching in one call: some milliseconds.
const MAX_STEPS: u64 = 1 << 22;

/// The keys of one cursor, which are returned together or not at all.
struct Bucket {
    cursor: u64,
    /// Whether the call began with them.
    is_first: bool,
    /// How many keys were found before them.
    found_before: usize,
}

/// The options MATCH and TYPE.
#[derive(Debug, Clone, Copy, Default)]
struct Filter<'a> {
    pattern: Option<Blob<'a>>,
    type_name: Option<Blob<'a>>,
}

impl Filter<'_> {
    fn accepts_type(self, name: &str) -> bool {
        self.type_name.is_none_or(|Blob(wanted)| wanted.eq_ignore_ascii_case(name.as_bytes()))
    }
}

impl<'a> Argument<'a> for Filter<'a> {
    fn room(self) -> usize {
        1 + self.pattern.map_or(0, Blob::room) + self.type_name.map_or(0, Blob::room)
    }

    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        let to = to.byte(u8::from(self.pattern.is_some()) | u8::from(self.type_name.is_some()) << 1);
        self.pattern.into_iter().chain(self.type_name).fold(to, |to, option| option.pack(to))
    }

    fn unpack(from: &mut Unpacker<'a>) -> Option<Self> {
        let given = from.byte().filter(|&given| given <= 3)?;
        let pattern = if given & 1 != 0 { Some(Blob::unpack(from)?) } else { None };
        let type_name = if given & 2 != 0 { Some(Blob::unpack(from)?) } else { None };
        Some(Self { pattern, type_name })
    }

    fn words(self, argv: Argv) -> Argv {
        argv.option("MATCH", self.pattern.map(|it| it.0)).option("TYPE", self.type_name.map(|it| it.0))
    }
}

struct Scan;

impl Operation for Scan {
    const OPCODE: u8 = 0x87;
    const NAME: &'static str = "SCAN";
    /// The cursor, COUNT, and the other options.
    type Arguments<'a> = (u64, u64, Filter<'a>);

    fn cost<'a>(_: &mut Meter<'a>, (_, count, filter): Self::Arguments<'a>) -> u64 {
        matching(usize::try_from(count).unwrap_or(MAX_SCAN_KEYS).min(MAX_SCAN_KEYS), filter.pattern)
    }

    fn words((cursor, count, filter): Self::Arguments<'_>) -> Argv {
        (count, filter).words(Argv::of(Self::NAME).unsigned(cursor).and(b"COUNT"))
    }
}

impl Read for Scan {
    fn run(db: Db<'_>, (cursor, count, filter): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        // A scan for a type that the store lacks ends at once.
        let has_type = Value::TYPE_NAMES.iter().any(|name| filter.accepts_type(name));
        let (next, keys) = match cursor.checked_mul(1 << SHIFT) {
            Some(from) if has_type => page(db, from, usize::try_from(count).unwrap_or(usize::MAX), filter)?,
            _ => (0, Vec::new()),
        };
        reply::array(out, 2);
        reply::bulk(out, Decimal::unsigned(next).as_bytes());
        reply::array(out, keys.len());
        keys.iter().for_each(|key| reply::bulk(out, key));
        Ok(())
    }
}

/// Reads about `count` keys from the place `from` on. Returns the next cursor and the keys that match.
fn page<'a>(
    db: Db<'a>,
    from: u64,
    count: usize,
    filter: Filter<'_>,
) -> Result<(u64, Vec<&'a [u8]>), CommandError> {
    let from = from.saturating_add(u64::from(from > 0 && planted!("scan-skips-its-cursor")) << SHIFT);
    let most = count.clamp(1, MAX_SCAN_KEYS);
    let mut keys = Vec::new();
    let (mut bytes, mut seen, mut steps) = (0, 0, MAX_STEPS);
    let mut bucket: Option<Bucket> = None;
    for (place, entry) in db.entries_from(from) {
        let cursor = place >> SHIFT;
        if bucket.as_ref().is_none_or(|bucket| bucket.cursor != cursor) {
            if seen >= most || bytes >= MAX_BYTES {
                return Ok((cursor, keys));
            }
            bucket = Some(Bucket { cursor, is_first: bucket.is_none(), found_before: keys.len() });
        }
        seen += 1;
        if !db.is_live(entry) || !filter.accepts_type(entry.value().type_name()) {
            continue;
        }
        let key = entry.key();
        match filter.pattern.map_or(Some(true), |Blob(pattern)| glob::matches(pattern, key, &mut steps)) {
            Some(true) => {
                bytes += key.len();
                keys.push(key);
            }
            Some(false) => {}
            None => match bucket {
                Some(Bucket { is_first: false, found_before, .. }) => {
                    keys.truncate(found_before);
                    return Ok((cursor, keys));
                }
                _ => return Err(CommandError::Limit("ERR MATCH pattern is too expensive for a key")),
            },
        }
    }
    Ok((0, keys))
}

/// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`
fn scan(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let cursor = parse_cursor(args.word()?).ok_or(CommandError::Cursor)?;
    let (mut count, mut filter) = (10, Filter::default());
    while !args.is_empty() {
        if args.flag("COUNT") {
            count = u64::try_from(args.take::<i64>()?).ok().filter(|&n| n > 0).ok_or(CommandError::Syntax)?;
        } else if args.flag("MATCH") {
            filter.pattern = Some(Blob::checked(args.word()?)?);
        } else if args.flag("TYPE") {
            filter.type_name = Some(Blob::checked(args.word()?)?);
        } else {
            return Err(CommandError::Syntax);
        }
    }
    Scan::encode((cursor, count, filter), space)
}
