//! MGET, MSET, MSETNX and MSETEX: commands that read or write several string keys at once.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::assign::{Flags, assign};
use super::long_reply::{ReturnsStrings, Strings};
use crate::command::{
    CommandError, CommandInfo, GROW, GROW_COUNTED, Group, KeyAccess, KeyPositions, READ_FAST, command,
};
use crate::kv::encoding::meter::{FIND, copying};
use crate::kv::encoding::*;
use crate::kv::limits::MAX_REPLY;
use crate::kv::reply;
use crate::kv::store::{Db, DbMut, Entry, Text};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("mget", -2, READ_FAST, KeyPositions::ALL, positional::<MGet>)
        .with_arguments("key...")
        .docs(Group::String, "1.0.0", "Get the values of all the given keys")
        .complexity("O(N) where N is the number of keys to retrieve."),
    command("mset", -3, GROW, KeyPositions::PAIRS, |args, space| MSet::encode(pairs("mset", args)?, space))
        .with_arguments("(key value)...").using(KeyAccess::OW_UPDATE)
        .docs(Group::String, "1.0.1", "Set multiple keys to multiple values")
        .complexity("O(N) where N is the number of keys to set."),
    command("msetex", -4, GROW_COUNTED, KeyPositions::COUNTED_PAIRS, msetex)
        .with_arguments("numkeys:int (key value)... [NX|XX] [EX seconds:int|PX milliseconds:int|\
            EXAT unix-time-seconds:time|PXAT unix-time-milliseconds:time|KEEPTTL]")
        .using(KeyAccess::OW_UPDATE)
        .docs(Group::String, "8.4.0", "Set multiple keys to multiple values with expiration")
        .complexity("O(N) where N is the number of keys to set."),
    command("msetnx", -3, GROW, KeyPositions::PAIRS, |args, space| MSetNx::encode(pairs("msetnx", args)?, space))
        .with_arguments("(key value)...").using(KeyAccess::OW_INSERT)
        .docs(Group::String, "1.0.1", "Set multiple keys to multiple values, only if none of the keys exist")
        .complexity("O(N) where N is the number of keys to set."),
];

pub(crate) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::returning_strings::<MGet>(),
        OperationSpec::growing::<MSet>(),
        OperationSpec::growing::<MSetNx>(),
        OperationSpec::growing::<MSetEx>(),
    ],
    #[cfg(test)]
    examples: &[
        "mget a b c",
        "mset a 1 b 2",
        "msetex 2 a 1 b 2 xx px 5",
        "msetex 1 a 1 keepttl",
        "msetnx a 1 b 2",
    ],
};

struct MGet;

impl Operation for MGet {
    const OPCODE: u8 = 0x85;
    const NAME: &'static str = "MGET";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = Keys<'a>;

    fn cost<'a>(meter: &mut Meter<'a>, keys: Keys<'a>) -> u64 {
        let returned = keys.fold(0, |sum, Key(key)| MAX_REPLY.min(sum + meter.len(key)));
        keys.len() as u64 * FIND + copying(returned)
    }

    fn work(_: Db<'_>, packed: &[u8]) -> u64 {
        whole::<Self>(packed).map_or(0, |keys| keys.len() as u64 * FIND)
    }
}

impl Read for MGet {
    /// Replies with the value of each key. As in Redis, a key of another type yields null instead of an error.
    fn run(db: Db<'_>, keys: Keys<'_>, out: &mut Vec<u8>) -> Replied {
        let command_limits = db.command_limits();
        let start = out.len();
        reply::array(out, keys.len());
        db.get_each(keys.map(|Key(key)| key), |entry| {
            let text = entry.and_then(|entry| entry.value().as_text());
            command_limits.check_reply(text.map_or(0, Text::len))?;
            reply::text_or_null(out, text);
            // Check the size after every value: naming one long value a thousand times could otherwise build a
            // reply of gigabytes.
            command_limits.check_reply(out.len() - start)
        })
    }

    fn footprint(meter: &Meter<'_>, keys: Self::Arguments<'_>) -> Footprint {
        Footprint::default()
            .replying(keys.len(), keys.fold(0, |sum, Key(key)| meter.len(key).saturating_add(sum)))
    }
}

impl ReturnsStrings for MGet {
    fn view(db: Db<'_>, keys: Keys<'_>) -> Strings {
        let mut all = keys.fold(Strings::default(), |all, Key(key)| all.and(db, key, |len| 0..len));
        reply::array(&mut all.head, keys.len());
        all
    }
}

struct MSet;

impl Operation for MSet {
    const OPCODE: u8 = 0x06;
    const NAME: &'static str = "MSET";
    const IS_BOUNDED: bool = true;
    type Arguments<'a> = Pairs<'a>;

