//! STRLEN, GETRANGE, APPEND and SETRANGE: commands that measure, read or change part of a string.

use alloc::vec::Vec;
use core::ops::Range;

use bytes::{Bytes, BytesMut};

use super::long_reply::{ReturnsStrings, Strings};
use crate::command::{
    CommandError, CommandInfo, GROW, GROW_FAST, Group, KeyAccess, KeyPositions, READ, READ_FAST, command,
};
use crate::kv::encoding::meter::{FIND, copying};
use crate::kv::encoding::*;
use crate::kv::reply;
use crate::kv::store::{Classes, Db, DbMut, Text, Value};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("append", 3, GROW_FAST, KeyPositions::ONE, positional::<Append>)
        .with_arguments("key value").using(KeyAccess::RW_INSERT)
        .docs(Group::String, "2.0.0", "Append a value to a key")
        .complexity("O(N) where N is the length of the appended value, amortized."),
    command("getrange", 4, READ, KeyPositions::ONE, positional::<GetRange>)
        .with_arguments("key start:int end:int")
        .docs(Group::String, "2.4.0", "Get a substring of the string stored at a key")
        .complexity("O(N) where N is the length of the returned string."),
    command("setrange", 4, GROW, KeyPositions::ONE, setrange)
        .with_arguments("key offset:int value").using(KeyAccess::RW_UPDATE)
        .docs(Group::String, "2.2.0", "Overwrite part of a string at key starting at the specified offset")
        .complexity("O(M) where M is the length of the part."),
    command("strlen", 2, READ_FAST, KeyPositions::ONE, positional::<StrLen>)
        .with_arguments("key").using(KeyAccess::RO)
        .docs(Group::String, "2.2.0", "Get the length of the value stored in a key"),
    command("substr", 4, READ, KeyPositions::ONE, positional::<GetRange>)
        .with_arguments("key start:int end:int")
        .docs(Group::String, "1.0.0", "Get a substring of the string stored at a key")
        .complexity("O(N) where N is the length of the returned string."),
];

pub(crate) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::read::<StrLen>(),
        OperationSpec::returning_strings::<GetRange>(),
        OperationSpec::growing::<Append>(),
        OperationSpec::growing::<SetRange>(),
    ],
    #[cfg(test)]
    examples: &["append k v", "getrange k -3 7", "setrange k 5 x", "strlen k", "substr k 0 1"],
};

struct StrLen;

impl Operation for StrLen {
    const OPCODE: u8 = 0x82;
    const NAME: &'static str = "STRLEN";
    const IS_BOUNDED: bool = true;
    const MAY_JOIN: bool = true;
    type Arguments<'a> = Key<'a>;

    fn cost<'a>(_: &mut Meter<'a>, _: Key<'a>) -> u64 {
        FIND
    }
}

impl Read for StrLen {
    fn run(db: Db<'_>, Key(key): Key<'_>, out: &mut Vec<u8>) -> Replied {
        reply::count(out, db.text(key)?.unwrap_or_default().len());
        Ok(())
    }
}

struct GetRange;

impl Operation for GetRange {
    const OPCODE: u8 = 0x83;
    const NAME: &'static str = "GETRANGE";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, i64, i64);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), start, end): Self::Arguments<'a>) -> u64 {
        FIND + copying(meter.part(key, |len| range(len, start, end).len()))
    }

    fn work(_: Db<'_>, _: &[u8]) -> u64 {
        FIND
    }
}

impl Read for GetRange {
    fn run(db: Db<'_>, (Key(key), start, end): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let text = db.text(key)?.unwrap_or_default();
        let range = range(text.len(), start, end);
        db.command_limits().check_reply(range.len())?;
        reply::part(out, text, range);
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, (Key(key), start, end): Self::Arguments<'_>) -> Footprint {
        Footprint::default().replying(1, range(meter.len(key), start, end).len())
    }
}

impl ReturnsStrings for GetRange {
    fn view(db: Db<'_>, (Key(key), start, end): Self::Arguments<'_>) -> Strings {
        Strings::default().and(db, key, |len| range(len, start, end))
    }
}

struct Append;

