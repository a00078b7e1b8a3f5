//! SPOP and SRANDMEMBER: commands that pick random members of a set. The random seed is part of the encoded
//! command, so every replica picks the same members.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::command::{
    CommandError, CommandInfo, Group, KeyAccess, KeyPositions, Needs, READ, WRITE_FAST, command,
};
use crate::kv::commands::collections::{Draw, Form, check_popped, sample};
use crate::kv::encoding::meter::touching;
use crate::kv::encoding::*;
use crate::kv::store::{Classes, DbMut, Kind};
use crate::kv::{Returns, reply};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("spop", -2, WRITE_FAST, KeyPositions::ONE, spop)
        .with_arguments("key [count:int]").using(KeyAccess::RW_ACCESS_DELETE)
        .docs(Group::Set, "1.0.0", "Take random members out of a set")
        .complexity("O(log N) for each returned member, where N is the size of the set.")
        .needing(Needs::RandomNumber)
        .from_level(1),
    command("srandmember", -2, READ, KeyPositions::ONE, |args, space| sample::parse(Kind::Set, args, space))
        .with_arguments("key [count:int]")
        .docs(Group::Set, "1.0.0", "Return random members of a set")
        .complexity("O(log N) for each returned member, where N is the size of the set.")
        .needing(Needs::RandomNumber)
        .from_level(1),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::write::<SPop>()],
    #[cfg(test)]
    examples: &["spop k", "spop k 3", "srandmember k", "srandmember k 0", "srandmember k -3"],
};

const NEGATIVE: &str = "ERR value is out of range, must be positive";

/// The optional count argument of SPOP, encoded as a list of zero or one integers.
type Count<'a> = List<'a, i64, 0>;

struct SPop;

impl Operation for SPop {
    const OPCODE: u8 = 0x37;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "SPOP";
    const DRAWS: bool = true;
    type Arguments<'a> = (Draw, Key<'a>, Count<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (_, Key(key), mut count): Self::Arguments<'a>) -> u64 {
        touching(sample::wanted(count.next().unwrap_or(1), meter.elements(key))).saturating_mul(2)
    }

    fn is_valid((_, _, mut count): Self::Arguments<'_>) -> bool {
        count.len() <= 1 && !count.any(i64::is_negative)
    }

    fn returns(packed: &[u8]) -> Returns {
        let count = whole::<Self>(packed).ok().and_then(|(.., mut count)| count.next());
        Returns::of_count(count.map_or(1, i64::unsigned_abs))
    }
}

impl Write for SPop {
    const PROLONGS: bool = false;

    fn run(
        db: &mut DbMut<'_>,
        (draw, Key(key), mut count): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        let command_limits = db.command_limits();
        let (set, count, start) = (db.collection(key, Kind::Set)?, count.next(), out.len());
        let members = sample::choose(command_limits, set, draw, count.unwrap_or(1))?;
        match count {
            Some(_) => Form::Set.write_all(&members, out),
            None => reply::bulk_or_null(out, members.first().map(|it| it.name)),
        }
        check_popped(command_limits, out, start)?;
        if members.is_empty() {
            return Ok(());
        }
        if members.len() == set.len() {
            db.notify(Classes::SET, "spop", key);
            db.delete(key);
            return Ok(());
        }
        let members: Vec<Vec<u8>> = members.iter().map(|it| it.name.to_vec()).collect();
        db.edit_set(key, |set| {
            members.iter().for_each(|member| _ = set.remove(member));
            set.notify("spop");
        })
    }

    fn footprint(
        meter: &Meter<'_>,
        (_, Key(key), mut count): Self::Arguments<'_>,
        usual: Footprint,
    ) -> Footprint {
        let count = sample::wanted(count.next().unwrap_or(1), meter.elements(key));
        let chosen = Footprint::building(Kind::Set, count, meter.bytes_of_elements(key, count));
        Footprint { working: chosen.peak(), ..usual }
            .returning(meter, key, count)
            .working(count.saturating_mul(32))
    }
}

