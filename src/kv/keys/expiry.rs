//! EXPIRE, PERSIST, TTL and related commands, and GETEX: the deadline of a key.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::command::CommandError;
use crate::command::KeyUse;
use crate::command::{CommandInfo, Group, KeyPositions, READ_FAST, WRITE_FAST, command};
use crate::kv::encoding::lifetime::{Lifetime, LifetimeOption, Unit};
use crate::kv::encoding::meter::{FIND, Meter, STORE, bytes};
use crate::kv::encoding::operation::{Operation, Read, Row, Write};
use crate::kv::encoding::packing::{Packer, Unpacker};
use crate::kv::encoding::parser::{Call, Parsed, key, read_key, write_key};
use crate::kv::encoding::words::Words;
use crate::kv::reply;
use crate::kv::store::KvStore;
use crate::kv::store::events::Classes;
use crate::kv::store::record::Meta;
use crate::kv::strings::ranges::Get;
use crate::replica::Context;

#[rustfmt::skip]
pub(in crate::kv) const COMMANDS: &[CommandInfo] = &[
    command("expire", -3, WRITE_FAST, KeyPositions::ONE, |args, space| expire(Unit::Seconds, "expire", args, space))
        .using(KeyUse::Blind)
        .docs(Group::Generic, "1.0.0", "Set a key's time to live in seconds"),
    command("expireat", -3, WRITE_FAST, KeyPositions::ONE, |args, space| expire(Unit::UnixSeconds, "expireat", args, space))
        .using(KeyUse::Blind)
        .docs(Group::Generic, "1.2.0", "Set the expiration for a key as a UNIX timestamp"),
    command("expiretime", 2, READ_FAST, KeyPositions::ONE, |args, space| ttl(Tells { millis: false, absolute: true }, args, space))
        .docs(Group::Generic, "7.0.0", "Get the expiration Unix timestamp for a key"),
    command("getex", -2, WRITE_FAST, KeyPositions::ONE, getex)
        .docs(Group::String, "6.2.0", "Get the value of a key and optionally set its expiration"),
    command("persist", 2, WRITE_FAST, KeyPositions::ONE, |args, space| write_key(Persist::OPCODE, args, space))
        .using(KeyUse::Blind)
        .docs(Group::Generic, "2.2.0", "Remove the expiration from a key"),
    command("pexpire", -3, WRITE_FAST, KeyPositions::ONE, |args, space| expire(Unit::Millis, "pexpire", args, space))
        .using(KeyUse::Blind)
        .docs(Group::Generic, "2.6.0", "Set a key's time to live in milliseconds"),
    command("pexpireat", -3, WRITE_FAST, KeyPositions::ONE, |args, space| expire(Unit::UnixMillis, "pexpireat", args, space))
        .using(KeyUse::Blind)
        .docs(Group::Generic, "2.6.0", "Set the expiration for a key as a UNIX timestamp specified in milliseconds"),
    command("pexpiretime", 2, READ_FAST, KeyPositions::ONE, |args, space| ttl(Tells { millis: true, absolute: true }, args, space))
        .docs(Group::Generic, "7.0.0", "Get the expiration Unix timestamp for a key in milliseconds"),
    command("pttl", 2, READ_FAST, KeyPositions::ONE, |args, space| ttl(Tells { millis: true, absolute: false }, args, space))
        .docs(Group::Generic, "2.6.0", "Get the time to live for a key in milliseconds"),
    command("ttl", 2, READ_FAST, KeyPositions::ONE, |args, space| ttl(Tells { millis: false, absolute: false }, args, space))
        .docs(Group::Generic, "1.0.0", "Get the time to live for a key in seconds"),
];

pub(in crate::kv) const OPERATIONS: &[Row] =
    &[Row::write::<GetEx>(), Row::write::<Expire>(), Row::write::<Persist>(), Row::read::<Ttl>()];

/// The options of EXPIRE: which deadlines it replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Replaces(u8);

impl Replaces {
    const NX: u8 = 1;
    const XX: u8 = 1 << 1;
    const GT: u8 = 1 << 2;
    const LT: u8 = 1 << 3;

    fn parse(options: &[Bytes]) -> Result<Self, CommandError> {
        let mut flags = 0;
        for option in options {
            let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
            flags |= match () {
                () if is("nx") => Self::NX,
                () if is("xx") => Self::XX,
                () if is("gt") => Self::GT,
                () if is("lt") => Self::LT,
                () => return Err(CommandError::UnsupportedOption(option.to_vec())),
            };
        }
        Self::from_byte(flags).ok_or(if flags & Self::NX != 0 {
            CommandError::Text("ERR NX and XX, GT or LT options at the same time are not compatible")
        } else {
            CommandError::Text("ERR GT and LT options at the same time are not compatible")
        })
    }

