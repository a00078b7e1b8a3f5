//! Tests of a leader's replication state for one peer.

use super::super::{LogId, NodeId, SnapshotId};
use super::*;

fn config() -> Config {
    Config {
        max_inflight_appends: 2,
        max_inflight_bytes: 100,
        snapshot_chunk_bytes: 10,
        max_inflight_chunks: 2,
        ..Config::new(NodeId(1), 1)
    }
}

fn replicating(matched: LogIndex) -> Progress {
    let mut peer = Progress::new(matched + 1, 0);
    peer.sending = Sending::Probe { sent: Some(0), bare: false };
    peer.accepted(matched, 0, 0);
    assert!(matches!(peer.sending, Sending::Replicate(_)));
    peer
}

#[test]
fn slow_or_lagging_peer_is_not_chosen_to_confirm_reads() {
    let mut peer = replicating(10);
    assert_eq!(peer.distance(10, 100, 0), Some(8), "nothing is known against it");
    assert_eq!(peer.distance(11, 100, 0), None, "it has an entry to write");
    peer.ask(1, 1000);
    peer.ask(2, 1050);
    assert_eq!(peer.distance(10, 100, 1099), Some(8));
    assert_eq!(peer.distance(10, 100, 1100), None, "the first question counts");
    peer.answered(1, 1100);
    assert_eq!(peer.distance(10, 200, 1100), Some(8));
}

#[test]
fn leader_averages_the_round_trip_times_of_a_peer() {
    let mut peer = replicating(10);
    peer.ask(1, 1000);
    peer.ask(2, 1900);
    peer.answered(0, 1950);
    assert_eq!(peer.trip, 0, "an answer to what left before");
    peer.answered(2, 2000);
    assert_eq!((peer.trip, peer.round, peer.timed), (1000, 2, None));
    assert_eq!(peer.distance(10, 1001, 2000), Some(9));
    assert_eq!(peer.distance(10, 1000, 2000), None, "it takes longer");
    for round in 3..40 {
        peer.ask(round, 2000);
        peer.answered(round, 6000);
    }
    assert_eq!(peer.distance(10, 5000, 2000), Some(11));
}

fn window(peer: &mut Progress) -> &mut Window {
    match &mut peer.sending {
        Sending::Replicate(window) => window,
        other => panic!("{other:?}"),
    }
}

#[test]
fn inflight_window_is_limited_by_message_count_and_bytes() {
    let config = config();
    let mut peer = replicating(10);
    let window = window(&mut peer);
    assert!(window.admits(1000, &config), "a single message may be larger");
    window.push(11, 60, 5);
    assert!(window.admits(40, &config) && !window.admits(41, &config));
    window.push(12, 10, 6);
    assert!(!window.admits(1, &config));
    peer.accepted(11, 0, 7);
    assert!(super::tests::window(&mut peer).admits(90, &config));
}

#[test]
fn trap_12_stale_rejections_are_ignored() {
    let mut peer = replicating(10);
    assert!(!peer.minds_rejection(10) && peer.minds_rejection(11));
    peer.probe(5);
    assert_eq!(peer.next, 11, "next stays above matched");
    assert!(!peer.minds_rejection(10), "no probe has left");
    peer.sending = Sending::Probe { sent: Some(1), bare: false };
    assert!(peer.minds_rejection(10) && !peer.minds_rejection(12));
}

#[test]
fn stale_acknowledgement_does_not_end_probe_mode() {
    let mut peer = Progress::new(20, 0);
    peer.accepted(7, 0, 0);
    assert!(matches!(peer.sending, Sending::Probe { .. }));
    assert_eq!((peer.matched, peer.next), (7, 20));
}

#[test]
fn leader_probes_a_peer_whose_appends_stay_unacknowledged() {
    let config = config();
    let mut peer = replicating(10);
    window(&mut peer).push(11, 1, 1000);
    peer.alive(1000 + config.election_timeout - 1, &config);
    assert!(matches!(peer.sending, Sending::Replicate(_)));
    peer.alive(1000 + config.election_timeout, &config);
    assert!(matches!(peer.sending, Sending::Probe { sent: None, .. }));
    assert_eq!(peer.next, 11);
}

fn transfer() -> Transfer {
    let id = SnapshotId { last: LogId::new(1, 50), checksum: 0 };
    let meta = SnapshotMeta { id, len: 35, stamp: Default::default(), configuration: Default::default() };
    Transfer::new(meta, 0, &config())
}

#[test]
fn snapshot_chunks_respect_the_window_and_stop_at_end_of_file() {
    let (config, mut t) = (config(), transfer());
    assert_eq!([t.ask(&config), t.ask(&config), t.ask(&config)], [Some((0, 10)), Some((10, 10)), None]);
    t.wrote(10, 1, &config);
    assert_eq!([t.ask(&config), t.ask(&config)], [Some((20, 10)), None]);
    t.wrote(30, 1, &config);
    assert_eq!([t.ask(&config), t.ask(&config)], [Some((30, 5)), None]);
    t.wrote(35, 1, &config);
    assert_eq!(t.ask(&config), None);
}

