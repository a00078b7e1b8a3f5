//! HSET, HMSET, HSETNX and HSETEX: commands that write fields.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::Entries;
use super::options::{self, Condition, show_fields};
use crate::command::{CommandError, CommandInfo, GROW_FAST, Group, KeyAccess, KeyPositions, command};
use crate::kv::encoding::meter::{copying, touching};
use crate::kv::encoding::*;
use crate::kv::reply;
use crate::kv::store::DbMut;

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("hmset", -4, GROW_FAST, KeyPositions::ONE, |args, space| hset("hmset", true, args, space))
        .with_arguments("key (field value)...").using(KeyAccess::RW_UPDATE)
        .docs(Group::Hash, "2.0.0", "Write fields of a hash, and reply OK")
        .complexity(super::BY_FIELDS).from_level(1),
    command("hset", -4, GROW_FAST, KeyPositions::ONE, |args, space| hset("hset", false, args, space))
        .with_arguments("key (field value)...").using(KeyAccess::RW_UPDATE)
        .docs(Group::Hash, "2.0.0", "Write fields of a hash, and count the new ones")
        .complexity(super::BY_FIELDS).from_level(1),
    command("hsetex", -6, GROW_FAST, KeyPositions::ONE, hsetex)
        .with_arguments("key [NX|XX] [FNX|FXX] [EX seconds:int|PX milliseconds:int|EXAT unix-time-seconds:time|\
            PXAT unix-time-milliseconds:time|KEEPTTL] FIELDS (numfields:int (field value)...)")
        .using(KeyAccess::RW_UPDATE)
        .docs(Group::Hash, "8.0.0", "Write fields of a hash with a TTL")
        .complexity(super::BY_FIELDS).from_level(1),
    command("hsetnx", 4, GROW_FAST, KeyPositions::ONE, hsetnx)
        .with_arguments("key field value").using(KeyAccess::RW_INSERT)
        .docs(Group::Hash, "2.0.0", "Write a field of a hash unless it exists").from_level(1),
];

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::growing::<HSet>(), OperationSpec::growing::<HSetEx>(), OperationSpec::growing::<HSetIf>()],
    #[cfg(test)]
    examples: &[
        "hmset k a 1 b 2", "hset k a 1", "hsetex k fields 1 a 1", "hsetex k fxx keepttl fields 2 a 1 b 2",
        "hsetex k ex 10 fields 1 a 1", "hsetex k nx fnx fields 1 a 1", "hsetnx k a 1",
    ],
};

fn cost<'a>(meter: &mut Meter<'a>, key: &'a [u8], entries: Entries<'a>) -> u64 {
    meter.adds(key, entries.len(), entries.room());
    touching(entries.len()) + copying(entries.room())
}

/// The operation that implements HSET and HMSET.
struct HSet;

impl Operation for HSet {
    const OPCODE: u8 = 0x20;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "HSET";
    const IS_BOUNDED: bool = true;
    /// The key, whether to reply `OK` (HMSET) instead of a count (HSET), and the fields with their values.
    type Arguments<'a> = (Key<'a>, bool, Entries<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), _, entries): Self::Arguments<'a>) -> u64 {
        cost(meter, key, entries)
    }

    fn words((key, replies_ok, entries): Self::Arguments<'_>) -> Argv {
        (key, entries).words(Argv::of(if replies_ok { "HMSET" } else { Self::NAME }))
    }

    fn may_join((.., entries): Self::Arguments<'_>) -> bool {
        entries.len() <= super::MAX_JOINED
    }
}

impl Write for HSet {
    /// Writes the fields, and clears any TTL that they had.
    fn run(
        db: &mut DbMut<'_>,
        (Key(key), replies_ok, entries): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        db.command_limits().check_work(entries.len(), entries.room())?;
        let new = db.edit_hash(key, |hash| {
            hash.notify("hset");
            entries.map(|(Blob(name), Blob(value))| usize::from(hash.insert(name, value, 0))).sum()
        })?;
        if replies_ok {
            reply::ok(out)
        } else {
            reply::count(out, new)
        }
        Ok(())
    }
}

/// The operation that implements HSETEX, and HSETNX as HSETEX with FNX.
struct HSetEx;

impl Operation for HSetEx {
    const OPCODE: u8 = 0x21;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "HSETEX";
    type Arguments<'a> = (Key<'a>, Condition, TtlChange, Entries<'a>);

    /// Charges for up to three accesses to each field: the lookup for FNX or FXX, the write, and the removal if
    /// the expiry time has already passed.
    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), _, ttl_change, entries): Self::Arguments<'a>) -> u64 {
        cost(meter, key, entries)
            + touching(entries.len()) * (1 + u64::from(ttl_change != TtlChange::Forever))
    }

    fn is_valid((_, condition, ..): Self::Arguments<'_>) -> bool {
        condition == Condition::Always || condition.is_on_fields()
    }

    fn words((key, condition, ttl_change, entries): Self::Arguments<'_>) -> Argv {
        show_fields((key, condition, ttl_change).words(Argv::of(Self::NAME)), entries)
    }

    fn may_join((.., entries): Self::Arguments<'_>) -> bool {
        entries.len() <= super::MAX_JOINED
    }
}

