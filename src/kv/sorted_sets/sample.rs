//! ZRANDMEMBER and ZSCAN: members in an order that the client does not choose.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::interval::size;
use super::{reply_head, reply_member};
use crate::command::{CommandError, CommandInfo, Group, KeyPositions, Needs, READ, command};
use crate::kv::collections::scan::Page;
use crate::kv::collections::{Draw, Score, check_work, sample};
use crate::kv::encoding::meter::{FIND, touching};
use crate::kv::encoding::*;
use crate::kv::reply;
use crate::kv::store::{Db, Element, SortedSetRef};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("zrandmember", -2, READ, KeyPositions::ONE, zrandmember)
        .with_arguments("key [count:int [WITHSCORES]]")
        .docs(Group::SortedSet, "6.2.0", "Return random members of a sorted set")
        .complexity("O(log(N)) for each returned member, where N is the size of the sorted set.")
        .needing(Needs::RandomNumber).by_protocol().from_level(1),
    command("zscan", -3, READ, KeyPositions::ONE, zscan)
        .with_arguments("key cursor:int [MATCH pattern:pattern] [COUNT count:int]")
        .docs(Group::SortedSet, "2.8.0", "Return the members and their scores in several calls")
        .complexity("O(COUNT) for every call. O(N) for a complete iteration.")
        .from_level(1),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        Row::read::<OneMember>(),
        Row::read::<Members>(),
        Row::read::<ZScan>(),
        Row::read::<WrongScan>(),
    ],
    #[cfg(test)]
    examples: &[
        "zrandmember k",
        "zrandmember k -3 withscores",
        "zscan k 0",
        "zscan k 0 count x",
        "zscan k 7 match a* count 5",
    ],
};

const NO_OPPOSITE: &str =
    "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807";

fn member_at(set: SortedSetRef<'_>, rank: usize) -> Option<Element<'_>> {
    set.walk(rank..rank + 1, false).next()
}

/// ZRANDMEMBER without a count.
struct OneMember;

impl Operation for OneMember {
    const OPCODE: u8 = 0xdb;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "ZRANDMEMBER";
    const DRAWS: bool = true;
    type Arguments<'a> = (Draw, Key<'a>);

    fn cost<'a>(_: &mut Meter<'a>, _: Self::Arguments<'a>) -> u64 {
        touching(1)
    }
}

impl Read for OneMember {
    fn run(db: Db<'_>, (draw, Key(key)): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let set = db.sorted_set(key)?;
        let member = sample::distinct(draw, set.len(), 1).pop().and_then(|rank| member_at(set, rank));
        reply::bulk_or_null(out, member.map(|member| member.name));
        Ok(())
    }
}

/// ZRANDMEMBER with a count. A negative one allows repetitions.
struct Members;

impl Operation for Members {
    const OPCODE: u8 = 0xd6;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "ZRANDMEMBER";
    const DRAWS: bool = true;
    /// The flag is WITHSCORES.
    type Arguments<'a> = (Draw, Key<'a>, i64, bool);

    fn cost<'a>(meter: &mut Meter<'a>, (_, Key(key), count, _): Self::Arguments<'a>) -> u64 {
        touching(reply_len(count, meter.elements(key)))
    }

    fn words((_, key, count, has_scores): Self::Arguments<'_>) -> Words {
        (key, count).words(Words::of(Self::NAME)).flag(has_scores, "WITHSCORES")
    }
}

/// The number of members in the reply for a set of `len`.
fn reply_len(count: i64, len: usize) -> usize {
    if count < 0 && len > 0 { size(count.saturating_neg()) } else { size(count).min(len) }
}

impl Read for Members {
    fn run(
        db: Db<'_>,
        (draw, Key(key), count, has_scores): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        let set = db.sorted_set(key)?;
        let (len, scores) = (reply_len(count, set.len()), has_scores.then_some(db.protocol()));
        check_work(len, 0)?;
        reply_head(out, scores, len);
        let mut bytes = 0;
        let write = |member: Element<'_>| {
            bytes += member.name.len();
            check_work(len, bytes).map(|()| reply_member(out, scores, member))
        };
        let at = |rank| member_at(set, rank);
        if len == set.len() && (count >= 0 || len == 0) {
            // Redis returns a whole set from its highest score down.
            set.walk(0..len, true).try_for_each(write)
        } else if count < 0 {
            sample::repeated(draw, set.len()).take(len).filter_map(at).try_for_each(write)
        } else {
            sample::distinct(draw, set.len(), len).into_iter().filter_map(at).try_for_each(write)
        }
    }
}

struct ZScan;

impl Operation for ZScan {
    const OPCODE: u8 = 0xd7;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "ZSCAN";
    type Arguments<'a> = (Key<'a>, Page<'a>);

    fn cost<'a>(_: &mut Meter<'a>, (_, page): Self::Arguments<'a>) -> u64 {
        page.cost()
    }
}

impl Read for ZScan {
    /// Scores are strings here, also in RESP3.
    fn run(db: Db<'_>, (Key(key), page): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let set = db.sorted_set(key)?;
        let write = |out: &mut Vec<u8>, member: Element<'_>| {
            reply::bulk(out, member.name);
            reply::bulk(out, &Score(member.score).to_text());
        };
        page.reply(out, 2, |cursor, count, visit| set.scan(cursor, count, visit), write)
    }
}

/// ZSCAN with wrong options. Redis reads them only if the key is a sorted set.
struct WrongScan;

