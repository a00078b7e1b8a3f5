//! Tests of the snapshot format: round trips, and damaged or inconsistent bytes.

use super::restore::read_session;
use super::*;
use crate::raft::{CLUSTER_VERSION, Entry, EntryKind};
use crate::replica::apply::{Machine, Numbered};
use crate::replica::session::{KeptReply, Limits};
use crate::replica::testing::Tape;
use crate::replica::{Key, MAX_NONCE, Request, RestoreError, Restorer, StateKind};
use crate::rng::Rng;

const LIMITS: Limits = Limits { window: 256, reply_bytes: 1 << 20, ttl_ms: 1000 };

/// Builds a machine for the snapshot tests. It has some items, a session with a nonce, a session without a
/// nonce, stored replies, and one session that was closed again.
fn machine() -> Machine<Tape> {
    use super::super::envelope::Envelope;
    let open = |nonce| Envelope::OpenSession { max_sessions: 9, limits: LIMITS, base: 0, nonce };
    let once = |session, seq, ack, command| Envelope::Once { session, seq, ack, command };
    let script = [
        Envelope::Write(b"a"),
        open(b"first"),
        open(b""),
        open(b"closed"),
        once(2, 1, 0, b"b"),
        once(2, 3, 0, b"a long command, so that pieces differ"),
        once(2, 2, 2, b""),
        once(3, 9, 9, b"c"),
        Envelope::CloseSession { session: 4 },
    ];
    let mut machine = Machine::empty(StateKind::of_type());
    for (n, envelope) in script.iter().enumerate() {
        let n = n as u64;
        let entry = Entry {
            id: LogId::new(n / 4 + 1, n + 1),
            kind: EntryKind::Command,
            stamp: Stamp { unix_ms: 1_000 + n, cluster_ms: 10 * n },
            data: envelope.encode(&mut bytes::BytesMut::new()),
        };
        machine.apply(&entry, &mut Vec::new()).expect("no gap");
    }
    machine
}

fn written(machine: &Machine<Tape>, target: usize) -> Vec<u8> {
    let mut view = machine.view();
    let mut out = Vec::new();
    while view.read(target, &mut out) {}
    out
}

fn restore(pieces: &[&[u8]]) -> Result<Machine<Tape>, RestoreError> {
    let mut restorer = ReplicaRestorer::<Tape>::new();
    for piece in pieces {
        restorer.push(piece)?;
    }
    restorer.finish().map(Machine::restored)
}

fn assert_same(a: &Machine<Tape>, b: &Machine<Tape>) {
    assert_eq!(a.state, b.state);
    assert_eq!(a.sessions, b.sessions);
    assert_eq!((a.applied, a.stamp), (b.applied, b.stamp));
}

#[test]
fn row_15_snapshot_restores_correctly_with_any_chunk_size() {
    let machine = machine();
    assert_eq!(machine.sessions.len(), 2);
    let whole = written(&machine, 1 << 20);
    for target in [0, 1, 7, 50] {
        assert_eq!(written(&machine, target), whole, "chunks of {target}");
    }
    for cut in 0..=whole.len() {
        let (head, tail) = whole.split_at(cut);
        let restored = restore(&[head, tail]).expect("a whole snapshot");
        assert_same(&restored, &machine);
    }
    let bytes: Vec<&[u8]> = whole.chunks(1).collect();
    assert_same(&restore(&bytes).expect("a whole snapshot"), &machine);
}

#[test]
fn snapshot_truncated_within_header_or_sessions_is_rejected() {
    let machine = machine();
    let whole = written(&machine, 1 << 20);
    let state_at = whole.len() - {
        let mut state = Vec::new();
        let mut view = machine.state.view();
        while view.read(1 << 20, &mut state) {}
        state.len()
    };
    for cut in 0..state_at {
        assert_eq!(restore(&[&whole[..cut]]).err(), Some(RestoreError::Length), "cut at {cut}");
    }
}

#[test]
fn unknown_snapshot_format_is_rejected_with_its_version_number() {
    let mut whole = written(&machine(), 1 << 20);
    whole[0] = 9;
    assert_eq!(restore(&[&whole]).err(), Some(RestoreError::Version(9)));
}

#[test]
fn randomly_corrupted_snapshot_is_rejected_or_restored_without_panic() {
    let whole = written(&machine(), 1 << 20);
    let mut rng = Rng::new(3);
    let mut refused = 0;
    for _ in 0..5_000 {
        let mut bytes = whole.clone();
        for _ in 0..=rng.below(3) {
            let at = rng.below(bytes.len() as u64) as usize;
            bytes[at] = rng.next_u64() as u8;
        }
        bytes.truncate(bytes.len() - rng.below(4) as usize);
        let at = rng.below(bytes.len() as u64 + 1) as usize;
        let (head, tail) = bytes.split_at(at);
        match restore(&[head, tail]) {
            Err(_) => refused += 1,
            Ok(machine) => drop(written(&machine, 100)),
        }
    }
    assert!(refused > 1_000);
}