    fn from_byte(flags: u8) -> Option<Self> {
        let all = Self::NX | Self::XX | Self::GT | Self::LT;
        let is_contradiction = (flags & Self::NX != 0 && flags != Self::NX)
            || flags & (Self::GT | Self::LT) == Self::GT | Self::LT
            || flags & !all != 0;
        (!is_contradiction).then_some(Self(flags))
    }

    /// Its options' names.
    fn names(self) -> impl Iterator<Item = &'static [u8]> {
        let all = [(Self::NX, &b"NX"[..]), (Self::XX, b"XX"), (Self::GT, b"GT"), (Self::LT, b"LT")];
        all.into_iter().filter(move |(flag, _)| self.0 & flag != 0).map(|(_, name)| name)
    }

    /// Whether a deadline may take the place of another one; 0 is none, and later than any.
    fn admits(self, old: u64, new: u64) -> bool {
        let has = |flag| self.0 & flag != 0;
        let has_old = old != 0;
        !(has(Self::NX) && has_old
            || has(Self::XX) && !has_old
            || has(Self::GT) && (!has_old || new <= old)
            || has(Self::LT) && has_old && new >= old)
    }
}

/// What TTL and its kin tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Tells {
    /// In milliseconds, or in seconds.
    millis: bool,
    /// When it dies, or for how long it still lives.
    absolute: bool,
}

impl Tells {
    /// The command's name.
    const fn name(self) -> &'static str {
        match (self.millis, self.absolute) {
            (false, false) => "TTL",
            (true, false) => "PTTL",
            (false, true) => "EXPIRETIME",
            (true, true) => "PEXPIRETIME",
        }
    }

    const fn byte(self) -> u8 {
        self.millis as u8 | (self.absolute as u8) << 1
    }

    fn from_byte(byte: u8) -> Option<Self> {
        (byte < 4).then_some(Self { millis: byte & 1 != 0, absolute: byte & 2 != 0 })
    }
}

struct Expire;

impl Operation for Expire {
    const OPCODE: u8 = 0x0a;
    type Arguments<'a> = (Replaces, Lifetime, &'a [u8]);

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Self::Arguments<'a>> {
        let replaces = Replaces::from_byte(from.byte()?)?;
        let lifetime =
            Lifetime::unpack(from).filter(|of| matches!(of, Lifetime::For(_) | Lifetime::Until(_)))?;
        Some((replaces, lifetime, from.key()?))
    }

    fn words((replaces, lifetime, key): Self::Arguments<'_>) -> Words {
        let (name, number) = match lifetime {
            Lifetime::Until(at) => ("PEXPIREAT", at),
            Lifetime::For(millis) => ("PEXPIRE", millis),
            Lifetime::Forever | Lifetime::Kept => ("PEXPIRE", 0),
        };
        replaces.names().fold(Words::of(name).and(key).signed(number), Words::and)
    }

    /// A value that a view of the state shares is copied when its deadline changes.
    fn cost<'a>(meter: &mut Meter<'a>, (_, _, key): Self::Arguments<'a>) -> u64 {
        STORE + bytes(meter.len(key))
    }
}

impl Write for Expire {
    fn run(
        store: &mut KvStore,
        at: Context,
        (replaces, lifetime, key): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) {
        let Some(old) = store.record(key).map(|record| record.meta().deadline) else {
            return reply::count(out, 0);
        };
        let new = lifetime.deadline(store, Some(old));
        if !replaces.admits(store.time.end(old), store.time.end(new)) {
            return reply::count(out, 0);
        }
        set_deadline(store, at, new, key);
        reply::count(out, 1);
    }
}

struct Persist;

impl Operation for Persist {
    const OPCODE: u8 = 0x0b;
    const KEY_AT: Option<usize> = Some(0);
    type Arguments<'a> = &'a [u8];

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<&'a [u8]> {
        from.key()
    }

    fn words(key: &[u8]) -> Words {
        Words::of("PERSIST").and(key)
    }

    fn cost<'a>(meter: &mut Meter<'a>, key: &'a [u8]) -> u64 {
        STORE + bytes(meter.len(key))
    }
}

impl Write for Persist {
    fn run(store: &mut KvStore, at: Context, key: &[u8], out: &mut Vec<u8>) {
        let is_mortal = store.record(key).is_some_and(|record| record.meta().deadline != 0);
        if is_mortal {
            set_deadline(store, at, 0, key);
        }
        reply::count(out, usize::from(is_mortal));
    }
}

