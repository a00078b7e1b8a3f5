use std::collections::BTreeMap;
use std::ops::Bound;

use super::*;
use crate::node::testing::{Cluster, Scenario};
use crate::replica::{Hooks, Restorer, StateMachine, View};
use crate::rng::Rng;
use crate::typed::encode_checked;
use crate::{Model, Typed};

/// Returns a short key of the bytes at which ranges and prefixes have their edges.
fn key(rng: &mut Rng) -> Vec<u8> {
    (0..rng.below(5)).map(|_| [0, 1, b'a', 254, 255][rng.below(5) as usize]).collect()
}

/// Returns a value that is about as long as the longest without an allocation.
fn value(rng: &mut Rng) -> Vec<u8> {
    (0..rng.below(30)).map(|_| rng.next_u64() as u8).collect()
}

fn all_pages(kv: &Kv, keys: KeyRange, limit: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
    let (mut entries, mut rest) = (Vec::new(), Some(keys));
    while let Some(keys) = rest {
        let page = kv.range(keys, limit);
        assert!(page.entries.len() == limit || page.rest.is_none());
        entries.extend(page.entries.into_iter().map(|(key, value)| (key.into(), value.into())));
        rest = page.rest;
    }
    entries
}

#[test]
fn calls_agree_with_a_btree_map_and_leave_clones_unchanged() {
    let (mut rng, mut kv, mut clones) = (Rng::new(1), Kv::default(), Vec::new());
    let mut map = BTreeMap::<Vec<u8>, Vec<u8>>::new();
    for turn in 0..20_000 {
        let (key, value) = (key(&mut rng), value(&mut rng));
        match rng.below(6) {
            0 | 1 => {
                kv.put(&key, &value);
                map.insert(key.clone(), value);
            }
            2 | 3 => {
                let expected = map.entry(key.clone()).or_default();
                expected.extend(&value);
                assert_eq!(kv.append(&key, value), Ok(expected.len()));
            }
            4 => assert_eq!(kv.delete(&key), map.remove(&key).is_some()),
            _ => {
                let expected = [None, Some(&value), map.get(&key)][rng.below(3) as usize].cloned();
                let new = rng.chance(1, 2).then_some(value);
                let is_expected = map.get(&key) == expected.as_ref();
                let is_swapped =
                    kv.compare_and_swap(&key, expected.map(Into::into), new.clone().map(Into::into));
                assert_eq!(is_swapped, is_expected);
                match new {
                    Some(new) if is_swapped => _ = map.insert(key.clone(), new),
                    None if is_swapped => _ = map.remove(&key),
                    _ => {}
                }
            }
        }
        assert_eq!((kv.get(&key).map(Vec::from), kv.len()), (map.get(&key).cloned(), map.len()));
        if turn % 97 == 0 {
            clones.push((kv.clone(), map.clone()));
        }
    }
    for (kv, map) in clones {
        assert_eq!(all_pages(&kv, (..).into(), 50), Vec::from_iter(map));
    }
}

#[test]
fn each_kind_of_range_has_exactly_its_keys() {
    let (mut rng, mut kv) = (Rng::new(2), Kv::default());
    (0..2_000).for_each(|_| kv.put(key(&mut rng), "v"));
    for _ in 0..100 {
        let (a, b) = (key(&mut rng), key(&mut rng));
        let check = |range: KeyRange, is_within: &dyn Fn(&Vec<u8>) -> bool| {
            let expected = kv.iter().map(|(key, _)| key.to_vec()).filter(is_within);
            assert!(all_pages(&kv, range.clone(), 7).into_iter().map(|it| it.0).eq(expected), "{range:?}");
        };
        check((&a..&b).into(), &|key| a <= *key && *key < b);
        check((&a..=&b).into(), &|key| a <= *key && *key <= b);
        check((&a..).into(), &|key| *key >= a);
        check((Bound::Excluded(&a), Bound::Unbounded).into(), &|key| *key > a);
        check((..&b).into(), &|key| *key < b);
        check((..=&b).into(), &|key| *key <= b);
        check(KeyRange::prefix(&a), &|key| key.starts_with(&a));
        assert_eq!(KeyRange::prefix(&a).is_within(&KeyRange::prefix(&b)), a.starts_with(&b));
    }
}

#[test]
fn page_ends_at_a_mebibyte_but_has_at_least_one_entry() {
    let mut kv = Kv::default();
    for (key, len) in [("a", 400 << 10), ("b", 400 << 10), ("c", 2 << 20), ("d", 1)] {
        kv.put(key, vec![0; len]);
    }
    let pages = std::iter::successors(Some(kv.range(.., usize::MAX)), |page| {
        Some(kv.range(page.rest.clone()?, usize::MAX))
    });
    assert_eq!(Vec::from_iter(pages.map(|page| page.entries.len())), [2, 1, 1]);
    assert_eq!(kv.range(.., 0), RangePage { entries: Vec::new(), rest: Some(("a"..).into()) });
}

