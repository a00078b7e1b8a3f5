//! HGET, HMGET, HEXISTS, HSTRLEN and HLEN: commands that read individual hash fields or count the fields.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::Names;
use crate::command::{CommandInfo, Group, KeyAccess, KeyPositions, READ_FAST, command};
use crate::kv::encoding::meter::{FIND, copying, touching};
use crate::kv::encoding::*;
use crate::kv::limits::{CommandLimits, MAX_ELEMENT_BYTES};
use crate::kv::reply;
use crate::kv::store::Db;

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("hexists", 3, READ_FAST, KeyPositions::ONE, |args, space| probe(false, args, space))
        .with_arguments("key field").using(KeyAccess::RO)
        .docs(Group::Hash, "2.0.0", "Tell whether a hash has a field").from_level(1),
    command("hget", 3, READ_FAST, KeyPositions::ONE, positional::<HGet>)
        .with_arguments("key field")
        .docs(Group::Hash, "2.0.0", "Read a field of a hash").from_level(1),
    command("hlen", 2, READ_FAST, KeyPositions::ONE, positional::<HLen>)
        .with_arguments("key").using(KeyAccess::RO)
        .docs(Group::Hash, "2.0.0", "Count the fields of a hash").from_level(1),
    command("hmget", -3, READ_FAST, KeyPositions::ONE, positional::<HMGet>)
        .with_arguments("key field...")
        .docs(Group::Hash, "2.0.0", "Read several fields of a hash")
        .complexity(super::BY_FIELDS).from_level(1),
    command("hstrlen", 3, READ_FAST, KeyPositions::ONE, |args, space| probe(true, args, space))
        .with_arguments("key field").using(KeyAccess::RO)
        .docs(Group::Hash, "3.2.0", "Count the bytes in a field of a hash").from_level(1),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::read::<HGet>(),
        OperationSpec::read::<HMGet>(),
        OperationSpec::read::<Probe>(),
        OperationSpec::read::<HLen>(),
    ],
    #[cfg(test)]
    examples: &["hexists k a", "hget k a", "hlen k", "hmget k a b", "hstrlen k a"],
};

/// Returns the cost of looking up `count` fields and copying their values. In a large hash, each value is
/// assumed to have the average length. Charging the size of the whole hash for each field would make even a few
/// HGETs exceed the work limit of a transaction.
pub(super) fn returning(meter: &Meter<'_>, key: &[u8], count: usize) -> u64 {
    let each = meter.len(key).max(meter.size(key) / meter.elements(key).max(1));
    touching(count) + copying(each.saturating_mul(count).min(MAX_ELEMENT_BYTES))
}

struct HGet;

impl Operation for HGet {
    const OPCODE: u8 = 0xa0;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "HGET";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, Blob<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), _): Self::Arguments<'a>) -> u64 {
        returning(meter, key, 1)
    }

    fn work(_: Db<'_>, _: &[u8]) -> u64 {
        touching(1)
    }
}

impl Read for HGet {
    fn run(db: Db<'_>, (Key(key), Blob(name)): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        reply::bulk_or_null(out, db.hash(key)?.get(name).map(|field| field.value));
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, (Key(key), _): Self::Arguments<'_>) -> Footprint {
        Footprint::default().returning(meter, key, 1)
    }
}

pub(super) struct HMGet;

impl Operation for HMGet {
    const OPCODE: u8 = 0xa1;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "HMGET";
    type Arguments<'a> = (Key<'a>, Names<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), names): Self::Arguments<'a>) -> u64 {
        returning(meter, key, names.len())
    }

    fn may_join((_, names): Self::Arguments<'_>) -> bool {
        names.len() <= super::MAX_JOINED
    }

    fn work(db: Db<'_>, packed: &[u8]) -> u64 {
        whole::<Self>(packed).map_or(0, |(Key(key), names)| match names.len() {
            few @ ..=4 => touching(few),
            many => returning(&Meter::of(db), key, many),
        })
    }
}

impl Read for HMGet {
    fn run(db: Db<'_>, (Key(key), names): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let hash = db.hash(key)?;
        write_values(db.command_limits(), out, names, |name| hash.get(name).map(|field| field.value))
    }

