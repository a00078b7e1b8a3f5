//! Tests of the collection types. Most of them apply random edits to a collection and to a simple model, and
//! compare the two. They include colliding hashes, long elements, and stores that were restored from snapshots.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

use super::order::LEAF;
use super::*;
use crate::kv::store::expiry::deadlines::date;
use crate::kv::store::{DbIndex, DbMut, KvStore};
use crate::replica::{Context, Restorer, StateMachine, View};
use crate::rng::Rng;

const KEY: &[u8] = b"k";
const ROUNDS: u64 = 6_000;

/// The hash masks that each test runs with. The first keeps all bits, and the second keeps only 8 bits, so that
/// many names collide.
const MASKS: [u64; 2] = [u64::MAX, 0xff << 40];

fn store(mask: u64) -> KvStore {
    let mut store = KvStore::empty(7);
    store.raised(1);
    (store.hasher.mask, store.time.log_ms) = (mask, 1_000);
    store
}

fn db(store: &mut KvStore) -> DbMut<'_> {
    store.db_mut(DbIndex::DEFAULT, 1)
}

fn snapshot(store: &KvStore) -> Vec<u8> {
    let (mut view, mut bytes) = (store.view(), Vec::new());
    while view.read(900, &mut bytes) {}
    bytes
}

fn restore(bytes: &[u8], mask: u64) -> Option<KvStore> {
    let mut restorer = KvStore::restorer();
    restorer.hasher.mask = mask;
    restorer.push(bytes).ok()?;
    restorer.finish().ok()
}

/// Returns a distinct name for `number`. Most names are short, some are longer than a leaf, and a few are too
/// long for any small collection.
fn name(number: u64) -> Vec<u8> {
    let len =
        [(401, 9_000), (97, 1_500), (3, 30)].iter().find(|(nth, _)| number % nth == 2).map_or(1, |it| it.1);
    format!("{number:0len$}").into_bytes()
}

/// Runs `step` for many rounds on two stores, and asserts that their digests stay equal. The second store is
/// regularly replaced by a restore of its own snapshot. At the end, `check` compares each store and fork with
/// its model.
///
/// The last argument of `step` is true in the first half of the rounds, in which the collection should grow. In
/// the second half it should shrink.
fn run<M: Clone + Default>(
    step: impl Fn(&mut KvStore, &mut M, &mut Rng, bool),
    check: impl Fn(&KvStore, &M),
) {
    for mask in MASKS {
        let (mut one, mut other) = ((store(mask), M::default()), (store(mask), M::default()));
        let (mut forks, mut forms) = (Vec::new(), BTreeSet::new());
        for round in 0..ROUNDS {
            for (store, model) in [&mut one, &mut other] {
                step(store, model, &mut Rng::stream(mask, round), round < ROUNDS / 2);
            }
            assert_eq!(one.0.digest(), other.0.digest(), "{round}");
            let entry = one.0.db(DbIndex::DEFAULT).peek(KEY);
            forms.insert(entry.and_then(|it| it.value().as_collection()).map(Collection::is_small));
            if round % 400 == 9 {
                assert_eq!(one.0.digest(), one.0.digest_from_scratch());
                other.0 = restore(&snapshot(&other.0), mask).expect("a snapshot");
                other.0.time = one.0.time;
                forks.push((one.0.fork(), one.1.clone()));
            }
        }
        assert!(forms.contains(&Some(true)) && forms.contains(&Some(false)));
        forks.iter().chain([&one, &other]).for_each(|(store, model)| check(store, model));
    }
}

/// Scans the collection to its end, and returns all names in sorted order.
fn scanned(store: &KvStore, kind: Kind) -> Vec<Vec<u8>> {
    let db = store.db(DbIndex::DEFAULT);
    let (mut names, mut cursor) = (Vec::new(), 0);
    loop {
        cursor =
            db.scan(db.collection(KEY, kind).unwrap(), cursor, 10, &mut |it| names.push(it.name.to_vec()));
        if cursor == 0 {
            names.sort();
            return names;
        }
    }
}

#[test]
fn list_matches_a_vecdeque_under_random_edits() {
    run(
        |store, model: &mut VecDeque<Vec<u8>>, rng, grows| {
            let (len, element) = (model.len(), name(rng.below(500)));
            let at = [0, len, rng.below(len as u64 + 1) as usize][rng.below(3) as usize];
            let end = len.min(at + rng.below(if grows { 20 } else { 200 }) as usize);
            let edit = |list: &mut ListMut<'_, '_>| match rng.below(if grows { 40 } else { 12 }) {
                0 => (list.remove(at..end), drop(model.drain(at..end))).0,
                1 if at < len => (list.replace(at, &element), model[at] = element).0,
                2 => {
                    let mut ranks = 0..;
                    model.retain(|it| ranks.next() < Some(at) || *it != element);
                    assert_eq!(list.remove_equal(at..len, &element), len - model.len());
                }
                3 => assert!(list.view().walk(at..end, true).eq(model.range(at..end).rev())),
                _ => (list.insert(at, &element), model.insert(at, element)).0,
            };
            db(store).edit_list(KEY, edit).unwrap();
        },
        |store, model| {
            assert!(store.db(DbIndex::DEFAULT).list(KEY).unwrap().walk(0..usize::MAX, false).eq(model))
        },
    );
}

