//! ZCARD, ZSCORE, ZMSCORE, ZRANK and ZREVRANK: commands that count the members of a sorted set or look up
//! individual members.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::MAX_JOINED;
use crate::command::{CommandError, CommandInfo, Group, KeyAccess, KeyPositions, READ_FAST, command};
use crate::kv::encoding::meter::{FIND, reading, touching};
use crate::kv::encoding::*;
use crate::kv::reply;
use crate::kv::store::Db;

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("zcard", 2, READ_FAST, KeyPositions::ONE, positional::<ZCard>)
        .with_arguments("key").using(KeyAccess::RO)
        .docs(Group::SortedSet, "1.2.0", "Count the members of a sorted set")
        .from_level(1),
    command("zmscore", -3, READ_FAST, KeyPositions::ONE, positional::<ZMScore>)
        .with_arguments("key member...")
        .docs(Group::SortedSet, "6.2.0", "Return the scores of several members")
        .complexity("O(log(N)) for each member, where N is the size of the sorted set.")
        .from_level(1),
    command("zrank", -3, READ_FAST, KeyPositions::ONE, |args, space| zrank(false, args, space))
        .with_arguments("key member [WITHSCORE]")
        .docs(Group::SortedSet, "2.0.0", "Return the rank of a member, counted from the lowest score")
        .complexity("O(log(N)) where N is the size of the sorted set.")
        .by_protocol().from_level(1),
    command("zrevrank", -3, READ_FAST, KeyPositions::ONE, |args, space| zrank(true, args, space))
        .with_arguments("key member [WITHSCORE]")
        .docs(Group::SortedSet, "2.0.0", "Return the rank of a member, counted from the highest score")
        .complexity("O(log(N)) where N is the size of the sorted set.")
        .by_protocol().from_level(1),
    command("zscore", 3, READ_FAST, KeyPositions::ONE, positional::<ZScore>)
        .with_arguments("key member")
        .docs(Group::SortedSet, "1.2.0", "Return the score of a member")
        .complexity("O(log(N)) where N is the size of the sorted set.")
        .from_level(1),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::read::<ZCard>(),
        OperationSpec::read::<ZScore>(),
        OperationSpec::read::<ZMScore>(),
        OperationSpec::read::<ZRank>(),
    ],
    #[cfg(test)]
    examples: &["zcard k", "zmscore k a b", "zrank k a", "zrevrank k a withscore", "zscore k a"],
};

struct ZCard;

impl Operation for ZCard {
    const OPCODE: u8 = 0xd0;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "ZCARD";
    const IS_BOUNDED: bool = true;
    const MAY_JOIN: bool = true;
    type Arguments<'a> = Key<'a>;

    fn cost<'a>(_: &mut Meter<'a>, _: Key<'a>) -> u64 {
        FIND
    }
}

impl Read for ZCard {
    fn run(db: Db<'_>, Key(key): Key<'_>, out: &mut Vec<u8>) -> Replied {
        reply::count(out, db.sorted_set(key)?.len());
        Ok(())
    }
}

struct ZScore;

impl Operation for ZScore {
    const OPCODE: u8 = 0xd1;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "ZSCORE";
    const IS_BOUNDED: bool = true;
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, Blob<'a>);

    fn cost<'a>(_: &mut Meter<'a>, (_, Blob(member)): Self::Arguments<'a>) -> u64 {
        touching(1) + reading(member.len())
    }
}

impl Read for ZScore {
    fn run(db: Db<'_>, (Key(key), Blob(member)): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        score_or_null(out, db.sorted_set(key)?.score(member));
        Ok(())
    }
}

struct ZMScore;

impl Operation for ZMScore {
    const OPCODE: u8 = 0xd2;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "ZMSCORE";
    type Arguments<'a> = (Key<'a>, List<'a, Blob<'a>>);

    fn cost<'a>(_: &mut Meter<'a>, (_, members): Self::Arguments<'a>) -> u64 {
        touching(members.len()) + reading(members.room())
    }

    fn may_join((_, members): Self::Arguments<'_>) -> bool {
        members.len() <= MAX_JOINED
    }
}

