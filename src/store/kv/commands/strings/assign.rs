//! SET with its options, SETNX, GETSET, SETEX and PSETEX.
//!
//! DELEX, DELIFEQ and DIGEST are here too, because they share SET's conditions on the old value (IFEQ, IFNE,
//! IFDEQ and IFDNE).

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::command::{
    CommandError, CommandInfo, GROW, GROW_FAST, Group, KeyAccess, KeyPositions, KeySpec, READ_FAST,
    WRITE_FAST, command,
};
use crate::kv::encoding::meter::{FIND, STORE, copying, reading};
use crate::kv::encoding::*;
use crate::kv::store::{Classes, Db, DbMut, Entry, Value};
use crate::kv::{Returns, reply};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("delex", -2, WRITE_FAST, KeyPositions::ONE, delex)
        .with_arguments("key [IFEQ value|IFNE value|IFDEQ digest|IFDNE digest]")
        .with_key_specs(&[KeySpec::at(1, KeyAccess::RW_ACCESS_DELETE).varying(access_of_delex)])
        .docs(Group::String, "8.4.0", "Conditionally removes the specified key based on value comparison"),
    command("delifeq", 3, WRITE_FAST, KeyPositions::ONE, delifeq)
        .with_arguments("key value").using(KeyAccess::RW_ACCESS_DELETE)
        .docs(Group::String, "9.0.0", "Remove a key if it has this value").from_level(2),
    command("digest", 2, READ_FAST, KeyPositions::ONE, positional::<Digest>)
        .with_arguments("key").complexity("O(N) where N is the length of the string.")
        .docs(Group::String, "8.4.0", "Return the XXH3 hash of a string, for IFDEQ and IFDNE").from_level(2),
    command("getset", 3, GROW_FAST, KeyPositions::ONE, getset)
        .with_arguments("key value")
        .docs(Group::String, "1.0.0", "Set the string value of a key and return its old value"),
    command("psetex", 4, GROW, KeyPositions::ONE, |args, space| setex(TimeUnit::Millis, "psetex", args, space))
        .with_arguments("key milliseconds:int value").using(KeyAccess::OW_UPDATE)
        .docs(Group::String, "2.6.0", "Set the value and expiration in milliseconds of a key"),
    command("set", -3, GROW, KeyPositions::ONE, set)
        .with_arguments("key value [NX|XX|IFEQ value|IFNE value|IFDEQ digest|IFDNE digest] [GET] \
            [EX seconds:int|PX milliseconds:int|\
            EXAT unix-time-seconds:time|PXAT unix-time-milliseconds:time|KEEPTTL]")
        .with_key_specs(&[KeySpec::at(1, KeyAccess::RW_ACCESS_UPDATE).varying(access_of_set)])
        .docs(Group::String, "1.0.0", "Set the string value of a key"),
    command("setex", 4, GROW, KeyPositions::ONE, |args, space| setex(TimeUnit::Seconds, "setex", args, space))
        .with_arguments("key seconds:int value").using(KeyAccess::OW_UPDATE)
        .docs(Group::String, "2.0.0", "Set the value and expiration of a key"),
    command("setnx", 3, GROW_FAST, KeyPositions::ONE, positional::<SetNx>)
        .with_arguments("key value").using(KeyAccess::OW_INSERT)
        .docs(Group::String, "1.0.0", "Set the value of a key, only if the key does not exist"),
];

#[rustfmt::skip]
pub(crate) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::growing::<Set>(), OperationSpec::growing::<SetWith>(), OperationSpec::growing::<SetWith>().extended::<SetWith>(),
        OperationSpec::growing::<SetNx>(), OperationSpec::write::<DelEx>(), OperationSpec::write::<DelEx>().extended::<DelEx>(),
        OperationSpec::read::<Digest>(),
    ],
    #[cfg(test)]
    examples: &[
        "set k v ifdeq 0123456789abcdef", "delex k ifdne 0123456789abcdef", "delifeq k v", "digest k",
        "delex k", "delex k ifne v", "getset k v", "psetex k 10 v", "setex k 10 v", "setnx k v", "set k v",
        "set k v xx get keepttl", "set k v nx", "set k v ifeq w get ex 10", "set k v ifne w keepttl",
        "set k v nx pxat 10",
    ],
};

