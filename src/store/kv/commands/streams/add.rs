//! Implements XADD, which appends an entry to a stream, and XSETID, which sets a stream's last ID and counters.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::arguments::{Rest, parts};
use super::references::{Referring, Trims};
use super::remove::{Delete, Shorten, Trim};
use super::shared::{checked, existing, row};
use crate::command::{CommandError, CommandInfo, GROW_FAST, KeyAccess};
use crate::kv::commands::collections::write_id;
use crate::kv::encoding::meter::{copying, touching};
use crate::kv::encoding::*;
use crate::kv::reply;
use crate::kv::store::{Db, DbMut, StreamId};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    row("xadd", -5, GROW_FAST, xadd, "Add an entry at the end of a stream")
        .with_arguments("key [NOMKSTREAM] [KEEPREF|DELREF|ACKED] [(MAXLEN|MINID) [=|~] threshold [LIMIT count:int]] \
            (*|id) (field value)...")
        .using(KeyAccess::RW_UPDATE),
    row("xsetid", -3, GROW_FAST, |args, space| checked::<SetId, _>(args, space, NewHead::parse),
        "Set the last id of a stream, and its counters")
        .with_arguments("key last-id [ENTRIESADDED entries-added:int] [MAXDELETEDID max-deleted-id]")
        .using(KeyAccess::RW_UPDATE)
        .complexity("O(log N)"),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::growing::<Add>(),
        OperationSpec::growing::<Referring<Add, 0x6a>>(),
        OperationSpec::growing::<SetId>(),
    ],
    #[cfg(test)]
    examples: &[
        "xadd k * f v",
        "xadd k acked maxlen 1 * f v",
        "xadd k nomkstream maxlen ~ 5 limit 9 1-* f v g w",
        "xsetid k 1-1 entriesadded 3",
    ],
};

/// The overhead in bytes that each field name and each value adds to the size of an entry. This exceeds the
/// real overhead, both in storage and in a reply.
const PER_STRING: usize = 16;

/// Returns whether an encoded command is an XADD without a KEEPREF, DELREF or ACKED option.
pub(in crate::kv) fn adds(packed: &[u8]) -> bool {
    packed.first() == Some(&Add::OPCODE)
}

/// Returns whether an encoded command may remove any of the newest `count` entries of its stream.
#[inline]
pub(in crate::kv) fn may_remove_newest(packed: &[u8], count: usize) -> bool {
    match packed.split_first() {
        Some((&Add::OPCODE, arguments)) => trims_newest(arguments, count),
        Some((&(Shorten::OPCODE | Delete::OPCODE), _)) => true,
        _ => false,
    }
}

#[inline(never)]
fn trims_newest(arguments: &[u8], count: usize) -> bool {
    let addition = whole::<Add>(arguments).ok().and_then(|(_, argv)| Addition::parse(argv).ok());
    addition.is_some_and(|it| it.trim.may_keep_at_most(count))
}

struct Addition<'a> {
    creates: bool,
    trim: Trim,
    /// The entry ID that the client gave, as milliseconds and sequence number. The sequence number is `None`
    /// for `ms-*`, and the whole ID is `None` for `*`.
    id: Option<(u64, Option<u64>)>,
    fields: Rest<'a>,
}

impl<'a> Addition<'a> {
    fn parse(mut argv: Rest<'a>) -> Result<Self, CommandError> {
        let (mut creates, mut trim, mut id) = (true, Trim::default(), None);
        while argv.len() > 0 && id.is_none() && !argv.option("*", 0) {
            if argv.option("NOMKSTREAM", 0) {
                creates = false;
            } else if !trim.take_option(&mut argv)? {
                id = Some(parts(argv.word()?, 0)?);
            }
        }
        trim.check(false)?;
        if argv.len() == 0 || argv.len() % 2 == 1 {
            return Err(CommandError::Arity("xadd"));
        }
        if id == Some((0, Some(0))) {
            return Err(CommandError::Text("ERR The ID specified in XADD must be greater than 0-0"));
        }
        Ok(Self { creates, trim, id, fields: argv })
    }

    /// Returns the ID for the new entry, which must be greater than `last`. A generated ID keeps increasing
    /// even if the clock goes backwards.
    fn id_after(&self, last: StreamId, now: u64) -> Result<StreamId, CommandError> {
        const EXHAUSTED: &str = "ERR The stream has exhausted the last possible ID, unable to add more items";
        const TOO_SMALL: &str =
            "ERR The ID specified in XADD is equal or smaller than the target stream top item";
        let next = last.next().ok_or(CommandError::Text(EXHAUSTED))?;
        let id = match self.id {
            None => next.max(StreamId { ms: now, seq: 0 }),
            Some((ms, None)) if ms == next.ms => next,
            Some((ms, seq)) => StreamId { ms, seq: seq.unwrap_or(0) },
        };
        if id > last { Ok(id) } else { Err(CommandError::Text(TOO_SMALL)) }
    }
}

