//! Tests that long values load without a second copy, and that pages of zeros stay shared.

use alloc::collections::BTreeSet;

use bytes::Bytes;

use super::*;
use crate::kv::store::{Assembled, Text, Value};
use crate::kv::{Call, parse_in};
use crate::replica::{Context, View};

const MIB: usize = 1 << 20;

fn store_with(commands: &[&[&[u8]]]) -> KvStore {
    let mut store = KvStore::empty(1);
    store.raised(KvStore::LEVEL);
    for command in commands {
        let argv: Vec<_> = command.iter().map(|word| Bytes::copy_from_slice(word)).collect();
        let (Call::Write(packed) | Call::Read(packed)) = parse_in(0, &argv).unwrap();
        let mut reply = Vec::new();
        store.apply(Context::at(1, 1), &packed, &mut reply);
        assert_ne!(reply[0], b'-', "{}", reply.escape_ascii());
    }
    store
}

fn bytes_of(store: &KvStore) -> Vec<u8> {
    let (mut view, mut all) = (crate::kv::KvView::new(store), Vec::new());
    while view.read(MIB, &mut all) {}
    all
}

/// Restores a store, and returns it with the largest buffer in which the restorer has gathered bytes.
fn restore<'a>(chunks: impl IntoIterator<Item = &'a [u8]>) -> (KvStore, usize) {
    let (mut restorer, mut buffered) = (KvRestorer::new(), 0);
    for chunk in chunks {
        restorer.push(chunk).unwrap();
        buffered = buffered.max(restorer.partial.capacity());
    }
    (restorer.finish().unwrap(), buffered)
}

/// Returns the bytes of memory that the strings of `store` occupy. A shared page counts once for each string.
fn memory_of_strings(store: &KvStore) -> usize {
    let of_text = |text: Text<'_>| {
        let mut seen = BTreeSet::new();
        text.chunks(0..usize::MAX).filter(|it| seen.insert(it.as_ptr())).map(<[u8]>::len).sum::<usize>()
    };
    let records = store.databases.iter().flat_map(|it| it.tree.range(0));
    records.filter_map(|(_, record)| record.value().as_text()).map(of_text).sum()
}

fn dense(len: usize) -> Vec<u8> {
    let mut all = (1..=251).collect::<Vec<u8>>().repeat(len / 251 + 1);
    all.truncate(len);
    all
}

#[test]
fn restorer_gathers_no_long_string_or_element() {
    let values = [dense(MIB), dense(MAX_VALUE), dense(MAX_VALUE + 1)];
    for (command, value) in
        [b"SET".as_slice(), b"RPUSH"].iter().flat_map(|it| values.each_ref().map(|v| (it, v)))
    {
        let store = store_with(&[&[command, b"long", value], &[b"SET", b"short", b"v"]]);
        let snapshot = bytes_of(&store);
        for chunk in [1_000, 100_000, usize::MAX] {
            let (restored, buffered) = restore(snapshot.chunks(chunk));
            assert!(buffered < PAGED_FROM, "{buffered} bytes for a value of {}", value.len());
            assert!(bytes_of(&restored) == snapshot);
            assert_eq!(restored.databases[0].bytes, store.databases[0].bytes);
            assert_eq!(restored.has_long_elements, *command == b"RPUSH" && value.len() >= MAX_VALUE);
        }
    }
}

#[test]
fn restored_sparse_string_shares_its_pages_of_zeros() {
    for len in [PAGED_FROM, MIB, MAX_VALUE, MAX_VALUE + 1, 12 * MIB] {
        let last = (len - 1).to_string();
        let store =
            store_with(&[&[b"SETRANGE", b"k", last.as_bytes(), b"z"], &[b"SETRANGE", b"k", b"9000", b"a"]]);
        let snapshot = bytes_of(&store);
        for chunk in [1_000, 8_176, 100_000, usize::MAX] {
            let (restored, _) = restore(snapshot.chunks(chunk));
            assert_eq!(memory_of_strings(&restored), memory_of_strings(&store), "{len} in chunks of {chunk}");
            assert!(bytes_of(&restored) == snapshot);
        }
    }
}

#[test]
fn restored_string_with_few_zeros_keeps_its_ready_made_reply() {
    let mut value = dense(MIB);
    value[..MIB / 10].fill(0);
    let (restored, _) = restore([&bytes_of(&store_with(&[&[b"SET", b"k", &value]]))[..]]);
    assert!(restored.find(DbIndex::DEFAULT, b"k").unwrap().shared_reply().is_some());
}

