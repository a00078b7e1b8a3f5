//! HDEL, HGETDEL and HGETEX: commands that remove hash fields, or return them and change their TTL.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::get::{HMGet, returning, write_values};
use super::options::{self, Condition, only_fields, show_fields};
use super::{Names, expiry, type_first};
use crate::command::{CommandError, CommandInfo, Group, KeyAccess, KeyPositions, WRITE_FAST, command};
use crate::kv::commands::collections::refusal::refuse;
use crate::kv::encoding::meter::touching;
use crate::kv::encoding::*;
use crate::kv::store::{DbMut, Kind};
use crate::kv::{Returns, reply};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("hdel", -3, WRITE_FAST, KeyPositions::ONE, positional::<HDel>)
        .with_arguments("key field...").using(KeyAccess::RW_DELETE)
        .docs(Group::Hash, "2.0.0", "Remove fields of a hash")
        .complexity(super::BY_FIELDS).from_level(1),
    command("hgetdel", -5, WRITE_FAST, KeyPositions::ONE, hgetdel)
        .with_arguments("key FIELDS (numfields:int field...)").using(KeyAccess::RW_ACCESS_DELETE)
        .docs(Group::Hash, "8.0.0", "Read fields of a hash, and remove them")
        .complexity(super::BY_FIELDS).from_level(1),
    command("hgetex", -5, WRITE_FAST, KeyPositions::ONE, hgetex)
        .with_arguments("key [EX seconds:int|PX milliseconds:int|EXAT unix-time-seconds:time|\
            PXAT unix-time-milliseconds:time|PERSIST] FIELDS (numfields:int field...)")
        .docs(Group::Hash, "8.0.0", "Read fields of a hash, and change their TTL")
        .complexity(super::BY_FIELDS).from_level(1),
];

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::write::<HDel>(), OperationSpec::write::<HGetEx>()],
    #[cfg(test)]
    examples: &[
        "hdel k a b", "hgetdel k fields 2 a b", "hgetex k fields 1 a", "hgetex k persist fields 1 a",
        "hgetex k exat 5 fields 1 a",
    ],
};

/// Removes the named fields and returns how many existed. Publishes the keyspace event `hdel` if any field was
/// removed.
pub(super) fn remove<'a>(
    db: &mut DbMut<'_>,
    key: &[u8],
    names: impl Iterator<Item = &'a [u8]>,
) -> Result<usize, CommandError> {
    db.edit_hash(key, |hash| {
        let removed = names.filter(|name| hash.remove(name)).count();
        if removed > 0 {
            hash.notify("hdel");
        }
        removed
    })
}

struct HDel;

impl Operation for HDel {
    const OPCODE: u8 = 0x24;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "HDEL";
    const IS_BOUNDED: bool = true;
    type Arguments<'a> = (Key<'a>, Names<'a>);

    fn cost<'a>(_: &mut Meter<'a>, (_, names): Self::Arguments<'a>) -> u64 {
        touching(names.len())
    }

    fn may_join((_, names): Self::Arguments<'_>) -> bool {
        names.len() <= super::MAX_JOINED
    }
}

impl Write for HDel {
    fn run(db: &mut DbMut<'_>, (Key(key), names): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        db.command_limits().check_work(names.len(), 0)?;
        reply::count(out, remove(db, key, names.map(|Blob(name)| name))?);
        Ok(())
    }
}

/// The operation that implements HGETDEL, and HGETEX with an expiry option.
struct HGetEx;

/// A TTL of zero, which deletes the fields. HGETDEL is encoded as HGETEX with this TTL. The TTL is relative, so
/// a correction of the cluster's Unix time cannot move the expiry into the future.
const ENDED: TtlChange = TtlChange::For(0);

impl Operation for HGetEx {
    const OPCODE: u8 = 0x25;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "HGETEX";
    type Arguments<'a> = (Key<'a>, TtlChange, Names<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), _, names): Self::Arguments<'a>) -> u64 {
        returning(meter, key, names.len()) + expiry::cost(meter, key, names)
    }

    fn is_valid((_, ttl_change, _): Self::Arguments<'_>) -> bool {
        ttl_change != TtlChange::Kept
    }

    fn words((key, ttl_change, names): Self::Arguments<'_>) -> Argv {
        let argv = match ttl_change {
            ENDED => key.words(Argv::of("HGETDEL")),
            _ => (key, ttl_change)
                .words(Argv::of(Self::NAME))
                .flag(ttl_change == TtlChange::Forever, "PERSIST"),
        };
        show_fields(argv, names)
    }

    fn returns(_: &[u8]) -> Returns {
        Returns::Many
    }
}