#[test]
fn append_beyond_the_limit_changes_nothing() {
    let mut kv = Kv::default();
    assert_eq!(kv.append("k", vec![0; TooLong::LIMIT + 1]), Err(TooLong));
    assert!(kv.is_empty());
    assert_eq!(kv.append("k", vec![0; TooLong::LIMIT - 1]), Ok(TooLong::LIMIT - 1));
    assert_eq!(kv.append("k", "ab"), Err(TooLong));
    assert_eq!(kv.append("k", "a"), Ok(TooLong::LIMIT));
}

#[test]
fn appends_seldom_move_a_value() {
    let (mut value, mut moves) = (ByteString::default(), 0);
    for _ in 0..100_000 {
        let before = value.as_ptr();
        value.extend_from_slice(b"0123456789");
        moves += u32::from(value.as_ptr() != before);
    }
    assert!(moves < 60, "{moves}");
    assert_eq!(size_of::<ByteString>(), 24);
}

#[test]
fn long_value_of_any_bytes_survives_a_snapshot_and_a_restart() {
    let (mut cluster, value) = (Cluster::<Typed<Kv>>::of(1), ByteString::from(vec![0xff; (1 << 20) + 1]));
    let node = cluster.leader().unwrap();
    cluster.put([0xff, 0], &value).unwrap();
    cluster.step(node, crate::node::Event::TakeSnapshot);
    cluster.settle();
    cluster.crash(node);
    cluster.start(node);
    assert!(cluster.get([0xff, 0]) == Ok(Some(value)));
}

#[test]
fn snapshot_of_a_large_store_shares_its_entries_and_is_written_in_parts() {
    let mut kv = Kv::default();
    (0..20_000u32).for_each(|number| kv.put(number.to_be_bytes(), [7; 100]));
    let state = Typed::from(kv.clone());
    assert!(!state.is_slow_to_compare(), "writes would wait for a copy of the entries");
    assert!(crate::typed::parts::is_saved_in_parts(&kv));

    let (mut view, mut restorer, mut chunk) = (state.view(), Typed::<Kv>::restorer(), Vec::new());
    while view.read(64 << 10, &mut chunk) {
        restorer.push(&std::mem::take(&mut chunk)).unwrap();
    }
    assert!(view.take_error().is_none() && *restorer.finish().unwrap() == kv);
}

/// Logs, snapshots and clients have these bytes, so they can never change.
#[test]
fn calls_and_the_state_keep_their_encoding() {
    fn encoded<T: Serialize + serde::de::DeserializeOwned>(value: &T) -> String {
        crate::node::testing::notation::show(&encode_checked(value).unwrap())
    }
    let (mut kv, context) = (Kv::default(), crate::Context::at(1, 1));
    let key = || ByteString::from("k");
    let commands = [
        KvCommand::Delete { key: key() },
        KvCommand::CompareAndSwap { key: key(), expected: None, new: Some("a".into()) },
        KvCommand::Put { key: "l".into(), value: [255].into() },
        KvCommand::Append { key: key(), tail: "b".into() },
    ];
    let mut lines =
        commands.map(|it| format!("{} {}", encoded(&it), encoded(&kv.apply(context, it)))).to_vec();
    for query in [KvQuery::Get { key: key() }, KvQuery::Range { keys: ("a".."z").into(), limit: 1 }] {
        lines.push(format!("{} {}", encoded(&query), encoded(&kv.query(context, query))));
    }
    lines.extend([encoded(&KvReply::Append(Err(TooLong))), encoded(&kv)]);
    let expected = [
        r#"{delete: {key: b"k"}} {delete: false}"#,
        r#"{compare_and_swap: {key: b"k", expected: null, new: b"a"}} {compare_and_swap: true}"#,
        r#"{put: {key: b"l", value: x"ff"}} {put: null}"#,
        r#"{append: {key: b"k", tail: b"b"}} {append: {Ok: 2}}"#,
        r#"{get: {key: b"k"}} {get: b"ab"}"#,
        r#"{range: {keys: {start: b"a", end: b"z"}, limit: 1}} {range: {entries: [[b"k", b"ab"]], rest: {start: b"l", end: b"z"}}}"#,
        r#"{append: {Err: null}}"#,
        r#"{entries: {b"k": b"ab", b"l": x"ff"}}"#,
    ];
    assert_eq!(lines, expected);
}

#[test]
fn store_passes_a_scenario_with_arbitrary_commands() {
    let everything = KvQuery::Range { keys: (..).into(), limit: 100 };
    let scenario = Scenario::<Typed<Kv>>::new().arbitrary().queries([everything]);
    scenario.replay(r#"write at node 1: {put: {key: b"k \"1\"", value: x"ff"}}"#);
    scenario.seeds(1..crate::effort::seed_count(3, 8)).run();
}