/// GETEX with an option. Without one it is GET.
struct GetEx;

impl Operation for GetEx {
    const OPCODE: u8 = 0x09;
    type Arguments<'a> = (Lifetime, &'a [u8]);

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Self::Arguments<'a>> {
        let lifetime = Lifetime::unpack(from).filter(|of| *of != Lifetime::Kept)?;
        Some((lifetime, from.key()?))
    }

    fn words((lifetime, key): Self::Arguments<'_>) -> Words {
        lifetime.words(Words::of("GETEX").and(key)).flag(lifetime == Lifetime::Forever, b"PERSIST")
    }

    fn cost<'a>(meter: &mut Meter<'a>, (_, key): Self::Arguments<'a>) -> u64 {
        STORE + bytes(meter.len(key))
    }
}

impl Write for GetEx {
    fn run(store: &mut KvStore, at: Context, (lifetime, key): Self::Arguments<'_>, out: &mut Vec<u8>) {
        let Some(record) = store.record(key) else { return reply::null(out) };
        reply::bulk(out, record.value());
        let (old, new) = (record.meta().deadline, lifetime.deadline(store, None));
        if old != 0 || new != 0 {
            set_deadline(store, at, new, key);
        }
    }
}

/// A deadline that has come already takes the key out, as in Redis.
fn set_deadline(store: &mut KvStore, at: Context, deadline: u64, key: &[u8]) {
    if deadline != 0 && store.time.is_over(deadline) {
        store.delete(key);
    } else {
        store.touch(Meta { version: at.index, deadline }, key);
        store.events.notify(Classes::GENERIC, if deadline == 0 { "persist" } else { "expire" }, key);
    }
}

struct Ttl;

impl Operation for Ttl {
    const OPCODE: u8 = 0x88;
    const KEY_AT: Option<usize> = Some(1);
    type Arguments<'a> = (Tells, &'a [u8]);

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Self::Arguments<'a>> {
        Some((Tells::from_byte(from.byte()?)?, from.key()?))
    }

    fn words((tells, key): Self::Arguments<'_>) -> Words {
        Words::of(tells.name()).and(key)
    }

    fn cost<'a>(_: &mut Meter<'a>, _: Self::Arguments<'a>) -> u64 {
        FIND
    }

    fn may_join(_: Self::Arguments<'_>) -> bool {
        true
    }
}

impl Read for Ttl {
    fn run(store: &KvStore, at: Context, (tells, key): Self::Arguments<'_>, out: &mut Vec<u8>) {
        let Some(deadline) = store.look_up(key).map(|record| record.meta().deadline) else {
            return reply::integer(out, -2);
        };
        if deadline == 0 {
            return reply::integer(out, -1);
        }
        let millis = if tells.absolute {
            store.time.unix_end(deadline)
        } else {
            store.time.end(deadline).saturating_sub(at.now_ms)
        };
        let told = if tells.millis { millis } else { millis.saturating_add(500) / 1_000 };
        reply::integer(out, i64::try_from(told).unwrap_or(i64::MAX));
    }
}

fn expire(unit: Unit, name: &'static str, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let replaces = Replaces::parse(args.get(3..).unwrap_or_default())?;
    let text = args.get(2).ok_or(CommandError::Syntax)?;
    let lifetime = unit.parse(text, name, true)?;
    let key = key(args, 1)?;
    let to = Packer::new(space, Expire::OPCODE, 1 + Lifetime::ROOM + Packer::room(key)).byte(replaces.0);
    Ok(Call::Write(lifetime.pack(to).bytes(key).finish()))
}

fn ttl(tells: Tells, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let key = key(args, 1)?;
    let to = Packer::new(space, Ttl::OPCODE, 1 + Packer::room(key)).byte(tells.byte());
    Ok(Call::Read(to.bytes(key).finish()))
}

/// Without an option it changes nothing, and is a read.
fn getex(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut option = LifetimeOption::default();
    let mut at = 2;
    while let Some(name) = args.get(at) {
        if name.eq_ignore_ascii_case(b"keepttl") {
            return Err(CommandError::Syntax);
        }
        at += option.take(name, args.get(at + 1)).ok_or(CommandError::Syntax)?;
    }
    let lifetime = option.lifetime("getex")?;
    let key = key(args, 1)?;
    if !option.is_given() {
        return read_key(Get::OPCODE, args, space);
    }
    debug_assert!(lifetime != Lifetime::Forever || option.persists());
    let to = lifetime.pack(Packer::new(space, GetEx::OPCODE, Lifetime::ROOM + Packer::room(key)));
    Ok(Call::Write(to.bytes(key).finish()))
}
