//! Tests of log time, the replicated clock that the leader stamps on entries. From cluster version 3 on, log
//! time advances steadily, and differences from the wall clocks are recorded as a separate offset.

use bytes::Bytes;

use super::super::log_time::offset_of;
use super::super::*;
use super::cluster::WALL;
use super::membership::acknowledge;
use super::one::*;
use crate::time::{Micros, Millis, Now};

/// Returns a leader of three nodes that uses steady log time (cluster version 3), and has committed its first
/// entries.
fn steady() -> One {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.raft.settle_offset(1, 0);
    one.lead();
    acknowledge(&mut one);
    one
}

fn time(one: &One) -> Millis {
    one.raft.reading(one.clock()).unwrap().1.unix_ms
}

/// Returns the round number and the log time of the last heartbeat in `out`.
fn beat(out: &[Action]) -> (Round, Millis) {
    let timed = |message: &Message| match message {
        Message::TimedHeartbeat { round, time, .. } => Some((*round, *time)),
        _ => None,
    };
    sent(out).iter().rev().find_map(|(_, message)| timed(message)).expect("a heartbeat was sent")
}

fn answer(one: &mut One, round: Round) -> Vec<Action> {
    one.receive(2, Message::HeartbeatReply { term: one.raft.hard.term, round, wall: one.clock().wall })
}

#[test]
pub(super) fn vote_reply_reports_the_last_timestamp_heard_from_a_leader() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.receive(2, Message::TimedHeartbeat { term: 1, round: 1, commit: 0, time: 9_000, read: 0 });
    one.now += 10_000;
    // A delayed heartbeat with an older time must not move the follower's time backwards.
    one.receive(2, Message::TimedHeartbeat { term: 1, round: 2, commit: 0, time: 9_010, read: 0 });
    one.receive(2, Message::TimedHeartbeat { term: 1, round: 1, commit: 0, time: 9_000, read: 0 });
    one.now += 2 * ET;
    one.receive(3, Message::Vote { term: 2, last: at(1, 9), transfer: false });
    let wall = one.clock().wall;
    let granted = Message::VoteGranted { term: 2, wall, time: 9_010, age: 2 * ET };
    assert_eq!(sent(&one.sync()), [(N3, granted)]);
}

/// Followers must learn the time from a leader's first entries, because the leader may fail before it sends a
/// heartbeat.
#[test]
pub(super) fn follower_learns_the_time_from_a_new_leaders_first_entries() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.raft.settle_offset(1, 0);
    let told = |term, previous, index, time| {
        let stamp = Stamp { unix_ms: time, cluster_ms: 0 };
        let entries: Entries = vec![Entry { stamp, ..entry(index, term) }].into();
        Message::Append { term, previous, entries, commit: 0 }
    };
    let heard = |one: &One| one.raft.heard.unwrap().now(one.now);
    one.receive(2, told(1, at(0, 1), 2, 9_000));
    one.now += 5_000;
    assert_eq!(heard(&one), 9_005);
    // The next leader's first append carries an older timestamp, which must not move the follower's time
    // backwards.
    one.receive(3, told(2, at(1, 2), 3, 9_001));
    assert_eq!(heard(&one), 9_005);
    one.receive(3, told(2, at(2, 3), 4, 9_300));
    assert_eq!(heard(&one), 9_300);
}

#[test]
pub(super) fn new_leader_resumes_the_log_clock_from_its_voters_latest_time() {
    let elected = |votes: &[(Millis, Micros)]| {
        let mut one = One::of(&[1, 2, 3, 4, 5], &[], 0, &[]);
        one.raft.settle_offset(1, 0);
        one.pass(2 * ET);
        for from in [N2, N3] {
            one.receive(from.0, Message::PreVoteReply { term: 1, granted: true });
        }
        one.sync();
        for (&(time, age), from) in votes.iter().zip([N2, N3]) {
            one.receive(from.0, Message::VoteGranted { term: 1, wall: WALL, time, age });
        }
        one.raft.log.last_stamp().unix_ms
    };
    let heard = WALL + 50_000;
    assert_eq!(elected(&[(heard, 7_000), (heard - 100, 0)]), heard + 7);
    // The second voter last heard a leader long ago. Its report is ignored, because its clock may have drifted
    // from the leader's over so long a time.
    assert_eq!(elected(&[(heard, 7_000), (5, 36_000_000_000_000)]), heard + 7);
    // The first voter was stalled for 8 s and has only just read the last heartbeat, so its reported age is too
    // low. The second voter's age gives the right time.
    assert_eq!(elected(&[(heard, 0), (heard - 100, 8_100_000)]), heard + 8_000);
}

