//! SET with its options, SETNX, GETSET, SETEX, PSETEX, DELEX and MSETEX.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::command::CommandError;
use crate::command::KeyUse;
use crate::command::{CommandInfo, GROW, GROW_COUNTED, GROW_FAST, Group, KeyPositions, WRITE_FAST, command};
use crate::kv::encoding::lifetime::{Lifetime, LifetimeOption, Unit};
use crate::kv::encoding::meter::{Meter, STORE, bytes, seen};
use crate::kv::encoding::operation::{Operation, Row, Write, metered};
use crate::kv::encoding::packing::{Fields, Packer, Unpacker};
use crate::kv::encoding::parser::{Call, Parsed, bounded_value, key, room_of_pairs, value, write_pair};
use crate::kv::encoding::words::Words;
use crate::kv::number::parse_i64;
use crate::kv::reply;
use crate::kv::store::KvStore;
use crate::kv::store::record::Meta;
use crate::replica::Context;

#[rustfmt::skip]
pub(in crate::kv) const COMMANDS: &[CommandInfo] = &[
    command("delex", -2, WRITE_FAST, KeyPositions::ONE, delex)
        .using(KeyUse::BlindWithoutOptions(2))
        .docs(Group::String, "8.4.0", "Conditionally removes the specified key based on value comparison"),
    command("getset", 3, GROW_FAST, KeyPositions::ONE, getset)
        .docs(Group::String, "1.0.0", "Set the string value of a key and return its old value"),
    command("msetex", -4, GROW_COUNTED, KeyPositions::COUNTED_PAIRS, msetex)
        .using(KeyUse::Blind)
        .docs(Group::String, "8.4.0", "Set multiple keys to multiple values with expiration")
        .complexity("O(N) where N is the number of keys to set."),
    command("psetex", 4, GROW, KeyPositions::ONE, psetex)
        .using(KeyUse::Blind)
        .docs(Group::String, "2.6.0", "Set the value and expiration in milliseconds of a key"),
    command("set", -3, GROW, KeyPositions::ONE, set)
        .using(KeyUse::BlindWithoutOptions(3))
        .docs(Group::String, "1.0.0", "Set the string value of a key"),
    command("setex", 4, GROW, KeyPositions::ONE, setex)
        .using(KeyUse::Blind)
        .docs(Group::String, "2.0.0", "Set the value and expiration of a key"),
    command("setnx", 3, GROW_FAST, KeyPositions::ONE, |args, space| write_pair(SetNx::OPCODE, args, space))
        .using(KeyUse::Blind)
        .docs(Group::String, "1.0.0", "Set the value of a key, only if the key does not exist"),
];

pub(in crate::kv) const OPERATIONS: &[Row] = &[
    Row::growing::<Plain>(),
    Row::growing::<With>(),
    Row::growing::<SetNx>(),
    Row::write::<DelEx>(),
    Row::growing::<MSetEx>(),
];

/// The options of SET that are flags.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Flags(u8);

impl Flags {
    /// Only a key that does not exist.
    const NX: Self = Self(1);
    /// Only a key that exists.
    const XX: Self = Self(1 << 1);
    /// Answer the old value.
    const GET: Self = Self(1 << 2);
    const ALL: u8 = (1 << 3) - 1;

