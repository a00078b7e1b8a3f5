//! Dates, and lifetimes beside them, from cluster version 3 on.

use super::*;
use crate::kv::pipeline;
use crate::replica::{RestoreError, Restorer};

/// A client of a store that tells dates apart, at log time 1,000,000.
fn raised() -> Client {
    let mut client = Client::new();
    assert!(client.store.correct_unix_time(0));
    client
}

#[test]
fn a_date_follows_the_clocks_and_a_lifetime_does_not() {
    let mut client = raised();
    client.say("SET date v PXAT 1005000");
    client.say("SET life v PX 5000");
    client.say("SET other v");
    assert_eq!(client.say("PEXPIREAT other 1005000"), ":1|");
    // Clocks are set back by 2 s: Unix time is 998,000.
    assert!(client.store.correct_unix_time(-2_000));
    assert_eq!((client.say("PTTL date"), client.say("PTTL life")), (":7000|".into(), ":5000|".into()));
    assert_eq!(client.say("PEXPIRETIME date"), ":1005000|");
    assert_eq!(client.say("PEXPIRETIME life"), ":1003000|", "by the clocks as they are now");
    assert_eq!(client.store.next_deadline(), Some(1_005_000));
    client.tick(5_000, 8);
    assert_eq!((client.say("GET life"), client.say("GET date")), ("_|".into(), "$1|v|".into()));
    assert_eq!(client.store.next_deadline(), Some(1_007_000));
    client.tick(2_000, 8);
    assert_eq!((client.say("EXISTS date other"), client.store.len()), (":0|".into(), 0));
}

#[test]
fn the_later_of_a_date_and_a_lifetime_is_known() {
    let mut client = raised();
    assert!(client.store.correct_unix_time(-2_000));
    client.say("SET k v PX 5000");
    // In 4999 ms, and in 5001.
    assert_eq!(client.say("PEXPIREAT k 1002999 GT"), ":0|");
    assert_eq!(client.say("PEXPIREAT k 1003001 GT"), ":1|");
    assert_eq!(client.say("PEXPIRE k 5001 LT"), ":0|");
    assert_eq!(client.say("PEXPIRE k 5000 LT"), ":1|");
    assert_eq!(client.say("PEXPIREAT k 998000"), ":1|", "a date that has come takes the key out");
    assert_eq!(client.store.len(), 0);
}

/// The clocks were ahead for a moment, and many keys died.
pub(super) fn what_died_at_a_date_stays_dead_when_the_clocks_are_set_back() {
    let mut client = raised();
    for n in 0..20 {
        client.say(&format!("SET k{n} v PXAT {}", 1_005_000 + n));
    }
    assert!(client.store.correct_unix_time(6_000));
    assert_eq!(client.say("EXISTS k0 k19"), ":0|");
    client.tick(1, 8);
    assert!(!client.store.correct_unix_time(0), "12 dead keys are still there");
    assert_eq!(client.say("EXISTS k19"), ":0|");
    client.tick(1, 12);
    assert!(client.store.correct_unix_time(0));
    assert_eq!((client.say("EXISTS k19"), client.store.len()), (":0|".into(), 0));
    client.say("SET new v PXAT 1005000");
    assert_eq!(client.say("PTTL new"), ":4998|", "what is written now lives");
}

#[test]
fn the_dead_stay_dead() {
    what_died_at_a_date_stays_dead_when_the_clocks_are_set_back();
    quorate_core::planted::assert_fails(
        "dates-live-twice",
        what_died_at_a_date_stays_dead_when_the_clocks_are_set_back,
    );
}

/// Seed 7 of the lifetimes: a node that had loaded a snapshot kept the offset 0, because some dates had
/// come by that.
#[test]
fn a_restored_store_takes_the_offset_that_it_had() -> Result<(), RestoreError> {
    let mut client = raised();
    assert!(client.store.correct_unix_time(-60_000));
    client.say("SET k v PXAT 950000");
    let mut restorer = KvStore::restorer();
    restorer.push(&read_all(client.store.view(), 1_000))?;
    let mut restored = restorer.finish()?;
    restored.expire(client.context(), 0);
    assert!(restored.correct_unix_time(-60_000));
    assert_eq!((restored.digest(), restored.next_deadline()), (client.store.digest(), Some(1_010_000)));
    client.store = restored;
    assert_eq!(client.say("PTTL k"), ":10000|");
    Ok(())
}

/// Data of release 0.1.0 has Unix times for deadlines, and log time was Unix time.
#[test]
fn deadlines_from_before_the_raise_stay_what_they_were() {
    let mut client = Client::new();
    client.say("SET old v PXAT 1005000");
    client.say("SET life v PX 5000");
    assert!(client.store.correct_unix_time(0));
    assert!(client.store.correct_unix_time(-3_600_000));
    assert_eq!((client.say("PTTL old"), client.say("PTTL life")), (":5000|".into(), ":5000|".into()));
}

#[test]
fn only_what_asks_whether_a_key_lives_prolongs_its_life() {
    let prolongs = |line: &str| match parse(&words(line)) {
        Ok(Call::Write(packed)) => KvStore::prolongs(&packed),
        other => panic!("{line}: {other:?}"),
    };
    for line in [
        "SET k v",
        "SET k v PX 5",
        "SET k v NX",
        "SET k v KEEPTTL",
        "SETNX k v",
        "INCR k",
        "APPEND k v",
        "DEL k",
        "GETDEL k",
        "MSET k v",
        "MSETEX 1 k v PX 5",
        "FLUSHALL",
    ] {
        assert!(!prolongs(line), "{line}");
    }
    for line in [
        "SET k v XX",
        "SET k v PX 5 XX",
        "SET k v GET",
        "SET k v IFEQ v",
        "GETEX k PERSIST",
        "PERSIST k",
        "EXPIRE k 5",
        "MSETEX 1 k v XX PX 5",
        "RENAME k l",
        "COPY k l",
    ] {
        assert!(prolongs(line), "{line}");
    }
    let packed = |line: &str| match parse(&words(line)) {
        Ok(Call::Write(packed)) => packed,
        other => panic!("{line}: {other:?}"),
    };
    let joined = |lines: &[&str]| {
        let commands: Vec<Bytes> = lines.iter().map(|line| packed(line)).collect();
        KvStore::prolongs(&pipeline(&commands, &mut bytes::BytesMut::new()))
    };
    assert!(!joined(&["SET k v PX 5", "INCR k"]) && joined(&["SET k v", "SET k v XX"]));
}