#[test]
pub(super) fn log_clock_includes_the_downtime_after_a_full_cluster_restart() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    // Unix time is an hour behind log time.
    one.raft.settle_offset(1, -3_600_000);
    one.lead();
    assert_eq!(one.raft.log.last_stamp().unix_ms, WALL + 3_600_000);
    assert_eq!(time(&one), WALL + 3_600_000, "and nothing moves it but time");
    one.now += 40_000;
    assert_eq!(time(&one), WALL + 3_600_040);
}

/// Regression test: all nodes lost power just after a read had seen a key as expired. The next majority had
/// slower wall clocks, so log time resumed from the last entry and the expired key reappeared.
#[test]
fn log_clock_advances_after_a_restart_even_if_wall_clocks_are_behind() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    // The wall clocks are two seconds behind the last entry.
    one.raft.settle_offset(1, WALL as i64 + 2_000);
    one.lead();
    assert_eq!(time(&one), 2 * ET / 1_000);
}

#[test]
pub(super) fn read_is_timestamped_when_its_heartbeat_round_is_sent() {
    let mut one = steady();
    one.now += 7_000;
    let out = one.step(Event::Read { read: 1 });
    let (round, left) = beat(&out);
    assert_eq!(left, time(&one));
    // Commit another entry while the read's heartbeat round is still in flight.
    one.step(Event::Propose { proposal: 1, data: Bytes::new() });
    one.sync();
    one.receive(2, Message::AppendAccepted { term: 1, matched: 3 });
    one.now += 5_000;
    let out = answer(&mut one, round);
    assert!(out.contains(&Action::ReadReady { read: 1, index: 2 }));
    assert_eq!(one.raft.read_time(), ReadTime { index: 2, time: left });
}

/// An uncommitted command such as PERSIST may extend a key's TTL. Until it commits, reads must not use a later
/// time than that command's, or they could see the key expire and then reappear.
#[test]
pub(super) fn uncommitted_ttl_extension_holds_back_read_timestamps() {
    let mut one = steady();
    one.raft.set_prolongs(|data| data == b"persist");
    one.step(Event::Propose { proposal: 1, data: Bytes::from_static(b"set") });
    one.now += 5_000;
    one.step(Event::Propose { proposal: 2, data: Bytes::from_static(b"persist") });
    let prolonged = time(&one);
    one.now += 30_000;
    let read = |one: &mut One, read| {
        let (round, _) = beat(&one.step(Event::Read { read }));
        answer(one, round);
        one.raft.read_time().time
    };
    assert_eq!(read(&mut one, 1), prolonged, "it is not committed");
    one.sync();
    one.receive(2, Message::AppendAccepted { term: 1, matched: 4 });
    assert_eq!(read(&mut one, 2), time(&one));
    assert_eq!(one.raft.read_time().index, 4);
}

/// Full follower disks can keep a clock correction from committing. A pending correction that moves Unix time
/// forwards must not hold back the read time, or expired keys would stay readable.
#[test]
fn only_a_backward_clock_correction_holds_back_read_timestamps() {
    let judged_late = |ahead: i64| {
        let mut one = steady();
        // The vote that elected this leader carried a wall clock that was behind, which causes one initial
        // correction.
        assert_eq!(corrections(&mut one, 40, 0).len(), 1);
        acknowledge(&mut one);
        assert_eq!(corrections(&mut one, 60, ahead).len(), 1);
        one.now += 30_000;
        let (round, left) = beat(&one.step(Event::Read { read: 1 }));
        answer(&mut one, round);
        left - one.raft.read_time().time
    };
    assert_eq!(judged_late(8_000), 0);
    assert!(judged_late(-8_000) > 1_000);
}