#[test]
fn snapshot_with_inconsistent_session_records_is_rejected() {
    let image = |records: &[(SessionId, Session)]| {
        let shared = records.iter().map(|(id, s)| (*id, triomphe::Arc::new(s.clone()))).collect();
        let clocks = Clocks { stamp: Stamp { unix_ms: 5, cluster_ms: 50 }, unix: UnixTime::default() };
        let version = Version::FIRST;
        let head =
            Head::new(LogId::new(1, 9), clocks, version, &Catalog::default(), shared, KeysView::default());
        let (mut view, mut out) = (ReplicaView::<Tape> { head, state: Tape::empty(1).view() }, Vec::new());
        while view.read(100, &mut out) {}
        out
    };
    let good = Session {
        limits: LIMITS,
        nonce: b"n"[..].into(),
        floor: 5,
        used_ms: 50,
        replies: vec![(5, KeptReply::new(b"")), (7, KeptReply::new(b"x"))],
        kept_bytes: 1,
    };
    let refused = |records: &[(SessionId, Session)]| {
        matches!(restore(&[&image(records)]), Err(RestoreError::Malformed(_)))
    };
    let unnamed = Session { nonce: b""[..].into(), ..good.clone() };
    assert!(!refused(&[(1, good.clone()), (9, unnamed.clone())]));
    assert!(refused(&[(1, good.clone()), (2, good.clone())]), "one nonce twice");
    assert!(refused(&[(2, unnamed.clone()), (1, good.clone())]), "ids descend");
    assert!(refused(&[(10, good.clone())]), "opened after the snapshot");
    assert!(refused(&[(1, Session { used_ms: 51, ..good.clone() })]), "used after the snapshot");
    assert!(refused(&[(1, Session { floor: 6, ..good.clone() })]), "a reply below the floor");
    let replies = vec![(good.floor + LIMITS.window - 1, KeptReply::new(b""))];
    assert!(!refused(&[(1, Session { replies, ..good.clone() })]), "a reply at the end of the window");
    let replies = vec![(good.floor + LIMITS.window, KeptReply::new(b""))];
    assert!(refused(&[(1, Session { replies, ..good.clone() })]), "a reply beyond the window");
    let replies = vec![(7, KeptReply::new(b"")), (7, KeptReply::new(b""))];
    assert!(refused(&[(1, Session { replies, ..good })]), "one number twice");
}

#[test]
fn restored_sessions_expire_at_the_same_time_as_the_originals() {
    let machine = machine();
    let restored = restore(&[&written(&machine, 64)]).expect("a whole snapshot");
    let (mut a, mut b) = (machine.sessions, restored.sessions);
    for now in [1_060, 1_061, 1_070, 1_071, 5_000] {
        a.expire(now);
        b.expire(now);
        assert_eq!(a, b, "at {now}");
    }
    assert_eq!(a.len(), 0);
}

#[test]
fn snapshot_has_the_oldest_format_that_holds_its_cluster_version() {
    for (cluster, form, header) in [(1, 1, 44), (2, 2, 56), (3, 3, 80), (4, 4, 84), (CLUSTER_VERSION, 4, 84)]
    {
        let mut machine = Machine::<Tape>::empty(StateKind::of_type());
        machine.version = Version::new(cluster, 0);
        let bytes = written(&machine, 100);
        assert_eq!((bytes[0], bytes.len()), (form, header + size_of::<u128>()));
        assert_eq!(restore(&[&bytes]).unwrap().version, machine.version);
    }
}

#[test]
fn snapshot_of_a_newer_cluster_version_or_feature_level_is_rejected() {
    for version in [Version::new(CLUSTER_VERSION + 1, 0), Version::new(2, 1)] {
        let mut machine = machine();
        machine.version = version;
        assert_eq!(
            restore(&[&written(&machine, 100)]).err(),
            Some(RestoreError::Version(version.cluster.into()))
        );
    }
}

#[test]
fn fragments_of_an_unfinished_request_survive_a_snapshot_in_any_chunks() {
    let mut machine = machine();
    machine.version = Version::new(7, 0);
    machine.sessions.has_budget = true;
    machine.parts.add(0, "abc".into());
    machine.parts.add(3, "de".into());
    let whole = written(&machine, 1);
    for len in [1, 2, 3, whole.len()] {
        let restored = restore(&Vec::from_iter(whole.chunks(len))).unwrap();
        assert_same(&restored, &machine);
        assert_eq!((restored.parts.len, restored.parts.list.concat()), (5, b"abcde".to_vec()));
    }
}