/// Returns the key permissions that a SET needs. Read permission is needed only with an option that returns or
/// compares the old value.
fn access_of_set(args: &[Bytes]) -> KeyAccess {
    let reveals = |option: &Bytes| {
        ["get", "ifeq", "ifne", "ifdeq", "ifdne"]
            .iter()
            .any(|name| option.eq_ignore_ascii_case(name.as_bytes()))
    };
    if args.iter().skip(3).any(reveals) { KeyAccess::RW_ACCESS_UPDATE } else { KeyAccess::OW_UPDATE }
}

/// Returns the key permissions that a DELEX needs. Every option compares the value, so any option requires read
/// permission.
fn access_of_delex(args: &[Bytes]) -> KeyAccess {
    if args.len() > 2 { KeyAccess::RW_ACCESS_DELETE } else { KeyAccess::RM_DELETE }
}

/// The options of SET that take no argument, as bit flags.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Flags(u8);

impl Flags {
    /// Write only if the key does not exist.
    pub(super) const NX: u8 = 1;
    /// Write only if the key already exists.
    pub(super) const XX: u8 = 1 << 1;
    /// Return the old value.
    pub(super) const GET: u8 = 1 << 2;
    /// Keep the key's TTL. Only the short encoding [`Set`] uses this flag, because it has no [`TtlChange`]
    /// argument.
    pub(super) const KEEPTTL: u8 = 1 << 3;
    const NAMES: [(&str, u8); 4] =
        [("NX", Self::NX), ("XX", Self::XX), ("GET", Self::GET), ("KEEPTTL", Self::KEEPTTL)];

    /// Returns whether any of the bits in `flags` is set.
    pub(super) const fn has(self, flags: u8) -> bool {
        self.0 & flags != 0
    }

    /// Consumes the next option if it is NX or XX and does not contradict an earlier option. Returns whether it
    /// did.
    #[inline]
    pub(super) fn take_condition(&mut self, args: &mut Parser<'_>) -> bool {
        if !self.has(Self::XX) && args.flag("NX") {
            self.0 |= Self::NX;
        } else if !self.has(Self::NX) && args.flag("XX") {
            self.0 |= Self::XX;
        } else {
            return false;
        }
        true
    }

    /// Returns whether the flags in the first byte of `packed` include XX or GET, both of which depend on the
    /// old value.
    pub(super) fn need_old_value(packed: &[u8]) -> bool {
        packed.first().is_none_or(|&flags| Self(flags).has(Self::XX | Self::GET))
    }
}

impl Byte for Flags {
    fn to_byte(self) -> u8 {
        self.0
    }

    fn from_byte(byte: u8) -> Option<Self> {
        let both = Self::NX | Self::XX;
        (byte < Self::KEEPTTL << 1 && byte & both != both).then_some(Self(byte))
    }

    fn show(self, argv: Argv) -> Argv {
        argv.flags(self.0, &Self::NAMES)
    }
}

/// A condition on the old value of a key, which provides compare-and-set as in Redis 8.4.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Compare<'a> {
    Any,
    /// IFEQ: the old value must equal this value. The condition fails if the key does not exist.
    Equal(Blob<'a>),
    /// IFNE: the old value must differ from this value. The condition holds if the key does not exist.
    Unequal(Blob<'a>),
    /// IFDEQ or IFDNE: like IFEQ and IFNE, but compares the hash of the old value, as DIGEST returns it.
    Digest {
        digits: Blob<'a>,
        is_equal: bool,
    },
}

impl<'a> Compare<'a> {
    fn holds_for(self, old: Option<Entry<'_>>) -> Result<bool, CommandError> {
        let old = || old.map(Entry::string).transpose();
        Ok(match self {
            Self::Any => true,
            Self::Equal(Blob(text)) => old()? == Some(text),
            Self::Unequal(Blob(text)) => old()? != Some(text),
            Self::Digest { digits: Blob(digits), is_equal } => match old()? {
                Some(_) if digits.len() != 16 => {
                    return Err(CommandError::Text("ERR must be exactly 16 hexadecimal characters"));
                }
                old => old.is_some_and(|it| digest(it).eq_ignore_ascii_case(digits)) == is_equal,
            },
        })
    }
}

impl<'a> Parse<'a> for Compare<'a> {
    fn parse(args: &mut Parser<'a>) -> Result<Self, CommandError> {
        if let Some(is_equal) = args.one_of(&[("IFDEQ", true), ("IFDNE", false)]) {
            return Ok(Self::Digest { digits: args.take()?, is_equal });
        }
        let is_equal = args.one_of(&[("IFEQ", true), ("IFNE", false)]).ok_or(CommandError::Syntax)?;
        let text = Blob::checked(args.word()?)?;
        Ok(if is_equal { Self::Equal(text) } else { Self::Unequal(text) })
    }
}

