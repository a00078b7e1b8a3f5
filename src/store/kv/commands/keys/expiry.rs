//! EXPIRE, PERSIST, TTL and their variants: set, clear and read the expiry time of a key.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::command::{
    CommandError, CommandInfo, Group, KeyAccess, KeyPositions, READ_FAST, WRITE_FAST, command,
};
use crate::kv::encoding::meter::FIND;
use crate::kv::encoding::prefix::Prefix;
use crate::kv::encoding::*;
use crate::kv::reply;
use crate::kv::store::{Db, DbMut, Entry};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("expire", -3, WRITE_FAST, KeyPositions::ONE, |args, space| expire(TimeUnit::Seconds, "expire", args, space))
        .with_arguments("key seconds:int [NX|XX|GT|LT]").using(KeyAccess::RW_UPDATE)
        .docs(Group::Generic, "1.0.0", "Set a key's time to live in seconds"),
    command("expireat", -3, WRITE_FAST, KeyPositions::ONE, |args, space| expire(TimeUnit::UnixSeconds, "expireat", args, space))
        .with_arguments("key unix-time-seconds:time [NX|XX|GT|LT]").using(KeyAccess::RW_UPDATE)
        .docs(Group::Generic, "1.2.0", "Set the expiration for a key as a UNIX timestamp"),
    command("expiretime", 2, READ_FAST, KeyPositions::ONE, |args, space| ttl(TimeUnit::UnixSeconds, args, space))
        .with_arguments("key")
        .docs(Group::Generic, "7.0.0", "Get the expiration Unix timestamp for a key"),
    command("persist", 2, WRITE_FAST, KeyPositions::ONE, positional::<Persist>)
        .with_arguments("key").using(KeyAccess::RW_UPDATE)
        .docs(Group::Generic, "2.2.0", "Remove the expiration from a key"),
    command("pexpire", -3, WRITE_FAST, KeyPositions::ONE, |args, space| expire(TimeUnit::Millis, "pexpire", args, space))
        .with_arguments("key milliseconds:int [NX|XX|GT|LT]").using(KeyAccess::RW_UPDATE)
        .docs(Group::Generic, "2.6.0", "Set a key's time to live in milliseconds"),
    command("pexpireat", -3, WRITE_FAST, KeyPositions::ONE, |args, space| expire(TimeUnit::UnixMillis, "pexpireat", args, space))
        .with_arguments("key unix-time-milliseconds:time [NX|XX|GT|LT]").using(KeyAccess::RW_UPDATE)
        .docs(Group::Generic, "2.6.0", "Set the expiration for a key as a UNIX timestamp specified in milliseconds"),
    command("pexpiretime", 2, READ_FAST, KeyPositions::ONE, |args, space| ttl(TimeUnit::UnixMillis, args, space))
        .with_arguments("key")
        .docs(Group::Generic, "7.0.0", "Get the expiration Unix timestamp for a key in milliseconds"),
    command("pttl", 2, READ_FAST, KeyPositions::ONE, |args, space| ttl(TimeUnit::Millis, args, space))
        .with_arguments("key")
        .docs(Group::Generic, "2.6.0", "Get the time to live for a key in milliseconds"),
    command("ttl", 2, READ_FAST, KeyPositions::ONE, |args, space| ttl(TimeUnit::Seconds, args, space))
        .with_arguments("key")
        .docs(Group::Generic, "1.0.0", "Get the time to live for a key in seconds"),
];

#[rustfmt::skip]
pub(crate) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::write::<Expire>(), OperationSpec::write::<Persist>(), OperationSpec::read::<Ttl>()],
    #[cfg(test)]
    examples: &[
        "expire k 10 xx gt", "expireat k 10 nx", "expiretime k", "persist k", "pexpire k -10 lt",
        "pexpireat k 10", "pexpiretime k", "pttl k", "ttl k",
    ],
};

/// The options NX, XX, GT and LT of EXPIRE, as bit flags. They decide whether the key's current expiry time is
/// replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::kv) struct Condition(u8);

impl Condition {
    const NX: u8 = 1;
    const XX: u8 = 1 << 1;
    const GT: u8 = 1 << 2;
    const LT: u8 = 1 << 3;
    const NAMES: [(&str, u8); 4] = [("NX", Self::NX), ("XX", Self::XX), ("GT", Self::GT), ("LT", Self::LT)];

    /// Returns whether the options allow the expiry time `new` to replace `old`. An `old` of 0 means no expiry,
    /// which counts as later than any time.
    fn admits(self, old: u64, new: u64) -> bool {
        let has = |flag| self.0 & flag != 0;
        let has_old = old != 0;
        !(has(Self::NX) && has_old
            || has(Self::XX) && !has_old
            || has(Self::GT) && (!has_old || new <= old)
            || has(Self::LT) && has_old && new >= old)
    }
}

impl Parse<'_> for Condition {
    /// Parses all remaining arguments as options. Fails on an unknown option or a contradictory combination.
    fn parse(args: &mut Parser<'_>) -> Result<Self, CommandError> {
        let mut flags = 0;
        while let Some(flag) = args.one_of(&Self::NAMES) {
            flags |= flag;
        }
        if let Ok(unknown) = args.word() {
            return Err(CommandError::UnsupportedOption(unknown.to_vec()));
        }
        Self::from_byte(flags).ok_or(if flags & Self::NX != 0 {
            CommandError::Text("ERR NX and XX, GT or LT options at the same time are not compatible")
        } else {
            CommandError::Text("ERR GT and LT options at the same time are not compatible")
        })
    }
}

impl Byte for Condition {
    fn to_byte(self) -> u8 {
        self.0
    }

