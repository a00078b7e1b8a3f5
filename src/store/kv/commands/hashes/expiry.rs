//! HEXPIRE, HPERSIST, HTTL and their variants: set, clear and read the expiry times of hash fields.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::get::returning;
use super::options::{self, Condition, Expiry, only_fields, show_fields};
use super::{Names, type_first};
use crate::command::{CommandInfo, Group, KeyAccess, KeyPositions, Pack, READ_FAST, WRITE_FAST, command};
use crate::kv::encoding::meter::touching;
use crate::kv::encoding::*;
use crate::kv::reply;
use crate::kv::store::{Db, DbMut};
use crate::time::Millis;

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    writing("hexpire", -6, |args, space| hexpire(TimeUnit::Seconds, args, space), "Give fields of a hash a TTL in seconds")
        .with_arguments("key seconds:int [NX|XX|GT|LT] FIELDS (numfields:int field...)"),
    writing("hexpireat", -6, |args, space| hexpire(TimeUnit::UnixSeconds, args, space), "Let fields of a hash expire at a Unix time in seconds")
        .with_arguments("key unix-time-seconds:time [NX|XX|GT|LT] FIELDS (numfields:int field...)"),
    writing("hpexpire", -6, |args, space| hexpire(TimeUnit::Millis, args, space), "Give fields of a hash a TTL in milliseconds")
        .with_arguments("key milliseconds:int [NX|XX|GT|LT] FIELDS (numfields:int field...)"),
    writing("hpexpireat", -6, |args, space| hexpire(TimeUnit::UnixMillis, args, space), "Let fields of a hash expire at a Unix time in milliseconds")
        .with_arguments("key unix-time-milliseconds:time [NX|XX|GT|LT] FIELDS (numfields:int field...)"),
    writing("hpersist", -5, hpersist, "Remove the expiry times of fields of a hash"),
    reading("hexpiretime", |args, space| httl(TimeUnit::UnixSeconds, args, space), "Tell the Unix times in seconds at which fields expire"),
    reading("hpexpiretime", |args, space| httl(TimeUnit::UnixMillis, args, space), "Tell the Unix times in milliseconds at which fields expire"),
    reading("hpttl", |args, space| httl(TimeUnit::Millis, args, space), "Tell how many milliseconds fields have left"),
    reading("httl", |args, space| httl(TimeUnit::Seconds, args, space), "Tell how many seconds fields have left"),
];

const fn writing(name: &'static str, arity: i32, pack: Pack, summary: &'static str) -> CommandInfo {
    command(name, arity, WRITE_FAST, KeyPositions::ONE, pack)
        .with_arguments("key FIELDS (numfields:int field...)")
        .using(KeyAccess::RW_UPDATE)
        .docs(Group::Hash, "7.4.0", summary)
        .complexity(super::BY_FIELDS)
        .from_level(1)
}

const fn reading(name: &'static str, pack: Pack, summary: &'static str) -> CommandInfo {
    writing(name, -5, pack, summary).with_flags(READ_FAST).using(KeyAccess::RO_ACCESS)
}

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::write::<HExpire>(), OperationSpec::write::<HPersist>(), OperationSpec::read::<HTtl>()],
    #[cfg(test)]
    examples: &[
        "hexpire k 10 fields 2 a b", "hexpireat k 10 nx fields 1 a", "hpexpire k 0 gt fields 1 a",
        "hpexpireat k 10 fields 1 a lt", "hpersist k fields 1 a", "hexpiretime k fields 1 a",
        "hpexpiretime k fields 1 a", "hpttl k fields 1 a", "httl k fields 2 a b",
    ],
};

/// The result of an expiry command for one field. The discriminant is the integer that Redis replies with.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Missing = -2,
    HasNoDeadline = -1,
    ConditionFailed = 0,
    Changed = 1,
    Deleted = 2,
}

