//! BITFIELD and BITFIELD_RO: read and write integers of up to 64 bits at any bit offset of a string. The most
//! significant bit comes first.

use alloc::vec::Vec;
use core::ops::Range;

use bytes::{Bytes, BytesMut};

use super::bits::BitOffset;
use crate::command::{
    CommandError, CommandInfo, GROW, Group, KeyAccess, KeyPositions, KeySpec, READ_FAST, command,
};
use crate::kv::encoding::meter::{FIND, STORE, copying};
use crate::kv::encoding::*;
use crate::kv::limits::{CommandLimits, MAX_VALUE};
use crate::kv::number::parse_i64;
use crate::kv::reply;
use crate::kv::store::{Classes, Db, DbMut, Text};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("bitfield", -2, GROW, KeyPositions::ONE, |args, space| BitField::encode(parse(args)?, space))
        .with_arguments("key [GET encoding offset:int|SET encoding offset:int value:int|\
            INCRBY encoding offset:int increment:int|OVERFLOW (WRAP|SAT|FAIL)]...")
        .with_key_specs(&[KeySpec::at(1, KeyAccess::RW_ACCESS_UPDATE).varying(access)])
        .docs(Group::Bitmap, "3.2.0", "Read, write and increment integers within a string")
        .complexity("O(1) for each subcommand.")
        .from_level(1),
    command("bitfield_ro", -2, READ_FAST, KeyPositions::ONE, bitfield_ro)
        .with_arguments("key [GET encoding offset:int]...")
        .docs(Group::Bitmap, "6.0.0", "Read integers within a string")
        .complexity("O(1) for each subcommand.")
        .from_level(1),
];

#[rustfmt::skip]
pub(crate) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::growing::<BitField>(), OperationSpec::read::<BitFieldRo>()],
    #[cfg(test)]
    examples: &[
        "bitfield k", "bitfield k get u8 #2 overflow sat set i64 3 -1 overflow fail incrby u63 0 5",
        "bitfield_ro k", "bitfield_ro k overflow wrap get i5 7",
    ],
};

const BAD_TYPE: &str =
    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.";
const BAD_OVERFLOW: &str = "ERR Invalid OVERFLOW type specified";
const ONLY_GET: &str = "ERR BITFIELD_RO only supports the GET subcommand";
const TOO_MUCH_WORK: &str = "ERR too many subcommands for one BITFIELD, and nothing was done: divide it";

/// The OVERFLOW mode: what SET and INCRBY do when the result does not fit in the field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Overflow {
    Wrap = 0,
    Saturate = 1,
    Fail = 2,
}

impl Overflow {
    const NAMES: [(&str, Self); 3] = [("WRAP", Self::Wrap), ("SAT", Self::Saturate), ("FAIL", Self::Fail)];
}

/// The type and bit offset of an integer within a string. The offset lies within the maximum string size, and
/// every value of the type fits in an `i64`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Field {
    is_signed: bool,
    bits: u8,
    offset: u64,
}

impl Field {
    /// Returns a field of the given type at offset 0, or `None` unless the type is one of `i1` to `i64` or `u1`
    /// to `u63`.
    fn of_type(is_signed: bool, bits: u8) -> Option<Self> {
        (1..=63 + u8::from(is_signed)).contains(&bits).then_some(Self { is_signed, bits, offset: 0 })
    }

    /// Returns the range of bytes that the field overlaps, which is at most nine bytes long.
    fn bytes(self) -> Range<usize> {
        (self.offset / 8) as usize..(self.offset + u64::from(self.bits)).div_ceil(8) as usize
    }

    /// Returns the number of bits between the end of the field and the end of its last byte.
    fn shift(self) -> u64 {
        8 * self.bytes().end as u64 - self.offset - u64::from(self.bits)
    }