impl<'a> Argument<'a> for Compare<'a> {
    fn check(self, longest: usize) -> Result<(), CommandError> {
        match self {
            Self::Any => Ok(()),
            Self::Equal(text) | Self::Unequal(text) | Self::Digest { digits: text, .. } => {
                text.check(longest)
            }
        }
    }

    fn room(self) -> usize {
        match self {
            Self::Any => 1,
            Self::Equal(text) | Self::Unequal(text) | Self::Digest { digits: text, .. } => 1 + text.room(),
        }
    }

    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        match self {
            Self::Any => to.byte(0),
            Self::Equal(text) => text.pack(to.byte(1)),
            Self::Unequal(text) => text.pack(to.byte(2)),
            Self::Digest { digits, is_equal } => digits.pack(to.byte(4 - u8::from(is_equal))),
        }
    }

    fn unpack(from: &mut Unpacker<'a>) -> Option<Self> {
        match from.byte()? {
            0 => Some(Self::Any),
            1 => Blob::unpack(from).map(Self::Equal),
            2 => Blob::unpack(from).map(Self::Unequal),
            kind @ (3 | 4) => Some(Self::Digest { digits: Blob::unpack(from)?, is_equal: kind == 3 }),
            _ => None,
        }
    }

    fn words(self, argv: Argv) -> Argv {
        match self {
            Self::Any => argv,
            Self::Equal(text) => text.words(argv.and(b"IFEQ")),
            Self::Unequal(text) => text.words(argv.and(b"IFNE")),
            Self::Digest { digits, is_equal } => {
                digits.words(argv.and(if is_equal { b"IFDEQ" } else { b"IFDNE" }))
            }
        }
    }
}

/// Stores the string `value` at `key`, replacing a value of any type, and publishes the keyspace events of SET.
#[inline]
pub(super) fn assign(db: &mut DbMut<'_>, key: &[u8], value: &[u8], ttl_change: TtlChange, old_deadline: u64) {
    db.put(key, Value::String(value), ttl_change.deadline(db, old_deadline));
    db.notify(Classes::STRING, "set", key);
    if ttl_change.is_limited() {
        db.notify(Classes::GENERIC, "expire", key);
    }
}

/// The general encoding of SET, which supports all options.
struct SetWith;

type SetArguments<'a> = (Flags, Compare<'a>, TtlChange, Key<'a>, Blob<'a>);

impl Operation for SetWith {
    const OPCODE: u8 = 0x08;
    const EXTENDED: Option<u8> = Some(0x0e);
    const NAME: &'static str = "SET";
    type Arguments<'a> = SetArguments<'a>;

    fn cost<'a>(meter: &mut Meter<'a>, (flags, compare, _, Key(key), Blob(value)): SetArguments<'a>) -> u64 {
        let returned = if flags.has(Flags::GET) || matches!(compare, Compare::Digest { .. }) {
            meter.len(key)
        } else {
            0
        };
        meter.writes(key, value.len());
        STORE + copying(value.len()) + copying(returned)
    }

    fn is_valid((flags, ..): SetArguments<'_>) -> bool {
        !flags.has(Flags::KEEPTTL)
    }

    fn words((flags, compare, ttl_change, key, value): SetArguments<'_>) -> Argv {
        (key, value, flags, compare, ttl_change).words(Argv::of(Self::NAME))
    }

    fn is_bounded(packed: &[u8]) -> bool {
        whole::<Self>(packed).is_ok_and(Self::may_join)
    }

    fn may_join((flags, compare, ..): SetArguments<'_>) -> bool {
        !flags.has(Flags::GET) && compare == Compare::Any
    }

    fn work(db: Db<'_>, packed: &[u8]) -> u64 {
        // The second byte is the tag of `Compare`. A tag above 2 means IFDEQ or IFDNE, which hash the old
        // value, so the work depends on the stored data.
        if packed.get(1) > Some(&2) { metered::<Self>(db, packed) } else { work_of_set::<Self>(db, packed) }
    }

    fn is_extended((_, compare, ..): Self::Arguments<'_>) -> bool {
        matches!(compare, Compare::Digest { .. })
    }

    fn returns(packed: &[u8]) -> Returns {
        if Self::is_bounded(packed) { Returns::Status } else { Returns::Element }
    }
}