    /// Whether all of `other` are set.
    const fn has(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// Both together.
    const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    fn from_byte(byte: u8) -> Option<Self> {
        let flags = Self(byte);
        (byte & !Self::ALL == 0 && !flags.has(Self::NX.with(Self::XX))).then_some(flags)
    }

    /// Whether a command whose flags begin its arguments asks for the old value in any way.
    fn ask(arguments: &[u8]) -> bool {
        arguments.first().is_none_or(|flags| flags & (Self::XX.0 | Self::GET.0) != 0)
    }

    fn words(self, words: Words) -> Words {
        let words = words.flag(self.has(Self::NX), b"NX").flag(self.has(Self::XX), b"XX");
        words.flag(self.has(Self::GET), b"GET")
    }
}

/// What must be true of a key's value: Redis 8.4's compare-and-set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Compare<'a> {
    /// Nothing.
    Any,
    /// It is this. A key that is not there has no value.
    Equal(&'a [u8]),
    /// It is not this.
    Unequal(&'a [u8]),
}

impl<'a> Compare<'a> {
    /// Takes the option `name` with its value; `None` if it is no such option, or the second.
    fn take(&mut self, name: &[u8], next: Option<&'a Bytes>) -> Option<Result<(), CommandError>> {
        let is = |option: &str| name.eq_ignore_ascii_case(option.as_bytes());
        if *self != Self::Any || !(is("ifeq") || is("ifne")) {
            return None;
        }
        Some(bounded_value(next?).map(|text| {
            *self = if is("ifeq") { Self::Equal(text) } else { Self::Unequal(text) };
        }))
    }

    fn holds_of(self, value: Option<&[u8]>) -> bool {
        match self {
            Self::Any => true,
            Self::Equal(text) => value == Some(text),
            Self::Unequal(text) => value != Some(text),
        }
    }

    fn room(self) -> usize {
        match self {
            Self::Any => 1,
            Self::Equal(text) | Self::Unequal(text) => 1 + Packer::room(text),
        }
    }

    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        match self {
            Self::Any => to.byte(0),
            Self::Equal(text) => to.byte(1).bytes(text),
            Self::Unequal(text) => to.byte(2).bytes(text),
        }
    }

    fn unpack(from: &mut Unpacker<'a>) -> Option<Self> {
        Some(match from.byte()? {
            0 => Self::Any,
            1 => Self::Equal(from.value()?),
            2 => Self::Unequal(from.value()?),
            _ => return None,
        })
    }

    fn words(self, words: Words) -> Words {
        match self {
            Self::Any => words,
            Self::Equal(text) => words.and(b"IFEQ").and(text),
            Self::Unequal(text) => words.and(b"IFNE").and(text),
        }
    }
}

/// The arguments of SET.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Set<'a> {
    flags: Flags,
    compare: Compare<'a>,
    lifetime: Lifetime,
    key: &'a [u8],
    value: &'a [u8],
}

impl<'a> Set<'a> {
    /// The shorter form wherever it will do.
    fn pack(self, space: &mut BytesMut) -> Call {
        let Set { flags, compare, lifetime, key, value } = self;
        let room = Packer::room(key) + Packer::room(value);
        let short = match (compare, lifetime) {
            (Compare::Any, Lifetime::Forever) => Some(flags.0),
            (Compare::Any, Lifetime::Kept) => Some(flags.0 | Lifetime::KEPT_FLAG),
            _ => None,
        };
        let to = match short {
            Some(flags) => Packer::new(space, Plain::OPCODE, 1 + room).byte(flags),
            None => {
                let room = 1 + compare.room() + Lifetime::ROOM + room;
                let to = Packer::new(space, With::OPCODE, room).byte(flags.0);
                lifetime.pack(compare.pack(to))
            }
        };
        Call::Write(to.bytes(key).bytes(value).finish())
    }

    fn run(self, store: &mut KvStore, at: Context, out: &mut Vec<u8>) {
        let Set { flags, compare, lifetime, key, value } = self;
        // What asks nothing of the old value does not look for it.
        let is_blind = flags == Flags::default() && compare == Compare::Any && lifetime != Lifetime::Kept;
        let old = if is_blind { None } else { store.record(key) };
        let is_refused = match old {
            Some(old) => flags.has(Flags::NX) || !compare.holds_of(Some(old.value())),
            None => flags.has(Flags::XX) || !compare.holds_of(None),
        };
        match old {
            Some(old) if flags.has(Flags::GET) => reply::bulk(out, old.value()),
            None if flags.has(Flags::GET) => reply::null(out),
            _ if is_refused => reply::null(out),
            _ => reply::ok(out),
        }
        if is_refused && !(flags.has(Flags::NX.with(Flags::GET)) && planted!("set-nx-get-overwrites")) {
            return;
        }
        let deadline = lifetime.deadline(store, old.map(|old| old.meta().deadline));
        store.set(Meta { version: at.index, deadline }, key, value, lifetime.is_limited());
    }

