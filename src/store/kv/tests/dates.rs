//! Tests of absolute expiry times ("dates", as set by EXPIREAT) and relative TTLs when wall clocks change.
//!
//! From cluster version 3 on, the store distinguishes the two: a date follows Unix time, while a TTL follows
//! log time, which ignores changes of the wall clocks.

use super::*;
use crate::kv::pipeline;
use crate::replica::{RestoreError, Restorer};

/// Creates a client whose store distinguishes absolute expiry times from TTLs. Log time and Unix time both
/// start at 1,000,000 ms.
fn raised() -> Client {
    let mut client = Client::new();
    assert!(client.store.correct_unix_time(0));
    client
}

#[test]
fn clock_change_affects_absolute_expiry_times_but_not_relative_ttls() {
    let mut client = raised();
    client.say("SET date v PXAT 1005000");
    client.say("SET life v PX 5000");
    client.say("SET other v");
    assert_eq!(client.say("PEXPIREAT other 1005000"), ":1|");
    // The wall clocks move back by 2 s, so Unix time becomes 998,000 while log time stays at 1,000,000.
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
fn expire_gt_and_lt_compare_absolute_expiry_times_with_relative_ttls() {
    let mut client = raised();
    assert!(client.store.correct_unix_time(-2_000));
    client.say("SET k v PX 5000");
    // Unix time is 998,000, so these expiry times are 4,999 ms and 5,001 ms away: just before and just after
    // the TTL of 5,000 ms ends.
    assert_eq!(client.say("PEXPIREAT k 1002999 GT"), ":0|");
    assert_eq!(client.say("PEXPIREAT k 1003001 GT"), ":1|");
    assert_eq!(client.say("PEXPIRE k 5001 LT"), ":0|");
    assert_eq!(client.say("PEXPIRE k 5000 LT"), ":1|");
    assert_eq!(client.say("PEXPIREAT k 998000"), ":1|", "a date that has come takes the key out");
    assert_eq!(client.store.len(), 0);
}

/// The wall clocks briefly jump ahead, which expires many keys. Checks that these keys do not reappear when the
/// clocks are corrected.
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
fn expired_keys_do_not_reappear_when_the_clock_moves_back() {
    what_died_at_a_date_stays_dead_when_the_clocks_are_set_back();
    quorate_core::internal::planted::assert_fails(
        "dates-live-twice",
        what_died_at_a_date_stays_dead_when_the_clocks_are_set_back,
    );
}

/// Regression test, found by seed 7 of the TTL simulation. After loading a snapshot, a node refused its
/// negative clock offset and kept the offset 0, because under the offset 0 some keys appeared to have expired.
#[test]
fn restored_store_accepts_the_negative_clock_offset_of_the_original() -> Result<(), RestoreError> {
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

/// In release 0.1.0, log time was Unix time, and all expiry times were stored alike. After the upgrade, such
/// expiry times follow log time, so a clock change does not affect them.
#[test]
fn expiry_times_set_before_the_version_upgrade_ignore_clock_changes() {
    let mut client = Client::new();
    client.say("SET old v PXAT 1005000");
    client.say("SET life v PX 5000");
    assert!(client.store.correct_unix_time(0));
    assert!(client.store.correct_unix_time(-3_600_000));
    assert_eq!((client.say("PTTL old"), client.say("PTTL life")), (":5000|".into(), ":5000|".into()));
}

#[test]
fn only_writes_that_can_extend_a_ttl_are_flagged_as_extending_it() {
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
