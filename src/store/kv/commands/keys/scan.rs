//! SCAN: iterates over the keys in the order of their hashes, across several calls.
//!
//! A cursor is the upper bits of the hash at which the next call starts. The order depends only on the keys and
//! on the cluster's hash seed, so a cursor is valid on every node and after a snapshot is restored. A key that
//! exists from the first call to the last is always returned, because its hash does not change and keys with
//! the same cursor are returned together.
//!
//! The cursor 0 both starts and ends a scan. The two meanings cannot be confused: a call that continues a scan
//! always starts above a hash that was already visited, so its cursor is never 0.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::command::{CommandError, CommandInfo, Group, KeyPositions, READ, command};
use crate::internal::glob;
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

/// The number of low hash bits that a cursor omits. The remaining 53 bits fit exactly in a double, so the
/// cursor works with clients that store it as a float.
const SHIFT: u32 = 11;

/// A SCAN call returns early once the keys that it has found add up to this many bytes.
const MAX_BYTES: usize = 1 << 20;

/// The maximum number of glob-matching steps in one call, which limits matching to a few milliseconds.
const MAX_STEPS: u64 = 1 << 22;

/// A group of keys whose hashes map to the same cursor. A cursor cannot point into the middle of such a group,
/// so a call returns the whole group or none of it.
struct Bucket {
    cursor: u64,
    /// Whether this is the first bucket of the current call.
    is_first: bool,
    /// The number of matching keys that the call had found before this bucket.
    found_before: usize,
}

/// The MATCH and TYPE options of SCAN.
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
    /// The cursor, the COUNT, and the MATCH and TYPE options.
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
        // If TYPE names a type that this store does not support, no key can match, so end the scan immediately.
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

    fn footprint(meter: &Meter<'_>, (_, count, _): Self::Arguments<'_>) -> Footprint {
        let (count, bytes) = meter.listed_keys(count.min(MAX_SCAN_KEYS as u64) as usize, 8, |_| true);
        Footprint::default().collecting::<&[u8]>(count).replying(count, bytes)
    }
}

/// Visits about `count` keys, starting at the hash `from`. Returns the next cursor, which is 0 at the end, and
/// the keys that match `filter`.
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
            // The matching budget has run out. Drop this bucket's keys, so that the next call starts with the
            // bucket again. If it is already the first bucket of this call, a retry could make no progress, so
            // fail.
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

/// Parses `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`.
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
