//! Implements the HyperLogLog commands PFADD, PFCOUNT and PFMERGE.
//!
//! As in Redis, a HyperLogLog is stored as a string value. `sketch.rs` implements the format of that string and
//! the cardinality estimate.

mod sketch;

use alloc::vec::Vec;

use self::sketch::{DENSE, MAX_SPARSE, Registers, Sketch, observe};
use crate::command::{
    CommandError, CommandInfo, GROW, GROW_FAST, Group, KeyAccess, KeyPositions, KeySpec, Pause, READ, command,
};
use crate::kv::encoding::meter::{STORE, copying, reading};
use crate::kv::encoding::*;
use crate::kv::limits::{CommandLimits, old};
use crate::kv::reply;
use crate::kv::store::{Classes, Db, DbMut, Entry, Value};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("pfadd", -2, GROW_FAST, KeyPositions::ONE, positional::<Add>)
        .with_arguments("key [element...]").using(KeyAccess::RW_INSERT)
        .docs(Group::HyperLogLog, "2.8.9", "Add elements to a HyperLogLog")
        .complexity("O(1) for each element.").from_level(1),
    command("pfcount", -2, READ, KeyPositions::ALL, positional::<Count>)
        .with_arguments("key...").using(KeyAccess::RW_ACCESS).paused(Pause::AsWrite)
        .docs(Group::HyperLogLog, "2.8.9", "Estimate how many different elements HyperLogLogs have seen")
        .complexity("O(1) for each key.").from_level(1),
    command("pfmerge", -2, GROW, KeyPositions::ALL, positional::<Merge>)
        .with_arguments("destkey:key [sourcekey:key...]")
        .with_key_specs(&[
            KeySpec::at(1, KeyAccess::RW_ACCESS_INSERT),
            KeySpec::new(KeyPositions { first: 2, ..KeyPositions::ALL }, KeyAccess::RO_ACCESS),
        ])
        .docs(Group::HyperLogLog, "2.8.9", "Merge HyperLogLogs into the destination")
        .complexity("O(1) for each key.").from_level(1),
];

pub(in crate::kv) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::growing::<Add>(),
        OperationSpec::read::<Count>(),
        OperationSpec::growing::<Merge>(),
    ],
    #[cfg(test)]
    examples: &["pfadd k", "pfadd k a b", "pfcount a b", "pfmerge a b c"],
};

/// The cost in nanoseconds of reading all registers of a HyperLogLog. `SEEKING` is the cost of finding one
/// register in the sparse encoding.
const UNPACKING: u64 = 15_000;
const SEEKING: u64 = 3_000;
/// If PFADD has more than this number of elements, it unpacks the registers of a sparse HyperLogLog first. That
/// is faster than searching the sparse encoding for each element.
const FEW: usize = 16;
/// Merges the HyperLogLogs at `keys`. Returns the maximum of each register, and whether any of the inputs uses
/// the dense encoding.
fn union<'a>(
    command_limits: CommandLimits,
    keys: Keys<'_>,
    string: impl Fn(&[u8]) -> Result<Option<&'a [u8]>, CommandError>,
) -> Result<(Registers, bool), CommandError> {
    if keys.len() > command_limits.if_old(old::SKETCHES) {
        return Err(CommandError::Limit("ERR at most 4096 HyperLogLogs in one command: merge them in parts"));
    }
    command_limits.check_work(keys.len(), keys.len().saturating_mul(2 * DENSE))?;
    let (mut all, mut is_dense) = (Registers::ZERO, false);
    for Key(key) in keys {
        let sketch = Sketch::of(string(key)?)?;
        sketch.merge_into(&mut all)?;
        is_dense |= sketch.is_dense();
    }
    Ok((all, is_dense))
}

fn store(db: &mut DbMut<'_>, key: &[u8], sketch: &[u8]) {
    db.put(key, Value::String(sketch), db.get(key).map_or(0, Entry::deadline));
    db.notify(Classes::STRING, "pfadd", key);
}

struct Add;

impl Operation for Add {
    const OPCODE: u8 = 0x58;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "PFADD";
    type Arguments<'a> = (Key<'a>, List<'a, Blob<'a>, 0>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), elements): Self::Arguments<'a>) -> u64 {
        meter.writes(key, DENSE);
        STORE + elements.len().min(MAX_SPARSE) as u64 * SEEKING + 8 * reading(elements.room())
    }

    fn may_join((_, elements): Self::Arguments<'_>) -> bool {
        elements.len() <= FEW
    }
}