/// The commit index can advance between the arrival of a read and the sending of its heartbeat round. The read
/// must use the later index, which matches its time.
#[test]
pub(super) fn read_index_is_chosen_when_the_heartbeat_round_is_sent() {
    let mut one = steady();
    one.step(Event::Propose { proposal: 1, data: Bytes::new() });
    one.sync();
    let accepted = Message::AppendAccepted { term: 1, matched: 3 };
    let mut out = Actions::new();
    let events = [Event::Read { read: 1 }, Event::Receive { from: N2, message: accepted }];
    one.raft.step_into(one.clock(), events, &mut out);
    let out: Vec<Action> = out.into_iter().collect();
    let (round, _) = beat(&out);
    assert!(answer(&mut one, round).contains(&Action::ReadReady { read: 1, index: 3 }));
}

/// Runs `beats` heartbeat rounds with the wall clocks `ahead` milliseconds ahead. Returns the offsets of the
/// clock corrections that the leader appended in that time.
fn corrections(one: &mut One, beats: usize, ahead: i64) -> Vec<i64> {
    let last = one.raft.log.last().index;
    for _ in 0..beats {
        one.now += 50_000;
        let now = Now::new(one.now, one.clock().wall.saturating_add_signed(ahead));
        let out: Vec<Action> = one.raft.step(now, Event::Wake).into_iter().collect();
        let (round, _) = beat(&out);
        one.raft.step(
            now,
            Event::Receive { from: N2, message: Message::HeartbeatReply { term: 1, round, wall: now.wall } },
        );
    }
    let new = one.raft.log.between(last + 1, LogIndex::MAX).filter(|entry| entry.kind == EntryKind::Clock);
    new.map(|entry| offset_of(&entry.data).unwrap()).collect()
}

#[test]
fn leader_corrects_clock_drift_only_after_it_lasts_a_second() {
    let mut one = steady();
    // The vote that elected this leader carried a wall clock that was behind, which causes one initial
    // correction.
    assert_eq!(corrections(&mut one, 40, 0).len(), 1);
    acknowledge(&mut one);
    let offset = one.raft.offsets.latest();
    assert_eq!(corrections(&mut one, 40, 45), [], "not for less than 50 ms");
    assert_eq!(corrections(&mut one, 10, -8_000), [], "not for a moment");
    assert_eq!(corrections(&mut one, 40, 0), []);
    let corrected = corrections(&mut one, 60, -8_000);
    assert_eq!(corrected.len(), 1, "one at a time, as long as it is not committed: {corrected:?}");
    assert!(corrected[0].abs_diff(offset - 8_000) <= 1, "{corrected:?}");
}

#[test]
fn late_replies_to_heartbeats_correct_no_clock() {
    let mut one = steady();
    corrections(&mut one, 40, 0);
    acknowledge(&mut one);
    let offset = one.raft.offsets.latest();
    // The peer answers each heartbeat at once, but its reply takes 100 ms.
    let mut under_way = alloc::collections::VecDeque::new();
    for _ in 0..60 {
        one.now += 50_000;
        let out: Vec<Action> = one.raft.step(one.clock(), Event::Wake).into_iter().collect();
        under_way.push_back(Message::HeartbeatReply { term: 1, round: beat(&out).0, wall: one.clock().wall });
        if under_way.len() > 2 {
            one.receive(2, under_way.pop_front().unwrap());
        }
    }
    assert_eq!(one.raft.offsets.latest(), offset);
    assert_eq!(corrections(&mut one, 40, -70).len(), 1, "prompt replies show a smaller error than that");
}

