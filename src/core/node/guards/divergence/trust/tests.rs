//! Single comparisons, also of the kinds that `model_tests.rs` lacks: changed replays, and other numbers of nodes.

use super::*;
use crate::codec::letter::Content;
use crate::raft::testing::configuration;

/// Lets node `own` judge the `states` of the voters, of which the first leads. Equal letters are equal states. A node is
/// down for `-`, and its claim is on the way for `.`. A letter may be followed by `a` (has answered), `r` (repaired),
/// `d` (doubted) or `c` (changed replay).
fn judge(trust: &mut Trust, own: u64, index: LogIndex, states: &str) {
    let claim = |word: &str| Claim {
        fingerprint: Fingerprint::of_content(word.as_bytes()[0].into(), 0),
        has_changed: word.contains('c'),
        is_doubted: word.contains('d'),
        was_repaired: word.contains('r'),
        has_answered: word.contains('a'),
    };
    let all = Vec::from_iter((1..).map(NodeId).zip(states.split(' ')));
    let members = &configuration(&Vec::from_iter(all.iter().map(|it| it.0.0)), &[]);
    let claims = &all.iter().filter(|it| !"-.".contains(it.1)).map(|&(id, word)| (id, claim(word))).collect();
    let pending = &Vec::from_iter(all.iter().filter(|it| it.1 == ".").map(|it| it.0));
    trust.judge(&Comparison {
        index,
        claims,
        members,
        own: NodeId(own),
        leader: Some(NodeId(1)),
        term: 1,
        pending,
    });
}

fn judged(own: u64, states: &str) -> Trust {
    let mut trust = Trust::default();
    judge(&mut trust, own, 5, states);
    trust
}

#[test]
fn only_a_node_without_answers_is_overwritten_and_only_by_the_leader_and_a_majority() {
    for (states, doubted, overwritten, is_split) in [
        ("Aa", &[][..], None, false),
        ("Aa Aa Aa", &[], None, false),
        ("Aa A B", &[3], None, false),
        ("Aa A Bd", &[3], Some(3), false),
        ("Aa A Bc", &[3], Some(3), false),
        ("Aa A Bdr", &[3], None, false),
        ("Aa A Bda", &[3], None, true),
        ("Aa A Bd A -", &[3], Some(3), false),
        ("Aa A Bd A Ca", &[3, 5], None, true),
        ("Aa Bd Bd", &[2, 3], None, true),
        ("A Ba B", &[1], None, false),
        ("Aa Bd Cd", &[2, 3], None, true),
        ("Aa Bd", &[2], None, true),
        ("Aa Bd -", &[2], None, true),
        ("Aa Bd .", &[2], None, false),
        ("Aa Bc Bc", &[2, 3], None, true),
        ("Aa Ac Bd", &[3], None, false),
        ("Aca B B", &[1], None, true),
        ("Ac Ac Ac", &[], None, false),
        (". A B B B", &[], None, false),
    ] {
        let ids = 1..=states.split(' ').count() as u64;
        let found = Vec::from_iter(ids.filter(|id| judged(*id, states).doubted_at.is_some()));
        let leader = judged(1, states);
        assert_eq!(
            (&*found, leader.outlier(1), leader.split.is_some()),
            (doubted, overwritten.map(NodeId), is_split),
            "{states}"
        );
    }
}

#[test]
fn doubt_lasts_until_the_state_that_counts_is_the_same() {
    for (later, is_doubted) in [
        ("- Bd B B -", true),
        ("Bd Bd - - -", true),
        ("B Bd - - -", false),
        ("A Bd B B -", false),
        ("Aa Bd B B -", true),
    ] {
        let mut trust = judged(2, "A B - - -");
        judge(&mut trust, 2, 6, later);
        assert_eq!(trust.doubted_at, is_doubted.then_some(5), "{later}");
    }
}

#[test]
fn claims_from_before_a_repair_do_not_count() {
    let (mut leader, mut follower) = (judged(1, "A A Bd"), judged(3, "A A Bd"));
    leader.note_overwritten(7);
    follower.note_replaced(7, false);
    judge(&mut leader, 1, 6, "A A Bd");
    judge(&mut follower, 3, 6, "A A Bd");
    assert_eq!((leader.outlier(1), follower.doubted_at, follower.was_repaired), (None, None, true));
}

#[test]
fn repair_is_given_up_with_its_term_and_with_the_link_to_its_node() {
    let mut leader = judged(1, "A A Bd");
    assert_eq!([1, 2].map(|term| leader.outlier(term)), [Some(NodeId(3)), None]);
    leader.note_lost(NodeId(3));
    assert_eq!(leader.outlier(1), None);
}

#[test]
fn split_lasts_until_a_majority_agrees_and_the_node_that_has_answered_is_back_or_removed() {
    for (later, is_split) in
        [("A . .", true), ("A A -", true), ("A A A", false), ("A A Bd", false), ("A A", false)]
    {
        let mut trust = judged(1, "A A Ba");
        judge(&mut trust, 1, 6, later);
        assert_eq!(trust.split.is_some(), is_split, "{later}");
    }
}

/// Node 3 has led and answered, and stops. One of the two others is elected.
#[test]
fn majority_stays_doubted_while_the_node_that_has_answered_is_away_and_after_its_return() {
    let split = Some(Split { groups: Vec::new(), answered: [NodeId(3)].into() });
    let mut other = Trust { doubted_at: Some(4), split: split.clone(), ..Trust::default() };
    for (states, is_doubted) in [("Bd Bd -", true), ("Bd Bd Aa", true), ("Ad Ad Aa", false)] {
        judge(&mut other, 2, 5, states);
        assert_eq!(other.doubted_at.is_some(), is_doubted, "{states}");
    }
    assert_eq!(judged(3, "Bd Bd Aa").doubted_at, None);
}

#[test]
fn agreement_covers_only_the_answers_up_to_its_index() {
    for (answered, expected) in [(5, false), (6, true)] {
        let mut trust = Trust::default();
        trust.note_answer(answered);
        judge(&mut trust, 1, 5, "Aa A A");
        assert_eq!(trust.has_answered(), expected);
    }
}

#[test]
fn node_that_starts_without_a_record_has_answered_unless_it_is_new() {
    assert_eq!([0, 1].map(|term| Trust::recalled(Record::default(), term, 9).has_answered()), [false, true]);
}

#[test]
fn node_that_has_answered_tells_a_leader_of_release_0_2_0_that_it_has_had_its_repair() {
    for has_answered in [false, true] {
        let letter = Claim { has_answered, ..Claim::default() }.into_letter(5);
        assert!(matches!(letter, Content::Fingerprint { was_repaired, .. } if was_repaired == has_answered));
    }
}