    fn words(self) -> Words {
        let words = self.flags.words(Words::of("SET").and(self.key).and(self.value));
        self.lifetime.words(self.compare.words(words))
    }

    fn cost(self, meter: &mut Meter<'a>) -> u64 {
        let told = if self.flags.has(Flags::GET) { meter.len(self.key) } else { 0 };
        meter.made(self.key, self.value.len());
        STORE + bytes(self.value.len()) + bytes(told)
    }

    fn may_join(self) -> bool {
        !self.flags.has(Flags::GET) && self.compare == Compare::Any
    }
}

/// SET without a condition on the value, whose lifetime is one of its flags.
struct Plain;

impl Operation for Plain {
    const OPCODE: u8 = 0x01;
    const KEY_AT: Option<usize> = Some(1);
    type Arguments<'a> = Set<'a>;

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Set<'a>> {
        let byte = from.byte()?;
        let flags = Flags::from_byte(byte & !Lifetime::KEPT_FLAG)?;
        let lifetime = if byte & Lifetime::KEPT_FLAG == 0 { Lifetime::Forever } else { Lifetime::Kept };
        Some(Set { flags, compare: Compare::Any, lifetime, key: from.key()?, value: from.value()? })
    }

    fn words(set: Set<'_>) -> Words {
        set.words()
    }

    fn cost<'a>(meter: &mut Meter<'a>, set: Set<'a>) -> u64 {
        set.cost(meter)
    }

    fn may_join(set: Set<'_>) -> bool {
        set.may_join()
    }

    /// Most writes are this one, and it is judged by its length.
    fn work(store: &KvStore, arguments: &[u8]) -> u64 {
        work_of::<Self>(store, arguments)
    }
}

fn work_of<T: Operation>(store: &KvStore, arguments: &[u8]) -> u64 {
    let tells_nothing = arguments.first().is_some_and(|flags| flags & Flags::GET.0 == 0);
    if tells_nothing { STORE + bytes(arguments.len()) } else { metered::<T>(store, arguments) }
}

impl Write for Plain {
    fn run(store: &mut KvStore, at: Context, set: Set<'_>, out: &mut Vec<u8>) {
        set.run(store, at, out);
    }

    fn prolongs(arguments: &[u8]) -> bool {
        Flags::ask(arguments)
    }
}

/// SET with any options.
struct With;

impl Operation for With {
    const OPCODE: u8 = 0x08;
    type Arguments<'a> = Set<'a>;

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Set<'a>> {
        let flags = Flags::from_byte(from.byte()?)?;
        let (compare, lifetime) = (Compare::unpack(from)?, Lifetime::unpack(from)?);
        Some(Set { flags, compare, lifetime, key: from.key()?, value: from.value()? })
    }

    fn words(set: Set<'_>) -> Words {
        set.words()
    }

    fn cost<'a>(meter: &mut Meter<'a>, set: Set<'a>) -> u64 {
        set.cost(meter)
    }

    fn may_join(set: Set<'_>) -> bool {
        set.may_join()
    }

    fn work(store: &KvStore, arguments: &[u8]) -> u64 {
        work_of::<Self>(store, arguments)
    }
}

impl Write for With {
    fn run(store: &mut KvStore, at: Context, set: Set<'_>, out: &mut Vec<u8>) {
        set.run(store, at, out);
    }

    /// The second byte says whether the value is compared.
    fn prolongs(arguments: &[u8]) -> bool {
        Flags::ask(arguments) || arguments.get(1) != Some(&0)
    }
}

struct SetNx;