impl Write for HGetEx {
    /// Returns the values, and then changes or deletes the fields. The reply is written first, so that nothing
    /// has changed if it exceeds the reply limit.
    fn run(
        db: &mut DbMut<'_>,
        (Key(key), ttl_change, names): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        let hash = db.hash(key)?;
        let deadline = options::deadline(db, ttl_change, "hgetex")?;
        let is_over = ttl_change == ENDED || (deadline != 0 && db.time().is_over(deadline));

        // If the command deletes the fields, a field that is named twice must be returned as null the second
        // time.
        let mut gone = BTreeSet::new();
        write_values(db.command_limits(), out, names, |name| {
            hash.get(name).filter(|_| !is_over || gone.insert(name)).map(|field| field.value)
        })?;
        if is_over {
            return remove(db, key, names.map(|Blob(name)| name)).map(drop);
        }
        expiry::set_deadlines(db, key, names, Condition::Always, deadline, |_| {})
    }

    fn footprint(
        meter: &Meter<'_>,
        (Key(key), ttl_change, names): Self::Arguments<'_>,
        usual: Footprint,
    ) -> Footprint {
        let added = if ttl_change.keeps_for_a_time() { expiry::bytes_of_ttls(names) } else { 0 };
        usual.adding(added).replying(names.len(), meter.bytes_of_elements(key, 1).saturating_mul(names.len()))
    }
}

fn hgetdel(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    type_first::<HGetEx>(args, space, |key, args| Ok((key, ENDED, only_fields(args)?)))
}

/// Parses HGETEX. Without an expiry option the command changes nothing, so it is encoded as the read HMGET.
fn hgetex(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let key = args.take()?;
    match options::of_hgetex(args) {
        Ok((Some(ttl_change), names)) => HGetEx::encode((key, ttl_change, names), space),
        Ok((None, names)) => HMGet::encode((key, names), space),
        Err(error) => refuse(Kind::Hash, key, &error, false, space),
    }
}

#[cfg(test)]
mod tests {
    use crate::kv::commands::hashes::tests::client;

    #[test]
    fn removing_the_last_hash_field_deletes_the_key() {
        for remove in ["hdel h", "hgetdel h fields 2", "hgetex h ex 0 fields 2", "hgetex h pxat 0 fields 2"] {
            let mut client = client();
            let mut events = |names| client.events_of(&format!("{remove} {names}"));
            assert!(events("x y").is_empty());
            assert_eq!(events("a x"), ["hdel h"]);
            assert_eq!(events("b b"), ["hdel h", "del h"]);
            assert!(events("a b").is_empty());
            assert_eq!(client.say("exists h"), ":0|");
        }
    }

    #[test]
    fn hdel_and_hgetdel_remove_a_repeated_field_only_once() {
        client().check(&[
            ("hdel h a a x", ":1|"),
            ("hgetdel h fields 3 b b x", "*3|$1|2|_|_|"),
            ("hgetdel h fields 1 b", "*1|_|"),
        ]);
    }

    #[test]
    fn hgetex_changes_the_ttl_of_existing_fields_only() {
        let mut client = client();
        client.check(&[
            ("hgetex h fields 2 b x", "*2|$1|2|_|"),
            ("hgetex h ex 5 fields 3 a a x", "*3|$1|1|$1|1|_|"),
            ("httl h fields 3 a b x", "*3|:5|:100|:-2|"),
            ("hgetex h persist fields 1 b", "*1|$1|2|"),
            ("httl h fields 1 b", "*1|:-1|"),
        ]);
        assert!(client.events_of("hgetex h persist fields 1 b").is_empty());
        assert!(client.events_of("hgetex h ex 5 fields 1 x").is_empty());
        assert_eq!(client.events_of("hgetex h persist fields 2 a b"), ["hpersist h"]);
        assert_eq!(client.events_of("hgetex h exat 9999 fields 2 a b"), ["hexpire h"]);
    }
}
