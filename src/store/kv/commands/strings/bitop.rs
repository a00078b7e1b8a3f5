//! BITOP: combines whole strings bit by bit.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::command::{CommandError, CommandInfo, GROW, Group, KeyAccess, KeyPositions, KeySpec, command};
use crate::kv::encoding::meter::{FIND, STORE, copying, reading};
use crate::kv::encoding::*;
use crate::kv::reply;
use crate::kv::store::{Classes, DbMut, Text, Value};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("bitop", -4, GROW, KeyPositions { first: 2, ..KeyPositions::ALL }, bitop)
        .with_arguments("(AND|OR|XOR|NOT|DIFF|DIFF1|ANDOR|ONE) destkey:key key...")
        .with_key_specs(&[
            KeySpec::at(2, KeyAccess::OW_UPDATE),
            KeySpec::new(KeyPositions { first: 3, ..KeyPositions::ALL }, KeyAccess::RO_ACCESS),
        ])
        .docs(Group::Bitmap, "2.6.0", "Combine strings bit by bit, and store the result")
        .complexity("O(N) where N is the total length of the strings.")
        .from_level(1),
];

pub(crate) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::growing::<BitOp>(), OperationSpec::growing::<BitOp>().extended::<BitOp>()],
    #[cfg(test)]
    examples: &[
        "bitop diff d a b",
        "bitop one d a",
        "bitop and d a b",
        "bitop or d a",
        "bitop xor d a b c",
        "bitop not d a",
    ],
};

const NOT_HAS_ONE_SOURCE: &str = "ERR BITOP NOT must be called with a single source key.";
const TOO_MUCH_WORK: &str = "ERR the sources of BITOP are too long together, and nothing was done: divide it";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    And = 0,
    Or = 1,
    Xor = 2,
    Not = 3,
    /// DIFF: the bits that are set in the first source and in no other source.
    Diff = 4,
    /// DIFF1: the bits that are set in at least one other source, but not in the first source.
    Diff1 = 5,
    /// ANDOR: the bits that are set in the first source and in at least one other source.
    AndOr = 6,
    /// ONE: the bits that are set in exactly one source.
    One = 7,
}

impl Operator {
    const NAMES: [(&str, Self); 8] = [
        ("AND", Self::And),
        ("OR", Self::Or),
        ("XOR", Self::Xor),
        ("NOT", Self::Not),
        ("DIFF", Self::Diff),
        ("DIFF1", Self::Diff1),
        ("ANDOR", Self::AndOr),
        ("ONE", Self::One),
    ];

    /// Applies the operator to `sources`, treating shorter sources as padded with zeros. Each source is read
    /// once, and only up to its own length, so a short source stays cheap even if another source is long.
    fn combine(self, sources: &[Text<'_>]) -> Vec<u8> {
        let lengths = || sources.iter().map(|source| source.len());
        let len = lengths().max().unwrap_or(0);
        let mut result = match self {
            Self::And | Self::Not => alloc::vec![0xff; lengths().min().unwrap_or(0)],
            _ => alloc::vec![0; len],
        };
        let (first, others) = sources.split_at(sources.len().min(1));
        match self {
            Self::And => merge(&mut result, sources, |byte, other| *byte &= other),
            Self::Or => merge(&mut result, sources, |byte, other| *byte |= other),
            Self::Xor | Self::Not => merge(&mut result, sources, |byte, other| *byte ^= other),
            Self::Diff => {
                merge(&mut result, first, |byte, own| *byte = own);
                merge(&mut result, others, |byte, other| *byte &= !other);
            }
            Self::Diff1 => {
                merge(&mut result, others, |byte, other| *byte |= other);
                merge(&mut result, first, |byte, own| *byte &= !own);
            }
            Self::AndOr => {
                result.truncate(lengths().next().unwrap_or(0));
                merge(&mut result, others, |byte, other| *byte |= other);
                merge(&mut result, first, |byte, own| *byte &= own);
            }
            Self::One => {
                let mut seen = alloc::vec![(0, 0); len];
                merge(&mut seen, sources, |(once, twice), other| {
                    (*once, *twice) = (*once | other, *twice | *once & other)
                });
                result.iter_mut().zip(seen).for_each(|(byte, (once, twice))| *byte = once & !twice);
            }
        }
        result.resize(len, 0);
        result
    }
}

/// Calls `add` for each byte of each source, together with the item at the same offset in `result`.
fn merge<T>(result: &mut [T], sources: &[Text<'_>], add: impl Fn(&mut T, u8)) {
    for source in sources {
        let mut at = 0;
        for chunk in source.chunks(0..result.len()) {
            result[at..].iter_mut().zip(chunk).for_each(|(place, byte)| add(place, *byte));
            at += chunk.len();
        }
    }
}

impl Byte for Operator {
    fn to_byte(self) -> u8 {
        self as u8
    }

    fn from_byte(byte: u8) -> Option<Self> {
        Self::NAMES.get(usize::from(byte)).map(|&(_, operator)| operator)
    }

    fn show(self, argv: Argv) -> Argv {
        argv.and(Self::NAMES[self as usize].0.as_bytes())
    }
}

/// Returns the length of BITOP's result and the cost of computing it, given the `lengths` of the sources.
fn measure(lengths: impl Iterator<Item = usize>) -> (usize, u64) {
    let (len, cost) =
        lengths.fold((0, STORE), |(longest, cost), len| (len.max(longest), cost + FIND + reading(len)));
    // The result is written twice: once when it is built, and once when it is copied into the store.
    (len, cost + 2 * copying(len))
}

struct BitOp;

impl Operation for BitOp {
    const OPCODE: u8 = 0x17;
    const EXTENDED: Option<u8> = Some(0x1d);
    const LEVEL: u64 = 1;
    const NAME: &'static str = "BITOP";
    /// The bitwise operator, the destination key, and the source keys.
    type Arguments<'a> = (Operator, Key<'a>, Keys<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (_, Key(to), sources): Self::Arguments<'a>) -> u64 {
        let (len, cost) = measure(sources.map(|Key(key)| meter.len(key)));
        meter.writes(to, len);
        cost
    }

    fn is_valid((operator, _, sources): Self::Arguments<'_>) -> bool {
        match operator {
            Operator::Not => sources.len() == 1,
            Operator::Diff | Operator::Diff1 | Operator::AndOr => sources.len() > 1,
            Operator::And | Operator::Or | Operator::Xor | Operator::One => true,
        }
    }

    fn is_extended((operator, ..): Self::Arguments<'_>) -> bool {
        operator as u8 > Operator::Not as u8
    }
}

impl Write for BitOp {
    /// Stores the result in the destination key and clears its TTL. An empty result deletes the destination.
    fn run(
        db: &mut DbMut<'_>,
        (operator, Key(to), sources): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        let sources = sources.map(|Key(key)| db.text(key).map(Option::unwrap_or_default));
        let sources = sources.collect::<Result<Vec<_>, _>>()?;
        db.command_limits()
            .check_cost(measure(sources.iter().map(|source| source.len())).1, TOO_MUCH_WORK)?;
        let result = operator.combine(&sources);
        if result.is_empty() {
            db.delete(to);
        } else {
            db.put(to, Value::String(&result), 0);
            db.notify(Classes::STRING, "set", to);
        }
        reply::count(out, result.len());
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, (_, _, sources): Self::Arguments<'_>, _: Footprint) -> Footprint {
        let (len, _) = measure(sources.map(|Key(key)| meter.len(key)));
        Footprint::default().adding(len + len / 8).working(len).copying(len)
    }
}

/// Parses `BITOP operator destkey key [key …]`.
fn bitop(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let arguments = (args.one_of(&Operator::NAMES).ok_or(CommandError::Syntax)?, args.take()?, args.take()?);
    if !BitOp::is_valid(arguments) {
        return Err(match Operator::NAMES[arguments.0 as usize] {
            (_, Operator::Not) => CommandError::Text(NOT_HAS_ONE_SOURCE),
            (name, _) => CommandError::Quoting(
                alloc::format!("ERR BITOP {name} must be called with at least two source keys.").into(),
            ),
        });
    }
    BitOp::encode(arguments, space)
}

#[cfg(test)]
mod tests {
    use quorate_core::internal::Hooks;