    /// Reads the bytes of `string` that the field overlaps as one big-endian number. Bytes beyond the end of
    /// the string read as 0.
    fn window(self, string: Text<'_>) -> i128 {
        self.bytes().fold(0, |window, at| window << 8 | i128::from(string.get(at).unwrap_or(0)))
    }

    fn min(self) -> i128 {
        if self.is_signed { -(1 << (self.bits - 1)) } else { 0 }
    }

    fn max(self) -> i128 {
        self.min() + (1 << self.bits) - 1
    }

    /// Wraps `number` into the field's range by keeping its lowest `bits` bits, as two's complement for a
    /// signed field.
    fn wrap(self, number: i128) -> i64 {
        (((number - self.min()) & ((1 << self.bits) - 1)) + self.min()) as i64
    }

    fn get(self, string: Text<'_>) -> i64 {
        self.wrap(self.window(string) >> self.shift())
    }

    /// Returns the bytes of `string` that the field overlaps, with the field set to `value`. The bytes are
    /// right-aligned in the returned array.
    fn with(self, string: Text<'_>, value: i64) -> [u8; 16] {
        let mask = ((1 << self.bits) - 1) << self.shift();
        (self.window(string) & !mask | i128::from(value) << self.shift() & mask).to_be_bytes()
    }

    /// Applies the `overflow` mode to `number`, and returns the value to store. Returns `None` if the mode is
    /// FAIL and the number does not fit.
    fn fit(self, number: i128, overflow: Overflow) -> Option<i64> {
        match overflow {
            Overflow::Wrap => Some(self.wrap(number)),
            Overflow::Saturate => Some(number.clamp(self.min(), self.max()) as i64),
            Overflow::Fail => (self.min()..=self.max()).contains(&number).then_some(number as i64),
        }
    }

    /// Interprets the value argument of the SET subcommand as Redis does. Redis treats a negative value as
    /// unsigned (adding 2⁶⁴) if the field is unsigned, or if `max - value` overflows an `i64`. With OVERFLOW
    /// SAT, such a value then saturates to the maximum instead of the minimum.
    fn operand(self, value: i64) -> i128 {
        let is_far = self.bits < 64 && self.max() - i128::from(value) > i64::MAX.into();
        if !self.is_signed || is_far { (value as u64).into() } else { value.into() }
    }
}

impl Parse<'_> for Field {
    /// Parses a type such as `i16`, followed by an offset. The offset is in bits, or in multiples of the
    /// field's width if it starts with `#`.
    fn parse(args: &mut Parser<'_>) -> Result<Self, CommandError> {
        let field = match args.word()? {
            [sign @ (b'i' | b'u'), bits @ ..] => {
                parse_i64(bits).and_then(|bits| Self::of_type(*sign == b'i', bits.try_into().ok()?))
            }
            _ => None,
        };
        let field = field.ok_or(CommandError::Text(BAD_TYPE))?;
        let offset = match args.word()? {
            [b'#', index @ ..] => parse_i64(index).and_then(|index| index.checked_mul(field.bits.into())),
            offset => parse_i64(offset),
        };
        let BitOffset(offset) = BitOffset::checked(offset)?;
        Ok(Self { offset, ..field })
    }
}

impl Argument<'_> for Field {
    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        to.byte(u8::from(self.is_signed) << 7 | self.bits).varint(self.offset)
    }

    fn unpack(from: &mut Unpacker<'_>) -> Option<Self> {
        let (kind, BitOffset(offset)) = (from.byte()?, BitOffset::unpack(from)?);
        Some(Self { offset, ..Self::of_type(kind >> 7 == 1, kind & 0x7f)? })
    }

    fn words(self, argv: Argv) -> Argv {
        let kind = alloc::format!("{}{}", if self.is_signed { 'i' } else { 'u' }, self.bits);
        argv.and(kind.as_bytes()).unsigned(self.offset)
    }
}