    fn footprint(meter: &Meter<'_>, (Key(key), names): Self::Arguments<'_>) -> Footprint {
        // A field may be named more than once.
        let rounds = names.len().div_ceil(meter.elements(key).max(1));
        Footprint::default()
            .replying(names.len(), meter.bytes_of_elements(key, names.len()).saturating_mul(rounds))
    }
}

/// Appends an array with the value that `find` returns for each field name, or null for a missing field. Fails
/// if the reply exceeds the reply limit.
pub(super) fn write_values<'n, 'v>(
    command_limits: CommandLimits,
    out: &mut Vec<u8>,
    names: Names<'n>,
    mut find: impl FnMut(&'n [u8]) -> Option<&'v [u8]>,
) -> Replied {
    command_limits.check_work(names.len(), 0)?;
    let start = out.len();
    reply::array(out, names.len());
    for Blob(name) in names {
        reply::bulk_or_null(out, find(name));
        // Check the size after every value: naming one long value a thousand times could otherwise build a
        // reply of gigabytes.
        command_limits.check_reply(out.len() - start)?;
    }
    Ok(())
}

/// The operation that implements HEXISTS and HSTRLEN.
struct Probe;

impl Operation for Probe {
    const OPCODE: u8 = 0xa2;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "HEXISTS";
    const MAY_JOIN: bool = true;
    /// The key, the field, and whether to return the value's length (HSTRLEN) instead of 1 (HEXISTS).
    type Arguments<'a> = (Key<'a>, Blob<'a>, bool);

    fn cost<'a>(_: &mut Meter<'a>, _: Self::Arguments<'a>) -> u64 {
        touching(1)
    }

    fn words((key, name, is_length): Self::Arguments<'_>) -> Argv {
        (key, name).words(Argv::of(if is_length { "HSTRLEN" } else { Self::NAME }))
    }
}

impl Read for Probe {
    fn run(db: Db<'_>, (Key(key), Blob(name), is_length): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let field = db.hash(key)?.get(name);
        reply::count(out, field.map_or(0, |field| if is_length { field.value.len() } else { 1 }));
        Ok(())
    }
}

fn probe(is_length: bool, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (key, name) = Parser::new(args).take()?;
    Probe::encode((key, name, is_length), space)
}

struct HLen;

impl Operation for HLen {
    const OPCODE: u8 = 0xa3;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "HLEN";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = Key<'a>;

    fn cost<'a>(_: &mut Meter<'a>, _: Key<'a>) -> u64 {
        FIND
    }
}

impl Read for HLen {
    fn run(db: Db<'_>, Key(key): Key<'_>, out: &mut Vec<u8>) -> Replied {
        reply::count(out, db.hash(key)?.len());
        Ok(())
    }
}

#[cfg(test)]
mod tests {

    use crate::kv::commands::hashes::tests::client;

    #[test]
    fn hash_reads_treat_missing_keys_and_expired_fields_as_absent() {
        let mut client = client();
        client.check(&[
            ("hset h c three", ":1|"),
            ("hget h b", "$1|2|"),
            ("hmget h c x a a", "*4|$5|three|_|$1|1|$1|1|"),
            ("hexists h c", ":1|"),
            ("hstrlen h c", ":5|"),
            ("hlen h", ":3|"),
            ("hlen none", ":0|"),
        ]);
        client.tick(100_000, 0);
        assert_eq!(client.say("hlen h"), ":2|");
        for key in ["h", "none"] {
            for (name, reply) in [("hget", "_|"), ("hmget", "*1|_|"), ("hexists", ":0|"), ("hstrlen", ":0|")]
            {
                assert_eq!(client.say(&format!("{name} {key} b")), reply, "{name} {key}");
            }
        }
    }

    #[test]
    fn hmget_and_hgetex_fail_when_repeated_fields_exceed_the_reply_limit() {
        let mut client = client();
        client.say(&format!("hset h a {}", "x".repeat(1 << 20)));
        let names = " a".repeat(17);
        client.check(&[
            (&format!("hmget h{names}"), "-ERR reply exceeds maximum allowed size|"),
            (&format!("hgetex h ex 5 fields 17{names}"), "-ERR reply exceeds maximum allowed size|"),
            ("httl h fields 1 a", "*1|:-1|"),
        ]);
    }
}
