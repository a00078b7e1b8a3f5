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
        .with_arguments("operation destkey:key key...")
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
    operations: &[Row::growing::<BitOp>()],
    #[cfg(test)]
    examples: &["bitop and d a b", "bitop or d a", "bitop xor d a b c", "bitop not d a"],
};

const NOT_HAS_ONE_SOURCE: &str = "ERR BITOP NOT must be called with a single source key.";
const TOO_MUCH_WORK: &str = "ERR the sources of BITOP are too long together, and nothing was done: divide it";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    And = 0,
    Or = 1,
    Xor = 2,
    Not = 3,
}

impl Operator {
    const NAMES: [(&str, Self); 4] =
        [("AND", Self::And), ("OR", Self::Or), ("XOR", Self::Xor), ("NOT", Self::Not)];

    /// Shorter sources are padded with zeros. Each source is read once, and padding is never visited twice.
    fn combine(self, sources: &[Text<'_>]) -> Vec<u8> {
        let lengths = || sources.iter().map(|source| source.len());
        let len = lengths().max().unwrap_or(0);
        let mut result = match self {
            Self::And | Self::Not => alloc::vec![0xff; lengths().min().unwrap_or(0)],
            Self::Or | Self::Xor => alloc::vec![0; len],
        };
        let end = result.len();
        let placed = |at: &mut usize, chunk: &[u8]| core::mem::replace(at, *at + chunk.len());
        for (at, chunk) in sources
            .iter()
            .flat_map(|it| it.chunks(0..end).scan(0, |at, chunk| Some((placed(at, chunk), chunk))))
        {
            let pairs = result[at..].iter_mut().zip(chunk);
            match self {
                Self::And => pairs.for_each(|(byte, other)| *byte &= other),
                Self::Or => pairs.for_each(|(byte, other)| *byte |= other),
                Self::Xor | Self::Not => pairs.for_each(|(byte, other)| *byte ^= other),
            }
        }
        result.resize(len, 0);
        result
    }
}

impl Byte for Operator {
    fn to_byte(self) -> u8 {
        self as u8
    }

    fn from_byte(byte: u8) -> Option<Self> {
        Self::NAMES.get(usize::from(byte)).map(|&(_, operator)| operator)
    }

    fn show(self, words: Words) -> Words {
        words.and(Self::NAMES[self as usize].0.as_bytes())
    }
}

/// The length of the result and the cost, for sources of these lengths.
fn measure(lengths: impl Iterator<Item = usize>) -> (usize, u64) {
    let (len, cost) =
        lengths.fold((0, STORE), |(longest, cost), len| (len.max(longest), cost + FIND + reading(len)));
    // The result is built, and then copied into the store.
    (len, cost + 2 * copying(len))
}

struct BitOp;

impl Operation for BitOp {
    const OPCODE: u8 = 0x17;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "BITOP";
    /// The operator, the destination, and the sources.
    type Arguments<'a> = (Operator, Key<'a>, Keys<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (_, Key(to), sources): Self::Arguments<'a>) -> u64 {
        let (len, cost) = measure(sources.map(|Key(key)| meter.len(key)));
        meter.writes(to, len);
        cost
    }

    fn is_valid((operator, _, sources): Self::Arguments<'_>) -> bool {
        operator != Operator::Not || sources.len() == 1
    }
}

impl Write for BitOp {
    /// The destination loses its deadline. An empty result deletes it.
    fn run(
        db: &mut DbMut<'_>,
        (operator, Key(to), sources): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        let sources = sources.map(|Key(key)| db.text(key).map(Option::unwrap_or_default));
        let sources = sources.collect::<Result<Vec<_>, _>>()?;
        db.ceilings().check_cost(measure(sources.iter().map(|source| source.len())).1, TOO_MUCH_WORK)?;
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
}

/// `BITOP AND | OR | XOR | NOT destkey key [key …]`
fn bitop(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let arguments = (args.one_of(&Operator::NAMES).ok_or(CommandError::Syntax)?, args.take()?, args.take()?);
    if !BitOp::is_valid(arguments) {
        return Err(CommandError::Text(NOT_HAS_ONE_SOURCE));
    }
    BitOp::encode(arguments, space)
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::kv::tests::{Client, packed};
    use crate::replica::{MemoryLimit, StateMachine};

    fn flat<const N: usize>(all: [&[u8]; N]) -> [Text<'_>; N] {
        all.map(Text::Flat)
    }

    #[test]
    fn shorter_and_missing_sources_are_padded_with_zeros() {
        let combine = |operator: Operator| operator.combine(&flat([&[0b1100, 0xff], &[0b1010]]));
        assert_eq!(combine(Operator::And), [0b1000, 0]);
        assert_eq!(combine(Operator::Or), [0b1110, 0xff]);
        assert_eq!(combine(Operator::Xor), [0b0110, 0xff]);
        assert_eq!(Operator::Not.combine(&flat([&[0x0f, 0]])), [0xf0, 0xff]);
        assert_eq!(Operator::And.combine(&flat([&[1, 2], &[]])), [0, 0]);
    }

    #[test]
    fn the_destination_is_replaced_or_deleted_with_the_events_of_redis() {
        let mut client = Client::at_level(1);
        client.check(&[("set a abc ex 100", "+OK|"), ("set b __", "+OK|")]);
        assert_eq!(client.events_of("bitop and a a b"), ["set a"]);
        client.check(&[("get a", "$3|AB\0|"), ("ttl a", ":-1|"), ("bitop or c a b", ":3|")]);
        assert_eq!(client.events_of("bitop not a none"), ["del a"]);
        assert!(client.events_of("bitop not a none").is_empty());
        client.check(&[("exists a", ":0|"), ("bitop xor a none none", ":0|")]);
    }

    #[test]
    fn errors_change_nothing() {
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
    fn the_encoding_is_fixed_and_unknown_at_level_0() {
        assert_eq!(&packed("bitop xor d a bc")[..], b"\x17\x02\x01d\x01a\x02bc");
        assert!(whole::<BitOp>(b"\x03\x01d\x01a\x01b").is_err(), "NOT with two sources");
        assert_eq!(
            Client::at_level(0).say("bitop not d a"),
            "-ERR no command of this version has the opcode 0x17|"
        );
    }
}
