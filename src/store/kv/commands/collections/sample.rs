//! Chooses random elements of a collection, for SRANDMEMBER, ZRANDMEMBER, HRANDFIELD and SPOP.
//!
//! The state machine must be deterministic, so the random seed is part of the encoded command.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::iter::repeat_with;

use bytes::{Bytes, BytesMut};

use super::{Form, by_kind};
use crate::command::CommandError;
use crate::kv::encoding::meter::touching;
use crate::kv::encoding::*;
use crate::kv::limits::CommandLimits;
use crate::kv::reply;
use crate::kv::store::{Collection, Db, Element, Kind};
use crate::rng::Rng;

pub(crate) const NO_MAGNITUDE: &str =
    "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807";

/// The minimum number of live fields from which a sample is drawn when most fields of a hash have expired,
/// provided that the hash has that many.
const POOL: usize = 1_024;

/// The random seed of a command. The node that sends the command chooses the seed, so that every replica picks
/// the same elements. The seed is always the first encoded argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Draw(pub(crate) u64);

impl Argument<'_> for Draw {
    const WIDTH: Option<usize> = Some(8);

    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        to.raw(&self.0.to_le_bytes())
    }

    fn unpack(from: &mut Unpacker<'_>) -> Option<Self> {
        from.array().map(u64::from_le_bytes).map(Self)
    }

    fn words(self, argv: Argv) -> Argv {
        argv
    }
}

/// Returns how many elements to pick from a collection of `len` elements for the client's `count` argument. A
/// negative `count` allows repeats, so the result may then exceed `len`.
pub(crate) fn wanted(count: i64, len: usize) -> usize {
    let most = if count < 0 && len > 0 { usize::MAX } else { len };
    usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX).min(most)
}

/// Picks `count` random elements of `from`, determined by the seed `draw`. A negative `count` allows repeats.
/// Fails if the sample would exceed the limits on work or memory.
pub(crate) fn choose(
    command_limits: CommandLimits,
    from: Collection<'_>,
    Draw(draw): Draw,
    count: i64,
) -> Result<Vec<Element<'_>>, CommandError> {
    let (mut rng, len, slots) = (Rng::new(draw), from.len(), from.slots());
    let (wanted, may_repeat) = (wanted(count, len), count < 0);
    command_limits.check_held(wanted, 0)?;
    let chosen: Vec<_> = if wanted == len && !may_repeat {
        // All elements are requested. Redis then returns a sorted set from the highest score down.
        command_limits.check_work(slots - len, 0)?;
        from.walk(0..slots, from.kind() == Kind::SortedSet).collect()
    } else if 2 * len >= slots && 2 * wanted <= len {
        // Rejection sampling: at least half of the positions hold a live element, and at most half of those are
        // needed, so at least one attempt in four finds a new live element.
        let (mut drawn, ranks) = (BTreeSet::new(), repeat_with(|| rng.below(slots as u64) as usize));
        let ranks = ranks.filter(|rank| may_repeat || wanted == 1 || drawn.insert(*rank));
        ranks.filter_map(|rank| from.walk(rank..rank + 1, false).next()).take(wanted).collect()
    } else {
        // Rejection sampling would be slow here, so collect the first live elements into a pool and pick from
        // that. Hash fields are ordered by a keyed hash, which spreads the expired fields evenly. The number of
        // expired fields that must be skipped is therefore proportional to the pool size.
        let size = POOL.max(2 * wanted).min(len);
        command_limits.check_work(((slots - len) as u64 * size as u64 / len.max(1) as u64) as usize, 0)?;
        let mut pool: Vec<_> = from.iter().take(size).collect();
        let size = pool.len();
        let pick = |at: usize| {
            let first = if may_repeat { 0 } else { at };
            let other = first + rng.below(size.checked_sub(first)? as u64) as usize;
            let chosen = *pool.get(other)?;
            pool.swap(first, other);
            Some(chosen)
        };
        (0..wanted).map_while(pick).collect()
    };
    command_limits.check_held(
        wanted,
        chosen.iter().fold(0, |sum, it| (it.name.len() + it.value.len()).saturating_add(sum)),
    )?;
    Ok(chosen)
}

/// The shape of the reply: a single element, an array of elements, or elements paired with their scores or
/// values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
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

    fn show(self, argv: Argv) -> Argv {
        argv
    }
}