/// Sets the expiry time of each field in `names` to `deadline`, or clears it if `deadline` is 0, and calls
/// `report` with each field's outcome. As in Redis, an expiry time in the past deletes the fields.
pub(super) fn set_deadlines(
    db: &mut DbMut<'_>,
    key: &[u8],
    names: Names<'_>,
    condition: Condition,
    deadline: Millis,
    mut report: impl FnMut(Outcome),
) -> Replied {
    let command_limits = db.command_limits();
    command_limits.check_work(names.len(), 0)?;
    // Changing a field's expiry time rewrites the field together with its value. Count the value against the
    // work limit once for every time that the field is named.
    let (hash, time) = (db.hash(key)?, db.time());
    let lengths = names.filter_map(|Blob(name)| hash.get(name)).map(|field| field.value.len());
    command_limits.check_work(0, lengths.fold(0, usize::saturating_add))?;
    let (success, event) = match deadline {
        0 => (Outcome::Changed, "hpersist"),
        _ if time.is_over(deadline) => (Outcome::Deleted, "hdel"),
        _ => (Outcome::Changed, "hexpire"),
    };
    db.edit_hash(key, |hash| {
        let mut has_changed = false;
        for Blob(name) in names {
            let outcome = match hash.view().get(name).map(|field| field.deadline) {
                None => Outcome::Missing,
                Some(0) if deadline == 0 => Outcome::HasNoDeadline,
                Some(old) if !condition.admits(time.end(old), time.end(deadline)) => Outcome::ConditionFailed,
                Some(_) => success,
            };
            has_changed |= match outcome {
                Outcome::Changed => hash.set_deadline(name, deadline),
                Outcome::Deleted => hash.remove(name),
                Outcome::Missing | Outcome::HasNoDeadline | Outcome::ConditionFailed => false,
            };
            report(outcome);
        }
        if has_changed {
            hash.notify(event);
        }
    })
}

/// Returns the cost of [`set_deadlines`], which rewrites each field and also updates the hash's index of expiry
/// times.
pub(super) fn cost(meter: &Meter<'_>, key: &[u8], names: Names<'_>) -> u64 {
    2 * returning(meter, key, names.len()) + touching(names.len())
}

/// Returns the bytes that the expiry times of the fields `names` may add to a hash.
pub(super) fn bytes_of_ttls(names: Names<'_>) -> usize {
    names.room() + names.len() * Footprint::INDEX_ENTRY
}

struct HExpire;

impl HExpire {
    const fn command(unit: TimeUnit) -> &'static str {
        match unit {
            TimeUnit::Seconds => "hexpire",
            TimeUnit::Millis => "hpexpire",
            TimeUnit::UnixSeconds => "hexpireat",
            TimeUnit::UnixMillis => "hpexpireat",
        }
    }
}

impl Operation for HExpire {
    const OPCODE: u8 = 0x26;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "HEXPIRE";
    type Arguments<'a> = (Key<'a>, Expiry, Condition, Names<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), .., names): Self::Arguments<'a>) -> u64 {
        cost(meter, key, names)
    }

    fn is_valid((_, _, condition, _): Self::Arguments<'_>) -> bool {
        !condition.is_on_fields()
    }

    fn words((key, expiry, condition, names): Self::Arguments<'_>) -> Argv {
        let name = Self::command(expiry.unit).to_ascii_uppercase();
        show_fields((key, expiry, condition).words(Argv(alloc::vec![name.into()])), names)
    }
}

impl Write for HExpire {
    fn run(db: &mut DbMut<'_>, arguments: Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let (Key(key), expiry, condition, names) = arguments;
        // Check the key's type first, because Redis reports `WRONGTYPE` before an invalid expiry time.
        db.hash(key)?;
        let deadline = options::deadline(db, expiry.ttl_change(), Self::command(expiry.unit))?;
        reply::array(out, names.len());
        set_deadlines(db, key, names, condition, deadline, |outcome| reply::integer(out, outcome as i64))
    }

