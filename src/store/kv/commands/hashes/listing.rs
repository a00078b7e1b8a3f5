//! HKEYS, HVALS, HGETALL, HSCAN and HRANDFIELD: commands that return hash fields without the client naming
//! them.

use bytes::{Bytes, BytesMut};

use crate::command::{CommandError, CommandInfo, Group, KeyPositions, Needs, READ, command};

use crate::kv::commands::collections::{Form, Listing, Lists, sample, scan};
use crate::kv::encoding::meter::{copying, walking};
use crate::kv::encoding::*;

use crate::kv::store::{Db, Kind};

const BY_SIZE: &str = "O(N) for a hash of N fields.";

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("hgetall", 2, READ, KeyPositions::ONE, |args, space| all(Part::Both, args, space))
        .with_arguments("key")
        .docs(Group::Hash, "2.0.0", "List the fields of a hash with their values")
        .complexity(BY_SIZE).from_level(1),
    command("hkeys", 2, READ, KeyPositions::ONE, |args, space| all(Part::Names, args, space))
        .with_arguments("key")
        .docs(Group::Hash, "2.0.0", "List the fields of a hash")
        .complexity(BY_SIZE).from_level(1),
    command("hrandfield", -2, READ, KeyPositions::ONE, |args, space| sample::parse(Kind::Hash, args, space))
        .with_arguments("key [count:int [WITHVALUES]]").needing(Needs::RandomNumber).by_protocol()
        .docs(Group::Hash, "6.2.0", "Draw random fields of a hash")
        .complexity(super::BY_FIELDS).from_level(1),
    command("hscan", -3, READ, KeyPositions::ONE, |args, space| scan::parse(Kind::Hash, args, space))
        .with_arguments("key cursor:int [MATCH pattern:pattern] [COUNT count:int] [NOVALUES]")
        .docs(Group::Hash, "2.8.0", "List the fields of a hash page by page")
        .complexity("O(COUNT) for every call. O(N) for a complete iteration.").from_level(1),
    command("hvals", 2, READ, KeyPositions::ONE, |args, space| all(Part::Values, args, space))
        .with_arguments("key")
        .docs(Group::Hash, "2.0.0", "List the values of a hash")
        .complexity(BY_SIZE).from_level(1),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::listing::<All>()],
    #[cfg(test)]
    examples: &[
        "hgetall k",
        "hkeys k",
        "hvals k",
        "hrandfield k",
        "hrandfield k 3",
        "hrandfield k -3 withvalues",
        "hscan k 0",
        "hscan k 7 match a* count 3 novalues",
    ],
};

/// Whether a reply contains the field names, the values, or both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    Both = 0,
    Names = 1,
    Values = 2,
}

impl Byte for Part {
    fn to_byte(self) -> u8 {
        self as u8
    }

    fn from_byte(byte: u8) -> Option<Self> {
        [Self::Both, Self::Names, Self::Values].get(usize::from(byte)).copied()
    }

    fn show(self, argv: Argv) -> Argv {
        argv
    }
}

/// The operation that implements HGETALL, HKEYS and HVALS.
struct All;

impl Operation for All {
    const OPCODE: u8 = 0xa6;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "HGETALL";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, Part);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), _): Self::Arguments<'a>) -> u64 {
        walking(meter.elements(key)) + copying(meter.size(key))
    }

    fn words((key, part): Self::Arguments<'_>) -> Argv {
        key.words(Argv::of(match part {
            Part::Both => Self::NAME,
            Part::Names => "HKEYS",
            Part::Values => "HVALS",
        }))
    }
}

impl Lists for All {
    fn list<'d>(db: Db<'d>, (Key(key), part): Self::Arguments<'_>) -> Result<Listing<'d>, CommandError> {
        let form = match part {
            Part::Both => Form::Map,
            Part::Names => Form::Names,
            Part::Values => Form::Values,
        };
        Ok(Listing::new(db.collection(key, Kind::Hash)?, form))
    }

    fn footprint(meter: &Meter<'_>, (Key(key), part): Self::Arguments<'_>) -> Footprint {
        Footprint::default().listing(meter, key, usize::MAX, matches!(part, Part::Both))
    }
}