/// A subcommand of BITFIELD: GET, SET, INCRBY or OVERFLOW.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Get(Field),
    Set(Field, i64),
    IncrBy(Field, i64),
    /// Sets the overflow mode for the subcommands that follow. This subcommand adds nothing to the reply.
    Overflow(Overflow),
}

type Steps<'a> = List<'a, Step, 0>;

impl Step {
    /// Returns the minimum string length, in bytes, that this subcommand needs if it writes. Returns `None` for
    /// GET and OVERFLOW.
    fn written_len(self) -> Option<usize> {
        match self {
            Self::Set(field, _) | Self::IncrBy(field, _) => Some(field.bytes().end),
            Self::Get(_) | Self::Overflow(_) => None,
        }
    }
}

impl Parse<'_> for Step {
    /// Parses one subcommand. Too few arguments are reported as a syntax error, even if the arguments that are
    /// present are also invalid.
    fn parse(args: &mut Parser<'_>) -> Result<Self, CommandError> {
        if args.len() > 2 && args.flag("GET") {
            args.take().map(Self::Get)
        } else if args.len() > 3 && args.flag("SET") {
            Ok(Self::Set(args.take()?, args.take()?))
        } else if args.len() > 3 && args.flag("INCRBY") {
            Ok(Self::IncrBy(args.take()?, args.take()?))
        } else if args.len() > 1 && args.flag("OVERFLOW") {
            args.one_of(&Overflow::NAMES).map(Self::Overflow).ok_or(CommandError::Text(BAD_OVERFLOW))
        } else {
            Err(CommandError::Syntax)
        }
    }
}

impl Argument<'_> for Step {
    fn check(self, longest: usize) -> Result<(), CommandError> {
        if let Self::Get(field) | Self::Set(field, _) | Self::IncrBy(field, _) = self {
            BitOffset(field.offset).check(longest)?;
        }
        if self.written_len() > Some(longest) { Err(CommandError::ValueTooLong) } else { Ok(()) }
    }

    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        match self {
            Self::Get(field) => field.pack(to.byte(0)),
            Self::Set(field, value) => (field, value).pack(to.byte(1)),
            Self::IncrBy(field, by) => (field, by).pack(to.byte(2)),
            Self::Overflow(overflow) => to.byte(3).byte(overflow as u8),
        }
    }

    fn unpack(from: &mut Unpacker<'_>) -> Option<Self> {
        let step = match from.byte()? {
            0 => Self::Get(Field::unpack(from)?),
            1 => Self::Set(Field::unpack(from)?, from.signed()?),
            2 => Self::IncrBy(Field::unpack(from)?, from.signed()?),
            3 => Self::Overflow(Overflow::NAMES.get(usize::from(from.byte()?))?.1),
            _ => return None,
        };
        Some(step)
    }

    fn words(self, argv: Argv) -> Argv {
        match self {
            Self::Get(field) => field.words(argv.and(b"GET")),
            Self::Set(field, value) => (field, value).words(argv.and(b"SET")),
            Self::IncrBy(field, by) => (field, by).words(argv.and(b"INCRBY")),
            Self::Overflow(overflow) => {
                argv.and(b"OVERFLOW").and(Overflow::NAMES[overflow as usize].0.as_bytes())
            }
        }
    }
}

/// Returns the cost of the subcommands. Each subcommand looks up the key again, and a write looks it up three
/// times.
fn cost_of((Key(key), steps): (Key<'_>, Steps<'_>)) -> u64 {
    let lookup = FIND + copying(key.len());
    steps.map(|step| if step.written_len().is_some() { 3 * lookup + STORE } else { lookup }).sum()
}

fn reply_head(steps: Steps<'_>, out: &mut Vec<u8>) {
    reply::array(out, steps.filter(|step| !matches!(step, Step::Overflow(_))).count());
}

/// BITFIELD, which is encoded as a write even if it has only GET subcommands. As in Redis, such a command is
/// still refused when `maxmemory` is exceeded.
struct BitField;

