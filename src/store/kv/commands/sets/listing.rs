//! SMEMBERS and SSCAN: commands that list all members of a set, in one reply or incrementally.

use crate::command::{CommandError, CommandInfo, Group, KeyPositions, READ, command};

use crate::kv::commands::collections::{Form, Listing, Lists, scan};
use crate::kv::encoding::meter::{copying, walking};
use crate::kv::encoding::*;

use crate::kv::store::{Db, Kind};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("smembers", 2, READ, KeyPositions::ONE, positional::<SMembers>)
        .with_arguments("key")
        .docs(Group::Set, "1.0.0", "Return all members of a set")
        .complexity("O(N) where N is the size of the set.")
        .from_level(1),
    command("sscan", -3, READ, KeyPositions::ONE, |args, space| scan::parse(Kind::Set, args, space))
        .with_arguments("key cursor:int [MATCH pattern:pattern] [COUNT count:int]")
        .docs(Group::Set, "2.8.0", "Return the members of a set in several calls")
        .complexity("O(COUNT) for every call. O(N) for a complete iteration.")
        .from_level(1),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::listing::<SMembers>()],
    #[cfg(test)]
    examples: &["smembers k", "sscan k 0", "sscan k 17 match a* count 3"],
};

struct SMembers;

impl Operation for SMembers {
    const OPCODE: u8 = 0xb7;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "SMEMBERS";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = Key<'a>;

    fn cost<'a>(meter: &mut Meter<'a>, Key(key): Key<'a>) -> u64 {
        walking(meter.elements(key)).saturating_add(copying(meter.size(key)))
    }
}

impl Lists for SMembers {
    fn list<'d>(db: Db<'d>, Key(key): Key<'_>) -> Result<Listing<'d>, CommandError> {
        Ok(Listing::new(db.set(key)?.collection(), Form::Set))
    }

    fn footprint(meter: &Meter<'_>, Key(key): Self::Arguments<'_>) -> Footprint {
        Footprint::default().returning(meter, key, usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use crate::kv::commands::sets::tests::{WRONGTYPE, add_all};
    use crate::kv::test_client::strings;
    use crate::kv::tests::Client;

    #[test]
    fn smembers_and_sscan_return_a_small_integer_set_sorted_in_one_call() {
        Client::at_level(1).check(&[
            ("smembers k", "~0|"),
            ("sscan k 5", "*2|$1|0|*0|"),
            ("sadd k 10 -3 1", ":3|"),
            ("smembers k", "~3|$2|-3|$1|1|$2|10|"),
            ("sscan k 5 count 1", "*2|$1|0|*3|$2|-3|$1|1|$2|10|"),
            ("sscan k 0 match 1*", "*2|$1|0|*2|$1|1|$2|10|"),
            ("sscan k x", "-ERR invalid cursor|"),
            ("sscan k 0 count 0", "-ERR syntax error|"),
            ("sscan k 0 type set", "-ERR syntax error|"),
            ("sscan k 0 count x", "-ERR value is not an integer or out of range|"),
            ("sscan none 0 count x", "*2|$1|0|*0|"),
            ("set k x", "+OK|"),
            ("sscan k 0 count x", WRONGTYPE),
            ("smembers k", WRONGTYPE),
            ("sscan k 0", WRONGTYPE),
        ]);
    }

    #[test]
    fn sscan_returns_all_remaining_members_despite_adds_and_removes() {
        let mut client = Client::at_level(1);
        add_all(&mut client, "k", 0..2_000);
        let (mut cursor, mut seen, mut calls) = (0, BTreeSet::new(), 0);
        while cursor != 0 || calls == 0 {
            let mut numbers = strings(&client.say(&format!("sscan k {cursor} count 50"))).into_iter();
            cursor = numbers.next().unwrap().parse::<u64>().unwrap();
            seen.extend(numbers);
            add_all(&mut client, "k", 2_000 + 20 * calls..2_020 + 20 * calls);
            client.say(&format!("srem k {}", 1_000 + calls));
            calls += 1;
        }
        assert!(calls > 10 && (0..1_000).all(|member| seen.contains(&format!("{member}"))));
    }
}