impl Write for HSetEx {
    /// Writes all the fields if the FNX or FXX condition holds, and none of them otherwise.
    fn run(db: &mut DbMut<'_>, arguments: Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let (Key(key), condition, ttl_change, entries) = arguments;
        db.command_limits().check_work(entries.len(), entries.room())?;
        let deadline = options::deadline(db, ttl_change, "hsetex")?;
        let is_over = deadline != 0 && db.time().is_over(deadline);
        let names = || entries.map(|(Blob(name), _)| name);
        let is_set = db.edit_hash(key, |hash| {
            let must_exist = condition == Condition::Fxx;
            if condition.is_on_fields() && names().any(|name| hash.view().get(name).is_some() != must_exist) {
                return false;
            }
            for (Blob(name), Blob(value)) in entries {
                let deadline = match ttl_change {
                    TtlChange::Kept => hash.view().get(name).map_or(0, |old| old.deadline),
                    _ if is_over => 0,
                    _ => deadline,
                };
                hash.insert(name, value, deadline);
            }
            hash.notify("hset");
            if deadline != 0 && !is_over {
                hash.notify("hexpire");
            }
            true
        })?;
        // The expiry time has already passed. As in Redis, write the fields and then delete them, so that
        // subscribers get both keyspace events.
        if is_set && is_over {
            super::take::remove(db, key, names())?;
        }
        reply::count(out, usize::from(is_set));
        Ok(())
    }
}

/// HSETEX with the option NX or XX, which makes the write depend on whether the key exists, as in Valkey.
struct HSetIf;

impl Operation for HSetIf {
    const OPCODE: u8 = 0x28;
    const LEVEL: u64 = 2;
    const NAME: &'static str = "HSETEX";
    /// Whether the key must exist (XX) or must not exist (NX), followed by the arguments of a plain HSETEX.
    type Arguments<'a> = (bool, <HSetEx as Operation>::Arguments<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (_, arguments): Self::Arguments<'a>) -> u64 {
        HSetEx::cost(meter, arguments)
    }

    fn words((exists, arguments): Self::Arguments<'_>) -> Argv {
        HSetEx::words(arguments).and(if exists { b"XX" } else { b"NX" })
    }
}

impl Write for HSetIf {
    fn run(
        db: &mut DbMut<'_>,
        (exists, arguments @ (Key(key), ..)): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        if db.edit_hash(key, |hash| hash.view().len() > 0)? == exists {
            return HSetEx::run(db, arguments, out);
        }
        reply::count(out, 0);
        Ok(())
    }
}

fn hset(name: &'static str, replies_ok: bool, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (key, entries) = Parser::new(args).take().map_err(|_| CommandError::Arity(name))?;
    HSet::encode((key, replies_ok, entries), space)
}

fn hsetex(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let key = args.take()?;
    match options::of_hsetex(args)? {
        (None, condition, ttl_change, entries) => {
            HSetEx::encode((key, condition, ttl_change, entries), space)
        }
        (Some(exists), condition, ttl_change, entries) => {
            HSetIf::encode((exists, (key, condition, ttl_change, entries)), space)
        }
    }
}

fn hsetnx(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (key, entries) = Parser::new(args).take()?;
    HSetEx::encode((key, Condition::Fnx, TtlChange::Forever, entries), space)
}

#[cfg(test)]
mod tests {
    use crate::kv::commands::hashes::tests::client;

    #[test]
    fn hset_counts_new_fields_and_clears_the_ttl_of_overwritten_fields() {
        let mut client = client();
        client.check(&[
            ("hset h b 3 c 4 c 5 '' ''", ":2|"),
            ("hmset h a 0", "+OK|"),
            ("hsetnx h a 9", ":0|"),
            ("hsetnx h d 9", ":1|"),
            ("hmget h a b c '' d", "*5|$1|0|$1|3|$1|5|$0||$1|9|"),
            ("httl h fields 1 b", "*1|:-1|"),
            ("hset string a 1 b", "-ERR wrong number of arguments for 'hset' command|"),
            ("hmset h a 1 b", "-ERR wrong number of arguments for 'hmset' command|"),
        ]);
        assert_eq!(client.events_of("hmset new a 1 b 2"), ["new new", "hset new"]);
        assert_eq!(client.events_of("hset new a 1"), ["hset new"]);
        assert_eq!(client.events_of("hsetnx new c 1"), ["hset new"]);
        assert!(client.events_of("hsetnx new c 1").is_empty());
    }

    #[test]
    fn hsetex_writes_all_fields_or_none() {
        client().check(&[
            ("hsetex h fnx fields 2 c 3 a 3", ":0|"),
            ("hsetex h fxx fields 2 a 3 c 3", ":0|"),
            ("hsetex none fxx fields 1 a 3", ":0|"),
            ("exists none", ":0|"),
            ("hmget h a b c", "*3|$1|1|$1|2|_|"),
            ("hsetex h fnx px 5000 fields 2 c 3 c 4", ":1|"),
            ("hsetex h keepttl fields 2 b 5 d 6", ":1|"),
            ("httl h fields 4 a b c d", "*4|:-1|:100|:5|:-1|"),
            ("hsetex h fxx fields 1 b 7", ":1|"),
            ("httl h fields 1 b", "*1|:-1|"),
            ("hmget h a b c d", "*4|$1|1|$1|7|$1|4|$1|6|"),
        ]);
    }

    #[test]
    fn hsetex_with_past_expiry_time_writes_and_then_deletes_the_fields() {
        let mut client = client();
        assert_eq!(client.events_of("hsetex n ex 1 fields 1 a 1"), ["new n", "hset n", "hexpire n"]);
        assert_eq!(client.events_of("hsetex m ex 0 fields 1 a 1"), ["new m", "hset m", "hdel m", "del m"]);
        assert_eq!(client.events_of("hsetex h exat 1 fields 1 a 1"), ["hset h", "hdel h"]);
        client.check(&[("exists m", ":0|"), ("hkeys h", "*1|$1|b|")]);
    }
}