impl Operation for BitField {
    const OPCODE: u8 = 0x18;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "BITFIELD";
    const IS_ALWAYS_CHECKED: bool = true;
    type Arguments<'a> = (Key<'a>, Steps<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (key, steps): Self::Arguments<'a>) -> u64 {
        let len = steps.filter_map(Step::written_len).max();
        len.map_or(FIND, |len| meter.patching(key.0, len as u64, 0)) + cost_of((key, steps))
    }

    /// Checks the offsets and the total work against the command limits. The work includes one copy of the
    /// string, which may first have to be converted to its paged representation.
    fn fits(arguments: Self::Arguments<'_>, command_limits: CommandLimits) -> Replied {
        arguments.check(command_limits.value)?;
        command_limits.check_cost(cost_of(arguments) + STORE + copying(MAX_VALUE), TOO_MUCH_WORK)
    }
}

impl Write for BitField {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, (Key(key), steps): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let len = db.text(key)?.unwrap_or_default().len();
        // As in Redis, extend the string before running any subcommand. The string stays extended even if the
        // write that needed the space fails with OVERFLOW FAIL.
        let grown = steps.filter_map(Step::written_len).max().filter(|&needed| needed > len);
        if let Some(needed) = grown {
            db.check_extension(len, needed)?;
            db.overwrite(key, needed - 1, &[0]);
        }
        let (mut overflow, mut is_changed) = (Overflow::Wrap, false);
        reply_head(steps, out);
        for step in steps {
            let string = db.text(key)?.unwrap_or_default();
            let (field, number) = match step {
                Step::Set(field, value) => (field, field.operand(value)),
                Step::IncrBy(field, by) => (field, i128::from(field.get(string)) + i128::from(by)),
                Step::Get(field) => {
                    reply::integer(out, field.get(string));
                    continue;
                }
                Step::Overflow(mode) => {
                    overflow = mode;
                    continue;
                }
            };
            let Some(new) = field.fit(number, overflow) else {
                reply::null(out);
                continue;
            };
            let old = field.get(string);
            reply::integer(out, if matches!(step, Step::Set(..)) { old } else { new });
            if new != old {
                let window = field.with(string, new);
                db.overwrite(key, field.bytes().start, &window[window.len() - field.bytes().len()..]);
            }
            is_changed |= new != old || grown.is_some();
        }
        if is_changed {
            db.notify(Classes::STRING, "setbit", key);
        }
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, (Key(key), steps): Self::Arguments<'_>, _: Footprint) -> Footprint {
        let Some(end) = steps.filter_map(Step::written_len).max() else { return Footprint::default() };
        Footprint::patching(meter, key, end as u64, steps.len(), 0)
    }
}

struct BitFieldRo;

impl Operation for BitFieldRo {
    const OPCODE: u8 = 0x97;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "BITFIELD_RO";
    const IS_ALWAYS_CHECKED: bool = true;
    type Arguments<'a> = (Key<'a>, Steps<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, arguments: Self::Arguments<'a>) -> u64 {
        BitField::cost(meter, arguments)
    }

    fn fits(arguments: Self::Arguments<'_>, command_limits: CommandLimits) -> Replied {
        BitField::fits(arguments, command_limits)
    }

    fn is_valid((_, steps): Self::Arguments<'_>) -> bool {
        !writes(steps)
    }
}

impl Read for BitFieldRo {
    fn run(db: Db<'_>, (Key(key), steps): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let string = db.text(key)?.unwrap_or_default();
        reply_head(steps, out);
        for step in steps {
            if let Step::Get(field) = step {
                reply::integer(out, field.get(string));
            }
        }
        Ok(())
    }

    fn footprint(_: &Meter<'_>, (_, steps): Self::Arguments<'_>) -> Footprint {
        Footprint::of_numbers(steps.len())
    }
}

fn writes(mut steps: Steps<'_>) -> bool {
    steps.any(|step| step.written_len().is_some())
}