    use super::*;
    use crate::internal::MemoryLimit;
    use crate::kv::tests::{Client, packed};
    use crate::replica::StateMachine;

    fn flat<const N: usize>(all: [&[u8]; N]) -> [Text<'_>; N] {
        all.map(Text::Flat)
    }

    #[test]
    fn bitop_pads_shorter_and_missing_sources_with_zeros() {
        let combine = |operator: Operator| operator.combine(&flat([&[0b1100, 0xff], &[0b1010]]));
        assert_eq!(combine(Operator::And), [0b1000, 0]);
        assert_eq!(combine(Operator::Or), [0b1110, 0xff]);
        assert_eq!(combine(Operator::Xor), [0b0110, 0xff]);
        assert_eq!(Operator::Not.combine(&flat([&[0x0f, 0]])), [0xf0, 0xff]);
        assert_eq!(Operator::And.combine(&flat([&[1, 2], &[]])), [0, 0]);
    }

    #[test]
    fn destination_key_is_replaced_or_deleted_with_the_same_events_as_redis() {
        let mut client = Client::at_level(1);
        client.check(&[("set a abc ex 100", "+OK|"), ("set b __", "+OK|")]);
        assert_eq!(client.events_of("bitop and a a b"), ["set a"]);
        client.check(&[("get a", "$3|AB\0|"), ("ttl a", ":-1|"), ("bitop or c a b", ":3|")]);
        assert_eq!(client.events_of("bitop not a none"), ["del a"]);
        assert!(client.events_of("bitop not a none").is_empty());
        client.check(&[("exists a", ":0|"), ("bitop xor a none none", ":0|")]);
    }

    #[test]
    fn failed_commands_leave_the_store_unchanged() {
        let mut client = Client::at_level(1);
        client.say("setrange long 8388607 x");
        let digest = client.store.digest();
        client.check(&[
            ("bitop nand d a", "-ERR syntax error|"),
            ("bitop not d a b", &format!("-{NOT_HAS_ONE_SOURCE}|")),
            (&format!("bitop or d{}", " long".repeat(20)), &format!("-{TOO_MUCH_WORK}|")),
        ]);
        client.store.limit_memory(MemoryLimit::new(1, false));
        assert!(client.say("bitop not d long").starts_with("-OOM "));
        assert_eq!(client.store.digest(), digest);
        client.store.limit_memory(MemoryLimit::new(0, false));
        assert_eq!(client.say(&format!("bitop or d{}", " long".repeat(19))), ":8388608|");
    }

    #[test]
    fn log_encoding_of_commands_is_stable() {
        assert_eq!(&packed("bitop xor d a bc")[..], b"\x17\x02\x01d\x01a\x02bc");
        assert!(whole::<BitOp>(b"\x03\x01d\x01a\x01b").is_err(), "NOT with two sources");
        assert_eq!(
            Client::at_level(0).say("bitop not d a"),
            "-ERR no command of this version has the opcode 0x17|"
        );
    }
}
