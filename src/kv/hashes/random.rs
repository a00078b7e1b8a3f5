//! HRANDFIELD: random fields of a hash.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::get::returning;
use crate::command::{CommandError, CommandInfo, Group, KeyPositions, Needs, READ, command};
use crate::kv::collections::{Draw, check_work, sample};
use crate::kv::encoding::*;
use crate::kv::limits::MAX_ELEMENTS;
use crate::kv::reply;
use crate::kv::store::{Db, Field, HashRef};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("hrandfield", -2, READ, KeyPositions::ONE, hrandfield)
        .with_arguments("key [count:int [WITHVALUES]]").needing(Needs::RandomNumber).by_protocol()
        .docs(Group::Hash, "6.2.0", "Draw random fields of a hash")
        .complexity(super::BY_FIELDS).from_level(1),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[Row::read::<HRandField>()],
    #[cfg(test)]
    examples: &["hrandfield k", "hrandfield k 3", "hrandfield k -3 withvalues"],
};

const OUT_OF_RANGE: &str =
    "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807";

/// While most fields of a hash have expired, a sample is drawn from at least this many of the others.
const POOL: usize = 1_024;

/// The form of the reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shape {
    Name = 0,
    Names = 1,
    Pairs = 2,
}

impl Byte for Shape {
    fn to_byte(self) -> u8 {
        self as u8
    }

    fn from_byte(byte: u8) -> Option<Self> {
        [Self::Name, Self::Names, Self::Pairs].get(usize::from(byte)).copied()
    }

    fn show(self, words: Words) -> Words {
        words.flag(self == Self::Pairs, "WITHVALUES")
    }
}

/// How many fields `count` asks for in a hash of `len`. A negative count lets them repeat.
fn wanted(count: i64, len: usize) -> usize {
    let most = if count < 0 && len > 0 { usize::MAX } else { len };
    usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX).min(most)
}

/// Draws `count` live fields. Unless they `may_repeat`, the hash must have that many.
fn choose(
    hash: HashRef<'_>,
    draw: Draw,
    count: usize,
    may_repeat: bool,
) -> Result<Vec<Field<'_>>, CommandError> {
    let (len, slots) = (hash.len(), hash.slots());
    if 2 * len >= slots && 2 * count <= len {
        // At least one draw in four finds a field that lives and was not drawn before.
        let mut drawn = BTreeSet::new();
        let ranks = sample::repeated(draw, slots).filter(|&rank| may_repeat || drawn.insert(rank));
        return Ok(ranks.filter_map(|rank| hash.slot(rank)).take(count).collect());
    }
    // The order of fields is that of a keyed hash, so the expired ones are spread evenly among the others.
    let size = POOL.max(2 * count).min(len);
    check_work(((slots - len) as u64 * size as u64 / len.max(1) as u64) as usize, 0)?;
    let pool: Vec<_> = hash.iter().take(size).collect();
    let field = |rank: usize| pool.get(rank).copied();
    Ok(if may_repeat {
        sample::repeated(draw, pool.len()).take(count).filter_map(field).collect()
    } else if count < pool.len() {
        sample::distinct(draw, pool.len(), count).into_iter().filter_map(field).collect()
    } else {
        pool
    })
}

struct HRandField;

impl Operation for HRandField {
    const OPCODE: u8 = 0xa5;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "HRANDFIELD";
    const DRAWS: bool = true;
    /// The count is 1 if the client gave none.
    type Arguments<'a> = (Draw, Key<'a>, i64, Shape);

    fn cost<'a>(meter: &mut Meter<'a>, (_, Key(key), count, _): Self::Arguments<'a>) -> u64 {
        returning(meter, key, wanted(count, meter.elements(key)).clamp(1, MAX_ELEMENTS))
    }

    fn is_valid((.., count, shape): Self::Arguments<'_>) -> bool {
        shape != Shape::Name || count == 1
    }

    fn words((_, key, count, shape): Self::Arguments<'_>) -> Words {
        let words = key.words(Words::of(Self::NAME));
        if shape == Shape::Name { words } else { (count, shape).words(words) }
    }
}