impl Operation for SetNx {
    const OPCODE: u8 = 0x02;
    const KEY_AT: Option<usize> = Some(0);
    type Arguments<'a> = (&'a [u8], &'a [u8]);

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Self::Arguments<'a>> {
        from.key().zip(from.value())
    }

    fn words((key, value): Self::Arguments<'_>) -> Words {
        Words::of("SETNX").and(key).and(value)
    }

    fn cost<'a>(meter: &mut Meter<'a>, (key, value): Self::Arguments<'a>) -> u64 {
        meter.made(key, value.len());
        STORE + bytes(value.len())
    }

    fn may_join(_: Self::Arguments<'_>) -> bool {
        true
    }
}

impl Write for SetNx {
    fn run(store: &mut KvStore, at: Context, (key, value): Self::Arguments<'_>, out: &mut Vec<u8>) {
        let is_new = store.record(key).is_none();
        if is_new {
            store.set(Meta { version: at.index, deadline: 0 }, key, value, false);
        }
        reply::count(out, usize::from(is_new));
    }

    fn prolongs(_: &[u8]) -> bool {
        false
    }
}

struct DelEx;

impl Operation for DelEx {
    const OPCODE: u8 = 0x0c;
    type Arguments<'a> = (Compare<'a>, &'a [u8]);

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Self::Arguments<'a>> {
        Some((Compare::unpack(from)?, from.key()?))
    }

    fn words((compare, key): Self::Arguments<'_>) -> Words {
        compare.words(Words::of("DELEX").and(key))
    }

    fn cost<'a>(meter: &mut Meter<'a>, (_, key): Self::Arguments<'a>) -> u64 {
        STORE + seen(meter.len(key))
    }
}

impl Write for DelEx {
    fn run(store: &mut KvStore, _: Context, (compare, key): Self::Arguments<'_>, out: &mut Vec<u8>) {
        let is_due = store.record(key).is_some_and(|record| compare.holds_of(Some(record.value())));
        if is_due {
            store.delete(key);
        }
        reply::count(out, usize::from(is_due));
    }

    fn prolongs(_: &[u8]) -> bool {
        false
    }
}

struct MSetEx;

impl Operation for MSetEx {
    const OPCODE: u8 = 0x0d;
    type Arguments<'a> = (Flags, Lifetime, Fields<'a>);

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Self::Arguments<'a>> {
        let flags = Flags::from_byte(from.byte()?).filter(|flags| !flags.has(Flags::GET))?;
        Some((flags, Lifetime::unpack(from)?, from.pairs()?))
    }

    fn words((flags, lifetime, pairs): Self::Arguments<'_>) -> Words {
        let words = Words::of("MSETEX").unsigned(pairs.len() as u64 / 2).all(pairs);
        lifetime.words(flags.words(words))
    }

    fn cost<'a>(meter: &mut Meter<'a>, (_, _, pairs): Self::Arguments<'a>) -> u64 {
        meter.stored(pairs)
    }
}

impl Write for MSetEx {
    /// All or nothing.
    fn run(
        store: &mut KvStore,
        at: Context,
        (flags, lifetime, mut pairs): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) {
        let mut keys = pairs.step_by(2);
        let is_refused = flags.has(Flags::NX) && keys.clone().any(|key| store.record(key).is_some())
            || flags.has(Flags::XX) && keys.any(|key| store.record(key).is_none());
        if is_refused {
            return reply::count(out, 0);
        }
        while let (Some(key), Some(value)) = (pairs.next(), pairs.next()) {
            let old = store.record(key).map(|old| old.meta().deadline);
            store.set(
                Meta { version: at.index, deadline: lifetime.deadline(store, old) },
                key,
                value,
                lifetime.is_limited(),
            );
        }
        reply::count(out, 1);
    }

    fn prolongs(arguments: &[u8]) -> bool {
        Flags::ask(arguments)
    }
}