impl Operation for Append {
    const OPCODE: u8 = 0x04;
    const NAME: &'static str = "APPEND";
    type Arguments<'a> = (Key<'a>, Blob<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), Blob(tail)): Self::Arguments<'a>) -> u64 {
        meter.patching(key, meter.len(key) as u64, tail.len())
    }
}

impl Write for Append {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, (Key(key), Blob(tail)): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let old = db.text(key)?.map(Text::len);
        let len = old.unwrap_or(0) + tail.len();
        match old {
            None => db.put(key, Value::String(tail), 0),
            Some(_) if len > db.command_limits().value => return Err(CommandError::ValueTooLong),
            Some(_) => db.append(key, tail),
        }
        db.notify(Classes::STRING, "append", key);
        reply::count(out, len);
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, (Key(key), Blob(tail)): Self::Arguments<'_>, _: Footprint) -> Footprint {
        let end = meter.len_before_patch() + tail.len();
        Footprint::patching(meter, key, end as u64, 1, tail.len())
    }
}

struct SetRange;

impl Operation for SetRange {
    const OPCODE: u8 = 0x10;
    const NAME: &'static str = "SETRANGE";
    type Arguments<'a> = (Key<'a>, u64, Blob<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), offset, Blob(part)): Self::Arguments<'a>) -> u64 {
        meter.patching(key, offset, part.len())
    }
}

impl Write for SetRange {
    const PROLONGS: bool = false;

    fn run(
        db: &mut DbMut<'_>,
        (Key(key), offset, Blob(part)): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        let mut len = db.text(key)?.unwrap_or_default().len();
        // SETRANGE with an empty value neither creates nor extends the string.
        if !part.is_empty() {
            let end = usize::try_from(offset).ok().and_then(|offset| offset.checked_add(part.len()));
            let end =
                end.filter(|&end| end <= db.command_limits().value).ok_or(CommandError::ValueTooLong)?;
            db.check_extension(len, end)?;
            db.overwrite(key, end - part.len(), part);
            db.notify(Classes::STRING, "setrange", key);
            len = len.max(end);
        }
        reply::count(out, len);
        Ok(())
    }

    fn footprint(
        meter: &Meter<'_>,
        (Key(key), offset, Blob(part)): Self::Arguments<'_>,
        _: Footprint,
    ) -> Footprint {
        Footprint::patching(meter, key, offset.saturating_add(part.len() as u64), 1, part.len())
    }
}

fn setrange(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (key, offset, part): (_, i64, _) = Parser::new(args).take()?;
    SetRange::encode((key, u64::try_from(offset).map_err(|_| CommandError::Offset)?, part), space)
}

/// Converts the inclusive offsets `start` and `end` of GETRANGE into a byte range within a string of `len`
/// bytes. A negative offset counts from the end.
fn range(len: usize, start: i64, end: i64) -> Range<usize> {
    if start < 0 && end < 0 && start > end {
        return 0..0;
    }
    let len = len as i64;
    let from_end = |at: i64| if at < 0 { len.saturating_add(at).max(0) } else { at };
    let (start, end) = (from_end(start), from_end(end).min(len - 1));
    if start > end { 0..0 } else { start as usize..end as usize + 1 }
}

#[cfg(test)]
mod tests {
    use super::range;

    #[test]
    fn negative_and_out_of_bounds_offsets_are_clamped_like_redis() {
        let cases: [(i64, i64, &[u8]); 14] = [
            (0, -1, b"hello"),
            (0, 0, b"h"),
            (1, 3, b"ell"),
            (-3, -1, b"llo"),
            (-1, -3, b""),
            (3, 1, b""),
            (5, 9, b""),
            (4, 9, b"o"),
            (-100, 2, b"hel"),
            (-100, -100, b"h"),
            (-100, -99, b"h"),
            (i64::MIN, i64::MAX, b"hello"),
            (i64::MAX, i64::MIN, b""),
            (2, -100, b""),
        ];
        for (start, end, expected) in cases {
            assert_eq!(&b"hello"[range(5, start, end)], expected, "{start} {end}");
        }
        for (start, end) in [(0, -1), (0, 0), (-1, -1), (i64::MIN, i64::MAX), (1, 0)] {
            assert_eq!(range(0, start, end), 0..0, "{start} {end}");
        }
    }
}