#[test]
fn snapshot_transfer_resumes_at_the_offset_the_receiver_reports() {
    let (config, mut t) = (config(), transfer());
    t.wrote(20, 1, &config);
    assert_eq!(t.ask(&config), Some((20, 10)));
    t.wrote(5, 2, &config);
    assert_eq!(t.ask(&config), Some((5, 10)));
    t.wrote(99, 3, &config);
    assert_eq!(t.written, 5, "more than there is was not written");
    t.refused(4, &config);
    assert_eq!(t.ask(&config), None);
    t.retry(5, &config);
    assert_eq!(t.ask(&config), Some((0, 10)));
    t.wrote(35, 6, &config);
    t.retry(7, &config);
    assert_eq!(t.ask(&config), Some((25, 10)), "the last chunk asks whether the rest is there");
}

#[test]
fn progress_or_a_sign_of_life_postpones_the_loss_of_appends_but_a_repeated_acknowledgement_does_not() {
    for (matched, since) in [(0, 2_000), (10, 1_000), (11, 2_000)] {
        let mut peer = replicating(10);
        window(&mut peer).push(11, 1, 1_000);
        assert_eq!(peer.accepted(matched, 0, 2_000), matched == 11);
        assert_eq!(window(&mut peer).since, since);
    }
}

#[test]
fn late_acknowledgement_during_a_transfer_moves_the_next_index() {
    let mut peer = Progress::new(5, 0);
    peer.snapshot(transfer().meta, 0, &config());
    peer.accepted(20, 50, 0);
    assert!(matches!(peer.sending, Sending::Snapshot(_)));
    assert_eq!((peer.matched, peer.next), (20, 21));
}

#[test]
fn transfer_gives_way_before_its_first_byte_or_after_many_retries_but_never_when_complete() {
    for (written, idle, gives_way) in
        [(0, 0, true), (34, PATIENCE - 1, false), (34, PATIENCE, true), (35, PATIENCE, false)]
    {
        assert_eq!(Transfer { written, idle, ..transfer() }.may_give_way(), gives_way, "{written} {idle}");
    }
}

#[test]
fn only_further_bytes_count_as_progress_of_a_transfer() {
    for (written, idle) in [(19, 3), (20, 3), (21, 0)] {
        let mut transfer = Transfer { written: 20, idle: 3, ..transfer() };
        transfer.wrote(written, 0, &config());
        assert_eq!((transfer.written, transfer.idle), (written, idle));
    }
}

#[test]
fn transfer_ends_once_the_peer_has_the_log_up_to_the_base() {
    for (base, is_ended) in [(20, true), (21, false)] {
        let mut peer = Progress::new(5, 0);
        peer.snapshot(transfer().meta, 0, &config());
        peer.accepted(20, base, 0);
        assert_eq!(matches!(peer.sending, Sending::Replicate(_)), is_ended);
    }
}

#[test]
fn round_trip_counts_as_at_most_a_second() {
    let mut peer = replicating(10);
    peer.ask(1, 0);
    peer.answered(1, 9_000_000);
    assert_eq!(peer.trip, 1_000_000);
}

#[test]
fn log_is_kept_for_a_peer_that_catches_up_only_while_it_answers() {
    let (config, peer) = (config(), Progress { catches_up: true, ..replicating(10) });
    let needs = [0, 1].map(|late| peer.needs_log_after(config.election_timeout + late, &config));
    assert_eq!(needs, [Some(10), None]);
}

#[test]
fn broken_connection_ends_the_excuse_of_a_slow_peer() {
    let mut peer = Progress { excused_until: 9, ..replicating(10) };
    peer.unreachable();
    assert_eq!(peer.excused_until, 0);
}

#[test]
fn backoff_of_a_transfer_doubles_up_to_1024_election_timeouts_and_ends_with_progress() {
    let (config, mut transfer) = (config(), transfer());
    let timeout = config.election_timeout;
    for timeouts in [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1_024, 1_024] {
        transfer.refused(0, &config);
        assert_eq!(transfer.deadline, timeouts * timeout);
    }
    transfer.wrote(10, 5, &config);
    assert_eq!((transfer.ask(&config), transfer.deadline), (Some((10, 10)), 5 + timeout));
}

#[test]
fn each_retry_of_a_transfer_gets_an_election_timeout_and_their_count_is_limited() {
    let (config, mut transfer) = (config(), Transfer { idle: PATIENCE, ..transfer() });
    transfer.retry(7, &config);
    assert_eq!((transfer.deadline, transfer.idle), (7 + config.election_timeout, PATIENCE));
}
