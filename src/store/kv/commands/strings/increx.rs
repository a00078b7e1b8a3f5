//! INCREX: increments an integer or a float within optional bounds, and can set the key's TTL in the same
//! command.

use alloc::format;
use alloc::vec::Vec;

use super::counters::MAX_FLOAT;
use crate::command::CommandError::{self, Text};
use crate::command::{CommandInfo, GROW_FAST, Group, KeyPositions, command};
use crate::kv::encoding::meter::{STORE, copying};
use crate::kv::encoding::rest::Rest;
use crate::kv::encoding::*;
use crate::kv::number::{Decimal, parse_i64};
use crate::kv::reply;
use crate::kv::store::{Classes, DbMut, Entry, Value};

#[rustfmt::skip]
const INCREX: CommandInfo = command("increx", -2, GROW_FAST, KeyPositions::ONE, positional::<IncrEx>)
    .with_arguments("key [BYFLOAT increment:float|BYINT increment:int] [SATURATE] [LBOUND lowest] [UBOUND highest] \
        [EX seconds:int|PX milliseconds:int|EXAT unix-time-seconds:time|PXAT unix-time-milliseconds:time|PERSIST] [ENX]")
    .docs(Group::String, "8.8.0", "Add to a number within bounds, and set its TTL").from_level(2);

pub(crate) const FAMILY: Family = Family {
    commands: &[INCREX],
    operations: &[OperationSpec::growing::<IncrEx>()],
    #[cfg(test)]
    examples: &["increx k", "increx k byfloat 0.5 ubound 3 saturate ex 10 enx"],
};

trait Number: Copy {
    const EVENT: &str;
    /// The RESP3 type byte that precedes this kind of number in a reply.
    const MARK: u8;
    /// The end of the error message for an argument that cannot be parsed as this kind of number.
    const WRONG: &str;
    const LIMITS: [Self; 2];
    const ZERO: Self;

    fn parse(text: &[u8]) -> Option<Self>;
    fn text(self) -> Vec<u8>;
    fn plus(self, other: Self) -> Option<Self>;
    fn minus(self, other: Self) -> Option<Self>;
    /// Returns an integer sort key: comparing the keys of two numbers gives the same result as comparing the
    /// numbers.
    fn rank(self) -> i128;
}

impl Number for i64 {
    const EVENT: &str = "incrby";
    const MARK: u8 = b':';
    const WRONG: &str = "is not an integer or out of range";
    const LIMITS: [Self; 2] = [Self::MIN, Self::MAX];
    const ZERO: Self = 0;

    fn parse(text: &[u8]) -> Option<Self> {
        parse_i64(text)
    }

    fn text(self) -> Vec<u8> {
        Decimal::signed(self).as_bytes().into()
    }

    fn plus(self, other: Self) -> Option<Self> {
        self.checked_add(other)
    }

    fn minus(self, other: Self) -> Option<Self> {
        self.checked_sub(other)
    }

    fn rank(self) -> i128 {
        self.into()
    }
}

impl Number for Extended {
    const EVENT: &str = "incrbyfloat";
    const MARK: u8 = b',';
    const WRONG: &str = "is not a valid float";
    const LIMITS: [Self; 2] = [Self::MAX.negated(), Self::MAX];
    const ZERO: Self = Self::ZERO;

    fn parse(text: &[u8]) -> Option<Self> {
        Self::parse(text)
    }

    fn text(self) -> Vec<u8> {
        self.to_text()
    }

    fn plus(self, other: Self) -> Option<Self> {
        self.plus(other)
    }

    fn minus(self, other: Self) -> Option<Self> {
        self.plus(other.negated())
    }

    fn rank(self) -> i128 {
        self.rank()
    }
}

#[derive(Default)]
struct Options<'a> {
    increment: Option<&'a [u8]>,
    is_float: bool,
    lowest: Option<&'a [u8]>,
    highest: Option<&'a [u8]>,
    saturates: bool,
    ttl_change: Option<TtlChange>,
    /// The ENX option: set the TTL only if the key does not have a TTL yet.
    keeps_deadline: bool,
}

