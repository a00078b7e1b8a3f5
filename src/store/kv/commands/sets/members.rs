//! SADD, SREM, SMOVE, SISMEMBER, SMISMEMBER and SCARD: commands that add, remove, test or count the members of
//! a set.

use alloc::vec::Vec;

use crate::command::{
    CommandInfo, GROW_FAST, Group, KeyAccess, KeyPositions, KeySpec, READ_FAST, WRITE_FAST, command,
};
use crate::kv::encoding::meter::{FIND, copying, reading, touching};
use crate::kv::encoding::*;
use crate::kv::reply;
use crate::kv::store::{Db, DbMut, SetMut};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("sadd", -3, GROW_FAST, KeyPositions::ONE, positional::<SAdd>)
        .with_arguments("key member...").using(KeyAccess::RW_INSERT)
        .docs(Group::Set, "1.0.0", "Add members to a set")
        .complexity("O(log N) for each given member, where N is the size of the set.")
        .from_level(1),
    command("scard", 2, READ_FAST, KeyPositions::ONE, positional::<SCard>)
        .with_arguments("key").using(KeyAccess::RO)
        .docs(Group::Set, "1.0.0", "Count the members of a set")
        .from_level(1),
    command("sismember", 3, READ_FAST, KeyPositions::ONE, positional::<SIsMember>)
        .with_arguments("key member").using(KeyAccess::RO)
        .docs(Group::Set, "1.0.0", "Test whether a set has a member")
        .complexity("O(log N) where N is the size of the set.")
        .from_level(1),
    command("smismember", -3, READ_FAST, KeyPositions::ONE, positional::<SMIsMember>)
        .with_arguments("key member...")
        .docs(Group::Set, "6.2.0", "Test for each given member whether a set has it")
        .complexity("O(log N) for each given member, where N is the size of the set.")
        .from_level(1),
    command("smove", 4, WRITE_FAST, KeyPositions::TWO, positional::<SMove>)
        .with_arguments("source:key destination:key member")
        .with_key_specs(&[KeySpec::at(1, KeyAccess::RW_ACCESS_DELETE), KeySpec::at(2, KeyAccess::RW_INSERT)])
        .docs(Group::Set, "1.0.0", "Take a member out of one set, and add it to another")
        .complexity("O(log N) where N is the size of the larger set.")
        .from_level(1),
    command("srem", -3, WRITE_FAST, KeyPositions::ONE, positional::<SRem>)
        .with_arguments("key member...").using(KeyAccess::RW_DELETE)
        .docs(Group::Set, "1.0.0", "Remove members from a set")
        .complexity("O(log N) for each given member, where N is the size of the set.")
        .from_level(1),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::growing::<SAdd>(),
        OperationSpec::write::<SRem>(),
        OperationSpec::write::<SMove>(),
        OperationSpec::read::<SCard>(),
        OperationSpec::read::<SIsMember>(),
        OperationSpec::read::<SMIsMember>(),
    ],
    #[cfg(test)]
    examples: &["sadd k a b", "scard k", "sismember k a", "smismember k a b", "smove k d a", "srem k a b"],
};

type Members<'a> = List<'a, Blob<'a>>;

/// Calls `change` for each member, and returns how many calls changed the set. Publishes the keyspace event
/// `event` if any did.
fn change_each<'a, 'e, 'm>(
    set: &mut SetMut<'a, 'e>,
    members: impl IntoIterator<Item = Blob<'m>>,
    change: impl Fn(&mut SetMut<'a, 'e>, &[u8]) -> bool,
    event: &'static str,
) -> usize {
    let changed = members.into_iter().filter(|Blob(member)| change(set, member)).count();
    if changed > 0 {
        set.notify(event);
    }
    changed
}

struct SAdd;

impl Operation for SAdd {
    const OPCODE: u8 = 0x34;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "SADD";
    const IS_BOUNDED: bool = true;
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, Members<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), members): Self::Arguments<'a>) -> u64 {
        meter.adds(key, members.len(), members.room());
        touching(members.len()) + copying(members.room())
    }
}

impl Write for SAdd {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, (Key(key), members): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let added = db.edit_set(key, |set| change_each(set, members, SetMut::insert, "sadd"))?;
        reply::count(out, added);
        Ok(())
    }
}

struct SRem;

impl Operation for SRem {
    const OPCODE: u8 = 0x35;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "SREM";
    const IS_BOUNDED: bool = true;
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, Members<'a>);

    fn cost<'a>(_: &mut Meter<'a>, (_, members): Self::Arguments<'a>) -> u64 {
        touching(members.len()) + reading(members.room())
    }
}

impl Write for SRem {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, (Key(key), members): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let removed = db.edit_set(key, |set| change_each(set, members, SetMut::remove, "srem"))?;
        reply::count(out, removed);
        Ok(())
    }
}

struct SMove;

impl Operation for SMove {
    const OPCODE: u8 = 0x36;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "SMOVE";
    const MAY_JOIN: bool = true;
    /// The source key, the destination key, and the member to move.
    type Arguments<'a> = (Key<'a>, Key<'a>, Blob<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (_, Key(to), member): Self::Arguments<'a>) -> u64 {
        meter.adds(to, 1, member.room());
        2 * touching(2) + copying(member.room())
    }
}

