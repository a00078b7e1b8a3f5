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

use crate::command::CommandError;
use crate::command::{CommandInfo, Group, KeyPositions, READ, command};
use crate::glob;
use crate::kv::encoding::meter::{Meter, matched};
use crate::kv::encoding::operation::{Operation, Read, Row};
use crate::kv::encoding::packing::{Packer, Unpacker};
use crate::kv::encoding::parser::{Call, Parsed, bounded_value};
use crate::kv::encoding::words::Words;
use crate::kv::limits::MAX_SCAN_KEYS;
use crate::kv::number::{Decimal, parse_cursor, parse_i64};
use crate::kv::reply;
use crate::kv::store::KvStore;
use crate::replica::Context;

pub(in crate::kv) const COMMANDS: &[CommandInfo] = &[command("scan", -2, READ, KeyPositions::NONE, parse)
    .docs(Group::Generic, "2.8.0", "Incrementally iterate the keys space")
    .complexity("O(COUNT) for every call. O(N) for a complete iteration.")];

pub(in crate::kv) const OPERATIONS: &[Row] = &[Row::read::<Scan>()];

/// Bits of a hash that a cursor leaves out: with 53 bits it survives clients that keep it in a floating-point number.
const SHIFT: u32 = 11;

/// A call ends early when its keys have so many bytes.
const MAX_BYTES: usize = 1 << 20;

/// Most steps of pattern matching in one call: some milliseconds.
const MAX_STEPS: u64 = 1 << 22;

/// Keys of one cursor, which are returned together or not at all.
struct Together {
    cursor: u64,
    /// Whether the call began with them.
    first: bool,
    /// How many keys were found before them.
    found_before: usize,
}

/// The arguments of SCAN.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Arguments<'a> {
    cursor: u64,
    count: u64,
    pattern: Option<&'a [u8]>,
    only_type: Option<&'a [u8]>,
}

struct Scan;

impl Operation for Scan {
    const OPCODE: u8 = 0x87;
    type Arguments<'a> = Arguments<'a>;

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Arguments<'a>> {
        let (cursor, count) = (from.varint()?, from.varint()?);
        let options = from.byte().filter(|&options| options <= 3)?;
        let pattern = if options & 1 != 0 { Some(from.value()?) } else { None };
        let only_type = if options & 2 != 0 { Some(from.value()?) } else { None };
        Some(Arguments { cursor, count, pattern, only_type })
    }

    fn words(scan: Arguments<'_>) -> Words {
        let words = Words::of("SCAN").unsigned(scan.cursor).and(b"COUNT").unsigned(scan.count);
        words.option(b"MATCH", scan.pattern).option(b"TYPE", scan.only_type)
    }

    fn cost<'a>(_: &mut Meter<'a>, scan: Arguments<'a>) -> u64 {
        matched(usize::try_from(scan.count).unwrap_or(MAX_SCAN_KEYS).min(MAX_SCAN_KEYS), scan.pattern)
    }
}

impl Read for Scan {
    fn run(store: &KvStore, _: Context, scan: Arguments<'_>, out: &mut Vec<u8>) {
        // There is one type.
        let of_type = scan.only_type.is_none_or(|name| name.eq_ignore_ascii_case(b"string"));
        let from = scan.cursor.checked_mul(1 << SHIFT).filter(|_| of_type);
        let Some(from) = from else { return answer(0, &[], out) };
        let from = from.saturating_add(u64::from(from > 0 && planted!("scan-skips-its-cursor")) << SHIFT);
        let most = usize::try_from(scan.count).unwrap_or(usize::MAX).clamp(1, MAX_SCAN_KEYS);
        let mut keys = Vec::new();
        let (mut bytes, mut seen, mut steps) = (0, 0, MAX_STEPS);
        let mut group: Option<Together> = None;
        for (hash, record) in store.tree.range(from) {
            let cursor = hash >> SHIFT;
            if group.as_ref().is_none_or(|group| group.cursor != cursor) {
                if seen >= most || bytes >= MAX_BYTES {
                    return answer(cursor, &keys, out);
                }
                group = Some(Together { cursor, first: group.is_none(), found_before: keys.len() });
            }
            seen += 1;
            if !store.lives(record) {
                continue;
            }
            let key = record.key();
            let fits = scan.pattern.map_or(Some(true), |pattern| glob::matches(pattern, key, &mut steps));
            match fits {
                Some(true) => {
                    bytes += key.len();
                    keys.push(key);
                }
                Some(false) => {}
                None => match group {
                    Some(Together { first: false, found_before, .. }) => {
                        keys.truncate(found_before);
                        return answer(cursor, &keys, out);
                    }
                    _ => return reply::error(out, b"ERR MATCH pattern is too expensive for a key"),
                },
            }
        }
        answer(0, &keys, out);
    }
}

fn parse(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let cursor = args.get(1).and_then(|arg| parse_cursor(arg)).ok_or(CommandError::Cursor)?;
    let (mut count, mut pattern, mut only_type) = (10, None, None);
    for option in args.get(2..).unwrap_or_default().chunks(2) {
        let [name, value] = option else { return Err(CommandError::Syntax) };
        if name.eq_ignore_ascii_case(b"count") {
            let given = parse_i64(value).ok_or(CommandError::NotInteger)?;
            count = u64::try_from(given).ok().filter(|&n| n > 0).ok_or(CommandError::Syntax)?;
        } else if name.eq_ignore_ascii_case(b"match") {
            pattern = Some(bounded_value(value)?);
        } else if name.eq_ignore_ascii_case(b"type") {
            only_type = Some(bounded_value(value)?);
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let room = 2 * Packer::VARINT + 1 + pattern.map_or(0, Packer::room) + only_type.map_or(0, Packer::room);
    let options = u8::from(pattern.is_some()) | u8::from(only_type.is_some()) << 1;
    let to = Packer::new(space, Scan::OPCODE, room).varint(cursor).varint(count).byte(options);
    Ok(Call::Read([pattern, only_type].into_iter().flatten().fold(to, Packer::bytes).finish()))
}

fn answer(cursor: u64, keys: &[&[u8]], out: &mut Vec<u8>) {
    reply::array(out, 2);
    reply::bulk(out, Decimal::unsigned(cursor).as_bytes());
    reply::array(out, keys.len());
    for key in keys {
        reply::bulk(out, key);
    }
}