impl<'a> Options<'a> {
    fn parse(mut argv: Rest<'a>) -> Result<Self, CommandError> {
        let mut it = Self::default();
        while argv.len() > 0 {
            if it.increment.is_none()
                && let Some(at) = ["BYINT", "BYFLOAT"].iter().position(|name| argv.option(name, 1))
            {
                (it.increment, it.is_float) = (Some(argv.word()?), at == 1);
            } else if it.lowest.is_none() && argv.option("LBOUND", 1) {
                it.lowest = Some(argv.word()?);
            } else if it.highest.is_none() && argv.option("UBOUND", 1) {
                it.highest = Some(argv.word()?);
            } else if !it.saturates && argv.option("SATURATE", 0) {
                it.saturates = true;
            } else if !it.keeps_deadline && argv.option("ENX", 0) {
                it.keeps_deadline = true;
            } else if it.ttl_change.is_none() && argv.option("PERSIST", 0) {
                it.ttl_change = Some(TtlChange::Forever);
            } else if it.ttl_change.is_none()
                && let Some((_, unit)) = TimeUnit::OPTIONS.iter().find(|(name, _)| argv.option(name, 1))
            {
                it.ttl_change = Some(unit.parse(argv.word()?, "increx", false)?);
            } else {
                return Err(CommandError::Syntax);
            }
        }
        match it.ttl_change {
            None if it.keeps_deadline => Err(Text("ERR ENX flag requires an expiration")),
            Some(TtlChange::Forever) if it.keeps_deadline => Err(CommandError::Syntax),
            _ => Ok(it),
        }
    }

    fn run<N: Number>(&self, db: &mut DbMut<'_>, key: &[u8], out: &mut Vec<u8>) -> Replied {
        let read = |name: &str, word: Option<&[u8]>, default: N| {
            word.map_or(Some(default), N::parse)
                .ok_or_else(|| CommandError::Quoting(format!("ERR {name} {}", N::WRONG).into()))
        };
        let by = read("Increment", self.increment.or(Some(b"1")), N::ZERO)?;
        by.plus(N::ZERO).ok_or(Text("ERR BYFLOAT increment cannot be Infinity"))?;
        let (lowest, highest) =
            (read("LBOUND", self.lowest, N::LIMITS[0])?, read("UBOUND", self.highest, N::LIMITS[1])?);
        if lowest.rank() > highest.rank() {
            return Err(Text("ERR LBOUND can't be greater than UBOUND"));
        }
        let entry = db.get(key);
        let (old, deadline) = (
            read("value", entry.map(Entry::string).transpose()?, N::ZERO)?,
            entry.map_or(0, Entry::deadline),
        );
        old.plus(N::ZERO).ok_or(Text("ERR value cannot be Infinity"))?;
        let new = match old.plus(by) {
            Some(sum) if (lowest.rank()..=highest.rank()).contains(&sum.rank()) => Some(sum),
            Some(sum) if sum.rank() < lowest.rank() => self.saturates.then_some(lowest),
            None if by.rank() < 0 => self.saturates.then_some(lowest),
            _ => self.saturates.then_some(highest),
        };
        let added = new.unwrap_or(old).minus(old).ok_or(Text("ERR applied increment would overflow"))?;
        reply::array(out, 2);
        for number in [new.unwrap_or(old), added] {
            out.extend([&[N::MARK][..], &number.text(), b"\r\n"].concat());
        }
        if let Some(new) = new {
            db.put(key, Value::String(&new.text()), deadline);
            db.notify(Classes::STRING, N::EVENT, key);
            let changes = |it: &TtlChange| if deadline == 0 { it.is_limited() } else { !self.keeps_deadline };
            if let Some(ttl_change) = self.ttl_change.filter(changes) {
                db.set_deadline(key, ttl_change.deadline(db, 0));
            }
        }
        Ok(())
    }
}

struct IncrEx;

impl Operation for IncrEx {
    const OPCODE: u8 = 0x1f;
    const LEVEL: u64 = 2;
    const NAME: &'static str = "INCREX";
    type Arguments<'a> = (Key<'a>, Rest<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), argv): Self::Arguments<'a>) -> u64 {
        meter.writes(key, MAX_FLOAT);
        3 * STORE + copying(argv.room())
    }

    fn may_join((_, argv): Self::Arguments<'_>) -> bool {
        Options::parse(argv).is_ok_and(|it| !it.is_float)
    }
}

impl Write for IncrEx {
    fn run(db: &mut DbMut<'_>, (Key(key), argv): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let options = Options::parse(argv)?;
        if options.is_float {
            options.run::<Extended>(db, key, out)
        } else {
            options.run::<i64>(db, key, out)
        }
    }
}