impl Write for SetWith {
    fn run(db: &mut DbMut<'_>, arguments: SetArguments<'_>, out: &mut Vec<u8>) -> Replied {
        let (flags, compare, ttl_change, Key(key), Blob(value)) = arguments;
        // Fast path: skip the lookup if no option depends on the old value.
        let is_blind = flags == Flags::default() && compare == Compare::Any && ttl_change != TtlChange::Kept;
        let old = if is_blind { None } else { db.get(key) };
        let is_refused =
            flags.has(if old.is_some() { Flags::NX } else { Flags::XX }) || !compare.holds_for(old)?;
        if flags.has(Flags::GET) {
            super::get::reply_with(db.as_read(), old.map(Entry::text).transpose()?, out)?;
        } else if is_refused {
            reply::null(out);
        } else {
            reply::ok(out);
        }
        if !is_refused || flags.has(Flags::NX) && flags.has(Flags::GET) && planted!("set-nx-get-overwrites") {
            assign(db, key, value, ttl_change, old.map_or(0, Entry::deadline));
        }
        Ok(())
    }

    /// Returns `true` if the write depends on the old value: with XX or GET, or with a comparison, which a
    /// nonzero second byte indicates.
    fn prolongs(packed: &[u8]) -> bool {
        Flags::need_old_value(packed) || packed.get(1) != Some(&0)
    }

    fn footprint(
        meter: &Meter<'_>,
        (flags, _, _, Key(key), _): Self::Arguments<'_>,
        usual: Footprint,
    ) -> Footprint {
        let stored = usual.of_strings();
        if flags.has(Flags::GET) { stored.replying(1, meter.len(key)) } else { stored }
    }
}

/// The short encoding of SET, used when there is no comparison and no new expiry time.
struct Set;

impl Set {
    fn long_form((flags, key, value): <Self as Operation>::Arguments<'_>) -> SetArguments<'_> {
        let ttl_change = if flags.has(Flags::KEEPTTL) { TtlChange::Kept } else { TtlChange::Forever };
        (Flags(flags.0 & !Flags::KEEPTTL), Compare::Any, ttl_change, key, value)
    }
}

impl Operation for Set {
    const OPCODE: u8 = 0x01;
    const NAME: &'static str = "SET";
    type Arguments<'a> = (Flags, Key<'a>, Blob<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, arguments: Self::Arguments<'a>) -> u64 {
        SetWith::cost(meter, Self::long_form(arguments))
    }

    fn words(arguments: Self::Arguments<'_>) -> Argv {
        SetWith::words(Self::long_form(arguments))
    }

    fn is_bounded(packed: &[u8]) -> bool {
        whole::<Self>(packed).is_ok_and(Self::may_join)
    }

    fn may_join(arguments: Self::Arguments<'_>) -> bool {
        SetWith::may_join(Self::long_form(arguments))
    }

    fn work(db: Db<'_>, packed: &[u8]) -> u64 {
        work_of_set::<Self>(db, packed)
    }

    fn returns(packed: &[u8]) -> Returns {
        if Self::is_bounded(packed) { Returns::Status } else { Returns::Element }
    }
}

impl Write for Set {
    fn run(db: &mut DbMut<'_>, arguments: Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        SetWith::run(db, Self::long_form(arguments), out)
    }

    fn prolongs(packed: &[u8]) -> bool {
        Flags::need_old_value(packed)
    }

    fn footprint(meter: &Meter<'_>, arguments: Self::Arguments<'_>, usual: Footprint) -> Footprint {
        SetWith::footprint(meter, Self::long_form(arguments), usual)
    }
}

/// Estimates the work of a SET. Fast path: most writes are a SET without GET, whose work follows from the
/// packed length without unpacking the arguments.
fn work_of_set<T: Operation>(db: Db<'_>, packed: &[u8]) -> u64 {
    let returns_nothing = packed.first().is_some_and(|&flags| !Flags(flags).has(Flags::GET));
    if returns_nothing { STORE + copying(packed.len()) } else { metered::<T>(db, packed) }
}

struct SetNx;

impl Operation for SetNx {
    const OPCODE: u8 = 0x02;
    const NAME: &'static str = "SETNX";
    const IS_BOUNDED: bool = true;
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, Blob<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), Blob(value)): Self::Arguments<'a>) -> u64 {
        meter.writes(key, value.len());
        STORE + copying(value.len())
    }
}