impl Operation for WrongScan {
    const OPCODE: u8 = 0xdc;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "ZSCAN";
    /// The flag says that COUNT is no integer. Any other mistake is a syntax error.
    type Arguments<'a> = (Key<'a>, bool);

    fn cost<'a>(_: &mut Meter<'a>, _: Self::Arguments<'a>) -> u64 {
        FIND
    }

    fn words((key, is_count): Self::Arguments<'_>) -> Words {
        key.words(Words::of(Self::NAME)).unsigned(0).flag(is_count, "COUNT").and(b"?")
    }
}

impl Read for WrongScan {
    fn run(db: Db<'_>, (Key(key), is_count): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        if !db.sorted_set(key)?.is_empty() {
            return Err(if is_count { CommandError::NotInteger } else { CommandError::Syntax });
        }
        reply::array(out, 2);
        reply::bulk(out, b"0");
        reply::array(out, 0);
        Ok(())
    }
}

/// `ZRANDMEMBER key [count [WITHSCORES]]`
fn zrandmember(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let key = args.take()?;
    if args.is_empty() {
        return OneMember::encode((Draw(0), key), space);
    }
    let count: i64 = args.take()?;
    let magnitude = count.checked_abs().ok_or(CommandError::Text(NO_OPPOSITE))?;
    let has_scores = args.flag("WITHSCORES");
    args.end()?;
    if has_scores && magnitude > i64::MAX / 2 {
        return Err(CommandError::Text("ERR value is out of range"));
    }
    Members::encode((Draw(0), key, count, has_scores), space)
}

/// `ZSCAN key cursor [MATCH pattern] [COUNT count]`
fn zscan(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let key = args.take()?;
    match Page::parse(&mut args, None) {
        Ok((page, _)) => ZScan::encode((key, page), space),
        Err(CommandError::Syntax) => WrongScan::encode((key, false), space),
        Err(CommandError::NotInteger) => WrongScan::encode((key, true), space),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;
    use alloc::format;
    use alloc::string::String;

    use super::super::tests::{WRONGTYPE, client, fill, in_resp2, is_too_much_work};
    use super::*;

    /// The strings in a reply.
    fn strings(reply: &str) -> Vec<String> {
        reply.split_terminator('|').filter(|line| !line.starts_with(['*', '$'])).map(String::from).collect()
    }

    #[test]
    fn only_a_negative_count_repeats_members() {
        let mut client = client();
        client.check(&[
            ("zadd one 7 a", ":1|"),
            ("zrandmember one", "$1|a|"),
            ("zrandmember one -2 withscores", "*2|*2|$1|a|,7|*2|$1|a|,7|"),
            ("zrandmember z 9223372036854775807", "*3|$1|c|$1|b|$1|a|"),
            ("zrandmember z 0", "*0|"),
            ("zrandmember none", "_|"),
            ("zrandmember none -9223372036854775807", "*0|"),
        ]);
        assert_eq!(in_resp2(&mut client, "zrandmember one 1 withscores"), "*2|$1|a|,7|");
        fill(&mut client, "large", 0..300);
        let distinct = |reply: String| strings(&reply).into_iter().collect::<BTreeSet<_>>().len();
        assert_eq!(distinct(client.say("zrandmember large 299")), 299);
        assert_eq!(distinct(client.say("zrandmember z -200")), 3);
    }

    #[test]
    fn a_count_is_checked_before_the_type_and_its_work_after() {
        let mut client = client();
        client.check(&[
            ("zrandmember text x y z", "-ERR value is not an integer or out of range|"),
            ("zrandmember text -9223372036854775808 y", &format!("-{NO_OPPOSITE}|")),
            ("zrandmember text 1 withscores y", "-ERR syntax error|"),
            ("zrandmember text 4611686018427387904 withscores", "-ERR value is out of range|"),
            ("zrandmember text 0", WRONGTYPE),
            ("zrandmember text", WRONGTYPE),
        ]);
        assert!(is_too_much_work(&client.say("zrandmember z -9223372036854775807")));
        client.say(&format!("zadd long 1 {}", "x".repeat(1 << 20)));
        assert!(is_too_much_work(&client.say("zrandmember long -100000")));
    }

    #[test]
    fn a_small_set_is_scanned_in_one_call() {
        client().check(&[
            ("zscan z 0 count 1 match [ac]", "*2|$1|0|*4|$1|a|$1|1|$1|c|$1|3|"),
            ("zscan none 5", "*2|$1|0|*0|"),
            ("zscan text x", "-ERR invalid cursor|"),
            ("zscan text 0", WRONGTYPE),
            ("zscan text 0 count x", WRONGTYPE),
            ("zscan none 0 count x", "*2|$1|0|*0|"),
            ("zscan z 0 count x", "-ERR value is not an integer or out of range|"),
            ("zscan z 0 count 0", "-ERR syntax error|"),
        ]);
    }

    #[test]
    fn a_scan_finds_every_member_while_all_scores_change() {
        let mut client = client();
        fill(&mut client, "large", 0..500);
        let (mut cursor, mut found, mut calls) = (String::from("0"), BTreeSet::new(), 0);
        while calls == 0 || cursor != "0" {
            let mut reply = strings(&client.say(&format!("zscan large {cursor} count 50"))).into_iter();
            cursor = reply.next().unwrap();
            found.extend(reply.step_by(2));
            calls += 1;
            client.say("zunionstore large 1 large weights -1");
        }
        assert_eq!(found.len(), 500);
        assert!(calls > 3, "{calls}");
    }
}