    fn footprint(_: &Meter<'_>, (.., names): Self::Arguments<'_>, usual: Footprint) -> Footprint {
        usual.adding(bytes_of_ttls(names))
    }
}

struct HPersist;

impl Operation for HPersist {
    const OPCODE: u8 = 0x27;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "HPERSIST";
    type Arguments<'a> = (Key<'a>, Names<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), names): Self::Arguments<'a>) -> u64 {
        cost(meter, key, names)
    }

    fn words((key, names): Self::Arguments<'_>) -> Argv {
        show_fields(key.words(Argv::of(Self::NAME)), names)
    }
}

impl Write for HPersist {
    fn run(db: &mut DbMut<'_>, (Key(key), names): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        reply::array(out, names.len());
        set_deadlines(db, key, names, Condition::Always, 0, |outcome| reply::integer(out, outcome as i64))
    }
}

/// The operation that implements HTTL, HPTTL, HEXPIRETIME and HPEXPIRETIME, which differ only in the time unit
/// of the reply.
struct HTtl;

impl Operation for HTtl {
    const OPCODE: u8 = 0xa4;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "HTTL";
    type Arguments<'a> = (Key<'a>, TimeUnit, Names<'a>);

    fn cost<'a>(_: &mut Meter<'a>, (.., names): Self::Arguments<'a>) -> u64 {
        touching(names.len())
    }

    fn words((key, unit, names): Self::Arguments<'_>) -> Argv {
        let name = match unit {
            TimeUnit::Seconds => Self::NAME,
            TimeUnit::Millis => "HPTTL",
            TimeUnit::UnixSeconds => "HEXPIRETIME",
            TimeUnit::UnixMillis => "HPEXPIRETIME",
        };
        show_fields(key.words(Argv::of(name)), names)
    }

    fn may_join((.., names): Self::Arguments<'_>) -> bool {
        names.len() <= super::MAX_JOINED
    }
}

impl Read for HTtl {
    /// Replies with the TTL or expiry time of each field. Seconds are rounded up, whereas the TTL command
    /// rounds to the nearest second.
    fn run(db: Db<'_>, (Key(key), unit, names): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let hash = db.hash(key)?;
        db.command_limits().check_work(names.len(), 0)?;
        reply::array(out, names.len());
        for Blob(name) in names {
            let time = match hash.get(name).map(|field| field.deadline) {
                None => Outcome::Missing as i64,
                Some(0) => Outcome::HasNoDeadline as i64,
                Some(deadline) => {
                    let millis = if unit.is_relative() {
                        db.remaining(deadline)
                    } else {
                        db.time().unix_end(deadline)
                    };
                    i64::try_from(if unit.is_seconds() { millis.div_ceil(1_000) } else { millis })
                        .unwrap_or(i64::MAX)
                }
            };
            reply::integer(out, time);
        }
        Ok(())
    }

    fn footprint(_: &Meter<'_>, (.., names): Self::Arguments<'_>) -> Footprint {
        Footprint::of_numbers(names.len())
    }
}

fn hexpire(unit: TimeUnit, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    type_first::<HExpire>(args, space, |key, mut args| {
        let expiry = Expiry::parse(unit, args.word()?, HExpire::command(unit))?;
        let (condition, names) = options::of_hexpire(args)?;
        Ok((key, expiry, condition, names))
    })
}

fn hpersist(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    type_first::<HPersist>(args, space, |key, args| Ok((key, only_fields(args)?)))
}

fn httl(unit: TimeUnit, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    type_first::<HTtl>(args, space, |key, args| Ok((key, unit, only_fields(args)?)))
}

#[cfg(test)]
mod tests {

    use crate::kv::commands::hashes::tests::client;
    use crate::replica::StateMachine;

