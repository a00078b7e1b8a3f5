//! The command specs of ZRANDMEMBER and ZSCAN. Both commands are implemented in `collections`, because sets and
//! hashes share them.

use crate::command::{CommandInfo, Group, KeyPositions, Needs, READ, command};
use crate::kv::commands::collections::{sample, scan};
use crate::kv::encoding::Family;
use crate::kv::store::Kind;

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("zrandmember", -2, READ, KeyPositions::ONE, |args, space| sample::parse(Kind::SortedSet, args, space))
        .with_arguments("key [count:int [WITHSCORES]]")
        .docs(Group::SortedSet, "6.2.0", "Return random members of a sorted set")
        .complexity("O(log(N)) for each returned member, where N is the size of the sorted set.")
        .needing(Needs::RandomNumber).by_protocol().from_level(1),
    command("zscan", -3, READ, KeyPositions::ONE, |args, space| scan::parse(Kind::SortedSet, args, space))
        .with_arguments("key cursor:int [MATCH pattern:pattern] [COUNT count:int] [NOSCORES]")
        .docs(Group::SortedSet, "2.8.0", "Return the members and their scores in several calls")
        .complexity("O(COUNT) for every call. O(N) for a complete iteration.")
        .from_level(1),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[],
    #[cfg(test)]
    examples: &["zrandmember k", "zrandmember k -3 withscores", "zscan k 0", "zscan k 7 match a* count 5"],
};

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use super::super::tests::{WRONGTYPE, client, fill, in_resp2, is_too_much_work};
    use crate::kv::commands::collections::sample::NO_MAGNITUDE;

    /// Extracts the bulk strings from a reply.
    fn strings(reply: &str) -> Vec<String> {
        reply.split_terminator('|').filter(|line| !line.starts_with(['*', '$'])).map(String::from).collect()
    }

    #[test]
    fn zrandmember_repeats_members_only_with_a_negative_count() {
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
    fn zrandmember_validates_count_then_key_type_then_the_work_limit() {
        let mut client = client();
        client.check(&[
            ("zrandmember text x y z", "-ERR value is not an integer or out of range|"),
            ("zrandmember text -9223372036854775808 y", &format!("-{NO_MAGNITUDE}|")),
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
    fn zscan_returns_a_small_sorted_set_in_one_call() {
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
    fn zscan_returns_every_member_even_if_all_scores_change_between_calls() {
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
