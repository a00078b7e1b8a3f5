//! Tests of what cluster version 5 adds to the store: keys ordered by hash slot, RANDOMKEY by rank, the script
//! cache, and running scripts on a fork (a copy-on-write copy) of the state.

use bytes::Bytes;
use quorate_core::internal::Hooks;

use crate::internal::MemoryLimit;
use crate::kv::store::DbIndex;
use crate::kv::{Call, Draft, Effects, KvStore, Shelf, parse, sha_of, transaction};
use crate::replica::{Context, Restorer, StateMachine, View};
use crate::rng::Rng;

const AT: Context = Context::at(9, 1_000);

fn call(line: &str) -> Call {
    parse(&line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect::<Vec<_>>()).unwrap()
}

fn apply(store: &mut KvStore, call: &Call) -> Vec<u8> {
    let (Call::Write(command) | Call::Read(command), mut reply) = (call, Vec::new());
    store.apply(AT, command, &mut reply);
    reply
}

fn filled(cluster: u16, secret: u128) -> KvStore {
    let mut store = KvStore::empty(7);
    store.cluster_raised(cluster, secret);
    (0..9_000).for_each(|n| drop(apply(&mut store, &call(&format!("SET k{n} v")))));
    (0..6_000).for_each(|n| drop(apply(&mut store, &call(&format!("DEL k{n}")))));
    store
}

fn restored(store: &KvStore) -> KvStore {
    let (mut view, mut restorer, mut chunk) = (store.view(), KvStore::restorer(), Vec::new());
    while view.read(100, &mut chunk) {
        restorer.push(&core::mem::take(&mut chunk)).unwrap();
    }
    restorer.finish().unwrap()
}

fn keys(store: &KvStore) -> Vec<Vec<u8>> {
    store.db(DbIndex::DEFAULT).entries_from(0).map(|(_, entry)| entry.key().into()).collect()
}

#[test]
fn randomkey_picks_the_same_key_after_a_snapshot_restore() {
    let differing = |store: &mut KvStore| {
        let mut other = restored(store);
        let exec = |draw| transaction(&[], &[call("SET x 1"), call("RANDOMKEY").drawing(|| draw)]);
        (0..1_000).map(exec).filter(|exec| apply(store, exec) != apply(&mut other, exec)).count()
    };
    let mut old = filled(4, 0);
    assert_eq!(differing(&mut old), 0);
    old.cluster_raised(5, 1);
    assert_eq!((differing(&mut old), differing(&mut filled(5, 1))), (0, 0));
    assert!((0..).map_while(|rank| old.key_of_rank(rank)).eq(keys(&old)));
}

#[test]
fn snapshot_and_fork_preserve_the_feature_level_and_script_support() {
    for (cluster, level) in [(4, 0), (4, 1), (5, 0), (5, 1)] {
        let mut store = KvStore::empty(7);
        store.raised(level);
        store.cluster_raised(cluster, 1);
        for other in [restored(&store), store.fork()] {
            assert_eq!((other.level, other.has_scripts), (level, cluster == 5));
        }
    }
}

/// An older build that does not know the operation runs no part of a transaction that contains it, and evicts
/// no keys for it. A newer build must behave the same at the old feature level.
#[test]
fn command_that_needs_a_higher_feature_level_changes_nothing() {
    let keys_after = |level, limit, command: &Call| {
        let mut store = KvStore::empty(7);
        store.raised(level);
        apply(&mut store, &call("SET expiring v EX 100"));
        store.limit_memory(MemoryLimit::new(limit, true));
        apply(&mut store, command);
        store.len()
    };
    let new = call("BITOP NOT d missing");
    let exec = transaction(&[], &[call("SET k v"), new.clone()]);
    assert_eq!([0, 1].map(|level| keys_after(level, 0, &exec)), [1, 2]);
    assert_eq!([0, 1].map(|level| keys_after(level, 1, &new)), [1, 0]);
}

#[test]
fn upgrade_changes_key_hashing_only_if_the_store_is_empty() {
    let (new, mut old) = (keys(&restored(&filled(5, 1))), filled(4, 0));
    assert!(new.is_sorted_by_key(|key| crate::slot::of_key(key)));
    assert_ne!(filled(5, 1).hasher.place(b"k"), filled(5, 2).hasher.place(b"k"));
    let before = (keys(&old), old.digest());
    old.cluster_raised(5, 1);
    assert!((keys(&restored(&old)), old.digest()) == before);
}

#[test]
fn script_cache_evicts_the_oldest_eval_scripts_and_keeps_loaded_scripts() {
    let mut store = filled(5, 1);
    let shelf = |n| if n == 1 { Shelf::Pinned } else { Shelf::Sent };
    (0..400).for_each(|n| store.sources.remember(format!("{n}").as_bytes(), shelf(n)));
    let mut other = restored(&store);
    for store in [&mut store, &mut other] {
        (400..600).for_each(|n| store.sources.remember(format!("{n}").as_bytes(), Shelf::Sent));
        assert!(
            (0..600)
                .filter(|n| store.sources.get(&sha_of(format!("{n}").as_bytes())).is_some())
                .eq([1].into_iter().chain(100..600))
        );
    }
    assert!(store.digest() == other.digest() && store.digest() != filled(5, 1).digest());
}

#[test]
fn applying_script_effects_reproduces_the_state_that_the_script_produced() {
    let (mut store, mut rng, mut effects) = (KvStore::empty(7), Rng::new(3), Effects::default());
    store.cluster_raised(5, 1);
    store.limit_memory(MemoryLimit::new(2_000, true));
    for at in (1..2_000).map(|n| Context::at(n, n)) {
        store.expire(at, 0);
        let (mut fork, before, mut reply) = (store.fork(), store.digest(), Vec::new());
        let mut draft = Draft::new(&mut fork, at, &mut effects);
        for _ in 0..rng.below(5) {
            let (key, n) = (rng.below(50), 1 + rng.below(50));
            match rng.below(9) {
                0 => _ = draft.has_room(),
                1 => draft.remember(&[n as u8], [Shelf::Pinned, Shelf::Sent, Shelf::Used][key as usize % 3]),
                2 => draft.run(call(&format!("RENAME {key} {n}")), &mut Vec::new()).unwrap(),
                _ => draft.run(call(&format!("SET {key} v PX {n}")), &mut Vec::new()).unwrap(),
            }
        }
        assert_eq!(store.digest(), before);
        store.apply(at, &effects.finish(b":7\r\n"), &mut reply);
        assert_eq!(
            (store.digest(), &store.deadlines(), &reply[..]),
            (fork.digest(), &fork.deadlines(), &b":7\r\n"[..])
        );
    }
    assert!(store.evicted > 100 && store.expired > 100);
}

#[test]
fn replicated_script_writes_are_rejected_before_cluster_version_5() {
    let reply = apply(&mut filled(4, 0), &Call::Write(Effects::default().finish(b":7\r\n")));
    assert_eq!(String::from_utf8_lossy(&reply), "-ERR no command of this version has the opcode 0x42\r\n");
}