    #[test]
    fn hexpire_conditions_treat_a_missing_ttl_as_infinite() {
        for (options, replies) in [
            ("5", ":1|:1"),
            ("5 nx", ":1|:0"),
            ("5 xx", ":0|:1"),
            ("100 gt", ":0|:0"),
            ("101 gt", ":0|:1"),
            ("100 lt", ":1|:0"),
            ("99 lt", ":1|:1"),
            ("0", ":2|:2"),
            ("0 gt", ":0|:0"),
            ("0 xx", ":0|:2"),
        ] {
            let reply = client().say(&format!("hexpire h {options} fields 3 a b x"));
            assert_eq!(reply, format!("*3|{replies}|:-2|"), "{options}");
        }
    }

    #[test]
    fn httl_and_hexpiretime_round_seconds_up() {
        client().check(&[
            ("hpexpire h 1001 fields 1 a", "*1|:1|"),
            ("httl h fields 2 a b", "*2|:2|:100|"),
            ("hpttl h fields 1 a", "*1|:1001|"),
            ("hexpiretime h fields 1 a", "*1|:1002|"),
            ("hexpireat h 2000 fields 1 a", "*1|:1|"),
            ("hpersist h fields 3 b b x", "*3|:1|:-1|:-2|"),
            ("hpexpiretime h fields 3 a b x", "*3|:2000000|:-1|:-2|"),
            ("httl none fields 2 a b", "*2|:-2|:-2|"),
            ("ttl h", ":-1|"),
        ]);
    }

    #[test]
    fn hexpire_and_hpersist_publish_one_event_only_if_a_field_changes() {
        let mut client = client();
        assert!(client.events_of("hexpire h 5 gt fields 3 a b x").is_empty());
        assert!(client.events_of("hpersist h fields 2 a x").is_empty());
        assert!(client.events_of("hexpire none 5 fields 1 a").is_empty());
        assert_eq!(client.events_of("hexpire h 100 fields 1 b"), ["hexpire h"]);
        assert_eq!(client.events_of("hpersist h fields 2 a b"), ["hpersist h"]);
        assert_eq!(client.events_of("hexpireat h 1 fields 2 a b"), ["hdel h", "del h"]);
    }

    #[test]
    fn clock_change_affects_only_hash_fields_with_absolute_expiry() {
        let mut client = client();
        assert!(client.store.correct_unix_time(0));
        client.say("hexpireat h 1100 fields 1 a");
        assert!(client.store.correct_unix_time(30_000));
        client.check(&[
            ("httl h fields 2 a b", "*2|:70|:100|"),
            ("hexpiretime h fields 2 a b", "*2|:1100|:1130|"),
            ("hexpireat h 1130 lt fields 2 a b", "*2|:0|:0|"),
        ]);
        client.tick(70_000, 0);
        assert_eq!(client.say("hkeys h"), "*1|$1|b|");
        assert!(!client.store.correct_unix_time(0), "the field would come back");
        client.tick(0, 8);
        assert!(client.store.correct_unix_time(0));
        assert_eq!(client.say("hkeys h"), "*1|$1|b|");
    }

    #[test]
    fn hexpire_is_refused_if_it_would_rewrite_too_many_bytes() {
        let mut client = client();
        client.say(&format!("hset h a {}", "x".repeat(1 << 20)));
        let reply = client.say(&format!("hexpire h 5 fields 257{}", " a".repeat(257)));
        assert!(reply.starts_with("-ERR the command would work on more than"), "{reply}");
        assert_eq!(client.say("httl h fields 1 a"), "*1|:-1|");
    }

    #[test]
    fn hash_key_is_deleted_when_its_last_field_expires() {
        let mut client = client();
        client.say("hexpire h 200 fields 1 a");
        client.tick(199_999, 0);
        client.check(&[("hpttl h fields 2 a b", "*2|:1|:-2|"), ("exists h", ":1|")]);
        client.tick(1, 0);
        client.check(&[("hpersist h fields 1 a", "*1|:-2|"), ("exists h", ":0|"), ("type h", "+none|")]);
    }
}