/// Chunks of one byte split the snapshot at every position. The other runs have one split each, at every
/// position around the record's length, header and key, and around the record's end.
#[test]
fn restored_store_does_not_depend_on_where_the_chunks_end() {
    let value = dense(PAGED_FROM + 1);
    let commands: [&[&[u8]]; 4] = [
        &[b"SET", b"", &value],
        &[b"SET", b"key", &value],
        &[b"SETRANGE", b"key", b"140000", b"z"],
        &[b"RPUSH", b"key", &value],
    ];
    for command in commands {
        let store = store_with(&[command]);
        let snapshot = bytes_of(&store);
        let start = bytes_of(&store_with(&[])).len() - 16;
        let splits = (start..start + 80).chain(snapshot.len() - 24..snapshot.len());
        let halves = splits.map(|at| restore([&snapshot[..at], &snapshot[at..]]));
        for (restored, buffered) in halves.chain([restore(snapshot.chunks(1))]) {
            assert!(buffered < PAGED_FROM, "{buffered}");
            assert_eq!(memory_of_strings(&restored), memory_of_strings(&store));
            assert!(bytes_of(&restored) == snapshot);
        }
    }
}

/// Returns a restorer that expects the length of its only record.
fn before_a_record() -> KvRestorer {
    let mut restorer = KvRestorer::new();
    restorer.push(&[&PLAIN.to_le_bytes()[..], &[0; 16], &1_u64.to_le_bytes()].concat()).unwrap();
    restorer.level = KvStore::LEVEL;
    restorer
}

fn header(len: usize, key: usize, tag: u8) -> Vec<u8> {
    [&(len as u32).to_le_bytes()[..], &[0; 16], &(key as u32 | u32::from(tag) << 24).to_le_bytes()].concat()
}

#[test]
fn restorer_rejects_a_long_record_with_invalid_lengths_or_an_invalid_type() {
    let list = crate::kv::store::Kind::List as u8;
    for (len, key) in [(MAX_RECORD + 1, 0), (MAX_RECORD, 0), (MIB, (64 << 10) + 1), (MIB, 0xff_ffff)] {
        let mut restorer = before_a_record();
        let error = restorer.push(&header(len, key, 0)).unwrap_err();
        assert!(matches!(error, RestoreError::Malformed(_)), "{len} {key}");
        assert_eq!(restorer.push(b"more"), Err(error));
    }
    for (len, tag) in
        [MIB, 9 * MIB].into_iter().flat_map(|len| [list, list | TREE, TREE, 0xff].map(|it| (len, it)))
    {
        let mut restorer = before_a_record();
        restorer.push(&header(len, 0, tag)).unwrap();
        assert!(
            matches!(restorer.push(&vec![0; len - HEADER]), Err(RestoreError::Malformed(_))),
            "{len} {tag}"
        );
    }
}

#[test]
fn false_length_of_a_leaf_allocates_only_what_has_arrived() {
    let mut restorer = before_a_record();
    restorer.push(&header(HEADER + 24, 0, crate::kv::store::Kind::List as u8 | TREE)).unwrap();
    restorer.push([0, 1, 0].map(u64::to_le_bytes).as_flattened()).unwrap();
    restorer.push(&(MAX_LEAF as u32).to_le_bytes()).unwrap();
    restorer.push(&dense(MIB)).unwrap();
    let Some(Incoming::Leaf(IncomingLeaf::Early { bytes, .. })) = &restorer.incoming else {
        panic!("allocated")
    };
    assert!(bytes.capacity() <= 2 * MIB);
    assert_eq!(restorer.finish().err(), Some(RestoreError::Length));
}

#[test]
fn migrating_sparse_string_stays_small_and_survives_a_restart_of_the_target() {
    let (mut source, mut target) = (store_with(&[]), store_with(&[]));
    (source.hasher.by_slot, source.has_scripts) = (true, true);
    source.db_mut(DbIndex::DEFAULT, 1).overwrite(b"k", 3 * MIB, b"z");
    let mut batch = source.pack(0..=u64::MAX, u64::MAX);
    for number in 0..3 {
        target.keep_chunk(2, 1, number, &batch.read(MIB));
    }
    assert!(memory_of_strings(&target) < PAGED_FROM);
    let (mut target, _) = restore([&bytes_of(&target)[..]]);
    let Assembled::Keys(keys) = target.assemble(1, 3, &batch.read(MIB)) else {
        panic!("the chunks do not fit")
    };
    assert!(
        matches!(keys.find(DbIndex::DEFAULT, b"k").unwrap().value(), Value::Paged(it) if it.len() == 3 * MIB + 1)
    );
}