impl Read for HRandField {
    fn run(db: Db<'_>, (draw, Key(key), count, shape): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let hash = db.hash(key)?;
        let wanted = wanted(count, hash.len());
        check_work(wanted, 0)?;
        let (fields, start) = (choose(hash, draw, wanted, count < 0)?, out.len());
        match shape {
            Shape::Name if fields.is_empty() => reply::null(out),
            Shape::Name => {}
            Shape::Names => reply::array(out, fields.len()),
            Shape::Pairs => reply::pairs(out, db.protocol(), fields.len()),
        }
        for field in fields {
            if shape == Shape::Pairs {
                reply::pair(out, db.protocol());
                reply::bulk(out, field.name);
                reply::bulk(out, field.value);
            } else {
                reply::bulk(out, field.name);
            }
            reply::check_length(out, start)?;
        }
        Ok(())
    }
}

/// `HRANDFIELD key [count [WITHVALUES]]`
fn hrandfield(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let key = args.take()?;
    if args.is_empty() {
        return HRandField::encode((Draw(0), key, 1, Shape::Name), space);
    }
    let count = args.take::<i64>()?;
    let magnitude = count.checked_abs().ok_or(CommandError::Text(OUT_OF_RANGE))?;
    let shape = if args.flag("WITHVALUES") { Shape::Pairs } else { Shape::Names };
    args.end()?;
    if shape == Shape::Pairs && magnitude > i64::MAX / 2 {
        return Err(CommandError::Text("ERR value is out of range"));
    }
    HRandField::encode((Draw(0), key, count, shape), space)
}

#[cfg(test)]
mod tests {
    use alloc::format;
    use alloc::string::String;

    use super::*;
    use crate::kv::hashes::tests::{client, plain};
    use crate::kv::store::DbIndex;

    #[test]
    fn replies_and_errors_are_those_of_redis() {
        plain().check(&[
            ("hrandfield none", "_|"),
            ("hrandfield none -9223372036854775807", "*0|"),
            ("hrandfield h 0", "*0|"),
            ("hrandfield h 9223372036854775807", "*2|$1|a|$1|b|"),
            ("hrandfield h 2 withvalues", "*2|*2|$1|a|$1|1|*2|$1|b|$1|2|"),
            ("hdel h b", ":1|"),
            ("hrandfield h", "$1|a|"),
            ("hrandfield h -3", "*3|$1|a|$1|a|$1|a|"),
            ("hrandfield h x y z", "-ERR value is not an integer or out of range|"),
            ("hrandfield h 1 withvalues x", "-ERR syntax error|"),
            ("hrandfield h -9223372036854775808", &format!("-{OUT_OF_RANGE}|")),
            ("hrandfield h 4611686018427387904 withvalues", "-ERR value is out of range|"),
        ]);
    }

    #[test]
    fn a_huge_sample_is_refused() {
        let mut client = client();
        let refusal = format!("-{}|", check_work(usize::MAX, 0).unwrap_err());
        client.say(&format!("hset long a {}", "x".repeat(1 << 20)));
        client.check(&[
            ("hrandfield h -9223372036854775807", &refusal),
            ("hrandfield h -1000001 withvalues", &refusal),
            ("hrandfield long -1000 withvalues", "-ERR reply exceeds maximum allowed size|"),
        ]);
    }

    #[test]
    fn every_live_field_is_drawn_about_equally_often() {
        for expired in [0, 10, 500] {
            let mut client = client();
            let fields = |prefix, count| (0..count).map(|n| format!(" {prefix}{n} v")).collect::<String>();
            client.say(&format!("hset k{}", fields("live", 10)));
            client.say(&format!("hsetex k px 1 fields {expired}{}", fields("dead", expired)));
            client.tick(1, 0);
            let hash = client.store.db(DbIndex::DEFAULT).hash(b"k").unwrap();
            assert_eq!((hash.len(), hash.slots()), (10, 10 + expired));
            for (count, may_repeat) in [(1, false), (5, false), (8, false), (5, true), (20, true)] {
                let mut times = [0; 10];
                for draw in 0..1_000 / count {
                    let fields = choose(hash, Draw(draw as u64), count, may_repeat).unwrap();
                    let names: BTreeSet<_> = fields.iter().map(|field| field.name).collect();
                    assert!(fields.len() == count && (may_repeat || names.len() == count));
                    assert!(names.iter().all(|name| name.starts_with(b"live")));
                    fields.iter().for_each(|field| times[usize::from(field.name[4] - b'0')] += 1);
                }
                assert!(times.iter().all(|n| (60..140).contains(n)), "{expired} {count}: {times:?}");
            }
        }
    }
}