fn set(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (mut flags, mut time, mut compare) = (Flags::default(), LifetimeOption::default(), Compare::Any);
    let mut at = 3;
    while let Some(option) = args.get(at) {
        let (next, is) = (args.get(at + 1), |name: &str| option.eq_ignore_ascii_case(name.as_bytes()));
        let condition = |other: Flags| !flags.has(other) && compare == Compare::Any;
        at += if is("nx") && condition(Flags::XX) {
            flags = flags.with(Flags::NX);
            1
        } else if is("xx") && condition(Flags::NX) {
            flags = flags.with(Flags::XX);
            1
        } else if is("get") {
            flags = flags.with(Flags::GET);
            1
        } else if is("persist") {
            return Err(CommandError::Syntax);
        } else if let Some(words) = time.take(option, next) {
            words
        } else if !flags.has(Flags::NX)
            && !flags.has(Flags::XX)
            && let Some(taken) = compare.take(option, next)
        {
            taken?;
            2
        } else {
            return Err(CommandError::Syntax);
        };
    }
    let lifetime = time.lifetime("set")?;
    Ok(Set { flags, compare, lifetime, key: key(args, 1)?, value: value(args, 2)? }.pack(space))
}

fn getset(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (key, value) = (key(args, 1)?, value(args, 2)?);
    let set = Set { flags: Flags::GET, compare: Compare::Any, lifetime: Lifetime::Forever, key, value };
    Ok(set.pack(space))
}

fn set_for(unit: Unit, name: &'static str, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let lifetime = unit.parse(args.get(2).ok_or(CommandError::Syntax)?, name, false)?;
    let (key, value) = (key(args, 1)?, value(args, 3)?);
    Ok(Set { flags: Flags::default(), compare: Compare::Any, lifetime, key, value }.pack(space))
}

fn setex(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    set_for(Unit::Seconds, "setex", args, space)
}

fn psetex(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    set_for(Unit::Millis, "psetex", args, space)
}

fn delex(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut compare = Compare::Any;
    match args.get(2..).unwrap_or_default() {
        [] => {}
        [option, text] => compare.take(option, Some(text)).ok_or(CommandError::Syntax)??,
        _ => return Err(CommandError::Arity("delex")),
    }
    let key = key(args, 1)?;
    let to = compare.pack(Packer::new(space, DelEx::OPCODE, compare.room() + Packer::room(key)));
    Ok(Call::Write(to.bytes(key).finish()))
}

/// `MSETEX numkeys key value … [NX | XX] [EX seconds | PX … | EXAT … | PXAT … | KEEPTTL]`
fn msetex(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let keys = args.get(1).and_then(|text| parse_i64(text)).filter(|n| (1..=i64::from(i32::MAX)).contains(n));
    let keys =
        keys.and_then(|n| usize::try_from(n).ok()).ok_or(CommandError::Text("ERR invalid numkeys value"))?;
    let end = keys.checked_mul(2).and_then(|words| words.checked_add(2));
    let Some((pairs, options)) = end.and_then(|end| Some((args.get(2..end)?, args.get(end..)?))) else {
        return Err(CommandError::Text("ERR wrong number of key-value pairs"));
    };
    let (mut flags, mut time) = (Flags::default(), LifetimeOption::default());
    let mut at = 0;
    while let Some(option) = options.get(at) {
        let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
        at += match time.take(option, options.get(at + 1)) {
            Some(words) if !time.persists() => words,
            None if is("nx") && !flags.has(Flags::XX) => {
                flags = flags.with(Flags::NX);
                1
            }
            None if is("xx") && !flags.has(Flags::NX) => {
                flags = flags.with(Flags::XX);
                1
            }
            _ => return Err(CommandError::Syntax),
        };
    }
    let lifetime = time.lifetime("msetex")?;
    let to = Packer::new(space, MSetEx::OPCODE, 1 + Lifetime::ROOM + room_of_pairs(pairs)?).byte(flags.0);
    Ok(Call::Write(lifetime.pack(to).all(pairs).finish()))
}