fn xadd(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    Referring::<Add, 0x6a>::choose(args, space)
}

struct Add;

impl Trims for Add {
    fn trim(argv: Rest<'_>) -> Result<Trim, CommandError> {
        Addition::parse(argv).map(|it| it.trim)
    }
}

impl Operation for Add {
    const OPCODE: u8 = 0x60;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "XADD";
    const IS_BOUNDED: bool = true;
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, Rest<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), argv): Self::Arguments<'a>) -> u64 {
        meter.adds(key, 1, argv.bytes());
        touching(2) + 2 * copying(argv.bytes())
    }

    fn work(_: Db<'_>, packed: &[u8]) -> u64 {
        touching(2) + 2 * copying(packed.len())
    }
}

impl Write for Add {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, (Key(key), argv): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let (addition, now) = (Addition::parse(argv)?, db.as_read().unix_ms());
        if addition.fields.map(|Blob(arg)| arg.len() + PER_STRING).sum::<usize>() > db.command_limits().value
        {
            const OLD: CommandError = CommandError::Limit("ERR Elements are too large to be stored");
            return Err(if db.command_limits().is_old { OLD } else { CommandError::ValueTooLong });
        }
        let command_limits = db.command_limits();
        db.edit_stream(key, |stream| {
            if !addition.creates && !stream.view().exists() {
                reply::null(out);
                return Ok(());
            }
            let mut head = stream.view().head();
            let (id, mut fields) = (addition.id_after(head.last, now)?, addition.fields);
            addition.trim.check_work(stream.view(), &command_limits)?;
            if stream.view().len() == 0 && head.added > 0 && !command_limits.is_old {
                head.origin = head.added;
                stream.set_head(head);
            }
            stream.append(id, core::iter::from_fn(|| Some((fields.next()?.0, fields.next()?.0))));
            stream.notify("xadd");
            addition.trim.apply(stream, &command_limits);
            write_id(out, id);
            Ok(())
        })?
    }

    fn footprint(_: &Meter<'_>, _: Self::Arguments<'_>, usual: Footprint) -> Footprint {
        usual.copying(0)
    }
}

struct NewHead {
    last: StreamId,
    added: Option<u64>,
    /// The value of the MAXDELETEDID option. The default, 0-0, leaves the stream's current value unchanged.
    max_deleted: StreamId,
}

impl NewHead {
    fn parse(mut argv: Rest<'_>) -> Result<Self, CommandError> {
        const BELOW_DELETED: &str =
            "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id";
        let mut new = Self { last: argv.id()?, added: None, max_deleted: StreamId::ZERO };
        while argv.len() > 0 {
            if argv.option("ENTRIESADDED", 1) {
                new.added = Some(argv.natural("ERR entries_added must be positive")?);
            } else if argv.option("MAXDELETEDID", 1) {
                new.max_deleted = argv.id()?;
                if new.last < new.max_deleted {
                    return Err(CommandError::Text(BELOW_DELETED));
                }
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(new)
    }
}

struct SetId;

impl Operation for SetId {
    const OPCODE: u8 = 0x61;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "XSETID";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, Rest<'a>);

    fn cost<'a>(_: &mut Meter<'a>, (_, argv): Self::Arguments<'a>) -> u64 {
        touching(1) + copying(argv.bytes())
    }
}

impl Write for SetId {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, (Key(key), argv): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        const BELOW_TOP: &str = "ERR The ID specified in XSETID is smaller than the target stream top item";
        const BELOW_LENGTH: &str =
            "ERR The entries_added specified in XSETID is smaller than the target stream length";
        const REUSES: &str = "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id";
        let (new, is_old) = (NewHead::parse(argv)?, db.command_limits().is_old);
        db.edit_stream(key, |stream| {
            let old = existing(stream.view())?;
            if !is_old && new.last < old.head().max_deleted {
                return Err(CommandError::Text(REUSES));
            }
            if old.last().is_some_and(|top| new.last < top.id()) {
                return Err(CommandError::Text(BELOW_TOP));
            }
            if new.added.is_some_and(|added| added < old.len() as u64) {
                return Err(CommandError::Text(BELOW_LENGTH));
            }
            let mut head = old.head();
            (head.last, head.added) = (new.last, new.added.unwrap_or(head.added));
            if new.max_deleted != StreamId::ZERO {
                head.max_deleted = new.max_deleted;
            }
            stream.set_head(head);
            stream.notify("xsetid");
            reply::ok(out);
            Ok(())
        })?
    }
}