fn all(part: Part, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    All::encode((Parser::new(args).take()?, part), space)
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use crate::kv::commands::collections::Draw;
    use crate::kv::commands::collections::sample::{self, NO_MAGNITUDE};
    use crate::kv::commands::hashes::tests::{client, plain};
    use crate::kv::store::{DbIndex, Kind};

    #[test]
    fn small_hash_lists_its_fields_in_insertion_order() {
        plain().check(&[
            ("hset h 0 z a y", ":1|"),
            ("hgetall h", "%3|$1|a|$1|y|$1|b|$1|2|$1|0|$1|z|"),
            ("hkeys h", "*3|$1|a|$1|b|$1|0|"),
            ("hvals h", "*3|$1|y|$1|2|$1|z|"),
            ("hgetall none", "%0|"),
            ("hkeys none", "*0|"),
        ]);
    }

    #[test]
    fn hgetall_hkeys_hvals_and_hscan_omit_expired_fields() {
        let mut client = client();
        client.tick(100_000, 0);
        client.check(&[
            ("hgetall h", "%1|$1|a|$1|1|"),
            ("hkeys h", "*1|$1|a|"),
            ("hvals h", "*1|$1|1|"),
            ("hscan h 0 novalues", "*2|$1|0|*1|$1|a|"),
        ]);
    }

    #[test]
    fn hscan_returns_a_small_hash_in_one_call() {
        plain().check(&[
            ("hscan h 7 count 1", "*2|$1|0|*4|$1|a|$1|1|$1|b|$1|2|"),
            ("hscan h 0 match b*", "*2|$1|0|*2|$1|b|$1|2|"),
            ("hscan h 0 NOVALUES match a", "*2|$1|0|*1|$1|a|"),
            ("hscan h 0 match 1", "*2|$1|0|*0|"),
            ("hscan none 5", "*2|$1|0|*0|"),
            ("hscan string x", "-ERR invalid cursor|"),
            ("hscan h 0 count 0", "-ERR syntax error|"),
            ("hscan h 0 type hash", "-ERR syntax error|"),
        ]);
    }

    #[test]
    fn hrandfield_replies_and_errors_match_redis() {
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
            ("hrandfield h -9223372036854775808", &format!("-{NO_MAGNITUDE}|")),
            ("hrandfield h 4611686018427387904 withvalues", "-ERR value is out of range|"),
        ]);
    }

    #[test]
    fn hrandfield_is_refused_when_the_sample_exceeds_the_work_limit() {
        let mut client = client();
        let refusal = format!("-{}|", crate::kv::CommandLimits::OLD.check_work(usize::MAX, 0).unwrap_err());
        client.say(&format!("hset long a {}", "x".repeat(1 << 20)));
        client.check(&[
            ("hrandfield h -9223372036854775807", &refusal),
            ("hrandfield h -1000001 withvalues", &refusal),
            ("hrandfield long -1000 withvalues", &refusal),
        ]);
    }

    #[test]
    fn hrandfield_picks_each_unexpired_field_about_equally_often() {
        for expired in [0, 10, 500] {
            let mut client = client();
            let fields = |prefix, count| (0..count).map(|n| format!(" {prefix}{n} v")).collect::<String>();
            client.say(&format!("hset k{}", fields("live", 10)));
            client.say(&format!("hsetex k px 1 fields {expired}{}", fields("dead", expired)));
            client.tick(1, 0);
            let hash = client.store.db(DbIndex::DEFAULT).collection(b"k", Kind::Hash).unwrap();
            assert_eq!((hash.len(), hash.slots()), (10, 10 + expired));
            for (count, may_repeat) in [(1, false), (5, false), (8, false), (5, true), (20, true)] {
                let mut times = [0; 10];
                for draw in 0..1_000 / count {
                    let fields = sample::choose(
                        crate::kv::CommandLimits::OLD,
                        hash,
                        Draw(draw as u64),
                        if may_repeat { -(count as i64) } else { count as i64 },
                    )
                    .unwrap();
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