/// Returns the name of the option that adds scores or values to the reply. Sets have no such option.
const fn with(kind: Kind) -> &'static str {
    by_kind(kind, ["", "WITHSCORES", "WITHVALUES"])
}

/// Parses the arguments of SRANDMEMBER, ZRANDMEMBER and HRANDFIELD: `key [count [WITHSCORES | WITHVALUES]]`.
pub(crate) fn parse(kind: Kind, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let key = args.take()?;
    match args.len() {
        0 => return Sample::encode((Draw(0), kind, key, 1, Shape::Name), space),
        2.. if kind == Kind::Set => return Err(CommandError::Syntax),
        _ => {}
    }
    let count = args.take::<i64>()?;
    let magnitude = count.checked_abs().ok_or(CommandError::Text(NO_MAGNITUDE))?;
    let shape = if args.flag(with(kind)) { Shape::Pairs } else { Shape::Names };
    args.end()?;
    if shape == Shape::Pairs && magnitude > i64::MAX / 2 {
        return Err(CommandError::Text("ERR value is out of range"));
    }
    Sample::encode((Draw(0), kind, key, count, shape), space)
}

pub(super) struct Sample;

impl Operation for Sample {
    const OPCODE: u8 = 0xa5;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "HRANDFIELD";
    const DRAWS: bool = true;
    /// The random seed, the type, the key, the count (1 if the client gave none), and the shape of the reply.
    type Arguments<'a> = (Draw, Kind, Key<'a>, i64, Shape);

    fn cost<'a>(meter: &mut Meter<'a>, (.., Key(key), count, _): Self::Arguments<'a>) -> u64 {
        touching(wanted(count, meter.elements(key)))
    }

    fn is_valid((.., count, shape): Self::Arguments<'_>) -> bool {
        shape != Shape::Name || count == 1
    }

    fn words((_, kind, key, count, shape): Self::Arguments<'_>) -> Argv {
        let argv = key.words(Argv::of(by_kind(kind, ["SRANDMEMBER", "ZRANDMEMBER", Self::NAME])));
        if shape == Shape::Name { argv } else { argv.signed(count).flag(shape == Shape::Pairs, with(kind)) }
    }
}

impl Read for Sample {
    fn run(
        db: Db<'_>,
        (draw, kind, Key(key), count, shape): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        let chosen = choose(db.command_limits(), db.collection(key, kind)?, draw, count)?;
        match shape {
            Shape::Name => reply::bulk_or_null(out, chosen.first().map(|it| it.name)),
            Shape::Names => Form::Names.write_all(&chosen, out),
            Shape::Pairs if kind == Kind::Hash => Form::Fields(db.protocol()).write_all(&chosen, out),
            Shape::Pairs => Form::Scored(db.protocol()).write_all(&chosen, out),
        }
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, (.., Key(key), count, shape): Self::Arguments<'_>) -> Footprint {
        let (count, each) = (wanted(count, meter.elements(key)), meter.bytes_of_elements(key, 1));
        let values = count.saturating_mul(if shape == Shape::Pairs { 2 } else { 1 });
        // Repeats can make the reply far longer than the collection.
        let bytes = if count > meter.elements(key) {
            count.saturating_mul(each)
        } else {
            meter.bytes_of_elements(key, count)
        };
        Footprint::default().collecting::<Element<'_>>(count).replying(values, bytes)
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::kv::store::DbIndex;
    use crate::kv::tests::Client;

    #[test]
    fn random_sample_has_no_duplicates_if_the_count_is_positive() {
        let mut client = Client::at_level(1);
        client.say(&(0..200).fold(String::from("sadd k"), |line, member| format!("{line} {member}")));
        let set = client.store.db(DbIndex::DEFAULT).collection(b"k", Kind::Set).unwrap();
        for count in [1_i64, 100, 101, 200, 500, -7, -500] {
            let mut seen = BTreeSet::new();
            for draw in 0..4_000 / count.unsigned_abs() {
                let chosen = choose(crate::kv::CommandLimits::OLD, set, Draw(draw), count).unwrap();
                let names: BTreeSet<_> = chosen.iter().map(|it| it.name).collect();
                assert_eq!(if count < 0 { chosen.len() } else { names.len() }, wanted(count, 200));
                seen.extend(names);
            }
            assert_eq!(seen.len(), 200, "{count}");
        }
    }
}