impl Write for SetNx {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, (Key(key), Blob(value)): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let is_new = db.get(key).is_none();
        if is_new {
            assign(db, key, value, TtlChange::Forever, 0);
        }
        reply::count(out, usize::from(is_new));
        Ok(())
    }

    fn footprint(_: &Meter<'_>, _: Self::Arguments<'_>, usual: Footprint) -> Footprint {
        usual.of_strings()
    }
}

struct DelEx;

impl Operation for DelEx {
    const OPCODE: u8 = 0x0c;
    const EXTENDED: Option<u8> = Some(0x0f);
    const NAME: &'static str = "DELEX";
    type Arguments<'a> = (Compare<'a>, Key<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (_, Key(key)): Self::Arguments<'a>) -> u64 {
        STORE + reading(meter.len(key))
    }

    fn words((compare, key): Self::Arguments<'_>) -> Argv {
        (key, compare).words(Argv::of(Self::NAME))
    }

    fn is_extended((compare, _): Self::Arguments<'_>) -> bool {
        matches!(compare, Compare::Digest { .. })
    }
}

impl Write for DelEx {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, (compare, Key(key)): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let old = db.get(key);
        let is_deleted = old.is_some() && compare.holds_for(old)? && db.delete(key);
        reply::count(out, usize::from(is_deleted));
        Ok(())
    }

    fn footprint(_: &Meter<'_>, _: Self::Arguments<'_>, _: Footprint) -> Footprint {
        Footprint::default()
    }
}

/// Returns the XXH3 hash of `value` as 16 hexadecimal digits.
fn digest(value: &[u8]) -> Vec<u8> {
    alloc::format!("{:016x}", xxhash_rust::xxh3::xxh3_64(value)).into()
}

struct Digest;

impl Operation for Digest {
    const OPCODE: u8 = 0x8a;
    const LEVEL: u64 = 2;
    const NAME: &'static str = "DIGEST";
    type Arguments<'a> = Key<'a>;

    fn cost<'a>(meter: &mut Meter<'a>, Key(key): Key<'a>) -> u64 {
        FIND + copying(meter.len(key))
    }
}

impl Read for Digest {
    fn run(db: Db<'_>, Key(key): Key<'_>, out: &mut Vec<u8>) -> Replied {
        reply::bulk_or_null(out, db.string(key)?.map(digest).as_deref());
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, Key(key): Self::Arguments<'_>) -> Footprint {
        Footprint::default().working(meter.flattening(key))
    }
}

/// Parses SET, and chooses the short encoding where possible.
///
/// ```text
/// SET key value [NX | XX | IFEQ value | IFNE value | IFDEQ digest | IFDNE digest] [GET]
///     [EX seconds | PX … | EXAT … | PXAT … | KEEPTTL]
/// ```
fn set(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let (key, value) = args.take()?;
    let (mut flags, mut time, mut compare) = (Flags::default(), TtlOption::default(), Compare::Any);
    while !args.is_empty() {
        if time.take(&mut args, TtlOption::KEEPTTL)?
            || compare == Compare::Any && flags.take_condition(&mut args)
        {
            continue;
        }
        if args.flag("GET") {
            flags.0 |= Flags::GET;
        } else if compare == Compare::Any && !flags.has(Flags::NX | Flags::XX) {
            compare = args.take()?;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    match (compare, time.ttl_change("set")?.unwrap_or_default()) {
        (Compare::Any, TtlChange::Forever) => Set::encode((flags, key, value), space),
        (Compare::Any, TtlChange::Kept) => Set::encode((Flags(flags.0 | Flags::KEEPTTL), key, value), space),
        (compare, ttl_change) => SetWith::encode((flags, compare, ttl_change, key, value), space),
    }
}

fn getset(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (key, value) = Parser::new(args).take()?;
    Set::encode((Flags(Flags::GET), key, value), space)
}

fn setex(unit: TimeUnit, name: &'static str, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (key, Blob(time), value) = Parser::new(args).take()?;
    SetWith::encode((Flags::default(), Compare::Any, unit.parse(time, name, false)?, key, value), space)
}

fn delifeq(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (key, value) = Parser::new(args).take()?;
    DelEx::encode((Compare::Equal(value), key), space)
}

/// Parses `DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]`.
fn delex(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let key = args.take()?;
    let compare = match args.len() {
        0 => Compare::Any,
        2 => args.take()?,
        _ => return Err(CommandError::Arity("delex")),
    };
    DelEx::encode((compare, key), space)
}
