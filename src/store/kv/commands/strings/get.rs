//! GET, GETDEL and GETEX: commands that return a whole string.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::long_reply::{ReturnsStrings, Strings};
use crate::command::{CommandInfo, Group, KeyAccess, KeyPositions, READ_FAST, WRITE_FAST, command};
use crate::internal::Answer;
use crate::kv::encoding::meter::{FIND, STORE, copying};
use crate::kv::encoding::*;
use crate::kv::store::{Db, DbMut, Entry, Text};
use crate::kv::{Returns, reply};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("get", 2, READ_FAST, KeyPositions::ONE, positional::<Get>)
        .with_arguments("key")
        .docs(Group::String, "1.0.0", "Get the value of a key"),
    command("getdel", 2, WRITE_FAST, KeyPositions::ONE, positional::<GetDel>)
        .with_arguments("key").using(KeyAccess::RW_ACCESS_DELETE)
        .docs(Group::String, "6.2.0", "Get the value of a key and delete the key"),
    command("getex", -2, WRITE_FAST, KeyPositions::ONE, getex)
        .with_arguments("key [EX seconds:int|PX milliseconds:int|EXAT unix-time-seconds:time|\
            PXAT unix-time-milliseconds:time|PERSIST]")
        .docs(Group::String, "6.2.0", "Get the value of a key and optionally set its expiration"),
];

pub(crate) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::returning_strings::<Get>(),
        OperationSpec::write::<GetDel>(),
        OperationSpec::write::<GetEx>(),
    ],
    #[cfg(test)]
    examples: &["get k", "getdel k", "getex k", "getex k persist", "getex k exat 5"],
};

pub(crate) struct Get;

impl Operation for Get {
    const OPCODE: u8 = 0x81;
    const NAME: &'static str = "GET";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = Key<'a>;

    fn cost<'a>(meter: &mut Meter<'a>, Key(key): Key<'a>) -> u64 {
        FIND + copying(meter.len(key))
    }

    fn work(_: Db<'_>, _: &[u8]) -> u64 {
        FIND
    }
}

impl Read for Get {
    #[inline(always)]
    fn run(db: Db<'_>, Key(key): Key<'_>, out: &mut Vec<u8>) -> Replied {
        reply_with(db, db.text(key)?, out)
    }

    fn footprint(meter: &Meter<'_>, Key(key): Self::Arguments<'_>) -> Footprint {
        Footprint::default().replying(1, meter.len(key))
    }
}

impl ReturnsStrings for Get {
    fn view(db: Db<'_>, Key(key): Key<'_>) -> Strings {
        Strings::default().and(db, key, |len| 0..len)
    }
}

impl Get {
    /// Answers a GET. A short value is appended to `out`. A long value is not copied: the answer shares it with
    /// the store, or streams it in chunks if the string is paged and `in_chunks` allows that.
    pub(crate) fn answer(db: Db<'_>, key: Key<'_>, in_chunks: bool, out: &mut Vec<u8>) -> Answer {
        let entry = db.get(key.0);
        if let Some(shared) = entry.and_then(Entry::shared_reply) {
            return Answer::Shared(shared);
        }
        match entry.map(Entry::text).transpose() {
            Ok(Some(Text::Paged(_))) if in_chunks && !db.command_limits().is_old => {
                return Answer::Pieces(Box::new(Self::view(db, key)));
            }
            Ok(text) => reply::text_or_null(out, text),
            Err(error) => error.reply(out),
        }
        Answer::Appended
    }
}

/// Appends a whole string to the reply, or null if `text` is `None`. Only a paged string can be long enough to
/// exceed the reply limit, so only that case is checked.
#[inline(always)]
pub(super) fn reply_with(db: Db<'_>, text: Option<Text<'_>>, out: &mut Vec<u8>) -> Replied {
    if let Some(Text::Paged(pages)) = text {
        db.command_limits().check_reply(pages.len())?;
    }
    reply::text_or_null(out, text);
    Ok(())
}

struct GetDel;

impl Operation for GetDel {
    const OPCODE: u8 = 0x03;
    const NAME: &'static str = "GETDEL";
    type Arguments<'a> = Key<'a>;

    fn cost<'a>(meter: &mut Meter<'a>, Key(key): Key<'a>) -> u64 {
        STORE + copying(meter.len(key))
    }

    fn returns(_: &[u8]) -> Returns {
        Returns::Element
    }
}

impl Write for GetDel {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, Key(key): Key<'_>, out: &mut Vec<u8>) -> Replied {
        reply_with(db.as_read(), db.text(key)?, out)?;
        db.delete(key);
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, Key(key): Self::Arguments<'_>, usual: Footprint) -> Footprint {
        usual.replying(1, meter.len(key)).copying(0)
    }
}

/// GETEX with an expiry option. Without an option, the command is encoded as GET.
pub(in crate::kv) struct GetEx;

impl Operation for GetEx {
    const OPCODE: u8 = 0x09;
    const NAME: &'static str = "GETEX";
    type Arguments<'a> = (TtlChange, Key<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (_, Key(key)): Self::Arguments<'a>) -> u64 {
        STORE + copying(meter.len(key))
    }

    fn is_valid((ttl_change, _): Self::Arguments<'_>) -> bool {
        ttl_change != TtlChange::Kept
    }

    fn words((ttl_change, key): Self::Arguments<'_>) -> Argv {
        (key, ttl_change).words(Argv::of(Self::NAME)).flag(ttl_change == TtlChange::Forever, "PERSIST")
    }

    fn returns(_: &[u8]) -> Returns {
        Returns::Element
    }
}

impl Write for GetEx {
    fn run(db: &mut DbMut<'_>, (ttl_change, Key(key)): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let entry = db.get(key);
        reply_with(db.as_read(), entry.map(Entry::text).transpose()?, out)?;
        if entry.is_some_and(|entry| entry.deadline() != 0 || ttl_change.is_limited()) {
            db.set_deadline(key, ttl_change.deadline(db, 0));
        }
        Ok(())
    }

    fn footprint(
        meter: &Meter<'_>,
        (ttl_change, Key(key)): Self::Arguments<'_>,
        usual: Footprint,
    ) -> Footprint {
        usual.adding(meter.new_ttl(key, ttl_change)).replying(1, meter.len(key)).copying(meter.flat_len(key))
    }
}

/// Parses `GETEX key [EX seconds | PX … | EXAT … | PXAT … | PERSIST]`. Without an option, the command is
/// encoded as the read GET.
fn getex(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (mut args, mut time) = (Parser::new(args), TtlOption::default());
    let key = args.take()?;
    while time.take(&mut args, TtlOption::PERSIST)? {}
    args.end()?;
    match time.ttl_change("getex")? {
        Some(ttl_change) => GetEx::encode((ttl_change, key), space),
        None => Get::encode(key, space),
    }
}