#[test]
fn set_matches_a_btreeset_under_random_edits() {
    run(
        |store, model: &mut BTreeSet<Vec<u8>>, rng, grows| {
            let edit = |set: &mut SetMut<'_, '_>| {
                let member = name(rng.below(3_000));
                if grows || rng.chance(1, 4) {
                    return assert_eq!(set.insert(&member), model.insert(member));
                }
                let member = SetRef(set.0.collection(), set.0.hasher)
                    .iter()
                    .nth(rng.below(9) as usize)
                    .map_or(member, Vec::from);
                assert_eq!(set.remove(&member), model.remove(&member));
            };
            db(store).edit_set(KEY, edit).unwrap();
        },
        |store, model| {
            let set = store.db(DbIndex::DEFAULT).set(KEY).unwrap();
            assert!(model.iter().all(|member| set.contains(member)) && set.len() == model.len());
            assert!(scanned(store, Kind::Set).iter().eq(model));
        },
    );
}

#[test]
fn sorted_set_matches_a_map_of_scores_under_random_edits() {
    let sorted = |model: &BTreeMap<Vec<u8>, f64>| {
        let mut all: Vec<_> = model.iter().map(|(name, score)| (*score, name.clone())).collect();
        all.sort_by(|one, other| one.partial_cmp(other).unwrap());
        all
    };
    run(
        |store, model: &mut BTreeMap<Vec<u8>, f64>, rng, grows| {
            let member = name(rng.below(2_000));
            let score = [0.0, -0.0, rng.below(900) as f64 / 2.0 - 99.0][rng.below(9).min(2) as usize];
            let edit = |set: &mut SortedSetMut<'_, '_>| match rng.below(if grows { 900 } else { 200 }) {
                0 => {
                    let start = rng.below(1 + model.len() as u64 / 3) as usize;
                    let ranks = start..start + rng.below(1 + (model.len() - start) as u64) as usize;
                    sorted(model)[ranks.clone()].iter().for_each(|(_, name)| _ = model.remove(name));
                    set.remove_ranks(ranks);
                }
                1..100 => assert_eq!(set.remove(&member), model.remove(&member)),
                _ => {
                    let old = set.view().score(&member);
                    set.update(&member, old, score);
                    assert_eq!(old, model.insert(member, score));
                }
            };
            db(store).edit_sorted_set(KEY, edit).unwrap();
        },
        |store, model| {
            let (set, all) = (store.db(DbIndex::DEFAULT).sorted_set(KEY).unwrap(), sorted(model));
            assert!(
                set.walk(0..usize::MAX, false).eq(all.iter().map(|(score, it)| Element::scored(it, *score)))
            );
            assert!(all.iter().enumerate().all(|(rank, (_, member))| set.rank(member) == Some(rank)));
            assert_eq!(set.partition_point(|score, _| score <= 0.0), all.partition_point(|it| it.0 <= 0.0));
            assert!(scanned(store, Kind::SortedSet).iter().eq(model.keys()));
        },
    );
}

#[test]
fn hash_with_expiring_fields_matches_a_map_under_random_edits() {
    run(
        |store, model: &mut BTreeMap<Vec<u8>, (Vec<u8>, Millis)>, rng, grows| {
            store.time.offset = 77;
            store.expire(Context::at(1, store.time.log_ms + 1), rng.below(8).saturating_sub(6) as usize);
            let (time, field, value) = (store.time, name(rng.below(1_500)), name(rng.below(1_000)));
            if time.log_ms % 4 == 0 {
                model.retain(|_, (_, deadline)| *deadline == 0 || !time.is_over(*deadline));
                assert_eq!(store.db(DbIndex::DEFAULT).hash(KEY).unwrap().len(), model.len());
            }
            let end = time.log_ms + 1 + rng.below(300);
            let deadline = [0, end, date(end + 77)][rng.below(if model.is_empty() { 1 } else { 3 }) as usize];
            let existed = model.get(&field).is_some_and(|(_, it)| *it == 0 || !time.is_over(*it));
            let edit = |hash: &mut HashMut<'_, '_>| match rng.below(if grows { 8 } else { 3 }) {
                0 => assert_eq!((hash.remove(&field), model.remove(&field)).0, existed),
                1 => {
                    assert_eq!(hash.set_deadline(&field, deadline), existed);
                    model.get_mut(&field).into_iter().filter(|_| existed).for_each(|it| it.1 = deadline);
                }
                _ => assert_ne!(
                    (hash.insert(&field, &value, deadline), model.insert(field, (value, deadline))).0,
                    existed
                ),
            };
            db(store).edit_hash(KEY, edit).unwrap();
        },
        |store, model| {
            let hash = store.db(DbIndex::DEFAULT).hash(KEY).unwrap();
            let live = || model.iter().filter(|(_, (_, it))| *it == 0 || !store.time.is_over(*it));
            assert!(live().all(
                |(name, (value, at))| hash.get(name) == Some(hash::Field { name, value, deadline: *at })
            ));
            assert_eq!((hash.len(), hash.iter().count()), (live().count(), live().count()));
            assert!(scanned(store, Kind::Hash).iter().eq(live().map(|it| it.0)));
        },
    );
}