impl Read for ZMScore {
    fn run(db: Db<'_>, (Key(key), members): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let set = db.sorted_set(key)?;
        reply::array(out, members.len());
        members.for_each(|Blob(member)| score_or_null(out, set.score(member)));
        Ok(())
    }

    fn footprint(_: &Meter<'_>, (_, members): Self::Arguments<'_>) -> Footprint {
        Footprint::of_numbers(members.len())
    }
}

fn score_or_null(out: &mut Vec<u8>, score: Option<f64>) {
    match score {
        Some(score) => reply::double(out, score),
        None => reply::null(out),
    }
}

struct ZRank;

impl Operation for ZRank {
    const OPCODE: u8 = 0xd3;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "ZRANK";
    const MAY_JOIN: bool = true;
    /// The key, the member, whether ranks count from the highest score (ZREVRANK), and whether WITHSCORE was
    /// given.
    type Arguments<'a> = (Key<'a>, Blob<'a>, bool, bool);

    fn cost<'a>(_: &mut Meter<'a>, (_, Blob(member), ..): Self::Arguments<'a>) -> u64 {
        touching(2) + reading(member.len())
    }

    fn words((key, member, is_reversed, has_score): Self::Arguments<'_>) -> Argv {
        let name = if is_reversed { "ZREVRANK" } else { Self::NAME };
        (key, member).words(Argv::of(name)).flag(has_score, "WITHSCORE")
    }
}

impl Read for ZRank {
    fn run(db: Db<'_>, arguments: Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let (Key(key), Blob(member), is_reversed, has_score) = arguments;
        let set = db.sorted_set(key)?;
        match set.rank(member).map(|rank| if is_reversed { set.len() - 1 - rank } else { rank }) {
            Some(rank) if has_score => {
                reply::array(out, 2);
                reply::count(out, rank);
                score_or_null(out, set.score(member));
            }
            Some(rank) => reply::count(out, rank),
            None if has_score => reply::null_array(out, db.protocol()),
            None => reply::null(out),
        }
        Ok(())
    }
}

/// Parses `ZRANK key member [WITHSCORE]`, or ZREVRANK with the same arguments.
fn zrank(is_reversed: bool, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let (key, member) = args.take()?;
    if args.len() > 1 {
        return Err(CommandError::Arity(if is_reversed { "zrevrank" } else { "zrank" }));
    }
    let has_score = args.flag("WITHSCORE");
    args.end()?;
    ZRank::encode((key, member, is_reversed, has_score), space)
}

#[cfg(test)]
mod tests {
    use super::super::tests::{WRONGTYPE, client, in_resp2};

    #[test]
    fn zcard_zscore_and_zmscore_treat_a_missing_key_as_empty() {
        client().check(&[
            ("zcard z", ":3|"),
            ("zcard none", ":0|"),
            ("zscore z b", ",2|"),
            ("zscore z d", "_|"),
            ("zscore none a", "_|"),
            ("zmscore z c d a", "*3|,3|_|,1|"),
            ("zmscore none a b", "*2|_|_|"),
            ("zcard text", WRONGTYPE),
            ("zscore text a", WRONGTYPE),
            ("zmscore text a", WRONGTYPE),
        ]);
    }

    #[test]
    fn zrank_counts_from_the_lowest_score_and_zrevrank_from_the_highest() {
        let mut client = client();
        client.check(&[
            ("zrank z a", ":0|"),
            ("zrevrank z a", ":2|"),
            ("zrevrank z c withscore", "*2|:0|,3|"),
            ("zrank z d", "_|"),
            ("zrank none a withscore", "_|"),
            ("zrank text a withscores", "-ERR syntax error|"),
            ("zrevrank text a withscore x", "-ERR wrong number of arguments for 'zrevrank' command|"),
            ("zrank text a", WRONGTYPE),
        ]);
        assert_eq!(in_resp2(&mut client, "zrank z d withscore"), "*-1|");
    }
}