/// Parses `BITFIELD key [GET type offset | SET type offset value | INCRBY type offset by | OVERFLOW mode] …`.
fn parse(args: &[Bytes]) -> Result<(Key<'_>, Steps<'_>), CommandError> {
    Parser::new(args).take()
}

fn bitfield_ro(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (key, steps) = parse(args)?;
    if writes(steps) { Err(CommandError::Text(ONLY_GET)) } else { BitFieldRo::encode((key, steps), space) }
}

/// Returns the key permissions that a BITFIELD needs: read permission if it has only GET and OVERFLOW
/// subcommands, and otherwise write permission too. The arguments of the subcommands are not validated here.
fn access(args: &[Bytes]) -> KeyAccess {
    let mut args = Parser::over(args.get(2..).unwrap_or_default());
    while !args.is_empty() {
        if args.one_of(&[("GET", 2), ("OVERFLOW", 1)]).and_then(|values| args.split_off(values)).is_none() {
            return KeyAccess::RW_ACCESS_UPDATE;
        }
    }
    KeyAccess::RO_ACCESS
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::kv::tests::{Client, packed};
    use crate::replica::StateMachine;
    use crate::rng::Rng;

    #[test]
    fn bitfield_reads_and_writes_exactly_the_bits_of_its_field() {
        let mut rng = Rng::new(11);
        let bit = |string: &[u8], at: u64| i128::from(string[at as usize / 8] >> (7 - at % 8) & 1);
        for _ in 0..2_000 {
            let Some(field) = Field::of_type(rng.chance(1, 2), rng.below(65) as u8) else { continue };
            let field = Field { offset: rng.below(32), ..field };
            let own = field.offset..field.offset + u64::from(field.bits);
            let before: Vec<u8> = (0..12).map(|_| rng.next_u64() as u8).collect();
            let sign = if field.is_signed { -bit(&before, field.offset) } else { 0 };
            assert_eq!(
                i128::from(field.get(Text::Flat(&before))),
                own.clone().fold(sign, |sum, at| 2 * sum + bit(&before, at))
            );

            let (value, mut after) = (field.wrap(rng.next_u64().into()), before.clone());
            after[field.bytes()]
                .copy_from_slice(&field.with(Text::Flat(&before), value)[16 - field.bytes().len()..]);
            assert_eq!(field.get(Text::Flat(&after)), value);
            assert!((0..96).all(|at| own.contains(&at) || bit(&before, at) == bit(&after, at)));
        }
    }

    #[test]
    fn bitfield_overflow_modes_wrap_saturate_or_fail() {
        Client::at_level(1).check(&[
            ("bitfield k set u8 #1 255 incrby u8 8 2 get i8 8", "*3|:0|:1|:1|"),
            (
                "bitfield k overflow sat incrby u8 8 -5 incrby i8 8 999 set u8 8 -1 get u8 8",
                "*4|:0|:127|:127|:255|",
            ),
            (
                "bitfield k overflow fail incrby u8 8 1 set i8 8 128 overflow wrap incrby i8 8 -128",
                "*3|_|_|:127|",
            ),
            (
                "bitfield k overflow sat set i8 0 -9223372036854775808 set i8 0 -999 get i8 0",
                "*3|:0|:127|:-128|",
            ),
            ("bitfield w set i64 3 9223372036854775807 incrby i64 3 1", "*2|:0|:-9223372036854775808|"),
            ("bitfield_ro k overflow sat get u4 0 get i64 67108863", "*2|:8|:0|"),
        ]);
    }

    #[test]
    fn bitfield_publishes_an_event_only_on_change_and_keeps_the_ttl() {
        let mut client = Client::at_level(1);
        client.check(&[("bitfield k get u8 0", "*1|:0|"), ("bitfield k", "*0|"), ("exists k", ":0|")]);
        assert_eq!(client.events_of("bitfield k overflow fail set u8 8 256"), ["new k"]);
        client.check(&[("strlen k", ":2|"), ("expire k 100", ":1|")]);
        let digest = client.store.digest();
        assert!(client.events_of("bitfield k set u8 8 0 incrby u8 0 0").is_empty());
        assert_eq!(client.store.digest(), digest, "the version stays, for WATCH");
        assert_eq!(client.events_of("bitfield k set u8 16 0"), ["setbit k"]);
        assert_eq!(client.events_of("bitfield k set u8 0 1 set u8 8 1"), ["setbit k"]);
        assert_eq!(client.say("ttl k"), ":100|");
        assert_eq!(client.store.digest(), client.store.digest_from_scratch());
    }

    #[test]
    fn invalid_bitfield_command_returns_an_error_and_changes_nothing() {
        let mut client = Client::at_level(1);
        let offset = "ERR bit offset is not an integer or out of range";
        for (steps, error) in [
            ("set u64 x x", BAD_TYPE),
            ("set u64 x", "ERR syntax error"),
            ("set i64 x x", offset),
            ("set i64 0 x", "ERR value is not an integer or out of range"),
            ("get u8 #-1", offset),
            ("get u8 #8388608", offset),
            ("get u8 #2305843009213693952", offset),
            ("overflow x", BAD_OVERFLOW),
            ("set u2 67108863 1", "ERR string exceeds maximum allowed size (proto-max-bulk-len)"),
            (&"set u1 0 1 ".repeat(20_000), TOO_MUCH_WORK),
        ] {
            assert_eq!(client.say(&format!("bitfield k set u8 0 1 {steps}")), format!("-{error}|"));
        }
        client.check(&[("bitfield_ro k incrby u8 0 1", &format!("-{ONLY_GET}|")), ("exists k", ":0|")]);
        client.check(&[("bitfield k set u1 67108863 1", "*1|:0|"), ("strlen k", ":8388608|")]);
        assert!(client.say(&format!("bitfield many{}", " set u1 0 1".repeat(18_000))).starts_with("*18000|"));
    }

    #[test]
    fn read_only_bitfield_command_needs_no_write_permission() {
        let writes = |line: &'static str| {
            let args: Vec<_> = line.split(' ').map(Bytes::from).collect();
            access(&args) == KeyAccess::RW_ACCESS_UPDATE
        };
        assert!(!writes("bitfield k") && !writes("bitfield k overflow set get set set"));
        assert!(writes("bitfield k get u8 0 set u8 0 1") && writes("bitfield k get u8"));
    }

    #[test]
    fn log_encoding_of_commands_is_stable() {
        let all = packed("bitfield k get u8 #2 overflow fail set i5 3 -1 incrby u1 0 1");
        assert_eq!(&all[..], b"\x18\x01k\x00\x08\x10\x03\x02\x01\x85\x03\x01\x02\x01\x00\x02");
        assert_eq!(&packed("bitfield_ro k get i64 1")[..], b"\x97\x01k\x00\xc0\x01");
        assert!(whole::<BitFieldRo>(&all[1..]).is_err(), "a write");
        for step in [&b"\x00\x40\x00"[..], b"\x00\x80\x00", b"\x03\x03"] {
            assert!(whole::<BitField>(&[b"\x01k", step].concat()).is_err(), "{step:?}");
        }
        let mut reply = Vec::new();
        let (mut store, at) = (Client::at_level(1).store, crate::replica::Context::at(1, 0));
        crate::replica::StateMachine::apply(
            &mut store,
            at,
            b"\x18\x01k\x01\x02\xff\xff\xff\x1f\x00",
            &mut reply,
        );
        assert!(reply.starts_with(b"-ERR malformed"), "it ends behind 8 MiB");
        for line in ["bitfield k", "bitfield_ro k"] {
            assert!(Client::at_level(0).say(line).starts_with("-ERR no command of this version"));
        }
    }
}