#[test]
fn truncating_a_clock_correction_entry_restores_the_previous_offset() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    one.raft.settle_offset(1, 5);
    let clock = |term, offset: i64| Entry {
        kind: EntryKind::Clock,
        data: Bytes::copy_from_slice(&offset.to_le_bytes()),
        ..entry(2, term)
    };
    let append = |term, entry: Entry| {
        let entries: Entries = vec![entry].into();
        Message::Append { term, previous: at(0, 1), entries, commit: 0 }
    };
    one.receive(2, append(1, clock(1, 700)));
    assert_eq!(one.raft.offsets.latest(), 700);
    one.receive(3, append(2, entry(2, 2)));
    assert_eq!(one.raft.offsets.latest(), 5);
}

#[test]
fn single_node_cluster_corrects_its_own_clock_drift() {
    let mut one = One::of(&[1], &[], 0, &[]);
    one.raft.settle_offset(1, 0);
    one.pass(2 * ET);
    one.sync();
    one.sync();
    one.now += 600_000;
    let ahead = Now::new(one.now, one.clock().wall + 900);
    let out: Vec<Action> = one.raft.step(ahead, Event::Wake).into_iter().collect();
    assert!(out.iter().any(|action| matches!(action, Action::WakeAt(_))), "it looks again");
    one.now += 1_100_000;
    one.raft.step(Now::new(one.now, one.clock().wall + 900), Event::Wake);
    assert!(one.raft.offsets.latest().abs_diff(900) <= 1, "{:?}", one.raft.offsets);
    one.sync();
    let out = one.step(Event::Read { read: 1 });
    assert!(matches!(out[..], [Action::ReadReady { read: 1, .. }]));
    assert_eq!(one.raft.read_time().time, time(&one));
}

#[test]
fn leader_corrects_the_clock_once_it_has_been_wrong_for_a_second() {
    let (mut one, mut wrong_since) = (steady(), None);
    let corrected_at = (0..100).find_map(|_| {
        let out = one.pass(50_000);
        let State::Leader(lead) = &one.raft.state else { panic!("node 1 does not lead") };
        wrong_since = wrong_since.or(lead.wrong_since);
        let reply = Message::HeartbeatReply { term: 1, round: lead.round, wall: one.clock().wall + 60_000 };
        one.receive(2, reply.clone());
        one.receive(3, reply);
        out.iter().any(|it| matches!(it, Action::ClockCorrected(_))).then_some(one.now)
    });
    assert_eq!(corrected_at.unwrap() - wrong_since.unwrap(), 1_000_000);
}

/// Lets both peers report a wall clock that is `ahead` milliseconds ahead of log time.
fn report_clocks(one: &mut One, ahead: i64) {
    let (round, wall) = (leading(&mut one.raft).round, time(one).saturating_add_signed(ahead));
    for peer in [2, 3] {
        one.receive(peer, Message::HeartbeatReply { term: 1, round, wall });
    }
}

#[test]
fn leader_tolerates_an_error_of_50_ms_and_a_round_trip_more_for_clocks_that_seem_behind() {
    for (ahead, is_wrong) in [(50, false), (51, true), (-60, false), (-61, true)] {
        let mut one = steady();
        one.pass(BEAT);
        one.now += 10_000;
        report_clocks(&mut one, ahead);
        assert_eq!(one.raft.better_offset(), is_wrong.then_some(ahead));
    }
}

#[test]
fn full_disk_transfer_or_reserved_timestamp_postpones_a_correction() {
    type Obstacle = fn(&mut Raft);
    let cases: [(Obstacle, bool); 4] = [
        (|_| {}, true),
        (|it| it.on_disk_room(false), false),
        (|it| it.begin_handover(N2, false, None), false),
        (|it| it.reserve_stamp(Some(it.log.last_stamp())), false),
    ];
    for (row, (obstacle, is_corrected)) in cases.into_iter().enumerate() {
        let mut one = steady();
        report_clocks(&mut one, 900);
        one.pass(BEAT);
        one.now += 1_000_000;
        report_clocks(&mut one, 900);
        obstacle(&mut one.raft);
        let mut out = Actions::new();
        one.raft.correct_clock(&mut out);
        let correction = Action::ClockCorrected(ClockCorrection { by_ms: 900, after: None });
        assert_eq!(out.is_empty(), !is_corrected, "row {row}");
        assert!(out.iter().all(|it| *it == correction), "{out:?}");
    }
}