/// Parses `SPOP key [count]`.
fn spop(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    if args.len() > 2 {
        return Err(CommandError::Syntax);
    }
    let arguments =
        args.take().map(|(key, count)| (Draw(0), key, count)).ok().filter(|it| SPop::is_valid(*it));
    SPop::encode(arguments.ok_or(CommandError::Text(NEGATIVE))?, space)
}

#[cfg(test)]
mod tests {
    use crate::kv::commands::collections::sample::NO_MAGNITUDE;
    use alloc::collections::BTreeSet;

    use super::*;
    use crate::kv::commands::sets::tests::WRONGTYPE;
    use crate::kv::tests::Client;
    use crate::replica::StateMachine;

    #[test]
    fn spop_and_srandmember_return_a_collection_only_when_given_a_count() {
        Client::at_level(1).check(&[
            ("spop k", "_|"),
            ("spop k 1", "~0|"),
            ("srandmember k", "_|"),
            ("srandmember k 1", "*0|"),
            ("srandmember k -9223372036854775807", "*0|"),
            ("sadd k 7", ":1|"),
            ("srandmember k", "$1|7|"),
            ("srandmember k 0", "*0|"),
            ("srandmember k -1", "*1|$1|7|"),
            ("srandmember k -2", "*2|$1|7|$1|7|"),
            ("spop k 0", "~0|"),
            ("spop k", "$1|7|"),
            ("sadd k 3 1 2", ":3|"),
            ("srandmember k 9223372036854775807", "*3|$1|1|$1|2|$1|3|"),
            ("spop k 9223372036854775807", "~3|$1|1|$1|2|$1|3|"),
            ("exists k", ":0|"),
        ]);
    }

    #[test]
    fn spop_and_srandmember_report_an_invalid_count_before_wrongtype() {
        Client::at_level(1).check(&[
            ("set k x", "+OK|"),
            ("spop k x y", "-ERR syntax error|"),
            ("spop k x", &format!("-{NEGATIVE}|")),
            ("spop k -1", &format!("-{NEGATIVE}|")),
            ("spop k 0", WRONGTYPE),
            ("srandmember k x y", "-ERR syntax error|"),
            ("srandmember k x", "-ERR value is not an integer or out of range|"),
            ("srandmember k -9223372036854775808", &format!("-{NO_MAGNITUDE}|")),
            ("srandmember k 0", WRONGTYPE),
        ]);
    }

    #[test]
    fn spop_publishes_one_event_and_keeps_the_ttl() {
        let mut client = Client::at_level(1);
        client.check(&[("sadd k a b c d e", ":5|"), ("expire k 100", ":1|")]);
        assert!(client.events_of("spop k 0").is_empty() && client.events_of("spop none").is_empty());
        assert_eq!(client.events_of("spop k"), ["spop k"]);
        assert_eq!(client.events_of("spop k 2"), ["spop k"]);
        client.check(&[("scard k", ":2|"), ("ttl k", ":100|")]);
        assert_eq!(client.events_of("spop k 2"), ["spop k", "del k"]);
    }

    #[test]
    fn spop_and_srandmember_can_pick_every_member() {
        for line in ["spop k", "srandmember k", "srandmember k 1", "srandmember k -1"] {
            let mut client = Client::at_level(1);
            let reply = |_| {
                client.say("sadd k a b c d e");
                client.say(line)
            };
            assert_eq!((0..60).map(reply).collect::<BTreeSet<_>>().len(), 5, "{line}");
        }
    }

    #[test]
    fn srandmember_is_refused_when_the_sample_exceeds_the_work_limit() {
        let mut client = Client::at_level(1);
        client.say(&format!("sadd k {}", "x".repeat(100_000)));
        let digest = client.store.digest();
        let refusal = format!("-{}|", crate::kv::CommandLimits::OLD.check_work(usize::MAX, 0).unwrap_err());
        client.check(&[("srandmember k -9223372036854775807", &refusal), ("srandmember k -20000", &refusal)]);
        assert_eq!(client.store.digest(), digest);
    }
}
