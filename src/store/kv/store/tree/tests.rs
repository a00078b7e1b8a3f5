//! Tests of the B+tree: its behavior compared with a `BTreeMap`, its structural invariants, and copy-on-write.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::*;
use crate::internal::defrag::{Pass, Walk};
use crate::internal::leaf::MAX_BYTES;
use crate::kv::store::record::{Draft, Meta, Record};

/// For each hash and key, the metadata and the value.
type Model = BTreeMap<(u64, Vec<u8>), (Meta, Vec<u8>)>;

const META: Meta = Meta { version: 1, deadline: 0 };

fn spread(n: u64) -> u64 {
    n.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

fn key(n: u64) -> Vec<u8> {
    format!("key:{n}").into_bytes()
}

fn record(key: &[u8], payload: &[u8]) -> Record {
    Record::new(Draft { meta: META, tag: 0, key, payload })
}

fn put(tree: &mut Tree, hash: u64, key: &[u8], payload: &[u8]) {
    tree.edit(hash, key, |slot| slot.write(Draft { meta: META, tag: 0, key, payload }));
}

fn remove(tree: &mut Tree, hash: u64, key: &[u8]) -> Option<Record> {
    tree.edit(hash, key, |slot| slot.remove())
}

fn filled(keys: u64, payload: &[u8]) -> Tree {
    let mut tree = Tree::default();
    (0..keys).for_each(|n| put(&mut tree, spread(n), &key(n), payload));
    tree
}

fn parts(record: RecordRef<'_>) -> (Meta, Vec<u8>) {
    (record.meta(), record.payload().to_vec())
}

/// Returns the leaves below `node`, each with whether it is shared, either itself or through an ancestor.
fn leaves(node: &Node, is_shared: bool) -> Vec<(&Leaf, bool)> {
    match node {
        Node::Leaf(leaf) => vec![(leaf, is_shared || leaf.owners() > 1)],
        Node::Inner(inner) => {
            inner.iter().flat_map(|it| leaves(&it.node, is_shared || !inner.is_unique())).collect()
        }
    }
}

fn addresses(tree: &Tree) -> Vec<usize> {
    leaves(&tree.root.node, false).iter().map(|(leaf, _)| leaf.address()).collect()
}

/// Asserts the tree's invariants (order, bounds, counts, node sizes and equal depth), and returns its height. If
/// `runs` is set, hashes may collide, and node sizes are not checked.
fn check(tree: &Tree, runs: bool) -> usize {
    fn subtree(at: &Child, high: Option<u64>, is_root: bool, runs: bool) -> usize {
        match &at.node {
            Node::Leaf(leaf) => {
                let keys: Vec<_> =
                    (0..leaf.len()).map(|at| (leaf.sort_key(at), leaf.record(at).key())).collect();
                assert!(keys.iter().all(|(hash, _)| at.low <= *hash && high.is_none_or(|high| *hash < high)));
                assert!(keys.is_sorted_by(|a, b| a < b));
                assert_eq!(at.records, leaf.len());
                let records: usize = (0..leaf.len()).map(|at| leaf.bytes_of(at)).sum();
                assert_eq!(leaf.bytes(), Leaf::with_capacity(0).bytes() + records, "a leaf has no garbage");
                assert!(leaf.bytes() <= leaf.capacity() && (runs || leaf.capacity() <= 2 * MAX_BYTES));
                // A split cannot balance both the count and the bytes, so it may miss either limit by a little.
                assert!(runs || (!leaf.exceeds(5) && (is_root || !leaf.is_empty())));
                1
            }
            Node::Inner(inner) => {
                assert!(inner.len() >= if is_root { 2 } else { 16 } && inner.len() < MAX && !inner.spilled());
                assert!(inner[0].low == at.low && inner.is_sorted_by(|a, b| a.low < b.low));
                assert_eq!(at.records, inner.iter().map(|child| child.records).sum());
                let high = |i: usize| inner.get(i + 1).map(|next| next.low).or(high);
                let mut heights =
                    inner.iter().enumerate().map(|(i, child)| subtree(child, high(i), false, runs));
                let height = heights.next().unwrap();
                assert!(heights.all(|other| other == height), "leaves of different depth");
                height + 1
            }
        }
    }
    let hashes: Vec<_> = tree.range(0).map(|(hash, _)| hash).collect();
    assert_eq!((hashes.len(), tree.root.low), (tree.len(), 0));
    assert!(tree.has_collisions() || hashes.is_sorted_by(|a, b| a < b));
    subtree(&tree.root, None, true, runs)
}

fn assert_same(tree: &Tree, model: &Model) {
    assert_eq!(tree.len(), model.len());
    let mut remaining = tree.clone().into_remaining();
    for (rank, ((hash, record), ((model_hash, key), value))) in tree.range(0).zip(model).enumerate() {
        assert_eq!((hash, record.key(), &parts(record)), (*model_hash, &key[..], value));
        assert_eq!(remaining.first().map(RecordRef::key), Some(&key[..]));
        remaining.pass();
        if rank % 37 == 0 {
            assert_eq!(tree.nth(rank).map(RecordRef::key), Some(&key[..]));
            assert_eq!(tree.rank(hash), model.range(..(hash, Vec::new())).count());
        }
    }
    assert!(remaining.first().is_none() && tree.nth(model.len()).is_none());
}

/// Returns a random value of at most `longest` bytes. Short values are the most likely.
fn random_value(rng: &mut Rng, longest: u64) -> Vec<u8> {
    let most = if rng.chance(1, 4) { longest } else { longest.min(40) };
    let first = rng.next_u64() as usize;
    (0..rng.below(most + 1) as usize).map(|at| first.wrapping_add(at) as u8).collect()
}

/// Makes one random change to the existing or new key `entry`, in the tree and in the model.
fn change(tree: &mut Tree, model: &mut Model, entry: (u64, Vec<u8>), rng: &mut Rng, longest: u64) {
    // A version of more than 48 bits moves even a tiny record out of its leaf.
    let version = rng.next_u64() >> if rng.chance(1, 50) { 0 } else { 16 };
    let meta = Meta { version, deadline: rng.next_u64() * rng.below(2) };
    let (bytes, kind, (hash, key)) = (random_value(rng, longest), rng.below(8), entry.clone());
    let old = model.get(&entry).cloned();
    let value = tree.edit(hash, &key, |slot| {
        assert_eq!(slot.get().map(parts), old);
        match (kind, old) {
            (0, Some((_, value))) => {
                slot.set_meta(meta);
                value
            }
            (1, Some((_, value))) => {
                slot.update(|record| record.append(meta, &bytes));
                [value, bytes].concat()
            }
            (2, Some((_, mut value))) => {
                slot.update(|record| record.patch(meta, 3, &bytes));
                value.resize(value.len().max(3 + bytes.len()), 0);
                value[3..][..bytes.len()].copy_from_slice(&bytes);
                value
            }
            (3, _) => {
                slot.set(Record::new(Draft { meta, tag: 0, key: &key, payload: &bytes }));
                bytes
            }
            _ => {
                slot.write(Draft { meta, tag: 0, key: &key, payload: &bytes });
                bytes
            }
        }
    });
    model.insert(entry, (meta, value));
}

/// Applies random writes to a tree and to a `BTreeMap`, in phases that grow and shrink them, and compares the two.
/// Meanwhile clones of the tree must stay unchanged, and a defragmentation moves every block that it can.
fn against_model(seed: u64, keys: u64, longest: u64, hash: fn(u64) -> u64, runs: bool) {
    let mut rng = Rng::new(seed);
    let (mut tree, mut model, mut pass) = (Tree::default(), Model::new(), Pass::moving_all());
    let mut views: Vec<(Tree, Model)> = Vec::new();
    for step in 0..30_000_u64 {
        let n = rng.below(keys);
        if rng.chance(if step / 6_000 % 2 == 0 { 8 } else { 2 }, 10) {
            change(&mut tree, &mut model, (hash(n), key(n)), &mut rng, longest);
        } else {
            let old = remove(&mut tree, hash(n), &key(n));
            assert_eq!(old.map(|it| parts(it.as_ref())), model.remove(&(hash(n), key(n))));
        }
        let other = rng.below(keys);
        assert_eq!(
            tree.get(hash(other), &key(other)).map(parts).as_ref(),
            model.get(&(hash(other), key(other)))
        );
        if rng.chance(1, 2_000) {
            views.push((tree.clone(), model.clone()));
        }
        if !views.is_empty() && rng.chance(1, 1_000) {
            let (mut view, mut then) = views.swap_remove(rng.below(views.len() as u64) as usize);
            assert_same(&view, &then);
            // Go on with a fork sometimes, as a rolled back transaction does.
            if rng.chance(1, 4) {
                mem::swap(&mut tree, &mut view);
                mem::swap(&mut model, &mut then);
            }
        }
        if step % 100 == 0 {
            pass.resume();
            if tree.defragment(&mut pass) != Walk::Paused {
                pass = Pass::moving_all();
            }
        }
        if step % 1_000 == 0 {
            check(&tree, runs);
            assert_same(&tree, &model);
        }
    }
    for (hash, key) in model.keys() {
        assert!(remove(&mut tree, *hash, key).is_some());
    }
    assert_eq!((tree.len(), check(&tree, runs)), (0, 1));
    views.iter().for_each(|(view, then)| assert_same(view, then));
}

#[test]
fn tree_matches_a_btreemap_and_writes_do_not_affect_its_clones() {
    against_model(1, 5_000, 8, spread, false);
    against_model(2, 300, 5_000, spread, false);
    against_model(3, 100_000, 200, spread, false);
    against_model(4, 3_000, 700, spread, false);
}

#[test]
fn tree_distinguishes_keys_with_colliding_hashes() {
    against_model(5, 2_000, 700, |n| n % 97, true);
    against_model(6, 500, 700, |_| u64::MAX, true);
    against_model(7, 2_000, 8, |n| if n % 3 == 0 { 0 } else { n << 40 }, true);
}

#[test]
fn value_of_every_length_survives_growing_and_shrinking_between_its_neighbours() {
    let mut tree = filled(20, b"neighbour");
    for len in (0..4_200).chain((0..4_200).rev()) {
        let value: Vec<u8> = (0..len).map(|at| (at + len) as u8).collect();
        put(&mut tree, spread(7), &key(7), &value);
        for n in 0..20 {
            let expected = if n == 7 { &value[..] } else { b"neighbour" };
            assert_eq!(tree.get(spread(n), &key(n)).unwrap().payload(), expected, "{len}");
        }
    }
}

#[test]
fn leaf_that_cannot_be_split_stores_records_apart_when_it_runs_out_of_offsets() {
    let (mut builder, key) = (Builder::new(), |n: u64| n.to_be_bytes());
    assert!((0..4_000).all(|n| builder.push(5, record(&key(n), &[n as u8; 600]))));
    let tree = builder.finish();
    assert!(tree.range(0).zip(0..).all(|((_, it), n)| it.key() == key(n) && it.payload() == [n as u8; 600]));
    assert_eq!((tree.len(), check(&tree, true)), (4_000, 1));
}

/// An allocator keeps the pages of a size class while any block in them lives. So the memory of a tree is the sum of
/// the peaks of all classes, which is far above the tree's size if the leaves change their class in step.
#[test]
fn inserts_and_removals_after_a_load_leave_few_blocks_that_no_leaf_reuses() {
    let (key, hash) = (|n: u64| u128::from(n).to_le_bytes(), |n| Rng::new(n).next_u64());
    let (mut numbers, mut builder): (Vec<u64>, _) = ((0..20_000).collect(), Builder::new());
    numbers.sort_by_key(|n| hash(*n));
    numbers.into_iter().for_each(|n| assert!(builder.push(hash(n), record(&key(n), &[0; 100]))));
    let (mut tree, mut peaks) = (builder.finish(), BTreeMap::new());
    let mut memory = |tree: &Tree| {
        let mut sizes = BTreeMap::new();
        for (leaf, _) in leaves(&tree.root.node, false) {
            let size = *sizes
                .entry(leaf.capacity())
                .and_modify(|it| *it += leaf.capacity())
                .or_insert(leaf.capacity());
            peaks.entry(leaf.capacity()).and_modify(|it| *it = size.max(*it)).or_insert(size);
        }
        peaks.values().sum::<usize>()
    };
    for first in (20_000..30_000).step_by(500) {
        let each = memory(&tree) / tree.len();
        assert!(each <= 165, "{each} bytes for each of {first} keys");
        (first..first + 500).for_each(|n| put(&mut tree, hash(n), &key(n), &[0; 100]));
    }
    let full = memory(&tree);
    for first in (0..30_000).step_by(1_000) {
        (first..first + 1_000).for_each(|n| drop(remove(&mut tree, hash(n), &key(n))));
        assert!(memory(&tree) <= full + full / 25, "{} of {full} after {first} removals", memory(&tree));
    }
}

#[test]
fn key_of_16_bytes_with_a_value_of_100_takes_at_most_155_bytes_after_defragmentation() {
    fn each_after_a_pass(tree: &mut Tree) -> usize {
        let mut pass = Pass::moving_all();
        while tree.defragment(&mut pass) == Walk::Paused {
            pass.resume();
        }
        leaves(&tree.root.node, false).iter().map(|(leaf, _)| leaf.capacity()).sum::<usize>() / tree.len()
    }
    let (mut tree, key) = (Tree::default(), |n: u64| u128::from(n).to_le_bytes());
    (0..20_000).for_each(|n| put(&mut tree, Rng::new(n).next_u64(), &key(n), &[0; 100]));
    assert!(each_after_a_pass(&mut tree) <= 155);
    (0..15_000).for_each(|n| drop(remove(&mut tree, Rng::new(n).next_u64(), &key(n))));
    assert!(each_after_a_pass(&mut tree) <= 155, "also after removals");
}

#[test]
fn inner_node_fits_an_allocation_of_2_kib() {
    assert_eq!(size_of::<Child>(), 32);
    assert!(size_of::<(usize, Inner)>() <= 2048);
}

#[test]
fn tree_height_is_logarithmic_and_shrinks_after_removals() {
    let mut tree = Tree::default();
    (0..100_000).for_each(|n| put(&mut tree, n, &key(n), b""));
    // Ascending hashes leave every node half full, which is the worst case for the height without removals.
    assert!(check(&tree, false) <= 4);
    (0..100_000).filter(|n| n % 1_000 != 0).for_each(|n| drop(remove(&mut tree, n, &key(n))));
    assert_eq!((tree.len(), check(&tree, false)), (100, 2));
}

#[test]
fn tree_range_scan_starts_at_the_given_hash_or_the_next_one() {
    let mut tree = Tree::default();
    (0..1_000).for_each(|n| put(&mut tree, n * 10, &key(n), b""));
    for from in [0, 1, 9, 10, 11, 5_000, 5_001, 9_989, 9_990] {
        let first = tree.range(from).next().map(|(hash, _)| hash);
        assert_eq!(first, Some(from.div_ceil(10) * 10), "{from}");
        assert_eq!(tree.range(from).count() as u64, 1_000 - from.div_ceil(10));
    }
    assert!(tree.range(9_991).next().is_none() && tree.range(u64::MAX).next().is_none());
    assert!(Tree::default().range(0).next().is_none());
}

#[test]
fn write_to_a_cloned_tree_copies_only_one_leaf_and_a_miss_copies_none() {
    let mut tree = filled(1_000, b"old");
    let before = addresses(&tree);
    put(&mut tree, spread(500), &key(500), b"new");
    assert_eq!(addresses(&tree), before);
    let view = tree.clone();
    assert!(remove(&mut tree, spread(5), b"other").is_none());
    assert_eq!(addresses(&tree), before);
    put(&mut tree, spread(500), &key(500), b"newer");
    let moved = addresses(&tree).iter().zip(&before).filter(|(a, b)| a != b).count();
    assert_eq!((moved, addresses(&view)), (1, before));
}

#[test]
fn bulk_built_tree_is_valid_and_supports_inserts_and_removals() {
    for value in [&b"v"[..], &[0; 100], &[0; 700]] {
        for len in [0, 1, 15, 16, 27, 55, 56, 57, 71, 72, 112, 1_000, 3_136, 3_137, 3_150] {
            let (mut builder, mut model) = (Builder::new(), Model::new());
            for n in 1..=len {
                assert!(builder.push(n << 8, record(&key(n), value)));
                model.insert((n << 8, key(n)), (META, value.to_vec()));
            }
            let mut tree = builder.finish();
            check(&tree, false);
            assert_same(&tree, &model);
            for n in 1..=len {
                put(&mut tree, (n << 8) - 1, &key(n), b"w");
                assert!(remove(&mut tree, n << 8, &key(n)).is_some());
            }
            check(&tree, false);
        }
    }
}

#[test]
fn builder_rejects_unsorted_and_duplicate_records() {
    let mut builder = Builder::new();
    assert!(builder.push(5, record(b"b", b"")));
    assert!(!builder.push(5, record(b"b", b"")));
    assert!(!builder.push(5, record(b"a", b"")));
    assert!(!builder.push(4, record(b"z", b"")));
    assert!((0..200).all(|n| builder.push(5, record(format!("c{n:03}").as_bytes(), b""))));
    assert!(builder.push(6, record(b"a", b"")));
    assert!(!builder.push(5, record(b"z", b"")));
    let tree = builder.finish();
    assert_eq!((tree.len(), check(&tree, true)), (202, 2));
    assert!(tree.get(5, b"c100").is_some() && tree.get(6, b"a").is_some());
}

#[test]
fn prefetch_accepts_present_and_missing_hashes_and_leaves_the_tree_unchanged() {
    for records in [0, 1, 10, 1_000, 20_000] {
        let tree = filled(records, b"value");
        let before = addresses(&tree);
        for hashes in [0, 1, 2, 32, 100] {
            tree.prefetch((0..hashes).map(|n| spread(n * n)).chain([0, u64::MAX]));
        }
        assert_eq!(addresses(&tree), before);
    }
}

#[test]
fn consuming_tree_iterator_releases_leaves_as_it_advances() {
    let mut tree = filled(20_000, b"before");
    let shared =
        |tree: &Tree| leaves(&tree.root.node, false).iter().filter(|(_, is_shared)| *is_shared).count();
    let order: Vec<_> = tree.range(0).map(|(hash, record)| (hash, record.key().to_vec())).collect();
    let mut remaining = tree.clone().into_remaining();
    for (passed, (hash, key)) in order.iter().enumerate() {
        if passed % 1_000 == 0 {
            let (leaves, left) = (shared(&tree), order.len() - passed);
            assert!(leaves * MAX >= left - MAX && leaves * 16 <= left + MAX, "{leaves} leaves for {left}");
        }
        if passed < order.len() / 2 {
            // Overwrite records before and at the iterator's position. The iterator must still return the old
            // values, and an overwritten leaf stops being shared.
            put(&mut tree, order[passed / 2].0, &order[passed / 2].1, b"after");
            put(&mut tree, *hash, key, b"after");
        }
        let record = remaining.first().unwrap();
        assert_eq!((record.key(), record.payload()), (&key[..], &b"before"[..]));
        remaining.pass();
    }
    assert!(remaining.first().is_none());
    assert_eq!(shared(&tree), 0);
}

#[test]
fn consuming_iterator_of_an_empty_tree_yields_nothing() {
    let mut remaining = Tree::default().into_remaining();
    assert!(remaining.first().is_none());
    remaining.pass();
    assert!(remaining.first().is_none());
}

#[test]
fn defragmentation_reaches_every_leaf_in_short_slices_and_leaves_a_shared_tree_alone() {
    let mut tree = filled(20_000, &[0; 100]);
    let view = tree.clone();
    assert_eq!(tree.defragment(&mut Pass::moving_all()), Walk::Shared);
    assert_eq!(addresses(&tree), addresses(&view));
    drop(view);

    let (mut pass, mut moves) = (Pass::moving_all(), vec![0; addresses(&tree).len()]);
    let mut walk = Walk::Paused;
    while walk == Walk::Paused {
        let before = addresses(&tree);
        pass.resume();
        walk = tree.defragment(&mut pass);
        let moved: Vec<_> =
            addresses(&tree).iter().zip(before).map(|(new, old)| usize::from(*new != old)).collect();
        assert!(moved.iter().sum::<usize>() * MAX_BYTES <= 1 << 20);
        moves.iter_mut().zip(moved).for_each(|(moves, moved)| *moves += moved);
    }
    assert_eq!(walk, Walk::Finished);
    assert!(moves.iter().all(|moves| *moves == 1));
}

#[test]
fn holding_a_record_copies_nothing_and_survives_later_writes() {
    for len in [10, 600, 4_000, 9_000] {
        let mut tree = filled(100, &vec![7; len]);
        let stored = tree.get(spread(5), &key(5)).unwrap().payload().as_ptr();
        let held: Vec<_> = (0..3).map(|_| tree.hold(spread(5), &key(5)).unwrap()).collect();
        assert!(held.iter().all(|it| it.record().payload().as_ptr() == stored), "{len}");
        (0..100).for_each(|n| put(&mut tree, spread(n), &key(n), b"new"));
        assert!(held.iter().all(|it| it.record().payload() == vec![7; len]));
        assert!((len - 2..=len.max(MAX_BYTES) + 2).contains(&held.iter().map(Held::share).sum()));
    }
}

#[test]
fn held_packed_record_counts_the_long_values_that_its_leaf_keeps_alive() {
    let mut tree = filled(2, b"short");
    put(&mut tree, spread(1), &key(1), &[0; 50_000]);
    let held = tree.hold(spread(0), &key(0)).unwrap();
    drop(remove(&mut tree, spread(1), &key(1)));
    assert!(held.share() > 50_000);
}