impl Write for SMove {
    fn run(
        db: &mut DbMut<'_>,
        (Key(from), Key(to), member): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        let source = db.set(from)?;
        // As in Redis, the type of the destination matters only if the source exists.
        if !source.is_empty() {
            db.set(to)?;
        }
        let is_member = source.contains(member.0);
        if is_member && from != to {
            db.edit_set(from, |set| change_each(set, [member], SetMut::remove, "srem"))?;
            db.edit_set(to, |set| change_each(set, [member], SetMut::insert, "sadd"))?;
        }
        reply::count(out, is_member.into());
        Ok(())
    }

    fn footprint(
        meter: &Meter<'_>,
        (_, Key(to), member): Self::Arguments<'_>,
        usual: Footprint,
    ) -> Footprint {
        usual.adding(meter.new_key(to) + member.room() + Footprint::INDEX_ENTRY)
    }
}

struct SCard;

impl Operation for SCard {
    const OPCODE: u8 = 0xb4;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "SCARD";
    const IS_BOUNDED: bool = true;
    const MAY_JOIN: bool = true;
    type Arguments<'a> = Key<'a>;

    fn cost<'a>(_: &mut Meter<'a>, _: Key<'a>) -> u64 {
        FIND
    }
}

impl Read for SCard {
    fn run(db: Db<'_>, Key(key): Key<'_>, out: &mut Vec<u8>) -> Replied {
        reply::count(out, db.set(key)?.len());
        Ok(())
    }
}

struct SIsMember;

impl Operation for SIsMember {
    const OPCODE: u8 = 0xb5;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "SISMEMBER";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, Blob<'a>);

    fn cost<'a>(_: &mut Meter<'a>, (_, member): Self::Arguments<'a>) -> u64 {
        touching(1) + reading(member.room())
    }
}

impl Read for SIsMember {
    fn run(db: Db<'_>, (Key(key), Blob(member)): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        reply::count(out, db.set(key)?.contains(member).into());
        Ok(())
    }
}

struct SMIsMember;

impl Operation for SMIsMember {
    const OPCODE: u8 = 0xb6;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "SMISMEMBER";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, Members<'a>);

    fn cost<'a>(_: &mut Meter<'a>, (_, members): Self::Arguments<'a>) -> u64 {
        touching(members.len()) + reading(members.room())
    }
}

impl Read for SMIsMember {
    fn run(db: Db<'_>, (Key(key), members): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let set = db.set(key)?;
        reply::array(out, members.len());
        members.for_each(|Blob(member)| reply::count(out, set.contains(member).into()));
        Ok(())
    }

    fn footprint(_: &Meter<'_>, (_, members): Self::Arguments<'_>) -> Footprint {
        Footprint::default().replying(members.len(), 0)
    }
}

#[cfg(test)]
mod tests {
    use crate::kv::commands::sets::tests::WRONGTYPE;
    use crate::kv::tests::{Client, packed};

    #[test]
    fn sadd_and_srem_count_a_repeated_member_only_once() {
        Client::at_level(1).check(&[
            ("sadd k a b a ''", ":3|"),
            ("sadd k b c", ":1|"),
            ("type k", "+set|"),
            ("scard k", ":4|"),
            ("sismember k ''", ":1|"),
            ("smismember k a z c", "*3|:1|:0|:1|"),
            ("srem k a a z", ":1|"),
            ("sismember k a", ":0|"),
            ("srem k b c '' b", ":3|"),
            ("exists k", ":0|"),
            ("scard k", ":0|"),
            ("smismember k a", "*1|:0|"),
            ("srem k a", ":0|"),
        ]);
    }

    #[test]
    fn different_spellings_of_an_integer_are_distinct_set_members() {
        Client::at_level(1).check(&[
            ("sadd k 1 0", ":2|"),
            ("smismember k 1 01 +1 -0", "*4|:1|:0|:0|:0|"),
            ("sadd k 01 +1 -0 1", ":3|"),
        ]);
    }

    #[test]
    fn set_commands_publish_events_only_when_they_change_the_set() {
        let mut client = Client::at_level(1);
        assert_eq!(client.events_of("sadd k a b c"), ["new k", "sadd k"]);
        for line in ["sadd k a", "srem k z", "smove k d z", "smove k k a"] {
            assert!(client.events_of(line).is_empty(), "{line}");
        }
        assert_eq!(client.events_of("smove k d a"), ["srem k", "new d", "sadd d"]);
        assert_eq!(client.events_of("srem k b"), ["srem k"]);
        assert_eq!(client.events_of("sadd d c"), ["sadd d"]);
        assert_eq!(client.events_of("smove k d c"), ["srem k", "del k"]);
        assert_eq!(client.events_of("srem d a c"), ["srem d", "del d"]);
    }

    #[test]
    fn smove_keeps_ttls_and_checks_both_key_types_before_moving() {
        Client::at_level(1).check(&[
            ("set text x", "+OK|"),
            ("sadd k a b", ":2|"),
            ("expire k 100", ":1|"),
            ("smove none text a", ":0|"),
            ("smove text none a", WRONGTYPE),
            ("smove k text a", WRONGTYPE),
            ("smove k text z", WRONGTYPE),
            ("smove k k a", ":1|"),
            ("smove k k z", ":0|"),
            ("smove k d a", ":1|"),
            ("smismember k a b", "*2|:0|:1|"),
            ("ttl d", ":-1|"),
            ("smove d k a", ":1|"),
            ("ttl k", ":100|"),
        ]);
    }

    #[test]
    fn commands_encode_to_the_expected_bytes() {
        assert_eq!(&packed("sadd k a bc")[..], b"\x34\x01k\x01a\x02bc");
        assert_eq!(&packed("smove k d a")[..], b"\x36\x01k\x01d\x01a");
    }
}