    fn from_byte(flags: u8) -> Option<Self> {
        let both = Self::GT | Self::LT;
        let is_contradiction = (flags & Self::NX != 0 && flags != Self::NX) || flags & both == both;
        (flags < Self::LT << 1 && !is_contradiction).then_some(Self(flags))
    }

    fn show(self, argv: Argv) -> Argv {
        argv.flags(self.0, &Self::NAMES)
    }
}

pub(in crate::kv) struct Expire;

impl Expire {
    /// Returns the key of an encoded command, if it is an EXPIRE.
    pub(in crate::kv) fn key_of(command: &[u8]) -> Option<&[u8]> {
        let arguments = Prefix::strip(command).1.strip_prefix(&[Self::OPCODE])?;
        whole::<Self>(arguments).ok().map(|(.., Key(key))| key)
    }
}

impl Operation for Expire {
    const OPCODE: u8 = 0x0a;
    const NAME: &'static str = "PEXPIRE";
    const IS_BOUNDED: bool = true;
    type Arguments<'a> = (Condition, TtlChange, Key<'a>);

    /// The cost includes a copy of the value, which is needed if a view, such as a reply being streamed, shares
    /// the value when its expiry time changes.
    fn cost<'a>(meter: &mut Meter<'a>, (_, _, Key(key)): Self::Arguments<'a>) -> u64 {
        meter.retiming(key)
    }

    /// Any other expiry time may delete the key at once. Blocked clients see only the states between log entries, and
    /// would miss what the same pipeline has pushed.
    fn may_join_later((_, ttl_change, _): Self::Arguments<'_>) -> bool {
        matches!(ttl_change, TtlChange::For(1..))
    }

    fn is_valid((_, ttl_change, _): Self::Arguments<'_>) -> bool {
        ttl_change.is_limited()
    }

    fn words((condition, ttl_change, key): Self::Arguments<'_>) -> Argv {
        let (name, number) = match ttl_change {
            TtlChange::Until(at) => ("PEXPIREAT", at),
            TtlChange::For(millis) => (Self::NAME, millis),
            TtlChange::Forever | TtlChange::Kept => (Self::NAME, 0),
        };
        (key, number, condition).words(Argv::of(name))
    }
}

impl Write for Expire {
    fn run(db: &mut DbMut<'_>, arguments: Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let (condition, ttl_change, Key(key)) = arguments;
        let (new, time) = (ttl_change.deadline(db, 0), db.time());
        let is_set = db.get(key).is_some_and(|old| condition.admits(time.end(old.deadline()), time.end(new)));
        if is_set {
            db.set_deadline(key, new);
        }
        reply::count(out, usize::from(is_set));
        Ok(())
    }

    fn footprint(
        meter: &Meter<'_>,
        (_, ttl_change, Key(key)): Self::Arguments<'_>,
        usual: Footprint,
    ) -> Footprint {
        usual.adding(meter.new_ttl(key, ttl_change)).copying(meter.flat_len(key))
    }
}

struct Persist;

impl Operation for Persist {
    const OPCODE: u8 = 0x0b;
    const NAME: &'static str = "PERSIST";
    const IS_BOUNDED: bool = true;
    type Arguments<'a> = Key<'a>;

    fn cost<'a>(meter: &mut Meter<'a>, Key(key): Key<'a>) -> u64 {
        meter.retiming(key)
    }
}

impl Write for Persist {
    fn run(db: &mut DbMut<'_>, Key(key): Key<'_>, out: &mut Vec<u8>) -> Replied {
        let is_expiring = db.get(key).is_some_and(|entry| entry.deadline() != 0);
        if is_expiring {
            db.set_deadline(key, 0);
        }
        reply::count(out, usize::from(is_expiring));
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, Key(key): Self::Arguments<'_>, usual: Footprint) -> Footprint {
        usual.copying(meter.flat_len(key))
    }
}

/// The operation that implements TTL, PTTL, EXPIRETIME and PEXPIRETIME, which differ only in the time unit of
/// the reply.
struct Ttl;

impl Operation for Ttl {
    const OPCODE: u8 = 0x88;
    const NAME: &'static str = "TTL";
    const IS_BOUNDED: bool = true;
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (TimeUnit, Key<'a>);

    fn cost<'a>(_: &mut Meter<'a>, _: Self::Arguments<'a>) -> u64 {
        FIND
    }

    fn words((unit, key): Self::Arguments<'_>) -> Argv {
        key.words(Argv::of(match unit {
            TimeUnit::Seconds => Self::NAME,
            TimeUnit::Millis => "PTTL",
            TimeUnit::UnixSeconds => "EXPIRETIME",
            TimeUnit::UnixMillis => "PEXPIRETIME",
        }))
    }
}

impl Read for Ttl {
    fn run(db: Db<'_>, (unit, Key(key)): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let time = match db.inspect(key).map(Entry::deadline) {
            None => -2,
            Some(0) => -1,
            Some(deadline) => {
                let millis =
                    if unit.is_relative() { db.remaining(deadline) } else { db.time().unix_end(deadline) };
                let time = if unit.is_seconds() { millis.saturating_add(500) / 1_000 } else { millis };
                i64::try_from(time).unwrap_or(i64::MAX)
            }
        };
        reply::integer(out, time);
        Ok(())
    }
}

/// Parses `EXPIRE key time [NX | XX | GT | LT]` and its variants. As in Redis, the options are validated before
/// the time.
fn expire(unit: TimeUnit, name: &'static str, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (key, Blob(time), condition) = Parser::new(args).take()?;
    Expire::encode((condition, unit.parse(time, name, true)?, key), space)
}

fn ttl(unit: TimeUnit, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    Ttl::encode((unit, Parser::new(args).take()?), space)
}