#[test]
fn lease_serves_a_read_only_while_its_timestamp_is_at_most_two_heartbeats_old() {
    for (age, is_served) in [(2 * BEAT, true), (2 * BEAT + 1_000, false)] {
        let mut one = steady();
        one.raft.config.lease = Some(4 * BEAT);
        let (round, _) = beat(&one.pass(BEAT));
        answer(&mut one, round);
        one.receive(2, Message::LeaseGranted { term: 1, round });
        one.now += age;
        let out = one.step(Event::Read { read: 9 });
        assert_eq!(out.contains(&Action::ReadReady { read: 9, index: 2 }), is_served);
    }
}

#[test]
fn reserved_timestamp_holds_back_reads_and_goes_to_the_next_entry() {
    let mut one = steady();
    let (_, stamp) = one.raft.next_entry().unwrap();
    one.raft.reserve_stamp(Some(stamp));
    let (round, _) = beat(&one.pass(BEAT));
    answer(&mut one, round);
    assert_eq!(one.raft.read_time().time, stamp.unix_ms);
    one.raft.use_reserved_stamp();
    assert_eq!(one.raft.next_entry(), Some((at(1, 3), stamp)));
    one.step(proposal());
    assert_eq!(one.raft.stamp_of(at(1, 3)), Some(stamp));
    one.raft.reserve_stamp(None);
    assert_eq!(one.raft.next_entry().unwrap().1.unix_ms, stamp.unix_ms + 50);
}

/// Older members cannot decode a heartbeat with a time.
#[test]
fn heartbeats_carry_the_time_only_from_the_upgrade_to_version_3_on() {
    for cluster in [2, 3] {
        let mut one = leader_with(usual());
        one.step(Event::Raise { proposal: 1, version: Version::new(cluster, 0) });
        let is_timed = sent(&one.pass(BEAT)).iter().any(|it| matches!(it.1, Message::TimedHeartbeat { .. }));
        assert_eq!(is_timed, cluster == 3);
    }
}

#[test]
fn next_entry_gets_the_time_of_the_present_step() {
    let mut one = steady();
    one.step(proposal());
    one.pass(7_000);
    assert_eq!(one.raft.next_entry().unwrap().1.unix_ms, one.raft.log.last_stamp().unix_ms + 7);
}

#[test]
fn observations_are_comparable_from_the_first_time_heard_of_the_last_entrys_leader() {
    for (time, term, since) in [(5_000, 1, 5_000), (5_000, 2, 9_000), (12_000, 1, 9_000)] {
        let mut one = following();
        one.receive(2, Message::TimedHeartbeat { term: 1, round: 1, commit: 0, time, read: 0 });
        let entries = Entry { stamp: Stamp { unix_ms: 9_000, cluster_ms: 0 }, ..entry(2, term) }.into();
        one.receive(2, Message::Append { term, previous: at(0, 1), entries, commit: 0 });
        assert_eq!(one.raft.last_clock_since(), since);
    }
}

#[test]
fn leader_compares_the_clocks_four_times_per_second() {
    let mut one = steady();
    report_clocks(&mut one, 0);
    one.pass(BEAT);
    report_clocks(&mut one, 900);
    let is_noticed = [4 * BEAT, BEAT].map(|micros| {
        one.pass(micros);
        leading(&mut one.raft).wrong_since.is_some()
    });
    assert_eq!(is_noticed, [false, true]);
}

#[test]
fn heartbeats_give_reads_no_timestamp_before_the_leaders_first_commit() {
    let mut one = One::leader_of(3);
    one.raft.settle_offset(1, 0);
    let (round, _) = beat(&one.pass(BEAT));
    answer(&mut one, round);
    assert_eq!(one.raft.read_time().time, 0);
}