#[test]
fn session_record_needs_an_id_above_0_and_a_nonce_of_at_most_64_bytes() {
    for (id, len, is_valid) in [(1, MAX_NONCE, true), (1, MAX_NONCE + 1, false), (0, 0, false)] {
        let mut machine = machine();
        machine.sessions.open(id, 9, LIMITS, &vec![7; len], 0).unwrap();
        assert_eq!(restore(&[&written(&machine, 100)]).is_ok(), is_valid);
    }
}

#[test]
fn session_id_may_exceed_the_index_by_a_base_from_cluster_version_10_on() {
    for (cluster, base, is_valid) in [(9, 1, false), (10, 1 << 47, true), (10, (1 << 47) + 1, false)] {
        let mut machine = machine();
        machine.version = Version::new(cluster, 0);
        machine.sessions.open(machine.applied.index + base, 9, LIMITS, b"", 0).unwrap();
        assert_eq!(restore(&[&written(&machine, 100)]).is_ok(), is_valid);
    }
}

#[test]
fn session_record_with_a_byte_after_its_fields_is_rejected() {
    let ((id, session), mut record) = (machine().sessions.view().remove(0), Vec::new());
    write_session(id, &session, &mut record);
    assert!(read_session(&record[4..]).is_ok());
    record.push(0);
    assert!(read_session(&record[4..]).is_err());
}

#[test]
fn new_cluster_gets_another_position_and_the_time_of_its_clock() {
    const YEAR: i64 = 365 * 86_400_000;
    /// Gives out one byte at a time.
    struct Trickle(Vec<u8>);
    impl View for Trickle {
        fn read(&mut self, _: usize, out: &mut Vec<u8>) -> bool {
            out.push(self.0.remove(0));
            !self.0.is_empty()
        }
    }
    let snapshot = |applied, unix, cluster| {
        let (mut bytes, stamp) = (Vec::new(), Stamp { unix_ms: 9_000, cluster_ms: 50 });
        write_header(WITH_CATALOG, applied, Clocks { stamp, unix }, Version::new(cluster, 0), 0, &mut bytes);
        [&bytes[..], b"the rest"].concat()
    };
    for cluster in [11, 12] {
        let (mut wrong, last) = (UnixTime::default(), LogId::new(7, 8));
        wrong.correct(1_000, YEAR);
        wrong.correct(4_000, 0);
        let aligned = UnixTime { since: 9_000, from: 9_000, ..UnixTime::default() };
        for (now, unix) in [(Some(10_000), aligned), (None, wrong)] {
            let old = Trickle(snapshot(LogId::new(1, 2), wrong, cluster));
            let (mut view, mut bytes) = (Relabelled::new(old, last, now), Vec::new());
            while view.read(1, &mut bytes) {}
            assert_eq!(bytes, snapshot(last, unix, cluster));
        }
    }
}

/// Returns a machine at this cluster version with 100 keys, some of which have an owner or say what identifies their request.
fn with_keys(cluster: u16) -> Machine<Tape> {
    let mut machine = Machine::<Tape>::empty(StateKind::of_type());
    machine.version = Version::new(cluster, 0);
    for index in 1..=100u64 {
        let key = Key::new(&index.to_le_bytes());
        let key = if index.is_multiple_of(5) { key.matching(b"body") } else { key };
        let Request::Once { session, seq, ack, .. } = key.request(Bytes::new()) else { unreachable!() };
        let numbered = Numbered { session, owner: index.is_multiple_of(3).then_some(7), seq, ack };
        machine.applied = LogId::new(1, index);
        _ = machine.once(numbered, b"pay", &mut Vec::new(), |_, _, out| out.extend(b"paid"));
    }
    Machine::restored(machine.into_restored())
}

#[test]
fn keys_are_restored_from_the_form_of_each_cluster_version() {
    let state = written(&with_keys(10), 1 << 20).len();
    // Version 11 knows no key that says what identifies its request.
    for (cluster, keys, bytes) in [(11, 80, 80 * 121), (12, 100, 100 * 61 + 33 * 16 + 20 * 4)] {
        let machine = with_keys(cluster);
        let whole = written(&machine, 1);
        assert_eq!((machine.sessions.records(), whole.len() - state), (keys, bytes));
        assert_same(&restore(&Vec::from_iter(whole.chunks(7))).unwrap(), &machine);
    }
}

#[test]
fn snapshot_with_damaged_keys_is_rejected_or_restored_without_panic() {
    let whole = written(&with_keys(12), 1 << 20);
    let mut too_old = whole.clone();
    too_old[HEADER] = 11;
    assert!(restore(&[&too_old]).is_err());
    for at in TIMED_HEADER..TIMED_HEADER + 200 {
        let mut bytes = whole.clone();
        bytes[at] ^= 0x83;
        if let Ok(mut machine) = restore(&[&bytes]) {
            machine.sessions.expire(u64::MAX);
        }
    }
}