    fn cost<'a>(meter: &mut Meter<'a>, pairs: Pairs<'a>) -> u64 {
        meter.storing(pairs)
    }
}

impl Write for MSet {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, pairs: Pairs<'_>, out: &mut Vec<u8>) -> Replied {
        db.as_read().prefetch(pairs.map(|(Key(key), _)| key));
        assign_all(db, pairs);
        reply::ok(out);
        Ok(())
    }

    fn footprint(_: &Meter<'_>, _: Self::Arguments<'_>, usual: Footprint) -> Footprint {
        usual.of_strings().copying(0)
    }
}

struct MSetNx;

impl Operation for MSetNx {
    const OPCODE: u8 = 0x13;
    const NAME: &'static str = "MSETNX";
    type Arguments<'a> = Pairs<'a>;

    fn cost<'a>(meter: &mut Meter<'a>, pairs: Pairs<'a>) -> u64 {
        meter.storing(pairs)
    }
}

impl Write for MSetNx {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, pairs: Pairs<'_>, out: &mut Vec<u8>) -> Replied {
        let are_new = pairs.into_iter().all(|(Key(key), _)| db.get(key).is_none());
        if are_new {
            assign_all(db, pairs);
        }
        reply::count(out, usize::from(are_new));
        Ok(())
    }

    fn footprint(_: &Meter<'_>, _: Self::Arguments<'_>, usual: Footprint) -> Footprint {
        usual.of_strings().copying(0)
    }
}

fn assign_all(db: &mut DbMut<'_>, pairs: Pairs<'_>) {
    for (Key(key), Blob(value)) in pairs {
        if planted!("mset-stops-half-way") && db.get(key).is_some() {
            break;
        }
        assign(db, key, value, TtlChange::Forever, 0);
    }
}

struct MSetEx;

impl Operation for MSetEx {
    const OPCODE: u8 = 0x0d;
    const NAME: &'static str = "MSETEX";
    type Arguments<'a> = (Flags, TtlChange, Pairs<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (_, _, pairs): Self::Arguments<'a>) -> u64 {
        meter.storing(pairs)
    }

    fn is_valid((flags, ..): Self::Arguments<'_>) -> bool {
        !flags.has(Flags::GET | Flags::KEEPTTL)
    }

    fn words((flags, ttl_change, pairs): Self::Arguments<'_>) -> Argv {
        (pairs.len() as u64, pairs, flags, ttl_change).words(Argv::of(Self::NAME))
    }
}

impl Write for MSetEx {
    /// Writes all the keys if the NX or XX condition holds for every key, and none of them otherwise.
    fn run(
        db: &mut DbMut<'_>,
        (flags, ttl_change, pairs): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        let is_refused = flags.has(Flags::NX | Flags::XX)
            && pairs.into_iter().any(|(Key(key), _)| db.get(key).is_some() == flags.has(Flags::NX));
        if !is_refused {
            for (Key(key), Blob(value)) in pairs {
                assign(db, key, value, ttl_change, db.get(key).map_or(0, Entry::deadline));
            }
        }
        reply::count(out, usize::from(!is_refused));
        Ok(())
    }

    fn prolongs(packed: &[u8]) -> bool {
        Flags::need_old_value(packed)
    }

    fn footprint(_: &Meter<'_>, _: Self::Arguments<'_>, usual: Footprint) -> Footprint {
        usual.of_strings().copying(0)
    }
}

/// Parses the arguments as alternating keys and values. An odd number of arguments is an arity error for the
/// command `name`.
fn pairs<'a>(name: &'static str, args: &'a [Bytes]) -> Result<Pairs<'a>, CommandError> {
    Parser::new(args).take().map_err(|_| CommandError::Arity(name))
}

/// Parses `MSETEX numkeys key value … [NX | XX] [EX seconds | PX … | EXAT … | PXAT … | KEEPTTL]`.
fn msetex(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let keys = args.take::<i64>().ok().filter(|keys| (1..=i32::MAX.into()).contains(keys));
    let keys = keys.ok_or(CommandError::Text("ERR invalid numkeys value"))?;
    let pairs = args.split_off(2 * keys as usize);
    let pairs = pairs.ok_or(CommandError::Text("ERR wrong number of key-value pairs"))?.take()?;
    let (mut flags, mut time) = (Flags::default(), TtlOption::default());
    while time.take(&mut args, TtlOption::KEEPTTL)? || flags.take_condition(&mut args) {}
    args.end()?;
    MSetEx::encode((flags, time.ttl_change("msetex")?.unwrap_or_default(), pairs), space)
}