fn with_list(len: u64) -> KvStore {
    let mut store = store(u64::MAX);
    let push =
        |list: &mut ListMut<'_, '_>| (0..len).for_each(|it| list.insert(list.len(), &it.to_le_bytes()));
    db(&mut store).edit_list(KEY, push).unwrap();
    store
}

fn leaves(store: &KvStore) -> Vec<(u64, triomphe::Arc<[u8]>)> {
    store
        .db(DbIndex::DEFAULT)
        .list(KEY)
        .unwrap()
        .collection()
        .to_owned()
        .unwrap()
        .large
        .into_leaves()
        .collect()
}

#[test]
fn appending_to_a_list_fills_every_leaf_except_the_last() {
    let leaves = leaves(&with_list(5_000));
    assert!(leaves.iter().rev().skip(1).all(|(_, bytes)| bytes.len() > LEAF - 9));
}

#[test]
fn snapshot_with_two_swapped_list_leaves_is_rejected() {
    let store = with_list(1_000);
    let (mut bytes, leaves) = (snapshot(&store), leaves(&store));
    let [one, other] = [1, 2].map(|it| bytes.windows(99).position(|at| *at == leaves[it].1[..99]).unwrap());
    (0..leaves[1].1.len()).for_each(|at| bytes.swap(one + at, other + at));
    assert!(restore(&bytes, u64::MAX).is_none());
}

#[test]
fn snapshot_with_any_corrupted_byte_is_rejected_without_a_panic() {
    let mut store = with_list(130);
    db(&mut store).edit_hash(b"h", |hash| hash.insert(b"f", b"v", 5_000)).unwrap();
    db(&mut store)
        .select(DbIndex::new(2).unwrap())
        .edit_sorted_set(KEY, |set| set.update(b"m", None, 0.5))
        .unwrap();
    let bytes = snapshot(&store);
    for (at, bit) in (0..bytes.len()).flat_map(|at| [(at, 1), (at, 0x90)]) {
        let mut changed = bytes.clone();
        changed[at] ^= bit;
        assert!(restore(&changed, u64::MAX).is_none(), "{at}");
    }
}

#[test]
fn freeing_a_large_list_is_deferred_to_background_cleanup() {
    let removals: [fn(&mut KvStore); 4] = [
        |store| _ = db(store).delete(KEY),
        |store| db(store).put(KEY, crate::kv::store::Value::String(b""), 0),
        |store| db(store).edit_list(KEY, |list| list.remove(1..19_999)).unwrap(),
        |store| (db(store).set_deadline(KEY, 1_001), store.expire(Context::at(2, 1_001), 1)).0,
    ];
    for remove in removals {
        let mut store = with_list(20_000);
        let leaf = leaves(&store).swap_remove(90).1;
        remove(&mut store);
        let garbage = store.take_garbage();
        assert_eq!(triomphe::Arc::count(&leaf), 2);
        drop(garbage);
        assert!(leaf.is_unique());
    }
}

#[test]
fn snapshot_releases_the_memory_of_a_list_while_saving_it() {
    let mut store = with_list(20_000);
    let (mut view, leaves) = (store.view(), leaves(&store));
    drop((db(&mut store).delete(KEY), store.take_garbage()));
    view.read(100_000, &mut Vec::new());
    assert_eq!([0, 150].map(|at| triomphe::Arc::strong_count(&leaves[at].1)), [1, 2]);
}

#[test]
fn hash_key_expires_together_with_its_last_field() {
    let mut store = store(u64::MAX);
    db(&mut store).edit_hash(KEY, |hash| (0..500).all(|it| hash.insert(&name(it), b"", 1_500 + it))).unwrap();
    assert_eq!(store.next_deadline(), Some(1_500));
    let version = store.db(DbIndex::DEFAULT).version(KEY);
    store.expire(Context::at(2, 1_998), 0);
    assert_ne!(store.db(DbIndex::DEFAULT).version(KEY), version);
    store.expire(Context::at(2, 1_999), 0);
    assert!(store.db(DbIndex::DEFAULT).peek(KEY).is_none());
    store.expire(Context::at(2, 1_999), 1);
    assert_eq!((store.len(), store.next_deadline(), store.digest()), (0, None, 0));
}