#[test]
fn reply_that_is_slower_than_the_next_heartbeat_still_advances_the_read_timestamp() {
    let mut one = steady();
    let (round, time) = beat(&one.pass(BEAT));
    one.pass(BEAT);
    answer(&mut one, round);
    assert_eq!(one.raft.read_time().time, time);
}

/// A follower that lacks an entry which extends a TTL would otherwise report that key as expired.
#[test]
fn follower_gets_the_read_timestamp_only_with_the_entries_before_it() {
    let mut one = steady();
    commit_with_node_2(&mut one, 1);
    let (round, read) = beat(&one.pass(BEAT));
    answer(&mut one, round);
    let (round, time) = (round + 1, read + 50);
    let heartbeat = |commit, read| Message::TimedHeartbeat { term: 1, round, commit, time, read };
    assert_eq!(sent(&one.pass(BEAT)), [(N2, heartbeat(3, read)), (N3, heartbeat(2, 0))]);
}

#[test]
fn leader_remembers_the_time_of_its_election_and_of_each_heartbeat_for_its_next_vote() {
    let mut one = steady();
    for micros in [0, BEAT] {
        one.pass(micros);
        assert_eq!(one.raft.heard.map(|it| (it.time, it.at)), Some((time(&one), one.now)));
    }
}

#[test]
fn entries_do_not_replace_the_time_of_a_heartbeat_of_the_same_term() {
    let mut one = following();
    one.raft.settle_offset(1, 0);
    one.receive(2, Message::TimedHeartbeat { term: 1, round: 1, commit: 0, time: 5_000, read: 0 });
    let entries = Entry { stamp: Stamp { unix_ms: 9_000, cluster_ms: 0 }, ..entry(2, 1) }.into();
    one.receive(2, Message::Append { term: 1, previous: at(0, 1), entries, commit: 0 });
    assert_eq!(one.raft.heard.map(|it| it.time), Some(5_000));
}

#[test]
fn clock_may_seem_behind_by_as_long_as_a_heartbeat_has_been_unanswered() {
    for (behind, offset) in [(150, None), (151, Some(-151))] {
        let mut one = steady();
        one.pass(BEAT);
        one.now += 100_000;
        for peer in [2, 3] {
            one.receive(peer, Message::HeartbeatReply { term: 1, round: 0, wall: time(&one) - behind });
        }
        assert_eq!(one.raft.better_offset(), offset);
    }
}

#[test]
fn each_correction_needs_its_own_second_of_error_and_the_commit_of_the_previous_correction() {
    let is_corrected = |one: &mut One, ahead| {
        one.now += 1_000_000;
        report_clocks(one, ahead);
        let mut out = Actions::new();
        one.raft.correct_clock(&mut out);
        !out.is_empty()
    };
    let mut one = steady();
    assert_eq!([900, 0, 900, 900].map(|ahead| is_corrected(&mut one, ahead)), [false, false, false, true]);
    acknowledge(&mut one);
    assert_eq!([200, 200, 500, 500].map(|ahead| is_corrected(&mut one, ahead)), [false, true, false, false]);
    acknowledge(&mut one);
    assert!(is_corrected(&mut one, 500));
}

#[test]
fn follower_takes_the_timestamp_for_its_read_from_the_leaders_reply() {
    let (mut one, query) = (following(), QueryId { life: 1, number: 1 });
    one.step(Event::Read { read: 9 });
    let out = one.receive(2, Message::TimedReadIndexReply { term: 1, query, index: 4, time: 9_000 });
    assert_eq!(out, [Action::ReadReady { read: 9, index: 4 }]);
    assert_eq!(one.raft.read_time(), ReadTime { index: 4, time: 9_000 });
}

#[test]
fn wall_clock_of_a_promoted_learner_counts_at_once_before_version_3() {
    let mut one = super::membership::leader(&[1, 2], &[3]);
    let ahead = time(&one) + 9_000;
    report_clocks(&mut one, 9_000);
    one.step(super::membership::change(vec![MemberChange::Promote(N3)]));
    assert_eq!(one.raft.next_entry().unwrap().1.unix_ms, ahead);
}