impl Write for Add {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, (Key(key), elements): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let mut sketch = Sketch::of(db.string(key)?)?;
        let mut known = if elements.len() > FEW && !sketch.is_dense() {
            sketch.registers()?.0.to_vec()
        } else {
            Vec::new()
        };
        for (index, value) in elements.map(|Blob(element)| observe(element)) {
            match known.get_mut(index) {
                Some(old) if *old >= value => continue,
                Some(old) => *old = value,
                None => {}
            }
            sketch.raise(index, value)?;
        }
        reply::count(out, sketch.is_changed().into());
        if sketch.is_changed() {
            let bytes = sketch.finish();
            store(db, key, &bytes);
        }
        Ok(())
    }
}

struct Count;

impl Operation for Count {
    const OPCODE: u8 = 0xe8;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "PFCOUNT";
    type Arguments<'a> = Keys<'a>;

    fn cost<'a>(_: &mut Meter<'a>, keys: Keys<'a>) -> u64 {
        keys.len() as u64 * UNPACKING
    }
}

impl Read for Count {
    fn run(db: Db<'_>, keys: Keys<'_>, out: &mut Vec<u8>) -> Replied {
        let count = match keys.last() {
            Some(Key(key)) if keys.len() == 1 => match db.get(key) {
                Some(entry) => {
                    let sketch = Sketch::of(Some(entry.string()?))?;
                    db.remembered(entry, || sketch.count())?
                }
                None => 0,
            },
            _ => union(db.command_limits(), keys, |key| db.string(key))?.0.estimate(),
        };
        reply::integer(out, count);
        Ok(())
    }
}

struct Merge;

impl Operation for Merge {
    const OPCODE: u8 = 0x59;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "PFMERGE";
    /// The destination key, followed by the source keys.
    type Arguments<'a> = Keys<'a>;

    fn cost<'a>(meter: &mut Meter<'a>, keys: Keys<'a>) -> u64 {
        let sparse: usize = keys.map(|Key(key)| meter.len(key).min(MAX_SPARSE)).sum();
        keys.take(1).for_each(|Key(key)| meter.writes(key, DENSE));
        keys.len() as u64 * UNPACKING + copying(DENSE + sparse.min(MAX_SPARSE).pow(2))
    }
}

impl Write for Merge {
    fn run(db: &mut DbMut<'_>, mut keys: Keys<'_>, out: &mut Vec<u8>) -> Replied {
        let (all, is_dense) = union(db.command_limits(), keys, |key| db.string(key))?;
        let Key(key) = keys.next().ok_or(CommandError::Syntax)?;
        let mut sketch = Sketch::of(db.string(key)?)?;
        if is_dense {
            sketch.assign(&all);
        } else {
            let old = sketch.registers()?;
            let mut higher = all.0.iter().enumerate().filter(|(index, value)| **value > old.0[*index]);
            higher.try_for_each(|(index, value)| sketch.raise(index, *value))?;
        }
        let bytes = sketch.finish();
        store(db, key, &bytes);
        reply::ok(out);
        Ok(())
    }
}

#[cfg(test)]
mod tests {

    use crate::kv::tests::Client;

    #[test]
    fn pfcount_estimate_is_accurate_to_three_percent() {
        let mut client = Client::at_level(1);
        for n in 1..=6_000_i64 {
            client.say(&format!("pfadd {} {n}", n % 2));
            if n % 250 == 0 {
                let count = client.say("pfcount 0 1");
                assert!((count.trim_matches([':', '|']).parse::<i64>().unwrap() - n).abs() <= n * 3 / 100);
                client.check(&[
                    ("pfmerge both 0 1", "+OK|"),
                    ("pfcount both", &count),
                    ("pfadd both 1", ":0|"),
                ]);
            }
        }
        client.check(&[("strlen both", ":12304|")]);
    }

    #[test]
    fn pfadd_keeps_the_ttl_and_rejects_an_invalid_hyperloglog() {
        Client::at_level(1).check(&[
            ("pfadd k", ":1|"),
            ("pfcount k", ":0|"),
            ("pexpire k 500", ":1|"),
            ("pfadd k a b", ":1|"),
            ("pttl k", ":500|"),
            ("setrange k 100 zzzz", ":104|"),
            ("pfcount k", "-INVALIDOBJ Corrupted HLL object detected|"),
            ("set k HYLL", "+OK|"),
            ("pfadd k a", "-WRONGTYPE Key is not a valid HyperLogLog string value.|"),
        ]);
    }
}
